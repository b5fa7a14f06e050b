"""Fits a reviewer's cut to the lengths and sizes of a build, from the ledger alone."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path

from faceloom.curation._select.clip_lengths import _TIMESTAMP_ERROR_S
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import CropWindow
from faceloom.errors import UserError
from faceloom.shards._decisions.cuts import Row, SourcePieceIndex
from faceloom.shards._decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.schema import HEIGHT, WIDTH

Size = tuple[int, int]
UNCUTTABLE_REASONS = {
    "no_face": "no face was found here",
    "damaged": "the video is damaged here",
    "shot_too_short": "the shots here are shorter than the shortest clip",
    "too_short": "the video is shorter than the shortest clip",
}
"""Why time without a lane cannot be cut, by its rule."""
_LEAST_PX = 16


@dataclass(frozen=True)
class CutBounds:
    """A cut can lie within ``[t0_s, t1_s)``, with one of the ascending ``lengths`` at ``fps``, in one of the ``sizes``."""

    t0_s: float
    t1_s: float
    fps: float
    lengths: tuple[int, ...]
    sizes: tuple[Size, ...]

    @classmethod
    def from_span(cls, t0_s: float, t1_s: float, config: CurationConfig, *, whole: bool = True) -> "CutBounds":
        """Raises :class:`UserError` if no clip fits. Unless it is the ``whole`` piece, it ends with an analysed frame."""
        export = config.export
        window = config._fit_to_take(t1_s - t0_s).window
        fps = export.fps if export.frames else config.video.fps
        lengths = export.frames or range(window.min_frames, window.frames + 1)
        last_s = 1 / config.video.fps - _TIMESTAMP_ERROR_S if export.frames and not whole else 0.5 / fps
        if not (fitting := tuple(each for each in lengths if (each - 1) / fps + last_s <= t1_s - t0_s)):
            raise UserError(
                f"this shot shows the face for {t1_s - t0_s:.1f} s, which is too short for a clip of {lengths[0]} frames"
            )
        return cls(t0_s, t1_s, fps, fitting, tuple(export.sizes) or ((WIDTH, HEIGHT),))

    def fit(self, place: FaceSpan) -> tuple[float, int]:
        """The start and the frames of the clip for ``place``: the longest within it, or else the shortest."""
        t0_s, t1_s = place.span_s
        within = (each for each in self.lengths if (each - 0.5) / self.fps <= t1_s - t0_s)
        frames = max(within, default=self.lengths[0])
        return max(self.t0_s, min(t0_s, self.t1_s - frames / self.fps)), frames


def find_cut_bounds(root: Path, place: FaceSpan, config: CurationConfig, part: int | None = None) -> CutBounds:
    """The room around the middle of ``place``: its lane, within its piece. Knowing the ``part`` saves time.

    Raises :class:`UserError` with the reason why nothing can be cut there.
    """
    row, at = SourcePieceIndex(root, [place], None if part is None else [part]).find(place)
    stretches = row["stretches"]
    own = row["stretches"][at]
    if own["lane"] is None:
        if own["rule"] in UNCUTTABLE_REASONS:
            raise UserError(UNCUTTABLE_REASONS[own["rule"]])
        return CutBounds.from_span(own["t0_s"], own["t1_s"], config)

    def is_of_lane(stretch: Row) -> bool:
        return (stretch["lane"], stretch["face"]) == (own["lane"], own["face"])

    first, last = ([*takewhile(is_of_lane, side)][-1] for side in (stretches[at::-1], stretches[at:]))
    whole = all(first["t0_s"] <= each["t0_s"] and each["t1_s"] <= last["t1_s"] for each in stretches)
    return CutBounds.from_span(first["t0_s"], last["t1_s"], config, whole=whole)


def snap_cut(cut: ReviewDecision, room: CutBounds) -> ReviewDecision:
    """``cut`` with the time that it gets in ``room``. Its crop is fitted when it is made, by :func:`fit_crop`."""
    t0_s, frames = room.fit(cut.places[0])
    times = {"t0_s": round(t0_s, 3), "t1_s": round(t0_s + frames / room.fps, 3), "sample": None}
    return cut.model_copy(update={"places": (cut.places[0].model_copy(update=times),)})


def fit_crop(shares: Sequence[float], frame: Size, sizes: Sequence[Size]) -> CropWindow:
    """The largest crop within x0, y0, x1 and y1, as ``shares`` of the ``frame``, in the size with the nearest shape."""
    x0, y0, x1, y1 = (share * side for share, side in zip(shares, frame * 2, strict=True))
    size = min(sizes, key=lambda each: abs(math.log(each[0] / each[1] * (y1 - y0) / (x1 - x0))))
    # Half a pixel more, so that a crop which was rounded to pixels stays as it is.
    scale = min((x1 - x0 + 0.5) / size[0], (y1 - y0 + 0.5) / size[1])
    w, h = (
        min(most, max(_LEAST_PX, round(min(side * scale, given))))
        for side, given, most in zip(size, (x1 - x0, y1 - y0), frame, strict=True)
    )
    x, y = (
        max(0, min(round((a + b - n) / 2), most - n))
        for a, b, n, most in ((x0, x1, w, frame[0]), (y0, y1, h, frame[1]))
    )
    return CropWindow(x, y, w, h, "review", (x, x + w), size)
