"""Files that hang or crash whatever process opens them. FFmpeg has had both; here PyAV is made to behave so."""

import os
import shutil
import subprocess
import sys

import pytest

from faceloom.curation.ledger import read_ledger
from tests.e2e.command import BARE, SMALL_FACES, environment_with

pytestmark = pytest.mark.e2e

STARTUP = """
import importlib.machinery, os, sys, time

class Deadly:
    def find_spec(self, name, path, target=None):
        if name != "av":
            return None
        spec = importlib.machinery.PathFinder.find_spec(name, path)
        load = spec.loader.exec_module

        def exec_module(av):
            load(av)
            real = av.open

            def deadly(file, *more, **named):
                if str(file).endswith("hangs.mp4"):
                    time.sleep(3600)
                if str(file).endswith("kills.mp4"):
                    os.kill(os.getpid(), 9)
                return real(file, *more, **named)

            av.open = deadly

        spec.loader.exec_module = exec_module
        return spec

sys.meta_path.insert(0, Deadly())
"""


@pytest.fixture
def run(footage, tmp_path):
    """Runs the command beside a folder with a good file and two deadly ones."""
    (tmp_path / "sitecustomize.py").write_text(STARTUP)
    (tmp_path / "footage").mkdir()
    for name in ("good", "hangs", "kills"):
        shutil.copy(
            footage["talking_man.mp4" if name == "good" else "too_short.mp4"].path, tmp_path / f"footage/{name}.mp4"
        )
    with (tmp_path / "footage/kills.mp4").open("ab") as file:
        file.write(b"\0\0\0\x08free")  # so that it is no copy
    environment = environment_with(None)
    environment["PYTHONPATH"] = os.pathsep.join([str(tmp_path), environment["PYTHONPATH"]])

    def run(*arguments):
        line = [sys.executable, "-m", "faceloom", *arguments]
        done = subprocess.run(line, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=900)
        assert done.returncode == 0, done.stdout + done.stderr

    return run


def test_a_build_has_a_failed_row_for_each_and_all_else(run, tmp_path):
    settings = [
        f"--set={each}" for each in (*SMALL_FACES, "run.face.deadline_s=15", "run.face.deadline_s_per_gigapixel=1e5")
    ]
    run("build", "footage", "--out", "out", "--address", "local", *BARE, *settings)
    rows = read_ledger(tmp_path / "out/dataset").to_pylist()
    assert {row["source_key"]: (row["outcome"], row["error"]) for row in rows} == {
        "good.mp4": ("kept", None),
        "hangs.mp4": ("failed", "DeadlineExceeded"),
        "kills.mp4": ("failed", "WorkerDied"),
    }
    assert (tmp_path / "out/audit.html").is_file()


def test_a_list_whose_times_are_compared_with_a_deadly_file_is_read(run, tmp_path):
    (tmp_path / "footage/list.csv").write_text("file,start,duration\nkills.mp4,0,1\ngood.mp4,1,2\n")
    run("ingest", "table", "--table", "footage/list.csv", "--out", "manifest.parquet")
    assert (tmp_path / "manifest.parquet").is_file()
