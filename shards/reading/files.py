"""Access the files and records of a dataset, in a local folder or at any fsspec URL through a cache.

A resumed run passes the checksums that it began with as ``begun``, to see the dataset as it was then.
"""

import hashlib
import logging
import os
import tempfile
from collections.abc import Collection
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.host.files import open_to_read, raise_open_file_limit
from faceloom.host.messages.commands import quote_path
from faceloom.shards.cache import FetchError, ShardCache
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, LayerFile
from faceloom.shards.decisions.left_out import group_ids_by_block
from faceloom.shards.format.build_folder import DATASET_FOLDER
from faceloom.shards.format.dataset_path import is_build
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_record_path
from faceloom.shards.reading import origin
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage import transfers
from faceloom.storage.atomic_replace import UnfinishedReplacement
from faceloom.storage.location import location
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.urls import file_system
from faceloom.storage.whole_files import make_folder

logger = logging.getLogger(__name__)

_FILE_SCHEME = "file://"
UNNAMED = ""
"""A placeholder among the checksums in ``begun``.

A run need not save the checksum of a dataset that has never grown, been repaired or had a takedown. This placeholder
stands for such a dataset's checksum before the first of those changes.
"""


class DatasetFiles:
    """The files of one dataset, local or remote.

    Args:
        root: The folder or URL of the dataset, or of the build that contains it.
        cache: If given, tars and indexes are opened through it.

    Raises:
        UserError: If ``root`` is not on this machine and there is no cache.
    """

    record = RECORD_NAME
    """The name of a file that always exists, with which the server is probed."""

    def __init__(self, root: Path | str, cache: ShardCache | None) -> None:
        raise_open_file_limit()
        self.root = str(root).removeprefix(_FILE_SCHEME)
        self.cache = cache
        self._connections: dict[int, tuple[Any, str]] = {}
        if cache is None and "://" in self.root:
            raise UserError(
                f"{root} is not on this machine; copy it with "
                f"`faceloom shards repack {quote_path(root)} --out DIR`, or in Python pass cache=ShardCache(folder, size)"
            )

        # The output folder of `faceloom build` has its dataset in a subfolder.
        if is_build(self.root):
            self.root = self.name(DATASET_FOLDER)

    def name(self, file: str) -> str:
        """Return the full path or URL of ``file``, which is given relative to the dataset."""
        return f"{self.root.rstrip('/')}/{file}"

    def open(self, file: str, sha256: str) -> int:
        """Open ``file`` and return a descriptor, which the caller must close.

        Args:
            sha256: The file's digest, by which the cache finds and checks its copy. It is not used without a cache.

        Raises:
            DamageError: If the file is missing.
            OSError: If the system refuses to open it, for example because no descriptor is left or permission is denied.
        """
        if self.cache is not None:
            return self.cache.open(self.name(file), sha256)
        try:
            return open_to_read(self.name(file))
        except FileNotFoundError as error:
            raise DamageError(f"{self.name(file)}: missing") from error

    @cached_property
    def has_ranges(self) -> bool:
        """Whether the storage supports range requests. Some web servers do not, which is logged as a warning."""
        if transfers.has_ranges(*file_system(self.name(self.record))):
            return True
        logger.warning(
            "%s: the server does not support range requests, so every node downloads nearly every shard; make the "
            "cache large enough for 10,000 samples or 32 shards, or use a server that supports them, such as nginx",
            scrubbed(self.root),
        )
        return False

    def read_range(self, file: str, start: int, nbytes: int) -> bytes:
        """Read a byte range of ``file`` from its storage, bypassing the cache. The result is shorter if the file ends
        early.

        Raises:
            FetchError: If the file is missing.
            OSError: If the storage cannot be reached, or refuses the request.
        """
        # Keep one file system per process. Connections do not survive a fork, and some versions of fsspec would make
        # new ones for every thread.
        if (process := os.getpid()) not in self._connections:
            self._connections[process] = file_system(self.root)
        system, folder = self._connections[process]
        url = self.name(file)
        path = f"{folder.rstrip('/')}/{file}"
        try:
            data = origin.fetch_bytes(system, path, start=start, end=start + nbytes)
        except FileNotFoundError:
            raise FetchError(f"{url}: missing") from None
        except OSError as error:
            with suppress(Exception):  # every fsspec backend has its own exceptions
                if system.size(path) <= start:  # Servers refuse a range beyond the end of the file.
                    return b""
            raise type(error)(error.errno, f"cannot read {scrubbed(url)}: {error.strerror or error}") from error

        # A proxy may occasionally ignore the range and send the whole file.
        return data if len(data) <= nbytes else data[start : start + nbytes]

    def read_index(self, layer: LayerFile) -> bytes:
        """Return the bytes of the index of the tar ``layer``. A damaged copy in the cache is fetched once more.

        Raises:
            DamageError: If the index is missing, or is not the one that the record lists.
        """
        file = index_of(layer)
        data = self._read_whole_file(file, layer.index_sha256)
        if hashlib.sha256(data).hexdigest() != layer.index_sha256 and self.cache is not None:
            self.cache.discard(layer.index_sha256)
            data = self._read_whole_file(file, layer.index_sha256)
        if hashlib.sha256(data).hexdigest() != layer.index_sha256:
            raise DamageError(f"{self.name(file)}: not the index that the dataset lists (its sha256 differs)")
        return data

    def has_layer(self, layer: str) -> bool:
        """Return whether ``layer`` has a record, complete or not. Raise :class:`UserError` if a remote storage fails."""
        if "://" not in self.root:
            return os.path.exists(layer_record_path(Path(self.root), layer))  # noqa: PTH110 - Path.exists may raise
        return self._has_remote_file(str(layer_record_path(Path(), layer)))

    def _has_remote_file(self, file: str) -> bool:
        """Return whether the remote dataset has ``file``, by fetching it. Raise :class:`UserError` if the storage fails."""
        system, path = file_system(self.root)
        try:
            origin.fetch_bytes(system, f"{path}/{file}")
        except FileNotFoundError, PermissionError:
            return False  # S3 reports a missing file as forbidden to users who may not list the bucket.
        except Exception as error:  # every fsspec backend has its own exceptions
            raise UserError(f"cannot read {self.name(file)}: {error}") from error
        return True

    def list_unreviewed_left_out(self, *, others: bool, replaced: bool = False) -> dict[int, str]:
        """Return the samples that were skipped before any review, as sorted ids with spaces between them, by block.

        Args:
            others: Skip the other samples that training leaves out, such as worse copies and people who were not chosen.
            replaced: Whether the dataset has samples that were replaced by processing their videos again. If so, they
                are skipped in any case.

        Raises:
            UserError: If a file is lost or damaged.
        """
        if not (others or replaced):
            return {}

        rows = SampleTable(location(self.root), reviewed=False).read_left_out("training" if others else "not_dropped")
        return group_ids_by_block(rows)

    def load_records(
        self, layers: list[str], begun: Collection[str] = ()
    ) -> tuple[DatasetRecord, dict[str, LayerRecord]]:
        """Return the record of the dataset, and by name the records of ``layers`` other than the base.

        Args:
            begun: The checksums that a resumed run began with. See the function :func:`load_records`.
        """
        return load_records(self.root, layers, begun)[:2]

    def _read_whole_file(self, file: str, sha256: str) -> bytes:
        """Return all bytes of ``file``, through the cache if there is one."""
        with os.fdopen(self.open(file, sha256), "rb") as stream:
            return stream.read()


