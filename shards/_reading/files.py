"""The files of a dataset, wherever it is: in a folder on this machine, or at any fsspec URL through a cache."""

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
from faceloom.host._commands import quote_path
from faceloom.host._files import open_to_read, raise_open_file_limit
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.decisions import DECISIONS_NAME
from faceloom.shards._decisions.left_out import group_ids_by_part
from faceloom.shards._format.build_folder import DATASET_FOLDER
from faceloom.shards._format.finding import is_build
from faceloom.shards._format.inventory import INVENTORY_NAME
from faceloom.shards._reading import origin
from faceloom.shards.cache import FetchError, ShardCache
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, LayerFile
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_record_path
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._replacing import UnfinishedReplacement
from faceloom.storage._whole_files import make_folder
from faceloom.storage.location import file_system, location
from faceloom.storage.storage_errors import scrubbed

logger = logging.getLogger("faceloom.shards.reader")

_FILE = "file://"
UNNAMED = ""
"""Among the checksums of a run: a dataset that its state does not name had no history when the run began."""


class DatasetFiles:
    """The files of the dataset at ``root``, which may be a build. If there is a ``cache``, all of them are read through it.

    Raises :class:`UserError` if the root is not on this machine and there is no cache.
    """

    _record = RECORD_NAME

    def __init__(self, root: Path | str, cache: ShardCache | None) -> None:
        raise_open_file_limit()
        self.root = str(root).removeprefix(_FILE)
        self.cache = cache
        self._connections: dict[int, tuple[Any, str]] = {}
        if cache is None and "://" in self.root:
            raise UserError(
                f"{root} is not on this machine; copy it with "
                f"`faceloom shards repack {quote_path(root)} --out DIR`, or in Python give "
                "the dataset a cache (a folder and a size)"
            )
        if is_build(self.root):
            self.root = self.name(DATASET_FOLDER)

    def name(self, file: str) -> str:
        """The full name of ``file``, for messages."""
        return f"{self.root.rstrip('/')}/{file}"

    def open(self, file: str, sha256: str) -> int:
        """Open ``file`` and return a descriptor, which the caller must close.

        Raises :class:`DamageError` if the file is missing, and OSError if the system refuses to open it, for example
        because no descriptor is left or permission is denied.
        """
        if self.cache is not None:
            return self.cache.open(self.name(file), sha256)
        try:
            return open_to_read(self.name(file))
        except FileNotFoundError as error:
            raise DamageError(f"{self.name(file)}: missing") from error

    @cached_property
    def has_ranges(self) -> bool:
        """Whether the storage sends parts of files. Some web servers do not."""
        system, path = file_system(self.name(self._record))
        if "https" not in system.protocol or len(origin.fetch_bytes(system, path, start=0, end=1)) == 1:
            return True
        logger.warning(
            "%s: the server sends only whole files, so every node fetches nearly every shard; give the cache room for "
            "10,000 samples or 32 shards, or use a server that supports ranges, such as nginx",
            scrubbed(self.root),
        )
        return False

    def read_range(self, file: str, start: int, nbytes: int) -> bytes:
        """These bytes of ``file`` from its origin, as far as it has them. Raises like :meth:`ShardCache.open`."""
        # Connections survive no fork. Older versions of fsspec would make new ones for every thread.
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
                if system.size(path) <= start:  # servers refuse a range beyond the end
                    return b""
            raise type(error)(error.errno, f"cannot read {scrubbed(url)}: {error.strerror or error}") from error
        return data if len(data) <= nbytes else data[start : start + nbytes]  # a proxy may ignore a range now and then

    def read_index(self, layer: LayerFile) -> bytes:
        """The index of a tar. Raises :class:`DamageError` if it is not the one that the record lists."""
        file = index_of(layer)
        data = self._read(file, layer.index_sha256)
        if hashlib.sha256(data).hexdigest() != layer.index_sha256 and self.cache is not None:
            self.cache.discard(layer.index_sha256)
            data = self._read(file, layer.index_sha256)
        if hashlib.sha256(data).hexdigest() != layer.index_sha256:
            raise DamageError(f"{self.name(file)}: not the index that the dataset lists (its sha256 differs)")
        return data

    def has_layer(self, layer: str) -> bool:
        """Whether ``layer`` has a record, complete or not. Raises :class:`UserError` if the storage does not say."""
        if "://" not in self.root:
            return os.path.exists(layer_record_path(Path(self.root), layer))  # noqa: PTH110 - Path.exists may raise
        return self._has_remote_file(str(layer_record_path(Path(), layer)))

    def _has_remote_file(self, file: str) -> bool:
        """Whether the remote dataset has ``file``."""
        system, path = file_system(self.root)
        try:
            origin.fetch_bytes(system, f"{path}/{file}")
        except (FileNotFoundError, PermissionError):
            return False  # to those who may not list a bucket, S3 answers "forbidden" for a file that is not there
        except Exception as error:  # every fsspec backend has its own exceptions
            raise UserError(f"cannot read {self.name(file)}: {error}") from error
        return True

    def left_out(self, *, dropped: bool, others: bool, replaced: bool = False) -> dict[int, str]:
        """As :func:`group_ids_by_part`, the samples that were ``dropped`` in review, and the ``others`` that training leaves out.

        If the dataset has ``replaced`` samples, they are always among them.
        Raises :class:`UserError` if a file is lost or damaged.
        """
        if not (others or replaced or (dropped and self._may_be_reviewed())):
            return {}
        rows = SampleTable(location(self.root), reviewed=dropped).read_left_out("training" if others else "not_dropped")
        return group_ids_by_part(rows)

    def _may_be_reviewed(self) -> bool:
        """A remote dataset that was never reviewed is read with fsspec alone, also through chained URLs."""
        if "://" not in self.root or self._has_remote_file(DECISIONS_NAME):
            return True
        system, path = file_system(self.root)
        return self._has_remote_file(INVENTORY_NAME) and DECISIONS_NAME.encode() in origin.fetch_bytes(
            system, f"{path}/{INVENTORY_NAME}"
        )

    def load_records(
        self, layers: list[str], begun: Collection[str] = ()
    ) -> tuple[DatasetRecord, dict[str, LayerRecord]]:
        """Load the record of the dataset, and those of ``layers`` other than the base.

        See :func:`load_records`.
        """
        return load_records(self.root, layers, begun)[:2]

    def _read(self, file: str, sha256: str) -> bytes:
        with os.fdopen(self.open(file, sha256), "rb") as stream:
            return stream.read()


