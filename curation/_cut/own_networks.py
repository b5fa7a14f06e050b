"""A user's functions in the places of RAFT and SigLIP."""

from collections.abc import Callable, Iterator
from itertools import pairwise

import numpy as np
import torch

from faceloom.curation.flow._flow import FlowConfig, FlowEstimator
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS

FlowNetwork = Callable[[np.ndarray, np.ndarray], np.ndarray]
FaceNetwork = Callable[[np.ndarray], np.ndarray]


class CustomFlowEstimator(FlowEstimator):
    """Gives ``network`` the frames that RAFT would get. All other steps of the flow stay."""

    def __init__(self, config: FlowConfig, network: FlowNetwork) -> None:
        self.config = config.model_copy(update={"model": _name_network(network), "iterations": None})
        self.device = torch.device("cpu")
        self.dtype = "fp32"
        self._quick = False
        self._network = network

    def _run_raft(self, frames: np.ndarray) -> Iterator[np.ndarray]:
        for pair in pairwise(frames):
            yield _run_network(self._network, pair, (*frames.shape[1:3], 2), np.float32)


class CustomFaceEncoder:
    """``network`` as a face encoder."""

    shape = (FACE_TOKENS, FACE_DIM)

    def __init__(self, network: FaceNetwork) -> None:
        self.name = self.fingerprint = _name_network(network)
        self._network = network

    def __call__(self, face: np.ndarray) -> np.ndarray:
        """``face`` uint8 [512, 512, 3] RGB → float16 [729, 1152]."""
        return _run_network(self._network, (face,), self.shape, np.float16)


def _name_network(network: object) -> str:
    """The prefix keeps a function called ``siglip`` from passing for the paper's."""
    return f"own:{getattr(network, 'name', None) or getattr(network, '__name__', type(network).__name__)}"


def _run_network(
    network: Callable[..., np.ndarray], pictures: tuple[np.ndarray, ...], shape: tuple[int, ...], dtype: type
) -> np.ndarray:
    # Copies, because a network may change its input, or use its output's memory again.
    result: np.ndarray = np.asarray(network(*(picture.copy() for picture in pictures))).astype(dtype, order="C")
    if result.shape != shape:
        raise ValueError(f"{_name_network(network)} returned the shape {list(result.shape)}, not {list(shape)}")
    if not np.isfinite(result).all():
        raise ValueError(f"{_name_network(network)} returned values that are not finite in {result.dtype}")
    return result
