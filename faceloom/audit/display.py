"""Formats the audit's findings: as tables for people, and as JSON for programs."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any

from rich.console import RenderableType
from rich.table import Table
from rich.text import Text

from faceloom.audit.explain import Story, source_text, span
from faceloom.audit.moves import Move, Verdict
from faceloom.audit.what_if import Label, WhatIf
from faceloom.curation._time.words import describe_rejection, describe_stretch_outcome, format_video_time
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.reasons import in_words
from faceloom.curation.rules.statistics import statistics_under
from faceloom.host._plural import pluralize
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards.dataset import LEDGER_FOLDER, part_name

_MOST_MOVES = 12
_MOST_WINDOWS = 8
"""More windows are only listed among the stretches."""


def what_if_as_json(result: WhatIf) -> dict[str, Any]:
    """The whole result, counted in clips of the manifest."""
    return {
        "clips": result.count(result.clip),
        "changes": [
            {
                "setting": each.change.setting,
                "before": each.change.before,
                "now": each.change.now,
                "does": each.change.effect.kind,
                "why": each.change.effect.why,
                "clips_to_measure_anew": result.count(each.rows),
            }
            for each in result.affected
        ],
        "before": _nested(result.funnel(result.before)),
        "now": _nested(result.funnel(result.now)),
        "moves": [
            {"from": _nested_label(was), "to": _nested_label(now), "clips": clips}
            for (was, now), clips in result.moves().items()
        ],
        "unknown": {
            "would_be_kept": result.count(result.would_be_kept),
            "not_measured": result.count(result.not_measured),
        },
        "rejected_but_another_window_may_pass": result.count(result.other_window),
        "to_recompute": result.count(result.recompute),
    }


def what_if_tables(result: WhatIf) -> Iterator[RenderableType]:
    """The changed settings, the funnel before and after, how clips move between outcomes, and what the ledger cannot tell."""
    changed = Table(title="changes", title_justify="left")
    for column in ("setting", "before", "after", "effect"):
        changed.add_column(column, overflow="fold")
    for each in result.affected:
        change = each.change
        notes = [change.effect.why]
        if change.effect.kind == "measurement":
            notes.append(f"up to {pluralize(result.count(each.rows), 'clip')} must be measured again")
        changed.add_row(change.setting, _plain(change.before), _plain(change.now), "; ".join(notes))
    if result.affected:
        yield changed

    then = result.funnel(result.before)
    now = result.funnel(result.now)
    funnel = Table(title="clips", title_justify="left")
    for column in ("outcome", "rule"):
        funnel.add_column(column)
    for column in ("before", "after", "change"):
        funnel.add_column(column, justify="right")
    for label in [*then, *(label for label in now if label not in then)]:
        before = then.get(label, 0)
        after = now.get(label, 0)
        if before or after:
            funnel.add_row(*label, str(before), str(after), f"{after - before:+d}" if before != after else "")
    yield funnel

    moves = result.moves()
    if moves:
        moved = Table(title="clips whose outcome changes", title_justify="left")
        for column in ("before", "after"):
            moved.add_column(column)
        moved.add_column("clips", justify="right")
        for (was, would_be), clips in list(moves.items())[:_MOST_MOVES]:
            moved.add_row(_words(was), _words(would_be), str(clips))
        if len(moves) > _MOST_MOVES:
            moved.add_row(
                f"{len(moves) - _MOST_MOVES} smaller groups", "", str(sum(list(moves.values())[_MOST_MOVES:]))
            )
        yield moved
    yield from map(Text, _what_is_not_known(result))


def moves_table(moves: Sequence[Move], clips: int, config: CurationConfig | None = None) -> RenderableType:
    """The first ``moves`` of ``clips`` clips whose outcome changes, with what the deciding rule compared."""
    some = f", the first {len(moves)} of {clips}" if len(moves) < clips else ""
    table = Table(title=f"clips that move{some}", title_justify="left")
    for column in ("source", "clip", "before", "after"):
        table.add_column(column, overflow="fold")
    for move in moves:
        source = source_text(move.source, move.start_s, move.end_s)
        table.add_row(source, move.clip_id, _with_numbers(move.before, config), _with_numbers(move.now, config))
    return table


def _with_numbers(verdict: Verdict, config: CurationConfig | None) -> str:
    if verdict.rule is None or verdict.value is None or verdict.threshold is None:
        return verdict.outcome
    return f"{verdict.rule}: {in_words(verdict.rule, verdict.value, verdict.threshold, config)}"


def story_as_json(story: Story) -> dict[str, Any]:
    """The whole story."""
    return {
        name: value for name, value in asdict(story).items() if name not in ("texts", "left_out", "export") or value
    }


def story_tables(story: Story, config: CurationConfig | None = None) -> Iterator[RenderableType]:
    """The clip and its outcome, every rule's verdict, the statistics, and the cost."""
    yield _pairs("clip", _headlines(story, config))
    if len(story.stretches) > 1:
        yield _stretches_table(story, config)
    rules = Table(
        title="rules, for this row's own window only" if len(story.stretches) > 1 else "rules", title_justify="left"
    )
    for column in ("rule", "scope", "verdict"):
        rules.add_column(column)
    for column in ("value", "threshold", "margin"):
        rules.add_column(column, justify="right")
    for asked in story.rules:
        style = "bold" if asked.rule == story.outcome["rule"] else None
        sign = "≤" if asked.at_most else "≥"
        threshold = "off" if asked.verdict == "off" else f"{sign} {_plain(asked.threshold)}"
        numbers = (_plain(asked.value), threshold, _plain(asked.margin))
        rules.add_row(asked.rule, asked.stage, asked.verdict, *numbers, style=style)
    yield rules
    if story.statistics:
        measured = Table(title="measured", title_justify="left")
        measured.add_column("statistic")
        measured.add_column("value", justify="right")
        measured.add_column("unit")
        measured.add_column("meaning", overflow="fold")
        for name, value in story.statistics.items():
            statistic = statistics_under(config)[name]
            measured.add_row(name, _plain(value), statistic.unit, statistic.meaning)
        yield measured
    if story.texts:
        yield _pairs("text", story.texts)
    if story.wall_s:
        cost = {stage: f"{wall:.3f} s, {story.cpu_s[stage]:.3f} s of CPU" for stage, wall in story.wall_s.items()}
        yield _pairs("cost", cost)


