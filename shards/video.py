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
_MAX_RESERVED = 2 << 30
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
    if decoder == "pyav":
        return _decode_frames(video, "rgb24")
    with _open_video_stream(video) as stream:
        # decord has no limits, and guesses the format from the first bytes.
        codec = stream.codec_context
        if video[4:8] != b"ftyp" or not codec or not 0 < codec.width * codec.height <= _MAX_PIXELS:
            raise av.InvalidDataError(0, "it is not an MP4 with pictures of at most 8K")
        return _with_decord(video)


def _decode_frames(video: bytes, pixels: str) -> np.ndarray:
    """uint8 ``[T, H, W, 3]`` for ``rgb24``, and ``[T, H, W]`` for ``gray``."""
    with _open_video_stream(video) as stream:
        converter = VideoReformatter()  # each frame would make its own, with a thread for each core
        frames = (_convert(frame, converter, pixels) for frame in _iter_frames(stream, _MAX_FRAMES))
        if (first := next(frames, None)) is None:
            raise av.InvalidDataError(0, "it has no frames")
        # Each frame goes to its place at once: stacking would fill twice as much fresh memory. The header may be wrong.
        out = np.empty((min(stream.frames, _MAX_RESERVED // first.nbytes), *first.shape), np.uint8)
        count = 0
        rest = itertools.chain([first], frames)
        for frame in itertools.islice(rest, len(out)):
            out[count] = frame
            count += 1
        return np.stack([*out, *more]) if (more := list(rest)) else out[:count]


def _decode_audio(video: bytes, rate: int) -> np.ndarray:
    """The mean of the channels at ``rate``: float32 ``[N]``, as long as the pictures, and zero where there is no audio."""
    with _open_video_stream(video) as stream:
        container = cast(av.container.InputContainer, stream.container)
        audio = np.zeros(round(min(stream.frames, _MAX_FRAMES) * rate / float(stream.average_rate or 1)), np.float32)
        if container.streams.audio:
            resampler = av.AudioResampler("fltp", rate=rate)
            at = 0
            for frame in itertools.chain(container.decode(audio=0), [None]):
                for block in resampler.resample(frame):
                    mono = block.to_ndarray().mean(0)[: len(audio) - at]
                    audio[at : at + len(mono)] = mono
                    at += len(mono)
        return audio


def _decode_jpeg(image: bytes) -> np.ndarray:
    """uint8 RGB ``[H, W, 3]``."""
    with open_input(io.BytesIO(image), _LIMITS, "jpeg_pipe") as container:
        for frame in _iter_frames(container.streams.video[0], 1):
            return _convert(frame, VideoReformatter())
    raise av.InvalidDataError(0, "it has no picture")


def _decode_selected_frames(video: bytes, wanted: Collection[int]) -> dict[int, np.ndarray]:
    """The ``wanted`` frames of :func:`decode_video`, by their numbers. Decoding ends after the last of them."""
    with _open_video_stream(video) as stream:
        frames = enumerate(_iter_frames(stream, max(wanted) + 1))
        return {at: _convert(frame, VideoReformatter()) for at, frame in frames if at in wanted}


@contextmanager
def _open_video_stream(video: bytes) -> Iterator[av.VideoStream]:
    with open_input(io.BytesIO(video), _LIMITS, "mp4") as container:
        if not container.streams.video:
            raise av.InvalidDataError(0, "it has no video stream")
        yield container.streams.video[0]


def _iter_frames(stream: av.VideoStream, most: int) -> Iterator[av.VideoFrame]:
    stream.codec_context.thread_count = 1
    stream.codec_context.options = {"max_pixels": _LIMITS["max_pixels"]}
    return itertools.islice(cast(av.container.InputContainer, stream.container).decode(stream), most)


def _convert(frame: av.VideoFrame, converter: VideoReformatter, pixels: str = "rgb24") -> np.ndarray:
    return np.asarray(converter.reformat(frame, format=pixels, threads=1).to_ndarray())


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
