"""Decodes a sound track onto the timeline of the pictures, whatever changes on its way."""

from collections.abc import Iterable, Iterator
from itertools import chain, groupby
from typing import Any

import av
import numpy as np

from faceloom.curation.footage._soundtrack.mixing import align_polarity, mix_to_mono, prevent_clipping
from faceloom.curation.footage._timeline import TICKS_PER_SECOND, RecordingSpan
from faceloom.curation.footage.containers import _can_ignore_error, _demux_with_recordings, _is_broadcast, _is_salvaged

# A frame that starts this far from the end of the one before was recorded after a pause. Smaller differences are rounding,
# jitter and the resampler's delay, unless half as much stays for some frames.
_GAP_S = 0.05
_LASTING = 8
_CHANGED_DRIFT_S = 0.005  # instead of that half after a change of format, where FFmpeg's first times are guesses
_SETTLING_S = 0.5  # decoders need some time before their output is right
_PRIMING_TICKS = TICKS_PER_SECOND // 20  # what encoders put in front of a recording
_ROUNDING = TICKS_PER_SECOND // 2000
_MIXED_S = 30  # of sound are held and mixed alike
_SILENT_BLOCK = 48_000  # samples

Block = tuple[int, np.ndarray]
"""The number of the first sample, and float32 ``[channels, n]``."""


def list_audio_tracks(container: av.container.InputContainer) -> list[av.AudioStream]:
    """The tracks that there is a decoder for, unlike a phone's spatial sound. The first is the one that players play."""
    best = container.streams.best("audio")

    def rank(track: av.AudioStream) -> tuple[bool, bool, int]:
        return track is best, bool(track.disposition & av.stream.Disposition.default), track.codec_context.channels

    return sorted((track for track in container.streams.audio if track.codec_context), key=rank, reverse=True)


def iter_track_blocks(
    container: av.container.InputContainer,
    track: av.AudioStream,
    start_s: float,
    count: int,
    joined: bool,
    rate: int,
    most_channels: int,
) -> Iterator[Block]:
    """What ``track`` has of the ``count`` samples from ``start_s`` on, ascending and without overlap."""
    channels = min(most_channels, track.codec_context.channels or most_channels)
    frames = _frames(container, track, start_s - _SETTLING_S, joined)
    position = 0
    end_s = 0.0
    for (_, layout, *_), alike in groupby(frames, _kind):
        names = [channel.name for channel in layout.channels]
        surround = len(names) > 2 and channels == 2
        held: list[Block] = []
        limit = surround or most_channels == 1
        at = 0
        for time_s, block in _resampled((frame for _, frame in alike), "stereo" if surround else None, rate, end_s):
            at = round((time_s - start_s) * rate)
            end_s = time_s + block.shape[1] / rate
            if at >= count:
                break
            low = max(position, at)
            high = min(count, at + block.shape[1])
            if high > low:
                held.append((low, block[:, low - at : high - at]))
                position = high
                if high - held[0][0] > _MIXED_S * rate:
                    yield from _mixed(held, names, channels, limit)
                    held = []
        yield from _mixed(held, names, channels, limit)
        if at >= count:
            return


def iter_padded_blocks(
    container: av.container.InputContainer,
    track: av.AudioStream,
    start_s: float,
    count: int,
    joined: bool,
    rate: int,
    most_channels: int,
) -> Iterator[np.ndarray]:
    """The samples of :func:`iter_track_blocks`, with silence where the track has none; nothing if it has none at all."""
    position = channels = 0
    for at, block in iter_track_blocks(container, track, start_s, count, joined, rate, most_channels):
        channels = len(block)
        yield from _silence(channels, at - position)
        yield block
        position = at + block.shape[1]
    if position:
        yield from _silence(channels, count - position)


def get_audio_samples(frame: av.AudioFrame) -> np.ndarray:
    """``[channels, n]`` of a frame in a packed format."""
    return frame.to_ndarray().reshape(frame.samples, -1).T


def _silence(channels: int, samples: int) -> Iterator[np.ndarray]:
    for start in range(0, samples, _SILENT_BLOCK):
        yield np.zeros((channels, min(_SILENT_BLOCK, samples - start)), np.float32)


def _kind(item: tuple[RecordingSpan, av.AudioFrame]) -> tuple[RecordingSpan, av.AudioLayout, int, str]:
    recording, frame = item
    return recording, frame.layout, frame.sample_rate, frame.format.name


