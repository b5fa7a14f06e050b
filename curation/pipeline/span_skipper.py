"""Leave the spans without a usable face out of a video's analysis.

A clean video is one segment, which is split here into *sub-segments* that are either analysed or skipped. A *look* is
face detection on one frame.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np

from faceloom.curation.analysis.census_scan import CensusFrames
from faceloom.curation.analysis.faceless_spans import (
    SKIPPED_KEY,
    FacelessSpanFinder,
    compute_usable_height_px,
    split_segment,
)
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.store.keys import get_looks_key
from faceloom.curation.analysis.store.tables import DAMAGE_TABLE, LOOKS_TABLE, SKIPPED_SPANS_TABLE
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.selection.every_second import TiledFaceTrack
from faceloom.curation.selection.tiles import FrameRejection, Tiling
from faceloom.shards.decisions.decisions import ReviewDecision
from faceloom.video.damage.decoding import DamageInspection
from faceloom.video.errors import VideoError
from faceloom.video.seeking import SAME_INSTANT_S

_LooksBySpan = dict[tuple[int, int], CensusFrames]
"""The looks in each span without a usable face. The keys are ascending ``(start, stop)`` ranges of sampled frames."""


class FacelessSpanSkipper:
    """Splits a segment into sub-segments with and without a usable face, and inspects only the former for damage.

    If any is skipped, analyse the sub-segments, and then ask :meth:`confirm_clean` whether the result is valid.

    Args:
        trims: The samples that reviewers have trimmed by hand. A span that overlaps one is not skipped, because such a sample
            needs the shots, the people and the checks for damage and interlacing, like any other.
        is_inspected: Whether an earlier build has found the whole segment free of damage.

    Attributes:
        analysed: The sub-segments to analyse. Their frames are borrowed from the inspection, so reading them raises
            :class:`VideoError` where it meets damage.
        skipped: The sub-segments without a usable face, each with its looks. If there are none, ``analysed`` is empty
            too.
    """

    def __init__(
        self,
        segment: SourceSegment,
        finder: FaceFinder,
        config: CurationConfig,
        store: AnalysisStore,
        *,
        trims: Sequence[ReviewDecision],
        is_inspected: bool,
    ) -> None:
        self._store = store
        self._key = [*get_looks_key(segment, config), compute_usable_height_px(config)]
        if (looks_by_span := self._read_earlier_looks(segment, config)) is None:
            looks_by_span = _find_faceless_spans(segment, finder, config)
        self._spans = [*looks_by_span]
        skipped_by_span = {
            span: replace(subsegment, skip_census=looks_by_span[span])
            for span, subsegment in zip(self._spans, _list_skipped_segments(segment, self._spans), strict=True)
            if not _overlaps_trim(subsegment, trims)
        }
        self.skipped = [*skipped_by_span.values()]
        self.analysed: list[SourceSegment] = []
        self._inspections: list[DamageInspection] = []
        for subsegment in split_segment(segment, [*skipped_by_span]) if self.skipped else ():
            if subsegment.statistics[SKIPPED_KEY]:
                continue
            if is_inspected or store.peek(DAMAGE_TABLE, _get_damage_key(subsegment)) is not None:
                self.analysed.append(subsegment)
                continue

            # The sub-segment also has source frames after its last sampled one.
            first = int(subsegment.sampling.indices[0])
            last = int(np.searchsorted(segment.probed.pts_s, subsegment.end_s - SAME_INSTANT_S)) - 1
            self._inspections.append(inspection := DamageInspection(segment.probed, first, last))
            self.analysed.append(
                replace(subsegment, probed=replace(subsegment.probed, supply_frames=inspection.lend_frames))
            )

    def confirm_clean(self, clock: StepClock) -> bool:
        """Finish inspecting the analysed sub-segments, and return whether they are free of damage. If so, store that."""
        for inspection in self._inspections:
            with clock.step("probe"):
                inspection.finish()
            if inspection.has_found_damage:
                return False
        for segment in self.analysed:
            self._store.record_result(DAMAGE_TABLE, _get_damage_key(segment), [])
        return True

    def record_spans(self) -> None:
        """Store the spans without a usable face, even if there are none, so that a later build need not look again."""
        self._store.record_result(SKIPPED_SPANS_TABLE, self._key, self._spans)

    def _read_earlier_looks(self, segment: SourceSegment, config: CurationConfig) -> _LooksBySpan | None:
        """Return the spans and looks that an earlier build stored for these settings, or None if any is missing."""
        if (spans := self._store.peek(SKIPPED_SPANS_TABLE, self._key)) is None:
            return None
        looks_by_span = {}
        for span, subsegment in zip(spans, _list_skipped_segments(segment, spans), strict=True):
            if (looks := self._store.peek(LOOKS_TABLE, get_looks_key(subsegment, config))) is None:
                return None
            looks_by_span[span] = looks
        return looks_by_span


def _find_faceless_spans(segment: SourceSegment, finder: FaceFinder, config: CurationConfig) -> _LooksBySpan:
    """Look for faces in a segment, and return the spans without a usable one."""
    span_finder = FacelessSpanFinder(segment, finder, config)
    try:
        spans = span_finder.find_spans()
    except VideoError:  # The analysis of the whole segment finds and names the damage.
        return {}
    return dict(zip(spans, map(span_finder.get_looks, _list_skipped_segments(segment, spans)), strict=True))


def _list_skipped_segments(segment: SourceSegment, spans: Sequence[tuple[int, int]]) -> list[SourceSegment]:
    """Return the sub-segment for each of the ascending ``spans``."""
    return [subsegment for subsegment in split_segment(segment, spans) if subsegment.statistics[SKIPPED_KEY]]


def _overlaps_trim(segment: SourceSegment, trims: Sequence[ReviewDecision]) -> bool:
    """Return whether a reviewer has trimmed a sample from some of a segment's time."""
    # The times of a trim count from the file's first frame.
    start_s, end_s = np.array([segment.sampling.times_s[0], segment.end_s]) - segment.probed.pts_s[0]
    return any(start_s < t1_s and t0_s < end_s for t0_s, t1_s in (trim.places[0].span_s for trim in trims))


def _get_damage_key(segment: SourceSegment) -> list[object]:
    """Return the key under which the store notes that a sub-segment is free of damage. "piece" is its stored tag."""
    return ["piece", segment.sampling.times_s[0], segment.end_s]


def relabel_margins(tiled_shots: Sequence[Sequence[TiledFaceTrack]]) -> Iterator[Sequence[TiledFaceTrack]]:
    """Yield the face tracks of each shot, but give a short shot beside a skipped segment that segment's rejection reason.

    Such a shot is only the margin of a faceless span. It seems short because the rest was skipped.
    """
    for index, shot in enumerate(tiled_shots):
        face_track = shot[0].face_track
        neighbours = (other[0].face_track for other in tiled_shots[max(0, index - 1) : index + 2])
        skipped = next((other for other in neighbours if other.segment.statistics.get(SKIPPED_KEY)), None)
        if skipped is None or face_track.rejection is None or face_track.rejection.rule != "shot_too_short":
            yield shot
            continue
        assert skipped.rejection is not None
        losses: list[FrameRejection | None] = [FrameRejection(skipped.rejection, skipped.cause)] * len(
            face_track.sampling.indices
        )
        yield [TiledFaceTrack(replace(face_track, rejection=skipped.rejection, cause=skipped.cause), Tiling(losses))]
