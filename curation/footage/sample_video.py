"""The video of a sample: 49 frames, H.264 in MP4, with the clip's sound if it has any."""

import io
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, Literal

import av
import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation.footage._soundtrack.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.curation.footage._soundtrack.sound import iter_padded_blocks, iter_track_blocks, list_audio_tracks
from faceloom.curation.footage.containers import open_footage
from faceloom.curation.footage.mp4 import AUDIO_RATE, Mp4Writer

_FAINT = 0.01  # of full scale; a track that stays below it may hold only the hiss of an unused input


class SampleVideoConfig(Section):
    """How the video of a sample is compressed."""

    crf: int = Field(14, ge=0, le=51)
    """Constant rate factor of x264. 14 is visually lossless; higher values give smaller files."""
    preset: Literal[
        "ultrafast", "superfast", "veryfast", "faster", "fast", "medium", "slow", "slower", "veryslow", "placebo"
    ] = "medium"
    """Preset of x264. Slower presets give smaller files."""
    quick: bool = Field(False, exclude_if=lambda quick: not quick)
    """Whether frames are shrunk and audio is encoded in a quicker way, which gives other bytes."""
    constant_qp: bool = Field(False, exclude_if=lambda constant: not constant)
    """Whether ``crf`` is a constant quantiser, for which x264 need not look ahead. ``ultrafast`` then also compresses
    better."""

    @property
    def _writer_options(self) -> dict[str, Any]:
        """For :class:`Mp4Writer`."""
        return {"crf": self.crf, "preset": self.preset, "quick": self.quick, "_constant_qp": self.constant_qp}


def encode_sample(
    frames: Iterable[np.ndarray | av.VideoFrame], fps: float, sound: np.ndarray | None, config: SampleVideoConfig
) -> bytes:
    """MP4 bytes of ``frames`` (uint8 RGB ``[H, W, 3]`` each) at ``fps``, with ``sound[channels, N]`` (float32, 48 kHz).

    There must be at least one frame, and all must have the same size. Frames are taken one at a time, so a long video need
    not fit into memory. One encoder thread and no version strings: equal input gives equal bytes.
    """
    buffer = io.BytesIO()
    blocks = iter(() if sound is None else (sound,))
    with Mp4Writer(buffer, fps, blocks, **config._writer_options) as writer:
        for frame in frames:
            writer.add(frame)
    return buffer.getvalue()


def read_sound(
    path: str,
    start_s: float,
    duration_s: float,
    joined: bool = False,
    rate: int = AUDIO_RATE,
    most_channels: Literal[1, 2] = 2,
) -> np.ndarray | None:
    """The blocks of :func:`sound_blocks` in one array; None if the file has no sound there."""
    blocks = list(sound_blocks(path, start_s, duration_s, joined, rate, most_channels))
    return np.concatenate(blocks, axis=1) if blocks else None


def sound_blocks(
    path: str,
    start_s: float,
    duration_s: float,
    joined: bool = False,
    rate: int = AUDIO_RATE,
    most_channels: Literal[1, 2] = 2,
    *,
    salvage: bool = False,
) -> Iterator[np.ndarray]:
    """Sound of ``[start_s, start_s + duration_s)`` in the container's clock, in blocks float32 ``[1 or 2, n]``.

    Silence fills the gaps where the track begins late, pauses or ends early. Yields no block if the file has no sound there.
    There are ``rate`` samples a second. More than ``most_channels`` are mixed down, at the level of the source.
    If the track that players play is silent there, another one is taken.
    ``joined`` is that of the file's :class:`faceloom.curation.footage.video.Probe`.
    Raises ``av.FFmpegError`` if the audio cannot be decoded; with ``salvage``, only if none of it can.
    """
    with open_footage(path, salvage=salvage) as container:
        tracks = list_audio_tracks(container)
        if not tracks:
            if container.streams.audio:
                raise av.DecoderNotFoundError(0, "no decoder for its sound", path)
            return
        track = tracks[_audible(path, len(tracks), start_s, duration_s, joined, salvage) if len(tracks) > 1 else 0]
        yield from iter_padded_blocks(container, track, start_s, round(duration_s * rate), joined, rate, most_channels)


def _audible(path: str, tracks: int, start_s: float, duration_s: float, joined: bool, salvage: bool) -> int:
    """The number of the first of the ``tracks`` that is more than faint in this time, or else of the loudest."""
    count = round(duration_s * AUDIO_RATE)
    peaks = [SILENCE_AMPLITUDE] * tracks
    for number in range(tracks):
        with open_footage(path, salvage=salvage) as container, suppress(av.FFmpegError):
            for _, block in iter_track_blocks(
                container, list_audio_tracks(container)[number], start_s, count, joined, AUDIO_RATE, 2
            ):
                peaks[number] = max(peaks[number], peak_amplitude(block))
                if peaks[number] > _FAINT:
                    return number
    return peaks.index(max(peaks))
