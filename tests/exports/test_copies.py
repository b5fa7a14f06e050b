"""An export has the best copy of all footage, whatever was added, has failed or was interrupted."""

import pytest

from faceloom.errors import UserError
from faceloom.exports import outcomes
from faceloom.exports.clips.takes import Extraction
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import plan_resumed_export, prepare
from faceloom.runtime.failures import Failure
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.takedown.findings import Request
from tests.duplicates.copied_videos import CAMERA, OTHER, PROXY, built, ids
from tests.exports.empty_exports import Pretending, export
from tests.shards.decided import decide, undo
from tests.takedown.datasets import take, texts

WITH_CAMERA = (
    {*ids(OTHER, CAMERA)},
    {"a_proxy.mp4": "is a copy of camera.mp4", "other.mp4": None, "camera.mp4": None},
)


def test_a_better_copy_that_is_added_takes_the_place_of_the_worse(tmp_path):
    assert export(built(tmp_path / "set", PROXY, OTHER))[0] == {*ids(PROXY, OTHER)}
    assert export(built(tmp_path / "set", PROXY, OTHER, CAMERA), failing=["other.mp4"]) == WITH_CAMERA
    (tmp_path / "fresh").mkdir()
    assert export(built(tmp_path / "fresh/set", PROXY, OTHER, CAMERA)) == WITH_CAMERA


def test_a_run_that_dies_between_files_and_rows_is_made_up_for(tmp_path, monkeypatch):
    export(built(tmp_path / "set", PROXY, OTHER))
    dataset = built(tmp_path / "set", PROXY, OTHER, CAMERA)
    with monkeypatch.context() as patched:
        patched.setattr(outcomes, "write_table", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            export(dataset)
    assert export(dataset) == WITH_CAMERA


def test_a_copy_stands_in_for_a_better_clip_that_fails(tmp_path):
    assert export(built(tmp_path / "set", PROXY, CAMERA), failing=["camera.mp4"])[0] == {*ids(PROXY)}
    (tmp_path / "export/outcomes/part-00001.parquet").unlink()
    assert export(tmp_path / "set")[0] == {*ids(CAMERA)}


@pytest.mark.parametrize(("failing", "tries_again"), [([CAMERA], False), ([CAMERA, OTHER], True)])
def test_a_defect_is_no_verdict_while_nothing_is_exported(tmp_path, failing, tries_again):
    options = ExportOptions(17, caption="a person")
    arguments = built(tmp_path / "set", CAMERA, OTHER), tmp_path / "export", "diffsynth", options
    runner, failure = Pretending(prepare(*arguments), lambda _: None), Failure("cut", "TypeError", "it broke")
    runner._cut = lambda clip: Extraction(clip, failure if clip.clip_id in ids(*failing) else None)
    runner.run({})
    assert prepare(*arguments).finished != tries_again


@pytest.mark.parametrize("selection", [None, parse_sample_quota(take="2samples")], ids=["all", "amount"])
def test_a_copy_never_stands_in_for_a_better_clip_that_the_condition_excludes(tmp_path, selection):
    dataset = built(tmp_path / "set", PROXY, CAMERA, OTHER)
    assert export(dataset, where="source_key <> 'camera.mp4'", selection=selection)[0] == {*ids(OTHER)}


@pytest.mark.parametrize("selection", [None, parse_sample_quota(take="2samples")], ids=["all", "amount"])
def test_an_export_whose_condition_comes_to_be_refused_follows_drops_and_takes_another(tmp_path, selection):
    old, new = "source_key <> 'a_proxy.mp4'", "NOT with_copies(source_key = 'a_proxy.mp4')"
    dataset, out = built(tmp_path / "set", CAMERA, OTHER), tmp_path / "export"
    assert export(dataset, where=old, selection=selection)[0] == {*ids(CAMERA, OTHER)}
    with pytest.raises(UserError, match="contains a different export"):
        export(dataset, where=new, selection=selection)

    built(dataset, CAMERA, OTHER, PROXY)
    drop = decide(dataset, "drop", "other.mp4")
    with pytest.raises(UserError, match=r"(?s)selects 1 duplicate.*the same --out and the new --where"):
        plan_resumed_export(dataset, out)
    assert {path.stem for path in out.rglob("*.mp4") if "dropped" not in path.parts} == {*ids(CAMERA)}
    assert ids(OTHER)[0] not in (out / "metadata.json").read_text()

    undo(dataset, drop)
    for refused in (None, "no_such_column"):
        with pytest.raises(UserError):
            export(dataset, where=refused, selection=selection)
    assert export(dataset, where=new, selection=selection)[0] == {*ids(OTHER)}
    assert plan_resumed_export(dataset, out).finished


@pytest.mark.parametrize("seed", range(3))
def test_a_copy_uses_up_nothing_of_an_amount(tmp_path, seed):
    dataset = built(tmp_path / "set", PROXY, CAMERA, OTHER)
    assert export(dataset, selection=parse_sample_quota(take="2samples", seed=seed))[0] == {*ids(CAMERA, OTHER)}


def test_a_copy_stands_in_for_a_clip_that_is_taken_down_for_its_licence(tmp_path):
    export(dataset := built(tmp_path / "set", PROXY, CAMERA))
    take([dataset], Request(licences=("NC",)))
    assert export(dataset) == ({*ids(PROXY)}, {"a_proxy.mp4": None})
    assert "camera" not in texts(tmp_path / "export")
