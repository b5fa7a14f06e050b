"""Save and load the checkpoints of a training run. Saving is atomic, and any number of ranks can resume from the result.

``training/checkpoint_files.py`` describes a checkpoint's folder, its record and its facts. The folder is written under
a temporary name, and renamed once rank 0 sees the files of all ranks. A folder with the final name was therefore
complete. Remote storage cannot rename, so there the record is uploaded last, and a folder without it does not count.

Checkpoints hold no state of random number generators, because all randomness depends only on the seed and on a sample's
position in the run.
"""

import json
import logging
import shutil
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any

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
from faceloom.runtime.nodes.check import NFS_CACHE_S, identify_disk
from faceloom.shards.cache import ShardCache, shared_cache
from faceloom.shards.reading.local_copy import borrowed_folder
from faceloom.storage import transfers
from faceloom.storage.location import AnyPath, location
from faceloom.storage.scratch import Scratch
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, file_sizes, make_folder, move_folder, remove_folder, write_atomic
from faceloom.training.checkpoint_files import (
    SKIPPING_MESSAGE,
    Checkpoint,
    UnreadableCheckpointError,
    compute_crc32c,
    find_first_complete,
    list_checkpoint_folders,
    read_checkpoint,
    read_if_complete,
)
from faceloom.training.config import CheckpointConfig
from faceloom.training.run_folder import CHECKPOINT_RECORD

logger = logging.getLogger(__name__)

INTERIM = "interim"
"""The key in a checkpoint's facts that marks it as interim: it only limits the work that a crash destroys. The next
checkpoint replaces it, and it does not count towards ``checkpoint.keep``.
"""
_FORMAT_VERSION = 1
# This is long enough for very slow disks. It need not catch a rank that hangs, because the heartbeats do that.
_WRITE_TIMEOUT = timedelta(hours=2)


