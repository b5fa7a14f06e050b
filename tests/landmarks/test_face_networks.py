"""Our way to run the three networks, compared with MediaPipe's own."""

import sys
import zipfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import cv2
import mediapipe as mp
import numpy as np
import pytest
from mediapipe.tasks.python import BaseOptions, vision

from faceloom.curation.analysis.tools import FaceTools
from faceloom.errors import UserError
from faceloom.landmarks.landmarker import Landmarker
from faceloom.landmarks.mediapipe.face_networks import Detection, FaceDetector, FaceMesh
from faceloom.landmarks.mediapipe.litert import load
from faceloom.landmarks.mediapipe.wide_slopes import with_wide_slopes
from tests import fetched
from tests.lean import load_lean


@pytest.fixture(scope="module")
def ours(task_file: Path) -> Landmarker:
    return Landmarker(task_file)


@pytest.fixture(scope="module")
def theirs(task_file: Path) -> Iterator[vision.FaceLandmarker]:
    options = vision.FaceLandmarkerOptions(
        base_options=BaseOptions(model_asset_path=str(task_file)), output_face_blendshapes=True, num_faces=2
    )
    with vision.FaceLandmarker.create_from_options(options) as model:
        yield model


def turned(frame: np.ndarray, degrees: float) -> np.ndarray:
    height, width = frame.shape[:2]
    return cv2.warpAffine(frame, cv2.getRotationMatrix2D((width / 2, height / 2), degrees, 1.0), (width, height))


PICTURES = {
    "as it is": lambda man: man[0],
    "another moment": lambda man: man[100],
    "turned": lambda man: turned(man[40], 25),
    "turned the other way": lambda man: turned(man[40], -40),
    "tall, with the face at its edge": lambda man: man[60][:, 40:120],
    "wide": lambda man: man[60][20:130],
    "large": lambda man: cv2.resize(man[80], (1056, 864), interpolation=cv2.INTER_CUBIC),
    "two faces": lambda man: np.concatenate([man[0], man[100]], axis=1),
}


@pytest.mark.parametrize("name", PICTURES)
def test_landmarks_and_blendshapes_are_those_of_mediapipe(
    name: str, man: np.ndarray, ours: Landmarker, theirs: vision.FaceLandmarker
) -> None:
    picture = np.ascontiguousarray(PICTURES[name](man))
    height, width = picture.shape[:2]
    expected = theirs.detect(mp.Image(image_format=mp.ImageFormat.SRGB, data=picture))
    found = ours.faces(picture, (0, 0, width, height))
    assert len(found) == len(expected.face_landmarks) == (2 if name == "two faces" else 1)
    for face, points, shapes in zip(found, expected.face_landmarks, expected.face_blendshapes, strict=True):
        places = np.array([(point.x, point.y, point.z) for point in points])
        eyes = np.linalg.norm((places[468, :2] - places[473, :2]) * [width, height])
        # A picture that is moved by two px gives landmarks that differ by half a percent of the distance of the eyes.
        assert np.abs((face.points - places) * [width, height, width]).mean() < 0.001 * eyes
        assert np.abs(face.blendshapes - [shape.score for shape in shapes]).max() < 0.01


def test_the_setting_gives_curation_exactly_the_landmarks_of_googles_package(man, task_file, ours, theirs) -> None:
    settings = load_lean("demo", ["landmarks.runtime=mediapipe"])
    box = ours.faces(man[0], (0, 0, 176, 144))[0].box
    x, y, w, h = box.square(2, 176, 144)
    with closing(FaceTools.load(task_file, settings).finder) as finder:
        assert len(finder.census(PICTURES["two faces"](man))) == 2
        assert finder.follow(np.zeros_like(man[0]), box) is None
        for frame in man[:12:4]:
            face, default = finder.follow(frame, box), ours.follow(frame, box)
            expected = theirs.detect(mp.Image(mp.ImageFormat.SRGB, frame[y : y + h, x : x + w].copy()))
            places = [(x + point.x * w, y + point.y * h) for point in expected.face_landmarks[0]]
            np.testing.assert_allclose(face.points[:, :2] * [176, 144], places, atol=1e-4)
            assert face.blendshapes.tolist() == [shape.score for shape in expected.face_blendshapes[0]]
            eyes = np.linalg.norm(np.subtract(places[468], places[473]))
            assert np.abs(default.points[:, :2] * [176, 144] - places).mean() < 0.001 * eyes


