"""Footage as editors leave it, made of a man who talks: jump cuts, transitions, captions, filler, and people who pass."""

from unittest.mock import patch

import cv2
import numpy as np
import pytest

from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.character.silhouettes import SilhouetteFinder
from faceloom.curation.clock import StepClock
from faceloom.curation.config import with_measures
from faceloom.curation.frames.changes import FrameChanges
from faceloom.curation.frames.regions import crop_to_region
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.shots.repeats import measure_freezes_s
from faceloom.landmarks.landmarker import Box
from faceloom.video.probe import probe
from faceloom.video.shared_reader import SharedReader
from tests import fetched, videos
from tests.curation.pipeline import edited_footage
from tests.curation.pipeline.edited_footage import FACE, FPS, HEIGHT, WIDTH, join, settings, write, write_faintly

talk = edited_footage.talk


@pytest.fixture(scope="module")
def tools(task_file):
    return FaceTools.load(task_file, settings())


@pytest.fixture
def select(tools, tmp_path):
    def select(frames, *more):
        """The selection, which the stored analysis alone must give again."""
        clip, now = Clip("set", "a", str(videos.write(tmp_path / "a.mp4", list(frames), rate=FPS))), settings(*more)
        store = AnalysisStore(clip.clip_id, "source")
        selection = VideoPipeline(clip, tools, now, StepClock(), store).select_windows(probe(clip.path))
        segments = [segment for _, segment in iter_stored_results(store.to_tables(), SEGMENTS)]
        stored = AnalysisStore(clip.clip_id, "source", store.to_tables(), footage=False)
        again = VideoPipeline(clip, tools.canonical, now, StepClock(), stored).select_from_segments(segments)
        assert (again.stretches, crops(again)) == (selection.stretches, crops(selection))
        return selection

    return select


def crops(selection):
    return [each.window.crop for each in selection.chosen]


def spans(selection):
    """The first and the last source frame of each window."""
    return [each.face_track.sampling.indices[[each.window.start, each.window.stop - 1]] for each in selection.chosen]


def rules(selection):
    return {each.rule for each in selection.stretches}


def test_clean_footage_is_filled_with_windows_of_one_shape(select, talk):
    selection = select(talk)
    assert len(selection.chosen) == 3
    assert {crop.size for crop in crops(selection)} == {(320, 192)}


def test_no_window_spans_a_jump_cut(select, talk):
    cut = np.concatenate([talk[:25], talk[48:]])
    assert any(first < 25 <= last for first, last in spans(select(cut, "edits.find=false")))
    assert [first >= 25 for first, _ in spans(select(cut))] == [True, True]


def test_no_sample_borrows_a_face_from_before_a_jump_cut(tools, talk, tmp_path):
    clip = Clip("set", "a", str(videos.write(tmp_path / "a.mp4", [*talk[-72:], *talk[:40]], rate=FPS)))
    now = settings("face.per=shot", "window.frames=13", "window.min_frames=13", "sample_video.preset=ultrafast")
    pipeline = VideoPipeline(clip, tools, now, StepClock())
    selection = pipeline.select_windows(probe(clip.path))
    assert [first >= 72 for first, _ in spans(selection)] == [False, False, True]
    assert len({each.face_track for each in selection.chosen}) == 1
    lenders = [pipeline.extract(each, StepClock()).meta.get("face_tokens_from") for each in selection.chosen]
    assert lenders == [None, clip.clip_id, None]


def test_no_window_spans_a_wipe_to_later_in_the_talk(select, talk):
    frames = np.concatenate([talk[:25], talk[48:]])
    for step in range(7):  # from the left, across the man
        frames[18 + step, :, : 180 + 40 * step] = talk[41 + step, :, : 180 + 40 * step]
    assert [first > 21 for first, _ in spans(select(frames))] == [True, True]


def test_a_key_frame_of_a_thin_stream_is_no_cut(select):
    """Frame 60 of this video is a key frame, and all of the picture flickers there."""
    frames = fetched.frames("demo/two_men.mp4")[48:100, :144, 124:]
    assert not select(frames, "character.min_face_px=36", "crop.max_upscale=6").face_track.followed.track.starts.any()


