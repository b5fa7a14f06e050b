"""Face tokens of two SigLIPs of one shape never mix in silence, from the datasets to the model that animates."""

import json
import shutil
from dataclasses import replace

import pytest
import torch
from safetensors.torch import load_file
from transformers import SiglipVisionConfig, SiglipVisionModel

from faceloom.animation.animate_config import AnimateConfig, LoadConfig
from faceloom.animation.batch.runner import plan_batch
from faceloom.animation.checkpoint import SIGLIP, find_checkpoint
from faceloom.animation.pipeline_loader import load_pipeline
from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.planning.fingerprints import tokens_fingerprint
from faceloom.errors import UserError
from faceloom.features.layers.plan import prepare
from faceloom.managing.repack import repack
from faceloom.training import run_setup
from faceloom.training.batches.towers import TowerIdentity
from faceloom.training.checkpoints.release_components import copy_tower, describe_tower_remedy
from faceloom.training.export import export
from faceloom.training.runs.towers import TokenProvenance, check_towers
from faceloom.training.trainer import train
from faceloom.weights import hub
from tests.training import tiny_runs
from tests.training.datasets import add_latents, write_base

MOTION = tiny_runs.MOTION | {"steps": 1}
LORA = {"name": "lora", "steps": 1, "lr": 1e-3, "trainable": [".*lora_"]}
FIRST = "checkpoints/step-00000001"


def fingerprint_of(model):
    return tokens_fingerprint(FaceConfig(encoder="siglip", siglip_model=str(model)))["face_tokens"]


def write_dataset(root, model, number, latents=True):
    record = write_base(root, [(True,)], numbers=[number])
    config = {**record.config, "face": {"encoder": "siglip", "siglip_model": str(model)}}
    record.model_copy(update={"config": config, "fingerprints": {"face_tokens": fingerprint_of(model)}}).save(root)
    return add_latents(root) if latents else root


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """The towers ``a``, ``b`` and ``copy`` of ``a``; a dataset ``of-…`` each; a ``run`` on ``of-a``, and its ``model``."""
    folder = tmp_path_factory.mktemp("towers")
    sizes = {"hidden_size": 1152, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 8}
    for seed, name in enumerate("ab"):
        with torch.random.fork_rng():
            torch.manual_seed(seed)
            config = SiglipVisionConfig(image_size=378, patch_size=14, vision_use_head=False, **sizes)
            SiglipVisionModel(config).save_pretrained(folder / name)
        (folder / name / "preprocessor_config.json").write_text("{}")
    shutil.copytree(folder / "a", folder / "copy")
    for number, name in enumerate(("a", "b", "copy")):
        write_dataset(folder / f"of-{name}", folder / name, number, latents=name != "copy")
    assert train(job(folder / "run", folder / "of-a"))
    export(folder / "run", "diffusers", folder / "model")
    return folder


@pytest.fixture(autouse=True)
def _no_download(monkeypatch):
    monkeypatch.setattr(hub, "_list_files", lambda model, *_: pytest.fail(f"{model} would be downloaded"))


def job(out, *data, held_out=None, start=None, **changes):
    settings = {"data": tiny_runs.CONFIG["data"] | {"face_tokens": "siglip"}, "batch": {"size": 1}, "stages": [MOTION]}
    return replace(tiny_runs.job(data[0], out, True, **settings | changes), data=data, held_out=held_out, start=start)


def adapting(out, data, base):
    return job(out, data, model={"init": str(base)}, lora={"rank": 2}, stages=[LORA])


def edited(model, folder, **changes):
    """A copy of an export or a run, with these keys of its record changed, or removed if they are None."""
    (path,) = (each for each in shutil.copytree(model, folder).glob("*.json") if each.stem in ("faceloom", "run"))
    record = json.loads(path.read_text()) | changes
    path.write_text(json.dumps({key: value for key, value in record.items() if key not in changes or value}))
    return folder


def test_two_towers_are_refused_before_anything_is_written(made, tmp_path):
    message = f"of {made}/of-a come from {made}/a .*of {made}/of-b .*{made}/b .*faceloom add {made}/of-b face-tokens"
    with pytest.raises(UserError, match=message):
        train(job(tmp_path / "run", made / "of-a", made / "of-b"))
    assert not (tmp_path / "run").exists()
    with pytest.raises(UserError, match=message):
        check_towers(job(tmp_path / "run", made / "of-a", held_out=made / "of-b"))


