"""Blocks' versions, corrected lips, takes and the owners of derivatives, as 552ddc54 wrote them.

``make_takes.py`` made them.
"""

import json
import shutil
from contextlib import closing
from pathlib import Path

import av
import numpy as np
import pytest

import faceloom
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.landmarks.extract import extract, faces_of
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Landmarker
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.derivatives import read_derivatives
from tests import fetched, videos
from tests.archives import unpack
from tests.histories import studio
from tests.landmarks.full_lips import OPEN, measure_gaps
from tests.stored_data.content import done, files, taken_down
from tests.stored_data.ledger_rows import rows
from tests.stored_data.make_builds import BUILD, FOOTAGE
from tests.stored_data.make_takes import CLIPS, FPS, NUM_FRAMES, TAKES

DATASET = Path("takes/dataset")


@pytest.fixture(autouse=True)
def _unpacked(tmp_path, monkeypatch):
    unpack(Path(__file__).with_name("552ddc54.tar.xz"), tmp_path)
    monkeypatch.chdir(tmp_path)


def read_frames(path):
    with av.open(str(path)) as container:
        return videos.to_arrays(container.decode(video=0))


def read_stored(folder):
    """Return the clips and tars in a folder."""
    return files(Path(folder), "*.mp4") | files(Path(folder), "*.tar")


def list_sources(folder):
    return sorted(faceloom.open(folder).samples(["source_key"], scope="stored")["source_key"].to_pylist())


def test_a_grown_build_says_which_version_made_each_block_and_needs_no_work(run, monkeypatch):
    monkeypatch.chdir("grown")
    shutil.copy(fetched.model(FOOTAGE), "man.mp4")
    dataset = Path("finished/dataset")
    before = DatasetRecord.load(dataset), read_stored("finished")

    opened = faceloom.open(dataset)
    assert opened.samples(["source_key", "made_by"], scope="stored").to_pydict() == {
        "source_key": ["first.mp4", "second.mp4", "fourth.mp4"],
        "made_by": ["0.7.0", "0.7.0", "0.8.0"],
    }
    metas = [sample["meta.json"] for sample in opened.torch(["meta.json"], scope="stored")]
    assert [meta.get("lips_version") for meta in metas] == [None, None, 1]
    assert json.loads(done(run("status", dataset, "--json")))["made_by"] == {"0.7.0": [0, 1, 2], "0.8.0": [3]}
    assert "every file is intact" in done(run("verify", dataset))

    assert "nothing to curate" in done(run(*BUILD, "--out", "finished"))
    assert (DatasetRecord.load(dataset), read_stored("finished")) == before


def test_its_unfinished_build_keeps_its_block_and_ends_like_the_finished_one(run, monkeypatch, task_file):
    shutil.copy(fetched.model(FOOTAGE), "man.mp4")
    dataset = Path("unfinished/dataset")
    committed = read_stored(dataset)
    studio.work_here(monkeypatch)
    monkeypatch.setattr(studio, "_workers", {})

    done(run(*BUILD, "--out", "unfinished"))

    assert committed.items() < read_stored(dataset).items()
    assert "every file is intact" in done(run("verify", dataset))
    assert DatasetRecord.load(dataset).fingerprints == DatasetRecord.load("finished/dataset").fingerprints
    outcomes = {key: row["outcome"] for key, row in rows(dataset).items()}
    assert outcomes == {"first.mp4": "kept", "second.mp4": "kept", "third.mp4": "rejected"}
    assert read_stored("unfinished/export").keys() == read_stored("finished/export").keys()
    record = DatasetRecord.load(dataset)
    assert (record.begun_by, [later.version for later in record.runs]) == ("0.8.0", [faceloom.__version__])


def test_its_finished_build_grows(run, monkeypatch, task_file):
    shutil.copy(fetched.model(FOOTAGE), "man.mp4")
    shutil.copy(Path("grown", BUILD[1]), BUILD[1])
    dataset = Path("finished/dataset")
    committed = read_stored(dataset)
    studio.work_here(monkeypatch)
    monkeypatch.setattr(studio, "_workers", {})

    done(run(*BUILD, "--out", "finished"))

    assert committed.items() < read_stored(dataset).items()
    made_by = faceloom.open(dataset).samples(["made_by"], scope="stored")["made_by"].to_pylist()
    assert made_by == ["0.8.0", "0.8.0", faceloom.__version__]


@pytest.mark.parametrize("folder", [".", "grown"])
def test_a_lost_record_is_recovered_with_its_versions(run, monkeypatch, folder):
    monkeypatch.chdir(folder)
    shutil.copy(fetched.model(FOOTAGE), "man.mp4")
    dataset = Path("finished/dataset")
    before = DatasetRecord.load(dataset)
    (dataset / "dataset.json").unlink()
    studio.work_here(monkeypatch)

    done(run(*BUILD, "--out", "finished"))

    after = DatasetRecord.load(dataset)
    assert (after.config_fingerprint, after.runs) == (before.config_fingerprint, before.runs)


