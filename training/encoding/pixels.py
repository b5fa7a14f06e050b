"""The codec ``pixels``: a thumbnail video in the shape of latents. It needs no weights, and its latents are only pixels."""

import cv2
import numpy as np

from faceloom.fingerprint import fingerprint
from faceloom.training.encoding.latents import CELL, CHANNELS, STRIDE, bfloat16_bits, check_frames, check_latents

QUARTER = CELL // 2
"""Side in px of the four quarters of a cell, whose differences are its detail."""

LUMA_GAIN = 2.0
CHROMA_GAIN = 8.0
DETAIL_GAIN = 8.0
"""Bring the channels of ordinary footage to a standard deviation of 0.2 to 1.3. Powers of two cause no rounding."""

DRAWING_GAIN = 16.0
"""Drawn landmarks are thin lines on black. Their difference from black, enlarged by this, also has a deviation near 1."""

BLACK = np.zeros((CHANNELS, 1, 1, 1), np.float32)
"""The latents of a black video."""
BLACK[:4] = -LUMA_GAIN

LUMA = slice(0, 4)
ORANGE = slice(4, 8)
GREEN = slice(8, 12)
ACROSS = slice(12, 14)
DOWN = slice(14, 16)


class PixelsCodec:
    """A latent holds the mean colour of its cell in each of its four frames, and which part of the cell is brighter.

    Colours are YCoCg of R, G, B = (value − 128) / 128: Y = (R + 2G + B) / 4, Co = (R − B) / 2, Cg = (2G − R − B) / 4.

    ======== ============================================================================== ======
    channels                                                                                gain
    ======== ============================================================================== ======
    0–3      Y of frames 4k−3, 4k−2, 4k−1, 4k                                               2
    4–7      Co of the same                                                                 8
    8–11     Cg of the same                                                                 8
    12, 13   (Y of the left half − Y of the right half) / 2; frames 4k−3, 4k−2 | 4k−1, 4k   8
    14, 15   (Y of the upper half − Y of the lower half) / 2; likewise                      8
    ======== ============================================================================== ======

    Latent 0 holds frame 0 four times. The encoding is linear except for one rounding at the end, to bfloat16. Everything
    before is exact in float32, so every machine gives the same bits. There is no variance: the moments are the latents.

    Decoding enlarges the thumbnail, which has about 120×180 values of luma and 60×90 of colour. For the release's eight
    driving videos at 480×720, each decoded frame has a PSNR of 47 dB or more when it and the original are shrunk to 60×90,
    and of 29 to 38 dB at full size.
    """

    name = "pixels"
    moment_channels = CHANNELS
    fingerprint = fingerprint(
        codec="pixels", version=1, luma=LUMA_GAIN, chroma=CHROMA_GAIN, detail=DETAIL_GAIN, drawing=DRAWING_GAIN
    )

    def encode_video(self, frames: np.ndarray) -> np.ndarray:
        """``frames`` uint8 [4F−3, 8h, 8w, 3] → bits uint16 [16, F, h, w]."""
        check_frames(frames)
        return bfloat16_bits(_encode_frames(frames))

    def encode_landmarks(self, frames: np.ndarray) -> np.ndarray:
        """``frames`` uint8 [4F−3, 8h, 8w, 3] → bits uint16 [16, F, h, w]: the difference from black × ``DRAWING_GAIN``."""
        check_frames(frames)
        return bfloat16_bits(DRAWING_GAIN * (_encode_frames(frames) - BLACK))

    def encode_reference(self, image: np.ndarray) -> np.ndarray:
        """``image`` uint8 [8h, 8w, 3] → bits uint16 [16, 1, h, w]."""
        return self.encode_video(image[None])

    def decode_landmarks(self, latents: np.ndarray) -> np.ndarray:
        """``latents`` float32 [16, F, h, w] of drawings → frames uint8 [4F−3, 8h, 8w, 3], the enlarged thumbnail."""
        check_latents(latents)
        return self.decode(latents / DRAWING_GAIN + BLACK)

    def decode(self, latents: np.ndarray) -> np.ndarray:
        """``latents`` float32 [16, F, h, w] → frames uint8 [4F−3, 8h, 8w, 3], the enlarged thumbnail."""
        check_latents(latents)
        quarters = _decode_quarters(latents)
        size = (QUARTER * quarters.shape[2], QUARTER * quarters.shape[1])
        enlarged = np.stack([cv2.resize(frame, size, interpolation=cv2.INTER_CUBIC) for frame in quarters])
        frames: np.ndarray = np.clip(np.rint(128 * enlarged + 128), 0, 255).astype(np.uint8)
        return frames


