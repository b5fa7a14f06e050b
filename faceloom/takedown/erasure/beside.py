"""Find the files that a build wrote beside its dataset, and remove from them what was taken down.

A *takedown* removes footage or a person from a dataset, and leaves a *receipt* by which the removed clips are
recognised. A build also writes a *manifest* (the list of its input clips), an audit page, an *export* (clips for
another trainer, and *stills*, which are single images) and sometimes a sheet of faces. These files carry no mark of
ownership, so their content decides whether they belong to the build.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path

import pyarrow as pa

from faceloom.audit.page.page import is_page_of
from faceloom.curation.manifest.clips import Manifest, is_manifest, open_manifest, record_batches, write_batches
from faceloom.curation.manifest.unboxed import is_clip_taken_down
from faceloom.errors import UserError
from faceloom.exports.plan import sync_with_dataset
from faceloom.exports.record import read_record
from faceloom.exports.stills import list_stills
from faceloom.exports.updates.report import ExportChanges
from faceloom.exports.updates.still_files import remove_orphaned_stills, restore_stills_list
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.runtime.runner import make_write_error
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import (
    AUDIT_NAME,
    DATASET_FOLDER,
    EXPORT_FOLDER,
    MANIFEST_NAME,
    PEOPLE_SHEET_NAME,
    is_people_sheet,
)
from faceloom.shards.side_tables.receipts import KeptOut, kept_out, read_receipts
from faceloom.storage.replacing import RECEIPTS_FOLDER
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import remove_files

_MANIFEST_BATCH_CLIPS = 4096
"""The number of clips that are read from a manifest at a time."""


@dataclass(frozen=True)
class BuildOutputs:
    """The paths of a dataset and of the other outputs of the build that made it.

    An output is None if it is missing, or if the file of that name is not this build's.

    Attributes:
        audit: The audit page, which says why footage was rejected.
    """

    dataset: Path
    manifest: Path | None = None
    audit: Path | None = None
    export: Path | None = None
    sheet: Path | None = None
    """The image of the faces among which ``build --person`` could not decide."""
    unexplained: list[str] = field(default_factory=list, compare=False)
    """The ids in the names of the export's files that the dataset neither has nor remembers removing. It is filled by
    :meth:`remove_taken_down`.
    """

    @classmethod
    def from_dataset(cls, dataset: Path) -> "BuildOutputs":
        """Look for the outputs beside a dataset. Raise :class:`UserError` if there is no dataset at that path.

        Nothing is found unless the dataset's folder has the name that a build gives it.
        """
        record = DatasetRecord.load(dataset)
        # A link may lead to the dataset, or the build's own folder may be a link to another disk.
        for root in [dataset] if is_remote(dataset) else [dataset, dataset.resolve()]:
            if root.name == DATASET_FOLDER:
                names = MANIFEST_NAME, AUDIT_NAME, EXPORT_FOLDER, PEOPLE_SHEET_NAME
                manifest, audit, export, sheet = (root.parent / name for name in names)
                return cls(
                    dataset,
                    manifest if manifest.is_file() and is_manifest(manifest) else None,
                    audit if audit.is_file() and is_page_of(audit, root.name, record) else None,
                    export if _is_export_of(export, record) else None,
                    sheet if sheet.is_file() and is_people_sheet(sheet) else None,
                )
        return cls(dataset)

    @property
    def paths(self) -> list[Path]:
        """The paths of the outputs that were found, without the dataset itself."""
        return [path for path in (self.manifest, self.audit, self.export, self.sheet) if path is not None]

    @contextmanager
    def lease_export(self) -> Iterator[None]:
        """Hold the export's lease (a lock file) during the ``with`` block, to keep other runs away. Do nothing without
        an export.

        Entering also restores the export's list of stills if it was deleted, and deletes the unlisted stills whose
        images the dataset still has without a row (see :func:`remove_orphaned_stills`).

        Raises:
            UserError: If another run holds the lease, or the export cannot be written.
        """
        if self.export is None:
            yield
            return
        with Lease(lease_path(self.export), "takedown"):
            try:
                # This must happen before the takedown, while the dataset still knows all stills.
                restore_stills_list(self.dataset, self.export)
                remove_orphaned_stills(self.dataset, self.export, read_record(self.export).target)
            except OSError as error:
                raise make_write_error(self.export, error) from None
            yield

    def remove_taken_down(self, *, changed: bool) -> Iterator[str]:
        """Remove from the outputs what the dataset's receipts name, and yield a line for the user about each change.

        The export and the manifest lose the clips. The audit page and the sheet of faces are deleted.

        Args:
            changed: Whether the dataset has just lost clips. If not, the call finishes an interrupted takedown, and
                deletes the page and the sheet only if they predate a takedown.

        Raises:
            UserError: If a file cannot be changed.
        """
        try:
            if self.audit is not None and (changed or self._is_outdated(self.audit)):
                remove_files([self.audit])
                yield f"{self.audit}: deleted; run `faceloom build` or `faceloom audit` to write it again"
            if self.sheet is not None and (changed or self._is_outdated(self.sheet)):
                remove_files([self.sheet])
                yield f"{self.sheet}: deleted"
            if self.export is not None:
                yield from self._clear_export(self.export)
            if self.manifest is not None:
                manifest = open_manifest(self.manifest)
                taken_down = kept_out(self.dataset)
                if num_removed := manifest.clips - sum(
                    len(batch) for batch in _iter_remaining_batches(manifest, taken_down)
                ):
                    write_manifest_without(manifest, taken_down, self.manifest)
                    yield f"{self.manifest}: {pluralize(num_removed, 'entry', 'entries')} removed"
        except OSError as error:
            raise UserError(
                f"cannot change {error.filename or self.dataset.parent}: {error.strerror}; free some space or fix its "
                "permissions, then run the same command again"
            ) from None

    def _clear_export(self, export: Path) -> Iterator[str]:
        """Apply the dataset's takedowns to the export, set ``unexplained``, and yield lines that report the changes."""
        num_stills_before = len(list_stills(export))

        # The scope "takedowns" applies only removals, and the withholding of samples that may show a removed person.
        # ``looks`` also searches the export for files that its tables do not list.
        changes = sync_with_dataset(self.dataset, export, "takedowns", looks=True)
        self.unexplained[:] = changes.unexplained
        removed_counts = {
            "clip": changes.removed,
            "still": num_stills_before - len(list_stills(export)),
            "stray file": changes.strays,
        }
        if summary := " and ".join(pluralize(count, noun) for noun, count in removed_counts.items() if count):
            advice = (
                ""
                if read_record(export).complete
                else "; the export is incomplete, so run the command that created it again"
            )
            yield f"{export}: {summary} removed{advice}"

        # A clip that is set aside is moved to a separate folder of the export. ``set_aside`` counts the clips that may
        # show the person. ``mending`` counts those that wait for a new reference (an image or a voice of their person).
        # ``copies`` are backups of files that the user had edited, and that had to be written again.
        if changes.set_aside:
            yield f"{export}: {pluralize(changes.set_aside, 'doubtful clip')} set aside"
        if changes.mending:
            yield (
                f"{export}: {pluralize(changes.mending, 'clip')} set aside until the next export replaces the "
                "removed reference image or voice"
            )
        yield from ExportChanges(copies=changes.copies).iter_notes(read_record(export).target)

    def _is_outdated(self, page: Path) -> bool:
        """Return whether the file ``page`` is no newer than the receipt of some takedown that rewrote files."""
        receipt_paths = (
            self.dataset / RECEIPTS_FOLDER / receipt_path.name
            for receipt_path in read_receipts(self.dataset)
            if receipt_path.files
        )
        return any(page.stat().st_mtime <= receipt_path.stat().st_mtime for receipt_path in receipt_paths)


