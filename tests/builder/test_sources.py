"""Changed, renamed, missing and failed sources. The plan and the files are real; a stand-in decides the clips without Ray.

``tests/e2e/test_changed_footage.py`` has real verdicts and an export.
"""

import os
import shutil

import av
import numpy as np
import pyarrow as pa
import pytest
from PIL import Image

from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.pipeline.fetch import read_checksum
from faceloom.errors import UserError
from faceloom.ingest.changes.tables import take_rows
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig
from tests.builder import stand_in_builds
from tests.builder.stand_in_builds import ABC, SETTINGS
from tests.videos import add_video

studio = stand_in_builds.studio


def test_other_bytes_are_decided_again_and_a_new_date_is_not(studio):
    assert (studio.build(), studio.read) == (ABC, [])
    blocks = {path: path.read_bytes() for path in studio.dataset.glob("*/part-*")}
    os.utime(studio.footage / "a.mp4", (1, 1))
    studio.put("b.mp4", "x")
    studio.put("c.mp4", "c", 180)
    assert (studio.build(), studio.read) == (["b.mp4", *["c.mp4"] * 3], ["a.mp4", "b.mp4"])
    assert "b.mp4, c.mp4: the file has changed" in studio.output.getvalue()
    assert (studio.build(), studio.read) == ([], [])
    studio.put("c.mp4", "c")
    assert (studio.build(), studio.rows()) == (["c.mp4"], ABC)
    assert all(path.read_bytes() == data for path, data in blocks.items())


@pytest.mark.parametrize(("blocks", "lost"), [(0, "dataset.next.json"), (1, None), (1, "sources.parquet")])
def test_a_killed_revision_is_unseen_and_resumes(studio, blocks, lost):
    studio.build()
    before, studio.blocks = DatasetRecord.load(studio.dataset), blocks
    for name, mark in zip(ABC, "xyz", strict=True):
        studio.put(name, mark)
    first, studio.blocks = studio.build(), None
    assert DatasetRecord.load(studio.dataset) == before
    if lost:
        (studio.dataset / lost).unlink()
    assert first + studio.build() == studio.rows() == ABC
    assert studio.rows("revision") == [1, 1, 1]


def test_a_deleted_record_is_rebuilt_with_its_revisions(studio):
    studio.build()
    studio.put("b.mp4", "x")
    studio.build()
    before = studio.rows("clip_id")
    (studio.dataset / "dataset.json").unlink()
    assert (studio.build(), studio.rows("clip_id")) == ([], before)


def test_a_file_that_changes_before_its_turn_gets_new_pieces(studio):
    studio.blocks = 1
    studio.build()
    studio.put("c.mp4", "c", 180)
    studio.blocks = None
    assert studio.build() == ["c.mp4"] * 3


def test_only_the_failed_piece_is_tried_again(studio):
    studio.put("c.mp4", "c", 180)
    studio.failing = {("a.mp4", 0), ("c.mp4", 1)}
    studio.build()
    starts = studio.rows("t0_s")
    assert studio.build() == []
    studio.failing = {("c.mp4", 1)}
    assert studio.build(retry_failed=True) == ["a.mp4", "c.mp4"]
    studio.failing = set()
    assert studio.build(retry_failed=True) == ["c.mp4"]
    assert (studio.build(retry_failed=True), studio.rows("outcome"), studio.rows("t0_s")) == (
        [],
        ["rejected"] * 5,
        starts,
    )


@pytest.mark.parametrize("new_dates", [False, True])
def test_a_renamed_folder_is_recognised_with_what_else_has_happened(studio, tmp_path, new_dates):
    studio.build()
    studio.footage = studio.footage.rename(tmp_path / "other")
    for path in studio.footage.iterdir() if new_dates else ():
        os.utime(path, (1, 1))
    (studio.footage / "b.mp4").rename(studio.footage / "y.mp4")
    studio.put("c.mp4", "x")
    studio.put("d.mp4", "d", 5)
    assert studio.build() == ["c.mp4", "d.mp4"]
    assert sorted(studio.read) == ["a.mp4"] * new_dates + ["c.mp4", "y.mp4"]
    assert studio.rows("dataset") == ["talks"] * 4
    assert studio.rows("path") == sorted(map(str, studio.footage.iterdir()))
    assert (studio.build(), studio.read) == ([], [])
    assert "is missing" not in studio.output.getvalue()
    studio.put("y.mp4", "z")
    assert studio.build() == ["b.mp4"]


