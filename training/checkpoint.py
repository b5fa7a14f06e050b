"""Checkpoints of a run. Each is whole or absent, and any number of ranks can continue from it.

``step-00000200/`` holds what torch's distributed checkpoint writes (``.metadata`` and one ``.distcp`` file per rank) and
``checkpoint.json``, with the step, the facts of the run, and the size and crc32c of every file. The folder is written under
a temporary name and renamed when rank 0 sees the files of all ranks. A folder with the final name was therefore complete.
Behind a URL, where nothing can be renamed, ``checkpoint.json`` is uploaded last, and a folder without it does not count.

Checkpoints hold no state of random number generators, because all randomness depends only on seed and position.
"""

import json
import logging
import shutil
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from types import TracebackType
from typing import Any, TypeVar

import google_crc32c
import torch
import torch.distributed as dist
from torch import Tensor
from torch.distributed.checkpoint.api import CheckpointException
from torch.distributed.checkpoint.filesystem import FileSystemReader, FileSystemWriter
from torch.distributed.checkpoint.metadata import TensorStorageMetadata
from torch.distributed.checkpoint.planner import SavePlan, SavePlanner
from torch.distributed.checkpoint.staging import DefaultStager, StagingOptions
from torch.distributed.checkpoint.state_dict_loader import load as dcp_load
from torch.distributed.checkpoint.state_dict_saver import save as dcp_save
from torch.distributed.checkpoint.storage import WriteResult
from torch.futures import Future

from faceloom.errors import UserError
from faceloom.runtime._nodes.check import NFS_CACHE_S, _identify_disk
from faceloom.shards._reading.local_copy import borrowed_folder
from faceloom.shards.cache import ShardCache, shared_cache
from faceloom.storage import transfers
from faceloom.storage._whole_files import (
    file_names,
    file_sizes,
    make_folder,
    move_folder,
    read_bytes,
    remove_folder,
    write_atomic,
)
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.scratch import Scratch
from faceloom.training.config import CheckpointConfig
from faceloom.training.run_folder import CHECKPOINT_RECORD

logger = logging.getLogger(__name__)

RECORD = CHECKPOINT_RECORD
INTERIM = "interim"
"""A checkpoint with this fact only limits what a crash costs. The next one replaces it, and it pushes out no other."""
_FORMAT = 1
_METADATA = ".metadata"
_SKIPPING = "skipping a damaged checkpoint: %s"
_READ_BYTES = 1 << 24
# Long enough for very slow disks; heartbeats end a run whose rank hangs.
_WRITE_TIMEOUT = timedelta(hours=2)

T = TypeVar("T")


@dataclass(frozen=True)
class Checkpoint:
    """A checkpoint on disk. All its files exist and have the right size."""

    path: Path
    step: int
    facts: dict[str, Any]
    """What the run recorded about itself when it saved, as JSON."""
    files: dict[str, dict[str, int]]
    """``bytes`` and ``crc32c`` of each file, by name."""

    def names(self, part: str) -> frozenset[str]:
        """The names in one part of the checkpoint. Those in ``model`` are the parameters it holds."""
        prefix = f"{part}."
        with _metadata_folder(self.path) as folder:
            stored = FileSystemReader(folder).read_metadata().state_dict_metadata
        return frozenset(name.removeprefix(prefix) for name in stored if name.startswith(prefix))


def read_checkpoint(path: AnyPath) -> Checkpoint:
    """The checkpoint in ``path``. Raises :class:`UserError` if its record or a file is missing or cut short.

    A storage that does not answer says nothing about the checkpoint: its ``OSError`` is raised.
    """
    path = location(path)
    try:
        record = json.loads(read_bytes(path / RECORD))
        checkpoint = Checkpoint(path, record["step"], record["facts"], record["files"])
        sizes = file_sizes(path)
        for name, file in checkpoint.files.items():
            if name not in sizes:
                raise UserError(f"{path / name} is missing, so {path} is not a whole checkpoint")
            if sizes[name] != file["bytes"]:
                raise UserError(f"{path / name} is cut short, so {path} is not a whole checkpoint")
    except FileNotFoundError:
        raise UserError(f"{path / RECORD} is missing, so {path} is not a whole checkpoint") from None
    except (ValueError, KeyError, TypeError, NotADirectoryError) as error:
        raise UserError(f"{path / RECORD} cannot be read ({error}), so {path} is not a whole checkpoint") from None
    except OSError as error:
        if is_remote(path):
            raise
        raise _UnreadableError(f"{path / RECORD} cannot be read ({error}); fix this and try again") from None
    return checkpoint


