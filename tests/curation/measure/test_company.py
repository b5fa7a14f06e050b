"""People in the background, made of footage that the fit has not seen."""

from unittest.mock import Mock

import cv2
import pytest

from faceloom.curation.character.config import CharacterConfig
from faceloom.curation.character.silhouettes import SilhouetteFinder
from faceloom.curation.measure.company import Company
from faceloom.curation.measure.view import SourceWindow, Window
from tests import fetched


class Shown(Window):
    def __init__(self, *frames):
        self.shown, self.length = frames, len(frames)

    def frames_at(self, at):
        return [self.shown[each] for each in at]

    audio = landmarks_at = None


@pytest.fixture(scope="module")
def rejects():
    fetched.model("dinov2-small")
    measure = Company().using(Company().load("cpu"))
    return lambda *frames: measure(Shown(*frames))["share"] > measure.max_share


@pytest.fixture(scope="module")
def scenes():
    """A man as he was filmed, in an empty street, and in that street with a walker."""
    fetched.model("selfie_segmentation")
    man = fetched.frames("demo/man.mp4")[0]
    own = cv2.resize(SilhouetteFinder(CharacterConfig())._mask(man, (0, 0, 640, 360)), (640, 360))
    streets = fetched.frames("demo/bikes.mp4")[[215, 187]]
    return man, *(cv2.blendLinear(man, cv2.resize(each, (640, 360)), own, 1 - own) for each in streets)


def test_somebody_behind_rejects_a_window_and_the_same_street_without_them_does_not(rejects, scenes):
    assert [*map(rejects, scenes)] == [False, False, True]


@pytest.mark.parametrize(("others", "share"), [([], None), (["an onlooker"], 0.5)])
def test_only_a_shot_with_another_face_is_searched(others, share):
    window = Mock(SourceWindow, others=others, shot=Mock(is_alone=False), length=60, frames_at=list)
    assert Company().using(lambda _: 0.5)(window) == {"share": share}


def test_one_frame_of_three_rejects_nothing(rejects, scenes):
    alone, _, crowd = scenes
    assert not rejects(alone, crowd, alone)
    assert rejects(alone, crowd, crowd)