def test_the_plan_finds_it_too(made, run):
    data = ("--data", made / "of-a", "--data", made / "of-b")
    _, _, warned = run("train", "--plan", "--config", "stand_in", *data, "--set", "data.face_tokens=siglip")
    assert f"cannot start yet: the face tokens of {made}/of-a come from" in warned


def test_the_same_weights_in_another_folder_are_the_same_tower(made, tmp_path):
    both = job(tmp_path, made / "of-copy", made / "of-a", held_out=made / "of-copy", start=made / "run" / FIRST)
    assert check_towers(both).notes == ()
    assert check_towers(adapting(tmp_path, made / "of-copy", made / "model")).notes == ()


def test_an_added_layer_counts_in_place_of_the_base_and_a_repack_keeps_its_tower(made, tmp_path):
    root = write_dataset(tmp_path / "added", made / "a", 5, latents=False)
    repack(made / "of-b", tmp_path / "repacked", 1)
    prepare(root, "face-tokens", overrides=[f"face.siglip_model={made / 'b'}"]).record.save(root)
    assert check_towers(job(tmp_path / "run", root, made / "of-b", tmp_path / "repacked")).notes == ()
    with pytest.raises(UserError, match=f"faceloom verify {root} --forget layers/face-tokens, and then: faceloom add"):
        check_towers(job(tmp_path / "run", made / "of-a", root))


@pytest.mark.parametrize("changes", [{}, {"siglip": None}], ids=["recorded", "earlier"])
def test_a_run_starts_only_from_one_with_its_tokens(made, tmp_path, changes):
    start = edited(made / "run", tmp_path / "other", **changes) / FIRST
    with pytest.raises(UserError, match=f"come from {made}/b .*--from {start} was trained with {made}/a "):
        check_towers(job(tmp_path / "run", made / "of-b", start=start))


def test_an_adapter_needs_the_tokens_of_its_base_and_other_training_gets_a_note(made, tmp_path):
    with pytest.raises(UserError, match=f"model.init {made}/model was trained with {made}/a .*its adapter"):
        check_towers(adapting(tmp_path / "run", made / "of-b", made / "model"))
    earlier = edited(made / "model", tmp_path / "earlier", siglip=None)
    whole = job(tmp_path / "run", made / "of-b", model={"init": str(made / "model")})
    for each in (whole, adapting(tmp_path / "run", made / "of-b", earlier)):
        (note,) = check_towers(each).notes
        assert "relearn how to read faces" in note


def test_the_release_has_the_papers_tower_or_the_one_in_its_folder(made, tmp_path):
    release = shutil.copytree(made / "model", tmp_path / "release", ignore=shutil.ignore_patterns("faceloom.json"))
    (release / "guider").rename(release / "pose_guider")
    papers = write_dataset(tmp_path / "papers", SIGLIP, 5, latents=False)
    assert check_towers(adapting(tmp_path / "run", papers, release)).notes == ()
    with pytest.raises(UserError, match=f"was trained with {SIGLIP} "):
        check_towers(adapting(tmp_path / "run", made / "of-a", release))
    shutil.copytree(made / "a", release / "siglip-so400m-patch14-384")
    assert check_towers(adapting(tmp_path / "run", made / "of-a", release)).notes == ()


def test_an_earlier_run_that_mixes_resumes_with_a_note(made, tmp_path, monkeypatch, capsys):
    data, longer = (made / "of-a", made / "of-b"), [MOTION | {"steps": 2}]
    with monkeypatch.context() as earlier:
        earlier.setattr(run_setup, "check_towers", lambda _: TokenProvenance())
        train(job(tmp_path / "halted", *data))
        train(job(tmp_path / "whole", *data, stages=longer))
    capsys.readouterr()
    assert train(job(tmp_path / "halted", *data, stages=longer))
    assert "the run continues" in " ".join("".join(capsys.readouterr()).split())
    torch.testing.assert_close(*(tiny_runs.tensors(tmp_path / name, 2) for name in ("halted", "whole")), rtol=0, atol=0)
    assert "the run mixed face tokens" in export(tmp_path / "halted", "diffusers", tmp_path / "model").notes[0]
    assert find_checkpoint(tmp_path / "model", str(made / "b")).siglip == str(made / "b")


