"""Extends a takedown to what a build wrote beside the dataset. Those files carry no mark, so their content decides."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path

import pyarrow as pa

from faceloom.audit.page.page import is_page_of
from faceloom.curation.manifest._unboxed import is_clip_taken_down
from faceloom.curation.manifest.clips import Manifest, is_manifest, open_manifest, record_batches, write_batches
from faceloom.errors import UserError
from faceloom.exports._stills import list_stills
from faceloom.exports._updating.report import ExportChanges
from faceloom.exports._updating.still_files import remove_orphaned_stills, restore_stills_list
from faceloom.exports.plan import _sync_with_dataset, read_record
from faceloom.host._plural import pluralize
from faceloom.runtime._runner import make_write_error
from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import lease_path
from faceloom.shards._format.build_folder import (
    AUDIT_NAME,
    DATASET_FOLDER,
    EXPORT_FOLDER,
    MANIFEST_NAME,
    PEOPLE_SHEET_NAME,
    is_people_sheet,
)
from faceloom.shards._side_tables.receipts import RECEIPTS_FOLDER, KeptOut, kept_out, read_receipts
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import remove_files
from faceloom.storage.location import is_remote

_READ_CLIPS = 4096


@dataclass(frozen=True)
class BuildOutputs:
    """The other outputs of the build that made ``dataset``; None for those that are missing or somebody else's."""

    dataset: Path
    manifest: Path | None = None
    audit: Path | None = None
    export: Path | None = None
    sheet: Path | None = None
    """The faces among which ``build --person`` could not decide."""
    unexplained: list[str] = field(default_factory=list, compare=False)
    """After :meth:`remove_taken_down`: the ids in the names of the export's files that nothing accounts for."""

    @classmethod
    def from_dataset(cls, dataset: Path) -> "BuildOutputs":
        """Look for them. Raises :class:`UserError` if there is no dataset."""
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
        """Those that there are."""
        return [path for path in (self.manifest, self.audit, self.export, self.sheet) if path is not None]

    @contextmanager
    def lease_export(self) -> Iterator[None]:
        """Keeps runs away from the export. Entering raises :class:`UserError` if one is at work."""
        if self.export is None:
            yield
            return
        with Lease(lease_path(self.export), "takedown"):
            try:
                restore_stills_list(self.dataset, self.export)  # while the dataset knows all stills
                remove_orphaned_stills(self.dataset, self.export, read_record(self.export).target)
            except OSError as error:
                raise make_write_error(self.export, error) from None
            yield

    def remove_taken_down(self, *, changed: bool) -> Iterator[str]:
        """Remove what the dataset's receipts name, and yield a line for each change. Raises :class:`UserError`.

        ``changed`` says that the dataset has just lost clips. Without it, this finishes an interrupted takedown.
        """
        try:
            if self.audit is not None and (changed or self._is_outdated(self.audit)):
                remove_files([self.audit])
                yield f"{self.audit}: deleted; `faceloom build` or `faceloom audit` writes it again"
            if self.sheet is not None and (changed or self._is_outdated(self.sheet)):
                remove_files([self.sheet])
                yield f"{self.sheet}: deleted"
            if self.export is not None:
                yield from self._clear_export(self.export)
            if self.manifest is not None:
                listed = open_manifest(self.manifest)
                taken_down = kept_out(self.dataset)
                if clips := listed.clips - sum(len(batch) for batch in _staying(listed, taken_down)):
                    write_manifest_without(listed, taken_down, self.manifest)
                    yield f"{self.manifest}: {pluralize(clips, 'clip')} removed"
        except OSError as error:
            raise UserError(
                f"cannot change {error.filename or self.dataset.parent}: {error.strerror}; free some space or fix its "
                "permissions, then run the same command again"
            ) from None

    def _clear_export(self, export: Path) -> Iterator[str]:
        stills = len(list_stills(export))
        followed = _sync_with_dataset(self.dataset, export, "takedowns", looks=True)
        self.unexplained[:] = followed.unexplained
        gone = {"clip": followed.removed, "still": stills - len(list_stills(export)), "stray file": followed.strays}
        if told := " and ".join(pluralize(number, noun) for noun, number in gone.items() if number):
            rest = "" if read_record(export).complete else "; run the command that made it again to complete it"
            yield f"{export}: {told} removed{rest}"
        if followed.set_aside:
            yield f"{export}: {pluralize(followed.set_aside, 'doubtful clip')} set aside"
        if followed.mending:
            yield f"{export}: {pluralize(followed.mending, 'clip')} set aside, until the next export brings other references"
        yield from ExportChanges(copies=followed.copies).iter_notes(read_record(export).target)

    def _is_outdated(self, page: Path) -> bool:
        receipts = (self.dataset / RECEIPTS_FOLDER / each.name for each in read_receipts(self.dataset) if each.files)
        return any(page.stat().st_mtime <= receipt.stat().st_mtime for receipt in receipts)


def write_manifest_without(manifest: Manifest, taken_down: KeptOut, path: Path) -> None:
    """Write ``manifest`` to ``path`` without what was taken down. If no clip is left, there is no file afterwards."""
    batches = _staying(manifest, taken_down)
    if (first := next(batches, None)) is None:
        remove_files([path])
    else:
        write_batches(chain([first], batches), path)


def _staying(manifest: Manifest, taken_down: KeptOut) -> Iterator[pa.RecordBatch]:
    clips = chain.from_iterable(manifest.blocks(_READ_CLIPS))
    return record_batches(clip for clip in clips if not is_clip_taken_down(clip, taken_down))


def _is_export_of(folder: Path, record: DatasetRecord) -> bool:
    try:
        return read_record(folder)._is_from_dataset(record)
    except (UserError, FileNotFoundError, PermissionError):
        return False
    except OSError as error:
        if is_remote(folder):  # a takedown must not overlook an export because the storage has failed
            raise UserError(f"cannot read {folder}: {error.strerror}; run the same command again") from None
        return False
