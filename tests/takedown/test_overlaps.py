"""Commands that change or copy a dataset respect each other. Each test runs one command in the middle of another."""

import json
import os
import subprocess
from dataclasses import replace
from importlib import import_module
from unittest.mock import Mock

import pytest

import faceloom
from faceloom.errors import UserError
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.record import read_record
from faceloom.lineage.originals import register_evaluation
from faceloom.managing.repack import repack
from faceloom.runtime.jobs.lease_file import Holder, lease_path, write
from faceloom.shards.format.leases import lease_for_takedown
from tests.exports.empty_exports import export
from tests.takedown.datasets import clip_id, decision, files, make, texts

REQUEST = "--source", "a.mp4"
OPTIONS = ExportOptions(17, caption="a person")


@pytest.fixture
def root(tmp_path):
    return make(tmp_path / "a", [decision("a"), decision("b")], latents=False)


@pytest.fixture
def interleave(monkeypatch):
    """Run ``other`` once, just before the first call of ``module.name``. The list gets its result."""

    def interleave(module, name, other):
        function, results = getattr(import_module(module), name), []

        def call(*arguments, **options):
            monkeypatch.setattr(f"{module}.{name}", function)
            results.append(other())
            return function(*arguments, **options)

        monkeypatch.setattr(f"{module}.{name}", call)
        return results

    return interleave


def write_stale_lease(path, command):
    with subprocess.Popen(["true"]) as ended:
        pass
    write(path, replace(Holder.this_process(command), pid=ended.pid))


def test_nothing_is_made_from_a_dataset_during_its_takedown(root, tmp_path):
    with lease_for_takedown(root):
        for make_derivative in (
            lambda: repack(root, tmp_path / "train", 9),
            lambda: prepare(root, tmp_path / "clips", "diffsynth", OPTIONS),
            lambda: register_evaluation(root, tmp_path / "scores"),
        ):
            with pytest.raises(UserError, match=r"is in use.*takedown"):
                make_derivative()
    assert not [*tmp_path.glob("*train*")]


def test_a_repack_that_ends_before_the_takedown_has_its_lease_is_cleaned(root, tmp_path, run, interleave):
    repack(root, first := tmp_path / "first", 9)
    takedown = import_module("faceloom.takedown.takedown")
    lease = takedown.lease_for_takedown

    def repack_then_lease(dataset):
        if dataset in (root, first):
            repack(dataset, tmp_path / f"of-{dataset.name}", 9)
        return lease(dataset)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(takedown, "lease_for_takedown", repack_then_lease)
        assert run("takedown", root, *REQUEST)[0] == 0
    assert [len(faceloom.open(tmp_path / name)) for name in ("of-a", "of-first")] == [1, 1]
    assert not any(clip_id("a") in texts(folder) for folder in tmp_path.iterdir())


@pytest.mark.parametrize(
    ("step", "code"), [("create_derived_dataset", 0), ("_load_ledgers", 1), ("copy_blocks", 1), ("update_card", 1)]
)
def test_a_takedown_in_the_middle_of_a_repack_stops_it(root, tmp_path, run, interleave, step, code):
    results = interleave("faceloom.managing.repack", step, lambda: run("takedown", root, *REQUEST))
    with pytest.raises(UserError, match="a takedown has changed"):
        repack(root, tmp_path / "train", 9)

    assert results[0][0] == code
    assert not any(clip_id("a") in texts(folder) for folder in tmp_path.iterdir())
    assert (run("takedown", root, *REQUEST)[0], repack(root, tmp_path / "train", 9).samples) == (0, 1)


def test_a_takedown_before_an_export_has_registered_stops_it(root, tmp_path, run, interleave):
    interleave("faceloom.exports.plan", "_create_export", lambda: run("takedown", root, *REQUEST))
    with pytest.raises(UserError, match="a takedown has changed"):
        prepare(root, tmp_path / "export", "diffsynth", OPTIONS)
    assert export(root)[0] == {clip_id("b")}


