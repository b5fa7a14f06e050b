"""Writes the evaluation page: one self-contained HTML file with the numbers, the videos and their curves."""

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
from faceloom.evaluation.run import Evaluation
from faceloom.evaluation.video import VideoReport
from faceloom.host.machine import cores
from faceloom.page.html import assemble
from faceloom.runtime.subprocesses import apart
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.location import AnyPath, location

PAGE_FILE = "evaluation.html"
TITLE = "Faceloom evaluation"

_SCRIPTS = ("charts.js", "player.js", "tables.js", "page.js")
_DEADLINE_S = 300.0
_FIRST = ("expression", "truth_mae", "legacy_expression")
"""Videos are shown worst first, by the first of these metrics that was measured."""
_CHARTS = (
    ("Expression", "distance of blendshapes, 0..1", {"driver": "expression", "truth": "truth_expression"}),
    ("Head turn since the first frame, difference", "deg", {"driver": "relative_pose_deg"}),
    ("Head pose, difference", "deg", {"driver": "pose_deg", "truth": "truth_pose_deg"}),
    (
        "Lip gap",
        "cm",
        {"result": "lip_gap_cm", "driver": "driver_lip_gap_cm", "truth": "truth_lip_gap_cm"},
    ),
    ("Flicker", "levels of 255", {"result": "flicker"}),
    ("Pixels", "mean absolute error, levels of 255", {"truth": "truth_mae"}),
)
"""Title, unit and curves. The key of a curve is the video that it belongs to, or the one that the result is compared with."""


def write_page(
    evaluation: Evaluation,
    summary: Mapping[str, Any],
    config: EvaluateConfig,
    out: AnyPath,
    say: Callable[[str], None] = lambda _line: None,
) -> None:
    """Write the page to ``out``, whose folder must exist. Videos are decoded in separate processes."""
    order = _worst_first(evaluation.reports)[: config.shown_videos]
    pairs: list[tuple[Pair, float]] = [(evaluation.pairs[i], config.shown_seconds) for i in order]
    workers = config.workers or cores()
    shown = []
    for i, made in zip(order, apart(panels, pairs, workers, _DEADLINE_S, start), strict=True):
        drawn = made or Panels(note=f"its decoder crashed, or took more than {_DEADLINE_S:g} s")
        shown.append(_shown(evaluation.reports[i], drawn))
        say(f"{len(shown)} of {len(order)} videos for the page")
    contents = {
        **summary,
        "rows": [_row(report) for report in evaluation.reports if not report.failure],
        "shown": shown,
    }
    write_atomic(location(out), assemble(TITLE, files("faceloom.evaluation") / "assets", _SCRIPTS, contents))


def _worst_first(reports: Sequence[VideoReport]) -> list[int]:
    good = [i for i, report in enumerate(reports) if not report.failure]
    for name in _FIRST:
        values = {i: reports[i].measures[name].value for i in good if name in reports[i].measures}
        if any(value is not None for value in values.values()):
            # A video without a value ranks as worse than all that have one.
            return sorted(good, key=lambda i: -math.inf if (value := values.get(i)) is None else -value)
    return good


def _row(report: VideoReport) -> dict[str, Any]:
    return {
        "video": report.name,
        "frames": report.frames,
        "fps": report.fps,
        "measures": {
            name: {"value": each.value, "coverage": each.coverage, "offset": each.offset, "reason": each.reason}
            for name, each in report.measures.items()
        },
    }


def _shown(report: VideoReport, drawn: Panels) -> dict[str, Any]:
    charts = []
    for title, unit, names in _CHARTS:
        curves = {whose: _numbers(report.curves[name]) for whose, name in names.items() if name in report.curves}
        if curves:
            charts.append({"title": title, "unit": unit, "curves": curves})
    return {
        "video": report.name,
        "mp4": base64.b64encode(drawn.video).decode("ascii"),
        "columns": drawn.columns,
        "note": drawn.note,
        "fps": report.fps,
        "frames": report.frames,
        "charts": charts,
    }


def _numbers(curve: NDArray[np.float64]) -> list[float | None]:
    return [None if math.isnan(value) else float(f"{value:.4g}") for value in curve.tolist()]
