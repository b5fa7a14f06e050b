"""Write an evaluation to files: a Parquet table of metrics, a Parquet table of curves, and a JSON summary.

An :class:`Evaluation` has one report per video, which holds either a failure or the video's curves and measures. Each
measure says how many ``frames`` out of a ``total`` were measured.
"""

import io
import json
from collections.abc import Mapping
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

import faceloom
from faceloom.curation.character.dlib_resnet import DLIB_FILE
from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.measure import Measure
from faceloom.evaluation.metrics import Metric
from faceloom.evaluation.networks.loader import find_weights, list_present_weights
from faceloom.evaluation.page import PAGE_FILE, TITLE
from faceloom.evaluation.paper_scripts.scores import counts_in_the_mean
from faceloom.evaluation.runner import Evaluation
from faceloom.html.page import is_page
from faceloom.runtime.failures import make_write_error
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import begins_with, has_columns, refuse_foreign
from faceloom.storage.whole_files import make_folder, write_atomic
from faceloom.weights.models import file_sha256, sha256_of

METRICS_FILE = "metrics.parquet"
CURVES_FILE = "curves.parquet"
SUMMARY_FILE = "summary.json"

_METRICS_SCHEMA = pa.schema(
    [
        pa.field("video", pa.string()),
        pa.field("metric", pa.string()),
        pa.field("mode", pa.string()),
        pa.field("value", pa.float64()),
        pa.field("coverage", pa.float64()),
        pa.field("frames", pa.int64()),
        pa.field("total", pa.int64()),
        pa.field("offset", pa.int64()),
        pa.field("reason", pa.string()),
    ]
)


def check_folder(folder: AnyPath) -> None:
    """Create the output folder, and check that the evaluation's files can be written without destroying anything.

    Raises:
        UserError: If the folder cannot be created, or if a file that would be overwritten is not from an evaluation.
    """
    folder = location(folder)
    try:
        make_folder(folder.absolute())
    except OSError as error:
        raise make_write_error(folder, error, "choose another --out") from None

    # An existing file counts as an earlier evaluation's if it has the same columns, first bytes or page title.
    for name, is_ours in {
        METRICS_FILE: has_columns(lambda names: names == _METRICS_SCHEMA.names),
        CURVES_FILE: has_columns(lambda names: names[:3] == ["video", "frame", "time_s"]),
        SUMMARY_FILE: begins_with(rb'\{\s*"faceloom": "'),
        PAGE_FILE: is_page(TITLE),
    }.items():
        refuse_foreign(folder / name, is_ours)


def metrics_table(evaluation: Evaluation) -> pa.Table:
    """Return a table with one row per video and metric.

    A failed video has one row without a metric, and a pooled metric has one row without a video.
    """
    rows: list[dict[str, Any]] = []
    for report in evaluation.reports:
        if report.failure:
            rows.append({"video": report.name, "reason": report.failure})
        measured_metrics = (metric for metric in evaluation.metrics if metric.name in report.measures)
        rows += [_make_metric_row(report.name, metric, report.measures[metric.name]) for metric in measured_metrics]
    rows += [
        _make_metric_row(None, metric, evaluation.pooled[metric.name]) for metric in evaluation.metrics if metric.pooled
    ]
    return pa.Table.from_pylist(rows, _METRICS_SCHEMA)


def curves_table(evaluation: Evaluation) -> pa.Table:
    """Return a table with one row per frame of each generated video that has curves.

    A row holds the time since the first frame and the value of every curve, which is null where the curve has a gap.
    """
    curve_names = sorted({name for report in evaluation.reports for name in report.curves})
    schema = pa.schema(
        [pa.field("video", pa.string()), pa.field("frame", pa.int64()), pa.field("time_s", pa.float64())]
        + [pa.field(name, pa.float64()) for name in curve_names]
    )
    tables = [
        pa.table(
            {
                "video": [report.name] * report.frames,
                "frame": np.arange(report.frames),
                "time_s": np.arange(report.frames) / report.fps,
                **{name: pa.array(report.curves[name], from_pandas=True) for name in report.curves},
            }
        )
        for report in evaluation.reports
        if report.curves
    ]
    if not tables:
        return schema.empty_table()
    return pa.concat_tables(tables, promote_options="default").select(schema.names).cast(schema)


