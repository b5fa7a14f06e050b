"""Launch a training run on a Ray cluster.

Ray Train places and starts the ranks, which then run the same code as under torchrun. The launching process waits until
the cluster has room for all ranks, and restarts them from the last checkpoint if one is lost.
"""

import logging
import os
import socket
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

import ray
from pyarrow.fs import FSSpecHandler, PyFileSystem
from ray.train import FailureConfig, RunConfig, ScalingConfig, TrainingFailedError, WorkerGroupError
from ray.train.v2._internal.exceptions import WorkerGroupStartupTimeoutError, WorkerHealthCheckFailedError
from ray.train.v2.api.data_parallel_trainer import DataParallelTrainer
from ray.util.placement_group import PlacementGroup, placement_group_table, remove_placement_group

from faceloom.errors import CheckFailed, UserError
from faceloom.host.launchers import RankLauncher
from faceloom.runtime.cluster import connect
from faceloom.runtime.logs import NOTE
from faceloom.runtime.nodes.needs import NodeRequirement, requirement_scope
from faceloom.runtime.nodes.roster import watch_nodes
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.storage import board
from faceloom.storage.urls import file_system, is_remote
from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.course import count_done_steps, find_start_checkpoint
from faceloom.training.distributed.cluster_capacity import wait_for_room
from faceloom.training.distributed.gpus import count_ranks
from faceloom.training.distributed.nodes import select_nodes
from faceloom.training.distributed.rank_counts import check_rank_count
from faceloom.training.distributed.ranks import list_required_records, provisional_folder
from faceloom.training.distributed.relay import post_log_records, show_output_of_ranks
from faceloom.training.distributed.rendezvous import PlainBackendConfig, enter_rank_environment, read_network_variables
from faceloom.training.estimates.on_cpus import warn_if_large_for_cpu
from faceloom.training.failure import RankFailure, find_failure
from faceloom.training.job import Job
from faceloom.training.run_folder import CHECKPOINTS, refuse_second_start
from faceloom.training.runs.split import resolve_run_split
from faceloom.training.runs.state import RunStateWriter
from faceloom.training.trainer import train

logger = logging.getLogger(__name__)

RESTARTS = 3
"""How many times in a row a run that lost a rank is restarted from its last checkpoint. A new checkpoint resets the
count.
"""
_HOST_NAME = "training/host/{}"
"""The name of the shared value in which a rank leaves its host name, for the message in case it dies."""


def launch(job: Job, address: str | None, workers: int | None) -> bool:
    """Train on a Ray cluster, and wait until the run is complete.

    Only nodes that see the job's folders get ranks. The ranks start together, as soon as there is room for all. A run
    that loses a rank (through a lost node, a crash, or a lack of host memory) resumes from its last checkpoint, at most
    :data:`RESTARTS` times without a new checkpoint. Bad input and running out of GPU memory are not retried, nor is
    an error that recurs at the same step.

    The ranks' output appears in this process. Its ``NCCL_*`` and ``GLOO_*`` variables apply to them, unless their node
    sets its own.

    A signal to this process ends the run at once, without another checkpoint.

    Args:
        job: The run. Its relative paths refer to this process's working directory, on other nodes too.
        address: The cluster's address. Without one, a cluster is started on this machine, unless ``RAY_ADDRESS`` names
            one.
        workers: The number of ranks. The default is one per GPU of the cluster, or one if it has no GPU.

    Returns:
        True, since a run that does not complete raises an error.

    Raises:
        UserError: If :func:`faceloom.training.trainer.train` raises it, if the cluster is too small, or if it has no room
            for ``parallel.wait_s`` seconds.
        CheckFailed: If :func:`faceloom.training.trainer.train` raises it, or if restarting does not help.
    """
    if not job.resume:
        # Check this here, because a restarted rank resumes, and so would not refuse the folder of an earlier run.
        refuse_second_start(job.out)

    # Mark the run as running in its folder, and record a final failure there. This process does so instead of rank 0,
    # because only it knows whether a failure leads to a restart.
    with RunStateWriter(job.out, is_leader=True).recording(job.resume):
        _launch(job, address, workers)
    return True


def _launch(job: Job, address: str | None, workers: int | None) -> None:
    """Connect to the cluster, check that it can run the job, train to the end, and disconnect."""
    resolve_run_split(job)  # Rank 0 does this again. Its errors should not have to wait for the cluster.
    resources = connect(address)
    num_gpus = int(resources.get("GPU", 0))
    try:
        watch_nodes()  # A node that has just died may be why the cluster is too small.
        num_ranks = count_ranks(job.config, workers, resources)

        # Tell the ranks how they were started, which they cannot detect. They store it for the command that resumes the
        # run.
        job = replace(job, launcher=RankLauncher("ray", num_ranks, address or os.environ.get("RAY_ADDRESS") or None))
        # Check this now, because the ranks may wait an hour for room before they can check it themselves.
        check_rank_count(job.config, num_ranks, count_done_steps(job))
        if not num_gpus:
            warn_if_large_for_cpu(job.config, cores=num_ranks)

        # A node may get ranks only if it can read the datasets and any checkpoint to start from, and can write to the
        # run's folder. That folder is created provisionally for this check, and removed again if it stays empty.
        input_requirements = list_required_records([*job.data, job.held_out], find_start_checkpoint(job))
        with (
            provisional_folder(job.out),
            requirement_scope(NodeRequirement.from_path("output", job.out), *input_requirements.values()),
        ):
            _run_to_the_end(job, num_ranks, "GPU" if num_gpus else "CPU")
    finally:
        disconnect()