def _decode_quarters(latents: np.ndarray) -> np.ndarray:
    """float32 [16, F, h, w] → R, G, B of the cells' quarters, float32 [4F−3, 2h, 2w, 3]."""
    luma, orange, green, across, down = (
        _by_frame(latents[channels] / gain)
        for channels, gain in (
            (LUMA, LUMA_GAIN),
            (ORANGE, CHROMA_GAIN),
            (GREEN, CHROMA_GAIN),
            (ACROSS, DETAIL_GAIN),
            (DOWN, DETAIL_GAIN),
        )
    )
    quarters = np.empty((len(luma), 2 * luma.shape[1], 2 * luma.shape[2], 3), np.float32)
    for y, vertical in enumerate((down, -down)):
        for x, horizontal in enumerate((across, -across)):
            light = luma + vertical + horizontal
            quarters[:, y::2, x::2] = np.stack([light + orange - green, light + green, light - orange - green], -1)
    return quarters


def _encode_frames(frames: np.ndarray, quarter_px: int = QUARTER) -> np.ndarray:
    """uint8 [4F−3, 8h, 8w, 3] → float32 [16, F, h, w]. Frames that are shrunk already have a smaller ``quarter_px``."""
    quarters = _quarter_colours(frames, quarter_px)
    cells = (quarters[:, 0::2] + quarters[:, 1::2]) / 2
    cells = (cells[:, :, 0::2] + cells[:, :, 1::2]) / 2
    luma = quarters[..., 0]
    columns = luma[:, 0::2] + luma[:, 1::2]
    rows = luma[:, :, 0::2] + luma[:, :, 1::2]
    across = (columns[:, :, 0::2] - columns[:, :, 1::2]) / 4
    down = (rows[:, 0::2] - rows[:, 1::2]) / 4

    channels = [_by_latent(cells[..., colour]) for colour in range(3)]
    channels += [_halves(_by_latent(detail)) for detail in (across, down)]
    gains = (LUMA_GAIN, CHROMA_GAIN, CHROMA_GAIN, DETAIL_GAIN, DETAIL_GAIN)
    latents: np.ndarray = np.concatenate([gain * channel for gain, channel in zip(gains, channels, strict=True)])
    return latents


def _quarter_colours(frames: np.ndarray, quarter_px: int) -> np.ndarray:
    """Mean Y, Co, Cg of each quarter of uint8 [T, H, W, 3]: float32 [T, 2h, 2w, 3]."""
    size = frames.shape[2] // quarter_px, frames.shape[1] // quarter_px
    # The mean of 16 whole numbers is exact in float32.
    means = [cv2.resize(frame.astype(np.float32), size, interpolation=cv2.INTER_AREA) for frame in frames]
    red, green, blue = np.moveaxis(np.stack(means) - 128, -1, 0)
    colours = np.stack([red + 2 * green + blue, 2 * (red - blue), 2 * green - red - blue], -1)
    return np.asarray(colours / (4 * 128))


def _by_latent(values: np.ndarray) -> np.ndarray:
    """One value per frame [4F−3, h, w] → one channel per frame of a latent [4, F, h, w]. Frame 0 fills latent 0."""
    filled = np.concatenate([values[:1].repeat(STRIDE - 1, axis=0), values])
    by_latent: np.ndarray = filled.reshape(-1, STRIDE, *values.shape[1:]).swapaxes(0, 1)
    return by_latent


def _halves(channels: np.ndarray) -> np.ndarray:
    """Means of the first two and of the last two frames of each latent: [4, F, h, w] → [2, F, h, w]."""
    halves: np.ndarray = (channels[0::2] + channels[1::2]) / 2
    return halves


def _by_frame(channels: np.ndarray) -> np.ndarray:
    """Channels [2 or 4, F, h, w] → one value per frame [4F−3, h, w]. Frame 0 is the mean of latent 0's channels."""
    each = channels.repeat(STRIDE // len(channels), axis=0)
    frames = each.swapaxes(0, 1).reshape(-1, *each.shape[2:])
    return np.concatenate([each[:, 0].mean(axis=0, keepdims=True), frames[STRIDE:]])
