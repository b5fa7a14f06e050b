"""The part of the audit page that shows, on a timeline, what became of each second of a source video.

``sampler.py`` chooses the sources, and ``build.py`` then builds their timelines with the help of the other modules.

- A timeline draws the stretches of one source. It has one or more horizontal *lines*, so that simultaneous stretches do
  not cover each other (``lines.py``). A line is not the same as a stretch's ``lane``, the number of its face track.
- A *cause* is an outcome together with its rule. The time of all outcomes but ``kept`` is *lost*.
"""
