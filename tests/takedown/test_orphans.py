"""A takedown finds the samples of a layer by its files, whatever has become of the layer's record."""

import json
import shutil

import pytest

from faceloom.shards.catalogue import tables as catalogue
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import LayerRecord
from faceloom.shards.verify import verify
from faceloom.storage.location import location
from faceloom.takedown.findings import Request
from tests.takedown.datasets import clip_id, decision, files, make, take

RECORD = "layers/latents.json"
LAYER_FILES = "layers/latents/part-{}.parquet", "shards/part-{}.latents.tar", "shards/part-{}.latents.parquet"


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    """Anna is in block 0."""
    return make(tmp_path_factory.mktemp("orphans") / "set", [decision("a", "anna"), decision("b")], [decision("c")])


@pytest.fixture
def root(built, tmp_path):
    return shutil.copytree(built, tmp_path / "set")


def find_files_with_anna(root):
    return [name for name in files(root) if clip_id("a").encode() in (root / name).read_bytes()]


def give_record_another_base(root):
    LayerRecord.load(root, "latents", DatasetRecord.load(root)).model_copy(update={"base": "0" * 64}).save(root)


def rename_to_a_users_layer(root):
    shutil.rmtree(root / "layers")
    for path in list(root.glob("shards/*.latents.*")):
        path.rename(path.with_name(path.name.replace("latents", "own-speech")))


def keep_only_the_tar(root):
    shutil.rmtree(root / "layers")
    (root / "shards/part-00000.latents.parquet").unlink()


def keep_only_the_fragment(root):
    for name in (RECORD, "shards/part-00000.latents.tar", "shards/part-00000.latents.parquet"):
        (root / name).unlink()


LOSSES = {
    "deleted record": lambda root: (root / RECORD).unlink(),
    "unreadable record": lambda root: (root / RECORD).write_text("{"),
    "newer record": lambda root: (root / RECORD).write_text('{"schema_version": 99, "checksum": ""}'),
    "another dataset's record": give_record_another_base,
    "deleted folder": lambda root: shutil.rmtree(root / "layers"),
    "user's layer": rename_to_a_users_layer,
    "only the tar": keep_only_the_tar,
    "only the fragment": keep_only_the_fragment,
}


@pytest.mark.parametrize("loss", LOSSES)
def test_the_part_with_the_person_goes_and_the_other_part_stays(root, run, loss):
    LOSSES[loss](root)
    before = files(root)

    assert "also covers 1 whole shard of the layer" in run("takedown", root, "--person", "anna", "--plan")[1]
    assert files(root) == before
    code, told, _ = run("takedown", root, "--person", "anna")

    assert (code, "takedown is complete" in told, "1 shard of the layer" in told) == (0, True, True)
    assert find_files_with_anna(root) == []
    assert {name: digest for name, digest in before.items() if "part-00001" in name}.items() <= files(root).items()


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("has_record", [False, True])
def test_a_later_takedown_removes_what_an_earlier_one_has_missed(root, built, monkeypatch, has_record, is_large):
    """Earlier versions skipped a layer without a record, and adding it again made a record for the old files."""
    take([root])
    for name in (*(name.format("00000") for name in LAYER_FILES), RECORD):
        shutil.copy(built / name, root / name)
    if not has_record:
        (root / RECORD).unlink()
    if is_large:
        monkeypatch.setattr(catalogue, "VOLUME_BLOCKS", 2)
        (root / "catalogue").mkdir()
        Catalogue(root).update([LEDGER_CATALOGUE_TABLE])

    take([root])

    assert find_files_with_anna(root) == []
    assert all((root / name.format("00001")).exists() for name in LAYER_FILES)


def test_an_older_tar_is_not_trusted_for_its_newer_index(root, built):
    take([root])
    shutil.copy(built / "shards/part-00000.latents.tar", root / "shards")
    (root / RECORD).unlink()
    take([root], Request(sources=("c.mp4",)))
    assert find_files_with_anna(root) == []


def test_a_layer_keeps_nothing_of_a_block_whose_fragment_was_deleted(root):
    (root / "ledger/part-00000.parquet").unlink()
    take([root], Request(sources=("c.mp4",)))
    assert not [name for name in find_files_with_anna(root) if "latents" in name]


def test_a_half_written_fragment_of_a_layer_goes(root):
    shutil.copy(
        root / "layers/latents/part-00000.parquet", root / "layers/latents/.part-00000.parquet.0a1b.faceloom-tmp"
    )
    take([root])
    assert (find_files_with_anna(root), verify(root)) == ([], [])


def test_an_orphan_behind_a_url_is_found(root, s3, tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0.0)
    (root / RECORD).unlink()
    (root / "telemetry/curate.jsonl").unlink()
    take([location(s3.put_folder(root, "set"))])
    after = s3.get_folder("set", tmp_path / "after")
    assert (find_files_with_anna(after), (after / "shards/part-00001.latents.tar").exists()) == ([], True)


@pytest.mark.parametrize("name", ["part-{}.base.tar.bak", "part-{}.mine.tar"])
def test_a_tar_of_the_user_is_named_if_it_holds_the_person_and_is_never_deleted(root, run, name):
    copies = [root / "shards" / name.format(block) for block in ("00000", "00001")]
    for copy in copies:
        shutil.copy(root / "shards" / f"{copy.name[:10]}.base.tar", copy)
    (root / "shards/part-00000.base.tar.idx").write_text("not a tar")

    (found,) = json.loads(run("takedown", root, "--person", "anna", "--json")[1])

    assert (found["complete"], copies[0].name in found["unexplained"][0]["problem"]) == (False, True)
    copies[0].unlink()
    assert "takedown is complete" in run("takedown", root, "--person", "anna")[1]
    assert copies[1].exists()


@pytest.mark.parametrize("loss", ["deleted record", "deleted folder", "user's layer"])
def test_verify_names_the_orphans_and_the_command_that_deletes_them(root, run, loss):
    LOSSES[loss](root)
    layer = "own-speech" if loss == "user's layer" else "latents"

    problems = verify(root)

    assert {f"shards/{path.name}" for path in root.glob(f"shards/*.{layer}.*")} <= {
        problem.file for problem in problems
    }
    assert all(f"belongs to the layer {layer}," in problem.message for problem in problems)
    assert run("verify", root, "--forget", problems[0].message.split()[-1])[0] == 0
    assert verify(root) == []
