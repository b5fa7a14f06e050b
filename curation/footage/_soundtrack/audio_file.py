"""Checks whether an audio file belongs to a video, and puts it on the video's clock."""

from dataclasses import replace
from pathlib import Path

import av

from faceloom.curation.footage._soundtrack.sound import list_audio_tracks
from faceloom.curation.footage.containers import _find_video_stream, open_footage, packets_of
from faceloom.curation.footage.video import Probe, VideoError, _AudioFile

_APART_S = 0.5
"""By how much the lengths may differ. Encoders pad audio by some 0.05 s; what was recorded apart differs by seconds."""


class UnpairedError(VideoError):
    """An audio file cannot be that of its video. The message goes on after the file's name."""


def with_audio_file(probed: Probe, path: str, *, is_beside: bool = False) -> Probe:
    """``probed`` with the audio in the local file ``path``. Both begin together, as when FFmpeg merges them.

    A file that ``is_beside`` the video, under its name, may be an extract. If its sample rate is lower, the video's own
    audio comes first. Raises :class:`UnpairedError`.
    """
    try:
        if not Path(path).is_file():
            raise UnpairedError("does not exist; restore it, or correct its path")
        start_s, seconds, rate = _timing(path)
    except (av.FFmpegError, OSError) as error:
        raise UnpairedError(f"cannot be read ({error.strerror}); download or convert it again") from None
    video_s = probed.duration_s + (1 / probed.fps if probed.fps else 0.0)
    if probed._packets is not None and seconds > video_s:  # only the video may be cut off
        video_s = min(seconds, probed._packets.end_s - float(probed.pts_s[0]))
    if abs(seconds - video_s) > _APART_S:
        raise UnpairedError(
            f"lasts {seconds:.1f} s, and the video {video_s:.1f} s; if they belong together, cut them to the same time"
        )
    with open_footage(probed.path) as container:
        is_extract = is_beside and any(track.codec_context.rate > rate for track in list_audio_tracks(container))
    file = _AudioFile(path, start_s - float(probed.pts_s[0]), not is_extract)
    return replace(probed, has_audio=True, _audio_file=file)


def has_only_audio(path: str) -> bool:
    """Whether the file has audio, and no moving pictures. Raises ``av.FFmpegError``."""
    with open_footage(path) as container:
        return bool(container.streams.audio) and _find_video_stream(container) is None


def _timing(path: str) -> tuple[float, float, int]:
    """Start and length in seconds, and the sample rate. Packets count, because headers guess or lack the length."""
    with open_footage(path) as container:
        if _find_video_stream(container) is not None:
            raise UnpairedError("is a video itself; rename it, or save its audio alone")
        if not (tracks := list_audio_tracks(container)):
            raise UnpairedError("has no audio that can be decoded; convert it to WAV")
        track = tracks[0]
        start = end = track.start_time or 0
        for packet in packets_of(container, track):
            if packet.pts is not None:
                end = max(end, packet.pts + (packet.duration or 0))
        tick_s = float(track.time_base or 0)
        return start * tick_s, (end - start) * tick_s, track.codec_context.rate
