"""Draws rejected clips with what the rule saw: it is decided again from its source, and the deciding frames are shown.

Each clip is decided in a separate process, because some crash the decoder.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, fields
from functools import partial
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pyarrow as pa

from faceloom.curation._analyse.tools import FaceTools
from faceloom.curation._clock import StepClock
from faceloom.curation._pipeline.clip import ClipPipeline
from faceloom.curation._pipeline.fetch import SourceChangedError
from faceloom.curation._pipeline.judged import Finder, Judged
from faceloom.curation.audit.evidence import Evidence, Trace, evidence
from faceloom.curation.audit.explain import source_text
from faceloom.curation.audit.page._sources import unreadable
from faceloom.curation.audit.sheets import (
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
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.reasons import in_words
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.rules.table import RULES, rules_under
from faceloom.errors import UserError
from faceloom.host.machine import cores
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.landmarker import Box, landmarker_file
from faceloom.runtime.subprocesses import apart
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.receipts import refuse_put_back
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import AnyPath, location

_CHART_HEIGHT = 120
_DEADLINE_S = 600.0
_MAIN, _OTHER, _CROP, _BAD = (40, 130, 220), (225, 110, 40), (240, 240, 240), (200, 60, 30)
_CLIP = [field.name for field in fields(Clip)]
_OF_THE_CROP = {
    *("upscale", "padding", "poster", "mirror", "other_face", "face_outside"),
    *("passer", "overlay", "head_cut_off", "off_centre"),
}
_SCOPES = {rule.name: rule.scope for rule in RULES}


@dataclass(frozen=True)
class Seen:
    """What a process found of a clip: the chart and the frames with their captions, or a ``note`` that says why not."""

    note: str
    chart: Picture | None = None
    frames: tuple[tuple[Picture, str], ...] = ()


def write_rejected(dataset: AnyPath, out: AnyPath, rows: pa.Table, by_source: bool = True) -> Iterator[Path]:
    """Write a sheet for each of these ``rows`` of the ledger, named for its source or else its id, and yield its path.

    Where the source cannot be read, the sheet says so in place of the pictures. Raises :class:`UserError` if ``out`` cannot
    be written, or if the models are missing.
    """
    dataset, out = location(dataset), location(out)
    if not len(rows):
        return
    refuse_put_back(dataset, rows)
    config = recorded_config(DatasetRecord.load(dataset).config)
    task_file = landmarker_file("faceloom inspect")
    clips = rows.to_pylist()
    sources = Finder(dataset, config).find(clips, _find_parts(dataset, clips))
    missing = [unreadable(source.clip.path, source.clip.path) for source in sources]
    asked = [(row, source) for row, source, why in zip(clips, sources, missing, strict=True) if not why]
    seen = apart(_look, asked, cores(), _DEADLINE_S, partial(_start, task_file, config))
    try:
        for row, why in zip(clips, missing, strict=True):
            found = Seen(why) if why else next(seen)
            if found is None:
                found = Seen(f"{row['path']}: its decoder crashed, or took more than {_DEADLINE_S:g} s")
            name = sheet_name(row["source_key"], row["t0_s"], row["t1_s"]) if by_source else row["clip_id"]
            path = free_path(out, name, row["clip_id"])
            write_sheet(path, draw_rejected(row, found, config), row["clip_id"])
            yield path
    except OSError as error:
        raise UserError(f"{error.filename or out}: {error.strerror}; choose another folder with --out") from None


def _is_known(row: Mapping[str, Any], config: CurationConfig | None) -> bool:
    return any(rule.name == row["rule"] for rule in rules_under(config))


def _find_parts(dataset: Path, rows: Sequence[Mapping[str, Any]]) -> list[int | None]:
    """The block of each row that has no checksum. Its analysis may have one."""
    found = ClipTable(dataset).find(row["clip_id"] for row in rows if not row.get("file_checksum"))
    return [found.get(row["clip_id"], {}).get("part") for row in rows]


def draw_rejected(row: Mapping[str, Any], seen: Seen, config: CurationConfig | None = None) -> Picture:
    """The sheet of a clip, RGB ``[H, W, 3]``, from its ``row`` of the ledger and what was ``seen`` again."""
    reason = in_words(row["rule"], row["value"], row["threshold"], config) if _is_known(row, config) else ""
    top = 2 * GAP + 3 * LINE
    shown = max((len(picture) for picture, _ in seen.frames), default=0)
    pictures = shown + 2 * LINE + (0 if seen.chart is None else _CHART_HEIGHT + GAP)
    sheet: Picture = np.full((top + pictures + STATISTICS_HEIGHT + GAP, SHEET_WIDTH, 3), BACKGROUND, np.uint8)
    source = source_text(row["source_key"], row["t0_s"], row["t1_s"])
    write_text(sheet, GAP, GAP, f"{source}   {row['dataset']}: {row['clip_id']}", size=18, bold=True)
    numbers = f"{row['value']:.4g}, threshold {row['threshold']:.4g}"
    write_text(
        sheet, GAP, GAP + LINE + 4, f"rejected by {row['rule']}: {reason}   ({numbers})", _BAD, size=15, bold=True
    )
    write_text(sheet, GAP, GAP + 2 * LINE + 6, seen.note)
    y = top
    if seen.chart is not None:
        paste(sheet, GAP, y, seen.chart)
        y += _CHART_HEIGHT + GAP
    for i, (picture, caption) in enumerate(seen.frames):
        x = GAP + i * (THUMB_WIDTH + GAP)
        paste(sheet, x, y, picture)
        write_text(sheet, x, y + shown, caption, _BAD if caption.endswith("!") else FAINT)
    measured = {name: row[name] for name in STATISTICS if row.get(name) is not None}
    draw_statistics(sheet, GAP, top + pictures, measured)
    return sheet


# --- in a process of its own -----------------------------------------------------------------------------------------

_tools: tuple[FaceTools, CurationConfig] | None = None


def _start(task_file: Path, config: CurationConfig) -> None:
    global _tools  # a worker process has no other place to keep the models between clips
    # MediaPipe and FFmpeg write to stderr directly.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    _tools = FaceTools.load(task_file, config), config


def _look(asked: tuple[Mapping[str, Any], Judged]) -> Seen:
    row, source = asked
    if row["rule"] == "damaged":
        return Seen("its frames are damaged or missing")
    try:
        with source.open() as probed:
            return Seen("it is a photo") if probed._photo else _decide_again(row, probed)
    except SourceChangedError as error:
        return Seen(str(error))
    except Exception as error:  # a decoder or a model may raise anything
        return Seen(f"{source.clip.path} can no longer be read: {type(error).__name__}: {error}")


def _decide_again(row: Mapping[str, Any], probed: Probe) -> Seen:
    assert _tools is not None
    tools, config = _tools
    clip = Clip(**{name: row[name] for name in _CLIP if name in row})
    pipeline = ClipPipeline(clip, tools, config, StepClock())
    selection = pipeline.decide(probed)
    lane = selection.lane
    assert lane is not None
    reader = pipeline.reader_of(lane.part.probed)
    trace = Trace(reader, lane.sampling, lane.census, lane.followed, selection.window)
    found = evidence(row["rule"], row["threshold"], trace, config, tools.hands) if _is_known(row, config) else None
    if found is None:
        return Seen("this time, it was decided before this rule: the source or the version has changed")
    # A lane begins anywhere in its clip, so its times are those of the source, as in its stretches.
    zero_s = lane.part.probed.pts_s[0] if row.get("stretches") else lane.sampling.times_s[0]
    return _seen(row["rule"], found, trace, reader, float(zero_s))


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
    if trace.window is not None and rule in _OF_THE_CROP:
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
    at, left, right = times_s[found.frames], 60, chart.shape[1] - 10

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
