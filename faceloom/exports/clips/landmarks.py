"""Measure the face landmarks of an exported clip's person in every frame, and write them as arrays or as control videos.

A clip is extracted from the same footage as a sample of the dataset, but it may be longer and have another frame rate.

The landmarks always come from MediaPipe. SMIRK's lack the outline of the face, and a sample stores SMIRK's parameters
only at its own frame rate.
"""

import io
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import BinaryIO

import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.curation.crop.planes import Picture
from faceloom.exports.clips.faces import compute_mesh_boxes
from faceloom.exports.clips.takes import ClipSpec
from faceloom.exports.targets.target import ClipPart
from faceloom.exports.timeline import UnfitError
from faceloom.landmarks.control import draw_control
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.landmarks.head_pose import fit_as_seen
from faceloom.landmarks.landmarker import Box, Face, Landmarker
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord, interpolate_missing
from faceloom.landmarks.runs import find_runs
from faceloom.storage.whole_files import replacement, write_atomic
from faceloom.video.mp4 import Mp4Writer
from faceloom.weights.node_models import bring_to_node

MEASURED: frozenset[ClipPart] = frozenset({"control", "face_mask", "lip_mask", "keep_mask", "landmarks"})
"""The parts that are made from the measured landmarks."""
FACE_MODELS = {"face_landmarker": "the landmarks of exported clips"}
"""The model that is needed, with its purpose, as :func:`bring_to_node` takes it."""
MAX_GAP_S = 0.25
"""The longest time without a face that is filled by interpolation. A sample has the same limit: three frames at 12 fps."""
FACE_LOST_REASON = f"its face is not found for over {MAX_GAP_S} s, so it would lack landmarks"


@cache  # A build's face worker creates a new extractor for each clip.
def _load_models(blendshapes: bool) -> tuple[Landmarker, CanonicalFace]:
    """Load the landmark model, with or without blendshapes, and the canonical face geometry. Each process does this
    once per variant.
    """
    model_file = bring_to_node(FACE_MODELS)["face_landmarker"]
    return Landmarker(model_file, blendshapes=blendshapes), read_geometry(model_file)


