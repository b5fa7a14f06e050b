"""The true command as a subprocess: run to its end, or started to be killed at a chosen moment.

It runs as for somebody who has it installed and stands in a project of their own, whose packages have the names of ours.
"""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import chdir, contextmanager
from functools import partial
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import psutil
from ray.cluster_utils import Cluster
from ray.util import get_node_ip_address

import faceloom as package
from tests import STARTUP
from tests.clusters import add_node
from tests.lean import LEAN_DEMO
from tests.startup.fork_client import ADDRESS

# RAFT and x264 at their cheapest, and few processes to start: for tests in which none of these is the point.
CHEAP_SETTINGS = (
    *("flow.model=raft-small", "flow.scale=0.25", "flow.iterations=2", "sample_video.preset=ultrafast"),
    *("run.face.workers=1", "run.flow.workers=1", "run.block_clips=2"),
)
# No network of torch at all, which takes longer to import than a clip takes to decide.
BARE = ("--set", "flow.model=none", "--set", "face.encoder=none")
CHEAP_DEMO = ("flow.model=raft-small", "flow.scale=0.25", "flow.iterations=2", "flow.every=4", "window.most=3")
# For faces that are as small as those of the tests' footage. The talking man also tilts his head.
SMALL_FACES = ("character.min_face_px=36", "crop.max_upscale=6", "motion.max_roll_deg=35")
_SHORT_DEMO = (
    *(f"curate.{setting}" for setting in CHEAP_DEMO),
    *("train.stages.base.steps=30", "train.stages.motion.steps=2", "train.stages.identity.steps=2"),
    *("train.stages.joint.steps=1", "preview.stages.joint.steps=2", "animate.fps=3"),
)
_ROOT = Path(package.__file__).parents[1]
_FOLDER = TemporaryDirectory(prefix="faceloom-project-")
PROJECT = Path(_FOLDER.name)
for _name in ("animation", "curation", "evaluation", "landmarks", "shards", "training"):
    _package = PROJECT / _name
    _package.mkdir()
    (_package / "__init__.py").write_text(f"raise ImportError('the {_name} of somebody else')\n")
_ON_RAY = ("build", "add", "curate", "encode", "demo", "shards")
FRESH = {ADDRESS: ""}
"""With these variables, a command and all that it starts are fresh interpreters, each a child of the one that starts it."""
_CLUSTERS: dict[frozenset[tuple[str, str]], Cluster] = {}


def _cluster() -> str:
    """The address of a cluster for all commands with the present environment: starting one takes seconds."""
    passing = ("PYTEST_", "RAY_", "COLUMNS")
    environment = frozenset(item for item in os.environ.items() if not item[0].startswith(passing))
    if environment not in _CLUSTERS:
        # If this process is connected to a cluster of its own, the new one would take over its loopback address, which
        # other processes cannot join.
        with patch("ray._private.worker._global_node", None):
            host = get_node_ip_address()

        cluster = Cluster()
        # Workers that start in advance have no runtime_env, so that no command could use them.
        with chdir(_ROOT):  # it outlives the folder of this test
            add_node(
                cluster,
                os.cpu_count() or 1,
                node_ip_address=host,
                _system_config={"prestart_worker_first_driver": False},
            )
        _CLUSTERS[environment] = cluster
    return str(_CLUSTERS[environment].address)


def stop_clusters() -> None:
    """Stop the clusters of the commands, which use the processor even when idle. The next command starts another one."""
    while _CLUSTERS:
        _CLUSTERS.popitem()[1].shutdown()


def shared_cluster(address: str | None = None) -> dict[str, str]:
    """The environment variables with which a process joins the cluster at ``address``, or that of all commands."""
    token = {name: os.environ[name] for name in ("RAY_AUTH_MODE", "RAY_AUTH_TOKEN")}
    return {"RAY_ADDRESS": address or _cluster()} | token


def faceloom(
    *arguments: str | Path, environment: dict[str, str] | None = None, exit_code: int | None = 0
) -> subprocess.CompletedProcess[str]:
    """Run ``faceloom`` to its end; its output must come with ``exit_code`` unless that is None.

    A command that needs Ray finds a cluster there, unless ``environment`` names one. ``environment`` is that of the command,
    not of Ray's workers.
    """
    shared = shared_cluster((environment or {}).get("RAY_ADDRESS")) if arguments[0] in _ON_RAY else {}
    env = environment_with(environment) | shared
    done = subprocess.run(_line(arguments), env=env, cwd=PROJECT, capture_output=True, text=True)
    if exit_code is not None:
        told = f"{' '.join(map(str, arguments))}\nexit code {done.returncode}\n{done.stdout}\n{done.stderr}"
        assert done.returncode == exit_code, told
    return done


def curate(manifest: Path, out: Path, *more: str) -> subprocess.CompletedProcess[str]:
    """``faceloom curate`` with the cheap flow, in blocks of two clips."""
    return faceloom(*curate_arguments(manifest, out), *more)


def short_demo(out: Path) -> tuple[str | Path, ...]:
    """The arguments of a demo with a cheap flow, few samples and next to no training."""
    settings = [argument for setting in _SHORT_DEMO for argument in ("--set", setting)]
    return ("demo", "--out", out, *settings)


