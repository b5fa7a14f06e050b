"""Adapt a user's functions so that they can replace RAFT (optical flow) and SigLIP (face tokens) when samples are made."""

from collections.abc import Callable, Iterator
from itertools import pairwise

import numpy as np
import torch

from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.flow.estimator import FlowEstimator
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS

FlowNetwork = Callable[[np.ndarray, np.ndarray], np.ndarray]
"""A function from two consecutive frames to their optical flow, ``[H, W, 2]``."""
FaceNetwork = Callable[[np.ndarray], np.ndarray]
"""A function from an aligned face, uint8 RGB ``[512, 512, 3]``, to its tokens, ``[729, 1152]``."""


class CustomFlowEstimator(FlowEstimator):
    """A flow estimator that passes the frames that RAFT would get to a user's function. All other steps stay the same."""

    def __init__(self, config: FlowConfig, network: FlowNetwork) -> None:
        # The base class's constructor would load RAFT, so set the attributes that its other methods read instead. The
        # model's name in `config` is recorded with each sample.
        self.config = config.model_copy(update={"model": _name_network(network), "iterations": None})
        self.device = torch.device("cpu")
        self.dtype = "fp32"
        self._network = network

    def run_raft(self, frames: np.ndarray) -> Iterator[torch.Tensor]:
        """Yield the user's flow for each pair of consecutive frames, as float32 ``[H, W, 2]``."""
        for pair in pairwise(frames):
            yield torch.from_numpy(_run_network(self._network, pair, (*frames.shape[1:3], 2), np.float32))


class CustomFaceEncoder:
    """A face encoder that calls a user's function."""

    shape = (FACE_TOKENS, FACE_DIM)

    def __init__(self, network: FaceNetwork) -> None:
        self.name = self.fingerprint = _name_network(network)
        self._network = network

    def __call__(self, face: np.ndarray) -> np.ndarray:
        """Encode an aligned face, uint8 RGB ``[512, 512, 3]``, into float16 tokens ``[729, 1152]``."""
        return _run_network(self._network, (face,), self.shape, np.float16)


def _name_network(network: object) -> str:
    """Return the name under which a user's function is recorded.

    The prefix ``own:`` keeps a function that is called ``siglip`` from being mistaken for the paper's model.
    """
    return f"own:{getattr(network, 'name', None) or getattr(network, '__name__', type(network).__name__)}"


def _run_network(
    network: Callable[..., np.ndarray], images: tuple[np.ndarray, ...], shape: tuple[int, ...], dtype: type
) -> np.ndarray:
    """Call a user's function on copies of the images, and return its result as ``dtype``.

    Raises:
        ValueError: If the result does not have this ``shape``, or is not finite after the conversion.
    """
    # Copy both input and output, because the function may modify its input or reuse its output's memory.
    result: np.ndarray = np.asarray(network(*(image.copy() for image in images))).astype(dtype, order="C")
    if result.shape != shape:
        raise ValueError(
            f"{_name_network(network)} returned an array of shape {list(result.shape)}, but {list(shape)} is expected"
        )
    if not np.isfinite(result).all():
        raise ValueError(f"{_name_network(network)} returned values that are not finite in {result.dtype}")
    return result
