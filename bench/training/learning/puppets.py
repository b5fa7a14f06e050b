"""Datasets of drawn puppets. Each number gives another face, other colours and another motion."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from scipy.ndimage import gaussian_filter1d
from scipy.spatial import KDTree
from scipy.spatial.transform import Rotation

from faceloom.curation.face_tokens.encoder import PatchTokens, align_face
from faceloom.curation.flow.foreground import CELL, extract_foreground, group_49_to_13
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks, read_geometry
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.landmarks.record import quantise
from faceloom.landmarks.topology import EYES, LIPS, MOUTH_CORNERS
from faceloom.shards.schema import FPS, FRAMES, HEIGHT, WIDTH
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests.training.datasets import add_latents, describe_sample, write_base

_UPPER, _LOWER = (np.array(lip) for lip in zip(*LIPS, strict=True))
_OUTER = [*MOUTH_CORNERS, *_UPPER[:, 0], *_LOWER[:, 0]]
_INNER = [*_UPPER[:, -1], *_LOWER[:, -1]]
_WIDEST_CM = 2.0
_DARK = (25, 10, 15)
_HAND_PX = 60


def write_puppets(root: Path, numbers: Sequence[int], lips_move: bool = True, hand: bool = False) -> Path:
    """Write a dataset with latents, unless ``root`` exists.

    Without ``lips_move``, the landmarks miss what the mouth does. With ``hand``, a disc waves beside each face, and the
    samples have flow.
    """
    if not root.exists():
        canonical = read_geometry(landmarker_file("bench.learning"))
        make = partial(_make_sample, canonical=canonical, lips_move=lips_move, hand=hand)
        write_base(root, [[True] * len(numbers)], make, numbers)
        add_latents(root)
    return root


def _make_sample(number: int, canonical: CanonicalFace, lips_move: bool, hand: bool) -> dict[str, Any]:
    points_px = _move_face(canonical.vertices, number, _WIDEST_CM)
    random = np.random.default_rng([number, 1])
    skin = random.uniform(0.55, 1.0) * np.array([240, 195, 165]) + random.uniform(-15, 15, 3)
    hair, wall = random.uniform([[25], [80]], [[120], [220]]) + random.uniform(-20, 20, (2, 3))
    frames = np.stack([_draw_puppet(points[:, :2], skin, hair, wall) for points in points_px])
    points = (points_px if lips_move else _move_face(canonical.vertices, number, 0)) / [WIDTH, HEIGHT, WIDTH]
    sample, face = describe_sample(number), align_face(frames[0], points_px[0, :, :2])
    sample["meta.json"] |= {"n_valid": FRAMES, "source_wh": [WIDTH, HEIGHT], "crop_xywh": [0, 0, WIDTH, HEIGHT]}
    if hand:
        hand_px = _wave_hand(points_px, random)
        for frame, centre in zip(frames, hand_px, strict=True):
            cv2.circle(frame, np.rint(centre).astype(int).tolist(), _HAND_PX, skin.tolist(), cv2.FILLED)
        sample["flow.npy"], sample["meta.json"]["flow"]["p995"] = _derive_flow(points_px[..., :2], hand_px)
    pictures = {"face.jpg": face, "reference.jpg": frames[sample["meta.json"]["reference_frame"]]}
    return sample | {
        "video.mp4": encode_sample(frames, FPS, None, SampleVideoConfig(preset="ultrafast")),
        "landmarks.u16.npy": quantise(points),
        "pose.npy": metric_landmarks(points, WIDTH, HEIGHT, canonical).pose,
        "face_tokens.npy": PatchTokens()(face),
        **{name: cv2.imencode(".jpg", picture[..., ::-1])[1].tobytes() for name, picture in pictures.items()},
    }


def _move_face(vertices: np.ndarray, number: int, widest_cm: float) -> np.ndarray:
    """Landmarks [49, 478, 3] in px, of the canonical ``vertices`` [468, 3]. Mouth and head move independently."""
    random = np.random.default_rng([number, 0])

    def wander(frames: float, count: int) -> np.ndarray:
        noise = gaussian_filter1d(random.standard_normal((FRAMES, count)), frames, axis=0)
        return np.asarray((noise - noise.mean(axis=0)) / noise.std(axis=0))

    irises = np.repeat([vertices[list(eye.contour)].mean(axis=0) for eye in EYES], 5, axis=0)
    face = np.concatenate([vertices, irises]) * random.uniform(0.9, 1.1, 3)
    face[_LOWER, 1] += (face[_UPPER[:, -1], 1] - face[_LOWER[:, -1], 1])[:, None]  # the canonical lips are parted
    jaw = np.zeros(len(face))
    jaw[_LOWER] = 1 - (face[_LOWER, 0] / face[MOUTH_CORNERS[0], 0]) ** 4
    faces = np.tile(face, (FRAMES, 1, 1))
    faces[..., 1] -= widest_cm * (0.4 + 0.35 * wander(1.2, 1)).clip(0, 1) * jaw
    turns = Rotation.from_euler("xyz", wander(5, 3) * [5, 10, 5], degrees=True).as_matrix()
    points = faces @ turns * random.uniform(15, 18) * [1, -1, -1]
    centre = np.array([WIDTH, HEIGHT]) / 2 + random.uniform(-1, 1, 2) * [60, 25] + wander(5, 2) * [20, 10]
    points[..., :2] += centre[:, None]
    return np.asarray(points)


def _wave_hand(points_px: np.ndarray, random: np.random.Generator) -> np.ndarray:
    """Move a hand up and down, at the edge that is farther from the face. Returns its centre [49, 2] in px."""
    x = _HAND_PX if points_px[..., 0].mean() > WIDTH / 2 else WIDTH - _HAND_PX
    turns = random.uniform() + np.arange(FRAMES) / random.uniform(16, 32)
    return np.stack([np.full(FRAMES, x), HEIGHT / 2 + random.uniform(50, 110) * np.sin(2 * np.pi * turns)], axis=1)


def _derive_flow(points_px: np.ndarray, hand_px: np.ndarray) -> tuple[np.ndarray, float]:
    """Derive ``flow.npy`` and its ``p995`` from the known motion of landmarks [49, 478, 2] and hand [49, 2].

    A cell of the head moves like the nearest landmark. RAFT would find no texture to follow.
    """
    cells = (np.mgrid[: WIDTH // CELL, : HEIGHT // CELL].T + 0.5) * CELL
    fields = []
    for at in range(FRAMES - 1):
        _, nearest = KDTree(points_px[at]).query(cells, distance_upper_bound=3 * CELL)
        speeds = np.append(np.linalg.norm(points_px[at + 1] - points_px[at], axis=1), 0)[nearest]
        speeds[np.linalg.norm(cells - hand_px[at], axis=2) < _HAND_PX] = np.linalg.norm(hand_px[at + 1] - hand_px[at])
        fields.append(extract_foreground(torch.from_numpy(speeds).float())[0].numpy())
    return group_49_to_13(np.stack(fields)).astype(np.float16), float(np.quantile(fields, 0.995))


def _draw_puppet(points_px: np.ndarray, skin: np.ndarray, hair: np.ndarray, wall: np.ndarray) -> np.ndarray:
    frame = cv2.rectangle(np.empty((HEIGHT, WIDTH, 3), np.uint8), (0, 0), (WIDTH, HEIGHT), wall.tolist(), cv2.FILLED)
    centre = points_px.mean(axis=0)
    for outline, colour in (
        (centre + 1.15 * (points_px - centre) - [0, 25], hair),
        (points_px, skin),
        *((points_px[list(eye.contour)], _DARK) for eye in EYES),
        (points_px[_OUTER], skin * [0.95, 0.75, 0.8]),
        (points_px[_INNER], _DARK),
    ):
        cv2.fillConvexPoly(frame, cv2.convexHull(np.rint(outline).astype(np.int32)), [float(each) for each in colour])
    return np.asarray(frame)
