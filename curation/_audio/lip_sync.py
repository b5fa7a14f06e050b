"""Compares lips with sound by canonical correlation: which delay explains both best, and how well they belong together.

A :class:`LipSync` maps the movement of the lips and the spectrum of the sound to a few pairs of numbers that go together when
a person speaks. :mod:`faceloom.curation._audio.sync_fit` finds these maps.
"""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from faceloom.curation._audio.speech import SOUND_RATE
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.weights._own import locate_weights

STEPS_PER_S = 50
"""How often lips and sound are compared."""
MOST_STEPS = 30
"""The largest delay that is tried, in steps: 600 ms."""
IN_SYNC_MS = 120
"""Lips and sound that are no further apart count as in sync."""
LEAST_GAIN = 0.2
"""Where lips and sound go together less than this, by :attr:`Delay.gain`, their delay means nothing."""
MARK = rb'\{"made_from": '
"""How a file with a fit begins, as a regular expression."""

_GAP, _WIDTH, _CHIN = (13, 14), (78, 308), (1, 152)  # landmarks: inner lips, their corners, tip of the nose and chin
_LEAST_MOVE_CM = np.array([0.147, 0.122, 0.099])  # a smaller standard deviation is not scaled up
_WINDOW = SOUND_RATE // 40
_SPECTRUM = 512
_BANDS = 12
_LOWEST_HZ = 80
_HIGHEST_HZ = 7600
_RANGE = 4 * np.log(10)  # 40 dB; softer sound counts as silence
_LEAST_LOUDNESS_CHANGE = 0.5
_LIPS_AROUND = range(-6, 7, 2)  # steps that are seen together
_SOUND_AROUND = range(-10, 11, 2)
_MOST_DEVIATIONS = 2.0  # what lies further from the mean, such as a grimace, would decide alone
_SURER = 0.35  # by which a delay beyond IN_SYNC_MS must explain lips and sound better than one within it


class Delay(NamedTuple):
    """By how much the lips come later than the sound, and how much better the two are explained together than apart.

    ``gain`` is in nats per step; 0 or less means that they do not belong together.
    """

    offset_ms: float
    gain: float


@dataclass(frozen=True, eq=False)
class LipSync:
    """The maps ``lips[L, K]`` and ``sound[S, K]`` to K pairs of numbers with the ``correlations[K]``."""

    lips: np.ndarray
    sound: np.ndarray
    correlations: np.ndarray

    @classmethod
    def read(cls, file: str | None = None, version: int = 1) -> "LipSync":
        """The fit in ``file``, or that ``version`` of Faceloom's own. Raises :class:`UserError` if ``file`` is no fit."""
        where = Path(file) if file else locate_weights("lip_sync", version)
        try:
            fitted = json.loads(where.read_text("utf-8"))
            lips, sound, correlations = (
                np.array(fitted[name], np.float64) for name in ("lips", "sound", "correlations")
            )
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise _not_a_fit(where, str(error) or type(error).__name__) from None
        pairs = len(correlations) if correlations.ndim == 1 else 0
        if (lips.shape, sound.shape) != ((3 * len(_LIPS_AROUND), pairs), (_BANDS * len(_SOUND_AROUND), pairs)):
            raise _not_a_fit(where, f"its tables have the shapes {lips.shape} and {sound.shape}")
        if not (np.isfinite(lips).all() and np.isfinite(sound).all() and (np.abs(correlations) < 1).all()):
            raise _not_a_fit(where, "it has impossible numbers")
        return cls(lips, sound, correlations)

    def to_json(self, made_from: Any) -> str:
        """What :meth:`read` reads, with a note on what the fit was ``made_from``."""
        tables = {name: getattr(self, name).round(6).tolist() for name in ("lips", "sound", "correlations")}
        return json.dumps({"made_from": made_from, **tables}) + "\n"

    @property
    def fingerprint(self) -> str:
        """The hash of the maps."""
        return fingerprint(lips=self.lips.tolist(), sound=self.sound.tolist(), correlations=self.correlations.tolist())

    def scores(self, lips: np.ndarray, sound: np.ndarray) -> np.ndarray:
        """How much better each delay explains lips and sound than if they were independent, in nats per step.

        ``lips`` come from :func:`lip_features` and ``sound`` from :func:`sound_features`, with at least twice
        :data:`MOST_STEPS` steps. The delays go from -:data:`MOST_STEPS` to :data:`MOST_STEPS`. Above 0, the lips come later.
        """
        u, v = (np.clip(x, -_MOST_DEVIATIONS, _MOST_DEVIATIONS) for x in (lips @ self.lips, sound @ self.sound))
        r = self.correlations
        steps = min(len(u), len(v))
        # The logarithm of the ratio of two densities: Gaussian pairs with the correlation r, and independent ones.
        together = r / (1 - r**2)
        apart = r**2 / (2 * (1 - r**2))
        constant = np.log(1 - r**2).sum() / 2
        found = []
        for delay in range(-MOST_STEPS, MOST_STEPS + 1):
            seen = u[max(0, delay) : steps + min(0, delay)]
            heard = v[max(0, -delay) : steps - max(0, delay)]
            found.append((seen * heard @ together - (seen**2 + heard**2) @ apart).mean() - constant)
        return np.array(found)

    def delay(self, lips: np.ndarray, sound: np.ndarray) -> Delay:
        """The delay that explains ``lips`` and ``sound`` best; see :meth:`scores`."""
        scores = self.scores(lips, sound)
        delays = np.arange(-MOST_STEPS, MOST_STEPS + 1)
        # Nearly all footage is in sync, so a delay beyond that needs better evidence.
        far = np.abs(delays) * 1000 / STEPS_PER_S > IN_SYNC_MS
        best = int((scores - _SURER * far).argmax())
        return Delay(float(delays[best] + _summit(scores, best)) * 1000 / STEPS_PER_S, float(scores[best]))


