"""How near samples and rejected stretches come to the limits of the rules."""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.curation._time.words import label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import evaluate, statistics_in
from faceloom.curation.rules.table import Rule, rules_under

# A shot that is just long enough is no worse than a long one.
_OF_LENGTH = ["too_short", "no_face", "second_face", "face_lost", "shot_too_short", "second_face_in_shot", "no_window"]
# The search for a crop goes up to these limits on purpose.
_OF_FRAMING = ["upscale", "padding", "head_cut_off", "off_centre"]
_WORTH_SAYING = 0.5

Floats = NDArray[np.float64]


def get_rule_statistics(config: CurationConfig) -> set[str]:
    """The columns of the ledger that :class:`LimitProximity` reads."""
    return {name for rule in _rules(config) for part in (rule.value, rule.threshold) for name in statistics_in(part)}


@dataclass(frozen=True)
class LimitProximity:
    """For each sample, the rule to whose limit it comes nearest.

    ``share[N]`` is 0 for the dataset's median and anything safer, and 1 at the limit.
    """

    config: CurationConfig
    share: Floats
    rule: NDArray[np.int16]
    value: Floats
    threshold: Floats

    @classmethod
    def from_statistics(
        cls, statistics: Mapping[str, Floats], samples: int, config: CurationConfig
    ) -> "LimitProximity":
        """Judge so many ``samples`` by their ``statistics``, each ``[N]`` with NaN for what was not measured."""
        found = cls(config, np.zeros(samples), np.zeros(samples, np.int16), np.zeros(samples), np.zeros(samples))
        for number, rule in enumerate(_rules(config)):
            value, threshold = (
                np.broadcast_to(evaluate(part, statistics, config), samples) for part in (rule.value, rule.threshold)
            )
            margin = threshold - value if rule.at_most else value - threshold
            known = margin[np.isfinite(margin)]
            if not len(known) or (usual := np.median(known)) <= 0:
                continue
            share = np.minimum(1 - margin / usual, 1)
            nearer = share > found.share
            found.rule[nearer], found.share[nearer] = number, share[nearer]
            found.value[nearer], found.threshold[nearer] = value[nearer], threshold[nearer]
        return found

    def describe_sample(self, row: int) -> tuple[str, str] | None:
        """The fault that the sample ``row`` comes near, and its value beside the limit; None if it is not near any."""
        if self.share[row] < _WORTH_SAYING:
            return None
        rule = _rules(self.config)[self.rule[row]]
        value = f"{self.value[row]:.3g}"
        limit = f"{self.threshold[row]:.3g}"
        side = "above" if rule.at_most else "below"
        measured = f"at its limit, {limit}" if value == limit else f"{value}, rejected {side} {limit}"
        names = statistics_in(rule.value)
        return label_outcome("rejected", rule.name, self.config), f"{min(names)} is {measured}" if len(
            names
        ) == 1 else measured


def score_near_misses(stretches: pa.Table) -> Floats:
    """``[N]``: near 1 for a stretch that has only just broken its rule; 0 if it is far off, or lacks length."""
    value, threshold = (np.abs(np.asarray(stretches[name], np.float64)) for name in ("value", "threshold"))
    with np.errstate(invalid="ignore"):
        share = np.nan_to_num(np.minimum(value, threshold) / np.maximum(value, threshold))
    return np.where(np.asarray(pc.is_in(stretches["rule"], pa.array(_OF_LENGTH))), 0, share)


def _rules(config: CurationConfig) -> list[Rule]:
    off = [] if config.quality.min_sharpness else ["blurred"]
    off += [] if config.occlusion.max_occluded_share < 1 else ["occluded"]
    off += _OF_FRAMING if config.crop.search else []
    return [rule for rule in rules_under(config) if rule.name not in _OF_LENGTH + off]
