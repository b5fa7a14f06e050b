"""How many workers of each pool a cluster is given, and what a user is told before a run."""

import os
from pathlib import Path
from typing import Any

import pytest

from faceloom.config import load
from faceloom.curation.config import CurationConfig, RunConfig, with_measures
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.planning.advice import advice, large_block
from faceloom.curation.planning.blocks import choose_block_size
from faceloom.curation.planning.pools import PoolSizes
from faceloom.curation.preflight import pool_sizes, prepare
from faceloom.curation.stored_settings import as_begun, kept_defaults, recorded_config, store_config
from faceloom.errors import UserError
from tests.lean import lean, load_lean


def sizes(resources: dict[str, float], **run: Any) -> PoolSizes:
    return pool_sizes(RunConfig.model_validate(run), resources, lean())


def test_pools_on_cpus_share_them() -> None:
    assert sizes({"CPU": 2}) == PoolSizes(face=2, flow=2)
    assert sizes({"CPU": 1}) == PoolSizes(face=1, flow=1)


def test_a_flow_pool_on_gpus_takes_them_all_and_face_the_cpus_that_are_left() -> None:
    flow = {"gpus": 0.5, "cpus": 1.0}
    assert sizes({"CPU": 64, "GPU": 8}, flow=flow, face={"cpus": 1.0}) == PoolSizes(face=48, flow=16)


def test_a_pool_of_a_given_size_leaves_its_room_to_the_other() -> None:
    assert sizes({"CPU": 8}, face={"workers": 4, "cpus": 1.0}, flow={"cpus": 1.0}) == PoolSizes(face=4, flow=4)
    assert sizes({"CPU": 8}, flow={"workers": 2, "cpus": 1.0}, face={"cpus": 1.0}) == PoolSizes(face=6, flow=2)


def test_more_workers_than_fit_may_wait_for_nodes_but_each_pool_has_one() -> None:
    assert sizes({"CPU": 2}, face={"workers": 8}) == PoolSizes(face=8, flow=1)


def test_workers_that_are_all_asked_for_by_number_may_wait_for_every_node() -> None:
    run = {"face": {"workers": 8}, "flow": {"workers": 2, "gpus": 1}}
    assert sizes({"node:__internal_head__": 1.0}, **run) == PoolSizes(face=8, flow=2)


def test_further_resources_place_a_pool_and_bound_it() -> None:
    run = {"face": {"resources": {"face_node": 0.5}}, "flow": {"gpus": 0.5, "cpus": 1.0}}
    assert sizes({"CPU": 64, "GPU": 4, "face_node": 3}, **run) == PoolSizes(face=6, flow=8)


@pytest.mark.parametrize(
    ("resources", "run", "missing"),
    [
        ({"CPU": 0.5}, {}, r"1 CPU \(the cluster has 0.5\)"),
        ({"CPU": 8}, {"flow": {"gpus": 1, "workers": 1}}, r"1 GPU \(the cluster has 0\)"),
        ({"CPU": 1}, {"face": {"cpus": 1.0}}, r"1.5 CPU \(the cluster has 1\)"),
        ({"CPU": 8}, {"face": {"resources": {"face_node": 1}}}, r"1 face_node \(the cluster has 0\)"),
    ],
)
def test_no_room_for_one_worker_of_each_is_refused_with_what_is_missing(
    resources: dict[str, float], run: dict[str, Any], missing: str
) -> None:
    with pytest.raises(UserError, match=f"together need {missing}"):
        sizes(resources, **run)


def test_small_manifests_have_small_blocks_and_large_ones_256_clips_each() -> None:
    assert [choose_block_size(clips) for clips in (1, 110, 256, 320, 5_000, 8_192, 10**7)] == [
        8,
        8,
        8,
        10,
        156,
        256,
        256,
    ]


def test_a_run_goes_on_with_the_blocks_that_it_began_with(tmp_path: Path) -> None:
    """As one of a version does whose blocks had always 256 clips."""
    manifest, out = tmp_path / "m.parquet", tmp_path / "dataset"
    write_manifest([Clip("test", str(number), __file__) for number in range(20)], manifest)
    assert prepare(lean(), manifest, out).record.manifest.blocks == 3
    begun = prepare(lean({"run": {"block_clips": 256}}), manifest, out)
    begun.record.save(out)
    resumed = prepare(lean(), manifest, out)
    assert resumed.record == begun.record
    assert resumed.config.run.block_clips == 256


def test_a_run_of_the_recipe_goes_on_as_it_was_begun(tmp_path) -> None:
    manifest, out, quick = tmp_path / "clips.parquet", tmp_path / "dataset", ["face.encoder=none"]
    write_manifest([Clip("test", "a", __file__)], manifest)
    released = Path(__file__).parents[1] / "stored_data" / "c807b59b.build.yaml"
    begun = prepare(load_lean(str(released), quick), manifest, out)
    today = with_measures(load(CurationConfig, "build", quick))
    resumed = prepare(as_begun(today, begun.record.config), manifest, out)
    assert resumed.record == begun.record
    assert {"video.vet=False", "character.min_face_px=64.0"} <= {*kept_defaults(today, resumed.config)}
    assert as_begun(load(CurationConfig, "build", ["video.vet=true"]), begun.record.config).video.vet


