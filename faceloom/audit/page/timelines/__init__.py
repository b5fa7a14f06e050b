"""The part of the audit page that shows, on a timeline, what became of each second of a source video.

``sampler.py`` chooses the sources, and ``build.py`` then builds their timelines with the help of the other modules.

- A timeline draws the stretches of one source.
- A *cause* is an outcome together with its rule. The time of all outcomes but ``kept`` is *lost*.
"""
