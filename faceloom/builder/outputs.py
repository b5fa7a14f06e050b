"""Find the files that a build wrote beside its dataset.

These are a manifest, an audit page, an export and sometimes a sheet of faces. They carry no mark of ownership, so their
content decides whether they belong to the build.
"""

from dataclasses import dataclass, field
from pathlib import Path

from faceloom.audit.page.page_identity import is_page_of
from faceloom.curation.manifest.clips import is_manifest
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import (
    AUDIT_NAME,
    DATASET_FOLDER,
    EXPORT_FOLDER,
    MANIFEST_NAME,
    PEOPLE_SHEET_NAME,
    is_people_sheet,
)
from faceloom.shards.format.export_origin import ExportOrigin
from faceloom.storage.urls import is_remote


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
    ``remove_taken_down`` in ``build_files.py``.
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


def _is_export_of(folder: Path, record: DatasetRecord) -> bool:
    """Return whether ``folder`` is an export of the dataset that ``record`` describes.

    Raises:
        UserError: If remote storage fails for a reason other than a missing file or missing permissions.
    """
    try:
        return ExportOrigin.load(folder).is_from_dataset(record)
    except UserError, FileNotFoundError, PermissionError:
        return False
    except OSError as error:
        if is_remote(folder):  # A takedown must not overlook an export because the storage has failed.
            raise UserError(f"cannot read {folder}: {error.strerror}; run the same command again") from None
        return False