class Checkpoints:
    """Writes and reads the checkpoints of a run, on all ranks together.

    The constructor, :meth:`save`, :meth:`latest`, :meth:`find_resumable` and :meth:`load` are collective calls. The
    constructor removes the unfinished saves of earlier runs. After the ``with`` block, no save is running, so the
    process group can be destroyed.

    Args:
        folder: The folder of the checkpoints. All ranks must see it, and nothing else may write to it. If it is a URL,
            each rank writes its files to its machine's scratch folder and then uploads them.
        copies: Returns the cache through which the ranks of a machine read a remote checkpoint.
    """

    def __init__(
        self, folder: AnyPath, config: CheckpointConfig, copies: Callable[[], ShardCache] = shared_cache
    ) -> None:
        self.folder = location(folder)
        self._config = config
        self._copies = copies
        """Returns the cache that holds local copies of remote checkpoints."""
        self._rank = dist.get_rank()
        # Checkpoints use their own process group, so that a background save does not interfere with the collective
        # calls of training.
        self.group: Any = dist.new_group(backend="gloo", timeout=_WRITE_TIMEOUT)
        self._pending: _SaveThread | None = None
        self.failed: str | None = None
        """The error message of the last finished save, or None if it succeeded."""
        self._loaded: Path | None = None
        """The path of the checkpoint that was loaded last, which is exempt from deletion."""
        self.stage_ends: frozenset[int] = frozenset()
        """The steps at which a stage ends or once ended. Their checkpoints are never deleted, even if they look damaged."""
        self._damaged_paths: set[Path] = set()
        """Checkpoints with a wrong checksum. They count as absent until they are written again."""
        self._verified_checkpoint: Checkpoint | None = None
        """A checkpoint whose checksums were just verified, so that the next load can skip them."""
        self._saved_at = time.monotonic()
        self.scratch: Scratch | None = None
        """Where files are written before they are uploaded. It is None if the checkpoints' folder is local."""
        self._is_quiet = False
        """Whether a failed save is not logged, because the caller of :meth:`save_now` reports it."""
        self.gather_results(self._prepare_folder)
        self._has_checkpoint = self.gather_results(
            lambda: self._rank == 0 and bool(list_checkpoint_folders(self.folder))
        )[0]
        """Whether the run has any checkpoint, which the message about a failed save mentions."""

    def due(self, step: int) -> bool:
        """Return whether a regular checkpoint is due after ``step`` steps."""
        return step % self._config.every == 0

    def overdue(self) -> bool:
        """Return whether ``checkpoint.every_s`` seconds have passed since the last save, or since the start.

        This uses the rank's own clock, so the ranks must agree on the answer before they save.
        """
        return time.monotonic() - self._saved_at >= self._config.every_s

    def save(self, step: int, tensors: Mapping[str, Any], facts: Mapping[str, Any]) -> None:
        """Save a checkpoint, after waiting for any save that is still running. Once it is written, old ones are deleted.

        With ``checkpoint.asynchronous``, the call returns as soon as the tensors are copied to host memory. A failure
        to write is logged instead of raised, because training can continue and the next save may succeed.

        Args:
            step: The number of optimizer steps done.
            tensors: Nested dictionaries of tensors. Each rank writes its own shards of DTensors. Other tensors must be
                equal on all ranks, because only one rank writes them.
            facts: JSON metadata, which must be the same on all ranks.
        """
        self.wait()
        flat_tensors = dict(_flatten_tensors(tensors))

        # Copy the facts through JSON. The thread then sees no later change, and they can be compared with the facts of
        # a stored record.
        facts_copy = json.loads(json.dumps(facts, allow_nan=False))
        if self._config.asynchronous:
            # Make a plain, blocking copy in host memory. The four options that are off are pinned memory, shared
            # memory, staging in a thread and non-blocking copies.
            stager = DefaultStager(StagingOptions(False, False, False, False))
            host_tensors = stager.stage(flat_tensors)
            assert isinstance(host_tensors, dict)
            stager.close()
            flat_tensors = host_tensors

        self._pending = _SaveThread(step, lambda: self._write_checkpoint(step, flat_tensors, facts_copy))
        self._pending.start()
        if not self._config.asynchronous:
            self.wait()
        self._saved_at = time.monotonic()

    def poll(self) -> bool:
        """Return whether a save is still running, and log one that has failed. This is cheap enough to call in every
        step.
        """
        if self._pending is not None and not self._pending.is_alive():
            self._record_save_result(self._pending)
        return self._pending is not None

    def wait(self) -> None:
        """Wait until no save is running."""
        if self._pending is not None:
            self._pending.join()
            self._record_save_result(self._pending)

    def latest(self) -> Checkpoint | None:
        """Return the newest complete checkpoint, the same on all ranks, or None. Newer incomplete ones are logged."""
        self.wait()
        return self.gather_results(
            lambda: find_first_complete(self._list_undamaged_folders()) if self._rank == 0 else None
        )[0]

    def find_resumable(self) -> Checkpoint | None:
        """Return the newest complete checkpoint whose checksums match, or None if none was ever saved.

        Raises:
            UserError: If all checkpoints are damaged, or if the storage fails, which says nothing about the checkpoints.
        """
        while (checkpoint := self.latest()) is not None:
            try:
                with self._open_verified(checkpoint):
                    # A remote checkpoint must be verified again when it is loaded, because its cached copy may have
                    # been evicted and downloaded anew by then.
                    self._verified_checkpoint = None if is_remote(checkpoint.path) else checkpoint
                    return checkpoint
            except _DamagedError as error:
                self._damaged_paths.add(checkpoint.path)
                if self._rank == 0:
                    logger.warning(SKIPPING_MESSAGE, error)
        if self.gather_results(lambda: self._rank == 0 and bool(list_checkpoint_folders(self.folder)))[0]:
            raise UserError(
                f"every checkpoint in {self.folder} is damaged; restore one from a backup, or choose another --out to "
                "start again"
            )
        return None

    def load(self, checkpoint: Checkpoint, tensors: Mapping[str, Any]) -> None:
        """Overwrite tensors in place with those that the checkpoint stores under the same names.

        The checkpoint may hold more tensors, and may come from another number of ranks or another parallel strategy.
        The checkpoint that was loaded last is exempt from deletion while this object lives, so that a run which fails
        later can return to it.

        Load only checkpoints that you trust: ``.metadata`` is a pickle, which can run code.

        Args:
            tensors: Nested dictionaries of tensors, as passed to :meth:`save`.

        Raises:
            UserError: If a tensor is missing or has another shape, if a checksum does not match, or if a rank cannot
                read.
        """
        self.wait()
        flat_tensors = dict(_flatten_tensors(tensors))
        try:
            with self._open_verified(checkpoint) as folder:
                reader = FileSystemReader(folder)
                _check_tensors_stored(checkpoint.path, reader.read_metadata().state_dict_metadata, flat_tensors)
                dcp_load(flat_tensors, storage_reader=reader, process_group=self.group)
        except _DamagedError as error:
            raise UserError(f"{error}; with --resume, its run continues from an earlier checkpoint") from None
        except (_RanksFailedError, CheckpointException) as error:
            raise UserError(
                f"{_describe_error(error)}; fix this, and run the same command again with --resume"
            ) from None
        self._verified_checkpoint = None
        self._loaded = checkpoint.path

    def close(self) -> None:
        """Wait for the last save, and raise :class:`UserError` if it failed, because the run's result is then not stored."""
        self.wait()
        if self.failed is not None:
            raise UserError(f"{self.failed}. Run the same command again with --resume")

    def __enter__(self) -> "Checkpoints":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: BaseException | TracebackType | None) -> None:
        if kind is None:
            self.close()
        else:
            self.wait()

    def save_now(self, step: int, tensors: Mapping[str, Any], facts: Mapping[str, Any]) -> str | None:
        """Save a checkpoint and wait until it is written. Return the error message without logging it, or None on
        success.
        """
        self._is_quiet = True
        self.save(step, tensors, facts)
        self.wait()
        self._is_quiet = False
        return self.failed

    def _record_save_result(self, save: "_SaveThread") -> None:
        """Record the outcome of a finished save. Rank 0 logs a failure, unless the save came from :meth:`save_now`."""
        self._pending = None
        self.failed = None
        if save.failure is None:
            self._has_checkpoint = True
            return

        message_parts = [f"the checkpoint of step {save.step} could not be written: {save.failure}"]
        if self.scratch is not None:
            message_parts.append("each rank writes to TMPDIR on its machine before it uploads")
        elif (free_bytes := measure_free_bytes(self.folder)) is not None:
            message_parts.append(f"{self.folder} has {free_bytes / 2**30:.1f} GiB free")
        message_parts.append(
            "earlier checkpoints are intact" if self._has_checkpoint else "the run has no checkpoint yet"
        )
        self.failed = "; ".join(message_parts)
        if self._rank == 0 and not self._is_quiet:
            logger.error("%s; training continues and will write the next checkpoint when it is due", self.failed)

    def _write_checkpoint(self, step: int, tensors: dict[str, Tensor], facts: dict[str, Any]) -> str | None:
        """Write and commit a checkpoint. Return the error message, or None on success. All ranks succeed or fail
        together.
        """
        target = self._get_path(step)
        staging_folder = _get_temporary_path(target) if self.scratch is None else self.scratch.file()
        try:
            # There is nothing to write if rank 0, whose result is the first, finds that this checkpoint already exists.
            if self.gather_results(lambda: self._prepare_target(staging_folder, target, facts))[0]:
                return None
            # Copying ahead is disabled, because it would wait for this thread's current GPU. That is the first GPU,
            # wherever the tensors are.
            dcp_save(
                tensors,
                storage_writer=_CheckpointWriter(staging_folder, per_thread_copy_ahead=0),
                process_group=self.group,
            )

            # Commit only once rank 0 can see the files of all ranks.
            files: dict[str, dict[str, int]] = {}
            host_by_file: dict[str, str] = {}
            for host, rank_files in self.gather_results(
                lambda: (socket.gethostname(), self._publish_rank_files(staging_folder, target))
            ):
                files.update(rank_files)
                host_by_file.update(dict.fromkeys(rank_files, host))
            folder = target if is_remote(target) else staging_folder
            if missing_files := self.gather_results(lambda: _wait_for_files(folder, files) if self._rank == 0 else [])[
                0
            ]:
                return (
                    f"rank 0 cannot see the complete file {missing_files[0]}, which {host_by_file[missing_files[0]]} wrote; "
                    f"check that both machines share the folder {self.folder}"
                )
            self.gather_results(lambda: self._commit(staging_folder, target, step, facts, files))
        except (Exception, CheckpointException) as error:  # CheckpointException is not an Exception
            # No error may end the run here, because the model in memory is worth more than this copy of it.
            return _describe_error(error)
        finally:
            # Each rank has its own staging folder for uploads. A local one is shared, so only rank 0 removes it.
            if self.scratch is not None or self._rank == 0:
                shutil.rmtree(staging_folder, ignore_errors=True)
        return None

    def _prepare_target(self, staging_folder: Path, target: Path, facts: dict[str, Any]) -> bool:
        """Remove the leftovers of an earlier attempt to write the checkpoint ``target``. Only rank 0 acts.

        Returns:
            True on rank 0 if the checkpoint already exists with the same facts, as when a run is stopped right after
            resuming. Other ranks return False.
        """
        if self._rank != 0:
            return False
        shutil.rmtree(staging_folder, ignore_errors=True)
        with suppress(UserError):
            if target not in self._damaged_paths and read_checkpoint(target).facts == facts:
                return True
        # Remote files are overwritten one by one, so an older checkpoint of this name must go first.
        if is_remote(target):
            _discard(target, _get_temporary_path(target))
        return False

    def _publish_rank_files(self, staging_folder: Path, target: Path) -> dict[str, dict[str, int]]:
        """Return the size and checksum of each file that this rank wrote, and upload the files if ``target`` is remote."""
        files = _describe(staging_folder, self._rank)
        if is_remote(target):
            for name in files:
                transfers.upload(staging_folder / name, target / name)
        return files

    def _commit(
        self, staging_folder: Path, target: Path, step: int, facts: dict[str, Any], files: dict[str, dict[str, int]]
    ) -> None:
        """Write the record, give a local folder its final name, and delete old checkpoints. Only rank 0 acts."""
        if self._rank != 0:
            return
        record = {"format": _FORMAT_VERSION, "torch": torch.__version__, "step": step, "facts": facts, "files": files}
        record_folder = target if is_remote(target) else staging_folder
        write_atomic(record_folder / CHECKPOINT_RECORD, json.dumps(record, indent=1).encode())
        if not is_remote(target):
            if target.exists():
                _discard(target, self.folder / f".{target.name}.replaced.tmp")
            move_folder(staging_folder, target)
        self._damaged_paths.discard(target)

        try:
            self._delete_old_checkpoints()
        except (OSError, UnreadableCheckpointError) as error:
            logger.warning("an old checkpoint could not be deleted: %s", error)

    def _get_path(self, step: int) -> Path:
        """Return the folder of the checkpoint of a step."""
        return self.folder / f"step-{step:08d}"

    def _delete_old_checkpoints(self) -> None:
        """Delete old checkpoints, except for the loaded one, the last one of each stage, and those of :attr:`stage_ends`.

        A checkpoint is old if ``checkpoint.keep`` regular ones are newer. An interim one is old as soon as any complete
        checkpoint is newer.
        """
        num_kept = 0
        has_newer = False
        seen_stages = set()
        exempt_paths = {self._loaded, *map(self._get_path, self.stage_ends)}

        # The folders come newest first, so the first checkpoint that is seen of a stage is its last one. A damaged or
        # incomplete folder never counts as kept, and is deleted once enough newer ones are.
        for path in list_checkpoint_folders(self.folder):
            checkpoint = None if path in self._damaged_paths else read_if_complete(path)
            is_interim = checkpoint is not None and INTERIM in checkpoint.facts
            is_last_of_stage = checkpoint is not None and checkpoint.facts.get("stage") not in seen_stages
            if checkpoint is not None:
                seen_stages.add(checkpoint.facts.get("stage"))
            if num_kept == self._config.keep or (is_interim and has_newer):
                if path not in exempt_paths and not is_last_of_stage:
                    _discard(path, _get_temporary_path(path))
            elif checkpoint is not None:
                num_kept += not is_interim
                has_newer = True

    def _prepare_folder(self) -> None:
        """Set up the scratch folder for uploads. On rank 0, create the folder if it is local, and remove unfinished
        saves.
        """
        if is_remote(self.folder):
            self.scratch = transfers.current().scratch
        if self._rank != 0:
            return
        if is_remote(self.folder):
            for path in list_checkpoint_folders(self.folder):
                if CHECKPOINT_RECORD not in file_names(path):
                    _discard(path, _get_temporary_path(path))
            return
        make_folder(self.folder)
        for path in self.folder.glob(".step-*.tmp"):
            shutil.rmtree(path)

    def _list_undamaged_folders(self) -> list[Path]:
        """Return the checkpoint folders that are not known to have a wrong checksum, newest first."""
        return [path for path in list_checkpoint_folders(self.folder) if path not in self._damaged_paths]

    @contextmanager
    def _open_verified(self, checkpoint: Checkpoint) -> Iterator[Path]:
        """Verify a checkpoint's checksums on all ranks, and yield its folder, or a local copy if it is remote.

        The verification is skipped for the checkpoint that :meth:`find_resumable` has just verified locally.

        Raises:
            _DamagedError: If a checksum does not match.
        """
        uses_local_copy = is_remote(checkpoint.path)
        names_to_verify = [] if checkpoint is self._verified_checkpoint else sorted(checkpoint.files)
        # The ranks divide the files of a shared folder among them. They cannot do so for a remote checkpoint, because
        # each machine has its own copy.
        if not uses_local_copy:
            names_to_verify = names_to_verify[self._rank :: dist.get_world_size()]
        # A remote checkpoint gets a second attempt, because perhaps only the cached copy is damaged.
        for _ in range(1 + uses_local_copy):
            with ExitStack() as exit_stack:
                folder = self.gather_results(partial(self._open_folder, checkpoint, exit_stack))[self._rank]
                damaged_by_rank = self.gather_results(partial(_find_wrong_files, checkpoint, folder, names_to_verify))
                if not any(damaged_by_rank):
                    yield folder
                    return
                if uses_local_copy:
                    self.gather_results(partial(_remove_copies, folder, damaged_by_rank[self._rank]))

        # `max` picks a list that is not empty, so the message names one of the damaged files.
        raise _DamagedError(f"{checkpoint.path / max(damaged_by_rank)[0]} is damaged: its checksum does not match")

    def _open_folder(self, checkpoint: Checkpoint, exit_stack: ExitStack) -> Path:
        """Return the checkpoint's folder. For a remote one, return a local copy that lasts until ``exit_stack`` is
        closed.
        """
        if not is_remote(checkpoint.path):
            return checkpoint.path
        return exit_stack.enter_context(borrowed_folder(str(checkpoint.path), self._copies()))

    def gather_results[T](self, action: Callable[[], T]) -> list[T]:
        """Call ``action`` on every rank, and return the results in rank order. This is a collective call.

        Raises:
            _RanksFailedError: On all ranks, if the action raised on any of them.
        """
        local_outcome: tuple[T | None, str | None]
        try:
            local_outcome = (action(), None)
        except Exception as error:
            local_outcome = (None, f"{socket.gethostname()}: {_describe_error(error)}")

        outcomes: list[Any] = [None] * dist.get_world_size()
        dist.all_gather_object(outcomes, local_outcome, group=self.group)
        failures = [f"rank {rank} on {reason}" for rank, (_, reason) in enumerate(outcomes) if reason is not None]
        if failures:
            raise _RanksFailedError("; ".join(failures))
        return [value for value, _ in outcomes]


