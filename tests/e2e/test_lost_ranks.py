"""Two ranks on two nodes, under torchrun and Ray: what they print, and what becomes of a run when one of them fails.

Steps last seconds, and gloo imitates NCCL; see ``tests/training/faults.py``.
"""

import json
import re
import shlex
import signal
import subprocess
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import psutil
import pytest
import yaml
from ray.cluster_utils import Cluster

from faceloom.host.launchers import RankLauncher, format_train_command
from faceloom.training.runs.status import describe_status, read_status
from tests import slurm_stand_ins
from tests.clusters import add_node
from tests.e2e.command import PROJECT, environment_with, kill_with_descendants, lives, shared_cluster
from tests.training import faults, interruptions
from tests.training.datasets import add_latents, write_base
from tests.training.faults import NEW_WARNINGS, Fault, list_fault_times, list_starts
from tests.training.processes import start_ranks
from tests.training.tiny_runs import CONFIG, MOTION, tensors
from tests.waiting import reserved_port, wait_for

pytestmark = pytest.mark.e2e
dataset = interruptions.dataset
job = slurm_stand_ins.job

STEPS = 4
TIMEOUT_S = 600
TRAIN = ("-m", "tests.training.faults")


@dataclass
class Run:
    """A run in ``folder``, and the commands that work on it. They are killed when ``cleanup`` closes."""

    folder: Path
    dataset: Path
    cleanup: ExitStack

    def __post_init__(self):
        self.out = self.folder / "run"
        self.commands = []
        self.port = reserved_port()

    def prepare(self, fault):
        """Return the arguments of ``tests.training.faults``."""
        changes = {"stages": [MOTION | {"steps": STEPS}], "batch": {"size": 2}, "checkpoint": {"every": 1}}
        (self.folder / "tiny.yaml").write_text(yaml.safe_dump({"train": CONFIG | changes}))
        options = ["--config", self.folder / "tiny.yaml", "--data", self.dataset, "--out", self.out, "--resume"]
        return [fault.write(self.folder), *options]

    def start(self, *arguments, **variables):
        with (self.folder / f"{len(self.commands)}.log").open("wb") as log:
            command = subprocess.Popen(
                [sys.executable, *map(str, arguments)],
                env=environment_with({"OMP_NUM_THREADS": "1"} | variables),
                cwd=PROJECT,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.cleanup.callback(command.wait)
        self.cleanup.callback(kill_with_descendants, psutil.Process(command.pid))
        self.commands.append(command)

    def start_torchrun(self, arguments, restarts, is_head, **variables):
        """Start one of two nodes, with the options that Faceloom prints. Of an option that is repeated, the last counts."""
        printed = shlex.split(format_train_command(RankLauncher("torchrun", 2, "127.0.0.1", 2)))
        options = printed[printed.index("torchrun") + 1 : printed.index("--local-addr")]
        options += [f"--rdzv-endpoint=127.0.0.1:{self.port}", "--local-addr=127.0.0.1", f"--max-restarts={restarts}"]
        options += [f"--rdzv-conf=is_host={int(is_head)}"]  # The tests must know which node they may kill.
        self.start("-m", "torch.distributed.run", *options, *TRAIN, *arguments, **variables)

    def launch(self, launcher, arguments, restarts=3):
        """Start the run on the Ray cluster whose address is ``launcher``, or with torchrun."""
        if launcher == "torchrun":
            for is_head in (True, False):
                self.start_torchrun(arguments, restarts, is_head)
        else:
            self.start(*TRAIN, *arguments, "--ray", "--workers", "2", **shared_cluster(launcher))

    def wait(self):
        return [command.wait(TIMEOUT_S) for command in self.commands]

    def read_output(self):
        return "".join(log.read_text() for log in sorted(self.folder.glob("*.log")))

    def count_starts(self):
        return [len(list_starts(self.folder, rank)) for rank in range(2)]

    def assert_weights(self, expected):
        found = tensors(self.out, step=STEPS)
        assert found.keys() == expected.keys()
        assert [name for name in expected if not found[name].equal(expected[name])] == []


@pytest.fixture
def run(tmp_path, dataset):
    with ExitStack() as cleanup:
        yield Run(tmp_path, dataset, cleanup)


@pytest.fixture(scope="module")
def ray_address():
    """A cluster with a head and two nodes of one CPU."""
    cluster = Cluster()
    try:
        add_node(cluster, 0, include_dashboard=False, _system_config={"prestart_worker_first_driver": False})
        for _ in range(2):
            add_node(cluster, 1)
        yield cluster.address
    finally:
        cluster.shutdown()


@pytest.fixture(params=["torchrun", "ray"])
def launcher(request):
    return request.getfixturevalue("ray_address") if request.param == "ray" else "torchrun"


@pytest.fixture(scope="module")
def undisturbed(tmp_path_factory, dataset):
    """The weights and the optimizer of two ranks to which nothing happens."""
    run = Run(tmp_path_factory.mktemp("undisturbed"), dataset, ExitStack())
    ranks = start_ranks(run.folder, 2, faults.run_command, *run.prepare(Fault(step_s=0)))
    ranks.wait(TIMEOUT_S)
    return tensors(run.out, step=STEPS)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "rank"), [("kill", 0), ("kill", 1), ("exception", 1)])
