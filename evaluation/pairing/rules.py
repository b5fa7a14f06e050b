"""Decides pairs: the first rule that fails rejects a pair."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from faceloom.evaluation.pairing.config import PairsConfig


class Rule(NamedTuple):
    """A statistic, the setting that limits it, and what is said of a pair on the wrong side."""

    name: str
    statistic: str
    setting: str
    words: str


RULES = (
    Rule("too_short", "seconds", "min_seconds", "both last {:.1f} s (minimum {:g} s)"),
    Rule("no_face", "face_share", "min_face_share", "both show a face in {:.0%} of the frames (minimum {:.0%})"),
    Rule("same_look", "likeness", "max_likeness", "the faces look the same, by {:.2f} (maximum {:g})"),
    Rule("still", "motion", "min_motion", "a face hardly moves, by {:.2f} (minimum {:g})"),
    Rule(
        "other_motion", "agreement", "min_agreement", "the faces move differently: they agree by {:.2f} (minimum {:g})"
    ),
    Rule("out_of_step", "offset_ms", "max_offset_ms", "one video is {:.0f} ms late (maximum {:g} ms)"),
    Rule("other_lips", "lip_gap_correlation", "min_lip_correlation", "the lips agree by {:.2f} (minimum {:g})"),
    Rule("other_turns", "relative_pose_deg", "max_turn_deg", "the heads are turned {:.1f}° apart (maximum {:g}°)"),
)
"""In this order. A statistic that could not be measured breaks no rule, such as the correlation of lips that do not move."""


def decide(statistics: Mapping[str, float | None], config: PairsConfig) -> dict[str, Any]:
    """The outcome of a pair: ``kept``, or ``rejected`` with the rule, its value and threshold, and a message."""
    for rule in RULES:
        value = statistics.get(rule.statistic)
        threshold = float(getattr(config, rule.setting))
        if value is None:
            continue
        at_most = rule.setting.startswith("max_")
        shown = abs(value) if at_most else value
        if shown > threshold if at_most else shown < threshold:
            message = rule.words.format(shown, threshold)
            return {
                "outcome": "rejected",
                "rule": rule.name,
                "value": value,
                "threshold": threshold,
                "message": message,
            }
    return {"outcome": "kept"}
