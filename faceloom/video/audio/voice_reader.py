"""Read the voice of a shot from a chosen file, track and channel, with a chosen gain.

A :class:`VoiceSource` records this choice, so that the measures, the samples and the exports all get the same audio.

A probe's ``audio_file`` is a separate file with the video's audio, if there is one.
"""

from collections.abc import Iterator
from typing import Literal

import av
import numpy as np

from faceloom.video.audio.mixing import prevent_clipping
from faceloom.video.audio.sound import iter_padded_blocks, list_audio_tracks
from faceloom.video.audio.voice_source import Channel, VoiceSource
from faceloom.video.containers import open_footage
from faceloom.video.mp4 import AUDIO_RATE
from faceloom.video.probe import Probe
from faceloom.video.sample_video import sound_blocks

_CHANNEL_ROWS = {"left": slice(0, 1), "right": slice(-1, None), "both": slice(None)}


def list_voice_sources(probed: Probe) -> dict[VoiceSource, av.AudioLayout]:
    """Return a source for each audio track that may hold the voice, with the track's layout, the likeliest first.

    The video's own tracks come before those of its audio file, unless the user has asked for that file. Within a file,
    the track that players choose by default comes first.

    Raises:
        av.FFmpegError: If the video or its audio file cannot be opened.
    """

    def list_file_sources(path: str, from_file: bool) -> dict[VoiceSource, av.AudioLayout]:
        with open_footage(path) as container:
            stream_indices = [track.index for track in container.streams.audio]
            layouts = {
                stream_indices.index(track.index): track.codec_context.layout for track in list_audio_tracks(container)
            }

        # A file's only usable track is left as None, the default, so that nothing has to be recorded for it.
        return {VoiceSource(from_file, index if len(layouts) > 1 else None): layouts[index] for index in layouts}

    video_sources = list_file_sources(probed.path, False)
    if probed.audio_file is None:
        return video_sources
    file_sources = list_file_sources(probed.audio_file.path, True)
    return file_sources | video_sources if probed.audio_file.is_preferred else video_sources | file_sources


def read_voice_audio(
    probed: Probe,
    voice_source: VoiceSource,
    start_s: float,
    duration_s: float,
    rate: int = AUDIO_RATE,
    max_channels: Literal[1, 2] = 2,
) -> np.ndarray | None:
    """Return a time span of the voice as float32 ``[1 or 2, N]``, or None if there is no audio in that span.

    This concatenates the blocks of :func:`iter_voice_blocks`, which describes the arguments. If a gain or a channel was
    chosen, the result is turned down where necessary to avoid clipping.
    """
    blocks = list(iter_voice_blocks(probed, voice_source, start_s, duration_s, rate, max_channels))
    if not blocks:
        return None
    sound = np.concatenate(blocks, axis=1)
    # An exported clip may extend slightly beyond the shot for which its gain was chosen, and be louder there.
    return prevent_clipping(sound) if voice_source.gain_db or voice_source.channel or voice_source.inputs else sound


def iter_voice_blocks(
    probed: Probe,
    voice_source: VoiceSource,
    start_s: float,
    duration_s: float,
    rate: int = AUDIO_RATE,
    max_channels: Literal[1, 2] = 2,
) -> Iterator[np.ndarray]:
    """Yield a time span of the voice in consecutive blocks, float32 ``[1 or 2, n]``.

    Silence fills the gaps in the track. Nothing is yielded if there is no audio in the span.

    Args:
        probed: The properties of the video.
        voice_source: The file, track, channel and gain to use.
        start_s: The start of the span, on the video's clock even if a separate audio file is read.
        duration_s: The length of the span.
        rate: The sample rate of the result in Hz.
        max_channels: The maximum number of channels. Further channels are mixed down.
    """
    # To pick or add the left and right channels, both must be decoded, even if the result is to be mono.
    max_decoded_channels: Literal[1, 2] = 2 if voice_source.channel else max_channels
    for block in iter_source_blocks(probed, voice_source, start_s, duration_s, rate, max_decoded_channels):
        voice = on_channel(block, "both" if voice_source.inputs else voice_source.channel)
        yield voice * np.float32(10 ** (voice_source.gain_db / 20)) if voice_source.gain_db else voice


def iter_source_blocks(
    probed: Probe, voice_source: VoiceSource, start_s: float, duration_s: float, rate: int, max_channels: Literal[1, 2]
) -> Iterator[np.ndarray]:
    """Yield the blocks of :func:`iter_voice_blocks` before channels are picked or added, and before the gain.

    If the source has ``inputs``, a block has one row for each of them.
    """
    # ``packets`` is set if the video is being salvaged.
    path = probed.path
    joined = probed.joined
    salvage = probed.packets is not None
    if voice_source.from_file:
        assert probed.audio_file is not None
        path = probed.audio_file.path
        joined = False
        start_s = start_s + probed.audio_file.ahead_s + voice_source.lag_ms / 1000

    if voice_source.track is None and not voice_source.inputs:
        yield from sound_blocks(path, start_s, duration_s, joined, rate, max_channels, salvage=salvage)
        return
    with open_footage(path, salvage=salvage) as container:
        index = voice_source.track
        track = list_audio_tracks(container)[0] if index is None else container.streams.audio[index]
        yield from iter_padded_blocks(
            container, track, start_s, round(duration_s * rate), joined, rate, max_channels, voice_source.inputs
        )


def on_channel(sound: np.ndarray, channel: Channel | None) -> np.ndarray:
    """Reduce audio to one channel or the sum of all, ``[1, N]``. If ``channel`` is None, return it unchanged."""
    return sound if channel is None else np.asarray(sound[_CHANNEL_ROWS[channel]].sum(axis=0, keepdims=True))
