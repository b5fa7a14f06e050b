"""Write video and audio into an MP4 file (H.264 and AAC), one frame at a time.

The output is reproducible: the same input gives the same bytes.
"""

import platform
from collections.abc import Iterator
from fractions import Fraction
from pathlib import Path
from types import TracebackType
from typing import BinaryIO

import av
import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.shards.video import GENERATED_COMMENT
from faceloom.storage.location import AnyPath, location
from faceloom.video.containers import find_video_stream, open_footage, packets_of

AUDIO_RATE = 48_000
"""The default audio sample rate in Hz."""
_AAC_BLOCK_SAMPLES = 1024
"""The number of samples that AAC encodes at a time."""
# The ITU-T H.273 code of BT.601. RGB frames are converted to YUV with its matrix, and every video is tagged with it.
_BT601 = 6
# With AVX-512, x264's macroblock tree gives different bytes from run to run (seen with core 165). Limited to SSE4.2,
# x264 is reproducible, gives the same bytes as with AVX2, and is no slower.
_X264_PARAMS = "threads=1" + (":asm=sse4.2" if platform.machine() in {"x86_64", "AMD64"} else "")
# The preset ultrafast turns these off, but they save many bytes for little time.
_CHEAP_X264_PARAMS = ":cabac=1:8x8dct=1:subme=1"


def is_video(path: AnyPath) -> bool:
    """Return whether a local file is a video that a Faceloom command wrote with :class:`Mp4Writer`.

    Such a file is recognised by a combination that other programs are unlikely to produce: its only possible tag is the
    comment of a generated video, all three colour properties are BT.601, and x264 ran with one thread. The video of a
    training sample does not count, because a user may have extracted it from a shard to use as a driving video. It is
    recognised by its frame size, and by not having its index at the start.
    """
    path = location(path)
    try:
        with open_footage(str(path)) as container:
            (video,) = container.streams.video
            context = video.codec_context
            packet = next(packets_of(container, video))
            colours = context.colorspace, context.color_primaries, context.color_trc
            custom_tags = container.metadata.keys() - {"major_brand", "minor_version", "compatible_brands"}
            if container.metadata.get("comment", "").startswith(GENERATED_COMMENT):
                custom_tags.remove("comment")
            has_our_settings = (
                not custom_tags
                and colours == (_BT601,) * 3
                and b"x264" in bytes(packet)
                and b" threads=1 " in bytes(packet)
            )
            is_sample = (context.width, context.height) == (WIDTH, HEIGHT) and not _is_faststart(path)
            return has_our_settings and not is_sample
    except av.FFmpegError, ValueError, StopIteration:
        return False


def _is_faststart(path: Path) -> bool:
    """Return whether an MP4 file has its ``moov`` box (the index) at the start."""
    with path.open("rb") as stream:
        return b"moov" in stream.read(64)


def write_with_sound(video: str, sound: np.ndarray, start_s: float, target: str) -> None:
    """Copy the video stream of an MP4 file without re-encoding it, with ``sound`` as its only audio track.

    Args:
        video: The path of the source file.
        sound: The new audio at 48 kHz, float32 ``[1 or 2, N]``.
        start_s: The time at which the audio starts, on the video's clock.
        target: The path of the file to write.
    """
    with open_footage(video) as source, av.open(target, "w", format="mp4", options={"movflags": "+faststart"}) as out:
        video_stream = find_video_stream(source)
        assert video_stream is not None
        video_copy = out.add_stream_from_template(video_stream, opaque=True)
        layout = "mono" if len(sound) == 1 else "stereo"
        audio_stream = out.add_stream("aac", rate=AUDIO_RATE, layout=layout, options={"aac_coder": "fast"})
        audio_frame = av.AudioFrame.from_ndarray(np.ascontiguousarray(sound, np.float32), format="fltp", layout=layout)
        audio_frame.sample_rate = AUDIO_RATE
        audio_frame.time_base = Fraction(1, AUDIO_RATE)
        audio_frame.pts = round(start_s * AUDIO_RATE)
        out.mux([*audio_stream.encode(audio_frame), *audio_stream.encode(None)])
        for packet in source.demux(video_stream):
            if packet.size:
                packet.stream = video_copy
                out.mux(packet)


def as_frame(pixels: np.ndarray | av.VideoFrame) -> av.VideoFrame:
    """Wrap an RGB array in a video frame. A video frame is returned unchanged."""
    if isinstance(pixels, av.VideoFrame):
        return pixels
    return av.VideoFrame.from_ndarray(np.ascontiguousarray(pixels), format="rgb24")


def _to_annex_b(data: bytes) -> bytes:
    """Replace the length before each H.264 unit of an MP4 packet with a start code, as x264 writes it."""
    converted = bytearray(data)
    position = 0
    while position < len(data):
        converted[position : position + 4] = b"\0\0\0\1"
        position += 4 + int.from_bytes(data[position : position + 4])
    return bytes(converted)


