"""``explain`` in one screen: each stretch with its rule, and the setting that would keep it."""

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from rich.console import RenderableType
from rich.table import Table
from rich.text import Text

from faceloom.audit._watermarks import WITHOUT_WATERMARKS, find_watermarked
from faceloom.audit.explain import Story
from faceloom.audit.limits import rounded
from faceloom.curation._time.words import describe_stretch_outcome, format_video_time, label_outcome
from faceloom.curation.config import CurationConfig, reconfigured
from faceloom.curation.rules.expressions import evaluate, read_setting, settings_in, statistics_in
from faceloom.curation.rules.statistics import statistics_under
from faceloom.curation.rules.table import Rule, find_rule
from faceloom.errors import UserError
from faceloom.host._commands import escape_positional, format_command
from faceloom.host._plural import pluralize
from faceloom.shards._format.ledger_columns import CUT_COLUMN

_MOST_ROWS = 10
_SHORTEST_S, _SHORTEST_EXPORT_S = 1.0, 2.7
"""Shorter samples are not worth suggesting, and a build for a trainer makes none."""
_Stretch = Mapping[str, Any]


def render_short_explanation(
    story: Story, config: CurationConfig, dataset: Path, asked: str
) -> Iterator[RenderableType]:
    """For the clip that the user has ``asked`` for in ``dataset``."""
    clip = story.clip
    outcome = story.outcome
    # `apply` decides the row again, and leaves its stretches as they were.
    now = (
        ({**each, "threshold": outcome["threshold"]} if each["rule"] == outcome["rule"] else each)
        for each in story.stretches
    )
    story = replace(story, stretches=tuple(now)) if "redecided_from" in story.made_by else story
    kept = [each for each in story.stretches if each["outcome"] == "kept"]
    used = sum(each["sample"] not in story.left_out for each in kept)
    samples = pluralize(len(kept), "sample") + f", {used} for training" * (used < len(kept)) if kept else "no sample"
    yield Text(f"{clip['source_key']}: {samples}", style="bold")
    if outcome["outcome"] == "failed":
        yield Text(f"failed in {outcome['stage']}: {outcome['error']}: {outcome['message']}")
    if outcome["outcome"] == "unknown":
        yield Text("It breaks no rule under these settings, but must be curated again.")
    if outcome["outcome"] != "failed" or len(story.stretches) > 1:
        yield from _list_stretches(story, config, asked)
    if why := story.left_out.get(clip["clip_id"]) if clip["clip_id"] not in {each["sample"] for each in kept} else None:
        yield Text(f"left out of exports and training: {why}")
    rejected = [each for each in story.stretches if each["outcome"] == "rejected" and each["value"] is not None]
    if rejected:
        whole = clip["of_clip"] or clip["clip_id"]
        marked = find_watermarked(dataset, story.part, whole, rejected) if config.overlays.watermarks else []
        yield from map(Text, _advise([each for each in rejected if each not in marked], config, dataset, bool(marked)))
        yield Text(f"pictures: {format_command('inspect', dataset, *escape_positional(asked))}")
    yield Text("every rule and statistic: add --all")


def _list_stretches(story: Story, config: CurationConfig, asked: str) -> Iterator[RenderableType]:
    def rank(each: _Stretch) -> tuple[bool, float]:
        return each["sample"] != asked, each["t0_s"] - each["t1_s"]

    shown = sorted(story.stretches, key=rank)[:_MOST_ROWS]
    table = Table.grid(padding=(0, 2))
    table.add_column(no_wrap=True)
    table.add_column(overflow="fold")
    several = len({each["lane"] for each in story.stretches} - {None}) > 1
    for each in filter(shown.__contains__, story.stretches):
        lane = f"lane {each['lane']}" if several and each["lane"] is not None else None
        who = each.get("person_name") or (lane and each.get("person")) or lane
        when = f"  {'about ' * each['estimated']}{format_video_time(each['t0_s'])} to {format_video_time(each['t1_s'])}"
        table.add_row(
            when,
            Text(f"{who}: " * bool(who) + _describe(each, story, config)),
            style="bold" * (each["sample"] == asked),
        )
    yield table
    if more := len(story.stretches) - len(shown):
        yield Text(f"  and {pluralize(more, 'shorter stretch', 'shorter stretches')}")


