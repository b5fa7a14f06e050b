"""What a curation run prints before and after its work: the plan, and tables of outcomes."""

from collections.abc import Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from rich.console import Console
from rich.table import Table
from rich.text import Text

from faceloom.curation._planning.pieces import compute_piece_s
from faceloom.curation._time.account import TimeBreakdown
from faceloom.curation._time.words import format_footage_duration, format_time_percent, label_outcome
from faceloom.curation.flow._flow import FlowConfig
from faceloom.curation.ledger import manifest_rows
from faceloom.curation.preflight import _UNLIMITED_WINDOWS, CurationPlan, PoolSizes
from faceloom.host._plural import pluralize
from faceloom.shards._format.photos import PHOTO_OUTCOME_LABEL, PHOTO_RULE

_FACE_TOKENS = {
    "siglip": "siglip",
    "patches": "patches, which SkyReels-A1's model cannot be trained on; for that: --set face.encoder=siglip",
    "none": "none; `faceloom add` can compute them later",
}


def plan_rows(plan: CurationPlan, resources: Mapping[str, float], sizes: PoolSizes) -> dict[str, str]:
    """The plan of a run in words. ``resources`` are the cluster's, ``sizes`` those of the pools."""
    manifest = plan.record.manifest
    added = f"; {plan.additions.clips} new, {sum(manifest.earlier)} decided before" if plan.additions else ""
    size = f"up to {max(manifest.sizes)}" if manifest.sizes else manifest.block_clips
    flow = f", {sizes.flow} {_name_flow_pool(plan.config.flow)}" if sizes.flow else ""
    measure = f", {sizes.measure} measure" if sizes.measure else ""
    models = ["some are missing; see below"] if plan._lacking else []
    models += [f"to download when the run starts: {', '.join(plan.to_fetch)}"] if plan.to_fetch else []
    return {
        "manifest": f"{plan.manifest.path} ({pluralize(plan._original_manifest.clips, 'clip')})",
        **_footage_row(plan),
        "clips": f"{manifest.clips} in {pluralize(manifest.blocks, 'block')} of {size}{added}",
        "done": f"{len(plan.done)} blocks",
        "to do": f"{plan.blocks_left} blocks",
        "output": str(plan.out),
        "cluster": f"{resources.get('CPU', 0):g} CPU, {resources.get('GPU', 0):g} GPU",
        "workers": f"{sizes.face} face{flow}{measure}",
        "flow": flow_words(plan.config.flow),
        "models": "; ".join(models) or "all present",
        "face tokens": _FACE_TOKENS[plan.config.face.encoder],
        "crop": plan.config.crop.mode,
        "windows": f"up to {most} per clip"
        if (most := plan.config.window.most) < _UNLIMITED_WINDOWS
        else "all that pass",
        "all statistics": "yes" if plan.all_statistics else "no",
        "run": "not known without the missing models" if plan._lacking else plan.record.config_fingerprint,
    }


def _footage_row(plan: CurationPlan) -> dict[str, str]:
    if (pieces := plan._pieces) is None:
        return {}
    unread = f"; not counted or cut yet: {pluralize(pieces.unread, 'clip')}" if pieces.unread else ""
    return {
        "footage": f"{pieces.seconds.sum() / 60:,.1f} min; long clips in pieces of {compute_piece_s(plan.config):g} s{unread}"
    }


def _name_flow_pool(flow: FlowConfig) -> str:
    """What users are shown. Without flow, that pool is there only for SigLIP."""
    return "token" if flow.model == "none" else "flow"


def flow_words(flow: FlowConfig) -> str:
    """How flow is computed, in a few words."""
    every = "" if flow.every == 1 else f", every {flow.every} frames"
    return (
        "none" if flow.model == "none" else f"{flow.model}, scale {flow.scale:g}, {flow.iterations} iterations{every}"
    )


def plan_table(plan: CurationPlan, resources: Mapping[str, float], sizes: PoolSizes) -> Table:
    """The rows of :func:`plan_rows`, as ``--plan`` prints them."""
    table = Table(title="plan", show_header=False, title_justify="left")
    for name, value in plan_rows(plan, resources, sizes).items():
        table.add_row(name, Text(value))
    return table


