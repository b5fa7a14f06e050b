"""Mounts, proxies, stores, drivers and terminals as users have them."""

import errno
import os
import pty
import re
import subprocess
import sys
import zipfile
from contextlib import closing
from pathlib import Path

import pytest
import torch

from faceloom.builder.recipe import BuildRecipe
from faceloom.config import load
from faceloom.curation.config import CurationConfig, with_measures
from faceloom.curation.planning.hardware import ClusterHardware, describe_cpu_whisper
from faceloom.errors import UserError
from faceloom.host import installation, machine
from faceloom.host.messages import cpu_time as _cpu_time
from faceloom.shards.cache import ShardCache
from faceloom.storage.location import location
from faceloom.storage.runs import run_as_driver
from faceloom.storage.source_cache import SourceCache
from faceloom.storage.whole_files import read_bytes, write_atomic
from faceloom.training.config import TrainConfig
from faceloom.training.estimates.on_cpus import warn_if_large_for_cpu
from faceloom.training.estimates.plan import plan
from tests.s3 import error


def test_a_temporary_folder_without_locks_holds_scratch_files_and_indexes(tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOSYS, "Function not implemented")

    monkeypatch.setattr("fcntl.flock", refuse)
    with closing(SourceCache(str(tmp_path), "run")) as one:
        with closing(SourceCache(str(tmp_path), "run")) as other:
            copies = [each.fetch("a", lambda file: file.write_text("x")) for each in (one, other)]
            assert [each.read_text() for each in copies] == ["x", "x"]
        assert copies[0].exists()
    with zipfile.ZipFile(tmp_path / "all.zip", "w") as archive:
        archive.writestr("a.mp4", b"video")
    assert read_bytes(location(f"{tmp_path}/all.zip!/a.mp4")) == b"video"
    with pytest.raises(UserError, match=r"needs file locks.* data\.cache"):
        ShardCache(tmp_path / "cache", 100).open((tmp_path / "all.zip").as_uri(), "0" * 64)


@pytest.mark.parametrize("in_file", [False, True])
def test_text_settings_stay_text(tmp_path, in_file):
    given = ["measures.transcript.language=no", "measures.cover=off", "storage.scratch=1.10", "video.vet=yes"]
    (file := tmp_path / "mine.yaml").write_text(
        "curate: {measures: {transcript: {language: no}, cover: off}, storage: {scratch: 1.10}, video: {vet: yes}}"
    )
    config = with_measures(load(CurationConfig, str(file)) if in_file else load(CurationConfig, None, given))
    assert (config.measures["transcript"]["language"], "cover" in config.measures) == ("no", False)
    assert (config.storage.scratch, config.video.vet) == ("1.10", True)


def test_a_socks_proxy_that_cannot_be_used_is_named(tmp_path):
    variables = {name: value for name, value in os.environ.items() if "proxy" not in name.lower() and "HF_" not in name}
    variables |= {"all_proxy": "socks://127.0.0.1:9", "HF_HOME": str(tmp_path), "HF_ENDPOINT": "http://127.0.0.1:9"}
    command = [sys.executable, "-m", "faceloom", "models", "fetch", "whisper-small"]
    assert "unset all_proxy" in subprocess.run(command, env=variables, capture_output=True, text=True).stderr


@pytest.mark.parametrize(
    ("ignored", "launched", "stops"), [(False, False, True), (True, True, True), (True, False, False)]
)
def test_a_hang_up_asks_training_to_stop_unless_it_runs_alone_under_nohup(ignored, launched, stops):
    from faceloom.training.distributed.stop import Stop, signal

    if not (child := os.fork()):
        code = 2
        try:
            terminal, own = pty.openpty()
            os.dup2(own, 1)
            os.environ.update({"TORCHELASTIC_RUN_ID": "1"} if launched else {})
            signal.signal(signal.SIGHUP, signal.SIG_IGN if ignored else signal.SIG_DFL)
            with Stop() as stop:
                os.close(terminal)
                signal.raise_signal(signal.SIGHUP)
                code = stop.requested and os.write(1, b"x")
        finally:
            os._exit(code)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == stops


def test_another_store_gets_no_crc(s3):
    headers = []
    with s3.fault("PUT", lambda request, _: headers.extend(request.environ)):
        write_atomic(location("s3://footage/a"), b"x")
    assert headers
    assert [each for each in headers if "CHECKSUM" in each or "TRAILER" in each] == []


def test_a_store_that_rejects_every_checksum_fails_at_once(s3, monkeypatch):
    monkeypatch.setattr("faceloom.storage.guard._written", set())
    with run_as_driver(60), s3.fault("PUT", error("400 Bad Request", "XAmzContentSHA256Mismatch")):
        assert not location("s3://footage/a").exists()
        with pytest.raises((OSError, UserError), match=r"^(?!gave up).*rejects the checksum"):
            write_atomic(location("s3://footage/a"), b"x")


@pytest.mark.parametrize(
    ("driver", "capability", "works", "told"),
    [
        ("535.1", 80, False, "too old.*torch==2.14.1[+]cu126"),
        ("535.1", 80, True, "None"),
        ("580.1", 70, True, "capability 7.0.*cu126"),
        ("570.1", 120, False, "update the driver"),
        ("580.1", 121, True, "None"),
    ],
)
def test_the_advice_fits_driver_and_gpu(monkeypatch, driver, capability, works, told):
    monkeypatch.setattr(installation, "_read_torch_cuda_version", lambda: "13.0")
    monkeypatch.setattr(machine, "read_capabilities", lambda: [capability])
    monkeypatch.setattr(torch.cuda, "is_available", lambda: works)
    monkeypatch.setattr(torch._C, "_cuda_getArchFlags", lambda: "sm_75 sm_80 sm_90 sm_120", raising=False)
    assert re.search(told, str(installation.cuda_fault(driver)))
    hardware = ClusterHardware([{"CPU": 64.0, "GPU": 8.0}], [machine.Gpu("A800", 81920, 81920, driver)])
    assert re.search(
        told.replace("too old", "core hours.*too old"),
        str(describe_cpu_whisper(BuildRecipe("ltx2").make_config(hardware), hardware)),
    )


def test_the_pins_have_the_advised_torch_and_leave_cuda_to_it():
    pins = (Path(__file__).parents[2] / "constraints.txt").read_text().split()
    assert {f"{name}=={release}" for name, release in installation._TESTED_VERSIONS.items()} <= {*pins}
    assert [each for each in pins if re.match(r"(cuda|nvidia)-.*==", each)] == []


def test_only_a_large_model_on_cpus_is_announced_with_its_time(monkeypatch, caplog):
    monkeypatch.setattr(_cpu_time, "_measure_core", lambda: 1e11)
    warn_if_large_for_cpu(load(TrainConfig, "demo"))
    assert not caplog.text
    warn_if_large_for_cpu(config := load(TrainConfig, "lora"), cores=4)
    gpu_days = sum(stage.hours for stage in plan(config, memory=0).stages) / 24  # at 0.4 of 312 TFLOP/s
    assert int(re.search(r"roughly (\d+) days on 4 cores", caplog.text)[1]) == pytest.approx(312 * gpu_days, rel=0.1)
