"""A build on a machine that has nothing but what ``faceloom models fetch`` brought for it."""

import os
import subprocess
import sys

import pyarrow.parquet as pq
import pytest

from faceloom.weights import models
from tests.curation.audio.tiny_whisper import random_whisper
from tests.e2e.command import environment_with
from tests.e2e.speaking_man import film, speech
from tests.hub import serving

pytestmark = pytest.mark.e2e

# The pinned files come from this machine's cache, not from their makers.
FETCH = """
import shutil, sys
from faceloom import cli
from faceloom.weights import models

def fetch(names, _report):
    models.cache_folder().mkdir(parents=True, exist_ok=True)
    return {{name: shutil.copy({paths}[name], models.cache_folder() / models.files()[name].file) for name in names}}

models.fetch = fetch
cli.main(sys.argv[1:])
"""


def python(*arguments, **variables):
    done = subprocess.run([sys.executable, *arguments], env=environment_with(variables), capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_build_for_a_trainer_with_audio_needs_no_download_after_the_fetch(tmp_path):
    for name in ("footage", "whisper"):
        (tmp_path / name).mkdir()
    film(tmp_path / "footage/talk.mp4", *speech())
    random_whisper(tmp_path / "whisper")
    whisper = models.hub_models()["whisper-small"]
    caches = {"XDG_CACHE_HOME": str(tmp_path / "cache"), "HF_HUB_CACHE": str(tmp_path / "hub"), "FACELOOM_MODELS": ""}
    options = ("--for", "ltx2", "--config", "demo", "--set", "sample_video.preset=ultrafast")
    options += ("--set", "run.face.workers=1", "--set", "run.flow.workers=1")
    paths = {name: str(models.model_path(name, "this test")) for name in models.files()}
    with serving() as server:
        files = {file.name: file.read_bytes() for file in (tmp_path / "whisper").iterdir()}
        server.publish(whisper.hub_id, whisper.revision, files)
        online = {"HF_HUB_OFFLINE": "0", "HF_ENDPOINT": server.url, "HF_HUB_DISABLE_TELEMETRY": "1"}
        python("-c", FETCH.format(paths=paths), "models", "fetch", *options, **caches, **online)

    # Tests have neither pip's index nor the hub. The workers of a cluster that the command starts have its caches.
    assert (os.environ["PIP_NO_INDEX"], os.environ["HF_HUB_OFFLINE"]) == ("1", "1")
    build = ("build", tmp_path / "footage", "--out", tmp_path / "out", "--frames", "97", "--size", "256x256", *options)
    python("-m", "faceloom", *build, **caches, RAY_ADDRESS="local")
    assert pq.read_table(tmp_path / "out/export/outcomes")["outcome"].to_pylist() == ["exported"]
