"""Decides clips again. A revision gives them new ids, so a run adds them like new footage, and no block is rewritten.

The revision is part of the run's record. So it survives a kill, and readers see it together with the new blocks.
"""

import hashlib
import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom._arrow.id_index import IdIndex
from faceloom.curation._blame import are_defects
from faceloom.curation.ledger import SCHEMA as LEDGER_SCHEMA
from faceloom.curation.ledger import manifest_rows, read_fragments
from faceloom.curation.manifest._stamps import MISSING_SIZE, read_stamps
from faceloom.curation.manifest._unboxed import is_clip_taken_down
from faceloom.curation.manifest.clips import _IDENTITY_COLUMNS, SCHEMA, Clip, Manifest, _make_ids, _parse_ids, _with_ids
from faceloom.host._defects import identify_installation
from faceloom.shards._decisions.places import list_committed_parts
from faceloom.shards._decisions.replaced import list_replaced_ids
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards._side_tables.sources import hash_sources
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, _Revision, ledger_path
from faceloom.storage.transfers import current

Hashes = NDArray[np.uint64]
_NAMES = ["clip_id", "of_clip", "dataset", "source_key"]
_UNREVISED = _IDENTITY_COLUMNS[:-1]


def read_revisions(out: Path) -> tuple[_Revision, ...]:
    """The revisions of the dataset ``out``, finished or not."""
    if (out / RECORD_NAME).exists():
        return DatasetRecord.load(out).in_work(out).revisions
    return recover_revisions(out)


def recover_revisions(out: Path) -> tuple[_Revision, ...]:
    """Revisions for a ledger whose record was deleted. A source that was revised in part is now revised as a whole."""
    latest: dict[int, int] = {}
    for rows in iter_current_rows(out, (), ["revision"]):
        revised = rows.filter(rows["revision"].is_valid())
        latest.update(zip(hash_sources(revised).tolist(), revised["revision"].to_pylist(), strict=True))
    return tuple(
        _make_revision(out, (), number, {source for source, last in latest.items() if last == number}, ())
        for number in range(1, max(latest.values(), default=0) + 1)
    )


def iter_current_rows(out: Path, revisions: Sequence[_Revision], columns: Sequence[str]) -> Iterator[pa.Table]:
    """The rows that count, block by block, with their ``part``, ids, source and ``columns``. What is not recorded is null."""
    parts = list_committed_parts(out) if out.exists() else []
    names = list(dict.fromkeys([*_NAMES, *columns]))
    replaced = IdIndex(list_replaced_ids(revisions))
    affected = {part for each in revisions for part in each.parts}
    schema = pa.schema([LEDGER_SCHEMA.field(name).with_nullable(True) for name in names])
    for part, stored in zip(parts, read_fragments([ledger_path(out, part) for part in parts], names), strict=True):
        present = stored.column_names
        rows = pa.table([stored[name] if name in present else pa.nulls(len(stored)) for name in names], schema=schema)
        if part in affected:
            rows = rows.filter(replaced.find(rows["clip_id"]).is_null())
        yield rows.append_column("part", [np.full(len(rows), part, np.int32)])


def plan_revision(out: Path, sources: Collection[int] = (), clips: Collection[Clip] = ()) -> _Revision | None:
    """The revision that decides these ``sources``, by hash, and these ``clips`` of the ledger again; None for none."""
    if not sources and not clips:
        return None
    before = read_revisions(out)
    return _make_revision(out, before, len(before) + 1, set(sources), clips)


def _make_revision(
    out: Path, before: Sequence[_Revision], number: int, sources: set[int], clips: Collection[Clip]
) -> _Revision:
    ids = {clip.clip_id for clip in clips}
    replaced = []
    parts = set()
    for rows in iter_current_rows(out, before, ["revision"]):
        older = rows.filter(pc.less(rows["revision"].fill_null(0), number))
        owners = zip(hash_sources(older).tolist(), _owners(older).to_pylist(), strict=True)
        gone = older.filter(np.array([source in sources or clip in ids for source, clip in owners], bool))
        replaced += gone["clip_id"].to_pylist()
        parts.update(gone["part"].to_pylist())
    return _Revision(
        sources=tuple(f"{source:016x}" for source in sorted(sources)),
        clips=tuple(sorted(replace(clip, revision=None).clip_id for clip in clips)),
        replaced=tuple(replaced),
        parts=tuple(sorted(parts)),
    )


def _owners(rows: pa.Table) -> pa.ChunkedArray:
    return pc.coalesce(rows["of_clip"], rows["clip_id"])


def hash_manifest_sources(manifest: Manifest, limit: int | None = None) -> Hashes:
    """The source of each of the first ``limit`` clips."""
    return np.concatenate(
        [hash_sources(rows) for _, rows in manifest._iter_row_batches(limit, ["dataset", "source_key"])]
    )


