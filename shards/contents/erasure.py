"""Remove the rows that a takedown concerns from a dataset's side tables.

``kinds.py`` registers an ``erase_*`` function for each kind of file. It takes a :class:`DatasetErasure` and the name of
the file or folder. Most do not change the dataset itself, but write new versions of the files into a folder from which
they later replace the old ones together.

A takedown changes the dataset's checksum. The tables of relations and copies store, as their *base*, the checksum for
which they were computed, and count as outdated if the dataset has another.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import BinaryIO

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.nulls import null_where
from faceloom.errors import UserError
from faceloom.runtime.jobs.state import erase_job_error
from faceloom.shards.catalogue.files import erase_blocks
from faceloom.shards.catalogue.parallel_map import map_small_files
from faceloom.shards.decisions.decisions import ReviewDecision, write_decisions
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.decisions.stills import read_stills, remap_still_face_tracks, write_stills
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.measures import remove_measure_rows
from faceloom.shards.side_tables.people import make_face_track_keys, read_people, write_people
from faceloom.shards.side_tables.relations import read_relations_table
from faceloom.shards.side_tables.sources import PATH_COLUMNS, hash_sources, read_sources
from faceloom.shards.side_tables.stored_checksums import read_block_checksums
from faceloom.shards.side_tables.worse_copies import drop_copy_rows, get_base_checksum, read_copies, write_copies
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import (
    block_tables,
    make_folder,
    parquet_source,
    remove_temporaries,
    write_atomic,
    write_table,
)


@dataclass(frozen=True)
class DatasetErasure:
    """What one takedown removes from one dataset.

    Attributes:
        root: The dataset folder.
        prepared: The folder into which the changed files are written.
        rows: The ledger rows that are removed.
        before: The dataset's checksum before the takedown.
        after: Its checksum afterwards.
        people: The table of people that remains.
        decisions: The reviewers' decisions that remain, or None if the dataset was never reviewed.
    """

    root: Path
    prepared: Path
    rows: pa.Table
    before: str
    after: str
    people: pa.Table
    decisions: Sequence[ReviewDecision] | None
    blocks: set[int]
    """The blocks in which anything changes, even if it is only the stored analysis."""
    trusted_blocks: Callable[[str], set[int]]
    """Given the name of a folder, returns the blocks whose tables in it are known to hold only that block's own rows.
    Such a table need not be read unless its block is in ``blocks``.
    """
    removed_track_ids: Sequence[str] = ()
    """The track ids of the removed face tracks. ``rows`` may not have them all: ``verify --forget shards`` deletes the
    ledger rows of damaged blocks, but leaves their face tracks in ``people.parquet``.
    """
    removed_unsampled_ids: Sequence[str] = ()
    """The ids of the removed unsampled tracks (see ``signatures.py``), whose entries may stay."""

    @cached_property
    def removed_ids(self) -> pa.Array:
        """The ids of the removed rows."""
        return self.rows["clip_id"].combine_chunks()

    @cached_property
    def with_tracks(self) -> pa.Array:
        """The ids of the removed rows, followed by the ids of their tracks or manifest entries, and by
        ``removed_track_ids``.

        Signatures and relations are stored under the id of a track's or manifest entry's first row, which a repacked
        dataset may lack.
        """
        return pa.concat_arrays(
            [self.removed_ids, get_track_ids(self.rows), pa.array(self.removed_track_ids, pa.string())]
        )


def erase_relations(erasure: DatasetErasure, name: str) -> None:
    """Prepare ``relations.parquet`` without the removed rows or references to them in ``copy_of``.

    The other relations remain as valid as they were, so a table that was up to date gets the dataset's new checksum.
    """
    if (table := read_relations_table(erasure.root)) is None:
        return
    if get_base_checksum(table) == erasure.before:
        table = table.replace_schema_metadata({"base": erasure.after})
    table = table.filter(pc.invert(pc.is_in(table["clip_id"], erasure.with_tracks)))
    refers_to_removed = pc.is_in(table["copy_of"], erasure.with_tracks)
    references = {
        column: null_where(refers_to_removed, table[column])
        for column in ("copy_of", "copy_of_checksum")
        if column in table.column_names
    }
    write_table(erasure.prepared / name, with_columns(table, **references))


def erase_copies(erasure: DatasetErasure, _name: str) -> None:
    """Prepare ``copies.parquet`` without the removed samples and unsampled tracks.

    If only some copies of the same footage are removed, the table is marked as outdated, so that the next build chooses
    the best copy again.
    """
    old_copies = read_copies(erasure.root)
    if (base := get_base_checksum(old_copies)) is None:  # The dataset has no such file.
        return
    removed_ids = pa.concat_arrays([erasure.removed_ids, pa.array(erasure.removed_unsampled_ids, pa.string())])
    new_copies = drop_copy_rows(old_copies, removed_ids)

    # Samples that are connected by copies share a number in `footage`. The table stays valid only if each such group is
    # removed whole or not at all. An empty base marks it as outdated.
    affected_footage = old_copies["footage"].filter(pc.is_in(old_copies["clip_id"], removed_ids)).unique()
    unaffected_copies = old_copies.filter(pc.invert(pc.is_in(old_copies["footage"], affected_footage)))
    write_copies(
        erasure.prepared,
        new_copies,
        erasure.after if base == erasure.before and new_copies.equals(unaffected_copies) else "",
    )


def erase_people(erasure: DatasetErasure, _name: str) -> None:
    """Prepare ``people.parquet`` with the remaining people, if it changes. They all keep their ids."""
    # The table's metadata notes which decisions it reflects, so it is compared too if the dataset was reviewed.
    if not erasure.people.equals(read_people(erasure.root), check_metadata=erasure.decisions is not None):
        write_people(erasure.prepared, erasure.people)


def erase_decisions(erasure: DatasetErasure, _name: str) -> None:
    """Prepare ``decisions.jsonl`` with the remaining decisions, if the dataset was reviewed.

    The file is rewritten even if no decision changes, because a killed review may have left half a line in it.
    """
    if erasure.decisions is not None:
        write_decisions(erasure.prepared, erasure.decisions)


def erase_stills(erasure: DatasetErasure, _name: str) -> None:
    """Prepare ``stills.parquet`` with the remaining stills, if it changes. The images are deleted later, once the table
    is in place.
    """
    if not (remaining_stills := find_remaining_stills(erasure.root, erasure.people)).equals(read_stills(erasure.root)):
        write_stills(erasure.prepared, remaining_stills)


def find_remaining_stills(root: Path, people: pa.Table) -> pa.Table:
    """Return the rows of ``stills.parquet`` that remain if the table of people is reduced to ``people``.

    No still remains of a photo or a moment from which anybody is removed, because another person's crop may show their
    body, or a face that was not detected.
    """
    if not len(stills := read_stills(root)):
        return stills

    # Ignore the face tracks of manifest entries that were processed again, since such a face track may show another
    # person than its successor.
    old_face_tracks = read_replaced(root).drop_replaced(read_people(root))
    removed_face_tracks = old_face_tracks.filter(
        pc.invert(pc.is_in(make_face_track_keys(old_face_tracks), make_face_track_keys(people)))
    )

    # Pair each still with the removed face tracks of its source. It is affected if it is a photo, which has no time, or
    # if it lies within such a face track.
    source_columns = ["dataset", "source_key"]
    affected_stills = stills.select([*source_columns, "still_id", "time_s"]).join(
        removed_face_tracks.select([*source_columns, "t0_s", "t1_s"]), source_columns, join_type="inner"
    )
    time_s = pc.field("time_s")
    affected_stills = affected_stills.filter(
        time_s.is_null() | ((pc.field("t0_s") <= time_s) & (time_s <= pc.field("t1_s")))
    )
    return remap_still_face_tracks(
        stills.filter(pc.invert(pc.is_in(stills["still_id"], affected_stills["still_id"]))), old_face_tracks, people
    )


def erase_measures(erasure: DatasetErasure, name: str) -> None:
    """Prepare the files in ``measures/`` without the removed rows, and their records with the files' new checksums."""
    remove_measure_rows(
        erasure.root, erasure.prepared, erasure.removed_ids, erasure.trusted_blocks(name) - erasure.blocks
    )