def test_another_folder_with_the_same_names_replaces_nothing(studio, tmp_path):
    studio.build()
    (other := tmp_path / "other").mkdir()
    studio.footage = other
    for name, mark in zip(ABC, "xyz", strict=True):
        studio.put(name, mark)
    with pytest.raises(UserError, match="another dataset"):
        studio.build()
    studio.put("a.mp4", "a")
    assert studio.build() == ["b.mp4", "c.mp4"]
    assert not DatasetRecord.load(studio.dataset).revisions


def test_a_duplicate_is_decided_when_its_original_changes(studio):
    studio.put("b.mp4", "a")
    studio.build()
    studio.put("a.mp4", "x")
    assert studio.build() == ["a.mp4", "b.mp4"]
    assert len(set(studio.rows("file_checksum"))) == 3


def test_audio_that_arrives_is_a_change_and_audio_that_goes_is_none(studio):
    studio.build()
    (studio.footage / "a.wav").write_bytes(b"RIFF")
    assert studio.build() == ["a.mp4"]
    (studio.footage / "a.wav").unlink()
    assert studio.build() == []


def test_missing_files_are_named_and_others_may_take_their_place(studio):
    studio.build()
    studio.build(studio.footage / "a.mp4")
    assert "is missing" not in studio.output.getvalue()
    (studio.footage / "b.mp4").unlink()
    assert (studio.build(), studio.rows()) == ([], ABC)
    assert f"faceloom takedown {studio.out} --source b.mp4" in studio.output.getvalue()
    for path in studio.footage.iterdir():
        path.unlink()
    with pytest.raises(UserError, match="no video"):
        studio.build()
    assert "a.mp4, b.mp4, c.mp4: the file is missing, but its samples remain" in studio.output.getvalue()
    studio.put("d.mp4", "d")
    assert studio.build() == ["d.mp4"]


def test_the_file_of_a_manifest_is_decided_when_it_arrives(studio, tmp_path):
    studio.build(out=tmp_path / "first")
    manifest = tmp_path / "first/manifest.parquet"
    (studio.footage / "b.mp4").unlink()
    studio.build(manifest)
    assert studio.build(manifest, retry_failed=True) == []
    assert "b.mp4: the file is missing" in studio.output.getvalue()
    studio.put("b.mp4", "b")
    assert (studio.build(manifest), studio.rows("outcome")) == (["b.mp4"], ["rejected"] * 3)


def test_a_takedown_holds_for_changed_and_renamed_files(studio, run, tmp_path):
    studio.build()
    studio.footage = studio.footage.rename(tmp_path / "other")
    studio.build()
    run("takedown", studio.out, "--source", "a.mp4", "--source", "b.mp4", "--reason", "asked")
    assert b"a.mp4" not in (studio.dataset / "sources.parquet").read_bytes()
    studio.put("a.mp4", "x", 5)
    shutil.move(studio.footage / "b.mp4", studio.footage / "y.mp4")
    assert (studio.build(), studio.rows()) == ([], ["c.mp4"])
    assert studio.build(out=tmp_path / "cut", reuse=[studio.out]) == ["c.mp4"]
    assert studio.build(out=tmp_path / "cut") == []


def test_a_dataset_without_checksums_goes_by_the_size(studio):
    studio.checksums = False
    studio.build()
    os.utime(studio.footage / "a.mp4", (1, 1))
    studio.put("b.mp4", "b", 5)
    assert (studio.build(), studio.read) == (["b.mp4"], [])


def test_a_change_beyond_the_limit_waits(studio):
    studio.build()
    studio.put("c.mp4", "x")
    studio.put("a.mp4", "y")
    assert studio.build(limit=2) == ["a.mp4"]
    assert studio.build() == ["c.mp4"]


def test_remote_footage_goes_by_its_etags(studio, s3):
    studio.footage = location(s3.put_folder(studio.footage, "talks"))
    studio.build()
    studio.put("a.mp4", "a")
    studio.put("b.mp4", "x")
    assert (studio.build(), studio.read) == (["b.mp4"], ["b.mp4"])


def take_down(studio, run, name):
    assert run("takedown", studio.out, "--source", name, "--reason", "asked")[0] == 0