class _SaveThread(threading.Thread):
    """A save that runs in the background. It is a daemon thread, so that a rank which has lost its peers can still exit.

    Attributes:
        failure: Once the thread has ended, the error message, or None if the save succeeded.
    """

    def __init__(self, step: int, write: Callable[[], str | None]) -> None:
        super().__init__(name=f"checkpoint-{step}", daemon=True)
        self.step = step
        self.failure: str | None = "its thread died"
        self._write = write

    def run(self) -> None:
        """Write the checkpoint, and store the outcome in :attr:`failure`."""
        self.failure = self._write()


class _CheckpointWriter(FileSystemWriter):
    """A writer that raises the disk's own error (no space, quota) instead of torch's ``unexpected pos 704 vs 598``."""

    def write_data(self, plan: SavePlan, planner: SavePlanner) -> Future[list[WriteResult]]:
        """Write this rank's tensors, and unwrap an ``OSError`` that torch has hidden behind a ``RuntimeError``."""
        try:
            return super().write_data(plan, planner)
        except RuntimeError as error:
            if isinstance(error.__context__, OSError):
                raise error.__context__ from None
            raise


class _RanksFailedError(UserError):
    """An action failed on one or more ranks. The message names each rank, with its host and its error."""


class _DamagedError(UserError):
    """A file of a checkpoint could be read, but its checksum is wrong."""


