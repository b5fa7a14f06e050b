"""``status`` says whether a run is running, has stopped, has failed or is complete."""

import json
import os
import signal
import subprocess
import sys
import time
from dataclasses import replace
from datetime import datetime
from functools import partial
from unittest.mock import Mock

import pytest

from faceloom.errors import CheckFailed, UserError
from faceloom.host.slurm import RETRY_EXIT_CODE
from faceloom.runtime.jobs import lease_file
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import make_folder, write_atomic
from faceloom.training import ray_launch
from faceloom.training.distributed import heartbeat
from faceloom.training.runs.state import RunStateWriter
from faceloom.training.runs.status import describe_status, read_status
from faceloom.training.trainer import train
from tests.training import interruptions
from tests.training.interruptions import before_steps, short_job, terminate
from tests.training.processes import start_ranks
from tests.training.runs import made_up_runs
from tests.training.runs.made_up_runs import write_run

folder = made_up_runs.folder

dataset = interruptions.dataset


def summarise(run):
    status = read_status(run)
    text = "\n".join(describe_status(status))
    assert text.startswith(status["state"])
    assert (status["error"] or "") in text
    assert status["complete"] == (status["state"] == "complete")
    assert status["state"] == "running" or (status["stage_left_s"] is None and "left" not in text.splitlines()[0])
    return status["state"], status["error"]


def test_a_run_is_running_stopped_failed_and_complete_in_turn(dataset, tmp_path):
    job = short_job(dataset, tmp_path / "run", steps=3)
    seen = []

    def fail():
        seen.append(summarise(job.out))
        raise ValueError("no such tensor")

    with before_steps({0: lambda: (seen.append(summarise(job.out)), terminate())}):
        begun = time.time()
        assert not train(job)
    assert summarise(job.out) == ("stopped", None)
    assert begun - 1 <= datetime.fromisoformat(read_status(job.out)["since"]).timestamp() <= time.time()
    with pytest.raises(UserError, match="already contains a run"):
        train(replace(job, resume=False))
    assert summarise(job.out) == ("stopped", None)
    with before_steps({1: fail}), pytest.raises(ValueError, match="no such tensor"):
        train(job)
    assert summarise(job.out) == ("failed", "ValueError: no such tensor")
    with before_steps({1: terminate}):
        assert not train(job)
    assert summarise(job.out) == ("stopped", None)
    assert train(job)
    assert (seen, summarise(job.out)) == ([("running", None)] * 2, ("complete", None))


def train_to_be_killed(job):
    with before_steps({1: lambda: os.kill(os.getpid(), signal.SIGKILL)}):
        train(job)


def test_a_killed_run_has_stopped(dataset, tmp_path):
    job = short_job(dataset, tmp_path / "run")
    assert start_ranks(tmp_path / "ranks", 1, train_to_be_killed, job).wait(300) == [-signal.SIGKILL]
    assert summarise(job.out) == ("stopped", None)


def train_with_failing_rank(job):
    with before_steps({1: Mock(side_effect=OSError("bad sector"))} if os.environ["RANK"] == "1" else {}):
        train(job)


def test_the_failure_is_that_of_the_rank_that_failed_first(dataset, tmp_path):
    job = short_job(dataset, tmp_path / "run")
    assert all(start_ranks(tmp_path / "ranks", 2, train_with_failing_rank, job).wait(300))
    assert summarise(job.out) == ("failed", "OSError: bad sector")


def train_to_hang(job):
    def hang():
        # The jump of the clock would otherwise count as a suspension.
        heartbeat.PauseTracker.count_paused_s = lambda *_: 0.0
        heartbeat.time = Mock(monotonic=lambda: time.monotonic() + 10**6)
        time.sleep(600)

    heartbeat._WRITE_INTERVAL_S = 0.05
    with before_steps({0: hang}):
        train(job)


def test_a_run_that_hangs_has_failed(dataset, tmp_path):
    job = short_job(dataset, tmp_path / "run")
    assert start_ranks(tmp_path / "ranks", 1, train_to_hang, job).wait(300) == [RETRY_EXIT_CODE]
    name, error = summarise(job.out)
    assert (name, error.startswith("the run is stuck waiting for rank 0 ")) == ("failed", True)


