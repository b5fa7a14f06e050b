"""The table ``embeddings``, on a film of two shots: two men side by side, then the same in each other's place."""

import hashlib
from dataclasses import replace

import numpy as np
import pytest

from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import FACE_TRACK_EMBEDDINGS_TABLE, SEGMENTS
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.character.recognition import Embedder
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.planning.checks import check_people
from faceloom.errors import UserError
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.stills.frames import StillCandidateFinder
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from tests import fetched, videos
from tests.curation.analysis.round_trip import stored, told
from tests.lean import load_lean

FPS, FRAMES = 12, 36
SETTINGS = ("character.each=true", "window.frames=33", "window.min_frames=25", "occlusion.hands=false")
PEOPLE = ("people.find=true", "run.store_analysis=true")
TOO_SMALL = "character.min_face_px=62"
"""Just above both faces. With a much higher limit, the film would be skipped without a census."""


def settings(*more):
    return load_lean("demo", [*SETTINGS, *PEOPLE, *more])


@pytest.fixture(scope="module")
def clip(man, tmp_path_factory):
    driver, speaker = (
        man[: 2 * FRAMES : 2, :, :174],
        fetched.frames("demo/two_men.mp4")[48 : 48 + FRAMES, :144, 124:298],
    )
    frames = np.concatenate([np.concatenate(men, axis=2) for men in ((driver, speaker), (speaker, driver))])
    return Clip("set", "men.mp4", str(videos.write(tmp_path_factory.mktemp("men") / "men.mp4", list(frames), rate=FPS)))


@pytest.fixture(scope="module")
def tools(task_file):
    fetched.model("dlib-resnet")
    return FaceTools.load(task_file, settings())


def decide(clip, tools, now, earlier=None):
    pipeline = VideoPipeline(clip, tools, now, StepClock(), AnalysisStore(clip.clip_id, "one", earlier))
    pipeline.select_windows(probe(clip.path))
    return pipeline


def rows_of(pipeline):
    return list(iter_stored_results(pipeline.get_analysis_tables(), FACE_TRACK_EMBEDDINGS_TABLE))


def apart(one, other):
    return np.linalg.norm(one - other)


@pytest.fixture(scope="module")
def first(clip, tools):
    return decide(clip, tools, settings())


@pytest.fixture(scope="module")
def without(clip, tools, first):
    return decide(clip, tools, settings("people.find=false"), first.get_analysis_tables())


def test_each_face_track_of_the_ledger_has_one_row_that_knows_its_man(first):
    rows, stretches = rows_of(first), [each for each in first.selection.stretches if each.face]
    assert [(row.lane, round(row.t0_s), round(row.t1_s)) for row in rows] == [
        (0, 0, 3),
        (1, 0, 3),
        (0, 3, 6),
        (1, 3, 6),
    ]
    for row in rows:
        own = [each for each in stretches if (each.lane, each.face) == (row.lane, tuple(row.face))]
        assert (own[0].t0_s, own[-1].t1_s) == (row.t0_s, row.t1_s)
        assert row.t0_s <= row.best_s < row.t1_s
        np.testing.assert_allclose(row.best_box, row.face, atol=0.15)
        assert (row.network, row.frames > 3, row.stranger) == ("dlib", True, None)
    driver, speaker, speaker_again, driver_again = (row.embedding for row in rows)
    assert max(apart(driver, driver_again), apart(speaker, speaker_again)) < 0.2
    assert apart(driver, speaker) > 0.6


def test_face_tracks_that_a_rule_ends_have_the_same_rows_and_cost_no_decoding(clip, tools, first, monkeypatch):
    passes, decoded = [], FrameReader.decode_frames
    monkeypatch.setattr(FrameReader, "decode_frames", lambda *given: passes.append(given) or decoded(*given))
    ended = decide(clip, tools, settings(TOO_SMALL))
    assert "tracks" not in ended.get_analysis_tables()
    assert ended.get_analysis_tables()["embeddings"] == first.get_analysis_tables()["embeddings"]
    # All other frames are borrowed from the search for damage.
    (looks,) = (list(indices) for _, indices, *_ in passes)
    assert looks == list(range(0, 2 * FRAMES, FPS))
    decide(clip, tools, settings(TOO_SMALL, "people.find=false"))
    assert [list(indices) for _, indices, *_ in passes[1:]] == [looks]


def test_a_hopeless_shot_keeps_its_people_for_a_takedown_and_its_frames_for_stills(clip, tools, first):
    now = settings("export.sizes=[[1600,1600]]")
    tables = decide(clip, tools, now).get_analysis_tables()
    assert "tracks" not in tables
    assert tables["embeddings"] == first.get_analysis_tables()["embeddings"]
    finder, face_tracks = StillCandidateFinder(None, now, tools.canonical), tables["embeddings"].to_pylist()
    skipped, followed = (
        [(frame.time_s, frame.statistics) for frame in finder._in_clip(clip.clip_id, each, face_tracks)]
        for each in (tables, first.get_analysis_tables())
    )
    assert skipped == followed != []


