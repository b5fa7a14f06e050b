"""Detect interlacing artefacts while a video is analysed, and restart the analysis on deinterlaced frames.

Clean footage is not decoded just for this check. Instead, the analysis passes the frames that it decodes to a watcher,
which runs a cheap test on a few of them. Only if that test raises a suspicion are all frames of the segment examined,
and only if they are really interlaced does the analysis start again. Much clean footage is suspected, so if the
analysis receives the frames exactly as the file stores them, the full examination also uses them as they go by.

The examination gives one *letter* per frame, which says how to repair it (see :class:`DecombPlan`); ``.`` means no
change. It needs only the *luma columns*, a subset of the pixel columns of each frame.

A segment's ``probed`` describes its file to every frame reader, and has three fields that matter here:

- ``on_watched_frame`` is a hook that a reader calls with each frame, during a pass that inspects every frame.
- ``supply_frames`` supplies the frames that the search for damage decodes anyway. The analysis then *borrows* them.
- ``combing`` is the plan by which readers repair the frames. It overrides the file's interlacing flags.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain

import av
import numpy as np

from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.video.frame_reader import FrameReader
from faceloom.video.interlacing.detection import (
    DecombLetterFinder,
    FieldMotion,
    LumaColumns,
    find_decomb_letters,
    may_be_interlaced,
    measure_field_motion,
    sample_luma_columns,
    split_fields,
)
from faceloom.video.interlacing.repair import DecombPlan
from faceloom.video.probe import Probe
from faceloom.video.seeking import SAME_INSTANT_S
from faceloom.video.stored_crop import StoredCropFilter

_COMBED_SHARE_KEY = "combed_share"
"""The name of the statistic that holds the fraction of a segment's frames whose letter is not ``.``."""
_CONTEXT_FRAMES = 45
"""How many frames on either side :func:`detect_interlacing_around` also examines."""
_TEST_STRIDE = 4
"""The cheap test measures every fourth pair of consecutive frames."""
_NUM_TESTED_PAIRS = 5
"""How many measured pairs the cheap test considers together. Five of them cover each phase of telecine."""
_RECENT_BYTES = 96 << 20
"""The smallest memory budget for the luma columns of recent frames. It holds 24 s of 1080p at 30 fps."""
_HISTORY_FRACTION = 0.1
"""That budget as a fraction of the worker's frame cache. With the largest cache, it holds the columns of a minute."""


class Combed(Exception):
    """Interrupts the analysis because the frames that it reads are interlaced."""


class InterlacingCheck:
    """Finds out whether the intact segments of one video are interlaced, either during their analysis or before it.

    Args:
        store: The analysis cache, which may hold the results of an earlier build.
        decomb: Whether to look for interlacing artefacts at all.
        kept_mib: The size of the worker's frame cache. With more, a late suspicion decodes fewer frames again.
    """

    def __init__(
        self, segments: Sequence[SourceSegment], store: AnalysisStore, *, decomb: bool, kept_mib: float = 0
    ) -> None:
        self._segments = segments
        self._store = store
        self._stored_fractions = [
            segment.statistics.get(_COMBED_SHARE_KEY) for _, segment in store.list_earlier_results(SEGMENTS)
        ]
        """The fraction of interlaced frames in each segment of an earlier build, or None if it is damaged or unchecked."""
        history_bytes = max(_RECENT_BYTES, _HISTORY_FRACTION * kept_mib * 2**20)
        self._watchers = [_InterlacingWatcher(segment, history_bytes) for segment in segments] if decomb else None

    def watch_segments(self, reads_every_frame: bool) -> list[SourceSegment] | None:
        """Return the segments with hooks that check their frames while the analysis reads them.

        Reading such a segment raises :class:`Combed` if it is interlaced. Returns None if the check is off, or must run
        before the analysis.

        Args:
            reads_every_frame: Whether the analysis will read every frame. Otherwise the hooks would miss some, so they are
                used only for footage that an earlier build found clean.
        """
        # At least one segment was checked and had no interlaced frame, and no other segment had any.
        is_known_clean = 0 in self._stored_fractions and not any(self._stored_fractions)
        if self._watchers is not None and (is_known_clean or (reads_every_frame and not self._stored_fractions)):
            return [watcher.watched_segment() for watcher in self._watchers]
        return None

    def deinterlace_segments(self) -> Sequence[SourceSegment]:
        """Finish the check, and return the segments with a deinterlacing plan where they need one.

        The store is cleared if its results came from differently deinterlaced frames.
        """
        segments = (
            self._segments if self._watchers is None else [watcher.decombed_segment() for watcher in self._watchers]
        )
        fractions = [segment.statistics.get(_COMBED_SHARE_KEY) for segment in segments]

        # Compare only the segments that are repaired. A clean segment (0) and an unchecked one (None) give the same
        # pixels.
        if [*filter(None, self._stored_fractions)] != [*filter(None, fractions)]:
            self._store.clear()
        return segments


