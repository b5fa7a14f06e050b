"""Snap a reviewer's manual trim to the lengths and sizes that a build allows, without opening the footage.

The available time is read from the stretches in the ledger row of the trim's *segment*, which here means its manifest
entry. A stretch names its face track in the column ``lane``, which is null if no face is known there.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path

from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.selection.clip_lengths import TIMESTAMP_ERROR_S
from faceloom.errors import UserError
from faceloom.record_types import RowDict, Size
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.trims import SourceSegmentIndex
from faceloom.shards.schema import HEIGHT, WIDTH

UNTRIMMABLE_REASONS = {
    "no_face": "no face was found here",
    "damaged": "the video is damaged here",
    "shot_too_short": "the shots here are shorter than the shortest sample",
    "too_short": "the video is shorter than the shortest sample",
}
"""The rules that make it impossible to trim a time span without a face track, each with the message for the reviewer."""
_MIN_CROP_PX = 16
"""The minimum width and height of a crop, in source pixels."""


@dataclass(frozen=True)
class TrimBounds:
    """The time range, lengths and sizes that are available to a trim.

    Attributes:
        t0_s: The earliest start, counted from the source's first frame.
        t1_s: The latest end, exclusive.
        fps: The frame rate of the sample or exported clip.
        lengths: The allowed numbers of frames, in ascending order.
        sizes: The allowed output sizes.
    """

    t0_s: float
    t1_s: float
    fps: float
    lengths: tuple[int, ...]
    sizes: tuple[Size, ...]

    @classmethod
    def from_span(cls, t0_s: float, t1_s: float, config: CurationConfig, *, whole: bool = True) -> "TrimBounds":
        """Return the bounds for a trim within the time span ``[t0_s, t1_s)``.

        Args:
            whole: Whether the span is a whole segment. If it is not, an exported clip must end by the span's last
                analysed frame.

        Raises:
            UserError: If even the shortest length does not fit.
        """
        export = config.export

        # Footage that is too short for a full sample may be allowed a lower ``window.min_frames``.
        window = config.fit_to_take(t1_s - t0_s).window

        # With ``export.frames``, the trim becomes a clip for another trainer, with one of those lengths at the export's
        # frame rate. Otherwise it becomes a training sample, with any allowed window length at the rate of the
        # analysis.
        fps = export.fps if export.frames else config.video.fps
        lengths = export.lengths or range(window.min_frames, window.frames + 1)

        # This is the time that the span must still have after the clip's last frame begins. It is half a frame, or a
        # whole analysed frame (less the rounding error of timestamps) if the clip must end by the last analysed frame.
        last_frame_s = 1 / config.video.fps - TIMESTAMP_ERROR_S if export.frames and not whole else 0.5 / fps
        if not (
            fitting_lengths := tuple(length for length in lengths if (length - 1) / fps + last_frame_s <= t1_s - t0_s)
        ):
            raise UserError(
                f"this shot shows the face for {t1_s - t0_s:.1f} s, which is too short for a sample of {lengths[0]} frames"
            )
        return cls(t0_s, t1_s, fps, fitting_lengths, tuple(export.sizes) or ((WIDTH, HEIGHT),))

    def fit(self, place: FaceSpan) -> tuple[float, int]:
        """Return the start time and the number of frames of the trim for ``place``.

        The length is the longest that fits into the place, or else the shortest. The start is moved to keep the trim
        within the bounds.
        """
        t0_s, t1_s = place.span_s

        # A place may be up to half a frame too short.
        fitting_lengths = (length for length in self.lengths if (length - 0.5) / self.fps <= t1_s - t0_s)
        frames = max(fitting_lengths, default=self.lengths[0])
        return max(self.t0_s, min(t0_s, self.t1_s - frames / self.fps)), frames


def find_trim_bounds(root: Path, place: FaceSpan, config: CurationConfig, block: int | None = None) -> TrimBounds:
    """Return the bounds for a trim: the extent of the face track at the midpoint of ``place``, within its segment.

    Args:
        root: The dataset's folder.
        block: The number of the block that holds the segment. Passing it saves searching the others.

    Raises:
        UserError: If nothing can be trimmed there. The message gives the reason.
    """
    # Find the segment's ledger row, and the index of the stretch that shows this face at the midpoint.
    row, index = SourceSegmentIndex(root, [place], None if block is None else [block]).find(place)
    stretches = row["stretches"]
    middle_stretch = row["stretches"][index]
    if middle_stretch["lane"] is None:
        if middle_stretch["rule"] in UNTRIMMABLE_REASONS:
            raise UserError(UNTRIMMABLE_REASONS[middle_stretch["rule"]])
        return TrimBounds.from_span(middle_stretch["t0_s"], middle_stretch["t1_s"], config)

    def is_same_face_track(stretch: RowDict) -> bool:
        return (stretch["lane"], stretch["face"]) == (middle_stretch["lane"], middle_stretch["face"])

    # Walk backwards and forwards from that stretch to the two ends of its face track.
    first, last = ([*takewhile(is_same_face_track, side)][-1] for side in (stretches[index::-1], stretches[index:]))
    is_whole_segment = all(
        first["t0_s"] <= stretch["t0_s"] and stretch["t1_s"] <= last["t1_s"] for stretch in stretches
    )
    return TrimBounds.from_span(first["t0_s"], last["t1_s"], config, whole=is_whole_segment)


def snap_trim(trim: ReviewDecision, bounds: TrimBounds) -> ReviewDecision:
    """Return a copy of ``trim`` whose time span is snapped to the bounds, and whose place no longer names a sample.

    Its crop is fitted later, by :func:`fit_crop`.
    """
    t0_s, frames = bounds.fit(trim.places[0])
    times = {"t0_s": round(t0_s, 3), "t1_s": round(t0_s + frames / bounds.fps, 3), "sample": None}
    return trim.model_copy(update={"places": (trim.places[0].model_copy(update=times),)})


def fit_crop(box: Sequence[float], frame_size: Size, sizes: Sequence[Size]) -> CropWindow:
    """Return the largest crop that fits into a reviewer's box, in the output size with the closest aspect ratio.

    Args:
        box: ``(x0, y0, x1, y1)`` as fractions of the frame.
        frame_size: The size of the source frame.
        sizes: The allowed output sizes.
    """
    x0, y0, x1, y1 = (fraction * side for fraction, side in zip(box, frame_size * 2, strict=True))
    size = min(sizes, key=lambda option: abs(math.log(option[0] / option[1] * (y1 - y0) / (x1 - x0))))
    # Allow half a pixel more, so that a crop that was already rounded to pixels stays unchanged.
    scale = min((x1 - x0 + 0.5) / size[0], (y1 - y0 + 0.5) / size[1])
    w, h = (
        min(frame_side, max(_MIN_CROP_PX, round(min(side * scale, box_side))))
        for side, box_side, frame_side in zip(size, (x1 - x0, y1 - y0), frame_size, strict=True)
    )

    # Centre the crop in the box, and keep it inside the frame.
    x, y = (
        max(0, min(round((a + b - n) / 2), frame_side - n))
        for a, b, n, frame_side in ((x0, x1, w, frame_size[0]), (y0, y1, h, frame_size[1]))
    )

    # ``review`` records who chose the crop. All its columns ``(x, x + w)`` may be shown, so it has no black bars.
    return CropWindow(x, y, w, h, "review", (x, x + w), size)
