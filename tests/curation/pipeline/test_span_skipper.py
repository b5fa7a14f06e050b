"""Footage without a usable face is skipped. The reference is the full analysis of the same file, with the real models."""

from dataclasses import replace
from itertools import count, pairwise
from unittest.mock import patch

import av
import cv2
import numpy as np
import pytest

from faceloom import config
from faceloom.audit.prediction.block import _reselect_clip
from faceloom.curation.analysis.faceless_spans import FacelessSpanFinder
from faceloom.curation.analysis.segments import split_into_segments
from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import FACE_TRACK_EMBEDDINGS_TABLE, SEGMENTS
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.frames.changes import ChangeFinder
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from tests import videos
from tests.damage import list_packets
from tests.video.packets import record_packets

FPS, WIDTH, HEIGHT = 12, 384, 288
SETTINGS = [
    *("window.frames=24", "window.min_frames=24", "measures={}", "occlusion.hands=false", "crop.max_upscale=6"),
    *("motion.min_head_range_deg=1", "motion.max_roll_deg=45", "character.silhouettes=false", "overlays.find=false"),
    "edits.replays=false",
]


def settings(*more):
    return config.load(CurationConfig, "build", [*SETTINGS, *more])


@pytest.fixture(scope="module")
def tools(task_file):
    return FaceTools.load(task_file, settings())


@pytest.fixture(scope="module")
def talk(man):
    """Four seconds of a man whose face is about 115 px high."""
    frames = man[np.arange(0, len(man), 2.5).astype(int)]
    return [cv2.resize(frame[:, :174], (WIDTH, HEIGHT), interpolation=cv2.INTER_CUBIC) for frame in frames]


