"""Every kind of footage becomes a manifest, and what is wrong is said before any work."""

import errno
import subprocess
import sys

import pyarrow.parquet as pq
import pytest

import faceloom
from faceloom.builder.sources.listing import list_footage
from faceloom.errors import UserError
from faceloom.storage.location import location
from tests.s3 import BUCKET


@pytest.fixture(params=["local", "remote"])
def folder(request, tmp_path):
    if request.param == "remote":
        request.getfixturevalue("s3")
        folder = location(f"s3://{BUCKET}/talks")
    else:
        folder = tmp_path / "talks"
        folder.mkdir()
    (folder / "a.MP4").write_bytes(b"a")
    (folder / "b.mov").write_bytes(b"bb")
    (folder / "clips.csv").write_bytes(b"video,start,end\nb.mov,0:05,0:42\n")
    return folder


def listed(footage, manifest):
    list_footage(footage, manifest)
    return pq.read_table(manifest).to_pylist()


def test_a_video_is_the_clip_that_it_is_in_its_folder(folder, tmp_path):
    both = listed(folder, tmp_path / "folder.parquet")
    assert [row["path"] for row in both] == [str(folder / "a.MP4"), str(folder / "b.mov")]
    assert listed(folder / "a.MP4", tmp_path / "video.parquet") == both[:1]


def test_a_list_names_files_beside_it_and_a_manifest_is_taken_as_it_is(folder, tmp_path):
    (row,) = listed(folder / "clips.csv", tmp_path / "list.parquet")
    assert (row["source_key"], row["path"], row["t0_s"], row["t1_s"]) == ("b.mov", str(folder / "b.mov"), 5, 42)
    (folder / "made.parquet").write_bytes((tmp_path / "list.parquet").read_bytes())
    assert listed(folder / "made.parquet", tmp_path / "again.parquet") == [row]


def test_a_list_may_have_its_own_headings_and_name_videos_by_youtube_id(folder, tmp_path):
    (folder / "abcdefghijk.mp4").write_bytes(b"c")
    (folder / "ids.json").write_bytes(b'[{"ytb_id": "abcdefghijk", "alku": 1, "loppu": 4}]')
    with pytest.raises(UserError, match="--column alku=start --column loppu=end"):
        list_footage(folder / "ids.json", tmp_path / "m.parquet")
    list_footage(folder / "ids.json", tmp_path / "m.parquet", ["alku=start", "loppu=end"])
    (row,) = pq.read_table(tmp_path / "m.parquet").to_pylist()
    assert (row["path"], row["t0_s"], row["t1_s"]) == (str(folder / "abcdefghijk.mp4"), 1, 4)


def test_the_command_and_the_function_pass_columns_on(run, here):
    (here / "l.csv").write_text("video,start,x\ngone.mp4,4,1\n")
    told = "x '1': is not after the start"
    assert told in run("build", "l.csv", "--for", "musubi", "--out", "out", "--column", "x=end")[2]
    with pytest.raises(UserError, match=told):
        faceloom.build("l.csv", "out", target="musubi", columns={"x": "end"})


@pytest.fixture
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "empty").mkdir()
    (tmp_path / "a.mp4").write_bytes(b"a")
    return tmp_path


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["empty"], "no video below"),
        (["absent"], "absent does not exist"),
        (["a.mp4", "--for", "mususbi"], "--for mususbi: choose one of"),
        (["a.mp4", "--for", "musubi", "--frames", "80"], "4n + 1 frames; the nearest valid lengths are 77 and 81"),
        (["a.mp4", "--for", "nemo:wan-animate2"], "--pairs"),
        (["a.mp4", "--frames", "81"], "--for"),
        (["a.mp4", "--for", "musubi", "--frames", "49,80"], "the nearest valid lengths are 77 and 81"),
        (["a.mp4", "--for", "musubi", "--frames", "0"], "such as 49,81, or auto"),
        (["a.mp4", "--for", "musubi", "--frames", "49,auto"], "such as 49,81, or auto"),
        (["a.mp4", "--for", "nemo", "--frames", "auto"], "does not group clips by length"),
        (["a.mp4", "--for", "videox-fun", "--frames", "49,81"], "pass a single number, such as 81"),
        (["a.mp4", "--for", "diffusion-pipe", "--frames", "auto", "--size", "832x480,256x256"], "same area"),
    ],
)
def test_a_mistake_is_one_sentence_and_leaves_nothing(run, here, arguments, told):
    code, _, error = run("build", *arguments, "--out", "out")
    assert (code, error.count("\n")) == (2, 1)
    assert told in error
    assert not (here / "out").exists()


@pytest.mark.parametrize("name", ["manifest.parquet", "audit.html", "export/mine.txt"])
def test_a_file_of_the_user_stops_the_build(run, here, name):
    mine = here / "out" / name
    mine.parent.mkdir(parents=True)
    mine.write_text("mine")
    code, _, error = run("build", "a.mp4", "--for", "musubi", "--out", "out")
    assert (code, mine.read_text()) == (2, "mine")
    assert name.partition("/")[0] in error


def test_a_full_disk_is_one_sentence(run, here, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("os.fsync", full)
    code, _, error = run("build", "a.mp4", "--for", "musubi", "--out", "out")
    assert (code, error.count("\n")) == (2, 1)
    assert "No space left on device" in error


def test_importing_the_package_loads_nothing_heavy():
    code = (
        "import sys, faceloom; assert 'build' in dir(faceloom); print(*{'ray', 'numpy', 'pydantic'} & {*sys.modules})"
    )
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout == "\n"
