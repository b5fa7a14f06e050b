"""Training on a Ray cluster. Ray Train places and starts the ranks, which then do the same as under torchrun."""

import logging
import os
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

import ray
from pyarrow.fs import FSSpecHandler, PyFileSystem
from ray.train import FailureConfig, RunConfig, ScalingConfig, TrainingFailedError, WorkerGroupError
from ray.train.torch import TorchConfig, TorchTrainer
from ray.train.v2._internal.exceptions import WorkerGroupStartupTimeoutError

from faceloom.errors import CheckFailed, UserError
from faceloom.host._launchers import RankLauncher
from faceloom.runtime._nodes.needs import NodeRequirement, requirement_scope
from faceloom.runtime.cluster import connect
from faceloom.runtime.logs import NOTE
from faceloom.storage.location import file_system, is_remote
from faceloom.training._dividing import check_rank_count
from faceloom.training._hosts.gpus import count_ranks
from faceloom.training._hosts.nodes import select_nodes
from faceloom.training._hosts.ranks import list_required_records, provisional_folder
from faceloom.training._hosts.relay import post_warnings, show_worker_warnings
from faceloom.training._steering.course import count_done_steps, find_start_checkpoint
from faceloom.training._steering.split import resolve_run_split
from faceloom.training._steering.state import RunStateWriter
from faceloom.training.checkpoint import latest_checkpoint
from faceloom.training.estimates._on_cpus import warn_if_large_for_cpu
from faceloom.training.job import Job
from faceloom.training.room import wait_for_room
from faceloom.training.run import train
from faceloom.training.run_folder import CHECKPOINTS, refuse_second_start

logger = logging.getLogger(__name__)

RESTARTS = 3
"""How often in a row a run that lost a rank is restarted from its last checkpoint. A new checkpoint starts the count anew."""


def launch(job: Job, address: str | None, workers: int | None) -> bool:
    """Train on the cluster at ``address``, or on one started on this machine, and wait for the end. Returns True.

    ``workers`` is the number of ranks. By default, there is one per GPU of the cluster, or one if it has no GPU. Only nodes
    that see the folders of ``job`` get ranks. These start together, as soon as there is room for all. A run that loses a
    rank (a lost node, a crash, no host memory) resumes from its last checkpoint, at most ``RESTARTS`` times without a new
    one. Bad input and a full GPU are not tried again.

    Relative paths in ``job`` are relative to this process's folder, on other nodes too. A signal to this process ends the run
    at once, without another checkpoint.

    Raises :class:`UserError` and :class:`CheckFailed` as :func:`faceloom.training.run.train` does, and :class:`UserError` if
    the cluster is too small, or has no room for ``parallel.wait_s`` seconds.
    """
    if not job.resume:
        refuse_second_start(job.out)  # a restart, which resumes, would not refuse it
    with RunStateWriter(job.out, leads=True).recording(job.resume):
        _launch(job, address, workers)
    return True


def _launch(job: Job, address: str | None, workers: int | None) -> None:
    if (split := resolve_run_split(job)) and split.drawn:  # rank 0 draws the same, but what it prints stays on its node
        for line in split.drawn.notes:
            logger.log(NOTE, line.removeprefix("note: "))
    resources = connect(address)
    gpus = int(resources.get("GPU", 0))
    try:
        ranks = count_ranks(job.config, workers, resources)
        job = replace(job, _launcher=RankLauncher("ray", ranks, address or os.environ.get("RAY_ADDRESS") or None))
        check_rank_count(job.config, ranks, count_done_steps(job))  # the ranks may first wait an hour for room
        if not gpus:  # what the ranks print stays on their nodes
            warn_if_large_for_cpu(job.config, cores=ranks)
        sources = list_required_records([*job.data, job.held_out], find_start_checkpoint(job))
        with (
            provisional_folder(job.out),
            requirement_scope(NodeRequirement.from_path("output", job.out), *sources.values()),
            show_worker_warnings(),
        ):
            _run_to_the_end(job, ranks, "GPU" if gpus else "CPU")
    finally:
        ray.shutdown()


