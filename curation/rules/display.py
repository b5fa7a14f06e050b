"""Define how a rule is presented to users: its label, its rejection message and the curve that is plotted for it."""

from dataclasses import dataclass
from enum import StrEnum
from functools import cache

from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import find_packaged_owner

_DISPLAY_UNITS = {"share": "%", "deg": "°", "score": "", "0..1": "", "ratio": ""}
"""The symbol that is displayed for a statistic's unit. Units that are not listed are displayed as they are."""


class RuleCurve(StrEnum):
    """The quantity that ``faceloom inspect`` plots over time for a rule.

    ``WINDOWS`` suits every rule on windows. The others are measured in each frame.
    """

    WINDOWS = "the filter's value in the best window that contains the frame"
    NO_FACE = "1 where no face was found"
    SECOND_FACE = "1 where there is a second person"
    FACE_PX = "height of the face, px"
    FACE_IN_CROP = "height of the face as a fraction of the tightest crop"
    FACE_SHARE = "height of the face as a fraction of the frame"
    LOST = "1 where the face was lost"
    LOST_OR_CUT = "1 where the face was lost or a shot begins"
    UNUSABLE = "1 where the face was lost, a shot begins, or another person is near"
    YAW = "yaw (turn to the side), degrees"
    PITCH = "pitch (up or down), degrees"
    NOD = "pitch (up or down), degrees from its median"
    ROLL = "roll (tilt), degrees"
    POSE = "largest angle, as a multiple of its default threshold"
    SPEED = "speed of the head, degrees per second"
    COVERED = "1 where something covers the face"
    OUTSIDE = "1 where part of the face is out of frame"
    CHANGE = "change from the previous frame, grey levels"
    SHARPNESS = "sharpness of the face, levels²"


@dataclass(frozen=True)
class RuleDisplay:
    """The wording and the plot with which a rule is presented.

    Attributes:
        label: The rule's name for users, in a few words.
        message: The rejection message, with ``{}`` in place of the value and its unit.
        unit: The displayed unit. With ``%``, the value is a fraction and is displayed as a percentage.
        at_zero: A message to use instead if the value is 0, because nobody says that something lasts for 0 s.
    """

    label: str = ""
    message: str = ""
    unit: str = ""
    curve: RuleCurve = RuleCurve.WINDOWS
    at_zero: str = ""

    @classmethod
    def from_limit(cls, limit: Limit, unit: str, prefix: str) -> "RuleDisplay":
        """Create the presentation of a measure's limit, with generic wording where the limit provides none.

        Args:
            unit: The unit of the limited statistic.
            prefix: The prefix of the measure's column names, including the underscore. It may be empty.
        """
        # ``limit.rule`` and ``limit.statistic`` are names within the measure. A limit that was read from a dataset may
        # lack its label, so look that up in the code before making one up from the names.
        label = limit.label or find_label(prefix + limit.rule) or f"{limit.rule.replace('_', ' ')} ({prefix[:-1]})"
        reason = _reword_reason(limit, prefix) or f"{prefix}{limit.statistic} is {{}}"
        return cls(label, reason, _DISPLAY_UNITS.get(unit, unit))


def _reword_reason(limit: Limit, prefix: str) -> str:
    """Return the rejection message to display for a limit. A user's measure keeps the wording that it declares."""
    packaged_limit, displayed_reason = _find_packaged_limit(prefix + limit.rule)
    return displayed_reason if packaged_limit and packaged_limit.says == limit.says else limit.says


def find_label(rule: str) -> str:
    """Return the label of a rule of a packaged measure, or an empty string for any other rule.

    These labels must be looked up in the code, because datasets do not record them.
    """
    limit, _ = _find_packaged_limit(rule)
    return limit.label if limit else ""


@cache
def _find_packaged_limit(rule: str) -> tuple[Limit | None, str]:
    """Return the limit of a packaged measure that has this rule, and its displayed message, or else ``(None, "")``."""
    if owner := find_packaged_owner(rule):
        measure_class, name = owner
        measure = measure_class()  # The limits may depend on the settings, so they are read from an instance.
        for limit in measure.limits:
            if limit.rule == name:
                return limit, measure.describe_limit(limit)
    return None, ""
