"""New work from a repack that is out of date is refused, with a command that renews it."""

import json
import shlex
import shutil

import pyarrow as pa
import pytest

import faceloom
from faceloom.errors import UserError
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.ingest.corrections.amendment import amend_dataset
from faceloom.ingest.corrections.differences import LABEL_COLUMNS
from faceloom.managing.repack import repack
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision, append_decisions
from tests.takedown.datasets import clip_id, decision, make, members, texts


@pytest.fixture
def root(tmp_path):
    return make(tmp_path / "a", [decision(name) for name in "abc"])


@pytest.fixture
def packed(root, tmp_path):
    repack(root, tmp_path / "train", 9)
    return tmp_path / "train"


def drop(root, name, action="drop"):
    place = FaceSpan(dataset="set", source=f"{name}.mp4", sample=clip_id(name))
    append_decisions(root, [ReviewDecision(action=action, of="clip", places=[place])])


def relicense(root, name):
    labels = dict.fromkeys(LABEL_COLUMNS) | {"licence": "CC BY"}
    amend_dataset(root, {0: {clip_id(name): labels}}, pa.table({"clip_id": [], "part": []}), ())


def read_licences(root):
    rows = faceloom.open(root).samples(["source_key", "licence"]).to_pylist()
    return {row["source_key"][0]: row["licence"] for row in rows}


def renew(root, run):
    """Run the command that the refusal prints, and return the new repack."""
    with pytest.raises(UserError, match="is out of date") as refusal:
        read_licences(root)
    arguments = shlex.split(str(refusal.value).rpartition("run: faceloom ")[2])
    assert run(*arguments)[0] == 0
    return type(root)(arguments[-1])


@pytest.mark.parametrize("change", [drop, relicense])
def test_no_new_work_starts_from_it(root, packed, tmp_path, change):
    repack(root, unaffected := tmp_path / "unaffected", 9, where="source_key = 'b.mp4'")
    change(root, "a")

    for use in (
        faceloom.open(packed).webdataset,
        faceloom.open([packed, unaffected]).samples,
        lambda: repack(packed, tmp_path / "again", 9),
        lambda: prepare(packed, tmp_path / "clips", "diffsynth", ExportOptions(17, caption="a person")),
    ):
        with pytest.raises(UserError, match=f"is out of date: in {root}, 1 sample was"):
            use()
    assert (faceloom.open(packed).count("stored"), len(faceloom.open(unaffected))) == (3, 1)


def test_the_printed_command_renews_it_and_loses_nothing_else(root, packed, tmp_path, run):
    repack(packed, nested := tmp_path / "nested", 9)
    shutil.rmtree(packed)
    drop(nested, "c")
    drop(root, "a")
    relicense(root, "b")

    renewed = renew(nested, run)
    assert (read_licences(renewed), DatasetRecord.load(renewed).licences) == ({"b": "CC BY"}, ("CC BY",))
    assert json.loads(members(renewed)[f"{clip_id('b')}.meta.json"])["licence"] == "CC BY"
    assert members(renewed, "latents").items() <= members(root, "latents").items()
    assert clip_id("a") not in texts(renewed)
    assert run("verify", renewed)[0] == 0

    shutil.rmtree(root)  # The repack in between must not give it the old licence back.
    assert read_licences(renewed) == {"b": "CC BY"}


def test_it_is_usable_again_once_the_drop_is_undone(root, packed):
    drop(root, "a")
    drop(root, "a", "keep")
    assert len(faceloom.open(packed)) == 3


def test_the_datasets_are_compared_again_only_after_a_change(root, tmp_path, monkeypatch):
    drop(root, "a")
    repack(root, packed := tmp_path / "train", 9)
    dataset = faceloom.open(packed)
    assert len(dataset) == 2

    opened = []
    monkeypatch.setattr(
        "faceloom.lineage.outdated.SampleTable", lambda *args: opened.append(args) or SampleTable(*args)
    )
    assert (len(dataset), len(dataset.samples()), len(faceloom.open(packed)), opened) == (2, 2, 2, [])
    drop(root, "b")
    with pytest.raises(UserError, match="1 sample was dropped"):
        len(dataset)


def test_a_moved_original_still_counts_and_a_deleted_one_does_not(root, packed, tmp_path):
    drop(moved := root.rename(tmp_path / "moved"), "a")
    with pytest.raises(UserError, match="is out of date"):
        read_licences(packed)
    shutil.rmtree(moved)
    assert len(faceloom.open(packed)) == 3


def test_a_loader_resumes_with_the_samples_that_it_began_with(root, packed):
    with faceloom.open(packed).loader(["meta.json"], 3) as loader:
        state = loader.state()
    drop(root, "a")

    with faceloom.open(packed).loader(["meta.json"], 3, state=state) as loader:
        assert len(next(loader)["meta.json"]) == 3
    with pytest.raises(UserError, match="is out of date"):
        faceloom.open(packed).loader(["meta.json"], 3)
