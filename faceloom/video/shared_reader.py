"""Share decoded frames between all steps that process a video: the analysis, the measures, the samples and the export.

Callers announce a *plan*, the frames that they will need, and the reader caches those whenever its decoder passes them.
A *window* is a range of analysed frames that can become a sample.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import groupby

import av
import numpy as np

from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.kept_frames import DecodedFrameCache, Indices
from faceloom.video.probe import Probe

_SPARE_MIB = 1536
"""Frames that only an export may need can fill the cache up to this size. Most of them are never requested."""
_RESERVED_MIB = 1024
"""Beyond :data:`_SPARE_MIB`, frames that only an export may need must leave this much of the cache free."""
MIN_SEEK_GAIN_FRAMES = 30
"""A seek must skip more than this many frames to pay off, because it opens the file again."""
_MAX_DECODED_GAP_S = 5.0
"""Decoding through a longer gap, in seconds, usually costs more than restarting at a key frame."""

_LOOKAHEAD_FRAMES = 4096
"""How many frames a cursor can continue beyond the last frame that was needed when it was created."""


class DecoderCursor:
    """An open decoder that moves forward through the frames of a video.

    It stays open between requests, so that reading further frames does not restart at a key frame. Frames are
    identified by their index in ``Probe.pts_s``.

    Args:
        probed: The video. If it has a plan for repairing interlacing, the cursor can only reach the needed frames.
        needed: The ascending indices of the frames that are needed so far. The cursor starts at the first one.
        to_end: Let the cursor reach all later frames, because a new one would have to decode from the file's start.
    """

    def __init__(self, probed: Probe, needed: list[int], *, to_end: bool = False) -> None:
        self.position = needed[0]
        """The index of the first frame that the cursor has not passed yet."""
        num_frames = len(probed.pts_s)
        all_indices = range(needed[0], num_frames if to_end else min(num_frames, needed[-1] + _LOOKAHEAD_FRAMES))
        # Repairing an interlaced frame costs more than decoding it, so only the needed frames are produced then.
        reachable_indices = needed if probed.combing else [*all_indices]
        self._reachable_indices = {*reachable_indices}
        self._skippable_indices = set[int]()
        """The frames that the decoder may skip. The running decoder shares this set, so it is updated in place."""
        self._reader = FrameReader(probed)
        self._frames = self._reader.decode_frames(reachable_indices, self._reachable_indices, self._skippable_indices)

    @property
    def has_missed_seek(self) -> bool:
        """Whether the cursor found no key frame to start at, and decodes from the file's start."""
        return self._reader.has_missed_seek

    def can_reach(self, index: int) -> bool:
        """Return whether the frame with this index is still ahead of the cursor and within its range."""
        return index >= self.position and index in self._reachable_indices

    def skip_unneeded_frames(self, needed: list[int]) -> None:
        """Allow the decoder to skip the unneeded frames between the current position and the last needed frame.

        Frames from which others are predicted are still decoded.

        Args:
            needed: The ascending indices of the needed frames.
        """
        self._skippable_indices.clear()
        self._skippable_indices |= {*range(self.position, needed[-1])}.difference(needed)

    def advance(self, last_index: int) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for the frames that are decoded on the way to ``last_index``.

        Frames that are skipped or cannot be decoded are left out. Iteration ends after the first frame at or beyond
        ``last_index``, or when the decoder has no more frames.
        """
        for index, frame in self._frames:
            self.position = index + 1
            yield index, frame
            if index >= last_index:
                return
        self._reachable_indices = set()


class SharedReader(FrameReader):
    """A frame reader that serves frames from a cache, and otherwise from a decoder that stays open between requests.

    Planned frames are cached as the decoder passes them. A plan only changes how much is decoded, never the pixels.

    Args:
        probed: The properties and frame times of the video.
        taken_mib: The part of the memory budget that is already used for something else.
        kept_mib: The memory budget for cached frames.
        export_fps: The frame rate of the exported clips, or None if there is no export.
    """

    def __init__(self, probed: Probe, taken_mib: float, kept_mib: float, export_fps: float | None = None) -> None:
        super().__init__(probed)
        frame_mib = probed.width * probed.height * self.bytes_per_px / 2**20

        # The cache gets two capacities in frames: the full one, and a limit for *spare* frames, which only an export
        # may need.
        spare_mib = max(_SPARE_MIB, kept_mib - _RESERVED_MIB)
        self.memory = DecodedFrameCache(*(max(0, int((mib - taken_mib) / frame_mib)) for mib in (kept_mib, spare_mib)))
        """The cache of decoded frames."""
        self.kept = self.memory.frames
        self._export_fps = export_fps
        self.cursor: DecoderCursor | None = None
        self._key_frame_indices: list[int] = []
        """The ascending indices of the key frames among the watched frames."""
        self._last_watched_index = -1

    def take_over_cache(self, earlier: "SharedReader") -> None:
        """Share the cache of a reader that is done with an earlier span of the same video, and close its decoder.

        The frames of that span then stay available to both readers for as long as there is room for them.
        """
        self.memory = earlier.memory
        self.kept = earlier.kept
        self.memory.plan()
        earlier.cursor = None

    def release(self) -> None:
        """Free the cached frames and close the decoder. The reader can still be used, and then decodes again."""
        self.kept.clear()
        self.memory.plan()
        self.cursor = None

    def plan_span(self, sampled_indices: np.ndarray, priority_indices: Indices) -> None:
        """Plan to cache the sampled frames of a span and, if there is an export, the frames between them.

        The current plan stays if all sampled frames are cached already.

        Args:
            sampled_indices: The ascending indices of the sampled frames.
            priority_indices: The frames to prefer if not all of them fit.
        """
        if self.has_cached(sampled_indices):
            return
        # Frames that do not fit are decoded again in a second pass, which must begin at a key frame. One is most likely
        # to lie at the span's start, so prefer to cache the frames at its end.
        export_indices = range(sampled_indices[-1], sampled_indices[0], -1) if self._export_fps else ()
        self.memory.plan(priority_indices, sampled_indices, spare=export_indices)

    def plan_windows(self, *windows: Indices) -> None:
        """Plan to cache the frames that samples and exported clips show of some windows.

        Args:
            *windows: The indices of each window's sampled frames. Earlier windows have priority.
        """
        self.memory.plan(*(frames for window in windows for frames in (window, self._list_exported_frames(window))))

    def iter_raw_frames(self, indices: Indices, keep: Indices = ()) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for the ascending ``indices``, which may repeat, without converting the frames to RGB.

        Args:
            indices: The frames to read.
            keep: The sampled frames of a window that will be read later. The window is planned, unless they are cached
                already.
        """
        if not self.has_cached(keep):
            self.plan_windows(keep)
        wanted_indices = [*map(int, indices)]
        distinct_frames = self._read_distinct_frames(sorted({*wanted_indices}))
        for index, repeats in groupby(wanted_indices):
            frame = next(distinct_frames)
            yield from ((index, frame) for _ in repeats)

    def note_watched(self, index: int, frame: av.VideoFrame) -> None:
        """Record whether a watched frame is a key frame, and offer it to the cache."""
        if frame.key_frame and index > self._last_watched_index:
            self._key_frame_indices.append(index)
        self._last_watched_index = max(index, self._last_watched_index)
        self.memory.offer(index, frame)

    def _read_distinct_frames(self, indices: list[int]) -> Iterator[av.VideoFrame]:
        """Yield the frames at ``indices``, which must be ascending and distinct, from the cache or from the decoder."""
        cursor = None
        needed_indices = list[int]()
        for position, index in enumerate(indices):
            if (frame := self.kept.get(index)) is None:
                # At the first miss, list all that must be decoded: the remaining requests and the planned frames,
                # unless they are cached.
                needed_indices = needed_indices or sorted(
                    {*indices[position:], *self.memory.planned} - self.kept.keys()
                )
                # The frame was cached when the list was made, but has been evicted since.
                if bisect_left(needed_indices, index) == bisect_right(needed_indices, index):
                    needed_indices = sorted({*needed_indices, *indices[position:]})
                    cursor = None
                previous_cursor = cursor
                cursor = self._find_cursor(index, needed_indices)
                if cursor is not previous_cursor:
                    cursor.skip_unneeded_frames(needed_indices)
                for decoded_index, decoded_frame in cursor.advance(index):
                    self.memory.offer(decoded_index, decoded_frame)
                    frame = decoded_frame if decoded_index == index else None
            # The cursor has skipped the frame, or the frame is damaged. Decode the rest without the cursor, which
            # reports any damage.
            if frame is None:
                self.cursor = None
                yield from (frame for _, frame in self.decode_frames(indices[position:], set()))
                return
            yield frame

    def _find_cursor(self, index: int, needed_indices: list[int]) -> DecoderCursor:
        """Return a decoder cursor that reaches frame ``index``, and passes the other needed frames on its way.

        The open cursor is reused, unless it cannot reach the frame or seeking is cheaper.

        Args:
            index: The frame to read next.
            needed_indices: The ascending indices of the frames that have to be decoded.
        """
        cursor = self.cursor
        self.has_missed_seek |= cursor is not None and cursor.has_missed_seek
        start = 0
        if cursor is not None and cursor.can_reach(index):
            start = bisect_left(needed_indices, cursor.position)
            if not self._is_worth_seeking(cursor.position, needed_indices[start]):
                return cursor
        self.cursor = DecoderCursor(self.probe, needed_indices[start:], to_end=not self._can_seek())
        return self.cursor

    def _can_seek(self) -> bool:
        """Return whether decoding can begin anywhere but at the file's start, as far as is known."""
        # Concatenated recordings, and files without timestamps, can only be read from their start.
        return self.probe.timed and not self.probe.joined and not self.has_missed_seek

    def _is_worth_seeking(self, position: int, index: int) -> bool:
        """Return whether seeking to frame ``index`` is possible and probably cheaper than decoding on from frame
        ``position``.
        """
        if not self._can_seek():
            return False

        # The key frames are only known as far as the video has been watched. Beyond that, judge by the length of the
        # gap, unless the file flags no key frame in it, so that the seek would go back.
        if index > self._last_watched_index:
            # This runs for every frame, so go through all packets of the file only if the gap is long.
            if self.probe.pts_s[index] - self.probe.pts_s[position] <= _MAX_DECODED_GAP_S:
                return False
            if (packets := self.probe.packets) is None:
                return True
            flagged_indices = packets.frames[packets.keys]
            return bool(np.any((position < flagged_indices) & (flagged_indices <= index)))

        # Seek if there is a key frame that is far enough ahead, and not after the wanted frame.
        return bisect_right(self._key_frame_indices, index) > bisect_right(
            self._key_frame_indices, position + MIN_SEEK_GAIN_FRAMES
        )

    def _list_exported_frames(self, window: Indices) -> Indices:
        """Return the source frames that an exported clip shows of a window, or nothing if there is no export."""
        if self._export_fps is None:
            return ()
        pts_s = self.probe.pts_s[window[0] : window[-1] + 1]
        return np.asarray(window[0] + sample_indices(pts_s, self._export_fps))