def outcome_counts(ledger: pa.Table) -> list[tuple[str, str, int]]:
    """``(outcome, rule or error, rows)`` for kept, rejected, failed and unknown; within each, the largest count first."""
    because = pc.fill_null(pc.coalesce(ledger["rule"], ledger["error"]), "")
    table = pa.table({"outcome": ledger["outcome"], "because": because})
    counts = table.group_by(["outcome", "because"]).aggregate([("outcome", "count")]).to_pylist()
    order = {"kept": 0, "rejected": 1, "failed": 2, "unknown": 3}
    rows = [(row["outcome"], row["because"], row["outcome_count"]) for row in counts]
    return sorted(rows, key=lambda row: (order[row[0]], -row[2], row[1]))


def outcome_table(ledger: pa.Table) -> Table:
    """The number of clips by outcome and by rule or error, and of their further windows."""
    clips = outcome_counts(manifest_rows(ledger))
    rows = outcome_counts(ledger)
    of_manifest = {(outcome, because): count for outcome, because, count in clips}
    table = Table(title="outcomes", title_justify="left")
    for column in ("outcome", "rule or error"):
        table.add_column(column)
    further = len(ledger) > sum(of_manifest.values())
    for column in ("clips", "further windows") if further else ("clips",):
        table.add_column(column, justify="right")
    for outcome, because, count in rows:
        own = of_manifest.get((outcome, because), 0)
        table.add_row(outcome, Text(because), str(own), *([str(count - own)] if further else []))
    return table


def _build_time_table(account: TimeBreakdown) -> Table:
    """The footage by outcome and rule. The time of all people has a column if it differs."""
    total_s = account.seconds
    notes = []
    if account.unmeasured:
        notes.append(f"without {pluralize(account.unmeasured, 'clip')} of unknown length")
    if account.estimated:
        notes.append(f"kept time is estimated for {pluralize(account.estimated, 'sample', grouped=True)}")
    title = f"time: {format_footage_duration(total_s, total_s)} in {pluralize(account.sources, 'source', grouped=True)}"
    table = Table(title=title, title_justify="left", caption="; ".join(notes) or None, caption_justify="left")
    for column in ("outcome", "rule or error", "meaning"):
        table.add_column(column, overflow="fold")
    several = any(cost.full_seconds > cost.seconds + 0.01 for cost in account.costs)
    has_failures = any(cost.outcome == "failed" for cost in account.costs)
    heading = "share of\nreadable" if has_failures and account.unmeasured else "share"
    for column in ("footage", heading, *(["all people"] if several else [])):
        table.add_column(column, justify="right", no_wrap=True)
    for cost in account.costs:
        if cost.full_seconds:
            words = map(Text, (cost.outcome, cost.rule, label_outcome(cost.outcome, cost.rule) if cost.rule else ""))
            people = [format_footage_duration(cost.full_seconds, total_s)] if several else []
            share = format_time_percent(cost.seconds, total_s, 1, has_failures=has_failures)
            table.add_row(*words, format_footage_duration(cost.seconds, total_s), share, *people)
    return table


def print_clips(ledger: pa.Table, console: Console) -> None:
    """Print every clip and further window with its outcome, then the message of every failure. For small datasets."""
    table = Table(title="clips", title_justify="left")
    for column in ("source", "outcome", "rule or error"):
        table.add_column(column, overflow="fold")
    for column in ("value", "threshold"):
        table.add_column(column, justify="right")
    rows = ledger.to_pylist()
    for row in rows:
        if row["rule"] == PHOTO_RULE:
            table.add_row(Text(_source(row)), PHOTO_OUTCOME_LABEL)
            continue
        numbers = ["" if row[name] is None else f"{row[name]:.4g}" for name in ("value", "threshold")]
        table.add_row(Text(_source(row)), row["outcome"], Text(row["rule"] or row["error"] or ""), *numbers)
    console.print(table)
    for row in rows:
        if row["outcome"] == "failed":
            text = f"failed in {row['stage']}: {_source(row)}: {row['message']}"
            console.print(text, highlight=False, markup=False, emoji=False, soft_wrap=True)


def _source(row: Mapping[str, Any]) -> str:
    """The source key of a clip. For a further window, also its number and span."""
    if row.get("of_clip") is None:
        return str(row["source_key"])
    return f"{row['source_key']}, window {row['window']}, {row['t0_s']:.2f} to {row['t1_s']:.2f} s"
