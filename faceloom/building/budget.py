"""What a run will cost, before it begins: a sample of its clips is decided, and the whole is estimated from that."""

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
from faceloom.curation.preflight import _UNLIMITED_WINDOWS, SAMPLE_MIB, CurationPlan, prepare
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._side_tables.analysis import BlockAnalysis, list_analysed_parts
from faceloom.shards.dataset import TRIAL_FOLDER
from faceloom.shards.plan import permutation
from faceloom.storage._whole_files import remove_folder

_RESAMPLES = 4000
_FEW = 100
_OUTSIDE = 0.05
"""How often the truth may lie outside an interval."""
_MEASURED = """
WITH clips AS (SELECT clip_id, coalesce(of_clip, clip_id) AS clip, outcome = 'kept' AS kept FROM ledger),
spent AS (
    SELECT clip_id, sum(cpu_s) AS cpu_s, sum(wall_s) FILTER (stage IN ('flow', 'identity')) AS flow_s
    FROM telemetry GROUP BY clip_id
),
stored AS (SELECT key AS clip_id, sum(512 + 512 * ceil(nbytes / 512)) AS bytes FROM samples GROUP BY key)
SELECT count(*) FILTER (kept), sum(coalesce(cpu_s, 0)), sum(coalesce(flow_s, 0)), sum(coalesce(bytes, 0))
FROM clips LEFT JOIN spent USING (clip_id) LEFT JOIN stored USING (clip_id) GROUP BY clip ORDER BY clip
"""
"""For each clip: samples, CPU seconds, seconds in a flow worker, and bytes of its samples in a tar."""


@dataclass(frozen=True)
class Estimate:
    """A total over all clips, and the 95 % interval around it. ``high`` is None if the sample says nothing about it."""

    value: float
    low: float
    high: float | None


@dataclass(frozen=True)
class Budget:
    """What deciding ``clips`` will take, estimated from ``decided`` of them."""

    clips: int
    decided: int
    samples: Estimate
    cpu_hours: Estimate
    gpu_hours: Estimate | None
    """None if the run uses no GPU."""
    storage_gb: Estimate

    def as_json(self) -> dict[str, Any]:
        """What ``--json`` prints."""
        return {name: vars(value) if isinstance(value, Estimate) else value for name, value in vars(self).items()}

    def table(self) -> Table:
        """What is printed for people."""
        told = f"estimate for {pluralize(self.clips, 'clip')}, from {self.decided} of them"
        few = self.decided < min(_FEW, self.clips)
        hint = f"The intervals are too narrow for fewer than {_FEW} clips: raise --sample." if few else None
        table = Table(title=told, title_justify="left", caption=hint, caption_justify="left")
        for column in ("", "total", "95 % interval"):
            table.add_column(column, justify="right" if column else "left")
        for name, estimate in {
            "samples kept": self.samples,
            "CPU hours": self.cpu_hours,
            "GPU hours": self.gpu_hours,
            "storage, GB": self.storage_gb,
        }.items():
            if estimate is not None:
                value, low, high = (_format_two_digits(number) for number in vars(estimate).values())
                table.add_row(name, value, f"{low} to {high}")
        return table


