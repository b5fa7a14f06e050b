"""Check a crop for overlays with a linear *probe* on DINOv2's patch features.

The probe has two logistic heads. One detects overlays. The other detects a *surround*: the bars, blur or other image
around a picture-in-picture.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import astuple
from functools import lru_cache
from pathlib import Path
from threading import Lock

import cv2
import numpy as np

from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.quality.config import DINO_FILE
from faceloom.landmarks.landmarker import Box, Region
from faceloom.landmarks.runs import find_runs
from faceloom.weights.models import model_path
from faceloom.weights.own import WeightsConfig

PATCH_GRID_SIZE = 12
"""The number of patches along each side of an image."""
_INPUT_SIZE = (168, 168)
"""The size in px to which images are resized for DINOv2."""
_NUM_BLOCKS = 9
"""The number of DINOv2's transformer blocks that are run."""
_SURE_SCORE = 4.0
"""The score of :func:`score_patches` above which a detection is sure."""
_DOUBTFUL_SCORES = (1.5, 2.0)
"""The scores above which an overlay and a surround are doubtful detections."""
_CORE_FRACTIONS = (0.5, 0.25)
"""A sure detection covers the patches whose logit exceeds this fraction of its score, for an overlay and for a surround."""
_MAX_SCENE_LOGIT = -1.0
"""A region in which all logits are below this is clearly a part of the scene."""
_MARGIN_PATCHES = 0.2
"""The margin around a doubtful detection, in patches. A graphic may cover this much of a patch unnoticed."""


def load_patch_encoder() -> Callable[[np.ndarray], np.ndarray]:
    """Return a function that maps a frame (uint8 RGB ``[H, W, 3]``) to its patch features, float32 ``[12, 12, 384]``.

    The probe shares the model and its most recent results with the measure ``company``, which finds people in the
    background. Do not modify the returned arrays.
    """
    encode = _load_network(model_path(DINO_FILE, "measures.company"))
    return lambda frame: encode(cv2.resize(frame, _INPUT_SIZE, interpolation=cv2.INTER_AREA).tobytes())


@lru_cache(maxsize=1)
def _load_network(file: Path) -> Callable[[bytes], np.ndarray]:
    """Load DINOv2 as a thread-safe function from the bytes of a resized RGB image to its patch features.

    The function caches its most recent results.
    """
    from faceloom.curation.networks.dino import Dino  # imports LiteRT

    model = Dino(file, _INPUT_SIZE, _NUM_BLOCKS)
    lock = Lock()

    @lru_cache(maxsize=4)
    def encode(pixels: bytes) -> np.ndarray:
        with lock:
            return model.extract_patch_features(np.frombuffer(pixels, np.uint8).reshape(*_INPUT_SIZE, 3)).copy()

    return encode


