"""Suggest a setting to try on a rule's card of the audit page.

A suggested limit lies beyond a value that actually occurs in the footage, so that trying it makes a difference.
"""

import math
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from faceloom.audit.page.rules.tally import RuleTimeTally, is_length_rule
from faceloom.audit.thresholds.limits import rounded
from faceloom.audit.watermarks import WITHOUT_WATERMARKS, find_watermarked
from faceloom.curation.config import CurationConfig
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.rules.expressions import evaluate, read_setting, settings_in
from faceloom.curation.rules.table import Rule
from faceloom.errors import UserError
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN

_DEFAULT_FACTOR = 1.25
"""The usual factor by which a suggested limit differs from the current one."""
_MAX_STRICTER_FACTOR = 3.0
"""A stricter limit is suggested only if the nearest sample is within this factor of the current limit."""
_MIN_USEFUL_LENGTH_S = 1.0
"""No limit is suggested to admit samples shorter than this, because they are of no use."""


def suggest_settings(rule: Rule, tally: RuleTimeTally, config: CurationConfig, dataset: Path) -> list[str]:
    """Return ``KEY=VALUE`` overrides that move a rule's limit enough to admit the rejected stretch nearest to it.

    If a watermark caused that rejection, the override makes the build ignore watermarks instead. If the rule has
    rejected nothing, the overrides tighten it enough to reject the nearest sample.

    The list is empty if no setting achieves this, or if a rule that has rejected nothing has no sample near its limit.
    For a rule on the length of samples, it is also empty if ``export.frames`` is set or the stretch is too short to be
    useful.
    """
    is_looser = bool(tally.lost.sums.any())
    nearest = (tally.lost if is_looser else tally.kept).nearest
    if not nearest or (value := nearest[0].stretch["value"]) is None or tally.bins is None:
        return []

    # If a watermark is the cause, suggest ignoring watermarks. A looser limit would admit overlaid captions too.
    _, stretch, row = nearest[0]
    if (
        is_looser
        and config.overlays.watermarks
        and find_watermarked(dataset, row[BLOCK_COLUMN], stretch["clip_id"], [stretch])
    ):
        return [WITHOUT_WATERMARKS]

    # With `export.frames`, the limit is the length of the trainer's clips, and the card advises on that length instead
    # of a setting.
    if is_length_rule(rule) and (config.export.frames or value < _MIN_USEFUL_LENGTH_S):
        return []
    if not is_looser and not tally.limit / _MAX_STRICTER_FACTOR <= value <= tally.limit * _MAX_STRICTER_FACTOR:
        return []

    # List some candidate limits. The limit rises if a maximum is loosened or a minimum is tightened. The factor is
    # inverted for a negative limit, which rises by shrinking.
    rises = rule.at_most == is_looser
    factor = _DEFAULT_FACTOR if rises == (tally.limit > 0) else 1 / _DEFAULT_FACTOR
    # A sample that equals a limit passes it, so a stricter limit has to go slightly further.
    value_to_cross = value if is_looser else value * (1.001 if rises else 0.999)
    candidate_limits = {tally.limit * factor, value_to_cross}
    bins = tally.bins
    bin_edge = bins.low + bins.step * (math.ceil if rises else math.floor)((value_to_cross - bins.low) / bins.step)
    if bin_edge > 0 and not is_length_rule(rule):  # This is the far edge of the value's bar in the chart.
        candidate_limits.add(bin_edge)

    # Try the boldest candidate first, and accept the first overrides that really move the limit across the value.
    for limit in sorted(candidate_limits, reverse=rises):
        if limit < value_to_cross if rises else limit > value_to_cross:
            continue
        for overrides in _iter_candidate_overrides(rule, limit, tally.limit, config, rises=rises):
            with suppress(UserError):  # The setting may not accept that value.
                new_limit = float(evaluate(rule.threshold, {}, reconfigured(config, None, overrides)))

                # The threshold of `motion` is always 1, because its settings scale the value instead. So it cannot be
                # checked.
                if rule.name == "motion" or (
                    new_limit >= value_to_cross - 1e-9 if rises else new_limit <= value_to_cross + 1e-9
                ):
                    return overrides
    return []


def _iter_candidate_overrides(
    rule: Rule, new_limit: float, current_limit: float, config: CurationConfig, *, rises: bool
) -> Iterator[list[str]]:
    """Yield lists of ``KEY=VALUE`` overrides that may move a rule's limit to ``new_limit``. The caller must check them.

    Args:
        rises: Whether the limit is raised. Values are rounded in the direction of the change.
    """
    round_outwards = math.ceil if rises else math.floor
    if rule.name == "motion":  # Any kind of motion may be the deciding one, so scale all their minimums.
        paths = sorted(path for path in settings_in(rule.value) if path.startswith("motion.min_"))
        yield [f"{path}={rounded((read_setting(config, path) or 0) * new_limit, round_outwards):g}" for path in paths]
    elif is_length_rule(rule):
        # The limit is the time between a sample's first and last frame, so n frames give (n - 1) / fps.
        num_frames = int(new_limit * config.video.fps + 1e-6) + 1

        # First try the separate minimum for videos that as a whole are shorter than a full sample. It has no effect if
        # `export.seconds` asks for clips of a fixed duration.
        if rule.name == "too_short" and not config.export.seconds:
            yield [f"window.min_take_frames={num_frames}"]
        yield [f"window.min_frames={num_frames}"]
    else:
        for path in sorted(settings_in(rule.threshold), reverse=True):
            if (current_value := read_setting(config, path)) is not None:
                # The setting may be the limit itself or proportional to it, and may have to be an integer.
                for number in (new_limit, new_limit * current_value / current_limit if current_limit else new_limit):
                    yield from (
                        [f"{path}={rounded_number:g}"]
                        for rounded_number in (rounded(number, round_outwards), round_outwards(number))
                    )
