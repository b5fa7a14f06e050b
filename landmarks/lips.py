"""Correct lips that the face mesh has parted by mistake.

When compression or a low resolution blurs the seam between full lips, the mesh takes the shade around it for an opening.
A small model therefore looks at the mouth alone, and gives the probability of each gap. It is told nothing about the
person. Where it contradicts the mesh, the inner edges of the lips move towards each other; a gap is never widened.
A *rest* is a span of about two seconds in which the mouth keeps still and the model finds the lips closed. During a
rest, the lips are closed fully. A portrait is too short for a rest, so its gap is narrowed by at most 2 mm. Wide smiles
are left alone. So is speech, because in a single frame the model shuts parted lips about as often as it finds a
closure. ``bench/fitting/lips.py`` fits the model, and ``bench.lip_gaps`` measures the result.

Gaps are in *units* of the distance between the pupils, which is about 6.3 cm. Pixel coordinates are continuous.
"""

import math
from typing import Any, NamedTuple

import cv2
import numpy as np
import scipy  # Its submodules load on first use, and most processes that import this module run no model.

from faceloom.landmarks import topology
from faceloom.landmarks.mediapipe.face_networks import BlendshapeModel
from faceloom.landmarks.mediapipe.litert import Network
from faceloom.weights.own import WeightsConfig

INPUT_ROWS = 48
INPUT_COLUMNS = 24
"""The size of the model's input. The seam is a thin horizontal line, so rows are denser than columns."""
ROWS_PER_UNIT = 64
MOUTH_WIDTHS = 1.1
"""The width of that input, as a multiple of the distance between the mouth's corners."""
GAPS = 0.02 * np.arange(16)
"""The gaps for which the model returns a logit each.

One more output follows these: how far the middle of the gap lies below the middle of the input.
"""
LIPS_KEY = "lips_version"
"""The entry of a sample's ``meta.json`` with the version of the weights that have corrected its lips."""

_MAX_OVERSAMPLING = 8
"""The largest number of samples, along each axis, that are averaged for one pixel of the input."""
_MIN_GAP = 0.015
_MAX_GAP = 0.25
"""Only the mesh's gaps between these two are examined."""
_CLOSED_GAP = 0.005
"""The gap that the mesh gives to closed lips in a sharp image."""
_NUM_CLOSED_GAPS = 2
"""How many of ``GAPS`` count as closed."""

_RULES_REVISION = 3
"""Raise this if the same weights give other landmarks, so that no cache returns the former ones."""

_REST_S = 2
"""The shortest rest, unless the whole track is shorter."""
_MIN_REST_COVERAGE = 0.8
"""The fraction of a rest that must show the face."""
_MAX_LOGIT = 4
"""The limit on each frame's logit in the mean of a rest, so that a few frames cannot outweigh the others."""
_THIN_AND_FULL_HEIGHTS = (0.27, 0.39)
_THIN_AND_FULL_LOGITS = (2.7, 1.0)
"""The mean logit of being closed that a rest needs, for thin and for full lips.

It is interpolated by the mouth's outer height, between the two values of ``_THIN_AND_FULL_HEIGHTS``.
"""

# Each of the following pairs is a range over which a correction fades in or out, so that the lips do not jump.
_REST_MARGINS = (0, 0.5)
"""Closing fades in as the mean logit of a rest exceeds the one that is needed by this much."""
_REST_LOGITS = (-1.25, -0.25)
"""Closing fades in as the lowest logit of being closed, among the frames of a rest, rises over this range."""
_REST_GAPS = (0.015, 0.02, 0.15, 0.17)
"""Closing fades in as the mesh's mean gap rises over the first two values, and fades out over the last two.

With a smaller mean gap, the mesh sees the seam by itself, so a brief gap is probably real.
"""
_REST_MOTIONS = (0.028, 0.036)
"""Closing fades out as the standard deviation of the mouth's outer height rises over this range.

The values are for a small face, in which the mesh's jitter alone comes close to them.
"""
_LARGE_MOTION_FACTOR = 1.5
"""How much more the motion counts in a large face."""
_SMALL_UNITS_PX = (45, 60)
"""The distances between the pupils over which a face changes from small to large: faces of about 120 to 160 px."""
_SMILE_WIDTHS = (0.88, 0.93)
_SMILE_LIFTS = (0.05, 0.07)
"""A mouth smiles if it is this wide, and its corners are this far above its middle. Both are needed, because a turned
head also seems to widen it, and a lowered head to lift the corners.
"""
_NARROWING_LOGITS = (1, 2)
_MAX_NARROWING = 0.03
"""The most by which the gap in a small portrait is narrowed. It fades in as the logit rises over ``_NARROWING_LOGITS``."""

