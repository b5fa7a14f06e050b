"""Launch a training run on a Ray cluster.

Ray Train places and starts the ranks, which then run the same code as under torchrun. The launching process waits until
the cluster has room for all ranks, and restarts them from the last checkpoint if one is lost.
"""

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
from faceloom.runtime._nodes.roster import watch_nodes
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
"""How many times in a row a run that lost a rank is restarted from its last checkpoint. A new checkpoint resets the
count.
"""


def launch(job: Job, address: str | None, workers: int | None) -> bool:
    """Train on a Ray cluster, and wait until the run is complete.

    Only nodes that see the job's folders get ranks. The ranks start together, as soon as there is room for all. A run
    that loses a rank (through a lost node, a crash, or a lack of host memory) resumes from its last checkpoint, at most
    :data:`RESTARTS` times without a new checkpoint. Bad input and running out of GPU memory are not retried.

    A signal to this process ends the run at once, without another checkpoint.

    Args:
        job: The run. Its relative paths refer to this process's working directory, on other nodes too.
        address: The cluster's address. Without one, a cluster is started on this machine, unless ``RAY_ADDRESS`` names
            one.
        workers: The number of ranks. The default is one per GPU of the cluster, or one if it has no GPU.

    Returns:
        True, since a run that does not complete raises an error.

    Raises:
        UserError: If :func:`faceloom.training.run.train` raises it, if the cluster is too small, or if it has no room
            for ``parallel.wait_s`` seconds.
        CheckFailed: If :func:`faceloom.training.run.train` raises it, or if the restarts are used up.
    """
    if not job.resume:
        # Check this here, because a restarted rank resumes, and so would not refuse the folder of an earlier run.
        refuse_second_start(job.out)

    # Mark the run as running in its folder, and record a final failure there. This process does so instead of rank 0,
    # because only it knows whether a failure leads to a restart.
    with RunStateWriter(job.out, leads=True).recording(job.resume):
        _launch(job, address, workers)
    return True


def _launch(job: Job, address: str | None, workers: int | None) -> None:
    """Connect to the cluster, check that it can run the job, train to the end, and disconnect."""
    # Rank 0 makes the same split into training and validation data, but what it prints stays on its node. `drawn` is
    # set only if the split is new, and not restored for a resumed run.
    if (split := resolve_run_split(job)) and split.drawn:
        for line in split.drawn.notes:
            logger.log(NOTE, line.removeprefix("note: "))

    resources = connect(address)
    num_gpus = int(resources.get("GPU", 0))
    try:
        watch_nodes()  # A node that has just died may be why the cluster is too small.
        num_ranks = count_ranks(job.config, workers, resources)

        # Tell the ranks how they were started, which they cannot detect. They store it for the command that resumes the
        # run.
        job = replace(job, _launcher=RankLauncher("ray", num_ranks, address or os.environ.get("RAY_ADDRESS") or None))
        # Check this now, because the ranks may wait an hour for room before they can check it themselves.
        check_rank_count(job.config, num_ranks, count_done_steps(job))
        if not num_gpus:  # Warn here, because the ranks' own warning is printed on their nodes.
            warn_if_large_for_cpu(job.config, cores=num_ranks)

        # A node may get ranks only if it can read the datasets and any checkpoint to start from, and can write to the
        # run's folder. That folder is created provisionally for this check, and removed again if it stays empty.
        # Meanwhile, the warnings that rank 0 posts are shown here.
        input_requirements = list_required_records([*job.data, job.held_out], find_start_checkpoint(job))
        with (
            provisional_folder(job.out),
            requirement_scope(NodeRequirement.from_path("output", job.out), *input_requirements.values()),
            show_worker_warnings(),
        ):
            _run_to_the_end(job, num_ranks, "GPU" if num_gpus else "CPU")
    finally:
        ray.shutdown()


