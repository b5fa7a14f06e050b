"""Follows a takedown's videos by their content. ``ledger`` has the rows of all datasets, with the number of its ``root``."""

from collections.abc import Iterator
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._takedown.rows import join_columns, mask_equal, mask_same_id, qualify_names
from faceloom.shards._side_tables.receipts import KeptOut, make_content_keys
from faceloom.shards._side_tables.sources import hash_sources, read_sources

_Flags = npt.NDArray[np.bool_]


def find_same_content(ledger: pa.Table, rows: _Flags) -> _Flags:
    """The rows of the videos of which ``rows`` leave nothing, under any name. A list may give one file several names."""
    counts = ~ledger["replaced"].to_numpy() & ledger["file_checksum"].is_valid().to_numpy()
    if not (rows & counts).any():
        return np.zeros(len(rows), bool)
    found = mask_same_id(ledger["file_checksum"], rows & counts)
    near = ledger.filter(found)
    chosen = rows[found]
    counts = counts[found]
    files = join_columns(near, "dataset", "path", "file_checksum")
    whole = chosen & counts & ~mask_same_id(files, ~chosen & counts)
    found[found.copy()] = mask_same_id(near["file_checksum"], whole) & ~mask_equal(near["outcome"], "failed")
    return found


def list_content_keys(ledger: pa.Table, losing: _Flags, whole: _Flags, meant: _Flags) -> Iterator[str]:
    """The keys of the videos with ``losing`` rows.

    ``whole`` are the rows of the sources of which nothing stays. Of the rows that are ``meant``, all of the file is to go.
    """
    near = mask_same_id(ledger["file_checksum"], losing & ledger["file_checksum"].is_valid().to_numpy())
    near &= losing | ~mask_equal(ledger["outcome"], "failed")
    rows = ledger.filter(near)
    searched = mask_same_id(join_columns(rows, "root", "file_checksum"), losing[near])
    stays = mask_same_id(rows["file_checksum"], ~whole[near]) | ~mask_same_id(rows["file_checksum"], meant[near])
    videos = pa.table({"checksum": rows["file_checksum"], "stays": stays, "name": qualify_names(rows, "source_key")})
    for video in videos.filter(searched).group_by(["checksum", "stays"]).aggregate([("name", "distinct")]).to_pylist():
        yield from make_content_keys(video["checksum"], video["name_distinct"] if video["stays"] else ())


def recover_content_keys(root: Path, ledger: pa.Table) -> Iterator[str]:
    """The keys that the receipts of released versions lack, as far as ``sources.parquet`` knows the content."""
    if not len(lost := read_sources(root).filter(pc.field("taken_down").is_valid())):
        return
    sources = hash_sources(ledger)
    names = qualify_names(ledger, "source_key")
    for row in lost.to_pylist():
        for checksum in {each.partition("+")[0] for each in row["taken_down"].split()}:
            staying = (sources == np.uint64(row["source"])) | mask_equal(ledger["file_checksum"], checksum)
            yield from make_content_keys(checksum, names.filter(staying).unique().to_pylist())


def find_aliased_rows(rows: pa.Table, taken_down: KeptOut) -> pa.Table:
    """The ``rows`` whose video has lost a part under another name. Nothing says which of them that part is."""
    checksums = rows["file_checksum"].unique().drop_null()
    rows = rows.filter(pc.is_in(rows["file_checksum"], checksums.filter(taken_down.among("partial", checksums))))
    found = map(taken_down.is_alias, rows["file_checksum"].to_pylist(), qualify_names(rows, "source_key").to_pylist())
    return rows.filter(np.fromiter(found, bool, len(rows)))