def write_manifest_without(manifest: Manifest, taken_down: KeptOut, path: Path) -> None:
    """Write ``manifest`` to ``path`` without the clips that were taken down. If no clip is left, delete ``path`` instead."""
    batches = _iter_remaining_batches(manifest, taken_down)
    if (first_batch := next(batches, None)) is None:
        remove_files([path])
    else:
        write_batches(chain([first_batch], batches), path)


def _iter_remaining_batches(manifest: Manifest, taken_down: KeptOut) -> Iterator[pa.RecordBatch]:
    """Return an iterator over batches of the manifest's clips that were not taken down."""
    clips = chain.from_iterable(manifest.blocks(_MANIFEST_BATCH_CLIPS))
    return record_batches(clip for clip in clips if not is_clip_taken_down(clip, taken_down))


def _is_export_of(folder: Path, record: DatasetRecord) -> bool:
    """Return whether ``folder`` is an export of the dataset that ``record`` describes.

    Raises:
        UserError: If remote storage fails for a reason other than a missing file or missing permissions.
    """
    try:
        return read_record(folder).is_from_dataset(record)
    except UserError, FileNotFoundError, PermissionError:
        return False
    except OSError as error:
        if is_remote(folder):  # A takedown must not overlook an export because the storage has failed.
            raise UserError(f"cannot read {folder}: {error.strerror}; run the same command again") from None
        return False
