"""Writes an evaluation to files: two Parquet tables and a JSON summary."""

import io
import json
from collections.abc import Mapping
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

import faceloom
from faceloom.curation.character._dlib_resnet import DLIB_FILE
from faceloom.errors import UserError
from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.legacy import counts_in_the_mean
from faceloom.evaluation.measure import Measure
from faceloom.evaluation.metrics import Metric
from faceloom.evaluation.networks import _find_weights, present
from faceloom.evaluation.page import PAGE_FILE, TITLE
from faceloom.evaluation.run import Evaluation
from faceloom.page.html import is_page
from faceloom.storage._whole_files import make_folder, write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwriting import begins_with, has_columns, refuse_foreign
from faceloom.weights.models import file_sha256, sha256_of

METRICS_FILE = "metrics.parquet"
CURVES_FILE = "curves.parquet"
SUMMARY_FILE = "summary.json"

_METRICS = pa.schema(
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
    """Create ``folder``. Raises :class:`UserError` if that fails, or if it has a foreign file that would be overwritten."""
    folder = location(folder)
    try:
        make_folder(folder.absolute())
    except OSError as error:
        raise UserError(f"cannot create {folder}: {error.strerror}; choose another --out") from None
    for name, is_ours in {
        METRICS_FILE: has_columns(lambda names: names == _METRICS.names),
        CURVES_FILE: has_columns(lambda names: names[:3] == ["video", "frame", "time_s"]),
        SUMMARY_FILE: begins_with(rb'\{\s*"faceloom": "'),
        PAGE_FILE: is_page(TITLE),
    }.items():
        refuse_foreign(folder / name, is_ours)


def metrics_table(evaluation: Evaluation) -> pa.Table:
    """One row per video and metric. A failed video has one row without a metric, a pooled metric one row without a video."""
    rows: list[dict[str, Any]] = []
    for report in evaluation.reports:
        if report.failure:
            rows.append({"video": report.name, "reason": report.failure})
        measured = (metric for metric in evaluation.metrics if metric.name in report.measures)
        rows += [_row(report.name, metric, report.measures[metric.name]) for metric in measured]
    rows += [_row(None, metric, evaluation.pooled[metric.name]) for metric in evaluation.metrics if metric.pooled]
    return pa.Table.from_pylist(rows, _METRICS)


def curves_table(evaluation: Evaluation) -> pa.Table:
    """One row per video and frame of the result: its time since the first frame, and every curve, null where it has a gap."""
    names = sorted({name for report in evaluation.reports for name in report.curves})
    schema = pa.schema(
        [pa.field("video", pa.string()), pa.field("frame", pa.int64()), pa.field("time_s", pa.float64())]
        + [pa.field(name, pa.float64()) for name in names]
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
    """Each metric over all videos, the failed videos, the notes, the configuration and the models.

    Means and medians are over the videos that have a value; ``videos`` is their number. Coverage is over the frames of all
    videos that did not fail.
    """
    failed = [{"video": report.name, "reason": report.failure} for report in evaluation.reports if report.failure]
    return {
        "faceloom": faceloom.__version__,
        "model_note": evaluation.model_note,
        "videos": len(evaluation.reports),
        "failed": failed,
        "notes": [{"video": report.name, "note": note} for report in evaluation.reports for note in report.notes],
        "metrics": {metric.name: _over_videos(metric, evaluation) for metric in evaluation.metrics},
        "config": config.model_dump(mode="json"),
        "models": _models(evaluation),
    }


def write_tables(evaluation: Evaluation, config: EvaluateConfig, folder: AnyPath) -> dict[str, Any]:
    """Write both tables and the summary to ``folder``, which must exist. Returns the summary."""
    folder = location(folder)
    told = summary(evaluation, config)
    for name, table in ((METRICS_FILE, metrics_table(evaluation)), (CURVES_FILE, curves_table(evaluation))):
        buffer = io.BytesIO()
        pq.write_table(table, buffer)
        write_atomic(folder / name, buffer.getvalue())
    write_atomic(folder / SUMMARY_FILE, json.dumps(told, indent=2, allow_nan=False).encode())
    return told


def _row(video: str | None, metric: Metric, measure: Measure) -> dict[str, Any]:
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


def _over_videos(metric: Metric, evaluation: Evaluation) -> dict[str, Any]:
    measures = [report.measures[metric.name] for report in evaluation.reports if metric.name in report.measures]
    if metric.pooled:
        measures = [evaluation.pooled[metric.name]]
    values = [measure.value for measure in measures if measure.value is not None]
    counted = [value for value in values if counts_in_the_mean(metric.name, value)]
    total = sum(measure.total for measure in measures)
    reasons = {measure.reason for measure in measures if measure.value is None}
    return {
        "mode": metric.mode,
        "unit": metric.unit,
        "better": metric.better,
        "ideal": metric.ideal,
        "published": metric.published,
        "meaning": metric.meaning,
        "mean": float(np.mean(counted)) if counted else None,
        "median": float(np.median(counted)) if counted else None,
        "videos": len(counted),
        "coverage": sum(measure.frames for measure in measures) / total if total else None,
        "reason": "" if values else "; ".join(sorted(reasons)),
    }


def _models(evaluation: Evaluation) -> Mapping[str, str]:
    """The sha256 of every model that was used."""
    used = {name: file_sha256(_find_weights(name)) for name in sorted(present(evaluation.metrics))}
    distances = (report.measures.get("identity_distance") for report in evaluation.reports)
    if any(each is not None and each.value is not None for each in distances):
        used[DLIB_FILE] = sha256_of(DLIB_FILE)
    return {"face_landmarker": sha256_of("face_landmarker"), **used}
