"""An adapter on a tiny model: trained, stopped, on two ranks, exported alone and merged; and what is refused."""

import json
import shutil
from dataclasses import replace
from functools import partialmethod
from types import SimpleNamespace

import peft
import pytest
import torch
from diffusers import CogVideoXPipeline, CogVideoXTransformer3DModel
from safetensors.torch import load_file

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.batch.runner import plan_batch
from faceloom.animation.checkpoint import find_checkpoint
from faceloom.animation.components import load_model
from faceloom.animation.driving_video import Drawings, drive
from faceloom.config import load
from faceloom.errors import UserError
from faceloom.landmarks.backend import load_backend
from faceloom.landmarks.record import to_crop
from faceloom.landmarks.stored import record_of
from faceloom.shards.video import decode_video
from faceloom.training.batches.datasets import HeldOut, TrainingData
from faceloom.training.batches.prepared import Recipe
from faceloom.training.config import EncodeConfig, TrainConfig
from faceloom.training.distributed.stop import Stop
from faceloom.training.encoding.pixels import PixelsCodec
from faceloom.training.encoding.plan import prepare
from faceloom.training.export import export
from faceloom.training.job import Job
from faceloom.training.lora.base import describe_drawing_mismatch, find_base_model, hash_base_model
from faceloom.training.run_folder import EXPORT_RECORD
from faceloom.training.stage import Stage
from faceloom.training.trainer import train
from tests.animation.exports import save_export, save_release_again
from tests.e2e.takedown_traces import sets
from tests.training import tiny_runs
from tests.training.datasets import add_latents, sample_of, write_base
from tests.training.lora.tiny_adapter import LAST, TINY, held_out
from tests.training.tiny import WEIGHTS, edit_weights, into_shards, save_base, save_release


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return save_export(tmp_path_factory.mktemp("base") / "model")


@pytest.fixture(scope="module")
def job(base, tmp_path_factory):
    root = tmp_path_factory.mktemp("data") / "dataset"
    write_base(root, [(True, True)])
    add_latents(root)

    def job(out, *changes):
        # Drawing would take most of the time. tests/e2e/test_lora.py draws.
        own = ("stages.lora.landmarks=cached", "stages.lora.steps=10", "batch.size=2", "optimizer.eps=0.000001")
        own += (f"model.init={base}", "checkpoint.every=5", "validation.every=5")
        return Job(load(TrainConfig, "lora", (*TINY, *own, *changes)), (root,), out, root, resume=True)

    return job


@pytest.fixture(scope="module")
def alone(job, tmp_path_factory):
    """A folder with ``run``, its exports ``adapter`` and ``merged``, and ``live.pt``: the transformer as it was in memory."""
    folder, stages, state = tmp_path_factory.mktemp("alone"), [], Stage.state
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Stage, "state", lambda stage: stages.append(stage) or state(stage))
        assert train(job(folder / "run"))
    torch.save(stages[-1].model.transformer.state_dict(), folder / "live.pt")
    assert export(folder / "run" / LAST, "adapter", folder / "adapter", verify=True).parameters == 4 * 2 * 4 * 32
    export(folder / "run" / LAST, "diffusers", folder / "merged", verify=True)
    return folder


@pytest.fixture(scope="module")
def pair(job, tmp_path_factory):
    folder = tmp_path_factory.mktemp("pair")
    halted = job(folder / "halted")
    jobs = [job(folder / "ddp"), job(folder / "fsdp", "stages.lora.strategy=fsdp"), halted, halted]
    assert tiny_runs.run(folder / "ranks", 2, jobs, [None, None, 3, None]) == [True, True, False, True]
    return folder


def nudge(part):
    """Change one number of a part of a model."""
    edit_weights(part, lambda weights: weights[max(weights)].view(-1)[:1].add_(1e-3))


def test_training_leaves_the_base_as_it_was_and_saves_only_the_adapter(alone, base):
    live = {name.replace(".base_layer", ""): each for name, each in torch.load(alone / "live.pt").items()}
    assert all(live[name].equal(each) for name, each in load_file(base / "transformer" / WEIGHTS).items())
    assert all(".lora_" in name for name in tiny_runs.tensors(alone / "run"))


def test_the_merged_export_is_the_base_plus_the_scaled_product(alone, base):
    live, expected = torch.load(alone / "live.pt"), load_file(base / "transformer" / WEIGHTS)
    for target in ("to_q", "to_k", "to_v", "to_out.0"):
        layer = f"transformer_blocks.0.attn1.{target}"
        change = 8 / 4 * live[f"{layer}.lora_B.default.weight"] @ live[f"{layer}.lora_A.default.weight"]
        assert change.abs().max() > 1e-3
        expected[f"{layer}.weight"] += change
    torch.testing.assert_close(load_file(alone / "merged/transformer" / WEIGHTS), expected)


