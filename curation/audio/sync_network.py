"""A small network that embeds mouth landmarks and audio so that the embeddings agree where the two are in sync.

It has one *tower* of residual convolutions over time for the mouth, and one for the audio. Both run in NumPy, at 50
*steps* per second. ``bench.sync_network`` trains them.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import numpy as np

from faceloom.curation.audio.lip_sync import (
    STEPS_PER_S,
    SyncEmbeddings,
    compute_mel_power,
    lip_shape,
    normalise_locally,
)
from faceloom.landmarks.topology import CHEEK_CENTRES, INNER_MOUTH_CORNERS, JAWLINE, LIPS, MOUTH_CORNERS, NOSE_BASE
from faceloom.weights.models import file_sha256
from faceloom.weights.own import locate_weights

SPECTRA_PER_S = 2 * STEPS_PER_S
NUM_BANDS = 40
DILATIONS = (1, 2, 1)
"""Those of each tower's residual convolutions, in units of two steps, because training uses every second step."""
CONTEXT_STEPS = 2 * (1 + sum(DILATIONS))
"""An embedding depends on the features of this many steps before and after it."""
FEATURE_DELAY_S = 1.5 / SPECTRA_PER_S
"""The time from a step to the middle of the four spectra that describe it."""

_MIRRORED_PAIRS = np.array(
    [
        *(
            (LIPS[right][lip][edge], LIPS[left][lip][edge])
            for right, left in ((0, 0), (2, 6), (4, 8))
            for lip in (0, 1)
            for edge in (0, -1)
        ),
        MOUTH_CORNERS,
        INNER_MOUTH_CORNERS,
        *((JAWLINE[index], JAWLINE[-1 - index]) for index in (8, 5)),
        CHEEK_CENTRES,
    ]
)
"""Landmarks on the right half of the lower face, each with its mirror image. Those in the middle are their own."""
MOUTH_SIZE = 3 + 2 * len(_MIRRORED_PAIRS) + int(np.sum(_MIRRORED_PAIRS[:, 0] != _MIRRORED_PAIRS[:, 1]))
"""The number of values that :func:`mouth_shape` gives for a frame."""
_NEIGHBOURHOOD_S = 2.6
"""The inputs are standardised over this much time, so that the length of a shot does not matter."""
_MIN_MOTION_CM = 0.12
"""The smallest standard deviation by which the mouth's motion is divided, so that jitter is not scaled up."""
_LOG_POWER_RANGE = 5 * np.log(10)
"""The dynamic range of 50 dB, as a natural logarithm of power. Softer audio counts as silence."""
_MIN_LOG_POWER_STD = 0.5


@dataclass(frozen=True, eq=False)
class SyncNetwork:
    """The two towers.

    Attributes:
        tensors: The weights of ``mouth`` and ``audio`` under PyTorch's names, and the two factors of
            :class:`SyncEmbeddings`, ``match_scale`` and ``precision``.
        fingerprint: A hash of the weights.
    """

    tensors: Mapping[str, np.ndarray]
    fingerprint: str = ""

    @classmethod
    def read(cls, version: int) -> "SyncNetwork":
        """Load a version of the weights ``sync_network``, once per process."""
        return cls._read_file(locate_weights("sync_network", version))

    @classmethod
    @cache
    def _read_file(cls, path: Path) -> "SyncNetwork":
        with np.load(path, allow_pickle=False) as stored:
            return cls({name: tensor.astype(np.float32) for name, tensor in stored.items()}, file_sha256(path))

    def embed(self, mouths: np.ndarray, times_s: np.ndarray, audio: np.ndarray) -> SyncEmbeddings:
        """Embed a face's mouth and the audio.

        Args:
            mouths: The result of :func:`mouth_shape`, ``[T, M]``; NaN where the face is lost.
            times_s: The time of each shape, ``[T]``.
            audio: Mono audio at 16 kHz from the first of these times on, ``[N]``.
        """
        spectra = prepare_spectra(compute_mel_power(audio, SPECTRA_PER_S, NUM_BANDS))
        step_times_s = times_s[0] + FEATURE_DELAY_S + np.arange(len(spectra)) / STEPS_PER_S
        return SyncEmbeddings(
            normalise_locally(self.run_tower("mouth", prepare_mouths(mouths, times_s, step_times_s))),
            normalise_locally(self.run_tower("audio", spectra)),
            self.tensors["match_scale"],
            float(self.tensors["precision"]),
        )

    def run_tower(self, tower: str, features: np.ndarray) -> np.ndarray:
        """Map the features of N steps, ``[N, C]``, to embeddings ``[N, K]`` whose power is below 1."""
        # Only the input is padded. Padded layers would mark the ends of a shot, which then match any audio.
        hidden = self._convolve(f"{tower}.first", np.pad(features, ((CONTEXT_STEPS, CONTEXT_STEPS), (0, 0))), 1)
        for index, dilation in enumerate(DILATIONS):
            residual = self._convolve(f"{tower}.blocks.{index}", np.maximum(hidden, 0), dilation)
            hidden = hidden[2 * dilation : -2 * dilation] + residual
        values = self._convolve(f"{tower}.last", np.maximum(hidden, 0), 1)
        return np.asarray(values / np.sqrt(1 + (values**2).mean(axis=1, keepdims=True)))

    def _convolve(self, layer: str, values: np.ndarray, dilation: int) -> np.ndarray:
        """Apply a convolution over time to ``[N, C]``, without padding."""
        taps = self.tensors[f"{layer}.weight"].T
        stride = 2 * dilation
        length = len(values) - (len(taps) - 1) * stride
        products = (values[index * stride :][:length] @ tap for index, tap in enumerate(taps))
        return np.asarray(sum(products, self.tensors[f"{layer}.bias"]))