def index_of(layer: LayerFile) -> str:
    """The index beside a tar, relative to the dataset like ``layer.file``."""
    return layer.file.removesuffix(".tar") + ".parquet"


def find_earlier(base: DatasetRecord, begun: Collection[str]) -> str | None:
    """The checksum among ``begun`` from before growth or takedowns. None if ``begun`` has today's, or no such one."""
    known = [*begun, base._checksum_before_history] if UNNAMED in begun else begun
    found = next((checksum for checksum in known if checksum in base.grown_from), None)
    return None if found is None or base.checksum in begun else found


def load_records(
    root: str, layers: Collection[str] = (), begun: Collection[str] | None = None
) -> tuple[DatasetRecord, dict[str, LayerRecord], bool]:
    """The records of a dataset and of its ``layers``, and whether a takedown is still moving files into place.

    A layer may lack the blocks that were added since the dataset had one of the checksums ``begun``; with None, any.
    Raises :class:`UserError` if a record is missing, damaged or from another dataset.
    """
    layers = [layer for layer in layers if layer != BASE_LAYER]
    try:
        return *_load_from(root, layers, begun, is_moving=False), False
    except UserError as error:
        # This user may not help a takedown to finish, or one has come between two of the reads.
        try:
            record, is_moving = origin.read_record(root)
        except Exception:  # every fsspec backend has its own exceptions
            raise error from None
        if not record.removals or record.has_next:
            raise
        return *_load_from(root, layers, begun, is_moving=is_moving), is_moving


def _load_from(
    root: str, layers: list[str], begun: Collection[str] | None, *, is_moving: bool
) -> tuple[DatasetRecord, dict[str, LayerRecord]]:
    if "://" not in root and not is_moving:
        return _load_in_folder(Path(root), layers, begun)
    with tempfile.TemporaryDirectory() as name:
        make_folder((folder := Path(name)) / LAYERS_FOLDER)
        for file in (RECORD_NAME, *(layer_record_path(Path(), layer).as_posix() for layer in layers)):
            try:
                (folder / file).write_bytes(origin.read_file(root, file, is_moving=is_moving))
            except FileNotFoundError:
                continue  # it is reported below, like that of a local dataset
            except Exception as error:  # every fsspec backend has its own exceptions
                raise UserError(f"cannot read {root.rstrip('/')}/{file}: {error}") from error
        try:
            return _load_in_folder(folder, layers, begun)
        except UnfinishedReplacement:
            try:
                DatasetRecord.load(location(root))  # finishes it there
            except OSError as error:  # the storage refuses a listing
                raise UserError(f"files of {root} are being replaced, and cannot be listed: {error}") from error
            return _load_from(root, layers, begun, is_moving=False)
        except UserError as error:
            raise UserError(str(error).replace(name, root)) from None


def _load_in_folder(
    root: Path, layers: list[str], begun: Collection[str] | None
) -> tuple[DatasetRecord, dict[str, LayerRecord]]:
    base = DatasetRecord.load(root)
    may_lag = begun is None or find_earlier(base, begun) is not None
    return base, {layer: LayerRecord.load(root, layer, base, may_lag) for layer in layers}
