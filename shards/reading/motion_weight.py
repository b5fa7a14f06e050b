"""Compute the face-aware loss weight (SkyReels-A1 Eq. 7) from a sample's stored optical flow.

Eq. 7 weights the loss by clip(F/255 + 0.5, 1, 1.5), where F is the foreground flow of Eq. 6. If F is in pixels, this is
1 everywhere, because nothing moves 128 px from one frame to the next. MotionCharacter (Fang et al., 2024) has the same
equation, and its later version says that the flow is normalised. Neither paper says how, so this module offers several
variants.
"""

from typing import Literal

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.shards.schema import FRAMES, HEIGHT, LATENT_FRAMES, LATENT_HEIGHT, LATENT_WIDTH, WIDTH

Variant = Literal["norm", "literal", "norm_frame", "delta", "face"]
Weights = NDArray[np.float32]

DELTAS: dict[Variant, float] = {"norm": 0.5, "literal": 0.5, "norm_frame": 0.5, "delta": 1.0, "face": 1.0}
"""The default δ of Eq. 7 for each variant. With δ = 1 there is no dead zone: every motion counts."""

FACE_GROWTH = 1.3
"""In the variant ``face``, the face region is this many times as wide and high as the landmarks. They end at the brows,
and the flow of a moving chin or cheek lies on both sides of its outline.
"""

_FRAMES_PER_LATENT = (FRAMES - 1) // (LATENT_FRAMES - 1)
"""The number of video frames in each latent frame after the first."""


def motion_weight(
    flow: NDArray[np.float16 | np.float32],
    p995: float,
    variant: Variant = "norm",
    delta: float | None = None,
    face: Weights | None = None,
) -> Weights:
    """Return the loss weight of each latent cell, float32 ``[13, 60, 90]`` in [1, 1 + δ].

    The weight is clip(F8/255 + δ, 1, 1 + δ). F8 is the flow F scaled to 0 … 255, as the division by 255 presumes. The
    variants scale it differently:

    - ``norm``: 255 · min(F/s, 1). s is ``p995``, but at least 1 px, so that the noise of a motionless sample is not
      amplified.
    - ``literal``: F in pixels, as the paper writes it, which has no effect.
    - ``norm_frame``: like ``norm``, but s is the maximum of each latent frame, so the noise of still frames counts in
      full.
    - ``delta``: like ``norm``, usually with δ = 1.
    - ``face``: like ``delta``, but the part above 1 is multiplied by ``face``. Without that, moving hands, body and
      camera count like the face.

    Args:
        flow: The stored flow F, ``[13, 60, 90]`` in pixels.
        p995: The 99.5th percentile of the sample's flow, in pixels.
        delta: δ, which defaults to the value in :data:`DELTAS`. Keep it at most 1, so that the weight is 1 where
            nothing moves, including the bars that pad the frame.
        face: The result of :func:`face_region`, which the variant ``face`` requires.
    """
    F = flow.astype(np.float32)
    delta = DELTAS[variant] if delta is None else delta
    if variant == "literal":
        F8 = F
    else:
        peak = F.max(axis=(1, 2), keepdims=True) if variant == "norm_frame" else max(p995, 1.0)

        # The maximum of a frame without any flow is 0, so cells without flow are divided by 1 instead.
        F8 = 255 * np.minimum(F / np.where(F > 0, peak, 1), 1)
    weights: Weights = np.clip(F8 / 255 + np.float32(delta), 1, 1 + np.float32(delta)).astype(np.float32)
    if variant == "face":
        if face is None:
            raise ValueError("the variant 'face' needs the face's region")
        weights = 1 + (weights - 1) * face
    return weights


def face_region(points_px: NDArray[np.float32]) -> Weights:
    """Return the fraction of each latent cell that belongs to the face, float32 ``[13, 60, 90]`` in [0, 1].

    The face is the convex hull of a frame's landmarks, enlarged by :data:`FACE_GROWTH` around the centre of its
    bounding box. A frame with a landmark that is not finite has no face.

    Args:
        points_px: The landmarks ``[49, 478, 2]``, in pixels of the 480×720 frame.
    """
    frames = np.zeros((len(points_px), LATENT_HEIGHT, LATENT_WIDTH), np.float32)
    for frame, points in zip(frames, points_px, strict=True):
        if np.isfinite(points).all():
            hull = cv2.convexHull(points.astype(np.float32))
            middle = (hull.min(axis=0) + hull.max(axis=0)) / 2
            enlarged_hull = np.rint(middle + FACE_GROWTH * (hull - middle)).astype(np.int32)
            mask = cv2.fillConvexPoly(np.zeros((HEIGHT, WIDTH), np.float32), enlarged_hull, 1.0)
            frame[:] = cv2.resize(mask, (LATENT_WIDTH, LATENT_HEIGHT), interpolation=cv2.INTER_AREA)
    return by_latent(frames)


def by_latent(frames: Weights) -> Weights:
    """Reduce values per frame ``[49, ...]`` to values per latent frame ``[13, ...]``.

    The first latent frame gets frame 0 alone, and each of the others the mean of four frames.
    """
    group_means = frames[1:].reshape(-1, _FRAMES_PER_LATENT, *frames.shape[1:]).mean(axis=1)
    return np.concatenate([frames[:1], group_means]).astype(np.float32)


def valid_shares(n_valid: int) -> Weights:
    """Return the fraction of each latent frame that is real footage instead of padding, float32 ``[13]``.

    Args:
        n_valid: The number of real frames, from 1 to 49. The later frames only repeat the last real one.
    """
    if not 1 <= n_valid <= FRAMES:
        raise ValueError(f"n_valid must be from 1 to {FRAMES}, not {n_valid}")
    is_real_frame = (np.arange(FRAMES) < n_valid).astype(np.float32)
    return by_latent(is_real_frame)
