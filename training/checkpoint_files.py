"""Find the complete checkpoints of a training run, and read their records. Importing this does not import torch.

A folder such as ``step-00000200/`` holds what ``torch.distributed.checkpoint`` writes (``.metadata`` and one
``.distcp`` file per rank) and the record ``checkpoint.json``. The record has the step, the size and CRC32C of every
file, and the facts.
"""

import json
import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import google_crc32c

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, file_sizes, read_bytes
from faceloom.training.run_folder import CHECKPOINT_RECORD

logger = logging.getLogger(__name__)
_METADATA_FILE = ".metadata"
SKIPPING_MESSAGE = "skipping a damaged checkpoint: %s"
_READ_CHUNK_BYTES = 1 << 24


@dataclass(frozen=True)
class Checkpoint:
    """A stored checkpoint whose files all exist and have the right size. Their checksums may not have been verified."""

    path: Path
    step: int
    facts: dict[str, Any]
    """The JSON metadata that the run saved with the tensors."""
    files: dict[str, dict[str, int]]
    """Maps each file's name to its ``bytes`` and ``crc32c``."""

    def names(self, part: str) -> frozenset[str]:
        """Return the names of the tensors in one section of the checkpoint, without the section's prefix.

        Args:
            part: The section, such as ``model`` or ``ema``. In these two, the names are those of parameters.
        """
        from torch.distributed.checkpoint.filesystem import FileSystemReader

        prefix = f"{part}."
        with _open_metadata_folder(self.path) as folder:
            tensor_metadata = FileSystemReader(folder).read_metadata().state_dict_metadata
        return frozenset(name.removeprefix(prefix) for name in tensor_metadata if name.startswith(prefix))


def read_checkpoint(path: AnyPath) -> Checkpoint:
    """Read the record of the checkpoint in ``path``, and check that its files exist and have the right size.

    Raises:
        UserError: If the record or a file is missing or truncated, or if a local disk cannot be read.
        OSError: If remote storage does not answer, which says nothing about the checkpoint itself.
    """
    path = location(path)
    try:
        record = json.loads(read_bytes(path / CHECKPOINT_RECORD))
        checkpoint = Checkpoint(path, record["step"], record["facts"], record["files"])
        sizes = file_sizes(path)
        for name, file in checkpoint.files.items():
            if name not in sizes:
                raise UserError(f"{path / name} is missing, so {path} is not a complete checkpoint")
            if sizes[name] != file["bytes"]:
                raise UserError(f"{path / name} is truncated, so {path} is not a complete checkpoint")
    except FileNotFoundError:
        raise UserError(f"{path / CHECKPOINT_RECORD} is missing, so {path} is not a complete checkpoint") from None
    except (ValueError, KeyError, TypeError, NotADirectoryError) as error:
        raise UserError(
            f"{path / CHECKPOINT_RECORD} cannot be read ({error}), so {path} is not a complete checkpoint"
        ) from None
    except OSError as error:
        if is_remote(path):
            raise
        raise UnreadableCheckpointError(
            f"{path / CHECKPOINT_RECORD} cannot be read ({error}); fix this and try again"
        ) from None
    return checkpoint


def latest_checkpoint(folder: AnyPath) -> Checkpoint | None:
    """Return the newest complete checkpoint in ``folder``, or None. Newer ones that are incomplete are logged."""
    return find_first_complete(list_checkpoint_folders(location(folder)))


class UnreadableCheckpointError(UserError):
    """A local disk failed or denied access, so it is unknown whether the checkpoint is complete."""


def compute_crc32c(path: Path) -> int:
    """Return the CRC32C checksum of a file."""
    checksum = 0
    with path.open("rb", buffering=0) as stream:
        while data := stream.read(_READ_CHUNK_BYTES):
            checksum = google_crc32c.extend(checksum, data)
    return checksum


def _log_skipped(_: Path, error: UserError) -> None:
    logger.warning(SKIPPING_MESSAGE, error)


def find_first_complete(
    paths: Iterable[Path], on_skip: Callable[[Path, UserError], None] = _log_skipped
) -> Checkpoint | None:
    """Return the first complete checkpoint among ``paths``, or None.

    Args:
        on_skip: Gets each incomplete one before it, and what is wrong with it. By default, that is logged.
    """
    for path in paths:
        try:
            return read_checkpoint(path)
        except UnreadableCheckpointError:
            raise
        except UserError as error:
            on_skip(path, error)
    return None


def read_if_complete(path: Path) -> Checkpoint | None:
    """Return the checkpoint in ``path``, or None if it is incomplete. A failure of the storage is still raised."""
    try:
        return read_checkpoint(path)
    except UnreadableCheckpointError:
        raise
    except UserError:
        return None


def list_checkpoint_folders(folder: Path) -> list[Path]:
    """Return the ``step-*`` folders in ``folder``, newest first. They may be incomplete."""
    return [folder / name for name in sorted(file_names(folder), reverse=True) if name.startswith("step-")]


@contextmanager
def _open_metadata_folder(path: Path) -> Iterator[Path]:
    """Yield a local folder that holds the ``.metadata`` of the checkpoint in ``path``, downloading it if necessary."""
    if not is_remote(path):
        yield path
        return
    with TemporaryDirectory() as folder:
        (Path(folder) / _METADATA_FILE).write_bytes(read_bytes(path / _METADATA_FILE))
        yield Path(folder)
