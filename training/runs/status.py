"""Report how far a training run has come, and suggest the next command. This does not import torch.

The *launcher* is how the ranks were started, such as by torchrun, Ray or Slurm.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.host.launchers import RankLauncher, format_train_command
from faceloom.host.messages.advice import format_next
from faceloom.host.messages.commands import find_free_name, format_command
from faceloom.host.messages.numbers import format_duration
from faceloom.host.messages.terminal import printable
from faceloom.runtime.jobs.state import JobStatus
from faceloom.shards.side_tables.derivative_kinds import VALIDATION_FOLDER
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, read_bytes
from faceloom.training.checkpoint_files import (
    SKIPPING_MESSAGE,
    Checkpoint,
    find_first_complete,
    list_checkpoint_folders,
)
from faceloom.training.reports.run_log import read_warnings
from faceloom.training.run_folder import CHECKPOINT_RECORD, CHECKPOINTS, METRICS, read_record
from faceloom.training.runs.known_settings import SPLIT_KEY, find_run_record
from faceloom.training.runs.state import read_run_state

LAUNCHER_KEY = "launcher"
"""The key in a run's record that says how it was last started. It does not affect training."""
_MAX_SHOWN_WARNINGS = 10


def read_status(run: Path) -> dict[str, Any]:
    """Return what ``faceloom status RUN --json`` prints. Raise :class:`UserError` if the folder holds no run.

    For an incomplete run, this may wait for a heartbeat; see :func:`read_run_state`.
    """
    record = read_record(run)
    total_steps = sum(stage["steps"] for stage in record["config"]["stages"])
    complete_status = JobStatus("train", "train", "complete")
    checkpoint, damage = _find_resumable(run)
    job_status = complete_status
    if not checkpoint or checkpoint.step < total_steps:
        job_status = read_run_state(run)
        checkpoint, damage = _find_resumable(run)  # reading the state may have taken a while
    saved_step = checkpoint.step if checkpoint else 0
    if is_complete := saved_step >= total_steps:
        job_status = complete_status

    # Keep the last training report, which has a `loss`, and the last validation, whose loss is `held_out`.
    latest_reports = {kind: report for report in _read_reports(run) for kind in ("loss", "held_out") if kind in report}
    report = latest_reports.get("loss", {})

    # `steps` is the step at which the loop's stage ends, and finally the run's total. The time left in the current
    # stage is its remaining steps times the latest report's seconds per step.
    steps = 0
    left_s = None
    for stage in record["config"]["stages"]:
        steps += stage["steps"]
        if stage["name"] == report.get("stage") and job_status.state == "running":
            left_s = max(0, steps - report["step"]) * (report.get("speed/seconds_per_step") or 0)
    launcher = _read_launcher(record)
    resume_command = suggest_resume(run, launcher=launcher)
    return {
        **job_status.as_json(),
        "complete": is_complete,
        "step": max(saved_step, report.get("step", 0)),
        "steps": steps,
        "stage": report.get("stage"),
        "stage_left_s": left_s,
        "loss": report.get("loss"),
        "checkpoint": checkpoint and str(checkpoint.path),
        "damaged_checkpoints": damage,
        "held_out": record.get("held_out"),
        SPLIT_KEY: record.get(SPLIT_KEY),
        "validation": latest_reports.get("held_out"),
        "videos": next(map(str, _list_step_folders(run / VALIDATION_FOLDER)), None),
        "warnings": read_warnings(run),
        LAUNCHER_KEY: asdict(launcher) | {"recorded": LAUNCHER_KEY in record},
        "next": suggest_export(checkpoint.path, "lora" in record["config"])
        if checkpoint and is_complete
        else resume_command,
    }


_SPLIT_UNITS = {"people": "people", "sources": "videos", "stretches": "part of a video"}
"""How the status refers to what a run has held out."""


