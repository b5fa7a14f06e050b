"""Estimate what a run will cost before it begins.

A *trial* curates a random sample of the run's remaining entries into a temporary dataset. Its samples, time and storage
are extrapolated to all remaining entries, with bootstrap confidence intervals.
"""

import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
from rich.table import Table

from faceloom.audit.sql import ask
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.worker_memory import SAMPLE_MIB, UNLIMITED_WINDOWS
from faceloom.curation.preflight import prepare
from faceloom.errors import UserError
from faceloom.host.messages.numbers import format_two_digits
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import TRIAL_FOLDER
from faceloom.shards.plan import permutation
from faceloom.shards.side_tables.analysis import BlockAnalysis, list_analysed_blocks
from faceloom.storage.whole_files import remove_folder

_RESAMPLES = 4000
"""The number of bootstrap resamples."""
_MIN_RELIABLE_CLIPS = 100
"""With a trial of fewer entries than this, the intervals are too narrow."""
_ALPHA = 0.05
"""The probability that the true value lies outside an interval."""
_CLIP_COSTS_SQL = """
WITH clips AS (SELECT clip_id, coalesce(of_clip, clip_id) AS clip, outcome = 'kept' AS kept FROM ledger),
spent AS (
    SELECT clip_id, sum(cpu_s) AS cpu_s, sum(wall_s) FILTER (stage IN ('flow', 'identity')) AS flow_s
    FROM telemetry GROUP BY clip_id
),
stored AS (SELECT key AS clip_id, sum(512 + 512 * ceil(nbytes / 512)) AS bytes FROM samples GROUP BY key)
SELECT count(*) FILTER (kept), sum(coalesce(cpu_s, 0)), sum(coalesce(flow_s, 0)), sum(coalesce(bytes, 0))
FROM clips LEFT JOIN spent USING (clip_id) LEFT JOIN stored USING (clip_id) GROUP BY clip ORDER BY clip
"""
"""Selects for each entry: its samples, its CPU seconds, its seconds in a flow worker, and its samples' bytes in a tar.

The ledger has a row for each entry, and one for each further sample, whose ``of_clip`` names the entry. ``flow`` and
``identity`` (the face tokens) are the timed steps of a flow worker. A file in a tar has a header of 512 bytes, and is
padded to a multiple of 512.
"""


@dataclass(frozen=True)
class Estimate:
    """An estimated total over all entries, with its 95 % confidence interval.

    ``high`` is None if the trial gives no upper bound.
    """

    value: float
    low: float
    high: float | None


@dataclass(frozen=True)
class Budget:
    """The estimated yield and cost of curating the remaining entries of a run.

    Attributes:
        clips: The number of remaining manifest entries.
        decided: How many of them the trial has curated.
    """

    clips: int
    decided: int
    samples: Estimate
    cpu_hours: Estimate
    gpu_hours: Estimate | None
    """The GPU time of the flow workers, or None if they use no GPU."""
    storage_gb: Estimate

    def as_json(self) -> dict[str, Any]:
        """Return the dictionary that ``--json`` prints."""
        return {name: vars(value) if isinstance(value, Estimate) else value for name, value in vars(self).items()}

    def table(self) -> Table:
        """Return the estimates as a table for the terminal."""
        title = f"estimate for {pluralize(self.clips, 'video')}, based on {self.decided} of them"
        is_too_few = self.decided < min(_MIN_RELIABLE_CLIPS, self.clips)
        hint = (
            f"With fewer than {_MIN_RELIABLE_CLIPS} videos, the intervals are too narrow. Increase --sample."
            if is_too_few
            else None
        )
        table = Table(title=title, title_justify="left", caption=hint, caption_justify="left")
        for column in ("", "total", "95 % interval"):
            table.add_column(column, justify="right" if column else "left")
        for name, estimate in {
            "samples kept": self.samples,
            "CPU hours": self.cpu_hours,
            "GPU hours": self.gpu_hours,
            "storage, GB": self.storage_gb,
        }.items():
            if estimate is not None:
                value, low, high = (format_two_digits(number) for number in vars(estimate).values())
                table.add_row(name, value, f"{low} to {high}")
        return table


