"""Reduce a video to what is needed to compare it with another: its face's motion, and small thumbnails of that face."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Frame
from faceloom.curation.character.likeness import upright_face
from faceloom.curation.frames.downscale import shrink_image
from faceloom.evaluation.footage import Footage
from faceloom.evaluation.track import FaceTrack, FaceTracker
from faceloom.landmarks.landmarker import landmark_box

FPS = 24.0
"""The frame rate at which videos are compared. It is that of the models that are trained on such pairs."""
EVERY = 8
"""The number of frames from one face thumbnail to the next."""
_BUFFER_WIDTH_PX = 640
"""The width to which wider frames are shrunk while they are buffered until the face in them is known."""


@dataclass(frozen=True, eq=False)
class View:
    """The face in a video of T frames at 24 frames per second.

    Attributes:
        face: The face's landmarks, blendshapes, pose and lip gap in every frame.
        thumbnails: A luma thumbnail of the upright face in every eighth frame, float32 ``[ceil(T / 8), 32, 32]``. It is NaN
            where there is no face.
    """

    face: FaceTrack
    thumbnails: NDArray[np.float32]

    def __len__(self) -> int:
        return len(self.face)


def view(footage: Footage, faces: FaceTracker) -> View:
    """Track the face in a video, and crop its thumbnails. The video must have been sampled at :data:`FPS`."""
    buffered_frames: list[NDArray[np.uint8]] = []

    def iter_and_buffer_frames() -> Iterator[Frame]:
        """Yield all frames to the tracker, and keep a small luma copy of those that get a thumbnail."""
        for frame_index, frame in enumerate(footage):
            if frame_index % EVERY == 0:
                buffered_frames.append(
                    shrink_image(cv2.cvtColor(np.ascontiguousarray(frame), cv2.COLOR_RGB2GRAY), _BUFFER_WIDTH_PX)
                )
            yield frame

    # A ``Footage`` gets its frames from ``read_frames``. Replacing that lets one decoding pass serve both tracking and
    # buffering.
    face = faces.track(replace(footage, read_frames=iter_and_buffer_frames))
    thumbnails = np.full((len(buffered_frames), 32, 32), np.nan, np.float32)
    for thumbnail_index, luma in enumerate(buffered_frames):
        # Scale the landmarks to the shrunk frame. They are in px, so ``landmark_box`` gets a frame size of 1×1.
        points = face.points_px[thumbnail_index * EVERY] * (luma.shape[1] / footage.width)
        thumbnail = upright_face(luma, points, landmark_box(points, 1, 1)) if np.isfinite(points).all() else None
        if thumbnail is not None:
            thumbnails[thumbnail_index] = thumbnail
    return View(face, thumbnails)