def latest_checkpoint(folder: AnyPath) -> Checkpoint | None:
    """The newest whole checkpoint in ``folder``. Newer ones that are damaged are named in a warning."""
    return _find_whole(_list_checkpoint_folders(location(folder)))


class Checkpoints:
    """The checkpoints of a run in ``folder``, written and read by all ranks together.

    Constructing it is a collective call, and so is every method except :meth:`due`, :meth:`overdue` and :meth:`poll`. All
    ranks must see ``folder``, and nothing else may write to it. What earlier runs left incomplete is removed. After its
    ``with`` block, no save is running, so the process group can be destroyed.

    ``folder`` may be behind a URL. Each rank then writes its files to the scratch folder of its machine and uploads them,
    and the ranks of a machine read a checkpoint from a copy in the cache that ``copies`` returns.
    """

    def __init__(
        self, folder: AnyPath, config: CheckpointConfig, copies: Callable[[], ShardCache] = shared_cache
    ) -> None:
        self._folder = location(folder)
        self._config = config
        self._copies = copies
        self._rank = dist.get_rank()
        # A separate group, because a save in the background must not take part in the collective calls of training.
        self._group: Any = dist.new_group(backend="gloo", timeout=_WRITE_TIMEOUT)
        self._pending: _Save | None = None
        self._failed: str | None = None
        self._loaded: Path | None = None
        self._damaged: set[Path] = set()
        """Checkpoints with a wrong checksum. They count as absent until they are written again."""
        self._checked: Checkpoint | None = None
        """The next load need not compare the checksums of this one again."""
        self._saved_at = time.monotonic()
        self._scratch: Scratch | None = None
        """Where files are written before they are uploaded."""
        self._is_quiet = False
        self._gather_results(self._clean)
        self._has_any = self._gather_results(lambda: self._rank == 0 and bool(_list_checkpoint_folders(self._folder)))[
            0
        ]

    def due(self, step: int) -> bool:
        """Whether to save after step ``step``."""
        return step % self._config.every == 0

    def overdue(self) -> bool:
        """Whether it is time to save, by the clock of this rank. Clocks differ, so the ranks must agree before they save."""
        return time.monotonic() - self._saved_at >= self._config.every_s

    def save(self, step: int, tensors: Mapping[str, Any], facts: Mapping[str, Any]) -> None:
        """Save ``tensors``, nested dictionaries whose leaves are tensors, after ``step`` steps.

        DTensors are written in their shards. Other tensors must be equal on all ranks, and one rank writes them. ``facts``
        are JSON, the same on all ranks. With ``asynchronous``, the call returns as soon as ``tensors`` are copied to host
        memory, but first waits for a save that is still running. A save that fails is logged and raises no error, because
        training can continue and the next save may succeed.
        """
        self.wait()
        flat = dict(_flatten(tensors))
        said = json.loads(json.dumps(facts, allow_nan=False))
        if self._config.asynchronous:
            stager = DefaultStager(StagingOptions(False, False, False, False))
            staged = stager.stage(flat)
            assert isinstance(staged, dict)
            stager.close()
            flat = staged
        self._pending = _Save(step, lambda: self._write(step, flat, said))
        self._pending.start()
        if not self._config.asynchronous:
            self.wait()
        self._saved_at = time.monotonic()

    def poll(self) -> bool:
        """Whether a save is still running. Logs a save that failed. Cheap enough to call in every step."""
        if self._pending is not None and not self._pending.is_alive():
            self._harvest(self._pending)
        return self._pending is not None

    def wait(self) -> None:
        """Wait until no save is running."""
        if self._pending is not None:
            self._pending.join()
            self._harvest(self._pending)

    def latest(self) -> Checkpoint | None:
        """The newest whole checkpoint, the same on all ranks. Newer ones that are damaged are named in a warning."""
        self.wait()
        return self._gather_results(lambda: _find_whole(self._list_steps()) if self._rank == 0 else None)[0]

    def find_resumable(self) -> Checkpoint | None:
        """Like :meth:`latest`, but also skips checkpoints with a wrong checksum. None means that none was ever saved.

        Raises :class:`UserError` if all are damaged, or if the storage fails, which says nothing about a checkpoint.
        """
        while (checkpoint := self.latest()) is not None:
            try:
                with self._verified(checkpoint):
                    # A copy may be evicted and fetched again before it is loaded.
                    self._checked = None if is_remote(checkpoint.path) else checkpoint
                    return checkpoint
            except _DamagedError as error:
                self._damaged.add(checkpoint.path)
                if self._rank == 0:
                    logger.warning(_SKIPPING, error)
        if self._gather_results(lambda: self._rank == 0 and bool(_list_checkpoint_folders(self._folder)))[0]:
            raise UserError(
                f"every checkpoint in {self._folder} is damaged; restore one from a backup, or choose another --out to "
                "start again"
            )
        return None

    def load(self, checkpoint: Checkpoint, tensors: Mapping[str, Any]) -> None:
        """Overwrite ``tensors``, nested as for :meth:`save`, with what ``checkpoint`` holds under the same names.

        The checkpoint may hold more, and another number of ranks or another strategy may have written it. Raises
        :class:`UserError` that names a missing tensor, a tensor of another shape, or a file whose checksum does not match. A
        loaded checkpoint stays on disk as long as this object lives, so that a run which fails later can return to it.
        ``.metadata`` is a pickle, which can run code. Load only checkpoints that you trust.
        """
        self.wait()
        flat = dict(_flatten(tensors))
        try:
            with self._verified(checkpoint) as folder:
                reader = FileSystemReader(folder)
                _check_fit(checkpoint.path, reader.read_metadata().state_dict_metadata, flat)
                dcp_load(flat, storage_reader=reader, process_group=self._group)
        except _DamagedError as error:
            raise UserError(f"{error}; with --resume, its run continues from an earlier checkpoint") from None
        except (_RanksFailedError, CheckpointException) as error:
            raise UserError(f"{_why(error)}; fix this, and run the same command again with --resume") from None
        self._checked = None
        self._loaded = checkpoint.path

    def close(self) -> None:
        """Wait for the last save. Raises :class:`UserError` if it failed, because the run's result is then not on disk."""
        self.wait()
        if self._failed is not None:
            raise UserError(f"{self._failed}. Run the same command again with --resume")

    def __enter__(self) -> "Checkpoints":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: BaseException | TracebackType | None) -> None:
        if kind is None:
            self.close()
        else:
            self.wait()

    def _save_now(self, step: int, tensors: Mapping[str, Any], facts: Mapping[str, Any]) -> str | None:
        """Like :meth:`save`, but waits for the end. Returns why it failed, and does not log that."""
        self._is_quiet = True
        self.save(step, tensors, facts)
        self.wait()
        self._is_quiet = False
        return self._failed

    def _harvest(self, save: "_Save") -> None:
        self._pending = None
        self._failed = None
        if save.failure is None:
            self._has_any = True
            return
        told = [f"the checkpoint of step {save.step} could not be written: {save.failure}"]
        if self._scratch is not None:
            told.append("each rank writes to TMPDIR on its machine before it uploads")
        elif (free := _measure_free_bytes(self._folder)) is not None:
            told.append(f"{self._folder} has {free / 2**30:.1f} GiB free")
        told.append("earlier checkpoints are intact" if self._has_any else "the run has no checkpoint yet")
        self._failed = "; ".join(told)
        if self._rank == 0 and not self._is_quiet:
            logger.error("%s; training continues and will write the next checkpoint when it is due", self._failed)

    def _write(self, step: int, tensors: dict[str, Tensor], facts: dict[str, Any]) -> str | None:
        """Write and commit a checkpoint. Returns the error, if any. All ranks succeed or fail together."""
        target = self._folder / f"step-{step:08d}"
        written = _temporary(target) if self._scratch is None else self._scratch.file()
        try:
            if self._gather_results(lambda: self._prepare_target(written, target, facts))[0]:
                return None
            # Copying ahead waits for this thread's current GPU, the first one, wherever the tensors are.
            dcp_save(
                tensors, storage_writer=_CheckpointWriter(written, per_thread_copy_ahead=0), process_group=self._group
            )
            files: dict[str, dict[str, int]] = {}
            writers: dict[str, str] = {}
            for host, share in self._gather_results(lambda: (socket.gethostname(), self._hand_over(written, target))):
                files.update(share)
                writers.update(dict.fromkeys(share, host))
            folder = target if is_remote(target) else written
            if missing := self._gather_results(lambda: _wait_for_files(folder, files) if self._rank == 0 else [])[0]:
                return (
                    f"rank 0 does not see all of {missing[0]}, which {writers[missing[0]]} wrote; check that both have "
                    f"the same {self._folder}"
                )
            self._gather_results(lambda: self._commit(written, target, step, facts, files))
        except (Exception, CheckpointException) as error:  # CheckpointException is not an Exception
            # Whatever the error is, the model in memory is worth more than this copy of it.
            return _why(error)
        finally:
            if self._scratch is not None or self._rank == 0:
                shutil.rmtree(written, ignore_errors=True)
        return None

    def _prepare_target(self, written: Path, target: Path, facts: dict[str, Any]) -> bool:
        """Make room for ``target``. Returns True if it already exists, as when a run is stopped right after resuming."""
        if self._rank != 0:
            return False
        shutil.rmtree(written, ignore_errors=True)
        with suppress(UserError):
            if target not in self._damaged and read_checkpoint(target).facts == facts:
                return True
        if is_remote(target):  # whose files are overwritten one by one
            _discard(target, _temporary(target))
        return False

    def _hand_over(self, written: Path, target: Path) -> dict[str, dict[str, int]]:
        """Size and checksum of each file that this rank wrote. Files for a URL are uploaded."""
        files = _describe(written, self._rank)
        if is_remote(target):
            for name in files:
                transfers.upload(written / name, target / name)
        return files

    def _commit(
        self, written: Path, target: Path, step: int, facts: dict[str, Any], files: dict[str, dict[str, int]]
    ) -> None:
        if self._rank != 0:
            return
        record = {"format": _FORMAT, "torch": torch.__version__, "step": step, "facts": facts, "files": files}
        write_atomic((target if is_remote(target) else written) / RECORD, json.dumps(record, indent=1).encode())
        if not is_remote(target):
            if target.exists():
                _discard(target, self._folder / f".{target.name}.replaced.tmp")
            move_folder(written, target)
        self._damaged.discard(target)
        try:
            self._purge()
        except (OSError, _UnreadableError) as error:
            logger.warning("an old checkpoint could not be deleted: %s", error)

    def _purge(self) -> None:
        """Delete all checkpoints but the newest ones, the loaded one, and the last of each stage."""
        kept = 0
        replaced = False
        stages = set()
        for path in _list_checkpoint_folders(self._folder):
            whole = None if path in self._damaged else _read_if_complete(path)
            interim = whole is not None and INTERIM in whole.facts
            is_last_of_stage = whole is not None and whole.facts.get("stage") not in stages
            if whole is not None:
                stages.add(whole.facts.get("stage"))
            if kept == self._config.keep or (interim and replaced):
                if path != self._loaded and not is_last_of_stage:
                    _discard(path, _temporary(path))
            elif whole is not None:
                kept += not interim
                replaced = True

    def _clean(self) -> None:
        if is_remote(self._folder):
            self._scratch = transfers.current().scratch
        if self._rank != 0:
            return
        if is_remote(self._folder):
            for path in _list_checkpoint_folders(self._folder):
                if RECORD not in file_names(path):
                    _discard(path, _temporary(path))
            return
        make_folder(self._folder)
        for path in self._folder.glob(".step-*.tmp"):
            shutil.rmtree(path)

    def _list_steps(self) -> list[Path]:
        return [path for path in _list_checkpoint_folders(self._folder) if path not in self._damaged]

    @contextmanager
    def _verified(self, checkpoint: Checkpoint) -> Iterator[Path]:
        """The folder of ``checkpoint``, or a copy of it on this machine, after all ranks have compared its checksums."""
        is_copied = is_remote(checkpoint.path)
        names = [] if checkpoint is self._checked else sorted(checkpoint.files)
        if not is_copied:  # otherwise each machine has a copy of its own
            names = names[self._rank :: dist.get_world_size()]
        for _ in range(1 + is_copied):  # perhaps only the first copy is damaged
            with ExitStack() as reading:
                folder = self._gather_results(partial(self._open, checkpoint, reading))[self._rank]
                wrong = self._gather_results(partial(_find_wrong_files, checkpoint, folder, names))
                if not any(wrong):
                    yield folder
                    return
                if is_copied:
                    self._gather_results(partial(_remove_copies, folder, wrong[self._rank]))
        raise _DamagedError(f"{checkpoint.path / max(wrong)[0]} is damaged: its checksum does not match")

    def _open(self, checkpoint: Checkpoint, reading: ExitStack) -> Path:
        if not is_remote(checkpoint.path):
            return checkpoint.path
        return reading.enter_context(borrowed_folder(str(checkpoint.path), self._copies()))

    def _gather_results(self, action: Callable[[], T]) -> list[T]:
        """Results of ``action`` by rank. An error on any rank is raised on every rank."""
        mine: tuple[T | None, str | None]
        try:
            mine = (action(), None)
        except Exception as error:
            mine = (None, f"{socket.gethostname()}: {_why(error)}")
        results: list[Any] = [None] * dist.get_world_size()
        dist.all_gather_object(results, mine, group=self._group)
        failures = [f"rank {rank} on {why}" for rank, (_, why) in enumerate(results) if why is not None]
        if failures:
            raise _RanksFailedError("; ".join(failures))
        return [value for value, _ in results]


