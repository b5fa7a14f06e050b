"""Draw contact sheets that show why footage was rejected.

A dataset stores no frames of rejected footage, so each video is processed again from its source. The sheet then has a
chart of the quantity that the rule depends on, and the frames that fail it. Videos are processed in subprocesses,
because some crash the decoder.

A sheet is about a row of the ledger, or about one of the row's stretches. A :class:`Trace` bundles a face track's
sampling and tracked face with the census and the judged window. :class:`Evidence` has a value for each of some frames,
and a ``description``, which is empty if the rule has no per-frame quantity. ``is_failing`` marks the frames that fail.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import astuple, dataclass, fields
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import cv2
import numpy as np
import pyarrow as pa

from faceloom.audit.cuts import ShotBoundary, find_cuts
from faceloom.audit.explain import source_text
from faceloom.audit.sheets.evidence import Evidence, Trace, evidence
from faceloom.audit.sheets.layout import (
    BACKGROUND,
    FAINT,
    GAP,
    INK,
    LINE,
    SHEET_WIDTH,
    STATISTICS_HEIGHT,
    THUMB_WIDTH,
    THUMBS,
    Picture,
    draw_statistics,
    free_path,
    paste,
    resized,
    sheet_name,
    write_sheet,
    write_text,
)
from faceloom.audit.sheets.stretch_evidence import (
    evaluate_span_as_window,
    locate_stretch,
    narrow_evidence,
    read_measure_results,
    trace_cover,
    trace_windows,
)
from faceloom.audit.sources import WITHHELD_NOTE, explain_unreadable
from faceloom.curation.accounting.words import SHORT_SHOT_RULE, describe_cuts, describe_stretch_outcome
from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.pipeline.curated_source import CuratedSource, SourceFinder
from faceloom.curation.rules.display import RuleCurve
from faceloom.curation.rules.reasons import in_words, name_rule
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.rules.table import RULES, find_rule
from faceloom.curation.stored_settings import recorded_config
from faceloom.host.machine import cores
from faceloom.host.stderr import silence_stderr
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.landmarker import Box, Face, landmarker_file
from faceloom.record_types import Row
from faceloom.runtime.failures import make_write_error
from faceloom.runtime.subprocesses import map_in_subprocesses
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.migrations import has_receipts_without_files
from faceloom.shards.side_tables.receipts import read_takedown_keys, refuse_put_back
from faceloom.video.errors import SourceChangedError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe

_CHART_HEIGHT = 120
_CUTS_PER_ROW = THUMBS // 2
_MAX_CUTS_SHOWN = 12
_DEADLINE_S = 600.0
"""How long a subprocess may take for one video."""
_MAIN_COLOUR = (40, 130, 220)
"""The RGB colour of the main face's box, and of the chart's points that pass."""
_OTHER_COLOUR = (225, 110, 40)
"""The RGB colour of the boxes of other faces, overlays, passers-by and text."""
_CROP_COLOUR = (240, 240, 240)
_FAILURE_COLOUR = (200, 60, 30)
_CLIP_FIELDS = [field.name for field in fields(Clip)]
_DAMAGED_NOTE = "the frames are damaged or missing"
_CHANGED_NOTE = "the rejection could not be reproduced, because the video or Faceloom's version has changed"
_SCOPE_BY_RULE = {rule.name: rule.scope for rule in RULES}


@dataclass(frozen=True)
class SheetImages:
    """The images for one sheet, as found by processing the video again.

    Attributes:
        note: A line that explains the images, or says why there are none.
        chart: The plot of the rule's quantity over time, if there is one.
        frames: The thumbnails, each with its caption.
    """

    note: str
    chart: Picture | None = None
    frames: tuple[tuple[Picture, str], ...] = ()
    cuts_s: Sequence[tuple[float, float]] = ()
    """The start and end time of each cut. If there are any, ``frames`` holds pairs from before and after a cut."""
    jump_cuts_s: Sequence[float] = ()
    """The times of those cuts that are jump cuts."""


class _RejectedSheetRequest(NamedTuple):
    """The work on one video that is sent to a subprocess.

    Attributes:
        row: The video's ledger row.
        stretches: The stretches that get a sheet. None stands for the row itself.
        measured: The stored results of the measures for the video's windows.
    """

    row: Row
    source: CuratedSource
    stretches: Sequence[Row | None]
    measured: Sequence[Row]


def write_sheets(
    dataset: Path, out: Path, rows: pa.Table, stretches_per_row: Sequence[Sequence[Row | None]], by_source: bool
) -> Iterator[Path]:
    """Write the sheets of rejected ledger rows and stretches into the folder ``out``, and yield their paths.

    If a source cannot be read, or is withheld because of a takedown, the sheet says so instead of showing frames.

    Args:
        stretches_per_row: For each row, the stretches that get a sheet. None stands for the row itself.
        by_source: Name each sheet after its source and time span instead of the video's id.

    Raises:
        UserError: If one of the rows was taken down, or if a sheet cannot be written.
    """
    if not len(rows):
        return

    # A restored backup can bring back rows that were taken down.
    refuse_put_back(dataset, rows)
    config = recorded_config(DatasetRecord.load(dataset).config)
    landmarker_path = landmarker_file("faceloom inspect")
    ledger_rows = rows.to_pylist()
    rows_by_id = LedgerTable(dataset).find(row["clip_id"] for row in ledger_rows)
    taken_down = read_takedown_keys(dataset)
    blocks = [rows_by_id.get(row["clip_id"], {}).get("part") for row in ledger_rows]

    # If a receipt does not say which sources have lost somebody, withhold the frames of every row for which a stretch
    # is drawn, as its video may have lost a sample.
    has_vague_receipts = has_receipts_without_files(dataset)
    unavailable_notes = []
    requests = []
    for row, block, source, stretches in zip(
        ledger_rows, blocks, SourceFinder(dataset, config).find(ledger_rows, blocks), stretches_per_row, strict=True
    ):
        is_withheld = taken_down.may_show(row) or (has_vague_receipts and any(stretches))
        unavailable_notes.append(
            WITHHELD_NOTE if is_withheld else explain_unreadable(source.clip.path, source.clip.path)
        )
        requests += (
            []
            if unavailable_notes[-1]
            else [_RejectedSheetRequest(row, source, stretches, read_measure_results(dataset, block, row["clip_id"]))]
        )

    # The results arrive in the order of the requests, and so skip the rows whose source is unavailable.
    results = map_in_subprocesses(
        _collect_evidence, requests, cores(), _DEADLINE_S, partial(_init_subprocess, landmarker_path, config)
    )
    try:
        for row, stretches, unavailable_note in zip(ledger_rows, stretches_per_row, unavailable_notes, strict=True):
            result = (
                unavailable_note
                or next(results)
                or f"{row['path']}: the decoder crashed, or took more than {_DEADLINE_S:g} s"
            )
            for index, stretch in enumerate(stretches):
                # A stretch takes only the identifying columns from its row, whose statistics belong to another window.
                sheet_row = {name: row[name] for name in ("clip_id", "dataset", "source_key")} | dict(stretch or row)
                sheet_id = row["clip_id"] + (f"-{stretch['number']}" if stretch else "")
                name = sheet_name(
                    row["source_key"], sheet_row["t0_s"], sheet_row["t1_s"]
                ) + f" {sheet_row['rule']}" * bool(stretch)
                path = free_path(out, name if by_source else sheet_id, sheet_id)
                write_sheet(
                    path,
                    draw_rejected(sheet_row, SheetImages(result) if isinstance(result, str) else result[index], config),
                    sheet_id,
                )
                yield path
    except OSError as error:
        raise make_write_error(out, error, "choose another folder with --out") from None


def draw_rejected(row: Mapping[str, Any], seen: SheetImages, config: CurationConfig | None = None) -> Picture:
    """Return the sheet of a rejected video or stretch, as RGB ``[H, W, 3]``.

    Args:
        row: The ledger row, or a stretch with its video's ``clip_id``, ``dataset`` and ``source_key``.
        seen: The chart and the frames to show.
    """
    reason = in_words(row["rule"], row["value"], row["threshold"], config) if find_rule(row["rule"], config) else ""
    reason = describe_stretch_outcome(row, config) if "face" in row else reason  # Only a stretch has `face`.
    reason = describe_cuts(seen.cuts_s, row["threshold"], seen.jump_cuts_s) if seen.cuts_s else reason
    statistics = {name: row[name] for name in STATISTICS if row.get(name) is not None}

    # Lay out the sheet: three lines of text, the chart, the rows of thumbnails, and the statistics.
    top = 2 * GAP + 3 * LINE
    thumb_height = max((len(image) for image, _ in seen.frames), default=0)
    frames_per_row = 2 * _CUTS_PER_ROW if seen.cuts_s else THUMBS
    num_rows = max(1, -(len(seen.frames) // -frames_per_row))
    images_height = num_rows * (thumb_height + 2 * LINE) + (0 if seen.chart is None else _CHART_HEIGHT + GAP)
    sheet: Picture = np.full(
        (top + images_height + STATISTICS_HEIGHT * bool(statistics) + GAP, SHEET_WIDTH, 3), BACKGROUND, np.uint8
    )

    source = source_text(row["source_key"], row["t0_s"], row["t1_s"])
    write_text(sheet, GAP, GAP, f"{source}   {row['dataset']}: {row['clip_id']}", size=18, bold=True)
    numbers_text = f"{row['value']:.4g}, threshold {row['threshold']:.4g}"
    rule_text = f"{name_rule(row['rule'], config)} ({row['rule']}): {reason}   ({numbers_text})"
    write_text(sheet, GAP, GAP + LINE + 4, rule_text, _FAILURE_COLOUR, size=15, bold=True)
    write_text(sheet, GAP, GAP + 2 * LINE + 6, seen.note)

    y = top
    if seen.chart is not None:
        paste(sheet, GAP, y, seen.chart)
        y += _CHART_HEIGHT + GAP
    for i, (image, caption) in enumerate(seen.frames):
        grid_row, grid_column = divmod(i, frames_per_row)

        # Cuts come as pairs of frames, with half a thumbnail of extra space between the pairs.
        x = GAP + grid_column * (THUMB_WIDTH + GAP) + grid_column // 2 * (THUMB_WIDTH // 2) * bool(seen.cuts_s)
        paste(sheet, x, thumb_y := y + grid_row * (thumb_height + 2 * LINE), image)
        write_text(sheet, x, thumb_y + thumb_height, caption, _FAILURE_COLOUR if caption.endswith("!") else FAINT)
    if statistics:
        draw_statistics(sheet, GAP, top + images_height, statistics)
    return sheet


# --- in a process of its own -----------------------------------------------------------------------------------------

_tools: tuple[FaceTools, CurationConfig] | None = None
"""The models and the configuration of a subprocess, set by :func:`_init_subprocess`."""


def _init_subprocess(task_file: Path, config: CurationConfig) -> None:
    """Silence the subprocess's stderr, and load the models that it uses for all its videos.

    Args:
        task_file: The model file of the face landmarker.
    """
    global _tools  # A subprocess has no other place to keep the models between videos.
    silence_stderr()
    _tools = FaceTools.load(task_file, config), config


def _collect_evidence(request: _RejectedSheetRequest) -> list[SheetImages] | str:
    """Return the images for each requested sheet of a video, or one message that says why there are none."""
    try:
        if request.row["rule"] == "damaged":
            return _DAMAGED_NOTE
        with request.source.open() as probed:
            return "it is a photo" if probed.photo else list(_reprocess_video(request, probed))
    except SourceChangedError as error:
        return str(error)
    except Exception as error:  # A decoder or a model may raise anything.
        return f"{request.source.clip.path} can no longer be read: {type(error).__name__}: {error}"


def _reprocess_video(request: _RejectedSheetRequest, probed: Probe) -> Iterator[SheetImages]:
    """Run the analysis and the window selection on a video again, and yield the images for each requested sheet."""
    assert _tools is not None
    tools, config = _tools
    shots = list[list[AnalysedFaceTrack]]()
    clip = Clip(**{name: request.row[name] for name in _CLIP_FIELDS if name in request.row})
    pipeline = VideoPipeline(clip, tools, config, StepClock())

    # Collect the face tracks of each shot as the pipeline analyses them.
    pipeline.on_shots = shots.extend
    selection = pipeline.select_windows(probed)
    face_tracks = [face_track for shot in shots for face_track in shot]

    for stretch in request.stretches:
        row = stretch or request.row
        if row["rule"] == SHORT_SHOT_RULE and (cuts := _find_cuts_to_show(shots, stretch, request.row)):
            yield _draw_cut_frames(cuts, pipeline)
            continue

        # A stretch is found among the new face tracks by its time and face track number. For the row itself, the
        # selection has the face track and the window from which the row's statistics come.
        face_track, span = (
            (locate_stretch(stretch, face_tracks) or (None, None)) if stretch else (selection.face_track, None)
        )
        if face_track is None or (rule := find_rule(row["rule"], config)) is None or rule.name == "damaged":
            yield SheetImages(_DAMAGED_NOTE if row["rule"] == "damaged" else _CHANGED_NOTE)
            continue

        reader = pipeline.get_reader(face_track.segment.probed)
        window = evaluate_span_as_window(face_track, span, config) if span else selection.window
        trace = Trace(reader, face_track.sampling, face_track.census, face_track.followed, window)
        rule_evidence = evidence(rule.name, row["threshold"], trace, config, tools.hands)
        assert rule_evidence is not None  # A face track always has its sampling.
        span = span or (int(rule_evidence.frames[0]), int(rule_evidence.frames[-1]) + 1)
        rule_evidence = narrow_evidence(rule_evidence, span)

        # Without values per frame, run the occlusion model, or else fall back on the rule's value in each window.
        if not len(rule_evidence.frames) or (rule.scope == "window" and not rule_evidence.description):
            cover_evidence = trace_cover(rule, face_track, span, reader, config)
            rule_evidence = cover_evidence or trace_windows(rule, row, face_track, span, request.measured, config)

        # A face track may begin anywhere in its video, so count from the start of the source, as the row's stretches
        # do.
        time_origin_s = face_track.segment.probed.pts_s[0]
        yield _draw_evidence(rule.name, rule_evidence, trace, reader, float(time_origin_s))


def _find_cuts_to_show(
    shots: Sequence[Sequence[AnalysedFaceTrack]], stretch: Row | None, row: Row
) -> list[ShotBoundary]:
    """Return the cuts in ``stretch``, or, if that is None, in all stretches of ``row`` that were rejected for short shots.

    Args:
        shots: The face tracks of each shot.
        row: The video's ledger row. If it has no stretches, all cuts are returned.
    """
    if not (stretch or row.get("stretches")):
        return find_cuts(
            shots,
            [
                {"lane": face_track.number, "t0_s": 0.0, "t1_s": np.inf}
                for face_tracks in shots
                for face_track in face_tracks
            ],
        )
    short_shot_stretches = [
        row_stretch for row_stretch in row.get("stretches") or () if row_stretch["rule"] == SHORT_SHOT_RULE
    ]
    return find_cuts(shots, [stretch] if stretch else short_shot_stretches)


def _draw_cut_frames(cuts: Sequence[ShotBoundary], pipeline: VideoPipeline) -> SheetImages:
    """Return the frames before and after each cut as thumbnails, for up to :data:`_MAX_CUTS_SHOWN` cuts."""
    frames: list[tuple[Picture, str]] = []
    for cut in cuts[:_MAX_CUTS_SHOWN]:
        sides = {"before": cut.before, "after": cut.after}
        images = pipeline.get_reader(cut.segment.probed).frames(cut.segment.sampling.indices[[*sides.values()]])
        for (side, frame_index), image in zip(sides.items(), images, strict=True):
            frames.append(
                (
                    _annotate_thumbnail(image, frame_index, SHORT_SHOT_RULE, Trace()),
                    f"{cut.frame_time_s(frame_index):.2f} s, {side} the {cut.kind}",
                )
            )
    truncation_note = f" (first {_MAX_CUTS_SHOWN} only; `explain --json` lists all)" * (len(cuts) > _MAX_CUTS_SHOWN)
    jump_cuts_s = [cut.span_s[0] for cut in cuts if cut.kind == "jump cut"]
    return SheetImages(
        f"the frames before and after each cut{truncation_note}",
        None,
        tuple(frames),
        [cut.span_s for cut in cuts],
        jump_cuts_s,
    )


def _draw_evidence(
    rule: str, rule_evidence: Evidence, trace: Trace, reader: FrameReader, time_origin_s: float
) -> SheetImages:
    """Return the chart of a rule's evidence, and thumbnails of its most informative frames.

    Args:
        time_origin_s: The time on the file's clock from which the displayed times count.
    """
    assert trace.sampling is not None
    shown_indices = choose_sheet_frames(rule_evidence)
    frames = rule_evidence.frames[shown_indices]
    times_s = trace.sampling.times_s - time_origin_s
    thumbnails = []
    for i, frame_index, image in zip(shown_indices, frames, reader.frames(trace.sampling.indices[frames]), strict=True):
        value_text = (
            ""
            if np.isnan(rule_evidence.values[i]) or rule_evidence.limit is None
            else f", {rule_evidence.values[i]:.4g}"
        )
        caption = f"{times_s[frame_index]:.2f} s{value_text}{' !' if rule_evidence.is_failing[i] else ''}"
        thumbnails.append((_annotate_thumbnail(image, int(frame_index), rule, trace), caption))

    note = (
        f"{rule_evidence.description}; ! marks frames that fail the filter"
        if rule_evidence.description
        else "frames that the filter checked"
    )
    if rule_evidence.description == RuleCurve.WINDOWS:  # A marked frame itself may be fine.
        note = f"{rule_evidence.description} (the title shows one window); ! marks frames for which every window fails"
    return SheetImages(note, _draw_chart(rule_evidence, times_s), tuple(thumbnails))


def choose_sheet_frames(found: Evidence) -> np.ndarray:
    """Choose up to seven frames to show, and return their ascending indices into the arrays of the evidence.

    The worst failing frame is chosen first, then other failing frames, and then frames that are spread over the whole
    evidence.
    """
    failing_indices = np.flatnonzero(found.is_failing)
    chosen_indices: list[int] = []
    if len(failing_indices):
        distance = np.abs(found.values[failing_indices] - (found.limit or 0.0))
        chosen_indices.append(int(failing_indices[np.nanargmax(distance)]))

        # Spread over the failing frames, but leave room for at least one frame from the whole evidence.
        chosen_indices += failing_indices[
            np.linspace(0, len(failing_indices) - 1, min(len(failing_indices), THUMBS - 2)).round().astype(int)
        ].tolist()
    spread_indices = np.linspace(0, len(found.frames) - 1, THUMBS).round().astype(int).tolist()
    return np.array(sorted([*dict.fromkeys([*chosen_indices, *spread_indices])][:THUMBS]), int)


def _annotate_thumbnail(image: np.ndarray, frame_index: int, rule: str, trace: Trace) -> Picture:
    """Shrink a frame to a thumbnail, and draw the landmarks, the crop and the boxes on it that are relevant to ``rule``.

    Args:
        frame_index: The index of the frame among the analysed frames of ``trace``.
    """
    scale = THUMB_WIDTH / max(image.shape[:2])
    height, width = (max(1, round(side * scale)) for side in image.shape[:2])
    thumbnail = resized(np.asarray(image, np.uint8), height, width)

    def draw_box(box: Box, colour: tuple[int, int, int]) -> None:
        x0, y0, x1, y1 = (round(scale * side) for side in (box.x0, box.y0, box.x1, box.y1))
        cv2.rectangle(thumbnail, (x0, y0), (x1, y1), colour, 2)

    # Rules that are not built in, such as those of plug-ins, are on windows. Landmarks are fractions of the frame.
    if trace.followed is not None and _SCOPE_BY_RULE.get(rule, "window") in {"track", "window"}:
        thumbnail = np.asarray(
            draw_on(thumbnail, trace.followed.track.record.points[frame_index, :, :2] * [width, height]), np.uint8
        )
    if trace.window is not None and _SCOPE_BY_RULE.get(rule, "window") == "window":
        crop = trace.window.crop
        draw_box(Box(crop.x, crop.y, crop.x + crop.w, crop.y + crop.h), _CROP_COLOUR)

    # Overlays are captions and logos, and `passers` are the areas that people walk through, both in source pixels.
    if trace.window is not None and rule in {"overlay", "passer"}:
        for box in trace.window.overlays if rule == "overlay" else trace.window.passers:
            draw_box(box, _OTHER_COLOUR)
    if trace.window is not None and rule in {"text", "face_text"}:
        image_width, image_height = image.shape[1::-1]
        for x0, y0, x1, y1 in np.reshape(trace.window.text_boxes or (), (-1, 4)).tolist():
            draw_box(Box(x0 * image_width, y0 * image_height, x1 * image_width, y1 * image_height), _OTHER_COLOUR)

    # The census covers only some frames. Use the nearest one's faces, and move them to where they are in this frame.
    shows_census = trace.followed is None or _SCOPE_BY_RULE.get(rule, "window") in {"census", "track"}
    if trace.census is not None and shows_census and trace.sampling is not None:
        cast = trace.census.cast
        time_s = trace.sampling.times_s[frame_index]
        by_distance = np.argsort(np.abs(cast.times_s - time_s), kind="stable")[:2]
        nearest, second = by_distance[[0, -1]]
        weight = (
            0.0
            if nearest == second
            else (time_s - cast.times_s[nearest]) / (cast.times_s[second] - cast.times_s[nearest])
        )
        if (main_face := cast.main[nearest]) is not None:
            draw_box(_interpolate_box(main_face, filter(None, [cast.main[second]]), weight), _MAIN_COLOUR)
        for face in cast.others[nearest]:
            draw_box(_interpolate_box(face, cast.others[second], weight), _OTHER_COLOUR)
    return thumbnail


def _interpolate_box(face: Face, neighbours: Iterable[Face], weight: float) -> Box:
    """Return the box of ``face``, moved by the fraction ``weight`` towards the same face in an adjacent census frame.

    Args:
        neighbours: The faces in that frame. If none of them continues ``face``, its box is returned unchanged.
    """
    start = face.box
    end = next((other.box for other in neighbours if other.box.continues(start)), start)
    return Box(*(first + weight * (last - first) for first, last in zip(astuple(start), astuple(end), strict=True)))


def _draw_chart(rule_evidence: Evidence, times_s: np.ndarray) -> Picture | None:
    """Plot the values of the evidence and their limit over time, or return None if there are no values.

    Args:
        times_s: The times of all analysed frames. The horizontal axis spans them.
    """
    is_known = ~np.isnan(rule_evidence.values)
    if not is_known.any():
        return None
    chart: Picture = np.full((_CHART_HEIGHT, SHEET_WIDTH - 2 * GAP, 3), 255, np.uint8)
    max_value = max(float(rule_evidence.values[is_known].max()), rule_evidence.limit or 0.0, 1e-9) * 1.1
    point_times_s = times_s[rule_evidence.frames]
    left = 60
    right = chart.shape[1] - 10

    def to_pixel(time_s: float, value: float) -> tuple[int, int]:
        x = left + (right - left) * (time_s - times_s[0]) / max(float(times_s[-1] - times_s[0]), 1e-9)
        return round(x), round(_CHART_HEIGHT - LINE - (_CHART_HEIGHT - LINE - 4) * max(0.0, value) / max_value)

    for i in np.flatnonzero(is_known):
        colour = _FAILURE_COLOUR if rule_evidence.is_failing[i] else _MAIN_COLOUR
        if i and is_known[i - 1]:
            previous_point = to_pixel(point_times_s[i - 1], rule_evidence.values[i - 1])
            cv2.line(
                chart,
                previous_point,
                to_pixel(point_times_s[i], rule_evidence.values[i]),
                (170, 170, 170),
                1,
                cv2.LINE_AA,
            )
        cv2.circle(chart, to_pixel(point_times_s[i], rule_evidence.values[i]), 3, colour, -1, cv2.LINE_AA)

    if rule_evidence.limit is not None:
        y = to_pixel(0, rule_evidence.limit)[1]
        cv2.line(chart, (left, y), (right, y), INK, 1)
        write_text(chart, 4, y - 9, f"{rule_evidence.limit:.4g}")
    write_text(chart, left, _CHART_HEIGHT - LINE, f"{times_s[0]:.2f} s", FAINT)
    write_text(chart, right - 50, _CHART_HEIGHT - LINE, f"{times_s[-1]:.2f} s", FAINT)
    return chart
