"""The measure ``cover``, which finds for how long a hand, a microphone or anything else hides the mouth or the eyes.

The windows of one shot may overlap, so results are cached per frame.
"""

from collections.abc import Iterator, Mapping
from itertools import pairwise
from typing import TYPE_CHECKING

import numpy as np
from pydantic import Field

from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.curation.quality.config import DINO_FILE
from faceloom.weights.models import file_sha256, model_path

if TYPE_CHECKING:
    from faceloom.curation.quality.covers import CoverFinder


_SAMPLING_INTERVAL_S = 0.75
"""The search starts with about one frame from each interval of this length."""


class Cover(PackagedMeasure):
    """A measure of occlusions of the mouth or the eyes, whether they pass by or stay for the whole take."""

    max_time_s: float | None = Field(0.1, ge=0)
    """Maximum time for which the face may be covered in a window, in seconds. The default tolerates one analysed
    frame."""
    mouth_share: float = Field(0.25, gt=0, le=1)
    """A frame counts as covered if more than this fraction of the mouth appears to be hidden. Tightly pressed lips
    score up to 0.22."""
    eyes_share: float = Field(0.35, gt=0, le=1)
    """A frame counts as covered if more than this fraction of the eyes appears to be hidden. Set it to 1 to allow
    sunglasses."""

    name = "cover"
    statistics = {"time_s": ("s", "time in which something hides mouth or eyes")}
    limits = (
        Limit(
            "on_face",
            "time_s",
            at_most="max_time_s",
            says="something hides mouth or eyes for {}",
            label="mouth or eyes covered",
        ),
    )
    models = (DINO_FILE,)
    displayed_meanings = {"time_s": "time for which the mouth or eyes are covered"}
    displayed_reasons = {"on_face": "the mouth or eyes are covered for {}"}
    window_inputs = ()
    is_costly = True
    is_benchmarked = True
    has_optional_limits = False

    def weight_hashes(self) -> list[str]:
        """Return the hashes of the DINOv2 model and of the weights that were fitted on its features."""
        return [*super().weight_hashes(), file_sha256(self.weight_versions.locate("covers"))]

    def load(self, device: str) -> "CoverFinder":
        """Load the occlusion detector."""
        from faceloom.curation.quality.covers import CoverFinder

        return CoverFinder(model_path(DINO_FILE, "measures.cover"), self.weight_versions.locate("covers"))

    def __call__(self, window: Window) -> dict[str, float]:
        """Return for how many seconds the mouth or the eyes are hidden, as the statistic ``time_s``.

        Only a few frames are checked. Between two that disagree, bisection finds where the occlusion begins or ends.
        """
        is_covered_at: dict[int, bool] = {}
        positions = sorted({0, *_choose_initial_frames(window), window.length - 1})
        while positions:
            is_covered_at.update(
                zip(positions, map(self.is_covered, self._estimate_hidden_fractions(window, positions)), strict=True)
            )
            positions = [
                (a + b) // 2
                for a, b in pairwise(sorted(is_covered_at))
                if is_covered_at[a] != is_covered_at[b] and b - a > 1
            ]

        # Each checked frame stands for the frames up to the next checked one.
        return {
            "time_s": sum(b - a for a, b in pairwise([*sorted(is_covered_at), window.length]) if is_covered_at[a])
            / window.fps
        }

    def is_covered(self, hidden: Mapping[str, float]) -> bool:
        """Return whether a frame counts as covered, given the hidden fractions of its ``mouth`` and its ``eyes``."""
        return hidden["mouth"] > self.mouth_share or hidden["eyes"] > self.eyes_share

    def _estimate_hidden_fractions(self, window: Window, positions: list[int]) -> list[dict[str, float]]:
        """Return the hidden fraction of each part of the face, for each of the window's frames at ``positions``.

        During curation, the results are cached for the other windows of the shot.
        """
        if not isinstance(window, SourceWindow):
            return [
                *map(
                    self.loaded.estimate,
                    window.frames_at(np.array(positions)),
                    window.landmarks_at(np.array(positions)),
                    strict=False,
                )
            ]
        record = window.record
        cache = window.shot.memo.setdefault(self.name, {})
        # The key includes a landmark, because where the face was lost, two windows may have filled in different
        # landmarks.
        keys = {position: (window.start + position, record.points[position, 0].tobytes()) for position in positions}
        if uncached_positions := [position for position in positions if keys[position] not in cache]:
            for position, frame in zip(
                uncached_positions, window.source_frames(np.array(uncached_positions)), strict=True
            ):
                cache[keys[position]] = self.loaded.estimate(
                    frame, record.points[position, :, :2] * [record.width, record.height]
                )
        return [cache[keys[position]] for position in positions]


def _choose_initial_frames(window: Window) -> Iterator[int]:
    """Yield the indices of the window's frames with which the search for occlusions starts.

    The shot is divided into fixed intervals. From each, this takes a frame in which the face was lost, or else the
    frame with the most unusual skin colours, provided that it lies in the window. Without skin colours, the frames are
    evenly spaced.

    The skin colours, ``[T, P, 3]``, were read at P points on nose, cheeks and chin in each frame of the shot. They are
    NaN where the face was lost.
    """
    interval_frames = max(1, round(_SAMPLING_INTERVAL_S * window.fps))
    if not isinstance(window, SourceWindow) or (skin := window.shot.skin) is None:
        yield from range(0, window.length, interval_frames)
        return

    # The intervals count from the start of the shot, so that overlapping windows choose the same frames and share their
    # cached results. A frame is compared with the median over its interval and the two beside it.
    for interval_start in range(
        window.start // interval_frames * interval_frames, window.start + window.length, interval_frames
    ):
        median_colours = np.median(
            np.nan_to_num(
                skin[max(0, interval_start - interval_frames) : interval_start + 2 * interval_frames].astype(np.float32)
            ),
            axis=0,
        )
        deviations = np.square(skin[interval_start : interval_start + interval_frames] - median_colours).mean(
            axis=(1, 2)
        )
        position = interval_start + int(deviations.argmax()) - window.start  # NaN counts as the largest
        if 0 <= position < window.length:
            yield position
