"""Check whether the export in a folder can be continued with the requested options.

The dataset's *checksum* changes when it grows, is repaired or has a takedown. A block of the export is *stale* if the
dataset no longer has the block that it was extracted from, for example because an older backup was restored.
"""

from collections.abc import Collection
from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports.options import ExportOptions
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.selection.condition import selects_excluded_footage
from faceloom.exports.targets.frames import describe_lengths
from faceloom.runtime.jobs.state import exclude_job_files
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.side_tables.receipts import describe_latest_takedowns, read_receipts
from faceloom.storage.whole_files import file_names


def list_export_files(out: Path) -> Collection[str]:
    """Return the names in the output folder, without job files. Raise :class:`UserError` if it cannot be read."""
    try:
        return exclude_job_files(file_names(out))
    except OSError as error:
        raise UserError(f"cannot read {out}: {error.strerror}; fix that, or choose another --out") from None


def reconcile_record(dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord) -> ExportRecord:
    """Return the record with which to work in ``out``: that of the earlier run, or ``record`` if there was none.

    The earlier record is updated with the options that may change between runs, because the prompts and the clips are
    updated to match, and with the dataset's current state. Its ``--where`` is replaced with the requested one only if
    it is now refused, because it excludes a video by name but selects a duplicate of that video.

    Raises:
        UserError: If the folder is unreadable, is not an export, or was exported with other options or from an
            incompatible dataset, such as a backup that lacks a takedown which the export has followed.
    """
    names = list_export_files(out)
    if not names and not out.is_file():
        return record
    if EXPORT_RECORD_NAME not in names:
        raise UserError(f"{out} exists and is not an export; choose another --out")

    existing = read_record(out)
    if not existing.is_from_dataset(base) and (takedown_notes := describe_latest_takedowns([dataset])):
        raise UserError(
            f"{out} was exported from a different version of the dataset, and {takedown_notes[0]}; delete {out}, "
            "which may still contain the removed footage, and export again"
        )
    if existing.takedowns and existing.find_stale_blocks(base) and existing.takedowns > len(read_receipts(dataset)):
        raise UserError(
            f"{out} reflects a takedown that is not recorded in {dataset}, which may be an older backup; repeat that "
            "takedown on the dataset, or choose another --out"
        )

    options = ExportOptions.from_record(record)
    existing = options.adjust_record(existing)
    if existing.dataset != base.checksum and existing.is_from_dataset(base):
        existing = existing.with_dataset_state(base).model_copy(update={"complete": False})

    # A condition that has come to be refused must be replaceable, or else the export could never be finished again.
    where = existing.where
    if where and record.where not in (None, where) and selects_excluded_footage(dataset, base, where):
        existing = existing.model_copy(update={"where": record.where, "complete": False})

    # These fields are not options of the user, so the existing export keeps its values. All others must be equal.
    if existing.crops and record.crops:
        record = record.model_copy(update={"crops": record.crops.model_copy(update={"video": existing.crops.video})})
    ignored_fields = {
        name: getattr(record, name)
        for name in (
            "skeleton",
            "references",
            "held_out_by",
            "subfolder_digits",
            "line_thickness",
            "licences",
            "speech",
            "revision",
            "takedowns",
            "complete_before_takedown",
            "shards",
            "dataset_id",
        )
    }
    if existing.model_copy(update={"complete": False, **ignored_fields}) != record:
        sizes = ", ".join(f"{w}×{h}" for w, h in existing.crops.all_sizes) if existing.crops else "720×480"
        shape_text = (
            f" ({sizes}{f'; {existing.crops.framing}' if existing.crops else ''})"
            if existing.crops != record.crops
            else ""
        )
        options_text = f" {conflicts}" if (conflicts := options.describe_conflicts(existing)) else ""
        raise UserError(
            f"{out} already contains a different export: {describe_lengths(existing.lengths)} frames for "
            f"{existing.trainer}{shape_text}{options_text}, or from a different version of the dataset; choose "
            "another --out"
        )
    return existing
