"""Find the copies of removed footage, by comparing its signatures with all others in the datasets of a takedown.

A *copy* shows a moment of the requested footage. Sharing other moments with a copy is not enough: two excerpts of a long
video are copies of that video, but not of each other.

The *queries* are the signatures of the requested footage. The others are read in batches, so the comparison takes linear
time and little memory. An *unsampled* track is a face that was tracked, but gave no sample. It belongs to the ledger row
of its manifest entry.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags, Ints
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.codes import factorize
from faceloom.arrow.id_index import IdIndex
from faceloom.duplicates.copies import find_alignments
from faceloom.duplicates.groups import get_entry_ids
from faceloom.duplicates.recurrences import find_repeats_of
from faceloom.duplicates.tracks import TRACKS_TABLE, join_signatures, list_versions
from faceloom.shards.catalogue.parallel_map import map_small_files
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.format.source_identity import identify_sources
from faceloom.shards.format.tracks import get_track_ids, is_span_covered
from faceloom.shards.side_tables.people import make_face_track_keys
from faceloom.shards.side_tables.signatures import ID_SEPARATOR, MOTIONS, SIGNATURE_FOLDER, read_block, strip_places
from faceloom.shards.side_tables.worse_copies import read_copies
from faceloom.storage.whole_files import block_numbers
from faceloom.takedown.erasure.face_tracks import StoredFaceTrack, group_face_tracks_by_video
from faceloom.takedown.rows import expand_to_same_value, join_columns, mask_among, mask_kept
from faceloom.takedown.survey import TakedownSurvey

_BATCH_LOOKS = 1 << 20
"""The number of looks that are compared with the queries at once, unless the queries have more."""
_STORED_SCHEMA = pa.schema({"track_id": pa.string(), "faces": pa.large_binary(), "motion": pa.large_binary()})
_SCHEMA = pa.schema([*_STORED_SCHEMA, ("looks", pa.int64()), ("row", pa.int64()), ("is_unsampled", pa.bool_())])
"""A signature, with the index of a ledger row of its track or, if it is unsampled, of its entry."""


@dataclass(frozen=True)
class FoundCopies:
    """The result of the comparison for one dataset.

    Attributes:
        tracks: The ids of the copies that have samples.
        unsampled: The other copies.
        whole_entries: The ids of the entries without samples in which every tracked face is a copy.
        uncompared: The ledger rows of samples and entries without a signature.
    """

    tracks: pa.ChunkedArray
    unsampled: Sequence[StoredFaceTrack]
    whole_entries: Collection[str]
    uncompared: pa.Table


def compare_datasets(
    surveys: Sequence[TakedownSurvey],
    ledger: pa.Table,
    is_requested: Flags,
    is_whole: Flags,
    face_tracks: Sequence[Sequence[StoredFaceTrack]],
) -> list[FoundCopies]:
    """Find the copies of the requested footage in each dataset.

    Args:
        ledger: The rows of all datasets.
        is_requested: A mask of the rows whose tracks are requested.
        is_whole: A mask of the rows whose entries are requested with everybody in them.
        face_tracks: For each dataset, the face tracks in which a requested person was recognised.

    Raises:
        UserError: If a file of signatures cannot be read.
    """
    has_sample = mask_kept(ledger)
    if not is_requested.any() and not any(face_tracks):
        no_rows = ledger.slice(0, 0)
        return [FoundCopies(no_rows["clip_id"], (), (), no_rows)] * len(surveys)

    # Removing the only sampled track of an entry removes the entry, but nobody has asked for the other faces in it.
    is_whole = is_whole | (is_requested & ~has_sample)
    datasets = [_DatasetSignatures(survey, ledger, index) for index, survey in enumerate(surveys)]
    requested = pa.concat_tables(
        dataset.read_queries(is_requested, is_whole, own_face_tracks)
        for dataset, own_face_tracks in zip(datasets, face_tracks, strict=True)
    )

    # Compare the queries with everything. Another build of the same video has the same source number, and is skipped.
    # A copy of a copy may differ too much from the requested footage, so the shared moments of each new copy are the
    # queries of another round.
    sources = factorize(identify_sources(ledger))
    copies = _SCHEMA.empty_table()
    queries = requested
    while True:
        known_ids = _identify_signatures(pa.concat_tables([requested, copies]))
        num_signatures = np.zeros(len(ledger), int)
        matches = [_SCHEMA.empty_table()]
        all_signatures = (table for dataset in datasets for table in dataset.iter_signatures())
        for batch in _iter_batches(all_signatures, max(_BATCH_LOOKS, pc.sum(queries["looks"], min_count=0).as_py())):
            np.add.at(num_signatures, batch["row"].to_numpy(), 1)
            candidates = batch.filter(~mask_among(_identify_signatures(batch), known_ids))
            matches.append(_find_matches(queries, candidates, sources))
        queries = pa.concat_tables(matches)
        if not len(queries):
            break
        copies = pa.concat_tables([copies, queries])

    copies = pa.concat_tables([copies, *(dataset.find_repeats(requested, sources) for dataset in datasets)])
    copies = copies.take(np.unique(factorize(_identify_signatures(copies)), return_index=True)[1])
    is_signed = num_signatures > 0
    num_copies = np.bincount(copies["row"].to_numpy(), minlength=len(ledger))
    is_all_copies = ~has_sample & is_signed & (num_copies == num_signatures)
    return [dataset.summarise(copies, is_all_copies, is_signed) for dataset in datasets]


class _DatasetSignatures:
    """The signatures of one dataset, each with the index of its row in the ledger of all datasets."""

    def __init__(self, survey: TakedownSurvey, ledger: pa.Table, dataset_index: int) -> None:
        self._survey = survey
        self._ledger = ledger
        self._is_own: Flags = ledger["root"].to_numpy() == dataset_index
        self._first_row = int(self._is_own.argmax()) if len(ledger) else 0
        self._rows = ledger.slice(self._first_row, int(self._is_own.sum()))
        self._blocks = set(block_numbers(survey.root / SIGNATURE_FOLDER))

    def read_queries(self, is_chosen: Flags, is_whole: Flags, face_tracks: Sequence[StoredFaceTrack]) -> pa.Table:
        """Return the signatures of the requested footage.

        Args:
            is_chosen: A mask of the ledger rows whose tracks are requested.
            is_whole: A mask of the rows of the entries that are requested with their unsampled tracks.
            face_tracks: Further face tracks that are requested.
        """
        face_track_blocks = {face_track.part for face_track in face_tracks if not face_track.track}
        spans = group_face_tracks_by_video(face_tracks)
        recognised_ids = [
            row["track_id"]
            for row in self._iter_unsampled(face_track_blocks)
            if is_span_covered(row, spans[row["clip_id"]])
        ]
        blocks = {*self._ledger["part"].filter(is_chosen & self._is_own).to_pylist(), *face_track_blocks}
        if blocks and self._survey.has_copied_signatures:
            blocks = self._blocks
        queries = [_SCHEMA.empty_table()]
        for table in self.iter_signatures(blocks):
            rows = table["row"].to_numpy()
            is_query = np.where(table["is_unsampled"].to_numpy(), is_whole[rows], is_chosen[rows])
            queries.append(
                table.filter(is_query | mask_among(table["track_id"], pa.array(recognised_ids, pa.string())))
            )
        return pa.concat_tables(queries)

    def iter_signatures(self, blocks: set[int] | None = None) -> Iterator[pa.Table]:
        """Yield a table of :data:`_SCHEMA` for each of some blocks, or of all. Signatures without a row are left out."""
        survey = self._survey
        blocks = self._blocks if blocks is None else blocks & self._blocks

        # The catalogue saves a request for each block, but knows only the files that a finished run has written.
        cached_blocks = sorted(blocks & self._trusted_blocks)
        if cached_blocks:
            record = survey.record.model_copy(update={"ledger": list_versions(survey.root, survey.record)})
            tables = Catalogue(survey.root, record).read_blocks(TRACKS_TABLE, cached_blocks, _STORED_SCHEMA.names)
            yield from map(self._add_rows, tables)
        other_blocks = sorted(blocks - self._trusted_blocks)
        yield from map(self._add_rows, map_small_files(survey.root, partial(read_block, survey.root), other_blocks))

    def find_repeats(self, queries: pa.Table, sources: Ints) -> pa.Table:
        """Return the signatures of the other tracks that repeat a query within its own video, as a teaser does.

        Args:
            sources: The source number of each ledger row.
        """
        queries = queries.filter(self._is_own[queries["row"].to_numpy()])
        repeats = [_SCHEMA.empty_table()]
        if not len(queries) or not len(stored := read_copies(self._survey.root)):
            return repeats[0]

        # The search within a video takes quadratic time, so it is limited to the tracks that the build has connected.
        is_queried = pc.is_in(stored["track"], queries["track_id"])
        connected = stored.filter(pc.is_in(stored["footage"], stored["footage"].filter(is_queried)))
        connected = connected.filter(pc.is_in(connected["source_key"], stored["source_key"].filter(is_queried)))
        if mask_among(connected["track"], queries["track_id"]).all():
            return repeats[0]
        blocks = None if self._survey.has_copied_signatures else set(connected["part"].to_pylist())
        is_connected = pc.field("track_id").isin(connected["track"].unique())
        tracks = pa.concat_tables([*repeats, *(table.filter(is_connected) for table in self.iter_signatures(blocks))])

        track_sources = sources[tracks["row"].to_numpy()]
        for source in np.intersect1d(track_sources, sources[queries["row"].to_numpy()]):
            own_tracks = tracks.filter(track_sources == source)
            is_query = mask_among(own_tracks["track_id"], queries["track_id"])
            if not is_query.all():
                repeats.append(own_tracks.filter(find_repeats_of(join_signatures(own_tracks), is_query) & ~is_query))
        return pa.concat_tables(repeats)

    def summarise(self, copies: pa.Table, is_all_copies: Flags, is_signed: Flags) -> FoundCopies:
        """Return this dataset's part of the result. The masks are over the rows of all datasets.

        Args:
            copies: The signatures of all datasets that match a query.
            is_all_copies: The entries without samples whose signatures all match.
            is_signed: The rows to which a signature belongs, which include one row of each track that has one.
        """
        ledger = self._ledger
        copies = copies.filter(self._is_own[copies["row"].to_numpy()])
        unsampled = copies.filter(copies["is_unsampled"])
        track_ids = pa.chunked_array([get_track_ids(ledger)])
        entry_ids = pa.chunked_array([get_entry_ids(ledger)])
        is_compared = np.where(
            mask_kept(ledger),
            expand_to_same_value(track_ids, is_signed & self._is_own),
            expand_to_same_value(entry_ids, is_signed & self._is_own),
        )
        return FoundCopies(
            copies["track_id"].filter(pc.invert(copies["is_unsampled"])),
            self._read_face_tracks(unsampled),
            ledger["clip_id"].filter(is_all_copies & self._is_own).to_pylist(),
            ledger.filter(~ledger["replaced"].to_numpy() & ~is_compared & self._is_own),
        )

    @cached_property
    def _trusted_blocks(self) -> set[int]:
        """The blocks whose signatures are known to belong to their own ledger fragment."""
        record = self._survey.record
        num_blocks = len(record.ledger) if record.complete else 0
        return {block for block in self._survey.find_trusted_blocks(SIGNATURE_FOLDER) if block < num_blocks}

    @cached_property
    def _indices(self) -> tuple[IdIndex, IdIndex]:
        """The indices that find one of the dataset's rows by its own id, and by the id of its track."""
        return IdIndex(self._rows["clip_id"].combine_chunks()), IdIndex(get_track_ids(self._rows))

    def _add_rows(self, table: pa.Table) -> pa.Table:
        """Convert stored signatures to a table of :data:`_SCHEMA`."""
        table = table.select(_STORED_SCHEMA.names).cast(_STORED_SCHEMA)
        is_unsampled = pc.match_substring(table["track_id"], ID_SEPARATOR)
        rows = pc.if_else(is_unsampled, *(index.find(strip_places(table["track_id"])) for index in self._indices))
        looks = pc.divide(pc.binary_length(table["faces"]), 8)
        table = with_columns(table, looks=looks, row=pc.add(rows, self._first_row), is_unsampled=is_unsampled)
        return table.cast(_SCHEMA).filter(pc.field("row").is_valid())

    def _iter_unsampled(self, blocks: Iterable[int]) -> Iterator[dict[str, Any]]:
        """Yield the ids and the place of each unsampled track in some blocks."""
        for block in sorted(self._blocks.intersection(blocks)):
            table = read_block(self._survey.root, block).drop_columns(["faces", "motion"])
            yield from table.filter(pc.field("lane").is_valid()).to_pylist()

    def _read_face_tracks(self, unsampled: pa.Table) -> list[StoredFaceTrack]:
        """Return the face tracks of some unsampled rows of :data:`_SCHEMA`."""
        entries = self._ledger.select(["part", "dataset", "source_key"]).take(unsampled["row"]).to_pylist()
        entry_by_track = dict(zip(unsampled["track_id"].to_pylist(), entries, strict=True))
        rows = [
            row | entry
            for row in self._iter_unsampled(entry["part"] for entry in entries)
            if (entry := entry_by_track.get(row.pop("track_id")))
        ]
        if not rows:
            return []
        faces = pa.array([row["face"] for row in rows], pa.list_(pa.float64()))
        names = make_face_track_keys(with_columns(pa.Table.from_pylist(rows), face=faces)).to_pylist()
        return [StoredFaceTrack(name, **row, track=None, sure=True) for name, row in zip(names, rows, strict=True)]


