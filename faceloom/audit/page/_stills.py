"""Chooses the frames that the timelines show, and reads each source once for them."""

import time
from bisect import bisect_left, insort
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, zip_longest
from typing import Any, NamedTuple

import cv2
import numpy as np

from faceloom.audit.page._budget import FrameRequest, choose_frames, count_preroll_frames
from faceloom.audit.page._sources import ReaderProcessPool, format_error_note, read_in_subprocesses
from faceloom.curation._frames.shrinking import average_areas
from faceloom.curation._pipeline.judged import CuratedSource
from faceloom.curation.footage._photo_file import shrink_photo
from faceloom.curation.footage.video import FrameReader, Probe, VideoError

_LONGEST_PX = 400
_VIEW_PX = 240
_QUALITY = 65
_GRACE_S = 60.0
"""A process that has not answered so long after its time is up hangs."""


@dataclass(frozen=True)
class SourceThumbnails:
    """JPEG pictures by their time. ``note`` says why some are missing."""

    pictures: Mapping[float, bytes] = field(default_factory=dict)
    note: str = ""
    times_s: Sequence[float | None] = ()
    """For each time or wish that was asked for. Empty if the source could not be opened."""
    views: Mapping[int, bytes] = field(default_factory=dict)
    """In place of the ``pictures`` if views were asked for, by the position of their wish."""


class ThumbnailCrop(NamedTuple):
    """A ``box`` in shares of the frame; or a picture around it, whose width and height are ``around`` times its height."""

    box: Sequence[float]
    around: tuple[float, float] | None = None


@dataclass(frozen=True)
class FrameRequestBatch:
    """The pictures that are ``wanted`` of a source, and how many ``frames`` may be decoded for them.

    Without that limit, each shows the middle of its time.
    """

    wanted: Sequence[FrameRequest]
    frames: int | None
    views: Sequence[ThumbnailCrop | None] = ()
    """What each wish shows of its frame, if they are given. None is all of it."""


FrameReadPlan = Sequence[float] | FrameRequestBatch


def choose_frame_times(stretches: Sequence[Mapping[str, Any]], most: int) -> list[float | None]:
    """For each of the ``stretches`` of a source, the time of its frame; None for some if that takes more than ``most``.

    The causes take turns, each with its longest stretch first. A stretch shows its middle, where its value was measured, or
    a frame of another lane that is near it.
    """
    by_cause: dict[tuple[str, str], list[int]] = {}
    for at in sorted(range(len(stretches)), key=lambda at: stretches[at]["t0_s"] - stretches[at]["t1_s"]):
        by_cause.setdefault((stretches[at]["outcome"], stretches[at]["rule"]), []).append(at)
    chosen: list[float] = []
    result: list[float | None] = [None] * len(stretches)
    for at in (at for at in chain.from_iterable(zip_longest(*by_cause.values())) if at is not None):
        t0_s = stretches[at]["t0_s"]
        t1_s = stretches[at]["t1_s"]
        middle_s = (t0_s + t1_s) / 2
        near_s = (t1_s - t0_s) / 4
        after = bisect_left(chosen, middle_s)
        if near := [time_s for time_s in chosen[max(0, after - 1) : after + 1] if abs(time_s - middle_s) <= near_s]:
            result[at] = near[0]
        elif len(chosen) < most and t1_s > t0_s:
            insort(chosen, middle_s)
            result[at] = middle_s
    return result


