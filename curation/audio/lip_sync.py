"""Estimate the delay between lips and audio, and how well they match, by canonical correlation analysis.

Both signals are turned into features at 50 *steps* per second. A :class:`LipSync` model, also called a *fit*, projects
them linearly to a few pairs of values that are correlated while a person speaks. Each possible delay is then scored by
the log-likelihood ratio of "correlated" against "independent". :mod:`faceloom.curation.audio.sync_fit` fits the
projections.

This model finds who speaks when. The sync of a video is decided with the more accurate ``sync_network.py``, unless the user
has a fit of their own.
"""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.landmarks.topology import BELOW_NOSE_TIP, CHIN, INNER_LIP_MIDDLES, INNER_MOUTH_CORNERS
from faceloom.weights.own import locate_weights

STEPS_PER_S = 50
"""The rate of the features at which lips and audio are compared."""
MAX_STEPS = 30
"""The largest delay that is tried in each direction, in steps. It equals 600 ms."""
IN_SYNC_MS = 120
"""The largest offset at which lips and audio count as in sync."""
MARK = rb'\{"made_from": '
"""A regular expression that matches the beginning of a file written from :meth:`LipSync.to_json`."""

_MIN_LIP_STD_CM = np.array([0.147, 0.122, 0.099])
"""The smallest standard deviation by which each value of the lip shape is divided, so that slight motion is not scaled
up.
"""
_WINDOW_SAMPLES = SOUND_RATE // 40
"""The length of the window of one spectrum, 25 ms."""
_FFT_SIZE = 512
_NUM_BANDS = 12
_LOWEST_HZ = 80
_HIGHEST_HZ = 7600
_LOG_POWER_RANGE = 4 * np.log(10)
"""The dynamic range of 40 dB, as a natural logarithm of power. Softer audio counts as silence."""
_MIN_LOG_POWER_STD = 0.5
"""The smallest standard deviation by which the log-mel features are divided."""
_LIP_CONTEXT_STEPS = range(-6, 7, 2)
"""The offsets of the steps whose lip shapes are concatenated into one feature vector."""
_AUDIO_CONTEXT_STEPS = range(-10, 11, 2)
"""The offsets of the steps whose spectra are concatenated into one feature vector."""
_MAX_DEVIATIONS = 2.0
"""Projections are clipped to this many standard deviations. Otherwise an outlier, such as a grimace, would decide alone."""
_OUT_OF_SYNC_PENALTY = 0.35
"""By how many nats per step a delay beyond :data:`IN_SYNC_MS` must score better than one within it."""

_TREND_RADIUS_STEPS = 45
"""The radius of the running mean that is subtracted from the features before they are matched."""
_POWER_FLOOR = 0.1
"""Added to the local power when features are normalised, so that noise is not scaled up."""


class Delay(NamedTuple):
    """The estimated delay between lips and audio.

    Attributes:
        offset_ms: By how much the lips come later than the audio.
        gain: How much better the two are explained together than apart, in nats per step. At 0 or less, they do not
            belong together. SyncNet puts its confidence here instead.
    """

    offset_ms: float
    gain: float


class SyncEmbeddings(NamedTuple):
    """Values for N steps of lips and audio that agree where the two are in sync. Their power is about 1 while they vary,
    and 0 for still lips or silence.

    Attributes:
        lips: ``[N, K]``.
        audio: ``[N, K]``.
        match_scale: The weight of each of the K products, with which ordinary speech has a mean match of about 2.
        precision: How much a second of these values says, relative to a second of those of a :class:`LipSync`.
    """

    lips: np.ndarray
    audio: np.ndarray
    match_scale: np.ndarray
    precision: float = 1.0


