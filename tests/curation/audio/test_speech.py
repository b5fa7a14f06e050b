import numpy as np
import pytest

from faceloom.curation.audio.speech import SpeechFinder
from faceloom.weights.models import sha256_of
from tests import fetched

RATE = 16_000
# What Silero's own release, run by PyTorch, says of frames 20 to 39 of `vowels`.
BY_SILERO = (
    *(0.0048, 0.7344, 0.5564, 0.3498, 0.1437, 0.1254, 0.0931, 0.0404, 0.0237, 0.0248),
    *(0.0262, 0.4347, 0.1352, 0.3306, 0.1975, 0.3529, 0.0939, 0.0538, 0.0153, 0.0090),
)


@pytest.fixture(scope="module")
def finder() -> SpeechFinder:
    return SpeechFinder(fetched.model("silero_vad"))


@pytest.fixture(scope="module")
def vowels() -> np.ndarray:
    """Two seconds in which something like a vowel rises and falls again and again, in noise."""
    time_s = np.arange(2 * RATE) / RATE
    pitch = 120 + 30 * np.sin(2 * np.pi * 1.5 * time_s)
    phase = 2 * np.pi * np.cumsum(pitch) / RATE
    tone = sum(np.sin(k * phase) / (1 + ((k * pitch - 600) / 300) ** 2) for k in range(1, 25))
    loudness = np.clip(np.sin(2 * np.pi * 3 * time_s), 0, None) * (time_s > 0.5)
    noise = np.random.default_rng(5).normal(0, 0.003, len(time_s))
    return (0.2 * tone * loudness + noise).astype(np.float32)[None]


def test_speech_has_the_probability_that_silero_gives_it(finder: SpeechFinder, vowels: np.ndarray) -> None:
    found = finder.probabilities([vowels])
    assert len(found) == 63  # frames of 512 samples, the last one filled up
    np.testing.assert_allclose(found[20:40], BY_SILERO, atol=1e-4)


def test_it_does_not_matter_in_which_blocks_sound_comes(finder: SpeechFinder, vowels: np.ndarray) -> None:
    long = np.tile(vowels, 10)  # more than is computed at once
    blocks = np.split(long, np.arange(777, long.shape[1], 777), axis=1)
    np.testing.assert_allclose(finder.probabilities(blocks), finder.probabilities([long]), atol=1e-5)


def test_no_sound_has_no_speech(finder: SpeechFinder) -> None:
    assert len(finder.probabilities([])) == 0


def test_the_state_of_the_model_carries_over_from_batch_to_batch(finder: SpeechFinder, vowels: np.ndarray, monkeypatch):
    monkeypatch.setattr("faceloom.curation.audio.speech._BATCH_FRAMES", 7)
    np.testing.assert_allclose(finder.probabilities([vowels])[20:40], BY_SILERO, atol=1e-4)


def test_stored_results_know_the_model_by_the_hash_of_its_torchscript_file() -> None:
    """With another hash, earlier builds could neither be resumed nor lend their analysis of speech."""
    assert sha256_of("silero_vad") == "e1122837f4154c511485fe0b9c64455f7b929c96fbb8d79fbdb336383ebd3720"
