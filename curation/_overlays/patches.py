"""DINOv2's patches of a crop, and the probe that finds overlays and the surround of an inset in them."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import astuple
from functools import lru_cache
from pathlib import Path
from threading import Lock

import cv2
import numpy as np

from faceloom.curation._frames.spans import runs_of
from faceloom.curation._frames.timed_boxes import TimedBox
from faceloom.curation._overlays.overlays import ShotOverlays
from faceloom.curation._quality.covers import DINO_FILE
from faceloom.landmarks.landmarker import Box, Region
from faceloom.weights._own import WeightsConfig
from faceloom.weights.models import model_path

PATCH_GRID_SIZE = 12
_SIZE = (168, 168)
_BLOCKS = 9
_SURE, _DOUBTFUL = 4.0, (1.5, 2.0)  # scores; the pair is for an overlay and for a surround
_CORE = (0.5, 0.25)  # of that score
_SCENE = -1.0  # logit
_RIM = 0.2  # of a patch, which is as much as a graphic may cover unnoticed


def load_patch_encoder() -> Callable[[np.ndarray], np.ndarray]:
    """A function from a frame (uint8 RGB ``[H, W, 3]``) to its patches, float32 ``[12, 12, 384]``.

    The probe and ``company`` share the network and its last answers, so leave those unchanged.
    """
    describe = _load_network(model_path(DINO_FILE, "measures.company"))
    return lambda frame: describe(cv2.resize(frame, _SIZE, interpolation=cv2.INTER_AREA).tobytes())


@lru_cache(maxsize=1)
def _load_network(file: Path) -> Callable[[bytes], np.ndarray]:
    from faceloom.curation._networks.dino import Dino  # imports LiteRT

    network = Dino(file, _SIZE, _BLOCKS)
    lock = Lock()

    @lru_cache(maxsize=4)
    def describe(pixels: bytes) -> np.ndarray:
        with lock:
            return network.extract_patch_features(np.frombuffer(pixels, np.uint8).reshape(*_SIZE, 3)).copy()

    return describe


class PatchProbe:
    """Two logistic heads on the patches. ``python -m bench.patches`` fits them."""

    def __init__(self, weights: WeightsConfig) -> None:
        self._describe = load_patch_encoder()
        self._fitted = np.load(weights.locate("patches"), allow_pickle=False)

    def find(
        self,
        show: Callable[[np.ndarray], Iterable[np.ndarray]],
        times_s: np.ndarray,
        crop: Region,
        *,
        is_edited: bool,
        is_strict: bool = False,
    ) -> ShotOverlays:
        """What the frames at ``times_s[T]`` have in ``crop``, in source px. ``show`` gives those at some positions, cropped.

        It looks at the middle frame, or at two if the window ``is_edited``, and at all three if a find is sure.
        With ``is_strict``, a doubtful surround is sure: the rest of one is less plain than the whole.
        """
        found = ShotOverlays([], [])
        thirds_s = np.linspace(times_s[0], times_s[-1], 4).tolist()
        for thirds in ([0, 2], [1]) if is_edited else ([1], [0, 2]):
            for third, frame in zip(thirds, show((2 * np.array(thirds) + 1) * len(times_s) // 6), strict=True):
                for is_sure, corners in _locate(compute_patch_logits(self._describe(frame), self._fitted), is_strict):
                    box = Box(*(np.divide(corners, PATCH_GRID_SIZE) * (crop[2:] * 2) + crop[:2] * 2).tolist())
                    (found.sure if is_sure else found.doubtful).append(TimedBox(box, *thirds_s[third : third + 2]))
            if not found.sure:
                break
        return found

    def refutes(self, picture: np.ndarray, box: Box) -> bool:
        """Whether ``box`` of ``picture`` (uint8 RGB ``[H, W, 3]``) plainly shows a part of the scene, such as a hand."""
        side = min(picture.shape[:2])
        x, y = np.clip(np.subtract(box.centre, side / 2), 0, np.subtract(picture.shape[1::-1], side)).astype(int)
        logits = compute_patch_logits(self._describe(picture[y : y + side, x : x + side]), self._fitted)
        x0, y0, x1, y1 = np.clip(
            np.subtract(astuple(box), (x, y, x, y)) * PATCH_GRID_SIZE // side, 0, PATCH_GRID_SIZE - 1
        ).astype(int)
        return bool(logits[y0 : y1 + 1, x0 : x1 + 1].max() < _SCENE)


def _locate(logits: np.ndarray, is_strict: bool) -> Iterator[tuple[bool, tuple[float, ...]]]:
    """Whether each find in ``logits[R, C, 2]`` is sure, and its x0, y0, x1 and y1 in patches."""
    for head, score in enumerate(score_patches(logits)):
        sure = _DOUBTFUL[head] if head and is_strict else _SURE
        # What is sure may reject, so it is only the core. Its rim just moves the crop.
        for is_sure, limit, least, rim in (True, sure, _CORE[head] * score, 0), (False, _DOUBTFUL[head], 0, _RIM):
            for y, row in enumerate(logits[..., head] > least if score > limit else ()):
                yield from ((is_sure, (x0 - rim, y - rim, x1 + rim, y + 1 + rim)) for x0, x1 in runs_of(row))


def compute_patch_logits(patches: np.ndarray, fitted: np.ndarray) -> np.ndarray:
    """The logits ``[..., 2]`` of overlay and surround for ``patches[..., 384]``, by ``fitted[385, 2]``."""
    return np.asarray(patches @ fitted[:-1] + fitted[-1])


def score_patches(logits: np.ndarray) -> np.ndarray:
    """How plainly ``logits[R, C, 2]`` show an overlay and a surround, ``[2]``. A surround is never small."""
    ranked = np.sort(logits.reshape(-1, 2), axis=0)
    return np.array([ranked[-2:, 0].mean(), ranked[-8:, 1].mean()])