def test_a_photo_skips_the_face_tracks_of_the_other_man(clip, tools, first):
    now = settings('people.photos=["photo"]', "people.max_photo_distance=0.55")
    now.people._faces = (tuple(rows_of(first)[0].embedding.tolist()),)
    selection = decide(clip, tools, now, first.get_analysis_tables()).selection
    skipped = [(each.lane, round(each.t0_s)) for each in selection.stretches if each.rule == "other_person"]
    assert skipped == [(1, 0), (0, 3)]
    assert selection.chosen
    assert {(each.face_track.number, round(each.face_track.frame_time_s(0))) for each in selection.chosen} <= {
        (0, 0),
        (1, 3),
    }


def test_turning_it_off_drops_the_table_and_changes_nothing_else(first, without):
    assert first.selection.chosen
    assert without.get_analysis_tables().keys() == first.get_analysis_tables().keys() - {"embeddings"}
    assert told(without.selection) == told(first.selection)
    assert [each.signature.person for each in first.selection.chosen] == [None] * len(first.selection.chosen)
    assert not any(first.get_analysis_tables()["tracks"]["embeddings"].to_pylist())


def test_an_analysis_without_the_table_gets_it_and_nothing_else_is_computed(clip, tools, first, without, tmp_path):
    added = decide(clip, tools, settings(), stored(without, clip, tmp_path))
    assert added._store.num_computed == len(rows_of(first))
    assert added.get_analysis_tables()["embeddings"] == first.get_analysis_tables()["embeddings"]


def test_stored_rows_are_used_again(clip, tools, first, tmp_path, monkeypatch):
    monkeypatch.setattr(Embedder, "embed", lambda *_: pytest.fail("a face was embedded"))
    again = decide(clip, tools, settings(), stored(first, clip, tmp_path))
    assert again.get_analysis_tables()["embeddings"] == first.get_analysis_tables()["embeddings"]


@pytest.mark.parametrize("model", ["dlib", "sface"])
def test_selecting_from_an_analysis_without_the_table_leaves_nothing_open(clip, tools, first, without, model):
    tables = without.get_analysis_tables()
    store, now = AnalysisStore(clip.clip_id, "one", tables, footage=False), settings(f"people.model={model}")
    segments = [segment for _, segment in iter_stored_results(tables, SEGMENTS)]
    selection = VideoPipeline(clip, tools.canonical, now, StepClock(), store).select_from_segments(segments)
    assert selection.stretches == first.selection.stretches


def test_after_a_missed_cut_a_face_track_has_the_embeddings_of_both_men_and_not_their_mean(clip, tools, first):
    men = [row.embedding for row in rows_of(first)[:2]]
    row = rows_of(decide(replace(clip, single_shot=True), tools, settings(TOO_SMALL)))[0]
    assert (round(row.t0_s), round(row.t1_s)) == (0, 6)
    assert sorted([apart(found, man) < 0.3 for man in men] for found in (row.embedding, row.stranger)) == [
        [False, True],
        [True, False],
    ]


def test_transparent_footage_keeps_its_embeddings_for_a_takedown(clip, tools, first, monkeypatch):
    monkeypatch.setattr(SegmentReader, "has_transparency", True)
    assert first.get_analysis_tables().keys() == {"embeddings"}


def test_settings_that_cannot_give_embeddings_are_refused_before_the_run(tmp_path, monkeypatch):
    check_people(settings("character.each=false"))  # the main person has a face track too
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.delenv("FACELOOM_MODELS", raising=False)
    with pytest.raises(UserError, match=r"people.model needs files that you must supply"):
        check_people(settings("people.model=sface"))


def test_stills_read_all_the_tables_that_they_need(clip, tools, task_file, tmp_path):
    now = settings("overlays.find=true")
    tables = decide(clip, FaceTools.load(task_file, now), now).get_analysis_tables()
    write_analysis(tmp_path, 0, [tables], b"")
    finder = StillCandidateFinder(tmp_path, now, tools.canonical, {0: hashlib.sha256(b"").hexdigest()})
    face_tracks = [
        face_track | {"part": 0, "lane_id": at} for at, face_track in enumerate(tables["embeddings"].to_pylist())
    ]
    read, whole = (
        [(frame.time_s, frame.statistics, frame.content, list(frame.overlays)) for frame in frames]
        for frames in (finder.find(face_tracks), finder._in_clip(clip.clip_id, tables, face_tracks))
    )
    assert read == whole != []
