"""A selection from a stored analysis against one from the footage, on two men side by side, one of whom speaks."""

import json
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np
import pytest

from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.audio.transcriber import TranscriptionTools
from faceloom.curation.audio.transcript import TimedWord
from faceloom.curation.audio.whisper import WhisperResult
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.silhouettes import SilhouetteFinder
from faceloom.curation.clock import StepClock
from faceloom.curation.config import with_measures
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.company import Company
from faceloom.curation.measure.loading.own import LoadedMeasure
from faceloom.curation.measure.transcript import Transcription
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.hopeless import predict_rule_failures
from faceloom.shards.side_tables.analysis import BlockAnalysis
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.sample_video import read_sound
from tests import fetched, videos
from tests.curation.analysis.round_trip import stored, told
from tests.lean import lean, load_lean

FPS, FIRST, FRAMES = 12, 48, 56
BUILD = [
    *("character.each=true", "character.silhouettes=true", "window.most=16", "census.rest=true", "occlusion.skim=true"),
    *("sound.own_turns=true", "measures.speaker.max_overlap_s=null", "sample_video.preset=ultrafast"),
]
SHORT = ["window.frames=33"]
ENLARGED = ["export.sizes=[[1600,1600]]"]


class Width(Measure):
    """The width of the face in the crop, which changes with the crop."""

    factor: float = 1.0
    least: float | None = None
    statistics = {"px": ("px", "width of the face")}
    limits = [Limit("narrow", "px", at_least="least")]

    def __call__(self, window):
        return {"px": self.factor * np.ptp(window.landmarks()[0, :, 0])}


def settings(*more):
    return with_measures(load_lean("demo", [*BUILD, *more]), [Width])


@pytest.fixture(scope="module")
def clip(man, tmp_path_factory):
    speaker = fetched.frames("demo/two_men.mp4")[FIRST : FIRST + FRAMES, :144, 124:]
    path = str(fetched.model("demo/two_men.mp4"))
    voice = read_sound(path, FIRST / FPS, FRAMES / FPS, rate=videos.SOUND_RATE, max_channels=1)
    frames = np.concatenate([man[np.arange(FRAMES) * 2, :, :174], speaker], axis=2)
    file = videos.write(tmp_path_factory.mktemp("call") / "call.mp4", list(frames), rate=FPS, sound=voice)
    return Clip("set", "call.mp4", str(file))


@pytest.fixture(scope="module")
def tools(task_file):
    return FaceTools.load(task_file, settings())


def decide(clip, tools, now, earlier=None, source="one", exact=False):
    """The pipeline after its selection, and its store. An ``exact`` one is neither rounded nor packed, as in old datasets."""
    width = LoadedMeasure(Width(**now.measures["width"]), "width_")
    tools = replace(tools, user_measures=(*(each for each in tools.user_measures if each.name != "width"), width))
    store = AnalysisStore(clip.clip_id, source, earlier)
    if exact:
        store.is_compact = False
    pipeline = VideoPipeline(clip, tools, now, StepClock(), store)
    pipeline.select_windows(probe(clip.path))
    return pipeline, store


@pytest.fixture(scope="module")
def first(clip, tools):
    pipeline, _ = decide(clip, tools, settings())
    assert [each.face_track.number for each in pipeline.selection.chosen] == [0, 1]
    return pipeline


@pytest.fixture(scope="module")
def earlier(clip, first, tmp_path_factory):
    return stored(first, clip, tmp_path_factory.mktemp("earlier"))


def from_store_alone(clip, tools, now, earlier, cuts=()):
    segments = [segment for _, segment in iter_stored_results(earlier, SEGMENTS)]
    store = AnalysisStore(clip.clip_id, "one", earlier, footage=False)
    return VideoPipeline(clip, tools.canonical, now, StepClock(), store, trims=cuts).select_from_segments(segments)


def without_skipping(*arguments):
    """As ``from_store_alone``, but no face counts as hopeless."""
    with patch("faceloom.curation.pipeline.clip.predict_rule_failures", return_value=None):
        return from_store_alone(*arguments)


def test_the_same_settings_decode_nothing_and_store_the_same_again(clip, tools, first, earlier, monkeypatch):
    monkeypatch.setattr(FrameReader, "decode_frames", lambda *_: pytest.fail("a frame was decoded"))
    again, store = decide(clip, tools, settings(), earlier)
    assert told(again.selection) == told(first.selection)
    assert store.num_computed == 0
    assert {name: rows["key"].to_pylist() for name, rows in again.get_analysis_tables().items()} == {
        name: rows["key"].to_pylist() for name, rows in earlier.items()
    }


