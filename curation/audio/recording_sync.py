"""Decide the offset between lips and audio for a whole video, and whether each voice belongs to its lips.

A few seconds of speech often match best at a wrong delay, by chance. But the shots of one recording share their offset,
so their evidence is pooled, by a hidden Markov model over *sections* of about a second. Its state has three parts:

- whether the voice belongs to the lips, which it does not for a listener or a voice-over;
- the *level* of the match that such a voice reaches, which depends on speaker, image and microphone, and is 0 if dubbed;
- the delay.

Level and delay last until another recording begins, which is unlikely at a cut and far more so within a shot. So a shot
gets an offset of its own only on strong evidence. Large delays are rare, and therefore need more evidence than small
ones.

The constants were chosen with ``bench.sync_shots``.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

import numpy as np

from faceloom.curation.audio.lip_sync import MAX_STEPS, STEPS_PER_S, LipSync, compute_running_mean
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.audio.sync_network import SyncNetwork

type SyncModel = SyncNetwork | LipSync
"""What compares lips with audio: Faceloom's own network, or a linear fit to the user's footage."""

USUAL_LEVEL = 2.0
"""The mean match of ordinary speech at its true delay."""
MIN_SHOT_S = 2 * MAX_STEPS / STEPS_PER_S
"""The shortest time over which lips and audio can be compared."""

_DELAYS_MS = np.arange(-MAX_STEPS, MAX_STEPS + 1) * 1000 / STEPS_PER_S
_LEVELS = np.array([0.0, 1.0, 1.7, 2.4])
"""The mean matches that a recording may have at its true delay. The first is that of a dubbed recording."""
_LEVEL_PRIOR = np.array([0.05, 0.24, 0.33, 0.38])
_GAIN_PER_LEVEL = 0.3
"""Converts a level to the scale of ``sync_gain``, on which ordinary speech scores about 0.5."""
_USUAL_OFFSET_MS = 80.0
"""The standard deviation of the offsets of ordinary web videos."""
_ODD_OFFSET_PROBABILITY = 0.05
"""The probability that a recording's offset is not a usual one, and may be anything."""
_USUAL_OFFSETS = np.exp(-((_DELAYS_MS / _USUAL_OFFSET_MS) ** 2) / 2)
_ODD_OFFSETS = np.full(len(_DELAYS_MS), _ODD_OFFSET_PROBABILITY / len(_DELAYS_MS))
DELAY_PRIOR = (1 - _ODD_OFFSET_PROBABILITY) * _USUAL_OFFSETS / _USUAL_OFFSETS.sum() + _ODD_OFFSETS
"""The probability of each delay, before any evidence."""
MATCH_VARIANCE = 0.9
"""The assumed variance of the mean match over one second."""
_OTHER_VOICE_PROBABILITY = 0.07
"""The probability that a voice does not belong to the moving lips, in a recording that is not dubbed."""
_NEW_RECORDING_PROBABILITIES = (1e-5, 0.03)
"""The probability that level and delay are drawn anew from one section to the next: within a shot, and at a cut."""
_NEW_VOICE_PROBABILITIES = (0.005, 0.6)
"""The same for whether the voice belongs to the lips."""
_TOLERANCE_MS = 60.0
_MIN_CONFIDENCE = 0.9
"""An offset is reported only if the true one lies within :data:`_TOLERANCE_MS` of it with this probability."""
_MAX_FACE_DISTANCE_S = 0.3
"""The lips are unknown at times that are further than this from a frame in which the face was found."""


@dataclass(frozen=True, eq=False)
class SyncEvidence:
    """How well one face's lips match the audio in each of the N sections of a shot.

    Attributes:
        times_s: The middle of each section, ``[N]``.
        matches: The local correlation at each of D delays, summed over the seconds of each section, float32
            ``[N, D]``.
        weights_s: For how long the lips move and the audio varies in each section, ``[N]``.

    Both count each second as often as the model's ``precision`` says.
    """

    times_s: np.ndarray
    matches: np.ndarray
    weights_s: np.ndarray