def allocate_fairly(wanted: Sequence[int], most: int) -> list[int]:
    """``most`` in equal parts, but for nobody more than is ``wanted``; what is left over goes to the others."""
    parts: Counter[int] = Counter()
    for served, at in enumerate(sorted(range(len(wanted)), key=wanted.__getitem__)):
        parts[at] = min(wanted[at], (most - parts.total()) // (len(wanted) - served))
    return [parts[at] for at in range(len(wanted))]


def read_thumbnails(
    asked: Sequence[tuple[CuratedSource, FrameReadPlan]], patience_s: float, readers: ReaderProcessPool | None
) -> Iterator[SourceThumbnails]:
    """For each source, the frames for its times or wishes, as many as take ``patience_s``. A bad source raises nothing."""
    items = [(source, plan, patience_s) for source, plan in asked]
    for stills in read_in_subprocesses(_read_source_thumbnails, items, patience_s + _GRACE_S, readers=readers):
        yield SourceThumbnails(note=stills) if isinstance(stills, str) else stills


def _read_source_thumbnails(asked: tuple[CuratedSource, FrameReadPlan, float]) -> SourceThumbnails:
    source, plan, patience_s = asked
    end = time.monotonic() + patience_s
    try:
        with source.open() as probed:
            stills = _take(shrink_photo(probed), plan, end)
    except Exception as error:  # the page then lacks only these frames
        return SourceThumbnails(note=format_error_note(error))
    return replace(stills, note=stills.note.replace(probed.path, source.clip.path))


def _take(probed: Probe, plan: FrameReadPlan, end: float) -> SourceThumbnails:
    shown_s = probed.pts_s - probed.pts_s[0]
    ways = count_preroll_frames(probed)
    pictures = {}
    times_s: list[float | None]
    if not isinstance(plan, FrameRequestBatch):
        times_s = list(plan)
    elif plan.frames is None:
        times_s = [(wish.t0_s + wish.t1_s) / 2 for wish in plan.wanted]
    else:
        chosen = choose_frames(shown_s, ways, plan.wanted, plan.frames)
        times_s = [None if frame is None else float(shown_s[frame]) for frame in chosen]
    views = dict(enumerate(plan.views)) if isinstance(plan, FrameRequestBatch) else {}
    seen: dict[int, bytes] = {}
    distinct_s = sorted({time_s for time_s in times_s if time_s is not None})
    left_s = deque(time_s for time_s in distinct_s if time_s <= shown_s[-1] + 1 / (probed.fps or 1))
    note = "" if len(left_s) == len(distinct_s) else "the source ends before this time"
    while left_s:
        indices = np.searchsorted(shown_s, np.array(left_s) + 1e-6, "right") - 1
        seeks = np.flatnonzero(np.diff(indices) > ways[indices[1:]] + 1) + 1
        try:
            for frame in chain.from_iterable(map(FrameReader(probed).frames, np.split(indices, seeks))):
                time_s = left_s.popleft()
                seen |= {at: crop_thumbnail(frame, view) for at, view in views.items() if times_s[at] == time_s}
                if not views:
                    pictures[time_s] = encode_thumbnail(frame)
                if not left_s or time.monotonic() > end:
                    break
        except VideoError as error:  # the frames behind the damage may be whole
            note = str(error)
            left_s.popleft()
        if time.monotonic() > end:
            break
    return SourceThumbnails(pictures, note, times_s, seen)


def crop_thumbnail(frame: np.ndarray, view: ThumbnailCrop | None) -> bytes:
    """The ``view`` of a uint8 RGB ``frame[H, W, 3]`` as a small JPEG. What lies outside the frame is black."""
    if view is None:
        return encode_thumbnail(frame)
    low, high = np.reshape(view.box, (2, 2)) * frame.shape[1::-1]
    size = np.maximum(1, high - low if view.around is None else np.multiply(view.around, high[1] - low[1]))
    corner = (low + high - size) / 2
    spare = frame.shape[1::-1] - size
    if view.around is not None:
        corner = np.clip(corner, np.minimum(spare / 2, 0), np.maximum(spare, spare / 2))
    shift = np.column_stack([np.eye(2), -corner.round()])
    part = cv2.warpAffine(frame, shift, size.round().astype(int).tolist(), flags=cv2.INTER_NEAREST)
    return encode_thumbnail(part, _VIEW_PX if size[0] == size[1] else _LONGEST_PX)


def encode_thumbnail(frame: np.ndarray, longest_px: int = _LONGEST_PX) -> bytes:
    """A uint8 RGB ``frame[H, W, 3]``, scaled down for the page."""
    scale = min(1.0, longest_px / max(frame.shape[:2]))
    size = [max(1, round(side * scale)) for side in frame.shape[1::-1]]
    small = cv2.cvtColor(resize_frame(frame, size), cv2.COLOR_RGB2BGR)
    return cv2.imencode(".jpg", small, [cv2.IMWRITE_JPEG_QUALITY, _QUALITY, cv2.IMWRITE_JPEG_OPTIMIZE, 1])[1].tobytes()


def resize_frame(frame: np.ndarray, size: Sequence[int]) -> np.ndarray:
    """``frame[H, W, 3]`` in ``size`` (width, height). It is halved first, which OpenCV does far faster than other ratios."""
    while frame.shape[1] >= 2 * size[0] and frame.shape[0] >= 2 * size[1]:
        frame = cv2.resize(frame, None, fx=0.5, fy=0.5, interpolation=cv2.INTER_AREA)
    return average_areas(frame, size)