def swap(first, second):
    aside = first.rename(first.with_name("aside"))
    second.rename(first)
    aside.rename(second)


def write_list(studio, *lines):
    (table := studio.footage / "list.csv").write_text("\n".join(lines))
    return table


@pytest.mark.parametrize("kind", ["zip", "tar"])
def test_archives_come_one_by_one_then_as_a_folder_and_then_unpacked(studio, run, tmp_path, kind):
    folder, archives = tmp_path / "downloads", []
    for marks in ("abc", "xyz"):
        for name, mark in zip(ABC, marks, strict=True):
            studio.put(name, mark)
            os.utime(studio.footage / name, (1e9, 1e9))
        archives.append(location(shutil.make_archive(folder / marks, kind, studio.footage)))
        assert studio.build(archives[-1]) == ABC
    take_down(studio, run, "abc/a.mp4")
    assert studio.build(folder) == []
    for archive in archives:
        shutil.unpack_archive(archive, archive.with_suffix(""), **({"filter": "data"} if kind == "tar" else {}))
        archive.unlink()
    assert studio.build(folder) == []
    assert studio.rows("path") == sorted(map(str, folder.glob("*/*")))[1:]


def test_a_name_a_size_and_a_date_do_not_make_a_video_the_same(studio):
    for name in "xy":
        (studio.footage / name).mkdir()
        studio.put(f"{name}/1.mp4", name)
        os.utime(studio.footage / name / "1.mp4", (1, 1))
        assert f"{name}/1.mp4" in studio.build()
        shutil.rmtree(studio.footage / name)


def test_renamed_subfolders_keep_their_duplicates(studio):
    for name in "xy":
        (studio.footage / name).mkdir()
        studio.put(f"{name}/1.mp4", "x")
    studio.build()
    (studio.footage / "x").rename(studio.footage / "z")
    (studio.footage / "y").rename(studio.footage / "w")
    assert studio.build() == studio.build() == []
    assert studio.rows("path") == sorted(map(str, studio.footage.rglob("*.mp4")))


@pytest.mark.parametrize("copy", ["0.mp4", "z.mp4"])
def test_a_retried_clip_is_no_duplicate_of_its_duplicate(studio, copy):
    studio.failing = {("a.mp4", 0)}
    studio.build()
    studio.put(copy, "a")
    studio.build()
    assert studio.build(retry_failed=True) == ["a.mp4"]
    assert read_ledger(studio.dataset)["duplicate_of"].drop_null().to_pylist() == ["a.mp4"]
    assert studio.build() == []


def test_a_duplicate_is_decided_if_its_original_changed_in_an_earlier_build(studio):
    studio.put("b.mp4", "a")
    studio.build()
    studio.put("a.mp4", "x")
    assert (studio.build(limit=1), studio.build(), studio.build()) == (["a.mp4"], ["b.mp4"], [])


def test_a_taken_down_file_stays_out_under_the_name_of_another(studio, run, tmp_path):
    studio.build()
    take_down(studio, run, "a.mp4")
    swap(studio.footage / "a.mp4", studio.footage / "b.mp4")
    assert studio.build() == studio.build() == []
    assert studio.build(out=tmp_path / "cut", reuse=[studio.out]) == ["b.mp4", "c.mp4"]
    assert read_ledger(tmp_path / "cut")["file_checksum"] == read_ledger(studio.dataset)["file_checksum"]


def test_a_takedown_holds_for_every_version_and_for_the_last_path(studio, run):
    studio.build()
    studio.put("a.mp4", "x")
    studio.build()
    (studio.footage / "a.mp4").rename(studio.footage / "y.mp4")
    studio.build()
    take_down(studio, run, "a.mp4")
    studio.put("backup.mp4", "a")
    studio.put("y.mp4", "y")
    assert studio.build() == []


def test_the_rows_and_files_of_a_table_may_move(studio, run):
    rows = ["a.mp4,0,2", "a.mp4,2,4", "b.mp4,1,3", "c.mp4,1,3"]
    studio.build(write_list(studio, "path,start,end", *rows))
    take_down(studio, run, "b.mp4")
    (studio.footage / "x").mkdir()
    for name in ABC:
        (studio.footage / name).rename(studio.footage / "x" / name)
    assert studio.build(write_list(studio, "path,start,end", *(f"x/{row}" for row in rows[::-1]))) == []


