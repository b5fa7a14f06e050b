"""Match the samples of two datasets by the signatures of their tracks.

A signature is a series of *looks*, and a sample's *span* is the looks that it covers. A repack does not record the
spans, so each of its samples counts as lying anywhere in its track.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Floats, Ints
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.codes import factorize
from faceloom.duplicates.copies import Alignment, find_alignments, is_same_footage_in
from faceloom.duplicates.groups import codes_of
from faceloom.duplicates.ranking import rank_tracks
from faceloom.duplicates.tracks import list_versions, read_tracks
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.format.source_identity import identify_sources, strip_audio_checksums
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.signatures import SIGNATURE_FOLDER, Signatures, gather_signatures
from faceloom.splits.sample_set import are_related, identify_files
from faceloom.storage.whole_files import block_numbers

_SCHEMA = pa.schema(
    {
        "row": pa.int64(),
        "other_row": pa.int64(),
        "overlaps": pa.bool_(),
        "covered": pa.float32(),
        "other_covered": pa.float32(),
    }
)
_LEDGER_SCHEMA = pa.schema(
    dict.fromkeys(("clip_id", "track", "of_clip", "dataset", "source_key", "file_checksum"), pa.string())
    | dict.fromkeys(("face_height_px", "source_fps", "sharpness"), pa.float64())
    | {"part": pa.int32()}
)
_ROUNDING_LOOKS = 2
"""By how many looks two neighbouring samples may seem to overlap, because times and offsets are rounded to looks."""


class _Track(NamedTuple):
    """The samples of a track that has a copy.

    Attributes:
        rows: Their positions among the stored samples of their dataset.
        spans: The start and stop look of each, ``[N, 2]``.
        is_exact: False if the spans are unknown, and so are all those of the whole track.
    """

    rows: Ints
    spans: Ints
    is_exact: bool


def match_samples(table: SampleTable, other: SampleTable) -> tuple[pa.Table, bool, list[int]]:
    """Find the stored samples of two datasets that show the same footage.

    Returns:
        The pairs of samples from different files, whether the datasets have a file in common, and the number of samples
        without a signature in each.

        A pair has the positions of its samples among the stored ones, ``row`` and ``other_row``. Two tracks that are
        copies have at least one pair, even if none of their samples ``overlaps``. ``covered`` is the fraction of the
        first sample that the second shows in better quality, and ``other_covered`` is the reverse.
    """
    tables = table, other
    samples = [*map(_read_samples, tables)]
    tracks = [*map(_list_tracks, samples)]
    all_tracks = pa.concat_tables(tracks)
    files = [strip_audio_checksums(rows["file_checksum"]).drop_null() for rows in tracks]
    shares_files = bool(pc.any(pc.is_in(*files)).as_py())
    if any(unlisted := [not _can_list_signatures(dataset) for dataset in tables]):
        unsigned_counts = [len(rows) * is_unlisted for rows, is_unlisted in zip(samples, unlisted, strict=True)]
        return _SCHEMA.empty_table(), shares_files, unsigned_counts

    # Tracks of one file are not compared, because their times say what they share. A name can stand in for a missing
    # checksum only within one build.
    is_related = are_related(table.record, other.record)
    sources = identify_files(*tracks) if is_related else strip_audio_checksums(all_tracks["file_checksum"])
    track_ids = [rows["clip_id"].combine_chunks() for rows in tracks]
    with gather_signatures([table.root, other.root], track_ids) as (signatures, order):
        # The signatures of the first dataset come first, so `a` is always one of its tracks.
        all_tracks = all_tracks.take(order)
        is_other = order >= len(tracks[0])
        unsigned_samples = all_tracks["samples"].to_numpy() * (np.diff(signatures.starts) == 0)
        unsigned_counts = [int(unsigned_samples[side].sum()) for side in (~is_other, is_other)]
        alignments = find_alignments(signatures, codes_of(pa.chunked_array([sources]))[order], is_other)
        if not alignments:
            return _SCHEMA.empty_table(), shares_files, unsigned_counts

        aligned_tracks: dict[int, _Track] = {}
        for side in (0, 1):
            numbers = np.unique([alignment[side] for alignment in alignments])
            looks = np.diff(signatures.starts)[numbers]
            found = _iter_tracks(tables[side], samples[side], all_tracks["clip_id"].take(numbers), looks)
            aligned_tracks |= zip(numbers.tolist(), found, strict=True)
        ranks = rank_tracks(with_columns(all_tracks, source=identify_sources(all_tracks)))
        pairs = [_pair_samples(signatures, alignment, aligned_tracks, ranks) for alignment in alignments]
    columns = [np.concatenate(column) for column in zip(*pairs, strict=True)]
    return pa.table(columns, schema=_SCHEMA), shares_files, unsigned_counts


def _can_list_signatures(table: SampleTable) -> bool:
    """Return False if the user may not list the storage of a dataset, or if it has no listings."""
    try:
        block_numbers(table.root / SIGNATURE_FOLDER)
    except PermissionError, NotImplementedError:
        return False
    return True


def _read_samples(table: SampleTable) -> pa.Table:
    """Return the stored samples with all columns of :data:`_LEDGER_SCHEMA`, and the id of its track in each ``track``."""
    rows = table.read([name for name in _LEDGER_SCHEMA.names if name in table.schema.names], "stored")
    rows = pa.concat_tables([_LEDGER_SCHEMA.empty_table(), rows], promote_options="permissive")
    return with_columns(rows, track=get_track_ids(rows))


def _list_tracks(samples: pa.Table) -> pa.Table:
    """Return a row for each track, with its id as ``clip_id``, its video, and the values by which it is ranked."""
    codes = factorize(samples["track"])
    _, first_rows, counts = np.unique(codes, return_index=True, return_counts=True)
    tracks = samples.select(["track", "dataset", "source_key", "file_checksum"]).take(first_rows)
    for name, column in {"face_px": "face_height_px", "fps": "source_fps", "sharpness": "sharpness"}.items():
        maxima = np.full(len(tracks), np.nan)
        np.fmax.at(maxima, codes, samples[column].to_numpy())
        tracks = tracks.append_column(name, [maxima])
    return tracks.rename_columns({"track": "clip_id"}).append_column("samples", [counts])


def _iter_tracks(table: SampleTable, samples: pa.Table, track_ids: pa.ChunkedArray, looks: Ints) -> Iterator[_Track]:
    """Yield the samples of some tracks of a dataset, given the tracks' ids and the lengths of their signatures."""
    positions = np.asarray(pc.index_in(samples["track"], track_ids).fill_null(-1))
    rows = np.flatnonzero(positions >= 0)
    rows = rows[np.argsort(positions[rows], kind="stable")]
    spans_by_id = _read_spans(table, sorted(samples["part"].take(rows).unique().to_pylist()), track_ids)
    sample_ids = dict(zip(rows.tolist(), samples["clip_id"].take(rows).to_pylist(), strict=True))
    rows_by_track = np.split(rows, np.bincount(positions[rows]).cumsum()[:-1])
    for track_rows, num_looks in zip(rows_by_track, looks.tolist(), strict=True):
        spans = [spans_by_id.get(sample_ids[row]) for row in track_rows.tolist()]
        is_exact = all(spans)
        yield _Track(track_rows, np.array(spans if is_exact else [(0, num_looks)] * len(spans)), is_exact)


