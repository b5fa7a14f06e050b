import cv2
import numpy as np
import pytest

from faceloom.curation.frames.downscale import average_areas, shrink_image


@pytest.fixture(scope="module")
def picture() -> np.ndarray:
    noise = np.random.default_rng(4).normal(0, 1, (1080, 1920, 3)).astype(np.float32)
    smooth = cv2.GaussianBlur(noise, (0, 0), 30)
    return (127 + 120 * smooth / np.abs(smooth).max()).astype(np.uint8)


@pytest.mark.parametrize(("height", "width"), [(1080, 1920), (720, 1280), (479, 853), (1920, 1080), (300, 1440)])
def test_a_shrunk_picture_is_the_mean_of_areas(picture: np.ndarray, height: int, width: int) -> None:
    given = cv2.resize(picture, (width, height), interpolation=cv2.INTER_AREA)
    small = shrink_image(given, 256)
    expected = cv2.resize(given, (256, round(height * 256 / width)), interpolation=cv2.INTER_AREA)
    assert small.shape == expected.shape
    assert cv2.absdiff(small, expected).max() <= 3  # each halving rounds
    np.testing.assert_allclose(small.mean(axis=(0, 1)), expected.mean(axis=(0, 1)), atol=0.5)


def test_grey_and_narrow_pictures(picture: np.ndarray) -> None:
    assert shrink_image(picture[..., 0], 256).shape == (144, 256)
    assert shrink_image(picture[:, :256], 256).shape == (1080, 256, 3)
    assert shrink_image(picture[:1], 256).shape == (1, 256, 3)


def test_areas_have_the_same_bytes_as_in_opencv():
    random = np.random.default_rng(0)
    usual = [
        (180, 320, 144, 256),
        (270, 480, 144, 256),
        (480, 270, 455, 256),
        (720, 1280, 414, 736),
        (480, 720, 128, 192),
    ]
    for rows, columns, height, width in [
        *usual,
        (7, 5, 1, 2),
        *random.integers(1, [400, 400, 150, 150], (200, 4)).tolist(),
    ]:
        picture = random.integers(0, 256, (2 * rows, columns + 1, 3), np.uint8)[::2, 1:]
        expected = cv2.resize(picture, (width, height), interpolation=cv2.INTER_AREA)
        assert np.array_equal(average_areas(picture, (width, height)), expected), (rows, columns, height, width)
