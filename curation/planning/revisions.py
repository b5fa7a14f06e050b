"""Plan revisions, which process manifest entries of a dataset again, for example after a failure or a change of their
source.

A revision gives its entries new ids. A run then adds them like new footage, so no block is rewritten. Their old ledger
rows stay in the files but count as *replaced*. Revisions are numbered from 1.

The revision is part of the run's record. So it survives a killed run, and readers see it together with the new blocks.

A ``Revision`` lists the ``sources`` and the entries (``clips``) to process again, the ids of the ``replaced`` rows, and
the blocks (``parts``) that hold those rows. It names a source by a hash of its dataset name and source key. It names an
entry by the id that it has without any revision, which stays the same in later ones.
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

from faceloom.array_types import Hashes
from faceloom.arrow.id_index import IdIndex
from faceloom.curation.blame import are_defects
from faceloom.curation.ledger import SCHEMA as LEDGER_SCHEMA
from faceloom.curation.ledger import manifest_rows, read_fragments
from faceloom.curation.manifest.clips import IDENTITY_COLUMNS, SCHEMA, Clip, Manifest, make_ids, parse_ids, with_ids
from faceloom.curation.manifest.stamps import read_stamps
from faceloom.curation.manifest.survey import MISSING_SIZE
from faceloom.curation.manifest.taken_down import is_video_taken_down
from faceloom.host.messages.defects import identify_installation
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, Revision, ledger_path
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.decisions.replaced import list_replaced_ids
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.shards.side_tables.sources import hash_sources
from faceloom.storage.transfers import current

_ID_COLUMNS = ["clip_id", "of_clip", "dataset", "source_key"]
"""The ledger columns that identify a row, its entry and its source."""
_UNREVISED_ID_COLUMNS = IDENTITY_COLUMNS[:-1]
"""The columns from which an entry's id is computed, except ``revision``."""


def read_revisions(out: Path) -> tuple[Revision, ...]:
    """Return the revisions of the dataset ``out``, including those of an unfinished run."""
    # ``in_work`` gives the record of an unfinished run that adds entries, if there is one.
    if (out / RECORD_NAME).exists():
        return DatasetRecord.load(out).in_work(out).revisions
    return recover_revisions(out)


def recover_revisions(out: Path) -> tuple[Revision, ...]:
    """Reconstruct the revisions of a dataset from its ledger, after its record was deleted.

    A source of which only some entries were revised now counts as revised as a whole.
    """
    latest_by_source: dict[int, int] = {}
    for rows in iter_current_rows(out, (), ["revision"]):
        revised_rows = rows.filter(rows["revision"].is_valid())
        latest_by_source.update(
            zip(hash_sources(revised_rows).tolist(), revised_rows["revision"].to_pylist(), strict=True)
        )
    return tuple(
        _make_revision(
            out,
            (),
            number,
            {source for source, latest_number in latest_by_source.items() if latest_number == number},
            (),
        )
        for number in range(1, max(latest_by_source.values(), default=0) + 1)
    )


def iter_current_rows(out: Path, revisions: Sequence[Revision], columns: Sequence[str]) -> Iterator[pa.Table]:
    """Yield the ledger rows that ``revisions`` have not replaced, as one table per committed block.

    Each table has ``clip_id``, ``of_clip``, ``dataset``, ``source_key``, the requested ``columns``, and the block's
    number as ``part``. A column that the ledger lacks is null.
    """
    blocks = list_committed_blocks(out) if out.exists() else []
    column_names = list(dict.fromkeys([*_ID_COLUMNS, *columns]))
    replaced_ids = IdIndex(list_replaced_ids(revisions))
    revised_blocks = {block for revision in revisions for block in revision.parts}
    schema = pa.schema([LEDGER_SCHEMA.field(name).with_nullable(True) for name in column_names])
    for block, fragment in zip(
        blocks, read_fragments([ledger_path(out, block) for block in blocks], column_names), strict=True
    ):
        stored_columns = fragment.column_names
        rows = pa.table(
            [fragment[name] if name in stored_columns else pa.nulls(len(fragment)) for name in column_names],
            schema=schema,
        )

        # ``find`` gives null for an id that is not in the index, which here is a row that was not replaced.
        if block in revised_blocks:
            rows = rows.filter(replaced_ids.find(rows["clip_id"]).is_null())
        yield rows.append_column("part", [np.full(len(rows), block, np.int32)])


