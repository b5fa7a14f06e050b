"""Score the edits that leave a face in the same place: jump cuts, flashes, wipes and zoom transitions.

``rechecks.py`` decides which candidates are edits.

This needs every frame of the source. At the analysis rate of 12 fps, a person moves as far between two frames as across
a jump cut. Here, such a cut shows as a spike of surprise on the head and body.

Change and surprise are stored in quarters of a grey level, and :func:`to_grey_levels` converts them.
:class:`FrameRepeats` has, for each frame, whether it is new (``is_new``), the frame that first showed its image
(``first``), and the fraction of new frames around it (``new_share``).
"""

from collections.abc import Iterator

import cv2
import numpy as np

from faceloom.curation.frames.changes import FrameChanges, to_grey_levels
from faceloom.curation.shots.config import EditConfig
from faceloom.curation.shots.repeats import FrameRepeats
from faceloom.landmarks.landmarker import Box, Region
from faceloom.landmarks.runs import find_runs

_HEAD_MARGINS = np.array([-0.25, -0.4, 0.25, 0.2])
"""The offsets from a face box ``(x0, y0, x1, y1)`` to the box of the head, in face widths and heights."""
BODY_MARGINS = np.array([-1.0, -0.4, 1.0, 1.3])
"""The offsets from a face box ``(x0, y0, x1, y1)`` to the box of head and body, in face widths and heights."""
_MAX_BODY_TO_HEAD_RATIO = 1.5
"""The body's jump score is capped at this multiple of the head's. If the head stays still, a change in front of the
body is a caption.
"""
_NEIGHBOURHOOD_S = 0.2
"""A frame is compared with this much time on each side. The frames that a frame-rate conversion drops or repeats recur
within that neighbourhood, so they do not stand out.
"""
_MIN_NEIGHBOUR_FRAMES = 6
"""The minimum number of frames in the neighbourhood on each side."""
_NOISE_LEVELS = 0.6
"""The noise floor in grey levels, which is added to both terms of a ratio of surprises."""
_KEY_FRAME_FACTOR = 1.5
"""A key frame in a low-bitrate stream changes all cells a little. Surprise up to this multiple of the frame's lower
quartile is therefore ignored.
"""
_MAX_KEY_FRAME_LEVELS = 3.0
"""The largest surprise, in grey levels, that is attributed to a key frame."""
_WIPE_S = 0.4
"""A wipe is treated as a jump that is spread over this much time."""
_WIPE_SCORE_FACTOR = 1.9
"""A wipe must reach this multiple of ``edits.min_jump``."""
_BASELINE_S = 2.0
"""The usual change of the image is the median over this much time before and after a frame."""
_BURST_TAIL_FRACTION = 0.3
"""A transition can last for as long as its change stays at this fraction of ``edits.min_burst`` or more."""
_FRAMES_PER_CHUNK = 1024
"""The number of frames that are processed at a time, because an hour of them would take much memory as float32."""


def compute_jump_scores(changes: FrameChanges, faces: np.ndarray, span_s: float = 0.0) -> np.ndarray:
    """Return how abruptly the head and body change in each source frame, ``[N]``. ``edits.min_jump`` is the threshold.

    Each cell is compared with its own past and future, so a waving hand does not hide a jump of the head, and a blink
    affects only a few cells.

    Args:
        faces: The face box in each source frame, ``[N, 4]``, in source pixels. The score is 0 where it is NaN.
        span_s: Let the cells jump one after another within this much time, as they do in a wipe.
    """
    head_boxes, body_boxes = (
        faces + np.tile(faces[:, 2:] - faces[:, :2], 2) * margins for margins in (_HEAD_MARGINS, BODY_MARGINS)
    )
    scores = np.zeros(len(faces))
    num_neighbours = count_neighbour_frames(changes)

    # Dilating with this kernel takes each cell's maximum over `span_s`. The `| 1` makes its length odd.
    kernel = np.ones((round(span_s * changes.fps) | 1, 1), np.uint8)

    for chunk, excess in iter_excess_surprise(changes):
        spread_excess = np.asarray(cv2.dilate(excess.reshape(len(excess), -1), kernel)).reshape(excess.shape)
        for frame in chunk.start + np.flatnonzero(np.isfinite(faces[chunk, 0])):
            head_score, body_score = (
                spread_excess[frame - chunk.start][changes.box_to_cells(Box(*boxes[frame]))].mean()
                for boxes in (head_boxes, body_boxes)
            )
            scores[frame] = min(body_score, _MAX_BODY_TO_HEAD_RATIO * head_score)
    # Near either end, a frame has neighbours on one side only, and ordinary motion then scores up to twice as high.
    num_neighbours += len(kernel) // 2
    scores[: num_neighbours + 1] /= 2
    scores[num_neighbours + 1 :][-num_neighbours:] /= 2

    # Halve the outermost frames again, because no frame on that side can explain their motion. An encoder's first
    # frames also look abrupt.
    scores[:4] /= 2
    scores[2:][-1:] /= 2
    return scores


