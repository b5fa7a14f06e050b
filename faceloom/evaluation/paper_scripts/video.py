"""Score one generated video as SkyReels-A1's evaluation scripts do.

This module runs the scripts' models on the frames that the scripts choose. The arithmetic of these *legacy* metrics is
in :mod:`faceloom.evaluation.paper_scripts.scores`.

A :class:`Measure` takes a value, the number of frames that could be measured, and the number that were considered. It
discards a value that rests on fewer than :data:`MIN_FRAMES` frames.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Frame
from faceloom.curation.character.recognition import SIDE, TEMPLATE
from faceloom.evaluation.footage import Footage, every_frame
from faceloom.evaluation.measure import MIN_FRAMES, Measure, absent
from faceloom.evaluation.networks.loader import Networks
from faceloom.evaluation.networks.scrfd import Scrfd
from faceloom.evaluation.paper_scripts import scores as legacy
from faceloom.storage.location import AnyPath, location
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe

if TYPE_CHECKING:
    from faceloom.evaluation.networks.openpose import OpenPose


_BORDER_COLOUR = (128, 128, 128)
_BORDER_FRACTION = 0.25
"""The width of the border that is added on each side for a second detection, as a fraction of the frame's size."""


@dataclass(frozen=True, eq=False)
class LegacyFace:
    """A detected face.

    Attributes:
        points: Its five key points in px of the frame, ``[5, 2]``.
        for_arcface: The aligned face for ArcFace, uint8 RGB ``[112, 112, 3]``.
        aligned: The aligned face for the other models, uint8 RGB ``[224, 224, 3]``.
    """

    points: NDArray[np.float32]
    for_arcface: Frame
    aligned: Frame


def legacy_face(frame: Frame, detector: Scrfd) -> LegacyFace | None:
    """Return the largest face in a frame (uint8 RGB), or None if there is none.

    If no face is found, the detection is repeated with a grey border of a quarter of the frame's size on each side. In
    that case, ArcFace's crop is taken from the bordered image, and that of the other models from the original frame.

    The face is detected and aligned exactly as in SkyReels-A1's evaluation scripts.
    """
    points = detector.largest(frame)
    if points is not None:
        return LegacyFace(points, norm_crop(frame, points, SIDE), norm_crop(frame, points, 2 * SIDE))

    height, width = frame.shape[:2]
    border_height = int(height * _BORDER_FRACTION)
    border_width = int(width * _BORDER_FRACTION)
    bordered = np.asarray(
        cv2.copyMakeBorder(
            frame, border_height, border_height, border_width, border_width, cv2.BORDER_CONSTANT, value=_BORDER_COLOUR
        ),
        np.uint8,
    )
    points = detector.largest(bordered)
    if points is None:
        return None
    frame_points = points - np.array([border_width, border_height], np.float32)
    return LegacyFace(frame_points, norm_crop(bordered, points, SIDE), norm_crop(frame, frame_points, 2 * SIDE))


def norm_crop(frame: Frame, points: NDArray[np.float32], side: int) -> Frame:
    """Align a face to ArcFace's template as InsightFace's ``face_align.norm_crop`` does, and return uint8
    ``[side, side, 3]``.

    The similarity transform is fitted to the five key points by least squares, not by least median of squares as in
    :mod:`faceloom.curation.character.recognition`.
    """
    target_points = TEMPLATE * side / SIDE
    x, y = points.astype(np.float64).T
    ones = np.ones(5)
    zeros = np.zeros(5)
    design_matrix = np.concatenate([np.stack([x, -y, ones, zeros], axis=1), np.stack([y, x, zeros, ones], axis=1)])
    a, b, dx, dy = np.linalg.lstsq(
        design_matrix, np.concatenate([target_points[:, 0], target_points[:, 1]]), rcond=None
    )[0]
    matrix = np.array([[a, -b, dx], [b, a, dy]])
    return np.asarray(cv2.warpAffine(frame, matrix, (side, side), borderValue=0), np.uint8)


def legacy_measures(
    result: AnyPath, reference: Frame | None, driving: AnyPath | None, networks: Networks
) -> dict[str, Measure]:
    """Compute the legacy metrics whose models are loaded in ``networks``, and return them by name.

    Raises:
        VideoError: If a video cannot be read.
    """
    result = location(result)
    driving = None if driving is None else location(driving)
    measures: dict[str, Measure] = {}
    if networks.scrfd is not None:
        measures |= _measure_similarities(result, reference, networks.scrfd, networks)
        measures["legacy_expression"] = (
            absent("there is no driving video")
            if driving is None
            else _measure_expression(result, driving, networks.scrfd)
        )
    if networks.openpose is not None:
        measures["legacy_pose"] = (
            absent("there is no driving video")
            if driving is None
            else _measure_pose(result, driving, networks.openpose)
        )
    return measures


