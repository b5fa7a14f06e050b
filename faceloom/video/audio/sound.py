"""Decode an audio track onto the timeline of the video, across pauses, damage and changes of format.

A :class:`RecordingSpan` has the ticks on the file's common timeline at which a recording's video starts (``start``) and
at which the next recording starts (``stop``). They are infinite at the ends of the file.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, groupby
from typing import Any

import av
import numpy as np

from faceloom.video.audio.mixing import mix_channels, prevent_clipping
from faceloom.video.containers import can_ignore_error, demux_with_recordings, is_broadcast_container, is_salvaged
from faceloom.video.timeline import TICKS_PER_SECOND, RecordingSpan

_GAP_S = 0.05
"""An audio frame that starts further than this from the end of the previous one was recorded after a pause.

Smaller differences come from rounding, jitter and the resampler's delay, unless half as much persists for
:data:`_LASTING_DRIFT_FRAMES` frames.
"""
_LASTING_DRIFT_FRAMES = 8
"""After this many consecutive frames with a small timing difference, the output follows the frames' timestamps again."""
_CHANGED_DRIFT_S = 0.005
"""The timing difference that may persist after a change of format, where FFmpeg's first timestamps are guesses.

It replaces the usual limit of half of :data:`_GAP_S`.
"""
_SETTLING_S = 0.5
"""Decoding starts this many seconds early, because decoders need some time before their output is correct."""
PRIMING_TICKS = TICKS_PER_SECOND // 20
"""The allowance for the priming samples that encoders put in front of a recording."""
_ROUNDING_TICKS = TICKS_PER_SECOND // 2000
"""The tolerance for rounding errors in timestamps."""
_MIX_CHUNK_S = 30
"""About this many seconds of audio are buffered and mixed with the same polarity and gain."""
_SILENT_BLOCK_SAMPLES = 48_000
"""Silence is yielded in blocks of at most this many samples."""

Block = tuple[int, np.ndarray]
"""The index of a block's first sample, and its samples as float32 ``[channels, n]``."""


def list_audio_tracks(container: av.container.InputContainer) -> list[av.AudioStream]:
    """Return the audio tracks that can be decoded, starting with the one that players choose by default.

    Tracks without a decoder, such as a phone's spatial audio, are left out.
    """
    best_track = container.streams.best("audio")

    def rank(track: av.AudioStream) -> tuple[bool, bool, int]:
        return (
            track is best_track,
            bool(track.disposition & av.stream.Disposition.default),
            track.codec_context.channels,
        )

    return sorted((track for track in container.streams.audio if track.codec_context), key=rank, reverse=True)


def iter_track_blocks(
    container: av.container.InputContainer,
    track: av.AudioStream,
    start_s: float,
    num_samples: int,
    joined: bool,
    rate: int,
    max_channels: int,
    inputs: Sequence[int] = (),
) -> Iterator[Block]:
    """Yield the audio that a track has in a time span, as blocks in ascending order and without overlap.

    Args:
        container: The open file.
        track: The audio track.
        start_s: The start of the span, on the container's clock. Sample indices count from here.
        num_samples: The length of the span in samples.
        joined: Whether the file consists of several concatenated recordings.
        rate: The sample rate of the result in Hz.
        max_channels: The maximum number of channels. Further channels are mixed down.
        inputs: The indices of channels to yield as they are, instead of a mix. One that the track lacks is silent.

    Yields:
        The index of a block's first sample, and its samples as float32 ``[channels, n]``. Gaps in the track are not
        filled.
    """
    num_channels = min(max_channels, track.codec_context.channels or max_channels)
    frames = _decode_audio_frames(container, track, start_s - _SETTLING_S, joined)

    def mix(sound: np.ndarray, layout: av.AudioLayout) -> np.ndarray:
        if inputs:
            return np.stack([sound[index] if index < len(sound) else np.zeros_like(sound[0]) for index in inputs])
        mixed = mix_channels(sound, layout, num_channels)
        return prevent_clipping(mixed) if len(sound) > 2 or max_channels == 1 else mixed

    # ``position`` is the first output sample that no block has covered yet. Each run of frames with one recording and
    # format gets its own resampler, and ``end_s`` carries the time over from one run to the next.
    position = 0
    end_s = 0.0
    for (_, layout, *_), same_format_frames in groupby(frames, _get_format_key):
        buffered_blocks: list[Block] = []
        block_start = 0
        for time_s, block in _resample_frames((frame for _, frame in same_format_frames), rate, end_s):
            block_start = round((time_s - start_s) * rate)
            end_s = time_s + block.shape[1] / rate
            if block_start >= num_samples:
                break

            # Trim the block to the span, and drop what overlaps earlier blocks. Blocks are buffered, because polarity
            # and gain are estimated from many seconds of audio.
            first_sample = max(position, block_start)
            stop_sample = min(num_samples, block_start + block.shape[1])
            if stop_sample > first_sample:
                buffered_blocks.append((first_sample, block[:, first_sample - block_start : stop_sample - block_start]))
                position = stop_sample
                if stop_sample - buffered_blocks[0][0] > _MIX_CHUNK_S * rate:
                    yield from _mix_blocks(buffered_blocks, partial(mix, layout=layout))
                    buffered_blocks = []
        yield from _mix_blocks(buffered_blocks, partial(mix, layout=layout))
        if block_start >= num_samples:
            return


