from pathlib import Path

import numpy as np
import pytest

from faceloom.audit.thresholds import calibrate_sync as module
from faceloom.audit.thresholds.calibrate_sync import calibrate_sync
from faceloom.curation.audio.lip_sync import LipSync
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.errors import UserError
from faceloom.landmarks.record import quantise
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests.curation.datasets import blank_sample, write_dataset
from tests.curation.pipeline.talking_videos import HEIGHT, WIDTH, LoudIsSpeech, face
from tests.curation.talkers import FPS, talker
from tests.landmarks.synthetic import CANONICAL
from tests.videos import SOUND_RATE

TALKERS = 6


@pytest.fixture(autouse=True)
def _without_models(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "SpeechFinder", lambda _file: LoudIsSpeech())
    monkeypatch.setattr(module, "read_geometry", lambda _file: CANONICAL)
    monkeypatch.setattr(module, "bring_to_node", lambda wanted: dict.fromkeys(wanted, Path()))
    monkeypatch.setattr(module, "landmarker_file", lambda _wanted_by: Path())
    monkeypatch.setattr(module, "_MIN_SPEECH_S", 20.0)


@pytest.fixture(scope="module")
def talks(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A dataset of people who talk, and one who is silent."""
    dataset, samples = tmp_path_factory.mktemp("talks") / "dataset", {}
    for number in range(TALKERS + 1):
        clip, someone = Clip("set", f"{number}.mp4", f"/{number}.mp4"), talker(49 / FPS, seed=number)
        at_s = np.arange(round(49 / FPS * SOUND_RATE)) / SOUND_RATE
        sound = np.interp(at_s, np.arange(someone.sound.shape[1]) / 16_000, someone.sound[0])[None]
        if number == TALKERS:
            sound *= 0
        frames = np.zeros((49, 16, 16, 3), np.uint8)
        fields = blank_sample(clip) | dict.fromkeys(("face.jpg", "reference.jpg"), b"\xff\xd8\xff")
        fields["video.mp4"] = encode_sample(
            frames, FPS, sound.astype(np.float32), SampleVideoConfig(preset="ultrafast")
        )
        fields["landmarks.u16.npy"] = quantise(np.stack([face(lips) for lips in someone.lips]).astype(np.float32))
        fields["meta.json"]["source_wh"] = [WIDTH, HEIGHT]
        samples[clip] = fields
    write_dataset(dataset, [[Decision(clip, Kept(), {}, None, {}, {}) for clip in samples]], samples)
    return dataset


def test_samples_of_people_who_talk_give_a_fit_that_curation_reads(talks: Path, tmp_path: Path) -> None:
    file = tmp_path / "fit.json"
    calibrate_sync(talks, file)
    made = calibrate_sync(talks, file)  # over its own file
    assert made.num_samples == TALKERS
    assert made.speech_s == pytest.approx(TALKERS * 49 / FPS, rel=0.1)
    assert made.recovered_fraction > 0.9
    assert LipSync.read(str(file)).correlations == pytest.approx(made.fit.correlations, abs=1e-5)

    (tmp_path / "mine.json").write_text("{}", "utf-8")
    with pytest.raises(UserError, match="was not written by this command"):
        calibrate_sync(talks, tmp_path / "mine.json")


def test_too_little_speech_is_refused(talks: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_MIN_SPEECH_S", 100.0)
    with pytest.raises(UserError, match=r"have \d+ s of speech, but a fit needs 100 s"):
        calibrate_sync(talks, tmp_path / "fit.json")
    assert not (tmp_path / "fit.json").exists()
