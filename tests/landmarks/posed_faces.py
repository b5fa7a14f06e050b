"""Landmark records of a made-up face in known poses."""

import numpy as np
from scipy.spatial.transform import Rotation

from faceloom.landmarks.record import LandmarkRecord
from tests.landmarks.synthetic import photograph

WIDTH, HEIGHT = 1280, 720


def pose_of(yaw_pitch_roll: tuple[float, float, float], t: tuple[float, float, float]) -> np.ndarray:
    pose = np.eye(4)
    pose[:3, :3] = Rotation.from_euler("YXZ", yaw_pitch_roll, degrees=True).as_matrix()
    pose[:3, 3] = t
    return pose


def record_of(heads: np.ndarray, poses: list[np.ndarray], blendshapes: np.ndarray | None = None) -> LandmarkRecord:
    points = np.stack([photograph(h, p, WIDTH, HEIGHT) for h, p in zip(heads, poses, strict=True)])
    if blendshapes is None:
        blendshapes = np.random.default_rng(1).uniform(0, 1, (len(heads), 52))
    return LandmarkRecord(
        points.astype(np.float32),
        blendshapes.astype(np.float32),
        np.stack(poses).astype(np.float32),
        np.ones(len(heads), bool),
        WIDTH,
        HEIGHT,
    )
