"""Recognise the videos of a takedown by their checksums, so that they are also found under other names.

The checksums of failed entries are treated with care, because failed downloads of different videos may hold the same
error page.
"""

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.shards.side_tables.receipts import TakedownKeys, make_content_keys
from faceloom.takedown.rows import join_columns, mask_equal, mask_same_id, qualify_names


def find_same_content(ledger: pa.Table, rows: Flags) -> Flags:
    """Return a mask of the rows, under any name, of each video whose file is chosen entirely.

    A list of videos may give one file several names. A file is chosen entirely if all its current rows are. Failed
    entries are not returned.

    Args:
        rows: A mask of the chosen rows.
    """
    is_comparable = ~ledger["replaced"].to_numpy() & ledger["file_checksum"].is_valid().to_numpy()
    if not (rows & is_comparable).any():
        return np.zeros(len(rows), bool)

    # Narrow the ledger down to the rows with the checksum of a chosen row.
    is_same_video = mask_same_id(ledger["file_checksum"], rows & is_comparable)
    candidates = ledger.filter(is_same_video)
    is_chosen = rows[is_same_video]
    is_comparable = is_comparable[is_same_video]

    # Among these, find the files in which no current row stays, and return all rows with the checksum of such a file.
    file_ids = join_columns(candidates, "dataset", "path", "file_checksum")
    in_removed_file = is_chosen & is_comparable & ~mask_same_id(file_ids, ~is_chosen & is_comparable)
    is_same_video[is_same_video.copy()] = mask_same_id(candidates["file_checksum"], in_removed_file) & ~mask_equal(
        candidates["outcome"], "failed"
    )
    return is_same_video


def list_content_keys(
    ledger: pa.Table, is_affected: Flags, in_removed_source: Flags, in_removed_file: Flags
) -> Iterator[str]:
    """Yield the receipt keys that identify the affected videos by their content.

    A video gets a ``content`` key, which keeps its whole file out of later builds under any name, if two conditions
    hold. All rows with its checksum, apart from failed entries that stay, are in removed sources. And for one of these
    rows, the whole file is to be removed. Otherwise the keys say that a part was removed, and under which names the
    rest stays. See :func:`make_content_keys`.

    Args:
        is_affected: A mask of the rows that lose something.
        in_removed_source: A mask of the rows of the sources of which nothing stays.
        in_removed_file: A mask of the rows for which the whole file is to be removed, and not just a time span of it.
    """
    # Select all rows of the affected videos, under any name, except the failed entries that lose nothing.
    is_same_video = mask_same_id(ledger["file_checksum"], is_affected & ledger["file_checksum"].is_valid().to_numpy())
    is_same_video &= is_affected | ~mask_equal(ledger["outcome"], "failed")
    rows = ledger.filter(is_same_video)

    # Only the datasets in which the video loses something contribute its names, because the other keys say which part
    # was removed only under these names.
    dataset_loses_footage = mask_same_id(join_columns(rows, "root", "file_checksum"), is_affected[is_same_video])
    video_stays = mask_same_id(rows["file_checksum"], ~in_removed_source[is_same_video]) | ~mask_same_id(
        rows["file_checksum"], in_removed_file[is_same_video]
    )
    videos = pa.table(
        {"checksum": rows["file_checksum"], "stays": video_stays, "name": qualify_names(rows, "source_key")}
    )
    for video in (
        videos.filter(dataset_loses_footage)
        .group_by(["checksum", "stays"])
        .aggregate([("name", "distinct")])
        .to_pylist()
    ):
        yield from make_content_keys(video["checksum"], video["name_distinct"] if video["stays"] else ())


def find_aliased_rows(rows: pa.Table, taken_down: TakedownKeys) -> pa.Table:
    """Return the rows whose video has had a part taken down under another name. Nothing says which of them show that
    part.
    """
    # A ``partial`` key marks a video of which a part was removed. For such a video, ``is_alias`` is true if the keys do
    # not know it under the row's name, unless a ``source`` key already keeps that name out of the dataset.
    checksums = rows["file_checksum"].unique().drop_null()
    rows = rows.filter(pc.is_in(rows["file_checksum"], checksums.filter(taken_down.among("partial", checksums))))
    alias_flags = map(
        taken_down.is_alias,
        rows["file_checksum"].to_pylist(),
        qualify_names(rows, "source_key").to_pylist(),
        strict=False,
    )
    return rows.filter(np.fromiter(alias_flags, bool, len(rows)))
