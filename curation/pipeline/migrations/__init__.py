"""Work with the samples and sources of a dataset that an earlier release has written.

``carried_samples.py`` keeps its samples when a video is processed again. ``source_evidence.py`` and ``source_check.py``
verify its sources.
"""
