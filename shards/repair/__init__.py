"""Find the damaged blocks (runs of clips that are committed together) of a dataset, and put new ones in their place."""