def test_a_dataset_of_an_earlier_release_goes_on_with_the_defaults_of_that_release() -> None:
    released = {"identity_check": {"max_shift_cm": 0.35}, "inset": {"max_support": 0.85}, "continuity": {}}
    begun = as_begun(CurationConfig(), released)
    assert (begun.identity_check.max_shift_cm, begun.inset.max_support) == (0.35, 0.85)
    assert begun.continuity.min_sudden_ratio == 0.0
    assert "min_sudden_ratio" not in store_config(begun)["continuity"]
    assert not begun.occlusion.hands
    assert not {"hands", "max_hand_share"} & store_config(begun)["occlusion"].keys()
    assert recorded_config(released).continuity.min_sudden_ratio == 0.0

    given = load_lean(None, ["inset.max_support=0.7", "continuity.min_sudden_ratio=3"])
    assert as_begun(given, released).inset.max_support == 0.7
    assert as_begun(given, released).continuity.min_sudden_ratio == 3.0

    today = store_config(CurationConfig())
    assert as_begun(CurationConfig(), today) == recorded_config(today) == CurationConfig()


@pytest.mark.parametrize(("most", "block_clips", "told"), [(4, 256, None), (5, 256, "204"), (1, 1025, "1024")])
def test_a_block_that_may_outgrow_the_memory_for_samples_is_warned_of(
    most: int, block_clips: int, told: str | None
) -> None:
    """4 MiB a sample, 4096 MiB by default."""
    settings = lean({"window": {"most": most}, "run": {"block_clips": block_clips}})
    note = large_block(settings)
    assert note is None if told is None else note is not None and note.endswith(f"lower run.block_clips to {told}")


def test_a_run_is_advised_of_all_that_it_could_do_better() -> None:
    settings = lean({"window": {"most": 9}, "motion": {"min_head_range_deg": 0.5}})
    told = advice(settings, {"CPU": 2, "GPU": 1})
    assert [next(word for word in ("GPU", "block_clips", "head_range") if word in note) for note in told] == [
        "GPU",
        "block_clips",
        "head_range",
    ]
    assert advice(load(CurationConfig, "cpu"), {"CPU": 2}) == []


@pytest.mark.parametrize(
    ("source", "resources", "told"),
    [
        (None, {"CPU": 2}, True),
        (None, {"CPU": 2, "GPU": 1}, False),
        ("cpu", {"CPU": 2}, False),
        ("cluster", {"CPU": 2}, False),  # whose nodes with GPUs are yet to come
    ],
)
def test_full_size_flow_on_cpus_is_advised_against(source: str | None, resources: dict[str, float], told: bool) -> None:
    notes = advice(load_lean(source), resources)
    assert any("config cpu" in note for note in notes) is told


def test_beside_gpus_no_core_has_two_face_workers() -> None:
    assert sizes({"CPU": 128, "GPU": 8}, flow={"gpus": 1}) == PoolSizes(face=120, flow=8)


def test_pools_shrink_to_the_memory_but_keep_the_gpus_busy() -> None:
    node = {"CPU": 128, "GPU": 8, "memory": 60 * 2**30}
    assert sizes(node, flow={"gpus": 1}) == PoolSizes(face=40, flow=8)
    assert sizes(node) == PoolSizes(face=24, flow=24)
    assert sizes(node, face={"workers": 100}).face == 100
    siglip = load_lean(None, ["face.encoder=siglip"])
    assert pool_sizes(siglip.run, node, siglip) == PoolSizes(face=23, flow=23)
    # Each node holds SigLIP's weights once.
    nodes = node | {"node:__internal_head__": 1} | {f"node:10.0.0.{at}": 1 for at in range(8)}
    assert pool_sizes(siglip.run, nodes, siglip) == PoolSizes(face=19, flow=18)


def _one_clip(folder):
    (folder / "a.mp4").write_bytes(b"never opened")
    write_manifest([Clip("test", "a", str(folder / "a.mp4"))], folder / "manifest.parquet")
    return folder / "manifest.parquet"


def test_checking_the_output_folder_shows_no_file_to_others(tmp_path):
    """A folder's time changes whenever a name appears in it, however briefly."""
    out = tmp_path / "dataset"
    out.mkdir()
    os.utime(out, ns=(0, 0))
    prepare(load_lean("demo"), _one_clip(tmp_path), out)
    assert out.stat().st_mtime_ns == 0


def test_an_output_folder_that_takes_no_file_is_refused(tmp_path):
    with pytest.raises(UserError, match="cannot write to --out /proc: "):  # not even from root
        prepare(load_lean("demo"), _one_clip(tmp_path), Path("/proc"))