@dataclass(frozen=True, eq=False)
class LipSync:
    """Linear projections of lip features and audio features to K correlated pairs of values.

    Attributes:
        lips: The projection of the L lip features, ``[L, K]``.
        sound: The projection of the S audio features, ``[S, K]``.
        correlations: The correlation of each pair during speech, ``[K]``.
    """

    lips: np.ndarray
    sound: np.ndarray
    correlations: np.ndarray

    @classmethod
    def read(cls, file: str | None = None, version: int = 1) -> "LipSync":
        """Load the model from ``file``, or without a file, the given version of Faceloom's own model.

        Raises:
            UserError: If the file cannot be read, or does not hold a valid model.
        """
        path = Path(file) if file else locate_weights("lip_sync", version)
        try:
            tables = json.loads(path.read_text("utf-8"))
            lips, sound, correlations = (
                np.array(tables[name], np.float64) for name in ("lips", "sound", "correlations")
            )
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise _make_invalid_fit_error(path, str(error) or type(error).__name__) from None
        num_pairs = len(correlations) if correlations.ndim == 1 else 0
        if (lips.shape, sound.shape) != (
            (3 * len(_LIP_CONTEXT_STEPS), num_pairs),
            (_NUM_BANDS * len(_AUDIO_CONTEXT_STEPS), num_pairs),
        ):
            raise _make_invalid_fit_error(path, f"its tables have the shapes {lips.shape} and {sound.shape}")
        if not (np.isfinite(lips).all() and np.isfinite(sound).all() and (np.abs(correlations) < 1).all()):
            raise _make_invalid_fit_error(path, "it contains invalid values")
        return cls(lips, sound, correlations)

    def to_json(self, made_from: Any) -> str:
        """Serialise the model in the format that :meth:`read` loads.

        Args:
            made_from: A note on the data that the model was fitted on. It must be serialisable as JSON.
        """
        tables = {name: getattr(self, name).round(6).tolist() for name in ("lips", "sound", "correlations")}
        return json.dumps({"made_from": made_from, **tables}) + "\n"

    @property
    def fingerprint(self) -> str:
        """A hash of the projections and their correlations."""
        return fingerprint(lips=self.lips.tolist(), sound=self.sound.tolist(), correlations=self.correlations.tolist())

    def embed(self, mouths: np.ndarray, times_s: np.ndarray, audio: np.ndarray) -> SyncEmbeddings:
        """Project a face's lips and the audio.

        Args:
            mouths: Shapes that begin with the values of :func:`lip_shape`, ``[T, M]``; NaN where the face is lost.
            times_s: The time of each shape, ``[T]``.
            audio: Mono audio at 16 kHz from the first of these times on, ``[N]``.
        """
        audio_values = normalise_locally(sound_features(audio) @ self.sound)
        lip_values = normalise_locally(lip_features(mouths, times_s, times_s[0], len(audio_values)) @ self.lips)
        return SyncEmbeddings(lip_values, audio_values, self.correlations / (1 - self.correlations**2))

    def scores(self, lips: np.ndarray, sound: np.ndarray) -> np.ndarray:
        """Score each delay by how much better it explains lips and audio than if they were independent.

        Both inputs must have at least twice :data:`MAX_STEPS` steps.

        Args:
            lips: The result of :func:`lip_features`.
            sound: The result of :func:`sound_features`.

        Returns:
            The log-likelihood ratio in nats per step, for each delay from -:data:`MAX_STEPS` to :data:`MAX_STEPS`. At
            a positive delay, the lips come later.
        """
        u, v = (np.clip(x, -_MAX_DEVIATIONS, _MAX_DEVIATIONS) for x in (lips @ self.lips, sound @ self.sound))
        r = self.correlations
        num_steps = min(len(u), len(v))
        # These are the coefficients of the log-ratio of two densities: that of Gaussian pairs with the correlation r,
        # and that of independent ones.
        product_weights = r / (1 - r**2)
        square_weights = r**2 / (2 * (1 - r**2))
        constant = np.log(1 - r**2).sum() / 2
        scores = []
        for delay in range(-MAX_STEPS, MAX_STEPS + 1):
            lip_values = u[max(0, delay) : num_steps + min(0, delay)]
            audio_values = v[max(0, -delay) : num_steps - max(0, delay)]
            scores.append(
                (
                    lip_values * audio_values @ product_weights - (lip_values**2 + audio_values**2) @ square_weights
                ).mean()
                - constant
            )
        return np.array(scores)

    def delay(self, lips: np.ndarray, sound: np.ndarray) -> Delay:
        """Return the delay with the best score, interpolated between steps. The inputs are those of :meth:`scores`.

        This serves to fit and evaluate models. Shifts are decided by :mod:`faceloom.curation.audio.recording_sync`.
        """
        scores = self.scores(lips, sound)
        delays = np.arange(-MAX_STEPS, MAX_STEPS + 1)
        # Nearly all footage is in sync, so a delay beyond that needs better evidence.
        is_out_of_sync = np.abs(delays) * 1000 / STEPS_PER_S > IN_SYNC_MS
        best = int((scores - _OUT_OF_SYNC_PENALTY * is_out_of_sync).argmax())
        return Delay(float(delays[best] + _interpolate_peak(scores, best)) * 1000 / STEPS_PER_S, float(scores[best]))


def lip_features(shape: np.ndarray, times_s: np.ndarray, start_s: float, steps: int) -> np.ndarray:
    """Return the lip features for :class:`LipSync`, ``[steps, L]``: standardised lip shapes with their temporal context.

    Args:
        shape: The result of :func:`lip_shape`, ``[T, 3]``; NaN where there is no face. Further columns are ignored.
        times_s: The time of each shape, ``[T]``.
        start_s: The time of the first step.
        steps: The number of steps.
    """
    has_face = np.isfinite(shape).all(axis=1)
    step_times_s = start_s + np.arange(steps) / STEPS_PER_S
    resampled = np.stack(
        [np.interp(step_times_s, times_s[has_face], column[has_face]) for column in shape.T[:3]], axis=1
    )
    return _stack_context(
        (resampled - resampled.mean(axis=0)) / np.maximum(resampled.std(axis=0), _MIN_LIP_STD_CM), _LIP_CONTEXT_STEPS
    )


