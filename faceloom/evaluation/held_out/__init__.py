"""Turn the samples of a held-out dataset into inputs on which a model is evaluated.

``inputs.py`` writes the files, and ``folder.py`` recognises them by their paths.
"""
