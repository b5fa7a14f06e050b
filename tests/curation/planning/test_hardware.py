"""What a build chooses for machines that we do not have."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.planning.advice import measures_on_cpus
from faceloom.curation.planning.hardware import ClusterHardware, describe_memory_shortage
from faceloom.curation.preflight import pool_sizes
from faceloom.errors import UserError
from faceloom.host.machine import Gpu
from tests.curation.planning.nodes import node

A800 = Gpu("A800", 81920, 81000, "580.65")


@pytest.fixture(autouse=True)
def _torch_with_cuda_13(monkeypatch):
    monkeypatch.setattr("faceloom.host.installation._read_torch_cuda_version", lambda: "13.0")


def chosen(hardware, *overrides, **options):
    config = BuildRecipe(overrides=overrides, **options).make_config(hardware)
    return config, pool_sizes(config.run, {kind: hardware.total(kind) for kind in ("CPU", "GPU", "memory")}, config)


def test_cpus_get_the_cheaper_flow_and_real_tokens():
    config, sizes = chosen(ClusterHardware([node(2, 16)]))
    assert (config.flow.scale, config.flow.iterations, config.flow.every) == (0.3, 3, 4)
    assert (config.face.encoder, sizes.face, sizes.flow) == ("siglip", 2, 2)


@pytest.mark.parametrize(("gpus", "model"), [(0, "raft-small"), (1, "raft-large")])
def test_only_a_new_build_subtracts_the_camera_and_not_with_the_papers_recipe(gpus, model):
    hardware = ClusterHardware([node(16, 64, gpus)], [A800] * gpus)
    new = chosen(hardware)[0].flow
    assert (new.model, new.subtract_camera, new.coarse) == (model, True, not gpus)
    assert chosen(hardware, "flow.model=none")[0].flow.subtract_camera  # for `faceloom add`
    assert not chosen(hardware, config="skyreels_a1")[0].flow.subtract_camera
    begun = BuildRecipe().make_config(hardware, stored_settings={"flow": {"every": 4}}).flow
    assert (begun.model, begun.subtract_camera, begun.coarse) == ("raft-large", False, False)


def test_only_a_new_build_gets_the_quick_convolutions():
    cpus = ClusterHardware([node(2, 16)])
    assert chosen(cpus)[0].flow.quick
    assert not BuildRecipe().make_config(cpus, stored_settings={"flow": {"every": 4}}).flow.quick


def test_only_a_new_build_without_gpus_shares_the_tokens_of_siglip():
    cpus = ClusterHardware([node(2, 16)])
    assert chosen(cpus)[0].face.per == "shot"
    assert chosen(cpus, "face.encoder=patches")[0].face.per == "sample"
    assert chosen(ClusterHardware([node(16, 64, 1)], [A800]))[0].face.per == "sample"
    assert BuildRecipe().make_config(cpus, stored_settings={"face": {"encoder": "siglip"}}).face.per == "sample"


@pytest.mark.parametrize(
    ("overrides", "config", "flow"),
    [(["flow.scale=1"], None, (1, 4, 1)), (["flow.iterations=8"], None, (0.3333, 8, 1)), ([], "demo", (0.25, 4, 1))],
)
def test_who_chooses_the_flow_gets_raft_on_every_frame(overrides, config, flow):
    found = chosen(ClusterHardware([node(2, 16)]), *overrides, config=config)[0].flow
    assert (found.scale, found.iterations, found.every) == flow


@given(cpus=st.integers(1, 256), gib=st.integers(5, 1024), target=st.sampled_from([None, "musubi"]))
def test_kept_frames_take_spare_memory_and_cost_no_worker(cpus, gib, target):
    hardware = ClusterHardware([node(cpus, gib)])
    config, sizes = chosen(hardware, target=target)
    assert sizes == chosen(hardware, "run.face.kept_mib=384", target=target)[1]
    flow_gib = 0 if target else 1.6 + 1.2 * sizes.flow
    assert sizes.face * (0.6 + config.run.face.kept_mib / 1024) + flow_gib <= gib
    if target and gib >= 4 * cpus:
        assert config.run.face.kept_mib * 2**20 > 60 * 12 * 1920 * 1080 * 1.5  # a segment of 1080p


def test_gpus_get_tensor_cores_and_half_the_size():
    config, _ = chosen(ClusterHardware([node(128, 700, 8)], [A800] * 8))
    assert (config.flow.scale, config.flow.iterations, config.flow.every, config.flow.dtype) == (0.5, 12, 1, "tf32")
    assert config.flow.device == config.face.device == "cuda"


def test_a_build_that_began_at_full_size_stays_so():
    flow = BuildRecipe().make_config(ClusterHardware([node(128, 700, 8)]), {"face": {"encoder": "siglip"}}).flow
    assert (flow.scale, flow.dtype, flow.device) == (1, "auto", "cuda")


@pytest.mark.parametrize(("nodes", "gib"), [(1, 700), (1, 350), (4, 700)])
def test_four_flow_workers_share_a_gpu_and_two_cores(nodes, gib):
    _, sizes = chosen(ClusterHardware([node(128, gib, 8)] * nodes, [A800] * 8 if nodes == 1 else []))
    assert (sizes.face, sizes.flow) == (112 * nodes, 32 * nodes)


@given(cpus=st.integers(1, 256), gib=st.integers(8, 1024), gpus=st.integers(1, 8))
def test_the_workers_of_a_node_with_gpus_fit(cpus, gib, gpus):
    config, sizes = chosen(ClusterHardware([node(cpus, gib, gpus)]))
    assert sizes.face * config.run.face.cpus + sizes.flow * config.run.flow.cpus <= cpus
    assert sizes.face * (0.6 + config.run.face.kept_mib / 1024) + sizes.flow * 4 <= gib


@pytest.mark.parametrize(("mib", "workers"), [(8000, 1), (12000, 2), (24000, 4)])
def test_a_gpu_is_shared_as_far_as_its_memory_allows(mib, workers):
    assert chosen(ClusterHardware([node(32, 90, 1)], [Gpu("RTX", mib, mib, "580.65")]))[1].flow == workers


def test_another_trainer_gets_no_network_and_leaves_the_gpus_alone():
    config, sizes = chosen(ClusterHardware([node(16, 64, 1)], [A800]), target="musubi")
    assert (config.flow.model, config.face.encoder, config.run.flow.gpus, sizes.face) == ("none", "none", 0, 16)


@given(cpus=st.integers(1, 256), gib=st.integers(5, 1024))
def test_the_workers_fit_into_memory(cpus, gib):
    """A face worker was measured at 0.7 GiB, and a flow worker at 2.8, of which 1.6 are SigLIP's shared weights."""
    _, sizes = chosen(ClusterHardware([node(cpus, gib)]))
    assert min(sizes.face, sizes.flow) >= 1
    assert 0.7 * sizes.face + 1.2 * sizes.flow + 1.6 <= gib