def test_a_source_of_several_files_is_left_alone(studio):
    table = write_list(studio, "dataset,source_key,path,start,end", "d,k,a.mp4,0,2", "d,k,b.mp4,2,4")
    assert (studio.build(table), studio.build(table)) == (["k", "k"], [])
    assert len(set(studio.rows("path"))) == 2


def test_a_changed_source_that_is_partly_taken_down_gets_no_new_ids(studio, run, tmp_path):
    table = write_list(studio, "path,start,end,person", "a.mp4,0,2,anna", "a.mp4,2,4,ben")
    studio.build(table)
    assert run("takedown", studio.out, "--person", "anna", "--reason", "asked")[0] == 0
    studio.put("a.mp4", "x", 5)
    write_list(studio, "path,start,end", "a.mp4,0,2", "a.mp4,2,4")
    assert studio.build(table) == []
    assert studio.build(table, tmp_path / "cut", reuse=[studio.out]) == ["a.mp4"]


def test_a_renamed_folder_resumes_while_all_its_rows_are_replaced(studio, tmp_path):
    studio.build()
    studio.footage = studio.footage.rename(tmp_path / "other")
    studio.build()
    for name, mark in zip(ABC, "xyz", strict=True):
        studio.put(name, mark)
    studio.blocks = 0
    assert studio.build() == studio.build() == []
    studio.blocks = None
    assert (studio.build(), studio.rows("dataset"), studio.rows("revision")) == (ABC, ["talks"] * 3, [1] * 3)


def test_a_change_of_size_survives_a_kill_without_checksums(studio):
    studio.checksums = False
    studio.build()
    studio.put("b.mp4", "b", 5)
    studio.blocks = 0
    studio.build()
    (studio.dataset / "dataset.next.json").unlink()
    studio.blocks = None
    assert (studio.build(), studio.build()) == (["b.mp4"], [])


def test_a_file_that_failed_in_an_older_version_is_decided_if_it_is_newer(studio):
    studio.checksums, studio.failing = False, {("a.mp4", 0), ("b.mp4", 0)}
    studio.build()
    (studio.dataset / "sources.parquet").unlink()
    written_ns = (studio.footage / "c.mp4").stat().st_ctime_ns
    os.utime(studio.dataset / "ledger/part-00000.parquet", ns=(written_ns, written_ns))
    studio.put("b.mp4", "x")
    os.utime(studio.footage / "b.mp4", (1, 1))  # as wget does
    assert (studio.build(), studio.build()) == (["b.mp4"], [])


def test_a_namesake_of_the_folder_replaces_nothing(studio, tmp_path):
    studio.build()
    studio.footage = tmp_path / "tuesday/talks"
    studio.footage.mkdir(parents=True)
    studio.put("a.mp4", "x")
    with pytest.raises(UserError, match="different videos with the same names"):
        studio.build()


def test_a_playlist_grows_and_is_taken_down(studio, run):
    def record(seconds):
        with av.open(str(studio.footage / "live/talk.m3u8"), "w", options={"hls_time": "1"}) as container:
            stream = add_video(container, "libx264", rate=5, width=16, height=16, options={"g": "5"})
            for _ in range(5 * seconds):
                container.mux(stream.encode(av.VideoFrame.from_ndarray(np.zeros((16, 16, 3), np.uint8))))
            container.mux(stream.encode())
        return studio.build()

    (studio.footage / "live").mkdir()
    assert (record(2), record(2), record(3)) == ([*ABC, "live/talk.m3u8"], [], ["live/talk.m3u8"])
    take_down(studio, run, "live/talk.m3u8")
    assert record(4) == []
    (studio.footage / "live/talk3.ts").unlink()
    assert record(3) == []
    (studio.footage / "live").rename(studio.footage / "other")
    assert (studio.build(), studio.rows()) == ([], ABC)


def test_frames_are_decided_again_at_another_rate(studio):
    (studio.footage / "take").mkdir()
    for number in range(30):
        Image.new("RGB", (16, 16)).save(studio.footage / f"take/{number:04d}.png")
    studio.build()
    assert [len(studio.build(settings=[f"listing.frames_fps={fps}"])) for fps in (25, 30, 30)] == [1, 1, 0]
    assert (studio.build(), len(studio.rows())) == ([], 4)


