"""Writes pictures and sound into an MP4 (H.264 and AAC), one picture at a time. Equal input gives equal bytes."""

import platform
from collections.abc import Iterator
from fractions import Fraction
from pathlib import Path
from types import TracebackType
from typing import BinaryIO

import av
import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.curation.footage.containers import _find_video_stream, open_footage, packets_of
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.location import AnyPath, location

AUDIO_RATE = 48_000
_BLOCK = 1024  # samples that AAC encodes at a time
# ITU-T H.273 code point for BT.601, to which an RGB frame of this size is converted.
_BT601 = 6
# With AVX-512, x264 gives other bytes from run to run (its macroblock tree; seen with core 165). Limited to SSE4.2, it
# repeats bit for bit, gives the same bytes as with AVX2, and takes no longer.
_X264_PARAMS = "threads=1" + (":asm=sse4.2" if platform.machine() in {"x86_64", "AMD64"} else "")
# The preset ultrafast turns these off, but they save many bytes for little time.
_CHEAP_X264_PARAMS = ":cabac=1:8x8dct=1:subme=1"


def is_video(path: AnyPath) -> bool:
    """Whether the local file is a video that a command made with :class:`Mp4Writer`.

    The file has no mark, but no other program leaves this combination: it names no program, states BT.601 three times, and
    has one x264 thread. The video of a sample does not count, because a user may have taken it out of a shard as a driving
    video.
    """
    path = location(path)
    try:
        with open_footage(str(path)) as container:
            (video,) = container.streams.video
            context = video.codec_context
            packet = next(packets_of(container, video))
            colours = context.colorspace, context.color_primaries, context.color_trc
            named = container.metadata.keys() - {"major_brand", "minor_version", "compatible_brands"}
            ours = (
                not named and colours == (_BT601,) * 3 and b"x264" in bytes(packet) and b" threads=1 " in bytes(packet)
            )
            sample = (context.width, context.height) == (WIDTH, HEIGHT) and not _is_faststart(path)
            return ours and not sample
    except (av.FFmpegError, ValueError, StopIteration):
        return False


def _is_faststart(path: Path) -> bool:
    with path.open("rb") as stream:
        return b"moov" in stream.read(64)


def _write_with_sound(video: str, sound: np.ndarray, start_s: float, target: str) -> None:
    """Write the pictures of the MP4 ``video`` as they are encoded, with ``sound`` in place of its own, if it has any.

    ``sound`` is float32 ``[1 or 2, N]`` at 48 kHz, and begins at ``start_s`` on the clock of the pictures.
    """
    with open_footage(video) as source, av.open(target, "w", format="mp4", options={"movflags": "+faststart"}) as out:
        pictures = _find_video_stream(source)
        assert pictures is not None
        copy = out.add_stream_from_template(pictures, opaque=True)
        layout = "mono" if len(sound) == 1 else "stereo"
        audio = out.add_stream("aac", rate=AUDIO_RATE, layout=layout, options={"aac_coder": "fast"})
        block = av.AudioFrame.from_ndarray(np.ascontiguousarray(sound, np.float32), format="fltp", layout=layout)
        block.sample_rate, block.time_base = AUDIO_RATE, Fraction(1, AUDIO_RATE)
        block.pts = round(start_s * AUDIO_RATE)
        out.mux([*audio.encode(block), *audio.encode(None)])
        for packet in source.demux(pictures):
            if packet.size:
                packet.stream = copy
                out.mux(packet)


def _as_frame(pixels: np.ndarray | av.VideoFrame) -> av.VideoFrame:
    if isinstance(pixels, av.VideoFrame):
        return pixels
    return av.VideoFrame.from_ndarray(np.ascontiguousarray(pixels), format="rgb24")


