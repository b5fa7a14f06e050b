"""Convert MediaPipe's screen landmarks to metric face geometry: points in centimetres, and a head pose.

This is a vectorised port of the published algorithm of MediaPipe's face-geometry module (``geometry_pipeline.cc``,
``procrustes_solver.cc``, Apache-2.0). It unprojects the landmarks, and aligns them with the *canonical face*,
MediaPipe's average face, by a Procrustes fit. With this port, the pose depends only on the stored landmarks and the
frame size. Landmarks found in a region of the frame get the pose of the whole frame, whatever camera the landmarker
assumed.

The camera sits at the origin and looks along -z, with a vertical field of view of 63° and the near plane at 1. Real
cameras differ, so distances are nominal. Rely on angles and on the aligned shapes instead.
"""

import json
import struct
import zipfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.angles import nearest_rotation
from faceloom.storage.location import AnyPath, location

MESH_POINTS = 468
"""The number of points in the face mesh. The points 468 to 477 are the irises, which the canonical face does not have."""
_HALF_HEIGHT = np.tan(np.radians(63 / 2))
"""Half the height of the near plane, which is at distance 1."""
_FRAMES_PER_CHUNK = 256
"""The number of frames that are processed at once, to limit memory."""
_METADATA_FILE = "geometry_pipeline_metadata_landmarks.binarypb"


@dataclass(frozen=True, eq=False)
class CanonicalFace:
    """The average face that poses are measured against, in cm (x to the image's right, y up, z towards the camera)."""

    vertices: NDArray[np.float64]
    """The mesh, ``[468, 3]``."""
    basis: NDArray[np.int64]
    """The indices of the vertices that are used in the Procrustes fit, ``[B]``."""
    weights: NDArray[np.float64]
    """The weight of each of those vertices, ``[B]``."""


class MetricFace(NamedTuple):
    """The pose and the metric shape of a face in each frame, as :func:`metric_landmarks` returns them."""

    pose: NDArray[np.float32]
    """The rigid transforms from canonical head space to camera space, both in cm, ``[T, 4, 4]``."""
    points: NDArray[np.float32]
    """The landmarks in canonical head space, ``[T, 478, 3]`` in cm, or only those that were asked for.

    The head's rotation, position and size are removed.
    """


def metric_landmarks(
    points: AnyFloats,
    width: int,
    height: int,
    canonical: CanonicalFace,
    *,
    only: Sequence[int] | NDArray[np.integer] | None = None,
) -> MetricFace:
    """Compute the head pose and the metric landmarks, aligned with the canonical face, for each frame.

    If a frame has a NaN, its results are NaN. The irises are transformed with the mesh; their depth is MediaPipe's guess.

    Args:
        points: MediaPipe's landmarks, ``[T, 478, 3]``. x and z are normalised by the frame's width, and y by its
            height. y points down, and z away from the camera.
        width: The frame's width in px.
        height: The frame's height in px.
        canonical: The face to align with.
        only: The indices of the landmarks to return, which is faster than returning all.
    """
    output_indices = np.arange(points.shape[1]) if only is None else np.asarray(only, np.int64)
    fitted_indices = np.concatenate([canonical.basis, output_indices])
    pose = np.empty((len(points), 4, 4), dtype=np.float32)
    metric = np.empty((len(points), len(output_indices), 3), dtype=np.float32)
    # Work in chunks, because the fit uses float64 and needs many times the memory of its result.
    for chunk in iter_frame_chunks(len(points)):
        has_face = np.isfinite(points[chunk]).all(axis=(1, 2))
        depth = np.where(has_face, mean_depth(points[chunk, :MESH_POINTS, 2], width, height), np.nan)
        pose[chunk], metric[chunk] = fit_metric_face(
            points[chunk].take(fitted_indices, axis=1), depth, width, height, canonical
        )
    return MetricFace(pose, metric)


def iter_frame_chunks(frames: int) -> Iterator[slice]:
    """Yield slices that cover ``range(frames)`` in chunks, for computations with large intermediate results."""
    for start in range(0, frames, _FRAMES_PER_CHUNK):
        yield slice(start, start + _FRAMES_PER_CHUNK)


def mean_depth(z: AnyFloats, width: int, height: int) -> NDArray[np.float64]:
    """Return each frame's mean of the mesh's normalised depths ``z[T, 468]``, in the unit of the near plane."""
    return np.asarray(np.multiply(z, 2 * _HALF_HEIGHT * width / height, dtype=np.float64, order="C").mean(axis=1))


