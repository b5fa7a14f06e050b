"""Describe a curation run to the runtime, which decides whether it needs a Ray cluster."""

from collections.abc import Iterable
from pathlib import Path

from faceloom.curation.config import list_pool_measures
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.worker_memory import SAMPLE_MIB, estimate_samples_per_video
from faceloom.runtime.workload import MAX_LOCAL_ITEMS, Workload
from faceloom.storage.urls import is_remote


def describe_curation(plan: CurationPlan, reused: Iterable[Path] = ()) -> Workload | None:
    """Return the workload of a plan, or None if it needs Ray in any case.

    Videos that are already done count too, because the steps after curation read the whole dataset.

    Args:
        reused: The earlier datasets that the workers read.
    """
    num_clips = plan.record.manifest.clips
    if num_clips > MAX_LOCAL_ITEMS or list_pool_measures(plan.config):
        return None
    return Workload(
        num_clips,
        item_mib=SAMPLE_MIB * estimate_samples_per_video(plan.config),
        has_remote_files=any(map(is_remote, (plan.out, *reused))) or plan.original_manifest.has_urls(),
        wants_gpus=True,
    )
