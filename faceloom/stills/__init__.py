"""Choose, check and crop *stills*: single images of a person for training, taken from video frames or photos.

Start with ``update.py``, the build's step, which ``faceloom/builder/runner.py`` calls. ``needs.py`` finds the
people who lack stills, and ``runner.py`` searches for each of them. It takes candidates from ``frames.py``, orders them
with ``variety.py``, filters them with ``checks.py``, and crops them with ``cropping.py``. The stored table is in
``shards/decisions/stills.py``.

- A *face track* is one face, tracked through one shot, or one face in a photo. Its id is ``lane_id``, and ``part`` is
  the number of its block. A *person* is the set of face tracks that show the same face.
- A *candidate* is a face in one frame or photo. Candidates come from the *analysis*, the shots, faces and *overlays*
  (captions, logos and the like) that a build has stored.
- ``stills.parquet`` has a row for each attempt. Its ``outcome`` is ``kept``, ``rejected`` (by a filter), ``failed`` (by an
  error), or ``unused`` for a photo that has not been tried. A kept still has a reason in ``left_out`` if exports skip it.
- In a row or a candidate, ``time_s`` is None for a photo.
"""
