"""Estimate the signal-to-noise ratio and the bandwidth of audio.

The audio must be float32 ``[N]`` at 16 kHz, last at least a second, and not be silent.
"""

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from faceloom.curation.audio.speech import SOUND_RATE

_FFT_SIZE = 512
_BAND_START_BINS = [3, 16, 32, 64, 128]
"""The first FFT bin of each frequency band. Rumble below 90 Hz is left out, because it is hardly audible."""
_PAUSE_FRAMES = 5
"""The number of consecutive spectra that are averaged before pauses are sought."""
_NOISE_QUANTILE = 0.05
"""The quantile of a band's power that is taken as its noise floor."""
_UNUSED_BELOW_PEAK_DB = 55
"""A frequency counts as unused if it is more than this far below the strongest one."""


def compute_spectra(audio: np.ndarray, frame_size: int) -> np.ndarray:
    """Return the short-time Fourier transform, complex ``[T, frame_size / 2 + 1]``, with Hann windows that overlap by
    half.
    """
    frames = sliding_window_view(audio - audio.mean(), frame_size)[:: frame_size // 2]
    return np.fft.rfft(frames * np.hanning(frame_size).astype(np.float32))


def measure_snr_db(audio: np.ndarray) -> float:
    """Return how far the signal lies above the noise in its pauses, from -10 to 60 dB. Pauses are found separately in
    each band.
    """
    band_power = np.add.reduceat(np.abs(compute_spectra(audio, _FFT_SIZE)) ** 2, _BAND_START_BINS, axis=1)
    smoothed_power = sliding_window_view(band_power, _PAUSE_FRAMES, axis=0).mean(axis=2)
    noise_power = np.quantile(smoothed_power, _NOISE_QUANTILE, axis=0).sum()

    # The mean power is that of signal plus noise, so subtracting 1 from the ratio leaves signal over noise.
    return float(10 * np.log10(np.clip(band_power.mean(axis=0).sum() / (noise_power + 1e-12) - 1, 0.1, 1e6)))


def measure_bandwidth_hz(audio: np.ndarray) -> float:
    """Return the highest frequency that has significant power."""
    # Take a quantile over time rather than the mean, because a single click contains all frequencies.
    power = np.quantile(np.abs(compute_spectra(audio, _FFT_SIZE)) ** 2, 0.97, axis=0)
    is_used = power >= power[_BAND_START_BINS[0] :].max() * 10 ** (-_UNUSED_BELOW_PEAK_DB / 10)
    return float(np.flatnonzero(is_used)[-1] * SOUND_RATE / _FFT_SIZE)
