"""A takedown follows a face through all sources, deletes its embeddings, and leaves everybody else who they were."""

import json
import shutil
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image, PngImagePlugin

from faceloom.audit.page.page import write_page
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.people.step import find_people
from faceloom.shards.contents.presence import forget_lost_files
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.trims import read_trims
from faceloom.shards.side_tables.analysis import BlockAnalysis, table_path, write_analysis
from faceloom.shards.side_tables.people import PEOPLE_NAME, read_people, write_people
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.shards.verify import verify
from faceloom.takedown import takedown
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from tests.shards.embedded import Seen, embedded_dataset, face, video
from tests.takedown import recognised_people
from tests.takedown.datasets import _dying, files, take, texts
from tests.takedown.recognised_people import VIDEOS, face_tracks, make, set_may_be
from tests.takedown.shared_shots import samples

crops = recognised_people.crops

HERS = {("duet.mp4", 0, 0), ("beside.mp4", 0, 1), ("rejected.mp4", 0, 0), ("named.mp4", 0, 0)}


@pytest.fixture
def root(tmp_path):
    return make(tmp_path / "dataset")


def embedded(root, videos=VIDEOS):
    """The face tracks whose embedding is in any file of the analysis."""
    tables = [pq.read_table(path) for path in root.glob("**/analysis/embeddings/*")]
    found = [vector for table in tables for vector in table["embedding"].to_pylist()]
    return {
        (name, seen.t0_s, seen.lane)
        for name, of_video in videos.items()
        for seen in of_video
        if any(np.allclose(vector, seen.embedding, atol=1e-6) for vector in found)
    }


def taken_down(root):
    """The face tracks whose stretches have only their time."""
    rows = [row for row in read_ledger(root).to_pylist() if row["stretches"]]
    blank = ((row, each) for row in rows for each in row["stretches"] if not each["face"])
    return {(row["source_key"], each["t0_s"], each["lane"]) for row, each in blank}


@pytest.mark.parametrize("called", ["id", "anna", "set/anna"])
def test_a_person_goes_from_all_sources_and_the_others_stay_who_they_were(root, called):
    before, tracks = face_tracks(root), face_tracks(root, "track")
    anna = before["named.mp4", 0, 0]
    others = {face_track: person for face_track, person in before.items() if face_track not in HERS}
    assert {face_track for face_track, person in before.items() if person == anna} == HERS

    (receipt,) = take([root], request := Request(persons=(anna if called == "id" else called,))).values()

    assert samples(root) == {tracks[face_track] for face_track in others} - {None}
    assert (face_tracks(root), embedded(root)) == (others, set(others))
    assert taken_down(root) == {("duet.mp4", 0, 0), ("beside.mp4", 0, 1)}
    assert len(pq.read_table(root / "analysis/census")["clip_id"].unique()) == 1
    left = texts(root) + (root / receipt).read_text()
    assert not [word for word in ("anna", anna, "rejected.mp4", "named.mp4", tracks["duet.mp4", 0, 0]) if word in left]
    closed = [name for name in VIDEOS if read_takedown_keys(root).has(vars(Clip("set", name, f"/{name}", 60, 70)))]
    assert closed == [*VIDEOS][:-1]
    assert take([root], request) == {}
    ids = face_tracks(root, "lane_id")
    assert len(find_people(root)) == len(others)
    assert (face_tracks(root), face_tracks(root, "lane_id")) == (others, ids)


def test_every_other_kind_deletes_the_embeddings_of_what_it_removes_and_no_others(root):
    left, tracks = face_tracks(root), face_tracks(root, "track")
    for request, gone in (
        (Request(tracks=(tracks["duet.mp4", 0, 0],)), [("duet.mp4", 0, 0)]),
        (Request(sources=("beside.mp4",)), [("beside.mp4", 0, 0), ("beside.mp4", 0, 1)]),
        # With its last sample, a clip loses its row, and so everybody in it.
        (Request(tracks=(tracks["duet.mp4", 0, 1],)), [("duet.mp4", 0, 1), ("duet.mp4", 6, 0)]),
    ):
        take([root], request)
        left = {face_track: person for face_track, person in left.items() if face_track not in gone}
        assert (face_tracks(root), embedded(root), verify(root)) == (left, set(left), [])
    take([root], Request(licences=("CC0",)))
    assert (face_tracks(root), embedded(root)) == ({}, set())


