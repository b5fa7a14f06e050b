"""The measure ``picture``: the detail that a face really has, its compression, its light and its proportions."""

from collections.abc import Iterable, Mapping
from statistics import median

import cv2
import numpy as np
from pydantic import Field
from safetensors.numpy import load_file

from faceloom.curation._frames.regions import blank_outside
from faceloom.curation._quality.enlargement import find_enlargement
from faceloom.curation._quality.picture_network import (
    COARSE_PX,
    EYES,
    FINE_PX,
    MOUTH_CORNER_INDICES,
    cut_patch,
    run_quality_model,
)
from faceloom.curation.character._character import face_height_px
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.landmarks.geometry import MESH_POINTS, CanonicalFace
from faceloom.landmarks.landmarker import landmark_box
from faceloom.shards.schema import HEIGHT
from faceloom.weights.models import file_sha256

_LOOKS = 5
_HANDOVER_PX = 110, 150  # of detail: in this range, the fine patch takes over from the coarse one
_SHOWN_PX = 112, 240  # about the heights at which clips show faces
_AROUND = 3.0  # light is judged in so many face boxes, because the face's own brightness depends on its skin
_LEVELS, _MIDDLE_LEVEL, _LEVEL_POWER = (50, 160), 115, 0.15  # so that an encoding costs all skin tones alike
_DETAIL_ERROR = 1.5  # the network overrates detail by less than this ratio


class Picture(Measure):
    """Judges the face's pixels, whatever size and bitrate the file has."""

    min_light: float | None = Field(40.0, ge=0, le=255)
    """Least level, 0 to 255, of the highlights on and around the head."""
    max_compression: float | None = Field(0.82, ge=0, le=1)
    """Largest share of the face's structure that compression may have changed."""
    max_upscale: float | None = Field(1.5, gt=0)
    """Most that a sample may enlarge the original of an enlarged video. A higher ``crop.max_upscale`` raises it."""
    max_blur_px: float | None = Field(3.8, gt=0)
    """Largest width of the face's finest detail. A sharp face has 1 px, and one that was enlarged four times has 4."""

    name = "picture"
    revision = 2
    statistics = {
        "detail_px": ("px", "height of a sharp face that has as much detail"),
        "blur_px": ("px", "width of the finest detail before compression, with the face at 112 to 240 px"),
        "compression": (
            "share",
            "share of the face's structure that compression has changed, as if of medium brightness",
        ),
        "clear_px": ("px", "detail × exp(−compression), by which clips and copies are ranked"),
        "light": ("levels", "99th percentile of the brightness on and around the head"),
        "face_stretch": ("ratio", "the face's width over its height, relative to the average face"),
        "enlargement": ("ratio", "by how much the whole video was enlarged; 1 if nothing shows that"),
        "upscale": ("ratio", "480 px over the shorter side of an enlarged video's original"),
    }
    limits = (
        Limit(
            "dark", "light", at_least="min_light", says="the picture is dark: its highlights reach {}", label="too dark"
        ),
        Limit(
            "blocky",
            "compression",
            at_most="max_compression",
            says="compression has changed {} of the face's structure",
            label="face spoilt by compression",
        ),
        Limit(
            "enlarged",
            "upscale",
            at_most="max_upscale",
            says="the video was enlarged from a small original, which a clip would show at {} times its size",
            label="enlarged from a low resolution",
        ),
        Limit(
            "soft",
            "blur_px",
            at_most="max_blur_px",
            says="the face is blurred or enlarged: its finest detail is {} wide",
            label="face blurred or enlarged",
        ),
    )

    def weight_hashes(self) -> list[str]:
        """The hash of the network, which comes with Faceloom."""
        return [file_sha256(self._own_versions.locate("picture"))]

    def load(self, device: str) -> dict[str, np.ndarray]:
        """The network's weights."""
        stored = load_file(self._own_versions.locate("picture"))
        return {name: values.astype(np.float32) for name, values in stored.items()}

    def __call__(self, window: Window) -> dict[str, float | None]:
        """Judge five frames of the source. A stored sample is judged as it was stored, and only by its face."""
        at = (2 * np.arange(_LOOKS) + 1) * window.length // (2 * _LOOKS)
        if not isinstance(window, SourceWindow):
            return {**dict.fromkeys(self.statistics), **self._measure_faces(window._frames(at), window._landmarks(at))}
        size = window.record.width, window.record.height
        frames = list(window.source_frames(at))
        points = window.record.points[..., :2] * size
        found = self._measure_faces(frames, points[at])
        greys = [cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in frames[::2]]
        ratio = find_enlargement(greys)
        if ratio > 1 and (panel := window.shot._panel):  # cutting it out would hide an enlargement of the whole video
            own = find_enlargement([blank_outside(grey, panel) for grey in greys])
            ratio = ratio if np.isclose(own, ratio, rtol=0.05) else 1.0
        if found["detail_px"] * ratio > _DETAIL_ERROR * np.median(face_height_px(points, 1, 1)):
            ratio = 1.0  # only the background was enlarged
        return {
            **found,
            "face_stretch": round(measure_aspect_distortion(points, window.shot.canonical), 2),
            "enlargement": round(ratio, 2),
            "upscale": round(HEIGHT * ratio / min(size), 2) if ratio > 1 else None,
        }

    def _measure_faces(self, frames: Iterable[np.ndarray], points: np.ndarray) -> dict[str, float]:
        found = [measure_face(self.loaded, *look) for look in zip(frames, points, strict=True)]
        return {name: float(f"{median(each[name] for each in found):.3g}") for name in found[0]}