def iter_excess_surprise(changes: FrameChanges) -> Iterator[tuple[slice, np.ndarray]]:
    """Yield, chunk by chunk, how far the surprise of each cell exceeds its maximum in the neighbouring frames.

    Yields:
        The slice of source frames in the chunk, and their excess ``[n, R, C]``. The excess is the logarithm of the
        ratio of the two surprises, or 0 if that would be negative.
    """
    num_neighbours = count_neighbour_frames(changes)

    # Dilating with this kernel takes each cell's maximum over the neighbouring frames, without the frame itself.
    neighbour_kernel = np.ones((2 * num_neighbours + 1, 1), np.uint8)
    neighbour_kernel[num_neighbours] = 0
    for start in range(0, len(changes.times_s), _FRAMES_PER_CHUNK):
        padded_start = max(0, start - num_neighbours)
        surprise = changes.surprise[padded_start : start + _FRAMES_PER_CHUNK + num_neighbours]
        neighbour_max = np.asarray(cv2.dilate(surprise.reshape(len(surprise), -1), neighbour_kernel)).reshape(
            surprise.shape
        )
        key_frame_levels = np.minimum(
            _KEY_FRAME_FACTOR * to_grey_levels(np.quantile(surprise, 0.25, axis=(1, 2), keepdims=True)),
            _MAX_KEY_FRAME_LEVELS,
        )
        excess = np.log(
            np.maximum(
                (to_grey_levels(surprise) + _NOISE_LEVELS)
                / (np.maximum(to_grey_levels(neighbour_max), key_frame_levels) + _NOISE_LEVELS),
                1,
            )
        )
        yield slice(start, start + _FRAMES_PER_CHUNK), excess[start - padded_start :][:_FRAMES_PER_CHUNK]


def measure_global_change(changes: FrameChanges, picture: Region, pace: FrameRepeats | None = None) -> np.ndarray:
    """Return the change that two thirds of the image reach in each source frame, ``[N]``, in grey levels.

    Above 30 fps, the change is scaled up to what it would be per frame at 30 fps.

    Args:
        picture: The region of the source that holds the image, in pixels.
        pace: The repeated frames. If given, only distinct frames count towards the frame rate, and a repeat gets the
            change of the frame that it repeats.
    """
    x, y, width, height = picture
    rows, columns = changes.box_to_cells(Box(x, y, x + width, y + height))
    global_change = to_grey_levels(np.quantile(changes.change[:, rows, columns], 1 / 3, axis=(1, 2)))
    repeats = pace or FrameRepeats.assume_new(changes)
    return np.asarray(
        global_change[repeats.first] * np.maximum(1.0, changes.fps * repeats.new_share / 30).astype(global_change.dtype)
    )


def count_neighbour_frames(changes: FrameChanges) -> int:
    """Return the number of source frames on each side with which a frame is compared."""
    return max(_MIN_NEIGHBOUR_FRAMES, round(_NEIGHBOURHOOD_S * changes.fps))


def mark_frames_after_edits(edits_s: np.ndarray, times_s: np.ndarray) -> np.ndarray:
    """Mark the first analysed frame at or after each of the times ``edits_s``, as bool ``[T]``. Frame 0 is never marked."""
    follows_edit = np.zeros(len(times_s), bool)
    follows_edit[times_s.searchsorted(edits_s)] = True
    follows_edit[0] = False
    return follows_edit


def detect_wipes(changes: FrameChanges, faces: np.ndarray, config: EditConfig) -> np.ndarray:
    """Return the source frames in which the head and body are replaced bit by bit, as bool ``[N]``."""
    wipe_scores = compute_jump_scores(changes, faces, _WIPE_S)
    is_wipe = np.asarray(wipe_scores >= _WIPE_SCORE_FACTOR * config.min_jump)
    if is_wipe.any():
        jump_scores = compute_jump_scores(changes, np.where(is_wipe[:, None], faces, np.nan))

        # If a single frame accounts for half of the score or more, this is a jump cut and not a wipe.
        for start, stop in find_runs(is_wipe):
            is_wipe[start:stop] = jump_scores[start:stop].max() < 0.5 * wipe_scores[start:stop].max()
    return is_wipe


def detect_bursts(changes: FrameChanges, picture: Region, config: EditConfig, repeats: FrameRepeats) -> np.ndarray:
    """Return the source frames in which most of the image changes far more than usual, as bool ``[N]``.

    The frames that lead into and out of such a burst are included.
    """
    global_change = measure_global_change(changes, picture, repeats)
    fps = changes.fps or 30.0
    baseline_frames = round(_BASELINE_S * fps)
    is_burst = np.zeros(len(global_change), bool)

    # Within each run of raised change, look for frames that are above both the absolute and the relative threshold.
    for start, stop in find_runs(global_change >= _BURST_TAIL_FRACTION * config.min_burst):
        for frame in start + np.flatnonzero(global_change[start:stop] >= config.min_burst):
            usual_change = float(
                np.median(global_change[max(0, frame - baseline_frames) : frame + baseline_frames + 1])
            )
            if global_change[frame] >= config.min_burst_ratio * usual_change:
                # Extend the burst to the adjacent frames that change at least twice as much as usual.
                elevated_runs = find_runs(global_change[start:stop] >= 2 * usual_change)
                run_start, run_stop = next(
                    (run for run in elevated_runs if run[0] <= frame - start < run[1]),
                    (frame - start, frame - start + 1),
                )
                is_burst[start + run_start : start + run_stop] = True
    return is_burst
