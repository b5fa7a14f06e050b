"""Which frames may become the aligned face and the reference."""

from collections import Counter

import numpy as np
import pytest

from faceloom.curation.face_tokens.encoder import choose_frame, choose_open_eyes_frame
from faceloom.landmarks.eyes import measure_eye_opening
from tests.landmarks.eyes import make_eyes

CLIPS, SIZE = [*map(str, range(300))], (1080, 1920)


def draw(right, left=None, yaw=0.0, found=True):
    opening = measure_eye_opening(make_eyes(right, left or right, SIZE), SIZE)
    found, yaw = np.full(len(right), found), np.full(len(right), yaw)
    return [choose_open_eyes_frame(clip, "face", found, yaw, opening) for clip in CLIPS]


@pytest.mark.parametrize(
    ("clip", "frames"),
    [
        pytest.param({"right": [0.3, 0.2, 0.05, 0.32]}, {0, 3}, id="blink"),
        pytest.param({"right": [0.45, 0.3, 0.44]}, {0, 2}, id="half a blink of wide eyes"),
        pytest.param({"right": [0.18, 0.08, 0.17]}, {0, 2}, id="narrow"),
        pytest.param({"right": [0.28, 0.5, 0.28]}, {0, 1, 2}, id="surprise"),
        pytest.param({"right": [0.16, 0.3, 0.4], "left": [0.4, 0.3, 0.16]}, {1}, id="winks"),
        pytest.param({"right": [0.05] * 48 + [0.25]}, {48}, id="mostly shut"),
        pytest.param({"right": [0.03, 0.1, 0.05]}, {1}, id="always shut"),
        pytest.param({"right": [0.0, 0.0]}, {0, 1}, id="no gap"),
        pytest.param({"right": [0.12, 0.3, 0.3], "yaw": [0, 50, -35]}, {2}, id="open only when turned"),
        pytest.param({"right": [0.17, 0.3], "yaw": [0, 50]}, {0}, id="wider when turned"),
        pytest.param({"right": [0.05, 0.3], "found": [True, False]}, {0}, id="open only where guessed"),
    ],
)
def test_frames_are_drawn_from_those_with_the_most_open_eyes(clip, frames):
    assert set(draw(**clip)) == frames


def test_only_a_draw_with_shut_eyes_changes_and_all_open_frames_are_as_likely():
    before = np.array([choose_frame(clip, "face", np.ones(4, bool), np.zeros(4)) for clip in CLIPS])
    after = np.array(draw([0.3, 0.05, 0.3, 0.05]))
    assert ((before == after) == np.isin(before, (0, 2))).all()
    assert Counter(after) == pytest.approx({0: 150, 2: 150}, abs=30)