def budget(plan: CurationPlan, count: int, decide: Callable[[CurationPlan], object]) -> Budget:
    """Estimate what ``plan`` has left to do from ``count`` of its clips, the same ones every time.

    ``decide`` carries out the plan of a run that decides only these. Its dataset lies in the output of ``plan``, which all
    nodes can write to, and is deleted afterwards. Raises :class:`UserError` if nothing is left to decide.
    """
    chosen, clips = sample(plan, count)
    if not chosen:
        raise UserError(f"all clips of {plan.manifest.path} are decided in {plan.out}, so there is nothing to estimate")
    out = plan.out / TRIAL_FOLDER
    run = plan.config.run.model_copy(update={"block_clips": 0})
    remove_folder(out)  # if an earlier one was killed
    try:
        with tempfile.TemporaryDirectory(prefix="faceloom-sample-") as folder:
            manifest = Path(folder) / "sample.parquet"
            write_manifest(chosen, manifest)
            trial = prepare(plan.config.model_copy(update={"run": run}), manifest, out, None, plan.all_statistics)
            decide(trial)
        costs = np.array(ask(out, _MEASURED).rows, np.float64)
        analysed = _analysis_bytes(out, len(chosen))
    finally:
        remove_folder(out)
    most = _most_samples(plan.config)
    samples, cpu_s, flow_s, stored = (
        estimate(column, clips, largest)
        for column, largest in zip(costs.T, (most, None, None, most and most * SAMPLE_MIB * 2**20), strict=True)
    )
    if analysed.any():  # apart from the samples, so that a trial without any still says how large those may be
        stored = _plus(stored, estimate(analysed, clips, None))
    gpus = run.flow.gpus
    return Budget(
        clips=clips,
        decided=len(chosen),
        samples=samples,
        cpu_hours=_times(cpu_s, 1 / 3600),
        gpu_hours=_times(flow_s, gpus / 3600) if gpus else None,
        storage_gb=_times(stored, 1e-9),
    )


def _analysis_bytes(trial: Path, clips: int) -> npt.NDArray[np.float64]:
    """The bytes of the stored analysis of each of the ``clips`` of a trial, in any order."""
    blocks = (BlockAnalysis(trial, part) for part in list_analysed_parts(trial))
    sizes = [block.count_stored_bytes(clip_id) for block in blocks for clip_id in block.clip_ids]
    return np.array([*sizes, *[0] * (clips - len(sizes))], np.float64)


def _most_samples(config: CurationConfig) -> int | None:
    """The most samples that a clip can give; None if there is no limit to speak of."""
    return config.window.most if config.window.most < _UNLIMITED_WINDOWS else None


def sample(plan: CurationPlan, count: int) -> tuple[list[Clip], int]:
    """``count`` clips, or all if there are fewer, of those that ``plan`` has left to decide; and the number of these."""
    manifest = plan.record.manifest
    clips = sum(manifest.block_rows(block) for block in range(manifest.blocks) if block not in plan.done)
    chosen = set(permutation(clips, "budget")[:count].tolist())
    left = (clip for _, block in plan.blocks() for clip in block)
    return [clip for number, clip in enumerate(left) if number in chosen], clips


def estimate(values: npt.NDArray[np.float64], clips: int, largest: float | None) -> Estimate:
    """The sum of a quantity over ``clips`` clips, from its ``values`` [n] for n that were drawn from them.

    Clips are drawn one by one, whatever their source, so the interval comes from drawing these n again, one by one. It
    shrinks to nothing as n approaches ``clips``. If all values are 0, at most a share p of all clips has another one, where
    (1 - p)^n is 5 %; each of them has at most ``largest``, if that is known.
    """
    drawn = len(values)
    if not values.any():
        left = (1 - _OUTSIDE ** (1 / drawn)) * (clips - drawn)
        return Estimate(0.0, 0.0, None if largest is None else left * largest)
    random = np.random.default_rng(0)
    means = np.array([values[random.integers(drawn, size=drawn)].mean() for _ in range(_RESAMPLES)])
    spread = (np.quantile(means, [_OUTSIDE / 2, 1 - _OUTSIDE / 2]) - values.mean()) * np.sqrt(1 - drawn / clips)
    low, high = clips * (values.mean() + spread)
    return Estimate(float(clips * values.mean()), float(max(low, values.sum())), float(high))


def _plus(one: Estimate, other: Estimate) -> Estimate:
    high = None if one.high is None or other.high is None else one.high + other.high
    return Estimate(one.value + other.value, one.low + other.low, high)


def _times(estimate: Estimate, factor: float) -> Estimate:
    high = None if estimate.high is None else estimate.high * factor
    return Estimate(estimate.value * factor, estimate.low * factor, high)


def _format_two_digits(value: float | None) -> str:
    """Two digits: the third is never known."""
    return "unknown" if value is None else f"{float(f'{value:.2g}'):,.10g}"
