"""Prepare face images and audio features for the lip-sync model SyncNet as its authors do, without importing PyTorch."""

import cv2
import numpy as np
from scipy.fft import dct
from scipy.ndimage import median_filter

from faceloom.curation.audio.speech import SOUND_RATE

PICTURES_PER_S = 25
"""The frame rate of SyncNet's face images."""
MIN_CONFIDENCE = 3.0
"""The confidence below which SyncNet's delay means nothing. Datasets are usually filtered with the same threshold."""

_IMAGE_SIDE_PX = 224
# The authors crop around the box of a detector that was trained on WIDER FACE. On 127 faces, the longer side of such boxes
# (MTCNN's) was 1.13 times that of the landmarks' box, and their centre was higher by 0.07 of that. The crop is 1.4 times as
# wide as the detector's box, and its centre is lower by 0.2 of it.
_CROP_SCALE = 1.4 * 1.13
"""The side of the crop, as a multiple of the longer side of the landmarks' box."""
_CROP_DOWN_SHIFT = 0.2 * 1.13 - 0.07
"""How far the crop's centre lies below that of the landmarks' box, as a fraction of the box's longer side."""
_MEDIAN_FILTER_FRAMES = 13
_PADDING_COLOUR = (110, 110, 110)


def face_places(boxes: np.ndarray) -> np.ndarray:
    """Return the square to crop in each frame, as ``[T, 3]``: the x and y of its centre and its side, smoothed over time.

    Args:
        boxes: The left, top, right and bottom edges of the face's landmarks, ``[T, 4]``, at 25 frames per second.
    """
    box_min = boxes[:, :2]
    box_max = boxes[:, 2:]
    longer_sides = (box_max - box_min).max(axis=1, keepdims=True)
    squares = np.concatenate(
        [(box_min + box_max) / 2 + longer_sides * [0, _CROP_DOWN_SHIFT], _CROP_SCALE * longer_sides], axis=1
    )
    return np.asarray(median_filter(squares, (_MEDIAN_FILTER_FRAMES, 1), mode="nearest"))


def face_picture(frame: np.ndarray, x: float, y: float, side: float) -> np.ndarray:
    """Crop the square with the centre ``x``, ``y`` out of a uint8 RGB frame, and return it as uint8 BGR
    ``[224, 224, 3]``.
    """
    scale = side / _IMAGE_SIDE_PX
    x, y = (centre - side / 2 + scale / 2 - 0.5 for centre in (x, y))  # the centre of the first pixel
    transform = np.array([[scale, 0, x], [0, scale, y]])
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    return np.asarray(
        cv2.warpAffine(frame, transform, (_IMAGE_SIDE_PX, _IMAGE_SIDE_PX), flags=flags, borderValue=_PADDING_COLOUR)[
            ..., ::-1
        ]
    )


def cepstrum(sound: np.ndarray) -> np.ndarray:
    """Return 13 mel-frequency cepstral coefficients (MFCCs) per 10 ms, as float32 ``[T, 13]``.

    The parameters are the defaults of ``python_speech_features``.

    Args:
        sound: Mono audio at 16 kHz, ``[N]``.
    """
    samples = np.clip(np.round(sound * 32768.0), -32768, 32767)  # as in a WAV file of 16 bits
    samples[1:] -= 0.97 * samples[:-1]  # pre-emphasis
    windows = np.lib.stride_tricks.sliding_window_view(samples, SOUND_RATE // 40)[:: SOUND_RATE // 100]
    power = np.abs(np.fft.rfft(windows, 512)) ** 2 / 512

    max_mel = 2595 * np.log10(1 + SOUND_RATE / 2 / 700)
    edge_bins = np.floor(513 * 700 * (10 ** (np.linspace(0, max_mel, 28) / 2595) - 1) / SOUND_RATE)
    mel_filters = np.stack([np.interp(np.arange(257), edge_bins[i : i + 3], [0, 1, 0]) for i in range(26)], axis=1)
    epsilon = np.finfo(float).eps
    coefficients = dct(np.log(np.maximum(power @ mel_filters, epsilon)), norm="ortho")[:, :13]

    # Apply the lifter, and replace the first coefficient by the log energy.
    coefficients *= 1 + 11 * np.sin(np.pi * np.arange(13) / 22)
    coefficients[:, 0] = np.log(np.maximum(power.sum(axis=1), epsilon))
    return np.asarray(coefficients, np.float32)
