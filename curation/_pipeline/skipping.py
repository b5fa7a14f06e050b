"""Leave the spans without a usable face out of a clip's analysis.

A *part* is a run of frames with one frame size and no damage. A clean clip is one part, which is split here into
*pieces* that are either analysed or skipped. A *look* is face detection on one frame, and the *store* is the cache of a
clip's analysis results. A *lane* is one face through one shot, or a time span without any.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np

from faceloom.curation._analyse.first_look import (
    SKIPPED_KEY,
    FacelessSpanFinder,
    compute_usable_height_px,
    split_part,
)
from faceloom.curation._analyse.footage import get_looks_key
from faceloom.curation._analyse.parts import SourceSegment
from faceloom.curation._analyse.store import AnalysisStore
from faceloom.curation._analyse.tables import DAMAGE_TABLE, LOOKS_TABLE, SKIPPED_SPANS_TABLE
from faceloom.curation._select.every_second import TiledLane
from faceloom.curation._select.tiles import FrameRejection, Tiling
from faceloom.curation.character._faces import FaceFinder
from faceloom.curation.config import CurationConfig
from faceloom.curation.footage._damage.decoding import DamageInspection
from faceloom.curation.footage.seeking import SAME_INSTANT_S
from faceloom.curation.footage.video import VideoError


class FacelessSpanSkipper:
    """Splits a part into pieces with and without a usable face, and inspects only the former for damage.

    If any piece is skipped, analyse the pieces, and then ask :meth:`confirm_clean` whether the result is valid.

    Args:
        is_inspected: Whether an earlier build has found the whole part free of damage.

    Attributes:
        analysed: The pieces to analyse. Their frames are borrowed from the inspection, so reading them raises
            :class:`VideoError` where it meets damage.
        skipped: The pieces without a usable face, each with its looks. If there are none, ``analysed`` is empty too.
    """

    def __init__(
        self,
        part: SourceSegment,
        finder: FaceFinder,
        config: CurationConfig,
        store: AnalysisStore,
        *,
        is_inspected: bool,
    ) -> None:
        self._store = store
        self._key = [*get_looks_key(part, config), compute_usable_height_px(config)]
        self._spans, pieces = self._read_earlier_pieces(part, config) or _find_pieces(part, finder, config)
        self.skipped = [piece for piece in pieces if piece.statistics[SKIPPED_KEY]]
        self.analysed: list[SourceSegment] = []
        self._inspections: list[DamageInspection] = []
        for piece in pieces if self.skipped else ():
            if piece.statistics[SKIPPED_KEY]:
                continue
            if is_inspected or store.peek(DAMAGE_TABLE, _get_damage_key(piece)) is not None:
                self.analysed.append(piece)
                continue

            # The piece also has source frames after its last sampled one.
            first = int(piece.sampling.indices[0])
            last = int(np.searchsorted(part.probed.pts_s, piece.end_s - SAME_INSTANT_S)) - 1
            self._inspections.append(inspection := DamageInspection(part.probed, first, last))
            self.analysed.append(replace(piece, probed=replace(piece.probed, _lend=inspection.lend_frames)))

    def confirm_clean(self) -> bool:
        """Finish inspecting the analysed pieces, and return whether they are free of damage. If so, store that."""
        for inspection in self._inspections:
            inspection.finish()
            if inspection.has_found_damage:
                return False
        for piece in self.analysed:
            self._store.record_result(DAMAGE_TABLE, _get_damage_key(piece), [])
        return True

    def record_spans(self) -> None:
        """Store which spans were skipped, even if none was, so that a later build need not look again."""
        self._store.record_result(SKIPPED_SPANS_TABLE, self._key, self._spans)

    def _read_earlier_pieces(
        self, part: SourceSegment, config: CurationConfig
    ) -> tuple[list[tuple[int, int]], list[SourceSegment]] | None:
        """Return the skipped spans and all pieces that an earlier build stored for these settings, or None."""
        if (spans := self._store.peek(SKIPPED_SPANS_TABLE, self._key)) is None:
            return None
        pieces = split_part(part, spans)
        for index, piece in enumerate(pieces):
            if piece.statistics[SKIPPED_KEY]:
                if (looks := self._store.peek(LOOKS_TABLE, get_looks_key(piece, config))) is None:
                    return None
                pieces[index] = replace(piece, looks=looks)
        return spans, pieces


def _find_pieces(
    part: SourceSegment, finder: FaceFinder, config: CurationConfig
) -> tuple[list[tuple[int, int]], list[SourceSegment]]:
    """Look for faces in a part, and return the spans to skip and all pieces."""
    span_finder = FacelessSpanFinder(part, finder, config)
    try:
        spans = span_finder.find_spans()
    except VideoError:  # The analysis of the whole part finds and names the damage.
        spans = []
    return spans, [
        replace(piece, looks=span_finder.get_looks(piece)) if piece.statistics[SKIPPED_KEY] else piece
        for piece in split_part(part, spans)
    ]


def _get_damage_key(piece: SourceSegment) -> list[object]:
    """Return the key under which the store notes that a piece is free of damage."""
    return ["piece", piece.sampling.times_s[0], piece.end_s]


def relabel_margins(tiled_shots: Sequence[Sequence[TiledLane]]) -> Iterator[Sequence[TiledLane]]:
    """Yield the lanes of each shot, but give a short shot beside a skipped piece the rejection reason of that piece.

    Such a shot is only the margin of a faceless span. It seems short because the rest was skipped.
    """
    for index, shot in enumerate(tiled_shots):
        lane = shot[0].lane
        neighbours = (other[0].lane for other in tiled_shots[max(0, index - 1) : index + 2])
        skipped = next((other for other in neighbours if other.part.statistics.get(SKIPPED_KEY)), None)
        if skipped is None or lane.ended is None or lane.ended.rule != "shot_too_short":
            yield shot
            continue
        assert skipped.ended is not None
        losses: list[FrameRejection | None] = [FrameRejection(skipped.ended, skipped.cause)] * len(
            lane.sampling.indices
        )
        yield [TiledLane(replace(lane, ended=skipped.ended, cause=skipped.cause), Tiling(losses))]
