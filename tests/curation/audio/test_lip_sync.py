import json
from pathlib import Path

import numpy as np
import pytest

from faceloom.curation.audio.lip_sync import Delay, LipSync, lip_features, sound_features
from faceloom.curation.audio.sync_fit import SpeechRecording, compute_recovered_fraction, fit
from faceloom.errors import UserError
from tests.curation.talkers import Talker, talker


def talk(someone: Talker, sound: np.ndarray | None = None) -> SpeechRecording:
    heard = sound_features((someone.sound if sound is None else sound)[0])
    lips = lip_features(someone.lips, someone.times_s, 0.0, len(heard))
    return SpeechRecording(lips, heard, np.ones(len(heard), bool))


def delay(sync: LipSync, talk: SpeechRecording) -> Delay:
    return sync.delay(talk.lips, talk.sound)


@pytest.mark.parametrize("delay_ms", [-400, -200, 0, 200, 400])
def test_a_delay_is_found_with_its_sign(delay_ms: float) -> None:
    """The voice is as made up as the lips, and real ones open a little before they are heard: hence the tolerance."""
    found = delay(LipSync.read(), talk(talker(8, delay_ms)))
    assert found.offset_ms == pytest.approx(delay_ms, abs=60)
    assert found.gain > 1


def test_the_voice_of_another_does_not_go_with_the_lips() -> None:
    assert delay(LipSync.read(), talk(talker(16), talker(16, seed=1).sound)).gain < 0


def test_frames_without_a_face_are_bridged() -> None:
    someone = talker(8, 200)
    someone.lips[::9] = np.nan
    assert delay(LipSync.read(), talk(someone)).offset_ms == pytest.approx(200, abs=60)


def test_still_lips_and_silence_go_together_with_nothing() -> None:
    someone = talker(8)
    still = someone._replace(lips=np.ones_like(someone.lips))
    for odd in (talk(still), talk(someone, np.zeros_like(someone.sound))):
        assert delay(LipSync.read(), odd).gain < 0.1


def test_a_fit_needs_no_labels_and_bears_a_talk_that_is_out_of_sync(tmp_path: Path) -> None:
    talks = [talk(talker(8, 300 if seed == 3 else 0, seed)) for seed in range(8)]
    fitted = fit(talks)
    assert compute_recovered_fraction(fitted, [talk(talker(8, 0, seed)) for seed in range(20, 24)]) == 1
    assert delay(fitted, talks[3]).offset_ms == pytest.approx(300, abs=20)

    file = tmp_path / "fit.json"
    file.write_text(fitted.to_json("talkers"), "utf-8")
    assert delay(LipSync.read(str(file)), talks[3]) == pytest.approx(delay(fitted, talks[3]), abs=1e-2)


@pytest.mark.parametrize("change", [{"lips": [[1.0]]}, {"sound": None}, {"correlations": [2.0] * 8}])
def test_a_file_that_is_no_fit_is_refused_by_name(tmp_path: Path, change: dict[str, object]) -> None:
    file = tmp_path / "fit.json"
    file.write_text(json.dumps(json.loads(LipSync.read().to_json("")) | change), "utf-8")
    with pytest.raises(
        UserError, match=r"sound\.sync_fit: .*fit\.json is not a model from `faceloom calibrate --sync`"
    ):
        LipSync.read(str(file))
    with pytest.raises(UserError, match="No such file"):
        LipSync.read(str(tmp_path / "absent.json"))