def scenery(seconds):
    """A slow pan over a texture, in one shot."""
    noise = np.random.default_rng(0).integers(20, 120, (18, 48, 3), np.uint8)
    wall = cv2.resize(noise, (2 * WIDTH, HEIGHT), interpolation=cv2.INTER_NEAREST)
    return [wall[:, at // 4 : at // 4 + WIDTH] for at in range(round(seconds * FPS))]


def shrink(frames, factor):
    """The same frames, smaller, before a grey wall."""
    small = [cv2.resize(frame, None, fx=factor, fy=factor, interpolation=cv2.INTER_AREA) for frame in frames]
    below, beside = HEIGHT - small[0].shape[0], WIDTH - small[0].shape[1]
    padding = (below // 2, below - below // 2), (beside // 2, beside - beside // 2), (0, 0)
    return [np.pad(frame, padding, constant_values=110) for frame in small]


@pytest.fixture
def film(tmp_path):
    def film(frames, name="a.mp4", **options):
        return Clip("set", "a", str(videos.write(tmp_path / name, frames, rate=FPS, **{"gop": 48, **options})))

    return film


@pytest.fixture
def select(tools):
    def select(clip, *more, earlier=None, cuts=()):
        store = AnalysisStore(clip.clip_id, "a", earlier)
        pipeline = VideoPipeline(clip, tools, settings(*more), StepClock(), store, trims=cuts)
        return pipeline.select_windows(probe(clip.path, salvage=True)), pipeline.get_analysis_tables()

    return select


@pytest.fixture
def select_all(select):
    def select_all(clip, *more, cuts=()):
        with patch.object(VideoPipeline, "_look_for_faces", return_value=None):
            return select(clip, *more, cuts=cuts)

    return select_all


def samples(selection):
    return [
        (
            sample.clip,
            sample.face_track.sampling.indices[sample.window.start : sample.window.stop].tolist(),
            sample.window.crop,
        )
        for sample in selection.chosen
    ]


def outcomes(selection):
    return [(stretch.rule or stretch.outcome, round(stretch.t0_s, 1)) for stretch in selection.stretches]


def skipped_s(tables):
    segments = [segment for _, segment in iter_stored_results(tables, SEGMENTS) if segment.statistics.get("skipped")]
    return sum(segment.end_s - segment.sampling.times_s[0] for segment in segments)


def test_footage_without_a_face_gets_no_pass_over_its_frames(film, select, select_all):
    clip = film(scenery(8))
    with patch.object(ChangeFinder, "add", side_effect=AssertionError):
        selection, tables = select(clip)
    assert selection.stretches == select_all(clip)[0].stretches
    assert (selection.rejected.rule, set(tables)) == ("no_face", {"parts", "looks", "skipped"})


@pytest.mark.parametrize("gop", [6, 48])
def test_scenery_between_talks_is_skipped_with_the_same_samples_and_reasons(film, select, select_all, talk, gop):
    clip = film([*scenery(5), *talk, *scenery(12), *talk[::-1], *scenery(9)], gop=gop)
    (selection, tables), (reference, _) = select(clip), select_all(clip)
    assert len(samples(selection)) >= 2
    assert (samples(selection), outcomes(selection)) == (samples(reference), outcomes(reference))
    assert all(before.t1_s == pytest.approx(after.t0_s) for before, after in pairwise(selection.stretches))
    assert 19 < skipped_s(tables) < 26
    assert _reselect_clip(clip, tables, settings()).stretches == selection.stretches
    with patch.object(FaceFinder, "detect_large_faces", side_effect=AssertionError):
        assert select(clip, earlier=tables)[1] == tables


@pytest.mark.parametrize("case", ["no face", "a real key frame comes second", "always a face"])
def test_the_first_look_at_intra_refresh_takes_about_one_pass(tmp_path, tools, talk, monkeypatch, case):
    frames = [*talk, *talk[::-1]] * 16 if case == "always a face" else scenery(60)
    real_keys = [0, 30] if case == "a real key frame comes second" else [0]
    frame_numbers = count()

    def make_picture(pixels):
        picture = av.VideoFrame.from_ndarray(pixels, "rgb24")
        if next(frame_numbers) in real_keys:
            picture.pict_type = av.video.frame.PictureType.I
        return picture

    options = {"x264-params": "keyint=40:intra-refresh=1", "preset": "ultrafast", "crf": "23", "forced-idr": "1"}
    path = str(videos.write(tmp_path / "a.mp4", frames, rate=50, options=options, picture=make_picture))
    with av.open(path) as container:
        assert [at for at, frame in enumerate(container.decode(video=0)) if frame.key_frame] == real_keys

    config = settings("window.frames=49", "window.min_frames=49")
    (segment,) = split_into_segments(Clip("set", "a", path), probe(path, salvage=True), config.video)
    packets = record_packets(monkeypatch)
    spans = FacelessSpanFinder(segment, tools.finder, config).find_spans()
    assert spans == ([] if case == "always a face" else [(0, len(segment.sampling.indices))])
    assert 0 < len(packets) < 1.5 * len(frames)


@pytest.mark.parametrize("before_s", [3, 3.33, 3.67])
def test_a_face_that_lasts_exactly_one_window_is_kept(film, select, select_all, talk, before_s):
    clip = film([*scenery(before_s), *talk[:24], *scenery(4)], options={"sc_threshold": "0"}, gop=250)
    selection, tables = select(clip)
    assert len(selection.chosen) == 1
    assert samples(selection) == samples(select_all(clip)[0])
    assert skipped_s(tables) >= 2


def test_samples_beside_skipped_spans_are_cut_from_the_cache(film, tools, talk):
    clip = film([*talk, *scenery(6), *talk[::-1], *scenery(4)])
    pipelines = [VideoPipeline(clip, tools, settings(), StepClock()) for _ in range(2)]
    selection = pipelines[0].select_windows(probe(clip.path, salvage=True))
    with patch.object(FrameReader, "decode_frames", side_effect=AssertionError):
        drafts = [pipelines[0].extract(chosen, StepClock()) for chosen in selection.chosen]
    with patch.object(VideoPipeline, "_look_for_faces", return_value=None):
        reference = pipelines[1].select_windows(probe(clip.path, salvage=True))
    assert len({chosen.face_track.segment for chosen in selection.chosen}) == 2
    assert [draft.fields for draft in drafts] == [
        pipelines[1].extract(chosen, StepClock()).fields for chosen in reference.chosen
    ]


def test_a_face_at_the_limit_is_analysed(film, select, select_all, talk):
    clip = film(shrink(talk, 0.68))
    selection, tables = select(clip)
    assert not skipped_s(tables)
    assert selection.stretches == select_all(clip)[0].stretches
    assert 72 < selection.statistics["face_height_px"] < 85


def test_a_small_face_keeps_its_reason_and_its_embedding(film, select, select_all, talk):
    clip = film(shrink(talk, 0.45))
    (selection, tables), (reference, full_tables) = select(clip), select_all(clip)
    assert skipped_s(tables) == pytest.approx(4)
    assert outcomes(selection) == outcomes(reference) == [("face_too_small", 0)]
    assert selection.rejected.value == pytest.approx(reference.rejected.value, abs=3)
    (ours,), (theirs,) = (iter_stored_results(stored, FACE_TRACK_EMBEDDINGS_TABLE) for stored in (tables, full_tables))
    assert np.linalg.norm(ours.embedding - theirs.embedding) < 0.35  # two people are at least 0.45 apart
    assert (ours.t0_s, ours.t1_s, *ours.face) == pytest.approx((0, 4, *selection.stretches[0].face))


def test_a_looser_limit_is_open_without_the_footage_and_as_a_fresh_build_with_it(film, select, talk):
    clip = film([*shrink(talk, 0.45), *scenery(6)])
    looser = ("character.min_face_px=40", "character.min_face_window_share=0")
    _, tables = select(clip)
    assert [rule for rule, _ in outcomes(_reselect_clip(clip, tables, settings(*looser)))] == [
        "not_analysed",
        "no_face",
    ]
    assert outcomes(_reselect_clip(clip, tables, settings("census.tiles=3"))) == [("not_analysed", 0)]
    (reused, reused_tables), (fresh, fresh_tables) = select(clip, *looser, earlier=tables), select(clip, *looser)
    assert skipped_s(fresh_tables) < skipped_s(tables)
    assert (samples(reused), reused.stretches, reused_tables) == (samples(fresh), fresh.stretches, fresh_tables)


def test_a_reviewers_cut_in_skipped_time_is_made_as_without_skipping(film, select, select_all, talk):
    small = shrink(talk, 0.45)
    clip = film([*small, *small[::-1], *small, *talk, *scenery(6)])
    first, tables = select(clip)
    place = FaceSpan(dataset="set", source="a", t0_s=1, t1_s=3, face=first.stretches[0].face)
    cuts = [ReviewDecision(action="cut", of="stretch", places=(place,))]
    (updated, updated_tables), (reference, _) = select(clip, earlier=tables, cuts=cuts), select_all(clip, cuts=cuts)
    assert updated.tried_trims == {cuts[0].id: None}
    assert (samples(updated), outcomes(updated)) == (samples(reference), outcomes(reference))
    assert 4 < skipped_s(updated_tables) < 6  # The scenery is still skipped.
    assert _reselect_clip(clip, updated_tables, settings(), cuts).stretches == updated.stretches
    assert select(clip, earlier=updated_tables)[0].stretches == first.stretches  # The cut is undone.


@pytest.mark.parametrize(("box", "rule"), [((0, 0, 0.2, 0.2), "no_face"), ((0.3, 0.2, 0.7, 0.8), "face_too_small")])
def test_only_the_small_face_in_a_clips_box_gets_a_face_track(film, select, select_all, talk, box, rule):
    clip = replace(film(shrink(talk, 0.45)), box=box)
    selection, tables = select(clip)
    assert skipped_s(tables)
    assert outcomes(selection) == outcomes(select_all(clip)[0]) == [(rule, 0)]
    assert (FACE_TRACK_EMBEDDINGS_TABLE.name in tables) == (rule != "no_face")


def test_sideways_footage_keeps_its_reason(film, select, talk):
    assert select(film([np.rot90(frame) for frame in talk]))[0].rejected.rule == "sideways"


def test_damage_beside_a_skipped_span_is_found(film, select, select_all, talk, tmp_path):
    clip = film([*scenery(6), *talk, *talk[::-1]], gop=12, container_options={"movflags": "faststart"})
    data = bytearray((tmp_path / "a.mp4").read_bytes())
    at, size, _ = list_packets(tmp_path / "a.mp4")[6 * FPS + 12]
    data[at + size // 2 : at + size // 2 + 3] = b"\0\0\2"
    (tmp_path / "a.mp4").write_bytes(data)
    selection, _ = select(clip)
    assert "damaged" in dict(outcomes(selection))
    assert selection.stretches == select_all(clip)[0].stretches


def test_a_file_without_timestamps_is_skipped_only_as_a_whole(film, select, talk):
    assert skipped_s(select(film(scenery(7), "a.avi", codec="mpeg4"))[1]) == pytest.approx(7)
    assert not skipped_s(select(film([*scenery(7), *talk], "b.avi", codec="mpeg4"))[1])


def test_a_build_with_stills_skips_nothing(film, select):
    assert {"looks", "skipped"}.isdisjoint(select(film(scenery(4)), "people.short_shots=true")[1])