def plan_revision(out: Path, sources: Collection[int] = (), clips: Collection[Clip] = ()) -> Revision | None:
    """Create the next revision of the dataset ``out``, or return None if there is nothing to process again.

    Args:
        sources: The hashes of the sources whose entries are all processed again.
        clips: Single entries of the ledger to process again.
    """
    if not sources and not clips:
        return None
    earlier_revisions = read_revisions(out)
    return _make_revision(out, earlier_revisions, len(earlier_revisions) + 1, set(sources), clips)


def _make_revision(
    out: Path, earlier_revisions: Sequence[Revision], number: int, sources: set[int], clips: Collection[Clip]
) -> Revision:
    """Create revision ``number``, which replaces the older ledger rows of these sources (by hash) and entries."""
    clip_ids = {clip.clip_id for clip in clips}
    replaced_ids = []
    blocks = set()
    for rows in iter_current_rows(out, earlier_revisions, ["revision"]):
        # When revisions are recovered, the ledger already has rows of this revision and later ones, which must not be
        # replaced.
        older_rows = rows.filter(pc.less(rows["revision"].fill_null(0), number))
        sources_and_clips = zip(
            hash_sources(older_rows).tolist(), _get_parent_clip_ids(older_rows).to_pylist(), strict=True
        )
        replaced_rows = older_rows.filter(
            np.array([source in sources or clip in clip_ids for source, clip in sources_and_clips], bool)
        )
        replaced_ids += replaced_rows["clip_id"].to_pylist()
        blocks.update(replaced_rows["part"].to_pylist())
    return Revision(
        sources=tuple(f"{source:016x}" for source in sorted(sources)),
        clips=tuple(sorted(replace(clip, revision=None).clip_id for clip in clips)),
        replaced=tuple(replaced_ids),
        parts=tuple(sorted(blocks)),
    )


def _get_parent_clip_ids(rows: pa.Table) -> pa.ChunkedArray:
    """Return each ledger row's entry: its ``of_clip`` if it is an additional sample of an entry, or else its own id."""
    return pc.coalesce(rows["of_clip"], rows["clip_id"])


def hash_manifest_sources(manifest: Manifest, limit: int | None = None) -> Hashes:
    """Return the hash of the source of each of the manifest's first ``limit`` entries."""
    return np.concatenate(
        [hash_sources(rows) for _, rows in manifest.iter_row_batches(limit, ["dataset", "source_key"])]
    )


def find_failed_videos(
    out: Path, manifest: Manifest, limit: int | None, only: pa.ChunkedArray | None = None
) -> list[Clip]:
    """Return the videos and segments of the dataset ``out`` that have a failed row and can be processed again.

    One can be processed again if it lies within one of the manifest's first ``limit`` entries, its file exists, and no
    takedown affects it.

    Args:
        only: The ids of the failed rows to consider. By default, all are.
    """
    failed_by_source = defaultdict[int, set[Clip]](set)
    taken_down = read_takedown_keys(out)
    selected_ids = None if only is None else IdIndex(only)

    # Collect the failed entries by source. If an additional sample has failed, its whole entry is processed again.
    for rows in iter_current_rows(out, read_revisions(out), [*IDENTITY_COLUMNS, "path", "outcome"]):
        failed_rows = rows.filter(pc.equal(rows["outcome"], "failed"))
        failed_clip_ids = _get_parent_clip_ids(
            failed_rows
            if selected_ids is None
            else failed_rows.filter(selected_ids.find(failed_rows["clip_id"]).is_valid())
        )
        clip_rows = manifest_rows(rows.filter(pc.is_in(rows["clip_id"], failed_clip_ids))).select(
            [*IDENTITY_COLUMNS, "path"]
        )
        for source, row in zip(hash_sources(clip_rows).tolist(), clip_rows.to_pylist(), strict=True):
            # Skip a file that may show somebody who was taken down.
            if not taken_down.may_show(row):
                failed_by_source[source].add(Clip(**row))

    # Keep the failed entries that the manifest still covers. The ledger may hold segments where the manifest has the
    # whole video, so they are matched by span and not by id. A file's stamp gives its size without opening it.
    sources = hash_manifest_sources(manifest, limit)
    has_failed = np.isin(sources, np.fromiter(failed_by_source, np.uint64))
    manifest_clips = list(manifest.iter_chosen_clips(has_failed))
    file_sizes = read_stamps(clip.path for clip in manifest_clips)["size"]
    retry_clips = set[Clip]()
    for manifest_clip, source, size in zip(manifest_clips, sources[has_failed].tolist(), file_sizes, strict=True):
        if size != MISSING_SIZE and not is_video_taken_down(manifest_clip, taken_down):
            retry_clips.update(clip for clip in failed_by_source[source] if _is_within(clip, manifest_clip))
    return list(retry_clips)


