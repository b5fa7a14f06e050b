"""Decides a clip on frames without combs.

Clean footage is not decoded for this: the analysis shows its frames to a lookout. Only if that has a suspicion are all frames
of the part examined, and only if they are combed does the analysis begin again.
Much clean footage is suspected. So where the analysis sees the frames as they are stored, they are examined as they go by.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from typing import TypeVar

import av
import numpy as np

from faceloom.curation._analyse.parts import SourceSegment
from faceloom.curation._analyse.store import AnalysisStore
from faceloom.curation._analyse.tables import PARTS
from faceloom.curation.footage._combing.finding import (
    DecombLetterFinder,
    FieldMotion,
    LumaColumns,
    find_decomb_letters,
    may_be_interlaced,
    measure_field_motion,
    sample_luma_columns,
    split_fields,
)
from faceloom.curation.footage._combing.repair import DecombPlan
from faceloom.curation.footage.seeking import SAME_INSTANT_S
from faceloom.curation.footage.video import FrameReader, Probe

T = TypeVar("T")

_SHARE = "combed_share"
_AROUND = 45  # frames
_EVERY, _STEPS = 4, 5
"""The lookout measures every fourth step. Five of these meet each phase of telecine."""
_RECENT_BYTES = 96 << 20  # the columns of 24 s of 1080p at 30 fps
_RECENT_SHARE = 0.1  # of the memory for frames; at its largest, that holds the columns of a minute


class _Combed(Exception):
    """The frames that are being analysed are combed."""


def process_with_decombing(
    parts: Sequence[SourceSegment],
    store: AnalysisStore,
    decide: Callable[[Sequence[SourceSegment]], T],
    *,
    decomb: bool,
    watched: bool,
    kept_mib: float = 0,
) -> T:
    """What ``decide`` makes of the ``parts``, without their combs if ``decomb``. It may be interrupted and called again.

    ``watched`` says that it reads every frame. The ``store`` forgets what came from other pixels.
    ``kept_mib`` is the worker's memory for frames. With more of it, a late suspicion decodes fewer frames again.
    """
    earlier = [part.statistics.get(_SHARE) for _, part in store.list_earlier_results(PARTS)]
    if decomb:
        recent_bytes = max(_RECENT_BYTES, _RECENT_SHARE * kept_mib * 2**20)
        lookouts = [_InterlacingWatcher(part, recent_bytes) for part in parts]
        is_known_clean = 0 in earlier and not any(earlier)  # damaged parts have no share
        if is_known_clean or (watched and not earlier):
            with suppress(_Combed):
                return decide([lookout.watched_part() for lookout in lookouts])
            store.clear()
        parts = [lookout.decombed_part() for lookout in lookouts]
    if [*filter(None, earlier)] != [*filter(None, (part.statistics.get(_SHARE) for part in parts))]:
        store.clear()
    return decide(parts)


def detect_interlacing_around(probed: Probe, indices: Sequence[int] | np.ndarray) -> Probe:
    """``probed`` with the combing around the ascending frames ``indices``, to show frames of which there is no sample."""
    if probed._photo:
        return probed
    span = range(max(0, indices[0] - _AROUND), min(len(probed.pts_s), indices[-1] + _AROUND))
    return replace(probed, _combing=DecombPlan(span.start, find_decomb_letters(_stored_frames(probed, span), span)))


def _stored_frames(probed: Probe, span: range) -> Iterator[tuple[int, av.VideoFrame]]:
    """The frames of ``span`` that can be decoded, with their fields as they are."""
    return FrameReader(probed)._decode_sequentially([*span], {*span}, as_stored=True)


class _InterlacingWatcher:
    """Looks for combs in one ``part``. It remembers up to ``recent_bytes`` of the frames before a suspicion."""

    def __init__(self, part: SourceSegment, recent_bytes: float) -> None:
        self._part = replace(part, statistics=part.statistics | {_SHARE: 0.0})
        end_s = part.sampling.times_s[0] + part.sampling.duration_s + SAME_INSTANT_S
        self._span = range(part.sampling.indices[0], np.searchsorted(part.probed.pts_s, end_s))
        self._steps: deque[FieldMotion] = deque(maxlen=_STEPS)
        self._before = np.empty(0)
        self._seen = -1
        self._letters = ""
        self._lent: Iterator[av.VideoFrame] | None = None
        """The frames that are being watched, as long as they are watched as they are stored."""
        self._recent: deque[tuple[int, LumaColumns]] = deque()
        self._recent_bytes = recent_bytes
        self._finder: DecombLetterFinder | None = None

    def watched_part(self) -> SourceSegment:
        """The part, whose analysis raises :class:`_Combed` if it is combed."""
        return replace(self._part, probed=replace(self._part.probed, _lookout=self._inspect_frame, _lend=self._lend))

    def decombed_part(self) -> SourceSegment:
        """The part with its combing. Frames that were not watched yet are decoded for this."""
        probed = self._part.probed
        sampling = self._part.sampling
        unseen = range(max(self._span.start, self._seen + 1), sampling.indices[-1] + 1)
        with suppress(_Combed):
            for index, frame in FrameReader(probed)._decode_sequentially([*unseen], {*unseen}) if unseen else ():
                self._inspect_frame(index, frame)
        if not self._letters.strip("."):
            return self._part
        combing = DecombPlan(self._span.start, self._letters)
        indices = combing.resample_telecine(sampling.indices, probed.pts_s, sampling.fps)
        return replace(
            self._part,
            probed=replace(probed, _combing=combing),
            sampling=replace(sampling, indices=indices, times_s=probed.pts_s[indices]),
            statistics=self._part.statistics | {_SHARE: 1 - self._letters.count(".") / len(self._letters)},
        )

    def _lend(self) -> Iterator[av.VideoFrame] | None:
        def check(frame: av.VideoFrame) -> av.VideoFrame:
            if frame.interlaced_frame:  # it is deinterlaced before it is watched
                self._lent = None
            return frame

        probed = self._part.probed
        frames = probed._lend() if probed._lend else None
        self._lent = frames if probed.timed else None
        return None if frames is None else map(check, frames)

    def _inspect_frame(self, index: int, frame: av.VideoFrame) -> None:
        if index <= self._seen:
            return
        self._seen = index
        if self._lent is not None:
            self._look_at_stored(index, frame, self._lent)
        elif self._finder or self._part.probed.interlaced or self._suspects(index, sample_luma_columns(frame)):
            self._conclude(find_decomb_letters(_stored_frames(self._part.probed, self._span), self._span))

    def _look_at_stored(self, index: int, frame: av.VideoFrame, rest: Iterator[av.VideoFrame]) -> None:
        probed = self._part.probed
        columns = sample_luma_columns(frame)
        self._recent.append((index, columns))
        if self._finder is None and self._suspects(index, columns):
            self._finder = DecombLetterFinder(self._span)
            if forgotten := range(self._span.start, self._recent[0][0]):
                for at, earlier in _stored_frames(probed, forgotten):
                    self._finder.add(at, sample_luma_columns(earlier))
        while self._finder and self._recent:
            self._finder.add(*self._recent.popleft())
        if len(self._recent) * columns.luma.nbytes > self._recent_bytes:
            self._recent.popleft()
        if index == self._part.sampling.indices[-1]:
            self._recent.clear()
            if self._finder:
                unwatched = range(index + 1, self._span.stop)
                for at, later in FrameReader(probed)._select_wanted_frames(
                    chain([frame], rest), [*unwatched], {*unwatched}
                ):
                    self._finder.add(at, sample_luma_columns(later))
                self._conclude(self._finder.choose())

    def _suspects(self, index: int, columns: LumaColumns) -> bool:
        if index % _EVERY == 0:
            self._before = split_fields(columns)
        elif index % _EVERY == 1:
            self._steps.append(measure_field_motion(self._before, split_fields(columns)))
            return may_be_interlaced(self._steps)
        return False

    def _conclude(self, letters: str) -> None:
        self._seen = self._span.stop
        self._letters = letters
        if letters.strip("."):
            raise _Combed
