"""A takedown cleans what was made from its datasets, and nothing that their records merely point to."""

import json
import shutil
from unittest.mock import Mock

import pytest

import faceloom
from faceloom.errors import UserError
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.lineage.registration import adopt_derivatives
from faceloom.managing.repack import repack
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.side_tables.derivative_kinds import REBUILD
from faceloom.shards.side_tables.derivatives import (
    Derivative,
    list_derivative_files,
    read_derivative,
    register_derivative,
)
from faceloom.storage.location import location
from tests.duplicates.copied_videos import built, ids
from tests.exports.empty_exports import export
from tests.exports.export_updates import ANNA, BOB, choose
from tests.takedown.datasets import clip_id, decision, files, make, texts

REQUEST = "--source", "a.mp4"


@pytest.fixture
def root(tmp_path):
    return make(tmp_path / "a", [decision("a"), decision("b")], latents=False)


@pytest.fixture
def packed(root, tmp_path):
    repack(root, tmp_path / "train", 9)
    return tmp_path / "train"


def has_footage(folder):
    return clip_id("a") in texts(folder)


@pytest.mark.parametrize("options", [[], ["--everywhere"], ["--no-everywhere"]])
def test_a_repack_is_cleaned_unless_that_is_turned_off(root, packed, run, options):
    is_off = options == ["--no-everywhere"]
    assert run("takedown", root, *REQUEST, *options, "--plan")[0] == 0
    code, told, _ = run("takedown", root, *REQUEST, *options, "--json")
    assert (code, json.loads(told)[0]["complete"], has_footage(packed)) == (int(is_off), not is_off, is_off)
    assert (run("takedown", root)[0], has_footage(packed)) == (0, False)


@pytest.mark.parametrize(
    ("evidence", "original"),
    [
        ("the repack's entry", "stays"),
        ("the dataset's entry", "stays"),
        ("both", "is deleted"),
        ("both", "has forgotten it"),
    ],
)
def test_a_copy_reaches_the_repack_only_if_the_original_cannot(root, packed, tmp_path, run, evidence, original):
    if evidence == "the repack's entry":  # as release 0.7.0 wrote it
        (file,) = list_derivative_files(root)
        read_derivative(file).model_copy(update={"owner": None}).write(file)
    elif evidence == "the dataset's entry":  # as with a repack in a bucket
        shutil.rmtree(packed / "derivatives")
    copy = shutil.copytree(root, tmp_path / "trial")
    if original != "stays":
        shutil.rmtree(root if original == "is deleted" else root / "derivatives")
    before = files(packed)

    code, told, _ = run("takedown", copy, *REQUEST)

    assert (code, has_footage(copy), has_footage(packed)) == (0, False, original == "stays")
    if original == "stays":
        assert (f"a copy of {root};" in told, files(packed)) == (True, before)
        assert (run("takedown", copy, root)[0], has_footage(packed)) == (0, False)


def test_a_copy_of_the_whole_project_cleans_its_own_repack(root, packed, tmp_path, run):
    copies = [shutil.copytree(folder, tmp_path / "copy" / folder.name) for folder in (root, packed)]
    assert run("takedown", copies[0], *REQUEST)[0] == 0
    assert [*map(has_footage, (root, packed, *copies))] == [True, True, False, False]


def test_a_copy_of_a_dataset_leaves_the_export_of_its_build_alone(tmp_path, run):
    root = choose(built(tmp_path / "dataset", ANNA, BOB), None)
    export(root)
    copy = shutil.copytree(root, tmp_path / "trial")
    before = files(tmp_path / "export")
    assert (run("takedown", copy, "--person", "anna")[0], files(tmp_path / "export")) == (0, before)

    clip = next(tmp_path.glob(f"export/*/{ids(ANNA)[0]}.mp4"))
    clip.symlink_to(clip.rename(target := tmp_path / "elsewhere.mp4"))
    code, told, _ = run("takedown", root, "--person", "anna")
    assert (code, str(target) in told, clip.is_symlink()) == (1, True, False)


