"""Compute something for every stored sample of a dataset, with one pool of workers.

``faceloom add``, ``measure`` and ``encode`` each supply a subclass of ``SamplePlan`` (``plan.py``) and a worker class.
``command.py`` has the steps that these commands share, ``runner.py`` hands the samples to the workers, and
``display.py`` formats plans and outcomes. ``faceloom captions --model`` uses only the runner, because it resumes per
sample and not per block.

A *layer* is a group of sample fields with its own tars, and the *base* is the layer that curation writes. The
``layer_*.py`` modules store results as a new layer. Its *record* is the JSON file that lists its tars, with the
fingerprint of its settings. A block, which the names of the files call a *part*, is committed once its *ledger
fragment*, the table of its samples' outcomes, is written.
"""
