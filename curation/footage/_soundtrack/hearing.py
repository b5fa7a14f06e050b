"""The audio of a source as measures, samples and exports all hear it: from one file and track, with one gain."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal

import numpy as np

from faceloom.curation.footage._soundtrack.mixing import prevent_clipping
from faceloom.curation.footage._soundtrack.sound import iter_padded_blocks, list_audio_tracks
from faceloom.curation.footage.containers import open_footage
from faceloom.curation.footage.mp4 import AUDIO_RATE
from faceloom.curation.footage.sample_video import sound_blocks
from faceloom.curation.footage.video import Probe

Channel = Literal["left", "right", "both"]
_ROWS = {"left": slice(0, 1), "right": slice(-1, None), "both": slice(None)}


@dataclass(frozen=True)
class VoiceSource:
    """Where the voice of a shot is, and by how much it is turned up. By default, the video is read as it is."""

    from_file: bool = False
    """Whether the source's audio file is read in place of the video."""
    track: int | None = None
    """Among that file's audio tracks, from 0. None takes the one that players play, unless it is silent."""
    channel: Channel | None = None
    """The only one with a voice; ``both`` adds them, because each has its own. The result has one channel."""
    gain_db: float = 0.0

    def to_meta(self) -> dict[str, Any]:
        """The keys of a sample's ``meta.json``; none for the default."""
        return {f"audio_{name}": value for name, value in vars(self).items() if value != getattr(VoiceSource, name)}

    @classmethod
    def from_meta(cls, meta: Mapping[str, Any]) -> "VoiceSource":
        """Undoes :meth:`to_meta`."""
        return cls(**{name: meta.get(f"audio_{name}", default) for name, default in vars(cls()).items()})


def list_voice_sources(probed: Probe) -> list[VoiceSource]:
    """One for each track that may have the voice, the likeliest first. Raises ``av.FFmpegError``."""

    def of_file(path: str, from_file: bool) -> list[VoiceSource]:
        with open_footage(path) as container:
            every = [track.index for track in container.streams.audio]
            numbers = [every.index(track.index) for track in list_audio_tracks(container)]
        return [VoiceSource(from_file, number if len(numbers) > 1 else None) for number in numbers]

    own = of_file(probed.path, False)
    file = probed._audio_file
    if file is None:
        return own
    return of_file(file.path, True) + own if file.first else own + of_file(file.path, True)


def read_voice_audio(
    probed: Probe,
    hearing: VoiceSource,
    start_s: float,
    duration_s: float,
    rate: int = AUDIO_RATE,
    most_channels: Literal[1, 2] = 2,
) -> np.ndarray | None:
    """The blocks of :func:`iter_voice_blocks` in one array; None if there are none."""
    blocks = list(iter_voice_blocks(probed, hearing, start_s, duration_s, rate, most_channels))
    if not blocks:
        return None
    sound = np.concatenate(blocks, axis=1)
    # A clip may reach a little beyond the shot that its gain was chosen for.
    return prevent_clipping(sound) if hearing.gain_db or hearing.channel else sound


def iter_voice_blocks(
    probed: Probe,
    hearing: VoiceSource,
    start_s: float,
    duration_s: float,
    rate: int = AUDIO_RATE,
    most_channels: Literal[1, 2] = 2,
) -> Iterator[np.ndarray]:
    """As :func:`sound_blocks`, with times on the clock of the video, whichever file is read."""
    path, joined, salvage = probed.path, probed.joined, probed._packets is not None
    if hearing.from_file:
        assert probed._audio_file is not None
        path, joined, start_s = probed._audio_file.path, False, start_s + probed._audio_file.ahead_s
    most: Literal[1, 2] = 2 if hearing.channel else most_channels

    def of_track(number: int) -> Iterator[np.ndarray]:
        with open_footage(path, salvage=salvage) as container:
            track = container.streams.audio[number]
            yield from iter_padded_blocks(container, track, start_s, round(duration_s * rate), joined, rate, most)

    span = start_s, duration_s, joined, rate, most
    for block in sound_blocks(path, *span, salvage=salvage) if hearing.track is None else of_track(hearing.track):
        voice = on_channel(block, hearing.channel)
        yield voice * np.float32(10 ** (hearing.gain_db / 20)) if hearing.gain_db else voice


def on_channel(sound: np.ndarray, channel: Channel | None) -> np.ndarray:
    """``[1, N]`` of ``sound[1 or 2, N]``; all of it for None."""
    return sound if channel is None else np.asarray(sound[_ROWS[channel]].sum(axis=0, keepdims=True))