def test_a_run_from_the_merged_export_begins_with_the_loss_at_which_the_adapter_ended(alone, job, tmp_path):
    train(job(tmp_path, f"model.init={alone / 'merged'}", "stages.lora.steps=1"))
    first, *_, last = held_out(alone / "run")
    assert held_out(tmp_path)[0] == pytest.approx(last, abs=1e-3 * (first - last))


def test_a_run_that_began_with_the_weight_of_the_paper_keeps_it(alone, job, tmp_path, capfd):
    def read_weights(run):
        return [line["weight/mean"] for line in tiny_runs.metrics(run) if "weight/mean" in line]

    train(job(tmp_path, "stages.lora.steps=1", "weight.variant=norm"))  # as the releases recorded --config lora
    with pytest.raises(UserError, match="variant: norm → face"):
        train(job(tmp_path, "stages.lora.steps=2", "weight.variant=face"))
    train(job(tmp_path, "stages.lora.steps=2"))
    assert "keeps weight.variant=norm" in capfd.readouterr().out
    first, second = read_weights(tmp_path)  # each step has the same two samples
    assert second == pytest.approx(first)
    assert 1 < read_weights(alone / "run")[0] < first - 0.1  # everything moves, but a new run weighs only the face


def test_peft_and_animate_make_the_merged_export_of_base_and_adapter(alone, base):
    merged = load_file(alone / "merged/transformer" / WEIGHTS)
    stock = CogVideoXTransformer3DModel.from_pretrained(base / "transformer")
    theirs = peft.PeftModel.from_pretrained(stock, str(alone / "adapter")).merge_and_unload()
    found = find_checkpoint(base, adapter=alone / "adapter")
    for transformer in (theirs, load_model(found, torch.float32).transformer):
        torch.testing.assert_close(dict(transformer.state_dict()), merged, rtol=0, atol=0, check_dtype=False)
    assert found.trained_on == find_checkpoint(alone / "merged").trained_on != find_checkpoint(base).trained_on


@pytest.mark.parametrize("strategy", ["ddp", "fsdp"])
def test_two_ranks_train_the_adapter_of_one_process(pair, alone, strategy):
    tiny_runs.assert_same_training(pair / strategy, alone / "run")


def test_a_stopped_run_ends_with_the_bits_of_one_that_was_not(pair):
    tiny_runs.assert_same_bits(pair / "halted", pair / "ddp")


def test_a_stop_pushes_out_no_validated_checkpoint(job, tmp_path, monkeypatch):
    stopped = job(tmp_path, "checkpoint.keep=2")
    with monkeypatch.context() as patch:
        patch.setattr(Stop, "received", None)
        patch.setattr(Stage, "step", partialmethod(tiny_runs.stopped_step, Stage.step, 0, 6))
        assert not train(stopped)
    assert train(stopped)
    assert {"step-00000005", "step-00000010"} <= tiny_runs.names(tmp_path / "checkpoints")


def test_diffusers_loads_the_adapter_with_its_alpha(alone, base, monkeypatch):
    # The tests run offline, where diffusers 0.35 asks for the file's name even in a folder.
    monkeypatch.setattr("diffusers.loaders.lora_base.HF_HUB_OFFLINE", False)
    stock = CogVideoXTransformer3DModel.from_pretrained(base / "transformer")
    pipeline = CogVideoXPipeline(None, None, None, stock, None)
    pipeline.load_lora_weights(str(alone / "adapter"))
    pipeline.fuse_lora()
    pipeline.unload_lora_weights()
    torch.testing.assert_close(
        dict(stock.state_dict()), load_file(alone / "merged/transformer" / WEIGHTS), check_dtype=False
    )


def test_an_adapter_keeps_the_smoothing_of_the_release(alone, job, base, tmp_path):
    adapted = find_checkpoint(save_release(tmp_path / "release"), adapter=alone / "adapter").trained_on
    record = shutil.copytree(base, tmp_path / "base") / EXPORT_RECORD
    record.write_text(json.dumps(json.loads(record.read_text()) | {"from_release": True}))
    train(job(tmp_path / "run", f"model.init={record.parent}", "stages.lora.steps=1"))
    export(tmp_path / "run/checkpoints/step-00000001", "diffusers", tmp_path / "merged")
    found = [adapted, *(find_checkpoint(folder / "merged").trained_on for folder in (tmp_path, alone))]
    assert [(each.inertia, each.robust_pupils) for each in found] == [(0.3, True), (0.3, True), (0, False)]


