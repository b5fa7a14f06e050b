"""What is stored of a face to find copies of a clip: hashes of the upright face, and how it moves.

Both describe the face alone. So they hardly change when footage is re-encoded, scaled, cropped or framed by bars, and change
in a known way when it is mirrored.
"""

from collections.abc import Mapping

import cv2
import numpy as np

from faceloom.curation._frames.shrinking import shrunk
from faceloom.curation.character._recognition import SIDE, TEMPLATE
from faceloom.curation.face_tokens._face_tokens import five_points
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.landmarker import Box, Face
from faceloom.landmarks.record import LandmarkRecord
from faceloom.shards._side_tables.signatures import FREQUENCIES, LOOKS_PER_S, LOST, Signature

_SIDE = 32
# The same for a face and its mirror image. A wider view would also show where the picture was cropped.
_PLACES = (
    0.9 * ((TEMPLATE + [SIDE, 0] + TEMPLATE[[1, 0, 2, 4, 3]] * [-1, 1]) / 2 / SIDE - 0.5) * _SIDE + (_SIDE - 1) / 2
)
_FADE = np.minimum(1, np.minimum(np.arange(0.5, _SIDE), np.arange(0.5, _SIDE)[::-1]) / (0.2 * _SIDE))
_WINDOW = np.outer(_FADE, _FADE)
"""How much each pixel counts: little at the edge, where hair and background are."""
_EXPRESSIONS = ((25, 25), (38, 38), (44, 45), (34, 35), (9, 10), (3, 3))
"""Blendshapes, left and right: jaw open, pucker, smile, lower lip down, blink, brows up."""
_STEPS_PER_DEG = 2
_STEPS_PER_EXPRESSION = 100


def face_hash(frame: np.ndarray, face: Face) -> int:
    """64 bits that are alike for pictures of one moment: the signs of the face's lowest spatial frequencies.

    ``frame`` is uint8 RGB ``[H, W, 3]``. 0 if the five points that align a face coincide.
    """
    height, width = frame.shape[:2]
    upright = upright_face(frame, face.points[:, :2] * [width, height], face.box)
    if upright is None:
        return 0
    waves = cv2.dct((upright - np.average(upright, weights=_WINDOW)) * _WINDOW)
    return int(np.packbits(waves[tuple(FREQUENCIES.T)] > 0, bitorder="little").view(np.uint64)[0])


def upright_face(frame: np.ndarray, points_px: np.ndarray, box: Box) -> np.ndarray | None:
    """The luma of a face, upright and always in the same place: float32 ``[32, 32]``, 0 to 255.

    ``frame`` is uint8 ``[H, W, 3]`` (RGB) or ``[H, W]``, and ``points_px[478, 2]`` are the landmarks of the face in ``box``.
    None if the five points that align a face coincide.
    """
    height, width = frame.shape[:2]
    x, y, w, h = box.square(1.5, width, height)
    # Shrinks before it turns, because the turned picture takes single pixels. Sides that can be halved shrink fastest.
    w, h = (side - side % 8 or side for side in (w, h))
    part = np.ascontiguousarray(frame[y : y + h, x : x + w])
    small = shrunk(part if frame.ndim == 2 else cv2.cvtColor(part, cv2.COLOR_RGB2GRAY), 2 * _SIDE)
    in_small = (points_px - [x, y]) * np.divide(small.shape[::-1], (w, h))
    # The rotation, scale and shift that bring the points nearest to their places, as complex numbers. Positions of pixels are
    # those of their centres, so that nothing is shifted in a mirror.
    points = (five_points(in_small) - 0.5) @ [1, 1j]
    places = _PLACES @ [1, 1j]
    spread = points - points.mean()
    size = float(np.abs(spread) @ np.abs(spread))
    if size < 1e-6:
        return None
    turn = (spread.conj() @ places) / size
    shift = places.mean() - turn * points.mean()
    matrix = np.array([[turn.real, -turn.imag, shift.real], [turn.imag, turn.real, shift.imag]])
    upright = cv2.warpAffine(small, matrix, (_SIDE, _SIDE), borderMode=cv2.BORDER_REPLICATE)
    return np.asarray(upright, np.float32)


def signature(
    hashes: Mapping[int, int], record: LandmarkRecord, times_s: np.ndarray, embeddings: Mapping[int, np.ndarray]
) -> Signature:
    """The signature of a clip whose face was followed in the frames at ``times_s[T]``.

    ``hashes`` are those of :func:`face_hash`, by the number of the look, and ``embeddings`` those of a recognition network.
    """
    look = ((times_s - times_s[0]) * LOOKS_PER_S).astype(int)
    faces = np.zeros(look[-1] + 1, np.uint64)
    faces[list(hashes)] = list(hashes.values())
    known = [each for each in embeddings.values() if np.isfinite(each).all()]
    person = None
    if known:
        median = np.median(known, axis=0)
        person = (median / max(float(np.linalg.norm(median)), 1e-9)).astype(np.float16)
    return Signature(faces, _motion(record, look), person)


def _motion(record: LandmarkRecord, look: np.ndarray) -> np.ndarray:
    """The motion as :class:`Signature` has it, from frames that belong to its looks ``look[T]``."""
    expressions = [record.blendshapes[:, pair].mean(axis=1) for pair in map(list, _EXPRESSIONS)]
    values = np.column_stack(
        [head_pose_deg(record.pose) * _STEPS_PER_DEG, np.stack(expressions, 1) * _STEPS_PER_EXPRESSION]
    )
    motion = np.full((look[-1] + 1, values.shape[1]), LOST, np.int8)
    frames = np.bincount(look[record.found], minlength=len(motion))
    seen = frames > 0
    for column, of_frames in enumerate(values.T):
        sums = np.bincount(look[record.found], of_frames[record.found], minlength=len(motion))
        motion[seen, column] = np.clip(np.rint(sums[seen] / frames[seen]), -127, 127)
    return motion
