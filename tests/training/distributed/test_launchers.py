"""A run is offered to be resumed as it was started."""

import json
import os
import shlex
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path

import pytest
from torch.distributed.run import config_from_args, parse_args

from faceloom.cli.interrupts import format_resume_command
from faceloom.host.launchers import (
    RankLauncher,
    advise_ranks_per_node,
    detect_launcher,
    format_train_command,
    list_shutdown_timeout_option,
    list_usable_ranks,
)
from faceloom.training.runs.status import suggest_resume


@pytest.fixture
def folder(tmp_path):
    (folder := tmp_path / "it's a $run").mkdir()
    return folder


def write_run(folder, launcher=None):
    record = {"config": {"stages": [{"name": "motion", "steps": 9}]}, "deciding": {}}
    (folder / "run.json").write_text(json.dumps(record | ({"launcher": asdict(launcher)} if launcher else {})))


def read_torchrun(command):
    """What torchrun itself makes of ``command``."""
    variables, _, words = command.partition("torchrun ")
    config, _, arguments = config_from_args(parse_args(shlex.split(words)))
    assert variables.split() == ["TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1"]
    return config.max_nodes, config.nproc_per_node, config.rdzv_endpoint, arguments[arguments.index("-m") + 1 :]


@pytest.mark.parametrize("nodes", [1, 4])
def test_torchrun_gets_its_nodes_and_ranks_again(folder, run, monkeypatch, nodes):
    for name, value in {"GROUP_WORLD_SIZE": nodes, "LOCAL_WORLD_SIZE": 8, "MASTER_ADDR": "gpu-0"}.items():
        monkeypatch.setenv(name, str(value))
    monkeypatch.setenv("OMP_NUM_THREADS", "1")  # torchrun would set it
    write_run(folder, detect_launcher(8 * nodes))
    told = run("status", folder)[1]
    label, _, command = told.splitlines()[-1].partition(": ")
    words = ["--out", str(folder), "--resume"]
    if nodes == 1:
        assert shlex.split(command) == ["faceloom", "train", "--workers", "8", *words]
    else:
        assert read_torchrun(command) == (nodes, 8, "gpu-0:29500", ["faceloom.training", *words])
    assert ("on each of its 4 nodes" in label, "note:" in told) == (nodes == 4, False)


SLURM_JOB = {"SLURM_JOB_ID": 7, "SLURM_JOB_PARTITION": "gpu", "SLURM_STEP_NUM_NODES": 4, "SLURM_NTASKS_PER_NODE": 8}
SLURM_RANK = SLURM_JOB | {"SLURM_PROCID": 9, "RANK": 9, "WORLD_SIZE": 32, "MASTER_ADDR": "gpu-0"}
TORCHRUN_RANK = {"TORCHELASTIC_RUN_ID": "x", "RANK": 0, "WORLD_SIZE": 32, "GROUP_WORLD_SIZE": 4, "MASTER_ADDR": "gpu-0"}
SBATCH = ["sbatch", "--partition=gpu", "--nodes=4", "--ntasks-per-node=8"]


@pytest.fixture
def enter_job(monkeypatch, tmp_path):
    """``enter_job(variables, command)`` sets the variables, and lets a stand-in for scontrol show the job's command."""

    def enter_job(variables, command="(null)"):
        job = (
            f"JobId=7\n   RunTime=00:00:01 TimeLimit=1-12:00:00\n   Features=(null)\n   Command={command}\n   WorkDir=/"
        )
        (tmp_path / "scontrol").write_text(f"#!/bin/sh\nprintf '%s\\n' {shlex.quote(job)}\n")
        (tmp_path / "scontrol").chmod(0o755)
        monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
        for name, value in (variables | {"OMP_NUM_THREADS": 1}).items():
            monkeypatch.setenv(name, str(value))

    return enter_job


@pytest.mark.parametrize(
    ("script", "command", "is_named"),
    [
        ('faceloom train "$@"', "{}", True),
        ('faceloom train "$@"', "{} --data /my data", True),
        ("faceloom train --out fixed", "{}", False),
        ('faceloom train "$@"', "(null)", False),
    ],
)
def test_slurm_gets_its_resources_and_batch_file_again(folder, run, enter_job, script, command, is_named):
    (batch_file := folder / "my job.sh").write_text(script)
    enter_job(SLURM_RANK, command.format(batch_file))
    write_run(folder, detect_launcher(32))
    label, _, hint = run("status", folder)[1].splitlines()[-1].partition(": ")
    file = str(batch_file) if is_named else "train.sbatch"
    assert shlex.split(hint) == [*SBATCH, "--time=1-12:00:00", file, "--out", str(folder), "--resume"]
    assert label == "to resume"