class _Save(threading.Thread):
    """A save in the background. It is a daemon thread, so that a rank that has lost its peers can exit without them."""

    def __init__(self, step: int, write: Callable[[], str | None]) -> None:
        super().__init__(name=f"checkpoint-{step}", daemon=True)
        self.step = step
        self.failure: str | None = "its thread died"
        self._write = write

    def run(self) -> None:
        self.failure = self._write()


class _CheckpointWriter(FileSystemWriter):
    """Torch's writer, but with the disk's own error (no space, quota) in place of ``unexpected pos 704 vs 598``."""

    def write_data(self, plan: SavePlan, planner: SavePlanner) -> Future[list[WriteResult]]:
        try:
            return super().write_data(plan, planner)
        except RuntimeError as error:
            if isinstance(error.__context__, OSError):
                raise error.__context__ from None
            raise


class _RanksFailedError(UserError):
    """Errors of ranks, with the ranks' numbers."""


class _DamagedError(UserError):
    """A file was read, and its checksum is wrong."""


class _UnreadableError(UserError):
    """The disk fails or refuses, so nobody knows whether the checkpoint is whole."""


def _flatten(tree: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Tensor]]:
    for key, value in tree.items():
        if isinstance(value, Tensor):
            yield f"{prefix}{key}", value
        elif isinstance(value, Mapping):
            yield from _flatten(value, f"{prefix}{key}.")
        else:
            raise TypeError(f"{prefix}{key} is a {type(value).__name__}, not a tensor; put it into the facts")