def test_an_adapter_that_learned_true_places_gets_no_smoothing(alone, base, tmp_path):
    for name in ("adapter", "merged"):
        path = shutil.copytree(alone / name, tmp_path / name) / EXPORT_RECORD
        record = json.loads(path.read_text()) | {"from_release": True}
        record["drawings"]["mode"] = load(EncodeConfig, "lora").landmarks.mode
        record["config"]["weight"]["variant"] = "landmarks"
        path.write_text(json.dumps(record))
    release = save_release(tmp_path / "release")
    for found in (find_checkpoint(release, adapter=tmp_path / "adapter"), find_checkpoint(tmp_path / "merged")):
        each = found.trained_on
        assert (each.inertia, each.robust_pupils, each.travels, each.ignores_bars) == (0, False, True, True)


@pytest.mark.parametrize("earlier", [[], ["landmarks.mode=animate"]])
def test_an_adapter_trains_on_frame_0_and_true_places_unless_its_layer_is_older(job, tmp_path, earlier):
    write_base(root := tmp_path / "data", [(True,)])
    add_latents(root, config=load(EncodeConfig, "lora", ["codec.codec=pixels", "run.gpus=0", *earlier]))
    assert prepare(load(EncodeConfig, "lora", ["codec.codec=pixels", "run.gpus=0"]), root).finished
    config = job(tmp_path, "data.shrink=1", "reference.noise=true").config
    recipe = Recipe(config.data, config.codec, config.reference, config.weight, "rendered")
    sample, validation = sample_of(0), HeldOut(root, recipe)
    frames, meta, record = decode_video(sample["video.mp4"]), sample["meta.json"], record_of(sample)
    with TrainingData([root], recipe).batches(1, 0, 1, 0) as batches:
        batch = next(batches)

    def in_canvas(points):
        return to_crop(points, meta["source_wh"], meta["crop_xywh"], (720, 480))

    portrait = SimpleNamespace(record=record.frames(slice(1)), in_canvas=in_canvas)
    points, _ = drive(portrait, SimpleNamespace(record=record), load_backend("mediapipe", ""), "relative")
    drawn = Drawings(points if earlier else in_canvas(record.points), "a1_3d")[1:]
    assert drawn.any()
    assert (batch.renders[0, 1 : len(points)].numpy() == drawn).all()
    assert (batch.reference_pixels[0].numpy() == frames[0]).all()
    assert (validation.frames(0) == frames).all()
    stored = validation.prepared([0], 500)
    assert stored.reference.equal(stored.video[:, :, :1])
    assert stored.reference.view(torch.uint16).numpy().tobytes() == PixelsCodec().encode_reference(frames[0]).tobytes()


def test_a_layer_that_was_begun_in_another_mode_keeps_it(job, tmp_path):
    config = load(EncodeConfig, "lora", ["codec.codec=pixels", "run.gpus=0"])
    assert prepare(config, job(tmp_path).data[0]).config.landmarks.mode == "self"


def test_the_plan_looks_at_the_data(job, base, run, tmp_path):
    def planned(data):
        code, told, warned = run(
            "train", "--config", "lora", "--plan", "--data", data, *sets(*TINY, f"model.init={base}")
        )
        assert (code, "2 samples, so 2,000 epochs" in told) == (0, True)
        return told, warned

    write_base(tmp_path / "bare", [(True, True)])
    assert "faceloom encode" in planned(tmp_path / "bare")[1]
    told, warned = planned(job(tmp_path).data[0])
    assert ("landmarks of mode self" in told, "cannot start" in warned) == (True, False)


def test_other_layers_learn_in_bfloat16_and_their_average_is_merged(job, base, tmp_path):
    train(job(tmp_path / "run", "dtype=bf16", "ema.decay=0.5", "lora.targets=[patch_embed.proj, ff.net.2]"))
    assert held_out(tmp_path / "run")[-1] < held_out(tmp_path / "run")[0]
    assert {each.dtype for each in tiny_runs.tensors(tmp_path / "run").values()} == {torch.float32}
    export(tmp_path / "run" / LAST, "diffusers", tmp_path / "merged", ema=True)
    before, after = (load_file(model / "transformer" / WEIGHTS) for model in (base, tmp_path / "merged"))
    changed = {name for name in before if not before[name].equal(after[name])}
    assert changed == {"patch_embed.proj.weight", "transformer_blocks.0.ff.net.2.weight"}


