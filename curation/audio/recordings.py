"""Compare two recordings of the same seconds: whether they hold the same words, how far apart, and which is cleaner.

The comparison uses the *envelope* of a recording: its power over time in each frequency band of telephone speech. It
therefore ignores the level, the tone and the sample rate, and works for different microphones, whose waveforms differ.
"""

from itertools import pairwise
from typing import NamedTuple

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from faceloom.curation.audio.acoustics import compute_spectra
from faceloom.curation.audio.speech import SOUND_RATE

_FFT_SIZE = 256
_STEP_S = _FFT_SIZE / 2 / SOUND_RATE
"""The time between two values of an envelope."""
_BAND_EDGE_BINS = (3, 6, 9, 13, 18, 24, 32, 42, 54)
"""The limits of the frequency bands, from 190 to 3400 Hz."""
_SMOOTHING_STEPS = 5
_SYLLABLE_STEPS = 31
"""Only changes within about this many steps are compared, because a dub has the same phrases at the same times."""
_MAX_LAG_S = 2.0
_PEAK_QUANTILE = 0.98
"""A band's power is capped at this quantile, so that a knock on one microphone does not outweigh the speech."""
_FLOOR = 1e-4
"""A band's power counts as at least this fraction of its mean. Fainter noise is inaudible, so removing it gains nothing."""


class RecordingComparison(NamedTuple):
    """How a recording differs from a reference.

    Attributes:
        correlation: That of the aligned envelopes. It is near 1 for a copy, and near 0 for other words.
        lag_s: How much later the recording has each sound.
        cleaner_by_db: How much deeper the dips between its sounds are. Noise, music and echo all fill these dips.
    """

    correlation: float
    lag_s: float
    cleaner_by_db: float


def compute_envelope(audio: np.ndarray) -> np.ndarray:
    """Return the envelope ``[T, bands]`` of audio ``[N]`` at 16 kHz, which must last at least half a second."""
    power = np.abs(compute_spectra(audio, _FFT_SIZE)) ** 2
    bands = np.stack([power[:, low:high].sum(axis=1) for low, high in pairwise(_BAND_EDGE_BINS)], axis=1)
    envelope = _smooth(bands, _SMOOTHING_STEPS)
    return np.asarray(np.minimum(envelope, np.quantile(envelope, _PEAK_QUANTILE, axis=0)))


def compare_recordings(reference: np.ndarray, other: np.ndarray) -> RecordingComparison:
    """Compare two envelopes of the same length, which may be up to two seconds apart."""
    changes = [envelope - _smooth(envelope, _SYLLABLE_STEPS) for envelope in (reference, other)]
    num_steps = len(reference)
    first, second = (
        np.fft.rfft(change / (np.linalg.norm(change, axis=0) + 1e-20), 2 * num_steps, axis=0) for change in changes
    )
    correlations = np.fft.irfft((first.conj() * second).mean(axis=1))
    max_lag = min(round(_MAX_LAG_S / _STEP_S), num_steps // 2)
    lag = max(range(-max_lag, max_lag + 1), key=correlations.__getitem__)

    # Compare only the time that both have. Digital silence comes from a gap in a track rather than from a quiet room.
    start = max(0, -lag)
    stop = min(num_steps, num_steps - lag)
    aligned = np.stack([reference[start:stop], other[start + lag : stop + lag]])
    power = aligned.sum(axis=2)
    aligned = aligned[:, (power > 1e-9 * power.mean(axis=1, keepdims=True)).all(axis=0)]
    cleaner_by_db = _measure_dips_db(aligned[1]) - _measure_dips_db(aligned[0]) if aligned.size else 0.0
    return RecordingComparison(float(correlations[lag]), lag * _STEP_S, cleaner_by_db)


def _measure_dips_db(envelope: np.ndarray) -> float:
    """Return by how many dB a band typically lies below its mean power."""
    return float(-10 * np.log10(envelope / (envelope.mean(axis=0) + 1e-20) + _FLOOR).mean())


def _smooth(values: np.ndarray, num_steps: int) -> np.ndarray:
    """Return the centred moving average of ``values[T, bands]`` over an odd number of steps."""
    padded = np.pad(values, ((num_steps // 2, num_steps // 2), (0, 0)), mode="edge")
    return np.asarray(sliding_window_view(padded, num_steps, axis=0).mean(axis=2))
