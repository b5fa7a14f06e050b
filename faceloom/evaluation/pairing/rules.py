"""Decide from its statistics whether a pair of videos is kept. A *rule* is a threshold on one statistic."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from faceloom.evaluation.pairing.config import PairsConfig


class Rule(NamedTuple):
    """A threshold on one statistic of a pair.

    Attributes:
        name: The name under which a rejection is recorded.
        setting: The field of :class:`PairsConfig` that holds the threshold. If it starts with ``max_``, it is an upper
            limit on the statistic's absolute value, and otherwise a lower limit on the statistic.
        words: The format string of the rejection message, which receives the value and the threshold.
    """

    name: str
    statistic: str
    setting: str
    words: str


RULES = (
    Rule("too_short", "seconds", "min_seconds", "the shorter video lasts {:.1f} s (minimum {:g} s)"),
    Rule("no_face", "face_share", "min_face_share", "both show a face in {:.0%} of the frames (minimum {:.0%})"),
    Rule("same_look", "likeness", "max_likeness", "the faces look the same: their similarity is {:.2f} (maximum {:g})"),
    Rule("still", "motion", "min_motion", "one face hardly moves: its motion is {:.2f} (minimum {:g})"),
    Rule(
        "other_motion",
        "agreement",
        "min_agreement",
        "the faces move differently: their agreement is {:.2f} (minimum {:g})",
    ),
    Rule("out_of_step", "offset_ms", "max_offset_ms", "one video is {:.0f} ms late (maximum {:g} ms)"),
    Rule("other_lips", "lip_gap_correlation", "min_lip_correlation", "the lip correlation is {:.2f} (minimum {:g})"),
    Rule("other_turns", "relative_pose_deg", "max_turn_deg", "the head rotations differ by {:.1f}° (maximum {:g}°)"),
)
"""The rules in the order in which they are checked.

``likeness`` is 1 for the same face image, and ``motion`` is 1 for a face in lively talk. ``agreement`` is the
correlation of the two motions at the best time offset, ``offset_ms``, minus the best one at a clearly different offset.

A statistic that could not be measured passes its rule, as the lip correlation does if the lips in the driving video do
not move.
"""


def decide(statistics: Mapping[str, float | None], config: PairsConfig) -> dict[str, Any]:
    """Return the outcome of a pair: ``kept``, or ``rejected`` with the first failed rule, its value, threshold and
    message.
    """
    for rule in RULES:
        value = statistics.get(rule.statistic)
        threshold = float(getattr(config, rule.setting))
        if value is None:
            continue
        is_upper_limit = rule.setting.startswith("max_")
        compared_value = abs(value) if is_upper_limit else value
        if compared_value > threshold if is_upper_limit else compared_value < threshold:
            message = rule.words.format(compared_value, threshold)
            return {
                "outcome": "rejected",
                "rule": rule.name,
                "value": value,
                "threshold": threshold,
                "message": message,
            }
    return {"outcome": "kept"}
