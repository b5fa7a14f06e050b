"""Mixes channels so that a voice keeps its level, wherever it was recorded. Sound is float32 ``[channels, N]``."""

from collections.abc import Sequence

import numpy as np

SILENCE_AMPLITUDE = 0.001
"""Sound that never exceeds this (-60 dB of full scale) counts as none."""
_LOUDEST = 0.999
_DEAD = 0.01  # of the power of the loudest channel
_OPPOSED = -0.5  # the correlation of a channel that was wired the wrong way round is near -1
_WEIGHTS = {"FC": 1.0, "FL": 0.5**0.5, "FR": 0.5**0.5, "LFE": 0.0}  # FFmpeg's for mono; the others have 0.5


def peak_amplitude(sound: np.ndarray) -> float:
    """The largest value, of which 1 is full scale."""
    return float(np.abs(sound).max(initial=0))


def align_polarity(sound: np.ndarray) -> np.ndarray:
    """``sound`` with those channels inverted that would cancel the loudest."""
    if len(sound) == 1:
        return sound
    shared = np.cov(sound, bias=True)
    power = shared.diagonal()
    opposed = shared[power.argmax()] < _OPPOSED * np.sqrt(power * power.max())
    return np.where(opposed[:, None], -sound, sound) if opposed.any() else sound


def mix_to_mono(sound: np.ndarray, names: Sequence[str]) -> np.ndarray:
    """One channel ``[1, N]`` of those that FFmpeg calls ``names``.

    Two are averaged, unless one is dead. A mix of more is as loud as the loudest of them.
    """
    if len(sound) == 1:
        return sound
    if len(sound) == 2:
        power = sound.var(axis=1)
        return np.asarray(align_polarity(sound)[~(power < _DEAD * power.max())].mean(axis=0, keepdims=True))
    weights = np.array([_WEIGHTS.get(name, 0.5) for name in names], np.float32)
    heard = align_polarity(sound[weights > 0])
    mix = (weights[weights > 0, None] * heard).sum(axis=0, keepdims=True)
    return np.asarray(mix * (heard.std(axis=1).max() / mix.std()) if mix.std() else mix)


def prevent_clipping(sound: np.ndarray) -> np.ndarray:
    """``sound``, turned down if it reaches full scale. Lossy codecs, mixing and resampling all overshoot."""
    loudest = peak_amplitude(sound)
    return sound * np.float32(_LOUDEST / loudest) if loudest > _LOUDEST else sound
