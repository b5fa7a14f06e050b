"""Flow and face tokens that are added later, against those of a single run."""

import json
import shutil
import subprocess
import sys
import tarfile
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from transformers import SiglipVisionConfig, SiglipVisionModel

from faceloom.curation.ledger import read_ledger
from faceloom.curation.samples import kept_samples
from faceloom.errors import UserError
from faceloom.features.layers.plan import prepare
from faceloom.features.layers.worker import AddWorker
from faceloom.managing.repack import repack, rewrite
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.shards.cache import ShardCache
from faceloom.shards.contents.stats import stats
from faceloom.shards.dataset import DatasetRecord, tar_path
from faceloom.shards.derivation.layer_runner import LayerRunner
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.verify import verify
from faceloom.training.batches.datasets import TrainingData
from faceloom.training.config import WeightConfig
from tests.e2e.command import BARE, committed, curate, faceloom, kill_at, tree
from tests.stored_data.content import taken_down
from tests.training.batches.recipes import recipe, take
from tests.training.datasets import add_latents

pytestmark = pytest.mark.e2e

ARRAYS = ("flow.npy", "flow_pairs.npy", "face_tokens.npy")


@pytest.fixture(scope="module")
def siglip(once):
    """The setting for a SigLIP with one random layer."""

    def make(folder):
        sizes = {"hidden_size": 1152, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 8}
        with torch.random.fork_rng():
            torch.manual_seed(0)
            SiglipVisionModel(SiglipVisionConfig(image_size=378, patch_size=14, **sizes)).save_pretrained(folder)

    return f"face.siglip_model={once('add-siglip', make)}"


@pytest.fixture(scope="module")
def single(manifest, once, siglip):
    return once("add-single", lambda folder: curate(manifest, folder, "--set", "face.encoder=siglip", "--set", siglip))


@pytest.fixture(scope="module")
def added(bare, once, siglip):
    return once("add-added", lambda folder: faceloom(*adding(copy(bare, folder), siglip))) / "dataset"


def adding(dataset, siglip):
    settings = ("--set", "flow.model=raft-small", "--set", siglip, "--set", "run.flow.workers=1")
    return ("add", dataset, "flow", "face-tokens", *settings)


def copy(dataset: Path, folder: Path) -> Path:
    return Path(shutil.copytree(dataset, folder / "dataset"))


def members(dataset: Path, layer: str = "*") -> dict[str, bytes]:
    """What the tars hold, read without Faceloom."""
    found = {}
    for path in sorted(dataset.glob(f"shards/*.{layer}.tar")):
        with tarfile.open(path) as tar:
            found |= {member.name: tar.extractfile(member).read() for member in tar}
    return found


def assert_reads_as(dataset, single: Path, count: int = 2, **options) -> None:
    stored, samples = members(single), ShardedDataset(dataset, [*ARRAYS, "meta.json"], leave_out=False, **options)
    assert len(samples) == count
    for sample in (samples[i] for i in range(count)):
        key = sample.pop("__key__")
        assert sample.pop("meta.json") == json.loads(stored[f"{key}.meta.json"])
        assert tuple(sample) == ARRAYS
        for field, value in sample.items():
            assert value.any()
            assert stored[f"{key}.{field}"].endswith(value.numpy().tobytes()), field


def test_the_layers_have_the_bytes_of_a_single_run_and_leave_the_base_alone(bare, added, single):
    expected = {name: data for name, data in members(single).items() if not name.endswith(".json")}
    assert sum(name.endswith(ARRAYS) for name in expected) == 6
    assert {name: data for name, data in members(added).items() if not name.endswith(".json")} == expected
    assert not any(name.endswith(ARRAYS) for name in members(bare))
    assert tree(added).items() > tree(bare).items()
    assert verify(bare) == verify(added) == []
    assert {layer.layer: layer.samples for layer in stats(added)} == {"base": 2, "flow": 2, "face-tokens": 2}


def test_readers_cannot_tell_the_difference(added, single):
    assert_reads_as(added, single)
    np.testing.assert_equal(list(kept_samples(added, None)), list(kept_samples(single, None)))


def test_nor_can_those_of_a_remote_dataset(added, single, tmp_path):
    for dataset in (added, single):
        assert_reads_as(f"local://{dataset}", single, cache=ShardCache(tmp_path, 1 << 30))


def test_nor_can_the_trainer(added, single, tmp_path):
    wanted = recipe({"face_tokens": "siglip"}, weight=WeightConfig(variant="face"))  # it needs base and layer
    datasets = [add_latents(copy(dataset, tmp_path / dataset.name)) for dataset in (added, single)]
    later, at_once = (take(1, TrainingData([each], wanted))[0] for each in datasets)
    order = [at_once.clip_ids.index(clip) for clip in later.clip_ids]
    assert torch.equal(later.face_tokens, at_once.face_tokens[order])
    assert torch.equal(later.weight, at_once.weight[order])
    assert later.weight.max() > 1


