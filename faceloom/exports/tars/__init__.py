"""Pack the clips of a ``--for webdataset`` export into tars, and keep the tars consistent with the export's outcomes.

Start with ``packer.py``.
"""