def _flatten_tensors(tree: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Tensor]]:
    """Yield the tensors of nested dictionaries with dot-separated names. Any other leaf raises ``TypeError``."""
    for key, value in tree.items():
        if isinstance(value, Tensor):
            yield f"{prefix}{key}", value
        elif isinstance(value, Mapping):
            yield from _flatten_tensors(value, f"{prefix}{key}.")
        else:
            raise TypeError(f"{prefix}{key} is a {type(value).__name__}, not a tensor; put it into the facts")


def _describe(folder: Path, rank: int) -> dict[str, dict[str, int]]:
    """Return the ``bytes`` and ``crc32c`` of each file that ``rank`` wrote to ``folder``, by file name."""
    paths = [*folder.glob(f"__{rank}_*.distcp"), *([folder / ".metadata"] if rank == 0 else [])]
    return {path.name: {"bytes": path.stat().st_size, "crc32c": compute_crc32c(path)} for path in paths}


def _wait_for_files(folder: Path, files: Mapping[str, Mapping[str, int]]) -> list[str]:
    """Return the names of the expected files that are missing from ``folder`` or have the wrong size.

    A network file system may show other machines' files late, so it is polled for up to ``NFS_CACHE_S`` seconds. Remote
    storage and the machine's own disks are checked only once.
    """
    if is_remote(folder):
        sizes = file_sizes(folder)
        return [name for name in files if sizes.get(name) != files[name]["bytes"]]

    deadline = time.monotonic() + NFS_CACHE_S
    while missing_files := [name for name in files if _read_size(folder / name) != files[name]["bytes"]]:
        # `identify_disk` returns None unless the folder is on one of this machine's own disks.
        if time.monotonic() >= deadline or identify_disk(folder):
            break
        time.sleep(1)
    return missing_files


