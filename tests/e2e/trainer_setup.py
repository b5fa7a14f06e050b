"""The packages, footage and settings with which tests run the loaders of other trainers."""

import os
import subprocess
import sys

import numpy as np
import pytest

from tests.e2e.command import SMALL_FACES
from tests.e2e.speaking_man import film, speech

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
def footage(tmp_path_factory):
    """A man who speaks for 13 s. The recording is shorter, so it is played three times."""
    folder = tmp_path_factory.mktemp("footage")
    frames, sound = speech()
    film(folder / "talk.mp4", np.concatenate([frames] * 3), np.tile(sound, 3))
    return folder