def test_a_second_takedown_reaches_a_source_that_has_only_embeddings_left(root):
    before = face_tracks(root)
    take([root], Request(persons=("anna",)))
    take([root], Request(persons=(before["duet.mp4", 6, 0],)))
    assert embedded(root) == set(face_tracks(root)) == {("duet.mp4", 0, 1), ("beside.mp4", 0, 0), ("carl.mp4", 0, 0)}
    assert ("duet.mp4", 6, 0) in taken_down(root)


def test_doubtful_tracks_are_listed_until_the_user_has_decided(tmp_path, run, crops):
    videos = VIDEOS | {"crowd.mp4": [Seen(face("eve")), Seen(face("fay"), lane=1, rule="blurred")]}
    crops[video("beside.mp4", *VIDEOS["beside.mp4"])[0][0].clip.clip_id] = [0, 20, 40, 60]  # Anna begins at 30
    root = make(tmp_path / "dataset", videos)
    anna, tracks = face_tracks(root)["named.mp4", 0, 0], face_tracks(root, "track")
    carl, bob = tracks["carl.mp4", 0, 0], tracks["beside.mp4", 0, 0]
    for face_track in (("carl.mp4", 0, 0), ("crowd.mp4", 0, 1)):
        set_may_be(root, face_track, anna)
    block = BlockAnalysis(root, 4)
    tables = dict(block.read_clip_tables(carl))
    tables["embeddings"] = pa.Table.from_pylist(
        [row | {"stranger": face("anna", 9)} for row in tables["embeddings"].to_pylist()], tables["embeddings"].schema
    )
    write_analysis(root, 4, [tables], ledger_path(root, 4).read_bytes())
    listed = (
        f"--track {bob}: beside.mp4, 0:00.0 to 0:06.0, left (the person may be in the crop)",
        f"--track {carl}: carl.mp4, 0:00.0 to 0:06.0, left (may be the person)",
        "2 doubtful tracks stay",
    )

    (answer,) = json.loads(run("takedown", root, "--person", anna, "--plan", "--json")[1])
    assert [(each["track"], each["source"], each["spans_s"]) for each in answer["doubtful"]] == [
        (bob, "set/beside.mp4", [[0, 6]]),
        (carl, "set/carl.mp4", [[0, 6]]),
    ]
    assert len(answer["lanes_without_samples"]) == 3
    for more in (["--plan"], [], []):
        told = run("takedown", root, "--person", anna, *more)[1]
        assert all(line in told for line in listed), told
        assert "warning" not in told
        find_people(root)

    assert {carl, bob, tracks["crowd.mp4", 0, 0]} <= samples(root)
    assert embedded(root, videos) & {("crowd.mp4", 0, 0), ("crowd.mp4", 0, 1)} == {("crowd.mp4", 0, 0)}
    of_carl = BlockAnalysis(root, 4).read_clip_tables(carl)
    assert (of_carl["embeddings"]["stranger"].to_pylist(), of_carl["census"]) == ([None], tables["census"])
    code, told, _ = run("takedown", root, "--person", anna, "--track", carl)
    assert (code, "1 doubtful track stays" in told, carl in samples(root)) == (1, True, False)


@pytest.mark.parametrize("state", ["never grouped", "grown", "unfinished"])
def test_whom_the_table_does_not_know_yet_is_found_all_the_same(tmp_path, state):
    root = tmp_path / "dataset"
    if state != "never grouped":
        make(root, {name: VIDEOS[name] for name in [*VIDEOS][:1]})
    name = face_tracks(root).get(("duet.mp4", 0, 0), "anna")
    make(root, grouped=False)
    if state == "unfinished":
        DatasetRecord.load(root).model_copy(update={"complete": False, "shards": (), "ledger": ()}).save(root)
    before = files(root)
    (found,) = find([root], Request(persons=(name,))).found
    assert files(root) == before
    assert ["finish it first" in line for line in found.unsearched] == [True] * (state == "unfinished")
    take([root], Request(persons=(name,)))
    assert embedded(root) == {("duet.mp4", 0, 1), ("duet.mp4", 6, 0), ("beside.mp4", 0, 0), ("carl.mp4", 0, 0)}


def test_tracks_without_an_embedding_are_named_and_damage_stops_nothing(tmp_path, run):
    root = make(tmp_path / "dataset", VIDEOS | {"dark.mp4": [Seen(None)]}, grouped=False)
    table_path(root, "embeddings", 4).write_bytes(b"PAR1")
    code, told, _ = run("takedown", root, "--person", "anna")
    assert (code, embedded(root) & HERS) == (1, set())
    assert "not searched for in 2 tracks without a face embedding, in carl.mp4, " in told
    assert f"or faceloom people {root}" in run("takedown", root, "--person", "pxxxxxx")[2].replace("\n", "")


