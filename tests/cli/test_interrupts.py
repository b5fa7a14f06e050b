"""Ctrl-C and SIGTERM stop a command in good order. A second Ctrl-C stops it at once."""

import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
from ray.train.torch import TorchTrainer

from faceloom import cli, config
from faceloom.runtime.jobs.supervision import Watch
from faceloom.training.distributed.stop import Stop
from faceloom.training.job import Job
from faceloom.training.ray_launch import _RayTrainer
from tests.e2e.command import environment_with, shared_cluster

_SLOW_TO_STOP = """
import signal, time
from faceloom import cli
from faceloom import config

def load(*_, **__):
    try:
        signal.raise_signal(signal.SIGINT)
    finally:
        print("stopping", flush=True)
        signal.raise_signal(signal.SIGINT)
        time.sleep(60)

config.load = load
cli.main(["curate", "--manifest", "m.parquet", "--out", "dataset"])
"""


_SLOW_TO_START = """
import builtins, signal
from faceloom.__main__ import main

def interrupted(name, *more, before=builtins.__import__):
    if name == "faceloom.cli":
        signal.raise_signal(signal.SIGINT)
    return before(name, *more)

builtins.__import__ = interrupted
main()
"""

_ON_RAY = """
import signal
from ray._private import worker
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.runtime.cluster import connect

def connect_terminated(*arguments, before=worker.connect, **named):
    signal.raise_signal(signal.SIGTERM)
    return before(*arguments, **named)

signal.signal(signal.SIGTERM, lambda *_: print("handled", flush=True))
worker.connect = connect_terminated
connect(None)
signal.raise_signal(signal.SIGTERM)
disconnect()
signal.raise_signal(signal.SIGTERM)
"""


@pytest.fixture(autouse=True)
def _handler_is_put_back() -> Iterator[None]:
    before = signal.getsignal(signal.SIGINT)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.parametrize(
    ("line", "resumed_by"),
    [
        ("curate --manifest 'my clips.parquet' --out d", "curate --manifest 'my clips.parquet' --out d"),
        ("encode d --set run.workers=2", "encode d --set run.workers=2"),
        ("train --data d --out r", "train --data d --out r --resume"),
        ("train --resume --data d --out r", "train --resume --data d --out r"),
        ("animate --checkpoint m --batch p.csv --out a", "animate --checkpoint m --batch p.csv --out a"),
        ("animate --checkpoint m --portrait a.jpg --driving b.mp4 --out c.mp4", None),
    ],
)
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_an_interrupted_command_tells_the_one_that_resumes_it(
    monkeypatch, capsys, line, resumed_by, number, code
) -> None:
    before = signal.getsignal(signal.SIGTERM)
    # Not config.load: the modules that the command imports would keep the patched function for later tests.
    monkeypatch.setattr(config.Section, "model_validate", lambda *_, **__: signal.raise_signal(number))
    monkeypatch.setattr(sys, "argv", ["/opt/faceloom", *shlex.split(line)])
    with pytest.raises(SystemExit) as ended:
        cli.main()
    assert (ended.value.code, signal.getsignal(signal.SIGTERM)) == (code, before)
    told = capsys.readouterr().err
    assert told == (f"stopped: to continue, run: /opt/faceloom {resumed_by}\n" if resumed_by else "")


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_training_saves_first_and_its_exit_code_names_the_signal(monkeypatch, capsys, number, code) -> None:
    def train(_job: Job) -> bool:
        with Stop() as stop:
            signal.raise_signal(number)
            return not stop.requested

    monkeypatch.setattr("faceloom.training.trainer.train", train)
    monkeypatch.setattr(sys, "argv", ["/opt/faceloom", "train", "--data", "d", "--out", "r"])
    with pytest.raises(SystemExit) as ended:
        cli.main()
    assert ended.value.code == code
    assert ("--data d --out r --resume" in capsys.readouterr().err) == (code == 130)


def test_an_echo_of_sigterm_spares_the_clean_up_and_a_librarys_error_hides_no_signal(monkeypatch, tmp_path) -> None:
    cleaned = []

    def work(*_, **__):
        try:
            with Watch("curate", tmp_path / "driver.json", tmp_path, print):
                signal.raise_signal(signal.SIGTERM)
        except KeyboardInterrupt:
            signal.raise_signal(signal.SIGTERM)
            cleaned.append(list(tmp_path.iterdir()))
            raise RuntimeError("Query interrupted") from None

    monkeypatch.setattr(config.Section, "model_validate", work)
    with pytest.raises(SystemExit) as ended:
        cli.main(["encode", "d"])
    assert (ended.value.code, cleaned) == (143, [[]])


def test_a_program_keeps_its_handler_while_ray_starts_runs_and_ends() -> None:
    environment = environment_with(shared_cluster())
    done = subprocess.run([sys.executable, "-c", _ON_RAY], env=environment, capture_output=True, text=True, timeout=300)
    assert (done.returncode, done.stdout) == (0, "handled\n" * 3), done.stderr
    assert "SIGTERM" not in done.stderr


def test_ray_train_leaves_interruptions_to_the_command(monkeypatch) -> None:
    assert callable(TorchTrainer._register_sigint_handler)
    _RayTrainer._register_sigint_handler(None, None)
    assert signal.getsignal(signal.SIGINT) == signal.default_int_handler


@pytest.mark.parametrize(("program", "told"), [(_SLOW_TO_STOP, "stopping\n"), (_SLOW_TO_START, "")])
def test_a_second_interruption_ends_the_process_at_once_and_so_does_one_before_the_start(program, told) -> None:
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=50)
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGINT, told, "")
