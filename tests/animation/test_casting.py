"""Driving videos with bystanders, cuts and pans."""

from dataclasses import replace

import cv2
import numpy as np
import pytest
from scipy.spatial.transform import Rotation

from faceloom.animation.animate import Pair, prepare
from faceloom.animation.animate_config import AnimateConfig
from faceloom.curation.analysis.driving_face import describe_start_pose
from faceloom.curation.landmark_videos import retarget
from tests import videos
from tests.animation.conftest import Inverting


@pytest.fixture
def prepared(man, reader, tmp_path):
    def make(frames):
        files = videos.write_image(tmp_path / "me.png", man[0]), videos.write(tmp_path / "a.mp4", frames, rate=12)
        return prepare(Pair(*files, tmp_path / "out.mp4"), Inverting(), reader, AnimateConfig())

    return make


def stage(*people):
    """Each is a picture, its left edge and its scale."""
    frame = np.full((192, 480, 3), 128, np.uint8)
    for picture, left, scale in people:
        shown = cv2.resize(picture, None, fx=scale, fy=scale)
        frame[: len(shown), left : left + shown.shape[1]] = shown
    return frame


@pytest.mark.parametrize("covered", [range(2), range(7, 8), range(5, 11)], ids=str)
def test_a_bystander_never_drives_while_the_larger_face_is_covered(man, prepared, covered):
    frames = [stage((man[t] * (t not in covered), 0, 1.3), (man[t], 300, 0.9)) for t in range(20)]
    made = prepared(frames)
    record = made.driving.record
    assert record.found.tolist() == [t not in covered for t in range(20)]
    assert np.nanmax(record.points[..., 0]) < 0.5
    assert "shows 2 people; the portrait moves like the one on the left" in made.notes[0]
    assert not any("has a cut" in note for note in made.notes)


def test_a_cut_is_followed_and_told_with_its_time(man, prepared):
    made = prepared([stage((man[t], 0, 1.3) if t < 9 else (man[t, :, ::-1], 300, 1)) for t in range(18)])
    assert made.driving.record.found.all()
    assert "has a cut or jump at 0.8 s" in made.notes[0]
    told = []
    retarget(made.pair.portrait, made.pair.driving, made.pair.out, report=told.append)
    assert f"note: {made.notes[0]}" in told


def test_a_pan_does_not_turn_the_drawing(man, prepared):
    made = prepared([stage((man[0], 130 + 10 * t, 1.2)) for t in range(14)])
    x = np.concatenate([made.portrait.record.points[..., 0], made.drawings._points_px[..., 0]])
    nose = (x[:, 4] - x[:, 33]) / (x[:, 263] - x[:, 33])
    assert np.abs(nose - nose[0]).max() < 0.04
    assert not made.notes


def test_a_turned_start_is_told_with_a_better_one(man, reader):
    portrait = reader.still(man[0])
    size = np.array([portrait.width, portrait.height, portrait.width])
    centre = portrait.points[0].mean(axis=0)
    turns = Rotation.from_euler("y", [[35], [20], [10], [0]], degrees=True).as_matrix()
    points = ((portrait.points - centre) * size @ turns / size + centre).astype(np.float32)
    motion = replace(portrait.frames(np.zeros(4, int)), points=points)
    (note,) = describe_start_pose("a.mp4", motion, portrait, 2, reader)
    assert note.endswith("start it at 1.5 s")
    assert not describe_start_pose("a.mp4", motion.frames(slice(None, None, -1)), portrait, 2, reader)


def test_a_flip_of_the_hue_of_black_is_no_cut(man, prepared):
    frames = np.stack([stage((man[0], 0, 1.3))] * 8)
    frames[:4, :, 240:], frames[4:, :, 240:] = (9, 3, 0), (0, 3, 9)
    assert not prepared([*frames]).notes