def lip_shape(metric: np.ndarray) -> np.ndarray:
    """Return the gap between the lips, the width of the mouth, and the distance from nose to chin, in cm, as ``[T, 3]``.

    Args:
        metric: Landmarks in cm in canonical space, ``[T, 478, 3]``; NaN where there is no face.
    """
    # Each of the three distances lies between a pair of landmarks. Gather the first ends, and then the second ends.
    endpoint_indices = (
        np.array([pair[end] for pair in (INNER_LIP_MIDDLES, INNER_MOUTH_CORNERS, (BELOW_NOSE_TIP, CHIN))])
        for end in (0, 1)
    )
    first_points, second_points = (metric[:, points] for points in endpoint_indices)
    return np.asarray(np.linalg.norm(first_points - second_points, axis=2))


def sound_features(sound: np.ndarray) -> np.ndarray:
    """Return the audio features for :class:`LipSync`, ``[steps, S]``: standardised log-mel spectra with their temporal
    context.

    Args:
        sound: Mono audio at 16 kHz, ``[N]``.
    """
    bands = np.log(compute_mel_power(sound, STEPS_PER_S, 2 * _NUM_BANDS) + 1e-10)
    bands = np.maximum(bands, bands.max() - _LOG_POWER_RANGE)

    # There are twice as many filters as bands, so average each two neighbours.
    bands = bands.reshape(len(bands), _NUM_BANDS, 2).mean(axis=2)
    bands -= bands.mean(axis=0)
    return _stack_context(bands / max(float(bands.std()), _MIN_LOG_POWER_STD), _AUDIO_CONTEXT_STEPS)


def compute_mel_power(sound: np.ndarray, spectra_per_s: int, num_filters: int) -> np.ndarray:
    """Return the power of mono audio at 16 kHz in mel bands, ``[spectra, num_filters]``."""
    padded = np.pad(sound, _WINDOW_SAMPLES // 2)  # Centre the first window on the first sample.
    windows = np.lib.stride_tricks.sliding_window_view(padded, _WINDOW_SAMPLES)[:: SOUND_RATE // spectra_per_s]
    power = np.abs(np.fft.rfft(windows * np.hanning(_WINDOW_SAMPLES), _FFT_SIZE)) ** 2
    return np.asarray(power @ _make_mel_filters(num_filters))


def normalise_locally(values: np.ndarray) -> np.ndarray:
    """Remove the slow trend from ``values[steps, K]`` and normalise their power in each second, so that soft speech
    counts as much as loud speech.
    """
    # Whatever lasts longer than a few words is a property of the person or of their turn, so subtract it.
    values = values - compute_running_mean(values.T, _TREND_RADIUS_STEPS).T
    power = compute_running_mean((values**2).mean(axis=1), STEPS_PER_S // 2)
    return np.asarray(np.clip(values / np.sqrt(power + _POWER_FLOOR)[:, None], -_MAX_DEVIATIONS, _MAX_DEVIATIONS))


def compute_running_mean(values: np.ndarray, radius: int) -> np.ndarray:
    """Average each entry of the last axis with ``radius`` neighbours on both sides. The ends are mirrored."""
    padded = np.pad(values, [*[(0, 0)] * (values.ndim - 1), (radius, radius)], mode="symmetric")
    return np.asarray(np.lib.stride_tricks.sliding_window_view(padded, 2 * radius + 1, axis=-1).mean(axis=-1))


def _make_mel_filters(num_filters: int) -> np.ndarray:
    """Return triangular filters that are evenly spaced on the mel scale, ``[frequencies, num_filters]``."""
    low_mel, high_mel = (2595 * np.log10(1 + hz / 700) for hz in (_LOWEST_HZ, _HIGHEST_HZ))
    edges_hz = 700 * (10 ** (np.linspace(low_mel, high_mel, num_filters + 2) / 2595) - 1)
    hz = np.fft.rfftfreq(_FFT_SIZE, 1 / SOUND_RATE)[:, None]
    rising = (hz - edges_hz[:-2]) / (edges_hz[1:-1] - edges_hz[:-2])
    falling = (edges_hz[2:] - hz) / (edges_hz[2:] - edges_hz[1:-1])
    return np.asarray(np.maximum(0, np.minimum(rising, falling)))


def _stack_context(values: np.ndarray, offsets: range) -> np.ndarray:
    """Concatenate, for each row of ``values``, the rows at the given offsets from it. The first and last rows are
    repeated as padding.
    """
    indices = np.arange(len(values))
    return np.concatenate([values[np.clip(indices + offset, 0, len(values) - 1)] for offset in offsets], axis=1)


def _interpolate_peak(scores: np.ndarray, best_index: int) -> float:
    """Return where the parabola through the best score and its neighbours peaks, as an offset of up to half a step from
    ``best_index``.

    The result is 0 at either end of ``scores``, and if the parabola has no maximum.
    """
    if not 0 < best_index < len(scores) - 1:
        return 0.0
    before, top, after = scores[best_index - 1 : best_index + 2]
    curvature = before - 2 * top + after
    return float(np.clip((before - after) / (2 * curvature), -0.5, 0.5)) if curvature < 0 else 0.0


def _make_invalid_fit_error(path: object, reason: str) -> UserError:
    """Create the error for a file that does not hold a valid :class:`LipSync` model."""
    return UserError(
        f"sound.sync_fit: {path} is not a model from `faceloom calibrate --sync` ({reason}); run that command again"
    )
