"""The code that all supported third-party trainers share.

Start with ``target.py``, which describes a trainer together with one of its models, as named by ``--for``.
``loader.py`` and ``trainer.py`` describe how the trainer behaves. ``lists.py`` writes an export's lists, configuration
files and README.

A *list* is the file in which a trainer finds one *row* per clip. A *bucket* is a size, or a size and a frame count, by
which a trainer groups its data. The *generic targets*, ``folder`` and ``webdataset``, are for no particular trainer. A
*take* is a clip that lasts as long as its footage passes the filters, up to 30 s (``--frames take``). A sample's own
crop is 720×480.
"""