def iter_padded_blocks(
    container: av.container.InputContainer,
    track: av.AudioStream,
    start_s: float,
    num_samples: int,
    joined: bool,
    rate: int,
    max_channels: int,
    inputs: Sequence[int] = (),
) -> Iterator[np.ndarray]:
    """Yield ``num_samples`` of a track from ``start_s`` on, in blocks ``[channels, n]``, with silence in the track's
    gaps.

    Nothing is yielded if the track has no audio at all in that span. :func:`iter_track_blocks` describes the arguments.
    """
    position = num_channels = 0
    blocks = iter_track_blocks(container, track, start_s, num_samples, joined, rate, max_channels, inputs)
    for block_start, block in blocks:
        num_channels = len(block)
        yield from _iter_silence(num_channels, block_start - position)
        yield block
        position = block_start + block.shape[1]
    if position:
        yield from _iter_silence(num_channels, num_samples - position)


def get_audio_samples(frame: av.AudioFrame) -> np.ndarray:
    """Return the samples of an audio frame as ``[channels, n]``. The frame must have a packed (interleaved) format."""
    return frame.to_ndarray().reshape(frame.samples, -1).T


def _iter_silence(num_channels: int, num_samples: int) -> Iterator[np.ndarray]:
    """Yield blocks of zeros, ``[channels, n]``, with ``num_samples`` samples in total."""
    for start in range(0, num_samples, _SILENT_BLOCK_SAMPLES):
        yield np.zeros((num_channels, min(_SILENT_BLOCK_SAMPLES, num_samples - start)), np.float32)


def _get_format_key(item: tuple[RecordingSpan, av.AudioFrame]) -> tuple[RecordingSpan, av.AudioLayout, int, str]:
    """Return the recording, channel layout, sample rate and sample format of a frame, by which frames are grouped."""
    recording, frame = item
    return recording, frame.layout, frame.sample_rate, frame.format.name


def _mix_blocks(blocks: list[Block], mix: Callable[[np.ndarray], np.ndarray]) -> Iterator[Block]:
    """Mix the channels of some blocks together, so that all get the same polarity and gain, and yield each block again."""
    if not blocks:
        return
    sound = mix(np.ascontiguousarray(np.concatenate([block for _, block in blocks], axis=1)))
    for block_start, block in blocks:
        yield block_start, sound[:, : block.shape[1]]
        sound = sound[:, block.shape[1] :]


