"""Create captions, the texts that describe what the samples of a dataset show.

Start with ``run.py`` for ``faceloom captions``; ``prompts/`` makes the captions of a build. The stored table is in
``shards/side_tables/captions.py``, and the build's step in ``faceloom/builder/steps/captions.py``.
"""
