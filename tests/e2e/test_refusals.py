"""What ``faceloom curate`` refuses before it starts any work, and by which words."""

import shutil
from pathlib import Path

import pytest

from faceloom.shards.dataset import RECORD_NAME, ledger_path
from tests.e2e.command import curate_arguments, faceloom, tree
from tests.waiting import reserved_port

pytestmark = pytest.mark.e2e

MODELS = ("face_landmarker", "face_detection_full_range", "palm_detection", "hand_landmark", "raft-small")


def test_another_configuration_on_a_dataset_is_refused_by_the_difference(manifest: Path, undisturbed: Path) -> None:
    before = tree(undisturbed)
    arguments = curate_arguments(manifest, undisturbed)
    refused = faceloom(*arguments, "--set", "flow.iterations=3", "--set", "motion.max_yaw_deg=40", exit_code=2)
    assert "flow.iterations: 2 → 3" in refused.stderr
    assert "motion.max_yaw_deg: " in refused.stderr
    assert "--out" in refused.stderr
    assert tree(undisturbed) == before


def test_more_workers_are_no_other_configuration(manifest: Path, undisturbed: Path) -> None:
    arguments = curate_arguments(manifest, undisturbed)
    assert "nothing to do" in faceloom(*arguments, "--set", "run.face.workers=2").stdout


def test_models_that_cannot_be_fetched_are_refused_by_one_command_that_gets_them(
    manifest: Path, tmp_path: Path
) -> None:
    nowhere = {"XDG_CACHE_HOME": str(tmp_path), "FACELOOM_MODELS": ""}
    refused = faceloom(*curate_arguments(manifest, tmp_path / "dataset"), environment=nowhere, exit_code=2)
    assert f"faceloom models fetch {' '.join(MODELS)}\n" in refused.stderr
    assert not (tmp_path / "dataset" / RECORD_NAME).exists()


def test_an_unknown_key_is_refused_by_the_nearest_name(manifest: Path, tmp_path: Path) -> None:
    arguments = curate_arguments(manifest, tmp_path / "dataset")
    assert "flow.iterations" in faceloom(*arguments, "--set", "flow.iteration=3", exit_code=2).stderr


def test_a_damaged_fragment_is_named_by_the_plan_and_repaired_by_the_run(
    manifest: Path, undisturbed: Path, tmp_path: Path
) -> None:
    out = Path(shutil.copytree(undisturbed, tmp_path / "dataset"))
    fragment = ledger_path(out, 1)
    fragment.write_bytes(fragment.read_bytes()[:1000])
    assert fragment.name in faceloom(*curate_arguments(manifest, out), "--plan", exit_code=2).stderr
    assert "repaired 1 block (1)" in faceloom(*curate_arguments(manifest, out)).stdout
    assert tree(out) == tree(undisturbed)


@pytest.mark.parametrize(("address", "cause"), [("127.0.0.1:{port}", "[Errno 111]"), ("nonsense", "Invalid address")])
def test_an_address_without_a_cluster_is_refused_at_once(manifest, tmp_path, address, cause):
    """These causes are found before Ray dials, which it would go on doing for minutes."""
    address = address.format(port=reserved_port())
    refused = faceloom(*curate_arguments(manifest, tmp_path / "dataset"), "--address", address, exit_code=2)
    assert f"no Ray cluster at {address}: {cause}" in refused.stderr
    assert "ray start --head" in refused.stderr


def test_a_plan_writes_no_dataset_and_fetches_nothing(manifest: Path, tmp_path: Path) -> None:
    nowhere = {"XDG_CACHE_HOME": str(tmp_path / "cache"), "FACELOOM_MODELS": ""}
    plan = faceloom(*curate_arguments(manifest, tmp_path / "dataset"), "--plan", environment=nowhere).stdout
    assert f"to download when the run starts: {', '.join(MODELS)}" in plan
    assert "7 in 4 blocks of 2" in plan
    assert "4 blocks" in plan
    assert tree(tmp_path / "dataset") == {}
    assert not (tmp_path / "cache" / "faceloom").exists()


def test_a_lower_limit_belongs_to_another_run(manifest: Path, undisturbed: Path) -> None:
    refused = faceloom(*curate_arguments(manifest, undisturbed), "--limit", "1", exit_code=2)
    assert "manifest.clips: 7 → 1" in refused.stderr
