"""The commands that a real build prints at its end can be run as they are."""

import re
import shlex

import pytest

from tests.e2e.command import BARE, faceloom

pytestmark = pytest.mark.e2e


def test_the_advice_after_a_build_is_accepted_in_the_printed_order(footage, tmp_path, run, monkeypatch):
    def find_command(name, output):
        (line,) = re.findall(rf": faceloom ({name} .*)", output)
        return shlex.split(line)

    options = ("--config", "demo", "--set", "window.most=1", "--set", "run.face.workers=1", *BARE)
    build = ("build", footage["talking_man.mp4"].path, "--out", tmp_path / "my build", *options)
    summary = faceloom(*build, environment={"CUDA_VISIBLE_DEVICES": ""}).stdout
    assert "with only 1 person, there are too few people to tell" in summary

    monkeypatch.chdir(tmp_path)
    assert run(*find_command("people", summary))[0] == 0
    assert run(*find_command("shards", summary))[0] == 0
    assert run(*find_command("add", summary), "--plan")[0] == 0
    encoded = faceloom(*find_command("encode", summary), environment={"CUDA_VISIBLE_DEVICES": ""}).stdout
    assert run(*find_command("add", summary), "--plan")[0] == 0, "also after the next: line"
    code, _, error = run(*find_command("train", encoded), "--plan")
    assert code == 0, error