def flash(frame, share):
    return cv2.addWeighted(frame, 1 - 0.35 * share, np.full_like(frame, 255), 0.35 * share, 0)


def zoom(frame, share):
    move = cv2.getRotationMatrix2D(FACE.centre, 0, 1 + 0.3 * share)
    return cv2.warpAffine(frame, move, (WIDTH, HEIGHT), borderMode=cv2.BORDER_REFLECT)


@pytest.mark.parametrize("effect", [flash, zoom])
def test_no_window_has_a_frame_of_a_transition(select, talk, effect):
    frames = talk.copy()
    frames[56:59] = [effect(frame, share) for frame, share in zip(talk[56:59], (0.5, 1, 0.5), strict=True)]
    found = spans(select(frames))
    assert len(found) == 2
    assert all(last < 56 or first > 58 for first, last in found)


def test_a_crop_leaves_out_subtitles_and_a_logo(select, talk):
    frames, boxes = talk[:90].copy(), set()
    for at, frame in enumerate(frames):
        boxes |= {write(frame, ("This is the first line", "and here is another one")[at >= 45], 190, 345)}
        boxes |= {write(frame, "CHANNEL", 520, 30)}
    assert any(crop.part_inside(box) for crop in crops(select(frames, "overlays.find=false")) for box in boxes)
    found = crops(select(frames))
    assert len(found) == 2
    assert not any(crop.part_inside(box) for crop in found for box in boxes)
    assert all(crop.part_inside(FACE) == 1 for crop in found)


def test_a_watermark_across_the_face_rejects_it_without_reading_more_frames(select, talk):
    frames = talk[:75].copy()
    write_faintly(frames, "Sample", 272, 205)
    with patch.object(SharedReader, "frames", autospec=True, side_effect=SharedReader.frames) as read:
        assert select(frames).rejected.rule == "overlay"
        reads = read.call_count
        assert select(frames, "overlays.watermarks=false").chosen
        assert reads <= read.call_count - reads
    assert select(frames, "overlays.find=false").chosen


def test_an_earlier_analysis_needs_only_the_search_for_watermarks(tools, talk, tmp_path):
    frames = talk[:75].copy()
    write_faintly(frames, "Sample", 272, 205)
    clip = Clip("set", "a", str(videos.write(tmp_path / "a.mp4", list(frames), rate=FPS)))
    earlier = AnalysisStore(clip.clip_id, "source")
    VideoPipeline(clip, tools, settings("overlays.watermarks=false"), StepClock(), earlier).select_windows(
        probe(clip.path)
    )
    store = AnalysisStore(clip.clip_id, "source", earlier.to_tables())
    selection = VideoPipeline(clip, tools, settings(), StepClock(), store).select_windows(probe(clip.path))
    assert (selection.rejected.rule, store.num_computed) == ("overlay", 1)


def test_a_crop_leaves_out_a_logo_without_letters(select, talk):
    frames, logo = talk[:60].copy(), Box(560, 20, 610, 70)
    for frame in frames:
        cv2.circle(frame, (585, 45), 25, (255, 255, 255), -1)
        cv2.rectangle(frame, (575, 35), (595, 55), (20, 20, 120), -1)
    assert crops(select(frames, "overlays.find=false"))[0].part_inside(logo)
    (crop,) = crops(select(frames))
    assert not crop.part_inside(logo)


def test_a_title_that_flies_in_stays_outside(select, talk):
    frames = talk.copy()
    for at, frame in enumerate(frames[40:]):
        title = write(frame, "WELCOME", round(20 - 170 * np.exp(-at / 4)), 200, 1.1)
    selection = select(frames)
    assert [crop.part_inside(title) for crop in crops(selection)[1:]] == [0, 0]


def test_a_caption_that_no_crop_avoids_costs_only_its_time(select, talk):
    frames = talk.copy()
    for frame in frames[:50]:
        write(frame, "BREAKING NEWS", 220, 250)
    selection = select(frames)
    assert [first >= 50 for first, _ in spans(selection)] == [True]
    assert "overlay" in rules(selection)