@pytest.mark.parametrize(
    ("more", "computed"),
    [
        (["motion.max_yaw_deg=3"], set()),
        (["measures.width.least=1000"], set()),
        (["continuity.max_turn_deg=2", "continuity.min_sudden_ratio=0.1"], set()),
        (SHORT, {"measures"}),
        (["measures.width.factor=2"], {"measures"}),
        (["crop.max_upscale=3.9"], {"measures"}),
        (["occlusion.skim=false", "sound.required=true"], {"measures"}),
        (["census.rest=false"], {"tracks", "sync", "measures"}),
        (["shots.min_content=0.5", "shots.min_ratio=1.2"], {"shots"}),
        (["census.fps=1"], {"census", "panels", "tracks"}),
        (["census.verify_min_px=128"], {"census", "panels", "tracks", "measures"}),
        (["character.min_face_window_share=0.4"], {"census"}),
        (["character.each=false", "character.second_face_frame_share=1", "character.second_face_area=9"], {"census"}),
    ],
    ids=lambda each: each[0] if isinstance(each, list) else "",
)
def test_other_settings_give_what_the_footage_gives_and_compute_only_what_they_change(
    clip, tools, first, earlier, task_file, more, computed
):
    now = settings(*more)
    if now.census.verify_min_px != lean().census.verify_min_px:
        tools = replace(tools, finder=FaceFinder(task_file, now.census))
    if now.character.min_face_window_share != lean().character.min_face_window_share:
        tools = replace(tools, silhouettes=SilhouetteFinder(now.character))

    fresh, _ = decide(clip, tools, now)
    reused, _ = decide(clip, tools, now, earlier)

    assert told(reused.selection) == told(fresh.selection)
    assert told(fresh.selection) != told(first.selection) or computed
    new = {
        name
        for name, rows in reused.get_analysis_tables().items()
        if set(rows["key"].to_pylist()) - set(earlier[name]["key"].to_pylist())
    }
    assert new >= computed if computed & {"shots", "census"} else new == computed


def test_a_face_that_was_too_small_to_follow_is_open_and_then_followed_from_the_stored_census(
    clip, tools, first, tmp_path, monkeypatch
):
    strict, _ = decide(clip, tools, settings("character.min_face_px=500"))
    earlier = stored(strict, clip, tmp_path)
    assert "tracks" not in earlier

    foreseen = from_store_alone(clip, tools, settings(), earlier)
    assert {each.rule for each in foreseen.stretches} == {"not_analysed"}

    monkeypatch.setattr(tools.finder, "census", lambda _: pytest.fail("the census was taken again"))
    assert told(decide(clip, tools, settings(), earlier)[0].selection) == told(first.selection)


def test_a_compact_analysis_is_smaller_and_the_same_from_footage_from_itself_and_from_an_exact_one(
    clip, tools, first, tmp_path, monkeypatch
):
    with patch.multiple("faceloom.curation.analysis.segment_reader", POSE_TAGS={}, get_lip_tags=lambda _: {}):
        unpacked, _ = decide(clip, tools, settings(), exact=True)  # Exact analyses predate these tags.
    exact_tables = stored(unpacked, clip, tmp_path / "unpacked")
    compact = stored(first, clip, tmp_path)
    assert compact["tracks"].nbytes < exact_tables["tracks"].nbytes / 3
    for rounded, exact in zip(first.selection.chosen, unpacked.selection.chosen, strict=True):
        points = exact.window.record.points
        assert 0 < np.abs(rounded.window.record.points - points).max() < np.ptp(points[0, :, 0]) / 2000
    for tables, pipeline in (compact, first), (exact_tables, unpacked):
        selection = from_store_alone(clip, tools, settings(), tables)
        assert (selection.stretches, selection.unmeasured_spans) == (pipeline.selection.stretches, [])

    # The tracks of an exact analysis have uncorrected lips, so only its census is reused.
    for name, tables, step in (
        ("exact", exact_tables, "scan_census_frames"),
        ("compact", compact, "track_face_in_frames"),
    ):
        monkeypatch.setattr(f"faceloom.curation.analysis.segment_reader.{step}", lambda *_: pytest.fail("done again"))
        again, _ = decide(clip, tools, settings(), tables)
        assert told(again.selection) == told(first.selection)
        stored(again, clip, tmp_path / name)
        assert BlockAnalysis(tmp_path / name, 0).record == BlockAnalysis(tmp_path, 0).record

    BlockAnalysis(tmp_path, 0).write_without([clip.clip_id], tmp_path, None, {})
    assert BlockAnalysis(tmp_path, 0).clip_ids == []


