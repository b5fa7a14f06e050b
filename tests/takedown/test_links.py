"""Footage that stays behind a link is named until it is gone, and temporary files go too."""

import json
import os
import shutil
from unittest.mock import Mock

import pytest

from faceloom.errors import UserError
from tests.takedown.datasets import clip_id, decision, files, make, texts

ANNA = "--person", "anna"


@pytest.fixture
def root(tmp_path):
    """Anna is in the first block, Bob in both."""
    blocks = [decision("a", "anna"), decision("b", "bob")], [decision("c", "bob")]
    return make(tmp_path / "build/dataset", *blocks)


def move_tars(root, disk):
    disk.mkdir()
    for tar in root.glob("shards/*.tar"):
        tar.symlink_to(tar.rename(disk / tar.name))
    return sorted(disk.glob("part-00000.*"))


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_the_targets_of_symbolic_links_are_named_until_they_are_deleted(
    root, tmp_path, run, monkeypatch, is_interrupted
):
    def list_targets(*arguments):
        code, told, _ = run("takedown", root, *arguments, "--json")
        return code, [link["target"] for link in json.loads(told)[0]["links"]]

    targets = move_tars(root, disk := tmp_path / "disk")
    before = files(disk)
    assert list_targets(*ANNA, "--plan") == (0, [*map(str, targets)])
    if is_interrupted:
        with monkeypatch.context() as patch:
            patch.setattr("faceloom.takedown.takedown.remove_stray_stills", Mock(side_effect=UserError("full")))
            assert run("takedown", root, *ANNA)[0] == 2

    for arguments in (ANNA, (*ANNA, "--checked"), (), ("--source", "b.mp4")):
        assert list_targets(*arguments) == (1, [*map(str, targets)])
    assert all(str(target) in run("takedown", root, *ANNA)[1] for target in targets)
    assert files(disk) == before

    for target in targets:
        target.unlink()
    assert list_targets(*ANNA) == (0, [])
    assert not any(str(disk) in receipt.read_text() for receipt in root.glob("takedowns/*"))


def test_links_that_hide_nothing_leave_it_complete(root, tmp_path, run):
    (tar := root / "shards/part-00001.base.tar").symlink_to(tar.rename(tmp_path / "bob.tar"))
    os.link(root / "shards/part-00001.latents.tar", tmp_path / "latents.tar")
    os.link(root / "dataset.json", tmp_path / "dataset.json")
    (tmp_path / "link").symlink_to(root)

    assert "would be complete" in run("takedown", tmp_path / "link", *ANNA, "--plan")[1]
    assert run("takedown", tmp_path / "link", *ANNA)[0] == 0


@pytest.mark.parametrize("remedy", ["together", "later", "checked"])
def test_hard_links_are_named_unless_their_dataset_is_cleaned_too(root, tmp_path, run, remedy):
    backup = shutil.copytree(root, tmp_path / "backup", copy_function=os.link)
    tar = root / "shards/part-00000.base.tar"
    search = f"-inum {tar.stat().st_ino} "
    if remedy != "together":
        for arguments, expected in ((["--plan"], 0), (["--checked"], 1), ([], 1)):
            code, told, _ = run("takedown", root, *ANNA, *arguments)
            assert (code, str(tar) in told, search in told, "part-00001" in told) == (expected, True, True, False)

    if remedy == "checked":
        shutil.rmtree(backup)
    assert run("takedown", root, "--checked" if remedy == "checked" else backup, *ANNA)[0] == 0
    assert run("takedown", root, *ANNA)[0] == 0
    assert clip_id("a") not in texts(backup)


def test_the_temporary_files_of_killed_commands_are_deleted(root, run):
    names = ".manifest.parquet", "dataset/tables/.a.json", "dataset/takedowns/.b.json", "dataset/.people.parquet"
    ours = [root.parent / f"{name}.0123abcd.faceloom-tmp" for name in names]
    others = [root.parent / ".notes.txt.0123abcd.faceloom-tmp", root.parent / ".manifest.parquet.bak"]
    for path in (*ours, *others):
        path.parent.mkdir(exist_ok=True)
        path.write_text("anna")

    run("takedown", root, *ANNA, "--plan")
    assert all(path.exists() for path in ours)
    assert run("takedown", root, *ANNA)[0] == 0
    assert [path for path in (*ours, *others) if path.exists()] == others


@pytest.mark.parametrize("is_together", [False, True])
def test_a_target_is_not_cleaned_by_another_takedown(root, tmp_path, run, is_together):
    def copy(source, link):
        (os.symlink if "part-" in source else shutil.copy)(source, link)

    trial = shutil.copytree(root, tmp_path / "trial", copy_function=copy)
    assert run("takedown", trial, *ANNA)[0] == 1
    run("takedown", root, *[trial] * is_together, "--source", "b.mp4")

    code, told, _ = run("takedown", trial, *ANNA, "--json")
    targets = [link["target"] for link in json.loads(told)[0]["links"]]
    assert (code, str(root / "shards/part-00000.base.tar") in targets) == (1, True)

    assert run("takedown", root, *ANNA)[0] == run("takedown", trial, *ANNA)[0] == 0
