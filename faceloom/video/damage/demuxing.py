"""Find the damage in a video that shows without decoding it.

The signs are packets that the demuxer flags as corrupt, errors in its log, zeroed disk sectors, and a missing end of
the file.

A transport stream consists of small *transport packets*, each with a continuity counter that reveals losses. Where
segments were concatenated, at a *joint*, this counter may restart although nothing is lost.

The result is a :class:`VideoPacketIndex`, from which the lost time spans are computed later. Its ``before_gaps`` are
the packets whose frame is followed by a missing one.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import av
import numpy as np

from faceloom.video.damage.log import FfmpegLogLines
from faceloom.video.damage.packets import USUAL_REORDER_FRAMES, VideoPacketIndex
from faceloom.video.playlists.scratch_container import read_gaps
from faceloom.video.playlists.segments import TS_PACKET_BYTES

_OPENING_PACKETS = 64
"""How many packets FFmpeg may read while it opens a file."""
_ZEROS = bytes(16)
"""A run of zero bytes that indicates a zeroed sector if it occurs inside a slice."""
_TS_SYNC_BYTE = 0x47
_TS_LAYOUTS = ((188, 0), (192, 4), (204, 0))
"""For each variant of transport stream, the size of a transport packet and the number of bytes before its sync byte."""
_MAX_TS_FRAME_BYTES = 1 << 24
"""The limit on the size of a frame whose transport packets are examined."""


class PacketDamageScanner:
    """Collects the signs of damage from all packets of a video stream, which must be added in file order.

    Args:
        container: The open file.
        stream: Its video stream.
        log: The list in which FFmpeg's errors arrive, including those from opening the file. The scanner empties it.
    """

    def __init__(self, container: av.container.InputContainer, stream: av.VideoStream, log: FfmpegLogLines) -> None:
        self._container = container
        self._stream = stream
        self._log = log
        self._format = container.format.name
        self._codec = stream.codec_context.name
        self._has_length_prefixes = (stream.codec_context.extradata or b"").startswith(b"\1")
        """Whether each NAL unit in a packet is preceded by its length, and not by a start code."""
        self._had_error_on_opening = self._take_demuxer_error()
        self._ticks: list[int | None] = []
        self._keys: list[bool] = []
        self._positions: list[int] = []
        self._flagged_packets: list[int] = []
        self._zeroed_packets: list[int] = []
        self._broken: set[int] = set()
        # AVI has no timestamps, so every frame after a lost one would come too early for its audio. Such a loss is
        # found by comparing the packet sizes with the index.
        self._sizes = {entry.timestamp: entry.size for entry in stream.index_entries} if self._format == "avi" else {}
        self._first_misplaced_packet: int | None = None
        """The first packet of an AVI file whose size does not match the index."""

    @property
    def has_lost_times(self) -> bool:
        """Whether this is a transport stream in which damage can account for all packets that lack a timestamp.

        The caller then ignores those packets.
        """
        return self._format == "mpegts" and self._ticks.count(None) <= len(self._flagged_packets) + len(
            self._zeroed_packets
        )

    def find_first_tick(self, first_decoded_tick: int) -> int:
        """Return the tick at which the video starts.

        This is the tick of the first frame that could be decoded, unless the file begins with an earlier, damaged key
        frame.
        """
        if "mp4" in self._format and len(entries := self._stream.index_entries):
            # Trust the index, because the parser may not recognise the remains of a key frame.
            self._keys[0] |= entries[0].is_keyframe
        tick = self._ticks[0]
        is_key = self._keys[0] or 0 in self._broken
        return min(tick, first_decoded_tick) if is_key and tick is not None else first_decoded_tick

    def add(self, packet: "av.Packet[Any]") -> None:
        """Inspect the stream's next non-empty packet."""
        packet_index = len(self._keys)
        self._ticks.append(packet.pts)
        self._keys.append(packet.is_keyframe)
        self._positions.append(packet.pos or 0)
        if packet.is_corrupt:
            self._flagged_packets.append(packet_index)
        if packet.opaque:  # set by drop_stray_packets if it dropped the next packet
            self._broken.add(packet_index)

        # The demuxer skipped bytes on its way to this packet, so the damage is attributed to the previous one.
        if self._take_demuxer_error():
            self._broken.add(packet_index - 1)
        if self._first_misplaced_packet is None and self._sizes.get(packet.dts or 0, packet.size) != packet.size:
            self._first_misplaced_packet = packet_index
        if self._codec in ("h264", "hevc") and _ZEROS in (data := bytes(packet)):
            if not data.strip(b"\0"):
                self._broken.add(packet_index)
            elif any(_ZEROS in slice_data.rstrip(b"\0") for slice_data in self._iter_slices(data)):
                # H.264 and HEVC both forbid even three consecutive zero bytes inside a slice.
                self._zeroed_packets.append(packet_index)

    def finish(self, pts_s: np.ndarray, *, timed: bool, interlaced: bool, incomplete: bool) -> VideoPacketIndex:
        """Return the index of all packets, with the damage that was found.

        Args:
            pts_s: The ascending times of the file's frames in seconds, ``[N]``.
            timed: Whether the file states presentation times.
            interlaced: Whether the video is interlaced.
            incomplete: Whether the file holds fewer frames than it declares.
        """
        packet_indices = np.arange(len(self._keys))
        last_packet = len(self._keys) - 1
        times_s = pts_s.take(packet_indices, mode="clip")
        is_key = np.array(self._keys)
        if timed:
            # A packet without a timestamp gets that of the last packet that has one.
            stated_s = np.array(self._ticks, np.float64) * float(self._stream.time_base or 0)
            times_s = np.nan_to_num(stated_s[np.maximum.accumulate(np.where(np.isnan(stated_s), 0, packet_indices))])
            # The second field of a frame does not count as a key frame.
            is_key &= np.isin(stated_s, pts_s) | (stated_s < pts_s[0])
        # Damage also costs a margin of frames on each side: deinterlacing uses a frame's neighbours, and without
        # timestamps the order of the frames is a guess.
        margin = int(interlaced) + (0 if timed else USUAL_REORDER_FRAMES)

        # A video that was assembled from segments or numbered frames lists its known gaps in its metadata. Pass on the
        # time at which it resumes after each.
        packets = VideoPacketIndex(
            pts_s, times_s, is_key, margin, [after_s for _, after_s in read_gaps(self._container)]
        )
        broken = self._broken | {*self._iter_corrupt_packets(packets)}
        # If half of the packets or more have zeros, that is a habit of the encoder and not damage.
        if len(self._zeroed_packets) < len(is_key) / 2:
            broken.update(self._zeroed_packets)

        # An error from opening the file belongs to no particular packet. Blame the early packets that a gap follows.
        if self._had_error_on_opening:
            broken.update(packets.before_gaps[packets.before_gaps < _OPENING_PACKETS].tolist())

        # In an AVI file that has lost frames, no frame from the first misplaced packet on has a reliable time.
        if incomplete and self._first_misplaced_packet is not None:
            broken.update(range(self._first_misplaced_packet, last_packet))

        # If there is any sign that the file is truncated, mark its last packet, and note where it should have ended.
        has_logged_error = self._take_demuxer_error() or (self._had_error_on_opening and last_packet < _OPENING_PACKETS)
        if (
            incomplete
            or has_logged_error
            or last_packet in broken
            or (self._format == "mpegts" and not self._ends_with_complete_packet())
        ):
            return replace(packets, broken=frozenset({*broken, last_packet}), stated_end_s=self._read_end_s())
        return replace(packets, broken=frozenset(broken))

    def _take_demuxer_error(self) -> bool:
        """Clear the log, and return whether the Matroska demuxer had reported an error, which means that it skipped
        bytes.

        Other demuxers are ignored, because they also log harmless problems.
        """
        names = {name for _, name, _ in self._log}
        self._log.clear()
        return "matroska,webm" in names

    def _iter_slices(self, data: bytes) -> Iterator[bytes]:
        """Yield the NAL units of an H.264 or HEVC packet that hold slices, which are the coded image data."""
        units = [] if self._has_length_prefixes else [data]
        offset = 0
        while (
            self._has_length_prefixes
            and 0 < (size := int.from_bytes(data[offset : offset + 4])) <= len(data) - offset - 4
        ):
            units.append(data[offset + 4 : offset + 4 + size])
            offset += 4 + size

        # Split at start codes too. Slices have the NAL types 1 and 5 in H.264 (the low five bits of the first byte),
        # and the types below 32 in HEVC (a first byte below 64).
        for unit in (part for joined_units in units for part in joined_units.split(b"\0\0\1")):
            if unit and (unit[0] & 31 in (1, 5) if self._codec == "h264" else unit[0] < 64):
                yield unit

    def _iter_corrupt_packets(self, packets: VideoPacketIndex) -> Iterator[int]:
        """Yield the indices of the packets that the demuxer's corruption flags refer to.

        In a transport stream, the parser outputs a frame with the flag of the next one. Flags that are merely caused by
        a joint between segments are ignored.
        """
        if self._format != "mpegts":
            yield from self._flagged_packets
            return

        # The flag refers to the next packet, and a joint would lie at the start of the one after that.
        for packet_index in self._flagged_packets:
            if not self._is_joint(packet_index + 2, packets):
                yield min(packet_index + 1, len(self._keys) - 1)

    def _is_joint(self, packet_index: int, packets: VideoPacketIndex) -> bool:
        """Return whether the continuity counter merely restarts at this packet, as it does where segments were
        concatenated.

        The packet must be a key frame, and the transport packets of the previous frame must show no loss.
        """
        if packet_index >= len(self._keys) or not self._keys[packet_index]:
            return False
        start, stop = self._positions[packet_index - 1 : packet_index + 1]
        if not 0 < stop - start < _MAX_TS_FRAME_BYTES:
            return False
        # Read the transport packets of the previous frame, and the first one of this frame. A header has the sync byte,
        # two bytes with the error bit and a 13-bit stream id, and one byte with flags for padding (32) and payload (16)
        # and the 4-bit counter.
        data = np.fromfile(self._container.name, np.uint8, stop - start + 2 * TS_PACKET_BYTES, offset=start)
        for size, prefix_bytes in _TS_LAYOUTS:
            header_offsets = np.arange(prefix_bytes, min(stop - start + size, len(data) - 4), size)
            if (data[header_offsets] == _TS_SYNC_BYTE).all():
                stream_ids = (data[header_offsets + 1] & 31).astype(int) << 8 | data[header_offsets + 2]
                video_offsets = header_offsets[(stream_ids == stream_ids[0]) & (data[header_offsets + 3] & 16 > 0)]
                earlier_counter_bytes = data[video_offsets[:-1] + 3]
                next_counter_byte = data[video_offsets[-1:] + 3]
                is_padded = np.any(earlier_counter_bytes[-1:] & 32)
                has_errors = np.any(data[video_offsets + 1] & 128)
                is_unbroken = (np.diff(earlier_counter_bytes) & 15 == 1).all() and not has_errors
                is_gapless = np.all(abs(packets.before_gaps - packet_index) > USUAL_REORDER_FRAMES)
                # Require only two of the three signs of a joint, because a frame may exactly fill its last transport
                # packet, a counter may start above 0, and the frame rate may change.
                return bool(
                    is_unbroken and sum(map(bool, [is_padded, not np.any(next_counter_byte & 15), is_gapless])) >= 2
                )
        return False

    def _ends_with_complete_packet(self) -> bool:
        """Return whether a transport stream ends with a complete transport packet."""
        path = Path(self._container.name)
        tail = np.fromfile(path, np.uint8, offset=max(0, path.stat().st_size - 2 * TS_PACKET_BYTES))
        return any(_TS_SYNC_BYTE in tail[prefix_bytes - size :][:1] for size, prefix_bytes in _TS_LAYOUTS)

    def _read_end_s(self) -> float:
        """Return the end time in seconds that the header states, or minus infinity for formats where FFmpeg only
        guesses it.
        """
        stream = self._stream
        tick_s = float(self._stream.time_base or 0)
        if self._format == "avi":
            return stream.frames * tick_s
        if "mp4" in self._format:
            return ((stream.start_time or 0) + (stream.duration or 0)) * tick_s
        return (self._container.duration or 0) / av.time_base if self._format in ("matroska,webm", "flv") else -np.inf