def test_those_who_need_what_is_missing_name_the_command(bare, added, tmp_path):
    dataset, wanted = add_latents(copy(bare, tmp_path)), recipe({"face_tokens": "siglip"})
    with pytest.raises(UserError, match=f"faceloom add {dataset} flow face-tokens$"):
        TrainingData([dataset], wanted)
    shutil.copytree(added, dataset, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*flow*"))
    with pytest.raises(UserError, match=f"faceloom add {dataset} flow$"):
        TrainingData([dataset], wanted)
    with pytest.raises(UserError, match=f"faceloom add {dataset} flow$"):
        ShardedDataset(dataset, ["flow.npy"])
    prepare(dataset, "flow").record.save(dataset)
    with pytest.raises(UserError, match=f"not complete.*faceloom add {dataset} flow"):
        TrainingData([dataset], wanted)


def test_siglip_wins_over_patches_but_for_a_model_that_is_trained_on_them(undisturbed, single, siglip, tmp_path):
    dataset = add_latents(copy(undisturbed, tmp_path))
    before = TrainingData([dataset], recipe())

    told = faceloom(*adding(dataset, siglip)).stdout

    assert f"nothing to do: {dataset} already has flow" in told
    assert not members(dataset, "flow")
    assert_reads_as(dataset, single)
    after = TrainingData([dataset], recipe())
    assert after.datasets[0].digest == before.datasets[0].digest
    assert torch.equal(take(1, after)[0].face_tokens, take(1, before)[0].face_tokens)


def test_datasets_made_from_it_have_the_layers(added, single, tmp_path):
    repack(added, tmp_path / "repacked", 2, shuffle=1, scope="not_dropped")
    rewrite(added, tmp_path / "applied", read_ledger(added), DatasetRecord.load(added).config)
    for dataset in (tmp_path / "repacked", tmp_path / "applied"):
        assert verify(dataset) == []
        assert_reads_as(dataset, single)
        assert prepare(dataset, "flow").finished


def test_a_takedown_reaches_the_layers_and_outdates_a_plan(added, run, tmp_path):
    dataset = copy(added, tmp_path)
    plan = prepare(dataset, "flow")
    clip = next(kept_samples(dataset, "span"))["meta.json"]["clip_id"]
    taken_down(run("takedown", dataset, "--source", "span"))
    assert not any(name.startswith(clip) for name in members(dataset))
    with pytest.raises(UserError, match="has changed since this run was planned"):
        LayerRunner(plan, print).run()
    assert verify(dataset) == []


def test_damage_is_found_in_a_layer_and_fails_one_sample_in_the_base(added, tmp_path, monkeypatch):
    dataset = copy(added, tmp_path)
    for layer in ("base", "flow"):
        with tar_path(dataset, 0, layer).open("r+b") as tar:
            tar.seek(2000)
            tar.write(b"damage")
    assert [problem.member.partition(".")[2] for problem in verify(dataset)] == ["video.mp4", "flow.npy"]
    plan = replace(prepare(dataset, "flow"), done=frozenset())
    monkeypatch.setattr(torch, "set_num_threads", lambda _: None)
    _, (sample,) = next(plan.blocks_left())
    outcome, fields = AddWorker(str(dataset), plan.config, None).process(sample)
    assert (fields, outcome.failure.stage, outcome.failure.of_item) == (None, "read", True)


@pytest.mark.parametrize(
    ("arguments", "code", "told"),
    [
        (["flow"], 0, "nothing to do"),
        (["flow", "--set", "flow.iterations=3"], 2, "flow.iterations: 2 → 3"),
        (["flow", "--set", "window.most=2"], 2, "has no effect"),
        (["flow", "--set", "flow.device=cuda"], 2, "set run.flow.gpus"),
        (["flow", "latents"], 2, "choose flow or face-tokens"),
    ],
)
def test_commands_that_change_nothing(added, run, arguments, code, told):
    before = tree(added)
    ended, out, error = run("add", added, *arguments)
    assert (ended, tree(added)) == (code, before)
    assert told in out + error


def test_a_second_driver_is_refused(bare, tmp_path):
    dataset = copy(bare, tmp_path)
    with Lease(lease_path(dataset, "flow"), "add"):
        assert "add" in faceloom("add", dataset, "flow", exit_code=2).stderr
    assert tree(dataset) == tree(bare)


def test_neither_drivers_nor_workers_without_networks_import_torch(bare, manifest, siglip, tmp_path):
    program = f"""
import sys
from pathlib import Path
from faceloom.config import load
from faceloom.curation import config
from faceloom.curation import preflight
from faceloom.curation import run
from faceloom.curation.execution import workers
from faceloom.features.layers import plan
from faceloom.features.layers import command

settings = load(config.CurationConfig, None, ["face.encoder=siglip", {siglip!r}])
preflight.prepare(settings, Path({str(manifest)!r}), Path({str(tmp_path)!r}))
for layer in ("flow", "face-tokens"):
    plan.prepare(Path({str(bare)!r}), layer, None, [{siglip!r}])
workers.FlowWork(load(config.CurationConfig, None, ["flow.model=none", "face.encoder=patches"]))
assert "torch" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.slow
def test_a_run_that_is_killed_in_each_layer_ends_with_the_same_bytes(bare, added, siglip, tmp_path):
    dataset = copy(bare, tmp_path)

    def after_first_block(layer):
        return lambda root, _driver: (root / "layers" / layer / "part-00000.parquet").exists()

    for layer in ("flow", "face-tokens"):
        done = kill_at([after_first_block(layer)], adding(dataset, siglip), dataset, "layers/*/part-*")
        assert not json.loads((dataset / "layers" / f"{layer}.json").read_bytes())["complete"]
    faceloom(*adding(dataset, siglip))
    assert committed(done) == done
    assert tree(dataset) == tree(added)


@pytest.mark.slow
def test_the_layers_follow_a_dataset_that_has_grown(manifest, single, siglip, tmp_path):
    curate(manifest, tmp_path, *BARE, "--limit", "2")
    faceloom(*adding(tmp_path, siglip))
    done = committed(tmp_path.glob("layers/*/part-*"))
    curate(manifest, tmp_path, *BARE)
    with pytest.raises(UserError, match=f"videos were added.*faceloom add {tmp_path} flow"):
        ShardedDataset(tmp_path, ["flow.npy"])

    faceloom(*adding(tmp_path, siglip))

    assert committed(done) == done
    assert verify(tmp_path) == []
    assert_reads_as(tmp_path, single)
