"""Find out which rank of a training run this process is, and which epoch it should read.

Readers ask when a pass begins. Accelerate and Lightning do not tell a dataset that they split its batches over the
ranks, nor do they tell it in time for its workers which epoch they resume. This module therefore inspects the call
stack. That also works in a forked worker, which still has its parent's stack.
"""

import os
import sys
import traceback
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from types import FrameType
from typing import Any, Literal, NamedTuple

import torch.distributed
import torch.utils.data

from faceloom.errors import UserError

_ACCELERATE_SPLITTERS = "BatchSamplerShard", "IterableDatasetShard", "DataLoaderDispatcher"
"""The classes with which Accelerate distributes data over the ranks."""
_LIGHTNING_LOOP_MODULES = "lightning.pytorch.loops.", "pytorch_lightning.loops."
"""The prefixes of the modules that contain Lightning's loops."""


class CallingFramework(NamedTuple):
    """What the call stack reveals about the training framework that is reading the data.

    Attributes:
        framework: The framework's name, or None if no epoch counter of a framework was found.
        epoch: The epoch according to the framework.
        splits: Whether the framework itself distributes the data over the ranks.
    """

    framework: Literal["accelerate", "lightning"] | None = None
    epoch: int = 0
    splits: bool = False
    is_prepared: bool = False
    """Whether Accelerate has prepared the loader. It does so without splitting if the ranks are to share each batch."""

    def find_effective_rank(self, rank: int | None, world: int | None, *, is_reading: bool = False) -> tuple[int, int]:
        """Return the ``(rank, world)`` by which a reader should split its data.

        This is ``(0, 1)`` if the framework decides which rank gets what. Otherwise, the arguments are passed to
        :func:`find_rank`.
        """
        return (
            (0, 1)
            if self.splits or (self.is_prepared and world is None)
            else find_rank(rank, world, is_reading=is_reading)
        )


def find_calling_framework() -> CallingFramework:
    """Inspect the call stack for Accelerate or Lightning.

    This relies on internals, as found in ``data_loader.py`` of Accelerate 1.15 and in the loops of Lightning 2.6.
    """
    splits = is_prepared = False

    # Walk outwards. A sampler or dataset wrapper of Accelerate shows that it splits the data, and the loader that calls
    # the wrapper has the epoch in `iteration`.
    for frame in _walk_stack():
        if (module := _get_module_name(frame)) == "accelerate.data_loader":
            owner = frame.f_locals.get("self")
            splits |= type(owner).__name__ in _ACCELERATE_SPLITTERS
            is_prepared |= type(owner).__name__ == "DataLoaderShard"
            if (epoch := getattr(owner, "iteration", None)) is not None:
                return CallingFramework("accelerate", epoch, splits, is_prepared)
        elif module.startswith(_LIGHTNING_LOOP_MODULES) and (
            trainer := getattr(frame.f_locals.get("self"), "trainer", None)
        ):
            # In a resumed run, `current_epoch` is still one behind when the workers start. So if the run is restarting
            # after the last batch of an epoch, count the epochs that were started instead of the processed ones.
            loop = trainer.fit_loop
            epochs = loop.epoch_progress.current
            has_ended = loop.epoch_loop.batch_progress.is_last_batch
            return CallingFramework("lightning", epochs.started if loop.restarting and has_ended else epochs.processed)
    return CallingFramework(splits=splits, is_prepared=is_prepared)


def has_accelerator() -> bool:
    """Return whether this process has created an ``Accelerator``."""
    return (state := sys.modules.get("accelerate.state")) is not None and bool(state.is_initialized())


def is_called_by_script() -> bool:
    """Return whether the call stack is free of Accelerate's data loader, Transformers' ``Trainer`` and Lightning.

    ``ShapeSampler.__len__`` may tell a script the number of batches of all ranks, because a script asks before
    Accelerate's ``prepare`` splits the loader. The ``Trainer`` must not get that number, because it iterates over a
    loader in the form in which it has asked for its length.
    """
    frameworks = "accelerate.data_loader", "transformers.trainer", "lightning.", "pytorch_lightning."
    return not any(_get_module_name(frame).startswith(frameworks) for frame in _walk_stack())


def is_called_by_data_loader() -> bool:
    """Return whether a ``DataLoader`` is fetching samples, in its own process or in a worker."""
    return any(_get_module_name(frame) == "torch.utils.data._utils.fetch" for frame in _walk_stack())


def is_pass_discarded() -> bool:
    """Return whether torchdata's ``StatefulDataLoader`` is replaying a pass that had finished, only to discard it.

    It replays a pass from the start if its last snapshot is from there, or if Accelerate's wrapper hides the sampler's
    state. This relies on internals, as found in torchdata 0.11.
    """
    return any(
        _get_module_name(frame) == "torchdata.stateful_dataloader.stateful_dataloader"
        and (frame.f_locals.get("next_iter_state") or {}).get("_iterator_finished")
        for frame in _walk_stack()
    )


