"""The measure ``picture``, which rates a face's true detail, its compression, its lighting and its proportions.

A small model estimates detail and compression from a *coarse* patch that shows the eyes and the mouth. For detailed
faces, it also rates a *fine* patch around each eye. Detail is expressed as the height in px of a sharp face that has as
much of it.
"""

from collections.abc import Iterable, Mapping
from statistics import median

import numpy as np
from pydantic import Field
from safetensors.numpy import load_file

from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.landmarks.geometry import MESH_POINTS, CanonicalFace
from faceloom.shards.schema import HEIGHT
from faceloom.weights.models import file_sha256

_NUM_SAMPLED_FRAMES = 5
_FINE_BLEND_RANGE_PX = 110, 150
"""Over this range of detail, the estimate from the fine patches gradually replaces that from the coarse patch."""
_DISPLAYED_HEIGHT_RANGE_PX = 112, 240
"""Roughly the range of heights at which samples and exported clips show faces."""
_LIGHT_REGION_SCALE = 3.0
"""The side of the square in which light is measured, as a multiple of the face's box. It includes the surroundings,
because the face's own brightness depends on the skin tone.
"""
_BRIGHTNESS_RANGE = (50, 160)
"""The range, within 0 to 255, to which a face's brightness is clipped when its compression is corrected."""
_REFERENCE_BRIGHTNESS = 115
"""The brightness at which the compression needs no correction."""
_BRIGHTNESS_EXPONENT = 0.15
"""The exponent of the brightness correction, which makes one encoding score alike for all skin tones."""
_MAX_DETAIL_OVERESTIMATE = 1.5
"""The model overestimates detail by less than this factor."""


class Picture(PackagedMeasure):
    """A measure of the quality of the face's pixels, whatever resolution and bitrate the file has."""

    min_light: float | None = Field(40.0, ge=0, le=255)
    """Minimum brightness of the highlights on and around the head, from 0 to 255."""
    max_compression: float | None = Field(0.82, ge=0, le=1)
    """Maximum fraction of the face's structure that compression may have altered."""
    max_upscale: float | None = Field(1.5, gt=0)
    """For a video that was already upscaled, the maximum factor by which a sample may upscale the low-resolution
    original. A higher ``crop.max_upscale`` raises it."""
    max_blur_px: float | None = Field(3.8, gt=0)
    """Maximum blur, measured as the width of the face's finest detail. It is 1 px for a sharp face, and 4 px for one
    that was upscaled four times."""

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
    displayed_meanings = {
        "detail_px": "height of a sharp face with the same amount of detail",
        "blur_px": "width of the finest detail before compression, with the face scaled to between 112 and 240 px",
        "compression": "fraction of the face's structure that compression has changed, normalised to medium brightness",
        "clear_px": "detail × exp(−compression), which is used to rank samples and duplicates",
        "face_stretch": "aspect ratio of the face, relative to that of the average face",
        "enlargement": "factor by which the whole video was upscaled, or 1 if no upscaling is detected",
        "upscale": "480 px divided by the shorter side of an upscaled video's original",
    }
    displayed_reasons = {
        "dark": "the image is too dark: its highlights reach only {}",
        "enlarged": "the video was upscaled from a small original, which a sample would show at {} times its size",
        "soft": "the face is blurred or upscaled: its finest detail is {} wide",
    }
    window_inputs = ("panel",)
    runs_first = True
    is_benchmarked = True
    has_optional_limits = False

    def weight_hashes(self) -> list[str]:
        """Return the hash of the quality model, which comes with Faceloom."""
        return [file_sha256(self.weight_versions.locate("picture"))]

    def load(self, device: str) -> dict[str, np.ndarray]:
        """Load the quality model's weights as float32."""
        weights = load_file(self.weight_versions.locate("picture"))
        return {name: values.astype(np.float32) for name, values in weights.items()}

    def __call__(self, window: Window) -> dict[str, float | None]:
        """Return the quality statistics of five evenly spaced frames of the source.

        A stored sample is rated from its stored frames. It gets only the statistics of :func:`measure_face`, and None
        for the others.
        """
        import cv2

        from faceloom.curation.character.main_person import face_height_px
        from faceloom.curation.frames.regions import blank_outside
        from faceloom.curation.quality.enlargement import find_enlargement

        positions = (2 * np.arange(_NUM_SAMPLED_FRAMES) + 1) * window.length // (2 * _NUM_SAMPLED_FRAMES)
        if not isinstance(window, SourceWindow):
            return {
                **dict.fromkeys(self.statistics),
                **self._measure_faces(window.frames_at(positions), window.landmarks_at(positions)),
            }
        frame_size = window.record.width, window.record.height
        frames = list(window.source_frames(positions))
        points = window.record.points[..., :2] * frame_size
        face_statistics = self._measure_faces(frames, points[positions])

        # Find out whether the video was enlarged from a smaller original.
        greys = [cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in frames[::2]]
        enlargement = find_enlargement(greys)
        if enlargement > 1 and (panel := window.shot.panel):
            # In a split screen, the face's own panel must show the same enlargement. The rest of the frame is blanked,
            # because cropping to the panel would hide an enlargement of the whole video.
            panel_enlargement = find_enlargement([blank_outside(grey, panel) for grey in greys])
            enlargement = enlargement if np.isclose(panel_enlargement, enlargement, rtol=0.05) else 1.0

        # In the original, the face was smaller by the enlargement, and it cannot have more detail than that height.
        # ``face_height_px`` gets a frame size of 1 × 1, because the points are already in px.
        if face_statistics["detail_px"] * enlargement > _MAX_DETAIL_OVERESTIMATE * np.median(
            face_height_px(points, 1, 1)
        ):
            enlargement = 1.0  # The face is too detailed for that, so only the background was enlarged.
        return {
            **face_statistics,
            "face_stretch": round(measure_aspect_distortion(points, window.shot.canonical), 2),
            "enlargement": round(enlargement, 2),
            "upscale": round(HEIGHT * enlargement / min(frame_size), 2) if enlargement > 1 else None,
        }

    def _measure_faces(self, frames: Iterable[np.ndarray], points: np.ndarray) -> dict[str, float]:
        """Return the median of each statistic of :func:`measure_face` over the frames, rounded to three significant
        digits.
        """
        frame_statistics = [
            measure_face(self.loaded, *frame_and_points) for frame_and_points in zip(frames, points, strict=True)
        ]
        return {
            name: float(f"{median(statistics[name] for statistics in frame_statistics):.3g}")
            for name in frame_statistics[0]
        }


