"""What is stored of a face says the same of a copy, whatever was done to the picture, and something else of other footage."""

from collections.abc import Callable

import cv2
import numpy as np
import pytest

from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.likeness import face_hash, signature
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks, read_geometry
from faceloom.landmarks.record import LandmarkRecord
from faceloom.shards.side_tables.signatures import LOST, MIRRORED, TURNED, Signature
from tests import fetched


@pytest.fixture(scope="module")
def canonical(task_file) -> CanonicalFace:
    return read_geometry(task_file)


def seen(frames: np.ndarray, finder: FaceFinder, canonical: CanonicalFace) -> Signature:
    """The signature of ``frames``, shown at 12 fps."""
    height, width = frames.shape[1:3]
    faces = [finder.census(frame)[0] for frame in frames]
    points = np.stack([face.points for face in faces])
    pose = metric_landmarks(points, width, height, canonical).pose
    blendshapes = np.stack([face.blendshapes for face in faces])
    record = LandmarkRecord(points, blendshapes, pose, np.ones(len(frames), bool), width, height)
    hashes = {i // 2: face_hash(frames[i], faces[i]) for i in range(0, len(frames), 2)}
    return signature(hashes, record, 5 + np.arange(len(frames)) / 12, {})


def apart(a: int, b: int) -> int:
    return (int(a) ^ int(b)).bit_count()


def _cropped_and_enlarged(frame: np.ndarray) -> np.ndarray:
    return np.asarray(cv2.resize(frame[8:136, 14:166], None, fx=1.5, fy=1.5, interpolation=cv2.INTER_CUBIC))


def _framed(frame: np.ndarray) -> np.ndarray:
    return np.pad(frame // 2 + 40, ((30, 30), (0, 0), (0, 0)))


@pytest.mark.parametrize("change", [_cropped_and_enlarged, _framed])
def test_a_changed_picture_has_nearly_the_same_signature(
    man: np.ndarray, finder: FaceFinder, canonical: CanonicalFace, change: Callable[[np.ndarray], np.ndarray]
) -> None:
    frames = man[:24:2]
    one, other = seen(frames, finder, canonical), seen(np.stack([*map(change, frames)]), finder, canonical)
    assert len(one.faces) == 6
    assert max(map(apart, one.faces, other.faces, strict=False)) <= 10
    assert one.motion.shape == other.motion.shape == (6, 9)
    assert np.abs(one.motion[:, :3].astype(int) - other.motion[:, :3]).max() <= 12  # 6 degrees


def test_in_a_mirror_known_bits_and_signs_change(man: np.ndarray, finder: FaceFinder, canonical: CanonicalFace) -> None:
    frames = man[:12:2]
    one, mirrored = seen(frames, finder, canonical), seen(frames[:, :, ::-1], finder, canonical)
    assert apart(one.faces[0], mirrored.faces[0] ^ MIRRORED) <= 5
    assert apart(one.faces[0], mirrored.faces[0]) >= 20
    turned = mirrored.motion.astype(int)
    turned[:, TURNED] *= -1
    assert np.abs(one.motion[:, :3].astype(int) - turned[:, :3]).max() <= 12


def test_another_face_differs(man: np.ndarray, finder: FaceFinder, canonical: CanonicalFace) -> None:
    woman = fetched.frames("demo/woman.mp4")[:1]
    one, other = (seen(frames, finder, canonical) for frames in (man[:1], woman))
    assert apart(one.faces[0], other.faces[0]) >= 14


def test_the_motion_is_marked_where_the_face_is_lost_and_embeddings_are_averaged() -> None:
    found = np.repeat([True, False, True], 2)
    pose = np.tile(np.eye(4, dtype=np.float32), (6, 1, 1))
    record = LandmarkRecord(np.zeros((6, 478, 3), np.float32), np.full((6, 52), 0.25, np.float32), pose, found, 64, 48)
    embeddings = {0: np.array([1.0, 0.0]), 3: np.full(2, np.nan), 5: np.array([0.0, 1.0])}
    made = signature({0: 7}, record, np.arange(6) / 12, embeddings)
    assert made.faces.tolist() == [7, 0, 0]
    assert made.motion.tolist() == [[0, 0, 0, *[25] * 6], [LOST] * 9, [0, 0, 0, *[25] * 6]]
    assert made.person is not None
    np.testing.assert_allclose(made.person, [0.5**0.5] * 2, atol=1e-3)
