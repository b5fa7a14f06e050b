"""Carry reviewers' decisions over to other files with the same footage: with the same bytes, trimmed, or in another
quality.

A decision names *places*, which are time spans of one face in a source. Files with the same bytes are found by their
checksum, which is called ``file`` here. Other copies are found by the signatures of the tracks.

A place is *pinned* if it stores the checksum of a video that no longer has that name. It then applies only to the
samples of that video.

A place has its source's ``dataset`` and key (``source``), the id of the ``sample`` that the reviewer saw, and, if it is
pinned, the checksum ``file``. A decision's action may ``drop`` or ``keep`` footage, give it a ``caption``, or ``cut`` a
new sample from it, which replaces the sample at the decision's ``others``. A trim thus moves a sample to other times. A
place's *origin* (``origin_s``) is the time span that its sample had before any trim. A decision with an origin follows
that sample through trims, and does not apply to another sample that a trim moves to the same times.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.codes import factorize
from faceloom.duplicates.choice import list_alignments
from faceloom.duplicates.copies import find_alignments, is_same_footage_in
from faceloom.duplicates.renamed_sources import SourceRenaming
from faceloom.duplicates.tracks import SCHEMA, TRACKS_TABLE, join_signatures, list_versions, parse_tracks
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS, Catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.origins import is_at_origin
from faceloom.shards.decisions.places import FaceSpanIndex, get_face_span, is_same_face, read_sample_spans
from faceloom.shards.side_tables.signatures import LOOKS_PER_S

_MARGINS_S = {"drop": -1 / LOOKS_PER_S, "keep": 1 / LOOKS_PER_S}
"""How much a traced place is widened at each end, by action. Copies are aligned only to the nearest look, and a drop
must not reach the next sample, while a keep must cover its own.
"""
_MAX_FRAMING_SHIFT = 0.03
"""How far the face box in a copy may differ, as a fraction of the frame, for a reviewer's crop to remain valid."""


class _PlaceCopy(NamedTuple):
    """The footage of a reviewed place in another file.

    Attributes:
        is_whole: Whether the copy covers the whole time span of the reviewed place.
        is_framed_alike: Whether the copy is not mirrored, and has the face at nearly the same position.
        offset_s: How much later the footage comes in the copy.
    """

    place: FaceSpan
    is_whole: bool
    is_framed_alike: bool
    offset_s: float


def is_about_footage(decision: ReviewDecision) -> bool:
    """Return whether a decision is about a sample (stored as ``clip``), a shot or a stretch (a time span). Others
    follow a person's face or a still's id instead.
    """
    return decision.of in ("clip", "shot", "stretch")


