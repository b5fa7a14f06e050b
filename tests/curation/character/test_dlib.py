"""dlib's network and its alignment, against dlib's own.

``dlib_results.json`` has what dlib 20.0.1 gave, rounded to six digits. ``network`` is its ``compute_face_descriptor`` of
``CROP``. For each of ``CASES``, its ``get_face_chip(picture, points, 150, 0.25)`` got what ``made`` returns: ``pixels`` are
those of that chip at ``PROBES``, and ``embedding`` is its descriptor. ``bench.embeddings`` compares on any footage.
"""

import json
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.dlib_resnet import DLIB_FILE, DlibResnet
from faceloom.curation.character.face_chip import CHIP_POINTS, extract_face_chip
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.recognition import Embedder
from tests import fetched

CROP, PROBES = np.s_[45:195, 148:298], np.s_[5::14, 5::14, 1]
POINTS = np.array([[257, 104], [238, 104], [194, 100], [213, 103], [224, 134]])
CASES = ("plain", "on its side", "at the border", "halved once", "halved twice")


def astronaut():
    return np.asarray(Image.open(fetched.model("demo/astronaut.png")).convert("RGB"))


def made(case):
    """A picture and dlib's five points. Large ones have fine stripes, which only the pyramid smooths away."""
    picture = astronaut()[:256, 96:352]
    points = POINTS - [96, 0]
    if case == "on its side":
        return np.ascontiguousarray(np.rot90(picture)), np.stack([points[:, 1], 255 - points[:, 0]], axis=1)
    if case == "at the border":
        return np.ascontiguousarray(picture[70:, 85:]), points - [85, 70]
    if times := {"halved once": 3, "halved twice": 6}.get(case):
        picture = picture.repeat(times, axis=0).repeat(times, axis=1)
        picture[::2] //= 2
        return picture, points * times
    return np.ascontiguousarray(picture), points


def mesh(points):
    every = np.zeros((478, 2))
    every[CHIP_POINTS] = points
    return every


@pytest.fixture(scope="module")
def network():
    return DlibResnet(fetched.model(DLIB_FILE))


@pytest.fixture(scope="module")
def of_dlib():
    return json.loads(Path(__file__).with_name("dlib_results.json").read_text())


def test_the_network_gives_what_dlib_gives(network, of_dlib):
    embedding = network(astronaut()[CROP])
    assert embedding.dtype == np.float32
    np.testing.assert_allclose(embedding, of_dlib["network"], atol=1e-5)


@pytest.mark.parametrize("case", CASES)
def test_a_face_is_aligned_as_dlib_aligns_it(network, of_dlib, case):
    picture, points = made(case)
    chip = extract_face_chip(picture, mesh(points))
    # dlib rounds down at each step, and OpenCV to the nearest.
    np.testing.assert_allclose(chip[PROBES].ravel().astype(int), of_dlib[case]["pixels"], atol=4)
    assert np.linalg.norm(network(chip) - of_dlib[case]["embedding"]) < 0.02


@pytest.mark.parametrize("points", [POINTS * 0, POINTS + 5000, POINTS - 5000, POINTS * np.nan])
def test_points_that_are_no_face_in_the_picture_give_no_chip(points):
    assert extract_face_chip(astronaut(), mesh(points)) is None


def test_mediapipes_points_give_dlibs_embedding_and_tell_two_people_apart(network, of_dlib, task_file, man):
    finder, embedder = FaceFinder(task_file, CensusConfig()), Embedder()
    woman, early, late = (embedder.embed(each, finder.census(each)[0]) for each in (astronaut(), man[0], man[100]))
    assert np.linalg.norm(woman - of_dlib["plain"]["embedding"]) < 0.15
    assert np.linalg.norm(early - late) < 0.45
    assert np.linalg.norm(early - woman) > 0.6
