"""Divides RAFT's flow over several frames among the pairs of frames in between.

Even shares are right where motion is steady. Where it turns or stops, as in a nod or a blink, OpenCV's DIS says how each pair
differs from the mean. DIS is noisy on a still face, so it counts only where it explains the frames better. A variational
refinement (Brox et al. 2004) then adds the motion that is too fine for RAFT on small frames.
"""

from collections.abc import Iterator, Sequence

import cv2
import numpy as np

_SMOOTHNESS = 10.0
_REFINEMENTS = 6
_COARSE_SMOOTHNESS, _COARSE_REFINEMENTS = 5.0, 2  # bench.flow_quality shows what they cost
_MOVES, _NEAR_PX = 1.0, 2.0  # grey levels that RAFT's flow must explain in one of the pairs, around a pixel
_BETTER, _AROUND_PX, _EDGE_PX = 0.5, 4.0, 3.0  # in grey levels, on average around a pixel; and how soft the change is


def iter_pair_flows(
    flow: np.ndarray, greys: Sequence[np.ndarray], steadied: Sequence[np.ndarray] = (), *, coarse: bool = False
) -> Iterator[np.ndarray]:
    """The flow of each pair of ``greys`` (uint8 ``[H, W]``), given the ``flow`` from the first of them to the last.

    ``steadied`` replace the later frame of each pair. Flows are float32 ``[H, W, 2]``, in px. Both sides must have at least
    64 px. ``coarse`` takes fewer steps.
    """
    dis = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_FAST)
    dis.setFinestScale(1)
    refiner = cv2.VariationalRefinement.create()
    refiner.setAlpha(_COARSE_SMOOTHNESS if coarse else _SMOOTHNESS)
    refiner.setFixedPointIterations(_COARSE_REFINEMENTS if coarse else _REFINEMENTS)
    if coarse:
        dis.setVariationalRefinementIterations(0)
    pairs = list(zip(greys[:-1], steadied or greys[1:], strict=True))
    rough = np.stack([dis.calc(before, after, None) for before, after in pairs])
    even = flow / len(rough)
    errors = [_error(before, after, even) for before, after in pairs]
    if coarse:  # the small RAFT sees motion in still backgrounds, and the few refinements would leave it there
        changes = [cv2.absdiff(before, after) for before, after in pairs]
        gain = cv2.GaussianBlur(np.subtract(changes, errors).max(axis=0), (0, 0), _NEAR_PX)
        even = _keep_where(gain > _MOVES, even)
    for (before, after), error, turn in zip(pairs, errors, rough - rough.mean(axis=0), strict=True):
        gain = cv2.GaussianBlur(error - _error(before, after, even + turn), (0, 0), _AROUND_PX)
        yield refiner.calc(before, after, np.ascontiguousarray(even + _keep_where(gain > _BETTER, turn)))


def _keep_where(mask: np.ndarray, flow: np.ndarray) -> np.ndarray:
    trust = cv2.GaussianBlur(mask.astype(np.float32), (0, 0), _EDGE_PX)
    return np.asarray(cv2.merge([trust, trust]) * flow)


def _error(before: np.ndarray, after: np.ndarray, flow: np.ndarray) -> np.ndarray:
    """By how many grey levels each pixel of ``before`` differs from where ``flow`` says that it went: float32 ``[H, W]``."""
    rows, columns = np.indices((len(before), before.shape[1]), np.float32)
    places = columns + flow[..., 0], rows + flow[..., 1]
    moved = cv2.remap(after.astype(np.float32), *places, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    return np.asarray(np.abs(moved - before))
