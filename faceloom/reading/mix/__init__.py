"""Read several datasets as one *mix*, as returned by ``faceloom.open([a, b])``.

Start with ``mix.py``. ``blend.py`` has the order of the samples, and ``sample_dataset.py`` and ``selection.py`` read
them. A *member* of a mix is a dataset or an export.
"""
