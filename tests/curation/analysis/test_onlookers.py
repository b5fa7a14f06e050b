"""A second person who gets no sample still counts as a second voice."""

import cv2
import numpy as np
import pytest

from faceloom.curation.audio.roles import OVERLAP_REASON, describe_other_voice
from faceloom.curation.audio.speech import SpeechFinder
from faceloom.curation.config import with_measures
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from tests import videos
from tests.curation.pipeline.edited_footage import talking
from tests.lean import load_lean

SETTINGS = ["occlusion.hands=false", "sample_video.preset=ultrafast", "character.min_face_px=90"]


@pytest.fixture(scope="module")
def decide(task_file, man, tmp_path_factory):
    """The first sample of a man who talks, beside a smaller picture of him at another time."""
    talk = talking(man, 6.5)
    frames = np.full((60, 288, 560, 3), 90, np.uint8)
    frames[:, :, :348] = [cv2.resize(frame, (348, 288)) for frame in talk[:60]]
    frames[:, 70:214, 380:554] = talk[18:]
    # Noise can match one mouth by chance, which then counts as the only voice. That of this seed matches neither.
    sound = np.random.default_rng(2).normal(0, 0.05, (1, 5 * videos.SOUND_RATE)).astype(np.float32)
    path = videos.write(tmp_path_factory.mktemp("two") / "two.mp4", frames, rate=12, sound=sound)

    def settings(*more):
        return with_measures(load_lean("demo", [*SETTINGS, *more]), ["speaker"])

    work = FaceWork(settings())

    def decide(*more, **fields):
        work._config = settings(*more)
        ((decision, draft),) = work.decide(Clip("set", "two", str(path), **fields))
        assert draft is not None, decision.outcome
        return decision, draft

    return decide


@pytest.fixture(autouse=True)
def _noise_is_speech(monkeypatch):
    real = SpeechFinder.probabilities
    monkeypatch.setattr(SpeechFinder, "probabilities", lambda *given: np.ones_like(real(*given)))


NO_CHARACTER = "character.second_face_area=0.5", "character.second_face_frame_share=0.5"


@pytest.mark.parametrize(
    ("settings", "fields"),
    [
        (("character.each=true",), {}),
        (("character.each=true", *NO_CHARACTER), {}),
        ((), {"box": (0, 0, 348, 288)}),
        (NO_CHARACTER, {}),
    ],
    ids=["too small for a sample", "no character", "not chosen", "best window"],
)
def test_the_sample_is_kept_and_marked(decide, settings, fields):
    decision, _ = decide(*settings, **fields)
    assert describe_other_voice(decision.statistics) == OVERLAP_REASON


def test_the_longer_span_is_marked_too(decide):
    _, draft = decide("character.each=true", "window.longer_s=4.5")
    assert draft.meta["longer"]["other_voice"] == OVERLAP_REASON
