"""How many people a training run needs for a verdict on whether its model uses an input, such as the drawn lips.

The *verdict* is validation's conclusion on that question. It rests on a loss ratio that varies greatly from person to
person (see ``training/validation/headcount.py``). The *preview* is the small model that trains on a CPU. The numbers
come from ``python -m bench.learning --people``. Training applies them, and so do the commands that suggest training.
"""

import math

MIN_TRAINING_PEOPLE = 8
"""The preview needs this many people to train on. With fewer, good landmarks may score no better than delayed ones."""
MIN_HELD_OUT_PEOPLE = 12
"""A verdict on any model needs this many held-out people."""
MIN_PREVIEW_PEOPLE = 2 * MIN_HELD_OUT_PEOPLE
"""A dataset needs this many people for the preview's verdict, because at most half of it can be held out."""
MAX_COUNTED_PEOPLE = 1000
"""Counting may stop at this many people, because more would change neither a verdict nor any advice."""
MAX_HELD_OUT_FRACTION = 0.5
_FRACTION_MARGIN = 1.5
"""A split holds out a fraction of the samples and not of the people, so advice aims for this many times the minimum."""


def suggest_held_out_fraction(num_people: int) -> float:
    """Return a value for ``--hold-out-people`` that is likely to hold out enough of ``num_people`` for a verdict."""
    tenths = math.ceil(10 * _FRACTION_MARGIN * MIN_HELD_OUT_PEOPLE / max(num_people, 1))
    return min(MAX_HELD_OUT_FRACTION, tenths / 10)
