"""Select the windows of a video that become samples. This is the second phase of curation, after the analysis.

This package chooses the windows and their crops, and records which rule rejected the remaining footage. Start with
``every_second.py``. ``tiles.py`` places the windows, ``trial.py`` and ``window_judge.py`` check them, ``framing.py``
crops them, and ``trims.py`` adds the windows that reviewers have chosen by hand.

The modules of this package share these terms:

- A *video* is one manifest entry, which is a :class:`Clip`. A *clip* is an MP4 that is exported for another trainer.
- Positions are indices of *analysed frames*, those on which faces are tracked. A ``Span`` is a half-open
  ``(start, stop)`` pair of them.
- A *rule* is a filter on statistics. A *measure* is a plug-in that computes statistics of a window, often with a model,
  and its *limits* become rules.
- The *census* is the sparse face detection that precedes tracking. A *panel* is one rectangle of a split screen.
- The *store* caches a video's analysis. Selection can be repeated from it alone, without the footage. The result of a
  measure is then *guessed* if it is not stored.
- A *trim* is a reviewer's decision that some time span of one face, its *place*, should be a sample.
- A *signature* is a fingerprint for finding duplicate footage.
"""
