"""A real voice with music, hum, noise and filters that the network was not fitted on."""

from types import SimpleNamespace

import numpy as np
import pytest
from scipy import signal

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.audio.stored_music import MAX_REFERENCE_MUSIC_SCORE, MIN_MUSIC_SCORE
from faceloom.curation.measure.acoustics import Acoustics
from faceloom.video.sample_video import read_sound
from tests import fetched

RATE = 16_000
TIME = np.arange(5 * RATE) / RATE
HISS = np.random.default_rng(0).normal(size=len(TIME))
HUM = sum(np.sin(2 * np.pi * 50 * order * TIME) / order for order in range(1, 12))
ROOT_HZ = 220 * 2 ** (np.array([0, 5, 7, 3, 10, 2, 0])[(TIME / 0.75).astype(int)] / 12)
CHORDS = sum(np.sin(2 * np.pi * ROOT_HZ * ratio * TIME) for ratio in (0.5, 1, 1.26, 1.5, 2, 3)) / (1 + TIME % 0.75)


@pytest.fixture(scope="module")
def voice():
    return read_sound(str(fetched.model("demo/two_men.mp4")), 4, 5, False, RATE, 1)[0]


def measure(audio):
    window = SimpleNamespace(audio=lambda: None if audio is None else audio.astype(np.float32))
    return Acoustics().using(Acoustics().load("cpu"))(window)


def mix(voice, other, below_db):
    return voice + other / other.std() * voice.std() / 10 ** (below_db / 20)


@pytest.mark.parametrize("below_db", [0, 10])
def test_chords_are_music_and_hum_hiss_and_echoes_are_not(voice, below_db):
    assert measure(mix(voice, CHORDS, below_db))["music"] > MIN_MUSIC_SCORE
    echoes = signal.fftconvolve(voice, HISS * np.exp(-10 * TIME))[: len(voice)]
    for other in (voice, HUM, HISS, echoes):
        assert measure(mix(voice, other, below_db))["music"] < MAX_REFERENCE_MUSIC_SCORE


@pytest.mark.parametrize("below_db", [0, 5, 10])
def test_the_level_of_noise_is_found(voice, below_db):
    assert measure(mix(voice, HISS, below_db))["snr_db"] == pytest.approx(below_db, abs=2.5)


@pytest.mark.parametrize("rate", [4000, 8000])
def test_the_bandwidth_is_half_of_an_earlier_sample_rate(voice, rate):
    narrow = signal.resample(signal.resample(voice, 5 * rate), len(voice))
    narrow[RATE] = 1  # a click
    assert measure(narrow)["bandwidth_hz"] == pytest.approx(rate / 2, abs=200)
    assert measure(voice)["bandwidth_hz"] > 4500


def test_volume_and_padding_change_nothing(voice):
    sound = mix(voice, CHORDS, 20)
    assert measure(np.pad(sound / 10, RATE)) == pytest.approx(measure(sound), abs=0.01)


@pytest.mark.parametrize("audio", [None, 0 * TIME, np.nan * TIME, HISS[: RATE - 1]])
def test_without_sound_nothing_is_known(audio):
    assert set(measure(audio).values()) == {None}


@pytest.mark.parametrize("audio", [HISS[:RATE], np.ones(RATE)])
def test_a_second_of_anything_gives_numbers(audio):
    assert np.isfinite([*measure(audio).values()]).all()


def test_only_new_builds_for_models_with_audio_measure_it():
    targets = None, "musubi", "ltx2", "diffsynth:s2v"
    assert ["acoustics" in BuildRecipe(each).make_config().measures for each in targets] == [False, False, True, True]
    assert "acoustics" not in BuildRecipe("ltx2").make_config(stored_settings={"measures": {"speaker": {}}}).measures