def test_its_stored_lips_are_closed_further_than_the_mesh_has_them(task_file):
    (sample,) = faceloom.open(DATASET).torch(
        ["video", "landmarks", "meta.json"], where="source_key = 'rest.mp4'", scope="stored"
    )
    frames = read_frames("rest.mp4")[::2]
    mesh_gaps = []

    def note_gap(_, frame, face):
        face = face or faces_of(frame, landmarker)[0]
        mesh_gaps.append(measure_gaps(face.points, frame))
        return face

    with closing(Landmarker(task_file)) as landmarker:
        extract(frames, landmarker, read_geometry(task_file), correct=note_gap)

    assert sample["meta.json"]["lips_version"] == 1
    stored_gaps = measure_gaps(sample["landmarks"].numpy()[: len(frames)], sample["video"][0])
    assert stored_gaps.max() < OPEN
    assert stored_gaps.mean() < 0.7 * np.mean(mesh_gaps)


def test_each_take_has_its_whole_video_and_its_sample_the_start():
    samples = faceloom.open(DATASET).torch(["meta.json"], scope="stored")
    spans = faceloom.open(DATASET).samples(["t0_s", "t1_s"], scope="stored").to_pylist()

    assert list_sources(DATASET) == sorted(NUM_FRAMES)
    for sample, span in zip(samples, spans, strict=True):
        num_frames = NUM_FRAMES[sample["meta.json"]["source_key"]]
        assert (span["t0_s"], span["t1_s"]) == pytest.approx((0, num_frames / FPS), abs=0.01)
        assert sample["meta.json"]["pts_s"][-1] == pytest.approx(min(4, num_frames / FPS), abs=0.1)
        assert len(read_frames(f"takes/export/clips/{sample['__key__']}.mp4")) == num_frames


def test_its_takes_are_intact_and_their_commands_change_nothing(run):
    before = DatasetRecord.load(DATASET), read_stored(".")

    assert "every file is intact" in done(run("verify", DATASET))
    assert "nothing to curate" in done(run(*TAKES, "--out", "takes"))
    done(run(*CLIPS, "--out", "clips"))

    assert (DatasetRecord.load(DATASET), read_stored(".")) == before


def test_reuse_computes_only_the_panels_and_cuts_the_same_takes(run, monkeypatch, task_file):
    """The keys of the analysis hash the names of settings and of dataclass fields, so renaming one loses stored work."""
    computed = []
    get = AnalysisStore.get

    def get_and_record(store, table, inputs, compute, *arguments, **options):
        def record():
            result = compute()
            computed.append(getattr(result, "measure", table.name))
            return result

        return get(store, table, inputs, record, *arguments, **options)

    studio.work_here(monkeypatch)
    monkeypatch.setattr(studio, "_workers", {})
    monkeypatch.setattr(AnalysisStore, "get", get_and_record)

    done(run(*TAKES, "--out", "again", "--reuse", "takes"))

    # That release stored no turns, chose the voice for each shot, and did not keep listeners apart in takes.
    assert {"panels"} <= set(computed) <= {"panels", "hearings", "speaker", "sound"}
    made, released = (
        {path.name: len(read_frames(path)) for path in Path(build).glob("export/clips/*.mp4")}
        for build in ("again", "takes")
    )
    assert made == released != {}


def test_its_derivatives_name_their_owner():
    owners = {}
    for entry in read_derivatives(DATASET):
        path = entry.list_candidate_paths(DATASET)[0]
        owners[entry.kind, str(path.relative_to(Path.cwd()))] = entry.locate_owner(path)

    derivatives = [("export", "clips"), ("repack", "pack"), ("second cut", "recut/dataset")]
    assert owners == dict.fromkeys(derivatives, str(DATASET.resolve()))


def test_a_takedown_cleans_the_derivatives_of_their_owner_but_not_of_its_copy(run):
    gone = rows(DATASET)["rest.mp4"]["clip_id"]
    shutil.copytree("takes", "backup")
    before = {folder: read_stored(folder) for folder in ("takes", "pack", "clips", "recut")}

    taken_down(run("takedown", "backup", "--source", "rest.mp4"))

    assert list_sources("backup") == ["talk.mp4"]
    assert {folder: read_stored(folder) for folder in before} == before

    taken_down(run("takedown", "takes", "--source", "rest.mp4"))

    assert [list_sources(folder) for folder in ("takes", "pack", "recut")] == [["talk.mp4"]] * 3
    assert [name for name in files(Path(), "*.mp4") if name.stem == gone] == []
    assert any(name.stem == gone for name in before["clips"])