def measure_face(weights: Mapping[str, np.ndarray], frame: np.ndarray, points: np.ndarray) -> dict[str, float]:
    """The statistics of the face at ``points[478, 2]``, in px of ``frame`` (uint8 RGB ``[H, W, 3]``)."""
    height_px = max(float(face_height_px(points, 1, 1)), 1.0)
    eyes = points[np.array(EYES)]
    centre = (eyes.mean(axis=(0, 1)) + points[MOUTH_CORNER_INDICES].mean(axis=0)) / 2
    patch = cut_patch(frame, centre, COARSE_PX / height_px)
    coarse, _, compression = run_quality_model(weights, patch)
    detail_px = COARSE_PX * np.exp(coarse)
    if handed := np.interp(detail_px, _HANDOVER_PX, (0, 1)):
        fine = [run_quality_model(weights, cut_patch(frame, eye.mean(axis=0), FINE_PX / height_px))[1] for eye in eyes]
        detail_px += handed * (FINE_PX * np.exp(np.mean(fine)) - detail_px)
    x, y, w, h = landmark_box(points, 1, 1).square(_AROUND, frame.shape[1], frame.shape[0])
    step = 1 + max(w, h) // 64
    light = np.percentile(frame[y : y + h : step, x : x + w : step].max(axis=2), 99)
    compression = float(np.clip(compression, 0, 1))
    # Compression has its own limit, so the detail that it took is no blur.
    blur_px = np.clip(height_px, *_SHOWN_PX) / detail_px * np.sqrt(max(1 - compression, 0.1))
    detail_px = min(float(detail_px), height_px)
    # The same encoding changes a larger share of a darker face.
    compression = min(compression * float((np.clip(np.median(patch), *_LEVELS) / _MIDDLE_LEVEL) ** _LEVEL_POWER), 1.0)
    return {
        "detail_px": detail_px,
        "blur_px": float(blur_px),
        "compression": compression,
        "clear_px": detail_px * float(np.exp(-compression)),
        "light": float(light),
    }


def measure_aspect_distortion(points: np.ndarray, canonical: CanonicalFace) -> float:
    """How much more the picture scales a face with ``points[T, 478, 2]`` (px) along x than along y, in any pose."""
    projections = np.linalg.pinv(canonical.vertices - canonical.vertices.mean(axis=0)) @ points[:, :MESH_POINTS]
    along_x, along_y = np.linalg.norm(projections, axis=1).T
    return float(np.median(along_x / along_y))