def test_the_node_with_least_memory_is_not_overfilled():
    config, _ = chosen(ClusterHardware([node(32, 512), node(32, 16)]))
    assert 32 // config.run.flow.cpus * 1.2 + 1.6 <= 16


@pytest.mark.parametrize(("gib", "is_warned"), [(4, True), (4.5, False)])
def test_the_note_on_memory_counts_the_shared_weights(gib, is_warned):
    small = ClusterHardware([node(2, gib)])
    assert bool(describe_memory_shortage(chosen(small)[0], small)) is is_warned


def test_a_machine_that_is_too_small_may_try_and_is_warned():
    small = ClusterHardware([node(4, 2)])
    config, sizes = chosen(small)
    assert (sizes.face, sizes.flow) == (1, 1)
    assert "face.encoder=none" in describe_memory_shortage(config, small)


def test_what_the_user_sets_wins():
    machine = ClusterHardware([node(16, 64, 1)], [A800])
    for (config, _), scale in ((chosen(machine, config="cpu"), 0.3), (chosen(machine, "run.flow.gpus=0"), 0.3)):
        assert (config.run.flow.gpus, config.flow.scale, config.face.encoder) == (0, scale, "siglip")
    assert chosen(ClusterHardware([node(2, 16)]), "flow.scale=1")[0].flow.scale == 1


def test_a_cluster_that_has_yet_to_grow_gets_the_flow_of_gpus():
    config, sizes = chosen(ClusterHardware([]), config="cluster")
    assert (config.flow.scale, config.run.flow.gpus, sizes.flow) == (0.5, 0.25, 128)


def test_a_driver_that_is_too_old_is_named():
    with pytest.raises(UserError, match=r"535\.1, is too old .* run\.flow\.gpus=0"):
        chosen(ClusterHardware([node(8, 32, 1)], [Gpu("A800", 81920, 81000, "535.1")]))


@pytest.mark.parametrize("machine", [node(128, 700, 8), node(16, 45, 1)])
@pytest.mark.parametrize("target", [None, "ltx2"])
def test_whisper_gets_gpus_and_takes_no_face_worker(machine, target):
    hardware = ClusterHardware([machine])
    config, sizes = chosen(hardware, target=target, measures=["transcript"])
    assert sizes.face >= chosen(hardware, target=target and "musubi")[1].face
    assert sizes.measure
    assert sizes.measure * config.run.measure.gpus + sizes.flow * config.run.flow.gpus <= machine["GPU"]


def test_the_advice_for_a_measure_on_cpus_costs_no_face_worker():
    hardware = ClusterHardware([node(128, 700, 8)])
    config, before = chosen(hardware, "run.face.gpus=0", target="ltx2")
    config, after = chosen(hardware, measures_on_cpus(config, {"GPU": 8}).split()[-1], target="ltx2")
    assert after.face == before.face == 128
    assert "turbo" in config.measures["transcript"]["model"]


@pytest.mark.parametrize(
    ("gpu", "overrides"),
    [(Gpu("small", 4096, 4000, "580.65"), []), (Gpu("old", 81920, 81000, "535.1"), []), (A800, ["run.measure.gpus=0"])],
)
def test_whisper_stays_on_cpus_if_the_gpu_will_not_do_or_is_not_wanted(gpu, overrides):
    assert chosen(ClusterHardware([node(16, 45, 1)], [gpu]), *overrides, target="ltx2")[1].measure == 0


def test_a_measure_pool_without_room_is_refused():
    with pytest.raises(UserError, match=r"needs 0\.25 GPU in all, but the cluster has 0; lower run\.measure"):
        chosen(ClusterHardware([node(16, 45)]), "run.measure.gpus=0.25", target="ltx2")


def test_without_networks_only_face_workers_are_waited_for():
    sizes = chosen(ClusterHardware([]), "run.face.workers=64", target="musubi")[1]
    assert (sizes.face, sizes.flow) == (64, 0)
    with pytest.raises(UserError, match=r"0 CPU; add nodes, or set run\.face\.workers to wait"):
        chosen(ClusterHardware([]), target="musubi")