class DecisionTracer:
    """Finds where the footage of ``decisions``, which were made on the old side of ``renaming``, is on its new side.

    A place without a time, or in a video without a known checksum, is left as it is.

    Args:
        renaming: Describes the two sides, which are two datasets, or the old and the new blocks of one. ``earlier`` and
            ``dataset`` are their folders, and ``old`` and ``new`` their ledger rows. ``before`` and ``sources`` map the
            old and the current sources to their checksums, and ``by_file`` maps a checksum to the new sources.

    Raises:
        UserError: If a dataset is damaged.
    """

    def __init__(self, renaming: SourceRenaming, decisions: Sequence[ReviewDecision]) -> None:
        self._renaming = renaming
        places = [
            place for decision in filter(is_about_footage, decisions) for place in (*decision.places, *decision.others)
        ]
        is_reviewed_source = pc.field("source_key").isin(pa.array({place.source for place in places}, pa.string()))
        self._old_rows = renaming.old.filter(is_reviewed_source)
        old_checksums, self._new_checksums = (
            {row["clip_id"]: row["file"] for row in rows.to_pylist()}
            for rows in (self._old_rows, renaming.new.filter(is_reviewed_source))
        )
        self._is_inherited = renaming.earlier != renaming.dataset
        """Whether the decisions come from another dataset, in which a sample id may stand for other footage."""
        checksum_by_sample = old_checksums if self._is_inherited else old_checksums | self._new_checksums
        self._checksum_by_sample = checksum_by_sample
        self._files = dict[FaceSpan, str]()
        """The checksum of the video that the reviewer saw at each place."""
        for place in (candidate for candidate in places if candidate.t0_s is not None):
            if (
                checksum := place.file
                or checksum_by_sample.get(place.sample)
                or renaming.before.get((place.dataset, place.source))
            ):
                self._files[place] = checksum
        self._copies = defaultdict[FaceSpan, list[_PlaceCopy]](list)
        for place, copy in self._search():
            self._copies[place].append(copy)
        self._carried_trims = defaultdict[str, list[tuple[FaceSpan, _PlaceCopy]]](list)
        """The place of each trim that is carried over, with its copy, by the checksum of the reviewed video."""
        for trim in (decision for decision in decisions if decision.action == "cut"):
            for place in trim.places:
                for copy in self._list_trim_copies(place, trim):
                    self._carried_trims[self._files[place]].append((place, copy))

    def trace_decision(self, decision: ReviewDecision) -> ReviewDecision:
        """Return ``decision`` with all places that now show its footage. Places in overwritten videos are pinned, and
        come last.
        """
        if not is_about_footage(decision):
            return decision
        places, others = (
            tuple(
                sorted(
                    dict.fromkeys(
                        new_place for old_place in old_places for new_place in self._trace_place(old_place, decision)
                    ),
                    key=lambda place: bool(place.file),
                )
            )
            for old_places in (decision.places, decision.others)
        )
        return decision.model_copy(update={"places": places, "others": others})

    def _trace_place(self, place: FaceSpan, decision: ReviewDecision) -> Iterator[FaceSpan]:
        """Yield the place itself, adjusted if necessary, and then its counterparts in identical files and in other
        copies.
        """
        if (checksum := self._files.get(place)) is None:
            yield place
            return
        source = (place.dataset, place.source)
        current_checksums = self._renaming.sources
        is_unchanged = self._is_unchanged(place)
        other_names = [name for name in self._renaming.by_file.get(checksum, ()) if name != source or not is_unchanged]

        # The place stays if its video is unchanged, if it is already pinned, or if neither its video nor its name is
        # there now. Otherwise the video was renamed or overwritten, and the place is pinned.
        if is_unchanged and self._is_inherited and self._new_checksums.get(place.sample) != checksum:
            # Forget the sample's id, because this dataset may use it for other footage.
            yield place.model_copy(update={"sample": None})
        elif is_unchanged or place.file or not (other_names or source in current_checksums):
            yield place
        else:
            yield from self._pin_place(place, checksum, decision)

        for dataset, key in other_names:
            yield place.model_copy(update={"dataset": dataset, "source": key, "sample": None, "file": None})

        if decision.action == "cut":
            for copy in self._list_trim_copies(place, decision):
                yield copy.place.model_copy(update=_widen_span(copy.place.span_s, 0.0))
        else:
            yield from self._trace_into_copies(place, decision)

    def _is_unchanged(self, place: FaceSpan) -> bool:
        """Return whether the video that the reviewer saw at ``place`` still has that name."""
        return not place.file and self._renaming.sources.get((place.dataset, place.source)) == self._files[place]

    def _list_trim_copies(self, place: FaceSpan, trim: ReviewDecision) -> list[_PlaceCopy]:
        """Return the copies of a trim's place to which the trim is carried over.

        A trim makes a new sample, which would be duplicated if the trim applied to both the reviewed video and a copy. So
        it is carried over only if that video is no longer there under its name. The copy must also cover the whole
        place and, if the reviewer chose a crop, have the same framing.
        """
        return [
            copy
            for copy in self._copies[place]
            if not self._is_unchanged(place) and copy.is_whole and (trim.crop is None or copy.is_framed_alike)
        ]

    def _trace_into_copies(self, place: FaceSpan, decision: ReviewDecision) -> Iterator[FaceSpan]:
        """Yield the counterparts in other copies of the place of a drop, a keep or a caption."""
        margin_s = _MARGINS_S.get(decision.action, 0.0)

        # `moves` are the copies to which a trim of this decision's sample is carried over. The decision follows the
        # sample there, even if the copy lacks the time span that the reviewer saw when deciding.
        moves = [
            copy
            for trim_place, copy in self._carried_trims[self._files[place]]
            if decision.of == "clip"
            and trim_place.origin_s
            and is_at_origin(place.origin_s or place.span_s, trim_place.origin_s)
            and is_same_face(place.face, trim_place.face)
        ]
        for move in moves:
            yield move.place.model_copy(update=_widen_span(_shift_span(place.span_s, move.offset_s), margin_s))

        for copy in self._copies[place]:
            times = _widen_span(copy.place.span_s, margin_s)
            if times["t1_s"] == times["t0_s"]:
                continue
            if place.origin_s == place.span_s:
                # The reviewer saw a sample that no trim had moved. Give the copy's place its own span as its origin, so
                # that the decision does not apply to another sample that a trim moves there.
                yield copy.place.model_copy(update={**times, "origin_s": (times["t0_s"], times["t1_s"])})
            elif not place.origin_s or not any(
                (move.place.dataset, move.place.source) == (copy.place.dataset, copy.place.source)
                and is_at_origin(move.place.span_s, copy.place.span_s)
                for move in moves
            ):
                # No trim puts the sample here in this copy, so the decision means the footage that the reviewer saw.
                yield copy.place.model_copy(update={**times, "origin_s": None})

    def _pin_place(self, place: FaceSpan, checksum: str, decision: ReviewDecision) -> Iterator[FaceSpan]:
        """Yield ``place`` pinned to the video with ``checksum``, once for each of that video's samples there, or once
        without a sample.

        The decision thus still applies to those samples if they are restored.
        """
        samples, index = self._old_samples

        # A caption goes only to the samples of which the place covers more than half. For other actions, any overlap
        # counts.
        sample_ids = (
            samples["clip_id"]
            .take(index.find_overlapping(place, 0.5 if decision.action == "caption" else 0.0))
            .to_pylist()
        )
        for sample in [
            sample_id for sample_id in sample_ids if self._checksum_by_sample.get(sample_id) == checksum
        ] or [None]:
            yield place.model_copy(update={"sample": sample, "file": checksum})

    @cached_property
    def _old_samples(self) -> tuple[pa.Table, FaceSpanIndex]:
        """The old samples in the blocks that have reviewed sources, and an index of their places."""
        samples = read_sample_spans(self._renaming.earlier, self._old_rows["part"].unique().to_pylist())
        return samples, FaceSpanIndex(samples)

    def _search(self) -> Iterator[tuple[FaceSpan, _PlaceCopy]]:
        """Yield each reviewed place with each of its copies in the videos that are new under their name.

        Unless the dataset has ``copies.keep=best``, only copies with the same source key count.
        """
        renaming = self._renaming
        new_rows = self._renaming.new
        rows = zip(*(new_rows[name].to_pylist() for name in ("dataset", "source_key", "file")), strict=True)
        new_rows = new_rows.filter(
            np.array([renaming.before.get((dataset, key)) != checksum for dataset, key, checksum in rows], bool)
        )
        searches_all_sources = DatasetRecord.load(renaming.dataset).config.get("copies", {}).get("keep") == "best"
        new_rows = (
            new_rows
            if searches_all_sources
            else new_rows.filter(pc.is_in(new_rows["source_key"], self._old_rows["source_key"]))
        )
        if not len(new_rows) or not (reviewed_batches := list(_iter_tracks(renaming.earlier, self._old_rows))):
            return

        # Find the old tracks at each place, and compare only these with the new tracks.
        old_tracks = pa.concat_tables(reviewed_batches)
        index = FaceSpanIndex(old_tracks)
        checksums = old_tracks["file"].to_pylist()
        places_by_track = defaultdict(list)

        # Clear `file` and `sample`, because the index would look a pinned place up by its sample id and not by its
        # time.
        for place, checksum in self._files.items():
            for row in index.find_overlapping(place.model_copy(update={"file": None, "sample": None})).tolist():
                if checksums[row] == checksum:
                    places_by_track[row].append(place)
        for tracks in _iter_tracks(renaming.dataset, new_rows) if places_by_track else ():
            for place, copy in _find_place_copies(
                pa.concat_tables([old_tracks.take(list(places_by_track)), tracks]), list(places_by_track.values())
            ):
                if searches_all_sources or copy.place.source == place.source:
                    yield place, copy


