"""Caption samples with a model or a user's table, for ``faceloom captions`` and ``build --captioner``.

Start with ``thread_runner.py`` for ``faceloom captions``, ``model_runner.py`` for a model that runs on workers, or
``captioner.py`` for a build. ``selection.py`` decides which samples need a caption.

This add-on builds on ``faceloom/captions/``, which defines *block*, *source* and *placeholder*.

A *workload* supplies the samples of each block that need a caption, and stores the answers. A *refusal* is an answer in
which a model declines to describe a sample.
"""
