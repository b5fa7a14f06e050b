from collections.abc import Callable
from dataclasses import replace

import cv2
import numpy as np
import pytest

from faceloom.curation.character.config import ContinuityConfig
from faceloom.curation.character.continuity import at_breaks, leaps, shrink_thumbnail
from faceloom.curation.quality.quality import picture_change
from faceloom.landmarks.record import LandmarkRecord

CONFIG = ContinuityConfig()
RIGID = np.arange(33)
AT = 20


def turn(yaw_deg: float) -> np.ndarray:
    pose = np.eye(4, dtype=np.float32)
    a = np.radians(yaw_deg)
    pose[0, 0], pose[0, 2], pose[2, 0], pose[2, 2] = np.cos(a), np.sin(a), -np.sin(a), np.cos(a)
    return pose


def calm(frames: int = 40) -> tuple[LandmarkRecord, np.ndarray]:
    """A head that turns a degree a frame, with an expression that moves by 0.6 to 0.8 a frame, and its metric points."""
    rng = np.random.default_rng(3)
    blendshapes = np.full((frames, 52), 0.3, np.float32)
    blendshapes[1::2, 1:8] += rng.uniform(0.08, 0.12, (frames // 2, 7)).astype(np.float32)
    record = LandmarkRecord(
        np.full((frames, 478, 3), 0.5, np.float32),
        blendshapes,
        np.stack([turn(i) for i in range(frames)]),
        np.ones(frames, bool),
        640,
        480,
    )
    metric = rng.normal(0, 5, (1, 478, 3)) + rng.normal(0, 0.05, (frames, 478, 3))
    return record, metric.astype(np.float32)


def test_a_calm_face_does_not_leap() -> None:
    assert not leaps(*calm(), RIGID, CONFIG).any()


@pytest.mark.parametrize(("step_deg", "leapt"), [(24.0, []), (26.0, [AT])])
def test_a_pose_leaps_from_25_degrees_on(step_deg: float, leapt: list[int]) -> None:
    record, metric = calm()
    pose = np.stack([turn(i if i < AT else AT - 1 + step_deg) for i in range(40)])
    assert np.flatnonzero(leaps(replace(record, pose=pose), metric, RIGID, CONFIG)).tolist() == leapt


@pytest.mark.parametrize(("sum_of_changes", "leapt"), [(7.4, []), (8.6, [AT])])
def test_an_expression_leaps_when_it_changes_more_than_any_that_was_seen(
    sum_of_changes: float, leapt: list[int]
) -> None:
    record, metric = calm()
    blendshapes = np.full((40, 52), 0.3, np.float32)
    blendshapes[1::2, 1] += 0.1
    blendshapes[AT:, 2:22] += sum_of_changes / 20
    changed = replace(record, blendshapes=blendshapes)
    assert np.flatnonzero(leaps(changed, metric, RIGID, CONFIG)).tolist() == leapt


def test_a_large_step_is_no_leap_in_a_clip_full_of_them() -> None:
    record, metric = calm()
    blendshapes = np.full((40, 52), 0.1, np.float32)
    blendshapes[1::2, 1:22] += 0.42  # 8.8 in every frame
    assert not leaps(replace(record, blendshapes=blendshapes), metric, RIGID, CONFIG).any()


@pytest.mark.parametrize(("distance_cm", "leapt"), [(0.38, []), (0.5, [AT])])
def test_a_head_leaps_when_its_rigid_points_do(distance_cm: float, leapt: list[int]) -> None:
    record, _ = calm()
    metric = np.zeros((40, 478, 3), np.float32)
    metric[AT:, :33, 0] = distance_cm
    metric[10:, 33:, 1] = 9.0  # of the others, which expressions move, nothing is asked
    assert np.flatnonzero(leaps(record, metric, RIGID, CONFIG)).tolist() == leapt


def test_nothing_is_said_of_frames_without_a_face_and_of_the_first() -> None:
    record, metric = calm()
    found = np.ones(40, bool)
    found[AT] = False
    points, blendshapes, pose = (a.copy() for a in (record.points, record.blendshapes, record.pose))
    for values in (points, blendshapes, pose, metric):
        values[AT] = np.nan
    metric[AT + 1 :, :33] += 3  # on the other side of the gap, where the track itself decides
    lost = LandmarkRecord(points, blendshapes, pose, found, 640, 480)
    assert not leaps(lost, metric, RIGID, CONFIG).any()
    nobody = LandmarkRecord(
        *(np.full_like(a, np.nan) for a in (points, blendshapes, pose)), np.zeros(40, bool), 640, 480
    )
    assert not leaps(nobody, np.full_like(metric, np.nan), RIGID, CONFIG).any()
    assert leaps(record.frames(slice(0, 1)), metric[:1], RIGID, CONFIG).tolist() == [False]


def broken(pictures: np.ndarray, cuts: tuple[int, ...] = ()) -> list[int]:
    """Where the grey ``pictures[T, h, w]`` break, if the face leaps in every frame."""
    change = np.array([np.inf, *map(picture_change, pictures, pictures[1:], strict=False)])
    views = np.stack([shrink_thumbnail(picture) for picture in pictures])
    leapt = np.arange(len(pictures)) >= 1
    return np.flatnonzero(at_breaks(leapt, change, views, cuts, CONFIG)).tolist()


def shifted(picture: np.ndarray, by_px: float) -> np.ndarray:
    place = np.array([[1, 0, by_px - 20], [0, 1, 0]])
    return np.asarray(cv2.warpAffine(picture, place, (128, 72)), np.float32)


def swaying(frames: int = 60, seed: int = 0, by_px: float = 3) -> np.ndarray:
    """A picture that sways from side to side, as one of a lively head does; float32 ``[T, 72, 128]``."""
    texture = cv2.GaussianBlur(np.random.default_rng(seed).uniform(0, 255, (72, 168)), (0, 0), 10)
    texture = np.clip((texture - 127) * 15 + 127, 0, 255).astype(np.float32)
    return np.stack([shifted(texture, by_px * np.sin(i)) for i in range(frames)])


def test_a_lively_head_is_not_cut_wherever_its_face_leaps() -> None:
    assert broken(swaying()) == []


def wiped(one: np.ndarray, other: np.ndarray) -> np.ndarray:
    """From the left to the right in 8 frames, the middle at frame 30."""
    result = one.copy()
    for i in range(26, 60):
        result[i, :, : 16 * (i - 25)] = other[i, :, : 16 * (i - 25)]
    return result


def flashed(one: np.ndarray, other: np.ndarray) -> np.ndarray:
    result = np.concatenate([one[:30], other[30:]])
    result[28:31] = 255
    return result


def cut(one: np.ndarray, other: np.ndarray) -> np.ndarray:
    return np.concatenate([one[:30], other[30:]])


@pytest.mark.parametrize("to", [cut, wiped, flashed])
def test_a_face_that_leaps_is_cut_where_the_picture_changes(to: Callable[..., np.ndarray]) -> None:
    found = broken(to(swaying(), swaying(seed=1)))
    assert 30 in found
    assert 20 <= min(found) <= max(found) <= 40


def test_a_known_cut_does_not_speak_for_a_leap_beside_it() -> None:
    pictures = cut(swaying(), swaying(seed=1))
    assert {28, 32} <= set(broken(pictures))
    assert not {28, 32} & set(broken(pictures, (30,)))
