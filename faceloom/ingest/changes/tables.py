"""Read the sources of a manifest or of a dataset into tables with one row each, and provide helpers for such tables."""

from collections.abc import Sequence
from itertools import islice, pairwise
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Flags
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.flags import to_numpy_mask
from faceloom.arrow.nulls import null_where
from faceloom.curation.blame import are_defects
from faceloom.curation.manifest.clips import Manifest
from faceloom.curation.manifest.stamps import STAMP_DTYPE, read_stamps
from faceloom.curation.planning.revisions import RevisionIndex, iter_current_rows
from faceloom.ingest.changes.migrations import complete_checksums
from faceloom.shards.dataset import Revision
from faceloom.shards.decisions.replaced import list_replaced_ids
from faceloom.shards.format.source_identity import strip_audio_checksums
from faceloom.shards.side_tables.sources import PATH_COLUMNS, hash_sources, hash_texts

SOURCE_NAME_COLUMNS = ["dataset", "source_key"]
"""The columns that together identify a source."""
_SOURCE_COLUMNS = [*SOURCE_NAME_COLUMNS, *PATH_COLUMNS, "duplicate_of"]
"""The ledger's columns that describe a source, and not one of its entries."""
_ROWS_PER_STAMP_BATCH = 65_536
"""How many rows are converted to Python strings at a time for stamping."""
_MIN_MEAN_RUN_ROWS = 1024
""":func:`take_rows` slices instead of copying if runs of consecutive rows are at least this long on average."""
_BLOCKS_PER_CHUNK = 128
"""How many blocks of the ledger are merged into one Arrow chunk."""


def list_sources(manifest: Manifest) -> pa.Table:
    """Return one row for each source of a manifest, in order of first appearance.

    Returns:
        The sources' names and paths, and these columns. ``source`` is the hash, and ``row`` the first row in the
        manifest. ``size`` is the video's bytes, or negative if the file is missing or its size is unknown. ``whole``
        says whether the key stands for a whole file. ``stamp`` covers the file's name without its folder, and the
        storage versions of it and of its audio file; it is null if the storage gives no version of the video. If a list
        gives the entries of one source different files, the path is null, so that it is neither compared nor followed.
    """
    entries = pa.Table.from_batches(
        batch for _, batch in manifest.iter_row_batches(None, [*SOURCE_NAME_COLUMNS, *PATH_COLUMNS, "t0_s", "t1_s"])
    )
    sources = hash_sources(entries)
    first_rows = np.sort(np.unique(sources, return_index=True)[1])
    rows = with_columns(keep_rows(entries, first_rows), source=sources[first_rows], row=first_rows)

    # If any source has several entries, clear the paths on which its entries disagree.
    for name in PATH_COLUMNS if len(rows) < len(entries) else ():
        is_different = to_numpy_mask(
            pc.not_equal(entries[name], look_up_sources(rows.select(["source", name]), pa.array(sources))[name])
        )
        rows = with_columns(rows, **{name: null_where(np.isin(sources[first_rows], sources[is_different]), rows[name])})

    video_stamps = stamp_paths(rows["path"])
    audio_stamps = stamp_paths(rows["audio_path"])

    # A key stands for a whole file if its first entry has no time limits, or (in the loop) if it ends with the file's name.
    is_whole = to_numpy_mask(pc.and_(pc.equal(rows["t0_s"], 0), rows["t1_s"].is_null()))
    stamps = np.empty(len(rows), np.uint64)
    for batch_slice in (
        slice(start, start + _ROWS_PER_STAMP_BATCH) for start in range(0, len(rows), _ROWS_PER_STAMP_BATCH)
    ):
        names, keys = (
            pc.replace_substring_regex(rows[name][batch_slice], "(?s)^.*/", "") for name in ("path", "source_key")
        )
        is_whole[batch_slice] |= to_numpy_mask(pc.equal(names, keys))
        stamps[batch_slice] = hash_texts(
            names, pa.array(video_stamps["version"][batch_slice]), pa.array(audio_stamps["version"][batch_slice])
        )
    return with_columns(
        rows, whole=is_whole, size=video_stamps["size"], stamp=pa.array(stamps, mask=video_stamps["version"] == 0)
    )