def test_only_that_setting_needs_the_package(man, task_file, monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "mediapipe", None)
    assert len(Landmarker(task_file).faces(man[0], (0, 0, 176, 144))) == 1
    with pytest.raises(UserError, match=r"landmarks.runtime=mediapipe needs .*pip install 'mediapipe"):
        Landmarker(task_file, "mediapipe")


def test_detections_are_those_of_mediapipe(man: np.ndarray, task_file: Path) -> None:
    picture = np.concatenate([man[0], man[100]], axis=1)
    with zipfile.ZipFile(task_file) as bundle:
        base = BaseOptions(model_asset_buffer=bundle.read("face_detector.tflite"))
    with vision.FaceDetector.create_from_options(vision.FaceDetectorOptions(base_options=base)) as model:
        expected = model.detect(mp.Image(image_format=mp.ImageFormat.SRGB, data=picture)).detections
    found = FaceDetector.short_range(task_file).detect(picture, max_overlap=0.3)
    assert len(found) == len(expected) == 2
    for face, other in zip(found, expected, strict=True):
        box = other.bounding_box  # in whole px
        assert face.score == pytest.approx(other.categories[0].score, abs=0.01)
        assert np.abs(face.corners[0] - [box.origin_x, box.origin_y]).max() < 1.1
        assert np.abs(face.corners[1] - face.corners[0] - [box.width, box.height]).max() < 1.1
        eyes = [[point.x * picture.shape[1], point.y * picture.shape[0]] for point in other.keypoints[:2]]
        assert np.abs(face.eyes - eyes).max() < 0.1


@pytest.mark.parametrize(("side", "shift"), [(144, 0), (300, 20), (400, 100)])
def test_the_full_range_detector_sees_the_eyes_where_the_mesh_has_them(
    side: int, shift: int, man: np.ndarray, ours: Landmarker
) -> None:
    (face,) = ours.faces(man[0], (0, 0, 176, 144))
    picture = np.full((side, side, 3), 90, np.uint8)
    picture[shift : shift + 144, -144:] = man[0][:, 16:160]
    detector = FaceDetector.full_range(fetched.model("face_detection_full_range"))
    (found,) = detector.detect(picture, max_overlap=0.3)
    eyes = face.points[[468, 473], :2] * [176, 144] + [side - 160, shift]
    between = np.linalg.norm(eyes[0] - eyes[1])
    assert np.linalg.norm(found.eyes - eyes, axis=1).max() < 0.15 * between
    assert found.corners[1, 0] - found.corners[0, 0] == pytest.approx(face.box.width, rel=0.25)


def test_a_plain_wall_is_no_face(task_file: Path) -> None:
    wall = np.full((100, 100, 3), 128, np.uint8)
    assert FaceDetector.short_range(task_file).detect(wall, max_overlap=0.3) == []
    place = Detection(1.0, np.array([[20.0, 20.0], [80.0, 80.0]]), np.array([[35.0, 40.0], [65.0, 40.0]]))
    assert FaceMesh(task_file).fit(wall, place) is None


def test_wide_slopes_change_the_model_and_no_bit_of_its_results(task_file, man):
    model = zipfile.ZipFile(task_file).read("face_landmarks_detector.tflite")
    wide, pixels = with_wide_slopes(model), cv2.resize(man[0], (256, 256)) / np.float32(255)
    assert len(wide) > len(model)
    for found, expected in zip(load(wide)(pixels), load(model)(pixels), strict=True):
        np.testing.assert_array_equal(found, expected)
