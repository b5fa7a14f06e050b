"""Decodes chosen pictures of an H.264 stream, and of the others only those that are needed for them."""

from collections import deque
from collections.abc import Container, Iterator, Mapping, Sequence

import av

from faceloom.curation.footage.containers import packets_of
from faceloom.curation.footage.seeking import _SEEK_LEADS_S, settling_s

SPARING_CODEC = "h264"
"""Others do not say as surely that no picture is made of another: HEVC's upper temporal layers may need those below."""


def chosen_pictures(
    container: av.container.InputContainer, stream: av.VideoStream, ticks: Sequence[int], *, seek: bool
) -> Iterator[av.VideoFrame]:
    """The pictures shown at ``ticks`` (ascending, in the stream's time base), after a ``seek`` or from the start.

    It ends early at one that is not there, cannot be decoded or is interlaced, or if the seek missed its key frame. Where
    there are B-frames, this takes a quarter to a half less time than decoding all pictures.
    """
    yield from (picture for _, picture in _decode_chosen(container, stream, dict(enumerate(ticks)), (), seek=seek))


def _decode_chosen(
    container: av.container.InputContainer,
    stream: av.VideoStream,
    ticks: Mapping[int, int],
    needless: Container[int],
    *,
    seek: bool,
) -> Iterator[tuple[int, av.VideoFrame]]:
    """As :func:`chosen_pictures`, each with its key in ``ticks``. Those that are ``needless`` may be left out."""
    if seek and settling_s(container):
        return
    coming = deque(ticks.items())
    exact = not seek
    spared = set[int]()
    keys = {tick: key for key, tick in coming}
    try:
        for packet in _seek_packets(container, stream, coming[0][1]) if seek else packets_of(container, stream):
            needed = packet.pts is None or packet.pts in keys
            if needed and packet.pts is not None and keys[packet.pts] in needless:
                needed = False
                spared.add(keys[packet.pts])
            stream.codec_context.skip_frame = "DEFAULT" if needed else "NONREF"
            for picture in stream.decode(packet):
                if picture.pts is None or picture.interlaced_frame:
                    return
                while picture.pts > coming[0][1]:
                    if coming.popleft()[0] not in spared or not coming:
                        return
                exact = exact or bool(picture.key_frame)
                if exact and picture.pts == coming[0][1]:
                    yield coming.popleft()[0], picture
                    if not coming:
                        return
    except av.FFmpegError:
        return


def _seek_packets(
    container: av.container.InputContainer, stream: av.VideoStream, tick: int
) -> Iterator["av.Packet[av.VideoStream]"]:
    """The packets from the last key frame by ``tick`` on, if that is found.

    A transport stream has no index. There, the packets before ``tick`` are searched, which is far cheaper than decoding them.
    """
    if container.format.name != "mpegts":
        container.seek(tick, stream=stream)
        yield from packets_of(container, stream)
        return
    assert stream.time_base
    for lead_s in filter(None, _SEEK_LEADS_S):
        container.seek(tick - round(lead_s / stream.time_base), stream=stream)
        packets = packets_of(container, stream)
        held: list[av.Packet[av.VideoStream]] = []
        for packet in packets:
            if packet.is_keyframe and packet.pts is not None and packet.pts <= tick:
                held = [packet]
            elif held:
                held.append(packet)
            if packet.dts is None or packet.dts >= tick:
                break
        if held:
            yield from held
            yield from packets
            return
