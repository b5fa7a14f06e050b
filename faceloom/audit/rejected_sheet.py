"""Draws rejected clips with what the rule saw: it is decided again from its source, and the deciding frames are shown.

Each clip is decided in a separate process, because some crash the decoder.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, fields
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import cv2
import numpy as np
import pyarrow as pa

from faceloom.audit._cuts import ShotBoundary, find_cuts
from faceloom.audit._stretch_evidence import (
    Row,
    evaluate_span_as_window,
    locate_stretch,
    narrow_evidence,
    read_measure_results,
    trace_cover,
    trace_windows,
)
from faceloom.audit.evidence import Evidence, Trace, evidence
from faceloom.audit.explain import source_text
from faceloom.audit.page._sources import WITHHELD_NOTE, explain_unreadable
from faceloom.audit.sheets import (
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
from faceloom.curation._analyse.lanes import AnalysedLane
from faceloom.curation._analyse.tools import FaceTools
from faceloom.curation._clock import StepClock
from faceloom.curation._pipeline.clip import ClipPipeline
from faceloom.curation._pipeline.fetch import SourceChangedError
from faceloom.curation._pipeline.judged import CuratedSource, SourceFinder
from faceloom.curation._time.words import SHORT_SHOT_RULE, describe_cuts, describe_stretch_outcome
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules._telling import RuleCurve
from faceloom.curation.rules.reasons import in_words, name_rule
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.rules.table import RULES, find_rule
from faceloom.errors import UserError
from faceloom.host.machine import cores
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.landmarker import Box, landmarker_file
from faceloom.runtime.subprocesses import apart
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._side_tables.receipts import KeptOut, kept_out, read_receipts, refuse_put_back
from faceloom.shards.dataset import DatasetRecord

_CHART_HEIGHT = 120
_CUTS_A_ROW = THUMBS // 2
_MOST_CUTS = 12
_DEADLINE_S = 600.0
_MAIN = (40, 130, 220)
_OTHER = (225, 110, 40)
_CROP = (240, 240, 240)
_BAD = (200, 60, 30)
_CLIP = [field.name for field in fields(Clip)]
_DAMAGED = "its frames are damaged or missing"
_CHANGED = "this time, it was decided before this rule: the source or the version has changed"
_SCOPES = {rule.name: rule.scope for rule in RULES}


@dataclass(frozen=True)
class Seen:
    """What a process found of a clip: the chart and the frames with their captions, or a ``note`` that says why not."""

    note: str
    chart: Picture | None = None
    frames: tuple[tuple[Picture, str], ...] = ()
    _cuts_s: Sequence[tuple[float, float]] = ()
    """If there are any, the frames are pairs, from before and after each."""


class _RejectedSheetRequest(NamedTuple):
    row: Row
    source: CuratedSource
    stretches: Sequence[Row | None]
    measured: Sequence[Row]


def _write_sheets(
    dataset: Path, out: Path, rows: pa.Table, wanted: Sequence[Sequence[Row | None]], by_source: bool
) -> Iterator[Path]:
    """The same with the ``wanted`` stretches of each row. None stands for the row itself."""
    if not len(rows):
        return
    refuse_put_back(dataset, rows)
    config = recorded_config(DatasetRecord.load(dataset).config)
    task_file = landmarker_file("faceloom inspect")
    clips = rows.to_pylist()
    known = ClipTable(dataset).find(row["clip_id"] for row in clips)
    taken_down = kept_out(dataset)
    parts = [known.get(row["clip_id"], {}).get("part") for row in clips]
    # Receipts of early versions name no files, so any source with a sample may have lost another.
    is_vague = not all(KeptOut.of([each]).knows("file") for each in read_receipts(dataset) if each.keys)
    missing = []
    asked = []
    for row, part, source, own in zip(
        clips, parts, SourceFinder(dataset, config).find(clips, parts), wanted, strict=True
    ):
        is_withheld = any(own) and (is_vague or taken_down.may_show(row))
        missing.append(WITHHELD_NOTE if is_withheld else explain_unreadable(source.clip.path, source.clip.path))
        asked += (
            []
            if missing[-1]
            else [_RejectedSheetRequest(row, source, own, read_measure_results(dataset, part, row["clip_id"]))]
        )
    seen = apart(_collect_evidence, asked, cores(), _DEADLINE_S, partial(_start, task_file, config))
    try:
        for row, own, why in zip(clips, wanted, missing, strict=True):
            found = why or next(seen) or f"{row['path']}: its decoder crashed, or took more than {_DEADLINE_S:g} s"
            for at, stretch in enumerate(own):
                # The row's statistics are of another window.
                shown = {name: row[name] for name in ("clip_id", "dataset", "source_key")} | dict(stretch or row)
                key = row["clip_id"] + (f"-{stretch['number']}" if stretch else "")
                name = sheet_name(row["source_key"], shown["t0_s"], shown["t1_s"]) + f" {shown['rule']}" * bool(stretch)
                path = free_path(out, name if by_source else key, key)
                write_sheet(
                    path, draw_rejected(shown, Seen(found) if isinstance(found, str) else found[at], config), key
                )
                yield path
    except OSError as error:
        raise UserError(f"{error.filename or out}: {error.strerror}; choose another folder with --out") from None


def draw_rejected(row: Mapping[str, Any], seen: Seen, config: CurationConfig | None = None) -> Picture:
    """The sheet of a clip, RGB ``[H, W, 3]``, from its ``row`` of the ledger and what was ``seen`` again."""
    why = in_words(row["rule"], row["value"], row["threshold"], config) if find_rule(row["rule"], config) else ""
    why = describe_stretch_outcome(row, config) if "face" in row else why  # a stretch
    why = describe_cuts(seen._cuts_s, row["threshold"]) if seen._cuts_s else why
    measured = {name: row[name] for name in STATISTICS if row.get(name) is not None}
    top = 2 * GAP + 3 * LINE
    shown = max((len(picture) for picture, _ in seen.frames), default=0)
    across = 2 * _CUTS_A_ROW if seen._cuts_s else THUMBS
    lines = max(1, -(len(seen.frames) // -across))
    pictures = lines * (shown + 2 * LINE) + (0 if seen.chart is None else _CHART_HEIGHT + GAP)
    sheet: Picture = np.full(
        (top + pictures + STATISTICS_HEIGHT * bool(measured) + GAP, SHEET_WIDTH, 3), BACKGROUND, np.uint8
    )
    source = source_text(row["source_key"], row["t0_s"], row["t1_s"])
    write_text(sheet, GAP, GAP, f"{source}   {row['dataset']}: {row['clip_id']}", size=18, bold=True)
    numbers = f"{row['value']:.4g}, threshold {row['threshold']:.4g}"
    told = f"{name_rule(row['rule'], config)} ({row['rule']}): {why}   ({numbers})"
    write_text(sheet, GAP, GAP + LINE + 4, told, _BAD, size=15, bold=True)
    write_text(sheet, GAP, GAP + 2 * LINE + 6, seen.note)
    y = top
    if seen.chart is not None:
        paste(sheet, GAP, y, seen.chart)
        y += _CHART_HEIGHT + GAP
    for i, (picture, caption) in enumerate(seen.frames):
        line, at = divmod(i, across)
        x = GAP + at * (THUMB_WIDTH + GAP) + at // 2 * (THUMB_WIDTH // 2) * bool(seen._cuts_s)
        paste(sheet, x, own_y := y + line * (shown + 2 * LINE), picture)
        write_text(sheet, x, own_y + shown, caption, _BAD if caption.endswith("!") else FAINT)
    if measured:
        draw_statistics(sheet, GAP, top + pictures, measured)
    return sheet


# --- in a process of its own -----------------------------------------------------------------------------------------

_tools: tuple[FaceTools, CurationConfig] | None = None


def _start(task_file: Path, config: CurationConfig) -> None:
    global _tools  # a worker process has no other place to keep the models between clips
    # MediaPipe and FFmpeg write to stderr directly.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    _tools = FaceTools.load(task_file, config), config


def _collect_evidence(asked: _RejectedSheetRequest) -> list[Seen] | str:
    """What was seen of each stretch, or why nothing was."""
    try:
        if asked.row["rule"] == "damaged":
            return _DAMAGED
        with asked.source.open() as probed:
            return "it is a photo" if probed._photo else list(_decide_again(asked, probed))
    except SourceChangedError as error:
        return str(error)
    except Exception as error:  # a decoder or a model may raise anything
        return f"{asked.source.clip.path} can no longer be read: {type(error).__name__}: {error}"


def _decide_again(asked: _RejectedSheetRequest, probed: Probe) -> Iterator[Seen]:
    assert _tools is not None
    (tools, config), shots = _tools, list[list[AnalysedLane]]()
    clip = Clip(**{name: asked.row[name] for name in _CLIP if name in asked.row})
    pipeline = ClipPipeline(clip, tools, config, StepClock())
    pipeline.on_shots = shots.extend
    selection = pipeline.select_windows(probed)
    lanes = [lane for shot in shots for lane in shot]
    for stretch in asked.stretches:
        row = stretch or asked.row
        if row["rule"] == SHORT_SHOT_RULE and (cuts := _find_own_cuts(shots, selection.lane, stretch, asked.row)):
            yield _see_cuts(cuts, pipeline)
            continue
        lane, span = (locate_stretch(stretch, lanes) or (None, None)) if stretch else (selection.lane, None)
        if lane is None or (rule := find_rule(row["rule"], config)) is None or rule.name == "damaged":
            yield Seen(_DAMAGED if row["rule"] == "damaged" else _CHANGED)
            continue
        reader = pipeline.get_reader(lane.part.probed)
        window = evaluate_span_as_window(lane, span, config) if span else selection.window
        trace = Trace(reader, lane.sampling, lane.census, lane.followed, window)
        found = evidence(rule.name, row["threshold"], trace, config, tools.hands)
        assert found is not None  # a lane has its sampling
        span = span or (int(found.frames[0]), int(found.frames[-1]) + 1)
        found = narrow_evidence(found, span)
        if not len(found.frames) or (rule.scope == "window" and not found.what):
            covered = trace_cover(rule, lane, span, reader, config)
            found = covered or trace_windows(rule, row, lane, span, asked.measured, config)
        # A lane begins anywhere in its clip, so its times are those of the source, as in its stretches.
        zero_s = lane.part.probed.pts_s[0] if asked.row.get("stretches") else lane.sampling.times_s[0]
        yield _seen(rule.name, found, trace, reader, float(zero_s))


def _find_own_cuts(
    shots: Sequence[Sequence[AnalysedLane]], lane: AnalysedLane | None, stretch: Row | None, row: Row
) -> list[ShotBoundary]:
    """The cuts of the ``stretch``, or else of all that ``row`` lost to short shots. Plain ``curate`` has one ``lane``."""
    if not shots and lane:
        return find_cuts([[lane]], [{"lane": lane.number, "t0_s": 0.0, "t1_s": np.inf}])
    lost = [each for each in row.get("stretches") or () if each["rule"] == SHORT_SHOT_RULE]
    return find_cuts(shots, [stretch] if stretch else lost)


def _see_cuts(cuts: Sequence[ShotBoundary], pipeline: ClipPipeline) -> Seen:
    """A frame from each side of the first ``cuts``."""
    frames: list[tuple[Picture, str]] = []
    for cut in cuts[:_MOST_CUTS]:
        sides = {"before": cut.before, "after": cut.after}
        kind = "cut" if len({*cut.span_s}) == 1 else "transition"
        pictures = pipeline.get_reader(cut.part.probed).frames(cut.part.sampling.indices[[*sides.values()]])
        for (side, at), picture in zip(sides.items(), pictures, strict=True):
            frames.append(
                (_marked(picture, at, SHORT_SHOT_RULE, Trace()), f"{cut.frame_time_s(at):.2f} s, {side} the {kind}")
            )
    which = f" of the first {_MOST_CUTS}; `explain --json` has all times" * (len(cuts) > _MOST_CUTS)
    return Seen(f"a frame from each side{which}", None, tuple(frames), [cut.span_s for cut in cuts])


def _seen(rule: str, found: Evidence, trace: Trace, reader: FrameReader, zero_s: float) -> Seen:
    assert trace.sampling is not None
    shown = most_telling(found)
    frames = found.frames[shown]
    times_s = trace.sampling.times_s - zero_s
    pictures = []
    for i, at, picture in zip(shown, frames, reader.frames(trace.sampling.indices[frames]), strict=True):
        value = "" if np.isnan(found.values[i]) or found.limit is None else f", {found.values[i]:.4g}"
        caption = f"{times_s[at]:.2f} s{value}{' !' if found.decided[i] else ''}"
        pictures.append((_marked(picture, int(at), rule, trace), caption))
    note = f"{found.what}; ! marks frames that fail the rule" if found.what else "frames that the rule checked"
    if found.what == RuleCurve.WINDOWS:  # the frame itself may be fine
        note = f"{found.what} (the title has one window's); ! marks frames that are in no window that passes"
    return Seen(note, _chart(found, times_s), tuple(pictures))


def most_telling(found: Evidence) -> np.ndarray:
    """Positions of up to seven frames: the worst one, others that speak against the clip, and the rest spread over it."""
    bad = np.flatnonzero(found.decided)
    chosen: list[int] = []
    if len(bad):
        distance = np.abs(found.values[bad] - (found.limit or 0.0))
        chosen.append(int(bad[np.nanargmax(distance)]))
        chosen += bad[np.linspace(0, len(bad) - 1, min(len(bad), THUMBS - 2)).round().astype(int)].tolist()
    every = np.linspace(0, len(found.frames) - 1, THUMBS).round().astype(int).tolist()
    return np.array(sorted([*dict.fromkeys([*chosen, *every])][:THUMBS]), int)


def _marked(picture: np.ndarray, at: int, rule: str, trace: Trace) -> Picture:
    """The frame at position ``at``, in the size of a thumb, with the faces or the crop that the rule looked at."""
    scale = THUMB_WIDTH / max(picture.shape[:2])
    height, width = (max(1, round(side * scale)) for side in picture.shape[:2])
    marked = resized(np.asarray(picture, np.uint8), height, width)

    def frame_of(box: Box, colour: tuple[int, int, int]) -> None:
        x0, y0, x1, y1 = (round(scale * side) for side in (box.x0, box.y0, box.x1, box.y1))
        cv2.rectangle(marked, (x0, y0), (x1, y1), colour, 2)

    if trace.followed is not None and _SCOPES.get(rule, "window") in {"track", "window"}:
        marked = np.asarray(draw_on(marked, trace.followed.track.record.points[at, :, :2] * [width, height]), np.uint8)
    if trace.window is not None and _SCOPES.get(rule, "window") == "window":
        crop = trace.window.crop
        frame_of(Box(crop.x, crop.y, crop.x + crop.w, crop.y + crop.h), _CROP)
    if trace.window is not None and rule in {"overlay", "passer"}:
        for box in trace.window._overlays if rule == "overlay" else trace.window._passers:
            frame_of(box, _OTHER)
    if trace.window is not None and rule in {"text", "face_text"}:
        across, down = picture.shape[1::-1]
        for x0, y0, x1, y1 in np.reshape(trace.window.text_boxes or (), (-1, 4)).tolist():
            frame_of(Box(x0 * across, y0 * down, x1 * across, y1 * down), _OTHER)
    by_census = trace.followed is None or _SCOPES.get(rule, "window") in {"census", "track"}
    if trace.census is not None and by_census and trace.sampling is not None:
        cast = trace.census.cast
        look = int(np.argmin(np.abs(cast.times_s - trace.sampling.times_s[at])))
        if (main := cast.main[look]) is not None:
            frame_of(main.box, _MAIN)
        for face in cast.others[look]:
            frame_of(face.box, _OTHER)
    return marked


def _chart(found: Evidence, times_s: np.ndarray) -> Picture | None:
    """The values over the whole clip, with their limit; None if there are none."""
    known = ~np.isnan(found.values)
    if not known.any():
        return None
    chart: Picture = np.full((_CHART_HEIGHT, SHEET_WIDTH - 2 * GAP, 3), 255, np.uint8)
    high = max(float(found.values[known].max()), found.limit or 0.0, 1e-9) * 1.1
    at = times_s[found.frames]
    left = 60
    right = chart.shape[1] - 10

    def place(time_s: float, value: float) -> tuple[int, int]:
        x = left + (right - left) * (time_s - times_s[0]) / max(float(times_s[-1] - times_s[0]), 1e-9)
        return round(x), round(_CHART_HEIGHT - LINE - (_CHART_HEIGHT - LINE - 4) * max(0.0, value) / high)

    for i in np.flatnonzero(known):
        colour = _BAD if found.decided[i] else _MAIN
        if i and known[i - 1]:
            before = place(at[i - 1], found.values[i - 1])
            cv2.line(chart, before, place(at[i], found.values[i]), (170, 170, 170), 1, cv2.LINE_AA)
        cv2.circle(chart, place(at[i], found.values[i]), 3, colour, -1, cv2.LINE_AA)
    if found.limit is not None:
        y = place(0, found.limit)[1]
        cv2.line(chart, (left, y), (right, y), INK, 1)
        write_text(chart, 4, y - 9, f"{found.limit:.4g}")
    write_text(chart, left, _CHART_HEIGHT - LINE, f"{times_s[0]:.2f} s", FAINT)
    write_text(chart, right - 50, _CHART_HEIGHT - LINE, f"{times_s[-1]:.2f} s", FAINT)
    return chart