def _describe(stretch: _Stretch, story: Story, config: CurationConfig) -> str:
    outcome = stretch["outcome"]
    rule = stretch["rule"]
    sample = stretch["sample"]
    if outcome == "rejected":
        return f"rejected, {label_outcome(outcome, rule, config)} ({rule}): {describe_stretch_outcome(stretch, config)}"
    if outcome != "kept":
        return f"{outcome}: {describe_stretch_outcome(stretch, config)}"
    cut = ", cut by a reviewer" * bool(story.clip.get(CUT_COLUMN) and sample == story.clip["clip_id"])
    why = story.left_out.get(sample)
    if differs := story.export.get(sample):
        return f"kept as {sample}{cut}" + f"; {why}" * bool(why) + f"; {differs}"
    return f"kept as {sample}{cut}" + f"; left out of exports and training: {why}" * bool(why)


def _advise(
    rejected: Sequence[_Stretch], config: CurationConfig, dataset: Path, has_watermark: bool = False
) -> Iterator[str]:
    """A setting for each rule, and the command that tries them all."""
    changes = []
    words = ["--set", WITHOUT_WATERMARKS] if has_watermark else []
    if has_watermark:
        yield f"to pass overlay: {' '.join(words)} (a watermark was found on the face)"
    for name in dict.fromkeys(each["rule"] for each in rejected):
        if rule := find_rule(name, config):
            found = _suggest(rule, [each["value"] for each in rejected if each["rule"] == name], config)
            if not isinstance(found, str):
                changes.append(found)
                path, value = found
                found = f"--set {path}={value:g}{_warn_if_off(rule, value, config)}"
            yield f"to pass {name}: {found}"
    # Of two values for one setting, the looser one is further from today's.
    loosest = dict(sorted(changes, key=lambda each: abs(each[1] - (read_setting(config, each[0]) or 0))))
    words += (word for path, value in loosest.items() for word in ("--set", f"{path}={value:g}"))
    if words:
        yield f"Another rule may still reject it. To try: {format_command('what-if', dataset, *words)}"


def _suggest(rule: Rule, values: Sequence[float], config: CurationConfig) -> tuple[str, float] | str:
    """The setting and its value with which ``rule`` passes these ``values``, or else advice in words."""
    value = rounded(max(values), math.ceil) if rule.at_most else rounded(min(values), math.floor)
    paths = sorted(settings_in(rule.threshold) or settings_in(rule.value))
    if "window.min_frames" in paths:
        if max(values) < (_SHORTEST_EXPORT_S if config.export.frames else _SHORTEST_S):
            return "no setting helps"
        if config.export.frames:
            return "a shorter --frames, or --frames auto"
        paths = ["window.min_frames"]
        value = int(max(values) * config.video.fps + 1e-6) + 1
        if rule.name == "too_short" and not config.export.seconds:
            return "window.min_take_frames", value
    for path in reversed(paths):
        with suppress(UserError):  # the setting cannot have that value
            limit = float(evaluate(rule.threshold, {}, reconfigured(config, None, [f"{path}={value:g}"])))
            if any(each <= limit if rule.at_most else each >= limit for each in values):
                return path, value
    return f"loosen {', '.join(paths)}" if len(paths) > 1 else "no setting helps"


def _warn_if_off(rule: Rule, limit: float, config: CurationConfig) -> str:
    """A remark if no window can break ``rule`` with this ``limit``."""
    known = statistics_under(config)
    units = {known[name].unit for name in statistics_in(rule.value)}
    if units == {"share"} and limit == (1 if rule.at_most else 0):
        return " (this switches the rule off)"
    if units == {"s"} and rule.at_most and rule.scope == "window":
        if limit * config.video.fps >= config.window.frames:
            return " (a whole window, so this switches the rule off)"
        if limit * config.video.fps >= config.window.min_frames:
            return " (this switches the rule off for windows up to that length)"
    return ""