@pytest.mark.parametrize(
    ("variables", "option"),
    [
        (SLURM_RANK, "sbatch --ntasks-per-node 4"),
        (TORCHRUN_RANK, "torchrun --nproc-per-node 4"),
        (TORCHRUN_RANK | {"GROUP_WORLD_SIZE": 1}, "faceloom train --workers 4"),
    ],
)
def test_fewer_ranks_per_node_are_asked_of_the_launcher_in_use(enter_job, variables, option):
    enter_job(variables)
    assert advise_ranks_per_node(4) == option


def run_in_shell(command):
    """Return the options that torchrun gets from a shell."""
    script = command.replace(" torchrun ", " printf '%s\\n' ")
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    words = subprocess.run(
        ["/bin/sh", "-c", script], env=environment, capture_output=True, text=True, check=True
    ).stdout
    return config_from_args(parse_args(words.splitlines()))[0]


def test_nodes_on_one_machine_do_not_all_serve_the_rendezvous():
    config = run_in_shell(format_train_command(RankLauncher("torchrun", 2, "127.0.0.1", 2)))
    assert (config.local_addr, config.rdzv_configs.get("is_host")) == ("127.0.0.1", None)


@pytest.mark.parametrize(("host", "endpoint"), [("10.0.0.7", "10.0.0.7:29500"), ("fd00::7", "[fd00::7]:29500")])
def test_an_address_is_served_whatever_the_name_of_its_machine_means(host, endpoint):
    command = format_train_command(RankLauncher("torchrun", 2, host, 2))
    config = config_from_args(parse_args(shlex.split(command)[2:]))[0]
    assert (config.rdzv_endpoint, config.rdzv_configs["is_host"]) == (endpoint, "1")


def test_the_guide_has_the_printed_command():
    guide = (Path(__file__).parents[3] / "docs/guides/training.md").read_text()
    shown = shlex.split(guide[guide.index("\ntorchrun --") :].partition("```")[0].replace("\\\n", ""))
    printed = shlex.split(format_train_command(RankLauncher("torchrun", 32, None, 4)))[1:]
    if not list_shutdown_timeout_option():
        del shown[shown.index("--shutdown-timeout") : shown.index("--local-addr")]
    assert shown[: len(printed)] == printed


def test_torchrun_in_a_slurm_job_does_not_name_a_node_of_that_job(folder, enter_job):
    enter_job(SLURM_JOB | TORCHRUN_RANK | {"SLURM_PROCID": 0})
    write_run(folder, detect_launcher(32))
    assert read_torchrun(suggest_resume(folder))[:3] == (4, 8, "HEAD:29500")


@pytest.mark.parametrize(
    ("variables", "line", "start"),
    [
        (SLURM_RANK, "train --resume --out r", [*SBATCH, "--time=1-12:00:00", "train.sbatch"]),
        (SLURM_JOB | {"FACELOOM_EXIT_FILE": "f"}, "build v --out r", [*SBATCH, "--time=1-12:00:00", "build.sbatch"]),
        (SLURM_JOB | {"SLURM_PROCID": 0}, "train --resume --out r", ["faceloom", "train"]),  # in a shell of srun --pty
        (TORCHRUN_RANK, "train --resume --out r", ["TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1", "torchrun", "--nnodes"]),
    ],
)
def test_an_interrupted_command_names_its_launcher(monkeypatch, enter_job, variables, line, start):
    enter_job(variables)
    monkeypatch.setattr(sys, "argv", ["faceloom", *line.split()])
    words = shlex.split(format_resume_command())
    assert (words[: len(start)], words[-3:]) == (start, line.split()[1:])


def test_ray_gets_its_cluster_and_further_settings(folder):
    write_run(folder, RankLauncher("ray", 32, "head;ls:6379"))
    assert shlex.split(suggest_resume(folder, "a.b=[1, 2]")) == [
        *("faceloom", "train", "--ray", "--address", "head;ls:6379", "--workers", "32"),
        *("--out", str(folder), "--resume", "--set", "a.b=[1, 2]"),
    ]


def test_a_run_without_a_recorded_launcher_says_so(folder, run, monkeypatch):
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    write_run(folder)
    assert "did not record its launcher" in run("status", folder)[1]
    assert suggest_resume(folder).startswith("faceloom train --out ")


@pytest.mark.parametrize(
    ("gpus", "size", "micro", "replicas", "ranks"),
    [(24, 512, 1, 1, 16), (32, 8, 1, 1, 8), (8, 8, 2, 1, 4), (8, 24, 1, 3, 6), (0, 8, 1, 1, 1)],
)
def test_ranks_share_the_batch(gpus, size, micro, replicas, ranks):
    assert max(list_usable_ranks(gpus, size, micro, replicas), default=1) == ranks
