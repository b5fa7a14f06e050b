"""Track where a training run started and how its stages were changed, and keep its earlier choices when it resumes.

The run's record stores both. The *origin* is the checkpoint of another run that ``--from`` named.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from faceloom.config import leaves
from faceloom.errors import UserError
from faceloom.shards.loader import resume
from faceloom.shards.plan import Plan
from faceloom.storage.location import location
from faceloom.storage.whole_files import file_names, resolve
from faceloom.training.checkpoint_files import Checkpoint, list_checkpoint_folders, read_checkpoint, read_if_complete
from faceloom.training.config import ParallelConfig
from faceloom.training.job import Job
from faceloom.training.position import Position
from faceloom.training.run_folder import BASE, CHECKPOINTS, RECORD, claim, read_record, refuse_second_start
from faceloom.training.runs.changes import SettingsTree, find_conflicts, list_stage_changes

STARTED_FROM_KEY = "started_from"
"""The key of the origin in a run's record."""
_CHANGES_KEY = "changes"
"""The key in a run's record that lists the changes to its stages, each with the step at which it was made."""
_MODEL_KEY_PREFIXES = ("model.", "lora.", "codec.", "data.shrink", "data.face_tokens", BASE)
"""The prefixes of the settings that must match an origin, because its tensors would otherwise mean something else."""


@dataclass(frozen=True)
class RunStart:
    """How a run begins, as :func:`claim_run_folder` has determined.

    Attributes:
        start: The checkpoint of another run to load. It is None if there is none, or once this run has saved its own.
        notes: Messages for the user.
        stage_ends: The steps at which the stages end, and at which they ended before they were extended.
    """

    start: Checkpoint | None
    notes: tuple[str, ...]
    stage_ends: frozenset[int]


def restore_activation_settings(parallel: ParallelConfig, record: SettingsTree) -> ParallelConfig:
    """Return ``parallel`` with the activation checkpointing and memory share that a resumed run had.

    This applies only while activation checkpointing is ``auto``, and not to values that the user has set.

    Args:
        record: The run's record, which is empty for a new run.
    """
    if not record or parallel.activation_checkpointing != "auto":
        return parallel
    stored_parallel = record["config"].get("parallel", {})
    keys = ({"activation_checkpointing", "memory_share"} & stored_parallel.keys()) - parallel.model_fields_set
    return parallel.model_copy(update={key: stored_parallel[key] for key in keys})


def claim_run_folder(job: Job, record: Mapping[str, Any], plan: Plan) -> RunStart:
    """Write the run's record to ``job.out``, with its origin and stage changes. Only one rank may call this.

    Args:
        plan: The order in which the run reads its samples.

    Raises:
        UserError: If :func:`claim` refuses the folder, or if the run does not fit the checkpoint that it starts from.
    """
    if not job.resume:
        refuse_second_start(job.out)
    earlier_record = read_record(job.out) if RECORD in file_names(job.out) else {}
    origin = _find_origin(job, earlier_record)
    # Do not use `latest_checkpoint` here, because its warnings are logged later, when the run resumes.
    latest = (
        next(filter(None, map(read_if_complete, list_checkpoint_folders(job.out / CHECKPOINTS))), None)
        if earlier_record
        else None
    )

    # The origin is loaded only until the run has a checkpoint of its own. In a checkpoint's facts, `consumed` counts
    # the samples of the data plan that have been read.
    start = None
    notes = []
    if latest is None and origin is not None:
        latest = start = _align_with_data_plan(plan, _read_start_checkpoint(location(origin), record["deciding"]))
        order_text = "and continues its order of samples" if start.facts["consumed"] else "with a new order of samples"
        notes.append(f"the run starts from {origin}, {order_text}")
    position = Position() if latest is None else Position.of(latest.facts)

    # Record how the stages have changed. `claim` refuses changes that affect the steps up to `position`.
    changes = list(earlier_record.get(_CHANGES_KEY, []))
    if earlier_record and (
        changed_lines := list_stage_changes(earlier_record["deciding"]["stages"], record["deciding"]["stages"])
    ):
        changes.append({"step": position.step, "changed": changed_lines})
        notes.append(f"changed for the remaining steps: {'; '.join(changed_lines)}")
    history = {key: value for key, value in {STARTED_FROM_KEY: origin, _CHANGES_KEY: changes}.items() if value}
    claim(job.out, {**record, **history}, job.resume, position)
    return RunStart(start, tuple(notes), frozenset(_iter_stage_ends(record["deciding"]["stages"], changes)))