def _describe(folder: Path, rank: int) -> dict[str, dict[str, int]]:
    """Size and checksum of each file that this rank wrote."""
    paths = [*folder.glob(f"__{rank}_*.distcp"), *([folder / ".metadata"] if rank == 0 else [])]
    return {path.name: {"bytes": path.stat().st_size, "crc32c": _crc32c(path)} for path in paths}


def _wait_for_files(folder: Path, files: Mapping[str, Mapping[str, int]]) -> list[str]:
    """The ``files`` that ``folder`` lacks or has with another size. A network folder gets time to show them."""
    if is_remote(folder):
        sizes = file_sizes(folder)
        return [name for name in files if sizes.get(name) != files[name]["bytes"]]
    until = time.monotonic() + NFS_CACHE_S
    while missing := [name for name in files if _read_size(folder / name) != files[name]["bytes"]]:
        if time.monotonic() >= until or _identify_disk(folder):
            break
        time.sleep(1)
    return missing


def _measure_free_bytes(folder: Path) -> int | None:
    """None if the file system does not tell."""
    with suppress(OSError):
        usage = shutil.disk_usage(folder)
        return usage.free if usage.total else None
    return None


def _read_size(path: Path) -> int | None:
    # Opening makes NFS ask its server, whereas stat may answer from the cache.
    with suppress(FileNotFoundError), path.open("rb") as stream:
        return stream.seek(0, 2)
    return None


