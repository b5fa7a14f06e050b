"""Choose, check and crop *stills*: single images of a person for training, taken from video frames or photos.

Start with ``update.py``, the build's step, which ``faceloom/builder/runner.py`` calls. ``needs.py`` finds the
people who lack stills, and ``runner.py`` searches for each of them. It takes candidates from ``frames.py``, orders them
with ``variety.py``, filters them with ``checks.py``, and crops them with ``cropping.py``. The stored table is in
``shards/decisions/stills.py``.
"""
