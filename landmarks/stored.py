"""Restore the landmark record of a sample from the arrays that are stored in a dataset.

A sample whose ``meta.json`` lacks ``pose_convention`` stores rotations that depend on where the face is in the frame.
The functions here fit those again, so that all poses have the convention of ``head_pose.py``.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.geometry import fit, load_packaged_face
from faceloom.landmarks.record import LandmarkRecord, dequantise
from faceloom.landmarks.smirk.motion import SmirkMotion


def record_of(sample: Mapping[str, Any]) -> LandmarkRecord:
    """Return the landmark record of a sample, without the padding frames that only repeat its last frame.

    ``sample`` maps the names of the sample's fields to their decoded values. A sample has 49 frames, of which the first
    ``n_valid`` are real. The landmarks are stored as uint16, normalised to the source video's frame (``source_wh`` px)
    and not to the sample's crop. ``found`` says in which frames the face was detected.
    """
    meta = sample["meta.json"]
    valid_frames = slice(meta["n_valid"])
    width, height = meta["source_wh"]
    smirk = None

    # Only datasets that were made with the SMIRK backend have these parameters of the FLAME head model. The shape is
    # the same for all frames.
    if "smirk.npy" in sample:
        smirk = SmirkMotion(
            sample["smirk.npy"][valid_frames], sample["smirk_shape.npy"], sample["smirk_crop.npy"][valid_frames]
        )
    return LandmarkRecord(
        points=dequantise(sample["landmarks.u16.npy"][valid_frames]),
        blendshapes=sample["blendshapes.npy"][valid_frames].astype(np.float32),
        pose=read_pose(sample)[valid_frames],
        found=np.array(meta["found"][valid_frames]),
        width=width,
        height=height,
        smirk=smirk,
    )


def read_pose(sample: Mapping[str, Any]) -> NDArray[np.float32]:
    """Return the head poses ``[T, 4, 4]`` of a sample, as the camera sees the head, whichever version stored them.

    Args:
        sample: The decoded ``meta.json``, ``pose.npy`` and landmarks of a dataset's or an export's sample.
    """
    meta = sample["meta.json"]
    pose = np.asarray(sample["pose.npy"])
    if has_pose_as_seen(meta):
        return pose

    # An export stores its landmarks in px already.
    if "landmarks.npy" in sample:
        return refit_rotations(pose, np.asarray(sample["landmarks.npy"]), (1, 1))
    return refit_rotations(pose, dequantise(np.asarray(sample["landmarks.u16.npy"])), meta["source_wh"])


def has_pose_as_seen(meta: Mapping[str, Any]) -> bool:
    """Return whether the sample with this ``meta.json`` stores rotations that need no new fit."""
    return "pose_convention" in meta


def refit_rotations(pose: AnyFloats, points: AnyFloats, size: Sequence[int]) -> NDArray[np.float32]:
    """Return a copy of the poses ``[T, 4, 4]`` with the rotations that ``head_pose.fit_as_seen`` gives.

    The translations stay, because they are the same in both conventions. The rotations depend on neither the position
    nor the size of the face, so a split screen needs no special care.

    Args:
        points: The landmarks, ``[T, 478, 3]``. A frame in which they are all 0 has no face, and keeps its pose.
        size: The width and height in px by which the landmarks are normalised.
    """
    width, height = size
    canonical = load_packaged_face()

    # Convert to px along the axes of camera space: y points up, and z towards the camera.
    points_px = points[:, canonical.basis] * np.array([width, -height, -width], np.float64)
    has_face = points_px.any(axis=(1, 2))
    refitted = pose.astype(np.float32)
    _, rotations, _ = fit(canonical, points_px[has_face].astype(np.float64))
    refitted[has_face, :3, :3] = rotations
    return refitted