def budget(plan: CurationPlan, count: int, decide: Callable[[CurationPlan], object]) -> Budget:
    """Estimate the remaining work of ``plan`` from a trial on ``count`` of its entries, which are drawn with a fixed seed.

    The trial's dataset lies in the output of ``plan``, which all nodes can write to, and is deleted afterwards.

    Args:
        decide: Runs the plan of the trial.

    Raises:
        UserError: If no entries are left.
    """
    sampled_clips, num_remaining = sample(plan, count)
    if not sampled_clips:
        raise UserError(
            f"all videos in {plan.manifest.path} have already been processed into {plan.out}, so there is nothing to "
            "estimate"
        )
    trial_folder = plan.out / TRIAL_FOLDER

    # With 0, the size of the blocks is chosen to suit the small manifest of the trial.
    run_config = plan.config.run.model_copy(update={"block_clips": 0})
    remove_folder(trial_folder)  # An earlier trial may have been killed.
    try:
        with tempfile.TemporaryDirectory(prefix="faceloom-sample-") as folder:
            manifest = Path(folder) / "sample.parquet"
            write_manifest(sampled_clips, manifest)
            trial_plan = prepare(plan.config.model_copy(update={"run": run_config}), manifest, trial_folder, None)
            decide(trial_plan)
        costs = np.array(ask(trial_folder, _CLIP_COSTS_SQL).rows, np.float64)
        analysis_bytes = _count_analysis_bytes(trial_folder, len(sampled_clips))
    finally:
        remove_folder(trial_folder)

    # Estimate each column of the costs. Only the samples and their bytes have a known maximum per entry.
    max_samples = _get_max_samples(plan.config)
    samples, cpu_s, flow_s, stored_bytes = (
        estimate(column, num_remaining, largest)
        for column, largest in zip(
            costs.T, (max_samples, None, None, max_samples and max_samples * SAMPLE_MIB * 2**20), strict=True
        )
    )
    if analysis_bytes.any():  # Estimated separately, so that a trial without samples still bounds their size.
        stored_bytes = _add_estimates(stored_bytes, estimate(analysis_bytes, num_remaining, None))
    gpus_per_worker = run_config.flow.gpus
    return Budget(
        clips=num_remaining,
        decided=len(sampled_clips),
        samples=samples,
        cpu_hours=_scale_estimate(cpu_s, 1 / 3600),
        gpu_hours=_scale_estimate(flow_s, gpus_per_worker / 3600) if gpus_per_worker else None,
        storage_gb=_scale_estimate(stored_bytes, 1e-9),
    )


def _count_analysis_bytes(trial: Path, num_clips: int) -> npt.NDArray[np.float64]:
    """Return the size of the stored analysis of each entry in a trial's dataset, in any order, with 0 for none."""
    blocks = (BlockAnalysis(trial, block) for block in list_analysed_blocks(trial))
    sizes = [block.count_stored_bytes(clip_id) for block in blocks for clip_id in block.clip_ids]
    return np.array([*sizes, *[0] * (num_clips - len(sizes))], np.float64)


def _get_max_samples(config: CurationConfig) -> int | None:
    """Return the maximum number of samples that one entry can give, or None if it is practically unlimited."""
    return config.window.most if config.window.most < UNLIMITED_WINDOWS else None


def sample(plan: CurationPlan, count: int) -> tuple[list[Clip], int]:
    """Draw a reproducible random sample of the entries that ``plan`` has not yet curated.

    Returns:
        ``count`` entries, or all if there are fewer, and the number of remaining entries that they were drawn from.
    """
    manifest = plan.record.manifest
    num_remaining = sum(manifest.block_rows(block) for block in range(manifest.blocks) if block not in plan.done)
    sampled_indices = set(permutation(num_remaining, "budget")[:count].tolist())
    remaining_clips = (clip for _, block in plan.blocks() for clip in block)
    return [clip for index, clip in enumerate(remaining_clips) if index in sampled_indices], num_remaining


def estimate(values: npt.NDArray[np.float64], clips: int, largest: float | None) -> Estimate:
    """Estimate the sum of a quantity over all entries from a random sample of them.

    Entries are drawn one by one, whatever their source, so the interval comes from a bootstrap over single entries. It
    shrinks to nothing as the sample approaches all entries. If all n values are 0, the fraction p of entries with
    another value is bounded by (1 - p)^n = 5 %.

    Args:
        values: The quantity for each sampled entry, ``[n]``.
        clips: The number of all entries.
        largest: The maximum value for one entry, if it is known. It gives the upper bound when all values are 0.
    """
    num_drawn = len(values)
    if not values.any():
        max_nonzero_clips = (1 - _ALPHA ** (1 / num_drawn)) * (clips - num_drawn)
        return Estimate(0.0, 0.0, None if largest is None else max_nonzero_clips * largest)

    rng = np.random.default_rng(0)
    means = np.array([values[rng.integers(num_drawn, size=num_drawn)].mean() for _ in range(_RESAMPLES)])

    # The square root is the finite population correction. Below, the total cannot be less than the sum that was
    # observed.
    spread = (np.quantile(means, [_ALPHA / 2, 1 - _ALPHA / 2]) - values.mean()) * np.sqrt(1 - num_drawn / clips)
    low, high = clips * (values.mean() + spread)
    return Estimate(float(clips * values.mean()), float(max(low, values.sum())), float(high))


def _add_estimates(first: Estimate, second: Estimate) -> Estimate:
    """Return the sum of two estimates. The bounds of their intervals are added, too."""
    high = None if first.high is None or second.high is None else first.high + second.high
    return Estimate(first.value + second.value, first.low + second.low, high)


def _scale_estimate(estimate: Estimate, factor: float) -> Estimate:
    """Multiply an estimate and its interval by ``factor``."""
    high = None if estimate.high is None else estimate.high * factor
    return Estimate(estimate.value * factor, estimate.low * factor, high)