def _iter_batches(tables: Iterable[pa.Table], min_looks: int) -> Iterator[pa.Table]:
    """Concatenate tables of :data:`_SCHEMA` into batches, which apart from the last have at least this many looks."""
    batch = [_SCHEMA.empty_table()]
    num_looks = 0
    for table in tables:
        batch.append(table)
        num_looks += pc.sum(table["looks"], min_count=0).as_py()
        if num_looks >= min_looks:
            yield pa.concat_tables(batch)
            batch = [_SCHEMA.empty_table()]
            num_looks = 0
    yield pa.concat_tables(batch)


def _identify_signatures(signatures: pa.Table) -> pa.ChunkedArray:
    """Return a string for each row of :data:`_SCHEMA` that tells it apart from those of all datasets."""
    return join_columns(signatures, "row", "track_id")


def _find_matches(queries: pa.Table, candidates: pa.Table, sources: Ints) -> pa.Table:
    """Return each candidate that shows footage of a query, with only the looks that they share, once for each such query.

    Args:
        sources: The source number of each ledger row. Signatures of the same source are not compared.
    """
    if not len(queries) or not len(candidates):
        return _SCHEMA.empty_table()
    tracks = pa.concat_tables([queries, candidates]).combine_chunks()
    is_query = np.arange(len(tracks)) < len(queries)
    alignments = find_alignments(join_signatures(tracks), sources[tracks["row"].to_numpy()], is_query)

    # One match may join many queries, as when several datasets have the same footage.
    num_looks = tracks["looks"].to_numpy().tolist()
    spans = {(b, max(0, offset), min(num_looks[b], num_looks[a] + offset)) for a, b, _, offset in alignments}
    matches = []
    for track, start, stop in sorted(spans):
        (match,) = tracks.slice(track, 1).to_pylist()
        faces = match["faces"][8 * start : 8 * stop]
        motion = match["motion"][MOTIONS * start : MOTIONS * stop]
        matches.append(match | {"faces": faces, "motion": motion, "looks": stop - start})
    return pa.Table.from_pylist(matches, _SCHEMA)
