"""Remove what was taken down from the files that a build wrote beside its dataset.

These are the manifest, the audit page, the export with its clips and stills, and sometimes a sheet of faces.
:class:`BuildOutputs` finds them, and the dataset's receipts say what they must lose.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from faceloom.builder.outputs import BuildOutputs
from faceloom.curation.manifest.clips import open_manifest
from faceloom.curation.manifest.taken_down import iter_remaining_batches, write_manifest_without
from faceloom.errors import UserError
from faceloom.exports.record import read_record
from faceloom.exports.stills import list_stills
from faceloom.exports.updates.report import ExportChanges
from faceloom.exports.updates.still_files import remove_orphaned_stills, restore_stills_list
from faceloom.exports.updates.sync import sync_with_dataset
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.failures import make_write_error
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.shards.side_tables.receipts import read_receipts, read_takedown_keys
from faceloom.storage.atomic_replace import RECEIPTS_FOLDER
from faceloom.storage.whole_files import remove_files


@contextmanager
def lease_export(outputs: BuildOutputs) -> Iterator[None]:
    """Hold the export's lease (a lock file) during the ``with`` block, to keep other runs away. Do nothing without
    an export.

    Entering also restores the export's list of stills if it was deleted, and deletes the unlisted stills whose
    images the dataset still has without a row (see :func:`remove_orphaned_stills`).

    Raises:
        UserError: If another run holds the lease, or the export cannot be written.
    """
    if outputs.export is None:
        yield
        return
    with Lease(lease_path(outputs.export), "takedown"):
        try:
            # This must happen before the takedown, while the dataset still knows all stills.
            restore_stills_list(outputs.dataset, outputs.export)
            remove_orphaned_stills(outputs.dataset, outputs.export, read_record(outputs.export).target)
        except OSError as error:
            raise make_write_error(outputs.export, error) from None
        yield


def remove_taken_down(outputs: BuildOutputs, *, changed: bool) -> Iterator[str]:
    """Remove from the outputs what the dataset's receipts name, and yield a line for the user about each change.

    The export loses the clips, and the manifest the entries. The audit page and the sheet of faces are deleted.

    Args:
        changed: Whether the dataset has just lost footage. If not, the call finishes an interrupted takedown, and
            deletes the page and the sheet only if they predate a takedown.

    Raises:
        UserError: If a file cannot be changed.
    """
    try:
        if outputs.audit is not None and (changed or _is_outdated(outputs.dataset, outputs.audit)):
            remove_files([outputs.audit])
            yield f"{outputs.audit}: deleted; run `faceloom build` or `faceloom audit` to write it again"
        if outputs.sheet is not None and (changed or _is_outdated(outputs.dataset, outputs.sheet)):
            remove_files([outputs.sheet])
            yield f"{outputs.sheet}: deleted"
        if outputs.export is not None:
            yield from _clear_export(outputs, outputs.export)
        if outputs.manifest is not None:
            manifest = open_manifest(outputs.manifest)
            taken_down = read_takedown_keys(outputs.dataset)
            if num_removed := manifest.clips - sum(
                len(batch) for batch in iter_remaining_batches(manifest, taken_down)
            ):
                write_manifest_without(manifest, taken_down, outputs.manifest)
                yield f"{outputs.manifest}: {pluralize(num_removed, 'entry', 'entries')} removed"
    except OSError as error:
        raise UserError(
            f"cannot change {error.filename or outputs.dataset.parent}: {error.strerror}; free some space or fix its "
            "permissions, then run the same command again"
        ) from None


def _clear_export(outputs: BuildOutputs, export: Path) -> Iterator[str]:
    """Apply the dataset's takedowns to the export, set ``outputs.unexplained``, and yield lines that report the changes."""
    num_stills_before = len(list_stills(export))

    # The scope "takedowns" applies only removals, and the withholding of samples that may show a removed person.
    # ``check_files`` also searches the export for files that its tables do not list.
    changes = sync_with_dataset(outputs.dataset, export, "takedowns", check_files=True)
    outputs.unexplained[:] = changes.unexplained
    removed_counts = {
        "clip": changes.removed,
        "still": num_stills_before - len(list_stills(export)),
        "stray file": changes.num_strays,
    }
    if summary := " and ".join(pluralize(count, noun) for noun, count in removed_counts.items() if count):
        advice = (
            ""
            if read_record(export).complete
            else "; the export is incomplete, so run the command that created it again"
        )
        yield f"{export}: {summary} removed{advice}"

    # A clip that is set aside is moved to a separate folder of the export. ``set_aside`` counts the clips that may show
    # the person. ``num_mending`` counts those that wait for a new reference (an image or a voice of their person).
    # ``copies`` are backups of files that the user had edited, and that had to be written again.
    if changes.set_aside:
        yield f"{export}: {pluralize(changes.set_aside, 'doubtful clip')} set aside"
    if changes.num_mending:
        yield (
            f"{export}: {pluralize(changes.num_mending, 'clip')} set aside until the next export replaces the "
            "removed reference image or voice"
        )
    yield from ExportChanges(copies=changes.copies, discarded=changes.discarded).iter_notes(read_record(export).target)


def _is_outdated(dataset: Path, page: Path) -> bool:
    """Return whether the file ``page`` is no newer than the receipt of some takedown that rewrote files."""
    receipt_paths = (
        dataset / RECEIPTS_FOLDER / receipt_path.name for receipt_path in read_receipts(dataset) if receipt_path.files
    )
    return any(page.stat().st_mtime <= receipt_path.stat().st_mtime for receipt_path in receipt_paths)
