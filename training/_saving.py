"""Keeps a full disk from costing trained steps: a run checks the room at its start, and waits if saves keep failing."""

import logging
import math
import socket
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from torch import nn

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE
from faceloom.training.checkpoint import Checkpoints, _list_checkpoint_folders, _measure_free_bytes, _read_if_complete
from faceloom.training.config import TrainConfig
from faceloom.training.position import Position
from faceloom.training.ranks._together import raise_on_all_ranks
from faceloom.training.ranks.heartbeat import Heartbeat
from faceloom.training.ranks.parallel import World
from faceloom.training.ranks.stop import Stop
from faceloom.weights.downloads import in_words

logger = logging.getLogger(__name__)

_SAVE_TIMEOUT_S = 7200.0
"""Seconds that a rank may spend on one save before the run is ended."""
_FIRST_PAUSE_S = 5
_LONGEST_PAUSE_S = 120
_AFTER_SIGNAL_S = 600
_WAITS = "the run waits and tries again, so make room or fix the storage; if you end it, its unsaved steps are lost"


def count_checkpoint_bytes(config: TrainConfig, stage: int, model: nn.Module) -> int:
    """The bytes of the tensors in a checkpoint of ``stage``; with Muon, a lower bound. ``model`` needs no weights."""
    weights = 2 if config.ema.decay else 1
    moments = 1 if config.optimizer.muon else 2
    return sum(
        4 * parameter.numel() * (weights + moments * config.stages[stage].trains(name))
        for name, parameter in model.named_parameters()
        if any(each.trains(name) for each in config.stages[: stage + 1])
    )


def check_disk_space(
    checkpoints: Checkpoints, config: TrainConfig, sizes: Sequence[int], position: Position, world: World
) -> None:
    """Raise :class:`UserError` if the next checkpoint does not fit, and warn if later ones do not. A collective call.

    ``sizes`` are the bytes of a checkpoint of each stage.
    """
    ahead = sizes[position.stage + (position.stage_step == config.stages[position.stage].steps) :]
    if not ahead:
        return
    hosts = checkpoints._gather_results(socket.gethostname)
    if checkpoints._scratch is None:
        folder = checkpoints._folder
        remedy = "make room"
        is_asked = world.first
        first = ahead[0]
        most = _count_peak_bytes(config, sizes) - (_count_saved_bytes(folder) if is_asked else 0)
    else:  # a machine holds its ranks' part of one checkpoint, until that is uploaded
        folder = checkpoints._scratch.folder
        remedy = "make room or set TMPDIR"
        is_asked = hosts.index(hosts[world.rank]) == world.rank
        first, most = (size * hosts.count(hosts[world.rank]) // world.world for size in (ahead[0], max(ahead)))
    fault = None
    if is_asked and (free := _measure_free_bytes(folder)) is not None:
        has = f"has {in_words(free)} free in {folder}"
        if free < first:
            fault = f"{has}, but the next checkpoint needs {in_words(first)}; {remedy}, and rerun with --resume"
        elif free < most:
            told = "%s %s, but checkpoints will need about %s; make room, or the run will wait for it"
            logger.warning(told, hosts[world.rank], has, in_words(most))
    raise_on_all_ranks(world, fault)


class CheckpointSaver:
    """Saves the checkpoints of a stage. With ``waits``, it outlasts a storage that fails; otherwise it gives up at once."""

    def __init__(self, checkpoints: Checkpoints, world: World, heartbeat: Heartbeat, stop: Stop, waits: bool) -> None:
        self._checkpoints = checkpoints
        self._world = world
        self._heartbeat = heartbeat
        self._stop = stop
        self._waits = waits

    def save(self, step: int, tensors: Mapping[str, Any], facts: Mapping[str, Any], is_last: bool) -> bool:
        """Save a checkpoint. Returns whether a signal came while the ranks waited for room. A collective call.

        If it ``is_last`` of this model, or if the save before it has failed, it is repeated until it succeeds. Raises
        :class:`UserError` if it still fails ten minutes after a signal.
        """
        checkpoints = self._checkpoints
        self._heartbeat.beat(step, "saving", _SAVE_TIMEOUT_S)
        checkpoints.wait()  # only now do all ranks know how the save before has ended
        if not is_last and checkpoints._failed is None:
            checkpoints.save(step, tensors, facts)
            return False
        pause_s = 0
        deadline = math.inf
        while failure := checkpoints._save_now(step, tensors, facts):
            if not self._waits:
                raise UserError(failure)
            if self._is_past(deadline):
                raise UserError(f"{failure}. The unsaved steps are lost; fix this, and rerun with --resume")
            self._say(logging.ERROR, f"{failure}; {_WAITS}")
            pause_s = min(2 * pause_s or _FIRST_PAUSE_S, _LONGEST_PAUSE_S)
            deadline = self._pause(step, pause_s, deadline)
            self._heartbeat.beat(step, "saving", _SAVE_TIMEOUT_S)
        if pause_s:
            self._say(NOTE, f"the checkpoint of step {step} is written; no step was lost")
        return bool(pause_s) and self._stop.agreed(self._world.device)

    def _pause(self, step: int, seconds: int, deadline: float) -> float:
        """Wait before the next try. Returns the time at which to give up, which the first signal sets."""
        # The ranks meet every second, so neither a heartbeat nor a collective call times out.
        for _ in range(seconds if deadline == math.inf else _FIRST_PAUSE_S):
            self._heartbeat.beat(step, "waiting for room")
            if self._stop.agreed(self._world.device) and deadline == math.inf:
                self._say(
                    NOTE, f"the run stops when it has saved, or in {_AFTER_SIGNAL_S // 60} minutes without saving"
                )
                return time.monotonic() + _AFTER_SIGNAL_S
            time.sleep(1)
        return deadline

    def _is_past(self, deadline: float) -> bool:
        return any(self._checkpoints._gather_results(lambda: time.monotonic() >= deadline))

    def _say(self, level: int, line: str) -> None:
        if self._world.first:
            logger.log(level, line)


def _count_peak_bytes(config: TrainConfig, sizes: Sequence[int]) -> int:
    """The last checkpoint of each stage stays, and an old one is deleted only when the new one is whole."""
    every = config.checkpoint.every
    keep = config.checkpoint.keep
    return max(
        sum(sizes[:number]) + sizes[number] * min(math.ceil(stage.steps / every), keep + 1)
        for number, stage in enumerate(config.stages)
    )


def _count_saved_bytes(folder: Path) -> int:
    with suppress(OSError, UserError):
        return sum(
            file["bytes"]
            for each in filter(None, map(_read_if_complete, _list_checkpoint_folders(folder)))
            for file in each.files.values()
        )
    return 0
