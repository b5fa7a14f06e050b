"""Tell which dataset an export was made from, without knowing any trainer's format.

A dataset's *checksum* identifies one state of it, and changes when videos are added, taken down or repaired. The
dataset's own record (``base``) lists its earlier checksums in ``continues``. A dataset that was restored from an older
backup lacks the later checksums, so the export may then reflect another *history* of it.
"""

import hashlib
from pathlib import Path
from typing import Self

from pydantic import ConfigDict, Field

from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import EXPORT_FOLDER, EXPORT_RECORD_NAME
from faceloom.shards.format.dataset_path import lacks_file
from faceloom.shards.format.record import SealedRecord
from faceloom.storage.location import AnyPath, location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import read_bytes


class ExportOrigin(SealedRecord):
    """The fields of an export's ``export.json`` that name its dataset. The others only count for the checksum."""

    model_config = ConfigDict(extra="allow")

    dataset: str
    """The dataset's checksum."""
    dataset_id: str | None = Field(None, exclude_if=lambda name: name is None)
    """The dataset's id, which stays the same when videos are added or taken down."""
    shards: tuple[str, ...] = Field((), exclude_if=lambda shards: not shards)
    """A hash for each of the dataset's tars. These stay the same if the dataset's record is lost and created again."""

    @classmethod
    def load(cls, export: AnyPath) -> Self:
        """Read the record in the folder of an export.

        Raises:
            UserError: If the record is damaged.
            OSError: If there is no record.
        """
        export = location(export)
        path = export / EXPORT_RECORD_NAME
        return cls.from_bytes(read_bytes(path), path, f"delete {export} and export again")

    def is_from_dataset(self, base: DatasetRecord) -> bool:
        """Return whether this export was made from the dataset whose record is ``base``.

        It may have been made from the current state, an earlier one, or the state before a backup was restored.
        """
        if self.dataset in (base.checksum, *base.continues) or self.dataset_id == base.id:
            return True

        # If the dataset's record was created again, its checksum and id may differ, but the hashes of its tars still
        # match.
        return bool(self.shards) and not self.find_stale_blocks(base)

    def find_stale_blocks(self, base: DatasetRecord) -> list[int]:
        """Return the blocks that were exported from another history of the dataset, and that ``base`` does not have."""
        if self.dataset in (base.checksum, *base.continues):
            return []
        current_hashes = dict(enumerate(_hash_shards(base)))
        return [block for block, recorded_hash in enumerate(self.shards) if recorded_hash != current_hashes.get(block)]

    def with_dataset_state(self, base: DatasetRecord) -> Self:
        """Return this record, updated to name the current state of the dataset whose record is ``base``."""
        if self.dataset == base.checksum:
            return self
        return self.model_copy(update={"dataset": base.checksum, "dataset_id": base.id, "shards": _hash_shards(base)})


def has_export_beside(dataset: Path) -> bool:
    """Return whether the folder of a build has the record of an export. The build's dataset need not exist."""
    # A link may lead to the dataset, or the build's own folder may be a link to another disk.
    roots = [dataset] if is_remote(dataset) else [dataset, dataset.resolve()]
    return not all(lacks_file(root.parent / EXPORT_FOLDER, EXPORT_RECORD_NAME) for root in roots)


def _hash_shards(base: DatasetRecord) -> tuple[str, ...]:
    """Return a short hash for each tar of a dataset, which covers its checksum and the dataset's configuration."""
    return tuple(
        hashlib.sha256(f"{base.config_fingerprint}{file.sha256}".encode()).hexdigest()[:12] for file in base.shards
    )
