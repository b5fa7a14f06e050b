"""Separate hosts on this machine, made of Linux namespaces. They need root, util-linux and iproute2.

Each has its own name, address, processes, variables, home, ``/tmp`` and ``/dev/shm``. All see ``SHARED``, the installation
and the models. Their network is a bridge in the head, with no route out and no name server.
"""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE
from tempfile import NamedTemporaryFile

import pytest

from faceloom.weights.cache import cache_folder
from tests import STARTUP

SHARED = Path("/mnt/shared")
HOME = Path("/mnt/home")
ADDRESS = "head:6379"

_ROOT = Path(__file__).parents[2]
_IPS = {name: f"10.77.0.{number}" for number, name in enumerate(("head", "w1", "w2", "w3"), 1)}
_UNSHARE = ("unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--mount-proc", "--kill-child")
_INHERITED = ("HF_", "PIP_", "OPENBLAS_", "OPENCV_", "LD_", "FACELOOM_THIRD_", "RAY_AUTH_", "RAY_worker_")
_VARIABLES = {
    "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": str(HOME),
    "PYTHONPATH": f"{_ROOT}:{STARTUP}",
    "COLUMNS": "200",
    "OMP_NUM_THREADS": "1",
    "RAY_USAGE_STATS_ENABLED": "0",
    "RAY_memory_monitor_refresh_ms": "0",
    # The head gives up on a silent node after five such checks.
    "RAY_health_check_period_ms": "1000",
    "RAY_health_check_timeout_ms": "4000",
}
# A host ends with this process, and that with its input. So a test that is killed leaves nothing running.
_BOOT = """
hostname "$0"
ip link set lo up
mount -t tmpfs -o size=200m shm /dev/shm
mount --bind ../hosts /etc/hosts
mount --bind ../resolv.conf /etc/resolv.conf
mkdir -p tmp mnt/home mnt/shared
mount --bind ../shared mnt/shared
for kept; do mkdir -p ".$kept"; mount --bind -o ro "$kept" ".$kept"; done  # they may lie in /mnt or /tmp
for own in mnt tmp; do mount --no-canonicalize --rbind $own /$own; done
echo up
cat
"""
# A lean head lacks the dashboard's server, which would ask the clouds' metadata servers where it runs.
_RAY = """
from ray.scripts.scripts import main
from faceloom.runtime.nodes import lean_node
from faceloom.runtime.nodes import slow_start
with slow_start.extend_startup_timeouts(), lean_node.use_lean_startup({}):
    main()
"""


def skip_without_namespaces() -> None:
    probe = (*_UNSHARE, "sh", "-c", "nsenter --version && ip link add type bridge && ip link add type veth")
    if not shutil.which("unshare") or subprocess.run(probe, env=_VARIABLES, capture_output=True).returncode:
        pytest.skip("this test needs iproute2, and the right to make namespaces")


class Hosts(ExitStack):
    """A Ray cluster that ends with its ``with`` block. From outside, a host's files are in ``folder / name``."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.shared = folder / "shared"
        self._hosts: dict[str, subprocess.Popen] = {}
        self._variables = {name: value for name, value in os.environ.items() if name.startswith(_INHERITED)}
        self._models = Path(os.environ.get("FACELOOM_MODELS") or cache_folder()).absolute()
        self._variables |= _VARIABLES | {"FACELOOM_MODELS": str(self._models)}
        self.shared.mkdir()
        (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{ip} {name}\n" for name, ip in _IPS.items()))
        (folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")

    def add_head(self) -> None:
        """Start the host ``head``, which offers no CPU."""
        self._boot("head")
        self.run("head", "ip", "link", "add", "eth0", "address", "02:00:00:00:00:01", "type", "bridge")
        self._join("head", "--head", "--include-dashboard=false", "--num-cpus=0")

    def add_worker(self, name: str, prepare: str = "true", variables: dict[str, str] | None = None) -> None:
        """Start a host that offers one CPU. It runs the shell command ``prepare``, and then joins with ``variables``."""
        self._boot(name)
        self.run(name, "sh", "-ec", prepare)
        cable = f"ip link add {name} up master eth0 type veth peer eth0 netns {self._hosts[name].pid}"
        subprocess.run(["nsenter", f"-t{self._hosts['head'].pid}", "--net", *cable.split()], env=_VARIABLES, check=True)
        self._join(name, f"--address={ADDRESS}", "--num-cpus=1", variables=variables)

    def cut_off(self, name: str) -> None:
        """Drop a worker's packets in silence. Its processes go on, and still see ``SHARED``."""
        self.run("head", "ip", "link", "set", name, "nomaster")

    def switch_off(self, name: str) -> None:
        """End a host with all its processes."""
        self._hosts[name].stdin.close()
        self._hosts[name].wait()

    def read_output(self, name: str) -> str:
        """All that the commands on a host have printed so far."""
        return "".join(log.read_text() for log in (self.folder / name).glob("*.log"))

    def faceloom(self, *arguments: str | Path, exit_code: int = 0) -> str:
        """Run the command on the head, and return all that it printed."""
        return self.run("head", sys.executable, "-P", "-m", "faceloom", *arguments, exit_code=exit_code)

    def run(self, name: str, *command: str | Path, exit_code: int = 0) -> str:
        """Run ``command`` in the home of a host, and return all that it printed."""
        pid = self._hosts[name].pid
        enter = ("nsenter", f"-t{pid}", "--net", "--mount", "--uts", "--ipc", f"--pid=/proc/{pid}/ns/pid_for_children")
        # Ray's daemons would keep a pipe open.
        with NamedTemporaryFile(dir=self.folder / name, suffix=".log", delete=False) as log:
            done = subprocess.run([*enter, "env", "-C", HOME, *command], env=self._variables, stdout=log, stderr=log)
        output = Path(log.name).read_text()
        assert done.returncode == exit_code, f"{name}: {command}\nexit code {done.returncode}\n{output}"
        return output

    def _boot(self, name: str) -> None:
        (self.folder / name).mkdir()
        line = (*_UNSHARE, "sh", "-ec", _BOOT, name, sys.base_prefix, _ROOT, sys.prefix, self._models)
        host = subprocess.Popen(line, cwd=self.folder / name, env=_VARIABLES, stdin=PIPE, stdout=PIPE)
        self.enter_context(host)
        assert host.stdout.readline() == b"up\n", f"{name} did not start"
        self._hosts[name] = host

    def _join(self, name: str, *options: str, variables: dict[str, str] | None = None) -> None:
        self.run(name, "sh", "-ec", f"ip address add {_IPS[name]}/24 dev eth0; ip link set eth0 up")
        routes = self.run(name, "ip", "route").splitlines()
        assert [route.split()[0] for route in routes] == ["10.77.0.0/24"], "there is a route out"
        common = (f"--node-ip-address={_IPS[name]}", "--num-gpus=0", f"--object-store-memory={150 << 20}")
        assignments = (f"{variable}={value}" for variable, value in (variables or {}).items())
        self.run(name, "env", *assignments, sys.executable, "-c", _RAY, "start", *common, *options)
