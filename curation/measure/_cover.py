"""The measure ``cover``: for how long a hand, a microphone or anything else hides mouth or eyes."""

from collections.abc import Iterator, Mapping
from itertools import pairwise

import numpy as np
from pydantic import Field

from faceloom.curation._quality.covers import DINO_FILE, CoverFinder
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.weights.models import file_sha256, model_path

_LOOK_EVERY_S = 0.75


class Cover(Measure):
    """Finds what hides mouth or eyes, whether it passes by or stays for the whole take."""

    max_time_s: float | None = Field(0.1, ge=0)
    """Longest time of a window in which the face may be covered. The default forgives one analysed frame."""
    mouth_share: float = Field(0.25, gt=0, le=1)
    """A frame counts as covered if more than this share of the mouth seems hidden. Pressed lips reach 0.22."""
    eyes_share: float = Field(0.35, gt=0, le=1)
    """The same for the eyes. 1 allows sunglasses."""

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

    def weight_hashes(self) -> list[str]:
        """The hashes of the network, and of the fit on top of it."""
        return [*super().weight_hashes(), file_sha256(self._own_versions.locate("covers"))]

    def load(self, device: str) -> CoverFinder:
        """The network."""
        return CoverFinder(model_path(DINO_FILE, "measures.cover"), self._own_versions.locate("covers"))

    def __call__(self, window: Window) -> dict[str, float]:
        """Looks at a few frames. Between two that disagree, it searches by halves where the cover begins or ends."""
        covered: dict[int, bool] = {}
        looks = sorted({0, *_choose_looks(window), window.length - 1})
        while looks:
            covered.update(zip(looks, map(self.is_covered, self._look(window, looks)), strict=True))
            looks = [(a + b) // 2 for a, b in pairwise(sorted(covered)) if covered[a] != covered[b] and b - a > 1]
        return {"time_s": sum(b - a for a, b in pairwise([*sorted(covered), window.length]) if covered[a]) / window.fps}

    def is_covered(self, hidden: Mapping[str, float]) -> bool:
        """Whether a frame with these ``hidden`` shares counts as covered."""
        return hidden["mouth"] > self.mouth_share or hidden["eyes"] > self.eyes_share

    def _look(self, window: Window, looks: list[int]) -> list[dict[str, float]]:
        """The hidden shares in these frames. The windows of a shot share them."""
        if not isinstance(window, SourceWindow):
            return [*map(self.loaded.estimate, window._frames(np.array(looks)), window._landmarks(np.array(looks)))]
        record = window.record
        known = window.shot.memo.setdefault(self.name, {})
        # Where the face was lost, two windows may have filled in different landmarks.
        keys = {at: (window.start + at, record.points[at, 0].tobytes()) for at in looks}
        if new := [at for at in looks if keys[at] not in known]:
            for at, frame in zip(new, window.source_frames(np.array(new)), strict=True):
                known[keys[at]] = self.loaded.estimate(frame, record.points[at, :, :2] * [record.width, record.height])
        return [known[keys[at]] for at in looks]


def _choose_looks(window: Window) -> Iterator[int]:
    """One frame in each step of a grid on the shot: where the face was lost, or else where its colours are least usual."""
    step = max(1, round(_LOOK_EVERY_S * window.fps))
    if not isinstance(window, SourceWindow) or (skin := window.shot._skin) is None:
        yield from range(0, window.length, step)
        return
    for first in range(window.start // step * step, window.start + window.length, step):
        usual = np.median(np.nan_to_num(skin[max(0, first - step) : first + 2 * step].astype(np.float32)), axis=0)
        change = np.square(skin[first : first + step] - usual).mean(axis=(1, 2))
        at = first + int(change.argmax()) - window.start  # NaN counts as the largest
        if 0 <= at < window.length:
            yield at
