"""The core of the dataset format: the tars, and the files that list and describe them.

Start with ``writer.py``, which writes a tar. This package also has the *inventory* (the list of other files that must
exist), the base class of JSON records, the layout of a build's folder, and the identity of a source video.
"""
