"""Decode selected frames of an H.264 stream quickly, by skipping the other frames unless they are reference frames."""

from collections import deque
from collections.abc import Container, Iterator, Mapping

import av

from faceloom.video.containers import packets_of
from faceloom.video.seeking import SEEK_LEADS_S, settling_s

SPARING_CODEC = "h264"
"""The only codec whose frames are skipped. Other codecs do not mark non-reference frames as reliably. In HEVC, for
example, upper temporal layers may need the layers below them.
"""


def decode_chosen(
    container: av.container.InputContainer,
    stream: av.VideoStream,
    ticks: Mapping[int, int],
    skippable_keys: Container[int],
    *,
    seek: bool,
) -> Iterator[tuple[int, av.VideoFrame]]:
    """Yield ``(key, frame)`` for the frames with the given timestamps, skipping unneeded non-reference frames.

    If the stream has B-frames, this takes a quarter to a half less time than decoding all frames. Iteration ends early
    if a frame is missing, undecodable or interlaced, or if the seek misses its key frame or gives unreliable timestamps.

    Args:
        container: The open file.
        stream: Its H.264 stream.
        ticks: Maps the caller's key for each frame to its presentation timestamp, in ascending order.
        skippable_keys: The keys of the frames that may be left out to save time.
        seek: Seek to the key frame before the first timestamp, instead of reading from the start.
    """
    # In an MPEG program stream, timestamps may be wrong for a while after a seek, so frames cannot be identified.
    if seek and settling_s(container):
        return
    pending = deque(ticks.items())
    has_clean_start = not seek
    skipped_keys = set[int]()
    key_by_tick = {tick: key for key, tick in pending}
    try:
        for packet in _seek_packets(container, stream, pending[0][1]) if seek else packets_of(container, stream):
            is_needed = packet.pts is None or packet.pts in key_by_tick
            if is_needed and packet.pts is not None and key_by_tick[packet.pts] in skippable_keys:
                is_needed = False
                skipped_keys.add(key_by_tick[packet.pts])
            stream.codec_context.skip_frame = "DEFAULT" if is_needed else "NONREF"
            for frame in stream.decode(packet):
                if frame.pts is None or frame.interlaced_frame:
                    return

                # The decoder has passed a wanted frame. Give up, unless that frame was skipped on purpose.
                while frame.pts > pending[0][1]:
                    if pending.popleft()[0] not in skipped_keys or not pending:
                        return

                # After a seek, frames may have wrong pixels until a key frame has been decoded.
                has_clean_start = has_clean_start or bool(frame.key_frame)
                if has_clean_start and frame.pts == pending[0][1]:
                    yield pending.popleft()[0], frame
                    if not pending:
                        return
    except av.FFmpegError:
        return


def _seek_packets(
    container: av.container.InputContainer, stream: av.VideoStream, tick: int
) -> Iterator["av.Packet[av.VideoStream]"]:
    """Seek to the last key frame at or before ``tick``, and yield the packets from there on.

    A transport stream has no index, so the packets before ``tick`` are searched for the key frame, which is far cheaper
    than decoding them. Nothing is yielded if that search fails.
    """
    if container.format.name != "mpegts":
        container.seek(tick, stream=stream)
        yield from packets_of(container, stream)
        return
    assert stream.time_base

    # Seek ever further before the tick, by a lead in seconds, until a key frame lies between. The lead 0 is left out.
    for lead_s in filter(None, SEEK_LEADS_S):
        container.seek(tick - round(lead_s / stream.time_base), stream=stream)
        packets = packets_of(container, stream)
        buffered_packets: list[av.Packet[av.VideoStream]] = []
        for packet in packets:
            if packet.is_keyframe and packet.pts is not None and packet.pts <= tick:
                buffered_packets = [packet]
            elif buffered_packets:
                buffered_packets.append(packet)
            if packet.dts is None or packet.dts >= tick:
                break
        if buffered_packets:
            yield from buffered_packets
            yield from packets
            return
