"""Rebuild the damaged blocks of a dataset from the original footage.

``blocks.py`` works out which manifest entries a damaged block contained, and ``rebuild.py`` curates them again.
"""
