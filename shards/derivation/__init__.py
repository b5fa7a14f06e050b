"""Compute something for every stored sample of a dataset, with one pool of workers.

``faceloom add``, ``measure`` and ``encode`` each supply a subclass of ``SamplePlan`` (``plan.py``) and a worker class.
``command.py`` has the steps that these commands share, ``runner.py`` hands the samples to the workers, and
``display.py`` formats plans and outcomes. ``faceloom captions --model`` uses only the runner, because it resumes per
sample and not per block.

The ``layer_*.py`` modules store results as a new layer, whose record has the fingerprint of its settings. A block of it
is committed once its ledger fragment, the table of its samples' outcomes, is written.
"""
