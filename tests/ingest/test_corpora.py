"""Several corpora in one build, and the folders of known corpora.

A stand-in decides the clips, as in ``tests/builder/test_sources.py``.
"""

import shlex
import shutil
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

import faceloom
from faceloom.builder.changes import format_rebuild_command, list_rebuild_options
from faceloom.builder.request import BuildRequest
from faceloom.builder.sources.listing import list_footage
from faceloom.builder.steps.sidecars import SidecarFiles
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip, open_manifest, write_manifest
from faceloom.curation.manifest.folders import walk as walk_module
from faceloom.curation.manifest.sidecar_config import BesideConfig
from faceloom.curation.manifest.survey import use_listing_cache
from faceloom.errors import UserError
from faceloom.ingest.corpora import panda70m
from faceloom.storage.location import location
from tests.builder.stand_in_builds import studio as studio
from tests.builder.stand_in_builds import video
from tests.ingest.corpora import corpus_files
from tests.ingest.corpora.trees import make

COLUMNS = ["dataset", "source_key", "path", "t0_s", "t1_s", "person_id", "labels", "licence"]
TAKE = "01-01-05-02-01-01-07.mp4"
LAYOUTS = {
    "hdtf": {f"HDTF_dataset/{name}": text for name, text in corpus_files.TABLES.items()}
    | {"videos/RD_Radio11.mp4": "1"},
    "dfew": corpus_files.split("train", 1, {7: 2}) | {"Clip/original/part_1/7.mp4": "2"},
    "ravdess": {f"speech/Actor_07/{TAKE}": "3", "song/Actor_07/01-02-05-02-01-01-07.mp4": "4"},
    "panda70m": corpus_files.table(corpus_files.row("v0", 1)) | corpus_files.clip_files((0, 0)),
    "nersemble": {"017/calibration/camera_params.json": corpus_files.calibration()}
    | dict.fromkeys(corpus_files.videos("017", "FREE", "1"), "5"),
}


def write_corpus(folder, name, dataset=None):
    """Every corpus has the same file names and person."""
    make(folder / name, {f"{number}.mp4": video(name[0] if number == 1 else name[0].upper()) for number in (1, 2)})
    clips = [
        Clip(dataset or name, f"{number}.mp4", f"{folder}/{name}/{number}.mp4", 1.0, 2.0 + number, "017", f"of {name}")
        for number in (1, 2)
    ]
    clips = [replace(clip, labels=f'{{"made":"{name}"}}') for clip in clips]
    write_manifest(clips, folder / f"{name}.parquet")
    return clips


def build(studio, *manifests, **options):
    paths = [location(each if "." in each else f"{each}.parquet") for each in manifests]
    return studio.build(paths[0], more_footage=paths[1:], **options)


def read_rows(dataset):
    return sorted(tuple(row.values()) for row in read_ledger(dataset).select(COLUMNS).to_pylist())


def as_rows(clips):
    return sorted(tuple(getattr(clip, name) for name in COLUMNS) for clip in clips)


