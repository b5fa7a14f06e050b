"""Training examples for ``bench.sync_network``: a few seconds of a talk, as another face, room and camera might give them."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import scipy

from bench.audio.sync import Video
from faceloom.curation.audio.lip_sync import STEPS_PER_S, compute_mel_power
from faceloom.curation.audio.speech import FRAME_S, SPEECH
from faceloom.curation.audio.sync_network import (
    CONTEXT_STEPS,
    FEATURE_DELAY_S,
    NUM_BANDS,
    SPECTRA_PER_S,
    prepare_mouths,
    prepare_spectra,
)

_EXAMPLE_STEPS = 128 + 2 * CONTEXT_STEPS
_IDLE_PROBABILITY = 0.04
"""How often the mouth only jitters, and how often the audio is only noise. The towers learn to give no evidence then."""
_FRAME_RATES = (12, 12, 16, 25, 25)
"""A build for the paper's dataset analyses 12 frames per second, and those for other trainers more."""


@dataclass(frozen=True, eq=False)
class Talk:
    """A video with its mel spectra, and with the frames in which the face was found. Times count from its first frame."""

    video: Video
    power: np.ndarray
    mouths: np.ndarray
    times_s: np.ndarray

    @classmethod
    def from_video(cls, video: Video) -> "Talk":
        """Compute the spectra of a tracked video."""
        has_face = np.isfinite(video.mouths).all(axis=1)
        power = compute_mel_power(video.sound, SPECTRA_PER_S, NUM_BANDS).astype(np.float32)
        return cls(
            video, power, video.mouths[has_face].astype(np.float32), (video.times_s - video.times_s[0])[has_face]
        )

    @property
    def duration_s(self) -> float:
        """The length of the audio."""
        return len(self.power) / SPECTRA_PER_S

    @property
    def speech_s(self) -> float:
        """For how long somebody speaks."""
        return FRAME_S * float(np.sum(self.video.speech >= SPEECH))


def draw_example(
    talk: Talk, offset_s: float, others: Sequence[Talk], random: np.random.Generator
) -> tuple[np.ndarray, np.ndarray]:
    """Return the inputs of both towers for a random span of a talk, in sync and on every second step.

    Args:
        offset_s: By how much the talk's lips come later than its audio.
        others: The talks from which background voices are taken.
    """
    speed = np.exp(random.uniform(-0.2, 0.2))
    spare_s = talk.duration_s - speed * _EXAMPLE_STEPS / STEPS_PER_S
    start_s = random.uniform(min(0, spare_s), max(0, spare_s))
    step_times_s = start_s + offset_s + speed * (FEATURE_DELAY_S + np.arange(_EXAMPLE_STEPS) / STEPS_PER_S)
    indices = np.round(start_s * SPECTRA_PER_S + speed * np.arange(2 * _EXAMPLE_STEPS)).astype(int)
    spectra = prepare_spectra(_vary_audio(talk.power.take(indices, axis=0, mode="clip"), others, random))[::2]
    first_band = random.integers(NUM_BANDS)
    is_hidden = np.isin(np.arange(NUM_BANDS), first_band + np.arange(random.integers(6)))
    return _vary_mouths(talk, step_times_s, random)[::2], spectra * np.tile(~is_hidden, 2)


def _vary_mouths(talk: Talk, step_times_s: np.ndarray, random: np.random.Generator) -> np.ndarray:
    """Return the mouth's features at some times, from another frame rate, with other amplitudes and with jitter."""
    period_s = 1 / random.choice(_FRAME_RATES)
    frame_times_s = np.arange(step_times_s[0] - random.uniform(0, period_s), step_times_s[-1] + period_s, period_s)
    frames = np.unique(np.minimum(talk.times_s.searchsorted(frame_times_s - 0.02), len(talk.times_s) - 1))
    mouths = talk.mouths[np.zeros_like(frames) if random.random() < _IDLE_PROBABILITY else frames]
    mouths = mouths * np.exp(random.normal(0, 0.15, mouths.shape[1]) + random.normal(0, 0.25))
    mouths += random.normal(0, random.uniform(0, 0.03), mouths.shape)
    features = prepare_mouths(mouths, talk.times_s[frames], step_times_s)
    if random.random() < 0.1:  # The three main distances must do alone if the finer landmarks are poor.
        features[:, 3:] = 0
    return features


def _vary_audio(power: np.ndarray, others: Sequence[Talk], random: np.random.Generator) -> np.ndarray:
    """Return mel spectra with another vocal tract, and perhaps with echo, background sound, noise or a low bandwidth."""
    bands = np.clip(np.arange(NUM_BANDS) * np.exp(random.normal(0, 0.06)) + random.normal(0, 0.5), 0, NUM_BANDS - 1.001)
    lower = bands.astype(int)
    power = power[:, lower] * (lower + 1 - bands) + power[:, lower + 1] * (bands - lower)
    level = power.mean()
    if random.random() < 0.35:
        decay = random.uniform(0.6, 0.93)
        power += random.uniform(0.1, 1) * scipy.signal.lfilter([1 - decay], [1, -decay], power, axis=0)
    if random.random() < 0.3:  # A voice that is slowed down four times stands in for music.
        other = others[random.integers(len(others))].power
        indices = np.arange(len(power)) // random.choice([1, 1, 4]) + random.integers(len(other))
        background = other.take(indices, axis=0, mode="wrap")
        power += background * level / (background.mean() + 1e-9) * 10 ** random.uniform(-2.5, -0.7)
    if random.random() < 0.4:
        colour = power.mean(axis=0) * np.exp(np.linspace(0, random.uniform(0, 3), NUM_BANDS))
        power += 10 ** random.uniform(-3, -0.5) * colour * random.uniform(0.2, 1.8, power.shape)
    if random.random() < _IDLE_PROBABILITY:
        power = power.mean(axis=0) * random.gamma(np.geomspace(1.2, 6, NUM_BANDS), size=power.shape)
    if random.random() < 0.25:
        power[:, random.integers(26, NUM_BANDS) :] *= 1e-4
    return power
