"""The core of the dataset format: the tars, and the files that list and describe them.

Start with ``writer.py``, which writes a tar. This package also has the inventory (``inventory.py``), the base class of
JSON records (``record.py``), the layout of a build's folder (``build_folder.py``), the leases of writers
(``leases.py``), and the identity of a source video (``source_identity.py``).
"""