def index_of(layer: LayerFile) -> str:
    """Return the path of the index beside the tar ``layer``, relative to the dataset."""
    return layer.file.removesuffix(".tar") + ".parquet"


def find_earlier(base: DatasetRecord, begun: Collection[str]) -> str | None:
    """Return the checksum in ``begun`` that the dataset had before it grew, was repaired or had a takedown.

    Args:
        base: The dataset's current record.
        begun: The checksums that a run began with. :data:`UNNAMED` stands for the one before the first recorded change.

    Returns:
        None if there is no such checksum, or if ``begun`` has the current one.
    """
    candidates = [*begun, base.checksum_before_history] if UNNAMED in begun else begun

    # `begun` may also have the checksums of the run's other datasets. The keys of `grown_from` are those earlier
    # versions of this one that a reader can still reconstruct.
    earlier_checksum = next((checksum for checksum in candidates if checksum in base.grown_from), None)
    return None if earlier_checksum is None or base.checksum in begun else earlier_checksum


def load_records(
    root: str, layers: Collection[str] = (), begun: Collection[str] | None = None
) -> tuple[DatasetRecord, dict[str, LayerRecord], bool]:
    """Load the records of a dataset and of some of its layers.

    Args:
        begun: The checksums that a resumed run began with. If the dataset has grown since it had one of them, a layer
            may lack the newer blocks. With None, that is always allowed.

    Returns:
        The dataset's record, the records of ``layers`` other than the base by name, and whether a takedown is still
        moving files into place.

    Raises:
        UserError: If a record is missing, damaged or from another dataset.
    """
    layers = [layer for layer in layers if layer != BASE_LAYER]
    try:
        return *_load_from_root(root, layers, begun, is_moving=False), False
    except UserError as error:
        # A takedown may explain the error: it may have happened between two of the reads, or it was interrupted and
        # this user lacks the permission to finish it.
        try:
            record, is_moving = origin.read_record(root)
        except Exception:  # every fsspec backend has its own exceptions
            raise error from None

        # `removals` lists the dataset's takedowns. A takedown prepares its files in `next/`, and announces them by
        # setting `has_next` in the record. `read_record` then returns the prepared record, so the flag is set only if
        # that was unreadable, and another attempt would not help.
        if not record.removals or record.has_next:
            raise
        return *_load_from_root(root, layers, begun, is_moving=is_moving), is_moving


