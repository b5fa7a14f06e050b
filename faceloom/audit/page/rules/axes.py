"""Name the horizontal axis of each rule's chart on the audit page."""

import re

from faceloom.curation.rules.expressions import statistics_in
from faceloom.curation.rules.table import Rule

_AXIS_NAMES = {
    "too_short": "length of the video",
    "too_few_frames": "repeated frames",
    "slow_motion": "slowdown factor",
    "time_lapse": "speed-up factor",
    "second_face": "frames with a second face",
    "inset": "visible edge of the inset",
    "face_too_small_in_window": "face height in the tightest crop",
    "face_too_large": "face height in the frame",
    "face_lost": "time for which the face is tracked",
    "shot_too_short": "length of the shot",
    "second_face_in_shot": "time for which the person is alone",
    "face_outside": "frames with part of the face outside",
    "other_body": "crop covered by other people",
    "frozen": "frames without change",
    "held": "longest freeze",
    "overexposed": "clipped skin",
    "passer": "crop that somebody walks through",
    "overlay": "crop covered by subtitles and logos",
    "off_centre": "distance from the crop's centre",
    "identity": "change of the head's shape",
    "identity_in_shot": "change of the head's shape",
    "yaw": "turn to the side",
    "profile": "sustained turn to the side",
    "pitch_median": "sustained angle up or down",
    "pitch": "nod",
    "roll": "tilt to the side",
    "pose": "largest angle, relative to its default threshold",
    "occluded": "frames with a covered face",
    "speed": "speed of the head",
    "motion": "motion, relative to its minimum",
    "motion.lips": "motion of the lips alone",
    "upscale": "upscaling of the crop",
    "padding": "width of black bars",
    "cover_on_face": "time with mouth or eyes covered",
}
"""Axis names by rule, for the rules whose statistic does not have a clear name."""
_FACTOR_RULES = ("slow_motion", "time_lapse", "upscale", "picture_enlarged")
"""The rules whose value is a factor, which is shown with a multiplication sign as its unit."""
_UNIT_SUFFIX = re.compile(r"_(px|s|cm|deg|share)$")


def name_axis(rule: Rule) -> tuple[str, str]:
    """Return the name and the unit of the quantity that a rule limits.

    A rule without a predefined axis name, such as a user's own, gets the name of its statistic.
    """
    statistic = min(statistics_in(rule.value), default=rule.name)
    name = _AXIS_NAMES.get(rule.name) or _UNIT_SUFFIX.sub("", statistic).replace("_", " ")
    return name, "×" if rule.name in _FACTOR_RULES else rule.told.unit
