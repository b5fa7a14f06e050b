"""Run the files in ``slurm/`` with stand-ins for Slurm's programs."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.command import FRESH, environment_with

FILES = Path(__file__).parents[1] / "slurm"
# As in Slurm's srun.c, a task that a signal ended outranks every exit code, and a kill for memory makes the code 1.
SRUN = """
import os, shlex, signal, subprocess, sys, time
from contextlib import suppress
from pathlib import Path

command = sys.argv[next(at for at, word in enumerate(sys.argv) if at and not word.startswith("--")):]
count, names = int(os.environ["TASKS"]), ("first", "second")
tasks = []
for rank in range(count):
    step = dict.fromkeys(("SLURM_NTASKS", "SLURM_STEP_NUM_TASKS", "SLURM_STEP_NUM_NODES"), str(count))
    step |= {"SLURM_PROCID": str(rank), "SLURM_LOCALID": "0", "SLURMD_NODENAME": names[rank]}
    step |= {"SLURM_STEP_NODELIST": ",".join(names[:count])}
    there = shlex.split(os.environ.get(f"ENTER_{rank}", ""))
    tasks.append(subprocess.Popen([*there, *command], env=os.environ | step, start_new_session=True))
if sent := os.environ.get("SIGNAL"):  # to the tasks alone, or to all their processes
    while len(list(Path().glob("ready.*"))) < count:
        time.sleep(0.01)
    for task in tasks:
        (os.kill if sent == "tasks" else os.killpg)(task.pid, signal.SIGTERM)
if frozen := os.environ.get("FROZEN"):  # --wait ends it
    tasks[1 - int(frozen)].wait()
    with suppress(ProcessLookupError):
        os.killpg(tasks[int(frozen)].pid, signal.SIGKILL)
codes = [task.wait() for task in tasks]
sys.exit(1 if os.environ.get("KILLED_FOR_MEMORY") else 128 - min(codes) if min(codes) < 0 else max(codes))
"""
SCONTROL = """
case "$*" in
    requeue*) echo "$*" >> requeued ;;
    "show hostnames first,second") printf 'first\\nsecond\\n' ;;
    "show node second") echo "NodeName=second Arch=x86_64"; echo "   NodeAddr=10.9.0.2 NodeHostName=second" ;;
    *) exit 1 ;;
esac
"""


def program(folder, name, text, interpreter="/bin/bash"):
    (folder / name).write_text(f"#!{interpreter}\n{text}\n")
    (folder / name).chmod(0o755)


@pytest.fixture
def job(tmp_path):
    """``job(file, script)`` runs ``file`` with ``script`` as ``faceloom``: exit code, requeues and output."""
    program(tmp_path, "srun", SRUN, f"{sys.executable} -S")
    program(tmp_path, "scontrol", SCONTROL)
    (tmp_path / "temporary").mkdir()

    def job(file, script, *arguments, inside=(), **variables):
        program(tmp_path, "faceloom", script)
        path = os.pathsep.join([str(tmp_path), str(Path(sys.executable).parent), os.environ["PATH"], "/usr/sbin"])
        given = {"PATH": path, "TMPDIR": str(tmp_path / "temporary"), "TASKS": "2"}
        given |= {"SLURM_JOB_ID": "7", "SLURM_CPUS_PER_TASK": "1"}
        done = subprocess.run(
            [*inside, "bash", FILES / file, *arguments],
            env=environment_with(FRESH | given | variables),
            cwd=tmp_path,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=300,
        )
        requeued = tmp_path / "requeued"
        return done.returncode, requeued.read_text().splitlines() if requeued.exists() else [], done.stdout

    return job
