"""Which settings `faceloom add` takes, and how many workers."""

import re

import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.config import load, values
from faceloom.curation.planning.fingerprints import tokens_fingerprint
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.planning.notes import stand_in_note
from faceloom.errors import UserError
from faceloom.features.layers import command as adding
from faceloom.features.layers.plan import pool_size, prepare
from faceloom.runtime.nodes import predicted_resources
from faceloom.shards.dataset import DatasetRecord
from faceloom.training.config import EncodeConfig
from faceloom.training.encoding import display
from tests.lean import lean, load_lean
from tests.shards.conftest import build_dataset


@pytest.fixture
def dataset(tmp_path):
    root = build_dataset(tmp_path, clips=1)
    config = {"flow": {"model": "none", "scale": 0.5}, "face": {"encoder": "none", "siglip_model": "somebody/else"}}
    DatasetRecord.load(root).model_copy(update={"config": config}).save(root)
    return root


def test_flow_has_the_settings_of_the_dataset_unless_others_are_given(dataset):
    flow = prepare(dataset, "flow", None, ["flow.iterations=3"]).config.flow
    assert (flow.model, flow.scale, flow.iterations) == ("raft-large", 0.5, 3)
    assert prepare(dataset, "flow", "cluster").config.flow.scale == 1


@pytest.mark.parametrize(
    ("overrides", "every"),
    [([], 2), (["flow.scale=0.3"], 2), (["flow.scale=1"], 1), (["flow.every=2", "flow.scale=1"], 2)],
)
def test_another_flow_than_that_of_a_build_sees_every_frame(dataset, overrides, every):
    DatasetRecord.load(dataset).model_copy(update={"config": {"flow": {"scale": 0.3, "every": 2}}}).save(dataset)
    assert prepare(dataset, "flow", None, overrides).config.flow.every == every


def test_another_flow_than_that_of_a_build_drops_its_savings_but_still_subtracts_the_camera(dataset):
    built = {"model": "raft-small", "scale": 0.3, "coarse": True, "subtract_camera": True}
    DatasetRecord.load(dataset).model_copy(update={"config": {"flow": built}}).save(dataset)
    flow = prepare(dataset, "flow", None, ["flow.scale=1"]).config.flow
    assert (flow.model, flow.coarse, flow.subtract_camera) == ("raft-large", False, True)


@pytest.fixture
def planned(dataset, run, monkeypatch):
    """Returns the settings of ``add --plan`` for a build without flow, and the hardware of that many GPUs."""
    built = BuildRecipe(overrides=["flow.model=none", "face.encoder=none"]).make_config()
    DatasetRecord.load(dataset).model_copy(update={"config": built.model_dump(mode="json")}).save(dataset)
    plans, show = [], adding.plan_table
    monkeypatch.setattr(adding, "plan_table", lambda plan, *rest: plans.append(plan) or show(plan, *rest))

    def plan(gpus, *arguments):
        nodes = [{"CPU": 128.0, "GPU": float(gpus), "memory": 700.0 * 2**30}]
        monkeypatch.setattr(predicted_resources, "predict_node_resources", lambda _: nodes)
        code, told, error = run("add", dataset, *arguments, "--plan")
        assert (code, "note:" in told) == (0, False), error
        return plans[-1], ClusterHardware(nodes), told

    return plan


@pytest.mark.parametrize("gpus", [0, 8])
@pytest.mark.parametrize(
    ("source", "overrides"),
    [
        (None, []),
        (None, ["flow.scale=1"]),
        (None, ["run.flow.gpus=0"]),
        ("skyreels_a1_mediapipe", ["flow.iterations=3"]),
        ("cpu", []),
    ],
)
def test_a_new_flow_is_that_of_a_build_on_the_same_hardware(planned, gpus, source, overrides):
    options = [*(["--config", source] if source else []), *(f"--set={each}" for each in overrides)]
    plan, hardware, _ = planned(gpus, "flow", *options)
    built = BuildRecipe(config=source, overrides=overrides).make_config(hardware)
    assert (values(plan.config.flow), plan.config.run.flow.gpus) == (values(built.flow), built.run.flow.gpus)


@pytest.mark.parametrize("layer", ["flow", "face-tokens"])
def test_all_gpus_get_workers(planned, layer):
    assert re.search(r"workers\W+32 on GPUs", planned(8, layer)[2])


@pytest.mark.parametrize("options", [(), ("--config", "skyreels_a1_mediapipe")])
def test_a_begun_flow_stays_on_other_hardware(planned, dataset, monkeypatch, options):
    begun = planned(0, "flow", *options)[0]
    begun.record.save(dataset)
    monkeypatch.setattr("faceloom.features.layers.plan.has_blocks", lambda *_: True)
    resumed = planned(8, "flow", *options)[0]
    assert (resumed.record, resumed.config.flow.model) == (begun.record, "raft-small")
    assert resumed.config.run.flow.gpus


def test_a_dataset_does_not_choose_the_model_to_download(dataset):
    assert prepare(dataset, "face-tokens").config.face.siglip_model == "google/siglip-so400m-patch14-384"


@pytest.mark.parametrize(("face", "finished"), [({}, True), ({"per": "shot"}, False)])
def test_samples_that_share_tokens_can_get_their_own(dataset, face, finished):
    prints = tokens_fingerprint(lean(face={"encoder": "siglip"}).face)
    DatasetRecord.load(dataset).model_copy(update={"config": {"face": face}, "fingerprints": prints}).save(dataset)
    assert prepare(dataset, "face-tokens").finished == finished


def test_settings_may_change_until_the_first_part_is_committed(dataset):
    prepare(dataset, "flow", None, ["flow.scale=1"]).record.save(dataset)
    assert prepare(dataset, "flow").config.flow.scale == 1
    assert prepare(dataset, "flow", "cpu").config.flow.scale == 0.3


@pytest.mark.parametrize(
    ("settings", "resources", "workers"),
    [
        ([], {"CPU": 8}, 8),
        (["flow.threads=4"], {"CPU": 8}, 2),
        (["flow.model=none", "face.encoder=siglip"], {"CPU": 8, "memory": 10 << 30}, 6),
        (["flow.model=none", "face.encoder=siglip"], {"CPU": 8, "memory": 1 << 30}, 1),
        (["run.flow.gpus=0.5"], {"CPU": 8, "GPU": 2}, 4),
        (["run.flow.workers=9"], {}, 9),
    ],
)
def test_the_pool_fits_cores_memory_and_gpus(settings, resources, workers):
    assert pool_size(load_lean(None, settings), resources) == workers


def test_a_missing_resource_is_named():
    with pytest.raises(UserError, match="needs 1 GPU, but the cluster has 0"):
        pool_size(load_lean(None, ["run.flow.gpus=1"]), {"CPU": 8})


def test_only_stand_ins_get_a_note():
    assert "faceloom add DATASET face-tokens" in stand_in_note(lean())
    assert "codec.codec=vae" in display.stand_in_note(EncodeConfig())
    assert stand_in_note(load_lean(None, ["face.encoder=siglip"])) is None
    assert display.stand_in_note(load(EncodeConfig, None, ["codec.codec=vae"])) is None
