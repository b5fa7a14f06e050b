"""Create captions, the texts that describe what the samples of a dataset show.

Start with ``thread_runner.py`` for ``faceloom captions``, or ``model_runner.py`` for a model that runs on workers.
``prompts/`` makes the captions of a build. The stored table is in ``shards/side_tables/captions.py``, and the build's
step in ``faceloom/builder/steps/captions.py``.
"""
