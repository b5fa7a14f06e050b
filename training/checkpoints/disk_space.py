"""Keep a full disk from destroying training progress.

A run checks the free space when it starts. If checkpoints later keep failing, it pauses and retries until the user has
made room.

Each rank regularly tells its *heartbeat* what it is doing, and for how long that may last. A rank that stays silent for
longer ends the run. ``Stop.agreed`` is a collective call that says whether a signal has asked any rank to stop.
``World.world`` is the number of ranks.
"""

import errno
import logging
import math
import os
import socket
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import accumulate
from pathlib import Path
from typing import Any

from torch import nn

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE
from faceloom.training.checkpoint_files import list_checkpoint_folders, read_if_complete
from faceloom.training.checkpoints.store import Checkpoints, measure_free_bytes
from faceloom.training.config import TrainConfig
from faceloom.training.distributed.collective_errors import raise_on_all_ranks
from faceloom.training.distributed.heartbeat import Heartbeat
from faceloom.training.distributed.parallel import World
from faceloom.training.distributed.stop import Stop
from faceloom.training.position import Position
from faceloom.weights.downloads import in_words

logger = logging.getLogger(__name__)

SAVE_TIMEOUT_S = 7200.0
"""Seconds that a rank may spend on one save before the run is ended."""
_FIRST_RETRY_PAUSE_S = 5
"""The pause after the first failed attempt to save. It doubles with each further failure."""
_LONGEST_PAUSE_S = 120
_RETRY_AFTER_SIGNAL_S = 600
"""How long a run keeps trying to save after a signal has asked it to stop."""
_WAITING_MESSAGE = (
    "the run waits and tries again, so free some space or fix the storage; if you kill it, its unsaved steps are lost"
)


def count_checkpoint_bytes(config: TrainConfig, stage: int, model: nn.Module) -> int:
    """Return the size in bytes of the tensors in a checkpoint of one stage. With the Muon optimizer, it is a lower bound.

    Args:
        stage: The index of the stage.
        model: Only its parameters' names and shapes are used, so it may be on the meta device.
    """
    num_weight_copies = 2 if config.ema.decay else 1

    # AdamW keeps two moments per parameter. Muon keeps one for the matrices that it trains, and leaves the other
    # parameters to AdamW.
    num_moments = 1 if config.optimizer.muon else 2

    # A checkpoint holds the float32 weights, and their moving averages if enabled, of all that has been trained so far.
    # It holds optimizer moments only for what the current stage trains.
    return sum(
        4 * parameter.numel() * (num_weight_copies + num_moments * config.stages[stage].trains(name))
        for name, parameter in model.named_parameters()
        if any(stage_config.trains(name) for stage_config in config.stages[: stage + 1])
    )