def _shift_span(span_s: tuple[float, float], offset_s: float) -> tuple[float, float]:
    """Return a time span that is later by ``offset_s``, rounded to milliseconds."""
    offset_s = round(offset_s, 3)  # Origins that differ by a millisecond must stay different.
    return round(span_s[0] + offset_s, 3), round(span_s[1] + offset_s, 3)


def _widen_span(span_s: tuple[float, float], margin_s: float) -> dict[str, float]:
    """Return the ``t0_s`` and ``t1_s`` of a time span with a margin at each end, starting no earlier than the video."""
    t0_s = round(max(0.0, span_s[0] - margin_s), 3)
    return {"t0_s": t0_s, "t1_s": max(t0_s, round(span_s[1] + margin_s, 3))}


def _iter_tracks(root: Path, rows: pa.Table) -> Iterator[pa.Table]:
    """Yield the tracks of the ledger ``rows``, a few blocks at a time, with their checksum, face box and time span.

    Tracks without a checksum or a time are skipped, and an incomplete dataset yields nothing.
    """
    record = DatasetRecord.load(root)
    blocks = rows["part"].unique().to_pylist()

    # The catalogue caches each block's table of tracks. It takes the record's `ledger` as the versions by which it
    # tells whether a cached table is valid.
    catalogue = Catalogue(root, record.model_copy(update={"ledger": list_versions(root, record)}))
    for batch_blocks in (
        blocks[start : start + VOLUME_BLOCKS] for start in range(0, len(blocks) * record.complete, VOLUME_BLOCKS)
    ):
        tracks = pa.concat_tables(
            [SCHEMA.empty_table(), *catalogue.read_blocks(TRACKS_TABLE, batch_blocks)], promote_options="default"
        )
        batch_rows = rows.filter(pc.field("part").isin(batch_blocks))
        samples = read_sample_spans(root, batch_blocks)
        tracks = with_columns(
            tracks,
            file=batch_rows["file"].take(pc.index_in(tracks["clip_id"], batch_rows["clip_id"])),
            face=samples["face"].take(pc.index_in(tracks["track_id"], samples["track"])),
            t0_s=tracks["start_s"],
            t1_s=pc.add(tracks["start_s"], pc.divide(tracks["looks"], float(LOOKS_PER_S))),
            pictures_per_s=tracks["source_fps"],
        )
        yield tracks.filter(pc.field("file").is_valid() & pc.field("t0_s").is_valid())


