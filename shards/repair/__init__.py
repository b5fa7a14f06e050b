"""Find the damaged blocks (runs of clips that are committed together) of a dataset, and put new ones in their place.

``damage.py`` finds them, and ``curation/repair/`` makes the new ones from the footage.
"""