_UPPER, _LOWER = (np.array(columns) for columns in zip(*topology.LIPS, strict=True))
"""The landmarks of each lip, ``[9, 4]``, from its outer edge to its inner edge."""
_FOLLOWED_FRACTIONS = np.linspace(0, 1, 4)[:, None]
"""How much of the inner edge's move each of these four landmarks follows."""


class _Mouth(NamedTuple):
    """What is known about the mouth in one frame. For a track, each field is ``[T]``, and NaN without a face.

    Attributes:
        gap: The mesh's gap.
        outer_height: The distance between the outer edges of the lips.
        unit_px: The distance between the pupils, before any upscaling.
        closed_logit: The log-odds that the lips are closed, according to the model.
        shift: How far the model puts the gap's middle below the mesh's.
        width: The distance between the mouth's corners.
        lift: How far the corners lie above the gap's middle.
    """

    gap: Any
    outer_height: Any
    unit_px: Any
    closed_logit: Any
    shift: Any
    width: Any
    lift: Any


class LipCorrector:
    """Examines the mouth in each frame of one track, and then corrects the whole track.

    Create it with :meth:`faceloom.landmarks.landmarker.Landmarker.create_lip_corrector`.

    Args:
        blendshape_model: Computes the blendshapes of corrected frames again. If None, they are left alone.
        upscale: The factor by which the frames were enlarged from their source. That adds no detail to a small face.
    """

    def __init__(
        self, model: Network, blendshape_model: BlendshapeModel | None, fps: float, upscale: float = 1
    ) -> None:
        self._upscale = max(upscale, 1)
        self._model = model
        self._blendshape_model = blendshape_model
        self._fps = fps
        self._size = np.ones(3)
        self._mouths: dict[int, _Mouth] = {}

    def add(self, index: int, frame: np.ndarray, points: np.ndarray) -> None:
        """Examine one frame, uint8 RGB ``[H, W, 3]``, with its normalised landmarks. Frames may come in any order."""
        height, width = frame.shape[:2]
        self._size = np.array([width, height, width])
        points_px = points * self._size
        to_frame, gap = locate_mouth(points_px)
        if _MIN_GAP < gap < _MAX_GAP:
            outputs = self._model(normalise_mouths(crop_mouth(frame, to_frame)))[0].ravel()
            closed_logit = np.logaddexp.reduce(outputs[:_NUM_CLOSED_GAPS])
            closed_logit -= np.logaddexp.reduce(outputs[_NUM_CLOSED_GAPS:-1])
            shift = outputs[-1]
        else:
            closed_logit = math.inf if gap <= _MIN_GAP else -math.inf
            shift = 0
        unit_px = ROWS_PER_UNIT * math.hypot(*to_frame[:, 1])
        outer_height = math.dist(*points_px[list(topology.OUTER_LIP_MIDDLES), :2]) / unit_px
        corners_px = points_px[list(topology.MOUTH_CORNERS)]
        middle_px = points_px[list(topology.INNER_LIP_MIDDLES), :2].mean(axis=0)
        lift = (middle_px - corners_px[:, :2].mean(axis=0)) @ to_frame[:, 1] * ROWS_PER_UNIT / unit_px**2
        self._mouths[index] = _Mouth(
            gap, outer_height, unit_px / self._upscale, closed_logit, shift, math.dist(*corners_px) / unit_px, lift
        )

    def correct(self, points: np.ndarray, blendshapes: np.ndarray) -> None:
        """Correct the track's normalised landmarks ``[T, 478, 3]`` and its blendshapes ``[T, 52]`` in place."""
        if not self._mouths:
            return
        rows = np.full((len(points), len(_Mouth._fields)), np.nan)
        rows[list(self._mouths)] = list(self._mouths.values())
        mouths = _Mouth(*rows.T)
        excesses = _estimate_excesses(mouths, self._fps)

        for index in np.flatnonzero(excesses > 0):
            face = points[index]
            openings = face[_LOWER[:, -1:]] - face[_UPPER[:, -1:]]
            closing = excesses[index] / mouths.gap[index] * _FOLLOWED_FRACTIONS * openings

            # The two lips share the move so that they end up around the middle that the model has found.
            upper_fraction = np.clip(0.5 + mouths.shift[index] / excesses[index], 0, 1)
            face[_UPPER] += upper_fraction * closing
            face[_LOWER] -= (1 - upper_fraction) * closing
            if self._blendshape_model is not None:
                blendshapes[index] = self._blendshape_model(face[:, :2] * self._size[:2])


