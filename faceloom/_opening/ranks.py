"""Which rank of a training run this process is, and which epoch it reads. Readers ask when a pass begins.

Frameworks tell a dataset neither that they split its batches, nor, in time for its workers, which epoch they resume.
So this looks at who is calling. A forked worker still has the stack of its parent.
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

_SPLITTERS = "BatchSamplerShard", "IterableDatasetShard", "DataLoaderDispatcher"
_LOOPS = "lightning.pytorch.loops.", "pytorch_lightning.loops."


class CallingFramework(NamedTuple):
    """The ``framework`` that is reading, its ``epoch``, and whether it ``splits`` what it gets over the ranks."""

    framework: Literal["accelerate", "lightning"] | None = None
    epoch: int = 0
    splits: bool = False
    is_prepared: bool = False
    """Whether Accelerate has prepared the loader. It adds no splitter if all ranks are to share each batch."""

    def find_effective_rank(self, rank: int | None, world: int | None, *, reads: bool = False) -> tuple[int, int]:
        """As :func:`find_rank`, but the whole where the framework decides who gets what."""
        return (0, 1) if self.splits or (self.is_prepared and world is None) else find_rank(rank, world, reads=reads)


def find_calling_framework() -> CallingFramework:
    """Read in ``data_loader.py`` of Accelerate 1.15, and in the loops of Lightning 2.6."""
    splits = is_prepared = False
    for frame in _walk_stack():
        if (module := _name_module(frame)) == "accelerate.data_loader":
            owner = frame.f_locals.get("self")
            splits |= type(owner).__name__ in _SPLITTERS
            is_prepared |= type(owner).__name__ == "DataLoaderShard"
            if (epoch := getattr(owner, "iteration", None)) is not None:
                return CallingFramework("accelerate", epoch, splits, is_prepared)
        elif module.startswith(_LOOPS) and (trainer := getattr(frame.f_locals.get("self"), "trainer", None)):
            # In a resumed run, `current_epoch` is still one behind when the workers start.
            loop = trainer.fit_loop
            epochs = loop.epoch_progress.current
            has_ended = loop.epoch_loop.batch_progress.is_last_batch
            return CallingFramework("lightning", epochs.started if loop.restarting and has_ended else epochs.processed)
    return CallingFramework(splits=splits, is_prepared=is_prepared)


def has_accelerator() -> bool:
    """Whether this process has made an ``Accelerator``."""
    return (state := sys.modules.get("accelerate.state")) is not None and bool(state.is_initialized())


def is_called_by_script() -> bool:
    """Whether no framework is asking. Transformers' ``Trainer`` reads a loader as it has measured it."""
    frameworks = "accelerate.data_loader", "transformers.trainer", "lightning.", "pytorch_lightning."
    return not any(_name_module(frame).startswith(frameworks) for frame in _walk_stack())


def resume_in_lightning() -> None:
    """Lightning gives loaders no state from a checkpoint at an epoch's end. An endless loader would start again."""
    for frame in _walk_stack():
        if _name_module(frame).startswith(_LOOPS):
            loop: Any = frame.f_locals.get("self")
            if (states := getattr(loop, "_combined_loader_states_to_load", None)) and loop._combined_loader is not None:
                loop._combined_loader_states_to_load = []
                loop._combined_loader._load_state_dicts(states)


def _walk_stack() -> Iterator[FrameType]:
    return (frame for frame, _ in traceback.walk_stack(sys._getframe(1)))


def _name_module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def is_called_by_lightning() -> bool:
    """Whether Lightning or its Fabric has called the function that calls this."""
    return _name_module(sys._getframe(2)).startswith(("lightning", "pytorch_lightning"))


def has_process_group() -> bool:
    """Whether ranks may wait for each other."""
    return torch.distributed.is_available() and torch.distributed.is_initialized()


def find_rank(rank: int | None = None, world: int | None = None, *, reads: bool = False) -> tuple[int, int]:
    """The given values, or else what ``torch.distributed`` or ``torchrun`` says. Raises :class:`UserError`.

    Warns if a process ``reads`` as the only one, while its launcher has started several.
    """
    if rank is None and world is None:
        if has_process_group():
            return torch.distributed.get_rank(), torch.distributed.get_world_size()
        if not {"RANK", "WORLD_SIZE"} <= os.environ.keys():
            for name in ("WORLD_SIZE", "SLURM_STEP_NUM_TASKS", "OMPI_COMM_WORLD_SIZE") if reads else ():
                if os.environ.get(name, "1") != "1":
                    warnings.warn(
                        f"{name} is {os.environ[name]}, but this process has no rank yet, so it reads all samples; start "
                        "torch.distributed first, or give rank= and world=",
                        stacklevel=2,
                    )
            return 0, 1
        rank = int(os.environ["RANK"])
        world = int(os.environ["WORLD_SIZE"])
    if rank is None or world is None or not 0 <= rank < world:
        raise UserError(f"rank={rank}, world={world}: give both, with a rank from 0 to world - 1")
    return rank, world


@dataclass
class EpochCounter:
    """The epochs of one reader: as the user has set them, else as the framework counts, else one for each pass."""

    upcoming: int = 0
    was_set: bool = False
    _is_pinned: bool = False
    _last: int | None = None
    """The framework's epoch in the last pass."""

    def set(self, epoch: int) -> None:
        """Choose the next. Accelerate calls this before each pass, and would undo the user's choice."""
        if find_calling_framework().framework != "accelerate":
            self.upcoming = epoch
            self.was_set = True
            self._is_pinned = True

    def begin(self, caller: CallingFramework) -> int:
        """The epoch of the pass that begins. A pass counts even if it is broken off."""
        epoch = self.upcoming
        if caller.framework and not self._is_pinned:
            # Lightning may begin an epoch twice. Accelerate does not count a broken pass, nor a lasting worker any.
            is_exact = caller.framework == "lightning" and torch.utils.data.get_worker_info() is None
            if self._last is None:
                epoch = caller.epoch
            elif is_exact or caller.epoch != self._last:
                epoch += caller.epoch - self._last - 1
        self.upcoming = epoch + 1
        self._is_pinned = False
        self._last = caller.epoch if caller.framework else None
        return epoch
