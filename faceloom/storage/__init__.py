"""Read and write files on a local disk or at a URL: paths, transfers, temporary files and safe overwriting.

Start with ``location.py`` and ``whole_files.py``. ``archives/`` reads archives as folders.
"""
