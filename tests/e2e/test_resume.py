"""A run that is killed and started again ends with the bytes of a run that was left alone: a build, and plain ``curate``."""

import shutil
from pathlib import Path

import psutil
import pytest

from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.planning.pools import PoolSizes
from faceloom.curation.preflight import prepare
from faceloom.curation.run import Runner
from faceloom.errors import UserError
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.shards.dataset import DatasetRecord, index_path, ledger_path, tar_path
from tests import fetched
from tests.e2e.command import (
    BARE,
    Moment,
    build_arguments,
    committed,
    curate,
    curate_arguments,
    faceloom,
    kill_all,
    kill_at,
    runs_a_method,
    started,
    tree,
    wait_until,
)
from tests.lean import load_lean

pytestmark = pytest.mark.e2e

LEDGER = "ledger/part-*.parquet"
# The next block then begins only after a commit, so that there is always work left to kill.
BLOCK_BY_BLOCK = ("--set", "run.held_mib=1")


@pytest.fixture(scope="module")
def people(footage: dict[str, Clip], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A manifest that makes three blocks in a build: two men in two segments, one man, and clips that give nothing."""
    path = tmp_path_factory.mktemp("people") / "manifest.parquet"
    men = Clip("test", "two_men.mp4", str(fetched.model("demo/two_men.mp4")))
    write_manifest([men, *(footage[name] for name in ("talking_man.mp4", "too_short.mp4", "cut_short.mp4"))], path)
    return path


@pytest.fixture(scope="module")
def built(people: Path) -> Path:
    """The dataset of a build that was left alone, without flow and face tokens."""
    faceloom(*build_arguments(people, people.with_name("built")), *BARE)
    return people.with_name("built") / "dataset"


def _computes_flow(_: Path, driver: psutil.Process) -> bool:
    return runs_a_method(driver, "FlowWork.finish")


def _writes_a_shard(dataset: Path) -> bool:
    """One of the two that will hold a sample."""
    return any(dataset.glob("shards/.part-0000[01].base.tar.*"))


def _kill_and_resume(moments: list[Moment | None], command: tuple[str | Path, ...], dataset: Path) -> None:
    """In one dataset, so that each run goes on from what the last one left."""
    done = kill_at(moments, (*command, *BLOCK_BY_BLOCK), dataset, LEDGER)
    record = DatasetRecord.load(dataset)
    assert 0 < len(done) < record.manifest.blocks
    assert not record.complete

    faceloom(*command)

    assert committed(dataset.glob(LEDGER)).items() >= done.items(), "a committed block was done again"


def test_a_build_is_killed_with_all_its_workers_and_resumed(people: Path, built: Path, tmp_path: Path) -> None:
    _kill_and_resume([None], (*build_arguments(people, tmp_path), *BARE), tmp_path / "dataset")
    assert tree(tmp_path / "dataset") == tree(built)


def test_curate_is_killed_with_all_its_workers_and_resumed(manifest: Path, bare: Path, tmp_path: Path) -> None:
    out = tmp_path / "dataset"
    _kill_and_resume([None], (*curate_arguments(manifest, out), *BARE), out)
    assert tree(out) == tree(bare)


@pytest.mark.slow
def test_a_build_with_flow_is_killed_again_and_again(people: Path, tmp_path: Path) -> None:
    alone, killed = tmp_path / "alone", tmp_path / "killed"
    faceloom(*build_arguments(people, alone))
    _kill_and_resume([_computes_flow, None], build_arguments(people, killed), killed / "dataset")
    assert tree(killed / "dataset") == tree(alone / "dataset")


@pytest.mark.slow
def test_a_driver_killed_alone_and_resumed_at_once(manifest: Path, undisturbed: Path, tmp_path: Path) -> None:
    """While it lives, a second one is refused. What was below the dead one may still be writing while the next starts."""
    out = tmp_path / "dataset"
    second = Runner(prepare(load_lean("demo"), manifest, out), PoolSizes(1, 1), lambda _: None)
    with started(*curate_arguments(manifest, out)) as driver:
        wait_until(lease_path(out).exists, driver)
        with pytest.raises(UserError, match=rf"is in use: .*process {driver.pid}"):
            second.run()
        wait_until(lambda: _writes_a_shard(out), driver)
        orphans = driver.children(recursive=True)
        driver.kill()
        try:
            curate(manifest, out)
        finally:
            kill_all(orphans)

    assert tree(out) == tree(undisturbed)


def test_whatever_a_death_left_lying_about_is_replaced(people: Path, built: Path, tmp_path: Path) -> None:
    out = tmp_path / "dataset"
    shutil.copytree(built, out)
    record = DatasetRecord.load(out)
    record.model_copy(update={"complete": False, "shards": ()}).save(out)
    # Block 1 has a torn tar and an old index but no fragment, block 2 an index without its tar; block 0 is committed.
    for block in (1, 2):
        ledger_path(out, block).unlink()
    torn = tar_path(out, 1).read_bytes()
    tar_path(out, 1).write_bytes(torn[: len(torn) // 2])
    tar_path(out, 2).unlink()
    for name in (
        ".dataset.json.0011aabb",
        "shards/.part-00001.base.tar.0011aabb",
        "ledger/.part-00001.parquet.0011aabb",
    ):
        (out / f"{name}.faceloom-tmp").write_bytes(b"half")
    assert index_path(out, 2).exists()

    faceloom(*build_arguments(people, tmp_path), *BARE)

    assert tree(out) == tree(built)


def test_a_death_between_the_last_block_and_the_seal_only_seals(
    manifest: Path, undisturbed: Path, tmp_path: Path
) -> None:
    out = tmp_path / "dataset"
    shutil.copytree(undisturbed, out)
    DatasetRecord.load(out).model_copy(update={"complete": False, "shards": ()}).save(out)

    curate(manifest, out)

    assert tree(out) == tree(undisturbed)


def test_the_build_that_was_left_alone_has_pieces_face_tracks_and_every_outcome(built: Path) -> None:
    rows = read_ledger(built).to_pylist()
    men = [row for row in rows if row["source_key"] == "two_men.mp4"]
    assert sum(row["of_clip"] is None for row in men) == 2
    assert {row["lane"] for row in men if row["outcome"] == "kept"} == {0, 1}
    assert [row["outcome"] for row in rows[len(men) :]] == ["kept", "rejected", "failed"]


def test_the_undisturbed_run_decides_every_clip(undisturbed: Path) -> None:
    rows = read_ledger(undisturbed).to_pylist()
    decided = [(row["source_key"], row["outcome"], row["rule"] or row["error"]) for row in rows]
    assert decided == [
        ("whole", "kept", None),
        ("too_short.mp4", "rejected", "too_short"),
        ("cut_short.mp4", "failed", "TruncatedVideoError"),
        ("span", "kept", None),
        ("frozen.mp4", "rejected", "frozen"),
        ("absent", "failed", "NotAFileError"),
        ("same again", "rejected", "duplicate"),
    ]
