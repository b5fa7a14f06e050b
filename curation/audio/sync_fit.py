"""Fit a :class:`faceloom.curation.audio.lip_sync.LipSync` model to footage of people who talk, without labels.

The method is canonical correlation analysis, with ridge regularisation, of lip features and audio features. These have
50 *steps* per second.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.curation.audio.lip_sync import STEPS_PER_S, LipSync
from faceloom.curation.audio.speech import FRAME_S, SPEECH

_NUM_PAIRS = 8
"""The number of canonical pairs that the model keeps."""
_RIDGE = 0.1
"""The regularisation that is added to each variance, relative to the mean variance."""
_TEST_DELAY_STEPS = (-20, -10, 10, 20)
"""The artificial delays with which a model is evaluated."""
_TOLERANCE_MS = 80
"""The largest error at which an artificial delay counts as found."""
_MAX_WEIGHT_STEPS = 10 * STEPS_PER_S
"""A recording with more steps of speech is weighted as if it had this many."""


@dataclass(frozen=True, eq=False)
class SpeechRecording:
    """The features of one recording of a person who talks, in N steps.

    Attributes:
        lips: The lip features, ``[N, L]``.
        sound: The audio features, ``[N, S]``.
        speech: Whether each step has speech, bool ``[N]``.
    """

    lips: np.ndarray
    sound: np.ndarray
    speech: np.ndarray

    @property
    def speech_s(self) -> float:
        """How long speech is heard, in seconds."""
        return float(self.speech.sum()) / STEPS_PER_S

    def delayed(self, steps: int) -> "SpeechRecording":
        """Return the recording with the lips delayed by ``steps``, which may be negative. It becomes shorter by as many
        steps.
        """
        length = len(self.speech) - abs(steps)
        lip_start = max(0, -steps)
        audio_start = max(0, steps)
        return SpeechRecording(
            self.lips[lip_start : lip_start + length],
            self.sound[audio_start : audio_start + length],
            self.speech[audio_start : audio_start + length],
        )


def fit(talks: Sequence[SpeechRecording]) -> LipSync:
    """Fit a model to recordings, nearly all of which must be in sync.

    The model is fitted twice. For the second fit, each recording is corrected by the delay that the first model finds
    in it.
    """
    initial_model = _fit_with_delays([(talk, 0) for talk in talks])
    delays_ms = (initial_model.delay(talk.lips, talk.sound).offset_ms for talk in talks)
    return _fit_with_delays(
        [(talk, round(delay_ms / 1000 * STEPS_PER_S)) for talk, delay_ms in zip(talks, delays_ms, strict=True)]
    )


def compute_recovered_fraction(sync: LipSync, talks: Sequence[SpeechRecording]) -> float:
    """Return the fraction of artificial delays that the model ``sync`` recovers to within 80 ms. The recordings must be
    in sync.
    """
    errors_ms = [
        sync.delay((delayed_talk := talk.delayed(steps)).lips, delayed_talk.sound).offset_ms
        - steps * 1000 / STEPS_PER_S
        for talk in talks
        for steps in _TEST_DELAY_STEPS
    ]
    return float(np.mean(np.abs(errors_ms) <= _TOLERANCE_MS))


def speech_in_steps(probabilities: np.ndarray, steps: int) -> np.ndarray:
    """Return whether each of the first ``steps`` steps has speech, as bool ``[steps]``.

    Args:
        probabilities: The probability of speech in each audio frame, ``[N]``, from a ``SpeechFinder``.
    """
    frame_indices = (np.arange(steps) / STEPS_PER_S / FRAME_S).astype(int)
    return np.asarray(probabilities[np.minimum(frame_indices, len(probabilities) - 1)] >= SPEECH)


def _fit_with_delays(talks: list[tuple[SpeechRecording, int]]) -> LipSync:
    """Run canonical correlation analysis on the steps that have speech.

    Args:
        talks: Each recording, with the number of steps by which its lips are late.
    """
    lips_size = talks[0][0].lips.shape[1]
    sound_size = talks[0][0].sound.shape[1]
    covariance = np.zeros((lips_size + sound_size,) * 2)
    total_weight = 0.0
    for talk, delay in talks:
        num_steps = len(talk.speech)
        lip_steps = slice(max(0, delay), num_steps + min(0, delay))
        audio_steps = slice(max(0, -delay), num_steps - max(0, delay))
        values = np.concatenate([talk.lips[lip_steps], talk.sound[audio_steps]], axis=1)[talk.speech[audio_steps]]
        talk_weight = min(len(values), _MAX_WEIGHT_STEPS)
        covariance += values.T @ values * talk_weight / max(1, len(values))
        total_weight += talk_weight
    covariance /= total_weight

    # The canonical pairs are the singular vectors of the whitened cross-covariance.
    lip_dims = slice(None, lips_size)
    audio_dims = slice(lips_size, None)
    lip_whitening = _compute_whitening(covariance[lip_dims, lip_dims])
    audio_whitening = _compute_whitening(covariance[audio_dims, audio_dims])
    left, correlations, right = np.linalg.svd(lip_whitening @ covariance[lip_dims, audio_dims] @ audio_whitening)
    return LipSync(
        lip_whitening @ left[:, :_NUM_PAIRS], audio_whitening @ right[:_NUM_PAIRS].T, correlations[:_NUM_PAIRS]
    )


def _compute_whitening(covariance: np.ndarray) -> np.ndarray:
    """Return the symmetric matrix that whitens data with this covariance, after a ridge has been added to it."""
    size = len(covariance)
    variances, axes = np.linalg.eigh(covariance + _RIDGE * np.trace(covariance) / size * np.eye(size))
    return np.asarray(axes / np.sqrt(variances) @ axes.T)
