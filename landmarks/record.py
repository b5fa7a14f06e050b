"""Define the landmark record of a video, its storage format, and conversions between frames and crops.

Landmark coordinates follow MediaPipe: x is in units of the frame's width and y of its height, both from the top left
corner. z is in units of the frame's *width*, points away from the camera, and is zero near the head's centre. Pixel
coordinates are continuous: pixel i covers [i, i + 1), so a resize is a plain multiplication.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import ArrayLike, NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.angles import nearest_rotation
from faceloom.landmarks.smirk.motion import SmirkMotion

POINTS = 478
BLENDSHAPES = 52
# Stored coordinates span this range, so a face may extend beyond the frame by half the frame's size.
_MIN_COORDINATE = -0.5
_MAX_COORDINATE = 1.5


@dataclass(frozen=True, eq=False)
class LandmarkRecord:
    """One face over the T frames of a video.

    A frame in which no face was found is NaN until :func:`interpolate_missing` fills it.

    Raises:
        ValueError: If a shape or dtype is wrong, or if a frame that is marked as found is not finite.
    """

    points: NDArray[np.float32]
    """The landmarks, ``[T, 478, 3]``, normalised to the source frame."""
    blendshapes: NDArray[np.float32]
    """MediaPipe's expression coefficients, ``[T, 52]``, from 0 to 1."""
    pose: NDArray[np.float32]
    """The transforms from canonical head space to the source frame's camera space, both in cm, ``[T, 4, 4]``."""
    found: NDArray[np.bool_]
    """Whether a face was found in each frame, ``[T]``. It stays False for interpolated frames."""
    width: int
    """The width of the source frame in px."""
    height: int
    """The height of the source frame in px."""
    smirk: SmirkMotion | None = None
    """The parameters of the FLAME head, if the record was made for the SMIRK backend."""

    def __post_init__(self) -> None:
        num_frames = len(self.found)
        expected: dict[str, tuple[type, tuple[int, ...]]] = {
            "points": (np.float32, (num_frames, POINTS, 3)),
            "blendshapes": (np.float32, (num_frames, BLENDSHAPES)),
            "pose": (np.float32, (num_frames, 4, 4)),
            "found": (np.bool_, (num_frames,)),
        }
        for name, (dtype, shape) in expected.items():
            array = getattr(self, name)
            if array.dtype != dtype or array.shape != shape:
                raise ValueError(f"{name} must be {dtype.__name__}{list(shape)}, not {array.dtype}{list(array.shape)}")
            # Reduce before masking. A copy of the found frames would double the memory that an hour-long record takes.
            if dtype is np.float32 and not np.isfinite(array).all(axis=tuple(range(1, array.ndim)))[self.found].all():
                raise ValueError(f"{name} is not finite in a frame marked as found")
        if self.smirk is not None and len(self.smirk) != num_frames:
            raise ValueError(f"smirk must have {num_frames} frames like the rest, not {len(self.smirk)}")

    def __len__(self) -> int:
        return len(self.found)

    def frames(self, index: slice | NDArray[np.integer]) -> "LandmarkRecord":
        """Return the record of some frames, which are selected by a slice or by an array of indices."""
        return LandmarkRecord(
            self.points[index],
            self.blendshapes[index],
            self.pose[index],
            self.found[index],
            self.width,
            self.height,
            None if self.smirk is None else self.smirk.frames(index),
        )


def quantise(points: AnyFloats) -> NDArray[np.uint16]:
    """Encode normalised coordinates as uint16 for storage.

    The code is ``round((v + 0.5) / 2 · 65535)``, with v clipped to [-0.5, 1.5]. The error is at most 1.53e-5 of the
    frame, or 0.011 px at a width of 720. float16 would take the same space and be about fifteen times coarser.

    Raises:
        ValueError: For NaN or infinity, which cannot be stored.
    """
    if not np.isfinite(points).all():
        raise ValueError("only finite landmarks can be stored; interpolate or drop the missing frames first")
    fractions = (np.clip(points, _MIN_COORDINATE, _MAX_COORDINATE).astype(np.float64) - _MIN_COORDINATE) / (
        _MAX_COORDINATE - _MIN_COORDINATE
    )
    return np.rint(fractions * 65535).astype(np.uint16)