def _measure_similarities(
    result: Path, reference: Frame | None, detector: Scrfd, networks: Networks
) -> dict[str, Measure]:
    """Compute FaceSim-Arc, FaceSim-Cur and the scripts' "FID" between the portrait and the result, where their models
    exist.
    """
    embedders: dict[str, Callable[[LegacyFace], NDArray[np.float32]]] = {}
    if (arcface := networks.arcface) is not None:
        embedders["legacy_facesim_arc"] = lambda face: arcface.embed_aligned(face.for_arcface)
    if (curricularface := networks.curricularface) is not None:
        embedders["legacy_facesim_cur"] = lambda face: curricularface.embed_aligned(
            np.asarray(cv2.resize(face.aligned, (112, 112)), np.uint8)
        )
    if (inception := networks.inception) is not None:
        embedders["legacy_fid"] = lambda face: inception.features([face.aligned], normalised=False)[0]
    if not embedders:
        return {}

    if reference is None:
        return dict.fromkeys(embedders, absent("there is no reference image"))
    reference_face = legacy_face(reference, detector)
    if reference_face is None:
        return dict.fromkeys(
            embedders, absent("no face was detected in the reference image, so the legacy script stops")
        )

    video_info = probe(str(result))
    frame_indices = legacy.frames_of_similarity(len(video_info.pts_s))
    detections = [legacy_face(frame, detector) for frame in FrameReader(video_info).frames(frame_indices)]
    faces = [face for face in detections if face is not None]
    # Count distinct frames, because the indices repeat in a short video.
    num_face_frames = len(
        {frame_index for frame_index, face in zip(frame_indices, detections, strict=True) if face is not None}
    )

    # The "FID" is a distance between features. The other two scores are cosine similarities.
    score_functions = {"legacy_fid": legacy.inception_distance}
    return {
        name: Measure(
            score_functions.get(name, legacy.similarity)(embed(reference_face), [embed(face) for face in faces]),
            num_face_frames,
            len(set(frame_indices)),
        )
        for name, embed in embedders.items()
    }


def _measure_expression(result: Path, driving: Path, detector: Scrfd) -> Measure:
    """Compute the scripts' expression score. It has no value if any frame of either video lacks a face."""
    num_frames = len(every_frame(result))
    points_per_video = []
    for path, video_label in ((result, "result"), (driving, "driving video")):
        video_points: list[NDArray[np.float32]] = []
        for frame_index, frame in enumerate(_resize_frames(every_frame(path))):
            face = legacy_face(frame, detector)
            if face is None:
                reason = (
                    f"frame {frame_index} of the {video_label} shows no face, so the legacy script skips this video"
                )
                return Measure(None, 0, num_frames, reason=reason)
            video_points.append(face.points)
        points_per_video.append(np.stack(video_points))

    # `video_points` now belongs to the driving video. If it has fewer than `MIN_FRAMES` frames, report no more than
    # that number, so that `Measure` discards the value.
    return Measure(
        legacy.expression(*points_per_video),
        num_frames if len(video_points) >= MIN_FRAMES else min(num_frames, len(video_points)),
        num_frames,
    )


def _measure_pose(result: Path, driving: Path, pose_model: "OpenPose") -> Measure:
    """Compute the scripts' pose score. It has no value if either video has too few frames with a detected joint."""
    result_joints, driver_joints = (
        [pose_model.candidates(frame) for frame in _resize_frames(every_frame(path))] for path in (result, driving)
    )
    num_result_frames, num_driver_frames = (
        sum(bool(len(peaks)) for peaks in video_joints) for video_joints in (result_joints, driver_joints)
    )

    # If the driving video has too few frames with a joint, report no more than that number, so that the value is
    # discarded.
    return Measure(
        legacy.pose(result_joints, driver_joints),
        num_result_frames if num_driver_frames >= MIN_FRAMES else min(num_result_frames, num_driver_frames),
        len(result_joints),
    )


def _resize_frames(footage: Footage) -> list[Frame]:
    """Decode all frames of a video, and return them resized to the scripts' 720×480 px."""
    return [np.asarray(cv2.resize(frame, legacy.FRAME_WH), np.uint8) for frame in footage]