def _decode_audio_frames(
    container: av.container.InputContainer, track: av.AudioStream, from_s: float, joined: bool
) -> Iterator[tuple[RecordingSpan, av.AudioFrame]]:
    """Yield ``(recording, frame)`` for the decoded frames of a track, from about ``from_s`` on.

    Undecodable packets are skipped in a broadcast, and replaced by silence if the file is being salvaged. Their error
    is then only raised if no frame could be decoded at all.
    """
    track.codec_context.thread_count = 1
    # The clock of a broadcast wraps around every 26.5 hours. If it does so in the first minute, FFmpeg's timestamps
    # start below 0. Such a broadcast is read without seeking if ``from_s`` is negative too, and a joined one always is.
    starts_before_zero = from_s < 0 and (track.start_time or 0) < 0
    try:
        if track.time_base and not ((joined or starts_before_zero) and is_broadcast_container(container)):
            container.seek(int(max(0.0, from_s) / float(track.time_base)), stream=track)
    except av.FFmpegError:
        container.seek(int(max(0.0, from_s) * av.time_base))  # FLV can only seek to video frames
    decoder = track.codec_context
    is_broadcast = is_broadcast_container(container)
    last_frame: av.AudioFrame | None = None
    last_error: av.FFmpegError | None = None
    expected_pts = np.nan
    for recording, packet in demux_with_recordings(container, track, joined):
        # A recording's audio may last longer than its video. Drop the excess, which would play over another recording.
        first_tick = max(recording.start - PRIMING_TICKS, from_s * TICKS_PER_SECOND)
        if is_broadcast:
            if (
                joined
                and packet.pts is not None
                and not first_tick - (packet.duration or 0) <= packet.pts < recording.stop
            ):
                continue
            decoder = _choose_audio_decoder(packet, decoder)
            start = np.nan if packet.pts is None else packet.pts
            duration = packet.duration or np.nan
            # Exactly one frame is missing before this packet, so insert silence in its place.
            if last_frame and abs(start - expected_pts - duration) < _ROUNDING_TICKS and is_salvaged(container):
                yield recording, _make_silent_frame(last_frame)
            expected_pts = start + duration
        try:
            frames = decoder.decode(packet)
        except av.FFmpegError as error:  # broadcasts are split and joined in the middle of packets
            if not (is_broadcast or can_ignore_error(container, error)):
                raise
            last_error = error
            frames = [_make_silent_frame(last_frame)] if last_frame and can_ignore_error(container, error) else []
        last_frame = frames[-1] if frames else last_frame
        yield from ((recording, frame) for frame in frames)
    if last_error and not last_frame:
        raise last_error


def _make_silent_frame(template: av.AudioFrame) -> av.AudioFrame:
    """Create a silent frame with the format and length of ``template``, and without a timestamp.

    It stands in for a lost frame. A single missing frame would be mistaken for jitter, and shift the rest of the audio.
    """
    frame = av.AudioFrame(template.format.name, template.layout, template.samples)
    frame.sample_rate = template.sample_rate

    # 8-bit audio is unsigned, so its silence is 0x80.
    for plane in frame.planes:
        plane.update((b"\x80" if template.format.bytes == 1 else b"\0") * plane.buffer_size)
    return frame


def _choose_audio_decoder(packet: "av.Packet[Any]", decoder: av.AudioCodecContext) -> av.AudioCodecContext:
    """Return the current decoder, or a new one if the packet's sync word shows that the broadcast has changed its codec."""
    sync_word = int.from_bytes(bytes(packet)[:2], "big")

    # The mask keeps the 12 sync bits and the two layer bits of an MPEG audio header, which tell AAC, MP3 and MP2 apart.
    # E-AC-3 has the same sync word as AC-3, so ``endswith`` keeps its decoder.
    name = "ac3" if sync_word == 0x0B77 else {0xFFF0: "aac", 0xFFF2: "mp3", 0xFFF4: "mp2"}.get(sync_word & 0xFFF6)
    current_codec = decoder.codec.canonical_name
    if name is None or current_codec not in ("aac", "mp2", "mp3", "ac3", "eac3") or current_codec.endswith(name):
        return decoder
    new_decoder = av.CodecContext.create(name, "r")
    assert isinstance(new_decoder, av.AudioCodecContext)
    return new_decoder


def _resample_frames(frames: Iterable[av.AudioFrame], rate: int, time_s: float) -> Iterator[tuple[float, np.ndarray]]:
    """Resample frames of one format, and yield ``(time in seconds, samples [channels, n])`` for each block.

    Blocks follow each other seamlessly, except where the frames' timestamps show a pause or a lasting drift.

    Args:
        frames: The decoded frames.
        rate: The sample rate of the result in Hz.
        time_s: The time at which the frames of the previous format ended, or 0 if there were none.
    """
    resampler = av.AudioResampler(format="flt", rate=rate)
    num_drifting_frames = 0
    max_drift_s = _CHANGED_DRIFT_S if time_s else _GAP_S / 2

    # ``time_s`` advances by the samples that were output. It is reset to a frame's own timestamp at the first frame,
    # after a lasting drift and after a pause. The final None flushes the resampler.
    for frame_index, frame in enumerate(chain(frames, [None])):
        if frame is not None and (stated_s := frame.time) is not None:
            num_drifting_frames = num_drifting_frames + 1 if abs(stated_s - time_s) > max_drift_s else 0
            if not frame_index or num_drifting_frames == _LASTING_DRIFT_FRAMES or abs(stated_s - time_s) > _GAP_S:
                time_s = stated_s
                num_drifting_frames = 0
        for block in resampler.resample(frame):
            yield time_s, get_audio_samples(block)
            time_s += block.samples / rate
