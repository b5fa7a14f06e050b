"""VideoX-Fun's own loaders read the default exports for its audio-driven models.

The trainer is not in the package registry, so the variable ``VIDEOX_FUN`` must name a checkout (tried at 804a425).
"""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from tests.e2e.command import SMALL_FACES, faceloom
from tests.e2e.test_journey import film, speech

pytestmark = pytest.mark.slow

# What the loaders need beside Faceloom's packages. They go into a temporary folder, not into the environment.
PACKAGES = (
    *(
        "librosa==0.11.0",
        "func_timeout==4.3.5",
        "einops==0.8.2",
        "soundfile==0.14.0",
        "soxr==1.2.0",
        "audioread==3.1.0",
    ),
    *("lazy_loader==0.6", "numba==0.68.1", "llvmlite==0.50.0", "decorator==5.3.2", "joblib==1.6.0", "cffi==2.1.1"),
    *("numpy==2.5.5", "pooch==1.9.0"),  # Numba refuses a later NumPy.
    *("standard-aifc==3.13.0", "standard-chunk==3.13.0", "standard-sunau==3.13.0", "audioop-lts==0.3.1"),
)
# The joins of the repeated recording must not count as cuts or as a loop.
REPEATED_SPEECH = (
    *(*SMALL_FACES, "edits.find=false", "edits.replays=false", "run.face.workers=1"),
    *("continuity.min_lasting_ratio=0", "continuity.min_sudden_ratio=0"),
)


def install(folder, packages):
    """Install packages into a folder, and return the environment of a process that can import them."""
    online = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--target", str(folder)]
    subprocess.run([*pip, *packages], env=online, check=True, timeout=600)
    return online | {"PYTHONPATH": str(folder)}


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


@pytest.fixture(scope="module")
def footage(tmp_path_factory):
    """A man who speaks for 13 s. The recording is shorter, so it is played three times."""
    folder = tmp_path_factory.mktemp("footage")
    frames, sound = speech()
    film(folder / "talk.mp4", np.concatenate([frames] * 3), np.tile(sound, 3))
    return folder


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
