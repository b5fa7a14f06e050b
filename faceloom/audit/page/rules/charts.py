"""Assemble the JSON data from which ``assets/rules.js`` draws a card for each rule of a build.

A card has a chart of the kept and lost seconds over the rule's value, thumbnails of the stretches nearest to its limit,
and a setting to try.
"""

import math
import re
from collections.abc import Callable, Mapping
from typing import Any

from faceloom.audit.page.budget import DecodeBudget
from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.rules.advice import suggest_settings
from faceloom.audit.page.rules.pictures import add_rule_thumbnails
from faceloom.audit.page.rules.tally import LIPS, NearLimitStretch, RuleTimeTally, is_length_rule
from faceloom.curation.accounting.account import TimeBreakdown
from faceloom.curation.accounting.words import MIN_PLAYED_STRETCH_S, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import evaluate, settings_in, statistics_in
from faceloom.curation.rules.table import Rule, list_rules
from faceloom.host.messages.commands import format_command
from faceloom.shards.format.source_identity import SourceNames

_ALWAYS_SHOWN_RULES = ("yaw", "motion")
"""The rules that get a card even if they have rejected nothing."""
_STRETCH_KEYS = ("t0_s", "t1_s", "value", "pictures", "at", "shows", "own", "note")
"""The entries of a stretch that the page gets.

:func:`add_rule_thumbnails` sets the thumbnails (``pictures``), their times in the source (``at``), the kind of moment that
they show (``shows``), and the rule's value in that frame (``own``), or else a ``note`` that says why there are none.
"""

RebuildCommandFactory = Callable[[int], list[str]]
"""Takes a count, and returns that many commands that build the dataset again with ``--reuse``, each in another folder.
It returns an empty list if the dataset does not come from a build, or if the build's options cannot be recovered.
"""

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


def chart_rules(
    field_reader: SampleFieldReader,
    config: CurationConfig,
    breakdown: TimeBreakdown,
    tallies: Mapping[str, RuleTimeTally],
    source_names: SourceNames,
    budget: DecodeBudget | None,
    make_rebuild_commands: RebuildCommandFactory | None,
) -> dict[str, Any]:
    """Return the page's JSON data on the rules, and read the thumbnails for it.

    ``cards`` has the rules that have rejected footage, the costliest first, and then those that are always shown.
    ``others`` has a table row for each remaining rule. Besides its ``chart``, a card has these entries:

    - ``part``: For ``motion``, a chart of one part of it, the lips, because a moving head hides a still mouth.
    - ``lost``: The rejected seconds, first counting each instant of a source once, and then each person separately.
    - ``nearest``: The kept stretches closest to the limit, and the rejected ones.
    - ``settings``: The ``KEY=VALUE`` overrides to try.
    - ``length``: Whether the rule rejects footage for being shorter than the clips that are exported for a trainer.
    - ``analysed``: Whether the stored analysis has tracked the face of the nearest rejected stretch, if there is one.
    - ``build``: A command that builds the dataset again, or None.
    - ``played``: Whether a rejected stretch is long enough for ``faceloom review`` to list it.

    Args:
        breakdown: The total time per outcome and rule.
        tallies: The kept and lost time by rule name. Thumbnails are added to their nearest stretches in place.
        budget: Limits the decoding of source videos, if given.
        make_rebuild_commands: Provides the commands that a card suggests if the stored analysis cannot show a setting's
            effect.
    """
    rules = {rule.name: rule for rule in list_rules(config)}
    rejecting_rules = [cost.rule for cost in breakdown.costs if cost.outcome == "rejected"]
    card_tallies = {name: tallies.get(name, RuleTimeTally()) for name in (*rejecting_rules, *_ALWAYS_SHOWN_RULES)}
    add_rule_thumbnails(
        field_reader, config, [(rules.get(name), tally) for name, tally in card_tallies.items()], budget
    )
    rebuild_commands = iter(
        make_rebuild_commands(len(rejecting_rules)) if make_rebuild_commands and rejecting_rules else ()
    )

    cards = []
    for name, tally in card_tallies.items():
        # This is None for a reason of rejection that is not among the configuration's rules.
        rule = rules.get(name)
        cards.append(
            {
                "name": name,
                "label": label_outcome("rejected", name, config),
                "chart": rule and _describe_chart(rule, tally),
                "part": _describe_chart(LIPS, tallies[LIPS.name]) if name == "motion" else None,
                "lost": tally.lost.sums.sum(axis=1).round(6).tolist(),
                "nearest": [
                    [_describe_near_stretch(near, source_names) for near in side.nearest]
                    for side in (tally.kept, tally.lost)
                ],
                "settings": suggest_settings(rule, tally, config, field_reader.dataset) if rule else [],
                "length": bool(rule and is_length_rule(rule) and tally.bins and config.export.frames),
                "analysed": all(near_stretch.stretch["is_followed"] for near_stretch in tally.lost.nearest[:1]),
                "build": next(rebuild_commands, None),
                "played": bool(tally.longest_s >= MIN_PLAYED_STRETCH_S),
            }
        )
    return {
        "cards": cards,
        "others": [
            _describe_idle_rule(rule, tallies.get(name), config)
            for name, rule in rules.items()
            if name not in card_tallies
        ],
        "command": format_command("what-if", field_reader.dataset),
        "review": format_command("review", field_reader.dataset),
    }


