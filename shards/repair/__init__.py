"""Find the damaged blocks of a dataset, and put new ones in their place.

``damage.py`` finds them, ``curation/repair/`` makes the new ones from the footage, and ``block_swap.py`` puts them in
place. ``cleanup.py`` deletes damaged or unwanted files.
"""
