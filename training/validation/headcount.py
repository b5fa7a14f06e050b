"""Decide whether a run has enough people for a verdict on what its model has learned.

The verdict rests on the ``uses_*`` ratios, which vary greatly from person to person.
"""

from dataclasses import dataclass

from faceloom.host.messages.plural import pluralize
from faceloom.splits.people_needed import (
    MAX_COUNTED_PEOPLE,
    MAX_HELD_OUT_FRACTION,
    MIN_HELD_OUT_PEOPLE,
    MIN_PREVIEW_PEOPLE,
    MIN_TRAINING_PEOPLE,
    suggest_held_out_fraction,
)

_ESTIMATE_NOTE = "faces that have not been identified count as one person per video"


@dataclass(frozen=True)
class Headcount:
    """How many different people a run trains and validates on. A count of ``MAX_COUNTED_PEOPLE`` or more is a lower bound.

    Attributes:
        training: The number of people to train on if the model is the preview, and otherwise None.
        held_out: The number of held-out people.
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
                f"{MIN_HELD_OUT_PEOPLE} held out, and this run has {_format_count(self.training)} and "
                f"{_format_count(self.held_out)}. The model is still trained, but not judged; for a verdict, "
                f"{self._suggest_remedy(self.training, fraction)}"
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
        if num_training >= MIN_TRAINING_PEOPLE and fraction < MAX_HELD_OUT_FRACTION:
            larger_fraction = min(MAX_HELD_OUT_FRACTION, max(suggest_held_out_fraction(num_people), fraction + 0.1))
            return f"start a new run with --hold-out-people {larger_fraction:g}"
        return "add footage of more people"


def _format_count(num_people: int) -> str:
    """Format a number of people, and say so if counting may have stopped early."""
    return f"at least {MAX_COUNTED_PEOPLE:,}" if num_people >= MAX_COUNTED_PEOPLE else str(num_people)
