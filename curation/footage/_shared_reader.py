"""The reader that all steps of a clip share: analysis, measures, samples and the export."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import groupby

import av
import numpy as np

from faceloom.curation.footage._cursor import DecoderCursor
from faceloom.curation.footage._kept_frames import DecodedFrameCache, Indices
from faceloom.curation.footage.video import FrameReader, Probe, sample_indices

_SPARE_MIB, _LEFT_MIB = 1536, 1024
"""Most frames that only an export may need are never asked for. Above the first amount, they leave the second one free."""
_SEEK_FRAMES = 30  # a seek must save so many, because it opens the file again
_NEAR_S = 5.0  # decoding a longer gap usually costs more than beginning again at a key frame


class SharedReader(FrameReader):
    """Gives frames from memory, or else from a decoder that stays open. It keeps those that go by if they are planned.

    Plans change only how much is decoded, never a pixel. ``export_fps`` is the rate of the export, if there is one.
    """

    def __init__(self, probed: Probe, taken_mib: float, kept_mib: float, export_fps: float | None = None) -> None:
        super().__init__(probed)
        frame_mib = probed.width * probed.height * self._bytes_per_px / 2**20
        spare_mib = max(_SPARE_MIB, kept_mib - _LEFT_MIB)
        self._memory = DecodedFrameCache(*(max(0, int((mib - taken_mib) / frame_mib)) for mib in (kept_mib, spare_mib)))
        self._kept = self._memory.frames
        self._export_fps = export_fps
        self._cursor: DecoderCursor | None = None
        self._keys: list[int] = []
        self._watched_to = -1

    def plan_span(self, sampled: np.ndarray, first: Indices) -> None:
        """Keep the ``sampled`` frames, and for an export those between them. If not all fit, prefer the ``first`` ones."""
        if self._has_cached(sampled):
            return
        # From the end, because a second pass is most likely to find a key frame at the start.
        between = range(sampled[-1], sampled[0], -1) if self._export_fps else ()
        self._memory.plan(first, sampled, spare=between)

    def plan_windows(self, *windows: Indices) -> None:
        """Keep what samples and exports show of the ``windows``, each given by its sampled frames."""
        self._memory.plan(*(frames for window in windows for frames in (window, self._list_exported(window))))

    def _iter_raw_frames(self, indices: Indices, keep: Indices = ()) -> Iterator[tuple[int, av.VideoFrame]]:
        """The frames at ``keep`` are those of a window."""
        if not self._has_cached(keep):
            self.plan_windows(keep)
        wanted = [*map(int, indices)]
        distinct = self._read(sorted({*wanted}))
        for index, repeats in groupby(wanted):
            frame = next(distinct)
            yield from ((index, frame) for _ in repeats)

    def _note_watched(self, index: int, frame: av.VideoFrame) -> None:
        if frame.key_frame and index > self._watched_to:
            self._keys.append(index)
        self._watched_to = max(index, self._watched_to)
        self._memory.offer(index, frame)

    def _read(self, wanted: list[int]) -> Iterator[av.VideoFrame]:
        """The frames at ``wanted``, which are ascending and without repeats."""
        cursor = None
        needed = list[int]()
        for at, index in enumerate(wanted):
            if (frame := self._kept.get(index)) is None:
                needed = needed or sorted({*wanted[at:], *self._memory.planned} - self._kept.keys())
                if bisect_left(needed, index) == bisect_right(needed, index):  # it had to make room
                    needed = sorted({*needed, *wanted[at:]})
                    cursor = None
                before = cursor
                cursor = self._find_cursor(index, needed)
                if cursor is not before:
                    cursor.skip_unneeded_frames(needed)
                for own, passing in cursor.advance(index):
                    self._memory.offer(own, passing)
                    frame = passing if own == index else None
            if frame is None:  # it was spared, or it is damaged, which this reports
                self._cursor = None
                yield from (frame for _, frame in self._decode_frames(wanted[at:], set()))
                return
            yield frame

    def _find_cursor(self, index: int, needed: list[int]) -> DecoderCursor:
        """One that comes to frame ``index``, and on its way to the other ``needed`` ones (ascending)."""
        cursor = self._cursor
        start = 0
        if cursor is not None and cursor.can_reach(index):
            start = bisect_left(needed, cursor.position)
            if not self._is_worth_seeking(cursor.position, needed[start]):
                return cursor
        self._cursor = DecoderCursor(self._probe, needed[start:])
        return self._cursor

    def _is_worth_seeking(self, position: int, index: int) -> bool:
        if self._probe.joined or not self._probe.timed:
            return False
        if index > self._watched_to:
            return bool(self._probe.pts_s[index] - self._probe.pts_s[position] > _NEAR_S)
        return bisect_right(self._keys, index) > bisect_right(self._keys, position + _SEEK_FRAMES)

    def _list_exported(self, window: Indices) -> Indices:
        if self._export_fps is None:
            return ()
        pts_s = self._probe.pts_s[window[0] : window[-1] + 1]
        return np.asarray(window[0] + sample_indices(pts_s, self._export_fps))
