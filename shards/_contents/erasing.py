"""How a takedown removes clips from the files beside the ledger. Each function prepares the files of the kind ``name``."""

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

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.nulls import null_where
from faceloom.errors import UserError
from faceloom.runtime._job import erase_job_error
from faceloom.shards._decisions.decisions import ReviewDecision, write_decisions
from faceloom.shards._decisions.places import iter_ledger_fragments
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._decisions.stills import read_stills, remap_still_lanes, write_stills
from faceloom.shards._format.catalogue_files import erase_blocks
from faceloom.shards._format.spreading import map_small_files
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.measures import remove_measure_rows
from faceloom.shards._side_tables.people import make_lane_keys, read_people, write_people
from faceloom.shards._side_tables.relations import read_relations_table
from faceloom.shards._side_tables.sources import PATH_COLUMNS, hash_sources, read_sources
from faceloom.shards._side_tables.stored_checksums import read_block_checksums
from faceloom.shards._side_tables.worse_copies import drop_copy_rows, get_base_checksum, read_copies, write_copies
from faceloom.storage._whole_files import (
    make_folder,
    parquet_source,
    part_tables,
    remove_temporaries,
    write_atomic,
    write_table,
)
from faceloom.storage.location import is_remote


@dataclass(frozen=True)
class DatasetErasure:
    """The dataset ``root`` loses these ``rows`` of its ledger. Changed files are written into ``prepared``.

    Its checksum changes from ``before`` to ``after``. ``people`` and ``decisions`` stay; None if it was never reviewed.
    """

    root: Path
    prepared: Path
    rows: pa.Table
    before: str
    after: str
    people: pa.Table
    decisions: Sequence[ReviewDecision] | None
    parts: set[int]
    """The parts in which anything changes, if only the analysis."""
    trusted_parts: Callable[[str], set[int]]
    """For a folder, the parts whose tables have only their own clips."""

    @cached_property
    def removed_ids(self) -> pa.Array:
        """The ids of the rows."""
        return self.rows["clip_id"].combine_chunks()

    @cached_property
    def with_tracks(self) -> pa.Array:
        """Signatures and relations are stored by track or clip, of which a repacked dataset may lack the first row."""
        return pa.concat_arrays([self.removed_ids, get_track_ids(self.rows)])


def erase_relations(loss: DatasetErasure, name: str) -> None:
    """The other relations are as valid as they were."""
    if (table := read_relations_table(loss.root)) is None:
        return
    if get_base_checksum(table) == loss.before:
        table = table.replace_schema_metadata({"base": loss.after})
    table = table.filter(pc.invert(pc.is_in(table["clip_id"], loss.with_tracks)))
    best = null_where(pc.is_in(table["copy_of"], loss.with_tracks), table["copy_of"])
    write_table(loss.prepared / name, with_columns(table, copy_of=best))


def erase_copies(loss: DatasetErasure, _name: str) -> None:
    """If only some copies of some footage go, the next build chooses again."""
    before = read_copies(loss.root)
    if (base := get_base_checksum(before)) is None:
        return
    after = drop_copy_rows(before, loss.removed_ids)
    lost = before["footage"].filter(pc.is_in(before["clip_id"], loss.removed_ids)).unique()
    untouched = before.filter(pc.invert(pc.is_in(before["footage"], lost)))
    write_copies(loss.prepared, after, loss.after if base == loss.before and after.equals(untouched) else "")


def erase_people(loss: DatasetErasure, _name: str) -> None:
    """Everybody else keeps their id."""
    if not loss.people.equals(read_people(loss.root), check_metadata=loss.decisions is not None):
        write_people(loss.prepared, loss.people)


def erase_decisions(loss: DatasetErasure, _name: str) -> None:
    """The file is written again in any case, because a kill may have left half a line."""
    if loss.decisions is not None:
        write_decisions(loss.prepared, loss.decisions)


def erase_stills(loss: DatasetErasure, _name: str) -> None:
    """Their pictures are deleted once the table is in place."""
    if not (left := find_remaining_stills(loss.root, loss.people)).equals(read_stills(loss.root)):
        write_stills(loss.prepared, left)


def find_remaining_stills(root: Path, people: pa.Table) -> pa.Table:
    """The rows of stills that stay with these ``people``.

    Nothing stays of a photo or a moment that loses anybody: a crop may have their body, or a face that was not found.
    """
    if not len(stills := read_stills(root)):
        return stills
    before = read_replaced(root).drop_replaced(
        read_people(root)
    )  # a replaced lane may show somebody else than its successor
    lost = before.filter(pc.invert(pc.is_in(make_lane_keys(before), make_lane_keys(people))))
    source = ["dataset", "source_key"]
    beside = stills.select([*source, "still_id", "time_s"]).join(
        lost.select([*source, "t0_s", "t1_s"]), source, join_type="inner"
    )
    time_s = pc.field("time_s")
    beside = beside.filter(time_s.is_null() | ((pc.field("t0_s") <= time_s) & (time_s <= pc.field("t1_s"))))
    return remap_still_lanes(stills.filter(pc.invert(pc.is_in(stills["still_id"], beside["still_id"]))), before, people)


