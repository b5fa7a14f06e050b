"""Decide whether a run has enough people for a verdict on what its model has learned.

The *verdict* is the statement whether the model uses an input, such as the drawn lips. It rests on a loss ratio that
varies greatly from person to person. The thresholds come from ``python -m bench.learning --people``. This module does not
import torch, so that other commands can use them cheaply.
"""

import math
from dataclasses import dataclass

from faceloom.host._plural import pluralize

MIN_TRAINING_PEOPLE = 8
"""The preview needs this many people to train on. With fewer, good landmarks may score no better than delayed ones."""
MIN_HELD_OUT_PEOPLE = 12
"""A verdict on any model needs this many held-out people."""
MIN_PREVIEW_PEOPLE = 2 * MIN_HELD_OUT_PEOPLE
"""A dataset needs this many people for the preview's verdict, because at most half of it can be held out."""
_MAX_HELD_OUT_FRACTION = 0.5
_FRACTION_MARGIN = 1.5
"""A split holds out a fraction of the samples and not of the people, so advice aims for this many times the minimum."""
_ESTIMATE_NOTE = "faces that have not been identified count as one person per video"


def suggest_held_out_fraction(num_people: int) -> float:
    """Return a value for ``--hold-out-people`` that is likely to hold out enough of ``num_people`` for a verdict."""
    tenths = math.ceil(10 * _FRACTION_MARGIN * MIN_HELD_OUT_PEOPLE / max(num_people, 1))
    return min(_MAX_HELD_OUT_FRACTION, tenths / 10)


@dataclass(frozen=True)
class Headcount:
    """How many different people a run trains and validates on.

    Attributes:
        training: The number of people to train on if the model is the preview, and otherwise None.
        held_out: The number of held-out people. Counting may have stopped once there were enough.
        is_estimate: Whether some faces were not identified, and count as one person per video.
    """

    training: int | None
    held_out: int
    is_estimate: bool = False

    @property
    def is_enough(self) -> bool:
        """Whether the run can give a verdict."""
        return self.held_out >= MIN_HELD_OUT_PEOPLE and (self.training is None or self.training >= MIN_TRAINING_PEOPLE)

    def describe(self, fraction: float | None) -> str | None:
        """Return the note to print before training if there are too few people, or if their number is uncertain.

        Args:
            fraction: The fraction that the run holds out, or None if it validates on a separate dataset.
        """
        if self.is_enough:
            return (
                f"{_ESTIMATE_NOTE}; if the videos show fewer people, the verdict is unreliable"
                if self.is_estimate
                else None
            )
        if self.training is None:
            shortage = (
                f"whether the model uses its inputs: that needs {MIN_HELD_OUT_PEOPLE} held-out people, and this run has "
                f"{self.held_out}. The uses_* ratios are reported, but not judged"
            )
        else:
            shortage = (
                f"whether this dataset teaches lip motion: that needs {MIN_TRAINING_PEOPLE} people to train on and "
                f"{MIN_HELD_OUT_PEOPLE} held out, and this run has {self.training} and {self.held_out}. The model is still "
                f"trained, but not judged; for a verdict, {self._suggest_remedy(self.training, fraction)}"
            )
        return f"too few people to tell {shortage}" + (f" ({_ESTIMATE_NOTE})" if self.is_estimate else "")

    def _suggest_remedy(self, num_training: int, fraction: float | None) -> str:
        """Return advice on how a run of the preview can get enough people on both sides."""
        num_people = num_training + self.held_out
        if fraction is None:
            return "add footage of more people to " + (
                "--held-out" if num_training >= MIN_TRAINING_PEOPLE else "--data"
            )
        if num_people < MIN_PREVIEW_PEOPLE:
            return f"add footage of at least {pluralize(MIN_PREVIEW_PEOPLE - num_people, 'more person', 'more people')}"
        if num_training >= MIN_TRAINING_PEOPLE and fraction < _MAX_HELD_OUT_FRACTION:
            larger_fraction = min(_MAX_HELD_OUT_FRACTION, max(suggest_held_out_fraction(num_people), fraction + 0.1))
            return f"start a new run with --hold-out-people {larger_fraction:g}"
        return "add footage of more people"
