"""A SMIRK backend with a made-up head model, and records for it."""

from dataclasses import replace

import numpy as np
import pytest

from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.smirk.backend import SmirkBackend
from faceloom.landmarks.smirk.flame import FlameModel, read_flame
from faceloom.landmarks.smirk.motion import CAMERA, EYELIDS, SmirkMotion
from tests.landmarks import flame_files

WIDTH, HEIGHT = 640, 360


@pytest.fixture(scope="module")
def flame(tmp_path_factory) -> FlameModel:
    return read_flame(*flame_files.write_all(tmp_path_factory.mktemp("flame"), np.random.default_rng(5)))


@pytest.fixture(scope="module")
def backend(flame: FlameModel) -> SmirkBackend:
    return SmirkBackend(flame)


def record(frames: int, seed: int, width: int = WIDTH, height: int = HEIGHT, still: bool = False) -> LandmarkRecord:
    """A face that moves at random; ``still`` holds its camera and crop."""
    rng = np.random.default_rng(seed)
    parameters = rng.normal(0, 0.3, (frames, 61))
    parameters[:, CAMERA] = rng.normal([7, 0.01, -0.02], 0.02, (frames, 3))
    parameters[:, EYELIDS] = rng.uniform(0, 1, (frames, 2))
    crop = np.zeros((frames, 2, 3))
    crop[:, 0, 0] = crop[:, 1, 1] = rng.uniform(0.5, 1.5, frames)
    crop[:, :, 2] = rng.uniform(-50, 200, (frames, 2))
    if still:
        parameters[:, CAMERA], crop[:] = parameters[0, CAMERA], crop[0]
    return LandmarkRecord(
        points=rng.uniform(0.2, 0.8, (frames, 478, 3)).astype(np.float32),
        blendshapes=np.zeros((frames, 52), dtype=np.float32),
        pose=np.tile(np.eye(4, dtype=np.float32), (frames, 1, 1)),
        found=np.ones(frames, dtype=bool),
        width=width,
        height=height,
        smirk=SmirkMotion(
            parameters.astype(np.float32), rng.normal(0, 1, 300).astype(np.float32), crop.astype(np.float32)
        ),
    )


def with_motion(face: LandmarkRecord, **changes: np.ndarray) -> LandmarkRecord:
    return replace(face, smirk=replace(face.smirk, **changes))