class PatchProbe:
    """Two logistic heads on DINOv2's patch features, for overlays and for surrounds.

    ``bench/fitting/patches.py`` fits their weights.
    """

    def __init__(self, weights: WeightsConfig) -> None:
        self._describe = load_patch_encoder()
        self._head_weights = np.load(weights.locate("patches"), allow_pickle=False)

    def find(
        self,
        show: Callable[[np.ndarray], Iterable[np.ndarray]],
        times_s: np.ndarray,
        crop: Region,
        *,
        is_edited: bool,
        is_strict: bool = False,
    ) -> ShotOverlays:
        """Return the overlays and surrounds inside a crop of some consecutive frames, with their boxes in source px.

        The frames are divided into thirds, and each third is represented by its middle frame. At first, only the middle
        third is examined. If a detection is sure, the remaining thirds are examined too.

        Args:
            show: Returns the cropped frames at the given indices.
            times_s: The times of the frames, ``[T]``.
            crop: The crop in source px.
            is_edited: Whether overlays are already known in these frames. If so, start with the first and the last
                third instead.
            is_strict: Treat a doubtful surround as sure. What remains of a surround after the crop has moved is less
                obvious than the whole.
        """
        overlays = ShotOverlays([], [])
        third_bounds_s = np.linspace(times_s[0], times_s[-1], 4).tolist()
        for thirds in ([0, 2], [1]) if is_edited else ([1], [0, 2]):
            # The middle of third k lies at ``(2k + 1) / 6`` of the frames.
            for third, frame in zip(thirds, show((2 * np.array(thirds) + 1) * len(times_s) // 6), strict=True):
                for is_sure, corners in _locate_detections(
                    compute_patch_logits(self._describe(frame), self._head_weights), is_strict
                ):
                    # The crop is ``(x, y, w, h)``. Multiplying a tuple by 2 repeats it, which gives a scale and an
                    # offset for all four coordinates.
                    box = Box(*(np.divide(corners, PATCH_GRID_SIZE) * (crop[2:] * 2) + crop[:2] * 2).tolist())
                    (overlays.sure if is_sure else overlays.doubtful).append(
                        TimedBox(box, *third_bounds_s[third : third + 2])
                    )
            if not overlays.sure:
                break
        return overlays

    def refutes(self, image: np.ndarray, box: Box) -> bool:
        """Return whether ``box`` clearly shows a part of the scene, such as a hand, rather than an overlay.

        ``image`` is uint8 RGB ``[H, W, 3]``. The probe sees the largest square of it around the box.
        """
        side = min(image.shape[:2])
        x, y = np.clip(np.subtract(box.centre, side / 2), 0, np.subtract(image.shape[1::-1], side)).astype(int)
        logits = compute_patch_logits(self._describe(image[y : y + side, x : x + side]), self._head_weights)
        x0, y0, x1, y1 = np.clip(
            np.subtract(astuple(box), (x, y, x, y)) * PATCH_GRID_SIZE // side, 0, PATCH_GRID_SIZE - 1
        ).astype(int)
        return bool(logits[y0 : y1 + 1, x0 : x1 + 1].max() < _MAX_SCENE_LOGIT)


def _locate_detections(logits: np.ndarray, is_strict: bool) -> Iterator[tuple[bool, tuple[float, ...]]]:
    """Yield ``(is_sure, (x0, y0, x1, y1))``, in patches, for each horizontal run of detections in ``logits[R, C, 2]``.

    With ``is_strict``, a surround is sure from the score at which it is otherwise doubtful.
    """
    # Head 0 detects overlays, and head 1 surrounds.
    for head, score in enumerate(score_patches(logits)):
        sure_score = _DOUBTFUL_SCORES[head] if head and is_strict else _SURE_SCORE
        # A sure detection may reject a sample, so it covers only the core. The doubtful area around it only moves the
        # crop.
        for is_sure, min_score, min_logit, margin in (
            (True, sure_score, _CORE_FRACTIONS[head] * score, 0),
            (False, _DOUBTFUL_SCORES[head], 0, _MARGIN_PATCHES),
        ):
            for y, row in enumerate(logits[..., head] > min_logit if score > min_score else ()):
                yield from (
                    (is_sure, (x0 - margin, y - margin, x1 + margin, y + 1 + margin)) for x0, x1 in find_runs(row)
                )


def compute_patch_logits(patches: np.ndarray, head_weights: np.ndarray) -> np.ndarray:
    """Return the logits ``[..., 2]`` of an overlay and of a surround for the features ``patches[..., 384]``.

    ``head_weights`` is ``[385, 2]``, and its last row holds the biases.
    """
    return np.asarray(patches @ head_weights[:-1] + head_weights[-1])


def score_patches(logits: np.ndarray) -> np.ndarray:
    """Return how clearly ``logits[R, C, 2]`` show an overlay and a surround, ``[2]``.

    The scores are the means of the two highest overlay logits and of the eight highest surround logits, because a
    surround is never small.
    """
    sorted_logits = np.sort(logits.reshape(-1, 2), axis=0)
    return np.array([sorted_logits[-2:, 0].mean(), sorted_logits[-8:, 1].mean()])
