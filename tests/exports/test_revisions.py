"""An update brings an export that a release wrote under revision 1 to today's rules, and keeps its clips."""

import shutil
from pathlib import Path

import pytest

from faceloom.exports.outcomes import store_record
from faceloom.exports.record import EXPORT_REVISION, read_record
from tests import fetched
from tests.archives import unpack
from tests.exports.numbered_footage import export
from tests.stored_data.content import done, files
from tests.stored_data.make_builds import FOOTAGE

ARCHIVES = Path(__file__).parents[1] / "stored_data"
OUT = Path("finished/export")


@pytest.fixture(params=["70fac04", "12616a47"])
def update(request, run, tmp_path, monkeypatch):
    unpack(ARCHIVES / f"{request.param}.tar.xz", tmp_path)
    shutil.copy(fetched.model(FOOTAGE), tmp_path / "man.mp4")
    monkeypatch.chdir(tmp_path)
    assert read_record(OUT).revision == 1
    return lambda: done(run("export-clips", "finished/dataset", "--for", "musubi", "--frames", "17", "--out", OUT))


def test_clips_stay_and_unedited_files_follow_the_present_revision(update):
    clips = files(OUT / "videos")

    update()

    record = read_record(OUT)
    assert (record.revision, record.complete) == (EXPORT_REVISION, True)
    assert files(OUT / "videos") == clips != {}
    assert "## Disk space" in (OUT / "README.md").read_text()
    assert not list(OUT.glob("*.edited-*"))

    updated = files(OUT)
    update()
    assert files(OUT) == updated


@pytest.mark.usefixtures("update", "task_file")
def test_its_samples_get_searched_crops_and_references_in_a_new_export():
    rows, told = export(Path("finished/dataset"), Path("new"), "folder", 9, size="128x128", framing="auto")
    assert [row["outcome"] for row in rows] == ["exported"] * 2, told
    assert len(files(Path("new"), "*.mp4")) >= 2


def test_edits_are_kept(update):
    (OUT / "README.md").write_text("My notes")
    with (OUT / "dataset.toml").open("a") as file:
        file.write("# My setting\n")

    update()

    assert (OUT / "README.md").read_text() == "My notes"
    assert any("# My setting" in path.read_text() for path in OUT.glob("dataset.toml*"))


@pytest.mark.usefixtures("update", "task_file")
def test_edited_bucket_lists_stay(run):
    dataset = Path("finished/dataset")
    out = Path("buckets")
    export(dataset, out, "musubi", "9,17", size="128x128", framing="auto")
    store_record(out, read_record(out).model_copy(update={"complete": True, "revision": 1}))
    bucket_list = min(out.glob("musubi_*.jsonl"))
    bucket_list.write_text(bucket_list.read_text().replace('"caption": "', '"caption": "My style, '))
    shutil.copy(bucket_list, out / "musubi_64x64.jsonl")
    lists = files(out, "*.jsonl")

    options = ["--for", "musubi", "--frames", "9,17", "--size", "128x128", "--framing", "auto"]
    done(run("export-clips", dataset, *options, "--out", out))

    assert read_record(out).revision == EXPORT_REVISION
    assert files(out, "*.jsonl") == lists
    assert not list(out.glob("*.edited-*"))