def mouth_shape(metric: np.ndarray) -> np.ndarray:
    """Describe the lips, jaw and cheeks in cm, as ``[T, MOUTH_SIZE]``. A mirror image gives the same values.

    The first three are those of :func:`lip_shape`.

    Args:
        metric: Landmarks in cm in canonical space, ``[T, 478, 3]``; NaN where there is no face.
    """
    right, left = (metric[:, indices] for indices in _MIRRORED_PAIRS.T)
    middles = (right + left) / 2 - metric[:, [NOSE_BASE]]
    half_widths = (left - right)[:, _MIRRORED_PAIRS[:, 0] != _MIRRORED_PAIRS[:, 1], 0] / 2
    return np.concatenate([lip_shape(metric), half_widths, middles[..., 1], middles[..., 2]], axis=1)


def prepare_mouths(mouths: np.ndarray, times_s: np.ndarray, step_times_s: np.ndarray) -> np.ndarray:
    """Interpolate the mouth's shapes ``[T, M]`` at N times and standardise them, as float32 ``[N, M]``."""
    has_face = np.isfinite(mouths).all(axis=1)
    found = mouths[has_face].astype(np.float32)
    positions = np.interp(step_times_s, times_s[has_face], np.arange(len(found)))
    before = positions.astype(int)
    fractions = (positions - before).astype(np.float32)[:, None]
    shapes = found[before] * (1 - fractions) + found[np.minimum(before + 1, len(found) - 1)] * fractions
    motion = shapes - _average_nearby(shapes, STEPS_PER_S)
    return _divide_by_deviation(motion, motion[:, :3], STEPS_PER_S, _MIN_MOTION_CM)


def prepare_spectra(power: np.ndarray) -> np.ndarray:
    """Standardise mel spectra at 100 per second, ``[2N, B]``, and return two averages of them for each step, as float32
    ``[N, 2B]``.
    """
    from scipy.ndimage import maximum_filter1d  # Commands that only read the settings import this module too.

    bands = np.log(power + 1e-10, dtype=np.float32)
    loudest = maximum_filter1d(bands.max(axis=1), round(_NEIGHBOURHOOD_S * SPECTRA_PER_S))
    bands = np.maximum(bands, loudest[:, None] - np.float32(_LOG_POWER_RANGE))
    bands -= _average_nearby(bands, SPECTRA_PER_S)
    bands = _divide_by_deviation(bands, bands, SPECTRA_PER_S, _MIN_LOG_POWER_STD)
    steps = (bands[:-1:2] + bands[1::2]) / 2
    return np.concatenate([steps, np.concatenate([steps[1:], steps[-1:]])], axis=1)


def _average_nearby(values: np.ndarray, rows_per_s: int) -> np.ndarray:
    """Return the running mean of the rows of ``values``, over :data:`_NEIGHBOURHOOD_S`."""
    from scipy.ndimage import uniform_filter1d

    return np.asarray(uniform_filter1d(values, round(_NEIGHBOURHOOD_S * rows_per_s) | 1, axis=0))


def _divide_by_deviation(values: np.ndarray, centred: np.ndarray, rows_per_s: int, min_std: float) -> np.ndarray:
    """Divide each row of ``values`` by the running standard deviation of ``centred``, or by ``min_std`` if that is more."""
    variance = _average_nearby((centred**2).mean(axis=1), rows_per_s)
    return np.asarray(values / np.sqrt(np.maximum(variance, min_std**2))[:, None])
