"""What a face worker makes of photos, and what readers of the ledger make of that."""

from contextlib import closing
from dataclasses import replace

import cv2
import numpy as np
import pyarrow as pa
import pytest
from PIL import Image

from faceloom.arrow.changed_columns import with_columns
from faceloom.curation.accounting.account import compute_time_breakdown
from faceloom.curation.accounting.stretch_reader import iter_stretch_batches
from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import CENSUS_TABLE
from faceloom.curation.clock import StepClock
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.pipeline.curated_source import CuratedSource, SourceOpener
from faceloom.people import matching
from faceloom.people.clustering.evidence import collect_identity_evidence
from faceloom.people.face_tracks import read_face_tracks
from faceloom.shards.dataset import ledger_path
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.stills.source_frames import read_source_frames
from faceloom.storage.location import location
from faceloom.video.errors import SourceChangedError
from faceloom.video.photo_file import probe_photo
from tests import videos
from tests.curation.ledgers import write_whole_dataset
from tests.lean import lean
from tests.s3 import BUCKET
from tests.video.photos import write_header

CONFIG = lean(people={"find": True}, run={"store_analysis": True})
LARGE, SMALL = (700, 1000), (2400, 600)


@pytest.fixture(scope="module")
def work():
    return FaceWork(CONFIG)


@pytest.fixture(scope="module")
def decided(work, tmp_path_factory, man, place, finder):
    """The dataset, and the decision and the analysis of each file by its stem."""
    folder, two = tmp_path_factory.mktemp("photos"), np.full((2000, 3000, 3), 120, np.uint8)
    place(two, *LARGE, 500)
    place(two, *SMALL, 100)
    (exif := Image.Exif())[0x0112] = 6
    Image.fromarray(np.rot90(two)).save(folder / "two.JPG", exif=exif)
    box = finder.census(man[0])[0].box
    close = Image.fromarray(man[0]).resize((400, 440), box=(box.x0 + 5, box.y0 + 5, box.x1 - 5, box.y1 - 5))
    close.save(folder / "close.webp")
    Image.fromarray(cv2.resize(man[30], None, fx=3, fy=3)).save(folder / "one.png")
    Image.new("RGB", (5000, 1)).save(folder / "line.png")
    (folder / "cut.jpg").write_bytes((folder / "two.JPG").read_bytes()[:9000])
    write_header(folder / "huge.png", 20_000, 20_000)
    rows, tables = {}, {}
    for path in sorted(folder.iterdir()):
        ((rows[path.stem], _),) = work.decide(Clip("set", path.name, str(path)))
        tables[path.stem] = work._analysis or {}
    write_whole_dataset(root := folder / "dataset", [[*rows.values()]])
    write_analysis(root, 0, tables.values(), ledger_path(root, 0).read_bytes())
    return root, rows, tables


def test_each_photo_is_one_row_with_a_reason_and_no_time(decided):
    root, rows, _ = decided
    assert {name: getattr(row.outcome, "rule", None) or row.outcome.error for name, row in rows.items()} == {
        **dict.fromkeys(["one", "two", "close"], "photo"),
        "line": "no_face",
        "cut": "UnreadablePhotoError",
        "huge": "OversizedPhotoError",
    }
    account = compute_time_breakdown(iter_stretch_batches(root))
    assert (account.photos, account.sources, account.unmeasured, account.costs) == (6, 0, 0, ())


@pytest.mark.parametrize(("name", "centres"), [("two", [LARGE, SMALL]), ("close", [(200, 220)])])
def test_small_and_close_faces_are_stored_in_px_of_the_upright_photo(decided, name, centres):
    (looks,) = iter_stored_results(decided[2][name], CENSUS_TABLE)
    for face, centre in zip(looks.faces[0], centres, strict=True):
        assert face.box.centre == pytest.approx(centre, abs=0.2 * face.box.height)
        assert (face.points[:, :2] * looks.size).min(axis=0) == pytest.approx((face.box.x0, face.box.y0), abs=3)


def test_one_photo_is_evidence_and_two_faces_in_it_are_two_people(decided):
    face_tracks = read_face_tracks(decided[0])
    keys, (good, links) = np.array(face_tracks.rows["source_key"]), collect_identity_evidence(face_tracks, 0.45)
    assert good[keys == "one.png"].tolist() == [True]
    assert keys[links.apart].tolist() == [["two.JPG"] * 2]


def test_a_given_photo_that_is_in_the_footage_still_finds_the_videos(decided, monkeypatch):
    face_tracks = read_face_tracks(decided[0])
    rows = face_tracks.rows.take([face_tracks.rows["source_key"].to_pylist().index("one.png")] * 2)
    rows = with_columns(rows, lane_id=pa.array(["photo", "video"]), t1_s=pa.array([0.001, 9]), frames=pa.array([1, 7]))
    both = replace(face_tracks, rows=rows, embeddings=np.array([[0], [0.4]], np.float16))
    monkeypatch.setattr(matching, "read_face_tracks", lambda *_, **__: both)
    people = pa.table({"lane_id": rows["lane_id"], "person": rows["lane_id"], "person_name": rows["person_id"]})
    found = matching.PhotoMatcher(decided[0], people, 0.45).match(np.zeros((1, 1)))
    assert [each.person for each in found.accepted] == ["photo", "video"]


def test_a_stored_analysis_serves_again_and_a_box_chooses_its_face(decided, work):
    row, tables = decided[1]["two"], decided[2]["two"]
    store, probed = AnalysisStore(row.clip.clip_id, row.file_checksum, tables), probe_photo(row.clip.path)
    again = VideoPipeline(row.clip, work._tools, CONFIG, StepClock(), store).select_windows(probed)
    assert (again.stretches, store.num_computed) == (row.stretches, 0)
    boxed = VideoPipeline(
        replace(row.clip, box=(0.6, 0, 1, 1)), work._tools, CONFIG, StepClock(), store
    ).select_windows(probed)
    assert [each.face for each in boxed.stretches] == [row.stretches[1].face]


def test_a_photo_on_remote_storage_gives_the_same_row_and_picture(decided, work, s3):
    local = decided[1]["one"]
    (remote := location(f"s3://{BUCKET}/my photo.PNG")).write_bytes(location(local.clip.path).read_bytes())
    ((row, _),) = work.decide(replace(local.clip, path=str(remote)))
    assert (row.outcome, row.stretches) == (local.outcome, local.stretches)
    with closing(SourceOpener(CONFIG.storage, 1)) as opener:
        (picture,) = read_source_frames(opener, CuratedSource(row.clip, row.file_checksum), [0.0])
    assert np.array_equal(picture, Image.open(local.clip.path))


def test_pictures_come_from_the_photo_or_video_that_was_judged(decided, tmp_path):
    row = decided[1]["one"]
    video = videos.write(tmp_path / "a.mp4", [np.full((64, 64, 3), 20 * at, np.uint8) for at in range(10)], rate=10)
    with closing(SourceOpener(CONFIG.storage, 1)) as opener:
        (picture,) = read_source_frames(opener, CuratedSource(row.clip, row.file_checksum), [0.0])
        assert np.array_equal(picture, Image.open(row.clip.path))
        with pytest.raises(SourceChangedError):
            next(read_source_frames(opener, CuratedSource(row.clip, "1:00"), [0.0]))
        frames = read_source_frames(opener, CuratedSource(Clip("set", "a", str(video))), [0.3, 0.7])
        assert [frame.mean() for frame in frames] == pytest.approx([60, 140], abs=4)