def resume_in_lightning() -> None:
    """Make a calling Lightning loop load its pending loader states now. Outside Lightning, this does nothing.

    Lightning does not restore loaders from a checkpoint that was saved at the end of an epoch, so an endless loader
    would start from the beginning.
    """
    for frame in _walk_stack():
        if _get_module_name(frame).startswith(_LIGHTNING_LOOP_MODULES):
            loop: Any = frame.f_locals.get("self")
            if (states := getattr(loop, "_combined_loader_states_to_load", None)) and loop._combined_loader is not None:
                loop._combined_loader_states_to_load = []
                loop._combined_loader._load_state_dicts(states)


def _walk_stack() -> Iterator[FrameType]:
    """Return an iterator over the stack frames, from the caller outwards."""
    return (frame for frame, _ in traceback.walk_stack(sys._getframe(1)))


def _get_module_name(frame: FrameType) -> str:
    """Return the name of the module whose code runs in a stack frame."""
    return str(frame.f_globals.get("__name__"))


def is_called_by_lightning() -> bool:
    """Return whether the function that calls this one was called directly by Lightning or Lightning Fabric."""
    return _get_module_name(sys._getframe(2)).startswith(("lightning", "pytorch_lightning"))


def has_process_group() -> bool:
    """Return whether ``torch.distributed`` is initialised, in which case ranks may wait for each other."""
    return torch.distributed.is_available() and torch.distributed.is_initialized()


def find_rank(rank: int | None = None, world: int | None = None, *, is_reading: bool = False) -> tuple[int, int]:
    """Return ``(rank, world)``: from the arguments, else from ``torch.distributed`` or ``torchrun``, else ``(0, 1)``.

    Args:
        is_reading: Whether the caller is about to read data. If so, warn when no rank is known although the launcher has
            started several processes.

    Raises:
        UserError: If only one of ``rank`` and ``world`` is passed, or the rank is out of range.
    """
    if rank is None and world is None:
        if has_process_group():
            return torch.distributed.get_rank(), torch.distributed.get_world_size()
        if not {"RANK", "WORLD_SIZE"} <= os.environ.keys():
            for name in ("WORLD_SIZE", "SLURM_STEP_NUM_TASKS", "OMPI_COMM_WORLD_SIZE") if is_reading else ():
                if os.environ.get(name, "1") != "1":
                    warnings.warn(
                        f"{name} is {os.environ[name]}, but this process has no rank yet, so it reads all samples; "
                        "initialise torch.distributed first, or pass rank= and world=",
                        stacklevel=2,
                    )
            return 0, 1
        rank = int(os.environ["RANK"])
        world = int(os.environ["WORLD_SIZE"])
    if rank is None or world is None or not 0 <= rank < world:
        raise UserError(f"rank={rank}, world={world}: pass both, with a rank from 0 to world - 1")
    return rank, world


@dataclass
class EpochCounter:
    """Tracks the epoch of one reader.

    An epoch that the user has set takes priority. Otherwise, the counter follows the framework's epoch, or advances by
    one per pass if there is no framework.

    Attributes:
        next_epoch: The epoch of the next pass, unless the framework overrides it.
        was_set: Whether the user has ever set the epoch.
    """

    next_epoch: int = 0
    was_set: bool = False
    _is_pinned: bool = False
    """Whether the user has set the epoch since the last pass began."""
    _last: int | None = None
    """The framework's epoch in the last pass, or None if no framework was reading."""

    def set(self, epoch: int) -> None:
        """Set the epoch of the next pass.

        Calls from Accelerate are ignored, because it makes one before each pass and would undo the user's choice.
        """
        if find_calling_framework().framework != "accelerate":
            self.next_epoch = epoch
            self.was_set = True
            self._is_pinned = True

    def restore(self, next_epoch: int) -> None:
        """Restore a saved ``next_epoch``, unless the user has set the epoch of the next pass."""
        if not self._is_pinned:
            self.next_epoch = next_epoch

    def resume(self, epoch: int, caller: CallingFramework) -> None:
        """Count a restored pass of this epoch as begun.

        If the user has set another epoch, that is kept for the next pass, because the restored one may have no batches
        left.
        """
        if not self._is_pinned or self.next_epoch == epoch:
            self.next_epoch = epoch + 1
            self._is_pinned = False
        self._last = caller.epoch if caller.framework else None

    def skip(self, caller: CallingFramework) -> int:
        """Start a pass that will be discarded, and return an epoch for it.

        It does not use up an epoch that the user has set, or that comes from a framework which splits the data.
        """
        epoch = self.next_epoch
        if not self._is_pinned and not caller.splits:
            self.resume(epoch, caller)
        return epoch

    def begin(self, caller: CallingFramework) -> int:
        """Start a pass and return its epoch. A pass counts even if it is abandoned early."""
        epoch = self.next_epoch
        if caller.framework and not self._is_pinned:
            # Lightning may begin the same epoch twice, so follow its count exactly. In other cases, an unchanged count
            # still means a new epoch: Accelerate does not count an abandoned pass, and a persistent worker never sees
            # the count change.
            is_exact = caller.framework == "lightning" and torch.utils.data.get_worker_info() is None
            if self._last is None:
                epoch = caller.epoch
            elif is_exact or caller.epoch != self._last:
                # Advance as far as the framework has since the last pass. `next_epoch` already includes one step.
                epoch += caller.epoch - self._last - 1
        self.next_epoch = epoch + 1
        self._is_pinned = False
        self._last = caller.epoch if caller.framework else None
        return epoch
