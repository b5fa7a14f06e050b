"""DiffSynth-Studio's own package trains on exports, with the arguments that Faceloom prints."""

import json
import math
import os
import shlex
import subprocess
import sys
from pathlib import Path

import av
import cv2
import numpy as np
import pytest
from safetensors.numpy import load_file

from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests.demo_man import man
from tests.e2e.command import BARE, curate, faceloom

pytestmark = pytest.mark.slow

# What DiffSynth-Studio needs beside Faceloom's packages. They go into a temporary folder, not into the environment.
DIFFSYNTH = (
    *("diffsynth==2.1.12", "einops==0.8.2", "ftfy==6.3.1", "imageio==2.39.0", "imageio-ffmpeg==0.8.2"),
    *("modelscope==1.40.3", "modelscope-hub==0.5.1", "peft==0.22.0", "sentencepiece==0.2.3", "wcwidth==0.9.6"),
)
# Without weight decay, only a gradient changes a weight.
LORA = "--lora_base_model dit --lora_target_modules q,k,v,o,ffn.0,ffn.2 --lora_rank 4 --num_epochs 1 --weight_decay 0"


@pytest.fixture(scope="module")
def diffsynth(tmp_path_factory):
    """The environment of a process that has DiffSynth-Studio, from the package registry, beside Faceloom's packages."""
    folder = tmp_path_factory.mktemp("diffsynth")
    online = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--target", str(folder)]
    subprocess.run([*install, *DIFFSYNTH], env=online, check=True, timeout=600)
    return online | {"PYTHONPATH": str(folder)}


@pytest.fixture(scope="module")
def two_shapes(tmp_path_factory):
    """A dataset of the talking man in a landscape and in an upright video."""
    folder = tmp_path_factory.mktemp("two_shapes")
    frames, fps = man()
    clips = []
    for name, cut in {"wide": frames[:, 8:116], "upright": frames[:, :, 34:130]}.items():
        large = np.stack([cv2.resize(frame, None, fx=2, fy=2) for frame in cut])
        (folder / f"{name}.mp4").write_bytes(encode_sample(large, fps, None, SampleVideoConfig(preset="ultrafast")))
        clips.append(Clip("test", name, str(folder / f"{name}.mp4")))
    write_manifest(clips, folder / "manifest.parquet")
    curate(folder / "manifest.parquet", folder / "dataset", *BARE)
    return folder / "dataset"


def exported(dataset, out, *options):
    """Export, and return the arguments that are printed for the trainer."""
    told = faceloom(
        *("export-clips", dataset, "--caption", "he talks", "--out", out, *options),
        environment={"COLUMNS": "2000"},
    )
    (line,) = [line for line in told.stdout.splitlines() if line.startswith("for the trainer: ")]
    return shlex.split(line.removeprefix("for the trainer: "))


def trained(environment, out, *arguments):
    """The report of one epoch."""
    program = Path(__file__).with_name("diffsynth_training.py")
    line = [sys.executable, "-P", program, *LORA.split(), "--output_path", out, *arguments]
    done = subprocess.run(line, env=environment, capture_output=True, text=True, timeout=900)
    assert done.returncode == 0, done.stderr
    return json.loads((out / "report.json").read_text("utf-8"))


def frames_of(path):
    with av.open(str(path)) as video:
        return np.stack([frame.to_ndarray(format="rgb24") for frame in video.decode(video=0)])


@pytest.mark.parametrize(
    ("target", "length", "options", "sizes"),
    [
        pytest.param("diffsynth", 5, (), {(720, 480)}, id="i2v"),
        pytest.param("diffsynth", 5, ("--size", "480p"), {(832, 480), (480, 832)}, id="i2v-480p"),
        # The VAE is most of the cost, and this model runs it three times per step.
        pytest.param("diffsynth:animate1", 9, ("--size", "288x160,160x288"), {(288, 160), (160, 288)}, id="animate"),
    ],
)
def test_diffsynth_trains_on_every_clip_as_exported(target, length, options, sizes, two_shapes, diffsynth, tmp_path):
    export, out = tmp_path / "my clips", tmp_path / "trained"
    animates = target == "diffsynth:animate1"
    printed = exported(two_shapes, export, "--for", target, "--frames", str(length), *options)
    report = trained(diffsynth, out, *printed, *("--trainable_models", "animate_adapter") * animates)

    rows = json.loads((export / "metadata.json").read_text("utf-8"))
    clips = [{column: frames_of(export / row[column]) for column in row.keys() - {"prompt"}} for row in rows]
    by_size = {clip["video"].shape[2:0:-1]: clip for clip in clips}
    assert by_size.keys() == sizes
    assert len(report["steps"]) == len(clips) == len(sizes)
    for number, step in enumerate(report["steps"]):
        given = np.load(out / f"{number}.npz")
        frames, height, width, _ = given["video"].shape
        clip = by_size.pop((width, height))
        assert (frames, step["prompt"]) == (length, "he talks")
        assert step["latents"] == [length // 4 + 1, height // 8, width // 8]
        assert 0 < step["loss"] < math.inf
        assert given.keys() == clip.keys()
        for column, written in clip.items():
            assert given[column].shape == written.shape
            # Two builds of FFmpeg decode them, which may round differently.
            assert np.abs(given[column].astype(int) - written).mean() < 1
        if animates:
            assert given["animate_pose_video"].shape == given["video"].shape
            assert given["animate_pose_video"].max(axis=(1, 2, 3)).min() > 100, "a frame has no skeleton"
            assert given["animate_face_video"].shape == (length, 512, 512, 3)

    saved = load_file(out / "epoch-0.safetensors")
    assert all(np.isfinite(weight).all() for weight in saved.values())
    learners = ["self_attn.q.lora_B", "cross_attn.k.lora_B", "ffn.2.lora_B"]
    learners += ["pose_patch_embedding.weight", "face_encoder.conv1_local.conv.weight"] * animates
    assert [name for name in learners if not any(name in changed for changed in report["changed"])] == []
