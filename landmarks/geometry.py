"""Metric face geometry: from MediaPipe's screen landmarks to centimetres and a head pose.

A vectorised port of the published algorithm of MediaPipe's face-geometry module (``geometry_pipeline.cc``,
``procrustes_solver.cc``, Apache-2.0). With this port, the pose depends only on the stored landmarks and the frame size.
Landmarks found in a region of the frame get the pose of the whole frame, whatever camera the landmarker assumed.

The camera sits at the origin and looks along -z, with a vertical field of view of 63° and the near plane at 1. Real
cameras differ, so distances are nominal. Use angles and canonical-aligned shapes.
"""

import struct
import zipfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.angles import Floats, nearest_rotation
from faceloom.storage.location import AnyPath, location

MESH_POINTS = 468  # the face mesh; points 468..477 are the irises, which the canonical face does not have
_HALF_HEIGHT = np.tan(np.radians(63 / 2))  # of the near plane, at distance 1
_PIECE = 256
_METADATA = "geometry_pipeline_metadata_landmarks.binarypb"


@dataclass(frozen=True, eq=False)
class CanonicalFace:
    """The average face that poses are measured against, in cm (x to the image's right, y up, z towards the camera)."""

    vertices: NDArray[np.float64]  # [468, 3]
    basis: NDArray[np.int64]  # [B] vertices used in the Procrustes fit
    weights: NDArray[np.float64]  # [B] their weights


class MetricFace(NamedTuple):
    """The result of :func:`metric_landmarks`."""

    pose: NDArray[np.float32]  # [T, 4, 4] rigid, canonical head space (cm) to camera space (cm)
    points: NDArray[np.float32]  # [T, 478, 3] cm, in canonical head space, without rotation, position and size


def metric_landmarks(
    points: Floats,
    width: int,
    height: int,
    canonical: CanonicalFace,
    *,
    only: Sequence[int] | NDArray[np.integer] | None = None,
) -> MetricFace:
    """Pose and canonical-aligned metric points of each frame.

    ``points[T, 478, 3]`` are MediaPipe landmarks normalised to a frame of ``width`` × ``height`` px (x and z by the width,
    y by the height; y down, z away from the camera). If a frame has a NaN, its results are NaN. The irises are transformed
    with the mesh; their depth is MediaPipe's guess. With ``only[N]``, the result has just those points, which is faster.
    """
    wanted = np.arange(points.shape[1]) if only is None else np.asarray(only, np.int64)
    chosen = np.concatenate([canonical.basis, wanted])
    pose = np.empty((len(points), 4, 4), dtype=np.float32)
    metric = np.empty((len(points), len(wanted), 3), dtype=np.float32)
    # In pieces, because the fit works in float64 and needs many times the memory of its result.
    for piece in pieces(len(points)):
        found = np.isfinite(points[piece]).all(axis=(1, 2))
        depth = np.where(found, _mean_depth(points[piece, :MESH_POINTS, 2], width, height), np.nan)
        pose[piece], metric[piece] = _fit_metric_face(
            points[piece].take(chosen, axis=1), depth, width, height, canonical
        )
    return MetricFace(pose, metric)


def pieces(frames: int) -> Iterator[slice]:
    """Slices that cover ``frames`` frames piece by piece, for computations with large intermediate results."""
    for begin in range(0, frames, _PIECE):
        yield slice(begin, begin + _PIECE)


def _mean_depth(z: Floats, width: int, height: int) -> NDArray[np.float64]:
    """The mean ``[T]`` of the mesh's normalised ``z[T, 468]``, in the unit of the near plane."""
    return np.asarray(np.multiply(z, 2 * _HALF_HEIGHT * width / height, dtype=np.float64, order="C").mean(axis=1))


def _fit_metric_face(points: Floats, depth: Floats, width: int, height: int, canonical: CanonicalFace) -> MetricFace:
    """As :func:`metric_landmarks`, for ``points[T, B + N, 3]``: those of ``canonical.basis``, then the N that are wanted.

    ``depth[T]`` comes from :func:`_mean_depth`, and is NaN without a face.
    """
    found = np.isfinite(depth)
    basis = len(canonical.basis)
    pose = np.full((len(points), 4, 4), np.nan, dtype=np.float32)
    metric = np.full((len(points), points.shape[1] - basis, 3), np.nan, dtype=np.float32)
    screen = _on_near_plane(points[found], width, height)
    depth = depth[found]
    # Unprojecting needs the size of the face. The first fit estimates it from the points on the screen. An error in that
    # estimate scales the whole unprojected cloud. Dividing by the scale of the second fit removes it exactly, so no third
    # fit is needed.
    guess, _, _ = _fit(canonical, screen[:, :basis] * [1, 1, -1])
    cloud = _unproject(screen, depth, guess)
    scale, R, t = _fit(canonical, cloud[:, :basis])
    t = t / scale[:, None]
    pose[found, :3, :3] = R
    pose[found, :3, 3] = t
    pose[found, 3] = (0, 0, 0, 1)
    metric[found] = (cloud[:, basis:] / scale[:, None, None] - t[:, None]) @ R
    return MetricFace(pose, metric)