def _estimate_excesses(mouths: _Mouth, fps: float) -> np.ndarray:
    """Return by how much the mesh's gap is too wide in each frame of a track, ``[T]``.

    Each frame is judged by the window of ``_REST_S`` seconds around it. Conditions such as ``is_rest`` and ``is_smile``
    are weights from 0 to 1 rather than flags. ``has_context`` is 0 if the window has only one frame with a face, and 1
    if more than half of its frames have one.
    """
    has_face = np.isfinite(mouths.gap)
    window = 2 * max(round(_REST_S * fps / 2), 1) + 1
    num_faces = scipy.ndimage.convolve1d(has_face.astype(float), np.ones(window), mode="constant")

    def average(values: np.ndarray) -> np.ndarray:
        sums = scipy.ndimage.convolve1d(np.nan_to_num(values), np.ones(window), mode="constant")
        return np.asarray(sums / np.maximum(num_faces, 1))

    # One frame of full lips that are barely parted can look closed. But speech soon shows a frame that does not, a wide
    # gap, or a moving jaw, so a window counts as a rest only if it has none of these. A faint smile has none either,
    # but the model is less sure of it. The mesh seldom parts thin lips by mistake, so these need more evidence.
    has_context = np.interp(num_faces, (1, window // 2 + 1), (0, 1))
    lowest_logits = scipy.ndimage.minimum_filter1d(np.where(has_face, mouths.closed_logit, np.inf), window)
    mean_logits = average(mouths.closed_logit.clip(-_MAX_LOGIT, _MAX_LOGIT))
    heights = average(mouths.outer_height)
    needed_logits = np.interp(heights, _THIN_AND_FULL_HEIGHTS, _THIN_AND_FULL_LOGITS)
    motion = np.sqrt(np.maximum(average(mouths.outer_height**2) - heights**2, 0))
    motion *= np.interp(average(mouths.unit_px), _SMALL_UNITS_PX, (1, _LARGE_MOTION_FACTOR))

    # Compression can blur a thin row of teeth into the lips, and then only the mouth's shape tells that it is parted.
    is_smile = np.interp(average(mouths.width), _SMILE_WIDTHS, (0, 1))
    is_smile *= np.interp(average(mouths.lift), _SMILE_LIFTS, (0, 1))
    is_rest = (
        has_context
        * (1 - is_smile)
        * (num_faces >= _MIN_REST_COVERAGE * min(window, has_face.sum()))
        * np.interp(mean_logits - needed_logits, _REST_MARGINS, (0, 1))
        * np.interp(lowest_logits, _REST_LOGITS, (0, 1))
        * np.interp(average(mouths.gap), _REST_GAPS, (0, 1, 1, 0))
        * np.interp(motion, _REST_MOTIONS, (1, 0))
    )

    # Close all frames of a rest, not only its middle. Otherwise one doubtful frame would part the lips around it.
    is_resting = scipy.ndimage.maximum_filter1d(is_rest, window)

    # A portrait, or a track that is too short for a rest, earns only a small correction. A large face gets half of it,
    # which covers the false gaps of sharp photos.
    is_uncertain = (1 - has_context) * (1 - is_smile) * np.interp(mouths.unit_px, _SMALL_UNITS_PX, (1, 0.5))
    narrowing = is_uncertain * np.interp(mouths.closed_logit, _NARROWING_LOGITS, (0, _MAX_NARROWING))

    excesses = np.minimum(np.maximum(is_resting * mouths.gap, narrowing), mouths.gap - _CLOSED_GAP)
    return np.where(mouths.gap > _MIN_GAP, excesses, 0)


def get_lip_tags(weights: WeightsConfig | None = None) -> dict[str, int]:
    """Return the entries of a cache key that say how the lips are corrected.

    Without ``weights``, they name the default version.
    """
    return {LIPS_KEY: (weights or WeightsConfig()).lips, "lip_rules": _RULES_REVISION}


def locate_mouth(points_px: np.ndarray) -> tuple[np.ndarray, float]:
    """Return the affine map ``[2, 3]`` from the model's input to the frame, and the gap, for landmarks ``[478, 3]``.

    The input is centred between the mouth's corners, at the height of the gap's middle.
    """
    pupils = points_px[topology.LEFT_PUPIL] - points_px[topology.RIGHT_PUPIL]
    unit_px = np.linalg.norm(pupils)
    right, left = points_px[list(topology.MOUTH_CORNERS), :2]
    upper, lower = points_px[list(topology.INNER_LIP_MIDDLES), :2]
    along = pupils[:2] / np.hypot(*pupils[:2])
    down = np.array([-along[1], along[0]])
    axes = np.column_stack([MOUTH_WIDTHS * (left - right) / INPUT_COLUMNS, down * unit_px / ROWS_PER_UNIT])

    # In a turned head, the middle of the lips is not midway between the corners. In a profile, these may coincide.
    middle_column = (left + right - upper - lower) / 2 @ along / max(axes[:, 0] @ along, 1e-3)
    origin = (upper + lower) / 2 + axes @ [middle_column - INPUT_COLUMNS / 2, -INPUT_ROWS / 2]
    return np.column_stack([axes, origin]), float((lower - upper) @ down / unit_px)


def crop_mouth(frame: np.ndarray, to_frame: np.ndarray) -> np.ndarray:
    """Return the pixels of the model's input, uint8 RGB ``[48, 24, 3]``, for the affine map of :func:`locate_mouth`."""
    # Sample a large mouth densely and then average, because skipping pixels could miss the seam.
    factors = [min(max(math.ceil(step_px), 1), _MAX_OVERSAMPLING) for step_px in np.hypot(*to_frame[:, :2])]
    axes = to_frame[:, :2] / factors
    dense_mouth = cv2.warpAffine(
        frame,
        np.column_stack([axes, to_frame[:, 2] + axes.sum(axis=1) / 2 - 0.5]),  # OpenCV maps the centres of pixels.
        (INPUT_COLUMNS * factors[0], INPUT_ROWS * factors[1]),
        flags=cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP,
        borderMode=cv2.BORDER_REPLICATE,
    )
    return np.asarray(cv2.resize(dense_mouth, (INPUT_COLUMNS, INPUT_ROWS), interpolation=cv2.INTER_AREA))


def normalise_mouths(mouths: np.ndarray) -> np.ndarray:
    """Return results of :func:`crop_mouth` ``[..., 48, 24, 3]`` as float32, each without its mean and at unit contrast."""
    # With the colours first, NumPy reduces along contiguous memory, which is several times faster.
    planes = np.ascontiguousarray(np.moveaxis(mouths, -1, -3), np.float32)
    planes -= planes.mean(axis=(-2, -1), keepdims=True)
    planes /= np.sqrt(np.square(planes).mean(axis=(-3, -2, -1), keepdims=True)) + 2
    return np.ascontiguousarray(np.moveaxis(planes, -3, -1))
