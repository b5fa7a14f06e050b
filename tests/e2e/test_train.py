"""``faceloom train`` by its true commands: alone, by torchrun and on Ray, told to stop and killed."""

import ipaddress
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import pytest
import torch
import yaml
from ray._raylet import GcsClient
from ray.cluster_utils import Cluster
from ray.core.generated import autoscaler_pb2

from faceloom.config import load
from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE
from faceloom.training import ray_launch
from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from faceloom.training.runs.status import suggest_resume
from faceloom.training.trainer import train
from tests.clusters import add_node
from tests.e2e.command import FRESH, PROJECT, environment_with, faceloom, kill_with_descendants, lives, wait_until
from tests.e2e.training_results import assert_same_training, reported
from tests.training.datasets import add_latents, write_base
from tests.training.tiny_runs import CONFIG, JOINT, MOTION, STEPS
from tests.waiting import reserved_port, wait_for

pytestmark = pytest.mark.e2e
TIMEOUT_S = 300.0


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Four samples, encoded."""
    root = tmp_path_factory.mktemp("data") / "dataset"
    write_base(root, [(True, True), (True, True)])
    return add_latents(root)


@pytest.fixture(scope="module")
def settings(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Two stages of DDP, five steps each, a checkpoint every two."""
    path = tmp_path_factory.mktemp("config") / "tiny.yaml"
    changes = {"stages": [MOTION, JOINT], "checkpoint": {"every": 2, "keep": 10}}
    path.write_text(yaml.safe_dump({"train": CONFIG | changes}))
    return path


