"""Mix audio channels so that a voice keeps its level, whichever channel it was recorded on.

Audio is float32 ``[channels, N]``, where 1 is full scale.
"""

from collections.abc import Sequence

import numpy as np

SILENCE_AMPLITUDE = 0.001
"""Audio that never exceeds this amplitude (-60 dBFS) counts as silence."""
_MAX_AMPLITUDE = 0.999
_MIN_RELATIVE_POWER = 0.01
"""A channel with less than this fraction of the loudest channel's power counts as unused."""
_INVERTED_CORRELATION = -0.5
"""A channel whose correlation with the loudest one is lower counts as inverted. One that was wired the wrong way round
is near -1.
"""
_DOWNMIX_WEIGHTS = {"FC": 1.0, "FL": 0.5**0.5, "FR": 0.5**0.5, "LFE": 0.0}
"""FFmpeg's channel weights for a mono downmix. Channels that are not listed have a weight of 0.5."""


def peak_amplitude(sound: np.ndarray) -> float:
    """Return the largest absolute sample value, where 1 is full scale."""
    return float(np.abs(sound).max(initial=0))


def align_polarity(sound: np.ndarray) -> np.ndarray:
    """Return the audio with those channels inverted that would cancel the loudest channel in a mix."""
    if len(sound) == 1:
        return sound
    covariance = np.cov(sound, bias=True)
    power = covariance.diagonal()

    # Test each channel's correlation with the loudest one. It is multiplied out, so that a silent channel causes no
    # division by 0.
    is_inverted = covariance[power.argmax()] < _INVERTED_CORRELATION * np.sqrt(power * power.max())
    return np.where(is_inverted[:, None], -sound, sound) if is_inverted.any() else sound


def mix_to_mono(sound: np.ndarray, channel_names: Sequence[str]) -> np.ndarray:
    """Mix audio down to one channel, ``[1, N]``.

    Two channels are averaged, unless one of them is almost silent. A mix of more channels is scaled to be as loud as
    the loudest of those that it includes.

    Args:
        sound: The audio, ``[channels, N]``.
        channel_names: FFmpeg's name for each channel, such as ``FL``.
    """
    if len(sound) == 1:
        return sound
    if len(sound) == 2:
        power = sound.var(axis=1)
        return np.asarray(
            align_polarity(sound)[~(power < _MIN_RELATIVE_POWER * power.max())].mean(axis=0, keepdims=True)
        )
    weights = np.array([_DOWNMIX_WEIGHTS.get(name, 0.5) for name in channel_names], np.float32)
    mixed_channels = align_polarity(sound[weights > 0])
    mix = (weights[weights > 0, None] * mixed_channels).sum(axis=0, keepdims=True)
    return np.asarray(mix * (mixed_channels.std(axis=1).max() / mix.std()) if mix.std() else mix)


def prevent_clipping(sound: np.ndarray) -> np.ndarray:
    """Return the audio, turned down if it reaches full scale. Lossy codecs, mixing and resampling can all overshoot."""
    peak = peak_amplitude(sound)
    return sound * np.float32(_MAX_AMPLITUDE / peak) if peak > _MAX_AMPLITUDE else sound
