"""Where a run started, and how its stages were changed on the way. ``run.json`` keeps both."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from faceloom.config import leaves
from faceloom.errors import UserError
from faceloom.shards.loader import resume
from faceloom.shards.plan import Plan
from faceloom.storage._whole_files import file_names, resolve
from faceloom.storage.location import location
from faceloom.training._steering.changes import SettingsTree, find_conflicts, list_stage_changes
from faceloom.training.checkpoint import Checkpoint, _list_checkpoint_folders, _read_if_complete, read_checkpoint
from faceloom.training.config import ParallelConfig, WeightConfig
from faceloom.training.job import Job
from faceloom.training.position import Position
from faceloom.training.run_folder import BASE, CHECKPOINTS, RECORD, claim, read_record, refuse_second_start

STARTED_FROM_KEY = "started_from"
_CHANGES = "changes"
_OF_THE_MODEL = ("model.", "lora.", "codec.", "data.shrink", "data.face_tokens", BASE)
"""A checkpoint's tensors mean something else if a key changes that begins like one of these."""


@dataclass(frozen=True)
class Course:
    """``start`` is a checkpoint of another run, as long as this one has saved none. ``notes`` are for the user."""

    start: Checkpoint | None
    notes: tuple[str, ...]


def resolve_loss_weight(job: Job) -> WeightConfig:
    """Choose the loss weight of ``job``. A run that began before its packaged configuration took ``face`` keeps ``norm``."""
    weight = job.config.weight
    is_packaged = weight.variant == "face" and "variant" not in weight.model_fields_set
    is_resumed = is_packaged and job.resume and RECORD in file_names(job.out)
    if is_resumed and leaves(read_record(job.out)["deciding"]).get("weight.variant") == "norm":
        return weight.model_copy(update={"variant": "norm"})
    return weight


def restore_activation_settings(parallel: ParallelConfig, record: SettingsTree) -> ParallelConfig:
    """Give ``parallel`` the choice of activations in the ``record`` of a begun run, unless the user has made another."""
    if not record or parallel.activation_checkpointing != "auto":
        return parallel
    stored = record["config"].get("parallel", {})
    keys = ({"activation_checkpointing", "memory_share"} & stored.keys()) - parallel.model_fields_set
    return parallel.model_copy(update={key: stored[key] for key in keys})


def claim_run_folder(job: Job, record: Mapping[str, Any], plan: Plan) -> Course:
    """Claim ``job.out`` for the run of ``record``, which reads in the order of ``plan``. For one rank only.

    Raises :class:`UserError` as :func:`claim` does, and if the run does not fit the checkpoint that it starts from.
    """
    if not job.resume:
        refuse_second_start(job.out)
    before = read_record(job.out) if RECORD in file_names(job.out) else {}
    origin = _find_origin(job, before)
    # Not latest_checkpoint, because its warnings follow when the run resumes.
    newest = (
        next(filter(None, map(_read_if_complete, _list_checkpoint_folders(job.out / CHECKPOINTS))), None)
        if before
        else None
    )
    start = None
    notes = []
    if newest is None and origin is not None:
        newest = start = _place_in(plan, _read_start(location(origin), record["deciding"]))
        order = "with its next samples" if start.facts["consumed"] else "with a new order of samples"
        notes.append(f"the run starts from {origin}, {order}")
    position = Position() if newest is None else Position.of(newest.facts)
    changes = list(before.get(_CHANGES, []))
    if before and (lines := list_stage_changes(before["deciding"]["stages"], record["deciding"]["stages"])):
        changes.append({"step": position.step, "changed": lines})
        notes.append(f"changed for the steps to come: {'; '.join(lines)}")
    history = {key: value for key, value in {STARTED_FROM_KEY: origin, _CHANGES: changes}.items() if value}
    claim(job.out, {**record, **history}, job.resume, position)
    return Course(start, tuple(notes))


def find_start_checkpoint(job: Job) -> Path | None:
    """The checkpoint of another run that the ranks will load, because this run has saved none."""
    if job.rehearsal:
        return None
    before = read_record(job.out) if job.resume and RECORD in file_names(job.out) else {}
    origin = _find_origin(job, before)
    return (
        None
        if origin is None or any(map(_read_if_complete, _list_checkpoint_folders(job.out / CHECKPOINTS)))
        else location(origin)
    )


def count_done_steps(job: Job) -> int:
    """Count the steps of the checkpoint that ``job`` goes on from; 0 if it has none."""
    if job.rehearsal:
        return 0
    start = find_start_checkpoint(job)
    folders = [start] if start else _list_checkpoint_folders(job.out / CHECKPOINTS) if job.resume else []
    return next((checkpoint.step for checkpoint in map(_read_if_complete, folders) if checkpoint), 0)


def _find_origin(job: Job, before: SettingsTree) -> str | None:
    """The checkpoint that the run starts or once started from. A run that has begun needs no ``--from``."""
    given = None if job.start is None else str(resolve(job.start))
    if not before:
        return given
    if given not in (None, before.get(STARTED_FROM_KEY)):
        raise UserError(
            f"{job.out} holds a run that did not start from {job.start}; leave out --from, or choose another --out"
        )
    return before.get(STARTED_FROM_KEY)


def _read_start(path: Path, deciding: SettingsTree) -> Checkpoint:
    if path.parent.name != CHECKPOINTS:
        raise UserError(f"--from: {path} is not a checkpoint; name one of a run, RUN/checkpoints/step-…")
    start = read_checkpoint(path)
    theirs = read_record(path.parent.parent)["deciding"]
    conflicts = find_conflicts(_select_model(theirs), _select_model(deciding), Position.of(start.facts))
    if deciding["ema"]["decay"] and not theirs["ema"]["decay"]:
        conflicts.append(f"ema.decay: 0 → {deciding['ema']['decay']}, but the checkpoint holds no average")
    if conflicts:
        listed = "".join(f"  {line}\n" for line in conflicts)
        raise UserError(f"--from: {path} does not fit these settings:\n{listed}use the values of its run")
    if start.step == sum(stage["steps"] for stage in deciding["stages"]):
        last = deciding["stages"][-1]["name"]
        raise UserError(f"--from: no step is left after {path}; raise stages.{last}.steps, or add a stage")
    return start


def _select_model(deciding: SettingsTree) -> SettingsTree:
    fixed = {key: value for key, value in leaves(deciding).items() if key.startswith(_OF_THE_MODEL)}
    return fixed | {"stages": deciding["stages"]}


def _place_in(plan: Plan, start: Checkpoint) -> Checkpoint:
    """``start`` as it is if its run followed ``plan``, and otherwise at the beginning of ``plan``."""
    with suppress(UserError):
        resume(start.facts["data"], plan)
        return start
    return replace(start, facts=start.facts | {"consumed": 0})