@pytest.mark.parametrize(
    ("end", "told"),
    [(KeyboardInterrupt(), ("stopped", None)), (CheckFailed("lost 4 times"), ("failed", "lost 4 times"))],
)
def test_the_driver_of_ray_speaks_for_its_ranks(folder, monkeypatch, end, told):
    def wait_for_room(*_):
        assert summarise(folder) == ("running", None)
        assert read_status(folder)["stage_left_s"] == 3600
        raise end

    monkeypatch.setattr(ray_launch, "_launch", wait_for_room)
    with pytest.raises(type(end)):
        ray_launch.launch(Mock(out=folder, resume=True), None, None)
    assert summarise(folder) == told


def test_a_refused_resume_leaves_no_failure_on_a_running_run(tmp_path):
    running, refused = (RunStateWriter(write_run(tmp_path), is_leader=True).recording(resume=True) for _ in range(2))
    with running, pytest.raises(UserError), refused:
        raise UserError("a run with different settings")
    assert summarise(tmp_path) == ("stopped", None)


@pytest.mark.parametrize("skew_s", [-7200, 7200])
def test_another_hosts_run_is_judged_by_its_renewals_not_by_its_clock(folder, monkeypatch, skew_s):
    path = folder / "heartbeats/driver.json"
    holder = replace(lease_file.Holder.this_process("train"), machine="other", renewed_at=time.time() + skew_s)
    lease_file.write(path, holder)
    with monkeypatch.context() as patched:
        renew = Mock(side_effect=lambda _: lease_file.write(path, replace(holder, renewals=1)))
        patched.setattr(lease_file, "time", Mock(wraps=time, sleep=renew))
        assert summarise(folder) == ("running", None)
    monkeypatch.setattr(lease_file, "RENEW_S", 0.01)
    assert summarise(folder) == ("stopped", None)


def test_the_checkpoint_is_the_one_that_a_resume_uses(dataset, tmp_path):
    job = short_job(dataset, tmp_path / "run", steps=4, checkpoint={"every": 1, "keep": 4})
    assert train(job)
    first, second, third, last = sorted((job.out / "checkpoints").glob("step-*"))
    for file in last.iterdir():
        file.write_bytes(b"")
    os.truncate(next(third.glob("*.distcp")), 100)
    (second / ".metadata").unlink()

    status = read_status(job.out)

    assert (status["state"], status["checkpoint"]) == ("stopped", str(first))
    assert status["next"] == f"faceloom train --out {job.out} --resume"
    warnings = [line for line in describe_status(status) if line.startswith("warning:")]
    assert [path.name in line for path, line in zip((last, third, second), warnings, strict=True)] == [True] * 3

    steps = []
    with before_steps({step: partial(steps.append, step) for step in range(4)}):
        assert train(job)
    assert steps == [1, 2, 3]
    status = read_status(job.out)
    assert (status["state"], status["checkpoint"], status["damaged_checkpoints"]) == ("complete", str(last), [])


def write_checkpoint(run, step, content=b"weights"):
    make_folder(path := run / f"checkpoints/step-{step:08}")
    write_atomic(path / "__0_0.distcp", content)
    record = {"step": step, "facts": {}, "files": {"__0_0.distcp": {"bytes": len(b"weights"), "crc32c": 0}}}
    write_atomic(path / "checkpoint.json", json.dumps(record).encode())
    return path


def test_a_checkpoint_without_a_record_is_damaged_unless_it_is_being_uploaded(folder):
    write_checkpoint(folder, 3, b"")
    assert "checkpoint: all are damaged" in "\n".join(describe_status(read_status(folder)))

    intact = write_checkpoint(folder, 6)
    (write_checkpoint(folder, 9) / "checkpoint.json").unlink()
    status = read_status(folder)
    assert (status["checkpoint"], len(status["damaged_checkpoints"])) == (str(intact), 0 if is_remote(folder) else 1)


def test_status_needs_no_torch(tmp_path):
    write_checkpoint(tmp_path, 3)
    program = "import sys; sys.modules['torch'] = None; from faceloom.cli import main; main(sys.argv[1:])"
    line = [sys.executable, "-c", program, "status", write_run(tmp_path), "--json"]
    assert json.loads(subprocess.run(line, capture_output=True, check=True).stdout)["state"] == "stopped"
