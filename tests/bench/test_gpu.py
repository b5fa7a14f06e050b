"""How the paths are run and reported, with paths that need no torch; and each real one once, tiny and on the CPU."""

import importlib
import json
import subprocess
import sys
from importlib.util import find_spec
from multiprocessing.connection import Connection
from types import SimpleNamespace

import pytest

from bench.training import gpu
from bench.training.gpu import Attempt
from bench.training.gpu_paths import packages
from bench.training.gpu_paths.finding import Finding, compare
from faceloom import config
from faceloom.training.config import TrainConfig
from faceloom.training.networks.guider import LandmarkGuider


def attempts(*what: str) -> list[Attempt]:
    return [Attempt(each, "tests.bench.trying_path", each) for each in what]


def test_a_path_that_fails_is_one_row_and_the_others_go_on():
    found = list(gpu.run(attempts("work", "raise", "die", "work", "poisoned"), "cpu", 60))
    assert [finding.path for finding in found] == ["work", "raise", "die", "work", "poisoned"]
    errors = ["RuntimeError: CUDA error: an illegal memory access", "its process died"]
    assert [finding.error for finding in found] == [None, *errors, None, None]
    assert found[1].seconds == 0.5  # what was found before it failed
    assert "Traceback" in found[1].trace


def test_one_that_hangs_leaves_time_for_the_next_and_what_is_left_out_is_told(monkeypatch):
    monkeypatch.setattr(gpu, "LEAST_S", 3.0)
    # Time passes only while an attempt hangs, however long a process takes to start.
    sent, waited_s, send, poll = [], [], Connection.send, Connection.poll

    def wait(connection, limit_s):
        if sent[-1].argument != "hang":
            return poll(connection, None)
        waited_s.append(limit_s)
        return poll(connection, 0)

    monkeypatch.setattr(Connection, "send", lambda connection, each: sent.append(each) or send(connection, each))
    monkeypatch.setattr(Connection, "poll", wait)
    monkeypatch.setattr(gpu, "time", SimpleNamespace(monotonic=lambda: sum(waited_s)))
    hung, worked, _, last = gpu.run(attempts("hang", "work", "hang", "work"), "cpu", 8)
    assert hung.error == "took more than 4 s"
    assert last.error == "left out, because the time is up"
    assert worked.error is None
    assert waited_s == [4, 2]


def test_stages_are_those_of_the_packaged_configuration():
    stages = [stage.name for name in ("skyreels_a1", "lora") for stage in config.load(TrainConfig, name).stages]
    assert [each.argument for each in gpu.PATHS if each.module.endswith("stages")] == stages


@pytest.mark.parametrize("path", ["VAE encodes tiles", "step of stage motion"])
def test_a_path_finds_its_time_and_that_the_cpu_agrees_with_itself(path):
    each = next(each for each in gpu.PATHS if each.path == path)
    finding = each.finding()
    importlib.import_module(each.module).attempt(finding, "cpu", each.argument)
    assert finding.seconds > 0
    assert finding.difference < 1e-6
    assert finding.compared_with == "CPU"


@pytest.mark.parametrize(("name", "encodings"), [("selective", 0), ("auto", 0), ("new", 3), ("known", 2)])
def test_a_choice_gives_the_plain_step_and_only_a_known_clip_spares_the_guider(name, encodings, monkeypatch):
    calls, forward = [], LandmarkGuider.forward
    monkeypatch.setattr(LandmarkGuider, "forward", lambda *arguments: calls.append(1) or forward(*arguments))
    (each,) = (each for each in gpu.PATHS if each.argument == name)
    finding = each.finding()
    importlib.import_module(each.module).attempt(finding, "cpu", name)
    assert (finding.difference, finding.compared_with) == (0, "plain step")
    assert finding.seconds > 0
    assert len(calls) == encodings, "of a plain step and two timed ones"


@pytest.mark.parametrize("name", [each.argument for each in gpu.PATHS if each.module.endswith("goals")])
def test_a_goal_is_timed_beside_its_baseline(name):
    finding = Finding(name, "small")
    importlib.import_module("bench.training.gpu_paths.goals").attempt(finding, "cpu", name)
    assert finding.ratio == finding.seconds / finding.baseline_s > 0
    assert f"{finding.ratio:.2f}" in gpu.table([finding])


def test_a_merged_adapter_is_compared_with_the_one_that_was_trained():
    finding = Attempt("adapter", "bench.training.gpu_paths.adapter").finding()
    importlib.import_module("bench.training.gpu_paths.adapter").attempt(finding, "cpu", "")
    assert finding.difference < 1e-3


def test_the_checkpoint_of_a_busy_device_is_compared_with_what_was_saved():
    finding = Attempt("checkpoint", "bench.training.gpu_paths.checkpoint").finding()
    importlib.import_module("bench.training.gpu_paths.checkpoint").attempt(finding, "cpu", "")
    assert (finding.difference, finding.compared_with) == (0, "what was saved")


@pytest.mark.slow
def test_all_small_paths_work_on_the_cpu_and_are_in_the_table_and_the_file(tmp_path):
    command = [
        sys.executable,
        "-m",
        "bench.gpu",
        "--device",
        "cpu",
        "--minutes",
        "18",
        "--json",
        tmp_path / "found.json",
    ]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout
    found = json.loads((tmp_path / "found.json").read_text())["paths"]
    assert [row["path"] for row in found] == [each.path for each in gpu.PATHS]
    assert all(row["path"] in ended.stdout and row["seconds"] > 0 for row in found)
    assert all(row["baseline_s"] or row["difference"] < 1e-3 for row in found)


def test_a_result_that_differs_is_a_failure_and_so_is_one_that_is_not_a_number():
    finding = Finding("path", "small")
    compare(finding, "CPU", [1.0, 2.001], [1.0, 2.0])
    assert finding.difference == pytest.approx(0.0005)
    for other in (2.1, float("nan")):
        with pytest.raises(ArithmeticError, match="from that of the CPU"):
            compare(finding, "CPU", [1.0, other], [1.0, 2.0])


def test_all_missing_packages_are_named_at_once_as_pip_calls_them(monkeypatch):
    absent = {"av", "cv2", "diffusers"}
    there = find_spec
    monkeypatch.setattr(packages, "find_spec", lambda name: None if name in absent else there(name))
    named = ["av", "diffusers", "opencv-python-headless"]
    assert packages.missing_packages("bench.training.gpu_paths.stages") == named
    (finding,) = gpu.run([Attempt("step", "bench.training.gpu_paths.stages")], "cpu", 60)
    assert finding.error == f"needs packages: pip install {' '.join(named)}"


def test_the_table_has_what_was_found_and_the_error_below_it():
    failed = Finding("VAE", "full", first_s=12.34, mfu=0.415, error="OutOfMemoryError: tried to allocate 30 GiB")
    lines = gpu.table(
        [Finding("RAFT", "small", seconds=0.0312, difference=2e-5, compared_with="CPU"), failed]
    ).splitlines()
    assert lines[1].split() == ["RAFT", "small", "0.031", "2.0e-05", "CPU"]
    assert lines[2].split() == ["VAE", "full", "12.3", "41.5%"]
    assert lines[3].strip() == failed.error
