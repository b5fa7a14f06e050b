"""Write a validation video, which shows a generated video beside the model's inputs and the true one."""

import cv2
import numpy as np
import torch
from torch import Tensor

from faceloom.shards.schema import FPS, HEIGHT, WIDTH
from faceloom.shards.video import GENERATED_COMMENT, encode_video
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import write_atomic
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.encoding.codec import Codec
from faceloom.training.encoding.decoding import whole_frames

_CAPTION_HEIGHT_PX = 32


def make_panels(
    codec: Codec,
    held_out: HeldOut,
    clip_index: int,
    driver_index: int,
    landmarks: Tensor,
    latents: Tensor,
    scale: float,
) -> dict[str, np.ndarray]:
    """Return the frames of the four panels by caption: the reference, the landmarks, the driving sample and the output.

    Args:
        clip_index: The held-out sample that supplies the reference.
        driver_index: The sample whose motion the landmarks show. Its caption is ``truth`` if it is the same sample, and
            ``driver`` otherwise.
        landmarks: What the model was given: uint8 drawings ``[1, T, H, W, 3]``, or scaled latents ``[1, F, 16, h, w]``.
        latents: The generated video's scaled latents, ``[1, F, 16, h, w]``.
        scale: The factor by which the codec's latents were multiplied.
    """
    driver_frames = held_out.frames(driver_index)
    landmark_frames = (
        np.stack([cv2.resize(frame, (WIDTH, HEIGHT)) for frame in landmarks[0].cpu().numpy()])
        if landmarks.dtype == torch.uint8
        else whole_frames(codec.decode_landmarks, landmarks, scale)
    )
    return {
        "reference": np.broadcast_to(held_out.reference(clip_index), driver_frames.shape),
        "landmarks": landmark_frames,
        "truth" if driver_index == clip_index else "driver": driver_frames,
        "generated": whole_frames(codec.decode, latents, scale),
    }


def write_panels(path: AnyPath, panels: dict[str, np.ndarray]) -> None:
    """Write the panels side by side as one video, each below its caption, and tag the video as generated."""
    heading = np.concatenate([_make_caption(name, WIDTH) for name in panels], axis=1)
    frames = (
        np.concatenate([heading, np.concatenate(panel_frames, axis=1)])
        for panel_frames in zip(*panels.values(), strict=True)
    )
    write_atomic(location(path), encode_video(frames, FPS, comment=GENERATED_COMMENT))


def _make_caption(text: str, width: int) -> np.ndarray:
    """Return a black bar with white text, as uint8 ``[height, width, 3]``."""
    bar = np.zeros((_CAPTION_HEIGHT_PX, width, 3), np.uint8)
    return np.asarray(cv2.putText(bar, text, (8, 22), cv2.FONT_HERSHEY_SIMPLEX, 0.7, (255, 255, 255), 1, cv2.LINE_AA))