def _find_place_copies(tracks: pa.Table, places: Sequence[Sequence[FaceSpan]]) -> Iterator[tuple[FaceSpan, _PlaceCopy]]:
    """Yield each reviewed place with each of its copies among the new tracks.

    Args:
        tracks: The reviewed tracks, followed by the new tracks.
        places: The places in each of the reviewed tracks.
    """
    signatures = join_signatures(tracks)
    file_codes = factorize(tracks["file"])

    # Compare only reviewed tracks with new ones, and never two of the same file. In an alignment, look `t` of track `a`
    # shows the same moment as look `t + offset` of track `b`.
    if not (
        alignments := find_alignments(signatures, file_codes, np.arange(len(tracks)) >= len(places), pairwise=True)
    ):
        return
    # Use the checksum as the dataset's name, because only segments of the same file may count as adjoining.
    parsed_tracks = dict(enumerate(parse_tracks(with_columns(tracks, dataset=tracks["file"]))))
    rows = tracks.select(["dataset", "source_key", "t0_s", "t1_s", "face", "looks"]).to_pylist()

    # `list_alignments` gives each alignment in both directions, and continues it into adjoining segments. Only the
    # direction from a reviewed track to a new one is used below.
    for alignment in (
        alignment
        for track_alignments in list_alignments(signatures, alignments, parsed_tracks).values()
        for alignment in track_alignments
    ):
        old_track = rows[alignment.a]
        new_track = rows[alignment.b]
        offset_s = new_track["t0_s"] - old_track["t0_s"] + alignment.offset / LOOKS_PER_S
        is_framed_alike = not alignment.mirrored and np.allclose(
            old_track["face"] or 0, new_track["face"] or 0, atol=_MAX_FRAMING_SHIFT
        )
        for place in places[alignment.a] if alignment.a < len(places) <= alignment.b else ():
            # Shift the place to the new file's time, and trim it to what both tracks cover. Then check that the faces
            # match in just that span, because a copy may have been edited.
            t0_s, t1_s = (time_s + offset_s for time_s in place.span_s)
            t0_s = max(t0_s, new_track["t0_s"], old_track["t0_s"] + offset_s)
            t1_s = min(t1_s, new_track["t1_s"], old_track["t1_s"] + offset_s)
            looks = range(*(round((time_s - offset_s - old_track["t0_s"]) * LOOKS_PER_S) for time_s in (t0_s, t1_s)))
            if looks and is_same_footage_in(signatures, alignment, looks):
                is_whole = t1_s - t0_s >= place.span_s[1] - place.span_s[0] - 1 / LOOKS_PER_S

                # A place without a face box means everybody in the frame, and its copy gets no box either.
                copy_place = get_face_span(
                    new_track | {"t0_s": t0_s, "t1_s": t1_s, "face": place.face and new_track["face"]}
                )
                origin_s = place.origin_s and _shift_span(place.origin_s, offset_s)
                copy_place = copy_place.model_copy(update={"origin_s": origin_s})
                yield place, _PlaceCopy(copy_place, is_whole, is_framed_alike, offset_s)
