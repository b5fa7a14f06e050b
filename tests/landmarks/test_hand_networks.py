"""Our way to run the two networks for hands, compared with MediaPipe's own."""

import sys
import zipfile
from collections.abc import Iterator
from types import SimpleNamespace

import mediapipe as mp
import numpy as np
import pytest
from mediapipe.tasks.python import BaseOptions, vision

from faceloom.landmarks.mediapipe.hand_networks import HandFinder
from tests import fetched


class TurnedFinder(HandFinder):
    """Turns the hand as MediaPipe's task does: by 90 radians where its older graph, which the networks come from, has 90°."""

    def _fit(self, picture: np.ndarray, palm: np.ndarray) -> tuple[float, np.ndarray]:
        excess = 90 - np.pi / 2
        cos, sin = np.cos(excess), np.sin(excess)
        return super()._fit(picture, np.concatenate([palm[:2], palm[2:] @ [[cos, sin], [-sin, cos]]]))


@pytest.fixture(scope="module")
def woman() -> np.ndarray:
    """``[T, 360, 640, 3]`` RGB at 25 fps. She has a hand at her mouth from frame 62 to 235."""
    return fetched.frames("demo/woman.mp4")


@pytest.fixture(scope="module")
def theirs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[vision.HandLandmarker]:
    """Its bundle, made of the two files. They lack the note that the networks take pixels from 0 to 1."""
    task_file = tmp_path_factory.mktemp("hands") / "hand_landmarker.task"
    with pytest.MonkeyPatch.context() as patch:
        # The writer of these notes imports a module that MediaPipe's wheels lack.
        missing = SimpleNamespace(GetMinimumMetadataParserVersion=lambda _: "1.0.0")
        package = SimpleNamespace(_pywrap_metadata_version=missing)
        patch.setitem(sys.modules, "mediapipe.tasks.cc.metadata.python", package)
        from mediapipe.tasks.python.metadata.metadata_writers.metadata_writer import MetadataWriter

        with zipfile.ZipFile(task_file, "w") as bundle:
            for name, member in (("palm_detection", "hand_detector"), ("hand_landmark", "hand_landmarks_detector")):
                writer = MetadataWriter.create(bytearray(fetched.model(name).read_bytes()))
                bundle.writestr(f"{member}.tflite", writer.add_image_input([0.0], [255.0]).populate()[0])
    options = vision.HandLandmarkerOptions(BaseOptions(model_asset_path=str(task_file)), num_hands=2)
    with vision.HandLandmarker.create_from_options(options) as model:
        yield model


def hands(finder: type[HandFinder], picture: np.ndarray, least_px: float = 0.0) -> list[np.ndarray]:
    """Those in the smallest square around ``picture``."""
    height, width = picture.shape[:2]
    size = max(height, width)
    networks = finder(fetched.model("palm_detection"), fetched.model("hand_landmark"))
    return networks.hands(picture, (np.array([width, height]) - size) / 2, size, min_px=least_px)


PICTURES = {
    "as it is": lambda woman: woman[65],
    "another moment": lambda woman: woman[125],
    "upside down": lambda woman: woman[95, ::-1, ::-1],
    "on its side": lambda woman: np.rot90(woman[175]),
    "none": lambda woman: woman[400],
}


@pytest.mark.parametrize("name", PICTURES)
def test_landmarks_are_those_of_mediapipe(name: str, woman: np.ndarray, theirs: vision.HandLandmarker) -> None:
    picture = np.ascontiguousarray(PICTURES[name](woman))
    expected = theirs.detect(mp.Image(image_format=mp.ImageFormat.SRGB, data=picture)).hand_landmarks
    found = hands(TurnedFinder, picture)
    assert len(found) == len(expected) == (name != "none")
    for hand, points in zip(found, expected, strict=True):
        places = np.array([(point.x, point.y) for point in points]) * picture.shape[1::-1]
        assert np.abs(hand - places).mean() < 0.1


def test_a_hand_is_found_the_same_however_it_is_held(woman: np.ndarray) -> None:
    (upright,), (turned,) = (hands(HandFinder, np.ascontiguousarray(p)) for p in (woman[65], woman[65, ::-1, ::-1]))
    assert np.abs([640, 360] - turned - upright).mean() < 0.05 * np.ptp(upright)


def test_a_hand_is_looked_at_unless_it_cannot_be_as_large_as_asked_for(woman: np.ndarray) -> None:
    (hand,) = hands(HandFinder, woman[65])
    size_px = float(np.hypot(*np.ptp(hand, axis=0)))
    assert len(hands(HandFinder, woman[65], size_px)) == 1
    assert hands(HandFinder, woman[65], 2 * size_px) == []
