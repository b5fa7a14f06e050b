"""The revision of each group of fields. Fingerprints contain revisions, which outlive releases.

Data of the same revision may be mixed. Another release resumes an unfinished dataset, layer, batch or training run, but
refuses to do so if a revision differs. So raise a revision if, and only if, the same input now gives different content. The
first revision is ``"0.1.0"``, the release that began to count; the next one is ``"2"``. ``tests/released`` fails if you
forget it.

Encoders of face tokens and codecs have revisions of their own: ``version`` in their fingerprints. Faceloom's own
weights need none: a refit is a new version beside the old one (``faceloom/weights/_own.py``).

**A new setting** whose default means what was done before must not keep unfinished work from being resumed. Declare it so
that it is recorded only if it has another value::

    margin: float = Field(0.0, exclude_if=lambda margin: margin == 0.0)

``model_dump`` then lacks the key, as records and fingerprints should. To compare, show or look up settings, use
:func:`faceloom.config.values`, which has them all.
"""

VIDEO = "0.1.0"
"""Which clips and windows are kept, and ``video.mp4`` including its crop."""
LANDMARKS = "0.1.0"
"""``landmarks``, ``blendshapes``, ``pose`` and the ``smirk`` fields."""
FLOW = "0.1.0"
"""``flow`` and ``flow_pairs``."""
FACE = "0.1.0"
"""``face.jpg`` and ``reference.jpg``, including the choice of their frames."""
LATENTS = "0.1.0"
"""A layer of latents: how landmarks are drawn, and which pictures are encoded."""
ANIMATION = "0.1.0"
"""The videos of ``faceloom animate``. Those of the first release may show more of the seams between windows."""