def _find_wrong_files(checkpoint: Checkpoint, folder: Path, names: Iterable[str]) -> list[str]:
    """Those of ``names`` whose checksum is wrong in ``folder``, which holds ``checkpoint`` or a copy of it."""
    return [name for name in names if _crc32c(folder / name) != checkpoint.files[name]["crc32c"]]


def _remove_copies(folder: Path, names: Iterable[str]) -> None:
    for name in names:
        (folder / name).resolve().unlink(missing_ok=True)


def _crc32c(path: Path) -> int:
    checksum = 0
    with path.open("rb", buffering=0) as stream:
        while data := stream.read(_READ_BYTES):
            checksum = google_crc32c.extend(checksum, data)
    return checksum


def _check_fit(path: Path, stored: Mapping[str, Any], tensors: Mapping[str, Tensor]) -> None:
    """Raise :class:`UserError` unless the checkpoint in ``path``, which holds ``stored``, has all ``tensors``."""
    for name, tensor in tensors.items():
        found = stored.get(name)
        if not isinstance(found, TensorStorageMetadata):
            missing = [other for other in tensors if other not in stored]
            raise UserError(
                f"{path} lacks {name} and {len(missing) - 1} more, because its run trained other parameters; "
                "resume with the configuration of that run"
            )
        if found.size != tensor.shape:
            raise UserError(
                f"{path}: {name} has shape {list(found.size)}, but {list(tensor.shape)} in this model; resume "
                "with the configuration of that run"
            )


