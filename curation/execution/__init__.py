"""The workers of a curation run, and the tasks that write their results into a dataset.

Start with ``workers.py``. This package also tests the installed libraries before a run, and seals the dataset after it.
"""