def _mixed(blocks: list[Block], names: list[str], channels: int, limit: bool) -> Iterator[Block]:
    if not blocks:
        return
    sound = np.ascontiguousarray(np.concatenate([block for _, block in blocks], axis=1))
    sound = align_polarity(sound) if len(sound) == channels else mix_to_mono(sound, names).repeat(channels, axis=0)
    if limit:
        sound = prevent_clipping(sound)
    for at, block in blocks:
        yield at, sound[:, : block.shape[1]]
        sound = sound[:, block.shape[1] :]


def _frames(
    container: av.container.InputContainer, track: av.AudioStream, early_s: float, joined: bool
) -> Iterator[tuple[RecordingSpan, av.AudioFrame]]:
    """The frames from about ``early_s`` on, each with its recording."""
    track.codec_context.thread_count = 1
    # The clock of a broadcast overflows every 26.5 hours. If it does so in the first minute, FFmpeg's times start below 0.
    before_zero = early_s < 0 and (track.start_time or 0) < 0
    try:
        if track.time_base and not ((joined or before_zero) and _is_broadcast(container)):
            container.seek(int(max(0.0, early_s) / float(track.time_base)), stream=track)
    except av.FFmpegError:
        container.seek(int(max(0.0, early_s) * av.time_base))  # FLV can be entered at pictures only
    decoder = track.codec_context
    broadcast = _is_broadcast(container)
    heard: av.AudioFrame | None = None
    damage: av.FFmpegError | None = None
    due = np.nan
    for recording, packet in _demux_with_recordings(container, track, joined):
        # A recording's sound may last longer than its pictures. The rest would be heard with those of another.
        begin = max(recording.start - _PRIMING_TICKS, early_s * TICKS_PER_SECOND)
        if broadcast:
            if joined and packet.pts is not None and not begin - (packet.duration or 0) <= packet.pts < recording.stop:
                continue
            decoder = _decoder_for(packet, decoder)
            start = np.nan if packet.pts is None else packet.pts
            duration = packet.duration or np.nan
            if heard and abs(start - due - duration) < _ROUNDING and _is_salvaged(container):  # one frame is lost
                yield recording, _make_silent(heard)
            due = start + duration
        try:
            frames = decoder.decode(packet)
        except av.FFmpegError as error:  # broadcasts are cut and joined in the middle of packets
            if not (broadcast or _can_ignore_error(container, error)):
                raise
            damage, frames = error, [_make_silent(heard)] if heard and _can_ignore_error(container, error) else []
        heard = frames[-1] if frames else heard
        yield from ((recording, frame) for frame in frames)
    if damage and not heard:
        raise damage


def _make_silent(like: av.AudioFrame) -> av.AudioFrame:
    """A frame of the same form and length, without a time. One missing frame would pass for jitter, and move the rest."""
    frame = av.AudioFrame(like.format.name, like.layout, like.samples)
    frame.sample_rate = like.sample_rate
    for plane in frame.planes:
        plane.update((b"\x80" if like.format.bytes == 1 else b"\0") * plane.buffer_size)
    return frame


def _decoder_for(packet: "av.Packet[Any]", decoder: av.AudioCodecContext) -> av.AudioCodecContext:
    """``decoder``, or a new one if the packet's sync word says that the broadcast has changed its codec."""
    word = int.from_bytes(bytes(packet)[:2], "big")
    name = "ac3" if word == 0x0B77 else {0xFFF0: "aac", 0xFFF2: "mp3", 0xFFF4: "mp2"}.get(word & 0xFFF6)
    current = decoder.codec.canonical_name
    if name is None or current not in ("aac", "mp2", "mp3", "ac3", "eac3") or current.endswith(name):
        return decoder
    other = av.CodecContext.create(name, "r")
    assert isinstance(other, av.AudioCodecContext)
    return other


def _resampled(
    frames: Iterable[av.AudioFrame], layout: str | None, rate: int, time_s: float
) -> Iterator[tuple[float, np.ndarray]]:
    """Blocks of ``frames`` of one format, with their times. Those of the format before ended at ``time_s``, or 0."""
    resampler = av.AudioResampler(format="flt", layout=layout, rate=rate)
    astray = 0
    drift_s = _CHANGED_DRIFT_S if time_s else _GAP_S / 2
    for number, frame in enumerate(chain(frames, [None])):
        if frame is not None and (stated := frame.time) is not None:
            astray = astray + 1 if abs(stated - time_s) > drift_s else 0
            if not number or astray == _LASTING or abs(stated - time_s) > _GAP_S:
                time_s = stated
                astray = 0
        for block in resampler.resample(frame):
            yield time_s, get_audio_samples(block)
            time_s += block.samples / rate