def fit_metric_face(
    points: AnyFloats, depth: AnyFloats, width: int, height: int, canonical: CanonicalFace
) -> MetricFace:
    """Compute the head pose and N metric landmarks for one chunk of frames.

    Args:
        points: Normalised landmarks, ``[T, B + N, 3]``: first those of ``canonical.basis``, then the N to return.
        depth: The result of :func:`mean_depth`, ``[T]``. It is NaN in frames without a face.
        width: The frame's width in px.
        height: The frame's height in px.
        canonical: The face to align with.
    """
    has_face = np.isfinite(depth)
    num_basis_points = len(canonical.basis)
    pose = np.full((len(points), 4, 4), np.nan, dtype=np.float32)
    metric = np.full((len(points), points.shape[1] - num_basis_points, 3), np.nan, dtype=np.float32)
    screen_points = _place_on_near_plane(points[has_face], width, height)
    depth = depth[has_face]
    # Unprojecting needs the size of the face. The first fit estimates it from the points on the screen. An error in that
    # estimate scales the whole unprojected cloud. Dividing by the scale of the second fit removes it exactly, so no third
    # fit is needed.
    rough_scale, _, _ = fit(canonical, screen_points[:, :num_basis_points] * [1, 1, -1])
    cloud = _unproject(screen_points, depth, rough_scale)
    scale, R, t = fit(canonical, cloud[:, :num_basis_points])
    t = t / scale[:, None]
    pose[has_face, :3, :3] = R
    pose[has_face, :3, 3] = t
    pose[has_face, 3] = (0, 0, 0, 1)

    # Apply the inverse pose. Multiplying row vectors by R from the right rotates them by its transpose.
    metric[has_face] = (cloud[:, num_basis_points:] / scale[:, None, None] - t[:, None]) @ R
    return MetricFace(pose, metric)


def reproject(metric: AnyFloats, pose: AnyFloats, width: int, height: int) -> NDArray[np.float32]:
    """Project ``metric[T, N, 3]`` (cm, canonical head space) with ``pose[T, 4, 4]`` to px of the frame, ``[T, N, 2]``.

    This is the inverse of :func:`metric_landmarks`: from its results, it returns x·width and y·height of the original
    landmarks.
    """
    metric = np.asarray(metric, dtype=np.float64)
    pose = np.asarray(pose, dtype=np.float64)
    cloud = metric @ pose[:, :3, :3].transpose(0, 2, 1) + pose[:, None, :3, 3]
    half_extent = np.array([_HALF_HEIGHT * width / height, _HALF_HEIGHT])
    ndc = cloud[..., :2] / -cloud[..., 2:] / half_extent
    points_px = (ndc * [1, -1] + 1) / 2 * [width, height]
    return np.asarray(points_px, dtype=np.float32)


def read_geometry(task_file: AnyPath) -> CanonicalFace:
    """Read the canonical face from MediaPipe's model bundle, ``face_landmarker.task``.

    Raises:
        ValueError: If the file is not such a bundle. The message names the file.
    """
    task_file = location(task_file)
    try:
        with zipfile.ZipFile(task_file) as bundle:
            metadata = bundle.read(_METADATA_FILE)
        return _parse_metadata(metadata)
    except (zipfile.BadZipFile, LookupError, ValueError, TypeError, struct.error) as error:
        raise ValueError(f"{task_file} contains no readable face geometry ({error})") from error


@cache
def load_packaged_face() -> CanonicalFace:
    """Load the copy of the canonical face that ships with Faceloom, for code that must work without the model bundle."""
    face = json.loads(Path(__file__).with_name("canonical_face.json").read_bytes())

    # The file has the shortest decimals that identify the bundle's float32 values.
    vertices, weights = (np.array(face[name], np.float32).astype(np.float64) for name in ("vertices", "weights"))
    return CanonicalFace(vertices, np.array(face["basis"], np.int64), weights)


def _place_on_near_plane(points: AnyFloats, width: int, height: int) -> NDArray[np.float64]:
    """Convert normalised ``points[T, N, 3]`` to the coordinates of the near plane.

    The origin is the plane's centre, and y points up. z has the same unit, but still points away from the camera.
    """
    h = 2 * _HALF_HEIGHT
    w = h * width / height
    x, y, z = np.asarray(points, np.float64).transpose(2, 0, 1)
    return np.stack([(x - 0.5) * w, (0.5 - y) * h, z * w], axis=-1)