def test_a_hopeless_shot_keeps_its_reason_is_open_under_a_looser_limit_and_is_then_followed(
    clip, tools, first, earlier, tmp_path
):
    skipped, _ = decide(clip, tools, settings(*ENLARGED))
    followed = without_skipping(clip, tools, settings(*ENLARGED), earlier)
    tables = stored(skipped, clip, tmp_path)
    assert "tracks" not in tables
    for guessed, known in zip(skipped.selection.stretches, followed.stretches, strict=True):
        assert replace(guessed, value=pytest.approx(guessed.value, rel=0.1)) == known
    assert first_failure(skipped.selection.statistics, settings(*ENLARGED)) == skipped.selection.rejected

    assert {each.rule for each in from_store_alone(clip, tools, settings(), tables).stretches} == {"not_analysed"}
    assert told(decide(clip, tools, settings(), tables)[0].selection) == told(first.selection)


@pytest.mark.parametrize("missed", [1, 2])
def test_a_face_in_a_hopeless_shot_is_not_lost_for_one_miss_of_the_census(clip, tools, earlier, monkeypatch, missed):
    def foresee(face_track, person, *more):
        person.census.cast.main[3 : 3 + missed] = [None] * missed
        return predict_rule_failures(face_track, person, *more)

    monkeypatch.setattr("faceloom.curation.pipeline.clip.predict_rule_failures", foresee)
    stretches = from_store_alone(clip, tools, settings(*ENLARGED), earlier).stretches
    assert any(each.rule == "face_lost" for each in stretches) == (missed > 1)


@pytest.mark.parametrize("stills", [False, True])
def test_a_hopeless_shot_is_searched_for_overlays_only_for_stills(clip, tools, earlier, monkeypatch, stills):
    searched = []
    monkeypatch.setattr(
        "faceloom.curation.analysis.segment_reader.SegmentReader.detect_overlays", lambda *given: searched.append(given)
    )
    from_store_alone(clip, tools, settings(*ENLARGED, f"people.short_shots={stills}"), earlier)
    assert len(searched) == 2 * stills  # once in the panel of each man


@pytest.mark.parametrize("limit_deg", [1, 5, 10, 15, 20, 30])
def test_skipping_loses_no_window_and_no_neighbour(clip, tools, earlier, limit_deg):
    limit = f"motion.max_yaw_deg={limit_deg}"
    skipping, whole = (select(clip, tools, settings(limit), earlier) for select in (from_store_alone, without_skipping))
    assert told(skipping)[-1] == told(whole)[-1]
    assert skipping.unmeasured_spans == whole.unmeasured_spans


def test_a_reviewers_cut_in_a_hopeless_shot_is_measured_as_without_skipping(clip, tools, earlier):
    cut = SimpleNamespace(id="cut", places=[SimpleNamespace(span_s=(0.0, 4.1), face=None)], crop=None, others=[])
    skipping, whole = (
        select(clip, tools, settings(*ENLARGED), earlier, [cut]) for select in (from_store_alone, without_skipping)
    )
    assert skipping.tried_trims == {"cut": None}
    assert told(skipping) == told(whole)


@pytest.mark.parametrize(("more", "calls"), [([], 1), (ENLARGED, 0)])
def test_onlookers_are_followed_once_and_only_for_a_measure(clip, tools, earlier, monkeypatch, more, calls):
    made = []
    monkeypatch.setattr(
        "faceloom.curation.analysis.segment_analyser.create_onlooker_tracks", lambda *given: made.append(given) or []
    )
    from_store_alone(clip, tools, settings(*more), earlier)
    assert len(made) == calls