def _stretches_table(story: Story, config: CurationConfig | None) -> Table:
    table = Table(title="stretches", title_justify="left")
    for column in ("from", "to", "lane"):
        table.add_column(column, justify="right", no_wrap=True)
    who = ["person"] if "person" in story.stretches[0] else []
    for column in (*who, "outcome", "sample or reason"):
        table.add_column(column, overflow="fold")
    for each in story.stretches:
        said = [each["sample"], describe_stretch_outcome(each, config) if each["outcome"] != "kept" else None]
        said.append("its place in the clip is a guess" if each["estimated"] else None)
        table.add_row(
            *(format_video_time(each["t0_s"]), format_video_time(each["t1_s"]), _plain(each["lane"])),
            *(Text(each["person_name"] or each[name] or "") for name in who),
            Text(_words((each["outcome"], each["rule"] or ""))),
            Text(": ".join(filter(None, said))),
            style="bold" if each["sample"] == story.clip["clip_id"] else None,
        )
    return table


def _headlines(story: Story, config: CurationConfig | None) -> Iterator[tuple[str, str]]:
    clip = story.clip
    outcome = story.outcome
    yield "clip", clip["clip_id"]
    yield "source", f"{clip['source_key']} of {clip['dataset']}"
    yield "file", clip["path"]
    yield "span", span(clip)
    if clip.get("person"):
        yield "person", clip["person"] + (f" (may also be {', '.join(clip['may_be'])})" if clip["may_be"] else "")
    for name in (
        "person_name",
        "person_id",
        "may_show",
        "box",
        "licence",
        "duplicate_of",
        "single_shot",
        "labels",
        "of_clip",
        "window",
    ):
        if clip.get(name) is not None:
            yield name, str(clip[name])
    words = {
        "rejected": f": {outcome['rule']}, value {_plain(outcome['value'])}, threshold {_plain(outcome['threshold'])}",
        "failed": f" in {outcome['stage']}: {outcome['error']}: {outcome['message']}",
        "unknown": ": breaks no rule under these settings, but has no sample; it must be curated again",
    }
    yield "outcome", outcome["outcome"] + words.get(outcome["outcome"], "")
    if any(asked.rule == outcome["rule"] for asked in story.rules) and outcome["value"] is not None:
        yield "reason", describe_rejection({**clip, **outcome, "stretches": story.stretches}, config)
    if cut := clip.get(CUT_COLUMN):
        yield "cut by", f"a reviewer, so no rule applies (decision {cut})"
    if revision := clip.get("revision"):
        yield "revision", f"{revision}: it was decided again, and its earlier rows no longer count"
    if why := story.left_out.get(clip["clip_id"]):
        yield "left out", f"of {'exports and ' * (clip['clip_id'] not in story.export)}training: {why}"
    if differs := story.export.get(clip["clip_id"]):
        yield "export", differs
    others = Counter(why for name, why in story.left_out.items() if name != clip["clip_id"])
    for why, windows in sorted(others.items()):
        yield "other windows", f"{windows} left out: {why}"
    yield "ledger", f"{LEDGER_FOLDER}/{part_name(story.part)}.parquet"
    for lies in story.sample:
        yield lies.layer, f"{lies.file}, sample {lies.position}: {lies.nbytes} bytes at offset {lies.offset}"
    for window in story.windows if len(story.windows) <= _MOST_WINDOWS else ():
        ends = "the end" if window["t1_s"] is None else f"{window['t1_s']:g} s"
        text = (
            f"{window['clip_id']}, {window['t0_s']:g} s to {ends}: {_words((window['outcome'], window['rule'] or ''))}"
        )
        yield f"window {window['window']}", text
    if story.decoder:
        yield "decoder", story.decoder
    yield "configuration fingerprint", story.made_by["config"]
    for name, digest in story.made_by["fields"].items():
        yield f"{name} fingerprint", digest
    yield "manifest sha256", story.made_by["manifest"]
    for name in ("repacked_from", "redecided_from"):
        if name in story.made_by:
            yield name, str(story.made_by[name]["base"])


