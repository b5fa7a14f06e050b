"""The sources of a manifest and of a dataset, as tables with one row for each."""

from collections.abc import Sequence
from itertools import islice, pairwise
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.nulls import null_where
from faceloom.curation._blame import are_defects
from faceloom.curation._planning.revisions import RevisionIndex, iter_current_rows
from faceloom.curation.manifest._stamps import STAMP_DTYPE, read_stamps
from faceloom.curation.manifest.clips import Manifest
from faceloom.shards._decisions.replaced import list_replaced_ids
from faceloom.shards._side_tables.sources import PATH_COLUMNS, hash_sources, hash_texts, strip_audio_checksums
from faceloom.shards._side_tables.stored_checksums import read_stored_checksums
from faceloom.shards.dataset import RECORD_NAME, _Revision

Flags = NDArray[np.bool_]
SOURCE_NAME_COLUMNS = ["dataset", "source_key"]
_OF_SOURCE = [*SOURCE_NAME_COLUMNS, *PATH_COLUMNS, "duplicate_of"]
_STAMPED_ROWS = 65_536
_RUN_ROWS = 1024
_JOINED_BLOCKS = 128


def list_sources(manifest: Manifest) -> pa.Table:
    """The first ``row`` of each ``source``, with its ``size`` and ``stamp``, and whether its key stands for a ``whole`` file.

    The stamp covers the file's name without its folder, and its audio file. It is null if the storage gives no version.
    A list may give the clips of one source several files. Such a path is null, so it is neither compared nor followed.
    """
    clips = pa.Table.from_batches(
        batch for _, batch in manifest._iter_row_batches(None, [*SOURCE_NAME_COLUMNS, *PATH_COLUMNS, "t0_s", "t1_s"])
    )
    sources = hash_sources(clips)
    first = np.sort(np.unique(sources, return_index=True)[1])
    rows = with_columns(keep_rows(clips, first), source=sources[first], row=first)
    for name in PATH_COLUMNS if len(rows) < len(clips) else ():
        differs = to_bool_mask(
            pc.not_equal(clips[name], look_up_sources(rows.select(["source", name]), pa.array(sources))[name])
        )
        rows = with_columns(rows, **{name: null_where(np.isin(sources[first], sources[differs]), rows[name])})
    videos = stamp_paths(rows["path"])
    audio = stamp_paths(rows["audio_path"])
    whole = to_bool_mask(pc.and_(pc.equal(rows["t0_s"], 0), rows["t1_s"].is_null()))
    stamps = np.empty(len(rows), np.uint64)
    for some in (slice(at, at + _STAMPED_ROWS) for at in range(0, len(rows), _STAMPED_ROWS)):
        names, keys = (pc.replace_substring_regex(rows[name][some], "(?s)^.*/", "") for name in ("path", "source_key"))
        whole[some] |= to_bool_mask(pc.equal(names, keys))
        stamps[some] = hash_texts(names, pa.array(videos["version"][some]), pa.array(audio["version"][some]))
    return with_columns(rows, whole=whole, size=videos["size"], stamp=pa.array(stamps, mask=videos["version"] == 0))


def stamp_paths(paths: pa.ChunkedArray) -> NDArray[np.void]:
    """As :func:`read_stamps`; zeros for a null."""
    stamps = np.zeros(len(paths), STAMP_DTYPE)
    given = paths.drop_null()
    slices = (given.slice(at, _STAMPED_ROWS) for at in range(0, len(given), _STAMPED_ROWS))
    stamps[to_bool_mask(paths.is_valid())] = read_stamps(path for some in slices for path in some.to_pylist())
    return stamps


def read_curated_sources(dataset: Path, revisions: Sequence[_Revision]) -> pa.Table:
    """The first row of each ``source`` in the ledger, and the ``checksum`` of its files, if that is known.

    A source is ``stale`` if it changed while it was decided, or is the duplicate of a file that has changed since. It is
    ``scattered`` if it moved while it was decided, and ``failed`` if all rows are. An ``older`` one has its checksum only
    in the stored analysis, if at all. ``defect`` says that a row has failed by a defect in the code.
    """
    rows = _read_clips(dataset, revisions)
    has_failed = to_bool_mask(pc.equal(rows["outcome"], "failed"))
    checksums = rows["file_checksum"]
    is_older = to_bool_mask(checksums.is_null()) & to_bool_mask(rows["duplicate_of"].is_null())
    is_older &= to_bool_mask(pc.not_equal(rows["outcome"], "failed"))
    if is_older.any() and (dataset / RECORD_NAME).exists():
        stored = read_stored_checksums(dataset, rows["part"].filter(is_older).unique().to_pylist())
        checksums = pc.coalesce(checksums, stored["source"].take(pc.index_in(rows["clip_id"], stored["clip_id"])))
    marks = pa.table(
        {
            "source": rows["source"],
            "row": np.arange(len(rows)),
            "checksum": checksums,
            "video": pa.array(hash_texts(strip_audio_checksums(checksums)), mask=to_bool_mask(checksums.is_null())),
            "path": hash_texts(rows["path"]),
            "failed": has_failed,
            "defect": are_defects(rows["error"]),
            "changing": to_bool_mask(pc.equal(rows["error"], "SourceChangedError")),
        }
    )
    counts = [("video", "count_distinct"), ("path", "count_distinct"), ("failed", "all")]
    counts += [("defect", "any"), ("changing", "any")]
    each = marks.group_by("source", use_threads=False).aggregate([("row", "min"), ("checksum", "max"), *counts])
    each = each.sort_by("row_min")
    first = keep_rows(rows.select([*_OF_SOURCE, "part"]), np.asarray(each["row_min"]))
    originals = pc.index_in(hash_originals(first), each["source"])
    numbers = pa.array(RevisionIndex(revisions).get_source_revisions(np.asarray(each["source"])))
    orphaned = to_bool_mask(pc.greater(numbers.take(originals), numbers))
    orphaned &= to_bool_mask(pc.greater(originals, np.arange(len(each))))
    return with_columns(
        first,
        source=each["source"],
        checksum=pc.coalesce(each["checksum_max"], each["checksum_max"].take(originals)),
        stale=orphaned | to_bool_mask(each["changing_any"]) | to_bool_mask(pc.greater(each["video_count_distinct"], 1)),
        scattered=pc.greater(each["path_count_distinct"], 1),
        failed=each["failed_all"],
        defect=each["defect_any"],
        older=is_older[np.asarray(each["row_min"])],
    )


