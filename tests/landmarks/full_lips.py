"""A video of closed lips that the face mesh takes for open: a real face whose lips are enlarged, and then compressed."""

from functools import cache

import av
import cv2
import numpy as np

from bench.filtering.skin import compress
from faceloom.landmarks.extract import faces_of
from faceloom.landmarks.landmarker import Landmarker
from tests import fetched, videos

OPEN = 0.03
"""The gap from which lips count as open."""


def measure_gaps(points, frame):
    """The distance between the inner lips over that between the pupils, for landmarks ``[..., 478, 3]`` of a frame."""
    points_px = points[..., :2] * frame.shape[1::-1]
    lips, pupils = (
        np.linalg.norm(points_px[..., a, :] - points_px[..., b, :], axis=-1) for a, b in ((13, 14), (468, 473))
    )
    return lips / pupils


@cache
def film_full_lips(fullness=2.0, face_px=90, count=14):
    """Frames ``[T, H, W, 3]`` in which the camera drifts. Magnifying the mouth around its seam cannot part the lips."""
    with av.open(str(fetched.model("demo/man.mp4"))) as container:
        (photo,) = videos.to_arrays([next(container.decode(video=0))])
    face = faces_of(photo, Landmarker(fetched.model("face_landmarker")))[0]
    assert measure_gaps(face.points, photo) < OPEN / 2
    points_px = face.points[:, :2] * photo.shape[1::-1] - 0.5
    middle_x, seam_y = points_px[[13, 14]].mean(axis=0)
    width, height = points_px[291, 0] - points_px[61, 0], points_px[17, 1] - points_px[0, 1]

    y, x = np.mgrid[: photo.shape[0], : photo.shape[1]].astype(np.float32)
    nearness = np.exp(-(((x - middle_x) / (0.55 * width)) ** 2) - ((y - seam_y) / (1.2 * fullness * height)) ** 2)
    source_y = seam_y + (y - seam_y) * (1 - (1 - 1 / fullness) * nearness)
    photo = cv2.remap(photo, x, source_y.astype(np.float32), cv2.INTER_CUBIC)

    scale = face_px / face.box.height
    small = cv2.resize(photo, None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA)
    size = (2 * face_px, 2 * face_px)
    centres = np.multiply(face.box.centre, scale) + np.random.default_rng(0).normal(0, 1, (count, 2)).cumsum(axis=0)
    return np.stack([*compress((cv2.getRectSubPix(small, size, centre) for centre in centres), *size)])
