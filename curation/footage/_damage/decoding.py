"""The damage that only decoding shows: errors, flagged frames, the decoder's log, and frames that do not come out."""

import re
from collections import deque
from collections.abc import Generator, Iterator
from contextlib import suppress
from itertools import chain, filterfalse, islice, takewhile
from typing import Any

import av
import numpy as np

from faceloom.curation.footage._damage.log import capture_log
from faceloom.curation.footage._damage.packets import Span
from faceloom.curation.footage.containers import (
    DECODER_OPTIONS,
    _choose_decoder,
    _find_video_stream,
    _make_flush_packet,
    _ResizeSafeDecoder,
    packets_of,
)
from faceloom.curation.footage.seeking import _SEEK_LEADS_S, settling_s
from faceloom.curation.footage.video import Probe

# Whole files cause errors too, about metadata and the quirks of cameras. So only these lines count.
_DAMAGE = re.compile(
    "concealing|error while decoding|decode_slice_header|no frame!|invalid NAL unit|undecodable NALU|error parsing NAL"
    "|could not find ref|outside the valid range|CABAC_MAX_BIN|two slices|mismatching checksum|CRC mismatch|damaged"
    "|error (dc|count|y=)",
    re.IGNORECASE,
)
_DOUBT = re.compile("mmco|co located|reference (picture|frames)", re.IGNORECASE)
"""Also logged where decoding begins in an open group. So these count only if frames are missing nearby."""
_NEARBY = 16  # packets


