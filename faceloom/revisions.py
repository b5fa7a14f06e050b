"""The revision of the code that produces each group of fields.

Fingerprints (hashes of what determines the data) contain these revisions instead of Faceloom's version, so they stay
valid across releases. Another release can resume an unfinished dataset, layer, batch or training run, but refuses if a
revision differs.

If the same input now produces different content, record that in one of two ways. ``tests/stored_data`` fails if you forget.

- If curation has been improved, and old and new samples may share a dataset, raise ``history.fixes`` in
  ``curation/stored_settings.py``, once per release, and name the release in ``shards/migrations.py``. Older datasets
  can then still grow, and record which version has made each block. Also change the key of any stored analysis that is
  affected.
- Otherwise raise a revision. Each constant below starts as ``"0.1.0"``, the release that introduced revisions, and is
  raised to ``"2"`` when its content first changes.

Encoders of face tokens and codecs have their own revisions, under ``version`` in their fingerprints. Faceloom's own
weights need none, because refitted weights are a new version beside the old one (see ``faceloom/weights/own.py``).

**A new setting** whose default preserves the earlier behaviour must not prevent unfinished work from being resumed.
Declare it so that it is recorded only if it has another value::

    margin: float = Field(0.0, exclude_if=lambda margin: margin == 0.0)

``model_dump`` then omits the key, as records and fingerprints require. To compare, display or look up settings, use
:func:`faceloom.config.values`, which includes all of them. For curation's settings, add the value to the table of
omitted values in ``curation/stored_settings.py`` instead.
"""

VIDEO = "0.1.0"
"""Covers which videos and windows are kept, and ``video.mp4`` including its crop."""
LANDMARKS = "0.1.0"
"""Covers ``landmarks``, ``blendshapes``, ``pose`` and the ``smirk`` fields."""
FLOW = "0.1.0"
"""Covers ``flow`` and ``flow_pairs``."""
FACE = "0.1.0"
"""Covers ``face.jpg`` and ``reference.jpg``, including the choice of their frames."""
LATENTS = "0.1.0"
"""Covers a layer of latents: how landmarks are drawn, and which images are encoded."""
ANIMATION = "0.1.0"
"""Covers the videos of ``faceloom animate``. Videos from the first release have the same revision, although they may
show the seams between windows more clearly.
"""
