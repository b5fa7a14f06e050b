"""Measures: plug-ins that compute statistics of a window, which is a few seconds of one face that may become a sample.

``base`` defines the interface, and ``view`` defines what a measure can read. The other modules hold the measures that
come with Faceloom, and their helpers.
"""