class Mp4Writer:
    """Writes frames, uint8 RGB ``[H, W, 3]`` with even sides, and their sound. Use it in a ``with`` statement.

    ``target`` is a path or a seekable stream. ``crf`` and ``preset`` are x264's. ``sound`` yields blocks float32
    ``[1 or 2, n]`` at ``sound_rate`` that begin with the first frame. They are taken as frames are added, and the rest at the
    end. Without a block, there is no audio track. The encoder has one thread and writes no version strings. With
    ``faststart``, which needs a path, a player can begin before it has the whole file. ``quick`` selects FFmpeg's fast AAC
    coder.
    """

    def __init__(
        self,
        target: str | BinaryIO,
        fps: float,
        sound: Iterator[np.ndarray],
        *,
        crf: int,
        preset: str,
        faststart: bool = False,
        sound_rate: int = AUDIO_RATE,
        quick: bool = False,
        _layout: str = "yuv420p",
        _constant_qp: bool = False,
    ) -> None:
        self._rate = Fraction(fps).limit_denominator(1001)
        options = {"fflags": "+bitexact"} | ({"movflags": "+faststart"} if faststart else {})
        self._container = av.open(target, "w", format="mp4", options=options)
        self._video = self._container.add_stream("libx264", rate=self._rate)
        self._video.codec_context.pix_fmt = self._layout = _layout
        rate = "qp" if _constant_qp else "crf"
        params = _X264_PARAMS + _CHEAP_X264_PARAMS * (_constant_qp and preset == "ultrafast")
        self._video.codec_context.options = {rate: str(crf), "preset": preset, "x264-params": params}
        self._video.codec_context.thread_count = 1
        self._video.codec_context.colorspace = _BT601
        self._video.codec_context.color_primaries = _BT601
        self._video.codec_context.color_trc = _BT601
        self._video.codec_context.flags |= av.codec.context.Flags.bitexact
        self._converter = VideoReformatter()  # the encoder's own starts a thread for each core
        self._frames = 0
        self._sound = sound
        self._sound_rate = sound_rate
        self._pending = next(sound, np.zeros((0, 0), np.float32))
        self._samples = 0
        self._audio = None
        if len(self._pending):
            layout = "mono" if len(self._pending) == 1 else "stereo"
            self._audio = self._container.add_stream("aac", rate=sound_rate, layout=layout)
            # FFmpeg 9.1 has another default than twoloop, and it can loop forever where a voice follows silence.
            self._audio.codec_context.options = {"aac_coder": "fast" if quick else "twoloop"}
            self._audio.codec_context.flags |= av.codec.context.Flags.bitexact

    def add(self, pixels: np.ndarray | av.VideoFrame) -> None:
        """Add the next frame, which may also be ``yuv420p`` in BT.601. All frames have the size of the first."""
        frame = self._converter.reformat(_as_frame(pixels), format=self._layout, threads=1)
        if not self._frames:
            self._video.codec_context.height, self._video.codec_context.width = frame.height, frame.width
        frame.pts, frame.time_base = self._frames, 1 / self._rate
        self._container.mux(self._video.encode(frame))
        self._frames += 1
        self._encode_sound(until=int(self._frames / self._rate * self._sound_rate))

    def __enter__(self) -> "Mp4Writer":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if error is None:
                self._container.mux(self._video.encode(None))
                self._encode_sound(until=None)
        finally:
            self._container.close()

    def _encode_sound(self, until: int | None) -> None:
        """Encode whole blocks up to the sample ``until``; if it is None, everything that is left."""
        if self._audio is None:
            return
        while until is None or self._samples < until:
            while self._pending.shape[1] < _BLOCK and (more := next(self._sound, None)) is not None:
                self._pending = np.concatenate([self._pending, more], axis=1)
            samples = self._pending[:, :_BLOCK]
            self._pending = self._pending[:, _BLOCK:]
            if not samples.shape[1]:
                break
            block = av.AudioFrame.from_ndarray(
                np.ascontiguousarray(samples), format="fltp", layout=self._audio.codec_context.layout.name
            )
            block.sample_rate, block.pts = self._sound_rate, self._samples
            block.time_base = Fraction(1, self._sound_rate)
            self._container.mux(self._audio.encode(block))
            self._samples += samples.shape[1]
        if until is None:
            self._container.mux(self._audio.encode(None))
