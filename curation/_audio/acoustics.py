"""How noisy and how narrow audio is. All audio is float32 ``[N]`` at 16 kHz, lasts a second or more, and is not silent."""

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from faceloom.curation._audio.speech import SOUND_RATE

_FRAME = 512
_BANDS = [3, 16, 32, 64, 128]  # first bins; rumble below 90 Hz is hardly heard
_PAUSE_FRAMES = 5
_PAUSE_SHARE = 0.05
_EMPTY_DB = 55  # below the strongest frequency


def compute_spectra(audio: np.ndarray, frame: int) -> np.ndarray:
    """Complex ``[T, frame / 2 + 1]``, for frames of so many samples that overlap by half."""
    frames = sliding_window_view(audio - audio.mean(), frame)[:: frame // 2]
    return np.fft.rfft(frames * np.hanning(frame).astype(np.float32))


def measure_snr_db(audio: np.ndarray) -> float:
    """How far the sound lies above what remains in its pauses, from -10 to 60. Each band has its own pauses."""
    power = np.add.reduceat(np.abs(compute_spectra(audio, _FRAME)) ** 2, _BANDS, axis=1)
    smooth = sliding_window_view(power, _PAUSE_FRAMES, axis=0).mean(axis=2)
    noise = np.quantile(smooth, _PAUSE_SHARE, axis=0).sum()
    return float(10 * np.log10(np.clip(power.mean(axis=0).sum() / (noise + 1e-12) - 1, 0.1, 1e6)))


def measure_bandwidth_hz(audio: np.ndarray) -> float:
    """The highest frequency that the sound uses."""
    # Not the mean, because one click has all frequencies.
    power = np.quantile(np.abs(compute_spectra(audio, _FRAME)) ** 2, 0.97, axis=0)
    used = power >= power[_BANDS[0] :].max() * 10 ** (-_EMPTY_DB / 10)
    return float(np.flatnonzero(used)[-1] * SOUND_RATE / _FRAME)
