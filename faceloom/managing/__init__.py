"""Tools for a finished dataset: identifying people, finding near-duplicates, adding captions, stills and layers, and
repacking.
"""