def describe_status(status: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines of text for a result of :func:`read_status`."""
    loss_text = "" if status["loss"] is None else f", stage {status['stage']}, loss {status['loss']:.4f}"
    time_left_text = f", {format_duration(status['stage_left_s'])} left in this stage" if status["stage_left_s"] else ""
    since_text = f" since {datetime.fromisoformat(status['since']):%Y-%m-%d %H:%M:%S} UTC" if status["since"] else ""
    yield f"{status['state']}{since_text}: step {status['step']} of {status['steps']}{loss_text}{time_left_text}"
    if status["error"]:
        yield f"error: {status['error']}"
    for problem in status["damaged_checkpoints"]:
        yield f"warning: {SKIPPING_MESSAGE % printable(problem)}"
    no_checkpoint_text = "all are damaged; restore one from a backup" if status["damaged_checkpoints"] else "none yet"
    yield f"checkpoint: {status['checkpoint'] or no_checkpoint_text}"
    split_text = f"{_SPLIT_UNITS[status[SPLIT_KEY]['by']]} of " if status[SPLIT_KEY] else ""
    yield f"held out: {split_text}{status['held_out'] or 'nothing'}"
    if values := status["validation"]:
        # These are the held-out loss, and the factors by which it rises without the head's motion, the lips or the face
        # tokens. A factor of 1 means that the model ignores that input.
        names = ("held_out", "uses_head", "uses_lips", "uses_face")
        value_texts = (f"{name} {values[name]:.4g}" for name in names if values.get(name) is not None)
        yield f"validation at step {values['step']}: {', '.join(value_texts)}"
    if status["videos"]:
        yield f"validation videos: {status['videos']}"
    yield from _describe_warnings(status["warnings"])
    if status["complete"]:
        yield format_next(status["next"])
        return
    launcher = status[LAUNCHER_KEY]
    if not launcher["recorded"]:
        yield "note: this run did not record its launcher, so the command below is a guess; start it as you did before"
    nodes_text = RankLauncher(launcher["kind"], nodes=launcher["nodes"]).describe_where_to_run()
    yield f"{'if it stops' if status['state'] == 'running' else 'to resume'}{nodes_text}: {status['next']}"


def _describe_warnings(warnings: list[dict[str, Any]]) -> Iterator[str]:
    """Yield a line for each of the latest entries of :func:`read_warnings`. If there are too many, notes give way."""
    shown = sorted(warnings, key=lambda warning: warning["level"] != "note")[-_MAX_SHOWN_WARNINGS:]
    for warning in shown:
        count_text = f", the latest of {warning['count']} occurrences" if warning["count"] > 1 else ""
        time_text = f"{datetime.fromisoformat(warning['time']):%Y-%m-%d %H:%M} UTC"
        yield f"{warning['level']}: {printable(warning['message'])} ({time_text}{count_text})"
    if len(warnings) > len(shown):
        yield f"further notes and warnings: {len(warnings) - len(shown)}; --json lists them all"


def _read_launcher(record: Mapping[str, Any]) -> RankLauncher:
    """Return how a run was last started. The entry is optional, and the default is a single process."""
    with suppress(KeyError, TypeError):
        return RankLauncher(**record[LAUNCHER_KEY])
    return RankLauncher()


def suggest_resume(run: Path, *settings: str, launcher: RankLauncher | None = None) -> str:
    """Return the command that resumes a run in the way it was last started.

    The command needs neither data nor other settings, because the run has recorded them. It does not apply to the
    folder of a rehearsal.

    Args:
        settings: Overrides such as ``a.b=c``, each of which becomes a ``--set`` option.
    """
    overrides = (word for setting in settings for word in ("--set", setting))
    return format_train_command(launcher or _read_launcher(find_run_record(run)), "--out", run, "--resume", *overrides)


def suggest_export(checkpoint: Path, is_adapter: bool) -> str:
    """Return the command that exports a checkpoint as a model or as a LoRA adapter."""
    name, layout = ("adapter", ["--layout", "adapter"]) if is_adapter else ("model", [])
    return format_command("export", checkpoint, *layout, "--out", find_free_name(name))


def _find_resumable(run: Path) -> tuple[Checkpoint | None, list[str]]:
    """Return the checkpoint that a resume would use, if any, and what is wrong with each newer one.

    Checksums are not verified, because that would read the whole checkpoint.
    """
    damage = []

    def note_damage(path: Path, error: UserError) -> None:
        # A remote checkpoint gets its record last, so one without a record is an upload that has not finished.
        if not is_remote(path) or CHECKPOINT_RECORD in file_names(path):
            damage.append(str(error))

    return find_first_complete(list_checkpoint_folders(run / CHECKPOINTS), note_damage), damage


def _read_reports(run: Path) -> Iterator[dict[str, Any]]:
    """Yield the entries of the run's metrics file, if it exists, and skip lines that are not valid JSON."""
    with suppress(FileNotFoundError):
        for line in read_bytes(run / METRICS).splitlines():
            with suppress(ValueError):  # the run may be writing it
                yield json.loads(line)


def _list_step_folders(folder: Path) -> list[Path]:
    """Return the ``step-N`` entries of a folder, newest first."""
    names = (name for name in file_names(folder) if name.startswith("step-") and name.removeprefix("step-").isdecimal())
    return [folder / name for name in sorted(names, reverse=True)]
