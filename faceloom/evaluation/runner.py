"""Run an evaluation: measure the videos in worker processes, and then compute the metrics over all videos."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
from numpy.typing import NDArray

from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.frechet import frechet_distance
from faceloom.evaluation.measure import MIN_FRAMES, Measure, absent
from faceloom.evaluation.metrics import METRICS, Metric, Mode
from faceloom.evaluation.networks.loader import describe_missing_models, fetch_dlib, list_present_weights, load_networks
from faceloom.evaluation.pairs import Pair
from faceloom.evaluation.video import VideoReport, measure, start
from faceloom.host.gpu.errors import GpuError
from faceloom.host.machine import cores
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.runtime.subprocesses import map_in_subprocesses


@dataclass(frozen=True, eq=False)
class Evaluation:
    """The results of an evaluation.

    Attributes:
        metrics: The metrics of the evaluated modes.
        reports: One report per pair, in the same order. Unless it failed, it has a measure for every metric that is not
            pooled.
        pooled: The metrics that are computed over all videos together, keyed by name.
    """

    metrics: tuple[Metric, ...]
    pairs: tuple[Pair, ...]
    reports: tuple[VideoReport, ...]
    pooled: Mapping[str, Measure]
    model_note: str | None = None
    """What readers should know about the model that generated the videos, if anything is known."""
    conclusion: str | None = None
    """The sentences that sum up the scores, to be shown on the page."""


def evaluate(
    pairs: Sequence[Pair],
    modes: Collection[Mode],
    config: EvaluateConfig,
    say: Callable[[str], None] = lambda _line: None,
) -> Evaluation:
    """Measure all pairs, and compute the metrics over all videos.

    If a video cannot be read, crashes its process or takes too long, its report has a failure and no measures.

    Args:
        modes: The groups of metrics to compute. ``truth`` is added if any pair has a ground truth.
        say: Receives one line of progress per video.

    Raises:
        UserError: If MediaPipe's models are not available, a user-supplied model cannot be loaded, or a GPU fails.
    """
    active_modes = {*modes, *(["truth"] if any(pair.truth is not None for pair in pairs) else [])}
    metrics = tuple(metric for metric in METRICS.values() if metric.mode in active_modes)

    # Find the weight files that the user has supplied. MediaPipe's bundle is always needed, and dlib's weights, which
    # are downloaded if necessary, only for the mode ``v2``.
    available_models = list_present_weights(metrics)
    task_file = landmarker_file("faceloom evaluate")
    if "v2" in modes:
        available_models |= fetch_dlib()
    # Load the models once in this process, so that a bad file raises an error instead of crashing the workers.
    load_networks(available_models, config.device)

    num_workers = config.workers or cores()
    start_worker = partial(start, task_file, frozenset(available_models), frozenset(modes), config)
    reports = []

    # The reports come back in order, with None after a crash or a timeout. A GPU failure comes back as a value, and
    # stops the whole evaluation.
    for pair, report in zip(
        pairs, map_in_subprocesses(measure, pairs, num_workers, config.deadline_s, start_worker), strict=True
    ):
        if isinstance(report, GpuError):
            raise report
        if report is None:
            report = VideoReport(pair.name, f"its process crashed, or took more than {config.deadline_s:g} s")
        reports.append(_add_missing_measures(report, metrics, available_models))
        status_text = report.failure or f"{report.frames} frames"
        say(f"{len(reports)} of {len(pairs)}: {pair.name}: {status_text}")

    pooled = {
        metric.name: _compute_face_fid(metric, reports, available_models, config) for metric in metrics if metric.pooled
    }
    return Evaluation(metrics, tuple(pairs), tuple(reports), pooled)


def _add_missing_measures(
    report: VideoReport, metrics: Sequence[Metric], available_models: Collection[str]
) -> VideoReport:
    """Add an empty measure with a reason for each per-video metric that the report lacks, and return the report.

    The report is modified in place. A failed report is left as it is.
    """
    if report.failure:
        return report
    for metric in metrics:
        if metric.pooled or metric.name in report.measures:
            continue

        # If no model file is missing, the metric can only lack the video that it compares with.
        reason = describe_missing_models(metric, available_models)
        if not reason:
            reason = "there is no ground truth" if metric.mode == "truth" else "there is no driving video"
        report.measures[metric.name] = absent(reason)
    return report


def _compute_face_fid(
    metric: Metric, reports: Sequence[VideoReport], available_models: Collection[str], config: EvaluateConfig
) -> Measure:
    """Compute the FID between all generated faces and all real ones. It is the only pooled metric."""
    if reason := describe_missing_models(metric, available_models):
        return absent(reason)

    # The real faces are those of a result's ground truth, or else of its driving video.
    generated_features, real_features = (
        _concatenate_features([getattr(report, attribute) for report in reports])
        for attribute in ("generated_features", "real_features")
    )
    num_frames = sum(report.frames for report in reports)
    if min(len(generated_features), len(real_features)) < (min_faces := max(config.least_fid_frames, MIN_FRAMES)):
        reason = (
            f"{len(generated_features)} faces in results and {len(real_features)} real ones; {min_faces} of each "
            "are needed"
        )
        return Measure(None, len(generated_features), num_frames, reason=reason)
    return Measure(frechet_distance(generated_features, real_features), len(generated_features), num_frames)


def _concatenate_features(features_per_video: Sequence[NDArray[np.float32] | None]) -> NDArray[np.float32]:
    """Concatenate the videos' Inception features to ``[N, 2048]``, skipping videos that have none."""
    return np.concatenate(
        [np.empty((0, 2048), np.float32), *(features for features in features_per_video if features is not None)]
    )