def erase_sources(erasure: DatasetErasure, name: str) -> None:
    """Prepare ``sources.parquet``, adding the checksums of the files from which rows are removed.

    By these checksums, the files stay out even under other names. A source with no remaining row in the affected blocks
    also loses its stored paths.
    """
    if not len(source_table := read_sources(erasure.root)) or not len(erasure.rows):
        return

    # Collect the checksums of the removed rows by source, which is a hash of `dataset` and `source_key`. Older ledgers
    # have none, so fall back on the stored analysis. That has them per manifest entry in its column `source`, and an
    # additional sample names its entry in `of_clip`.
    removed_ids = set(erasure.removed_ids.to_pylist())
    checksums = defaultdict[int, set[str]](set)
    remaining_sources = set[int]()
    columns = ["clip_id", "of_clip", "dataset", "source_key", "file_checksum"]
    for block, rows in iter_ledger_fragments(erasure.root, columns, sorted(erasure.blocks)):
        analysis_checksums = {
            row["clip_id"]: row["source"] for row in read_block_checksums(erasure.root, block).to_pylist()
        }
        for source, row in zip(hash_sources(rows).tolist(), rows.to_pylist(), strict=True):
            if row["clip_id"] in removed_ids:
                checksums[source].add(
                    row.get("file_checksum") or analysis_checksums.get(row.get("of_clip") or row["clip_id"], "")
                )
            else:
                remaining_sources.add(source)

    # Merge them with the checksums from earlier takedowns, which `taken_down` holds, separated by spaces.
    checksum_indices = pc.index_in(source_table["source"], pa.array(list(checksums), pa.uint64()))
    for row in source_table.filter(checksum_indices.is_valid()).to_pylist():
        checksums[row["source"]].update((row["taken_down"] or "").split())
    joined_checksums = pa.array(
        [" ".join(sorted(source_checksums - {""})) for source_checksums in checksums.values()], pa.string()
    )
    taken_down = pc.coalesce(joined_checksums.take(checksum_indices), source_table["taken_down"])
    is_gone = pc.is_in(source_table["source"], pa.array(list(checksums.keys() - remaining_sources), pa.uint64()))
    paths = {column: null_where(is_gone, source_table[column]) for column in PATH_COLUMNS}
    write_table(erasure.prepared / name, with_columns(source_table, taken_down=taken_down, **paths))


