"""Format the results of ``faceloom what-if`` and ``faceloom explain``, as tables and as JSON.

- A *story* is a :class:`RowExplanation`: everything that a dataset knows about one row of its ledger.
- A *funnel* counts the videos by outcome and rejecting rule. A *move* is a video for which either changes.
- The outcome ``unknown`` means that a video fails no rule but has no valid sample, so it must be curated again.

A :class:`WhatIf` has the old and new decisions (``before`` and ``now``), and masks over the ledger's rows. Its
``count`` returns the number of videos in a mask. ``affected`` has each changed setting, with the rows whose statistics
would have to be measured again.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from rich.console import RenderableType
from rich.table import Table
from rich.text import Text

from faceloom.audit.explain import RowExplanation, source_text, span
from faceloom.curation.accounting.words import describe_rejection, describe_stretch_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.descriptions import describe_statistic
from faceloom.curation.rules.reasons import in_words
from faceloom.curation.rules.statistics import list_statistics
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import LEDGER_FOLDER, block_name
from faceloom.shards.format.ledger_columns import TRIM_COLUMN
from faceloom.shards.format.source_identity import format_video_time

if TYPE_CHECKING:
    from faceloom.audit.prediction.moves import Move, Verdict
    from faceloom.audit.what_if import Label, WhatIf


_MAX_MOVE_GROUPS = 12
"""How many pairs of old and new outcome get a table row of their own. Smaller groups are summed up in one row."""
_MAX_LISTED_WINDOWS = 8
"""If a video has more other windows than this, they appear only in the table of stretches."""


def what_if_as_json(result: "WhatIf") -> dict[str, Any]:
    """Return a what-if result as a JSON object. Its counts are videos of the manifest, not samples."""
    return {
        "clips": result.count(result.clip),
        "changes": [
            {
                "setting": affected.change.setting,
                "before": affected.change.before,
                "now": affected.change.now,
                "does": affected.change.effect.kind,
                "why": affected.change.effect.explanation,
                "clips_to_measure_anew": result.count(affected.rows),
            }
            for affected in result.affected
        ],
        "before": _funnel_to_json(result.funnel(result.before)),
        "now": _funnel_to_json(result.funnel(result.now)),
        "moves": [
            {"from": _label_to_json(old_label), "to": _label_to_json(new_label), "clips": num_videos}
            for (old_label, new_label), num_videos in result.moves().items()
        ],
        "unknown": {
            "would_be_kept": result.count(result.would_be_kept),
            "not_measured": result.count(result.not_measured),
        },
        "rejected_but_another_window_may_pass": result.count(result.other_window),
        "to_recompute": result.count(result.recompute),
    }


def what_if_tables(result: "WhatIf") -> Iterator[RenderableType]:
    """Yield tables of the changed settings, the old and new funnel and the moves, and notes on what the ledger cannot
    tell.
    """
    changes_table = Table(title="changes", title_justify="left")
    for column in ("setting", "before", "after", "effect"):
        changes_table.add_column(column, overflow="fold")
    for affected in result.affected:
        change = affected.change
        notes = [change.effect.explanation]
        if change.effect.kind == "measurement":
            notes.append(f"up to {pluralize(result.count(affected.rows), 'video')} must be measured again")
        changes_table.add_row(change.setting, _format_cell(change.before), _format_cell(change.now), "; ".join(notes))
    if result.affected:
        yield changes_table

    old_funnel = result.funnel(result.before)
    new_funnel = result.funnel(result.now)
    funnel_table = Table(title="videos", title_justify="left")
    for column in ("outcome", "rule"):
        funnel_table.add_column(column)
    for column in ("before", "after", "change"):
        funnel_table.add_column(column, justify="right")
    for label in [*old_funnel, *(label for label in new_funnel if label not in old_funnel)]:
        num_before = old_funnel.get(label, 0)
        num_after = new_funnel.get(label, 0)
        if num_before or num_after:
            funnel_table.add_row(
                *label,
                str(num_before),
                str(num_after),
                f"{num_after - num_before:+d}" if num_before != num_after else "",
            )
    yield funnel_table

    moves = result.moves()
    if moves:
        moved_table = Table(title="videos whose outcome changes", title_justify="left")
        for column in ("before", "after"):
            moved_table.add_column(column)
        moved_table.add_column("videos", justify="right")
        for (old_label, new_label), num_videos in list(moves.items())[:_MAX_MOVE_GROUPS]:
            moved_table.add_row(_format_label(old_label), _format_label(new_label), str(num_videos))
        if len(moves) > _MAX_MOVE_GROUPS:
            moved_table.add_row(
                f"{len(moves) - _MAX_MOVE_GROUPS} smaller groups", "", str(sum(list(moves.values())[_MAX_MOVE_GROUPS:]))
            )
        yield moved_table

    yield from map(Text, _iter_uncertainty_notes(result))


def moves_table(moves: "Sequence[Move]", clips: int, config: CurationConfig | None = None) -> RenderableType:
    """Return a table of videos whose outcome changes, with the value and threshold of the rule that rejects each.

    Args:
        moves: The moves to list.
        clips: The total number of moves. The title mentions it if not all are listed.
    """
    title_suffix = f", the first {len(moves)} of {clips}" if len(moves) < clips else ""
    table = Table(title=f"videos with a new outcome{title_suffix}", title_justify="left")
    for column in ("video", "id", "before", "after"):
        table.add_column(column, overflow="fold")
    for move in moves:
        source = source_text(move.source, move.start_s, move.end_s)
        table.add_row(source, move.clip_id, _format_verdict(move.before, config), _format_verdict(move.now, config))
    return table


def _format_verdict(verdict: "Verdict", config: CurationConfig | None) -> str:
    """Format a verdict as its rule with the value and threshold in words, or as its outcome if no rule rejected the video."""
    if verdict.rule is None or verdict.value is None or verdict.threshold is None:
        return verdict.outcome
    return f"{verdict.rule}: {in_words(verdict.rule, verdict.value, verdict.threshold, config)}"


def story_as_json(story: RowExplanation) -> dict[str, Any]:
    """Return a story as a JSON object. Empty ``texts``, ``left_out``, ``export`` and ``segments`` are omitted."""
    return {
        name: value
        for name, value in asdict(story).items()
        if name not in ("texts", "left_out", "export", "segments") or value
    }


def iter_explanation_tables(story: RowExplanation, config: CurationConfig | None = None) -> Iterator[RenderableType]:
    """Yield the tables of ``explain --all``: the video, its stretches, every rule's verdict, its measurements and its
    cost.
    """
    yield _make_key_value_table("overview", _iter_video_facts(story, config))
    if len(story.stretches) > 1:
        yield _make_stretches_table(story, config)

    is_kept = story.outcome["outcome"] == "kept"
    title_suffix = f", for sample {story.clip['clip_id']} only" if is_kept else ", for only one of the time spans above"
    rules_table = Table(
        title="filters" + title_suffix * (len(story.stretches) > 1),
        title_justify="left",
        caption="The scope is the step that measures the value: reading the file (probe), face detection (census), face "
        "tracking (track) or testing a candidate sample (window). The statistics table has the units and meanings.",
        caption_justify="left",
    )
    for column in ("rule", "scope", "verdict"):
        rules_table.add_column(column)
    for column in ("value", "threshold", "margin"):
        rules_table.add_column(column, justify="right")

    # A rule's scope (`stage`) is the step after which it can be evaluated. Its margin is the distance to the threshold,
    # and is negative if it failed. The rule that rejected the video is bold.
    for rule_check in story.rules:
        style = "bold" if rule_check.rule == story.outcome["rule"] else None
        sign = "≤" if rule_check.at_most else "≥"
        threshold = "off" if rule_check.verdict == "off" else f"{sign} {_format_cell(rule_check.threshold)}"
        rules_table.add_row(
            rule_check.rule,
            rule_check.stage,
            rule_check.verdict,
            _format_cell(rule_check.value),
            threshold,
            _format_cell(rule_check.margin),
            style=style,
        )
    yield rules_table

    if story.statistics:
        statistics_table = Table(title="statistics", title_justify="left")
        statistics_table.add_column("statistic")
        statistics_table.add_column("value", justify="right")
        statistics_table.add_column("unit")
        statistics_table.add_column("meaning", overflow="fold")
        for name, value in story.statistics.items():
            statistic = list_statistics(config)[name]
            statistics_table.add_row(name, _format_cell(value), statistic.unit, describe_statistic(statistic, config))
        yield statistics_table

    # These are the texts that scoring plug-ins have returned.
    if story.texts:
        yield _make_key_value_table("text", story.texts)
    if story.wall_s:
        cost = {stage: f"{wall:.3f} s, {story.cpu_s[stage]:.3f} s of CPU" for stage, wall in story.wall_s.items()}
        yield _make_key_value_table("processing time", cost)


def _make_stretches_table(story: RowExplanation, config: CurationConfig | None) -> Table:
    """Return a table of the video's stretches. The stretch of the explained sample is bold."""
    table = Table(title="time spans", title_justify="left")
    for column in ("from", "to", "face"):
        table.add_column(column, justify="right", no_wrap=True)

    # Stretches have this column only once the dataset's people have been identified.
    person_columns = ["person"] if "person" in story.stretches[0] else []
    for column in (*person_columns, "outcome", "sample or reason"):
        table.add_column(column, overflow="fold")
    for stretch in story.stretches:
        details = [
            stretch["sample"],
            describe_stretch_outcome(stretch, config) if stretch["outcome"] != "kept" else None,
        ]
        details.append("its position in the video is estimated" if stretch["estimated"] else None)
        table.add_row(
            format_video_time(stretch["t0_s"]),
            format_video_time(stretch["t1_s"]),
            _format_cell(stretch["lane"]),
            *(Text(stretch["person_name"] or stretch[name] or "") for name in person_columns),
            Text(_format_label((stretch["outcome"], stretch["rule"] or ""))),
            Text(": ".join(filter(None, details))),
            style="bold" if stretch["sample"] == story.clip["clip_id"] else None,
        )
    return table


