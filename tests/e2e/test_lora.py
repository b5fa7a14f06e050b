"""Fine-tuning by its commands, from real clips to a video."""

import json

import pytest

from faceloom.curation.demo_man import Variation
from faceloom.shards.video import decode_video
from tests import videos
from tests.animation.exports import save_export
from tests.e2e.command import CHEAP_SETTINGS, faceloom
from tests.e2e.test_takedown import sets
from tests.training.test_lora import LAST, TINY, held_out

pytestmark = pytest.mark.e2e

CLIPS = {"seen": Variation(0.0, 2.0, 0.5), "unseen": Variation(2.0, 4.0, 0.5)}
"""They share no frame."""


def test_an_adapter_lowers_the_held_out_loss_and_animates_as_its_merged_export_does(tmp_path, man, run, monkeypatch):
    def done(*arguments):
        code, told, errors = run(*arguments)
        assert code == 0, errors
        return told

    monkeypatch.chdir(tmp_path)
    (tmp_path / "footage").mkdir()
    for name, clip in CLIPS.items():
        (tmp_path / f"footage/{name}.mp4").write_bytes(clip.encoded())
    cheap = sets(*CHEAP_SETTINGS, "flow.every=4", "face.encoder=patches", "copies.keep=all")
    faceloom("build", tmp_path / "footage", "--out", tmp_path / "talks", "--config", "demo", *cheap)
    on_cpu = sets("codec.codec=pixels", "run.gpus=0", "run.workers=1")
    faceloom("encode", tmp_path / "talks", "--config", "lora", *on_cpu)
    for name in CLIPS:
        done("shards", "repack", "talks", "--out", name, "--where", f"source_key = '{name}.mp4'")

    save_export(tmp_path / "base")
    short = sets(*TINY, "model.init=base", "stages.lora.steps=10", "batch.size=1")
    told = done("train", "--config", "lora", "--data", "seen", "--held-out", "unseen", "--out", "run", *short)
    assert "(layout: contiguous49 → ref1+48)" in told
    before, after = held_out(tmp_path / "run")
    assert after < 0.97 * before

    done("export", f"run/{LAST}", "--layout", "adapter", "--out", "10", "--verify")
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
    assert (code, "merged is not the base of the adapter" in error) == (2, True)
