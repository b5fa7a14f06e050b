"""The measure ``company``, which finds people in the background of a crop, including those who turn their backs.

It applies a linear classifier to the DINOv2 features of each image patch.
"""

from collections.abc import Callable

import numpy as np
from pydantic import Field

from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.view import Shot, SourceWindow, Window
from faceloom.curation.quality.config import DINO_FILE
from faceloom.weights.models import file_sha256


class Company(PackagedMeasure):
    """A measure of people behind the main person. It misses most of those who face the camera, as the main person does."""

    max_share: float | None = Field(0.02, ge=0, le=1)
    """Maximum fraction of the crop in which people may be detected in the background. They usually cover more than the
    detected area."""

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
    displayed_meanings = {"share": "fraction of the crop that shows people in the background"}
    displayed_reasons = {"people_behind": "people in the background cover {} of the crop"}
    window_inputs = ("others", "crop")
    is_costly = True
    is_benchmarked = True
    has_optional_limits = False

    @classmethod
    def make_window_key(cls, window: SourceWindow, hash_shot: Callable[[Shot], str]) -> list[object]:
        """Return a cache key for which the other people need not be tracked, unless they already are.

        The result depends only on the crop, and on whether the shot has other people. They do not count if the face has
        a panel to itself.
        """
        if not window.shot.is_alone and isinstance(window.others, list | tuple):
            return super().make_window_key(window, hash_shot)
        has_others = not window.shot.is_alone and bool(window.others)
        return [hash_shot(window.shot), window.start, window.length, has_others, window.crop]

    def weight_hashes(self) -> list[str]:
        """Return the hashes of the DINOv2 model and of the linear classifier."""
        return [*super().weight_hashes(), file_sha256(self.weight_versions.locate("company"))]

    def load(self, device: str) -> Callable[[np.ndarray], float]:
        """Return a function that maps a frame to the fraction of its patches that show people in the background.

        ``python -m bench.company`` fits the classifier's weights.
        """
        from faceloom.curation.overlays.patches import load_patch_encoder

        encode_patches = load_patch_encoder()
        classifier = np.load(self.weight_versions.locate("company"), allow_pickle=False)
        return lambda frame: measure_company_fraction(encode_patches(frame), classifier)

    def __call__(self, window: Window) -> dict[str, float | None]:
        """Return the fraction of the crop that shows people in the background, as the statistic ``share``.

        The middle frame is checked first. If anybody is found there, the result is the median of three frames, because
        a blurred hand may look like another person. During curation, the result is None unless another face is in the
        frame or, in a split screen, in the same panel.
        """
        # ``others`` are the other tracked people in the frame. ``is_alone`` means that the face has a panel of a split
        # screen to itself.
        if isinstance(window, SourceWindow) and (window.shot.is_alone or not window.others):
            # A draped flag looks like a person's back, so a second face is required as further evidence.
            return {"share": None}

        # ``frames_at`` returns cropped frames. The two extra ones lie at one sixth and five sixths of the window.
        (middle_fraction,) = map(self.loaded, window.frames_at(np.array([window.length // 2])))
        extra_frames = window.frames_at(np.array([1, 5]) * window.length // 6) if middle_fraction else ()
        return {"share": float(np.median([middle_fraction, *map(self.loaded, extra_frames)]))}


def measure_company_fraction(patches: np.ndarray, classifier: np.ndarray) -> float:
    """Return the fraction of the image patches that are classified as another person.

    Args:
        patches: The DINOv2 features, ``[R, C, 384]``.
        classifier: The weights of a linear classifier, followed by its bias.
    """
    return float(np.mean(patches @ classifier[:-1] + classifier[-1] > 0))
