"""``faceloom doctor``, on this machine and with parts of it stood in for."""

import getpass
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from faceloom.cli import doctor
from faceloom.errors import UserError
from faceloom.host import installation, machine
from faceloom.host.machine import Gpu
from faceloom.weights import models
from tests.weights.conftest import CONTENT

ROOT = Path(__file__).parents[2]


@pytest.fixture(autouse=True)
def cpu_machine(monkeypatch):
    monkeypatch.setattr(machine, "gpus", tuple)
    monkeypatch.setattr(doctor, "map_in_subprocesses", lambda *_: [([], [])])  # see test_broken_installation.py


def put(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)


def report(run) -> dict:
    code, out, _ = run("doctor", "--json")
    assert code == 0
    return json.loads(out)


def test_the_report_is_for_strangers(run, tmp_path, monkeypatch):
    home = tmp_path / "home" / "anna"
    (home / "secret-project").mkdir(parents=True)
    monkeypatch.chdir(home / "secret-project")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("FACELOOM_MODELS", str(home))
    monkeypatch.setenv("HF_TOKEN", "hf_hunter2")
    _, out, _ = run("doctor", "--json")
    assert not [word for word in ("anna", "secret", "hunter2", str(tmp_path), getpass.getuser() + "/") if word in out]


def test_missing_models_are_told_with_the_command_that_gets_them(run, registry, monkeypatch):
    monkeypatch.setattr(
        "faceloom.curation.planning.model_files.weights", lambda _config: dict.fromkeys(registry, "a key")
    )
    (row,) = [row for row in report(run)["models"] if "curate" in row["needed_by"] and "RAFT" in row["models"]]
    assert not row["ready"]
    assert row["get"].endswith("faceloom models fetch weights-a weights-b")
    assert row["get"] in " ".join(run("doctor")[1].split())
    for name, row in registry.items():
        put(models.cache_folder() / row.file, CONTENT[name])
    (row,) = [row for row in report(run)["models"] if "RAFT" in row["models"]]
    assert row["ready"]


def test_what_is_told_depends_on_the_gpu(run, monkeypatch):
    _, without, _ = run("doctor")
    assert re.search(r"^GPU +none", without, re.M)
    assert "chooses cheaper settings for CPUs" in without
    monkeypatch.setattr(machine, "list_installed_gpus", lambda: (Gpu("NVIDIA H200", 143771, 141000, "470.1"),))
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "GPU-gone")
    assert "CUDA_VISIBLE_DEVICES hides the GPU" in run("doctor")[1]
    monkeypatch.setattr(machine, "gpus", machine.list_installed_gpus)
    monkeypatch.setattr(installation, "_read_torch_cuda_version", lambda: "13.0")
    _, out, _ = run("doctor")
    assert "NVIDIA H200, 140.4 GiB, 137.7 GiB free, driver 470.1" in out
    assert "chooses cheaper settings for CPUs" in out
    assert "too old for the installed torch" in out
    assert "CUDA_VISIBLE_DEVICES hides the GPU" not in out
    monkeypatch.setattr(machine, "gpus", lambda: (Gpu("NVIDIA H200", 143771, 141000, "580.1"),))
    _, out, _ = run("doctor")
    assert "uses the GPU automatically" in out
    assert "the whole model stays on the GPU" in out


def test_only_what_all_work_needs_makes_it_fail(run, registry, monkeypatch):
    put(models.cache_folder() / registry["weights-a"].file, b"rotten")
    code, out, error = run("doctor")
    assert code == 1
    assert "cores" in out
    assert "fix this with: faceloom models fetch weights-a" in error
    monkeypatch.setattr(installation, "faults", lambda: iter(["av is not installed"]))
    code, out, _ = run("doctor", "--json")
    assert (code, json.loads(out)["broken"][0]) == (1, "av is not installed")


def test_a_machine_without_a_folder_for_models_still_gets_its_report(run, monkeypatch):
    def refuse() -> Path:
        raise UserError("no folder")

    monkeypatch.setattr(models, "cache_folder", refuse)
    monkeypatch.setattr("faceloom.cli.doctor.cache_folder", refuse)
    code, out, error = run("doctor")
    assert (code, "cores" in out) == (1, True)
    assert "set XDG_CACHE_HOME" in error


def test_commands_that_get_models_are_those_of_the_docs():
    pages = "".join(page.read_text("utf-8") for page in (ROOT / "docs").rglob("*.md"))
    commands = [state.get for state in doctor._model_states() if state.get.startswith("hf download")]
    assert commands
    assert [command for command in commands if command not in pages] == []


def test_it_answers_without_importing_what_takes_seconds():
    code = "import sys; from faceloom import cli; from faceloom.host import machine\n"
    code += "machine.gpus = lambda: (machine.Gpu('H200', 99, 99, '999'),)\n"
    code += "try: cli.main(['doctor'])\nexcept SystemExit: pass\n"
    code += "print(*sorted({'torch', 'ray', 'diffusers', 'transformers'} & set(sys.modules)), file=sys.stderr)"
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert ended.stderr.strip() == ""


@pytest.mark.parametrize(
    ("name", "capabilities", "animated", "trained"),
    [("NVIDIA T1000", [75], "fp16", "fp32"), ("Tesla V100-SXM2", [], "fp16", "fp32"), ("L4", [89], "bf16", "bf16")],
)
def test_the_precision_is_named(run, monkeypatch, name, capabilities, animated, trained):
    monkeypatch.setattr(machine, "gpus", lambda: (Gpu(name, 15360, 15000, "580.1"),))
    monkeypatch.setattr(machine, "read_capabilities", lambda: capabilities)
    monkeypatch.setattr(installation, "_read_torch_cuda_version", lambda: "13.0")
    expected = report(run)["expect"]
    assert f"needed in {animated}" in expected["animate"]
    assert expected["train"].startswith(f"in {trained}")