@pytest.mark.parametrize("software", ["faceloom people", "a camera"])
def test_the_picture_of_a_close_match_goes_only_if_it_is_ours(root, run, software):
    (mark := PngImagePlugin.PngInfo()).add_text("Software", software)
    Image.new("RGB", (8, 8)).save(sheet := root.with_name("people.png"), pnginfo=mark)
    assert run("takedown", root, "--person", "anna")[0] == 0
    assert sheet.exists() == (software == "a camera")


def test_a_restored_backup_is_refused_and_cleared_by_the_receipts_alone(tmp_path):
    # No row of the ledger goes, so only her face track can show that it is back.
    root = make(tmp_path / "dataset", {"beside.mp4": VIDEOS["beside.mp4"]})
    backup = shutil.copytree(root, tmp_path / "backup")
    take([root], Request(persons=(face_tracks(root)["beside.mp4", 0, 1],)))
    shutil.copytree(backup, root, dirs_exist_ok=True)
    with pytest.raises(UserError, match="contains faces that were taken down; remove them first"):
        write_page(root, tmp_path / "audit.html")
    (backup / PEOPLE_NAME).unlink()
    forget_lost_files(backup, PEOPLE_NAME)
    take([root, backup], Request())
    for each in (root, backup):
        assert (embedded(each), taken_down(each), verify(each)) == ({("beside.mp4", 0, 0)}, {("beside.mp4", 0, 1)}, [])
    assert set(face_tracks(root)) == {("beside.mp4", 0, 0)}


def test_another_build_loses_the_same_face_tracks_whatever_it_calls_the_person(root, tmp_path):
    kept_there = [VIDEOS["beside.mp4"][0], replace(VIDEOS["beside.mp4"][1], rule=None)]
    other = make(tmp_path / "other", {"beside.mp4": kept_there, "new.mp4": [Seen(face("anna", 7))]})
    people = read_people(other)
    renamed = [row | {"person": "q" + row["person"]} for row in people.to_pylist()]
    write_people(other, pa.Table.from_pylist(renamed, people.schema), DatasetRecord.load(other).checksum)
    tracks, request = face_tracks(other, "track"), Request(persons=(face_tracks(root)["named.mp4", 0, 0],))
    assert [doubt.track.name for doubt in find([root, other], request).found[1].doubts] == [tracks["new.mp4", 0, 0]]
    take([root, other], request)
    assert samples(other) == {tracks["beside.mp4", 0, 0], tracks["new.mp4", 0, 0]}


def test_killed_at_any_moment_embeddings_and_people_go_with_the_samples(tmp_path, monkeypatch):
    monkeypatch.setattr(takedown, "_now", lambda: "2026-01-02T03:04:05Z")
    start = make(tmp_path / "start", {name: VIDEOS[name] for name in [*VIDEOS][:2]})
    request = Request(persons=(face_tracks(start)["duet.mp4", 0, 0],))
    take([whole := shutil.copytree(start, tmp_path / "whole/set")], request)
    states, seen = [(samples(each), face_tracks(each), embedded(each)) for each in (start, whole)], set()
    for step in range(0, 99, 4):
        root = shutil.copytree(start, tmp_path / str(step) / "set")
        if not _dying(step, lambda root=root: take([root], request)):
            break
        seen.add(states.index((samples(root), face_tracks(root), embedded(root))))
        take([root], request)
        assert files(root) == files(whole)
    assert seen == {0, 1}


def test_no_cut_is_made_where_she_is_or_may_be(tmp_path):
    (row,), table = video("crowd.mp4", Seen(None, rule="crowd"))
    crowd = [replace(row, stretches=[replace(row.stretches[0], lane=None, face=None)])], table
    others = (video(name, *VIDEOS[name]) for name in ("beside.mp4", "carl.mp4"))
    root = embedded_dataset(tmp_path / "set", crowd, *others, video("her.mp4", Seen(face("anna")), person_id="anna"))
    find_people(root)
    cuts = [
        ReviewDecision(
            id=name, action="cut", of="stretch", places=[FaceSpan(dataset="set", source=name, t0_s=1, t1_s=4)]
        )
        for name in ("crowd.mp4", "beside.mp4", "carl.mp4")
    ]
    assert not read_trims(root, cuts).refused
    take([root], Request(persons=("anna",)))
    found = read_trims(root, cuts)
    assert (found.waiting, set(found.refused)) == ({"carl.mp4"}, {"crowd.mp4", "beside.mp4"})