def dequantise(codes: NDArray[np.uint16]) -> NDArray[np.float32]:
    """Decode the uint16 values of :func:`quantise` to normalised float32 coordinates."""
    return (codes.astype(np.float64) / 65535 * (_MAX_COORDINATE - _MIN_COORDINATE) + _MIN_COORDINATE).astype(np.float32)


def interpolate_missing(record: LandmarkRecord, max_gap: int = 3) -> LandmarkRecord:
    """Return the record with gaps of up to ``max_gap`` frames filled linearly between their neighbours.

    Such a gap at either end repeats the nearest frame. Longer gaps stay NaN, so they cannot be mistaken for data. Poses
    stay rigid: rotations are interpolated entry by entry, and replaced by the nearest rotation.
    """
    found_frames = np.flatnonzero(record.found)
    missing_frames = np.flatnonzero(~record.found)
    if not len(found_frames) or not len(missing_frames):
        return record

    # Keep the missing frames that lie in a short gap, and find the frames with a face on either side of each.
    next_found = np.searchsorted(found_frames, missing_frames)
    gap_bounds = np.concatenate([[-1], found_frames, [len(record)]])
    gap_lengths = gap_bounds[next_found + 1] - gap_bounds[next_found] - 1
    missing_frames = missing_frames[gap_lengths <= max_gap]
    next_found = next_found[gap_lengths <= max_gap]

    previous_frames = found_frames[np.maximum(next_found - 1, 0)]
    next_frames = found_frames[np.minimum(next_found, len(found_frames) - 1)]

    # This is the weight of the next frame. In a gap at either end of the video, both neighbours are the same frame.
    weight = np.where(
        next_frames > previous_frames,
        (missing_frames - previous_frames) / np.maximum(next_frames - previous_frames, 1),
        0.0,
    )

    def fill(values: NDArray[np.float32]) -> NDArray[np.float32]:
        filled = values.copy()
        w = weight.reshape(-1, *[1] * (values.ndim - 1))
        filled[missing_frames] = (1 - w) * values[previous_frames] + w * values[next_frames]
        return filled

    pose = fill(record.pose)
    pose[missing_frames, :3, :3] = nearest_rotation(pose[missing_frames, :3, :3])
    return replace(record, points=fill(record.points), blendshapes=fill(record.blendshapes), pose=pose)


def from_region(points: AnyFloats, region_xywh: ArrayLike, width: int, height: int) -> NDArray[np.float32]:
    """Convert landmarks that are normalised to a region of the frame, so that they are normalised to the whole frame.

    Args:
        points: The landmarks, ``[T, 478, 3]`` or ``[478, 3]``.
        region_xywh: The region in px of the frame, ``[T, 4]`` or ``[4]``. It may reach beyond the frame.
        width: The frame's width in px.
        height: The frame's height in px.
    """
    x, y, w, h = np.moveaxis(np.asarray(region_xywh, dtype=np.float64), -1, 0)[..., None]
    point_x, point_y, point_z = np.moveaxis(np.asarray(points, dtype=np.float64), -1, 0)
    return np.stack([(x + point_x * w) / width, (y + point_y * h) / height, point_z * w / width], axis=-1).astype(
        np.float32
    )


def to_crop(
    points: AnyFloats, source_wh: Sequence[int], crop_xywh: Sequence[float], output_wh: Sequence[int]
) -> NDArray[np.float32]:
    """Convert normalised landmarks ``[..., 478, 3]`` to px of a resized crop, ``[..., 478, 2]``.

    Args:
        points: The landmarks, normalised to the source frame.
        source_wh: The size of the source frame in px.
        crop_xywh: The crop in px of the source frame. It may reach beyond the frame.
        output_wh: The size to which the crop is resized.
    """
    source = np.asarray(source_wh, dtype=np.float64)
    output = np.asarray(output_wh, dtype=np.float64)
    crop = np.asarray(crop_xywh, dtype=np.float64)
    return ((points[..., :2] * source - crop[:2]) * (output / crop[2:])).astype(np.float32)
