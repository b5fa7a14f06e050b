"""The settings that a rule's card suggests. Their limit always lies beyond a value that the footage has."""

import math
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from faceloom.audit._watermarks import WITHOUT_WATERMARKS, find_watermarked
from faceloom.audit.limits import rounded
from faceloom.audit.page._rules.tally import RuleTimeTally, is_length_rule
from faceloom.curation.config import CurationConfig, reconfigured
from faceloom.curation.rules.expressions import evaluate, read_setting, settings_in
from faceloom.curation.rules.table import Rule
from faceloom.errors import UserError
from faceloom.shards._contents.clips import PART_COLUMN

_STEP, _STRICTEST = 1.25, 3.0
"""The usual factor of a suggested limit, and the largest of a stricter one."""
_SHORTEST_S = 1.0
"""Shorter samples are no use."""


def suggest_settings(rule: Rule, tally: RuleTimeTally, config: CurationConfig, dataset: Path) -> list[str]:
    """Each ``KEY=VALUE`` of a limit that admits the nearest lost stretch. If nothing was lost, it rejects the nearest sample.

    Empty if no setting does so, or if no sample is near the limit.
    """
    is_looser = bool(tally.lost.sums.any())
    nearest = (tally.lost if is_looser else tally.kept).nearest
    if not nearest or (value := nearest[0].stretch["value"]) is None or tally.bins is None:
        return []
    _, stretch, row = nearest[0]
    if (
        is_looser
        and config.overlays.watermarks
        and find_watermarked(dataset, row[PART_COLUMN], stretch["clip_id"], [stretch])
    ):
        return [WITHOUT_WATERMARKS]
    if is_length_rule(rule) and (config.export.frames or value < _SHORTEST_S):
        return []
    if not is_looser and not tally.limit / _STRICTEST <= value <= tally.limit * _STRICTEST:
        return []
    rises = rule.at_most == is_looser
    step = _STEP if rises == (tally.limit > 0) else 1 / _STEP
    # A sample that equals a limit passes it.
    past = value if is_looser else value * (1.001 if rises else 0.999)
    limits = {tally.limit * step, past}
    bins = tally.bins
    edge = bins.low + bins.step * (math.ceil if rises else math.floor)((past - bins.low) / bins.step)
    if edge > 0 and not is_length_rule(rule):  # the far side of that value's bar
        limits.add(edge)
    for limit in sorted(limits, reverse=rises):
        if limit < past if rises else limit > past:
            continue
        for overrides in _list_settings(rule, limit, tally.limit, config, rises=rises):
            with suppress(UserError):  # a setting cannot have that value
                reached = float(evaluate(rule.threshold, {}, reconfigured(config, None, overrides)))
                if rule.name == "motion" or (reached >= past - 1e-9 if rises else reached <= past + 1e-9):
                    return overrides
    return []


def _list_settings(rule: Rule, limit: float, now: float, config: CurationConfig, *, rises: bool) -> Iterator[list[str]]:
    """Ways that may move the limit of ``rule`` from ``now`` to ``limit``."""
    outwards = math.ceil if rises else math.floor
    if rule.name == "motion":  # any kind of motion may be the one that decides
        paths = sorted(path for path in settings_in(rule.value) if path.startswith("motion.min_"))
        yield [f"{path}={rounded((read_setting(config, path) or 0) * limit, outwards):g}" for path in paths]
    elif is_length_rule(rule):
        frames = int(limit * config.video.fps + 1e-6) + 1
        if rule.name == "too_short" and not config.export.seconds:
            yield [f"window.min_take_frames={frames}"]
        yield [f"window.min_frames={frames}"]
    else:
        for path in sorted(settings_in(rule.threshold), reverse=True):
            if (own := read_setting(config, path)) is not None:
                for number in (limit, limit * own / now if now else limit):
                    yield from ([f"{path}={each:g}"] for each in (rounded(number, outwards), outwards(number)))
