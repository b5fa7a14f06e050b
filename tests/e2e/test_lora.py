"""Training and fine-tuning by their commands, from real clips to a video and its scores."""

import json
import shlex
import shutil

import pytest

from faceloom.shards.video import decode_video
from tests import videos
from tests.animation.exports import save_export
from tests.demo_man import Variation
from tests.e2e.command import CHEAP_SETTINGS, faceloom, shared_cluster
from tests.e2e.speaking_man import STEPS
from tests.e2e.takedown_traces import sets
from tests.training.lora.tiny_adapter import LAST, TINY, held_out

pytestmark = pytest.mark.e2e

CLIPS = {"early": Variation(0.0, 2.0, 0.5), "late": Variation(2.0, 4.0, 0.5)}
"""They share no frame."""


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    """A copy of a build, and what the build printed."""
    footage, folder = tmp_path_factory.mktemp("footage"), tmp_path_factory.mktemp("built")
    for name, clip in CLIPS.items():
        (footage / f"{name}.mp4").write_bytes(clip.encoded())
    cheap = sets(*CHEAP_SETTINGS, "flow.every=4", "face.encoder=patches", "copies.keep=all")
    build = ("build", footage, "--out", folder / "Bo's talks", "--config", "stand_in", *cheap)
    told = faceloom(*build).stdout
    return shutil.copytree(folder / "Bo's talks", folder / "copy"), told


def test_the_printed_commands_lead_from_a_build_to_held_out_scores(built, tmp_path, monkeypatch):
    monkeypatch.setattr("tests.e2e.command.PROJECT", tmp_path)
    told = built[1]
    for name in ("encode", "train", "export", "evaluate"):
        command = shlex.split(told.splitlines()[-1].removeprefix("next: faceloom "))
        assert (command[0], "--set" in command) == (name, False)
        told = faceloom(*command, *sets(*STEPS) * (name == "train"), environment=shared_cluster()).stdout
    summary = json.loads((tmp_path / "scores/summary.json").read_text())
    assert (summary["videos"], summary["failed"]) == (1, [])
    assert summary["metrics"]["truth_mae"]["mean"] > 0
    (scored,) = (tmp_path / "scores/results").glob("*.mp4")
    assert (tmp_path / "run/validation/step-00000004" / scored.name).is_file()


def test_the_preview_is_labelled_from_training_to_the_users_own_photo(built, tmp_path, monkeypatch, visit):
    monkeypatch.setattr("tests.e2e.command.PROJECT", tmp_path)
    told = faceloom("encode", shutil.copytree(built[0], tmp_path / "talks"), "--config", "preview").stdout
    for name in ("train", "export", "evaluate"):
        command = shlex.split(told.splitlines()[-1].removeprefix("next: faceloom "))
        assert (command[0], "--set" in command) == (name, False)
        short = sets("stages.joint.steps=2", "validation.videos=0") * (name == "train")
        told = faceloom(*command, *short, environment=shared_cluster()).stdout
        assert "note: this is a preview" in told
    assert told.splitlines()[-1].startswith("next: faceloom animate --checkpoint model --portrait IMAGE")
    visit.open(tmp_path / "scores/evaluation.html")
    assert "this is a preview" in visit.page.locator("header").inner_text()


def test_an_adapter_lowers_the_held_out_loss_and_animates_as_its_merged_export_does(
    built, tmp_path, man, run, monkeypatch
):
    def done(*arguments):
        code, told, errors = run(*arguments)
        assert code == 0, errors
        return told

    monkeypatch.chdir(tmp_path)
    shutil.copytree(built[0], "talks")
    on_cpu = sets("codec.codec=pixels", "run.gpus=0", "run.workers=1")
    faceloom("encode", tmp_path / "talks", "--config", "lora", *on_cpu)

    save_export(tmp_path / "base")
    short = sets(*TINY, "model.init=base", "stages.lora.steps=10", "batch.size=1")
    told = done("train", "--config", "lora", "--data", "talks", "--hold-out-people", 0.1, "--out", "run", *short)
    assert "(layout: contiguous49 → ref1+48)" in told
    assert "whole videos are held out" in told
    before, after = held_out(tmp_path / "run")
    assert after < 0.97 * before

    told = done("export", f"run/{LAST}", "--layout", "adapter", "--out", "10", "--verify")
    assert "evaluate --held-out run --checkpoint base --adapter 10 " in told
    done("export", f"run/{LAST}", "--layout", "diffusers", "--out", "merged")
    videos.write_image(tmp_path / "man.png", man[0])
    videos.write(tmp_path / "talk.mp4", list(man[:25:5]), rate=12)
    pair = ("--portrait", "man.png", "--driving", "talk.mp4", "--steps", 2, "--set", "video.preset=ultrafast")
    told = done("animate", "--checkpoint", "base", "--adapter", "10", *pair, "--out", "adapted.mp4", "--json")
    assert json.loads(told)["adapter"] == "10"
    done("animate", "--checkpoint", "merged", *pair, "--out", "merged.mp4")
    adapted, merged = (decode_video((tmp_path / f"{name}.mp4").read_bytes()) for name in ("adapted", "merged"))
    assert (adapted == merged).all()
    code, _, error = run("animate", "--checkpoint", "merged", "--adapter", "10", *pair, "--out", "twice.mp4")
    assert (code, "merged is not the base model of the adapter" in error) == (2, True)
