"""How much text covers, on text that is drawn here, so that its size is known."""

from collections.abc import Sequence

import cv2
import numpy as np
import pytest

from faceloom.curation.crop.window import CropWindow
from faceloom.curation.measure.text import TextConfig
from faceloom.curation.overlays.text_lines import find_text, look_at
from faceloom.curation.overlays.text_networks import Line, LineReading, TextFinder
from tests import fetched

CROP = CropWindow(x=100, y=40, w=360, h=240, mode="wide", columns=(0, 600))  # half the size of the output
WHITE = (255, 255, 255)
NOBODY = np.zeros((2, 2))
WORD = LineReading(characters=8, confidence=0.9)


@pytest.fixture(scope="module")
def finder() -> TextFinder:
    return TextFinder(fetched.model("text_detection"), fetched.model("text_recognition"))


def caption(picture: np.ndarray, text: str, at: tuple[int, int], scale: float) -> tuple[int, int, int, int]:
    """Write ``text`` on ``picture`` with its lower left corner at ``at``. Returns its x0, y0, x1, y1."""
    (width, height), below = cv2.getTextSize(text, cv2.FONT_HERSHEY_SIMPLEX, scale, 3)
    cv2.putText(picture, text, at, cv2.FONT_HERSHEY_SIMPLEX, scale, WHITE, 3, cv2.LINE_AA)
    return at[0], at[1] - height, at[0] + width, at[1] + below


def test_lines_are_found_where_they_are_and_read(finder: TextFinder) -> None:
    picture = np.full((480, 720, 3), 70, np.uint8)
    places = [caption(picture, "Breaking news", (60, 440), 1.4), caption(picture, "LIVE", (580, 60), 1.0)]
    lines = sorted(look_at(picture, NOBODY, finder).read, key=lambda line: -line[0, 1])
    assert len(lines) == 2
    for line, (x0, y0, x1, y1) in zip(lines, places, strict=True):
        np.testing.assert_allclose([*line.min(axis=0), *line.max(axis=0)], [x0, y0, x1, y1], atol=16)
    assert finder.read(picture, lines[0]).characters == len("Breaking news")
    assert finder.read(picture, lines[0]).confidence > 0.9


def test_a_line_that_runs_downwards_is_read_too(finder: TextFinder) -> None:
    picture = np.full((480, 720, 3), 70, np.uint8)
    caption(picture, "Breaking", (60, 300), 1.4)
    turned = np.ascontiguousarray(np.rot90(picture, -1))
    (line,) = finder.lines(turned, 0.5)
    assert finder.read(turned, line.corners).characters == len("Breaking")


def test_parts_of_a_face_that_look_like_text_cannot_be_read(finder: TextFinder) -> None:
    frame = cv2.resize(fetched.frames("demo/woman.mp4")[240][:, 100:640], (720, 480))
    assert finder.lines(frame, 0.5)
    assert len(look_at(frame, NOBODY, finder).read) == 0


class Told:
    """Finds lines where it is told to, frame by frame, in px of the crop; those of more than 300 px cannot be read."""

    def __init__(
        self, frames: Sequence[Sequence[tuple[int, int, int, int]]], score: float, readable: LineReading
    ) -> None:
        self._frames, self._score, self._readable = iter(frames), score, readable

    def lines(self, _picture: np.ndarray, _min_score: float) -> list[Line]:
        return [
            Line(np.array([[x0, y0], [x1, y0], [x1, y1], [x0, y1]], np.float32), self._score)
            for x0, y0, x1, y1 in next(self._frames)
        ]

    def read(self, _picture: np.ndarray, line: np.ndarray) -> LineReading:
        return self._readable if np.ptp(line[:, 0]) <= 300 else LineReading(1, 0.3)


def told(
    *frames: Sequence[tuple[int, int, int, int]], score: float = 0.9, readable: LineReading = WORD
) -> tuple[float, float, list[float]]:
    """What is made of such lines if the face is at 200, 100 to 400, 300 px of the crop."""
    face = np.array([[200.0, 120.0, 0.0], [300.0, 190.0, 0.0]]) / [600, 300, 1]
    finder: TextFinder = Told(frames, score, readable)  # type: ignore[assignment]
    pictures = [np.zeros((300, 600, 3), np.uint8)] * len(frames)
    text = find_text(pictures, np.stack([face] * len(frames)), CROP, finder)
    return text.share, text.face_share, text.boxes


def test_the_largest_share_of_any_frame_counts_and_its_lines_are_kept() -> None:
    share, of_face, boxes = told([(0, 400, 100, 440)], [(0, 400, 200, 440), (300, 200, 400, 240)], [])
    assert share == pytest.approx(12_000 / (480 * 720), rel=0.05)
    # The face is 200 by 140 px of the crop.
    assert of_face == pytest.approx(4_000 / (200 * 140), rel=0.05)
    # 200 px of the crop are 100 of the frame, which is 600 by 300 px.
    np.testing.assert_allclose(
        boxes, [100 / 600, 240 / 300, 200 / 600, 260 / 300, 250 / 600, 140 / 300, 300 / 600, 160 / 300], atol=1e-4
    )


def test_what_cannot_be_read_or_is_too_high_is_no_text() -> None:
    assert told([(0, 400, 400, 440)], [(100, 100, 300, 260)]) == (0.0, 0.0, [])


@pytest.mark.parametrize(
    ("characters", "confidence", "read"), [(2, 0.71, 1), (2, 0.6, 0), (6, 0.51, 1), (4, 0.5, 0), (1, 0.99, 0)]
)
def test_the_more_characters_a_line_has_the_less_sure_need_they_be(
    characters: int, confidence: float, read: int
) -> None:
    share, _, _ = told([(0, 400, 200, 440)], readable=LineReading(characters, confidence))
    assert (share > 0) == read


def test_in_the_face_where_teeth_read_like_letters_it_takes_twice_as_many() -> None:
    in_face = [(200, 180, 400, 220)]
    assert told(in_face, readable=LineReading(2, 0.95)) == (0.0, 0.0, [])
    _, of_face, _ = told(in_face, readable=LineReading(4, 0.95))
    assert of_face == pytest.approx(200 * 40 / (200 * 140), rel=0.05)


def test_certain_text_in_an_unknown_script_counts_if_another_look_finds_it_in_its_place() -> None:
    line = (0, 400, 400, 440)
    share, _, boxes = told([line], [], [(8, 400, 408, 440)])
    assert share == pytest.approx(16_000 / (480 * 720), rel=0.05)
    assert len(boxes) == 4
    assert told([line], [(0, 300, 400, 340)])[0] == 0, "elsewhere"
    assert told([line], [line], score=0.75)[0] == 0, "not certain"
    assert told([(100, 180, 500, 220)], [(100, 180, 500, 220)])[0] == 0, "in the face, whose eyes look like text"


def test_a_limit_asks_for_the_networks_as_the_switch_does() -> None:
    assert TextConfig().wanted_by is None
    assert TextConfig(look=True).wanted_by == "text.look"
    assert TextConfig(max_share=0).wanted_by == "text.max_share"
    assert TextConfig(max_face_share=0.1).wanted_by == "text.max_face_share"