def _iter_video_facts(story: RowExplanation, config: CurationConfig | None) -> Iterator[tuple[str, str]]:
    """Yield ``(label, text)`` rows on a video's source, its outcome, where it is stored, and what produced it."""
    clip = story.clip
    outcome = story.outcome
    yield "id", clip["clip_id"]
    yield "video", f"{clip['source_key']} (input dataset: {clip['dataset']})"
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

    outcome_details = {
        "rejected": (
            f": {outcome['rule']}, value {_format_cell(outcome['value'])}, "
            f"threshold {_format_cell(outcome['threshold'])}"
        ),
        "failed": f" in {outcome['stage']}: {outcome['error']}: {outcome['message']}",
        "unknown": ": passes the filters with these settings, but has no sample yet; it must be processed again",
    }
    yield "outcome", outcome["outcome"] + outcome_details.get(outcome["outcome"], "")

    # Put the reason into words only if the rejecting rule is among the current rules and has a value.
    if any(rule_check.rule == outcome["rule"] for rule_check in story.rules) and outcome["value"] is not None:
        yield "reason", describe_rejection({**clip, **outcome, "stretches": story.stretches}, config)
    if trim_id := clip.get(TRIM_COLUMN):
        yield "cut by", f"a reviewer, so no filter applies (decision {trim_id})"
    if revision := clip.get("revision"):
        yield "revision", f"{revision}: the video was processed again, which replaced its earlier results"

    # `story.export` has a note for a sample that only the build's export lacks, or that only it has. Such a note then
    # speaks for the export, on its own row.
    if left_out_reason := story.left_out.get(clip["clip_id"]):
        yield "excluded", f"from {'exports and ' * (clip['clip_id'] not in story.export)}training: {left_out_reason}"
    if export_note := story.export.get(clip["clip_id"]):
        yield "export", export_note
    other_window_reasons = Counter(
        left_out_reason for name, left_out_reason in story.left_out.items() if name != clip["clip_id"]
    )
    for left_out_reason, num_windows in sorted(other_window_reasons.items()):
        yield "other samples", f"{num_windows} excluded: {left_out_reason}"

    yield "ledger", f"{LEDGER_FOLDER}/{block_name(story.part)}.parquet"

    # A sample is spread over layers, which are groups of fields with their own tar files.
    for location in story.sample:
        yield (
            location.layer,
            f"{location.file}, sample {location.position}: {location.nbytes} bytes at offset {location.offset}",
        )
    for window in story.windows if len(story.windows) <= _MAX_LISTED_WINDOWS else ():
        end_text = "the end" if window["t1_s"] is None else f"{window['t1_s']:g} s"
        text = (
            f"{window['clip_id']}, {window['t0_s']:g} s to {end_text}: "
            f"{_format_label((window['outcome'], window['rule'] or ''))}"
        )
        yield f"window {window['window']}", text
    if story.decoder:
        yield "decoder", story.decoder
    yield "configuration fingerprint", story.made_by["config"]
    for name, digest in story.made_by["fields"].items():
        yield f"{name} fingerprint", digest
    yield "manifest sha256", story.made_by["manifest"]

    # If the dataset was derived from another, by copying some samples or by applying other thresholds, `base` is the
    # checksum of that dataset.
    for name in ("repacked_from", "redecided_from"):
        if name in story.made_by:
            yield name, str(story.made_by[name]["base"])


