"""Compute a face track's signature, the fingerprint by which copies of the same footage are found.

A signature consists of perceptual hashes of the aligned face, and of the face's motion. Both describe the face alone,
so they hardly change when footage is re-encoded, scaled, cropped or letterboxed, and they change in a known way when it
is mirrored. Both are stored once per *look*, an interval of ``1 / LOOKS_PER_S`` seconds.
"""

from collections.abc import Mapping

import cv2
import numpy as np

from faceloom.curation.character.recognition import SIDE, TEMPLATE
from faceloom.curation.face_tokens.encoder import five_points
from faceloom.curation.frames.downscale import shrink_image
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.landmarker import Box, Face
from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.topology import find_blendshapes
from faceloom.shards.side_tables.signatures import FREQUENCIES, LOOKS_PER_S, LOST, Signature

_HASH_SIDE = 32
"""The width and height in px of the aligned face that is hashed."""
_HASH_TEMPLATE = (
    0.9 * ((TEMPLATE + [SIDE, 0] + TEMPLATE[[1, 0, 2, 4, 3]] * [-1, 1]) / 2 / SIDE - 0.5) * _HASH_SIDE
    + (_HASH_SIDE - 1) / 2
)
"""The target positions of the five alignment points in px, ``[5, 2]``.

They are symmetric, so that a face and its mirror image are aligned alike. The crop is tight, because a wider one would
also show where the footage was cropped.
"""
_FADE = np.minimum(1, np.minimum(np.arange(0.5, _HASH_SIDE), np.arange(0.5, _HASH_SIDE)[::-1]) / (0.2 * _HASH_SIDE))
"""The weights along one axis, which fall linearly over the outer fifth at each end."""
_PIXEL_WEIGHTS = np.outer(_FADE, _FADE)
"""The weight of each pixel in the hash. It is low near the edge, where hair and background are."""
_BLENDSHAPE_PAIRS = tuple(
    (indices[0], indices[-1])
    for indices in map(
        find_blendshapes, ("jawOpen", "mouthPucker", "mouthSmile", "mouthLowerDown", "eyeBlink", "browInnerUp")
    )
)
"""The left and right blendshape index of each stored expression. One that has no sides has the same index twice."""
_STEPS_PER_DEG = 2
"""The number of int8 steps per degree of head pose in the stored motion."""
_STEPS_PER_EXPRESSION = 100
"""The number of int8 steps for a blendshape value of 1 in the stored motion."""


def face_hash(frame: np.ndarray, face: Face) -> int:
    """Return a 64-bit perceptual hash of the face, which is similar for images of the same moment.

    The bits are the signs of the aligned face's lowest spatial frequencies. ``frame`` is uint8 RGB ``[H, W, 3]``. The
    hash is 0 if the five alignment points coincide.
    """
    height, width = frame.shape[:2]
    upright = upright_face(frame, face.points[:, :2] * [width, height], face.box)
    if upright is None:
        return 0

    # ``FREQUENCIES`` lists the rows and columns of the 64 lowest coefficients, without the constant one.
    coefficients = cv2.dct((upright - np.average(upright, weights=_PIXEL_WEIGHTS)) * _PIXEL_WEIGHTS)
    return int(np.packbits(coefficients[tuple(FREQUENCIES.T)] > 0, bitorder="little").view(np.uint64)[0])


def upright_face(frame: np.ndarray, points_px: np.ndarray, box: Box) -> np.ndarray | None:
    """Return the luma of a face, aligned to a fixed position, as float32 ``[32, 32]`` from 0 to 255.

    Returns None if the five alignment points coincide.

    Args:
        frame: uint8 RGB ``[H, W, 3]``, or grey ``[H, W]``.
        points_px: The face's landmarks in px, ``[478, 2]``.
        box: The face's box.
    """
    height, width = frame.shape[:2]
    x, y, w, h = box.square(1.5, width, height)
    # Shrink before rotating, because the warp samples single pixels and would alias. Sides that can be halved shrink
    # fastest.
    w, h = (side - side % 8 or side for side in (w, h))
    crop = np.ascontiguousarray(frame[y : y + h, x : x + w])
    small_crop = shrink_image(crop if frame.ndim == 2 else cv2.cvtColor(crop, cv2.COLOR_RGB2GRAY), 2 * _HASH_SIDE)
    points_in_crop = (points_px - [x, y]) * np.divide(small_crop.shape[::-1], (w, h))

    # Fit the rotation, scale and shift that bring the points nearest to their targets, using complex numbers.
    # Coordinates refer to pixel centres, so that a mirrored face is not shifted.
    points = (five_points(points_in_crop) - 0.5) @ [1, 1j]
    targets = _HASH_TEMPLATE @ [1, 1j]
    centred_points = points - points.mean()
    squared_norm = float(np.abs(centred_points) @ np.abs(centred_points))
    if squared_norm < 1e-6:
        return None
    similarity = (centred_points.conj() @ targets) / squared_norm
    shift = targets.mean() - similarity * points.mean()
    matrix = np.array([[similarity.real, -similarity.imag, shift.real], [similarity.imag, similarity.real, shift.imag]])
    upright = cv2.warpAffine(small_crop, matrix, (_HASH_SIDE, _HASH_SIDE), borderMode=cv2.BORDER_REPLICATE)
    return np.asarray(upright, np.float32)


def signature(
    hashes: Mapping[int, int], record: LandmarkRecord, times_s: np.ndarray, embeddings: Mapping[int, np.ndarray]
) -> Signature:
    """Return the signature of a face track from its hashes and landmarks.

    Args:
        hashes: The results of :func:`face_hash`, by the index of the look.
        record: The face's pose and blendshapes in each of T frames, and whether it was ``found`` there.
        times_s: The times of the frames of ``record``, ``[T]``.
        embeddings: The face embeddings from a recognition model, if any. Their normalised median is stored.
    """
    look_indices = ((times_s - times_s[0]) * LOOKS_PER_S).astype(int)
    face_hashes = np.zeros(look_indices[-1] + 1, np.uint64)
    face_hashes[list(hashes)] = list(hashes.values())
    finite_embeddings = [embedding for embedding in embeddings.values() if np.isfinite(embedding).all()]
    person_embedding = None
    if finite_embeddings:
        median = np.median(finite_embeddings, axis=0)
        person_embedding = (median / max(float(np.linalg.norm(median)), 1e-9)).astype(np.float16)
    return Signature(face_hashes, _quantise_motion(record, look_indices), person_embedding)


def _quantise_motion(record: LandmarkRecord, look_indices: np.ndarray) -> np.ndarray:
    """Return the mean head pose and expressions of each look as int8 ``[looks, 9]``, or ``LOST`` without a face.

    Args:
        look_indices: The look to which each frame belongs, ``[T]``.
    """
    expressions = [record.blendshapes[:, pair].mean(axis=1) for pair in map(list, _BLENDSHAPE_PAIRS)]
    values = np.column_stack(
        [head_pose_deg(record.pose) * _STEPS_PER_DEG, np.stack(expressions, 1) * _STEPS_PER_EXPRESSION]
    )
    motion = np.full((look_indices[-1] + 1, values.shape[1]), LOST, np.int8)
    num_frames = np.bincount(look_indices[record.found], minlength=len(motion))
    has_face = num_frames > 0
    for column, frame_values in enumerate(values.T):
        sums = np.bincount(look_indices[record.found], frame_values[record.found], minlength=len(motion))
        motion[has_face, column] = np.clip(np.rint(sums[has_face] / num_frames[has_face]), -127, 127)
    return motion