def _describe_chart(rule: Rule, tally: RuleTimeTally) -> dict[str, Any] | None:
    """Return the chart of a rule's kept and lost seconds as JSON data, or None if the tally has no bins.

    ``below`` and ``above`` say whether any values lie outside the chart's range. ``kept`` and ``lost`` are
    seconds, ``[2, bins + 1]``. Their first row counts each instant of a source once, and the second each person
    separately. The last column is for stretches without a value.
    """
    if (bins := tally.bins) is None:
        return None
    axis, unit = name_axis(rule)
    return {
        "axis": axis,
        "unit": unit,
        "limit": tally.limit,
        "at_most": rule.at_most,
        "low": bins.low,
        "step": bins.step,
        "below": bool(tally.low < bins.low),
        "above": bool(tally.high > bins.low + bins.step * len(bins.kept)),
        "kept": tally.kept.sums.round(6).tolist(),
        "lost": tally.lost.sums.round(6).tolist(),
    }


def _describe_near_stretch(near: NearLimitStretch, source_names: SourceNames) -> dict[str, Any]:
    """Return the source, time span, value and thumbnails of a stretch near a rule's limit, as JSON data."""
    return {"source_key": source_names.format_row(near.row), **{name: near.stretch.get(name) for name in _STRETCH_KEYS}}


def _describe_idle_rule(rule: Rule, tally: RuleTimeTally | None, config: CurationConfig) -> dict[str, Any]:
    """Return the table row of a rule that has rejected nothing, with its limit, its settings and the range of its values."""
    # A threshold whose setting is None evaluates to NaN, which switches the rule off.
    limit = float(evaluate(rule.threshold, {}, config))
    return {
        "name": rule.name,
        "label": label_outcome("rejected", rule.name, config),
        "unit": rule.display.unit,
        "at_most": rule.at_most,
        "off": not math.isfinite(limit),
        "limit": limit if tally and math.isfinite(limit) else None,
        "range": [tally.low, tally.high] if tally and math.isfinite(tally.low) and math.isfinite(tally.high) else None,
        "settings": sorted(settings_in(rule.threshold)),
    }


def name_axis(rule: Rule) -> tuple[str, str]:
    """Return the name and the unit of the quantity that a rule limits.

    A rule without a predefined axis name, such as a user's own, gets the name of its statistic.
    """
    statistic = min(statistics_in(rule.value), default=rule.name)
    name = _AXIS_NAMES.get(rule.name) or _UNIT_SUFFIX.sub("", statistic).replace("_", " ")
    return name, "×" if rule.name in _FACTOR_RULES else rule.display.unit
