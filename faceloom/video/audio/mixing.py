"""Mix audio channels so that a voice keeps its level, whichever channel it was recorded on.

Audio is float32 ``[channels, N]``, where 1 is full scale.
"""

from functools import cache
from typing import TYPE_CHECKING

import numpy as np

if TYPE_CHECKING:
    import av

SILENCE_AMPLITUDE = 0.001
"""Audio that never exceeds this amplitude (-60 dBFS) counts as silence."""
_MAX_AMPLITUDE = 0.999
_MIN_RELATIVE_POWER = 0.01
"""A channel with less than this fraction of the loudest channel's power counts as unused."""
_INVERTED_CORRELATION = -0.5
"""A channel whose correlation with the loudest one is lower counts as inverted. One that was wired the wrong way round
is near -1.
"""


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


def list_speaker_names(layout: "av.AudioLayout") -> list[str]:
    """Return FFmpeg's name for the loudspeaker of each channel, such as ``FL``, or [] if the file does not name them."""
    names = [channel.name for channel in layout.channels]
    return [] if "NONE" in names else names


def mix_channels(sound: np.ndarray, layout: "av.AudioLayout", num_channels: int) -> np.ndarray:
    """Mix audio to one or two channels. Mono is always made from the stereo mix, so both have the same content.

    Two channels are averaged, unless one of them is almost silent. The mono mix of more channels is scaled to be as loud
    as the loudest of those that it includes.

    Args:
        sound: The audio, ``[channels, N]``.
        layout: The layout of its channels.
        num_channels: The number of channels of the result. If it is 2, mono is duplicated.
    """
    if len(sound) <= 2:
        return _average_channels(sound) if num_channels == 1 else align_polarity(sound)[[0, -1]]

    weights = _get_stereo_weights(layout.name)
    is_included = weights.any(axis=0)
    power = sound.var(axis=1)

    # Without names, FFmpeg only guesses which channel is the subwoofer's. It must not drop the only one that is in use.
    if not list_speaker_names(layout) and power[is_included].max() < _MIN_RELATIVE_POWER * power.max():
        weights = np.where(is_included, weights, np.float32(0.5**0.5))
    stereo = weights @ sound
    if num_channels == 2:
        return align_polarity(stereo)
    mono = _average_channels(stereo)
    return np.asarray(mono * np.sqrt(power[weights.any(axis=0)].max() / mono.var()) if mono.var() else mono)


def _average_channels(sound: np.ndarray) -> np.ndarray:
    """Return the mean ``[1, N]`` of those channels that are in use."""
    if len(sound) == 1:
        return sound
    power = sound.var(axis=1)
    return np.asarray(align_polarity(sound)[~(power < _MIN_RELATIVE_POWER * power.max())].mean(axis=0, keepdims=True))


@cache
def _get_stereo_weights(layout_name: str) -> np.ndarray:
    """Return the matrix ``[2, channels]`` with which FFmpeg mixes a layout to stereo, or equal weights if it has none."""
    import av  # The settings import this module, and must need no decoder.

    layout = av.AudioLayout(layout_name)
    impulses = np.eye(layout.nb_channels, dtype=np.float32)
    frame = av.AudioFrame.from_ndarray(impulses.reshape(1, -1), format="flt", layout=layout)
    frame.sample_rate = 48_000
    try:
        (mixed,) = av.AudioResampler(format="flt", layout="stereo").resample(frame)
    except av.FFmpegError:
        return np.full((2, layout.nb_channels), 0.5**0.5, np.float32)
    return mixed.to_ndarray().reshape(-1, 2).T.copy()


def prevent_clipping(sound: np.ndarray) -> np.ndarray:
    """Return the audio, turned down if it reaches full scale. Lossy codecs, mixing and resampling can all overshoot."""
    peak = peak_amplitude(sound)
    return sound * np.float32(_MAX_AMPLITUDE / peak) if peak > _MAX_AMPLITUDE else sound
