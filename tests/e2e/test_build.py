"""``faceloom build`` and ``faceloom.build`` for another trainer. The demo's tests cover a build with flow and tokens."""

import json
import shutil
import subprocess
import sys
import tarfile

import av
import pyarrow.parquet as pq
import pytest

from faceloom.builder.request import BuildRequest
from tests import videos as filming
from tests.e2e.command import environment_with, faceloom, shared_cluster, tree
from tests.e2e.conftest import long_man

pytestmark = pytest.mark.e2e

# As people write scripts: without a guard for __main__.
SCRIPT = """
import json, faceloom, ray
with open("starts.txt", "a") as starts:
    starts.write("start")
settings = {"window.most": 2, "sample_video.preset": "ultrafast", "copies.keep": "all", "edits.replays": False}
made = faceloom.build(".", "out", target="musubi", config="demo", settings=settings, frames=81)
print(json.dumps({**vars(made), "rows": len(made.ledger), "connected": ray.is_initialized()}, default=str))
"""


@pytest.fixture(scope="module")
def built(footage, tmp_path_factory):
    """A folder of footage with the output inside it, and what Python returned."""
    folder = tmp_path_factory.mktemp("footage")
    long_man(folder, 3)
    for name in ("too_short.mp4", "cut_short.mp4"):
        shutil.copy(footage[name].path, folder)
    (folder / "script.py").write_text(SCRIPT)
    (folder / "3_times.TXT").write_text("zxq, a man in a café", "utf-16")
    done = subprocess.run(
        [sys.executable, "script.py"],
        cwd=folder,
        env=environment_with(shared_cluster() | {"FORCE_COLOR": "1"}),  # as notebooks set it
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    assert "\x1b[2K" not in done.stderr, "lines are redrawn although this is no terminal"
    return folder, json.loads(done.stdout)


def test_the_result_counts_what_is_in_the_files(built):
    folder, result = built
    counts = [result[name] for name in ("clips", "kept", "rejected", "failed", "samples", "exported", "rows")]
    assert counts == [3, 1, 1, 1, 2, 2, 4]
    assert result["seconds_in"] == pytest.approx(12 + 1.5, abs=0.1)
    with tarfile.open(folder / "out/dataset/shards/part-00000.base.tar") as tar:
        names = tar.getnames()
        times = {time for name in names if "meta" in name for time in json.load(tar.extractfile(name))["pts_s"]}
    assert len(times) == 2 * 49, "samples overlap"
    assert result["seconds_out"] == pytest.approx(2 * 81 / 16, abs=0.3)  # the length of the exported clips
    assert not [name for name in names if "flow" in name or "tokens" in name]
    assert all((folder / result[name]).exists() for name in ("manifest", "dataset", "audit", "export"))


def test_the_export_is_compressed_as_the_build_chose(built):
    clips = list((built[0] / "out/export").rglob("*.mp4"))
    assert clips
    assert all(b" subme=0 " in clip.read_bytes() and b" crf=13.0 " in clip.read_bytes() for clip in clips)  # ultrafast


def test_the_face_workers_cut_the_clips_and_leave_none_in_the_dataset(built):
    dataset = built[0] / "out/dataset"
    assert "export" in pq.read_table(dataset / "telemetry/part-00000.parquet")["stage"].to_pylist()
    assert not (dataset / "clips-in-progress").exists()


def test_the_text_file_beside_a_video_is_the_prompt_of_its_clips(built):
    prompts = [path.read_text() for path in (built[0] / "out/export/videos").glob("*.txt")]
    assert prompts.count("zxq, a man in a café") == 2


def test_the_script_runs_once_and_is_left_without_ray(built):
    folder, result = built
    assert ((folder / "starts.txt").read_text(), result["connected"]) == ("start", False)


def test_a_resume_elsewhere_starts_from_the_settings_of_the_dataset(built):
    request = BuildRequest(built[0], built[0] / "out")
    config = request.recipe.make_config(stored_settings=request.read_stored_settings())
    assert (config.flow.model, config.flow.scale, config.face.encoder) == ("none", 0.25, "none")


def test_other_footage_or_other_settings_are_refused_and_change_nothing(built, footage, run):
    out = built[0] / "out"
    before = tree(out)
    for arguments, told in (
        ((footage["frozen.mp4"].path, "--for", "musubi"), "frozen.mp4 lists none of them"),
        ((built[0], "--for", "musubi", "--set", "window.most=3"), "window.most: 2 → 3"),
        ((built[0], "--for", "nemo"), "another trainer"),
    ):
        code, _, error = run("build", *arguments, "--out", out)
        assert code == 2
        assert told in error
    assert tree(out) == before


def test_added_footage_reaches_dataset_and_export_and_the_rest_stays(built):
    folder, _ = built
    videos = folder / "out/export/videos"
    before = {path: path.stat().st_mtime_ns for path in videos.iterdir()}
    (folder / "more.mp4").write_bytes((folder / "3_times.mp4").read_bytes() + b"\0\0\0\x08free")
    (folder / "unwanted.mp4").write_bytes(b"the last by name")
    told = faceloom("build", folder, "--out", folder / "out", "--for", "musubi", "--limit", "4").stdout
    (folder / "unwanted.mp4").unlink()
    assert "without --limit to process the remaining 1 video" in told
    assert "Input:    4 videos" in told  # the exported videos are no footage
    assert "Output:   4 samples" in told
    assert "not used: starts.txt: no video" in told  # and nothing in the output
    assert "not used: 1 other file (1 .py)" in told
    assert "too_short.mp4: the video lasts 1 s (minimum 5 s)" in told
    assert "1 video (TruncatedVideoError)" in told
    assert {path: path.stat().st_mtime_ns for path in before} == before
    lengths = []
    for path in videos.glob("*.mp4"):
        with av.open(path) as video:
            lengths.append(video.streams.video[0].frames)
    assert lengths == [81] * 4
    assert "Captions: 2 from text files, 2 generated" in told
    measured = [path.read_text() for path in videos.glob("*.txt") if path not in before]
    assert [text.startswith("A ") and " of a person" in text for text in measured] == [True, True]


def test_a_better_copy_that_is_added_replaces_the_worse_in_the_export(tmp_path, man):
    (footage := tmp_path / "footage").mkdir()
    cheap = [word for setting in ("window.most=1", "sample_video.preset=ultrafast") for word in ("--set", setting)]
    build = ("build", footage, "--out", tmp_path / "out", "--for", "musubi", "--frames", "17", "--config", "demo")

    def exported():
        rows = pq.read_table(tmp_path / "out/export/outcomes").to_pylist()
        sources = {row["clip_id"]: row["source_key"] for row in rows}
        return [sources[path.stem] for path in tmp_path.glob("out/export/videos/*.mp4")]

    filming.write(footage / "a_reupload.mp4", list(man[8::2]), rate=15)
    assert "is a duplicate" not in faceloom(*build, *cheap).stdout
    assert exported() == ["a_reupload.mp4"]
    filming.write(footage / "camera.mp4", list(man), rate=30)
    assert "a_reupload.mp4 is a duplicate of camera.mp4 (1 sample)" in faceloom(*build).stdout
    assert exported() == ["camera.mp4"]