@pytest.mark.parametrize(("share", "tracks"), [(0.0, 2), (1.0, 1)])
def test_a_hopeless_neighbour_is_followed_only_for_a_window_that_passes(
    clip, tools, earlier, monkeypatch, share, tracks
):
    def foresee(face_track, person, canonical, now):
        return predict_rule_failures(face_track, person, canonical, settings(*ENLARGED) if face_track.number else now)

    monkeypatch.setattr("faceloom.curation.pipeline.clip.predict_rule_failures", foresee)
    # The measure `company` skips a face that has a panel to itself.
    monkeypatch.setattr("faceloom.curation.analysis.tracked_face.TrackedFace.is_alone", False)
    (speaker,) = (each for each in tools.user_measures if each.name == "speaker")
    tools = replace(
        tools, sound=None, user_measures=(LoadedMeasure(Company().using(lambda frame: share), "company_"), speaker)
    )

    now = settings("measures.company.max_share=0.5")
    pipeline = VideoPipeline(clip, tools, now, StepClock(), AnalysisStore(clip.clip_id, "one", earlier))
    selection = pipeline.select_windows(probe(clip.path))
    assert len(pipeline.get_analysis_tables()["tracks"]) == tracks
    assert len(selection.chosen) == tracks - 1
    assert all("speaker_overlap_s" in chosen.window.statistics for chosen in selection.chosen)


def test_a_crowd_is_not_taken_for_a_whole_census(clip, tools, first, tmp_path):
    crowd, _ = decide(clip, tools, settings("character.max_people=1"))
    assert crowd.selection.rejected.rule == "crowd"
    again, _ = decide(clip, tools, settings(), stored(crowd, clip, tmp_path))
    assert told(again.selection) == told(first.selection)


def test_nothing_of_another_source_is_used(clip, tools, earlier):
    _, store = decide(clip, tools, settings("motion.max_yaw_deg=3"), earlier, source="another")
    assert store.num_reused == 0 < store.num_computed


def test_without_footage_the_same_windows_are_named_and_those_that_no_measure_saw_are_marked(
    clip, tools, first, earlier
):
    same = from_store_alone(clip, tools, settings(), earlier)
    assert (same.stretches, same.unmeasured_spans) == (first.selection.stretches, [])

    shorter = from_store_alone(clip, tools, settings(*SHORT), earlier)
    assert shorter.stretches == decide(clip, tools, settings(*SHORT))[0].selection.stretches != same.stretches
    assert {each.guessed_measures for each in shorter.chosen} == {
        frozenset({"hands"})
    }  # the others have no limit that is set
    assert not from_store_alone(clip, tools, settings(*SHORT, "occlusion.max_hand_share=1"), earlier).unmeasured_spans


def test_a_window_that_no_measure_saw_is_judged_by_the_one_that_it_overlaps(clip, tools, first, earlier):
    narrow, wide = sorted(first.selection.chosen, key=lambda each: each.window.statistics["width_px"])
    least = (narrow.window.statistics["width_px"] + wide.window.statistics["width_px"]) / 2
    now = settings("window.frames=48", "window.min_frames=48", f"measures.width.least={least}")
    (chosen,) = from_store_alone(clip, tools, now, earlier).chosen
    assert (chosen.face_track.number, chosen.guessed_measures) == (wide.face_track.number, {"hands", "width"})


def test_guessed_turns_keep_their_time_in_the_source(clip, tools, first, earlier):
    def list_changes_s(chosen):
        start_s = chosen.face_track.frame_time_s(chosen.window.start)
        return [start_s + turn[0] for turn in json.loads(chosen.window.texts["turns"])]

    known = {each.face_track.number: each for each in first.selection.chosen}
    shorter = from_store_alone(clip, tools, settings("window.frames=24", "window.min_frames=24"), earlier).chosen
    later = [each for each in shorter if each.window.start > known[each.face_track.number].window.start]
    assert later
    for each in later:
        assert list_changes_s(each) == pytest.approx(list_changes_s(known[each.face_track.number]), abs=0.002)


def test_whisper_hears_a_shot_once_for_windows_of_any_length(clip, tools, earlier, tmp_path):
    heard = []

    def whisper(audio, language):
        heard.append(len(audio))
        words = tuple(TimedWord(f" w{at}", at / 2, at / 2 + 0.4) for at in range(len(audio) // 8000))
        return WhisperResult("en", words, (0.9,) * len(words))

    listening = LoadedMeasure(Transcription().using(TranscriptionTools(tools.sound.speech, whisper)), "transcript_")
    tools = replace(tools, user_measures=(listening,))
    words = "measures.transcript.language=null"
    before = stored(decide(clip, tools, settings(words), earlier)[0], clip, tmp_path)
    fresh, _ = decide(clip, tools, settings(words, *SHORT), earlier)
    assert any(" w" in each.window.texts.get("transcript_text", "") for each in fresh.selection.chosen)

    heard.clear()
    assert told(decide(clip, tools, settings(words, *SHORT), before)[0].selection) == told(fresh.selection)
    assert not heard