@pytest.fixture(scope="module")
def undisturbed(settings: Path, dataset: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The run of one process that nothing happens to."""
    out = tmp_path_factory.mktemp("undisturbed") / "run"
    train_here(settings, dataset, out)
    return out


def train_here(settings: Path, dataset: Path, out: Path, resume: bool = False) -> None:
    """As the command does, without the seconds that it takes to start."""
    threads = torch.get_num_threads()
    torch.set_num_threads(1)
    try:
        assert train(Job(load(TrainConfig, str(settings), ()), (dataset,), out, resume=resume))
    finally:
        torch.set_num_threads(threads)


ONE_THREAD = {"OMP_NUM_THREADS": "1"}


def arguments(settings: Path, dataset: Path, out: Path) -> tuple[str | Path, ...]:
    return ("train", "--config", settings, "--data", dataset, "--out", out)


@contextmanager
def started(log: Path, *line: str | Path) -> Iterator[psutil.Process]:
    """``python -m line…`` at work, its output in ``log``; dead with all it started when the block is left."""
    with (
        log.open("wb") as output,
        subprocess.Popen(
            [sys.executable, "-m", *map(str, line)],
            env=environment_with(ONE_THREAD | FRESH),
            cwd=PROJECT,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        ) as command,
    ):
        process = psutil.Process(command.pid)
        try:
            yield process
        finally:
            kill_with_descendants(process)


def wait_for_step(out: Path, step: int, command: psutil.Process, log: Path) -> None:
    """Until the run in ``out`` has reported ``step``."""
    end = time.monotonic() + TIMEOUT_S
    while not any(line >= step for line in reported(out)):
        assert lives(command), f"the command ended before step {step}:\n{log.read_text()}"
        assert time.monotonic() < end, f"step {step} never came:\n{log.read_text()}"
        time.sleep(0.01)


def workers(command: psutil.Process, title: str) -> list[psutil.Process]:
    """The processes below ``command`` whose command line has ``title``, by pid."""
    found = []
    for process in command.children(recursive=True):
        try:
            if title in " ".join(process.cmdline()):
                found.append(process)
        except psutil.NoSuchProcess:
            continue
    return sorted(found, key=lambda process: process.pid)


def test_told_to_stop_it_saves_and_leaves_and_goes_on_with_the_same_bits(
    settings: Path, dataset: Path, undisturbed: Path, tmp_path: Path
) -> None:
    out, log = tmp_path / "run", tmp_path / "log"
    with started(log, "faceloom", *arguments(settings, dataset, out)) as command:
        wait_for_step(out, 2, command, log)
        command.send_signal(signal.SIGTERM)
        assert command.wait(TIMEOUT_S) == 143, log.read_text()
    stopped = reported(out)[-1]
    assert f"stopped by a signal after step {stopped}; continue with: " in log.read_text()
    checkpoint = latest_checkpoint(out / "checkpoints")
    assert checkpoint is not None
    assert checkpoint.step == stopped < STEPS

    train_here(settings, dataset, out, resume=True)

    assert_same_training(out, undisturbed, exactly=True)


def test_a_rank_of_torchrun_that_is_killed_ends_the_job_which_goes_on_from_its_last_checkpoint(
    settings: Path, dataset: Path, undisturbed: Path, tmp_path: Path
) -> None:
    out, log = tmp_path / "run", tmp_path / "log"
    line = (
        "torch.distributed.run",
        "--nproc-per-node",
        "2",
        "--master-port",
        str(reserved_port()),
        "-m",
        "faceloom.training",
    )
    with started(log, *line, *arguments(settings, dataset, out)[1:]) as command:
        # Looked for in advance: on a busy machine that takes as long as the remaining steps.
        wait_for(lambda: len(ranks(command)) == 2 or not lives(command), TIMEOUT_S)
        killed = ranks(command)["1"]
        wait_for_step(out, 3, command, log)
        wait_until(lambda: latest_checkpoint(out / "checkpoints") is not None, command)
        killed.kill()
        assert command.wait(TIMEOUT_S) == 1, log.read_text()
    assert "Signal 9 (SIGKILL)" in log.read_text()
    assert str(killed.pid) in log.read_text()
    checkpoint = latest_checkpoint(out / "checkpoints")
    assert checkpoint is not None
    assert 2 <= checkpoint.step < STEPS
    assert suggest_resume(out).startswith("faceloom train --workers 2 ")

    faceloom(*arguments(settings, dataset, out), "--resume", environment=ONE_THREAD)

    assert_same_training(out, undisturbed, exactly=False)


def list_listening_addresses(command: psutil.Process) -> set[tuple[str, int]]:
    """The host and port of each listening socket of ``command`` and its descendants."""
    addresses = set()
    with suppress(psutil.NoSuchProcess):
        for process in [command, *command.children(recursive=True)]:
            with suppress(psutil.Error):
                addresses |= {tuple(each.laddr) for each in process.net_connections() if each.status == "LISTEN"}
    return addresses


def test_workers_on_one_machine_listen_only_on_loopback_and_save_when_they_are_stopped(
    settings: Path, dataset: Path, undisturbed: Path, tmp_path: Path
) -> None:
    out, log = tmp_path / "run", tmp_path / "log"
    addresses = set()

    def has_begun() -> bool:
        addresses.update(list_listening_addresses(command))
        return bool(reported(out)) or not lives(command)

    with started(log, "faceloom", *arguments(settings, dataset, out), "--workers", "2") as command:
        wait_for(has_begun, TIMEOUT_S)
        assert ranks(command).keys() == {"0", "1"}, log.read_text()
        command.terminate()
        assert command.wait(TIMEOUT_S) == 128 + signal.SIGTERM, log.read_text()
    assert len(addresses) >= 3, "the store and each rank's gloo listen"
    assert [address for address in addresses if not ipaddress.ip_address(address[0]).is_loopback] == []
    assert latest_checkpoint(out / "checkpoints").step == max(reported(out))
    assert suggest_resume(out).startswith("faceloom train --workers 2 ")

    train_here(settings, dataset, out, resume=True)
    assert_same_training(out, undisturbed, exactly=False)
    assert "GLOO_SOCKET_IFNAME" not in os.environ, "a later run of this process may be on several machines"


def ranks(torchrun: psutil.Process) -> dict[str, psutil.Process]:
    """The processes that ``torchrun`` has started, by rank."""
    found = {}
    for child in torchrun.children():
        with suppress(psutil.Error, KeyError):
            found[child.environ()["RANK"]] = child
    return found


@pytest.mark.slow
def test_ray_starts_a_run_that_lost_a_rank_again_from_its_last_checkpoint(
    settings: Path, dataset: Path, undisturbed: Path, tmp_path: Path
) -> None:
    out, log = tmp_path / "run", tmp_path / "log"
    # Relative to the folder of the command: the workers are elsewhere.
    data, run = (os.path.relpath(path, PROJECT) for path in (dataset, out))
    line = ("train", "--config", settings, "--data", data, "--out", run)
    with started(log, "faceloom", *line, "--ray", "--workers", "2") as command:
        wait_for_step(out, 4, command, log)
        workers(command, "RayTrainWorker")[0].kill()
        assert command.wait(TIMEOUT_S) == 0, log.read_text()
    assert "resuming from its last checkpoint (restart 1 of 3)" in log.read_text()
    assert_same_training(out, undisturbed, exactly=False)
    assert re.match(r"faceloom train --ray (--address \S+ )?--workers 2 ", suggest_resume(out))


@pytest.mark.slow
def test_a_run_that_lost_its_node_to_the_cloud_waits_for_another_and_goes_on(
    settings: Path, dataset: Path, undisturbed: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(NOTE, "faceloom")
    out = tmp_path / "run"
    cluster = Cluster()
    quick = {"health_check_initial_delay_ms": 0, "health_check_period_ms": 1000, "health_check_failure_threshold": 4}
    add_node(cluster, 0, include_dashboard=False, _system_config=quick)
    spot: Any = add_node(cluster, 1)
    try:
        with ThreadPoolExecutor(1) as thread:
            job = Job(load(TrainConfig, str(settings), ()), (dataset,), out)
            run = thread.submit(ray_launch.launch, job, cluster.address, 1)
            wait_for(lambda: run.done() or max(reported(out), default=0) >= 4, TIMEOUT_S)
            assert not run.done(), run.result()
            reason = autoscaler_pb2.DRAIN_NODE_REASON_PREEMPTION
            deadline_ms = int(time.time() * 1000)
            assert GcsClient(address=cluster.address).drain_node(spot.node_id, reason, "taken away", deadline_ms)[0]
            cluster.remove_node(spot, allow_graceful=False)
            wait_for(lambda: run.done() or "they need 1 CPU, but the cluster has 0" in caplog.text, TIMEOUT_S)
            wait_for(lambda: f"the node {socket.gethostname()} was stopped: taken away" in caplog.text)
            add_node(cluster, 1)
            assert run.result(TIMEOUT_S)
    finally:
        cluster.shutdown()
    assert "resuming from its last checkpoint (restart 1 of 3)" in caplog.text
    assert_same_training(out, undisturbed, exactly=False)


@pytest.mark.slow
def test_ray_does_not_try_bad_input_again(settings: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    refused = Job(load(TrainConfig, str(settings), ()), (tmp_path / "absent",), tmp_path / "run")
    with pytest.raises(UserError, match=f"^no readable dataset at {tmp_path / 'absent'}"):
        ray_launch.launch(refused, None, workers=1)
    assert "resuming from its last checkpoint" not in caplog.text