def erase_catalogue(erasure: DatasetErasure, _name: str) -> None:
    """Erase the affected blocks from the catalogue right away, since readers can do without it."""
    erase_blocks(erasure.root, erasure.blocks)


def erase_rows(erasure: DatasetErasure, name: str) -> None:
    """Prepare the per-block tables in the folder ``name`` without the rows that have a removed id, or the id of such a
    row's track.

    Tables without a column ``clip_id`` stay as they are, and so do those of trusted blocks in which nothing changes. If
    any table must be read, the temporary files that killed writers left in the folder are deleted right away.
    """
    if tables := block_tables(erasure.root / name, exclude=erasure.trusted_blocks(name) - erasure.blocks):
        remove_temporaries(erasure.root / name)

    def erase(path: Path) -> None:
        table = read_table_for_takedown(path, parquet_source(path))
        if "clip_id" in table.column_names:
            is_removed = pc.is_in(table["clip_id"].cast(pa.string()), erasure.with_tracks)
            if pc.any(is_removed).as_py():
                write_table(erasure.prepared / name / path.name, table.filter(pc.invert(is_removed)))

    list(map_small_files(erasure.root, erase, tables))


def erase_telemetry(erasure: DatasetErasure, name: str) -> None:
    """Prepare the telemetry tables without the removed rows, and the logs without the lines that name them or their
    sources.
    """
    erase_rows(erasure, name)
    if is_remote(erasure.root):  # A remote dataset has no logs.
        return
    clips, sources = (set(erasure.rows[column].to_pylist()) for column in ("clip_id", "source_key"))
    paths = [path for path in set(erasure.rows["path"].to_pylist()) if path]
    for path in sorted((erasure.root / name).glob("*.jsonl*")):
        lines = path.read_text("utf-8", errors="replace").splitlines(keepends=True)
        remaining_lines = [line for line in lines if not _mentions_any(line, clips, sources, paths)]
        if len(remaining_lines) < len(lines):
            make_folder(erasure.prepared / name)
            write_atomic(erasure.prepared / name / path.name, "".join(remaining_lines).encode())


def erase_job_message(erasure: DatasetErasure, name: str) -> None:
    """Overwrite the error message in the job file ``name`` right away, because a failed command may have named the
    removed videos.
    """
    erase_job_error(erasure.root / name)


def read_table_for_takedown(path: Path, source: Path | BinaryIO) -> pa.Table:
    """Read a Parquet table that may hold removed data. Raise :class:`UserError`, with advice to delete it, if it is
    unreadable.

    Args:
        path: The table's path, for the message.
        source: The path or stream from which it is read.
    """
    try:
        return pq.read_table(source)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{path} cannot be read ({error}), and may contain data that the takedown must remove; delete it, then "
            "run the same command again"
        ) from None


def _mentions_any(line: str, clips: set[str], sources: set[str], paths: Sequence[str]) -> bool:
    """Return whether a line of a JSON log names one of the given row ids, source keys or file paths."""
    try:
        entry = json.loads(line)
    except ValueError:
        entry = {}
    if isinstance(entry, dict) and (entry.get("clip_id") in clips or entry.get("clip") in sources):
        return True
    # The error that ended a command may name a video in its message alone.
    is_error = isinstance(entry, dict) and entry.get("level") == "error"
    if is_error and any(name in str(entry.get("message")) for name in (*clips, *sources) if name):
        return True
    return any(path in line for path in paths)