def _find_whole(paths: Iterable[Path]) -> Checkpoint | None:
    for path in paths:
        try:
            return read_checkpoint(path)
        except _UnreadableError:
            raise
        except UserError as error:
            logger.warning(_SKIPPING, error)
    return None


def _read_if_complete(path: Path) -> Checkpoint | None:
    try:
        return read_checkpoint(path)
    except _UnreadableError:
        raise
    except UserError:
        return None


def _list_checkpoint_folders(folder: Path) -> list[Path]:
    """The folders of checkpoints, the newest first."""
    return [folder / name for name in sorted(file_names(folder), reverse=True) if name.startswith("step-")]


@contextmanager
def _metadata_folder(path: Path) -> Iterator[Path]:
    """A folder on this machine with the metadata of the checkpoint in ``path``."""
    if not is_remote(path):
        yield path
        return
    with TemporaryDirectory() as folder:
        (Path(folder) / _METADATA).write_bytes(read_bytes(path / _METADATA))
        yield Path(folder)


def _discard(path: Path, temporary: Path) -> None:
    # Nobody may find a half-deleted checkpoint.
    if is_remote(path):
        transfers.current().run(f"deleting {path}", lambda: _remove_remote(path))
        return
    shutil.rmtree(temporary, ignore_errors=True)
    path.rename(temporary)
    shutil.rmtree(temporary, ignore_errors=True)


def _remove_remote(path: Path) -> None:
    (path / RECORD).unlink(missing_ok=True)
    remove_folder(path)


def _temporary(target: Path) -> Path:
    return target.with_name(f".{target.name}.tmp")


def _why(error: BaseException) -> str:
    if isinstance(error, CheckpointException):
        return "; ".join(f"rank {rank}: {_why(failure)}" for rank, (failure, _) in error.failures.items())
    if isinstance(error, _RanksFailedError | _UnreadableError):
        return str(error)
    return f"{type(error).__name__}: {str(error).splitlines()[0] if str(error) else 'no message'}"
