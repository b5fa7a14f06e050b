"""What a build does not do before its first clip."""

import shutil
import subprocess
import sys

import pytest
import ray

from tests import fetched
from tests.e2e.command import FRESH, environment_with

SLOW = {
    "torch",
    "onnxruntime",
    "transformers",
    "scenedetect",
    "scipy.special",
    "scipy.sparse",
    "scipy.linalg",
    "duckdb",
}
WORKERS = """
import gc, sys
from faceloom.builder.recipe import BuildRecipe
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.curation.execution.workers import FaceWork, FlowWork

config = BuildRecipe("musubi").make_config()
FlowWork(config), FaceWork(type(config)())
assert "torch" not in sys.modules and gc.isenabled()
FaceWork(config)  # a build's checks need it
"""


def imported(code, folder):
    command = [sys.executable, "-P", "-c", f"{code}\nimport sys; print(*sys.modules)"]
    done = subprocess.run(command, cwd=folder, env=environment_with(FRESH), stdout=subprocess.PIPE, check=True)
    return set(done.stdout.decode().split())


def test_the_driver_starts_without_what_only_workers_or_the_audit_page_need(tmp_path):
    assert imported("import faceloom.cli.build, faceloom.builder.runner", tmp_path) & SLOW == set()


def test_workers_import_only_what_their_settings_need(tmp_path):
    fetched.model("face_landmarker")
    assert imported(WORKERS, tmp_path) & {"transformers", "timm", "duckdb"} == set()


@pytest.fixture
def footage(tmp_path, monkeypatch):
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.setattr(ray, "init", lambda **_: pytest.fail("Ray was started"))
    monkeypatch.setattr("faceloom.runtime.executor.LocalActor.__init__", lambda *_: pytest.fail("a worker was started"))
    return shutil.copy(fetched.model("demo/man.mp4"), tmp_path)


def test_a_plan_starts_no_ray_and_counts_the_hardware_as_ray_does(run, footage, tmp_path, monkeypatch):
    monkeypatch.setenv("RAY_OVERRIDE_RESOURCES", f'{{"CPU": 6, "GPU": 0, "memory": {64 << 30}}}')
    code, told, _ = run("build", footage, "--out", tmp_path / "out", "--plan")
    assert code == 0
    assert "6 for face analysis, 6 for optical flow on CPUs (available: 6 CPU, 0 GPU, 64 GiB for workers)" in told


def test_nor_does_the_plan_of_curate(run, footage, tmp_path):
    manifest = tmp_path / "manifest.parquet"
    assert run("ingest", "folder", "--root", tmp_path, "--out", manifest)[0] == 0
    code, told, _ = run("curate", "--manifest", manifest, "--out", tmp_path / "out", "--plan")
    assert (code, "1 in 1 block" in told) == (0, True)


def test_a_plan_without_flow_has_no_flow_workers(run, footage, tmp_path):
    told = run("build", footage, "--for", "musubi", "--out", tmp_path / "out", "--plan")[1]
    assert " for face analysis (available:" in told