def reproject(metric: Floats, pose: Floats, width: int, height: int) -> NDArray[np.float32]:
    """Project canonical-space points ``metric[T, N, 3]`` (cm) under ``pose[T, 4, 4]`` to the frame: ``[T, N, 2]`` px.

    This is the inverse of :func:`metric_landmarks`: from its results, it returns x·width, y·height.
    """
    metric = np.asarray(metric, dtype=np.float64)
    pose = np.asarray(pose, dtype=np.float64)
    cloud = metric @ pose[:, :3, :3].transpose(0, 2, 1) + pose[:, None, :3, 3]
    half = np.array([_HALF_HEIGHT * width / height, _HALF_HEIGHT])
    ndc = cloud[..., :2] / -cloud[..., 2:] / half
    px = (ndc * [1, -1] + 1) / 2 * [width, height]
    return np.asarray(px, dtype=np.float32)


def read_geometry(task_file: AnyPath) -> CanonicalFace:
    """Read the canonical face in MediaPipe's ``face_landmarker.task``.

    Raises ``ValueError`` that names the file if it is not such a bundle.
    """
    task_file = location(task_file)
    try:
        with zipfile.ZipFile(task_file) as bundle:
            metadata = bundle.read(_METADATA)
        return _parse_metadata(metadata)
    except (zipfile.BadZipFile, LookupError, ValueError, TypeError, struct.error) as error:
        raise ValueError(f"{task_file} holds no readable face geometry ({error})") from error


def _on_near_plane(points: Floats, width: int, height: int) -> NDArray[np.float64]:
    """Normalised points on the near plane: origin at its centre, y up, z in the same unit but still away from the camera."""
    h = 2 * _HALF_HEIGHT
    w = h * width / height
    x, y, z = np.asarray(points, np.float64).transpose(2, 0, 1)
    return np.stack([(x - 0.5) * w, (0.5 - y) * h, z * w], axis=-1)


def _unproject(screen: NDArray[np.float64], centre: Floats, scale: NDArray[np.float64]) -> NDArray[np.float64]:
    """Near-plane points ``[T, N, 3]`` of mean depth ``centre[T]`` to camera space (cm), at ``scale[T]`` units per cm."""
    depth = (screen[..., 2] - centre[:, None] + 1) / scale[:, None]
    return np.stack([screen[..., 0] * depth, screen[..., 1] * depth, -depth], axis=-1)


def _fit(
    canonical: CanonicalFace, cloud: NDArray[np.float64]
) -> tuple[NDArray[np.float64], NDArray[np.float64], NDArray[np.float64]]:
    """Weighted Procrustes fit: s ``[T]``, R ``[T, 3, 3]``, t ``[T, 3]`` that bring s·R·canonical + t closest to the cloud.

    ``cloud[T, B, 3]`` are the points of the basis.
    """
    weights = canonical.weights / canonical.weights.sum()
    source = canonical.vertices[canonical.basis]
    # The order in memory decides in which order einsum adds, and so the last bits.
    target = np.ascontiguousarray(cloud.swapaxes(0, 1)).swapaxes(0, 1)
    source_centre = weights @ source
    target_centre = np.einsum("n,tni->ti", weights, target)
    source = source - source_centre
    covariance = np.einsum("n,tni,nj->tij", weights, target - target_centre[:, None], source)
    rotation = nearest_rotation(covariance)
    scale = np.einsum("tij,tij->t", rotation, covariance) / (weights @ (source**2).sum(axis=1))
    return scale, rotation, target_centre - scale[:, None] * (rotation @ source_centre)


def _parse_metadata(metadata: bytes) -> CanonicalFace:
    """``GeometryPipelineMetadata``: canonical_mesh = 1, procrustes_landmark_basis = 2 {landmark_id = 1, weight = 2}.

    Field 3 of the mesh is its vertex buffer, with five floats per vertex: x, y, z and two texture coordinates.
    """
    mesh = b""
    basis: list[int] = []
    weights: list[float] = []
    for number, value in _iter_protobuf_fields(metadata):
        if number == 1:
            mesh = value
        elif number == 2:
            reference = dict(_iter_protobuf_fields(value))
            basis.append(reference.get(1, 0))
            weights.append(_floats(reference[2])[0])
    buffer = [x for number, value in _iter_protobuf_fields(mesh) if number == 3 for x in _floats(value)]
    if len(buffer) != 5 * MESH_POINTS or not basis:
        raise ValueError(f"{len(buffer)} vertex values and {len(basis)} basis points")
    vertices = np.array(buffer, dtype=np.float64).reshape(MESH_POINTS, 5)[:, :3]
    return CanonicalFace(vertices, np.array(basis, dtype=np.int64), np.array(weights, dtype=np.float64))


def _iter_protobuf_fields(message: bytes) -> Iterator[tuple[int, Any]]:
    """Iterate over a protobuf message: (field number, value), an int for a varint and bytes for everything else.

    Written by hand, because generated code would tie the project to the protobuf version of MediaPipe's wheel. Source:
    protobuf's encoding specification.
    """
    at = 0
    while at < len(message):
        tag, at = _varint(message, at)
        match tag & 7:
            case 0:
                value, at = _varint(message, at)
                yield tag >> 3, value
                continue
            case 1:
                size = 8
            case 2:
                size, at = _varint(message, at)
            case 5:
                size = 4
            case wire_type:
                raise ValueError(f"protobuf wire type {wire_type}")
        if at + size > len(message):
            raise ValueError("truncated protobuf message")
        yield tag >> 3, message[at : at + size]
        at += size


def _varint(message: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        byte = message[at]
        value |= (byte & 0x7F) << shift
        at = at + 1
        shift = shift + 7
        if byte < 0x80:
            return value, at


def _floats(data: bytes) -> tuple[float, ...]:
    """Little-endian floats: one from a plain repeated field, or all from a packed one."""
    return struct.unpack(f"<{len(data) // 4}f", data)
