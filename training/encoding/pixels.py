"""The codec ``pixels``, which stores a thumbnail video in the shape of VAE latents. It needs no model weights.

A cell has four *quarters* of 4×4 px, and their differences in brightness are its *detail*.
"""

import cv2
import numpy as np

from faceloom.fingerprint import fingerprint
from faceloom.training.encoding.latents import CELL, CHANNELS, STRIDE, bfloat16_bits, check_frames, check_latents

QUARTER = CELL // 2
"""The side length of a quarter of a cell, in pixels."""

LUMA_GAIN = 2.0
CHROMA_GAIN = 8.0
DETAIL_GAIN = 8.0
"""The luma, chroma and detail gains bring the channels of ordinary footage to a standard deviation of 0.2 to 1.3. They
are powers of two, which cause no rounding.
"""

DRAWING_GAIN = 16.0
"""The gain of landmark drawings, which are thin lines on black. It brings the standard deviation of their difference
from black near 1.
"""

BLACK = np.zeros((CHANNELS, 1, 1, 1), np.float32)
"""The latents of a black video."""
BLACK[:4] = -LUMA_GAIN

LUMA = slice(0, 4)
"""The channels that hold the luma (Y) of the four frames."""
ORANGE = slice(4, 8)
"""The channels that hold the orange chroma (Co) of the four frames."""
GREEN = slice(8, 12)
"""The channels that hold the green chroma (Cg) of the four frames."""
ACROSS = slice(12, 14)
"""The channels that hold the left-minus-right detail, one for each pair of frames."""
DOWN = slice(14, 16)
"""The channels that hold the top-minus-bottom detail, one for each pair of frames."""


class PixelsCodec:
    """A codec whose latents hold each cell's mean colour in each of four frames, and which side of the cell is brighter.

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

    Decoding enlarges the thumbnail, which has about 120×180 values of luma and 60×90 of colour. For SkyReels-A1's eight
    driving videos at 480×720, each decoded frame has a PSNR of 47 dB or more when it and the original are shrunk to 60×90,
    and of 29 to 38 dB at full size.
    """

    name = "pixels"
    moment_channels = CHANNELS
    fingerprint = fingerprint(
        codec="pixels", version=1, luma=LUMA_GAIN, chroma=CHROMA_GAIN, detail=DETAIL_GAIN, drawing=DRAWING_GAIN
    )

    def encode_video(self, frames: np.ndarray) -> np.ndarray:
        """Encode uint8 frames ``[4F−3, 8h, 8w, 3]`` into latents ``[16, F, h, w]``, as uint16 bit patterns of bfloat16."""
        check_frames(frames)
        return bfloat16_bits(encode_frames(frames))

    def encode_landmarks(self, frames: np.ndarray) -> np.ndarray:
        """Encode uint8 landmark drawings ``[4F−3, 8h, 8w, 3]`` into latents ``[16, F, h, w]``, as uint16 bit patterns
        of bfloat16.

        The latents are the difference from those of a black video, multiplied by :data:`DRAWING_GAIN`.
        """
        check_frames(frames)
        return bfloat16_bits(DRAWING_GAIN * (encode_frames(frames) - BLACK))

    def encode_reference(self, image: np.ndarray) -> np.ndarray:
        """Encode one uint8 image ``[8h, 8w, 3]`` into latents ``[16, 1, h, w]``, as uint16 bit patterns of bfloat16."""
        return self.encode_video(image[None])

    def decode_landmarks(self, latents: np.ndarray) -> np.ndarray:
        """Decode the float32 latents ``[16, F, h, w]`` of drawings into enlarged thumbnails, uint8 ``[4F−3, 8h, 8w, 3]``."""
        check_latents(latents)
        return self.decode(latents / DRAWING_GAIN + BLACK)

    def decode(self, latents: np.ndarray) -> np.ndarray:
        """Decode float32 latents ``[16, F, h, w]`` into enlarged thumbnails, uint8 ``[4F−3, 8h, 8w, 3]``."""
        check_latents(latents)
        quarters = decode_quarters(latents)
        size = (QUARTER * quarters.shape[2], QUARTER * quarters.shape[1])
        enlarged = np.stack([cv2.resize(frame, size, interpolation=cv2.INTER_CUBIC) for frame in quarters])
        frames: np.ndarray = np.clip(np.rint(128 * enlarged + 128), 0, 255).astype(np.uint8)
        return frames


