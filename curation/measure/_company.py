"""The measure ``company``: people in the background of a crop, also those who turn their backs."""

from collections.abc import Callable

import numpy as np
from pydantic import Field

from faceloom.curation._overlays.patches import load_patch_encoder
from faceloom.curation._quality.covers import DINO_FILE
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.weights.models import file_sha256


class Company(Measure):
    """Finds people behind the person. It misses most who face the camera, as the person does."""

    max_share: float | None = Field(0.02, ge=0, le=1)
    """Largest share of the crop in which they may be found. They usually fill more than is found."""

    name = "company"
    revision = 2
    statistics = {"share": ("share", "share of the crop in which people in the background are found")}
    limits = (
        Limit(
            "people_behind",
            "share",
            at_most="max_share",
            says="people in the background are found in {} of the crop",
            label="people in the background",
        ),
    )
    models = (DINO_FILE,)

    def weight_hashes(self) -> list[str]:
        """The hashes of the network, and of the fitted weights."""
        return [*super().weight_hashes(), file_sha256(self._own_versions.locate("company"))]

    def load(self, device: str) -> Callable[[np.ndarray], float]:
        """A function from a frame to its share. ``python -m bench.company`` fits the weights."""
        describe = load_patch_encoder()
        fitted = np.load(self._own_versions.locate("company"), allow_pickle=False)
        return lambda frame: measure_company_fraction(describe(frame), fitted)

    def __call__(self, window: Window) -> dict[str, float | None]:
        """The share in the middle frame; if it has any, the median of three. A blurred hand may look like somebody else."""
        if isinstance(window, SourceWindow) and (window.shot._is_alone or not window.others):
            return {"share": None}  # a draped flag looks like a back, so the panel must also show another face
        (share,) = map(self.loaded, window._frames(np.array([window.length // 2])))
        more = window._frames(np.array([1, 5]) * window.length // 6) if share else ()
        return {"share": float(np.median([share, *map(self.loaded, more)]))}


def measure_company_fraction(patches: np.ndarray, fitted: np.ndarray) -> float:
    """The share of ``patches[R, C, 384]`` that show somebody else."""
    return float(np.mean(patches @ fitted[:-1] + fitted[-1] > 0))