class ClipFaceTracker:
    """Measures one person's face in the frames of an exported clip.

    The sample's stored landmarks identify the face. In frames before and after the sample, that face is tracked from
    frame to frame, backwards and forwards.

    Args:
        take: The frames and the crop of the clip. ``frame_indices`` has the source frame of each output frame, and
            ``probed.pts_s`` the times of all source frames. ``landmarks`` and ``landmarks_s`` are the sample's
            landmarks and their times. ``kept.trim_id`` is set if a reviewer has trimmed the clip by hand.
        in_full: Also compute the blendshapes and the head pose.
    """

    def __init__(self, take: ClipSpec, fps: int, *, in_full: bool) -> None:
        self._take = take
        self._fps = fps
        self._in_full = in_full
        self._landmarker, self._canonical = _load_models(in_full)

        # Interpolate the sample's face boxes to the clip's frames, and convert them to pixels of the output.
        crop = take.crop
        frame_times_s = take.probed.pts_s[take.frame_indices[: take.frames]]
        boxes = compute_mesh_boxes(take.landmarks, take.meta["source_wh"], take.landmarks_s, frame_times_s)
        boxes = (boxes - [crop.x, crop.y] * 2) * np.tile(np.divide(crop.size, (crop.w, crop.h)), 2)
        self._sample_start, sample_last = (
            int(np.abs(frame_times_s - time_s).argmin()) for time_s in take.landmarks_s[[0, -1]]
        )
        self._sample_boxes = {index: Box(*boxes[index]) for index in range(self._sample_start, sample_last + 1)}
        self._faces: dict[int, Face] = {}
        self._lip_corrector = self._landmarker.create_lip_corrector(fps, upscale=crop.size[1] / crop.h)
        self._pending_frames: list[tuple[int, Picture]] = []
        self._converter = VideoReformatter()

    def add(self, index: int, picture: Picture) -> None:
        """Add the clip's next cropped frame.

        Frames before the start of the sample are buffered, and are measured in reverse order once the sample is reached.
        """
        self._pending_frames.append((index, picture))
        while index >= self._sample_start and self._pending_frames:
            self._measure_frame(*self._pending_frames.pop())

    def get_points_px(self, index: int) -> np.ndarray | None:
        """Return a frame's landmarks ``[478, 2]`` in px of the crop, or None if no face has been found in it so far."""
        face = self._faces.get(index)
        return None if face is None else face.points[:, :2] * self._take.crop.size

    def _measure_frame(self, index: int, picture: Picture) -> None:
        """Find the face in one frame and store it, starting from the nearest frame in which it has been found."""
        if not isinstance(picture, np.ndarray):
            picture = self._converter.reformat(picture, format="rgb24", threads=1).to_ndarray()
        nearest_face = self._faces.get(
            min(self._faces, key=lambda other_index: abs(other_index - index), default=index)
        )

        # Within the sample, its stored box says where the face must be. Outside, the nearest measured face does.
        expected_box = self._sample_boxes.get(
            index, nearest_face.box if nearest_face else self._sample_boxes[self._sample_start]
        )

        # First reuse the nearest face's detection, which saves running the detector. If that fails, or gives a box that
        # does not match the expected one in position and size, search around the expected box.
        face = nearest_face and self._landmarker.track_without_detector(picture, nearest_face)
        if face is None or not face.box.continues(expected_box):
            face = self._landmarker.follow(picture, expected_box)
        if face is not None:
            self._faces[index] = face
            self._lip_corrector.add(index, picture, face.points)

    def finish(self) -> LandmarkRecord:
        """Return the clip's landmarks, with short gaps filled by interpolation.

        Raises:
            UnfitError: If there is a longer gap, or no face at all. If a reviewer trimmed the clip by hand, the missing
                landmarks stay NaN instead.
        """
        num_frames = self._take.frames
        size = self._take.crop.size
        max_gap_frames = int(MAX_GAP_S * self._fps)
        points = np.full((num_frames, POINTS, 3), np.nan, np.float32)
        blendshapes = np.zeros((num_frames, BLENDSHAPES), np.float32)
        has_face = np.zeros(num_frames, bool)
        for index, face in self._faces.items():
            points[index] = face.points
            blendshapes[index] = face.blendshapes
            has_face[index] = True

        longest_gap = max((stop - start for start, stop in find_runs(~has_face)), default=0)
        if (longest_gap > max_gap_frames or longest_gap == num_frames) and not self._take.kept.trim_id:
            raise UnfitError(FACE_LOST_REASON)

        self._lip_corrector.correct(points, blendshapes)
        pose = np.tile(np.eye(4, dtype=np.float32), (num_frames, 1, 1))
        if self._in_full:
            pose[has_face] = fit_as_seen(points[has_face], *size, self._canonical).pose
        return interpolate_missing(LandmarkRecord(points, blendshapes, pose, has_face, *size), max_gap_frames)


def write_landmark_file(path: Path, part: ClipPart, record: LandmarkRecord, fps: int, thickness: int) -> None:
    """Write one of the parts in :data:`MEASURED`: a NumPy archive for ``landmarks``, and otherwise a video.

    Args:
        thickness: The line thickness of a ``control`` drawing. With 0, it depends on the frame's height.
    """
    # MediaPipe normalises x and z by the frame's width, and y by its height.
    points_px = record.points * np.array([record.width, record.height, record.width], np.float32)
    if part == "landmarks":
        archive = io.BytesIO()
        points_px = np.nan_to_num(points_px)
        np.savez(archive, landmarks=points_px, blendshapes=record.blendshapes, pose=record.pose, valid=record.found)
        write_atomic(path, archive.getvalue())
    else:
        with replacement(path) as stream:
            write_control(stream, part, points_px, (record.width, record.height), fps, thickness)


def write_control(
    target: str | BinaryIO,
    part: str,
    points_px: Iterable[np.ndarray],
    size: tuple[int, int],
    fps: float,
    thickness: int,
) -> None:
    """Write an MP4 video in which :func:`draw_control` draws each frame's landmarks.

    The video is lossless, so that masks have no ringing. A line drawing also has no chroma subsampling, which would
    turn its thin lines grey.

    Args:
        target: The output path or stream.
        part: What to draw: ``control``, ``face_mask``, ``keep_mask`` or ``lip_mask``.
        size: The width and height of the video.
        thickness: The line thickness of a drawing. With 0, it depends on the frame's height.
    """
    pixel_format = "yuv444p" if part == "control" else "yuv420p"
    with Mp4Writer(target, fps, iter(()), crf=0, preset="ultrafast", pixel_format=pixel_format) as video:
        for points in points_px:
            video.add(draw_control(part, points, size, thickness))
