"""How far a run has come, and the command that follows. This needs no torch."""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import Any

from faceloom.host._commands import find_free_name, format_command
from faceloom.host._launchers import RankLauncher, format_train_command
from faceloom.runtime._job import JobStatus
from faceloom.runtime.progress import duration
from faceloom.storage._whole_files import file_names, read_bytes
from faceloom.training._steering.known import SPLIT_KEY, find_run_record
from faceloom.training._steering.state import read_run_state
from faceloom.training.run_folder import CHECKPOINT_RECORD, CHECKPOINTS, HEARTBEATS, METRICS, read_record

LAUNCHER_KEY = "launcher"
"""In the record of a run: how it was last started. It decides nothing."""


def read_status(run: Path) -> dict[str, Any]:
    """What ``faceloom status RUN --json`` prints. Raises :class:`UserError` if ``run`` is no run."""
    record = read_record(run)
    total = sum(stage["steps"] for stage in record["config"]["stages"])
    complete = JobStatus("train", "train", "complete")
    job = complete if _find_saved(run)[1] >= total else read_run_state(run)
    saved, saved_step = _find_saved(run)  # reading the state may have taken a while
    if is_complete := saved_step >= total:
        job = complete
    last = {kind: report for report in _read_reports(run) for kind in ("loss", "held_out") if kind in report}
    report = last.get("loss", {})
    steps = 0
    left_s = None
    for stage in record["config"]["stages"]:
        steps += stage["steps"]
        if stage["name"] == report.get("stage") and job.state == "running":
            left_s = max(0, steps - report["step"]) * (report.get("speed/seconds_per_step") or 0)
    launcher = find_launcher(run, record)
    resume = suggest_resume(run, launcher=launcher)
    return {
        **job.as_json(),
        "complete": is_complete,
        "step": max(saved_step, report.get("step", 0)),
        "steps": steps,
        "stage": report.get("stage"),
        "stage_left_s": left_s,
        "loss": report.get("loss"),
        "checkpoint": saved and str(saved),
        "held_out": record.get("held_out"),
        SPLIT_KEY: record.get(SPLIT_KEY),
        "validation": last.get("held_out"),
        "videos": next(map(str, _list_steps(run / "validation")), None),
        LAUNCHER_KEY: asdict(launcher) | {"recorded": LAUNCHER_KEY in record},
        "next": suggest_export(saved, "lora" in record["config"]) if saved and is_complete else resume,
    }


def describe_status(status: Mapping[str, Any]) -> Iterator[str]:
    """The lines for what :func:`read_status` returns."""
    loss = "" if status["loss"] is None else f", stage {status['stage']}, loss {status['loss']:.4f}"
    left = f", {duration(status['stage_left_s'])} left in this stage" if status["stage_left_s"] else ""
    since = f" since {datetime.fromisoformat(status['since']):%Y-%m-%d %H:%M:%S} UTC" if status["since"] else ""
    yield f"{status['state']}{since}: step {status['step']} of {status['steps']}{loss}{left}"
    if status["error"]:
        yield f"error: {status['error']}"
    yield f"checkpoint: {status['checkpoint'] or 'none yet'}"
    part = "{by} of ".format_map(status[SPLIT_KEY]) if status[SPLIT_KEY] else ""
    yield f"held out: {part}{status['held_out'] or 'nothing'}"
    if values := status["validation"]:
        names = ("held_out", "uses_head", "uses_lips", "uses_face")
        shown = (f"{name} {values[name]:.4g}" for name in names if values.get(name) is not None)
        yield f"validation at step {values['step']}: {', '.join(shown)}"
    if status["videos"]:
        yield f"validation videos: {status['videos']}"
    if status["complete"]:
        yield f"next: {status['next']}"
        return
    launcher = status[LAUNCHER_KEY]
    if not launcher["recorded"]:
        yield "note: this run did not record its launcher, so the command below is a guess; start it as you did before"
    where = f", on each of its {launcher['nodes']} nodes" if launcher["nodes"] > 1 else ""
    yield f"{'if it stops' if status['state'] == 'running' else 'to resume'}{where}: {status['next']}"


def find_launcher(run: Path, record: Mapping[str, Any]) -> RankLauncher:
    """Find how ``run`` was last started. For earlier releases, it is guessed from the files that their ranks left."""
    with suppress(KeyError, TypeError):
        return RankLauncher(**record[LAUNCHER_KEY])
    beats = sorted(name for name in file_names(run / HEARTBEATS) if name.startswith("rank-") and name.endswith(".json"))
    if len(beats) < 2:
        return RankLauncher()
    hosts = []
    for name in beats:
        with suppress(OSError, ValueError, KeyError):  # a starting run replaces them
            hosts.append(json.loads(read_bytes(run / HEARTBEATS / name))["host"])
    nodes = len(set(hosts)) or 1
    if "ray" in file_names(run):  # Ray Train's own folder
        return RankLauncher("ray", len(beats), "auto" if nodes > 1 else None)
    return RankLauncher("torchrun", len(beats), hosts[0] if nodes > 1 else None, nodes)


def suggest_resume(run: Path, *settings: str, launcher: RankLauncher | None = None) -> str:
    """Suggest the command that resumes ``run`` as it was last started, with further ``settings`` such as ``a.b=c``.

    The run itself knows its data and its other settings. The command is not for the folder of a rehearsal.
    """
    overrides = (word for setting in settings for word in ("--set", setting))
    return format_train_command(
        launcher or find_launcher(run, find_run_record(run)), "--out", run, "--resume", *overrides
    )


def suggest_export(checkpoint: Path, is_adapter: bool) -> str:
    """Suggest the command that makes a model of ``checkpoint``."""
    name, layout = ("adapter", ["--layout", "adapter"]) if is_adapter else ("model", [])
    return format_command("export", checkpoint, *layout, "--out", find_free_name(name))


def _find_saved(run: Path) -> tuple[Path | None, int]:
    """Find the newest whole checkpoint and its step."""
    saved = next((each for each in _list_steps(run / CHECKPOINTS) if (each / CHECKPOINT_RECORD).is_file()), None)
    return saved, int(saved.name.removeprefix("step-")) if saved else 0


def _read_reports(run: Path) -> Iterator[dict[str, Any]]:
    with suppress(FileNotFoundError):
        for line in read_bytes(run / METRICS).splitlines():
            with suppress(ValueError):  # the run may be writing it
                yield json.loads(line)


def _list_steps(folder: Path) -> list[Path]:
    """The newest comes first."""
    names = (name for name in file_names(folder) if name.startswith("step-") and name.removeprefix("step-").isdecimal())
    return [folder / name for name in sorted(names, reverse=True)]