def measure_face(weights: Mapping[str, np.ndarray], frame: np.ndarray, points: np.ndarray) -> dict[str, float]:
    """Return ``detail_px``, ``blur_px``, ``compression``, ``clear_px`` and ``light`` for the face in one frame.

    :attr:`Picture.statistics` describes these statistics.

    Args:
        weights: The weights of the quality model.
        frame: uint8 RGB ``[H, W, 3]``.
        points: The face's landmarks in px, ``[478, 2]``.
    """
    from faceloom.curation.character.main_person import face_height_px
    from faceloom.curation.quality.picture_network import (
        COARSE_PX,
        EYES,
        FINE_PX,
        MOUTH_CORNER_INDICES,
        crop_patch,
        run_quality_model,
    )
    from faceloom.landmarks.landmarker import landmark_box

    height_px = max(float(face_height_px(points, 1, 1)), 1.0)
    eyes = points[np.array(EYES)]
    centre = (eyes.mean(axis=(0, 1)) + points[MOUTH_CORNER_INDICES].mean(axis=0)) / 2

    # For a patch, the face is scaled to a height of ``COARSE_PX`` or ``FINE_PX``. The model returns the logarithm of
    # the detail per px if the patch is coarse, the same if it is fine, and the compression.
    patch = crop_patch(frame, centre, COARSE_PX / height_px)
    coarse_log_detail, _, compression = run_quality_model(weights, patch)
    detail_px = COARSE_PX * np.exp(coarse_log_detail)
    if fine_weight := np.interp(detail_px, _FINE_BLEND_RANGE_PX, (0, 1)):
        fine_log_details = [
            run_quality_model(weights, crop_patch(frame, eye.mean(axis=0), FINE_PX / height_px))[1] for eye in eyes
        ]
        detail_px += fine_weight * (FINE_PX * np.exp(np.mean(fine_log_details)) - detail_px)

    # Measure the highlights on and around the head.
    x, y, w, h = landmark_box(points, 1, 1).square(_LIGHT_REGION_SCALE, frame.shape[1], frame.shape[0])
    stride = 1 + max(w, h) // 64
    light = np.percentile(frame[y : y + h : stride, x : x + w : stride].max(axis=2), 99)

    compression = float(np.clip(compression, 0, 1))
    # Compression has its own limit, so the detail that it has removed must not count as blur too.
    blur_px = np.clip(height_px, *_DISPLAYED_HEIGHT_RANGE_PX) / detail_px * np.sqrt(max(1 - compression, 0.1))
    detail_px = min(float(detail_px), height_px)
    # The same encoding changes a larger fraction of a darker face, so correct for the brightness.
    compression = min(
        compression
        * float((np.clip(np.median(patch), *_BRIGHTNESS_RANGE) / _REFERENCE_BRIGHTNESS) ** _BRIGHTNESS_EXPONENT),
        1.0,
    )
    return {
        "detail_px": detail_px,
        "blur_px": float(blur_px),
        "compression": compression,
        "clear_px": detail_px * float(np.exp(-compression)),
        "light": float(light),
    }


def measure_aspect_distortion(points: np.ndarray, canonical: CanonicalFace) -> float:
    """Return the ratio of the image's horizontal scale to its vertical scale, as a face shows it in any pose.

    The scales come from an affine projection of the canonical face, which is fitted to each frame. The result is the
    median.

    Args:
        points: The face's landmarks in px, ``[T, 478, 2]``.
    """
    projections = np.linalg.pinv(canonical.vertices - canonical.vertices.mean(axis=0)) @ points[:, :MESH_POINTS]
    x_scales, y_scales = np.linalg.norm(projections, axis=1).T
    return float(np.median(x_scales / y_scales))
