"""Find the damage in a video that only shows when it is decoded.

The signs are decoding errors, frames that are flagged as corrupt, certain lines in the decoder's log, and frames that
never come out of the decoder.

In an *open group* of pictures, some frames are shown before the key frame and depend on the previous group. A *false
key frame* is a packet that is marked as a key frame, but from which decoding cannot start cleanly, as with intra
refresh.

Probing the file has already indexed its packets (``probed.packets``). For each packet, that index has the presentation
time (``times_s``), the index of its frame (``frames``, -1 before the first frame), and whether it is marked as a key
frame (``keys``). It also lists the packets that are known to be ``broken``, and those whose frame is followed by a
missing one (``before_gaps``).
"""

import re
from collections import deque
from collections.abc import Generator, Iterator
from contextlib import suppress
from itertools import chain, filterfalse, islice, takewhile
from typing import Any

import av
import numpy as np

from faceloom.video.containers import (
    ResizeSafeDecoder,
    choose_decoder,
    find_video_stream,
    make_flush_packet,
    packets_of,
)
from faceloom.video.damage.log import capture_log
from faceloom.video.damage.packets import Span
from faceloom.video.probe import Probe
from faceloom.video.seeking import SEEK_LEADS_S, settling_s

# Undamaged files also cause errors in the log, about metadata and the quirks of cameras. So only these messages count.
_DAMAGE_LOG_PATTERN = re.compile(
    "concealing|error while decoding|decode_slice_header|no frame!|invalid NAL unit|undecodable NALU|error parsing NAL"
    "|could not find ref|outside the valid range|CABAC_MAX_BIN|two slices|mismatching checksum|CRC mismatch|damaged"
    "|error (dc|count|y=)",
    re.IGNORECASE,
)
_SUSPICIOUS_LOG_PATTERN = re.compile("mmco|co located|reference (picture|frames)", re.IGNORECASE)
"""Messages that are also logged when decoding begins in an open group. They only count as damage if frames are missing
nearby.
"""
_NEARBY_PACKETS = 16
"""How many packets before a suspicious log message a missing frame may lie."""


