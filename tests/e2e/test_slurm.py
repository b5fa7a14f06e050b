"""The files in ``slurm/``, as they are shipped, on a real Slurm. Each job takes one of the two cores of both nodes."""

import json
import re
import shlex
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import pytest
import yaml

from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.runs.status import read_status
from tests.e2e import slurm_jobs
from tests.e2e.command import BARE, CHEAP_SETTINGS, committed, environment_with, lives, tree
from tests.e2e.slurm_jobs import FILES, MEMORY_MIB, SMALL, submit_stand_in
from tests.e2e.training_results import reported
from tests.slurm import NODES, Job
from tests.training.datasets import add_latents, write_base
from tests.training.tiny_runs import CONFIG, JOINT, MOTION, metrics

cluster = slurm_jobs.cluster
slurm = slurm_jobs.slurm

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

ASK_RAY = "import sys, ray; print(len(ray._raylet.GcsClient(sys.argv[1]).get_all_node_info(timeout=60)), 'nodes')"


@pytest.fixture
def folder(tmp_path):
    """Where jobs are submitted."""
    (tmp_path / "Ann's $work").mkdir()
    return tmp_path / "Ann's $work"


@pytest.fixture
def temporary():
    """The jobs' ``TMPDIR``: short enough for Ray's sockets."""
    with TemporaryDirectory(dir="/tmp") as name:
        yield Path(name)


def write_footage(folder, footage):
    """Write three files with the same video."""
    (folder / "my footage").mkdir()
    video = Path(footage["talking_man.mp4"].path).read_bytes()
    for number in range(3):
        (folder / f"my footage/take {number}.mp4").write_bytes(video + b"\0\0\0\x08free" * number)


def submit_build(slurm, folder, temporary, name, *options):
    (folder / f"gate of {name}").mkdir()
    settings = (*CHEAP_SETTINGS, "run.face.workers=2", "run.face.cpus=0.75", "run.flow.cpus=0.25")
    settings += ("run.block_clips=1", "run.face.deadline_s=1200")
    return slurm.submit(
        folder,
        *(*SMALL, *options, FILES / "build.sbatch", "my footage", "--out", f"out of {name}", "--config", "demo"),
        *(word for setting in settings for word in ("--set", setting)),
        *(*BARE, "--measure", f"{Path(__file__).with_name('slurm_gate.py')}:Gate"),
        GATE=str(folder / f"gate of {name}"),
        TMPDIR=str(temporary),
    )


def calls(folder, name):
    return [json.loads(path.read_text()) for path in sorted((folder / f"gate of {name}").glob("*.json"))]


def ask_ray(address, **variables):
    return subprocess.run(
        [sys.executable, "-c", ASK_RAY, address], env=environment_with(variables), capture_output=True, text=True
    )


def asked(processes, question):
    """The answers of those that still live. Ray's short-lived workers come and go."""
    answers = []
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            answers.append(question(process))
    return answers


def assert_own_cores(*jobs):
    """All processes of a job are on one core, which is not the other job's."""
    cores = [set().union(*asked(job.processes(), psutil.Process.cpu_affinity)) for job in jobs]
    assert [len(of_job) for of_job in cores] == [1, 1]
    assert cores[0] != cores[1]


