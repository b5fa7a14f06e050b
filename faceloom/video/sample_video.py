"""Encode the video of a training sample, and read the source audio that goes with it.

A sample's video is 49 frames of H.264 in an MP4 file, with the source's audio if it has any.
"""

import io
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Literal

import av
import numpy as np

from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.video.audio.sound import iter_padded_blocks, iter_track_blocks, list_audio_tracks
from faceloom.video.config import SampleVideoConfig
from faceloom.video.containers import open_footage, open_stream
from faceloom.video.mp4 import AUDIO_RATE, Mp4Writer

_MAX_FAINT_AMPLITUDE = 0.01
"""A track that stays below this fraction of full scale may hold only the hiss of an unused input."""


def encode_sample(
    frames: Iterable[np.ndarray | av.VideoFrame], fps: float, sound: np.ndarray | None, config: SampleVideoConfig
) -> bytes:
    """Encode frames and optional audio, and return the bytes of the MP4 file.

    Frames are consumed one at a time, so a long video need not fit into memory. The encoder uses one thread and writes
    no version strings, so the same input gives the same bytes.

    Args:
        frames: At least one frame, as uint8 RGB ``[H, W, 3]``. All must have the same size.
        fps: The frame rate.
        sound: The audio at 48 kHz, float32 ``[channels, N]``, or None for a file without audio.
        config: The compression settings.
    """
    buffer = io.BytesIO()
    blocks = iter(() if sound is None else (sound,))
    with Mp4Writer(buffer, fps, blocks, **config.writer_options) as writer:
        for frame in frames:
            writer.add(frame)
    return buffer.getvalue()


def replace_sample_audio(video: bytes, fps: float, sound: np.ndarray | None, config: SampleVideoConfig) -> bytes:
    """Give a result of :func:`encode_sample` other audio, without encoding its frames again.

    With the same frame rate and settings, the bytes are those that encoding the frames with this audio would give.
    """
    buffer = io.BytesIO()
    blocks = iter(() if sound is None else (sound,))
    with (
        open_stream(io.BytesIO(video)) as source,
        Mp4Writer(buffer, fps, blocks, **config.writer_options) as writer,
    ):
        for packet in source.demux(source.streams.video[0]):
            if packet.size:
                writer.add_packet(packet)
    return buffer.getvalue()


def read_sound(
    path: str,
    start_s: float,
    duration_s: float,
    joined: bool = False,
    rate: int = AUDIO_RATE,
    max_channels: Literal[1, 2] = 2,
) -> np.ndarray | None:
    """Return a time span of a file's audio as float32 ``[1 or 2, N]``, or None if the file has no audio there.

    This concatenates the blocks of :func:`sound_blocks`, which describes the arguments.
    """
    blocks = list(sound_blocks(path, start_s, duration_s, joined, rate, max_channels))
    return np.concatenate(blocks, axis=1) if blocks else None


def sound_blocks(
    path: str,
    start_s: float,
    duration_s: float,
    joined: bool = False,
    rate: int = AUDIO_RATE,
    max_channels: Literal[1, 2] = 2,
    *,
    salvage: bool = False,
) -> Iterator[np.ndarray]:
    """Yield the audio of ``[start_s, start_s + duration_s)`` in consecutive blocks, float32 ``[1 or 2, n]``.

    Silence fills the gaps where the track begins late, pauses or ends early. Nothing is yielded if the file has no
    audio in the span. If the default track is silent or very faint there, a louder track is used if there is one.

    Args:
        path: The local file.
        start_s: The start of the span, on the container's clock.
        duration_s: The length of the span.
        joined: Whether the file consists of several concatenated recordings, as its
            :class:`faceloom.video.probe.Probe` says.
        rate: The sample rate of the result in Hz.
        max_channels: The maximum number of channels. Further channels are mixed down, preserving the level of the
            source.
        salvage: Continue past audio packets that cannot be decoded. In an MPEG transport or program stream, they are
            skipped even without this flag.

    Raises:
        av.FFmpegError: If the audio cannot be decoded. Where undecodable packets are passed over, only if none of it can.
    """
    with open_footage(path, salvage=salvage) as container:
        tracks = list_audio_tracks(container)
        if not tracks:
            if container.streams.audio:
                raise av.DecoderNotFoundError(0, "no decoder for its audio", path)
            return
        track = tracks[
            _choose_audible_track(path, len(tracks), start_s, duration_s, joined, salvage) if len(tracks) > 1 else 0
        ]
        yield from iter_padded_blocks(container, track, start_s, round(duration_s * rate), joined, rate, max_channels)


def _choose_audible_track(
    path: str, num_tracks: int, start_s: float, duration_s: float, joined: bool, salvage: bool
) -> int:
    """Return the index of the first audio track that is more than faint in a time span, or else of the loudest track.

    The index refers to the list from :func:`list_audio_tracks`.
    """
    num_samples = round(duration_s * AUDIO_RATE)
    peaks = [SILENCE_AMPLITUDE] * num_tracks
    for track_index in range(num_tracks):
        with open_footage(path, salvage=salvage) as container, suppress(av.FFmpegError):
            for _, block in iter_track_blocks(
                container, list_audio_tracks(container)[track_index], start_s, num_samples, joined, AUDIO_RATE, 2
            ):
                peaks[track_index] = max(peaks[track_index], peak_amplitude(block))
                if peaks[track_index] > _MAX_FAINT_AMPLITUDE:
                    return track_index
    return peaks.index(max(peaks))