@pytest.mark.parametrize(("kind", "knows_id"), [("repack", True), (REBUILD, False)])
def test_the_records_of_another_dataset_do_not_reach_mine(root, packed, tmp_path, run, kind, knows_id):
    theirs = make(tmp_path / "theirs", [decision("a"), decision("z")], latents=False)
    for mine in (root, packed):
        dataset_id = DatasetRecord.load(mine).id if knows_id else None
        register_derivative(theirs, Derivative.from_output(theirs, kind, mine, dataset_id))
    before = files(root), files(packed)

    adopt_derivatives(theirs)
    code, told, _ = run("takedown", theirs, *REQUEST)
    assert (code, told.count("does not record that it was made from")) == (1, 2)
    assert run("verify", theirs, "--forget", "derivatives")[0] == run("takedown", theirs)[0] == 0
    assert (files(root), files(packed)) == before


def test_the_folder_of_a_killed_repack_is_named_until_it_is_deleted(root, tmp_path, run, monkeypatch):
    def register_until_killed(dataset, entry):
        if entry.kind == "repack":
            raise KeyboardInterrupt
        return register_derivative(dataset, entry)

    with monkeypatch.context() as patch:  # Nothing is cleaned up after a kill.
        patch.setattr("faceloom.shards.contents.new_dataset.register_derivative", register_until_killed)
        patch.setattr("faceloom.shards.contents.new_dataset.remove_files", Mock())
        patch.setattr("shutil.rmtree", Mock())
        with pytest.raises(KeyboardInterrupt):
            repack(root, tmp_path / "train", 9)
    (hidden,) = tmp_path.glob(".train*")
    assert has_footage(hidden)

    code, told, _ = run("takedown", root, *REQUEST)
    assert (code, f"{hidden}: a repack was interrupted" in told) == (1, True)
    shutil.rmtree(hidden)
    assert run("takedown", root, *REQUEST)[0] == 0


def test_a_url_is_opened_only_from_where_it_was_recorded_or_if_it_is_named(root, tmp_path, s3, run, monkeypatch):
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0.0)
    assert run("shards", "repack", root, "--out", url := "s3://footage/train")[0] == 0
    assert url in run("takedown", root, *REQUEST, "--plan")[1].partition("cannot clean")[0]
    moved = root.rename(tmp_path / "received")

    with monkeypatch.context() as patch:
        patch.setattr("faceloom.storage.transfers.read_bytes", Mock(side_effect=AssertionError))
        adopt_derivatives(moved)
        code, told, _ = run("takedown", moved, *REQUEST)
    assert (code, f"{url}: its URL was not opened" in told) == (1, True)

    # It is not known to be gone, so only the user can forget it.
    (entry,) = list_derivative_files(moved)
    assert (run("verify", moved, "--forget", "derivatives")[0], entry.exists(), str(entry) in told) == (0, True, True)

    assert run("takedown", moved, url)[0] == run("takedown", moved)[0] == 0
    assert not has_footage(s3.get_folder("train", tmp_path / "after"))

    s3.empty()
    assert (run("verify", moved, "--forget", "derivatives")[0], list_derivative_files(moved)) == (0, [])


@pytest.mark.parametrize("kind", ["export", "repack of 0.7.0"])
def test_a_download_leaves_the_derivatives_of_the_bucket_alone(tmp_path, s3, run, monkeypatch, kind):
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0.0)
    root, made = choose(built(tmp_path / "set", ANNA, BOB), None), tmp_path / "made"
    url = location(s3.put_folder(root, "talks"))
    if kind == "export":
        export(root)
        (tmp_path / "export").rename(made)
        register_derivative(url, Derivative.from_output(url, "export", made))
    else:
        repack(url, made, 9)
        for file in (*list_derivative_files(url), *list_derivative_files(made)):
            read_derivative(file).model_copy(update={"owner": None}).write(file)
    trial, before = s3.get_folder("talks", tmp_path / "trial"), files(made)

    s3.lines.clear()
    code, told, _ = run("takedown", trial, "--person", "anna")
    assert (code, f"{made}: it was made from {url}" in told, files(made), s3.lines) == (1, True, before, [])

    assert run("takedown", trial, made if kind == "export" else url, "--person", "anna")[0] == 0
    assert [path for path in made.rglob("*") if ids(ANNA)[0] in path.name] == []
    assert kind == "export" or ids(ANNA)[0] not in texts(made)