def decode_quarters(latents: np.ndarray) -> np.ndarray:
    """Decode float32 latents ``[16, F, h, w]`` into the RGB colours of the cells' quarters, float32
    ``[4F−3, 2h, 2w, 3]``.

    The colours are on the scale ``(value − 128) / 128``.
    """
    luma, orange, green, across, down = (
        _channels_to_frames(latents[channels] / gain)
        for channels, gain in (
            (LUMA, LUMA_GAIN),
            (ORANGE, CHROMA_GAIN),
            (GREEN, CHROMA_GAIN),
            (ACROSS, DETAIL_GAIN),
            (DOWN, DETAIL_GAIN),
        )
    )

    # A quarter's luma is the cell's, plus the detail in the upper or left half and minus it in the other. The colours
    # are then converted from YCoCg to RGB.
    quarters = np.empty((len(luma), 2 * luma.shape[1], 2 * luma.shape[2], 3), np.float32)
    for y, vertical in enumerate((down, -down)):
        for x, horizontal in enumerate((across, -across)):
            quarter_luma = luma + vertical + horizontal
            quarters[:, y::2, x::2] = np.stack(
                [quarter_luma + orange - green, quarter_luma + green, quarter_luma - orange - green], -1
            )
    return quarters


def encode_frames(frames: np.ndarray, quarter_px: int = QUARTER) -> np.ndarray:
    """Encode uint8 frames ``[4F−3, 8h, 8w, 3]`` into float32 latents ``[16, F, h, w]``.

    Args:
        quarter_px: The side length of a cell's quarter. Pass a smaller one for frames that are already downsampled.
    """
    quarters = _compute_quarter_colours(frames, quarter_px)
    cells = (quarters[:, 0::2] + quarters[:, 1::2]) / 2
    cells = (cells[:, :, 0::2] + cells[:, :, 1::2]) / 2

    # The detail is half the difference in mean luma between the two halves of a cell.
    luma = quarters[..., 0]
    columns = luma[:, 0::2] + luma[:, 1::2]
    rows = luma[:, :, 0::2] + luma[:, :, 1::2]
    across = (columns[:, :, 0::2] - columns[:, :, 1::2]) / 4
    down = (rows[:, 0::2] - rows[:, 1::2]) / 4

    channels = [_frames_to_channels(cells[..., colour]) for colour in range(3)]
    channels += [_average_frame_pairs(_frames_to_channels(detail)) for detail in (across, down)]
    gains = (LUMA_GAIN, CHROMA_GAIN, CHROMA_GAIN, DETAIL_GAIN, DETAIL_GAIN)
    latents: np.ndarray = np.concatenate([gain * channel for gain, channel in zip(gains, channels, strict=True)])
    return latents


def _compute_quarter_colours(frames: np.ndarray, quarter_px: int) -> np.ndarray:
    """Return the mean Y, Co and Cg of each quarter of uint8 frames ``[T, H, W, 3]``, as float32 ``[T, 2h, 2w, 3]``."""
    size = frames.shape[2] // quarter_px, frames.shape[1] // quarter_px
    # The mean of 16 whole numbers is exact in float32.
    means = [cv2.resize(frame.astype(np.float32), size, interpolation=cv2.INTER_AREA) for frame in frames]
    red, green, blue = np.moveaxis(np.stack(means) - 128, -1, 0)
    colours = np.stack([red + 2 * green + blue, 2 * (red - blue), 2 * green - red - blue], -1)
    return np.asarray(colours / (4 * 128))


def _frames_to_channels(values: np.ndarray) -> np.ndarray:
    """Regroup values per frame ``[4F−3, h, w]`` into four channels per latent frame, ``[4, F, h, w]``.

    Frame 0 fills all four channels of latent frame 0.
    """
    padded = np.concatenate([values[:1].repeat(STRIDE - 1, axis=0), values])
    channels: np.ndarray = padded.reshape(-1, STRIDE, *values.shape[1:]).swapaxes(0, 1)
    return channels


def _average_frame_pairs(channels: np.ndarray) -> np.ndarray:
    """Average the first two and the last two frames of each latent frame, from ``[4, F, h, w]`` to ``[2, F, h, w]``."""
    pair_means: np.ndarray = (channels[0::2] + channels[1::2]) / 2
    return pair_means


def _channels_to_frames(channels: np.ndarray) -> np.ndarray:
    """Spread channels ``[2 or 4, F, h, w]`` over video frames, ``[4F−3, h, w]``.

    Frame 0 is the mean of the channels of latent frame 0.
    """
    frame_channels = channels.repeat(STRIDE // len(channels), axis=0)
    frames = frame_channels.swapaxes(0, 1).reshape(-1, *frame_channels.shape[2:])
    return np.concatenate([frame_channels[:, 0].mean(axis=0, keepdims=True), frames[STRIDE:]])