def lip_features(shape: np.ndarray, times_s: np.ndarray, start_s: float, steps: int) -> np.ndarray:
    """What the lips do in the ``steps`` from ``start_s`` on, for :class:`LipSync`: ``[steps, L]``.

    ``shape[T, 3]`` comes from :func:`lip_shape` and is seen at ``times_s[T]``; NaN where there is no face.
    """
    seen = np.isfinite(shape).all(axis=1)
    at = start_s + np.arange(steps) / STEPS_PER_S
    even = np.stack([np.interp(at, times_s[seen], column[seen]) for column in shape.T], axis=1)
    return _with_neighbours((even - even.mean(axis=0)) / np.maximum(even.std(axis=0), _LEAST_MOVE_CM), _LIPS_AROUND)


def lip_shape(metric: np.ndarray) -> np.ndarray:
    """The gap between the lips, the width of the mouth, and the distance from nose to chin, in cm: ``[T, 3]``.

    ``metric[T, 478, 3]`` are landmarks in cm in canonical space; NaN where there is no face.
    """
    ends = (np.array([pair[end] for pair in (_GAP, _WIDTH, _CHIN)]) for end in (0, 1))
    first, second = (metric[:, points] for points in ends)
    return np.asarray(np.linalg.norm(first - second, axis=2))


def sound_features(sound: np.ndarray) -> np.ndarray:
    """What is heard in ``sound[N]``, at 16 kHz, for :class:`LipSync`: ``[steps, S]``."""
    hop = SOUND_RATE // STEPS_PER_S
    padded = np.pad(sound, _WINDOW // 2)  # the first step is at the first sample
    pieces = np.lib.stride_tricks.sliding_window_view(padded, _WINDOW)[::hop]
    power = np.abs(np.fft.rfft(pieces * np.hanning(_WINDOW), _SPECTRUM)) ** 2
    bands = np.log(power @ _mel_bands() + 1e-10)
    bands = np.maximum(bands, bands.max() - _RANGE)
    bands = bands.reshape(len(bands), _BANDS, 2).mean(axis=2)
    bands -= bands.mean(axis=0)
    return _with_neighbours(bands / max(float(bands.std()), _LEAST_LOUDNESS_CHANGE), _SOUND_AROUND)


def _mel_bands() -> np.ndarray:
    """Triangular filters, evenly spaced on the mel scale: ``[frequencies, 2 * bands]``."""
    low, high = (2595 * np.log10(1 + hz / 700) for hz in (_LOWEST_HZ, _HIGHEST_HZ))
    edges = 700 * (10 ** (np.linspace(low, high, 2 * _BANDS + 2) / 2595) - 1)
    hz = np.fft.rfftfreq(_SPECTRUM, 1 / SOUND_RATE)[:, None]
    rising = (hz - edges[:-2]) / (edges[1:-1] - edges[:-2])
    falling = (edges[2:] - hz) / (edges[2:] - edges[1:-1])
    return np.asarray(np.maximum(0, np.minimum(rising, falling)))


def _with_neighbours(values: np.ndarray, around: range) -> np.ndarray:
    at = np.arange(len(values))
    return np.concatenate([values[np.clip(at + step, 0, len(values) - 1)] for step in around], axis=1)


def _summit(scores: np.ndarray, best: int) -> float:
    """Where the parabola through the ``best`` score and its neighbours peaks, in steps from there."""
    if not 0 < best < len(scores) - 1:
        return 0.0
    before, top, after = scores[best - 1 : best + 2]
    bend = before - 2 * top + after
    return float(np.clip((before - after) / (2 * bend), -0.5, 0.5)) if bend < 0 else 0.0


def _not_a_fit(where: object, reason: str) -> UserError:
    return UserError(f"sound.sync_fit: {where} is not a fit from `faceloom calibrate --sync` ({reason}); make it again")