def _load_from_root(
    root: str, layers: list[str], begun: Collection[str] | None, *, is_moving: bool
) -> tuple[DatasetRecord, dict[str, LayerRecord]]:
    """Load the record of a local or remote dataset, and those of ``layers``.

    Remote records, and those that a takedown is still moving, are first copied into a temporary folder.

    Args:
        is_moving: Prefer the files that a takedown has prepared in ``next/``.
    """
    if "://" not in root and not is_moving:
        return _load_in_folder(Path(root), layers, begun)
    with tempfile.TemporaryDirectory() as temp_dir:
        make_folder((folder := Path(temp_dir)) / LAYERS_FOLDER)
        for file in (RECORD_NAME, *(layer_record_path(Path(), layer).as_posix() for layer in layers)):
            try:
                (folder / file).write_bytes(origin.read_file(root, file, is_moving=is_moving))
            except FileNotFoundError:
                continue  # It is reported below, as for a local dataset.
            except Exception as error:  # every fsspec backend has its own exceptions
                raise UserError(f"cannot read {root.rstrip('/')}/{file}: {error}") from error
        # `UnfinishedReplacement` means that the copied record announces prepared files in `next/`, which the temporary
        # folder does not have.
        try:
            return _load_in_folder(folder, layers, begun)
        except UnfinishedReplacement:
            try:
                DatasetRecord.load(location(root))  # Loading the original finishes the replacement.
            except OSError as error:  # The storage refuses to list the folder.
                raise UserError(f"files of {root} are being replaced, and cannot be listed: {error}") from error
            return _load_from_root(root, layers, begun, is_moving=False)
        except UserError as error:
            raise UserError(str(error).replace(temp_dir, root)) from None


def _load_in_folder(
    root: Path, layers: list[str], begun: Collection[str] | None
) -> tuple[DatasetRecord, dict[str, LayerRecord]]:
    """Load the record of the dataset in a local folder, and those of ``layers`` by name."""
    base = DatasetRecord.load(root)
    may_lag = begun is None or find_earlier(base, begun) is not None
    return base, {layer: LayerRecord.load(root, layer, base, may_lag) for layer in layers}