def test_one_restart_recovers_the_weights_of_an_undisturbed_run(run, launcher, undisturbed, kind, rank):
    run.launch(launcher, run.prepare(Fault(kind, rank)))
    assert set(run.wait()) == {0}, run.read_output()
    assert (len(list_fault_times(run.folder)), run.count_starts()) == (1, [2, 2])
    run.assert_weights(undisturbed)
    assert (f"(rank {rank}) was lost" if kind == "kill" else "uncorrectable ECC error") in run.read_output()
    assert read_status(run.out)["state"] == "complete"


@pytest.mark.slow
@pytest.mark.parametrize("rank", [0, 1])
def test_a_lack_of_memory_ends_the_run_with_its_remedy(run, launcher, rank):
    """Without restarts, torchrun does nothing about the other node, whose rank would wait for an hour."""
    run.launch(launcher, run.prepare(Fault("memory", rank)), restarts=0)
    assert run.wait() == ([1, 1] if launcher == "torchrun" else [2]), run.read_output()
    assert time.time() - list_fault_times(run.folder)[0] < 60, "some rank waited for a timeout"
    assert run.count_starts() == [1, 1]
    message = read_status(run.out)["error"]
    assert re.match(rf"the GPU of \S+ \(rank {rank}\) ran out of memory in stage motion; ", message)
    assert run.read_output().count(f"error: {message}\n") == len(run.commands)
    assert json.loads((run.out / "log.jsonl").read_text().splitlines()[-1])["message"] == message


@pytest.mark.slow
def test_the_restarts_of_torchrun_train_no_step_after_an_error_that_would_recur(run):
    run.launch("torchrun", run.prepare(Fault("memory", times=9)), restarts=2)
    assert (run.wait(), run.count_starts()) == ([1, 1], [1, 1]), run.read_output()
    assert "(rank 1) ran out of memory" in read_status(run.out)["error"]


@pytest.mark.slow
def test_ray_gives_up_when_an_error_recurs_at_the_same_step(run, ray_address):
    run.launch(ray_address, run.prepare(Fault("exception", times=9)))
    assert (run.wait(), run.count_starts()) == ([1], [2, 2]), run.read_output()
    assert re.search(r"failed twice in the same way.*\(rank 1\) failed: RuntimeError: CUDA error", run.read_output())


