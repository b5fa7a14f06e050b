"""Format what a curation run prints: its plan beforehand, and tables of outcomes afterwards.

The *manifest* lists the input clips. Long clips may be split into *pieces*, and clips are written in *blocks*. The
*ledger* is the table of results. A clip's row describes its first *window* (a range of frames that can become a
sample), and each *further window* has a row of its own. A *rule* is a filter with a threshold.

*Face workers* analyse clips, *flow workers* add optical flow and face tokens (an embedding of the face), and *measure
workers* run scoring plug-ins on GPUs.
"""

from collections.abc import Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from rich.console import Console
from rich.table import Table
from rich.text import Text

from faceloom.arrow.changed_columns import with_columns
from faceloom.curation.accounting.account import TimeBreakdown
from faceloom.curation.accounting.words import format_time_percent, label_outcome
from faceloom.curation.flow.estimator import FlowConfig
from faceloom.curation.ledger import manifest_rows
from faceloom.curation.planning.pieces import compute_piece_s
from faceloom.curation.preflight import UNLIMITED_WINDOWS, CurationPlan, PoolSizes
from faceloom.host.messages.numbers import format_footage
from faceloom.host.messages.plural import pluralize
from faceloom.shards.format.photos import PHOTO_OUTCOME_LABEL, PHOTO_RULE
from faceloom.shards.format.source_identity import format_sources

_FACE_ENCODER_DESCRIPTIONS = {
    "siglip": "siglip",
    "patches": "patches (raw pixels); to train SkyReels-A1, add --set face.encoder=siglip",
    "none": "none; `faceloom add` can compute them later",
}
"""How the plan describes each value of ``face.encoder``."""
_PLAN_LABELS = {"clips": "videos", "run": "fingerprint"}
"""The labels that the printed plan shows in place of some keys of :func:`plan_rows`, which ``--json`` prints."""


def plan_rows(plan: CurationPlan, resources: Mapping[str, float], sizes: PoolSizes) -> dict[str, str]:
    """Describe the plan of a run, as a mapping from row labels to text.

    Args:
        resources: Ray's resource totals for the cluster.
        sizes: The number of workers in each pool.
    """
    manifest = plan.record.manifest

    # If the run adds to a dataset, `additions.clips` counts the new clips, and `earlier` has the sizes of the existing
    # blocks.
    additions_text = (
        f"; {plan.additions.clips} new, {sum(manifest.earlier)} already processed" if plan.additions else ""
    )

    # `sizes` lists the clips per block if blocks are sized by duration, and is empty if they all have `block_clips`.
    block_size = f"up to {max(manifest.sizes)}" if manifest.sizes else manifest.block_clips
    flow_workers_text = f", {sizes.flow} {name_flow_pool(plan.config.flow)}" if sizes.flow else ""
    measure_workers_text = f", {sizes.measure} measure" if sizes.measure else ""

    # `lacking` describes the models that the user must still supply. Without them, the run's fingerprint is not known.
    model_notes = ["some are missing (see below)"] if plan.lacking else []
    model_notes += [f"to download when the run starts: {', '.join(plan.to_fetch)}"] if plan.to_fetch else []
    return {
        "manifest": f"{plan.manifest.path} ({pluralize(plan.original_manifest.clips, 'video')})",
        **_describe_footage(plan),
        "clips": f"{manifest.clips} in {pluralize(manifest.blocks, 'block')} of {block_size}{additions_text}",
        "done": f"{len(plan.done)} blocks",
        "to do": f"{plan.blocks_left} blocks",
        "output": str(plan.out),
        "cluster": f"{resources.get('CPU', 0):g} CPU, {resources.get('GPU', 0):g} GPU",
        "workers": f"{sizes.face} face{flow_workers_text}{measure_workers_text}",
        "flow": flow_words(plan.config.flow),
        "models": "; ".join(model_notes) or "all present",
        "face tokens": _FACE_ENCODER_DESCRIPTIONS[plan.config.face.encoder],
        "crop": plan.config.crop.mode,
        "windows": f"up to {max_windows} per video"
        if (max_windows := plan.config.window.most) < UNLIMITED_WINDOWS
        else "all that pass",
        "run": "unknown until the missing models are supplied" if plan.lacking else plan.record.config_fingerprint,
    }


def _describe_footage(plan: CurationPlan) -> dict[str, str]:
    """Return the plan's row on the duration of the footage, or an empty dict if the run does not split clips into pieces."""
    if (pieces := plan.pieces) is None:
        return {}

    # `unread` counts the clips that were left whole because their files were not read. `seconds` has 0 for them.
    unread_text = f"; not yet measured or split: {pluralize(pieces.unread, 'video')}" if pieces.unread else ""
    return {
        "footage": f"{pieces.seconds.sum() / 60:,.1f} min; long videos are split into segments of "
        f"{compute_piece_s(plan.config):g} s{unread_text}"
    }


def name_flow_pool(flow: FlowConfig) -> str:
    """Return the flow pool's name for users: ``flow``, or ``token`` if flow is off and the pool only runs SigLIP."""
    return "token" if flow.model == "none" else "flow"


def flow_words(flow: FlowConfig) -> str:
    """Summarise the settings for optical flow in a few words."""
    interval_text = "" if flow.every == 1 else f", every {flow.every} frames"
    return (
        "none"
        if flow.model == "none"
        else f"{flow.model}, scale {flow.scale:g}, {flow.iterations} iterations{interval_text}"
    )


