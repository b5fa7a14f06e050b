"""The workers of a curation run, and the tasks that write their results into a dataset.

Start with ``workers.py``. ``measure_pool.py`` runs measures on GPUs, and ``block_writer.py`` writes a finished block.
``self_test.py`` tests the installed libraries before a run, and ``seal.py`` marks the dataset as complete after it.
"""
