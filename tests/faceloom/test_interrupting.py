"""Ctrl-C: once to stop in good order, twice to stop at once."""

import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
from ray.train.torch import TorchTrainer

from faceloom import cli, config
from faceloom.training.job import Job
from faceloom.training.ranks.stop import Stop
from faceloom.training.ray_launch import _Trainer

_SLOW_TO_STOP = """
import signal, time
from faceloom import cli, config

def load(*_):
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
def test_an_interrupted_command_tells_the_one_that_resumes_it(monkeypatch, capsys, line, resumed_by) -> None:
    # Not config.load: the modules that the command imports would keep the patched function for later tests.
    monkeypatch.setattr(config.Section, "model_validate", lambda *_, **__: signal.raise_signal(signal.SIGINT))
    monkeypatch.setattr(sys, "argv", ["/opt/faceloom", *shlex.split(line)])
    with pytest.raises(SystemExit) as ended:
        cli.main()
    assert ended.value.code == 130
    told = capsys.readouterr().err
    assert told == (f"stopped: to continue, run: /opt/faceloom {resumed_by}\n" if resumed_by else "")


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_training_saves_first_and_its_exit_code_names_the_signal(monkeypatch, capsys, number, code) -> None:
    def train(_job: Job) -> bool:
        with Stop() as stop:
            signal.raise_signal(number)
            return not stop.requested

    monkeypatch.setattr("faceloom.training.run.train", train)
    monkeypatch.setattr(sys, "argv", ["/opt/faceloom", "train", "--data", "d", "--out", "r"])
    with pytest.raises(SystemExit) as ended:
        cli.main()
    assert ended.value.code == code
    assert ("--data d --out r --resume" in capsys.readouterr().err) == (code == 130)


def test_ray_train_leaves_interruptions_to_the_command(monkeypatch) -> None:
    assert callable(TorchTrainer._register_sigint_handler)
    _Trainer._register_sigint_handler(None, None)
    assert signal.getsignal(signal.SIGINT) == signal.default_int_handler


@pytest.mark.parametrize(("program", "told"), [(_SLOW_TO_STOP, "stopping\n"), (_SLOW_TO_START, "")])
def test_a_second_interruption_ends_the_process_at_once_and_so_does_one_before_the_start(program, told) -> None:
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=50)
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGINT, told, "")
