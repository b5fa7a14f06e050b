"""Divide RAFT's flow across several frames among the pairs of consecutive frames in between.

Equal parts are right where the motion is steady. Where it turns or stops, as in a nod or a blink, OpenCV's DIS optical
flow estimates how each pair differs from the mean. DIS is noisy on a still face, so it is used only where it explains
the frames better. A variational refinement (Brox et al. 2004) then adds the motion that is too fine for RAFT on small
frames.
"""

from collections.abc import Iterator, Sequence

import cv2
import numpy as np

_SMOOTHNESS = 10.0
"""The weight of the smoothness term in the variational refinement."""
_REFINEMENTS = 6
"""The number of fixed-point iterations of the variational refinement."""
_COARSE_SMOOTHNESS = 5.0
"""The weight of the smoothness term in coarse mode."""
_COARSE_REFINEMENTS = 2
"""The number of iterations in coarse mode. ``bench.flow_quality`` shows what the coarse settings cost."""
_MIN_RAFT_GAIN = 1.0
"""In coarse mode, RAFT's flow is kept only where it explains more than this many grey levels in one of the pairs."""
_RAFT_GAIN_SIGMA_PX = 2.0
"""The sigma of the Gaussian over which the gain of RAFT's flow is averaged."""
_MIN_DIS_GAIN = 0.5
"""DIS's correction is kept only where it reduces the error by more than this many grey levels."""
_DIS_GAIN_SIGMA_PX = 4.0
"""The sigma of the Gaussian over which the gain of DIS's correction is averaged."""
_MASK_SIGMA_PX = 3.0
"""The sigma of the Gaussian that softens the edge between kept and discarded flow."""


def iter_pair_flows(
    flow: np.ndarray, greys: Sequence[np.ndarray], stabilised: Sequence[np.ndarray] = (), *, coarse: bool = False
) -> Iterator[np.ndarray]:
    """Yield the flow of each pair of consecutive frames, as float32 ``[H, W, 2]`` in px.

    Args:
        flow: The flow from the first frame to the last, float32 ``[H, W, 2]`` in px.
        greys: The frames, each uint8 ``[H, W]``. Both sides must have at least 64 px.
        stabilised: If given, these replace the later frame of each pair, for example with the camera's motion removed.
        coarse: Take fewer steps, which is faster.
    """
    dis = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_FAST)
    dis.setFinestScale(1)
    refiner = cv2.VariationalRefinement.create()
    refiner.setAlpha(_COARSE_SMOOTHNESS if coarse else _SMOOTHNESS)
    refiner.setFixedPointIterations(_COARSE_REFINEMENTS if coarse else _REFINEMENTS)
    if coarse:
        dis.setVariationalRefinementIterations(0)
    pairs = list(zip(greys[:-1], stabilised or greys[1:], strict=True))
    dis_flows = np.stack([dis.calc(before, after, None) for before, after in pairs])
    mean_flow = flow / len(dis_flows)
    errors = [_measure_warp_error(before, after, mean_flow) for before, after in pairs]

    # The gain is by how much RAFT's flow matches a pair better than no motion does, in the pair where it helps most.
    if coarse:  # the small RAFT sees motion in static backgrounds, and the few refinements would not remove it
        changes = [cv2.absdiff(before, after) for before, after in pairs]
        gain = cv2.GaussianBlur(np.subtract(changes, errors).max(axis=0), (0, 0), _RAFT_GAIN_SIGMA_PX)
        mean_flow = _keep_where(gain > _MIN_RAFT_GAIN, mean_flow)

    # DIS supplies only each pair's deviation from the mean of all pairs. The mean itself stays RAFT's.
    for (before, after), error, correction in zip(pairs, errors, dis_flows - dis_flows.mean(axis=0), strict=True):
        gain = cv2.GaussianBlur(
            error - _measure_warp_error(before, after, mean_flow + correction), (0, 0), _DIS_GAIN_SIGMA_PX
        )
        yield refiner.calc(
            before, after, np.ascontiguousarray(mean_flow + _keep_where(gain > _MIN_DIS_GAIN, correction))
        )


def _keep_where(mask: np.ndarray, flow: np.ndarray) -> np.ndarray:
    """Return ``flow`` where ``mask`` is True and 0 elsewhere, with a soft transition."""
    weight = cv2.GaussianBlur(mask.astype(np.float32), (0, 0), _MASK_SIGMA_PX)
    return np.asarray(cv2.merge([weight, weight]) * flow)


def _measure_warp_error(before: np.ndarray, after: np.ndarray, flow: np.ndarray) -> np.ndarray:
    """Return by how many grey levels each pixel of ``before`` differs from its target under ``flow``, as float32
    ``[H, W]``.
    """
    rows, columns = np.indices((len(before), before.shape[1]), np.float32)
    map_x = columns + flow[..., 0]
    map_y = rows + flow[..., 1]
    warped = cv2.remap(after.astype(np.float32), map_x, map_y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    return np.asarray(np.abs(warped - before))
