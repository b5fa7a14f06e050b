"""Finds music, also under speech: notes hold their pitch longer than a voice does, and unlike hum, they change.

A tiny network weighs these cues. ``python -m bench.acoustics --fit`` makes its weights.
"""

from collections.abc import Mapping
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation._audio.acoustics import compute_spectra

_FRAME = 2048  # a step is 64 ms, and a bin 7.8 Hz
_EDGES = np.array([4, 12, 32, 64, 128, 256, 512])  # of the bands, in bins
_FLOOR = 10 ** (-60 / 20)  # of the mean amplitude; fainter sounds do not count


def read_weights(file: Path) -> dict[str, np.ndarray]:
    """The matrices of the layers ``frame``, ``clip`` and ``score``. The last row of each is its bias."""
    with np.load(file, allow_pickle=False) as stored:
        return {name: stored[name].astype(np.float32) for name in stored}


def score_music(audio: np.ndarray, weights: Mapping[str, np.ndarray]) -> float:
    """From 0 to 1, for float32 ``audio[N]`` at 16 kHz that lasts a second or more. Its volume does not matter."""

    def apply(name: str, values: np.ndarray) -> np.ndarray:
        return np.asarray(values @ weights[name][:-1] + weights[name][-1])

    # Whether a short note counts as held depends on where the frames begin.
    cues = np.vstack([compute_music_features(audio[start:]) for start in (0, _FRAME // 6, _FRAME // 3)])
    pooled = apply("frame", cues).clip(0).mean(axis=0)
    logit = apply("score", apply("clip", pooled).clip(0))[0]
    return float(1 + np.tanh(logit / 2)) / 2


def compute_music_features(audio: np.ndarray) -> np.ndarray:
    """float32 ``[T, 96]``: 15 cues for each band of each frame, and six of the whole clip."""
    spectra = compute_spectra(audio, _FRAME)[:, : _EDGES[-1]]
    amplitude = np.abs(spectra) + 1e-9
    level = np.log(amplitude / np.sqrt(np.mean(amplitude**2)) + _FLOOR)
    peaks = (level - cv2.blur(level, (13, 1))).clip(0, 2)
    ripple = peaks - cv2.blur(peaks, (13, 1))
    changing = ripple - ripple.mean(axis=0)
    above_hum = level - np.sort(level, axis=0)[len(level) // 10]
    notes = np.minimum(peaks, above_hum / 2)
    # The phase of a steady tone advances by the same angle in each step.
    phase = np.angle(spectra)
    steady = peaks * np.cos(np.roll(phase, 1, axis=0) - 2 * phase + np.roll(phase, -1, axis=0)).clip(0) ** 2
    means = [level, above_hum, steady]
    means += [ripple * np.roll(ripple, lag, axis=0) for lag in (0, 3, 8)]
    means += [changing * np.roll(changing, lag, axis=0) for lag in (2, 4, 7)]
    maxima = [level, _hold(steady, 3), _hold(peaks, 5), _hold(peaks, 12), _hold(notes, 4), _hold(notes, 8)]
    whole = [*_rate_tuning(_hold(steady, 3)), *_rate_tuning(_hold(peaks, 6))]
    whole += [_rate_repeats(changing), _rate_repeats(np.diff(level[:, : _EDGES[1]], axis=0))]
    cues = [np.add.reduceat(each, _EDGES[:-1], axis=1) / np.diff(_EDGES) for each in means]
    cues += [np.maximum.reduceat(each, _EDGES[:-1], axis=1) for each in maxima]
    return np.hstack([*cues, np.tile(whole, (len(level), 1))]).astype(np.float32)


def _hold(values: np.ndarray, frames: int) -> np.ndarray:
    """What lasts for so many ``frames`` of ``values[T, F]``."""
    return np.asarray(cv2.erode(values, np.ones((frames, 1), np.uint8)))


def _rate_tuning(tones: np.ndarray) -> list[float]:
    """How well ``tones[T, F]`` fit one scale of semitones, and the strength of the tones that do."""
    bins = np.arange(_EDGES[2], _EDGES[-1])  # lower semitones are too close together
    strength = (tones[:, bins] ** 2).mean(axis=0)
    fitting = abs(strength @ np.exp(2j * np.pi * 12 * np.log2(bins)))
    return [fitting / (strength.sum() + 1e-6), np.log(fitting + 0.01)]


def _rate_repeats(values: np.ndarray) -> float:
    """The highest autocorrelation of ``values[T, F]`` after 0.4 to 2.5 s, as a beat causes it."""
    best = max(np.vdot(values[lag:], values[:-lag]) for lag in range(6, 40))
    return float(best / (np.vdot(values, values) + 1e-6))
