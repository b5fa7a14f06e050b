"""Lets all ranks give up a part of a validation together, if one of them has trouble with it."""

import logging
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, TypeVar

import torch
import torch.distributed as dist
from torch import nn
from torch.distributed.fsdp import FSDPModule

from faceloom.errors import UserError
from faceloom.training.ranks.parallel import World

logger = logging.getLogger(__name__)

T = TypeVar("T")


class ValidationGuard:
    """The ranks :meth:`sync_failures` before each collective call. One that has failed comes to the next meeting, and tells them.

    A ``strict`` guard lets errors pass.
    """

    def __init__(self, world: World, strict: bool = False) -> None:
        self._world = world
        self._strict = strict
        self._part = ""
        self._is_in_model = False

    def attempt(self, part: str, action: Callable[[], T]) -> T | None:
        """The result of ``action``. If any rank fails, all return None, and a warning names ``part``. A collective call."""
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
            if self._is_in_model:  # the others wait for this rank's shards, and will come to no meeting
                raise
            why = str(error) if isinstance(error, UserError) else f"{type(error).__name__}: {error}"
            fault = f"{socket.gethostname()} (rank {self._world.rank}): {why}" if self._world.world > 1 else why
        with suppress(_GivenUpError):
            self.sync_failures(fault)
            return result
        return None

    def sync_failures(self, fault: str | None = None) -> None:
        """Leave the action of :meth:`attempt` if any rank has a ``fault``."""
        if self._strict:
            return
        failed = torch.tensor(float(fault is not None), device=self._world.device)
        dist.all_reduce(failed)
        if failed:
            faults: list[Any] = [None] * self._world.world
            dist.all_gather_object(faults, fault)
            if self._world.first:
                logger.warning("training continues without %s: %s", self._part, next(filter(None, faults)))
            raise _GivenUpError

    @contextmanager
    def watch_model(self, model: nn.Module) -> Iterator[None]:
        """Meet before each call of ``model`` if it is sharded, because it then makes collective calls."""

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
    """A rank has failed, and all know it."""
