"""What a new user does first, with an installed wheel and outside the checkout. ``make test-install`` runs it."""

import shutil
import subprocess
import sys
import tempfile
from contextlib import chdir
from pathlib import Path

import faceloom
from faceloom.shards.video import decode_video
from faceloom.weights.models import model_path

# SigLIP is a large download. The cheapest flow still runs torch in a worker.
SETTINGS = ("face.encoder=patches", "flow.model=raft-small", "flow.scale=0.25", "flow.iterations=2")


def run(*arguments):
    subprocess.run([Path(sys.executable).with_name("faceloom"), *arguments], check=True, timeout=1200)


def main():
    assert Path(faceloom.__file__).is_relative_to(sys.prefix), "this is the checkout, not the wheel"
    Path("footage").mkdir()
    shutil.copy(model_path("demo/woman.mp4", "the test"), "footage/woman.mp4")
    run("doctor")
    run("build", "footage", "--out", "talks", "--for", "musubi", *(f"--set={each}" for each in SETTINGS))
    run("verify", "talks")
    sample = faceloom.open("talks").sample(0)
    assert decode_video(sample["video.mp4"]).shape[1:] == (480, 720, 3)
    assert sample["flow.npy"].any()
    assert {len(decode_video(clip.read_bytes())) for clip in Path("talks/export").rglob("*.mp4")} == {81}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        main()
