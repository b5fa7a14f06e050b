"""When one rank fails, all end with its message and one exit code. ``tests/e2e/test_lost_ranks.py`` has the launchers."""

import json
import os
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import torch.distributed as dist
import yaml

from faceloom.errors import UserError
from faceloom.training.distributed import failure_watch, heartbeat
from faceloom.training.distributed import lifeline as _lifeline
from faceloom.training.distributed.meeting import meet_ranks
from faceloom.training.distributed.parallel import World
from faceloom.training.runs.status import read_status
from tests.training import faults, interruptions
from tests.training.faults import Fault
from tests.training.processes import start_ranks
from tests.training.tiny_runs import CONFIG, MOTION
from tests.waiting import wait_for

dataset = interruptions.dataset
HOST = socket.gethostname()


def run_rank(folder, *options):
    failure_watch._GRACE_S = 3.0
    heartbeat._WRITE_INTERVAL_S = 0.2
    try:
        faults.run_command(folder, *options)
    except SystemExit as end:
        os._exit(end.code or 0)


@pytest.fixture
def attempt(dataset, tmp_path):
    """``attempt(fault, ranks, *options)`` starts or resumes one run, and returns the exit codes and outputs by rank."""

    def attempt(fault, num_ranks, *options):
        changes = {"stages": [MOTION | {"steps": 3}], "batch": {"size": num_ranks}}
        changes["checkpoint"] = {"every": 1, "asynchronous": False}
        (tmp_path / "tiny.yaml").write_text(yaml.safe_dump({"train": CONFIG | changes}))
        options += ("--config", tmp_path / "tiny.yaml", "--data", dataset, "--out", tmp_path / "run", "--resume")
        ranks = start_ranks(tmp_path / "ranks", num_ranks, run_rank, fault.write(tmp_path / "fault"), *options)
        return ranks.wait(200), [ranks.output(rank) for rank in range(num_ranks)]

    return attempt


def test_all_ranks_end_with_the_remedy_of_one_that_ran_out_of_memory(attempt, tmp_path):
    codes, outputs = attempt(Fault("memory", step=1, step_s=0), 3)
    assert codes == [2, 2, 2], outputs
    message = read_status(tmp_path / "run")["error"]
    assert message.startswith(f"the GPU of {HOST} (rank 1) ran out of memory in stage motion; ")
    for output in outputs:
        assert output.count(f"error: {message}\n") == 1
        assert "Traceback" not in output
    last_line = json.loads((tmp_path / "run/log.jsonl").read_text().splitlines()[-1])
    assert (last_line["level"], last_line["message"]) == ("critical", message)


@pytest.mark.parametrize(
    ("kind", "rank", "is_like_nccl", "message"),
    [
        ("kill", 1, False, f"{HOST} (rank 1) was lost"),
        pytest.param("kill", 0, True, f"{HOST} (rank 0) was lost", marks=pytest.mark.slow),
        pytest.param("exception", 0, False, "uncorrectable ECC error", marks=pytest.mark.slow),
        pytest.param("exception", 1, True, "uncorrectable ECC error", marks=pytest.mark.slow),
        pytest.param("hang", 1, False, "stuck waiting for rank 1", marks=pytest.mark.slow),
    ],
    ids=["kill 1", "kill 0", "exception 0", "exception 1", "hang"],
)
def test_another_attempt_is_asked_for_unless_the_last_ended_alike(attempt, tmp_path, kind, rank, is_like_nccl, message):
    fault = Fault(kind, rank, step=2, times=2, step_s=0, is_like_nccl=is_like_nccl)
    # The step that hangs must not be the first after resuming, which may take an hour.
    options = ("--set", "parallel.step_timeout_s=8", "--set", "checkpoint.every=9") if kind == "hang" else ()
    for exit_code in (75, 1):
        codes, outputs = attempt(fault, 2, *options)
        if kind == "kill":
            assert codes.pop(rank) == -signal.SIGKILL
            del outputs[rank]
        assert set(codes) == {exit_code}, outputs
        assert all(message in output and "gloo" not in output for output in outputs), outputs
        error = read_status(tmp_path / "run")["error"]
        assert message in error
        assert ("another one is unlikely to help" in error) == (exit_code == 1)


@pytest.mark.slow
def test_a_restart_is_not_refused_for_the_error_of_an_earlier_command(attempt, tmp_path, monkeypatch):
    assert attempt(Fault("memory", step=1, step_s=0, is_like_nccl=False), 2)[0] == [2, 2]
    monkeypatch.setenv("TORCHELASTIC_RESTART_COUNT", "1")
    assert attempt(Fault(step_s=0), 2)[0] == [2, 2], "the ranks have the same parent, as under one torchrun"
    path = tmp_path / "run/heartbeats/failure.json"
    holder = json.loads(path.read_text())
    holder["state"]["launcher"] = "another torchrun"
    path.write_text(json.dumps(holder))
    assert attempt(Fault(step_s=0), 2)[0] == [0, 0]


@pytest.mark.slow
def test_a_failure_at_another_step_is_worth_another_attempt(attempt):
    for step in (1, 2):
        assert attempt(Fault("exception", step=step, times=2, step_s=0, is_like_nccl=False), 2)[0] == [75, 75]
    assert attempt(Fault(step_s=0), 2)[0] == [0, 0]


def test_a_stranger_at_the_port_of_rank_0_ends_no_run(monkeypatch):
    announced = []
    monkeypatch.setattr(_lifeline, "run_on_rank_zero", lambda _, listen: announced.append(listen()) or announced[0])
    failures = []
    lifeline = _lifeline.Lifeline(World(0, 2, 0, None), lambda: 7, failures.append)
    _, port, token = announced[0]
    for line in (b"", b"GET / HTTP/1.1\r\n", b"7\n", b'["wrong", "w1", 1]\n', json.dumps([token, "w1", 1]).encode()):
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(line)
    wait_for(lambda: failures)
    lifeline.close(is_normal_end=False)
    assert [(failure.kind, failure.host, failure.step) for failure in failures] == [("lost", "w1", 7)]


@pytest.mark.parametrize("earlier_ranks", [(0, 1, 2), (0, 1), (1, 2), (0,)])
@pytest.mark.parametrize("late_rank", [0, 1])
def test_restarted_ranks_share_no_key_with_their_predecessors(earlier_ranks, late_rank):
    store = dist.HashStore()

    def start(rank, name, delay_s, timeout_s):
        time.sleep(delay_s)
        meeting = meet_ranks(store, rank, 3, "localhost", timeout_s)
        meeting.store.set(f"address/{rank}", name)
        return meeting.store

    with ThreadPoolExecutor(3) as threads:
        is_complete = len(earlier_ranks) == 3
        for future in [threads.submit(start, rank, "old", 0, 60 if is_complete else 0.15) for rank in earlier_ranks]:
            assert isinstance(future.exception(), type(None) if is_complete else UserError)
        futures = [threads.submit(start, rank, "new", 0.25 * (rank == late_rank), 20) for rank in range(3)]
        for attempt_store in [future.result() for future in futures]:
            assert attempt_store.multi_get([f"address/{rank}" for rank in range(3)]) == [b"new"] * 3
