"""Base classes for JSON records that detect changes: they are parsed strictly, and sealed with a checksum of their
content.
"""

import hashlib
import json
from pathlib import Path
from typing import Any, ClassVar, Self

from pydantic import BaseModel, ConfigDict, ValidationError

from faceloom.errors import UserError
from faceloom.shards.schema import SCHEMA_VERSION
from faceloom.storage.whole_files import write_atomic


class Record(BaseModel):
    """An immutable JSON object, or a part of one, that allows neither unknown keys nor type conversions."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)


class SealedRecord(Record):
    """A record that is stored in a file of its own, with its checksum. It has no time stamp, so equal runs write equal
    bytes.
    """

    schema_version: int = SCHEMA_VERSION
    readable_versions: ClassVar[tuple[int, ...]] = (SCHEMA_VERSION,)

    @property
    def checksum(self) -> str:
        """The sha256 of the content. It also identifies every file that the content lists by its sha256."""
        return _hash_tree(self._to_json_dict())

    def to_bytes(self) -> bytes:
        """Serialise the content and its checksum as JSON with sorted keys."""
        tree = self._to_json_dict()
        tree["checksum"] = _hash_tree(tree)
        return json.dumps(tree, sort_keys=True, indent=1, ensure_ascii=False, allow_nan=False).encode() + b"\n"

    def write(self, path: Path) -> None:
        """Create or replace the file atomically. Raise :class:`UserError` if it cannot be written."""
        try:
            write_atomic(path, self.to_bytes())
        except OSError as error:
            raise UserError(
                f"cannot write {path}: {error.strerror or error}; free some space or fix its permissions, then run the "
                "same command again"
            ) from None

    @classmethod
    def from_bytes(cls, data: bytes, path: Path, remedy: str) -> Self:
        """Parse the result of :meth:`to_bytes`, and check that every byte is as it was written.

        Args:
            path: The file that ``data`` came from, for messages.
            remedy: The advice that ends the message about a damaged or changed file.

        Raises:
            UserError: If the data is damaged, was changed, or has another schema version.
        """
        try:
            tree = json.loads(data)
            version = tree["schema_version"]
            del tree["checksum"]
        except (ValueError, KeyError, TypeError) as error:
            raise UserError(f"{path} is damaged ({type(error).__name__}: {error}); {remedy}") from None
        if version not in cls.readable_versions:
            versions = " or ".join(map(str, cls.readable_versions))
            raise UserError(f"{path} has schema version {version}, but this Faceloom reads version {versions}")
        try:
            record = cls.model_validate_json(json.dumps(tree))
        except ValidationError as error:
            first_error = error.errors()[0]
            field_path = ".".join(str(step) for step in first_error["loc"])
            raise UserError(f"{path} is damaged ({field_path}: {first_error['msg']}); {remedy}") from None
        if record.to_bytes() != data:
            raise UserError(f"{path} was changed after it was written (its checksum differs); {remedy}")
        return record

    def _to_json_dict(self) -> dict[str, Any]:
        """Return the content as plain JSON values, without the checksum."""
        return self.model_dump(mode="json")


def _hash_tree(tree: dict[str, Any]) -> str:
    """Return the sha256 of a record's plain JSON values."""
    return hashlib.sha256(json.dumps(tree, sort_keys=True, allow_nan=False).encode()).hexdigest()
