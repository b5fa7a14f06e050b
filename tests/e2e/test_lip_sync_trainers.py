"""LatentSync's and MuseTalk's own loaders read the default exports, and LatentSync's mask fits them.

The trainers are not in the package registry, so the variables ``LATENTSYNC`` and ``MUSETALK`` must name checkouts (tried
at a229c39 and 0a89dec). MuseTalk's loader also needs the program ``ffmpeg``.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e import trainer_setup
from tests.e2e.command import faceloom
from tests.e2e.trainer_setup import REPEATED_SPEECH, install

pytestmark = pytest.mark.slow

footage = trainer_setup.footage
PACKAGES = (
    *trainer_setup.PACKAGES,
    *("omegaconf==2.4.0", "kornia==0.9.0", "kornia-rs==0.2.0", "imageio==2.38.1"),
    *("dlib-bin==20.0.1.post1", "face-recognition-models==0.3.0"),
)


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    return install(tmp_path_factory.mktemp("packages"), PACKAGES)


@pytest.fixture
def checkout(trainer):
    if not (folder := os.environ.get(trainer.upper())):
        pytest.skip(f"set {trainer.upper()} to a checkout of the trainer")
    return folder


@pytest.fixture
def export(trainer, checkout, footage, tmp_path):
    settings = (word for setting in (*REPEATED_SPEECH, "crop.max_upscale=8") for word in ("--set", setting))
    faceloom("build", footage, "--out", tmp_path / "my takes", "--for", trainer, *settings)
    return tmp_path / "my takes/export"


@pytest.fixture
def report(checkout, export, tmp_path, request):
    """A function that runs one task of ``lip_sync_loading.py``."""

    def report(task):
        line = [sys.executable, "-P", "-B", Path(__file__).with_name("lip_sync_loading.py"), task, checkout, export]
        environment = request.getfixturevalue("environment")
        # LatentSync's loader never returns if it rejects the only video.
        done = subprocess.run(line, env=environment, cwd=tmp_path, capture_output=True, text=True, timeout=900)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout.splitlines()[-1])

    return report


def list_draws(draws, export):
    """What each stage has drawn, after checking that it has drawn from every clip."""
    clips = sorted(path.stem for path in export.glob("clips/*.mp4"))
    assert clips
    for stage in {draw["stage"] for draw in draws}:
        assert sorted(draw["clip"] for draw in draws if draw["stage"] == stage) == clips
    return {(draw["stage"], *draw["shape"], *draw["mel"]) for draw in draws}


@pytest.mark.parametrize("trainer", ["latentsync"])
def test_latentsync_loads_every_clip_in_every_configuration_and_its_mask_fits(export, report):
    assert list_draws(report("latentsync"), export) == {
        *((stage, 16, 3, 256, 256, 0) for stage in ("stage1", "stage1_512")),  # These have an empty spectrogram.
        *((stage, 16, 3, 256, 256, 1, 80, 52) for stage in ("stage2", "stage2_512", "stage2_efficient")),
        *((f"syncnet_16_{name}", 16, 3, 256, 256, 1, 80, 52) for name in ("latent", "pixel", "pixel_attn")),
        ("syncnet_25_pixel", 25, 3, 256, 256, 1, 80, 80),
    }
    clips = report("mask")
    assert sum(clip["fitting"] for clip in clips) >= 0.99 * sum(clip["frames"] for clip in clips) > 0


@pytest.mark.parametrize("trainer", ["musetalk"])
def test_musetalk_loads_every_clip_in_both_stages(export, report):
    assert list_draws(report("musetalk"), export) == {
        ("stage1", 1, 3, 256, 256, 1, 80, 52),
        ("stage2", 16, 3, 256, 256, 1, 80, 52),
    }