def _unproject(
    screen_points: NDArray[np.float64], mean_depth: AnyFloats, scale: NDArray[np.float64]
) -> NDArray[np.float64]:
    """Unproject points ``[T, N, 3]`` from the near plane to camera space, in cm.

    Args:
        screen_points: The points in the coordinates of the near plane.
        mean_depth: The mean z of the mesh in each frame, ``[T]``.
        scale: The face's scale in each frame, ``[T]``, in units of the near plane per cm.
    """
    depth = (screen_points[..., 2] - mean_depth[:, None] + 1) / scale[:, None]
    return np.stack([screen_points[..., 0] * depth, screen_points[..., 1] * depth, -depth], axis=-1)


def fit(
    canonical: CanonicalFace, cloud: NDArray[np.float64]
) -> tuple[NDArray[np.float64], NDArray[np.float64], NDArray[np.float64]]:
    """Align the canonical face with ``cloud[T, B, 3]``, the measured points of its basis, by a weighted Procrustes fit.

    Returns:
        The scale s ``[T]``, rotation R ``[T, 3, 3]`` and translation t ``[T, 3]`` that bring s·R·canonical + t closest
        to the measured points.
    """
    weights = canonical.weights / canonical.weights.sum()
    source = canonical.vertices[canonical.basis]
    # The memory layout determines the order in which einsum adds, and with it the last bits of the result.
    target = np.ascontiguousarray(cloud.swapaxes(0, 1)).swapaxes(0, 1)
    source_centre = weights @ source
    target_centre = np.einsum("n,tni->ti", weights, target)
    source = source - source_centre
    covariance = np.einsum("n,tni,nj->tij", weights, target - target_centre[:, None], source)
    rotation = nearest_rotation(covariance)
    scale = np.einsum("tij,tij->t", rotation, covariance) / (weights @ (source**2).sum(axis=1))
    return scale, rotation, target_centre - scale[:, None] * (rotation @ source_centre)


def _parse_metadata(metadata: bytes) -> CanonicalFace:
    """Parse the canonical face from a serialised ``GeometryPipelineMetadata`` message.

    Its field 1 is ``canonical_mesh``. Its repeated field 2 is ``procrustes_landmark_basis``, with ``landmark_id`` (1)
    and ``weight`` (2). Field 3 of the mesh is the vertex buffer, with five floats per vertex: x, y, z and two texture
    coordinates.
    """
    mesh = b""
    basis: list[int] = []
    weights: list[float] = []
    for field_number, value in _iter_protobuf_fields(metadata):
        if field_number == 1:
            mesh = value
        elif field_number == 2:
            basis_entry = dict(_iter_protobuf_fields(value))
            basis.append(basis_entry.get(1, 0))
            weights.append(_unpack_floats(basis_entry[2])[0])
    vertex_buffer = [
        x for field_number, value in _iter_protobuf_fields(mesh) if field_number == 3 for x in _unpack_floats(value)
    ]
    if len(vertex_buffer) != 5 * MESH_POINTS or not basis:
        raise ValueError(f"{len(vertex_buffer)} vertex values and {len(basis)} basis points")
    vertices = np.array(vertex_buffer, dtype=np.float64).reshape(MESH_POINTS, 5)[:, :3]
    return CanonicalFace(vertices, np.array(basis, dtype=np.int64), np.array(weights, dtype=np.float64))


def _iter_protobuf_fields(message: bytes) -> Iterator[tuple[int, Any]]:
    """Yield the field number and the value of each field in a protobuf message.

    The value is an int for a varint, and bytes for everything else. The parser is written by hand from protobuf's
    encoding specification, because generated code would tie the project to the protobuf version of MediaPipe's wheel.
    """
    offset = 0
    while offset < len(message):
        tag, offset = _read_varint(message, offset)

        # The lowest three bits are the wire type: varint (0), 64 bits (1), length-delimited (2) or 32 bits (5).
        match tag & 7:
            case 0:
                value, offset = _read_varint(message, offset)
                yield tag >> 3, value
                continue
            case 1:
                size = 8
            case 2:
                size, offset = _read_varint(message, offset)
            case 5:
                size = 4
            case wire_type:
                raise ValueError(f"protobuf wire type {wire_type}")
        if offset + size > len(message):
            raise ValueError("truncated protobuf message")
        yield tag >> 3, message[offset : offset + size]
        offset += size


def _read_varint(message: bytes, offset: int) -> tuple[int, int]:
    """Decode the protobuf varint at ``offset``, and return its value and the offset after it."""
    value = shift = 0
    while True:
        byte = message[offset]
        value |= (byte & 0x7F) << shift
        offset = offset + 1
        shift = shift + 7
        if byte < 0x80:
            return value, offset


def _unpack_floats(data: bytes) -> tuple[float, ...]:
    """Decode little-endian 32-bit floats. A plain repeated field holds one at a time, and a packed field holds all."""
    return struct.unpack(f"<{len(data) // 4}f", data)