def _pairs(title: str, rows: Iterator[tuple[str, str]] | Mapping[str, str]) -> Table:
    table = Table(title=title, show_header=False, title_justify="left")
    table.add_column()
    table.add_column(overflow="fold")
    for name, value in rows.items() if isinstance(rows, Mapping) else rows:
        table.add_row(name, Text(value))
    return table


def _what_is_not_known(result: WhatIf) -> Iterator[str]:
    kept = result.count(result.would_be_kept)
    unmeasured = result.count(result.not_measured)
    if kept:
        yield f"unknown: {pluralize(kept, 'clip passes', 'clips pass')} every rule and would be kept, once curated again"
    if unmeasured:
        yield f"unknown: {pluralize(unmeasured, 'clip was', 'clips were')} not fully measured, with no rule failed so far"
    others = result.count(result.other_window)
    if others:
        some = pluralize(others, "rejected clip has", "rejected clips have")
        yield f"{some} other windows, which the ledger does not record and which may pass"


def _nested(funnel: dict[Label, int]) -> dict[str, Any]:
    nested: dict[str, Any] = {"kept": 0, "rejected": {}, "failed": 0, "unknown": 0}
    for (outcome, rule), clips in funnel.items():
        if outcome == "rejected":
            nested["rejected"][rule] = clips
        else:
            nested[outcome] = clips
    return nested


def _nested_label(label: Label) -> dict[str, str | None]:
    outcome, rule = label
    return {"outcome": outcome, "rule": rule or None}


def _words(label: Label) -> str:
    outcome, rule = label
    return f"{outcome}: {rule}" if rule else outcome


def _plain(value: object) -> str:
    if value is None:
        return ""
    return f"{value:.6g}" if isinstance(value, float) else str(value)
