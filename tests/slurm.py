"""A real Slurm of two nodes on this machine, with its own configuration, key, state and ports. ``make slurm`` installs it.

Slurm binds jobs to their cores, and kills those that take more than their memory. It uses no control groups, which would
reach outside the folder. Each node has two GPUs that are only names.
"""

import getpass
import os
import re
import secrets
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import pytest

from tests.e2e.command import kill_with_descendants
from tests.waiting import reserved_port, wait_for

NODES = ("first", "second")
_TIMEOUT_S = 600
_ENDED = ("COMPLETED", "FAILED", "CANCELLED", "TIMEOUT", "NODE_FAIL", "OUT_OF_MEMORY")
_CONFIGURATION = """
ClusterName=test
SlurmctldHost={host}
SlurmctldPort={port}
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
SlurmUser={user}
SlurmdUser={user}
# A requeued job waits for as long as a credential lasts.
AuthInfo=socket={folder}/munge.socket,cred_expire=10
StateSaveLocation={folder}/state
SlurmdSpoolDir={folder}/%n
SlurmctldPidFile={folder}/slurmctld.pid
SlurmdPidFile={folder}/%n.pid
SlurmdParameters=config_overrides
MailProg=/bin/true
MessageTimeout=60
# As unforgiving as some clusters are.
KillWait=2
KillOnBadExit=1
MinJobAge=3600
SchedulerType=sched/builtin
SchedulerParameters=sched_interval=1,batch_sched_delay=0
SelectType=select/cons_tres
SelectTypeParameters=CR_Core_Memory
ProctrackType=proctrack/linuxproc
TaskPlugin=task/affinity
JobAcctGatherType=jobacct_gather/linux
JobAcctGatherFrequency=5
JobAcctGatherParams=OverMemoryKill,UsePss
GresTypes=gpu
NodeName=DEFAULT Sockets=1 CoresPerSocket=2 ThreadsPerCore=1 RealMemory=8192 Gres=gpu:2
{nodes}
PartitionName=all Nodes=ALL Default=YES
"""


@dataclass(frozen=True)
class Job:
    slurm: "Slurm"
    id: str
    log: Path

    def __getitem__(self, field: str) -> str:
        """As ``scontrol show job`` gives it."""
        return re.search(rf"\b{field}=(\S*)", self.slurm.run("scontrol", "show", "job", self.id))[1]

    def output(self) -> str:
        return self.log.read_text() if self.log.exists() else ""

    def wait_until(self, happens: Callable[[], object], every_s: float = 0.5) -> None:
        end, asked = time.monotonic() + _TIMEOUT_S, time.monotonic()
        while not happens():
            assert time.monotonic() < end, f"it never happened:\n{self.output()}"
            if time.monotonic() > asked + 2:
                assert self["JobState"] not in _ENDED or happens(), f"the job has ended:\n{self.output()}"
                asked = time.monotonic()
            time.sleep(every_s)

    def end(self) -> tuple[str, int, int]:
        """Wait for its end. Returns its state, its exit code and how often it was requeued."""
        self.wait_until(lambda: self["JobState"] in _ENDED)
        return self["JobState"], int(self["ExitCode"].partition(":")[0]), int(self["Restarts"])

    def tasks(self) -> list[psutil.Process]:
        """The processes that ``srun`` has started, by rank."""
        own = {"SLURM_CONF": self.slurm.environment["SLURM_CONF"], "SLURM_JOB_ID": self.id, "SLURM_STEP_ID": "0"}
        found = {}
        for process in psutil.process_iter(["environ"]):
            variables = process.info["environ"] or {}
            if variables.items() >= own.items() and variables.get("SLURM_TASK_PID") == str(process.pid):
                found[int(variables["SLURM_PROCID"])] = process
        return [found[rank] for rank in sorted(found)]

    def processes(self) -> list[psutil.Process]:
        """Its tasks, and all that they have started."""
        return [process for task in self.tasks() for process in (task, *task.children(recursive=True))]

    def end_in(self, minutes: int) -> None:
        """Bring its time limit near. Slurm looks for signals that are due every 30 s."""
        self.slurm.run("scontrol", "update", f"JobId={self.id}", f"EndTime=now+{minutes}minutes")

    def wait_for_requeue(self, times: int) -> None:
        """Then it has time again."""
        self.wait_until(lambda: int(self["Restarts"]) == times)
        self.slurm.run("scontrol", "update", f"JobId={self.id}", "TimeLimit=120")