def test_the_release_is_the_same_base_in_any_layout_and_other_drawings_are_noted(tmp_path):
    release = save_release(tmp_path / "release")
    assert find_base_model(load(TrainConfig, "lora", [f"model.init={release}"])) == release
    again = save_release_again(tmp_path / "again", release, "diffusers")
    into_shards(again / "transformer")
    assert hash_base_model(again) == hash_base_model(release)
    drawings = {"backend": "mediapipe", "style": "a1_3d", "layout": "ref1+48"}
    assert "(backend: smirk → mediapipe)" in describe_drawing_mismatch(release, drawings)
    assert describe_drawing_mismatch(again, drawings) is None


@pytest.mark.parametrize("part", ["transformer", "face_projector", "guider"])
def test_animating_refuses_a_base_that_differs_in_one_number(alone, base, tmp_path, part):
    nudge(shutil.copytree(base, tmp_path / "other") / part)
    with pytest.raises(UserError, match=f"other is not the base model of the adapter .* that was at {base} during"):
        load_model(find_checkpoint(tmp_path / "other", adapter=alone / "adapter"), torch.float32)


def test_resuming_and_merging_refuse_a_base_that_has_changed(job, base, tmp_path):
    begun = job(tmp_path / "run", f"model.init={shutil.copytree(base, tmp_path / 'base')}")
    train(replace(begun, held_out=None))
    nudge(tmp_path / "base/transformer")
    with pytest.raises(UserError, match=r"base_weights: \w+ → \w+"):
        train(begun)
    with pytest.raises(UserError, match="is not the base model of the adapter"):
        export(tmp_path / "run" / LAST, "diffusers", tmp_path / "merged")


def test_adapters_and_models_are_not_taken_for_each_other(alone, base, job, tmp_path):
    with pytest.raises(UserError, match="is an adapter; pass it as --adapter"):
        find_checkpoint(alone / "adapter")
    with pytest.raises(UserError, match="merged is not a Faceloom adapter"):
        find_checkpoint(base, adapter=alone / "merged")
    train(job(tmp_path / "run", "lora.rank=0", "stages.lora.trainable=[transformer.proj_out]", "stages.lora.steps=1"))
    with pytest.raises(UserError, match="contains no adapter"):
        export(tmp_path / "run/checkpoints/step-00000001", "adapter", tmp_path / "adapter")


def test_an_adapter_that_is_cut_short_is_refused(alone, base, tmp_path):
    file = shutil.copytree(alone / "adapter", tmp_path / "adapter") / "adapter_model.safetensors"
    file.write_bytes(file.read_bytes()[:-8])
    with pytest.raises(UserError, match=r"cannot read .*adapter_model"):
        load_model(find_checkpoint(base, adapter=file.parent), torch.float32)


def test_a_batch_knows_its_adapter_by_the_weights_and_tells_workers_where_it_is(alone, base, tmp_path, monkeypatch):
    def planned(*settings):
        return plan_batch(base, load(AnimateConfig, None, settings), [], tmp_path / "videos")

    monkeypatch.chdir(tmp_path)
    file = shutil.copytree(alone / "adapter", tmp_path / "moved") / "adapter_model.safetensors"
    moved = planned("load.adapter=moved")
    assert moved.config.load.adapter == str(tmp_path / "moved")
    assert moved.run == planned(f"load.adapter={alone / 'adapter'}").run
    file.write_bytes(file.read_bytes()[:-4] + bytes(4))
    assert moved.run != planned("load.adapter=moved").run
    assert "adapter" not in json.loads(planned().run["config"])["load"]


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("model.init=Skywork/SkyReels-A1", "hf download Skywork/SkyReels-A1"),
        ("model.init=scratch", "an adapter needs a trained model"),
        ("model.guider=other", "guider of its base"),
        ("data.face_tokens=siglip", "was trained with data.face_tokens=patches"),
        ("lora.targets=[to_q, to_w]", "'to_w' does not match any layer .* attn1.to_k"),
        ("lora.targets=[attn1]", "'attn1' does not match any layer"),
        ("stages.lora.trainable=[transformer]", "stage lora trains transformer.patch_embed"),
        ("stages.lora.trainable=['.*lora_A']", "stage lora does not train .*lora_B"),
    ],
)
def test_what_cannot_be_adapted_is_refused_before_anything_is_written(job, tmp_path, setting, message):
    with pytest.raises(UserError, match=message):
        train(job(tmp_path / "run", setting))
    assert not (tmp_path / "run").exists()


def test_a_plain_cogvideox_is_refused(job, tmp_path):
    with pytest.raises(UserError, match="is a plain CogVideoX"):
        train(job(tmp_path / "run", f"model.init={save_base(tmp_path / 'plain')}"))