def _read_spans(table: SampleTable, blocks: Sequence[int], track_ids: pa.ChunkedArray) -> dict[str, list[int]]:
    """Return the known spans of the samples of some tracks, which lie in the given blocks, by the samples' ids."""
    if table.record.repacked or not table.record.complete:
        return {}
    catalogue = Catalogue(
        table.root, table.record.model_copy(update={"ledger": list_versions(table.root, table.record)})
    )
    tracks = read_tracks(catalogue, ["track_id", "start_s", "samples", "spans"], blocks)
    tracks = tracks.filter(pc.and_(pc.is_in(tracks["track_id"], track_ids), tracks["start_s"].is_valid()))
    return dict(zip(*(pc.list_flatten(tracks[name]).to_pylist() for name in ("samples", "spans")), strict=True))


def _pair_samples(
    signatures: Signatures, alignment: Alignment, tracks: dict[int, _Track], ranks: Ints
) -> tuple[np.ndarray, ...]:
    """Return the columns of :data:`_SCHEMA` for the samples of two aligned tracks."""
    if ranks[alignment.a] < ranks[alignment.b]:
        other_rows, rows, overlaps, other_covered, covered = _pair_samples(
            signatures, alignment.turned(), tracks, ranks
        )
        return rows, other_rows, overlaps, covered, other_covered

    # From here on, the first track is the worse one, and all spans are in its looks.
    worse = tracks[alignment.a]
    better = tracks[alignment.b]
    shared_looks = _count_shared_looks(worse.spans, better.spans - alignment.offset)
    overlaps = shared_looks > _ROUNDING_LOOKS
    covered_looks: Floats = shared_looks.astype(np.float64)
    if not (worse.is_exact and better.is_exact):
        # Which sample shows which is unknown. So the better track covers as much as it shows, and proportionally less
        # if it has fewer samples there than the worse one.
        num_looks = signatures.starts[alignment.b + 1] - signatures.starts[alignment.b]
        shown_looks = _count_shared_looks(worse.spans, np.array([[0, num_looks]]) - alignment.offset)
        num_samples = max(int(overlaps.any(axis=0).sum()), int(overlaps.any(axis=1).sum()), 1)
        covered_looks = overlaps * shown_looks / num_samples

    # One of the copies may have been edited, so a sample is covered only if they match during this very sample.
    spans = [range(*span) for span in worse.spans.tolist()]
    matches = {span: is_same_footage_in(signatures, alignment, span) for span in set(spans)}
    covered = covered_looks * np.array([[matches[span] / max(len(span), 1)] for span in spans])
    i, j = np.nonzero(overlaps) if overlaps.any() else (np.zeros(1, np.int64), np.zeros(1, np.int64))
    return worse.rows[i], better.rows[j], overlaps[i, j], covered[i, j].astype(np.float32), np.zeros(len(i), np.float32)


def _count_shared_looks(spans: Ints, other_spans: Ints) -> Ints:
    """Return the number of looks that each of ``N`` spans has in common with each of ``M`` others, ``[N, M]``."""
    starts = np.maximum(spans[:, :1], other_spans[:, 0])
    return np.asarray(np.maximum(np.minimum(spans[:, 1:], other_spans[:, 1]) - starts, 0), np.int64)