@dataclass(frozen=True)
class Slurm:
    folder: Path
    environment: dict[str, str]

    def run(self, *command: str | Path, **variables: str) -> str:
        done = subprocess.run(command, env=self.environment | variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def submit(self, folder: Path, *arguments: str | Path, **variables: str) -> Job:
        """``sbatch arguments…`` in ``folder``."""
        number = self.run("sbatch", "--parsable", "--chdir", folder, *arguments, **variables).strip()
        return Job(self, number, folder / f"slurm-{number}.out")

    def cancel_all(self) -> None:
        self.run("scancel", "--partition=all")
        wait_for(lambda: time.sleep(0.2) or not self.run("squeue", "--noheader"), 120)


@contextmanager
def running(environment: dict[str, str]) -> Iterator[Slurm]:
    """Jobs are submitted with ``environment``."""
    path = f"{os.environ['PATH']}:/usr/sbin"
    if missing := [name for name in ("munged", "slurmctld", "slurmd", "sbatch") if not shutil.which(name, path=path)]:
        pytest.fail(f"this test needs {', '.join(missing)}; install them with: make slurm")
    with ExitStack() as undo:
        # Not pytest's folder: the paths of sockets must be short.
        folder = Path(undo.enter_context(TemporaryDirectory(prefix="slurm-", ignore_cleanup_errors=True)))
        _configure(folder)
        own = {name: value for name, value in environment.items() if not name.startswith(("SLURM_", "SBATCH_"))}
        slurm = Slurm(folder, own | {"SLURM_CONF": str(folder / "slurm.conf")})

        def start(name: str, *arguments: str) -> None:
            log = undo.enter_context((folder / "daemons.log").open("ab"))
            command = [shutil.which(name, path=path), *arguments]
            daemon = subprocess.Popen(command, env=slurm.environment, cwd=folder, stdout=log, stderr=log)
            undo.callback(daemon.wait)
            undo.callback(kill_with_descendants, psutil.Process(daemon.pid))

        files = (f"--{name}={folder}/munge.{name}" for name in ("socket", "key-file", "pid-file", "seed-file"))
        start("munged", "--foreground", "--force", *files)
        wait_for((folder / "munge.socket").exists)
        start("slurmctld", "-D")
        for node in NODES:
            start("slurmd", "-D", "-N", node)
        try:
            wait_for(lambda: time.sleep(0.2) or slurm.run("sinfo", "-hNo%T").split() == ["idle"] * len(NODES), 60)
        except AssertionError:
            pytest.fail(f"Slurm did not start:\n{(folder / 'daemons.log').read_text()}")
        undo.callback(slurm.cancel_all)
        yield slurm


def _configure(folder: Path) -> None:
    (folder / "munge.key-file").write_bytes(secrets.token_bytes(128))
    for name in ("state", *NODES):
        (folder / name).mkdir()
    for number in range(2):
        (folder / f"gpu{number}").symlink_to(os.devnull)
    (folder / "gres.conf").write_text(f"Name=gpu File={folder}/gpu[0-1]\n")
    host = socket.gethostname().partition(".")[0]
    nodes = "\n".join(f"NodeName={node} NodeHostname={host} Port={reserved_port()}" for node in NODES)
    (folder / "slurm.conf").write_text(
        _CONFIGURATION.format(folder=folder, host=host, port=reserved_port(), user=getpass.getuser(), nodes=nodes)
    )