@pytest.fixture
def corpora(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return {name: write_corpus(tmp_path, name) for name in ("x", "y", "z")}


def test_each_clip_keeps_what_its_corpus_says_through_a_kill_and_a_further_corpus(studio, corpora):
    studio.blocks = 1
    assert len(build(studio, "x", "y")) == 2
    studio.blocks = None
    assert len(build(studio, "x", "y")) == 2
    assert len(build(studio, "z", "y", "x", "./x.parquet")) == 2
    assert build(studio, "x", "y", "z") == []
    expected = as_rows(clip for clips in corpora.values() for clip in clips)
    assert read_rows(studio.dataset) == expected
    assert as_rows(next(open_manifest(studio.out / "manifest.parquet").blocks(9))) == expected


def test_a_remote_manifest_joins_a_build_of_one(studio, corpora, s3):
    build(studio, "x")
    s3.client().put_object(Bucket="footage", Key="y.parquet", Body=Path("y.parquet").read_bytes())
    assert len(build(studio, "x", "s3://footage/y.parquet")) == 2
    assert "s3://footage/y.parquet: 2 videos from y" in studio.output.getvalue()
    assert read_rows(studio.dataset) == as_rows([*corpora["x"], *corpora["y"]])


def test_a_manifest_takes_out_only_its_own_rows(studio, corpora):
    build(studio, "x", "y", "z")
    build(studio, "y", "x")
    assert studio.rows("dataset") == list("xxyyzz")
    write_manifest(corpora["y"][:1], "y.parquet")
    build(studio, "x", "z")
    assert studio.rows("dataset") == list("xxyyzz")
    build(studio, "x", "y")
    assert studio.rows("dataset") == list("xxyzz")


def test_a_renamed_corpus_still_takes_out_its_rows(studio, corpora):
    build(studio, "x", "y")
    renamed = [replace(clip, dataset="new") for clip in corpora["y"]]
    shutil.copy("x.parquet", "first.parquet")
    write_manifest(renamed, "second.parquet")
    assert build(studio, "first", "second") == []
    write_manifest(renamed[:1], "second.parquet")
    build(studio, "first", "second")
    assert studio.rows("dataset") == list("xxy")


def test_two_corpora_of_one_name_are_refused_or_noted(studio, corpora, tmp_path):
    clips = write_corpus(tmp_path, "other", dataset="x")
    with pytest.raises(UserError, match=r"x.parquet and other.parquet both list x/1.mp4; .* --dataset NAME"):
        build(studio, "x", "other")
    assert not studio.out.exists()
    write_manifest([replace(clips[0], source_key="3.mp4")], "other.parquet")
    assert len(build(studio, "x", "other")) == 3
    assert "several manifests use the dataset name x, so equal person ids" in studio.output.getvalue()


@pytest.mark.parametrize(
    ("other", "told"),
    [
        ("./y", "faceloom ingest folder --root y --out"),
        ("y/1.mp4", "pass their folder"),
        ("clips.csv", "faceloom ingest table --table clips.csv --out"),
        ("gone", "gone.parquet does not exist"),
        ("out/manifest.parquet", "would be overwritten by this build"),
        ("z", "none of the first 2 files in z.parquet exist"),
    ],
)
def test_what_cannot_be_combined_is_refused(studio, corpora, other, told):
    Path("clips.csv").write_text("video\ny/1.mp4\n")
    shutil.rmtree("z")
    with pytest.raises(UserError, match=told):
        build(studio, "x", other)


def test_a_printed_second_cut_and_python_give_all_manifests(tmp_path, monkeypatch, run):
    monkeypatch.setattr(
        "faceloom.builder.api.BuildRunner", job := Mock()
    )  # first, or it would import the mock for good
    monkeypatch.setattr("faceloom.builder.runner.BuildRunner", job)
    faceloom.build(["a.parquet", "s3://b/c d.parquet", "-e.parquet"], tmp_path / "out", limit=5)
    asked: BuildRequest = job.call_args.args[0]
    assert list(map(str, asked.all_footage)) == ["a.parquet", "s3://b/c d.parquet", "-e.parquet"]
    words = shlex.split(format_rebuild_command(asked.footage, asked.out, asked.recipe, list_rebuild_options(asked)))
    assert words[5] == "--out"
    assert run(*words[1:], "--plan")[0] == 0
    assert (job.call_args.args[0].all_footage, job.call_args.args[0].limit) == (asked.all_footage, 5)


def list_commands(studio, folder):
    studio.build(folder)
    return [shlex.split(line)[1:] for line in studio.output.getvalue().splitlines() if line.startswith("  faceloom ")]


@pytest.mark.parametrize("name", LAYOUTS)
def test_a_known_corpus_is_built_as_before_and_the_printed_commands_build_it_as_a_corpus(
    studio, tmp_path, monkeypatch, run, name
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(panda70m, "_height_px", lambda _: None)
    root = make(tmp_path / "my data", LAYOUTS[name])
    (command,) = list_commands(studio, root)
    assert studio.decided == sorted(key for key in LAYOUTS[name] if key.endswith(".mp4"))
    assert command == ["ingest", name, "--root", str(root), "--out", f"{name}.parquet"]
    code, told, _ = run(*command)
    _, _, verb, manifest, _, out = shlex.split(told.splitlines()[-1])
    assert (code, verb) == (0, "build")
    assert studio.build(Path(manifest), Path(out))
    assert set(read_ledger(Path(out, "dataset"))["dataset"].to_pylist()) == {name}


def test_a_folder_of_corpora_is_walked_once_and_no_table_is_taken_for_a_caption(studio, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, files in (*LAYOUTS.items(), ("second", LAYOUTS["panda70m"])):
        make(root := tmp_path / "data" / name, files)
    make(root := root.parent, {"hdtf/notes.txt": "mine"})
    *ingests, joined = list_commands(studio, root)
    assert [(each[1], Path(each[3]).name) for each in ingests if "--dataset" not in each] == [(n, n) for n in LAYOUTS]
    assert ingests[4][3:] == [str(root / "second"), "--out", "panda70m-2.parquet", "--dataset", "panda70m-2"]
    assert joined[1:-2] == sorted(each[5] for each in ingests)
    monkeypatch.setattr(walk_module, "_walk_local", walk := Mock(wraps=walk_module._walk_local))
    with use_listing_cache():
        list_footage(root, manifest := tmp_path / "m.parquet")
        lines = [
            *SidecarFiles(root, manifest, BesideConfig(captions=True, metadata=True), is_manifest=False).format_lines()
        ]
    assert walk.call_count == 1
    assert [line.split(": ")[1] for line in lines if "rename it" in line] == ["hdtf/notes.txt"]
    assert sum("only by `faceloom ingest" in line for line in lines) == 4


@pytest.mark.parametrize(
    "files",
    [
        {"a.mp4": "", "annotion_time.txt": "", "RD_video_url.txt": ""},
        {"Clip/original/1.mp4": "", "Annotation/mine.xlsx": ""},
        {f"Actor_07/{TAKE}": "", "Actor_07/holiday.mp4": "", "Actor_08/01-02-03.mp4": ""},
        {"017/sequences/FREE/images/a.mp4": "", "anna/sequences/FREE/images/cam_1.mp4": ""},
        corpus_files.clip_files((0, 0)) | {"train.csv": "videoID,url,timestamp,caption\n"},
        {"a.mp4": "", ".trash/RD_annotion_time.txt": ""},
    ],
)
def test_a_folder_that_only_resembles_a_corpus_gets_no_note(studio, tmp_path, files):
    assert list_commands(studio, make(tmp_path / "mine", files)) == []


def test_a_corpus_in_an_archive_or_a_bucket_gets_a_command_that_can_work(studio, tmp_path, s3):
    shutil.make_archive(tmp_path / "zips/Video_Speech_Actor_07", "zip", make(tmp_path / "a", {f"Actor_07/{TAKE}": "1"}))
    assert list_commands(studio, tmp_path / "zips")[0][3] == str(tmp_path / "zips")
    studio.out = tmp_path / "second"
    remote = location(s3.put_folder(make(tmp_path / "b", LAYOUTS["dfew"]), "dfew"))
    assert list_commands(studio, remote)[0][:4] == ["ingest", "dfew", "--root", "DIR"]
    assert "copy or unpack it to a local DIR" in studio.output.getvalue()
