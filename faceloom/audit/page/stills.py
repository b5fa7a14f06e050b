"""Choose the frames that the audit page shows as thumbnails, and read them with one visit to each source video.

The thumbnails illustrate stretches. Times are in seconds since the first frame of the source.
"""

import time
from bisect import bisect_left, insort
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, zip_longest
from typing import Any, NamedTuple

import cv2
import numpy as np

from faceloom.audit.page.budget import FrameRequest, choose_frames, count_preroll_frames
from faceloom.audit.sources import format_error_note, read_in_subprocesses
from faceloom.curation.frames.downscale import average_areas
from faceloom.curation.pipeline.curated_source import CuratedSource
from faceloom.video.errors import VideoError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.photo_file import shrink_photo
from faceloom.video.probe import Probe

_MAX_SIDE_PX = 400
"""The maximum length of a thumbnail's longer side."""
_MAX_SQUARE_SIDE_PX = 240
"""The maximum side of a thumbnail that shows a square crop."""
_JPEG_QUALITY = 65
_GRACE_S = 60.0
"""A process is considered hung if it has not answered this long after its time limit."""


@dataclass(frozen=True)
class SourceThumbnails:
    """The thumbnails that were read from one source video.

    Attributes:
        pictures: JPEGs of whole frames, by their time.
        note: Why some thumbnails are missing, or an empty string.
    """

    pictures: Mapping[float, bytes] = field(default_factory=dict)
    note: str = ""
    times_s: Sequence[float | None] = ()
    """The time for each requested thumbnail, or None where no frame was chosen. It is empty if reading the source
    failed altogether.
    """
    views: Mapping[int, bytes] = field(default_factory=dict)
    """If crops were requested, their JPEGs by the index of the request. ``pictures`` is then empty."""


class ThumbnailCrop(NamedTuple):
    """The region of a frame that a thumbnail shows.

    Attributes:
        box: ``(x0, y0, x1, y1)`` as fractions of the frame.
        context_scale: If given, the thumbnail shows a region around the box instead. These are its width and height, as
            multiples of the box's height.
    """

    box: Sequence[float]
    context_scale: tuple[float, float] | None = None


@dataclass(frozen=True)
class FrameRequestBatch:
    """The thumbnails that are requested from one source video.

    Attributes:
        requests: The time span of each thumbnail.
        frames: The approximate number of frames that may be decoded. With None, each thumbnail shows the middle of its
            span.
    """

    requests: Sequence[FrameRequest]
    frames: int | None
    views: Sequence[ThumbnailCrop | None] = ()
    """Either empty, or the crop for each request, where None stands for the whole frame."""


FrameReadPlan = Sequence[float] | FrameRequestBatch
"""What to read from a source: either exact times in seconds, or time spans in which frames are still to be chosen."""


def choose_frame_times(stretches: Sequence[Mapping[str, Any]], max_frames: int) -> list[float | None]:
    """Choose the time of a thumbnail for each stretch of one source, using at most ``max_frames`` distinct times.

    The causes (pairs of outcome and rule) take turns, each starting with its longest stretch. A stretch shows its
    middle, where its value was measured, or shares a nearby frame that was already chosen for another face track.

    Returns:
        A time for each stretch, or None if it gets no thumbnail.
    """
    # Group the stretches by cause. The sort key is the negated length, so the longest come first.
    indices_by_cause: dict[tuple[str, str], list[int]] = {}
    for index in sorted(range(len(stretches)), key=lambda index: stretches[index]["t0_s"] - stretches[index]["t1_s"]):
        indices_by_cause.setdefault((stretches[index]["outcome"], stretches[index]["rule"]), []).append(index)

    chosen_times_s: list[float] = []
    times_s: list[float | None] = [None] * len(stretches)
    for index in (index for index in chain.from_iterable(zip_longest(*indices_by_cause.values())) if index is not None):
        t0_s = stretches[index]["t0_s"]
        t1_s = stretches[index]["t1_s"]
        middle_s = (t0_s + t1_s) / 2
        tolerance_s = (t1_s - t0_s) / 4
        insertion_index = bisect_left(chosen_times_s, middle_s)
        if near_times_s := [
            time_s
            for time_s in chosen_times_s[max(0, insertion_index - 1) : insertion_index + 1]
            if abs(time_s - middle_s) <= tolerance_s
        ]:
            times_s[index] = near_times_s[0]
        elif len(chosen_times_s) < max_frames and t1_s > t0_s:
            insort(chosen_times_s, middle_s)
            times_s[index] = middle_s
    return times_s