@pytest.mark.parametrize("damaged", [RECORD_NAME, "derivatives/*"])
def test_an_unreadable_original_keeps_its_repack(root, packed, tmp_path, run, damaged):
    copy, before = shutil.copytree(root, tmp_path / "trial"), files(packed)
    next(root.glob(damaged)).write_text("damaged")

    code, told, _ = run("takedown", copy, *REQUEST)
    assert (code, f"{packed}: it was made from {root}" in told, files(packed)) == (1, True, before)
    assert (run("takedown", copy, packed, *REQUEST)[0], has_footage(packed)) == (0, False)


@pytest.mark.parametrize("remedy", ["delete", "finish"])
def test_an_interrupted_repack_in_a_bucket_is_named(root, s3, run, monkeypatch, remedy):
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0.0)
    with monkeypatch.context() as patch:
        patch.setattr("faceloom.managing.repack.update_card", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            repack(root, url := "s3://footage/train", 9)

    code, told, _ = run("takedown", root, *REQUEST)
    assert (code, f"{url}: a repack was interrupted" in told) == (1, True)
    if remedy == "delete":
        s3.empty()
    else:
        repack(root, url, 9)
        assert [read_derivative(file).kind for file in list_derivative_files(root)] == ["repack"]
    assert run("takedown", root, *REQUEST)[0] == 0


def test_a_repack_that_missed_a_takedown_is_neither_read_nor_copied(root, packed, tmp_path, run):
    repack(root, unaffected := tmp_path / "unaffected", 9, where="source_key = 'b.mp4'")
    assert run("takedown", root, *REQUEST, "--no-everywhere")[0] == 1

    for use in (
        faceloom.open(packed).samples,
        faceloom.open(packed).webdataset,
        faceloom.open([packed, unaffected]).samples,
        lambda: repack(packed, tmp_path / "again", 9),
        lambda: prepare(packed, tmp_path / "clips", "diffsynth", ExportOptions(17, caption="a person")),
    ):
        with pytest.raises(UserError, match=f"1 sample that was taken down from {root}"):
            use()
    assert (faceloom.open(packed).count("stored"), run("verify", packed)[0], len(faceloom.open(unaffected))) == (
        2,
        0,
        1,
    )

    assert run("takedown", root, packed)[0] == 0
    assert len(faceloom.open(packed)) == repack(packed, tmp_path / "again", 9).samples == 1


def test_what_a_repair_removed_is_no_takedown(root, packed, run):
    run("takedown", root, *REQUEST, "--no-everywhere")
    record = DatasetRecord.load(root)
    record.model_copy(update={"history": (record.history[-1].model_copy(update={"cause": "repair"}),)}).save(root)
    assert len(faceloom.open(packed)) == 2


def test_reading_a_repack_opens_no_foreign_url_and_searches_no_bucket(root, tmp_path, s3):
    url = location(s3.put_folder(root, "talks"))
    repack(url, packed := tmp_path / "train", 9)
    received = packed.rename(tmp_path / "received")
    uploaded = s3.put_folder(shutil.copytree(received, tmp_path / "up", ignore=shutil.ignore_patterns("deriv*")), "up")

    s3.lines.clear()
    assert (len(faceloom.open(received)), s3.lines) == (2, [])
    assert (len(faceloom.open(uploaded)), s3.count("talks")) == (2, 0)
