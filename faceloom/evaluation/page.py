"""Write the evaluation page: one self-contained HTML file with the scores, the videos and charts of per-frame values.

Each video on the page shows the result beside its inputs.
"""

import base64
import math
from collections.abc import Callable, Mapping, Sequence
from importlib.resources import files
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.pairs import Pair
from faceloom.evaluation.panels import Panels, panels, start
from faceloom.evaluation.runner import Evaluation
from faceloom.evaluation.video import VideoReport
from faceloom.host.machine import cores
from faceloom.html.page import assemble
from faceloom.runtime.subprocesses import map_in_subprocesses
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import write_atomic

PAGE_FILE = "evaluation.html"
TITLE = "Faceloom evaluation"

_SCRIPTS = ("charts.js", "player.js", "tables.js", "page.js")
_DEADLINE_S = 300.0
"""How long rendering the panels of one video may take."""
_RANKING_METRICS = ("expression", "truth_mae", "legacy_expression")
"""Videos are shown worst first, by the first of these metrics that was measured."""
_CHARTS = (
    ("Expression", "blendshape distance, 0 to 1", {"driver": "expression", "truth": "truth_expression"}),
    ("Difference in head rotation since the first frame", "deg", {"driver": "relative_pose_deg"}),
    ("Difference in head pose", "deg", {"driver": "pose_deg", "truth": "truth_pose_deg"}),
    (
        "Lip gap",
        "cm",
        {"result": "lip_gap_cm", "driver": "driver_lip_gap_cm", "truth": "truth_lip_gap_cm"},
    ),
    ("Eyelid gap", "fraction of the eye's width", {"result": "eye_gap", "driver": "driver_eye_gap"}),
    ("Flicker", "on a 0 to 255 scale", {"result": "flicker"}),
    ("Pixels", "mean absolute error, on a 0 to 255 scale", {"truth": "truth_mae"}),
)
"""The title, the unit and the curves of each chart.

A curve's name is keyed by the video that it belongs to, or by the one that the result is compared with.
"""


def write_page(
    evaluation: Evaluation,
    summary: Mapping[str, Any],
    config: EvaluateConfig,
    out: AnyPath,
    say: Callable[[str], None] = lambda _line: None,
) -> None:
    """Write the evaluation page to ``out``, whose folder must exist. Videos are decoded in separate processes.

    Args:
        summary: The result of :func:`faceloom.evaluation.output.summary`.
        say: Receives one line of progress per video.
    """
    report_indices = _rank_worst_first(evaluation.reports)[: config.shown_videos]
    tasks: list[tuple[Pair, float]] = [
        (evaluation.pairs[report_index], config.shown_seconds) for report_index in report_indices
    ]
    num_workers = config.workers or cores()
    video_entries = []

    # The panels come back in order, with None for a task that crashed or timed out.
    for report_index, rendered in zip(
        report_indices, map_in_subprocesses(panels, tasks, num_workers, _DEADLINE_S, start), strict=True
    ):
        video_panels = rendered or Panels(note=f"its decoder crashed, or took more than {_DEADLINE_S:g} s")
        video_entries.append(_make_video_entry(evaluation.reports[report_index], video_panels))
        say(f"{len(video_entries)} of {len(report_indices)} videos for the page")

    contents = {
        **summary,
        "conclusion": evaluation.conclusion,
        "rows": [_make_table_row(report) for report in evaluation.reports if not report.failure],
        "shown": video_entries,
    }
    write_atomic(location(out), assemble(TITLE, files("faceloom.evaluation") / "assets", _SCRIPTS, contents))


def _rank_worst_first(reports: Sequence[VideoReport]) -> list[int]:
    """Return the indices of the reports that did not fail, with the worst video first."""
    successful_indices = [i for i, report in enumerate(reports) if not report.failure]
    for metric_name in _RANKING_METRICS:
        values = {
            i: reports[i].measures[metric_name].value for i in successful_indices if metric_name in reports[i].measures
        }
        if any(value is not None for value in values.values()):
            # A video without a value ranks as worse than all that have one.
            return sorted(successful_indices, key=lambda i: -math.inf if (value := values.get(i)) is None else -value)
    return successful_indices


def _make_table_row(report: VideoReport) -> dict[str, Any]:
    """Return one video's row for the page's table of scores."""
    return {
        "video": report.name,
        "frames": report.frames,
        "fps": report.fps,
        "measures": {
            name: {
                "value": measure.value,
                "coverage": measure.coverage,
                "offset": measure.offset,
                "reason": measure.reason,
            }
            for name, measure in report.measures.items()
        },
    }


def _make_video_entry(report: VideoReport, video_panels: Panels) -> dict[str, Any]:
    """Return the data with which the page shows one video: its panels as a base64 MP4, and its charts."""
    charts = []
    for title, unit, curve_names in _CHARTS:
        curves = {
            role: _curve_to_json(report.curves[name]) for role, name in curve_names.items() if name in report.curves
        }
        if curves:
            charts.append({"title": title, "unit": unit, "curves": curves})
    return {
        "video": report.name,
        "mp4": base64.b64encode(video_panels.video).decode("ascii"),
        "columns": video_panels.columns,
        "note": video_panels.note,
        "fps": report.fps,
        "frames": report.frames,
        "charts": charts,
    }


def _curve_to_json(curve: NDArray[np.float64]) -> list[float | None]:
    """Convert a curve to a list of numbers with four significant digits, with None in place of NaN."""
    return [None if math.isnan(value) else float(f"{value:.4g}") for value in curve.tolist()]