def stamp_paths(paths: pa.ChunkedArray) -> NDArray[np.void]:
    """Return the ``size`` and ``version`` of each path's file, as a :data:`STAMP_DTYPE` record. A null path gets zeros."""
    stamps = np.zeros(len(paths), STAMP_DTYPE)
    valid_paths = paths.drop_null()
    slices = (
        valid_paths.slice(start, _ROWS_PER_STAMP_BATCH) for start in range(0, len(valid_paths), _ROWS_PER_STAMP_BATCH)
    )
    stamps[to_numpy_mask(paths.is_valid())] = read_stamps(path for batch in slices for path in batch.to_pylist())
    return stamps


def read_curated_sources(dataset: Path, revisions: Sequence[Revision]) -> pa.Table:
    """Return one row for each source in the dataset's ledger, with its name, paths, ``duplicate_of`` and first block.

    The block's number is in ``part``. The other columns are:

    - ``source``: The hash of its name.
    - ``checksum``: The checksum of its files if that is known, or else that of the original which it duplicates.
    - ``stale``: It changed while it was curated, or is the duplicate of a file that has changed since.
    - ``scattered``: It moved while it was curated.
    - ``failed``: All its rows have failed.
    - ``defect``: One of its rows has failed because of a defect in the code.
    - ``older``: It has its checksum only in the stored analysis, if at all.
    """
    rows = _read_entry_rows(dataset, revisions)
    has_failed = to_numpy_mask(pc.equal(rows["outcome"], "failed"))
    checksums, lacks_checksum = complete_checksums(dataset, rows)

    # Summarise the rows of each source. More than one video checksum or path means that it changed or moved meanwhile.
    # The maximum of the checksums merely picks one that is not null.
    row_facts = pa.table(
        {
            "source": rows["source"],
            "row": np.arange(len(rows)),
            "checksum": checksums,
            "video": pa.array(hash_texts(strip_audio_checksums(checksums)), mask=to_numpy_mask(checksums.is_null())),
            "path": hash_texts(rows["path"]),
            "failed": has_failed,
            "defect": are_defects(rows["error"]),
            "changing": to_numpy_mask(pc.equal(rows["error"], "SourceChangedError")),
        }
    )
    aggregations = [("video", "count_distinct"), ("path", "count_distinct"), ("failed", "all")]
    aggregations += [("defect", "any"), ("changing", "any")]
    per_source = row_facts.group_by("source", use_threads=False).aggregate(
        [("row", "min"), ("checksum", "max"), *aggregations]
    )
    per_source = per_source.sort_by("row_min")
    first_rows = keep_rows(rows.select([*_SOURCE_COLUMNS, "part"]), np.asarray(per_source["row_min"]))

    # A duplicate is orphaned if its original has a later revision, and comes after it in the ledger.
    original_rows = pc.index_in(hash_originals(first_rows), per_source["source"])
    revision_numbers = pa.array(RevisionIndex(revisions).get_source_revisions(np.asarray(per_source["source"])))
    is_orphaned = to_numpy_mask(pc.greater(revision_numbers.take(original_rows), revision_numbers))
    is_orphaned &= to_numpy_mask(pc.greater(original_rows, np.arange(len(per_source))))
    return with_columns(
        first_rows,
        source=per_source["source"],
        checksum=pc.coalesce(per_source["checksum_max"], per_source["checksum_max"].take(original_rows)),
        stale=is_orphaned
        | to_numpy_mask(per_source["changing_any"])
        | to_numpy_mask(pc.greater(per_source["video_count_distinct"], 1)),
        scattered=pc.greater(per_source["path_count_distinct"], 1),
        failed=per_source["failed_all"],
        defect=per_source["defect_any"],
        older=lacks_checksum[np.asarray(per_source["row_min"])],
    )


