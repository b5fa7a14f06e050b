"""Prepares pictures and sound for SyncNet as its authors do, without PyTorch."""

import cv2
import numpy as np
from scipy.fft import dct
from scipy.ndimage import median_filter

from faceloom.curation._audio.speech import SOUND_RATE

PICTURES_PER_S = 25
LEAST_CONFIDENCE = 3.0
"""SyncNet's confidence below which its delay means nothing. Datasets are usually filtered with the same limit."""

_SIDE = 224
# The authors crop around the box of a detector that was trained on WIDER FACE. On 127 faces, the longer side of such boxes
# (MTCNN's) was 1.13 times that of the landmarks' box, and their centre was higher by 0.07 of that. The crop is 1.4 times as
# wide as the detector's box, and its centre is lower by 0.2 of it.
_CROP = 1.4 * 1.13
_CROP_BELOW = 0.2 * 1.13 - 0.07
_SMOOTHED = 13  # pictures
_OUTSIDE = (110, 110, 110)


def face_places(boxes: np.ndarray) -> np.ndarray:
    """Where faces are cut out, 25 a second: the centre and the side of a square, ``[T, 3]``.

    ``boxes[T, 4]`` have the left, upper, right and lower end of each face's landmarks.
    """
    low = boxes[:, :2]
    high = boxes[:, 2:]
    longer = (high - low).max(axis=1, keepdims=True)
    places = np.concatenate([(low + high) / 2 + longer * [0, _CROP_BELOW], _CROP * longer], axis=1)
    return np.asarray(median_filter(places, (_SMOOTHED, 1), mode="nearest"))


def face_picture(frame: np.ndarray, x: float, y: float, side: float) -> np.ndarray:
    """The square around ``x``, ``y`` in ``frame`` (uint8 RGB ``[H, W, 3]``) as the network sees it: uint8 BGR, 224 px."""
    scale = side / _SIDE
    x, y = (middle - side / 2 + scale / 2 - 0.5 for middle in (x, y))  # the centre of the first pixel
    place = np.array([[scale, 0, x], [0, scale, y]])
    how = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    return np.asarray(cv2.warpAffine(frame, place, (_SIDE, _SIDE), flags=how, borderValue=_OUTSIDE)[..., ::-1])


def cepstrum(sound: np.ndarray) -> np.ndarray:
    """13 mel-frequency cepstral coefficients a hundred times a second, as ``python_speech_features`` has them by default.

    ``sound[N]`` has 16 kHz; the result is float32 ``[T, 13]``.
    """
    samples = np.clip(np.round(sound * 32768.0), -32768, 32767)  # as in a WAV file of 16 bits
    samples[1:] -= 0.97 * samples[:-1]
    pieces = np.lib.stride_tricks.sliding_window_view(samples, SOUND_RATE // 40)[:: SOUND_RATE // 100]
    power = np.abs(np.fft.rfft(pieces, 512)) ** 2 / 512
    highest = 2595 * np.log10(1 + SOUND_RATE / 2 / 700)
    edges = np.floor(513 * 700 * (10 ** (np.linspace(0, highest, 28) / 2595) - 1) / SOUND_RATE)
    bands = np.stack([np.interp(np.arange(257), edges[i : i + 3], [0, 1, 0]) for i in range(26)], axis=1)
    least = np.finfo(float).eps
    found = dct(np.log(np.maximum(power @ bands, least)), norm="ortho")[:, :13]
    found *= 1 + 11 * np.sin(np.pi * np.arange(13) / 22)
    found[:, 0] = np.log(np.maximum(power.sum(axis=1), least))
    return np.asarray(found, np.float32)
