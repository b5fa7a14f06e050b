"""RGB for pictures that are encoded again. FFmpeg's quick conversion is one level too dark, and a reader's adds another."""

from collections.abc import Iterator, Sequence

import av
import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.curation.footage.colours import _get_colour_matrix, _is_hdr_or_wide_gamut
from faceloom.curation.footage.video import FrameReader

_EXACT = 0x2 | 0x2000 | 0x40000  # SWS_BILINEAR, SWS_FULL_CHR_H_INT and SWS_ACCURATE_RND; PyAV 17 has no names for them


class ExactRgbReader:
    """Gives the frames of ``reader`` as it does, uint8 ``[H, W, 3]``, but rounded to the nearest level."""

    def __init__(self, reader: FrameReader) -> None:
        self._reader = reader
        self._converter = VideoReformatter()

    def read(self, indices: Sequence[int] | np.ndarray) -> Iterator[np.ndarray]:
        """As :meth:`FrameReader.frames`."""
        return (self.convert(frame, index) for index, frame in self._reader._iter_raw_frames(indices))

    def convert(self, frame: av.VideoFrame, index: int) -> np.ndarray:
        """The source's frame with this ``index``."""
        form = frame.format
        if not (
            form.is_rgb or form.has_palette or _is_hdr_or_wide_gamut(frame)
        ):  # wide colours are converted with 16 bits
            frame.colorspace = _get_colour_matrix(frame)
            wanted = "rgba" if len(form.components) in (2, 4) else "rgb24"
            frame = self._converter.reformat(frame, format=wanted, interpolation=_EXACT, threads=1)
        return self._reader._to_display_rgb(frame, index)
