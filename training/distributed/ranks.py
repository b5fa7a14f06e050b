"""Check, before a model is loaded, that every rank has the same code as rank 0 and sees the same folders.

Rank 0 takes a *snapshot* of each required path, and the other ranks compare it with what they see. For an input, that
is a hash of the record of the dataset or the checkpoint. For an output folder, rank 0 writes a temporary *marker* file.

A requirement's ``kind`` is ``source`` for an input file, and ``output`` for a folder that must be shared and writable.
A snapshot has the ``requirement``, the ``file`` to read and its hash (``digest``). The same checks serve the nodes of a
Ray cluster, so their messages call the reference process "the driver".
"""

import os
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from faceloom.errors import UserError
from faceloom.runtime.nodes.check import (
    PathSnapshot,
    find_node_fault,
    get_code_versions,
    remove_marker,
    take_path_snapshot,
)
from faceloom.runtime.nodes.needs import NodeRequirement
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import make_folder
from faceloom.training.course import find_start_checkpoint
from faceloom.training.distributed.collective_errors import raise_on_all_ranks, run_on_rank_zero
from faceloom.training.distributed.parallel import World
from faceloom.training.job import Job
from faceloom.training.run_folder import CHECKPOINT_RECORD, CHECKPOINTS

_RETRY_PAUSES_S = (1.0, 3.0)
"""The pauses before a failed check of a remote path is repeated. One lost request must not end all ranks."""


def list_required_records(datasets: Iterable[Path | None], start: Path | None) -> dict[str, NodeRequirement]:
    """Return the requirements that a host can read the records of the datasets and of the checkpoint ``start``.

    They are keyed by role, such as ``dataset 0`` or ``start``. A host may have its own copies of these inputs.
    """
    requirements = {
        f"dataset {dataset_index}": NodeRequirement.from_path("source", root / RECORD_NAME)
        for dataset_index, root in enumerate(datasets)
        if root
    }
    if start is not None:
        requirements["start"] = NodeRequirement.from_path("source", start / CHECKPOINT_RECORD)
    return requirements


@contextmanager
def provisional_folder(folder: Path) -> Iterator[None]:
    """Create ``folder`` for the duration of the block, so that a marker can be written to it.

    Afterwards, the local folders that were created are removed if they are still empty.

    Raises:
        UserError: If the folder cannot be created.
    """
    folder = folder.absolute()
    local_paths = () if is_remote(folder) else (folder, *folder.parents)
    missing_paths = [path for path in local_paths if not os.path.lexists(path)]
    try:
        make_folder(folder)
    except OSError as error:
        raise UserError(f"cannot write to {folder}: {error.strerror}; choose another --out") from None
    try:
        yield
    finally:
        for path in missing_paths:
            with suppress(OSError):
                path.rmdir()


def check_ranks(job: Job, world: World, cleanup: ExitStack) -> None:
    """Raise the same :class:`UserError` on all ranks if one has other code or cannot use the run's folders.

    All ranks must call this together.

    Args:
        cleanup: When this stack closes, it removes the folders that were created for the check and are still empty.
    """
    if world.world == 1:
        return
    # Compare the code first and separately, because another version may not understand what follows.
    code_versions = run_on_rank_zero(world, get_code_versions)
    raise_on_all_ranks(world, _find_mismatch(code_versions, []))

    # This is the checkpoint of another run from which this one starts, or None if none will be loaded.
    start = run_on_rank_zero(world, lambda: find_start_checkpoint(job))
    requirements = {
        "out": NodeRequirement.from_path("output", job.out),
        **list_required_records([*job.data, job.held_out], start),
    }

    # Another user may be allowed to write to the run's folder, but not to the folders that rank 0 creates in it.
    if not is_remote(job.out):
        requirements[CHECKPOINTS] = NodeRequirement.from_path("output", job.out / CHECKPOINTS)
    run_on_rank_zero(world, lambda: cleanup.enter_context(provisional_folder(job.out / CHECKPOINTS)))
    snapshots = run_on_rank_zero(
        world, lambda: {role: take_path_snapshot(requirement) for role, requirement in requirements.items()}
    )
    try:
        # A rank that takes this branch joins the same exchange as the other ranks do below, so all of them raise.
        if snapshots.keys() != requirements.keys():
            raise_on_all_ranks(
                world, "has a different --data, --held-out or --out than rank 0; run the same command on all nodes"
            )
        local_snapshots = [
            _localise_snapshot(snapshots[role], requirement) for role, requirement in requirements.items()
        ]
        raise_on_all_ranks(world, None if world.is_rank_zero else _find_mismatch(code_versions, local_snapshots))
    finally:
        for snapshot in snapshots.values() if world.is_rank_zero else ():
            remove_marker(snapshot)


def _localise_snapshot(snapshot: PathSnapshot, requirement: NodeRequirement) -> PathSnapshot:
    """Translate a snapshot of rank 0 into what this rank should see at its own path.

    The paths may differ because under torchrun, each node has its own arguments and working folder.
    """
    path = location(requirement.path)

    # Nothing can be compared if rank 0 has no file, or if only one of the two paths is remote.
    if snapshot.file is None or is_remote(path) != is_remote(location(snapshot.file)):
        return PathSnapshot(requirement)
    if requirement.kind == "source":  # the message names the folder that the user gave
        return PathSnapshot(NodeRequirement.from_path("source", path.parent), requirement.path, snapshot.digest)

    # Look for rank 0's marker in this rank's own output folder. `folder` is None for a remote path.
    return snapshot._replace(
        requirement=requirement,
        file=str(path / location(snapshot.file).name),
        folder=snapshot.folder and requirement.path,
    )


def _find_mismatch(code_versions: Mapping[str, str], snapshots: list[PathSnapshot]) -> str | None:
    """Compare this rank with rank 0's code versions and snapshots, and return a message about the first difference, or
    None.

    A failure on a remote path is retried.
    """
    fault = find_node_fault(code_versions, snapshots)

    # A fault has a `snapshot` only if it is about a path.
    for pause_s in _RETRY_PAUSES_S:
        if fault and fault.snapshot and is_remote(location(fault.snapshot.requirement.path)):
            time.sleep(pause_s)
            fault = find_node_fault(code_versions, snapshots)
    return fault.message.replace("the driver", "rank 0") if fault else None
