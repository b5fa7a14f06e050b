"""Decide which samples may be used. Every way out of a dataset asks ``find_usable_samples`` in ``samples.py``.

A dataset's own drops, people and duplicates come from its ``SampleTable``. The other modules here add what one
dataset's tables cannot tell:

- ``takedowns.py`` applies the takedowns of other datasets, or refuses the mix.
- ``comparison.py`` says what footage two datasets share, and caches what ``matching.py`` finds.
- ``copies.py`` applies drops to that footage, and chooses which dataset serves it.
- ``excluded.py`` and ``held_out.py`` find the copies of test and validation data, both with ``footage.py``.
"""