def measure_free_bytes(folder: Path) -> int | None:
    """Return the free bytes of the file system that holds ``folder``, or None if it cannot be asked or reports no size."""
    with suppress(OSError):
        usage = shutil.disk_usage(folder)
        return usage.free if usage.total else None
    return None


def _read_size(path: Path) -> int | None:
    """Return the size of a file in bytes, or None if it does not exist."""
    # Opening makes NFS ask its server, whereas stat may answer from the cache.
    with suppress(FileNotFoundError), path.open("rb") as stream:
        return stream.seek(0, 2)
    return None


def _find_wrong_files(checkpoint: Checkpoint, folder: Path, names: Iterable[str]) -> list[str]:
    """Return the names of the given files whose checksum is wrong in ``folder``, which holds the checkpoint or a copy."""
    return [name for name in names if compute_crc32c(folder / name) != checkpoint.files[name]["crc32c"]]


def _remove_copies(folder: Path, names: Iterable[str]) -> None:
    """Delete the cached files to which the named links in ``folder`` point, so that they are downloaded again."""
    for name in names:
        (folder / name).resolve().unlink(missing_ok=True)


def _check_tensors_stored(path: Path, tensor_metadata: Mapping[str, Any], tensors: Mapping[str, Tensor]) -> None:
    """Raise :class:`UserError` unless the checkpoint in ``path`` has each of the tensors, in the same shape."""
    for name, tensor in tensors.items():
        metadata = tensor_metadata.get(name)
        if not isinstance(metadata, TensorStorageMetadata):
            missing_names = [other_name for other_name in tensors if other_name not in tensor_metadata]
            raise UserError(
                f"{path} is missing {name} and {len(missing_names) - 1} more, because its run trained different parameters; "
                "resume with the configuration of that run"
            )
        if metadata.size != tensor.shape:
            raise UserError(
                f"{path}: {name} has shape {list(metadata.size)}, but {list(tensor.shape)} in this model; resume "
                "with the configuration of that run"
            )


