"""Read and apply the crop that a container stores: the box ``clap`` of MP4 and MOV, or Matroska's ``PixelCrop``.

People set it to hide a part of the image without encoding the video again. FFmpeg's decoders leave it to the caller. It
refers to the stored frame, so it comes before the rotation and the pixel aspect ratio.

A playlist's segments may be joined into one NUT file, which has no field for a crop and carries it in a metadata tag.
"""

import re
from fractions import Fraction
from typing import NamedTuple

import av
from av.filter import Graph

from faceloom.video.colours import get_colour_matrix
from faceloom.video.damage.log import capture_log
from faceloom.video.fields import build_filter_graph, format_buffer_args

_CROP_TAG = "faceloom_crop"
_MARGINS = r"(\d+)/(\d+)/(\d+)/(\d+)$"
"""Matches the margins as FFmpeg prints them, which the tag repeats."""


class StoredCrop(NamedTuple):
    """The number of hidden pixels on each side of a stored frame."""

    left: int
    right: int
    top: int
    bottom: int

    def apply_to_size(
        self, width: int, height: int, aspect: Fraction | None, encoded_aspect: Fraction | None = None
    ) -> tuple[int, int, Fraction | None]:
        """Return the width, the height and the pixel aspect ratio of a stored frame after cropping.

        Args:
            aspect: The pixel aspect ratio that FFmpeg derives from the container.
            encoded_aspect: The pixel aspect ratio in the bitstream, if it states one.
        """
        cropped_width = max(0, width - _round_up_to_even(self.left) - _round_up_to_even(self.right))
        cropped_height = max(0, height - _round_up_to_even(self.top) - _round_up_to_even(self.bottom))
        if not (aspect and cropped_width and cropped_height):
            return cropped_width, cropped_height, aspect

        # Matroska's display size should be that of the cropped image, but editors of the header leave it at the size
        # of the whole frame. FFmpeg then reports a ratio that would stretch the rest over the hidden part. The sign is
        # that the display size, which is rounded to whole pixels, gives the whole frame a plausible ratio.
        whole_frame_aspect = aspect * Fraction(
            (width - self.left - self.right) * height, (height - self.top - self.bottom) * width
        )
        true_aspect = encoded_aspect or Fraction(1)
        if whole_frame_aspect == 1 and aspect != true_aspect:
            aspect = whole_frame_aspect
        elif abs(whole_frame_aspect - true_aspect) < min(Fraction(1, width), abs(aspect - true_aspect)):
            aspect = true_aspect
        return cropped_width, cropped_height, aspect


def read_stored_crop(container: av.container.InputContainer, stream: av.VideoStream) -> StoredCrop | None:
    """Return the crop that a container stores for one of its video streams, or None if it hides nothing."""
    match = re.match(_MARGINS, stream.metadata.get(_CROP_TAG, ""))
    if not match and container.format.name.startswith(("mov", "matroska")):
        # PyAV has no attribute for a stream's side data, but FFmpeg's description of the file lists it.
        with capture_log(av.logging.INFO):
            description = container.dumps_format()
        stream_text = description.partition(f"\n  Stream #0:{stream.index}")[2].partition("\n  Stream #")[0]
        match = re.search(rf"^ +Frame Cropping: {_MARGINS}", stream_text, re.MULTILINE | re.IGNORECASE)
    crop = StoredCrop(*map(int, match.groups())) if match else None
    return crop if crop and any(crop) else None


def make_crop_tag(container: av.container.InputContainer, stream: av.VideoStream) -> dict[str, str]:
    """Return the metadata tag that preserves a stream's crop in a copy of it, or no tag if it has no crop."""
    crop = read_stored_crop(container, stream)
    return {_CROP_TAG: "/".join(map(str, crop))} if crop else {}


class StoredCropFilter:
    """Removes the hidden margins from the decoded frames of one video. Without a crop, frames pass unchanged."""

    def __init__(self, crop: StoredCrop | None) -> None:
        self._crop = crop
        self._graphs: dict[str, Graph] = {}

    def __call__(self, frame: av.VideoFrame) -> av.VideoFrame:
        """Return the visible part of a frame, with the same pixel format, time and flags."""
        if (crop := self._crop) is None:
            return frame
        if (buffer_args := format_buffer_args(frame)) not in self._graphs:
            width, height, _ = crop.apply_to_size(frame.width, frame.height, None)
            x = _round_up_to_even(crop.left)
            y = _round_up_to_even(crop.top)

            # The crop only moves pointers. Without the copy, PyAV's view of a plane would reach past its buffer.
            self._graphs = {buffer_args: build_filter_graph(frame, f"crop={width}:{height}:{x}:{y}:exact=1", "copy")}
        self._graphs[buffer_args].vpush(frame)
        cropped = self._graphs[buffer_args].vpull()

        # An unstated YUV matrix is guessed from the frame size, which must be the size that was encoded.
        is_yuv = not (frame.format.is_rgb or frame.format.has_palette)
        cropped.colorspace = get_colour_matrix(frame) if is_yuv else frame.colorspace
        cropped.color_range = frame.color_range
        return cropped


def _round_up_to_even(margin: int) -> int:
    """Round a margin up, so that the chroma planes and the two fields of an interlaced frame stay aligned."""
    return margin + margin % 2