def _run_to_the_end(job: Job, num_ranks: int, device: Literal["CPU", "GPU"]) -> None:
    """Start the ranks, and restart them after a failure, until they have finished or have failed too often."""
    num_failures = 0
    saved_step = _saved_step(job)
    while True:
        # After a failure, too few nodes are no error, because a lost node may be replaced.
        min_ranks = 0 if num_failures else num_ranks

        # The selector excludes the nodes that fail their check. The call raises if that leaves too few for `min_ranks`.
        node_selector = select_nodes(job.config, device, min_ranks)
        wait_for_room({device: 1.0}, num_ranks, job.config.parallel.wait_s, node_selector)
        # Select again, because the room may be on an unsuitable node that has just joined.
        if select_nodes(job.config, device, min_ranks) != node_selector:
            continue

        try:
            _build_trainer(job, num_ranks, device, node_selector).fit()
            return
        except TrainingFailedError as error:
            # `wait_for_room` reserves nothing, so the ranks may still find no room. That does not count as a failure.
            if isinstance(getattr(error, "controller_failure", None), WorkerGroupStartupTimeoutError):
                logger.log(NOTE, "another job took the room; waiting again")
                continue

            # Count only the failures since the latest new checkpoint.
            previous_step = saved_step
            saved_step = _saved_step(job)
            num_failures = 1 if saved_step != previous_step else num_failures + 1
            _raise_if_final(error, is_last_attempt=num_failures > RESTARTS)
            logger.warning(
                "the run lost a rank and resumes from its last checkpoint (restart %d of %d): %s",
                num_failures,
                RESTARTS,
                error,
            )
            job = replace(job, resume=True)


def _saved_step(job: Job) -> int | None:
    """Return the step of the run's latest checkpoint, or None if it has none."""
    checkpoint = latest_checkpoint(job.out / CHECKPOINTS)
    return checkpoint.step if checkpoint else None


class _RayTrainer(TorchTrainer):  # type: ignore[misc]
    """A ``TorchTrainer`` that installs no handler for Ctrl-C."""

    def _register_sigint_handler(self, controller: Any) -> None:
        """Leave Ctrl-C to the command. Ray Train would end the process with exit code 0, as if the run were complete."""


def _build_trainer(
    job: Job, ranks: int, device: Literal["CPU", "GPU"], nodes: dict[str, str] | None = None
) -> TorchTrainer:
    """Create a trainer that runs the job once on ``ranks`` workers, without Ray Train's own restarts.

    Args:
        nodes: Ray's label selector for the allowed nodes. If it is None or empty, any node may be used.
    """
    # After some failures, Ray Train would by default restart the job for ever, and without `resume`. Older versions
    # lack one of these settings, but also the kind of restart that it limits.
    failure_config = FailureConfig(max_failures=0)
    failure_config.controller_failure_limit = 0
    failure_config.max_preemption_failures = 0
    placement_options: dict[str, Any] = {"label_selector": nodes} if nodes else {}
    return _RayTrainer(
        _run_rank,
        train_loop_config={"job": job, "folder": Path.cwd()},
        scaling_config=ScalingConfig(
            num_workers=ranks, use_gpu=device == "GPU", resources_per_worker={device: 1.0}, **placement_options
        ),
        torch_config=TorchConfig(
            backend="cpu:gloo,cuda:nccl" if device == "GPU" else "gloo",
            timeout_s=int(job.config.parallel.init_timeout_s),
        ),
        run_config=RunConfig(name="ray", **_get_storage_options(job.out), failure_config=failure_config),
    )


def _get_storage_options(out: Path) -> dict[str, Any]:
    """Return the ``RunConfig`` arguments with which Ray Train keeps its own few files in the run's folder.

    For a remote folder, Ray Train gets the same file system object that Faceloom uses.
    """
    if not is_remote(out):
        return {"storage_path": str(out.absolute())}
    filesystem, path = file_system(str(out))
    return {"storage_path": path, "storage_filesystem": PyFileSystem(FSSpecHandler(filesystem))}


def _run_rank(config: dict[str, Any]) -> None:
    """Train as one rank, in the launching process's working directory if this node has it. Each Ray worker runs this."""
    folder: Path = config["folder"]
    if folder.is_dir():
        os.chdir(folder)  # Ray Train has changed to a folder of its own

    # Pass rank 0's warnings on to the launching process, because its own output stays on its node.
    if os.environ.get("RANK") == "0":
        post_warnings()
    train(config["job"])


def _raise_if_final(error: TrainingFailedError, is_last_attempt: bool) -> None:
    """Raise the cause of a failed attempt, or return if a restart may help.

    A rank's :class:`UserError` or :class:`CheckFailed` is raised again. Any other failure raises :class:`CheckFailed`
    only on the last attempt.
    """
    failures = error.worker_failures if isinstance(error, WorkerGroupError) else {}
    for failure in failures.values():
        # Such an error is the real cause. The other ranks failed only because they lost this one.
        if isinstance(failure, UserError | CheckFailed):
            raise failure from None
    if is_last_attempt:
        raise CheckFailed(f"the run failed {RESTARTS + 1} times without a new checkpoint: {error}") from None
