"""Results with more frames per second than the model makes."""

from fractions import Fraction

import cv2
import numpy as np
import pytest

from faceloom.animation.interpolation import at_rate, compute_frame_positions
from faceloom.video.interpolation import interpolated
from tests.animation.synthetic import driver_of
from tests.videos import numbered, write

SECONDS = 2


def source(kind, path):
    """A driving video of :data:`SECONDS` seconds, and the times at which its frames are shown."""
    if kind == "vfr":
        gaps = np.random.default_rng(1).integers(20, 60, 49)
        times = np.concatenate([[0], np.cumsum(gaps)]).tolist()
        write(path, [numbered(0)] * len(times), times=times, time_base=Fraction(1, 1000))
    else:
        write(path, [numbered(0)] * int(SECONDS * kind), rate=kind)
    return path


@pytest.mark.parametrize("fps", [18, 24, 25, 30, 60])
@pytest.mark.parametrize("kind", [Fraction(24), Fraction(25), Fraction(30000, 1001), Fraction(30), "vfr"])
def test_the_result_moves_when_the_driving_video_does(kind, fps, tmp_path):
    driver = driver_of(source(kind, tmp_path / "driving.mp4"), 12)
    seen_s = driver.probed.pts_s[driver.frame_indices]
    # Frames that are as bright as the time is late.
    made = (np.full((16, 16, 3), round(100 * time), np.uint8) for time in seen_s)
    result = [frame.mean() / 100 for frame in interpolated(made, compute_frame_positions(driver, fps))]
    assert len(result) == len(at_rate(driver, fps)) == len(driver_of(driver.path, fps))
    instants = np.arange(len(result)) / fps
    followed = instants <= seen_s[-1]
    assert np.abs(np.array(result) - instants)[followed].max() <= 1 / fps
    assert instants[~followed].size <= fps // 12  # then the last frame stays


def test_a_frame_between_two_shows_what_was_there_and_not_both(man):
    """A man turns his head sideways, by 3 degrees from frame to frame."""
    large = cv2.resize(man[0], None, fx=3, fy=3, interpolation=cv2.INTER_CUBIC)
    height, width = large.shape[:2]

    def turned(degrees):
        around = cv2.getRotationMatrix2D((width / 2, height), degrees, 1.0)
        return cv2.warpAffine(large, around, (width, height), flags=cv2.INTER_CUBIC, borderMode=cv2.BORDER_REPLICATE)

    frames = [turned(0), turned(3), turned(6)]
    made = list(interpolated(iter(frames), [0, 0.25, 0.5, 1, 1.5, 2]))
    assert all(np.array_equal(made[at], frame) for at, frame in zip((0, 3, 5), frames, strict=True))

    def error(frame, truth):
        inside = np.s_[40:-40, 40:-40]
        return np.abs(frame[inside].astype(np.float32) - truth[inside]).mean()

    for at, degrees in ((1, 0.75), (2, 1.5), (4, 4.5)):
        both = np.mean([turned(degrees // 3 * 3), turned(degrees // 3 * 3 + 3)], axis=0)
        assert error(made[at], turned(degrees)) < 0.25 * error(both, turned(degrees))


def test_the_model_comes_to_its_end():
    """It tidies up after its last frame."""
    ended = []

    def frames():
        yield from np.zeros((3, 16, 16, 3), np.uint8)
        ended.append(True)

    assert len(list(interpolated(frames(), [0, 0.5, 1]))) == 3
    assert ended
