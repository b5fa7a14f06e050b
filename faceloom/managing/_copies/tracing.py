"""Finds the footage that reviewers saw in other files: with the same bytes, trimmed, or in another quality."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.codes import factorize
from faceloom.managing._copies.choice import list_alignments
from faceloom.managing._copies.copies import find_alignments, holds_in
from faceloom.managing._copies.renaming import SourceRenaming
from faceloom.managing._copies.tracks import SCHEMA, TRACKS_TABLE, join_signatures, list_versions, parse_tracks
from faceloom.shards._decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards._decisions.places import FaceSpanIndex, get_face_span, read_sample_spans
from faceloom.shards._format.catalogue import VOLUME_BLOCKS, Catalogue
from faceloom.shards._side_tables.signatures import LOOKS_PER_S
from faceloom.shards.dataset import DatasetRecord

_MARGINS_S = {"drop": -1 / LOOKS_PER_S, "keep": 1 / LOOKS_PER_S}
"""Copies are aligned to a look. So a drop must not reach the next clip, and a keep must cover its own."""
_SAME_FRAMING = 0.03
"""By this share of the frame, the face in a copy may lie elsewhere for a reviewer's crop to hold."""


class _Copy(NamedTuple):
    place: FaceSpan
    is_whole: bool
    is_framed_alike: bool


def is_about_footage(decision: ReviewDecision) -> bool:
    """Other decisions follow a person's face, or a still's id."""
    return decision.of in ("clip", "shot", "stretch")


class DecisionTracer:
    """Traces the places of ``decisions`` from the old side of ``renaming`` to its new side. Raises ``UserError`` for damage.

    A place without a time, or in a file without a checksum, stays as it is.
    """

    def __init__(self, renaming: SourceRenaming, decisions: Sequence[ReviewDecision]) -> None:
        self._renaming = renaming
        places = [place for each in filter(is_about_footage, decisions) for place in (*each.places, *each.others)]
        is_named = pc.field("source_key").isin(pa.array({place.source for place in places}, pa.string()))
        self._old = renaming.old.filter(is_named)
        of_old, self._of_new = (
            {row["clip_id"]: row["file"] for row in rows.to_pylist()}
            for rows in (self._old, renaming.new.filter(is_named))
        )
        self._is_inherited = renaming.earlier != renaming.dataset
        of_rows = of_old if self._is_inherited else of_old | self._of_new
        self._of_rows = of_rows
        self._files = dict[FaceSpan, str]()
        for place in (each for each in places if each.t0_s is not None):
            if file := place.file or of_rows.get(place.sample) or renaming.before.get((place.dataset, place.source)):
                self._files[place] = file
        self._copies = defaultdict[FaceSpan, list[_Copy]](list)
        for place, copy in self._search():
            self._copies[place].append(copy)

    def trace_decision(self, decision: ReviewDecision) -> ReviewDecision:
        """``decision`` at all places that show its footage now. Its places in overwritten videos get their ``file``."""
        if not is_about_footage(decision):
            return decision
        places, others = (
            tuple(
                sorted(
                    dict.fromkeys(new for old in side for new in self._trace(old, decision)),
                    key=lambda at: bool(at.file),
                )
            )
            for side in (decision.places, decision.others)
        )
        return decision.model_copy(update={"places": places, "others": others})

    def _trace(self, place: FaceSpan, decision: ReviewDecision) -> Iterator[FaceSpan]:
        if (file := self._files.get(place)) is None:
            yield place
            return
        source = (place.dataset, place.source)
        now = self._renaming.sources
        is_here = not place.file and now.get(source) == file
        names = [name for name in self._renaming.by_file.get(file, ()) if name != source or not is_here]
        if is_here and self._is_inherited and self._of_new.get(place.sample) != file:
            yield place.model_copy(update={"sample": None})  # this dataset may give that id to other footage
        elif is_here or place.file or not (names or source in now):
            yield place
        else:
            yield from self._pin(place, file, decision)
        for dataset, key in names:
            yield place.model_copy(update={"dataset": dataset, "source": key, "sample": None, "file": None})
        for copy in self._copies[place]:
            margin_s = _MARGINS_S.get(decision.action, 0.0)
            (t0_s, t1_s) = copy.place.span_s
            can_cut = not is_here and copy.is_whole and (decision.crop is None or copy.is_framed_alike)
            if t1_s - t0_s + 2 * margin_s > 0 and (decision.action != "cut" or can_cut):
                times = {"t0_s": round(max(0.0, t0_s - margin_s), 3), "t1_s": round(t1_s + margin_s, 3)}
                yield copy.place.model_copy(update=times)

    def _pin(self, place: FaceSpan, file: str, decision: ReviewDecision) -> Iterator[FaceSpan]:
        """It goes on holding for the samples of that file, in case they are restored."""
        samples, index = self._old_samples
        ids = (
            samples["clip_id"]
            .take(index.find_overlapping(place, 0.5 if decision.action == "caption" else 0.0))
            .to_pylist()
        )
        for sample in [each for each in ids if self._of_rows.get(each) == file] or [None]:
            yield place.model_copy(update={"sample": sample, "file": file})

    @cached_property
    def _old_samples(self) -> tuple[pa.Table, FaceSpanIndex]:
        samples = read_sample_spans(self._renaming.earlier, self._old["part"].unique().to_pylist())
        return samples, FaceSpanIndex(samples)

    def _search(self) -> Iterator[tuple[FaceSpan, _Copy]]:
        """Compare the reviewed tracks with the tracks of files that are new under their names."""
        renaming = self._renaming
        new = self._renaming.new
        rows = zip(*(new[name].to_pylist() for name in ("dataset", "source_key", "file")), strict=True)
        new = new.filter(np.array([renaming.before.get((dataset, key)) != file for dataset, key, file in rows], bool))
        is_anywhere = DatasetRecord.load(renaming.dataset).config.get("copies", {}).get("keep") == "best"
        new = new if is_anywhere else new.filter(pc.is_in(new["source_key"], self._old["source_key"]))
        if not len(new) or not (reviewed := list(_read_tracks(renaming.earlier, self._old))):
            return
        old = pa.concat_tables(reviewed)
        index = FaceSpanIndex(old)
        files = old["file"].to_pylist()
        asked = defaultdict(list)
        for place, file in self._files.items():
            for row in index.find_overlapping(place.model_copy(update={"file": None, "sample": None})).tolist():
                if files[row] == file:
                    asked[row].append(place)
        for tracks in _read_tracks(renaming.dataset, new) if asked else ():
            for place, copy in _align(pa.concat_tables([old.take(list(asked)), tracks]), list(asked.values())):
                if is_anywhere or copy.place.source == place.source:
                    yield place, copy