def _read_clips(dataset: Path, revisions: Sequence[_Revision]) -> pa.Table:
    """The rows of clips, and of errors. A source that still waits to be decided again has only its names and paths."""
    of_verdict = ["clip_id", "duplicate_of", "outcome", "error", "file_checksum"]
    columns = [*SOURCE_NAME_COLUMNS, *PATH_COLUMNS, *of_verdict]
    stored = iter_current_rows(dataset, (), columns)
    blocks = []
    while some := list(islice(stored, _JOINED_BLOCKS)):
        rows = pa.concat_tables(some)
        blocks.append(rows.filter(pc.or_(rows["of_clip"].is_null(), rows["error"].is_valid())).combine_chunks())
    rows = pa.concat_tables(blocks or [pa.schema(dict.fromkeys([*columns, "part"], pa.string())).empty_table()])
    rows = with_columns(rows, source=hash_sources(rows))
    if not (is_replaced := is_in_array(rows["clip_id"], list_replaced_ids(revisions))).any():
        return rows
    current = rows.filter(~is_replaced)
    waiting = rows.filter(~is_in_array(rows["source"], current["source"]))
    return pa.concat_tables([current, with_columns(waiting, **dict.fromkeys(of_verdict, pa.nulls(len(waiting))))])


def hash_originals(rows: pa.Table | pa.RecordBatch) -> pa.Array:
    """The source that each row is a duplicate of; null for none."""
    hashes = np.zeros(len(rows), np.uint64)
    is_copy = to_bool_mask(rows["duplicate_of"].is_valid())
    hashes[is_copy] = hash_texts(rows["dataset"].filter(is_copy), rows["duplicate_of"].filter(is_copy))
    return pa.array(hashes, mask=~is_copy)


def parse_sizes(checksums: pa.ChunkedArray) -> pa.ChunkedArray:
    """The bytes of the videos; null where they are unknown."""
    return pc.struct_field(pc.extract_regex(checksums, r"^(?P<size>\d+):"), 0).cast(pa.int64())


def look_up_sources(table: pa.Table, sources: pa.ChunkedArray | pa.Array) -> pa.Table:
    """The row of ``table`` for each of ``sources``; nulls where it has none."""
    return take_rows(table, np.asarray(pc.index_in(sources, table["source"]).fill_null(-1)))


def get_latest_paths(judged: pa.Table, seen: pa.Table) -> pa.ChunkedArray:
    """Where each source was last. The tables have the same sources in each row."""
    return judged["path"] if seen["path"].null_count == len(seen) else pc.coalesce(seen["path"], judged["path"])


def take_rows(table: pa.Table, rows: NDArray[np.integer]) -> pa.Table:
    """These ``rows``; nulls for -1. Long runs share the memory of ``table``: footage is mostly listed as it was judged."""
    starts = np.flatnonzero(np.diff(rows) != (rows[:-1] >= 0)) + 1
    if (len(starts) + 1) * _RUN_ROWS > len(rows):
        return (table if len(rows) else table[:0]).take(pa.array(rows, mask=rows < 0))
    nulls = pa.table([pa.nulls(int((rows < 0).sum()), field.type) for field in table.schema], table.schema)
    runs = pairwise([0, *starts, len(rows)])
    return pa.concat_tables(
        nulls[: stop - at] if rows[at] < 0 else table.slice(rows[at], stop - at) for at, stop in runs
    )


def keep_rows(table: pa.Table, rows: NDArray[np.integer]) -> pa.Table:
    """These ascending ``rows``. Arrow's ``take`` would first copy each column into one piece."""
    wanted = np.zeros(len(table), bool)
    wanted[rows] = True
    return table if wanted.all() else table.filter(wanted)


def is_in_array(values: pa.ChunkedArray | pa.Array, others: pa.ChunkedArray | pa.Array) -> Flags:
    """Which ``values`` are among the ``others``. A null never is."""
    return to_bool_mask(pc.is_in(values, others, skip_nulls=True))


def to_bool_mask(values: pa.ChunkedArray | pa.Array) -> Flags:
    """Booleans, of which null is false."""
    return np.array(values.fill_null(False), bool)