def _make_key_value_table(title: str, rows: Iterator[tuple[str, str]] | Mapping[str, str]) -> Table:
    """Return a two-column table without a header, from names and their values."""
    table = Table(title=title, show_header=False, title_justify="left")
    table.add_column()
    table.add_column(overflow="fold")
    for name, value in rows.items() if isinstance(rows, Mapping) else rows:
        table.add_row(name, Text(value))
    return table


def _iter_uncertainty_notes(result: "WhatIf") -> Iterator[str]:
    """Yield a note for each group of videos whose new outcome the ledger alone cannot settle."""
    num_would_be_kept = result.count(result.would_be_kept)
    num_unmeasured = result.count(result.not_measured)
    if num_would_be_kept:
        yield (
            f"unknown: {pluralize(num_would_be_kept, 'video passes', 'videos pass')} every filter and would be kept "
            "after being processed again"
        )
    if num_unmeasured:
        yield f"unknown: {pluralize(num_unmeasured, 'video was', 'videos were')} not fully measured, and failed no filter"
    num_with_other_windows = result.count(result.other_window)
    if num_with_other_windows:
        subject = pluralize(num_with_other_windows, "rejected video has", "rejected videos have")
        yield f"{subject} other candidate windows that may pass, but whose statistics were not stored"


def _funnel_to_json(funnel: "dict[Label, int]") -> dict[str, Any]:
    """Return a funnel's counts by outcome, with those of ``rejected`` nested by rule."""
    nested: dict[str, Any] = {"kept": 0, "rejected": {}, "failed": 0, "unknown": 0}
    for (outcome, rule), num_videos in funnel.items():
        if outcome == "rejected":
            nested["rejected"][rule] = num_videos
        else:
            nested[outcome] = num_videos
    return nested


def _label_to_json(label: "Label") -> dict[str, str | None]:
    """Return an outcome and its rule as a JSON object. The rule is None if there is none."""
    outcome, rule = label
    return {"outcome": outcome, "rule": rule or None}


def _format_label(label: "Label") -> str:
    """Format an outcome and its rule as ``outcome: rule``, or as the outcome alone if there is no rule."""
    outcome, rule = label
    return f"{outcome}: {rule}" if rule else outcome


def _format_cell(value: object) -> str:
    """Format a value for a table cell. Floats get six significant digits, and None becomes an empty cell."""
    if value is None:
        return ""
    return f"{value:.6g}" if isinstance(value, float) else str(value)