class DamageInspection:
    """Decodes the frames ``first`` to ``last`` of a file that was ``probed`` to be salvaged, once, from their key frame on.

    The result is the same whether or not somebody borrows the frames on the way.
    """

    def __init__(self, probed: Probe, first: int, last: int) -> None:
        assert probed._packets is not None
        self._probed = probed
        self._packets = probed._packets
        frames = self._packets.frames
        keys = np.flatnonzero(self._packets.keys)
        margin = self._packets.margin
        first, self._last = self._packets.find_frames(probed.pts_s.take([first - margin, last + margin], mode="clip"))
        earlier = keys[(frames[keys] <= first) & (keys <= np.argmax(frames == first))] if probed.timed else keys[:1]
        self._start = int(earlier[-1]) if len(earlier) else 0
        # One more, because a broken packet also costs the one before.
        self._stop = min(len(frames), int(np.flatnonzero(frames <= self._last).max(initial=0)) + 2)
        self._broken: set[int] = set()
        self._false_keys: set[int] = set()
        self._frames = self._decode()
        self._is_lent = False

    @property
    def has_found_damage(self) -> bool:
        """Whether it has met damage so far."""
        return bool(self._broken)

    def lend_frames(self) -> Iterator[av.VideoFrame] | None:
        """The frames, until damage is found. Only the first caller gets them."""
        was_lent = self._is_lent
        self._is_lent = True
        return None if was_lent else takewhile(lambda _: not self._broken, self._frames)

    def finish(self) -> list[Span]:
        """Decode the rest. Returns all damaged times of the file that are known then."""
        self._is_lent = True
        deque(self._frames, maxlen=0)
        return self._packets.find_damaged_spans(filterfalse(self._is_orphan, self._broken), self._false_keys)

    def _is_orphan(self, number: int) -> bool:
        """Whether an HEVC frame is shown before its key frame, behind a damaged group. It spoils no later frame."""
        known = self._packets
        keys = np.flatnonzero(known.keys[:number])
        if self._probed.codec != "hevc" or len(keys) < 2 or known.times_s[number] >= known.times_s[keys[-1]]:
            return False
        trailing = (each for each in range(keys[-2], keys[-1]) if known.times_s[each] >= known.times_s[keys[-2]])
        return any(each in self._broken or each in known.broken for each in trailing)

    def _decode(self) -> Iterator[av.VideoFrame]:
        probed = self._probed
        if self._start and probed.timed and not probed.joined:
            with probed._open() as container:
                if (packets := self._seek(container)) and (yield from self._check(container, packets, self._start)):
                    return
        with probed._open() as container:
            yield from self._check(container, _read_packets(container), 0)

    def _seek(self, container: av.container.InputContainer) -> Iterator["av.Packet[Any]"] | None:
        """The packets from the key frame on; None if no seek finds it."""
        stream = _find_video_stream(container)
        assert stream is not None
        tick_s = float(stream.time_base or 1)
        tick = round(self._packets.times_s[self._start] / tick_s)
        for lead_s in _SEEK_LEADS_S:
            with suppress(av.FFmpegError):
                container.seek(tick - round((lead_s + settling_s(container)) / tick_s), stream=stream)
                packets = _read_packets(container)
                for packet in takewhile(lambda each: each.dts is None or each.dts <= tick, packets):
                    if packet.pts == tick and packet.is_keyframe:
                        return chain([packet], packets)
        return None

    def _check(
        self, container: av.container.InputContainer, packets: Iterator["av.Packet[Any]"], begin: int
    ) -> Generator[av.VideoFrame, None, bool]:
        """The frames of ``packets``, from number ``begin`` on. Returns False, without any, if that is no real key frame."""
        stream = _find_video_stream(container)
        known = self._packets
        timed = self._probed.timed
        assert stream is not None
        decoder = _choose_decoder(stream)
        decoder.options = DECODER_OPTIONS | {"err_detect": "crccheck"}  # stricter checks refuse whole files
        decode = _ResizeSafeDecoder(decoder)
        end = _make_flush_packet(stream)
        awaited = {int(known.frames[number]): number for number in reversed(range(self._start, self._stop))}
        awaited.pop(-1, None)
        given = 0
        for number, packet in enumerate(chain(islice(packets, self._stop - begin), [end]), begin):
            for frame in self._check_packet(decode, packet, min(number, self._stop - 1)):
                index = given
                if timed:
                    index = -1 if frame.time is None else int(known.find_frames(frame.time))
                own = awaited.pop(index, None)
                if own is not None and self._is_in_inspected_range(own):
                    if begin and not (given or frame.key_frame or self._broken or known.frames[begin] < 0):
                        return False
                    if frame.is_corrupt:
                        self._broken.add(own)
                    if timed and known.keys[own] and not frame.key_frame:  # intra refresh
                        self._false_keys.add(own)
                elif begin and not given:
                    continue
                given += 1
                yield frame
        if begin and not (given or self._broken):
            return False
        if timed and decoder.name in ("h264", "hevc"):  # other codecs have packets that show nothing
            self._broken.update(
                own for index, own in awaited.items() if index <= self._last and self._is_in_inspected_range(own)
            )
        return True

    def _check_packet(self, decode: _ResizeSafeDecoder, packet: "av.Packet[Any]", number: int) -> list[av.VideoFrame]:
        with capture_log(av.logging.INFO) as lines:
            try:
                frames: list[av.VideoFrame] | None = [*decode(packet)]
            except MemoryError:
                raise
            except av.FFmpegError:
                frames = None
        if (lines or frames is None) and self._is_in_inspected_range(number):
            text = "".join(line for _, _, line in lines)
            gaps = self._packets.before_gaps
            if frames is None or _DAMAGE.search(text):
                self._broken.add(number)
            if frames is None and not self._probed.timed:  # frames are counted, so all later ones would come too early
                self._false_keys.update(np.flatnonzero(self._packets.keys[number:]) + number)
            if _DOUBT.search(text):
                self._broken.update(gaps[(number - _NEARBY <= gaps) & (gaps <= number)].tolist())
        return frames or []

    def _is_in_inspected_range(self, number: int) -> bool:
        """Whether a packet needs nothing in front of the key frame at which the inspection begins."""
        return bool(number >= self._start and self._packets.times_s[number] >= self._packets.times_s[self._start])


def _read_packets(container: av.container.InputContainer) -> Iterator["av.Packet[Any]"]:
    stream = _find_video_stream(container)
    assert stream is not None
    return (packet for packet in packets_of(container, stream) if packet.size)
