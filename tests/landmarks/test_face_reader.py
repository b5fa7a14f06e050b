"""What SMIRK's network sees of large pictures."""

from dataclasses import replace

import cv2
import numpy as np
import pytest
import torch
from scipy.ndimage import map_coordinates

from faceloom.landmarks import face_reader
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.smirk.encoder import SmirkEncoder
from tests.animation.synthetic import blank_record
from tests.landmarks import flame_files

SIDE = 224


@pytest.fixture(scope="module")
def encoder(tmp_path_factory):
    torch.save(flame_files.encoder_weights(), path := tmp_path_factory.mktemp("smirk") / "SMIRK_em1.pt")
    return SmirkEncoder(path)


@pytest.fixture
def seen(task_file, encoder, monkeypatch):
    """A function that reads a picture, and returns what the network was given, [224, 224, 3] in 0 to 255."""
    reader = FaceReader("mediapipe", "tests/landmarks")
    reader._encoder = encoder
    network, given = encoder._network, []
    monkeypatch.setattr(encoder, "_network", lambda pictures: given.append(pictures) or network(pictures))

    def read(picture, low, high, video=False):
        """``low`` and ``high`` are the corners of the face, x and y, as shares of the picture; ``video`` reads one of it."""
        record = blank_record(1, *picture.shape[1::-1])
        points = record.points.copy()
        points[0, 0, :2], points[0, 1, :2] = low, high
        monkeypatch.setattr(face_reader, "extract", lambda *_, **__: replace(record, points=points))
        reader.moving(lambda: [picture]) if video else reader.still(picture)
        return given[-1][0].permute(1, 2, 0).numpy() * 255

    return read


def expected(picture, low, high, block):
    """The square around the face, sampled in a picture that was reduced by whole blocks."""
    height, width = (side // block for side in picture.shape[:2])
    means = picture[: height * block, : width * block].reshape(height, block, width, block, 3).mean(axis=(1, 3))
    corners = np.array([low, high]) * picture.shape[1::-1]
    size = int(1.4 * (corners[1] - corners[0]).mean())
    x, y = corners.mean(axis=0)[:, None] - size / 2 + np.arange(SIDE) * size / (SIDE - 1)
    places = np.meshgrid((y + 0.5) / block - 0.5, (x + 0.5) / block - 0.5, indexing="ij")
    return np.stack([map_coordinates(means[..., c], places, order=1, mode="grid-constant") for c in range(3)], axis=-1)


@pytest.mark.parametrize("block", [2, 5, 8])
def test_fine_stripes_of_a_large_picture_become_grey_and_no_pattern(seen, block):
    side = 300 * block
    rows, columns = np.mgrid[:side, :side]
    coarse = 60 + 60 * np.sin(columns / side * 9) * np.cos(rows / side * 7)
    stripes = 60 * ((columns + rows) % 2)  # of one pixel
    picture = np.repeat((coarse + stripes)[..., None], 3, axis=-1).astype(np.uint8)
    low, high = (0.23, 0.26), (0.77, 0.8)
    given = seen(picture, low, high)
    assert np.abs(given - expected(picture, low, high, block)).max() < 3


def test_beyond_the_edge_of_a_large_picture_it_is_black(seen):
    given = seen(np.full((1200, 1200, 3), 200, np.uint8), (-0.2, 0.2), (0.6, 0.9))
    assert given[:, :66].max() == 0
    assert given[20:200, 100:].min() == 200


@pytest.mark.parametrize(("side", "video"), [(400, False), (400, True), (1200, True)])
def test_ordinary_pictures_and_all_videos_are_sampled_pixel_by_pixel_as_in_the_release(seen, side, video):
    picture = np.random.default_rng(0).integers(0, 256, (side, side, 3), dtype=np.uint8)
    given = seen(picture, (0.21, 0.21), (0.8, 0.8), video)
    assert np.abs(given - expected(picture, (0.21, 0.21), (0.8, 0.8), 1)).max() < 10  # places are rounded to 1/32 px


def test_fine_stripes_do_not_move_the_landmarks_of_a_large_portrait(task_file, man):
    reader = FaceReader("mediapipe", "tests/landmarks")
    large = cv2.resize(man[0], None, fx=12, fy=12, interpolation=cv2.INTER_CUBIC)
    rows, columns = np.indices(large.shape[:2])
    stripes = 60 * ((rows + columns) % 2 * 2 - 1)
    striped = np.clip(large.astype(int) + stripes[..., None], 0, 255).astype(np.uint8)
    plain, seen = (reader.still(picture) for picture in (large, striped))
    assert (seen.width, seen.height) == large.shape[1::-1]
    eyes = np.linalg.norm(plain.points[0, 33] - plain.points[0, 263])
    moved = np.linalg.norm(plain.points[0] - seen.points[0], axis=-1).mean() / eyes
    assert moved < 0.013