def test_a_build_is_requeued_twice_beside_another_and_ends_with_its_bytes(slurm, folder, temporary, footage):
    write_footage(folder, footage)
    calm = submit_build(slurm, folder, temporary, "calm")
    hit = submit_build(slurm, folder, temporary, "hit", "--gpus-per-node=1")
    dataset = folder / "out of hit/dataset"
    # One clip is done, and a worker on each node is in the middle of another.
    for job, name in ((calm, "calm"), (hit, "hit")):
        job.wait_until(lambda name=name: len(calls(folder, name)) == 3)
    hit.wait_until(lambda: committed(dataset.glob("ledger/*.parquet")))
    before = committed(dataset.glob("ledger/*.parquet"))

    # Each cluster has what its job was given, and no more.
    assert_own_cores(calm, hit)
    for name, gpus in (("calm", 0), ("hit", 1)):
        assert {call["node"] for call in calls(folder, name)} == set(NODES)
        nodes = calls(folder, name)[0]["nodes"]
        sizes = [(node["CPU"], node.get("GPU", 0), node["memory"] + node["object_store_memory"]) for node in nodes]
        assert sizes == [(1, gpus, MEMORY_MIB << 20)] * 2

    # It answers only to its own token, which `ps` does not show.
    own, other = (job.tasks()[0].environ() for job in (calm, hit))
    address, token = own["RAY_ADDRESS"], own["RAY_AUTH_TOKEN"]
    assert ask_ray(address, RAY_AUTH_MODE="token", RAY_AUTH_TOKEN=token).stdout == "2 nodes\n"
    for variables in (
        {"RAY_AUTH_MODE": "disabled"},
        {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": other["RAY_AUTH_TOKEN"]},
    ):
        assert "AuthenticationError" in ask_ray(address, **variables).stderr
    bystanders = calm.processes()
    lines = asked(bystanders, psutil.Process.cmdline)
    assert lines
    assert not [line for line in lines if token in " ".join(line)]

    # The time limit comes near: the build gives up its lease, and the job requeues itself.
    stopped, folders = hit.processes(), set(temporary.glob("ray*"))
    assert (dataset / "driver.json").exists()
    hit.end_in(minutes=2)
    hit.wait_for_requeue(1)
    assert not (dataset / "driver.json").exists()
    assert "Traceback" not in hit.output()
    hit.wait_until(lambda: not any(map(lives, stopped)))

    # It is requeued without a warning, as by an operator or a more urgent job.
    hit.wait_until(lambda: len(calls(folder, "hit")) == 5)
    slurm.run("scontrol", "requeue", hit.id)
    hit.wait_for_requeue(2)
    hit.wait_until(lambda: hit["JobState"] != "COMPLETING")

    for name in ("calm", "hit"):
        (folder / f"gate of {name}/open").touch()
    assert calm.end() == ("COMPLETED", 0, 0), calm.output()
    assert hit.end() == ("COMPLETED", 0, 2), hit.output()
    assert len(calls(folder, "calm")) == 3, "the other job lost a worker"
    assert committed(dataset.glob("ledger/*.parquet")).items() > before.items()
    assert len(list(dataset.glob("shards/*.base.tar"))) == 3
    assert tree(dataset) == tree(folder / "out of calm/dataset")
    assert len(folders) == 8, "each of four nodes has one for logs and one for large objects"
    assert not folders & set(temporary.iterdir())


def test_a_build_with_bad_input_fails_with_its_message_and_is_not_requeued(slurm, folder, temporary):
    job = submit_build(slurm, folder, temporary, "bad")
    assert job.end() == ("FAILED", 2, 0), job.output()
    assert re.search("^error: .*my footage", job.output(), re.MULTILINE)
    assert not list(temporary.glob("ray*"))


def test_a_training_is_requeued_beside_another_and_ends_with_its_bytes(slurm, folder):
    write_base(folder / "my data", [(True, True), (True, True)])
    add_latents(folder / "my data")
    stages = [MOTION | {"steps": 10}, JOINT | {"steps": 10, "strategy": "fsdp"}]
    (folder / "tiny.yaml").write_text(yaml.safe_dump({"train": CONFIG | {"stages": stages}}))
    command = (*SMALL, "--gpus-per-node=0", FILES / "train.sbatch", "--config", "tiny.yaml", "--data", "my data")
    calm, hit = (slurm.submit(folder, *command, "--out", f"run of {name}") for name in ("calm", "hit"))
    runs = [folder / f"run of {name}" for name in ("calm", "hit")]
    hit.wait_until(lambda: len(calm.tasks()) == len(hit.tasks()) == 2 and hit.tasks()[1].children())
    assert_own_cores(calm, hit)
    assert [task.environ()["SLURMD_NODENAME"] for task in hit.tasks()] == list(NODES)

    # The steps are so short that a rank has to wait for the signal. Slurm sends SIGCONT with it.
    (held,) = hit.tasks()[1].children()
    hit.wait_until(lambda: reported(runs[1]), every_s=0.01)
    held.suspend()
    hit.end_in(minutes=10)
    hit.wait_for_requeue(1)
    step = latest_checkpoint(runs[1] / "checkpoints").step
    assert step == reported(runs[1])[-1] < 20

    assert calm.end() == ("COMPLETED", 0, 0), calm.output()
    assert hit.end() == ("COMPLETED", 0, 1), hit.output()
    assert f"stopped by a signal after step {step};" in hit.output()
    losses = [[(line["step"], line["loss"]) for line in metrics(run) if "loss" in line] for run in runs]
    assert [step for step, _ in losses[0]] == list(range(1, 21))
    assert losses[0] == losses[1]
    # The other files of a checkpoint hold its path and a random id.
    last = [[part.read_bytes() for part in sorted(run.glob("checkpoints/step-00000020/*.distcp"))] for run in runs]
    assert len(last[0]) == 2, "each rank saves a part"
    assert last[0] == last[1]


def test_each_rank_of_a_node_finds_its_gpu_and_a_hung_run_is_requeued(slurm, folder):
    script = (
        'echo "rank $RANK/$WORLD_SIZE: $LOCAL_RANK of $CUDA_VISIBLE_DEVICES"; [ "$SLURM_RESTART_COUNT" ] || exit 75'
    )
    job = submit_stand_in(slurm, folder, "train.sbatch", script, "--ntasks-per-node=2", "--gpus-per-node=2")
    assert job.end() == ("COMPLETED", 0, 1), job.output()
    assert set(re.findall("rank .*", job.output())) == {f"rank {rank}/4: {rank % 2} of 0,1" for rank in range(4)}


def test_a_hung_run_is_requeued_although_a_signal_ends_another_rank(slurm, folder):
    script = '[ "$SLURM_RESTART_COUNT" ] && exit; [ "$RANK" = 0 ] && kill -KILL $PPID $$; exit 75'
    job = submit_stand_in(slurm, folder, "train.sbatch", script, "--gpus-per-node=0")
    assert job.end() == ("COMPLETED", 0, 1), job.output()
    assert "first: task 0: Killed" in job.output()


def test_a_build_that_crashes_leaves_the_logs_of_ray_and_no_process(slurm, folder, temporary):
    job = submit_stand_in(slurm, folder, "build.sbatch", "kill -KILL $$", "--nodes=1", TMPDIR=str(temporary))
    assert job.end() == ("FAILED", 137, 0), job.output()
    assert Path(re.search(r"Ray's logs are in (\S+)", job.output())[1], "raylet.out").exists()
    # It ended before Ray's agents had started.
    assert not [
        process for process in psutil.process_iter(["cmdline"]) if str(temporary) in str(process.info["cmdline"])
    ]


def test_ranks_have_time_to_save_when_a_run_is_stopped_for_good(slurm, folder):
    script = 'trap "sleep $((RANK * 6)); echo saved; exit 143" TERM; echo at work; while :; do sleep 1; done'
    job = submit_stand_in(slurm, folder, "train.sbatch", script, "--gpus-per-node=0")
    job.wait_until(lambda: job.output().count("at work") == 2)
    slurm.run("scontrol", "update", f"JobId={job.id}", "Requeue=0")
    slurm.run("scancel", "--signal=TERM", job.id)
    state, _, requeued = job.end()
    assert (state, requeued, job.output().count("saved")) == ("FAILED", 0, 2), job.output()


@pytest.mark.parametrize("file", ["build.sbatch", "train.sbatch"])
def test_a_job_does_not_requeue_itself_for_ever(slurm, folder, file):
    script = 'trap "exit 0" TERM; kill -TERM $PPID; while :; do sleep 1; done' if "build" in file else "exit 143"
    job = submit_stand_in(slurm, folder, file, script, "--nodes=1", "--gpus-per-node=0", SLURM_RESTART_COUNT="20")
    assert job.end() == ("FAILED", 143, 0), job.output()


@pytest.mark.parametrize("file", ["build.sbatch", "train.sbatch"])
def test_a_cancelled_job_stays_cancelled(slurm, folder, temporary, file):
    script = "echo at work; exec sleep 600"
    job = submit_stand_in(slurm, folder, file, script, "--nodes=1", "--gpus-per-node=0", TMPDIR=str(temporary))
    job.wait_until(lambda: "at work" in job.output())
    processes = job.processes()
    slurm.run("scancel", job.id)
    state, _, requeued = job.end()
    assert (state, requeued) == ("CANCELLED", 0)
    job.wait_until(lambda: not any(map(lives, processes)))


HOLD = "echo at work; until [ -e go ]; do sleep 0.2; done"
"""The start of a stand-in that waits for the file ``go``."""


def kill_raylet(task):
    (raylet,) = (child for child in task.children() if child.name() == "raylet")
    raylet.kill()


def prepare_second_node(folder, line):
    """Make the second node run a line of shell before the launcher, in a job of :func:`submit_stand_in`."""
    script = f'#!/bin/sh\nif [ "$SLURM_PROCID" = 1 ]; then {line}; fi\nexec {shlex.quote(sys.executable)} "$@"\n'
    (folder / "python").write_text(script)
    (folder / "python").chmod(0o755)


def test_a_build_waits_for_the_restart_of_its_only_gpu_node_before_it_chooses_settings(slurm, folder, temporary):
    prepare_second_node(folder, "export CUDA_VISIBLE_DEVICES=0")
    script = f"{HOLD}; exec {shlex.quote(sys.executable)} -m faceloom settings build >settings.txt"
    job = submit_stand_in(slurm, folder, "build.sbatch", script, TMPDIR=str(temporary))
    job.wait_until(lambda: "at work" in job.output())

    # Delay the restart until the command has found the node dead.
    second = job.tasks()[1]
    second.suspend()
    kill_raylet(second)
    (folder / "go").touch()
    job.wait_until(lambda: re.search(r"waiting for \S+ \(second\) to rejoin", job.output()))
    second.resume()

    assert job.end() == ("COMPLETED", 0, 0), job.output()
    assert re.search(r"Ray has died on \S+ \(second\): its raylet ended with signal 9; starting it", job.output())
    assert "flow.dtype=tf32" in (folder / "settings.txt").read_text()
    (logs,) = folder.glob(f"slurm-{job.id}-second-logs-*")
    assert str(logs) in job.output()
    assert (logs / "raylet.out").stat().st_size


def test_a_build_goes_on_without_a_node_whose_task_is_killed(slurm, folder, temporary, footage):
    write_footage(folder, footage)
    job = submit_build(slurm, folder, temporary, "hit")
    job.wait_until(lambda: len(calls(folder, "hit")) == 3)
    job.tasks()[1].kill()
    end = time.monotonic() + 70  # With `--wait=60`, srun would end the other task by then.
    job.wait_until(lambda: re.search(r"the node \S+ \(second\) has died", job.output()) and time.monotonic() > end)
    (folder / "gate of hit/open").touch()
    assert job.end() == ("COMPLETED", 0, 0), job.output()
    assert len(list(folder.glob("out of hit/dataset/shards/*.base.tar"))) == 3
    assert re.search(r"\S+ \(second\) was still missing when the job ended", job.output())
    assert len(list(temporary.glob("ray-*/session_latest/logs/raylet.out"))) == 2


def test_a_build_that_fails_for_lack_of_a_lost_node_is_requeued(slurm, folder, temporary):
    prepare_second_node(folder, "export CUDA_VISIBLE_DEVICES=0")
    script = f"{HOLD}; exec {shlex.quote(sys.executable)} -m faceloom settings build >settings.txt"
    job = submit_stand_in(slurm, folder, "build.sbatch", script, TMPDIR=str(temporary))
    job.wait_until(lambda: "at work" in job.output())
    job.tasks()[1].kill()
    (folder / "go").touch()
    assert job.end() == ("COMPLETED", 0, 1), job.output()
    assert re.search(r"error: all of the cluster's GPUs were lost with \S+ \(second\)", job.output())
    assert "flow.dtype=tf32" in (folder / "settings.txt").read_text()


def test_a_build_whose_head_dies_is_requeued(slurm, folder, temporary):
    job = submit_stand_in(slurm, folder, "build.sbatch", HOLD, TMPDIR=str(temporary))
    job.wait_until(lambda: "at work" in job.output())
    kill_raylet(job.tasks()[0])
    job.wait_for_requeue(1)
    (folder / "go").touch()
    assert job.end() == ("COMPLETED", 0, 1), job.output()
    assert re.search(r"error: the Ray head node has died on \S+ \(first\)", job.output())
    assert len(list(folder.glob(f"slurm-{job.id}-first-logs-*/raylet.out"))) == 1


def test_a_node_on_which_ray_cannot_start_is_named_and_the_build_is_requeued(slurm, folder, temporary):
    prepare_second_node(folder, '[ "$SLURM_RESTART_COUNT" ] || export SLURM_MEM_PER_NODE=1')  # too little for Ray
    job = submit_stand_in(slurm, folder, "build.sbatch", "echo at work", TMPDIR=str(temporary))
    assert job.end() == ("COMPLETED", 0, 1), job.output()
    assert len(re.findall(r"Ray did not start on \S+ \(second\)", job.output())) == 4
    assert "error: second did not join" in job.output()
    assert job.output().count("at work") == 1


def test_a_frozen_node_does_not_hold_a_finished_build(slurm, folder, temporary):
    job = submit_stand_in(slurm, folder, "build.sbatch", HOLD, TMPDIR=str(temporary))
    job.wait_until(lambda: "at work" in job.output())
    job.tasks()[1].suspend()
    (folder / "go").touch()
    assert job.end() == ("COMPLETED", 0, 0), job.output()


@pytest.mark.parametrize("file", ["build.sbatch", "train.sbatch"])
def test_a_node_that_slurm_loses_is_named_and_the_job_is_requeued(slurm, folder, temporary, file):
    job = submit_stand_in(slurm, folder, file, HOLD, "--gpus-per-node=0", TMPDIR=str(temporary))
    job.wait_until(lambda: "at work" in job.output())
    slurm.run("scontrol", "update", "NodeName=second", "State=DOWN", "Reason=test")
    try:
        job.wait_for_requeue(1)
    finally:
        slurm.run("scontrol", "update", "NodeName=second", "State=RESUME")
    (folder / "go").touch()
    assert job.end() == ("COMPLETED", 0, 1), job.output()
    assert re.search("(?i)node failure.* second", job.output()), job.output()


def submit_hint(slurm, folder, job, hint):
    """Paste a hint into a shell, check that the new job has the resources and the file of ``job``, and return it."""
    number = slurm.run("sh", "-c", f'cd "$0" && {hint}', folder).split()[-1]
    new_job = Job(slurm, number, folder / f"slurm-{number}.out")
    new_job.wait_until(lambda: new_job["JobState"] != "PENDING")
    for field in ("NumNodes", "NumTasks", "CPUs/Task", "MinMemoryNode", "TresPerNode", "TimeLimit", "Command"):
        assert new_job[field] == job[field], hint
    return new_job


def test_the_hint_of_a_stopped_training_submits_a_job_that_finishes_it(slurm, folder):
    write_base(folder / "my data", [(True, True), (True, True)])
    add_latents(folder / "my data")
    (folder / "tiny.yaml").write_text(yaml.safe_dump({"train": CONFIG | {"stages": [MOTION | {"steps": 40}]}}))
    options = (*SMALL, "--gpus-per-node=0", "--time=100", "--no-requeue")
    run = folder / "my run"
    job = slurm.submit(
        folder, *options, FILES / "train.sbatch", "--config", "tiny.yaml", "--data", "my data", "--out", run
    )
    job.wait_until(lambda: len(job.tasks()) == 2 and job.tasks()[1].children())
    (held,) = job.tasks()[1].children()
    job.wait_until(lambda: reported(run), every_s=0.01)
    held.suspend()
    slurm.run("scancel", "--signal=TERM", job.id)
    held.resume()
    assert job.end()[0] == "FAILED", job.output()

    status = read_status(run)
    assert not status["complete"]
    assert f"continue with: {status['next']}" in job.output()
    assert "torchrun" not in job.output()
    new_job = submit_hint(slurm, folder, job, status["next"])
    assert new_job.end() == ("COMPLETED", 0, 0), new_job.output()
    assert reported(run) == list(range(1, 41))


def test_the_hint_of_a_stopped_build_submits_a_job_that_finishes_it(slurm, folder, temporary, footage):
    write_footage(folder, footage)
    job = submit_build(slurm, folder, temporary, "hit", "--gpus-per-node=0", "--time=100", "--no-requeue")
    job.wait_until(lambda: calls(folder, "hit"))
    slurm.run("scancel", "--signal=URG", job.id)
    assert job.end()[0] == "FAILED", job.output()
    (folder / "gate of hit/open").touch()
    (hint,) = re.findall("to continue, run: (.*)", job.output())
    new_job = submit_hint(slurm, folder, job, f"GATE='gate of hit' TMPDIR={temporary} {hint}")
    assert new_job.end() == ("COMPLETED", 0, 0), new_job.output()
    assert len(list(folder.glob("out of hit/dataset/shards/*.base.tar"))) == 3
