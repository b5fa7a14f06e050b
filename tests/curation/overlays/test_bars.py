"""Bars that are part of the source, made from noise and from real footage."""

from pathlib import Path

import av
import cv2
import numpy as np
import pytest

from faceloom.curation.overlays.bars import BarFinder, find_content_region
from tests.videos import write

SIZES = [(180, 320), (97, 173)]
COLOURS = [(0, 0, 0), (255, 255, 255), (30, 60, 90)]


def pictures(height: int, width: int, count: int = 4) -> list[np.ndarray]:
    rng = np.random.default_rng(height)
    return [rng.integers(0, 256, (height, width, 3), np.uint8) for _ in range(count)]


def framed(frames: list[np.ndarray], bars: tuple[int, int, int, int], colour: tuple[int, int, int]) -> list[np.ndarray]:
    """With ``bars`` at the top, bottom, left and right."""
    return [cv2.copyMakeBorder(frame, *bars, cv2.BORDER_CONSTANT, value=colour) for frame in frames]


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("colour", COLOURS)
@pytest.mark.parametrize("bars", [(20, 20, 0, 0), (0, 0, 40, 40), (25, 15, 40, 30), (0, 12, 0, 0), (0, 0, 0, 9)])
def test_bars_of_any_colour_at_any_sides_are_no_content(
    size: tuple[int, int], colour: tuple[int, int, int], bars: tuple[int, int, int, int]
) -> None:
    top, _, left, _ = bars
    assert find_content_region(framed(pictures(*size), bars, colour)) == (left, top, size[1], size[0])


def test_a_frame_without_bars_is_all_content() -> None:
    assert find_content_region(pictures(180, 320)) == (0, 0, 320, 180)


def test_less_than_2_percent_is_not_a_bar() -> None:
    assert find_content_region(framed(pictures(196, 320), (3, 0, 0, 0), (0, 0, 0))) == (0, 0, 320, 199)


def test_what_is_constant_in_some_frames_only_is_no_bar() -> None:
    bare = [cv2.copyMakeBorder(frame, 20, 0, 0, 0, cv2.BORDER_REFLECT) for frame in pictures(160, 320)]
    mixed = [*framed(pictures(160, 320), (20, 0, 0, 0), (0, 0, 0)), bare[0]]
    assert find_content_region(mixed) == (0, 0, 320, 180)
    assert find_content_region(mixed[::-1]) == (0, 0, 320, 180)
    flashing = [frame for colour in COLOURS for frame in framed(pictures(160, 320, 1), (20, 0, 0, 0), colour)]
    assert find_content_region(flashing) == (0, 0, 320, 180)


def test_a_picture_that_gets_as_dark_as_its_bars_keeps_the_size_it_has_in_the_light() -> None:
    lit = framed(pictures(160, 320), (20, 20, 0, 0), (0, 0, 0))
    assert find_content_region([np.zeros_like(lit[0]), *lit, np.zeros_like(lit[0])]) == find_content_region(lit)


def test_a_backdrop_of_one_colour_is_no_bar() -> None:
    frame = np.full((180, 320, 3), 235, np.uint8)
    cv2.ellipse(frame, (160, 95), (35, 50), 0, 0, 360, (90, 60, 50), -1)
    cv2.ellipse(frame, (160, 190), (80, 55), 0, 0, 360, (40, 40, 90), -1)
    assert find_content_region([frame] * 4) == (0, 0, 320, 180)


def test_an_empty_picture_is_left_whole() -> None:
    assert find_content_region([np.zeros((90, 160, 3), np.uint8)] * 2) == (0, 0, 160, 90)
    with pytest.raises(ValueError, match="no frame"):
        BarFinder().content()


def test_360_lines_between_bars_are_enough(man: np.ndarray, tmp_path: Path) -> None:
    """They just fill a sample's 480 without too much enlargement."""
    frames = framed([cv2.resize(frame, (640, 360)) for frame in man[::20]], (60, 60, 0, 0), (0, 0, 0))
    file = write(tmp_path / "barred.mp4", frames, rate=2)
    with av.open(str(file)) as container:
        assert find_content_region(frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)) == (
            0,
            60,
            640,
            360,
        )


@pytest.mark.parametrize("crf", [23, 35])
def test_bars_are_found_through_compression(crf: int, man: np.ndarray, tmp_path: Path) -> None:
    frames = framed([cv2.resize(frame, (352, 288)) for frame in man[::20]], (36, 36, 0, 0), (0, 0, 0))
    file = write(tmp_path / "barred.mp4", frames, rate=2, options={"crf": str(crf)})
    with av.open(str(file)) as container:
        decoded = [frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)]
    x, y, w, h = find_content_region(decoded)
    assert (x, w) == (0, 352)
    assert 35 <= y <= 44
    assert 316 <= y + h <= 325
