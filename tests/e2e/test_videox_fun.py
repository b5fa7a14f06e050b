"""VideoX-Fun's own loaders read the default exports for its audio-driven models.

The trainer is not in the package registry, so the variable ``VIDEOX_FUN`` must name a checkout (tried at 804a425).
"""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e import trainer_setup
from tests.e2e.command import faceloom
from tests.e2e.trainer_setup import PACKAGES, REPEATED_SPEECH, install

footage = trainer_setup.footage

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def load(tmp_path_factory):
    """A function that reads an export with one of the trainer's dataset classes, and returns what each draw held."""
    if not (checkout := os.environ.get("VIDEOX_FUN")):
        pytest.skip("set VIDEOX_FUN to a checkout of VideoX-Fun")
    environment = install(tmp_path_factory.mktemp("packages"), PACKAGES)

    def load(class_name, printed):
        program = Path(__file__).with_name("videox_fun_loading.py")
        line = [sys.executable, "-P", "-B", program, checkout, class_name, *printed]
        done = subprocess.run(line, env=environment, capture_output=True, text=True, timeout=900)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout.splitlines()[-1])

    return load


@pytest.mark.parametrize(
    ("model", "class_name", "frames", "fps"),
    [
        ("s2v", "VideoSpeechControlDataset", 80, 16),
        ("infinitetalk", "VideoSpeechDataset", 81, 25),
        ("flashhead", "VideoSpeechDataset", 33, 25),
    ],
)
def test_the_loader_draws_from_every_take_with_real_motion_frames(
    model, class_name, frames, fps, load, footage, tmp_path
):
    told = faceloom(
        *("build", footage, "--out", tmp_path / "my takes", "--for", f"videox-fun:{model}", "--size", "128x128"),
        *(word for setting in REPEATED_SPEECH for word in ("--set", setting)),
        environment={"COLUMNS": "2000"},
    ).stdout
    (line,) = [line.partition("for the trainer: ")[2] for line in told.splitlines() if "for the trainer: " in line]
    draws = load(class_name, shlex.split(line))

    rows = json.loads((tmp_path / "my takes/export/metadata.json").read_text("utf-8"))
    assert [draw["index"] for draw in draws] == [*range(len(rows))] * 3
    assert {(draw["frames"], draw["fps"], round(draw["audio_s"] * fps)) for draw in draws} == {
        (frames, fps, frames - 1)
    }
    assert max(draw["motion_frames"] for draw in draws) == 73