def curate_arguments(manifest: Path, out: Path) -> tuple[str | Path, ...]:
    """The arguments of :func:`curate`, the same for every run that is to be compared."""
    settings = [argument for setting in CHEAP_SETTINGS for argument in ("--set", setting)]
    return ("curate", "--config", LEAN_DEMO, *settings, "--manifest", manifest, "--out", out)


def build_arguments(manifest: Path, out: Path) -> tuple[str | Path, ...]:
    """The arguments of a cheap ``faceloom build`` with segments of one window, the same for all runs that are compared."""
    chosen = (*CHEAP_SETTINGS, *SMALL_FACES, "video.piece_s=4", "face.encoder=patches")
    return ("build", manifest, "--out", out, *(argument for setting in chosen for argument in ("--set", setting)))


@contextmanager
def started(*arguments: str | Path) -> Iterator[psutil.Process]:
    """The command at work, on its own cluster. Whatever it started is dead when the block is left, and nothing else is."""
    with subprocess.Popen(
        _line(arguments),
        env=environment_with(FRESH | {"RAY_ADDRESS": "local"}),
        cwd=PROJECT,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    ) as driver:
        process = psutil.Process(driver.pid)
        try:
            yield process
        finally:
            kill_with_descendants(process)


def kill_with_descendants(driver: psutil.Process) -> None:
    """``kill -9`` the driver and everything below it, as close to at once as can be, like a power cut."""
    try:
        processes = [driver, *driver.children(recursive=True)]
    except psutil.NoSuchProcess:
        return
    kill_all(processes)


def kill_all(processes: list[psutil.Process]) -> None:
    """``kill -9`` those that still live, and see them dead."""
    for process in processes:
        try:
            process.kill()
        except psutil.NoSuchProcess:
            continue
    end = time.monotonic() + 30
    while any(lives(process) for process in processes):
        assert time.monotonic() < end, "a killed process lives on"
        time.sleep(0.02)


def wait_until(happens: Callable[[], bool], driver: psutil.Process, timeout_s: float = 600.0) -> None:
    """Watch closely for a moment that may last for a few milliseconds only."""
    end = time.monotonic() + timeout_s
    while not happens():
        assert lives(driver), "the command ended before the moment came"
        assert time.monotonic() < end, "the moment never came"
        time.sleep(0.0005)


def runs_a_method(driver: psutil.Process, title: str) -> bool:
    """Whether one of the driver's workers is at it now: Ray gives it as the title of the process."""
    for process in driver.children(recursive=True):
        try:
            if any(title in part for part in process.cmdline()):
                return True
        except psutil.NoSuchProcess:
            continue
    time.sleep(0.05)  # a method takes longer than this, and whoever asks without a pause takes a whole core
    return False


Moment = Callable[[Path, psutil.Process], bool]
"""Whether a run on a dataset, by this driver, is to be killed now."""


def committed(fragments: Iterable[Path]) -> dict[Path, int]:
    """When each of the ledger ``fragments`` was written, in ns."""
    return {path: path.stat().st_mtime_ns for path in fragments}


def kill_at(
    moments: Sequence[Moment | None], command: Sequence[str | Path], dataset: Path, ledger: str
) -> dict[Path, int]:
    """Start the same command once per moment, and kill it there with all its workers.

    ``None`` is the moment at which it has committed another fragment; ``ledger`` is their pattern below ``dataset``. Returns
    the fragments that were committed in the end, and fails if one was written twice.
    """
    before: dict[Path, int] = {}
    for moment in moments:
        with started(*command) as driver:
            wait_until(partial(moment or _commits_more(ledger, len(before)), dataset, driver), driver)
            kill_with_descendants(driver)
        now = committed(dataset.glob(ledger))
        assert now.items() >= before.items(), "what was committed was done again"
        before = now
    return before


def _commits_more(ledger: str, than: int) -> Moment:
    def moment(dataset: Path, _driver: psutil.Process) -> bool:
        time.sleep(0.01)
        return len(committed(dataset.glob(ledger))) > than

    return moment


def tree(dataset: Path) -> dict[str, str]:
    """sha256 of every file of a dataset by its path, but for what runs may differ in: their cost and derivatives."""
    return {
        path.relative_to(dataset).as_posix(): sha256(path.read_bytes()).hexdigest()
        for path in sorted(dataset.rglob("*"))
        if path.is_file() and path.relative_to(dataset).parts[0] != "telemetry" and path.parent.name != "derivatives"
    }


def lives(process: psutil.Process) -> bool:
    """A zombie has done with the world, even if nobody has taken note of it yet."""
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def _line(arguments: tuple[str | Path, ...]) -> list[str]:
    return [
        sys.executable,
        "-P",
        "-m",
        "faceloom",
        *map(str, arguments),
    ]  # -P: as the script `faceloom`, without its folder


def environment_with(more: dict[str, str] | None) -> dict[str, str]:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("RAY_")}
    inherited["RAY_worker_niceness"] = "0"  # as in tests/conftest.py
    path = os.pathsep.join(map(str, (_ROOT, STARTUP)))
    return {**inherited, "PYTHONPATH": path, "COLUMNS": "200", "NO_COLOR": "1", **(more or {})}