def erase_measures(loss: DatasetErasure, name: str) -> None:
    """Their records get the new checksums."""
    remove_measure_rows(loss.root, loss.prepared, loss.removed_ids, loss.trusted_parts(name) - loss.parts)


def erase_sources(loss: DatasetErasure, name: str) -> None:
    """A source that loses rows keeps the checksums of their files, by which these stay out under other names."""
    if not len(seen := read_sources(loss.root)) or not len(loss.rows):
        return
    gone = set(loss.removed_ids.to_pylist())
    checksums = defaultdict[int, set[str]](set)
    staying = set[int]()
    columns = ["clip_id", "of_clip", "dataset", "source_key", "file_checksum"]
    for part, rows in iter_ledger_fragments(loss.root, columns, sorted(loss.parts)):
        older = {row["clip_id"]: row["source"] for row in read_block_checksums(loss.root, part).to_pylist()}
        for source, row in zip(hash_sources(rows).tolist(), rows.to_pylist(), strict=True):
            if row["clip_id"] in gone:
                checksums[source].add(row.get("file_checksum") or older.get(row.get("of_clip") or row["clip_id"], ""))
            else:
                staying.add(source)
    at = pc.index_in(seen["source"], pa.array(list(checksums), pa.uint64()))
    for row in seen.filter(at.is_valid()).to_pylist():
        checksums[row["source"]].update((row["taken_down"] or "").split())
    joined = pa.array([" ".join(sorted(each - {""})) for each in checksums.values()], pa.string())
    lost = pc.coalesce(joined.take(at), seen["taken_down"])
    is_gone = pc.is_in(seen["source"], pa.array(list(checksums.keys() - staying), pa.uint64()))
    paths = {column: null_where(is_gone, seen[column]) for column in PATH_COLUMNS}
    write_table(loss.prepared / name, with_columns(seen, taken_down=lost, **paths))


def erase_catalogue(loss: DatasetErasure, _name: str) -> None:
    """It changes at once, because readers do without it."""
    erase_blocks(loss.root, loss.parts)


def erase_rows(loss: DatasetErasure, name: str) -> None:
    """For a folder of tables, one for each part. Tables without a ``clip_id`` stay as they are."""
    if tables := part_tables(loss.root / name, but=loss.trusted_parts(name) - loss.parts):
        remove_temporaries(loss.root / name)

    def erase(path: Path) -> None:
        table = read_table_for_takedown(path, parquet_source(path))
        if "clip_id" in table.column_names:
            gone = pc.is_in(table["clip_id"].cast(pa.string()), loss.with_tracks)
            if pc.any(gone).as_py():
                write_table(loss.prepared / name / path.name, table.filter(pc.invert(gone)))

    list(map_small_files(loss.root, erase, tables))


def erase_telemetry(loss: DatasetErasure, name: str) -> None:
    """The logs also lose the lines that name these clips or their sources."""
    erase_rows(loss, name)
    if is_remote(loss.root):  # it has no logs
        return
    clips, sources = (set(loss.rows[column].to_pylist()) for column in ("clip_id", "source_key"))
    paths = [path for path in set(loss.rows["path"].to_pylist()) if path]
    for path in sorted((loss.root / name).glob("*.jsonl*")):
        lines = path.read_text("utf-8", errors="replace").splitlines(keepends=True)
        left = [line for line in lines if not _mentions_any(line, clips, sources, paths)]
        if len(left) < len(lines):
            make_folder(loss.prepared / name)
            write_atomic(loss.prepared / name / path.name, "".join(left).encode())


def erase_job_message(loss: DatasetErasure, name: str) -> None:
    """The message of a command that has failed may name these clips."""
    erase_job_error(loss.root / name)


def read_table_for_takedown(path: Path, source: Path | BinaryIO) -> pa.Table:
    """A table that may hold what is taken down. Raises :class:`UserError` if it is damaged."""
    try:
        return pq.read_table(source)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{path} cannot be read ({error}), and may hold what is taken down; delete it, then run the same command again"
        ) from None


def _mentions_any(line: str, clips: set[str], sources: set[str], paths: Sequence[str]) -> bool:
    try:
        told = json.loads(line)
    except ValueError:
        told = {}
    if isinstance(told, dict) and (told.get("clip_id") in clips or told.get("clip") in sources):
        return True
    # The error that ended a command may name a clip in its message alone.
    is_error = isinstance(told, dict) and told.get("level") == "error"
    if is_error and any(name in str(told.get("message")) for name in (*clips, *sources) if name):
        return True
    return any(path in line for path in paths)