def find_videos_hit_by_defects(out: Path, manifest: Manifest, limit: int | None) -> list[Clip]:
    """Return the results of :func:`find_failed_videos` whose error suggests a bug that may have been fixed since.

    A fix is assumed if the entry failed under another software installation, or if the dataset has no kept entry yet.
    Without this condition, every run would fail on the same entries again.
    """
    defect_tables = []
    has_kept_clip = False

    # ``error`` is the name of the exception, which counts as a defect if it is of an unexpected kind. ``failed_with``
    # identifies the versions of Faceloom, Python and the libraries under which the entry failed.
    for rows in iter_current_rows(out, read_revisions(out), ["outcome", "error", "failed_with"]):
        has_kept_clip = has_kept_clip or "kept" in rows["outcome"].unique().to_pylist()
        defect_tables.append(rows.filter(are_defects(rows["error"])))
    defect_rows = pa.concat_tables(defect_tables)
    if has_kept_clip:
        defect_rows = defect_rows.filter(
            pc.not_equal(defect_rows["failed_with"].fill_null(""), identify_installation())
        )
    return find_failed_videos(out, manifest, limit, defect_rows["clip_id"]) if len(defect_rows) else []


def _is_within(segment: Clip, clip: Clip) -> bool:
    """Return whether ``segment`` has the same box as ``clip``, and a time span inside that of ``clip``."""
    return (
        segment.box == clip.box and clip.t0_s <= segment.t0_s and (segment.t1_s or math.inf) <= (clip.t1_s or math.inf)
    )


class RevisionIndex:
    """A lookup of the number of the latest revision of each source and entry, which is 0 if there is none."""

    def __init__(self, revisions: Sequence[Revision]) -> None:
        numbered_revisions = list(enumerate(revisions, 1))
        self._sources = {
            int(hex_hash, 16): number for number, revision in numbered_revisions for hex_hash in revision.sources
        }
        self._clips = {
            int(hex_hash, 16): number for number, revision in numbered_revisions for hex_hash in revision.clips
        }

    def get_source_revisions(self, sources: Hashes) -> NDArray[np.int32]:
        """Return the number of the latest revision of each source hash, or 0 if it has none."""
        return _look_up_revisions(self._sources, sources)

    def of_rows(self, rows: pa.RecordBatch) -> NDArray[np.int32]:
        """Return the number of the latest revision of each manifest row, or 0 if it has none.

        This is never below the row's own ``revision``, so a segment has at least the revision of the entry that it was
        split from.
        """
        numbers = np.maximum(np.asarray(rows["revision"].fill_null(0)), self.get_source_revisions(hash_sources(rows)))
        if self._clips:
            numbers = np.maximum(
                numbers,
                _look_up_revisions(self._clips, parse_ids(make_ids(rows[column] for column in _UNREVISED_ID_COLUMNS))),
            )
        return np.asarray(numbers, np.int32)


def _look_up_revisions(revision_by_hash: dict[int, int], hashes: Hashes) -> NDArray[np.int32]:
    """Return the revision number of each hash, or 0 for a hash that has none."""
    return np.array([revision_by_hash.get(key, 0) for key in hashes.tolist()], np.int32)


def apply_revisions(manifest: Manifest, revisions: Sequence[Revision]) -> Manifest:
    """Return a manifest in which the revised entries have their revision numbers and new ids.

    Its ``sha256`` changes with each revision, so that a run treats it as a new manifest.
    """
    if not revisions:
        return manifest
    file = current().scratch.file(".parquet")
    revision_index = RevisionIndex(revisions)
    with pq.ParquetWriter(file, SCHEMA) as writer:
        for _, rows in manifest.iter_row_batches():
            revision_numbers = revision_index.of_rows(rows)
            columns = {name: rows[name] for name in SCHEMA.names}
            columns["revision"] = pa.array(revision_numbers, mask=revision_numbers == 0)
            writer.write_batch(with_ids(columns) if revision_numbers.any() else pa.record_batch(columns, schema=SCHEMA))
    return replace(
        manifest, file=file, sha256=hashlib.sha256(f"{manifest.sha256} {len(revisions)}".encode()).hexdigest()
    )


def has_revised_videos(manifest: Manifest) -> bool:
    """Return whether any entry of the manifest has a revision number."""
    return any(rows["revision"].null_count < len(rows) for _, rows in manifest.iter_row_batches(None, ["revision"]))
