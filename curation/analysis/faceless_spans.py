"""Look at a few frames of a video to find the spans without a usable face, so that their analysis can be skipped.

A face is *usable* here if it has nearly the height that the rules demand.

A span is skipped only if all looks in it fail, and these are at most half a window apart. That takes decoding the span,
which would be wasted on footage with a face, because the analysis decodes it again. So after a usable face, only an
occasional key frame is looked at, until one has no such face.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise, zip_longest

import numpy as np

from faceloom.curation.analysis.census_scan import CensusFrames
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.config import CurationConfig
from faceloom.curation.quality.mishaps import is_rotated
from faceloom.landmarks.landmarker import Face
from faceloom.video.errors import VideoError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.shared_reader import MIN_SEEK_GAIN_FRAMES

SKIPPED_KEY = "skipped"
"""The statistic that is 1 for a skipped sub-segment, and 0 for an analysed one.

A segment in which nothing was skipped is not split, and lacks this statistic.
"""
_USABLE_HEIGHT_FRACTION = 0.8
"""The fraction of ``character.min_face_px`` from which a face counts as usable. Its size varies between looks."""
_LOOKS_PER_WINDOW = 2
_MAX_LOOK_GAP_S = 4 / 3
"""The longest time between looks. It is fixed for long windows, so that the same looks serve any length of sample."""
_PROBE_GAP_S = 6.0
"""The time from a usable face within which another key frame is looked at, if there is one."""
_MIN_KEY_GAP_S = 0.4
"""Key frames that follow each other more closely are not all looked at, because some formats have only key frames."""
_MARGIN_S = 0.5
"""How much of a faceless span is analysed beside other footage. The searches for cuts and dissolves need this context."""
_MIN_SKIPPED_S = 2.0
"""A shorter span is analysed with its surroundings, because skipping it would save less than the new start costs."""
_MIN_SPLIT_SEGMENT_S = 6.0
"""A shorter segment is skipped as a whole or not at all. Its sampling rate and shortest window may depend on its length."""
_ROTATION_CHECK_STRIDE = 8
"""One in this many looks also checks whether the image lies on its side, which hides faces from the detector."""


def compute_usable_height_px(config: CurationConfig) -> float:
    """Return the height from which a face keeps its surroundings from being skipped."""
    return _USABLE_HEIGHT_FRACTION * config.character.min_face_px


def compute_look_gap_s(config: CurationConfig, fps: float) -> float:
    """Return the longest time between two looks in a skipped span, for frames that are sampled at ``fps``."""
    return min(_MAX_LOOK_GAP_S, (config.window.min_frames - 1) / fps / _LOOKS_PER_WINDOW)


def measure_largest_face_px(faces: Sequence[Face], size: tuple[int, int]) -> float:
    """Return the height of the largest face in a frame of ``size``, or 0 if there is none."""
    return max((float(face_height_px(face.points, *size)) for face in faces), default=0.0)


def split_segment(segment: SourceSegment, skipped_spans: Sequence[tuple[int, int]]) -> list[SourceSegment]:
    """Split a segment at the skipped ``(start, stop)`` spans of sampled frames, and return the sub-segments in order.

    The sub-segments keep the segment's sampled frames and statistics, and get the statistic :data:`SKIPPED_KEY`.
    """
    sampling = segment.sampling
    num_frames = len(sampling.indices)
    source_frame_s = segment.end_s - sampling.times_s[0] - sampling.duration_s
    segments = []
    for start, stop in pairwise(sorted({0, num_frames, *(edge for span in skipped_spans for edge in span)})):
        # A sampling's duration ends where its last source frame begins.
        end_s = sampling.times_s[stop] if stop < num_frames else segment.end_s
        segment_sampling = replace(
            sampling,
            indices=sampling.indices[start:stop],
            times_s=sampling.times_s[start:stop],
            duration_s=float(end_s - sampling.times_s[start] - source_frame_s),
        )
        statistics = segment.statistics | {SKIPPED_KEY: float((start, stop) in skipped_spans)}
        segments.append(SourceSegment(segment.probed, segment_sampling, statistics))
    return segments


class FacelessSpanFinder:
    """Finds the spans of one segment that have no usable face.

    Args:
        segment: The segment, whose file must have been probed with ``salvage=True``.
    """

    def __init__(self, segment: SourceSegment, finder: FaceFinder, config: CurationConfig) -> None:
        probed = segment.probed
        assert probed.packets is not None
        self._segment = segment
        self._finder = finder
        self._usable_px = compute_usable_height_px(config)
        self._gap_s = compute_look_gap_s(config, segment.sampling.fps)
        self._pts_s = probed.pts_s
        self._size = probed.width, probed.height
        self._first = int(segment.sampling.indices[0])
        self._last = int(segment.sampling.indices[-1])
        self._failed_looks: dict[int, list[Face]] = {}
        """The faces in each source frame that was looked at and has no usable one."""
        self._usable_frames: set[int] = set()

        # A file without timestamps (not ``timed``), or with several recordings in it (``joined``), can only be read
        # from its start, so each further span would decode all earlier ones again.
        can_seek = probed.timed and not probed.joined
        self._may_split = can_seek and segment.sampling.duration_s >= _MIN_SPLIT_SEGMENT_S
        self._keys: list[int] = []
        """The frames that the file flags as key frames. The list is emptied when one of them turns out not to be one."""
        for key in np.sort(probed.packets.frames[probed.packets.keys]).tolist() if can_seek else ():
            is_spaced = not self._keys or self._pts_s[key] - self._pts_s[self._keys[-1]] >= _MIN_KEY_GAP_S
            if self._first <= key <= self._last and is_spaced:
                self._keys.append(key)

    def find_spans(self) -> list[tuple[int, int]]:
        """Return the ``(start, stop)`` spans of the segment's sampled frames that can be skipped.

        Raises:
            VideoError: If a frame is damaged, or cannot be decoded.
        """
        spans = []
        start: int | None = self._first

        # A segment that begins between key frames would be decoded from the previous one, so try the next one first.
        first_key = self._keys[0] if self._keys else self._first
        if first_key != self._first and self._shows_usable_face(first_key):
            start = self._find_faceless_key(first_key)
        while start is not None:
            last_failed, usable = self._scan(start)
            if last_failed is not None and (span := self._trim(start, None if usable is None else last_failed)):
                spans.append(span)
            start = None if usable is None else self._find_faceless_key(usable)
        return spans

    def get_looks(self, segment: SourceSegment) -> CensusFrames:
        """Return the looks that lie in a skipped sub-segment, with the small faces that they found."""
        indices = segment.sampling.indices
        frames = sorted(frame for frame in self._failed_looks if indices[0] <= frame <= indices[-1])
        # A source with a variable frame rate may hold one frame for the whole sub-segment, and the look may be its
        # neighbour.
        frames = frames or [min(self._failed_looks, key=lambda frame: abs(frame - indices[0]))]
        faces = [self._failed_looks[frame] for frame in frames]
        return CensusFrames(self._pts_s[frames], faces, self._size, (0, 0, *self._size), None)

    def _scan(self, start: int) -> tuple[int | None, int | None]:
        """Look at frames from ``start`` on, until one has a usable face.

        Returns:
            The last frame that was looked at and has no usable face, and the frame that has one. The former is None if
            ``start`` itself has a usable face, and the latter is None if no look up to the segment's end finds one.
        """
        last_failed = None
        for run in self._plan_runs(start):
            # The frames are decoded only as far as they are read.
            frames = self._read_frames([index for index in run if not self._is_known(index)])
            for index in run:
                if not self._is_known(index):
                    self._look(index, next(frames))
                if index in self._usable_frames:
                    return last_failed, index
                last_failed = index
        return last_failed, None

    def _plan_runs(self, start: int) -> Iterator[list[int]]:
        """Yield the frames to look at from ``start`` to the segment's end, in runs that are each decoded without a seek.

        Key frames are preferred, because they can be decoded alone.
        """
        run = [start]
        while (limit_s := self._pts_s[run[-1]] + self._gap_s) <= self._pts_s[self._last]:
            furthest = max(run[-1] + 1, int(np.searchsorted(self._pts_s, limit_s, "right")) - 1)
            near_keys = self._keys[bisect_right(self._keys, run[-1]) : bisect_right(self._keys, furthest)]
            following = near_keys[-1] if near_keys else furthest
            if near_keys and following - run[-1] > MIN_SEEK_GAIN_FRAMES:
                yield run
                run = []
            run.append(following)
        yield run

    def _find_faceless_key(self, usable: int) -> int | None:
        """Return a key frame at which a span without a usable face may begin, after the frame ``usable`` that has one.

        Returns None if the segment may not be split, or if no such key frame is found early enough to leave a span that
        is worth skipping.
        """
        latest_s = self._pts_s[self._last] - _MARGIN_S - _MIN_SKIPPED_S
        keys = [key for key in self._keys if key > usable and self._pts_s[key] <= latest_s] if self._may_split else []
        passed_keys: list[int] = []
        for key, following in zip_longest(keys, keys[1:]):
            # Pass over a key frame only if the next one comes soon enough, or a long span could hide between the two.
            if following is not None and self._pts_s[following] - self._pts_s[usable] <= _PROBE_GAP_S:
                passed_keys.append(key)
            elif not self._keys:
                break
            elif self._shows_usable_face(key):
                usable = key
                passed_keys.clear()
            else:
                # Encoders put a key frame at a cut, so going back through them often finds the span's very start.
                earliest = key
                while passed_keys and self._keys and not self._shows_usable_face(passed_keys[-1]):
                    earliest = passed_keys.pop()
                return earliest
        return None

    def _trim(self, first_failed: int, last_failed: int | None) -> tuple[int, int] | None:
        """Return the sampled frames to skip between two *failed* looks, which are those that found no usable face.

        A margin is left at each end that borders on analysed footage. A span that covers the whole segment is always
        returned. For any other, the result is None if it is too short, or if the segment may not be split.

        Args:
            last_failed: The last failed look before the next usable face, or None if no usable face follows.
        """
        times_s = self._segment.sampling.times_s
        start = 0
        stop = len(times_s)
        if first_failed != self._first:
            start = int(np.searchsorted(times_s, self._pts_s[first_failed] + _MARGIN_S))
        if last_failed is not None:
            stop = int(np.searchsorted(times_s, self._pts_s[last_failed] - _MARGIN_S))
        is_whole = stop - start == len(times_s)
        is_long = self._may_split and stop - start >= _MIN_SKIPPED_S * self._segment.sampling.fps
        return (start, stop) if is_whole or is_long else None

    def _is_flagged_as_key(self, index: int) -> bool:
        """Return whether a source frame is among the key frames that looks rely on."""
        return bisect_right(self._keys, index) > bisect_right(self._keys, index - 1)

    def _is_known(self, index: int) -> bool:
        """Return whether a source frame has been looked at."""
        return index in self._failed_looks or index in self._usable_frames

    def _shows_usable_face(self, index: int) -> bool:
        """Return whether a source frame has a usable face, decoding it unless it has been looked at."""
        if not self._is_known(index):
            self._look(index, next(self._read_frames([index])))
        return index in self._usable_frames

    def _read_frames(self, indices: Sequence[int]) -> Iterator[np.ndarray]:
        """Yield source frames as RGB. Raise :class:`VideoError` at a damaged one, which may hide a face."""
        reader = FrameReader(self._segment.probed)
        for index, frame in reader.iter_raw_frames(indices):
            if frame.is_corrupt:
                raise VideoError(f"{self._segment.probed.path}: the frame at {self._pts_s[index]:.2f} s is damaged")

            # With intra refresh, the flag marks frames that need all frames since the last real key frame, which may be
            # the file's first. Each further seek, and each further span, would decode those again.
            if not frame.key_frame and self._is_flagged_as_key(index):
                self._keys.clear()
            yield reader.to_display_rgb(frame, index)

    def _look(self, index: int, frame: np.ndarray) -> None:
        """Detect the faces in a source frame, and record the result."""
        # The search for small faces costs more, and a large face makes it needless.
        faces = self._finder.detect_large_faces(frame)
        if measure_largest_face_px(faces, self._size) < self._usable_px:
            faces = self._finder.complete_census(frame, faces)

        # Sideways footage is analysed, so that it is rejected for that reason. The first frame is often black.
        checks_rotation = len(self._failed_looks) % _ROTATION_CHECK_STRIDE == 1
        if measure_largest_face_px(faces, self._size) >= self._usable_px or (
            checks_rotation and is_rotated(frame, faces, self._finder)
        ):
            self._usable_frames.add(index)
        else:
            self._failed_looks[index] = faces