def allocate_fairly(demands: Sequence[int], total: int) -> list[int]:
    """Split ``total`` into equal whole parts, but give nobody more than their demand. The surplus goes to the others."""
    allocations: Counter[int] = Counter()
    for num_served, index in enumerate(sorted(range(len(demands)), key=demands.__getitem__)):
        allocations[index] = min(demands[index], (total - allocations.total()) // (len(demands) - num_served))
    return [allocations[index] for index in range(len(demands))]


def read_thumbnails(
    sources_and_plans: Sequence[tuple[CuratedSource, FrameReadPlan]], time_limit_s: float
) -> Iterator[SourceThumbnails]:
    """Yield the thumbnails of each source video, which are read in subprocesses.

    An unreadable source raises no error, but yields a result with a note.

    Args:
        time_limit_s: The time after which reading one source stops. The thumbnails that it has by then are returned.
    """
    items = [(source, plan, time_limit_s) for source, plan in sources_and_plans]
    for thumbnails in read_in_subprocesses(_read_source_thumbnails, items, time_limit_s + _GRACE_S):
        yield SourceThumbnails(note=thumbnails) if isinstance(thumbnails, str) else thumbnails


def _read_source_thumbnails(task: tuple[CuratedSource, FrameReadPlan, float]) -> SourceThumbnails:
    """Open one source and read its thumbnails, turning any error into a note.

    Args:
        task: The source, what to read from it, and the time limit in seconds.
    """
    source, plan, time_limit_s = task
    deadline = time.monotonic() + time_limit_s
    try:
        with source.open() as probed:
            thumbnails = _decode_thumbnails(shrink_photo(probed), plan, deadline)
    except Exception as error:  # Any error should cost the page only these frames.
        return SourceThumbnails(note=format_error_note(error))

    # The file that was opened may be a fetched copy, so name the source's own path in the note.
    return replace(thumbnails, note=thumbnails.note.replace(probed.path, source.clip.path))


def _decode_thumbnails(probed: Probe, plan: FrameReadPlan, deadline: float) -> SourceThumbnails:
    """Decode and encode the thumbnails of ``plan``, until they are done or ``time.monotonic()`` passes ``deadline``."""
    frame_times_s = probed.pts_s - probed.pts_s[0]
    prerolls = count_preroll_frames(probed)
    pictures = {}
    times_s: list[float | None]
    if not isinstance(plan, FrameRequestBatch):
        times_s = list(plan)
    elif plan.frames is None:
        times_s = [(request.t0_s + request.t1_s) / 2 for request in plan.requests]
    else:
        chosen_frames = choose_frames(frame_times_s, prerolls, plan.requests, plan.frames)
        times_s = [None if frame is None else float(frame_times_s[frame]) for frame in chosen_frames]

    # With crops, each request gets its own JPEG. Without, requests for the same time share one.
    crops = dict(enumerate(plan.views)) if isinstance(plan, FrameRequestBatch) else {}
    cropped_jpegs: dict[int, bytes] = {}
    distinct_times_s = sorted({time_s for time_s in times_s if time_s is not None})
    pending_times_s = deque(
        time_s for time_s in distinct_times_s if time_s <= frame_times_s[-1] + 1 / (probed.fps or 1)
    )
    note = "" if len(pending_times_s) == len(distinct_times_s) else "the video ends before this time"

    # Each pass reads all remaining times. After a decoding error, the time that failed is skipped, and another pass
    # reads the rest. A time selects the last frame that starts at or before it, and the 1e-6 absorbs rounding.
    while pending_times_s:
        indices = np.searchsorted(frame_times_s, np.array(pending_times_s) + 1e-6, "right") - 1

        # Start a new read wherever seeking to a key frame is cheaper than decoding on from the previous thumbnail.
        seek_positions = np.flatnonzero(np.diff(indices) > prerolls[indices[1:]] + 1) + 1
        try:
            for frame in FrameReader(probed).iter_frame_runs(np.split(indices, seek_positions)):
                time_s = pending_times_s.popleft()
                cropped_jpegs |= {
                    index: crop_thumbnail(frame, crop) for index, crop in crops.items() if times_s[index] == time_s
                }
                if not crops:
                    pictures[time_s] = encode_thumbnail(frame)
                if not pending_times_s or time.monotonic() > deadline:
                    break
        except VideoError as error:  # The frames after the damage may be intact.
            note = str(error)
            pending_times_s.popleft()
        if time.monotonic() > deadline:
            break
    return SourceThumbnails(pictures, note, times_s, cropped_jpegs)


def crop_thumbnail(frame: np.ndarray, crop: ThumbnailCrop | None) -> bytes:
    """Return a crop of a uint8 RGB frame ``[H, W, 3]`` as a small JPEG, or the whole frame if ``crop`` is None.

    Any part of the crop that lies outside the frame is black.
    """
    if crop is None:
        return encode_thumbnail(frame)
    top_left, bottom_right = np.reshape(crop.box, (2, 2)) * frame.shape[1::-1]
    size = np.maximum(
        1,
        bottom_right - top_left
        if crop.context_scale is None
        else np.multiply(crop.context_scale, bottom_right[1] - top_left[1]),
    )
    corner = (top_left + bottom_right - size) / 2
    slack = frame.shape[1::-1] - size

    # Move the region into the frame. Along an axis on which it is larger than the frame, centre it.
    if crop.context_scale is not None:
        corner = np.clip(corner, np.minimum(slack / 2, 0), np.maximum(slack, slack / 2))
    shift = np.column_stack([np.eye(2), -corner.round()])
    region = cv2.warpAffine(frame, shift, size.round().astype(int).tolist(), flags=cv2.INTER_NEAREST)
    return encode_thumbnail(region, _MAX_SQUARE_SIDE_PX if size[0] == size[1] else _MAX_SIDE_PX)


def encode_square(square_bgr: np.ndarray, side_px: int, quality: int) -> bytes:
    """Resize a square BGR image, and encode it as a JPEG."""
    interpolation = cv2.INTER_AREA if len(square_bgr) > side_px else cv2.INTER_CUBIC
    resized = cv2.resize(square_bgr, (side_px, side_px), interpolation=interpolation)
    return cv2.imencode(".jpg", resized, [cv2.IMWRITE_JPEG_QUALITY, quality])[1].tobytes()


def encode_thumbnail(frame: np.ndarray, longest_px: int = _MAX_SIDE_PX) -> bytes:
    """Return a uint8 RGB frame ``[H, W, 3]`` as a JPEG, scaled down so that no side exceeds ``longest_px``."""
    scale = min(1.0, longest_px / max(frame.shape[:2]))
    size = [max(1, round(side * scale)) for side in frame.shape[1::-1]]
    thumbnail = cv2.cvtColor(resize_frame(frame, size), cv2.COLOR_RGB2BGR)
    return cv2.imencode(".jpg", thumbnail, [cv2.IMWRITE_JPEG_QUALITY, _JPEG_QUALITY, cv2.IMWRITE_JPEG_OPTIMIZE, 1])[
        1
    ].tobytes()


def resize_frame(frame: np.ndarray, size: Sequence[int]) -> np.ndarray:
    """Resize a frame ``[H, W, 3]`` to ``size``, which is a width and a height.

    The frame is first halved as often as possible, because OpenCV does that far faster than other ratios.
    """
    while frame.shape[1] >= 2 * size[0] and frame.shape[0] >= 2 * size[1]:
        frame = cv2.resize(frame, None, fx=0.5, fy=0.5, interpolation=cv2.INTER_AREA)
    return average_areas(frame, size)
