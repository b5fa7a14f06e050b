"""The damage that shows without decoding: the demuxer's flags and complaints, zeroed sectors, and a missing end."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import av
import numpy as np

from faceloom.curation.footage._composite.assembled import read_gaps
from faceloom.curation.footage._damage.log import FfmpegLogLines
from faceloom.curation.footage._damage.packets import USUAL_REORDER_FRAMES, VideoPacketIndex

_OPENING = 64  # packets that FFmpeg may read while it opens a file
_ZEROS = bytes(16)
_SYNC = 0x47
_TS_BYTES = 188
_TS_FORMS = ((188, 0), (192, 4), (204, 0))
"""The bytes of a transport packet, and how many of them lie in front of its sync byte."""
_MOST_BYTES = 1 << 24  # of a frame in a transport stream


class PacketDamageScanner:
    """Looks at all packets of ``stream``. FFmpeg's errors arrive in ``log``, also from opening the file."""

    def __init__(self, container: av.container.InputContainer, stream: av.VideoStream, log: FfmpegLogLines) -> None:
        self._container = container
        self._stream = stream
        self._log = log
        self._format = container.format.name
        self._codec = stream.codec_context.name
        self._has_lengths = (stream.codec_context.extradata or b"").startswith(b"\1")
        self._complained_at_first = self._has_complained()
        self._ticks: list[int | None] = []
        self._keys: list[bool] = []
        self._positions: list[int] = []
        self._flagged: list[int] = []
        self._zeroed: list[int] = []
        self._broken: set[int] = set()
        # AVI has no times, so every frame behind a lost one would come too early for its audio.
        self._sizes = {each.timestamp: each.size for each in stream.index_entries} if self._format == "avi" else {}
        self._astray: int | None = None

    @property
    def has_lost_times(self) -> bool:
        """Whether only damage has left packets without a time."""
        return self._format == "mpegts" and self._ticks.count(None) <= len(self._flagged) + len(self._zeroed)

    def find_first_tick(self, decoded: int) -> int:
        """The tick of the first key frame, if it is damaged and so earlier than the first frame that was ``decoded``."""
        if "mp4" in self._format and len(entries := self._stream.index_entries):
            self._keys[0] |= entries[0].is_keyframe  # the parser does not recognise what is left of it
        tick = self._ticks[0]
        is_key = self._keys[0] or 0 in self._broken
        return min(tick, decoded) if is_key and tick is not None else decoded

    def add(self, packet: "av.Packet[Any]") -> None:
        """Look at the next packet that is not empty."""
        number = len(self._keys)
        self._ticks.append(packet.pts)
        self._keys.append(packet.is_keyframe)
        self._positions.append(packet.pos or 0)
        if packet.is_corrupt:
            self._flagged.append(number)
        if packet.opaque:  # see drop_strays
            self._broken.add(number)
        if self._has_complained():
            self._broken.add(number - 1)
        if self._astray is None and self._sizes.get(packet.dts or 0, packet.size) != packet.size:
            self._astray = number
        if self._codec in ("h264", "hevc") and _ZEROS in (data := bytes(packet)):
            if not data.strip(b"\0"):
                self._broken.add(number)
            elif any(_ZEROS in each.rstrip(b"\0") for each in self._slices(data)):  # both standards forbid three
                self._zeroed.append(number)

    def finish(self, pts_s: np.ndarray, *, timed: bool, interlaced: bool, incomplete: bool) -> VideoPacketIndex:
        """The packets of a file with frames at ``pts_s[N]``, which is ``incomplete`` if its table promises more."""
        numbers = np.arange(len(self._keys))
        last = len(self._keys) - 1
        times_s = pts_s.take(numbers, mode="clip")
        keys = np.array(self._keys)
        if timed:
            stated_s = np.array(self._ticks, np.float64) * float(self._stream.time_base or 0)
            times_s = np.nan_to_num(stated_s[np.maximum.accumulate(np.where(np.isnan(stated_s), 0, numbers))])
            keys &= np.isin(stated_s, pts_s) | (stated_s < pts_s[0])  # not the second field of a frame
        # An interlaced frame is completed from its neighbours. Without times, the order of the frames is a guess.
        margin = int(interlaced) + (0 if timed else USUAL_REORDER_FRAMES)
        packets = VideoPacketIndex(pts_s, times_s, keys, margin, [after_s for _, after_s in read_gaps(self._container)])
        broken = self._broken | {*self._blame_flags(packets)}
        if len(self._zeroed) < len(keys) / 2:  # else it is a habit of the encoder
            broken.update(self._zeroed)
        if self._complained_at_first:
            broken.update(packets.before_gaps[packets.before_gaps < _OPENING].tolist())
        if incomplete and self._astray is not None:
            broken.update(range(self._astray, last))
        complained = self._has_complained() or (self._complained_at_first and last < _OPENING)
        if incomplete or complained or last in broken or (self._format == "mpegts" and not self._ends_whole()):
            return replace(packets, broken=frozenset({*broken, last}), stated_end_s=self._read_end_s())
        return replace(packets, broken=frozenset(broken))

    def _has_complained(self) -> bool:
        """Whether the demuxer has skipped bytes since the last call. Other demuxers also log what does no harm."""
        names = {name for _, name, _ in self._log}
        self._log.clear()
        return "matroska,webm" in names

    def _slices(self, data: bytes) -> Iterator[bytes]:
        units = [] if self._has_lengths else [data]
        at = 0
        while self._has_lengths and 0 < (size := int.from_bytes(data[at : at + 4])) <= len(data) - at - 4:
            units.append(data[at + 4 : at + 4 + size])
            at += 4 + size
        for unit in (each for joined in units for each in joined.split(b"\0\0\1")):
            if unit and (unit[0] & 31 in (1, 5) if self._codec == "h264" else unit[0] < 64):
                yield unit

    def _blame_flags(self, packets: VideoPacketIndex) -> Iterator[int]:
        """In a transport stream, the parser gives a frame away with the flag of the next one."""
        if self._format != "mpegts":
            yield from self._flagged
            return
        for number in self._flagged:
            if not self._is_joint(number + 2, packets):
                yield min(number + 1, len(self._keys) - 1)

    def _is_joint(self, number: int, packets: VideoPacketIndex) -> bool:
        """Whether the continuity counter only starts again at packet ``number``, as where segments were joined."""
        if number >= len(self._keys) or not self._keys[number]:
            return False
        start, stop = self._positions[number - 1 : number + 1]
        if not 0 < stop - start < _MOST_BYTES:
            return False
        # A header: sync byte; error bit and 13 bits of id; bits for padding (32) and payload (16), and 4 of the counter.
        data = np.fromfile(self._container.name, np.uint8, stop - start + 2 * _TS_BYTES, offset=start)
        for size, lead in _TS_FORMS:
            heads = np.arange(lead, min(stop - start + size, len(data) - 4), size)
            if (data[heads] == _SYNC).all():
                ids = (data[heads + 1] & 31).astype(int) << 8 | data[heads + 2]
                own = heads[(ids == ids[0]) & (data[heads + 3] & 16 > 0)]
                before = data[own[:-1] + 3]
                after = data[own[-1:] + 3]
                is_padded = np.any(before[-1:] & 32)
                has_errors = np.any(data[own + 1] & 128)
                is_unbroken = (np.diff(before) & 15 == 1).all() and not has_errors
                is_gapless = np.all(abs(packets.before_gaps - number) > USUAL_REORDER_FRAMES)
                # A frame may just fill its last packet, a counter may start above 0, and the rate may change.
                return bool(is_unbroken and sum(map(bool, [is_padded, not np.any(after & 15), is_gapless])) >= 2)
        return False

    def _ends_whole(self) -> bool:
        """Whether a transport stream ends with a whole transport packet."""
        path = Path(self._container.name)
        tail = np.fromfile(path, np.uint8, offset=max(0, path.stat().st_size - 2 * _TS_BYTES))
        return any(_SYNC in tail[lead - size :][:1] for size, lead in _TS_FORMS)

    def _read_end_s(self) -> float:
        """The end that the header states. FFmpeg guesses one for other formats."""
        stream = self._stream
        tick_s = float(self._stream.time_base or 0)
        if self._format == "avi":
            return stream.frames * tick_s
        if "mp4" in self._format:
            return ((stream.start_time or 0) + (stream.duration or 0)) * tick_s
        return (self._container.duration or 0) / av.time_base if self._format in ("matroska,webm", "flv") else -np.inf
