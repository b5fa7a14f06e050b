"""Check whether a separate audio file belongs to a video, and align it with the video's clock."""

from dataclasses import replace
from pathlib import Path

import av

from faceloom.video.audio.sound import list_audio_tracks
from faceloom.video.containers import find_video_stream, open_footage, packets_of
from faceloom.video.errors import UnpairedError
from faceloom.video.probe import AudioFile, Probe

_MAX_LENGTH_DIFFERENCE_S = 0.5
"""By how many seconds the two lengths may differ. Encoders pad audio by about 0.05 s, while separate recordings differ
by seconds.
"""


def with_audio_file(probed: Probe, path: str, *, is_preferred: bool = True) -> Probe:
    """Return a copy of a video's probe that also has the audio of a separate file.

    The audio and the video are taken to start together, as when FFmpeg merges them.

    Args:
        probed: The properties of the video.
        path: The local audio file.
        is_preferred: The user has asked for this file. Otherwise it was only found beside the video, and may be a
            backup or an extract of the video's audio.

    Raises:
        UnpairedError: If the file is missing, unreadable or not an audio file, or if its length does not match the
            video's.
    """
    try:
        if not Path(path).is_file():
            raise UnpairedError("does not exist; restore it, or correct its path")
        start_s, audio_s = _read_audio_timing(path)
    except (av.FFmpegError, OSError) as error:
        raise UnpairedError(f"cannot be read ({error.strerror}); download or convert it again") from None

    # ``duration_s`` ends where the last frame starts, so add the length of that frame.
    video_s = probed.duration_s + (1 / probed.fps if probed.fps else 0.0)
    # A salvaged video may be truncated while its audio file is complete, so compare with the length that it should
    # have. `packets` is set only for such a video, and its `end_s` is when the video would end if it were not
    # truncated.
    if probed.packets is not None and audio_s > video_s:
        video_s = min(audio_s, probed.packets.end_s - float(probed.pts_s[0]))
    if abs(audio_s - video_s) > _MAX_LENGTH_DIFFERENCE_S:
        raise UnpairedError(
            f"lasts {audio_s:.1f} s, but the video lasts {video_s:.1f} s; if they belong together, trim them to the "
            "same length"
        )
    audio_file = AudioFile(path, start_s - float(probed.pts_s[0]), is_preferred, video_has_audio=probed.has_audio)
    return replace(probed, has_audio=True, audio_file=audio_file)


def has_only_audio(path: str) -> bool:
    """Return whether a file has audio but no video stream. Raise ``av.FFmpegError`` if it cannot be opened."""
    with open_footage(path) as container:
        return bool(container.streams.audio) and find_video_stream(container) is None


def _read_audio_timing(path: str) -> tuple[float, float]:
    """Return an audio file's start time and duration in seconds.

    The duration is taken from the packets, because headers may only estimate it or omit it.

    Raises:
        UnpairedError: If the file is a video, or has no audio that can be decoded.
    """
    with open_footage(path) as container:
        if find_video_stream(container) is not None:
            raise UnpairedError("is a video itself; rename it, or extract its audio")
        if not (tracks := list_audio_tracks(container)):
            raise UnpairedError("has no audio that can be decoded; convert it to WAV")
        track = tracks[0]
        start_tick = end_tick = track.start_time or 0
        for packet in packets_of(container, track):
            if packet.pts is not None:
                end_tick = max(end_tick, packet.pts + (packet.duration or 0))
        tick_s = float(track.time_base or 0)
        return start_tick * tick_s, (end_tick - start_tick) * tick_s
