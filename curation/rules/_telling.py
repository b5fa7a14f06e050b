"""How a rule is told to people: its label, its reason and its curve."""

from dataclasses import dataclass
from enum import StrEnum
from functools import cache

from faceloom.curation.measure._loading.code import BUILTIN_MEASURES
from faceloom.curation.measure._loading.own import configure_measure
from faceloom.curation.measure.base import Limit

_SHOWN_UNITS = {"share": "%", "deg": "°", "score": "", "0..1": "", "ratio": ""}


class RuleCurve(StrEnum):
    """What ``inspect`` draws over time. The first suits every rule on windows; the others are measured in each frame."""

    WINDOWS = "the rule's value in the best window that has the frame"
    NO_FACE = "1 where no face was found"
    SECOND_FACE = "1 where there is a second character"
    FACE_PX = "height of the face, px"
    FACE_IN_CROP = "height of the face as a share of the tightest crop's"
    FACE_SHARE = "height of the face as a share of the frame's"
    LOST = "1 where the face was lost"
    LOST_OR_CUT = "1 where the face was lost or a shot begins"
    UNUSABLE = "1 where the face was lost, a shot begins, or another character is near"
    YAW = "turn to the side, degrees"
    PITCH = "nod, degrees"
    NOD = "nod, degrees from its median"
    ROLL = "tilt, degrees"
    POSE = "largest angle over its default limit"
    SPEED = "speed of the head, degrees per second"
    COVERED = "1 where something covers the face"
    OUTSIDE = "1 where part of the face is out of frame"
    CHANGE = "change of the image, levels"
    SHARPNESS = "sharpness of the face, levels²"


@dataclass(frozen=True)
class RuleDisplay:
    """``label`` is a few words. ``says`` is the reason, with ``{}`` for the value in its ``unit``; a share has ``%``.

    ``at_zero`` replaces the reason for a value of 0: nobody says that something lasts for 0 s.
    """

    label: str = ""
    says: str = ""
    unit: str = ""
    curve: RuleCurve = RuleCurve.WINDOWS
    at_zero: str = ""

    @classmethod
    def from_limit(cls, limit: Limit, unit: str, prefix: str) -> "RuleDisplay":
        """For a measure's ``limit`` on a statistic in this ``unit``. The measure's columns begin with ``prefix``."""
        label = limit.label or find_label(prefix + limit.rule) or f"{limit.rule.replace('_', ' ')} ({prefix[:-1]})"
        return cls(label, limit.says or f"{prefix}{limit.statistic} is {{}}", _SHOWN_UNITS.get(unit, unit))


@cache
def find_label(rule: str) -> str:
    """The label of a rule of Faceloom's optional measures, which datasets do not record; empty for any other."""
    measure, _, name = rule.partition("_")
    limits = configure_measure(measure, {}).limits if measure in BUILTIN_MEASURES else ()
    return next((each.label for each in limits if each.rule == name), "")
