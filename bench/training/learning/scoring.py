"""Generates held-out clips from noise, and measures how their mouths follow the true ones."""

from collections.abc import Callable
from pathlib import Path

import cv2
import numpy as np
import torch
from torch import Tensor

from faceloom.curation.samples import kept_sample
from faceloom.evaluation.measure import MIN_FRAMES
from faceloom.landmarks.mouth import mouth_aspect_ratio
from faceloom.landmarks.stored import record_of
from faceloom.landmarks.topology import MOUTH_CORNERS
from faceloom.shards.reading.motion_weight import by_latent
from faceloom.shards.schema import FPS, WIDTH
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.batches.loss_weight import _mask_mouth_and_eyes, read_points_px
from faceloom.training.batches.prepared import Recipe
from faceloom.training.checkpoint_files import Checkpoint
from faceloom.training.config import TrainConfig
from faceloom.training.diffusion.conditioning import model_inputs
from faceloom.training.diffusion.sampling import sample
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.encoding.pixels import PixelsCodec
from faceloom.training.export import trained_weights
from faceloom.training.networks.model import build_model, load_schedule_config

Gauge = Callable[[np.ndarray, np.ndarray], np.ndarray]
"""Frames uint8 [49, h, w, 3] and the landmarks that drove them [49, 478, 2], px of a sample → how open the mouth is [49]."""


def measure_darkness(frames: np.ndarray, points_px: np.ndarray) -> np.ndarray:
    """The :data:`Gauge` for puppets. Only the mouth's corners place its window, and they do not move with the jaw."""
    corners = points_px[:, MOUTH_CORNERS] * frames.shape[2] / WIDTH
    width = np.linalg.norm(corners[:, 0] - corners[:, 1], axis=1).mean()
    centres, size = corners.mean(axis=1) + np.array([0, 0.2 * width]) - 0.5, (round(0.8 * width), round(0.6 * width))
    return -np.array([cv2.getRectSubPix(frame, size, at).mean() for frame, at in zip(frames, centres, strict=True)])


def score_lips(config: TrainConfig, checkpoint: Checkpoint, root: Path, gauge: Gauge) -> dict[str, float]:
    """Means over the clips of the dataset at ``root``; ``python -m bench.learning --help`` defines them."""
    model = build_model(config.model, config.codec, config.data.grid, guider=True).eval()
    model.load_state_dict(trained_weights(checkpoint, ema=config.ema.decay > 0), strict=False)
    held_out = HeldOut(root, Recipe(config.data, config.codec, config.reference, config.weight, "rendered"))
    schedule, rows = load_schedule_config(config.model), []
    errors = []
    for number in range(len(held_out)):
        clip = held_out.prepared([number], 999)
        fields = kept_sample(root, clip.clip_ids[0])
        record, points_px = record_of(fields), read_points_px(fields)
        opening = mouth_aspect_ratio(record.points, record.width, record.height)
        given = model_inputs(clip, NoiseSchedule(schedule), None, torch.float32).arguments
        truth = _decode(clip.video.transpose(1, 2))
        curves = [gauge(truth, points_px)]
        for delay in (0, FPS):
            renders = given["renders"].roll(delay, 1)
            if config.model.scratch.preview:  # its first drawing shows the portrait
                renders[:, 0] = given["renders"][:, 0]
            inputs = given["reference"], renders, given["face_tokens"], clip.draws.noise
            latents = sample(model, schedule, *inputs, config.validation.video_steps, config.validation.guidance)
            frames = _decode(latents)
            curves.append(gauge(frames, np.roll(points_px, delay, axis=0)))
            if not delay:
                errors.append(_compare_features(frames, truth, points_px))
        rows.append([regress(curve[: len(opening)], opening) for curve in curves])
    (ceiling, true_slope, _), (lips, slope, share), (delayed, _, _) = np.mean(rows, axis=0).tolist()
    amplitude = slope / true_slope if true_slope else 0.0
    figures = {"lips": lips, "lips_delayed": delayed, "amplitude": amplitude, "ceiling": ceiling, "face_share": share}
    return figures | {"feature_error": float(np.mean(errors))}


def _compare_features(frames: np.ndarray, truth: np.ndarray, points_px: np.ndarray) -> float:
    """Mean absolute difference of two clips uint8 [49, h, w, 3] at mouth and eyes."""
    errors = by_latent(np.abs(frames.astype(np.float32) - truth).mean(axis=3))
    masks = [
        cv2.resize(mask, errors.shape[:0:-1], interpolation=cv2.INTER_AREA) for mask in _mask_mouth_and_eyes(points_px)
    ]
    return float(np.average(errors, weights=masks))


def _decode(latents: Tensor) -> np.ndarray:
    return PixelsCodec().decode(latents[0].transpose(0, 1).float().numpy())


def regress(curve: np.ndarray, opening: np.ndarray) -> tuple[float, float, float]:
    """Correlation, slope, and the share of measured frames. A clip without a face scores 0."""
    known = np.isfinite(curve + opening)
    if known.sum() < MIN_FRAMES or not curve[known].std() * opening[known].std():
        return 0.0, 0.0, known.mean()
    correlation = np.corrcoef(curve[known], opening[known])[0, 1]
    return correlation, correlation * curve[known].std() / opening[known].std(), known.mean()