class DamageInspection:
    """One decoding pass over a range of frames, starting at their key frame, that records the damage it meets.

    Another reader may borrow the decoded frames, to avoid decoding them twice. That does not affect the result.

    Args:
        probed: The file, which must have been probed with ``salvage=True``.
        first: The index of the first frame to inspect.
        last: The index of the last frame to inspect.
    """

    def __init__(self, probed: Probe, first: int, last: int) -> None:
        assert probed.packets is not None
        self._probed = probed
        self._packets = probed.packets
        packet_frames = self._packets.frames
        key_packets = np.flatnonzero(self._packets.keys)

        # Widen the range by ``margin``, the number of frames on each side of a damaged frame that are discarded with
        # it.
        margin = self._packets.margin
        first, self._last_frame = self._packets.find_frames(
            probed.pts_s.take([first - margin, last + margin], mode="clip")
        )

        # Start at the last key frame that is neither shown nor decoded after the first frame. If the file is not timed,
        # start at its first key frame.
        earlier_keys = (
            key_packets[(packet_frames[key_packets] <= first) & (key_packets <= np.argmax(packet_frames == first))]
            if probed.timed
            else key_packets[:1]
        )
        self._start_packet = int(earlier_keys[-1]) if len(earlier_keys) else 0
        # Include one more packet, because a broken packet also spoils the one before it.
        self._stop_packet = min(
            len(packet_frames), int(np.flatnonzero(packet_frames <= self._last_frame).max(initial=0)) + 2
        )
        self._broken_packets: set[int] = set()
        self._false_keys: set[int] = set()
        self._frames = self._decode()
        self._is_lent = False

    @property
    def has_found_damage(self) -> bool:
        """Whether decoding has met a damaged packet so far."""
        return bool(self._broken_packets)

    def lend_frames(self) -> Iterator[av.VideoFrame] | None:
        """Return an iterator over the decoded frames, which ends when damage is found.

        Only the first call gets the frames. Later calls, and calls after :meth:`finish`, return None.
        """
        was_lent = self._is_lent
        self._is_lent = True
        return None if was_lent else takewhile(lambda _: not self._broken_packets, self._frames)

    def finish(self) -> list[Span]:
        """Decode the remaining frames, and return all damaged time spans of the file that are then known."""
        self._is_lent = True
        deque(self._frames, maxlen=0)
        return self._packets.find_damaged_spans(filterfalse(self._is_orphan, self._broken_packets), self._false_keys)

    def _is_orphan(self, packet_index: int) -> bool:
        """Return whether a packet is an HEVC frame that is shown before its key frame, and follows a damaged group.

        Such a frame fails because of that earlier damage, and spoils no later frame.
        """
        index = self._packets
        earlier_keys = np.flatnonzero(index.keys[:packet_index])
        if (
            self._probed.codec != "hevc"
            or len(earlier_keys) < 2
            or index.times_s[packet_index] >= index.times_s[earlier_keys[-1]]
        ):
            return False

        # Look for damage in the previous group, apart from the frames that are shown before its own key frame.
        trailing_packets = (
            other
            for other in range(earlier_keys[-2], earlier_keys[-1])
            if index.times_s[other] >= index.times_s[earlier_keys[-2]]
        )
        return any(other in self._broken_packets or other in index.broken for other in trailing_packets)

    def _decode(self) -> Iterator[av.VideoFrame]:
        """Yield the inspected frames while recording damage. If seeking is not possible, decode from the file's start."""
        probed = self._probed
        if self._start_packet and probed.timed and not probed.joined:
            with probed.open() as container:
                if (packets := self._seek_to_start(container)) and (
                    yield from self._check_packets(container, packets, self._start_packet)
                ):
                    return
        with probed.open() as container:
            yield from self._check_packets(container, _read_video_packets(container), 0)

    def _seek_to_start(self, container: av.container.InputContainer) -> Iterator["av.Packet[Any]"] | None:
        """Return the packets from the inspection's first key frame on, or None if no seek finds it."""
        stream = find_video_stream(container)
        assert stream is not None
        tick_s = float(stream.time_base or 1)
        tick = round(self._packets.times_s[self._start_packet] / tick_s)

        # Seek to ever earlier times, and read forwards to the key frame. ``settling_s`` adds the time for which
        # timestamps may be wrong after a seek. A tick is a timestamp in the stream's time base.
        for lead_s in SEEK_LEADS_S:
            with suppress(av.FFmpegError):
                container.seek(tick - round((lead_s + settling_s(container)) / tick_s), stream=stream)
                packets = _read_video_packets(container)
                for packet in takewhile(lambda candidate: candidate.dts is None or candidate.dts <= tick, packets):
                    if packet.pts == tick and packet.is_keyframe:
                        return chain([packet], packets)
        return None

    def _check_packets(
        self, container: av.container.InputContainer, packets: Iterator["av.Packet[Any]"], first_packet_index: int
    ) -> Generator[av.VideoFrame, None, bool]:
        """Decode packets up to the end of the inspected range, yield their frames, and record the damage.

        Args:
            container: The open file.
            packets: Its video packets from some position on.
            first_packet_index: The index of the first of these packets. It is above 0 only after a seek.

        Returns:
            False, without having yielded a frame, if decoding began after a seek at a packet that is not a real key
            frame. Otherwise True.
        """
        stream = find_video_stream(container)
        packet_table = self._packets
        is_timed = self._probed.timed
        assert stream is not None
        decoder = choose_decoder(stream)
        decoder.options = decoder.options | {"err_detect": "crccheck"}  # Stricter checks reject undamaged files.
        decode = ResizeSafeDecoder(decoder)
        flush_packet = make_flush_packet(stream)

        # Map each expected frame to its first packet. The entries that remain at the end are frames that never came
        # out.
        pending_packets = {
            int(packet_table.frames[packet_index]): packet_index
            for packet_index in reversed(range(self._start_packet, self._stop_packet))
        }
        pending_packets.pop(-1, None)
        num_yielded = 0

        # The empty packet at the end makes the decoder release the frames that it holds back. Any error that it causes
        # is attributed to the last real packet.
        for packet_index, packet in enumerate(
            chain(islice(packets, self._stop_packet - first_packet_index), [flush_packet]), first_packet_index
        ):
            for frame in self._check_packet(decode, packet, min(packet_index, self._stop_packet - 1)):
                frame_index = num_yielded
                if is_timed:
                    frame_index = -1 if frame.time is None else int(packet_table.find_frames(frame.time))
                frame_packet = pending_packets.pop(frame_index, None)
                if frame_packet is not None and self._is_in_inspected_range(frame_packet):
                    # After a seek, the first frame must be a key frame, or the seek has found a false one. The exceptions
                    # are that damage was already found, or that the key frame lies before the video's first frame.
                    if first_packet_index and not (
                        num_yielded
                        or frame.key_frame
                        or self._broken_packets
                        or packet_table.frames[first_packet_index] < 0
                    ):
                        return False
                    if frame.is_corrupt:
                        self._broken_packets.add(frame_packet)
                    if is_timed and packet_table.keys[frame_packet] and not frame.key_frame:  # intra refresh
                        self._false_keys.add(frame_packet)
                elif first_packet_index and not num_yielded:
                    # After a seek, skip the frames that precede the inspected range, such as those of an open group.
                    continue
                num_yielded += 1
                yield frame
        if first_packet_index and not (num_yielded or self._broken_packets):
            return False
        # Missing frames only count for these codecs, because others have packets that produce no frame.
        if is_timed and decoder.name in ("h264", "hevc"):
            self._broken_packets.update(
                frame_packet
                for frame_index, frame_packet in pending_packets.items()
                if frame_index <= self._last_frame and self._is_in_inspected_range(frame_packet)
            )
        return True

    def _check_packet(
        self, decode: ResizeSafeDecoder, packet: "av.Packet[Any]", packet_index: int
    ) -> list[av.VideoFrame]:
        """Decode one packet and return its frames. Record damage if decoding fails or the decoder's log reports it."""
        with capture_log(av.logging.INFO) as log_lines:
            try:
                frames: list[av.VideoFrame] | None = [*decode(packet)]
            except MemoryError:
                raise
            except av.FFmpegError:
                frames = None
        if (log_lines or frames is None) and self._is_in_inspected_range(packet_index):
            text = "".join(line for _, _, line in log_lines)
            packets_before_gaps = self._packets.before_gaps
            if frames is None or _DAMAGE_LOG_PATTERN.search(text):
                self._broken_packets.add(packet_index)
            # Without timestamps, frames are identified by counting them, so all later frames would come too early.
            if frames is None and not self._probed.timed:
                self._false_keys.update(np.flatnonzero(self._packets.keys[packet_index:]) + packet_index)
            if _SUSPICIOUS_LOG_PATTERN.search(text):
                self._broken_packets.update(
                    packets_before_gaps[
                        (packet_index - _NEARBY_PACKETS <= packets_before_gaps) & (packets_before_gaps <= packet_index)
                    ].tolist()
                )
        return frames or []

    def _is_in_inspected_range(self, packet_index: int) -> bool:
        """Return whether a packet is neither decoded nor shown before the key frame at which the inspection begins."""
        return bool(
            packet_index >= self._start_packet
            and self._packets.times_s[packet_index] >= self._packets.times_s[self._start_packet]
        )


def _read_video_packets(container: av.container.InputContainer) -> Iterator["av.Packet[Any]"]:
    """Return an iterator over the non-empty packets of the container's video stream."""
    stream = find_video_stream(container)
    assert stream is not None
    return (packet for packet in packets_of(container, stream) if packet.size)