class Mp4Writer:
    """A writer of MP4 files, for use in a ``with`` statement.

    Frames are uint8 RGB ``[H, W, 3]`` with even sides. The encoder uses one thread and writes no version strings.

    Args:
        target: A path or a seekable stream.
        fps: The frame rate.
        sound: Audio blocks, float32 ``[1 or 2, n]``, starting at the time of the first frame. They are consumed as
            frames are added, and the rest at the end. If there are none, the file has no audio track.
        crf: x264's constant rate factor.
        preset: x264's preset.
        faststart: Put the index first, so that a player can start before it has the whole file. This needs a path as
            the target.
        sound_rate: The sample rate of the audio in Hz.
        quick: Use FFmpeg's fast AAC coder.
        pixel_format: The pixel format to encode.
        constant_qp: Use the value of ``crf`` as a constant quantiser instead.
        comment: The text of the container's ``comment`` tag.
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
        pixel_format: str = "yuv420p",
        constant_qp: bool = False,
        comment: str | None = None,
    ) -> None:
        self._rate = Fraction(fps).limit_denominator(1001)
        options = {"fflags": "+bitexact"} | ({"movflags": "+faststart"} if faststart else {})
        self._container = av.open(target, "w", format="mp4", options=options)
        if comment:
            self._container.metadata["comment"] = comment
        self.video = self._container.add_stream("libx264", rate=self._rate)
        self.video.codec_context.pix_fmt = self._pixel_format = pixel_format
        rate_control = "qp" if constant_qp else "crf"
        params = _X264_PARAMS + _CHEAP_X264_PARAMS * (constant_qp and preset == "ultrafast")
        self.video.codec_context.options = {rate_control: str(crf), "preset": preset, "x264-params": params}
        self.video.codec_context.thread_count = 1
        self.video.codec_context.colorspace = _BT601
        self.video.codec_context.color_primaries = _BT601
        self.video.codec_context.color_trc = _BT601
        self.video.codec_context.flags |= av.codec.context.Flags.bitexact
        self._converter = VideoReformatter()  # The encoder's own converter would start a thread for each core.
        self._frames = 0
        """The number of frames that have been added."""
        self._sound = sound
        self._sound_rate = sound_rate
        self._pending = next(sound, np.zeros((0, 0), np.float32))
        """The audio that has been taken from the input but not encoded yet, ``[channels, n]``."""
        self._samples = 0
        """The number of audio samples that have been encoded."""
        self._audio = None
        if len(self._pending):
            layout = "mono" if len(self._pending) == 1 else "stereo"
            self._audio = self._container.add_stream("aac", rate=sound_rate, layout=layout)
            # Always name the coder. The default of FFmpeg 9.1 is not twoloop, and can loop forever where a voice
            # follows silence.
            self._audio.codec_context.options = {"aac_coder": "fast" if quick else "twoloop"}
            self._audio.codec_context.flags |= av.codec.context.Flags.bitexact

    def add(self, pixels: np.ndarray | av.VideoFrame) -> None:
        """Encode the next frame, and the audio up to its end.

        The frame is an RGB array, or a video frame, which may also be ``yuv420p`` in BT.601. All frames must have the
        same size.
        """
        frame = self._converter.reformat(as_frame(pixels), format=self._pixel_format, threads=1)
        if not self._frames:
            self.video.codec_context.height, self.video.codec_context.width = frame.height, frame.width
        frame.pts = self._frames
        frame.time_base = 1 / self._rate
        self._container.mux(self.video.encode(frame))
        self._finish_frame()

    def add_packet(self, packet: "av.Packet[av.VideoStream]") -> None:
        """Copy the next frame, and encode the audio up to its end. Use this for all frames, or for none.

        The packet must come from a file that was written with the same settings, because the encoder writes the header.
        """
        if not self._frames:
            assert packet.stream is not None
            source = packet.stream.codec_context
            self.video.codec_context.height, self.video.codec_context.width = source.height, source.width
        copy = av.Packet(_to_annex_b(bytes(packet)))
        copy.stream = self.video
        for name in ("time_base", "pts", "dts", "duration", "is_keyframe"):
            setattr(copy, name, getattr(packet, name))
        self._container.mux(copy)
        self._finish_frame()

    def __enter__(self) -> "Mp4Writer":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if error is None:
                self._container.mux(self.video.encode(None))
                self._encode_sound(until=None)
        finally:
            self._container.close()

    def _finish_frame(self) -> None:
        """Count a frame, and encode the audio up to its end."""
        self._frames += 1
        self._encode_sound(until=int(self._frames / self._rate * self._sound_rate))

    def _encode_sound(self, until: int | None) -> None:
        """Encode whole AAC blocks until the sample index ``until`` is reached. If it is None, encode the rest and flush."""
        if self._audio is None:
            return
        while until is None or self._samples < until:
            while self._pending.shape[1] < _AAC_BLOCK_SAMPLES and (next_block := next(self._sound, None)) is not None:
                self._pending = np.concatenate([self._pending, next_block], axis=1)
            samples = self._pending[:, :_AAC_BLOCK_SAMPLES]
            self._pending = self._pending[:, _AAC_BLOCK_SAMPLES:]
            if not samples.shape[1]:
                break
            audio_frame = av.AudioFrame.from_ndarray(
                np.ascontiguousarray(samples), format="fltp", layout=self._audio.codec_context.layout.name
            )
            audio_frame.sample_rate = self._sound_rate
            audio_frame.pts = self._samples
            audio_frame.time_base = Fraction(1, self._sound_rate)
            self._container.mux(self._audio.encode(audio_frame))
            self._samples += samples.shape[1]
        if until is None:
            self._container.mux(self._audio.encode(None))