def _iter_stage_ends(stages: Sequence[SettingsTree], changes: Sequence[SettingsTree]) -> Iterator[int]:
    """Yield the steps at which the stages end, and those at which a stage had ended when it was extended.

    Args:
        changes: The changes in the run's record. Each has the run's ``step`` when it was made, and under ``changed``
            lines such as ``stages.NAME.steps: 100 → 200``. Their form is stored, so it cannot change.
    """
    first_step = 0
    for stage in stages:
        for change in changes:
            # A stage had ended if it had taken all its former steps when it was changed. For a stage that began at step
            # 50, `steps: 100 → 200` thus marks a former end only if the change was made at step 150.
            line_start = f"stages.{stage['name']}.steps: {change['step'] - first_step} → "
            if any(line.startswith(line_start) for line in change["changed"]):
                yield change["step"]
        first_step += stage["steps"]
        yield first_step


def find_start_checkpoint(job: Job) -> Path | None:
    """Return the checkpoint of another run that the ranks will load.

    The result is None if the run has no origin, has already saved a checkpoint of its own, or is only a rehearsal.
    """
    if job.rehearsal:
        return None
    earlier_record = read_record(job.out) if job.resume and RECORD in file_names(job.out) else {}
    origin = _find_origin(job, earlier_record)
    return (
        None
        if origin is None or any(map(read_if_complete, list_checkpoint_folders(job.out / CHECKPOINTS)))
        else location(origin)
    )


def count_done_steps(job: Job) -> int:
    """Return the step count of the checkpoint from which the job continues, or 0 if there is none."""
    if job.rehearsal:
        return 0
    start = find_start_checkpoint(job)
    folders = [start] if start else list_checkpoint_folders(job.out / CHECKPOINTS) if job.resume else []
    return next((checkpoint.step for checkpoint in map(read_if_complete, folders) if checkpoint), 0)


def _find_origin(job: Job, earlier_record: SettingsTree) -> str | None:
    """Return the checkpoint from which the run starts or once started, or None. A resumed run needs no ``--from``.

    Raises:
        UserError: If ``--from`` contradicts the run's earlier record.
    """
    requested_origin = None if job.start is None else str(resolve(job.start))
    if not earlier_record:
        return requested_origin
    if requested_origin not in (None, earlier_record.get(STARTED_FROM_KEY)):
        raise UserError(
            f"{job.out} contains a run that did not start from {job.start}; remove --from, or choose another --out"
        )
    return earlier_record.get(STARTED_FROM_KEY)


def _read_start_checkpoint(path: Path, deciding: SettingsTree) -> Checkpoint:
    """Read the checkpoint that ``--from`` names, and check it against the new run's ``deciding`` settings.

    Raises:
        UserError: If the path is not a checkpoint of a run, the settings do not fit it, or no step is left after it.
    """
    if path.parent.name != CHECKPOINTS:
        raise UserError(f"--from: {path} is not a checkpoint; pass a folder such as RUN/checkpoints/step-N")
    start = read_checkpoint(path)
    origin_settings = read_record(path.parent.parent)["deciding"]
    conflicts = find_conflicts(
        _select_model_settings(origin_settings), _select_model_settings(deciding), Position.of(start.facts)
    )

    # A decay of 0 means that a run keeps no moving average of its weights, so there would be none to continue.
    if deciding["ema"]["decay"] and not origin_settings["ema"]["decay"]:
        conflicts.append(f"ema.decay: 0 → {deciding['ema']['decay']}, but the checkpoint has no moving average")
    if conflicts:
        conflict_list = "".join(f"  {line}\n" for line in conflicts)
        raise UserError(
            f"--from: {path} is not compatible with these settings:\n{conflict_list}use the values of its run"
        )
    if start.step == sum(stage["steps"] for stage in deciding["stages"]):
        last_stage_name = deciding["stages"][-1]["name"]
        raise UserError(
            f"--from: no steps are left to train after {path}; raise stages.{last_stage_name}.steps, or add a stage"
        )
    return start


def _select_model_settings(deciding: SettingsTree) -> SettingsTree:
    """Return the settings that are compared with those of an origin: the model's, by dotted key, and the stages."""
    model_settings = {key: value for key, value in leaves(deciding).items() if key.startswith(_MODEL_KEY_PREFIXES)}
    return model_settings | {"stages": deciding["stages"]}


def _align_with_data_plan(plan: Plan, start: Checkpoint) -> Checkpoint:
    """Return the checkpoint unchanged if its run followed the same data plan, and otherwise with no samples consumed."""
    # `resume` raises if the datasets, their weights or the seed differ. It may also switch `plan`, in place, to the way
    # of shuffling that the checkpoint's run used.
    with suppress(UserError):
        resume(start.facts["data"], plan)
        return start
    return replace(start, facts=start.facts | {"consumed": 0})
