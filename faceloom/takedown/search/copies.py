"""Find the copies of removed footage, by comparing its signatures with all others in the datasets of a takedown.

The *queries* are the signatures of what is removed. The others are read in batches, so the comparison takes linear time
and little memory. An *unsampled* track is a face that was tracked, but gave no sample. It belongs to the ledger row of
its manifest entry.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags, Ints
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.codes import factorize
from faceloom.arrow.id_index import IdIndex
from faceloom.duplicates.copies import find_alignments, to_array
from faceloom.duplicates.groups import get_entry_ids
from faceloom.duplicates.tracks import TRACKS_TABLE, join_signatures, list_versions
from faceloom.shards.catalogue.parallel_map import map_small_files
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.format.source_identity import identify_sources
from faceloom.shards.format.tracks import get_track_ids, is_span_covered
from faceloom.shards.side_tables.people import make_face_track_keys
from faceloom.shards.side_tables.signatures import ID_SEPARATOR, SIGNATURE_FOLDER, read_block, strip_places
from faceloom.storage.whole_files import block_numbers
from faceloom.takedown.erasure.face_tracks import StoredFaceTrack, group_face_tracks_by_video
from faceloom.takedown.rows import expand_to_same_value, join_columns, mask_among, mask_kept
from faceloom.takedown.survey import TakedownSurvey

_BATCH_LOOKS = 1 << 20
"""The number of looks that are compared with the queries at once, unless the queries have more."""
_WHOLE_ENTRY_REASONS = ("source", "person", "may show the person", "same person")
"""The reasons for which an entry is removed with everybody in it, and not for one of its tracks."""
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
        untracked: The ledger rows of the named videos that have neither a signature nor a sample in any dataset.
        uncompared: The other ledger rows of samples and entries without a signature.
    """

    tracks: pa.ChunkedArray
    unsampled: Sequence[StoredFaceTrack]
    whole_entries: Collection[str]
    untracked: pa.Table
    uncompared: pa.Table


def compare_datasets(
    surveys: Sequence[TakedownSurvey],
    ledger: pa.Table,
    reasons: npt.NDArray[np.object_],
    face_tracks: Sequence[Sequence[StoredFaceTrack]],
) -> list[FoundCopies]:
    """Find the copies of the chosen footage in each dataset, except of what is chosen for its licence.

    Args:
        ledger: The rows of all datasets.
        reasons: The reason for removing each row, or an empty string if the row stays.
        face_tracks: For each dataset, the face tracks in which a requested person was recognised.

    Raises:
        UserError: If a file of signatures cannot be read.
    """
    is_chosen = (reasons != "") & (reasons != "licence")
    has_sample = mask_kept(ledger)
    if not is_chosen.any() and not any(face_tracks):
        no_rows = ledger.slice(0, 0)
        return [FoundCopies(no_rows["clip_id"], (), (), no_rows, no_rows)] * len(surveys)

    # Removing the only sampled track of an entry removes the entry, but nobody has asked for the other faces in it.
    is_whole = np.isin(reasons, _WHOLE_ENTRY_REASONS) | (is_chosen & ~has_sample)
    datasets = [_DatasetSignatures(survey, ledger, index) for index, survey in enumerate(surveys)]
    queries = pa.concat_tables(
        dataset.read_queries(is_chosen, is_whole, own_face_tracks)
        for dataset, own_face_tracks in zip(datasets, face_tracks, strict=True)
    )

    # Compare the queries with everything. Another build of the same video has the same source number, and is skipped.
    sources = factorize(identify_sources(ledger))
    num_signatures = np.zeros(len(ledger), int)
    matches = [_SCHEMA.empty_table()]
    all_signatures = (table for dataset in datasets for table in dataset.iter_signatures())
    for batch in _iter_batches(all_signatures, max(_BATCH_LOOKS, pc.sum(queries["looks"], min_count=0).as_py())):
        np.add.at(num_signatures, batch["row"].to_numpy(), 1)
        matches.append(_find_matches(queries, batch, sources))
    copies = pa.concat_tables(matches)
    copy_rows = copies["row"].to_numpy()
    is_all_copies = (
        ~has_sample & (num_signatures > 0) & (np.bincount(copy_rows, minlength=len(ledger)) == num_signatures)
    )

    # A video counts as tracked if any dataset has tracked it, under any name.
    is_signed = num_signatures > 0
    is_tracked = np.isin(sources, sources[is_signed | has_sample])
    is_tracked |= expand_to_same_value(ledger["file_checksum"], is_tracked)
    is_untracked = (reasons == "source") & ~is_tracked & (has_sample & ~is_chosen).any()
    is_current = ~ledger["replaced"].to_numpy()
    return [
        dataset.summarise(copies, is_all_copies, is_untracked, is_signed, is_current & ~is_untracked)
        for dataset in datasets
    ]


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
        """Return the signatures of what is removed.

        Args:
            is_chosen: A mask of the ledger rows whose tracks are removed.
            is_whole: A mask of the rows of the entries that are removed with their unsampled tracks.
            face_tracks: Further face tracks that are removed.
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

    def summarise(
        self, copies: pa.Table, is_all_copies: Flags, is_untracked: Flags, is_signed: Flags, is_reported: Flags
    ) -> FoundCopies:
        """Return this dataset's part of the result. The masks are over the rows of all datasets.

        Args:
            copies: The signatures of all datasets that match a query.
            is_all_copies: The entries without samples whose signatures all match.
            is_untracked: The rows of the named videos that have no signature.
            is_signed: The rows to which a signature belongs, which include one row of each track that has one.
            is_reported: The rows that count as uncompared if they have no signature.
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
            ledger.filter(is_untracked & self._is_own),
            ledger.filter(is_reported & ~is_compared & self._is_own),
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


def _find_matches(queries: pa.Table, candidates: pa.Table, sources: Ints) -> pa.Table:
    """Return the candidates that show the footage of a query, and are no query themselves.

    Args:
        sources: The source number of each ledger row. Signatures of the same source are not compared.
    """
    query_ids, candidate_ids = (join_columns(table, "row", "track_id") for table in (queries, candidates))
    candidates = candidates.filter(pc.invert(pc.is_in(candidate_ids, query_ids)))
    if not len(queries) or not len(candidates):
        return _SCHEMA.empty_table()
    tracks = pa.concat_tables([queries, candidates])
    is_query = np.arange(len(tracks)) < len(queries)
    alignments = find_alignments(join_signatures(tracks), sources[tracks["row"].to_numpy()], is_query)
    return tracks.take(np.unique(to_array(alignments)[:, 1]))
