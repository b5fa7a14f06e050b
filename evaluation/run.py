"""Runs an evaluation: measures each pair in a separate process, then computes the metrics over all videos."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
from numpy.typing import NDArray

from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.frechet import frechet_distance
from faceloom.evaluation.measure import LEAST_FRAMES, Measure, absent
from faceloom.evaluation.metrics import METRICS, Metric, Mode
from faceloom.evaluation.networks import _fetch_dlib, load_networks, present, why_absent
from faceloom.evaluation.pairs import Pair
from faceloom.evaluation.video import VideoReport, measure, start
from faceloom.host._gpu_errors import GpuError
from faceloom.host.machine import cores
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.runtime.subprocesses import apart


@dataclass(frozen=True, eq=False)
class Evaluation:
    """One report per pair, in the order of ``pairs``, with every metric that is not pooled; ``pooled`` has the others."""

    metrics: tuple[Metric, ...]
    pairs: tuple[Pair, ...]
    reports: tuple[VideoReport, ...]
    pooled: Mapping[str, Measure]
    model_note: str | None = None
    """What readers should know about the model that made the results, if that is known."""


def evaluate(
    pairs: Sequence[Pair],
    modes: Collection[Mode],
    config: EvaluateConfig,
    say: Callable[[str], None] = lambda _line: None,
) -> Evaluation:
    """Measure all ``pairs``. ``say`` receives one line per video.

    If a video cannot be read, crashes its process or takes too long, its report has a failure and no measures. Raises
    :class:`UserError` if MediaPipe's models are not available, a network that the user supplied cannot be loaded, or a GPU
    fails.
    """
    wanted = {*modes, *(["truth"] if any(pair.truth is not None for pair in pairs) else [])}
    metrics = tuple(metric for metric in METRICS.values() if metric.mode in wanted)
    available = present(metrics)
    task_file = landmarker_file("faceloom evaluate")
    if "v2" in modes:
        available |= _fetch_dlib()
    load_networks(available, config.device)  # once here, so that a bad file raises an error and not a crash
    workers = config.workers or cores()
    prepare = partial(start, task_file, frozenset(available), frozenset(modes), config)
    reports = []
    for pair, report in zip(pairs, apart(measure, pairs, workers, config.deadline_s, prepare), strict=True):
        if isinstance(report, GpuError):
            raise report
        if report is None:
            report = VideoReport(pair.name, f"its process crashed, or took more than {config.deadline_s:g} s")
        reports.append(_complete(report, metrics, available))
        told = report.failure or f"{report.frames} frames"
        say(f"{len(reports)} of {len(pairs)}: {pair.name}: {told}")
    pooled = {metric.name: _pooled(metric, reports, available, config) for metric in metrics if metric.pooled}
    return Evaluation(metrics, tuple(pairs), tuple(reports), pooled)


def _complete(report: VideoReport, metrics: Sequence[Metric], available: Collection[str]) -> VideoReport:
    """The report, with a reason for every metric that was not measured."""
    if report.failure:
        return report
    for metric in metrics:
        if metric.pooled or metric.name in report.measures:
            continue
        reason = why_absent(metric, available)
        if not reason:
            reason = "there is no ground truth" if metric.mode == "truth" else "there is no driving video"
        report.measures[metric.name] = absent(reason)
    return report


def _pooled(
    metric: Metric, reports: Sequence[VideoReport], available: Collection[str], config: EvaluateConfig
) -> Measure:
    """The face-FID, the only metric over all videos."""
    if reason := why_absent(metric, available):
        return absent(reason)
    made, real = (_together([getattr(report, side) for report in reports]) for side in ("made", "real"))
    total = sum(report.frames for report in reports)
    if min(len(made), len(real)) < (least := max(config.least_fid_frames, LEAST_FRAMES)):
        reason = f"{len(made)} faces in results and {len(real)} real ones; {least} of each are needed"
        return Measure(None, len(made), total, reason=reason)
    return Measure(frechet_distance(made, real), len(made), total)


def _together(features: Sequence[NDArray[np.float32] | None]) -> NDArray[np.float32]:
    return np.concatenate([np.empty((0, 2048), np.float32), *(each for each in features if each is not None)])
