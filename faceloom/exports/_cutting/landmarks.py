"""The landmarks of an exported clip's own person: measured in each of its pictures, and written as arrays or videos.

They are always MediaPipe's. SMIRK's lack the outline of the face, and a sample has its parameters only at its own rate.
"""

import io
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import BinaryIO

import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.curation._frames.spans import runs_of
from faceloom.curation.crop._planes import Picture
from faceloom.curation.footage.mp4 import Mp4Writer
from faceloom.exports._cutting.takes import ClipCutSpec
from faceloom.exports._cutting.timeline import UnfitError
from faceloom.exports.faces import _mesh_boxes
from faceloom.exports.targets import Part
from faceloom.landmarks._control import draw_control
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks, read_geometry
from faceloom.landmarks.landmarker import Box, Face, Landmarker
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord, interpolate_missing
from faceloom.storage._whole_files import replacement, write_atomic
from faceloom.weights.node_models import bring_to_node

MEASURED: frozenset[Part] = frozenset({"control", "face_mask", "lip_mask", "keep_mask", "landmarks"})
"""The parts that are made of these landmarks."""
FACE_MODELS = {"face_landmarker": "the landmarks of exported clips"}
_MAX_GAP_S = 0.25  # as in a sample: three frames at 12 fps


@cache  # a face worker makes a new cutter for each clip
def _load_models(blendshapes: bool) -> tuple[Landmarker, CanonicalFace]:
    file = bring_to_node(FACE_MODELS)["face_landmarker"]
    return Landmarker(file, _blendshapes=blendshapes), read_geometry(file)


class ClipFaceTracker:
    """Measures the face in the pictures of a ``take``; blendshapes and pose only if they are wanted ``in_full``.

    The sample says which face it is. Beyond the sample, that face is followed from frame to frame, also backwards.
    """

    def __init__(self, take: ClipCutSpec, fps: int, *, in_full: bool) -> None:
        self._take = take
        self._fps = fps
        self._in_full = in_full
        self._landmarker, self._canonical = _load_models(in_full)
        crop = take.crop
        at_s = take.probed.pts_s[take.shown[: take.frames]]
        boxes = _mesh_boxes(take.landmarks, take.meta["source_wh"], take.landmarks_s, at_s)
        boxes = (boxes - [crop.x, crop.y] * 2) * np.tile(np.divide(crop.size, (crop.w, crop.h)), 2)
        self._first, last = (int(np.abs(at_s - time_s).argmin()) for time_s in take.landmarks_s[[0, -1]])
        self._known = {number: Box(*boxes[number]) for number in range(self._first, last + 1)}
        self._faces: dict[int, Face] = {}
        self._waiting: list[tuple[int, Picture]] = []
        self._converter = VideoReformatter()

    def add(self, number: int, picture: Picture) -> None:
        """Take the clip's next picture. Those before the sample wait for it."""
        self._waiting.append((number, picture))
        while number >= self._first and self._waiting:
            self._measure(*self._waiting.pop())

    def _measure(self, number: int, picture: Picture) -> None:
        if not isinstance(picture, np.ndarray):
            picture = self._converter.reformat(picture, format="rgb24", threads=1).to_ndarray()
        nearest = self._faces.get(min(self._faces, key=lambda other: abs(other - number), default=number))
        expected = self._known.get(number, nearest.box if nearest else self._known[self._first])
        face = nearest and self._landmarker._track_without_detector(picture, nearest)
        if face is None or not face.box.continues(expected):
            face = self._landmarker.follow(picture, expected)
        if face is not None:
            self._faces[number] = face

    def finish(self) -> LandmarkRecord:
        """The clip's record, with short gaps filled.

        Raises :class:`UnfitError` for a longer gap. In a clip that a reviewer has cut, it stays NaN instead.
        """
        frames = self._take.frames
        size = self._take.crop.size
        most = int(_MAX_GAP_S * self._fps)
        points = np.full((frames, POINTS, 3), np.nan, np.float32)
        blendshapes = np.zeros((frames, BLENDSHAPES), np.float32)
        found = np.zeros(frames, bool)
        for number, face in self._faces.items():
            points[number], blendshapes[number], found[number] = face.points, face.blendshapes, True
        gap = max((stop - start for start, stop in runs_of(~found)), default=0)
        if (gap > most or gap == frames) and not self._take.kept._cut:
            raise UnfitError(f"its face is not found for over {_MAX_GAP_S} s, so it would lack landmarks")
        pose = np.tile(np.eye(4, dtype=np.float32), (frames, 1, 1))
        if self._in_full:
            pose[found] = metric_landmarks(points[found], *size, self._canonical, only=[]).pose
        return interpolate_missing(LandmarkRecord(points, blendshapes, pose, found, *size), most)


def write_landmark_file(path: Path, part: Part, record: LandmarkRecord, fps: int, thickness: int) -> None:
    """Write one of :data:`MEASURED`."""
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
    """Write an MP4 of :func:`draw_control` for each frame's points.

    It is lossless, so masks do not ring. A drawing has a colour for each px, or its thin lines would turn grey.
    """
    layout = "yuv444p" if part == "control" else "yuv420p"
    with Mp4Writer(target, fps, iter(()), crf=0, preset="ultrafast", _layout=layout) as video:
        for points in points_px:
            video.add(draw_control(part, points, size, thickness))