def _read_entry_rows(dataset: Path, revisions: Sequence[Revision]) -> pa.Table:
    """Read the ledger's current rows of entries and of errors, with their ``source`` hashes.

    A source that still waits to be curated again keeps its rows, but their ids, outcomes and checksums are null.
    """
    outcome_columns = ["clip_id", "duplicate_of", "outcome", "error", "file_checksum"]
    columns = [*SOURCE_NAME_COLUMNS, *PATH_COLUMNS, *outcome_columns]
    stored_blocks = iter_current_rows(dataset, (), columns)
    blocks = []

    # A row with ``of_clip`` belongs to a further sample of that entry, and matters here only if it records an error.
    while block_batch := list(islice(stored_blocks, _BLOCKS_PER_CHUNK)):
        rows = pa.concat_tables(block_batch)
        blocks.append(rows.filter(pc.or_(rows["of_clip"].is_null(), rows["error"].is_valid())).combine_chunks())
    rows = pa.concat_tables(blocks or [pa.schema(dict.fromkeys([*columns, "part"], pa.string())).empty_table()])
    rows = with_columns(rows, source=hash_sources(rows))
    if not (is_replaced := is_in_array(rows["clip_id"], list_replaced_ids(revisions))).any():
        return rows
    current_rows = rows.filter(~is_replaced)
    waiting_rows = rows.filter(~is_in_array(rows["source"], current_rows["source"]))
    return pa.concat_tables(
        [current_rows, with_columns(waiting_rows, **dict.fromkeys(outcome_columns, pa.nulls(len(waiting_rows))))]
    )


def hash_originals(rows: pa.Table | pa.RecordBatch) -> pa.Array:
    """Return the hash of the source that each row is a duplicate of, or null if it is no duplicate."""
    hashes = np.zeros(len(rows), np.uint64)
    is_copy = to_numpy_mask(rows["duplicate_of"].is_valid())
    hashes[is_copy] = hash_texts(rows["dataset"].filter(is_copy), rows["duplicate_of"].filter(is_copy))
    return pa.array(hashes, mask=~is_copy)


def parse_sizes(checksums: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return the video's size in bytes from each checksum, or null where it is unknown."""
    return pc.struct_field(pc.extract_regex(checksums, r"^(?P<size>\d+):"), 0).cast(pa.int64())


def look_up_sources(table: pa.Table, sources: pa.ChunkedArray | pa.Array) -> pa.Table:
    """Return the row of ``table`` for each hash in ``sources``, or a row of nulls where there is none."""
    return take_rows(table, np.asarray(pc.index_in(sources, table["source"]).fill_null(-1)))


def get_latest_paths(curated: pa.Table, last_seen: pa.Table) -> pa.ChunkedArray:
    """Return the last known path of each source: from ``sources.parquet`` if it has moved, else from the ledger.

    The two tables must be aligned row by row.
    """
    return (
        curated["path"]
        if last_seen["path"].null_count == len(last_seen)
        else pc.coalesce(last_seen["path"], curated["path"])
    )


def take_rows(table: pa.Table, rows: NDArray[np.integer]) -> pa.Table:
    """Return the rows of ``table`` at the indices ``rows``, with a row of nulls for -1.

    Long runs of consecutive indices share the memory of ``table``. They are common, because footage is mostly listed in
    the order in which it was curated.
    """
    # A run is a sequence of consecutive indices, or of -1.
    run_starts = np.flatnonzero(np.diff(rows) != (rows[:-1] >= 0)) + 1
    if (len(run_starts) + 1) * _MIN_MEAN_RUN_ROWS > len(rows):
        return (table if len(rows) else table[:0]).take(pa.array(rows, mask=rows < 0))
    nulls = pa.table([pa.nulls(int((rows < 0).sum()), field.type) for field in table.schema], table.schema)
    runs = pairwise([0, *run_starts, len(rows)])
    return pa.concat_tables(
        nulls[: stop - start] if rows[start] < 0 else table.slice(rows[start], stop - start) for start, stop in runs
    )


def keep_rows(table: pa.Table, rows: NDArray[np.integer]) -> pa.Table:
    """Return the rows of ``table`` at the ascending indices ``rows``.

    This uses a filter, because Arrow's ``take`` would first copy each column into one chunk.
    """
    is_kept = np.zeros(len(table), bool)
    is_kept[rows] = True
    return table if is_kept.all() else table.filter(is_kept)


def is_in_array(values: pa.ChunkedArray | pa.Array, others: pa.ChunkedArray | pa.Array) -> Flags:
    """Return a mask of the ``values`` that occur in ``others``. It is False for a null."""
    return to_numpy_mask(pc.is_in(values, others, skip_nulls=True))