def test_a_picture_that_pops_up_stays_outside(select, talk):
    frames = talk.copy()
    frames[20:100, 60:160, 430:540] = (250, 200, 0)
    found = crops(select(frames))
    assert len(found) == 3
    assert not any(crop.part_inside(Box(430, 60, 540, 160)) for crop in found)


def flash(frames, box):
    for at, frame in enumerate(frames):
        frame[box.y0 : box.y1, box.x0 : box.x1] = 255 * (at // 3 % 2)


def test_a_flashing_sticker_stays_outside(select, talk):
    flash(frames := talk.copy(), sticker := Box(430, 120, 470, 160))
    assert any(crop.part_inside(sticker) for crop in crops(select(talk)))
    found = crops(select(frames))
    assert len(found) == 3
    assert not any(crop.part_inside(sticker) for crop in found)


def test_a_flashing_sticker_on_the_face_costs_its_time(select, talk):
    flash((frames := talk.copy())[:60], Box(345, 130, 385, 170))
    selection = select(frames)
    assert [first >= 57 for first, _ in spans(selection)] == [True]
    assert "overlay" in rules(selection)


def test_print_that_moves_with_the_person_and_a_sign_reject_nothing(select, talk):
    frames = talk.copy()
    for at, frame in enumerate(frames):
        write(frame, "UNIVERSITY", 255 + round(6 * np.sin(at / 9)), 280 + round(4 * np.cos(at / 7)), 0.7)
        write(frame, "EXIT", 490, 120, 0.9)
    chosen = select(frames, "identity_check.max_shift_cm=1").chosen  # this enlarged face is near the usual limit
    assert [bool(each.window.signs) for each in chosen] == [True] * 3  # for a later export


def test_blurred_filler_is_no_part_of_the_picture(select, talk):
    frames = np.stack([cv2.blur(cv2.resize(frame[120:240, 214:426], (WIDTH, HEIGHT)), (45, 45)) for frame in talk[:60]])
    frames[:, :, 200:440] = talk[:60, :, 200:440]
    (crop,) = crops(select(frames))
    assert 200 <= crop.x < crop.x + crop.w <= 440


def test_an_inset_in_the_corner_of_a_slide_is_the_picture(select, talk):
    frames = np.full_like(talk[:60], 235)
    frames[:, 100:, 360:] = talk[:60, 50:310, 180:460]
    (crop,) = crops(select(frames))
    assert min(crop.x - 360, crop.y - 100) >= 0


def test_a_crop_stays_inside_an_inset_that_moves(select, talk):
    frames = np.stack([np.roll(cv2.resize(talk[0, :, :100], (WIDTH, HEIGHT)), at, axis=0) for at in range(60)])
    for at, frame in enumerate(frames):
        frame[20:340, 100 + at : 480 + at] = 255
        frame[24:336, 104 + at : 476 + at] = talk[at, 24:336, 130:502]
    (crop,) = crops(select(frames))
    assert 104 + 40 <= crop.x < crop.x + crop.w <= 476 + 20


def test_dark_heads_in_the_foreground_stay_outside(select, talk):
    frames = np.pad(talk[:60], ((0, 0), (0, 40), (0, 0), (0, 0)), mode="edge")
    for frame in frames:
        for x in (90, 250, 410, 570):
            cv2.circle(frame, (x, 385), 75, (6, 6, 8), -1)
    (blind,), (crop,) = (crops(select(frames, *more)) for more in (["overlays.find=false"], []))
    assert crop.y + crop.h <= 312 < blind.y + blind.h


def test_somebody_who_passes_behind_a_close_up_is_seen_on_both_sides(select, talk):
    frames = talk.copy()
    coat = cv2.resize(np.random.default_rng(1).integers(0, 250, (16, 8, 3), np.uint8), (200, 330))
    for at, x in enumerate(range(-200, 640, 30)):
        wide = np.pad(frames[at], ((0, 0), (200, 200), (0, 0)))
        wide[30:, x + 200 : x + 400] = coat
        frames[at, :, :190], frames[at, :, 440:] = wide[:, 200:390], wide[:, 640:840]
    selection = select(frames)
    assert "passer" in rules(selection)
    assert spans(selection)[0][0] > 25


def test_somebody_who_walks_past_costs_the_time_that_it_takes(select, talk):
    frames = np.pad(talk, ((0, 0), (0, 0), (300, 300), (0, 0)), mode="edge")
    coat = cv2.resize(np.random.default_rng(1).integers(20, 120, (16, 8, 3), np.uint8), (150, 330))
    for frame, x in zip(frames, range(-150, 480, 15), strict=False):  # he comes in, and vanishes behind the man
        frame[30:, max(x, 0) : min(x + 150, 480)] = coat[:, max(-x, 0) : 480 - x]
    blind, selection = (select(frames, *more) for more in (["character.max_passer_share=null"], []))
    assert spans(blind)[0][0] == 0
    assert "passer" in rules(selection)
    assert spans(selection)[0][0] > 40


@pytest.mark.parametrize(("axis", "marked"), [(1, 1), (2, 0), (2, 1)])
def test_a_caption_rejects_only_the_person_in_its_panel(select, talk, axis, marked):
    frames = join(talk[:45], talk[60:105], axis)
    for frame in np.split(frames, 2, axis)[marked]:
        write(frame, "these words hide his chin", 180, 258)
    selection = select(frames)
    assert {each.lane for each in selection.stretches if each.rule == "overlay"} == {marked}
    assert {each.face_track.number for each in selection.chosen} == {1 - marked}


def test_a_pan_in_another_panel_does_not_turn_a_sign_into_a_logo(select, talk):
    street = cv2.resize(np.random.default_rng(1).integers(0, 255, (36, 80, 3), np.uint8), (800, HEIGHT))
    own = talk[:48, :, 100:540].copy()
    for frame in own:
        cv2.circle(frame, (290, 100), 25, (255, 255, 255), -1)
        cv2.rectangle(frame, (280, 90), (300, 110), (20, 20, 120), -1)
    street[:, :] = np.where(street[..., :1] > 127, 255, 0)
    frames = np.concatenate([[street[:, at // 2 :][:, :WIDTH] for at in range(48)], own], 2)
    frames[:, :, WIDTH - 8 : WIDTH] = 0
    assert select(own).chosen
    assert select(frames).chosen


def test_swapped_colours_cost_only_their_panel(select, talk):
    for swapped in (0, 1):  # one of them has the largest face
        panels = [talk[:45], talk[60:105]]
        panels[swapped] = panels[swapped][..., ::-1]
        assert 1 - swapped in {each.face_track.number for each in select(join(*panels, 2)).chosen}


def test_people_behind_are_sought_only_for_a_face_in_the_same_panel(task_file, talk, tmp_path):
    def list_shares(frames):
        clip = Clip("set", "a", str(videos.write(tmp_path / "a.mp4", list(frames), rate=FPS)))
        now = with_measures(settings("measures.company.max_share=1", "overlays.find=false"), ())
        selection = VideoPipeline(clip, FaceTools.load(task_file, now), now, StepClock()).select_windows(
            probe(clip.path)
        )
        return [each.window.statistics.get("company_share", np.nan) for each in selection.chosen]

    frames = join(talk[:45], talk[60:105], 2)
    assert np.isnan(list_shares(frames)).tolist() == [True, True]
    with patch("faceloom.curation.analysis.tracked_face.TrackedFace.is_alone", new=False):
        assert np.isnan(list_shares(frames)).tolist() == [False, False]


def test_a_body_in_another_panel_does_not_merge_with_the_speakers(select, tools, talk, monkeypatch):
    people = np.zeros((2 * HEIGHT, WIDTH), np.float32)
    people[HEIGHT:, 262:372] = people[HEIGHT + 260 :, 120:520] = 1  # the head and shoulders of the man below
    people[150:HEIGHT, :270] = people[150:HEIGHT, 365:] = people[HEIGHT - 20 : HEIGHT] = 1  # two people above him
    monkeypatch.setattr(SilhouetteFinder, "_mask", lambda _, frame, region: crop_to_region(people, region))
    monkeypatch.setitem(vars(tools), "silhouettes", SilhouetteFinder(settings().character))

    def list_rules():
        selection = select(join(talk[:45], talk[60:105], 1), "character.silhouettes=true")
        return {each.rule for each in selection.stretches if each.lane == 1} - {"leftover"}

    assert list_rules() == {None}
    people[HEIGHT + 60 :, :240] = people[HEIGHT + 60 :, 395:] = 1  # two beside him
    assert list_rules() == {"other_body"}


def test_somebody_who_walks_through_another_panel_costs_nothing(select, talk):
    frames = join(np.full_like(talk[:60], 30), talk[:60, :, 160:], 2)
    coat = cv2.resize(np.random.default_rng(1).integers(20, 250, (16, 8, 3), np.uint8), (150, 330))
    for frame, x in zip(frames, range(-150, WIDTH, 15), strict=False):
        frame[30:, max(x, 0) : min(x + 150, WIDTH)] = coat[:, max(-x, 0) : WIDTH - x]
    one_shot = "shots.min_content=255", "shots.min_blend_change=255"
    assert rules(select(frames, *one_shot)) <= {None, "leftover"}


def test_a_close_up_may_lack_the_hair_that_its_source_lacks(select, talk):
    (chosen,) = select(talk[:60, 116:350]).chosen
    assert chosen.window.crop.y == 0
    assert chosen.window.statistics["headroom"] < 0.1


@pytest.mark.parametrize(("part", "rule"), [(np.s_[:, 125:], "head_cut_off"), (np.s_[:, :, 250:], "off_centre")])
def test_if_no_crop_is_good_a_rule_says_why_but_not_for_a_framing_that_was_asked_for(select, talk, part, rule):
    frames, wide = talk[:60][part][:, :234], "export.sizes=[[320,192]]"
    assert select(frames, wide).rejected.rule == rule
    assert select(frames, wide, "export.framing=wide").chosen


def test_a_jolt_of_the_camera_leaves_one_shot(select, talk):
    frames = [*talk[:24], *np.roll(talk[24:48], 12, axis=2)]
    assert len(select(frames).chosen) == 1


def kept_s(selection):
    return [each.face_track.sampling.times_s[[each.window.start, each.window.stop - 1]] for each in selection.chosen]


@pytest.mark.parametrize(
    ("spoil", "rule"),
    [
        (lambda frames: [*frames[:45], *frames[45:10:-1]], "replayed"),
        (lambda frames: [*frames[:45], *[frames[45]] * 16, *frames[45:80]], "held"),
        (
            lambda frames: [*frames[:45], *(cv2.multiply(each, (1.08, 1, 0.9, 0)) for each in frames[45:80])],
            "colour_jump",
        ),
    ],
    ids=["boomerang", "freeze", "white balance"],
)
def test_no_window_spans_a_fault_in_time(select, talk, spoil, rule):
    selection = select(
        spoil(talk), "overlays.find=false", "edits.find=false", "shots.min_content=255", "quality.max_frozen_share=1"
    )
    assert kept_s(selection)
    assert not any(first < 46 / FPS < last for first, last in kept_s(selection))
    assert rule in rules(selection)


@pytest.mark.parametrize(("gain", "lift", "rule"), [(2.2, 0, "overexposed"), (0.3, 140, "washed_out"), (0.7, 0, None)])
def test_bad_exposure_is_named_as_such(select, talk, gain, lift, rule):
    frames = [cv2.convertScaleAbs(each, alpha=gain, beta=lift) for each in talk[:42]]
    selection = select(frames, "overlays.find=false")
    assert rule in rules(selection) if rule else selection.chosen


def test_a_freeze_is_found_although_the_encoder_stirs_its_last_frames():
    def held_s(*then):
        change = np.uint8(4 * np.array([0.25] * 30 + [1.25, 0.75, 1.75, *then]))[:, None, None]
        times_s = np.arange(len(change)) / 30
        return measure_freezes_s(
            FrameChanges(times_s, (8, 8), change, change), times_s, np.full((len(change), 4), np.nan)
        ).max()

    assert (held_s(26, 18), held_s(3, 4)) == (pytest.approx(1, abs=0.1), 0)