NO_EVIDENCE = SyncEvidence(np.zeros(0), np.zeros((0, len(_DELAYS_MS)), np.float32), np.zeros(0))
"""The evidence of a shot without audio."""


@dataclass(frozen=True, eq=False)
class SyncDecision:
    """What was decided for N sections of one face.

    Attributes:
        times_s: The middle of each section, ``[N]``.
        offsets_ms: By how much the lips come later than the audio, ``[N]``; NaN where the evidence is too weak.
        gains: The expected match of lips and voice, ``[N]``. It nears 0 as the evidence for another voice grows.
    """

    times_s: np.ndarray
    offsets_ms: np.ndarray
    gains: np.ndarray

    @classmethod
    def concatenate(cls, decisions: Sequence["SyncDecision"]) -> "SyncDecision":
        """Join the decisions for the shots of one face. Without any, the result has no sections."""
        columns = ("times_s", "offsets_ms", "gains")
        return cls(*(np.concatenate([[], *(getattr(decision, name) for decision in decisions)]) for name in columns))

    def get_offset_ms(self, start_s: float = -np.inf, stop_s: float = np.inf) -> float | None:
        """Return the offset that more than half of a time span has, or None if there is none."""
        span_offsets_ms = self.offsets_ms[(start_s <= self.times_s) & (self.times_s < stop_s)]
        offsets_ms, counts = np.unique(span_offsets_ms[np.isfinite(span_offsets_ms)], return_counts=True)
        return next(map(float, offsets_ms[2 * counts > len(span_offsets_ms)]), None)

    def get_gain(self, start_s: float = -np.inf, stop_s: float = np.inf) -> float | None:
        """Return the mean gain of a time span, or None if it has no section."""
        gains = self.gains[(start_s <= self.times_s) & (self.times_s < stop_s)]
        return float(gains.mean()) if len(gains) else None