def _run_to_the_end(job: Job, ranks: int, device: Literal["CPU", "GPU"]) -> None:
    """Start the ranks until they have finished, or have failed too often."""
    losses = 0
    saved = _saved_step(job)
    while True:
        least = 0 if losses else ranks  # a lost node may be replaced
        nodes = select_nodes(job.config, device, least)
        wait_for_room({device: 1.0}, ranks, job.config.parallel.wait_s, nodes)
        if select_nodes(job.config, device, least) != nodes:  # the room may be on an unfit node that has just joined
            continue
        try:
            _build_trainer(job, ranks, device, nodes).fit()
            return
        except TrainingFailedError as error:
            if isinstance(getattr(error, "controller_failure", None), WorkerGroupStartupTimeoutError):
                logger.log(NOTE, "another job took the room; waiting again")
                continue
            before, saved = saved, _saved_step(job)
            losses = 1 if saved != before else losses + 1
            _raise_if_final(error, last=losses > RESTARTS)
            logger.warning(
                "the run lost a rank and resumes from its last checkpoint (restart %d of %d): %s",
                losses,
                RESTARTS,
                error,
            )
            job = replace(job, resume=True)


def _saved_step(job: Job) -> int | None:
    checkpoint = latest_checkpoint(job.out / CHECKPOINTS)
    return checkpoint.step if checkpoint else None


class _RayTrainer(TorchTrainer):  # type: ignore[misc]
    def _register_sigint_handler(self, controller: Any) -> None:
        """Leave Ctrl-C to the command. Ray Train would end the process with exit code 0, as if the run were complete."""


def _build_trainer(
    job: Job, ranks: int, device: Literal["CPU", "GPU"], nodes: dict[str, str] | None = None
) -> TorchTrainer:
    # Left to itself, Ray Train starts the same job again, without `resume`, for ever after some failures. Older versions
    # lack one of these settings, and with it the restarts that it limits.
    failures = FailureConfig(max_failures=0)
    failures.controller_failure_limit = 0
    failures.max_preemption_failures = 0
    where: dict[str, Any] = {"label_selector": nodes} if nodes else {}
    return _RayTrainer(
        _run_rank,
        train_loop_config={"job": job, "folder": Path.cwd()},
        scaling_config=ScalingConfig(
            num_workers=ranks, use_gpu=device == "GPU", resources_per_worker={device: 1.0}, **where
        ),
        torch_config=TorchConfig(
            backend="cpu:gloo,cuda:nccl" if device == "GPU" else "gloo",
            timeout_s=int(job.config.parallel.init_timeout_s),
        ),
        run_config=RunConfig(name="ray", **_storage(job.out), failure_config=failures),
    )


def _storage(out: Path) -> dict[str, Any]:
    """Where Ray Train keeps its own few files: in the folder of the run, through the same file system."""
    if not is_remote(out):
        return {"storage_path": str(out.absolute())}
    system, path = file_system(str(out))
    return {"storage_path": path, "storage_filesystem": PyFileSystem(FSSpecHandler(system))}


def _run_rank(config: dict[str, Any]) -> None:
    """What each worker of Ray Train runs."""
    folder: Path = config["folder"]
    if folder.is_dir():
        os.chdir(folder)  # Ray Train has changed to a folder of its own
    if os.environ.get("RANK") == "0":
        post_warnings()
    train(config["job"])


def _raise_if_final(error: TrainingFailedError, last: bool) -> None:
    """Raise the cause of ``error``, unless a restart may help."""
    failures = error.worker_failures if isinstance(error, WorkerGroupError) else {}
    for failure in failures.values():
        # The other ranks failed only because they lost this one.
        if isinstance(failure, UserError | CheckFailed):
            raise failure from None
    if last:
        raise CheckFailed(f"the run failed {RESTARTS + 1} times without a new checkpoint: {error}") from None