def detect_interlacing_around(probed: Probe, indices: Sequence[int] | np.ndarray) -> Probe:
    """Return ``probed`` with a deinterlacing plan that covers the ascending frames ``indices`` and their surroundings.

    This serves to show frames that belong to no sample, and therefore have no stored plan. A photo is returned unchanged.
    """
    if probed.photo:
        return probed
    span = range(max(0, indices[0] - _CONTEXT_FRAMES), min(len(probed.pts_s), indices[-1] + _CONTEXT_FRAMES))
    return replace(probed, combing=DecombPlan(span.start, find_decomb_letters(_decode_as_stored(probed, span), span)))


def _decode_as_stored(probed: Probe, span: range) -> Iterator[tuple[int, av.VideoFrame]]:
    """Return an iterator over the decodable frames of ``span``, with their indices and without any deinterlacing."""
    return FrameReader(probed).decode_sequentially([*span], {*span}, as_stored=True)


class _InterlacingWatcher:
    """Looks for interlacing artefacts in one segment of a video.

    Args:
        recent_bytes: The memory budget for remembering the frames before a suspicion, so that they need no second
            decoding.
    """

    def __init__(self, segment: SourceSegment, recent_bytes: float) -> None:
        self._segment = replace(segment, statistics=segment.statistics | {_COMBED_SHARE_KEY: 0.0})

        # The span covers every source frame of the segment, including those after its last sampled frame.
        end_s = segment.sampling.times_s[0] + segment.sampling.duration_s + SAME_INSTANT_S
        self._span = range(segment.sampling.indices[0], np.searchsorted(segment.probed.pts_s, end_s))
        self._steps: deque[FieldMotion] = deque(maxlen=_NUM_TESTED_PAIRS)
        """The field motion of the last frame pairs that the cheap test has measured."""
        self._before = np.empty(0)
        """The fields of the first frame of the pair that is being measured."""
        self._last_inspected_index = -1
        self._letters = ""
        self._borrowed_frames: Iterator[av.VideoFrame] | None = None
        """The frames that the damage inspection shares with the analysis.

        None unless they arrive exactly as they are stored.
        """
        self._recent: deque[tuple[int, LumaColumns]] = deque()
        """The index and the luma columns of recent borrowed frames that the full examination has not seen yet."""
        self._recent_bytes = recent_bytes
        self._letter_finder: DecombLetterFinder | None = None
        """Examines every borrowed frame. It is created at the first suspicion."""

    def watched_segment(self) -> SourceSegment:
        """Return the segment with hooks that inspect its frames, and raise :class:`Combed` if they are interlaced."""
        return replace(
            self._segment,
            probed=replace(self._segment.probed, on_watched_frame=self._inspect_frame, supply_frames=self._lend),
        )

    def decombed_segment(self) -> SourceSegment:
        """Decode the frames that were not inspected yet, and return the segment with a deinterlacing plan if it needs one."""
        probed = self._segment.probed
        sampling = self._segment.sampling
        uninspected = range(max(self._span.start, self._last_inspected_index + 1), sampling.indices[-1] + 1)

        # The exception only ends the loop here, because the letters are recorded before it is raised.
        # ``decode_sequentially`` takes the frames to decode, and the set of those that may be missing.
        with suppress(Combed):
            for index, frame in (
                FrameReader(probed).decode_sequentially([*uninspected], {*uninspected}) if uninspected else ()
            ):
                self._inspect_frame(index, frame)
        if not self._letters.strip("."):
            return self._segment

        # Telecine repeats some film frames, so the sampled frames are chosen again, to leave out the repeats.
        plan = DecombPlan(self._span.start, self._letters)
        indices = plan.resample_telecine(sampling.indices, probed.pts_s, sampling.fps)
        return replace(
            self._segment,
            probed=replace(probed, combing=plan),
            sampling=replace(sampling, indices=indices, times_s=probed.pts_s[indices]),
            statistics=self._segment.statistics
            | {_COMBED_SHARE_KEY: 1 - self._letters.count(".") / len(self._letters)},
        )

    def _lend(self) -> Iterator[av.VideoFrame] | None:
        """Pass on the frames that the segment's probe lends to a reader, if any, and note whether they arrive as stored."""

        def check(frame: av.VideoFrame) -> av.VideoFrame:
            if frame.interlaced_frame:  # The reader deinterlaces a flagged frame before this watcher gets it.
                self._borrowed_frames = None
            return frame

        probed = self._segment.probed
        frames = probed.supply_frames() if probed.supply_frames else None

        # In a file without timestamps, frames are identified by counting from its start. The rest of the borrowed
        # frames could then not be matched to their indices.
        self._borrowed_frames = frames if probed.timed else None
        return None if frames is None else map(check, frames)

    def _inspect_frame(self, index: int, frame: av.VideoFrame) -> None:
        """Check the next frame for interlacing. Frames that were already covered are ignored.

        Raises:
            Combed: If the full examination has ended and found frames to repair.
        """
        if index <= self._last_inspected_index:
            return
        self._last_inspected_index = index

        # A frame that is not borrowed may already be deinterlaced, so the full examination must decode the segment
        # itself. It does so if it had begun on borrowed frames, if the file is flagged as interlaced, or on a
        # suspicion.
        if self._borrowed_frames is not None:
            self._inspect_borrowed_frame(index, frame, self._borrowed_frames)
        elif (
            self._letter_finder or self._segment.probed.interlaced or self._suspects(index, sample_luma_columns(frame))
        ):
            self._finish_examination(
                find_decomb_letters(_decode_as_stored(self._segment.probed, self._span), self._span)
            )

    def _inspect_borrowed_frame(
        self, index: int, frame: av.VideoFrame, remaining_frames: Iterator[av.VideoFrame]
    ) -> None:
        """Inspect a frame that arrives as stored, and finish the examination at the segment's last sampled frame.

        Args:
            remaining_frames: The frames that follow. Those within the segment are read after its last sampled frame.
        """
        probed = self._segment.probed
        columns = sample_luma_columns(frame)
        self._recent.append((index, columns))

        # At the first suspicion, begin the full examination. Decode the frames again that are no longer remembered.
        if self._letter_finder is None and self._suspects(index, columns):
            self._letter_finder = DecombLetterFinder(self._span)
            if evicted := range(self._span.start, self._recent[0][0]):
                for frame_index, earlier_frame in _decode_as_stored(probed, evicted):
                    self._letter_finder.add(frame_index, sample_luma_columns(earlier_frame))

        # During the examination, hand over the remembered frames. Before it, forget the oldest if memory is short.
        while self._letter_finder and self._recent:
            self._letter_finder.add(*self._recent.popleft())
        if len(self._recent) * columns.luma.nbytes > self._recent_bytes:
            self._recent.popleft()

        # The analysis reads no further than this frame, so fetch the segment's remaining frames here.
        if index == self._segment.sampling.indices[-1]:
            self._recent.clear()
            if self._letter_finder:
                unwatched = range(index + 1, self._span.stop)
                # The reader has cropped the current frame already, so only the remaining ones need it.
                frames = chain([frame], map(StoredCropFilter(probed.crop), remaining_frames))
                for frame_index, later_frame in FrameReader(replace(probed, crop=None)).select_wanted_frames(
                    frames, [*unwatched], {*unwatched}
                ):
                    self._letter_finder.add(frame_index, sample_luma_columns(later_frame))
                self._finish_examination(self._letter_finder.choose())

    def _suspects(self, index: int, columns: LumaColumns) -> bool:
        """Feed a frame to the cheap test, and return whether it completes a pair that suggests interlacing."""
        if index % _TEST_STRIDE == 0:
            self._before = split_fields(columns)
        elif index % _TEST_STRIDE == 1:
            self._steps.append(measure_field_motion(self._before, split_fields(columns)))
            return may_be_interlaced(self._steps)
        return False

    def _finish_examination(self, letters: str) -> None:
        """Record the letters of the whole segment, and raise :class:`Combed` if any of them is not ``.``."""
        # Mark the whole segment as covered, so that further frames are ignored.
        self._last_inspected_index = self._span.stop
        self._letters = letters
        if letters.strip("."):
            raise Combed
