"""macOS and Windows, as far as ``simulated/sitecustomize.py`` can pretend them."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests import fetched
from tests.e2e.command import BARE, FRESH, SMALL_FACES

HERE = Path(__file__).parent

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the simulation reads /proc")


def run_on(system, *arguments):
    variables = {"SIMULATED_SYSTEM": system, "PYTHONPATH": str(HERE / "simulated"), "GLIBC_TUNABLES": "", **FRESH}
    done = subprocess.run([sys.executable, *arguments], env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "Error in sitecustomize" not in done.stderr
    return done.stdout


def test_windows_shows_help_and_reads_a_dataset_and_otherwise_points_to_wsl():
    run_on("win32", HERE / "check.py")


def test_macos_knows_its_processes_and_reads_caches_and_changes_a_dataset():
    run_on("darwin", HERE / "check.py")


def test_on_macos_ray_gets_a_store_and_sockets_that_it_accepts():
    program = """
import os, sys, tempfile
from ray._private.utils import validate_socket_filepath
from faceloom.runtime import cluster
from faceloom.runtime.nodes import node_size
with tempfile.TemporaryDirectory("x" * 22, dir="/tmp") as os.environ["RAY_TMPDIR"]:  # short enough for Linux
    sys.platform = "darwin"
    validate_socket_filepath(cluster._folders()["_temp_dir"] + cluster.SOCKET_PATH_SUFFIX)
print(node_size.divide_node_memory()[1])
"""
    assert int(run_on("darwin", "-c", program)) <= 2 << 30


@pytest.mark.slow
def test_macos_builds_a_dataset_with_its_export(tmp_path):
    options = [
        "--for",
        "musubi",
        "--frames",
        "17",
        "--size",
        "320x256",
        *BARE,
        *(f"--set={one}" for one in SMALL_FACES),
    ]
    build = [
        "-m",
        "faceloom",
        "build",
        fetched.model("demo/carphone_pristine.mp4"),
        "--out",
        tmp_path / "out",
        *options,
    ]
    run_on("darwin", *build, "--plan")
    run_on("darwin", *build)
    assert list(tmp_path.glob("out/export/videos/*.mp4"))
