"""Format the plan of a curation run."""

from collections.abc import Mapping

from rich.table import Table
from rich.text import Text

from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.pools import PoolSizes
from faceloom.curation.planning.segments import compute_segment_s
from faceloom.curation.planning.worker_memory import UNLIMITED_WINDOWS
from faceloom.host.messages.plural import pluralize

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

    # If the run adds to a dataset, `additions.clips` counts the new videos, and `earlier` has the sizes of the existing
    # blocks.
    additions_text = (
        f"; {plan.additions.clips} new, {sum(manifest.earlier)} already processed" if plan.additions else ""
    )

    # `sizes` lists the videos per block if blocks are sized by duration, and is empty if they all have `block_clips`.
    block_size = f"up to {max(manifest.sizes)}" if manifest.sizes else manifest.block_clips
    flow_workers_text = f", {sizes.flow} {name_flow_pool(plan.config.flow)}" if sizes.flow else ""
    measure_workers_text = f", {sizes.measure} measure" if sizes.measure else ""

    # `missing_models` describes the models that the user must still supply. Without them, the run's fingerprint is not
    # known.
    model_notes = ["some are missing (see below)"] if plan.missing_models else []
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
        "flow": describe_flow(plan.config.flow),
        "models": "; ".join(model_notes) or "all present",
        "face tokens": _FACE_ENCODER_DESCRIPTIONS[plan.config.face.encoder],
        "crop": plan.config.crop.mode,
        "windows": f"up to {max_windows} per video"
        if (max_windows := plan.config.window.most) < UNLIMITED_WINDOWS
        else "all that pass",
        "run": "unknown until the missing models are supplied"
        if plan.missing_models
        else plan.record.config_fingerprint,
    }


def _describe_footage(plan: CurationPlan) -> dict[str, str]:
    """Return the plan's row on the duration of the footage, or an empty dict if the run does not split long videos."""
    if (segments := plan.segments) is None:
        return {}

    # `num_unread` counts the videos that were left whole because their files were not read. `seconds` has 0 for them.
    unread_text = (
        f"; not yet measured or split: {pluralize(segments.num_unread, 'video')}" if segments.num_unread else ""
    )
    return {
        "footage": f"{segments.seconds.sum() / 60:,.1f} min; long videos are split into segments of "
        f"{compute_segment_s(plan.config):g} s{unread_text}"
    }


def name_flow_pool(flow: FlowConfig) -> str:
    """Return the flow pool's name for users: ``flow``, or ``token`` if flow is off and the pool only runs SigLIP."""
    return "token" if flow.model == "none" else "flow"


def describe_flow(flow: FlowConfig) -> str:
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
