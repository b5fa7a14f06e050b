"""The network that compares mouth landmarks with audio, against PyTorch and on an unseen real speaker."""

import numpy as np
import pytest
import torch

from bench.audio.sync import read
from bench.fitting.sync_network import Tower
from faceloom.curation.audio.recording_sync import decide_sync, measure_evidence
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.audio.sync_network import CONTEXT_STEPS, MOUTH_SIZE, NUM_BANDS, SyncNetwork, mouth_shape
from faceloom.curation.measure.sound_limits import AUDIO_LIMITS
from faceloom.weights.own import WeightsConfig
from tests import videos
from tests.e2e.speaking_man import FPS, speech

NETWORK = SyncNetwork.read(WeightsConfig().sync_network)


@pytest.fixture(scope="module", params=[12, 25])
def man(request, task_file, tmp_path_factory):
    frames, voice = speech()
    path = videos.write(tmp_path_factory.mktemp("man") / "man.mp4", frames, rate=FPS, sound=voice)
    (video,) = read([path], fps=request.param)
    return video


def decide(man, audio):
    return decide_sync([measure_evidence(NETWORK, man.mouths, man.times_s, audio)])[0]


@pytest.mark.parametrize(("name", "num_inputs"), [("mouth", MOUTH_SIZE), ("audio", 2 * NUM_BANDS)])
def test_even_and_odd_steps_are_embedded_as_in_training(name, num_inputs):
    tower = Tower(num_inputs).eval()
    tower.load_state_dict({key: torch.from_numpy(NETWORK.tensors[f"{name}.{key}"]) for key in tower.state_dict()})
    features = np.random.default_rng(0).normal(size=(101, num_inputs)).astype(np.float32)
    embeddings = NETWORK.run_tower(name, features)
    padded = np.pad(features, ((CONTEXT_STEPS, CONTEXT_STEPS), (0, 0)))
    for first in 0, 1:
        expected = tower(torch.from_numpy(padded[None, first::2]))[0].detach()
        np.testing.assert_allclose(embeddings[first::2], expected, atol=1e-4)


def test_a_lost_face_has_no_shape():
    assert np.isnan(mouth_shape(np.full((2, 478, 3), np.nan))).all(axis=1).tolist() == [True, True]


@pytest.mark.parametrize("late_ms", [-200, 200])
def test_one_short_shot_of_real_speech_gives_its_offset(man, late_ms):
    own_ms = decide(man, man.sound).get_offset_ms()
    assert abs(own_ms) < 80
    decision = decide(man, np.roll(man.sound, late_ms * SOUND_RATE // 1000))
    assert decision.get_offset_ms() == pytest.approx(own_ms - late_ms, abs=20)
    assert decision.get_gain() > 2 * AUDIO_LIMITS["min_sync_gain"]


def test_one_short_shot_with_other_words_in_the_same_voice_is_usually_rejected_and_never_shifted(man):
    decisions = [decide(man, np.roll(man.sound, round(s * SOUND_RATE))) for s in np.linspace(1, 3.2, 10)]
    assert sum(decision.get_gain() < AUDIO_LIMITS["min_sync_gain"] for decision in decisions) >= 6
    assert all(abs(decision.get_offset_ms() or 0) <= 80 for decision in decisions)


def test_still_lips_and_silence_are_no_evidence(man):
    jitter = np.random.default_rng(0).normal(0, 0.005, man.mouths.shape)
    usual, still, silent = (
        measure_evidence(NETWORK, mouths, man.times_s, audio).weights_s.sum()
        for mouths, audio in ((man.mouths, man.sound), (man.mouths[0] + jitter, man.sound), (man.mouths, 0 * man.sound))
    )
    assert max(still, silent) < 0.1 * usual