def find_failed_clips(
    out: Path, manifest: Manifest, limit: int | None, only: pa.ChunkedArray | None = None
) -> list[Clip]:
    """The clips and pieces of ``out`` that have a failed row, and that a run of ``manifest`` could decide again.

    ``only`` has the ids of the rows that count; by default all do.
    """
    failed = defaultdict[int, set[Clip]](set)
    taken_down = kept_out(out)
    wanted = None if only is None else IdIndex(only)
    for rows in iter_current_rows(out, read_revisions(out), [*_IDENTITY_COLUMNS, "path", "outcome"]):
        lost = rows.filter(pc.equal(rows["outcome"], "failed"))
        owners = _owners(lost if wanted is None else lost.filter(wanted.find(lost["clip_id"]).is_valid()))
        own = manifest_rows(rows.filter(pc.is_in(rows["clip_id"], owners))).select([*_IDENTITY_COLUMNS, "path"])
        for source, row in zip(hash_sources(own).tolist(), own.to_pylist(), strict=True):
            if not taken_down.may_show(row):
                failed[source].add(Clip(**row))
    sources = hash_manifest_sources(manifest, limit)
    has_failed = np.isin(sources, np.fromiter(failed, np.uint64))
    listed = list(manifest._iter_chosen_clips(has_failed))
    sizes = read_stamps(clip.path for clip in listed)["size"]
    found = set[Clip]()
    for whole, source, size in zip(listed, sources[has_failed].tolist(), sizes, strict=True):
        if size != MISSING_SIZE and not is_clip_taken_down(whole, taken_down):
            found.update(clip for clip in failed[source] if _is_within(clip, whole))
    return list(found)


def find_clips_hit_by_defects(out: Path, manifest: Manifest, limit: int | None) -> list[Clip]:
    """The clips of :func:`find_failed_clips` that met a defect in the code, which may have been fixed since.

    That is so under another installation, and as long as no clip is kept. Otherwise each run would fail at them again.
    """
    defects = []
    has_worked = False
    for rows in iter_current_rows(out, read_revisions(out), ["outcome", "error", "failed_with"]):
        has_worked = has_worked or "kept" in rows["outcome"].unique().to_pylist()
        defects.append(rows.filter(are_defects(rows["error"])))
    spoilt = pa.concat_tables(defects)
    if has_worked:
        spoilt = spoilt.filter(pc.not_equal(spoilt["failed_with"].fill_null(""), identify_installation()))
    return find_failed_clips(out, manifest, limit, spoilt["clip_id"]) if len(spoilt) else []


def _is_within(piece: Clip, clip: Clip) -> bool:
    return piece.box == clip.box and clip.t0_s <= piece.t0_s and (piece.t1_s or math.inf) <= (clip.t1_s or math.inf)


class RevisionIndex:
    """The last revision of each source and clip; 0 for none."""

    def __init__(self, revisions: Sequence[_Revision]) -> None:
        numbered = list(enumerate(revisions, 1))
        self._sources = {int(name, 16): number for number, each in numbered for name in each.sources}
        self._clips = {int(name, 16): number for number, each in numbered for name in each.clips}

    def get_source_revisions(self, sources: Hashes) -> NDArray[np.int32]:
        """For the hashes of sources."""
        return _look_up(self._sources, sources)

    def of_rows(self, rows: pa.RecordBatch) -> NDArray[np.int32]:
        """For rows of a manifest. A piece has the revision of its clip at least."""
        numbers = np.maximum(np.asarray(rows["revision"].fill_null(0)), self.get_source_revisions(hash_sources(rows)))
        if self._clips:
            numbers = np.maximum(numbers, _look_up(self._clips, _parse_ids(_make_ids(rows[n] for n in _UNREVISED))))
        return np.asarray(numbers, np.int32)


def _look_up(numbers: dict[int, int], names: Hashes) -> NDArray[np.int32]:
    return np.array([numbers.get(name, 0) for name in names.tolist()], np.int32)


def apply_revisions(manifest: Manifest, revisions: Sequence[_Revision]) -> Manifest:
    """``manifest`` with the revisions of its clips. It counts as another manifest after each revision."""
    if not revisions:
        return manifest
    file = current().scratch.file(".parquet")
    numbers = RevisionIndex(revisions)
    with pq.ParquetWriter(file, SCHEMA) as writer:
        for _, rows in manifest._iter_row_batches():
            found, columns = numbers.of_rows(rows), {name: rows[name] for name in SCHEMA.names}
            columns["revision"] = pa.array(found, mask=found == 0)
            writer.write_batch(_with_ids(columns) if found.any() else pa.record_batch(columns, schema=SCHEMA))
    return replace(
        manifest, file=file, sha256=hashlib.sha256(f"{manifest.sha256} {len(revisions)}".encode()).hexdigest()
    )


def has_revised_clips(manifest: Manifest) -> bool:
    """Whether any of its clips has a revision."""
    return any(rows["revision"].null_count < len(rows) for _, rows in manifest._iter_row_batches(None, ["revision"]))