def test_curate_tries_failed_clips_again(studio, run, tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.runtime.cluster.connect", lambda *_: {"CPU": 2.0})
    studio.failing = {("b.mp4", 0)}
    studio.build()
    command = "curate", "--manifest", studio.out / "manifest.parquet", "--out", tmp_path / "curated"
    for flags, decided in (([], ABC), (["--retry-failed", "--plan"], []), (["--retry-failed"], ["b.mp4"]), ([], [])):
        studio.decided = []
        code, _, error = run(*command, *(f"--set={each}" for each in SETTINGS), *flags)
        assert (code, studio.decided) == (0, decided), error


@pytest.fixture
def curate(studio, run, tmp_path, monkeypatch):
    """``curate(*flags)`` continues a finished ``studio.dataset``, and returns the decided keys and the output."""
    monkeypatch.setattr("faceloom.runtime.cluster.connect", lambda *_: {"CPU": 2.0})
    studio.dataset = tmp_path / "curated"

    def command(*flags, code=0):
        studio.decided, studio.read = [], []
        manifest = tmp_path / "listed.parquet"
        write_manifest([Clip("talks", path.name, str(path)) for path in sorted(studio.footage.iterdir())], manifest)
        settings = (f"--set={each}" for each in SETTINGS)
        found_code, output, error = run("curate", "--manifest", manifest, "--out", studio.dataset, *settings, *flags)
        assert found_code == code, error
        return studio.decided, output + error

    assert command()[0] == ABC
    return command


@pytest.mark.parametrize("seconds", [4, 5], ids=["same size", "other size"])
def test_curate_decides_other_bytes_again_and_not_a_new_date(studio, curate, seconds):
    assert (curate()[0], studio.read) == ([], [])
    studio.put("a.mp4", "a")
    studio.put("b.mp4", "x", seconds)

    assert curate("--plan")[0] == []
    decided, output = curate()
    assert (decided, "b.mp4: the file has changed" in output) == (["b.mp4"], True)
    assert studio.rows("file_checksum") == sorted(
        read_checksum(Clip("", "", str(studio.footage / name)), StorageConfig()) for name in ABC
    )
    assert curate()[0] == []


def test_curate_keeps_out_a_changed_file_that_was_taken_down(studio, curate, run):
    assert run("takedown", studio.dataset, "--source", "a.mp4")[0] == 0
    studio.put("a.mp4", "x", 5)
    assert (curate()[0], studio.rows()) == ([], ["b.mp4", "c.mp4"])


def test_curate_refuses_another_folder_with_the_same_names_but_not_a_copy(studio, curate, tmp_path):
    studio.footage = shutil.copytree(studio.footage, tmp_path / "other")
    assert curate()[0] == []
    for name in ABC:
        studio.put(name, "x", 5)
    assert "different videos with the same names" in curate(code=2)[1]


def test_a_second_cut_names_the_videos_that_only_the_first_has(studio, tmp_path):
    studio.build()
    (studio.footage / "b.mp4").unlink()
    studio.build(out=tmp_path / "cut", reuse=[studio.out])
    assert (
        f"note: b.mp4: not part of this build's input, so its samples exist only in {studio.out}/dataset"
        in studio.output.getvalue()
    )


def test_a_takedown_knows_the_new_name_of_a_file_unless_two_have_it(studio, run):
    studio.build()
    for name in "ab":
        (studio.footage / name).mkdir()
        (studio.footage / f"{name}.mp4").rename(studio.footage / name / "new.mp4")
    studio.build()
    assert "pass the full path" in run("takedown", studio.out, "--source", "new.mp4", "--reason", "asked")[2]
    take_down(studio, run, "a/new.mp4")
    assert (studio.build(), studio.rows()) == ([], ["b.mp4", "c.mp4"])


def test_long_runs_of_rows_are_looked_up_without_a_copy():
    table = pa.concat_tables([pa.table({"path": [f"{block}/{row:0100}" for row in range(4000)]}) for block in range(3)])
    rows = np.array([-1, -1, *range(5000), 4999, -1, *range(6000, 12_000), 0, -1])
    before = pa.total_allocated_bytes()
    found = take_rows(table, rows)
    assert pa.total_allocated_bytes() - before < table.nbytes / 10
    assert found.equals(table.take(pa.array(rows, mask=rows < 0)))
