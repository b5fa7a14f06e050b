"""Convert frames to RGB with exact rounding, for frames that will be encoded again.

FFmpeg's fast conversion is one level too dark. The program that later reads the new video loses another level in the
same way, so the errors would add up.
"""

from collections.abc import Iterator, Sequence

import av
import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.video.colours import get_colour_matrix, is_hdr_or_wide_gamut
from faceloom.video.frame_reader import FrameReader

_EXACT_SWS_FLAGS = 0x2 | 0x2000 | 0x40000
"""The swscale flags SWS_BILINEAR, SWS_FULL_CHR_H_INT and SWS_ACCURATE_RND. PyAV 17 has no names for them."""


class ExactRgbReader:
    """A wrapper of a :class:`FrameReader` whose RGB frames, uint8 ``[H, W, 3]``, are rounded to the nearest level."""

    def __init__(self, reader: FrameReader) -> None:
        self._reader = reader
        self._converter = VideoReformatter()

    def read(self, indices: Sequence[int] | np.ndarray) -> Iterator[np.ndarray]:
        """Return an iterator over the RGB frames at the ascending frame ``indices``, which may repeat."""
        return (self.convert(frame, index) for index, frame in self._reader.iter_raw_frames(indices))

    def convert(self, frame: av.VideoFrame, index: int) -> np.ndarray:
        """Convert a decoded frame to RGB, upright and at the displayed size of the video.

        Args:
            frame: The frame as the decoder returned it.
            index: Its index in the source video.
        """
        pixel_format = frame.format
        # HDR and wide-gamut frames are left to the reader, which converts them with 16 bits per channel.
        if not (pixel_format.is_rgb or pixel_format.has_palette or is_hdr_or_wide_gamut(frame)):
            frame.colorspace = get_colour_matrix(frame)

            # Formats with two or four components have an alpha channel, which the reader needs to make transparent
            # parts white.
            target_format = "rgba" if len(pixel_format.components) in (2, 4) else "rgb24"
            frame = self._converter.reformat(frame, format=target_format, interpolation=_EXACT_SWS_FLAGS, threads=1)
        return self._reader.to_display_rgb(frame, index)
