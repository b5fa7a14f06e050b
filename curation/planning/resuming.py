"""Compare a planned run with what its output folder holds, so that it resumes or extends that dataset or is refused."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.config import differences
from faceloom.curation.additions import Additions
from faceloom.curation.ledger import find_committed_blocks, iter_block_clip_ids
from faceloom.curation.manifest.clips import parse_ids
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.blocks import reset_block_sizes
from faceloom.curation.planning.fingerprints import list_setting_changes
from faceloom.curation.planning.lengths import load_stored_lengths
from faceloom.curation.planning.revisions import iter_current_rows
from faceloom.curation.planning.segments import SplitManifest
from faceloom.curation.stored_settings import DECLARATIONS, read_weight_versions
from faceloom.errors import UserError
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, ledger_path
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.side_tables.receipts import read_takedown_keys


class OtherRunError(UserError):
    """An error that says that the output folder was begun with other settings, weights or measures."""


def load_record_to_continue(out: Path) -> tuple[bool, DatasetRecord | None]:
    """Return whether ``out`` is a complete dataset, and the record that a new run must continue, if any.

    The record of an incomplete dataset is ignored if it declares added measures and no block is committed. A measure
    may have stopped that run before it stored anything, and the user must be able to fix the measure.
    """
    is_complete, record = _load_latest_record(out)
    if (
        record
        and DECLARATIONS in record.config
        and not is_complete
        and not find_committed_blocks(out, record.manifest.blocks)
    ):
        return is_complete, None
    return is_complete, record


def _load_latest_record(out: Path) -> tuple[bool, DatasetRecord | None]:
    """Return whether ``out`` is a complete dataset, and the record of the last run that worked on it, if any.

    That run may be an unfinished one that adds entries to the complete dataset.
    """
    if not (out / RECORD_NAME).exists():
        return False, None
    record = DatasetRecord.load(out)
    return record.complete, record.in_work(out)


def load_reusable_lengths(out: Path, old_record: DatasetRecord | None, *, is_revised: bool) -> NDArray[Any]:
    """Load the dataset's stored durations, without the unknown ones that should be read again.

    A broken installation can read no duration, so an unknown one is dropped if its entry has not been processed. This
    happens only while the run's blocks may still change: the dataset is incomplete, and either none of the run's blocks
    is committed or there is a new revision (``is_revised``).
    """
    # This is a structured array with the fields `clip` (the id as uint64) and `seconds` (NaN if unknown).
    lengths = load_stored_lengths(out)
    is_unknown = np.isnan(lengths["seconds"])
    if (old_record and old_record.complete) or not is_unknown.any():
        return lengths
    first_block = len(old_record.manifest.earlier) if old_record else 0
    if not is_revised and any(block >= first_block for block in list_committed_blocks(out)):
        return lengths
    processed_ids = [np.empty(0, np.uint64), *(parse_ids(rows["clip_id"]) for rows in iter_current_rows(out, (), []))]
    return np.asarray(lengths[~is_unknown | np.isin(lengths["clip"], np.concatenate(processed_ids))])


def refuse_other_run(old_record: DatasetRecord, new_record: DatasetRecord, out: Path) -> None:
    """Raise :class:`OtherRunError` if the dataset ``out`` was begun with other weights, measures, settings or code.

    A manifest may differ, because that adds entries. But if it is the dataset's only manifest and nothing was taken
    down, it must not be limited to fewer entries. The settings in the section ``listing`` may differ too.
    """
    if weight_changes := differences(
        dict(read_weight_versions(old_record.config)), dict(read_weight_versions(new_record.config)), "weights"
    ):
        raise OtherRunError(
            f"{out} was started with different weights ({', '.join(weight_changes)}); remove these settings, or "
            "choose another --out"
        )

    old_declarations, new_declarations = (record.config.get(DECLARATIONS, {}) for record in (old_record, new_record))
    for name in sorted(old_declarations.keys() | new_declarations.keys()):
        if name not in old_declarations or name not in new_declarations:
            preposition = "without" if name in new_declarations else "with"
            raise OtherRunError(
                f"{out} was started {preposition} the measure {name}; run {preposition} it, or choose another --out"
            )
        if changed_keys := [
            key
            for key in new_declarations[name] | old_declarations[name]
            if old_declarations[name].get(key) != new_declarations[name].get(key)
        ]:
            raise OtherRunError(
                f"the measure {name} has changed since {out} was started (its {' and '.join(changed_keys)}); undo the "
                "change, or choose another --out"
            )

    changes = list_setting_changes(old_record.config, new_record.config)
    old_summary = reset_block_sizes(old_record.manifest)
    new_summary = new_record.manifest
    if (
        new_summary.sha256 == old_summary.sha256
        and new_summary.clips <= old_summary.clips
        and not old_summary.earlier
        and not read_takedown_keys(out)
    ):
        changes += differences(old_summary.model_dump(), new_summary.model_dump(), "manifest")

    # The fingerprints also cover the settings, so report them only if nothing else explains the difference.
    if not changes:
        changes = differences(old_record.fingerprints, new_record.fingerprints, "fingerprint (code revision, weights)")
    if changes:
        raise OtherRunError(
            f"{out} belongs to another run; choose another --out, or undo these changes:\n"
            + "\n".join(f"  {change}" for change in changes)
        )


def continue_record(old_record: DatasetRecord, new_record: DatasetRecord, new_clips: Additions | None) -> DatasetRecord:
    """Return the record for a run that resumes an existing dataset or adds entries to it.

    Args:
        old_record: The dataset's latest record. It is returned itself if it already covers ``new_clips``.
        new_record: The record that the run would have if it started afresh.
        new_clips: The entries that the run adds, or None if it uses its whole manifest.
    """
    # Carry over the ledger rows that no longer count because their entries left the manifest (`unlisted`), and the
    # replaced rows that count again (`restored`).
    new_record = new_record.model_copy(update={"unlisted": old_record.unlisted, "restored": old_record.restored})
    if new_clips is None:
        return new_record.model_copy(update={"complete": old_record.complete})
    manifest = new_clips.summary(new_record.manifest.block_clips)
    if manifest == reset_block_sizes(old_record.manifest) or (old_record.complete and not new_clips.clips):
        return old_record

    # A dataset's checksum changes when it grows. `continues` lists its earlier checksums, so that what was derived from
    # it stays valid. `grown_from` maps them to the number of blocks at that time, which a training run that began then
    # keeps reading.
    earlier_checksums = (*old_record.continues, old_record.checksum) if old_record.complete else old_record.continues
    licences = tuple(sorted({*old_record.licences, *new_record.licences}))
    grown_from = (
        {**old_record.grown_from, old_record.checksum: old_record.manifest.blocks}
        if old_record.complete
        else old_record.grown_from
    )
    return new_record.model_copy(
        update={"manifest": manifest, "continues": earlier_checksums, "grown_from": grown_from, "licences": licences}
    )


def refuse_lost_blocks(out: Path, old_record: DatasetRecord, committed_blocks: frozenset[int]) -> None:
    """Raise :class:`UserError` if a non-empty block of a complete dataset has lost its ledger fragment.

    A run that adds entries would otherwise write that block as an empty one.
    """
    # An incomplete `old_record` is that of an unfinished addition. The complete dataset's own record is still on disk.
    sealed_summary = (old_record if old_record.complete else DatasetRecord.load(out)).manifest
    if lost_blocks := [
        block
        for block in range(sealed_summary.blocks)
        if block not in committed_blocks and sealed_summary.block_rows(block)
    ]:
        raise UserError(
            f"{ledger_path(out, lost_blocks[0])} is missing; run `faceloom build` or `faceloom curate` again to "
            "repair it"
        )


def list_unchecked_blocks(
    out: Path,
    committed_blocks: frozenset[int],
    record: DatasetRecord,
    earlier: CurationPlan | None,
    old_record: DatasetRecord | None,
) -> list[int]:
    """Return the committed blocks that are not yet known to have been written with this configuration.

    Args:
        record: The record of the planned run.
        earlier: An earlier plan. If it has the same configuration, the blocks that it has checked are skipped.
        old_record: The latest record if the dataset is complete, and otherwise None. If it has the same configuration,
            the blocks for which the dataset's catalogue is up to date are skipped.
    """
    unchecked_blocks = committed_blocks
    if earlier is not None and earlier.record.config_fingerprint == record.config_fingerprint:
        unchecked_blocks -= earlier.done
    if unchecked_blocks and old_record is not None and old_record.config_fingerprint == record.config_fingerprint:
        # The catalogue is a cache of the fragments. When these were cached, they had the checksums that the record
        # lists.
        unchecked_blocks -= Catalogue(out).list_stored_blocks(LEDGER_CATALOGUE_TABLE)
    return sorted(unchecked_blocks)


def has_planned_blocks(plan: CurationPlan) -> bool:
    """Return whether each committed block holds exactly the entries that ``plan`` assigns to it."""
    blocks = list_committed_blocks(plan.out)
    planned_blocks = (clips for block, clips in replace(plan, done=frozenset()).blocks() if block in plan.done)
    return plan.done == set(blocks) and all(
        [clip.clip_id for clip in clips] == stored_ids
        for clips, stored_ids in zip(planned_blocks, iter_block_clip_ids(plan.out, blocks), strict=True)
    )


def can_reuse_additions(
    earlier: CurationPlan, segments: SplitManifest | None, old_record: DatasetRecord | None
) -> bool:
    """Return whether an earlier plan's new entries still apply: it has the same segments, and the same complete record."""
    return bool(
        segments
        and segments is earlier.segments
        and old_record
        and old_record.complete
        and old_record == earlier.earlier_record
    )