@pytest.mark.slow
def test_torchrun_takes_in_a_node_that_replaces_a_lost_one(run, undisturbed):
    arguments = run.prepare(Fault("hang"))  # That holds the run until the node is lost.
    for is_head in (True, False):
        run.start_torchrun(arguments, 3, is_head, TORCH_DISABLE_SHARE_RDZV_TCP_STORE="1")
    wait_for(lambda: list_fault_times(run.folder), TIMEOUT_S)
    (survivor,) = psutil.Process(run.commands[0].pid).children()
    kill_with_descendants(psutil.Process(run.commands[1].pid))
    wait_for(lambda: not lives(survivor), TIMEOUT_S)
    run.start_torchrun(arguments, 3, is_head=False, TORCH_DISABLE_SHARE_RDZV_TCP_STORE="1")
    assert run.wait() == [0, -signal.SIGKILL, 0], run.read_output()
    assert run.count_starts() == [2, 2]
    run.assert_weights(undisturbed)


@pytest.mark.slow
def test_a_worker_that_dies_while_ray_starts_the_ranks_leaves_nothing_reserved(run, ray_address):
    run.launch(ray_address, [*run.prepare(Fault("kill at start", step_s=0)), "--set", "parallel.wait_s=60"])
    assert (run.wait(), run.count_starts()) == ([0], [1, 1]), run.read_output()
    assert "restart 1 of 3" in run.read_output()


def list_messages(text, run):
    """The notes and warnings in a text, without the run's folder and without decimals, which depend on rounding."""
    lines = re.findall(r"^(?:note|warning): .*", text.replace(str(run.out), "RUN"), re.MULTILINE)
    return [re.sub(r"\b\d+\.\d+\b", "X", line) for line in lines]


@pytest.mark.parametrize(
    "launchers", [["ray"], pytest.param(["torchrun", "slurm"], marks=pytest.mark.slow)], ids=" ".join
)
def test_every_launcher_shows_and_logs_what_a_single_process_prints(tmp_path, dataset, request, launchers):
    """The run has no face embeddings, learns nothing, and gets warnings from sources that no code knows of."""
    write_base(held_out := tmp_path / "held-out", [(True, True)], numbers=[10, 11])
    add_latents(held_out)
    messages = {}
    for name in ("process", *launchers):
        (tmp_path / name).mkdir()
        with ExitStack() as cleanup:
            run = Run(tmp_path / name, dataset, cleanup)
            arguments = [*run.prepare(Fault("warn", rank=0, step_s=0)), "--held-out", held_out]
            if name == "process":
                start_ranks(run.folder, 1, faults.run_command, *arguments).wait(TIMEOUT_S)
            elif name == "slurm":
                script = f'exec {sys.executable} {" ".join(TRAIN)} {run.folder} "${{@:2}}"'
                (run.folder / "0.log").write_text(
                    request.getfixturevalue("job")("train.sbatch", script, *arguments[1:])[2]
                )
            else:
                run.launch(request.getfixturevalue("ray_address") if name == "ray" else name, arguments)
            assert not any(run.wait()), run.read_output()

        output = run.read_output()
        messages[name] = list_messages(output, run)
        assert sorted(messages[name]) == sorted(messages["process"]), output
        for text in (*NEW_WARNINGS, f"motion: {STEPS} of {STEPS} steps; loss ", "step 0: held_out ", "next: "):
            assert text in output, output

        log = [json.loads(line) for line in (run.out / "log.jsonl").read_text().splitlines()]
        logged = "\n".join(f"{line['level']}: {line['message']}" for line in log)
        assert sorted(list_messages(logged, run)) == sorted(messages[name])
        assert f"info: motion: {STEPS} of {STEPS} steps; loss " in logged

        status = "\n".join(describe_status(read_status(run.out)))
        for pattern in (
            "^note: the people of .* may have been trained on",
            "^note: too few people to tell ",
            f"^warning: {NEW_WARNINGS[0]} .*the latest of 30",
        ):
            assert re.search(pattern, status, re.MULTILINE), status