def test_a_second_repack_to_one_folder_is_refused_and_the_first_finishes(root, tmp_path, run, interleave):
    out = tmp_path / "train"
    results = interleave("faceloom.managing.repack", "update_card", lambda: run("shards", "repack", root, "--out", out))

    assert repack(root, out, 9).samples == 2
    assert (results[0][0], f"{out} is being written" in results[0][2]) == (2, True)
    assert (run("verify", out)[0], [*tmp_path.glob(".train*")]) == (0, [])


def test_a_repack_does_not_replace_one_that_has_finished_meanwhile(root, tmp_path, interleave):
    out = tmp_path / "train"
    interleave("faceloom.managing.repack", "create_derived_dataset", lambda: repack(root, out, 1))
    with pytest.raises(UserError, match="already exists"):
        repack(root, out, 9)
    assert len([*out.glob("shards/*.tar")]) == 2


def test_killed_commands_keep_no_repack_away(root, tmp_path):
    write_stale_lease(lease_path(root), "takedown")
    write_stale_lease(tmp_path / ".train.faceloom-lock", "shards repack")
    (tmp_path / ".train.faceloom-repack/shards").mkdir(parents=True)

    assert repack(root, tmp_path / "train", 9).samples == 2
    assert not [*tmp_path.glob(".train*")]


def test_a_read_only_dataset_is_repacked(root, tmp_path, monkeypatch):
    write_stale_lease(lease_path(root), "takedown")
    before, rename = files(root), os.replace

    def rename_outside(source, target):
        if root in type(root)(target).parents:
            raise PermissionError(13, "Read-only file system")
        rename(source, target)

    monkeypatch.setattr(os, "replace", rename_outside)
    assert (repack(root, tmp_path / "train", 9).samples, files(root)) == (2, before)


@pytest.mark.parametrize("step", ["remove_taken_down_stills", "store_fragment", "write_all_lists", "update_catalogue"])
def test_a_resumed_takedown_leaves_a_finished_export_finished(root, tmp_path, run, monkeypatch, step):
    export(root)
    with monkeypatch.context() as patch:
        patch.setattr(f"faceloom.exports.updates.writer.{step}", Mock(side_effect=SystemExit(9)))
        run("takedown", root, *REQUEST)
    assert not read_record(out := tmp_path / "export").complete

    assert run("takedown", root, *REQUEST)[0] == 0
    assert (read_record(out).complete, len(json.loads((out / "metadata.json").read_text()))) == (True, 1)
    assert clip_id("a") not in texts(out)
    assert "before_takedown" not in (out / "export.json").read_text()


def test_a_takedown_does_not_finish_an_export_whose_own_run_was_killed(root, tmp_path, run, monkeypatch):
    monkeypatch.setattr("faceloom.exports.runner.restore_retrimmed_texts", Mock(side_effect=SystemExit))
    with pytest.raises(SystemExit):
        export(root)
    assert (run("takedown", root, *REQUEST)[0], read_record(tmp_path / "export").complete) == (0, False)


def test_a_takedown_says_that_it_discards_edits(root, tmp_path, run):
    export(root)
    listing = tmp_path / "export/metadata.json"
    listing.write_text(listing.read_text().replace("of b.mp4", "mine"))

    assert "your edits to 1 file, such as metadata.json, were discarded" in run("takedown", root, *REQUEST)[1]
    assert "discarded" not in run("takedown", root, "--source", "b.mp4")[1]


@pytest.mark.parametrize("folder", ["", "outcomes"])
def test_the_run_after_a_killed_update_removes_its_temporary_files(root, tmp_path, folder):
    export(root)
    out = tmp_path / "export"
    read_record(out).model_copy(update={"complete": not folder}).write(out / "export.json")
    (temporary := out / folder / ".file.0123.faceloom-tmp").touch()

    export(root)
    assert not temporary.exists()
