"""Detect music, even behind speech.

Notes hold their pitch longer than a voice does, and unlike hum, they change. Hand-made features capture these cues, and
a tiny neural network combines them. ``python -m bench.acoustics --fit`` trains its weights.
"""

from collections.abc import Mapping
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation.audio.acoustics import compute_spectra

_FFT_SIZE = 2048
"""The number of samples per spectrum. Spectra are 64 ms apart, and their bins 7.8 Hz."""
_BAND_EDGES = np.array([4, 12, 32, 64, 128, 256, 512])
"""The edges of the frequency bands, in FFT bins."""
_AMPLITUDE_FLOOR = 10 ** (-60 / 20)
"""The amplitude, relative to the RMS of all bins, below which sounds are ignored."""


def read_weights(file: Path) -> dict[str, np.ndarray]:
    """Load the weight matrices of the layers ``frame``, ``clip`` and ``score``. The last row of each is its bias."""
    with np.load(file, allow_pickle=False) as archive:
        return {name: archive[name].astype(np.float32) for name in archive}


def score_music(audio: np.ndarray, weights: Mapping[str, np.ndarray]) -> float:
    """Return a score from 0 to 1 for the presence of music. The volume does not matter.

    Args:
        audio: float32 ``[N]`` at 16 kHz, at least a second long.
        weights: The result of :func:`read_weights`.
    """

    def apply_layer(name: str, values: np.ndarray) -> np.ndarray:
        return np.asarray(values @ weights[name][:-1] + weights[name][-1])

    # Use three offsets, because whether a short note counts as sustained depends on where the frames begin.
    features = np.vstack([compute_music_features(audio[start:]) for start in (0, _FFT_SIZE // 6, _FFT_SIZE // 3)])
    pooled = apply_layer("frame", features).clip(0).mean(axis=0)
    logit = apply_layer("score", apply_layer("clip", pooled).clip(0))[0]

    # This is the logistic function, in a form that cannot overflow.
    return float(1 + np.tanh(logit / 2)) / 2


def compute_music_features(audio: np.ndarray) -> np.ndarray:
    """Return float32 features ``[T, 96]``. Each frame has 15 for each of six frequency bands, and six that describe the
    whole audio.
    """
    spectra = compute_spectra(audio, _FFT_SIZE)[:, : _BAND_EDGES[-1]]
    amplitude = np.abs(spectra) + 1e-9
    level = np.log(amplitude / np.sqrt(np.mean(amplitude**2)) + _AMPLITUDE_FLOOR)

    # Isolate the narrow spectral peaks, and then the parts of them that are not a constant hum.
    peaks = (level - cv2.blur(level, (13, 1))).clip(0, 2)
    ripple = peaks - cv2.blur(peaks, (13, 1))
    changing_ripple = ripple - ripple.mean(axis=0)
    above_hum = level - np.sort(level, axis=0)[len(level) // 10]
    notes = np.minimum(peaks, above_hum / 2)
    # The phase of a steady tone advances by the same angle in each step.
    phase = np.angle(spectra)
    steady_peaks = peaks * np.cos(np.roll(phase, 1, axis=0) - 2 * phase + np.roll(phase, -1, axis=0)).clip(0) ** 2

    # Collect the time-frequency maps that are averaged over each band, and those whose maximum is taken.
    averaged_maps = [level, above_hum, steady_peaks]
    averaged_maps += [ripple * np.roll(ripple, lag, axis=0) for lag in (0, 3, 8)]
    averaged_maps += [changing_ripple * np.roll(changing_ripple, lag, axis=0) for lag in (2, 4, 7)]
    maximised_maps = [
        level,
        _keep_sustained(steady_peaks, 3),
        _keep_sustained(peaks, 5),
        _keep_sustained(peaks, 12),
        _keep_sustained(notes, 4),
        _keep_sustained(notes, 8),
    ]

    # Describe the whole audio by four values for how well its tones are in tune, and two for its rhythm.
    global_features = [*_rate_tuning(_keep_sustained(steady_peaks, 3)), *_rate_tuning(_keep_sustained(peaks, 6))]
    global_features += [_rate_repeats(changing_ripple), _rate_repeats(np.diff(level[:, : _BAND_EDGES[1]], axis=0))]
    band_features = [
        np.add.reduceat(feature_map, _BAND_EDGES[:-1], axis=1) / np.diff(_BAND_EDGES) for feature_map in averaged_maps
    ]
    band_features += [np.maximum.reduceat(feature_map, _BAND_EDGES[:-1], axis=1) for feature_map in maximised_maps]
    return np.hstack([*band_features, np.tile(global_features, (len(level), 1))]).astype(np.float32)


def _keep_sustained(values: np.ndarray, num_frames: int) -> np.ndarray:
    """Return the running minimum of ``values[T, F]`` over ``num_frames`` frames, which keeps only what lasts that long."""
    return np.asarray(cv2.erode(values, np.ones((num_frames, 1), np.uint8)))


def _rate_tuning(tones: np.ndarray) -> list[float]:
    """Return how well ``tones[T, F]`` fit one scale of semitones, from 0 to 1, and the log strength of the tones that do."""
    bins = np.arange(_BAND_EDGES[2], _BAND_EDGES[-1])  # Lower semitones are too close together to be resolved.
    strength = (tones[:, bins] ** 2).mean(axis=0)

    # Give each frequency a phase that turns once per semitone. Tones of one scale then add up, and others cancel.
    tuned_strength = abs(strength @ np.exp(2j * np.pi * 12 * np.log2(bins)))
    return [tuned_strength / (strength.sum() + 1e-6), np.log(tuned_strength + 0.01)]


def _rate_repeats(values: np.ndarray) -> float:
    """Return the highest normalised autocorrelation of ``values[T, F]`` at lags of 0.4 to 2.5 s. A beat makes it high."""
    max_correlation = max(np.vdot(values[lag:], values[:-lag]) for lag in range(6, 40))
    return float(max_correlation / (np.vdot(values, values) + 1e-6))
