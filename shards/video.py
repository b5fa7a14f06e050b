"""Decode the video, audio and images of a sample, and encode videos for viewing."""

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
"""The decoding of a whole video stops after this many frames."""
_MAX_PREALLOCATED_BYTES = 2 << 30
"""The limit on the memory that is allocated for frames on the word of a video's header, which may be wrong."""
_MAX_PIXELS = 8192 * 4352
"""The number of pixels in the largest frame that is decoded, which is about 8K."""
# The dataset may come from others, so only MP4 is read, no playlist that makes FFmpeg read other files, and only sizes
# that fit into memory.
_FFMPEG_LIMITS = {"protocol_whitelist": "", "max_pixels": str(_MAX_PIXELS)}


def decode_video(video: bytes, decoder: Literal["pyav", "decord"] = "pyav") -> np.ndarray:
    """Decode the bytes of ``video.mp4`` into uint8 RGB frames ``[T, H, W, 3]``.

    Both decoders give the same pixels for a sample. At most 10,000 frames are decoded.

    Raises:
        av.FFmpegError: If the video cannot be decoded.
        faceloom.errors.UserError: If ``decoder`` is ``decord`` and that package is missing.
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
        return _decode_with_decord(video)


def _decode_frames(video: bytes, pixel_format: str) -> np.ndarray:
    """Decode an MP4 with PyAV into uint8 frames: ``[T, H, W, 3]`` for ``rgb24``, and ``[T, H, W]`` for ``gray``."""
    with _open_video_stream(video) as stream:
        # Share one converter. Each frame would otherwise create its own, with a thread for each core.
        converter = VideoReformatter()
        frames = (_convert_frame(frame, converter, pixel_format) for frame in _iter_frames(stream, _MAX_FRAMES))
        if (first_frame := next(frames, None)) is None:
            raise av.InvalidDataError(0, "it has no frames")
        # Copy each frame straight into the result, because stacking would fill twice as much fresh memory. The header's
        # frame count may be wrong, so fewer or more frames may come.
        out = np.empty(
            (min(stream.frames, _MAX_PREALLOCATED_BYTES // first_frame.nbytes), *first_frame.shape), np.uint8
        )
        num_frames = 0
        remaining_frames = itertools.chain([first_frame], frames)
        for frame in itertools.islice(remaining_frames, len(out)):
            out[num_frames] = frame
            num_frames += 1
        return np.stack([*out, *extra_frames]) if (extra_frames := list(remaining_frames)) else out[:num_frames]


def _decode_audio(video: bytes, rate: int) -> np.ndarray:
    """Decode the audio of an MP4 as the mean of its channels, float32 ``[N]`` at ``rate`` Hz.

    The result lasts as long as the video stream, and is zero where there is no audio.
    """
    with _open_video_stream(video) as stream:
        container = cast(av.container.InputContainer, stream.container)
        audio = np.zeros(round(min(stream.frames, _MAX_FRAMES) * rate / float(stream.average_rate or 1)), np.float32)
        if container.streams.audio:
            resampler = av.AudioResampler("fltp", rate=rate)
            num_written = 0

            # The final None flushes the resampler.
            for frame in itertools.chain(container.decode(audio=0), [None]):
                for block in resampler.resample(frame):
                    mono = block.to_ndarray().mean(0)[: len(audio) - num_written]
                    audio[num_written : num_written + len(mono)] = mono
                    num_written += len(mono)
        return audio


def _decode_jpeg(image: bytes) -> np.ndarray:
    """Decode a JPEG into a uint8 RGB image ``[H, W, 3]``."""
    with open_input(io.BytesIO(image), _FFMPEG_LIMITS, "jpeg_pipe") as container:
        for frame in _iter_frames(container.streams.video[0], 1):
            return _convert_frame(frame, VideoReformatter())
    raise av.InvalidDataError(0, "it has no picture")


def _decode_selected_frames(video: bytes, frame_indices: Collection[int]) -> dict[int, np.ndarray]:
    """Decode an MP4 up to the last of ``frame_indices``, and return those frames by index, as uint8 RGB ``[H, W, 3]``."""
    with _open_video_stream(video) as stream:
        frames = enumerate(_iter_frames(stream, max(frame_indices) + 1))
        return {index: _convert_frame(frame, VideoReformatter()) for index, frame in frames if index in frame_indices}


@contextmanager
def _open_video_stream(video: bytes) -> Iterator[av.VideoStream]:
    """Open the bytes of an MP4 and yield its first video stream. Raise ``av.InvalidDataError`` if it has none."""
    with open_input(io.BytesIO(video), _FFMPEG_LIMITS, "mp4") as container:
        if not container.streams.video:
            raise av.InvalidDataError(0, "it has no video stream")
        yield container.streams.video[0]


def _iter_frames(stream: av.VideoStream, max_frames: int) -> Iterator[av.VideoFrame]:
    """Decode up to ``max_frames`` frames of ``stream`` lazily, on one thread and with a limit on the frame size."""
    stream.codec_context.thread_count = 1
    stream.codec_context.options = {"max_pixels": _FFMPEG_LIMITS["max_pixels"]}
    return itertools.islice(cast(av.container.InputContainer, stream.container).decode(stream), max_frames)


def _convert_frame(frame: av.VideoFrame, converter: VideoReformatter, pixel_format: str = "rgb24") -> np.ndarray:
    """Convert a decoded frame to an array in ``pixel_format``."""
    return np.asarray(converter.reformat(frame, format=pixel_format, threads=1).to_ndarray())


def _decode_with_decord(video: bytes) -> np.ndarray:
    """Decode an MP4 with decord into uint8 RGB frames ``[T, H, W, 3]``. Raise ``av.InvalidDataError`` if that fails."""
    errors = decord_errors()
    try:
        reader = open_reader(io.BytesIO(video))
        frames = reader.get_batch(range(min(len(reader), _MAX_FRAMES)))
    except errors as error:
        raise av.InvalidDataError(0, "decord cannot decode it") from error
    # A trainer that has called decord.bridge.set_bridge gets its own kind of tensor.
    return np.asarray(frames.asnumpy() if hasattr(frames, "asnumpy") else frames)


def encode_video(frames: Iterable[np.ndarray], fps: int, crf: int = 18) -> bytes:
    """Encode ``frames`` as an H.264 video for viewing, and return the bytes of the MP4.

    Args:
        frames: At least one uint8 RGB image ``[H, W, 3]``. All must have the same size, with even sides. They are
            consumed one at a time.
    """
    buffer = io.BytesIO()
    frames = iter(frames)
    first_frame = next(frames)
    with av.open(buffer, "w", format="mp4") as container:
        stream = container.add_stream("libx264", rate=fps)
        stream.codec_context.height, stream.codec_context.width = first_frame.shape[:2]
        stream.codec_context.pix_fmt = "yuv420p"
        # With AVX-512, x264's result otherwise depends on what its memory held before.
        stream.codec_context.options = {"crf": str(crf), "preset": "veryfast", "x264-params": "cpu-independent=1"}
        for pixels in itertools.chain([first_frame], frames):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(np.ascontiguousarray(pixels), format="rgb24")))
        container.mux(stream.encode(None))
    return buffer.getvalue()