def _run_to_the_end(job: Job, num_ranks: int, device: Literal["CPU", "GPU"]) -> None:
    """Start the ranks, and restart them after a failure, until they have finished or have failed too often."""
    num_failures = 0
    saved_step = _saved_step(job)
    previous_failure = None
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
            with show_output_of_ranks():
                _build_trainer(job, num_ranks, device, node_selector).fit()
            return
        except TrainingFailedError as error:
            # `wait_for_room` reserves nothing, so the ranks may still find no room. That does not count as a failure.
            if isinstance(getattr(error, "controller_failure", None), WorkerGroupStartupTimeoutError):
                logger.log(NOTE, "another job took the free resources; waiting again")
                continue

            # Count only the failures since the latest new checkpoint.
            previous_step = saved_step
            saved_step = _saved_step(job)
            num_failures = 1 if saved_step != previous_step else num_failures + 1
            cause, failure = _find_cause(error)
            if failure and (failure.step, failure.kind) == previous_failure:
                raise CheckFailed(f"the run failed twice in the same way at the same step: {cause}") from None
            if num_failures > RESTARTS:
                raise CheckFailed(f"the run failed {RESTARTS + 1} times without a new checkpoint: {cause}") from None
            previous_failure = failure and (failure.step, failure.kind)
            logger.warning(
                "the run lost a rank and is resuming from its last checkpoint (restart %d of %d): %s",
                num_failures,
                RESTARTS,
                cause,
            )
            job = replace(job, resume=True)


def _saved_step(job: Job) -> int | None:
    """Return the step of the run's latest checkpoint, or None if it has none."""
    checkpoint = latest_checkpoint(job.out / CHECKPOINTS)
    return checkpoint.step if checkpoint else None


class _RayTrainer(DataParallelTrainer):  # type: ignore[misc]
    """A trainer that installs no handler for Ctrl-C, and leaves no resources reserved."""

    def fit(self) -> Any:
        """Run the workers to their end. If that fails, release their resources.

        Ray Train keeps its placement group, and with it the other workers, if one worker dies while they start.
        """
        earlier_ids = _list_placement_group_ids()
        try:
            return super().fit()
        except TrainingFailedError:
            for group_id in _list_placement_group_ids() - earlier_ids:
                remove_placement_group(PlacementGroup(ray.PlacementGroupID(bytes.fromhex(group_id))))
            raise

    def _register_sigint_handler(self, controller: Any) -> None:
        """Leave Ctrl-C to the command. Ray Train would end the process with exit code 0, as if the run were complete."""


def _list_placement_group_ids() -> set[str]:
    """Return the ids of the placement groups that this Ray job has created. Such an id ends with that of its job."""
    job_id = ray.get_runtime_context().get_job_id()
    return {group_id for group_id in placement_group_table() if group_id.endswith(job_id)}


def _build_trainer(
    job: Job, ranks: int, device: Literal["CPU", "GPU"], nodes: dict[str, str] | None = None
) -> DataParallelTrainer:
    """Create a trainer that runs the job once on ``ranks`` workers, without Ray Train's own restarts.

    Args:
        nodes: Ray's label selector for the allowed nodes. If it is None or empty, any node may be used.
    """
    # After some failures, Ray Train would by default restart the job for ever, and without `resume`.
    failure_config = FailureConfig(max_failures=0, controller_failure_limit=0, max_preemption_failures=0)
    return _RayTrainer(
        _run_rank,
        train_loop_config={"job": job, "folder": Path.cwd(), "network_variables": read_network_variables()},
        scaling_config=ScalingConfig(
            num_workers=ranks, use_gpu=device == "GPU", resources_per_worker={device: 1.0}, label_selector=nodes or None
        ),
        backend_config=PlainBackendConfig(),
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

    with enter_rank_environment(config["network_variables"]) as rank:
        board.put_shared_value(_HOST_NAME.format(rank), socket.gethostname())
        post_log_records(rank)
        train(config["job"])


def _find_cause(error: TrainingFailedError) -> tuple[str, RankFailure | None]:
    """Return a message that says what has ended an attempt, and the details if that was a rank's unexpected exception.

    Raises:
        UserError: If a rank has raised it. No restart can help then.
        CheckFailed: Likewise.
    """
    errors_by_rank = error.worker_failures if isinstance(error, WorkerGroupError) else {}

    # If a rank has died, the errors of the others are only the result of that, whatever they say.
    for rank, rank_error in errors_by_rank.items():
        if isinstance(rank_error, WorkerHealthCheckFailedError):
            host = board.get_shared_value(_HOST_NAME.format(rank)) or "a worker"
            return f"{host} (rank {rank}) was lost: {' '.join(str(rank_error.health_check_failure).split())}", None
    for rank_error in errors_by_rank.values():
        if isinstance(rank_error, UserError | CheckFailed):
            raise rank_error from None

    # Ray's text has the traceback.
    failure = next(filter(None, map(find_failure, errors_by_rank.values())), None)
    return f"{failure.describe()}\n{error}" if failure else str(error), failure