def check_disk_space(
    checkpoints: Checkpoints, config: TrainConfig, checkpoint_bytes: Sequence[int], position: Position, world: World
) -> None:
    """Check that the disk has room for the run's checkpoints. This is a collective call.

    It logs a warning if the next checkpoint fits, but later ones will not.

    Args:
        checkpoint_bytes: The size of one checkpoint of each stage.
        position: Where the run starts or resumes.

    Raises:
        UserError: On all ranks, if the next checkpoint does not fit.
    """
    # Start at the next stage if the current one is complete.
    remaining_sizes = checkpoint_bytes[position.stage + (position.stage_step == config.stages[position.stage].steps) :]
    if not remaining_sizes:
        return

    # Gather the host name of each rank, in rank order.
    hosts = checkpoints.gather_results(socket.gethostname)

    # Without a scratch folder for uploads, all ranks write straight to one shared folder, which rank 0 checks. The
    # checkpoints that are already there count towards the peak, but need no further space.
    if checkpoints.scratch is None:
        folder = checkpoints.folder
        remedy = "free some space"
        is_checking_rank = world.is_rank_zero
        next_bytes = remaining_sizes[0]
        # A stage that was extended after it had finished keeps the checkpoint of its former end. The estimate of the
        # peak does not include that checkpoint, so its size must not be subtracted either.
        former_ends = checkpoints.stage_ends.difference(accumulate(stage.steps for stage in config.stages))
        peak_bytes = _count_peak_bytes(config, checkpoint_bytes) - (
            _count_saved_bytes(folder, former_ends) if is_checking_rank else 0
        )
    else:
        # Checkpoints go to remote storage. Each machine holds its ranks' part of one checkpoint until that is uploaded,
        # and its first rank checks the space.
        folder = checkpoints.scratch.folder
        remedy = "free some space or set TMPDIR"
        is_checking_rank = hosts.index(hosts[world.rank]) == world.rank
        next_bytes, peak_bytes = (
            size * hosts.count(hosts[world.rank]) // world.world for size in (remaining_sizes[0], max(remaining_sizes))
        )

    error_message = None
    if is_checking_rank and (free_bytes := measure_free_bytes(folder)) is not None:
        space_phrase = f"has {in_words(free_bytes)} free in {folder}"
        if free_bytes < next_bytes:
            error_message = (
                f"{space_phrase}, but the next checkpoint needs {in_words(next_bytes)}; "
                f"{remedy}, and rerun with --resume"
            )
        elif free_bytes < peak_bytes:
            message = "%s %s, but checkpoints will need about %s; free some space, or the run will pause until you do"
            logger.warning(message, hosts[world.rank], space_phrase, in_words(peak_bytes))
    try:
        raise_on_all_ranks(world, error_message)
    except UserError as error:
        # The cause lets callers tell a full disk from a run that cannot be resumed.
        raise error from OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class CheckpointSaver:
    """Saves the checkpoints of a stage, and retries those that the run cannot do without.

    Args:
        retry: Keep retrying while the storage fails. If False, raise at once when such a save fails.
    """

    def __init__(self, checkpoints: Checkpoints, world: World, heartbeat: Heartbeat, stop: Stop, retry: bool) -> None:
        self._checkpoints = checkpoints
        self._world = world
        self._heartbeat = heartbeat
        self._stop = stop
        self._should_retry = retry

    def save(self, step: int, tensors: Mapping[str, Any], facts: Mapping[str, Any], is_last: bool) -> bool:
        """Save a checkpoint. This is a collective call.

        An ordinary save may run in the background, and its failure is only logged. If this is the model's last save, or
        if the previous save failed, the call instead blocks and retries until it succeeds.

        Args:
            facts: JSON metadata to store with the tensors.
            is_last: Whether the model is discarded after this save, as at the end of a stage or after a stop signal.

        Returns:
            Whether the save had to be retried and a signal has asked the run to stop.

        Raises:
            UserError: If a blocking save fails and retrying is disabled, or if it still fails ten minutes after a signal.
        """
        checkpoints = self._checkpoints
        self._heartbeat.beat(step, "saving", SAVE_TIMEOUT_S)
        checkpoints.wait()  # Only after waiting do all ranks know whether the previous save succeeded.

        # `failed` is the error message of the previous save, or None if that succeeded.
        if not is_last and checkpoints.failed is None:
            checkpoints.save(step, tensors, facts)
            return False

        # `save_now` blocks, and returns an error message or None. `pause_s` stays 0 unless an attempt fails.
        pause_s = 0
        deadline = math.inf
        while failure := checkpoints.save_now(step, tensors, facts):
            if not self._should_retry:
                raise UserError(failure)
            if self._is_deadline_past(deadline):
                raise UserError(f"{failure}. The unsaved steps are lost; fix this, and rerun with --resume")
            self._log_on_rank_zero(logging.ERROR, f"{failure}; {_WAITING_MESSAGE}")
            pause_s = min(2 * pause_s or _FIRST_RETRY_PAUSE_S, _LONGEST_PAUSE_S)
            deadline = self._wait_before_retry(step, pause_s, deadline)
            self._heartbeat.beat(step, "saving", SAVE_TIMEOUT_S)

        if pause_s:
            self._log_on_rank_zero(NOTE, f"the checkpoint of step {step} has now been written; no steps were lost")

        # A signal may have arrived during the retries, after the caller last checked for one.
        return bool(pause_s) and self._stop.agreed(self._world.device)

    def _wait_before_retry(self, step: int, seconds: int, deadline: float) -> float:
        """Pause before the next attempt to save, and return the deadline for giving up. This is a collective call.

        The deadline is on the monotonic clock, and is infinite until the first stop signal sets it. That signal ends
        the pause, and later pauses are short, whatever ``seconds`` is.
        """
        # The ranks report and synchronise every second, so that neither the heartbeat nor a collective call times out.
        for _ in range(seconds if deadline == math.inf else _FIRST_RETRY_PAUSE_S):
            self._heartbeat.beat(step, "waiting for room")
            if self._stop.agreed(self._world.device) and deadline == math.inf:
                self._log_on_rank_zero(
                    NOTE,
                    f"the run will stop once the checkpoint is saved, or in {_RETRY_AFTER_SIGNAL_S // 60} minutes "
                    "without saving",
                )
                return time.monotonic() + _RETRY_AFTER_SIGNAL_S
            time.sleep(1)
        return deadline

    def _is_deadline_past(self, deadline: float) -> bool:
        """Return whether the deadline has passed on any rank. This is a collective call."""
        return any(self._checkpoints.gather_results(lambda: time.monotonic() >= deadline))

    def _log_on_rank_zero(self, level: int, line: str) -> None:
        """Log a line on rank 0 only."""
        if self._world.is_rank_zero:
            logger.log(level, line)


def _count_peak_bytes(config: TrainConfig, checkpoint_bytes: Sequence[int]) -> int:
    """Estimate the most disk space that the run's checkpoints take at once, given the size of one in each stage.

    The last checkpoint of each stage is kept, and an old checkpoint is deleted only once the new one is complete.
    """
    save_interval = config.checkpoint.every
    num_kept = config.checkpoint.keep
    return max(
        sum(checkpoint_bytes[:index])
        + checkpoint_bytes[index] * min(math.ceil(stage.steps / save_interval), num_kept + 1)
        for index, stage in enumerate(config.stages)
    )


def _count_saved_bytes(folder: Path, excluded_steps: frozenset[int]) -> int:
    """Return the total size of the complete checkpoints in ``folder``, or 0 if it cannot be read.

    Args:
        excluded_steps: The steps whose checkpoints stay in addition to the peak, and are not counted.
    """
    with suppress(OSError, UserError):
        return sum(
            file["bytes"]
            for checkpoint in filter(None, map(read_if_complete, list_checkpoint_folders(folder)))
            if checkpoint.step not in excluded_steps
            for file in checkpoint.files.values()
        )
    return 0