def plan_table(plan: CurationPlan, resources: Mapping[str, float], sizes: PoolSizes) -> Table:
    """Return the rows of :func:`plan_rows` as the table that ``--plan`` prints."""
    table = Table(title="plan", show_header=False, title_justify="left")
    for name, value in plan_rows(plan, resources, sizes).items():
        table.add_row(_PLAN_LABELS.get(name, name), Text(value))
    return table


def outcome_counts(ledger: pa.Table) -> list[tuple[str, str, int]]:
    """Count the rows of a ledger by outcome and reason.

    Returns:
        Tuples ``(outcome, rule or error, count)``, ordered by outcome (kept, rejected, failed, unknown) and then by
        descending count. The reason is empty if there is none. ``unknown`` is a clip without a sample that no rule
        rejects under settings that were applied later.
    """
    reasons = pc.fill_null(pc.coalesce(ledger["rule"], ledger["error"]), "")
    table = pa.table({"outcome": ledger["outcome"], "because": reasons})
    counts = table.group_by(["outcome", "because"]).aggregate([("outcome", "count")]).to_pylist()
    outcome_rank = {"kept": 0, "rejected": 1, "failed": 2, "unknown": 3}
    rows = [(row["outcome"], row["because"], row["outcome_count"]) for row in counts]
    return sorted(rows, key=lambda row: (outcome_rank[row[0]], -row[2], row[1]))


def outcome_table(ledger: pa.Table) -> Table:
    """Return a table that counts the clips, and their further windows if there are any, by outcome and rule or error."""
    clip_counts = outcome_counts(manifest_rows(ledger))
    row_counts = outcome_counts(ledger)
    clips_by_reason = {(outcome, reason): count for outcome, reason, count in clip_counts}

    table = Table(title="outcomes", title_justify="left")
    for column in ("outcome", "filter or error"):
        table.add_column(column)
    has_further_windows = len(ledger) > sum(clips_by_reason.values())
    for column in ("videos", "additional samples") if has_further_windows else ("videos",):
        table.add_column(column, justify="right")
    for outcome, reason, count in row_counts:
        num_clips = clips_by_reason.get((outcome, reason), 0)
        table.add_row(outcome, Text(reason), str(num_clips), *([str(count - num_clips)] if has_further_windows else []))
    return table


def build_time_table(breakdown: TimeBreakdown) -> Table:
    """Return a table of the footage's duration by outcome and reason.

    Each of ``breakdown.costs`` is one outcome and reason. Its ``seconds`` is its part of the footage's duration, and
    its ``full_seconds`` counts each person on screen separately. If that gives more time, it gets a column of its own.
    """
    total_s = breakdown.seconds
    notes = []
    if breakdown.unmeasured:
        notes.append(f"excluding {pluralize(breakdown.unmeasured, 'video')} of unknown length")
    if breakdown.estimated:
        notes.append(f"kept time is estimated for {pluralize(breakdown.estimated, 'sample', grouped=True)}")

    title = f"time: {format_footage(total_s)} in {pluralize(breakdown.sources, 'video', grouped=True)}"
    table = Table(title=title, title_justify="left", caption="; ".join(notes) or None, caption_justify="left")
    for column in ("outcome", "filter or error", "meaning"):
        table.add_column(column, overflow="fold")

    has_several_people = any(cost.full_seconds > cost.seconds + 0.01 for cost in breakdown.costs)
    has_failures = any(cost.outcome == "failed" for cost in breakdown.costs)
    percent_heading = "% of\nreadable" if has_failures and breakdown.unmeasured else "% of\ntotal"
    for column in ("footage", percent_heading, *(["time summed\nover people"] if has_several_people else [])):
        table.add_column(column, justify="right", no_wrap=True)

    for cost in breakdown.costs:
        if cost.full_seconds:
            label_cells = map(
                Text, (cost.outcome, cost.rule, label_outcome(cost.outcome, cost.rule) if cost.rule else "")
            )
            people_cells = [format_footage(cost.full_seconds, total_s)] if has_several_people else []
            percent_text = format_time_percent(cost.seconds, total_s, 1, has_failures=has_failures)
            table.add_row(*label_cells, format_footage(cost.seconds, total_s), percent_text, *people_cells)
    return table


def print_clips(ledger: pa.Table, console: Console) -> None:
    """Print each clip and further window with its outcome, and then the message of each failure.

    This is meant for small datasets.
    """
    table = Table(title="videos", title_justify="left")
    for column in ("video", "outcome", "filter or error"):
        table.add_column(column, overflow="fold")
    for column in ("value", "threshold"):
        table.add_column(column, justify="right")
    rows = with_columns(ledger, source_key=format_sources(ledger)).to_pylist()
    for row in rows:
        # A good photo gives no sample, so the ledger lists it as rejected by this rule. Do not show it as a rejection.
        if row["rule"] == PHOTO_RULE:
            table.add_row(Text(_format_source(row)), PHOTO_OUTCOME_LABEL)
            continue
        numbers = ["" if row[name] is None else f"{row[name]:.4g}" for name in ("value", "threshold")]
        table.add_row(Text(_format_source(row)), row["outcome"], Text(row["rule"] or row["error"] or ""), *numbers)
    console.print(table)
    for row in rows:
        if row["outcome"] == "failed":
            text = f"failed in {row['stage']}: {_format_source(row)}: {row['message']}"
            console.print(text, highlight=False, markup=False, emoji=False, soft_wrap=True)


def _format_source(row: Mapping[str, Any]) -> str:
    """Return the source key of a ledger row. For a further window, append its number and time span."""
    if row.get("of_clip") is None:
        return str(row["source_key"])
    return f"{row['source_key']}, additional sample {row['window']}, {row['t0_s']:.2f} to {row['t1_s']:.2f} s"