def measure_evidence(model: SyncModel, lips: np.ndarray, times_s: np.ndarray, audio: np.ndarray) -> SyncEvidence:
    """Compare the lips in one shot with its audio. The result is empty for a shot below :data:`MIN_SHOT_S`.

    Args:
        lips: The result of ``mouth_shape``, ``[T, M]``; NaN where the face is lost.
        times_s: The time of each shape, ``[T]``.
        audio: Mono audio at 16 kHz from the first of these times on, ``[N]``.
    """
    if len(audio) < MIN_SHOT_S * SOUND_RATE:
        return NO_EVIDENCE
    embeddings = model.embed(lips, times_s, audio)
    num_steps = len(embeddings.audio)
    step_times_s = times_s[0] + np.arange(num_steps) / STEPS_PER_S
    face_times_s = times_s[np.isfinite(lips).all(axis=1)]
    is_known = np.searchsorted(face_times_s, step_times_s + _MAX_FACE_DISTANCE_S) > np.searchsorted(
        face_times_s, step_times_s - _MAX_FACE_DISTANCE_S
    )
    lip_values = embeddings.lips * is_known[:, None]
    lip_power, audio_power = (
        compute_running_mean((values**2).mean(axis=1), STEPS_PER_S // 2) for values in (lip_values, embeddings.audio)
    )
    weighted_audio = embeddings.audio * embeddings.match_scale
    padded_lips = np.pad(lip_values, ((MAX_STEPS, MAX_STEPS), (0, 0)))
    delayed_lips = np.lib.stride_tricks.sliding_window_view(padded_lips, len(_DELAYS_MS), axis=0)
    matches = np.einsum("nkd,nk->nd", delayed_lips, weighted_audio)

    edges = np.linspace(0, num_steps, round(num_steps / STEPS_PER_S) + 1).astype(int)
    step_s = embeddings.precision / STEPS_PER_S
    return SyncEvidence(
        step_times_s[(edges[:-1] + edges[1:]) // 2],
        (np.add.reduceat(matches, edges[:-1]) * step_s).astype(np.float32),
        np.add.reduceat(lip_power * audio_power, edges[:-1]) * step_s,
    )


def decide_sync(shots: Sequence[SyncEvidence]) -> list[SyncDecision]:
    """Return the decision for each shot of a video. The shots must be in chronological order."""
    if not any(len(shot.times_s) for shot in shots):
        return [SyncDecision.concatenate([])] * len(shots)
    shot_starts = np.cumsum([0, *(len(shot.times_s) for shot in shots)])
    matches = np.concatenate([shot.matches for shot in shots])
    weights_s = np.concatenate([shot.weights_s for shot in shots])
    posterior = _compute_posterior(matches, weights_s, np.isin(np.arange(len(matches)), shot_starts))
    offsets_ms = _choose_offsets(posterior.sum(axis=(1, 2)))
    levels = posterior[:, 1].sum(axis=2) @ _LEVELS
    # The gains become part of cache keys, which must not depend on the processor's rounding.
    gains = (levels * _GAIN_PER_LEVEL).round(3)
    return [
        SyncDecision(shot.times_s, offsets_ms[start:stop], gains[start:stop])
        for shot, (start, stop) in zip(shots, pairwise(shot_starts), strict=True)
    ]


def _compute_posterior(matches: np.ndarray, weights_s: np.ndarray, follows_cut: np.ndarray) -> np.ndarray:
    """Run the forward-backward algorithm over N sections.

    Returns:
        The probability of each state, ``[N, 2, L, D]``. The axes after the first are whether the voice belongs to the
        lips, the level and the delay.
    """
    recording_prior = np.outer(_LEVEL_PRIOR, DELAY_PRIOR)
    voice_prior = np.array([_OTHER_VOICE_PROBABILITY, 1 - _OTHER_VOICE_PROBABILITY])[:, None, None]
    prior = voice_prior * recording_prior

    # A match is Gaussian, with the mean 0 for another voice.
    means = np.stack([np.zeros_like(_LEVELS), _LEVELS])[:, :, None]
    likelihoods = np.exp(
        (means * matches[:, None, None, :] - means**2 / 2 * weights_s[:, None, None, None]) / MATCH_VARIANCE
    )

    def advance(belief: np.ndarray, is_cut: bool) -> np.ndarray:
        belief = belief / belief.sum()
        belief += _NEW_VOICE_PROBABILITIES[is_cut] * (voice_prior * belief.sum(axis=0) - belief)
        redrawn = recording_prior * belief.sum(axis=(1, 2), keepdims=True)
        return np.asarray(belief + _NEW_RECORDING_PROBABILITIES[is_cut] * (redrawn - belief))

    posterior = np.empty_like(likelihoods)
    belief = prior
    for section, is_cut in enumerate(follows_cut.tolist()):
        belief = posterior[section] = advance(belief, is_cut) * likelihoods[section]

    # States are redrawn from the prior, so the chain is reversible, and the same step leads backwards.
    belief = prior
    for section, is_cut in reversed([*enumerate(follows_cut.tolist())]):
        posterior[section] *= belief / prior
        belief = advance(belief * likelihoods[section], is_cut)
    return np.asarray(posterior / posterior.sum(axis=(1, 2, 3), keepdims=True))


def _choose_offsets(probabilities: np.ndarray) -> np.ndarray:
    """Return each section's offset in whole ms, or NaN, from the probability of each delay, ``[N, D]``.

    The sections of one recording get the same offset. A recording ends where the likeliest delay jumps.
    """
    likeliest_ms = _DELAYS_MS[probabilities.argmax(axis=1)]
    jumps = np.flatnonzero(np.abs(np.diff(likeliest_ms)) > _TOLERANCE_MS) + 1
    offsets_ms = []
    for recording in np.split(probabilities, jumps):
        pooled = recording.sum(axis=0)
        is_near = np.abs(_DELAYS_MS - _DELAYS_MS[pooled.argmax()]) <= _TOLERANCE_MS
        offset_ms = round(np.average(_DELAYS_MS, weights=pooled * is_near))
        confidences = recording @ (np.abs(_DELAYS_MS - offset_ms) <= _TOLERANCE_MS)
        offsets_ms.append(np.where(confidences >= _MIN_CONFIDENCE, offset_ms, np.nan))
    return np.concatenate(offsets_ms)
