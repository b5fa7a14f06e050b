"""Decodes a sample's video, and encodes videos for viewing."""

import io
import itertools
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from typing import Literal, cast

import av
import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.host._pyav import open_input
from faceloom.shards._reading.decord_reader import decord_errors, open_reader

_MAX_FRAMES = 10_000
_MAX_PIXELS = 8192 * 4352
# The dataset may come from others, so only MP4 is read, no playlist that makes FFmpeg read other files, and only sizes
# that fit into memory.
_LIMITS = {"protocol_whitelist": "", "max_pixels": str(_MAX_PIXELS)}


def decode_video(video: bytes, decoder: Literal["pyav", "decord"] = "pyav") -> np.ndarray:
    """All frames of ``video.mp4``, uint8 RGB ``[T, H, W, 3]``. Raises ``av.FFmpegError`` if it cannot be decoded.

    Both decoders give the same pixels of a sample. ``decord`` raises :class:`faceloom.errors.UserError` if it is missing.
    """
    if decoder not in ("pyav", "decord"):
        raise ValueError(f"decoder must be 'pyav' or 'decord', not {decoder!r}")
    with _opened(video) as stream:
        if decoder == "pyav":
            converter = VideoReformatter()  # each frame would make its own, with a thread for each core
            return np.stack([_rgb(frame, converter) for frame in _frames(stream, _MAX_FRAMES)])
        # decord has no limits, and guesses the format from the first bytes.
        codec = stream.codec_context
        if video[4:8] != b"ftyp" or not codec or not 0 < codec.width * codec.height <= _MAX_PIXELS:
            raise av.InvalidDataError(0, "it is not an MP4 with pictures of at most 8K")
        return _with_decord(video)


def _decode_some(video: bytes, wanted: Collection[int]) -> dict[int, np.ndarray]:
    """The ``wanted`` frames of :func:`decode_video`, by their numbers. Decoding ends after the last of them."""
    with _opened(video) as stream:
        frames = enumerate(_frames(stream, max(wanted) + 1))
        return {at: _rgb(frame, VideoReformatter()) for at, frame in frames if at in wanted}


@contextmanager
def _opened(video: bytes) -> Iterator[av.VideoStream]:
    with open_input(io.BytesIO(video), _LIMITS, "mp4") as container:
        if not container.streams.video:
            raise av.InvalidDataError(0, "it has no video stream")
        yield container.streams.video[0]


def _frames(stream: av.VideoStream, most: int) -> Iterator[av.VideoFrame]:
    stream.codec_context.thread_count = 1
    stream.codec_context.options = {"max_pixels": _LIMITS["max_pixels"]}
    return itertools.islice(cast(av.container.InputContainer, stream.container).decode(stream), most)


def _rgb(frame: av.VideoFrame, converter: VideoReformatter) -> np.ndarray:
    return np.asarray(converter.reformat(frame, format="rgb24", threads=1).to_ndarray())


def _with_decord(video: bytes) -> np.ndarray:
    errors = decord_errors()
    try:
        reader = open_reader(io.BytesIO(video))
        frames = reader.get_batch(range(min(len(reader), _MAX_FRAMES)))
    except errors as error:
        raise av.InvalidDataError(0, "decord cannot decode it") from error
    # A trainer that has called decord.bridge.set_bridge gets its own kind of tensor.
    return np.asarray(frames.asnumpy() if hasattr(frames, "asnumpy") else frames)


def encode_video(frames: Iterable[np.ndarray], fps: int, crf: int = 18) -> bytes:
    """MP4 bytes (H.264) of ``frames``, each uint8 RGB ``[H, W, 3]`` with even sides; for viewing.

    There must be at least one frame, and all must have the same size. They are taken one at a time.
    """
    buffer = io.BytesIO()
    frames = iter(frames)
    first = next(frames)
    with av.open(buffer, "w", format="mp4") as container:
        stream = container.add_stream("libx264", rate=fps)
        stream.codec_context.height, stream.codec_context.width = first.shape[:2]
        stream.codec_context.pix_fmt = "yuv420p"
        # With AVX-512, x264's result otherwise depends on what its memory held before.
        stream.codec_context.options = {"crf": str(crf), "preset": "veryfast", "x264-params": "cpu-independent=1"}
        for pixels in itertools.chain([first], frames):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(np.ascontiguousarray(pixels), format="rgb24")))
        container.mux(stream.encode(None))
    return buffer.getvalue()
