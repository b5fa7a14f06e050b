"""Read several datasets as one *mix*, as returned by ``faceloom.open([a, b])``.

Start with ``mix.py``. ``blend.py`` has the order of the samples, ``sample_dataset.py`` and ``selection.py`` read them,
and ``copies.py`` finds the footage that several datasets share. A *member* of a mix is a dataset or an export, and a
*copy* is a near-duplicate of other footage.
"""