def _discard(path: Path, temporary_path: Path) -> None:
    """Delete a checkpoint in such a way that nobody can find a half-deleted one.

    A local folder is first renamed to ``temporary_path``. A remote one loses its record first.
    """
    if is_remote(path):
        transfers.current().run(f"deleting {path}", lambda: _delete_remote_checkpoint(path))
        return
    shutil.rmtree(temporary_path, ignore_errors=True)
    path.rename(temporary_path)
    shutil.rmtree(temporary_path, ignore_errors=True)


def _delete_remote_checkpoint(path: Path) -> None:
    """Delete a remote checkpoint, starting with the record, without which the folder no longer counts."""
    (path / CHECKPOINT_RECORD).unlink(missing_ok=True)
    remove_folder(path)


def _get_temporary_path(target: Path) -> Path:
    """Return the hidden path that a checkpoint's folder has while it is being written or deleted."""
    return target.with_name(f".{target.name}.tmp")


def _describe_error(error: BaseException) -> str:
    """Return a short description of an error. For a distributed checkpoint's error, list each failed rank."""
    if isinstance(error, CheckpointException):
        return "; ".join(f"rank {rank}: {_describe_error(failure)}" for rank, (failure, _) in error.failures.items())
    if isinstance(error, _RanksFailedError | UnreadableCheckpointError):
        return str(error)
    return f"{type(error).__name__}: {str(error).splitlines()[0] if str(error) else 'no message'}"
