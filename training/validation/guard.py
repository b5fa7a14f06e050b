"""Let all ranks abandon a part of a validation together if one of them fails, so that training can continue."""

import logging
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import torch
import torch.distributed as dist
from torch import nn
from torch.distributed.fsdp import FSDPModule

from faceloom.errors import UserError
from faceloom.training.distributed.parallel import World

logger = logging.getLogger(__name__)


class ValidationGuard:
    """Turns an error on one rank during validation into a warning, without leaving the other ranks waiting.

    Within :meth:`attempt`, the ranks must call :meth:`sync_failures` before each collective operation. A rank that has
    failed joins the next of these calls and reports its error, and all ranks then leave the action.

    Args:
        strict: Let errors propagate instead, and do not synchronise.
    """

    def __init__(self, world: World, strict: bool = False) -> None:
        self._world = world
        self._strict = strict
        self._part = ""
        self._is_in_model = False
        """Whether a sharded model's forward pass has begun and not finished. It stays set if that pass raises."""

    def attempt[T](self, part: str, action: Callable[[], T]) -> T | None:
        """Run ``action`` and return its result, or return None on all ranks if any of them fails. All ranks must call
        this.

        An error inside a sharded model is raised nevertheless, because the other ranks cannot be reached there.
        With ``strict``, every error is raised.

        Args:
            part: What the warning calls this part of the validation.
        """
        if self._strict:
            return action()
        self._part = part
        result = None
        fault = None
        try:
            result = action()
        except _GivenUpError:
            return None
        except Exception as error:
            if self._is_in_model:  # The others wait for this rank's shards, and will never reach `sync_failures`.
                raise
            reason = str(error) if isinstance(error, UserError) else f"{type(error).__name__}: {error}"
            fault = f"{socket.gethostname()} (rank {self._world.rank}): {reason}" if self._world.world > 1 else reason

        # A rank that has failed meets the others at their next `sync_failures`. A rank that has succeeded must
        # synchronise too, because another may have failed after the action's last such call.
        with suppress(_GivenUpError):
            self.sync_failures(fault)
            return result
        return None

    def sync_failures(self, fault: str | None = None) -> None:
        """Wait for all ranks, and leave the action of :meth:`attempt` with a warning if any of them has failed.

        With ``strict``, this does nothing.

        Args:
            fault: This rank's error message, if it has failed.
        """
        if self._strict:
            return
        num_failed = torch.tensor(float(fault is not None), device=self._world.device)
        dist.all_reduce(num_failed)
        if num_failed:
            faults: list[Any] = [None] * self._world.world
            dist.all_gather_object(faults, fault)
            if self._world.is_rank_zero:
                logger.warning("training continues without %s: %s", self._part, next(filter(None, faults)))
            raise _GivenUpError

    @contextmanager
    def watch_model(self, model: nn.Module) -> Iterator[None]:
        """Call :meth:`sync_failures` before each forward pass in the block if the model is sharded, because FSDP then
        communicates.
        """

        def enter(*_: object) -> None:
            self.sync_failures()
            self._is_in_model = True

        def leave(*_: object) -> None:
            self._is_in_model = False

        if not isinstance(model, FSDPModule):
            yield
            return
        with model.register_forward_pre_hook(enter, prepend=True), model.register_forward_hook(leave):
            yield


class _GivenUpError(Exception):
    """The signal that unwinds an action once all ranks know that one of them has failed."""