def test_the_model_animates_with_the_tower_of_its_data(made):
    loaded = load_pipeline(made / "model", LoadConfig(device="cpu")).image_encoder.state_dict()
    name = "embeddings.patch_embedding.weight"
    ours, of_a = (
        next(tensor for key, tensor in each.items() if key.endswith(name))
        for each in (loaded, load_file(made / "a/model.safetensors"))
    )
    assert torch.equal(ours, of_a)
    assert find_checkpoint(made / "model", str(made / "copy")).siglip == str(made / "copy")
    for other in (made / "b", SIGLIP):
        with pytest.raises(
            UserError, match=f"tokens of {made}/a .*load.siglip_model is a different SigLIP model, {other} "
        ):
            find_checkpoint(made / "model", str(other))


def test_an_adapter_brings_its_tower_to_a_base_that_records_none(made, tmp_path):
    earlier = edited(made / "model", tmp_path / "earlier", siglip=None)
    train(adapting(tmp_path / "run", made / "of-a", earlier))
    export(tmp_path / "run", "adapter", tmp_path / "adapter")
    assert find_checkpoint(earlier, adapter=tmp_path / "adapter").siglip == str(made / "a")
    assert (find_checkpoint(earlier).siglip, find_checkpoint(earlier, "/mine").siglip) == (SIGLIP, "/mine")


@pytest.mark.parametrize("named", ["somebody/siglip", "memory://towers/a", "{made}/gone", "{made}/b", "{made}/model"])
def test_a_record_chooses_no_download_and_no_other_weights(made, tmp_path, monkeypatch, named):
    monkeypatch.setattr("faceloom.shards.reading.local_copy.local_folder", pytest.fail)
    towers = [{"fingerprint": fingerprint_of(made / "a"), "model": named.format(made=made)}]
    model = edited(made / "model", tmp_path / "model", siglip=towers)
    shutil.copytree(made / "b", model / "siglip-a-wrong-one")
    with pytest.raises(UserError, match=r"weights were not found.*set load\.siglip_model"):
        find_checkpoint(model)
    shutil.copytree(made / "a", model / "siglip-right")
    assert find_checkpoint(model).siglip == str(model / "siglip-right")


def test_the_papers_tower_is_found_without_its_folder(made, tmp_path):
    towers = [{"fingerprint": fingerprint_of(SIGLIP), "model": str(tmp_path / "gone")}]
    assert find_checkpoint(edited(made / "model", tmp_path / "model", siglip=towers)).siglip == SIGLIP


def test_workers_find_a_tower_that_is_named_by_a_relative_path(made, tmp_path, monkeypatch):
    monkeypatch.chdir(made)
    towers = [{"fingerprint": fingerprint_of("a"), "model": "gone"}]
    model = edited(made / "model", tmp_path / "model", siglip=towers)
    plan = plan_batch(model, AnimateConfig(fps=24, load={"siglip_model": "copy"}), [], tmp_path / "out")
    assert plan.config.load.siglip_model == str(made / "copy")


def test_the_export_of_an_earlier_run_asks_its_data_only_if_that_is_unchanged(made, tmp_path):
    for data, expected in (("of-a", str(made / "a")), ("of-b", SIGLIP), ("gone", SIGLIP)):
        run = edited(made / "run", tmp_path / data, siglip=None, data=[str(made / data)])
        export(run, "diffusers", run / "model")
        assert find_checkpoint(run / "model").siglip == expected


def test_the_releases_layout_gets_the_tower_of_the_data_and_not_that_of_its_base(made, tmp_path):
    base = shutil.copytree(made / "model", tmp_path / "base")
    shutil.copytree(made / "b", base / "siglip")
    tower = TowerIdentity(fingerprint_of(made / "a"), str(made / "a"))
    assert copy_tower(tmp_path / "out", str(base), [tower])
    (copy,) = (tmp_path / "out").glob("siglip*/model.safetensors")
    assert copy.read_bytes() == (made / "a/model.safetensors").read_bytes()
    gone = [replace(tower, model="gone")]
    assert not copy_tower(tmp_path / "again", str(base), gone)
    assert "hf download" not in describe_tower_remedy(tmp_path / "again", gone)