def summary(evaluation: Evaluation, config: EvaluateConfig) -> dict[str, Any]:
    """Return the contents of ``summary.json``: each metric over all videos, the failures, notes, settings and model
    hashes.

    A metric's mean and median are over the videos that have a value that counts, and its ``videos`` is their number.
    Its coverage is over the frames that it considered in all videos, including those that got no value.
    """
    failures = [{"video": report.name, "reason": report.failure} for report in evaluation.reports if report.failure]
    return {
        "faceloom": faceloom.__version__,
        "model_note": evaluation.model_note,
        "videos": len(evaluation.reports),
        "failed": failures,
        "notes": [{"video": report.name, "note": note} for report in evaluation.reports for note in report.notes],
        "metrics": {metric.name: _summarise_metric(metric, evaluation) for metric in evaluation.metrics},
        "config": config.model_dump(mode="json"),
        "models": _list_model_hashes(evaluation),
    }


def write_tables(evaluation: Evaluation, config: EvaluateConfig, folder: AnyPath) -> dict[str, Any]:
    """Write both tables and the summary to ``folder``, which must exist, and return the summary."""
    folder = location(folder)
    summary_data = summary(evaluation, config)
    for name, table in ((METRICS_FILE, metrics_table(evaluation)), (CURVES_FILE, curves_table(evaluation))):
        buffer = io.BytesIO()
        pq.write_table(table, buffer)
        write_atomic(folder / name, buffer.getvalue())
    write_atomic(folder / SUMMARY_FILE, json.dumps(summary_data, indent=2, allow_nan=False).encode())
    return summary_data


def _make_metric_row(video: str | None, metric: Metric, measure: Measure) -> dict[str, Any]:
    """Return one row of the metrics table. ``video`` is None for a pooled metric."""
    return {
        "video": video,
        "metric": metric.name,
        "mode": metric.mode,
        "value": measure.value,
        "coverage": measure.coverage,
        "frames": measure.frames,
        "total": measure.total,
        "offset": measure.offset,
        "reason": measure.reason or None,
    }


def _summarise_metric(metric: Metric, evaluation: Evaluation) -> dict[str, Any]:
    """Return a metric's entry in the summary: its description, and its mean, median and coverage over the videos."""
    measures = [report.measures[metric.name] for report in evaluation.reports if metric.name in report.measures]
    if metric.pooled:
        measures = [evaluation.pooled[metric.name]]
    values = [measure.value for measure in measures if measure.value is not None]

    # Every value counts, except a ``legacy_pose`` of 0.0001 or less, which SkyReels-A1's script leaves out too.
    counted_values = [value for value in values if counts_in_the_mean(metric.name, value)]
    num_frames = sum(measure.total for measure in measures)
    reasons = {measure.reason for measure in measures if measure.value is None}
    return {
        "mode": metric.mode,
        "unit": metric.unit,
        "better": metric.better,
        "ideal": metric.ideal,
        "published": metric.published,
        "meaning": metric.meaning,
        "mean": float(np.mean(counted_values)) if counted_values else None,
        "median": float(np.median(counted_values)) if counted_values else None,
        "videos": len(counted_values),
        "coverage": sum(measure.frames for measure in measures) / num_frames if num_frames else None,
        "reason": "" if values else "; ".join(sorted(reasons)),
    }


def _list_model_hashes(evaluation: Evaluation) -> Mapping[str, str]:
    """Return the SHA-256 of the weights of every model that was used, keyed by name."""
    # First come the files that the user supplies. Faceloom downloads dlib's model and MediaPipe's landmarker itself, so
    # their hashes are already known. dlib's is listed only if it gave a value.
    hashes = {name: file_sha256(find_weights(name)) for name in sorted(list_present_weights(evaluation.metrics))}
    distances = (report.measures.get("identity_distance") for report in evaluation.reports)
    if any(distance is not None and distance.value is not None for distance in distances):
        hashes[DLIB_FILE] = sha256_of(DLIB_FILE)
    return {"face_landmarker": sha256_of("face_landmarker"), **hashes}
