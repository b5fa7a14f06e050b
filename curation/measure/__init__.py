"""Measures: plug-ins that compute statistics of a window, which is a few seconds of one face that may become a sample.

``base.py`` defines the interface, ``view.py`` defines what a measure can read, and ``layer.py`` is the base class of a
user's own arrays. The other modules hold the measures that come with Faceloom, and their helpers. ``loading/`` loads a
user's measure.
"""
