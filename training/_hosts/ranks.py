"""Checks, before a model loads, that every rank has the code of rank 0 and sees its folders."""

import os
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from faceloom.errors import UserError
from faceloom.runtime._nodes.check import (
    PathSnapshot,
    find_node_fault,
    get_code_versions,
    remove_marker,
    take_path_snapshot,
)
from faceloom.runtime._nodes.needs import NodeRequirement
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage._whole_files import make_folder
from faceloom.storage.location import is_remote, location
from faceloom.training._steering.course import find_start_checkpoint
from faceloom.training.job import Job
from faceloom.training.ranks._together import raise_on_all_ranks, run_on_rank_zero
from faceloom.training.ranks.parallel import World
from faceloom.training.run_folder import CHECKPOINT_RECORD, CHECKPOINTS

_PAUSES_S = (1.0, 3.0)
"""Before a bucket is asked again. One lost request must not end all ranks."""


def list_required_records(datasets: Iterable[Path | None], start: Path | None) -> dict[str, NodeRequirement]:
    """The records of ``datasets`` and of the checkpoint ``start``, by role. A host may have copies of these."""
    needs = {
        f"dataset {number}": NodeRequirement.from_path("source", root / RECORD_NAME)
        for number, root in enumerate(datasets)
        if root
    }
    if start is not None:
        needs["start"] = NodeRequirement.from_path("source", start / CHECKPOINT_RECORD)
    return needs


@contextmanager
def provisional_folder(folder: Path) -> Iterator[None]:
    """Create ``folder`` for the check's marker. What was created and is still empty after the block is removed."""
    folder = folder.absolute()
    local = () if is_remote(folder) else (folder, *folder.parents)
    missing = [path for path in local if not os.path.lexists(path)]
    try:
        make_folder(folder)
    except OSError as error:
        raise UserError(f"cannot write to {folder}: {error.strerror}; choose another --out") from None
    try:
        yield
    finally:
        for path in missing:
            with suppress(OSError):
                path.rmdir()


def check_ranks(job: Job, world: World, cleanup: ExitStack) -> None:
    """Raise the same :class:`UserError` on all ranks if one cannot take part. ``cleanup`` removes unused folders."""
    if world.world == 1:
        return
    # First and alone, because another version may not understand what follows.
    code = run_on_rank_zero(world, get_code_versions)
    raise_on_all_ranks(world, _compare(code, []))
    start = run_on_rank_zero(world, lambda: find_start_checkpoint(job))
    needs = {
        "out": NodeRequirement.from_path("output", job.out),
        **list_required_records([*job.data, job.held_out], start),
    }
    if not is_remote(job.out):  # another user may be allowed to write to the run, but not to what rank 0 makes in it
        needs[CHECKPOINTS] = NodeRequirement.from_path("output", job.out / CHECKPOINTS)
    run_on_rank_zero(world, lambda: cleanup.enter_context(provisional_folder(job.out / CHECKPOINTS)))
    sights = run_on_rank_zero(world, lambda: {role: take_path_snapshot(need) for role, need in needs.items()})
    try:
        if sights.keys() != needs.keys():
            raise_on_all_ranks(world, "has other --data, --held-out or --out than rank 0; run one command on all nodes")
        own = [_move_sight(sights[role], need) for role, need in needs.items()]
        raise_on_all_ranks(world, None if world.first else _compare(code, own))
    finally:
        for sight in sights.values() if world.first else ():
            remove_marker(sight)


def _move_sight(sight: PathSnapshot, need: NodeRequirement) -> PathSnapshot:
    """What this rank should see at its own path. Under torchrun, each node has its own arguments and working folder."""
    path = location(need.path)
    if sight.file is None or is_remote(path) != is_remote(location(sight.file)):
        return PathSnapshot(need)
    if need.kind == "source":  # the message names the folder that the user gave
        return PathSnapshot(NodeRequirement.from_path("source", path.parent), need.path, sight.digest)
    return sight._replace(need=need, file=str(path / location(sight.file).name), folder=sight.folder and need.path)


def _compare(code: Mapping[str, str], sights: list[PathSnapshot]) -> str | None:
    fault = find_node_fault(code, sights)
    for pause_s in _PAUSES_S:
        if fault and fault.sight and is_remote(location(fault.sight.need.path)):
            time.sleep(pause_s)
            fault = find_node_fault(code, sights)
    return fault.told.replace("the driver", "rank 0") if fault else None
