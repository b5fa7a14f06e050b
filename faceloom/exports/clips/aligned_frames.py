"""Extract the frames of a clip whose crop follows the face, as lip-sync models need.

The source is read twice, so that no frames are kept in memory: first to find the landmarks, and then to warp each frame.
A *transform* is an affine matrix from the source frame to the exported frame, in px with (0, 0) at the top left corner
of the first pixel. The clip's stored crop only says where to look for the face, and which size the clip has.
"""

from collections.abc import Iterator
from dataclasses import replace

import av
import cv2
import numpy as np

from faceloom.curation.crop.planes import Picture
from faceloom.curation.crop.window import CropWindow
from faceloom.exports.clips.landmarks import FACE_LOST_REASON, ClipFaceTracker
from faceloom.exports.clips.stabiliser import LandmarkSteadier
from faceloom.exports.clips.takes import ClipSpec
from faceloom.exports.targets.face_crop import transform_points
from faceloom.exports.timeline import UnfitError
from faceloom.record_types import Size

_TRACKED_HEIGHT_PX = 512
"""The height at which the stored crop is searched. The face then has about the resolution of the landmark model."""
_TRACKED_MARGIN = 0.1
"""How far the search reaches beyond the stored crop, as a fraction of its height. That crop may be too tight for the
detector.
"""
_MAX_WARP_SHRINK = 1.25
"""The largest factor by which a warp may shrink the image. A larger face is scaled down first, to prevent aliasing."""
_GREY_RGB = 127, 127, 127
"""The colour of whatever lies outside the source, as in LatentSync's own preprocessing."""
_GREY_YUV = 125, 128, 128
_PIXEL_CENTRES = np.array([[1, 0, 0.5], [0, 1, 0.5], [0, 0, 1]])
"""Maps the index of a pixel to the position of its centre."""
_CHROMA_CENTRES = np.array([[2, 0, 0.5], [0, 2, 1], [0, 0, 1]])
"""Maps the index of a left-sited 4:2:0 chroma sample to its position."""


def track_face(spec: ClipSpec, fps: int, *, interpolate: bool) -> tuple[np.ndarray, np.ndarray]:
    """Return the landmarks of the clip's person as measured, and without jitter. Each is ``[T, 478, 2]`` in source px.

    Args:
        interpolate: Whether the clip's frames are interpolated.

    Raises:
        UnfitError: If the face is lost for too long, even in a clip that a reviewer has trimmed.
    """
    stored = spec.crop
    margin = _TRACKED_MARGIN * stored.h
    corners = np.array([(stored.x, stored.y), (stored.x + stored.w, stored.y + stored.h)]) + np.array(
        [[-margin], [margin]]
    )
    crop = _make_window(spec, corners, _TRACKED_HEIGHT_PX / stored.h)
    spec = replace(spec, crop=crop)
    tracker = ClipFaceTracker(spec, fps, in_full=False)
    steadier = LandmarkSteadier()
    for index, (picture, _) in enumerate(spec.read(fps, interpolate=interpolate, quick=True, needs_rgb=False)):
        tracker.add(index, picture)
        steadier.add(index, picture, tracker.get_points_px(index))
    points = tracker.finish().points[..., :2] * np.array(crop.size, np.float32)
    if np.isnan(points).any():
        raise UnfitError(FACE_LOST_REASON)
    scale = np.array([crop.w / crop.size[0], crop.h / crop.size[1]], np.float32)
    corner = np.array([crop.x, crop.y], np.float32)
    return points * scale + corner, steadier.steady(points) * scale + corner


def read_warped_frames(spec: ClipSpec, transforms: np.ndarray, fps: int, *, interpolate: bool) -> Iterator[Picture]:
    """Yield the clip's frames, each warped with its entry of ``transforms[T, 2, 3]``."""
    size = spec.crop.size
    transforms = np.concatenate([transforms, np.tile([[0, 0, 1]], (len(transforms), 1, 1))], axis=1)
    window = _find_covered_window(spec, transforms)
    from_window = np.array(
        [[window.w / window.size[0], 0, window.x], [0, window.h / window.size[1], window.y], [0, 0, 1]]
    )
    frames = replace(spec, crop=window).read(fps, interpolate=interpolate, quick=False, needs_rgb=False)
    for (picture, _), transform in zip(frames, transforms, strict=True):
        yield _warp_picture(picture, transform @ from_window, size)


def _find_covered_window(spec: ClipSpec, transforms: np.ndarray) -> CropWindow:
    """Return the part of the source that any exported frame shows, with the size at which to read it."""
    width, height = spec.crop.size
    corners = np.array([[(0, 0), (width, 0), (0, height), (width, height)]])
    covered = transform_points(corners, np.linalg.inv(transforms)[:, :2]).reshape(-1, 2)
    scale = float(np.median(np.linalg.norm(transforms[:, 1, :2], axis=1)))
    return _make_window(spec, covered, min(1.0, _MAX_WARP_SHRINK * scale))


def _make_window(spec: ClipSpec, points: np.ndarray, scale: float) -> CropWindow:
    """Return a window around ``points[N, 2]`` that is read at this scale, and has even sides.

    It stays within the frame, and in a split screen within the person's panel.
    """
    panel = np.array(spec.meta.get("panel_xywh") or (0, 0, spec.probed.width, spec.probed.height))

    # Bicubic interpolation reads two pixels on each side.
    x, y = np.maximum(np.floor(points.min(axis=0)) - 2, panel[:2]).astype(int).tolist()
    ends = np.minimum(np.ceil(points.max(axis=0)) + 3, panel[:2] + panel[2:])
    w, h = ((ends - (x, y)) // 2 * 2).astype(int).tolist()
    return CropWindow(x, y, w, h, spec.crop.mode, (x, x + w), (2 * round(w * scale / 2), 2 * round(h * scale / 2)))


def _warp_picture(picture: Picture, transform: np.ndarray, size: Size) -> Picture:
    """Warp a picture with a transform ``[3, 3]``. A YUV picture stays in YUV, which is faster and keeps its colours."""

    def warp(pixels: np.ndarray, centres: np.ndarray, fill: tuple[int, ...]) -> np.ndarray:
        matrix = (np.linalg.inv(centres) @ transform @ centres)[:2]
        step = int(centres[0, 0])
        shape = size[0] // step, size[1] // step
        return np.asarray(cv2.warpAffine(pixels, matrix, shape, flags=cv2.INTER_CUBIC, borderValue=fill))

    if isinstance(picture, np.ndarray):
        return warp(picture, _PIXEL_CENTRES, _GREY_RGB)
    luma, chroma = np.split(picture.to_ndarray(), [picture.height])
    planes = luma, *chroma.reshape(2, picture.height // 2, picture.width // 2)
    warped_planes = [
        warp(plane, centres, (fill,)).ravel()
        for plane, centres, fill in zip(planes, (_PIXEL_CENTRES, *[_CHROMA_CENTRES] * 2), _GREY_YUV, strict=True)
    ]
    return av.VideoFrame.from_ndarray(np.concatenate(warped_planes).reshape(-1, size[0]), format="yuv420p")