def _read_tracks(root: Path, rows: pa.Table) -> Iterator[pa.Table]:
    """The tracks of ``rows``, some blocks at a time, each with its ``file`` and its place."""
    record = DatasetRecord.load(root)
    parts = rows["part"].unique().to_pylist()
    catalogue = Catalogue(root, record.model_copy(update={"ledger": list_versions(root, record)}))
    for some in (parts[at : at + VOLUME_BLOCKS] for at in range(0, len(parts) * record.complete, VOLUME_BLOCKS)):
        tracks = pa.concat_tables(
            [SCHEMA.empty_table(), *catalogue.read_blocks(TRACKS_TABLE, some)], promote_options="default"
        )
        own = rows.filter(pc.field("part").isin(some))
        samples = read_sample_spans(root, some)
        tracks = with_columns(
            tracks,
            file=own["file"].take(pc.index_in(tracks["clip_id"], own["clip_id"])),
            face=samples["face"].take(pc.index_in(tracks["track_id"], samples["track"])),
            t0_s=tracks["start_s"],
            t1_s=pc.add(tracks["start_s"], pc.divide(tracks["looks"], float(LOOKS_PER_S))),
            pictures_per_s=tracks["source_fps"],
        )
        yield tracks.filter(pc.field("file").is_valid() & pc.field("t0_s").is_valid())


def _align(tracks: pa.Table, places: Sequence[Sequence[FaceSpan]]) -> Iterator[tuple[FaceSpan, _Copy]]:
    """The first ``tracks`` have these ``places``, and the others are searched for them."""
    signatures = join_signatures(tracks)
    files = factorize(tracks["file"])
    if not (found := find_alignments(signatures, files, np.arange(len(tracks)) >= len(places), pairwise=True)):
        return
    # Only pieces of one file adjoin.
    parsed = dict(enumerate(parse_tracks(with_columns(tracks, dataset=tracks["file"]))))
    rows = tracks.select(["dataset", "source_key", "t0_s", "t1_s", "face", "looks"]).to_pylist()
    for each in (each for own in list_alignments(signatures, found, parsed).values() for each in own):
        old, new = rows[each.a], rows[each.b]
        later_s = new["t0_s"] - old["t0_s"] + each.offset / LOOKS_PER_S
        is_alike = not each.mirrored and np.allclose(old["face"] or 0, new["face"] or 0, atol=_SAME_FRAMING)
        for place in places[each.a] if each.a < len(places) <= each.b else ():
            t0_s, t1_s = (time_s + later_s for time_s in place.span_s)
            t0_s, t1_s = max(t0_s, new["t0_s"], old["t0_s"] + later_s), min(t1_s, new["t1_s"], old["t1_s"] + later_s)
            looks = range(*(round((time_s - later_s - old["t0_s"]) * LOOKS_PER_S) for time_s in (t0_s, t1_s)))
            if looks and holds_in(signatures, each, looks):
                is_whole = t1_s - t0_s >= place.span_s[1] - place.span_s[0] - 1 / LOOKS_PER_S
                copy = get_face_span(new | {"t0_s": t0_s, "t1_s": t1_s, "face": place.face and new["face"]})
                yield place, _Copy(copy, is_whole, is_alike)
