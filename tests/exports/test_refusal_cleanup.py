"""A refused export leaves nothing, and ``verify`` finds the damage of an export or names the command that does."""

import json
import shlex

import pytest

from faceloom.errors import UserError
from faceloom.exports.runner import ExportRunner
from tests.exports import coded_footage, packed_exports, remote_exports
from tests.exports.coded_footage import InProcess
from tests.exports.export_updates import tree

footage, made = coded_footage.footage, packed_exports.made
_quick, _small, _no_skeletons = remote_exports._quick, packed_exports._small, coded_footage._no_skeletons


@pytest.fixture
def refuse(made, run, monkeypatch):
    """Run ``export-clips`` up to where the nodes are checked."""

    def check_nodes(*_):
        raise UserError("no usable node is left")

    def export(out, *more, engine=check_nodes):
        monkeypatch.setattr("faceloom.runtime.cluster.connect", lambda *_: {})
        monkeypatch.setattr(ExportRunner, "_engine", engine)
        code, _, error = run("export-clips", made[0], "--for", "musubi", "--frames", 9, "--out", out, *more)
        assert code == 2
        return error

    return export


@pytest.mark.parametrize("name", ["empty", "new/deep"])
def test_a_refused_export_leaves_no_file_and_no_folder(refuse, tmp_path, name):
    (tmp_path / "empty").mkdir()
    before = set(tmp_path.rglob("*"))
    assert "no usable node is left" in refuse(tmp_path / name, "--take", "2samples")
    assert set(tmp_path.rglob("*")) == before


def test_a_refused_export_leaves_nothing_in_a_bucket(refuse, s3):
    assert "no usable node is left" in refuse(remote_exports.OUT)
    assert s3.objects("build/") == {}


def test_stored_clips_and_an_earlier_export_stay(refuse, made):
    def cut_one_block(runner, _):
        blocks = [next(iter(runner.plan.blocks_left()))]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(type(runner.plan), "blocks_left", lambda _: blocks)
            InProcess._cut_all(runner)
        raise UserError("no usable node is left")

    def read():
        of_the_command = "telemetry/", "export.unfinished"
        return {name: data for name, data in tree(made[1]).items() if not name.startswith(of_the_command)}

    refuse(made[1], engine=cut_one_block)
    assert {"export.json", "outcomes/part-00000.parquet"} < (before := read()).keys()
    assert "no usable node is left" in refuse(made[1])
    assert "contains a different export" in refuse(made[1], "--frames", 5)
    assert read() == before


@pytest.fixture
def built(made, tmp_path):
    (tmp_path / "b").mkdir()
    return made[0].rename(tmp_path / "b/dataset"), tmp_path / "b/export"


def test_verify_finds_a_damaged_tar_from_the_build_and_from_the_export(built, run):
    dataset, out = built
    packed_exports.export(dataset, out)
    assert run("verify", out)[0] == 0
    before = json.loads(run("verify", out.parent, "--json")[1])
    tar = min(out.glob("shards/*.tar"))
    tar.write_bytes(b"x" + tar.read_bytes()[1:])
    for given, prefix, others in ((out.parent, "../export/", before), (out, "", [])):
        code, told, _ = run("verify", given, "--json")
        *rest, problem = json.loads(told)
        assert (code, rest, [*problem]) == (1, others, ["file", "member", "message"])
        assert problem["file"] == f"{prefix}shards/{tar.name}"


def test_verify_names_a_command_that_finds_a_missing_clip(built, run):
    dataset, out = built
    remote_exports.export(dataset, out, "diffsynth")
    (clip := min(out.rglob("*.mp4"))).unlink()
    told = run("verify", out.parent)[1]
    command = told.partition("was not checked")[2].partition("run: faceloom ")[2].partition("\n")[0]
    assert command in run("verify", out)[2]
    code, found, _ = run(*shlex.split(command), "--headers-only")
    assert (code, clip.stem in found) == (1, True)
