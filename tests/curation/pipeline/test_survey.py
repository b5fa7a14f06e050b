"""Every second and every person of a clip, on montages of a man who talks for four seconds."""

import itertools

import cv2
import numpy as np
import pytest

from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.table import first_failure
from tests import videos
from tests.curation.pipeline.edited_footage import talking
from tests.lean import load_lean
from tests.video.metadata import tag

SETTINGS = ["character.each=true", "window.most=16", "occlusion.hands=false", "sample_video.preset=ultrafast"]


@pytest.fixture(scope="module")
def decide(task_file):
    work = FaceWork(load_lean("demo", SETTINGS))

    def decide(path, *more, **fields):
        work._config = load_lean("demo", [*SETTINGS, *more])
        decided = work.decide(Clip("set", "show", str(path), **fields))
        first = decided[0][0]
        assert first.traceback is None, first.traceback
        assert first_failure(first.statistics, work._config) == (None if decided[0][1] else first.outcome)
        check_accounts(first)
        return decided

    return decide


def check_accounts(decision):
    """No face track has a second twice, and none is missing from all face tracks."""
    by_face_track = sorted(decision.stretches, key=lambda each: (each.lane or 0, each.t0_s))
    for one, other in itertools.pairwise(by_face_track):
        assert one.lane != other.lane or one.t1_s <= other.t0_s
    reached = 0.0
    for stretch in sorted(decision.stretches, key=lambda each: each.t0_s):
        assert stretch.t0_s <= reached < stretch.t1_s or stretch.t1_s <= reached
        reached = max(reached, stretch.t1_s)
    assert reached == pytest.approx(decision.statistics["duration_s"] + 1 / 12, abs=1e-3)


def write(folder, frames):
    return videos.write(folder / "show.mp4", frames, rate=12)


def spans(decided):
    return [(draft.meta["pts_s"][0], draft.meta["pts_s"][-1]) for _, draft in decided]


@pytest.fixture(scope="module")
def programme(man, tmp_path_factory):
    """9 s of talk, a title of 3 s, a still picture of 4 s, a flash, and 4.5 s of talk."""
    talk = talking(man, 9)
    title = np.zeros_like(talk[:36])
    title[:, 40:100, 20:150] = (40, 60, 220)
    shots = [talk, title, np.repeat(talk[:1], 48, axis=0), 255 - title[:6], talk[:54]]
    return write(tmp_path_factory.mktemp("programme"), np.concatenate(shots))


def test_windows_tile_the_clean_shots_and_each_other_second_has_its_rule(decide, programme):
    decided = decide(programme)
    assert np.array(spans(decided)) == pytest.approx(np.array([(0, 4), (49 / 12, 97 / 12), (16.5, 20.5)]), abs=0.01)
    told = [(each.rule, round(each.t0_s, 1)) for each in decided[0][0].stretches if each.outcome != "kept"]
    assert told == [("leftover", 8.2), ("no_face", 9.0), ("frozen", 12.0), ("shot_too_short", 16.0), ("leftover", 20.6)]
    ids = [decision.clip.clip_id for decision, _ in decided]
    assert [each.sample for each in decided[0][0].stretches if each.outcome == "kept"] == ids
    assert [decision.track for decision, _ in decided] == [ids[0], ids[0], ids[2]]


@pytest.mark.parametrize("limit", ["window.most=2", "window.per_minute=2"])
def test_beyond_the_users_limit_the_calmest_window_is_unused(decide, programme, limit):
    scores = sorted(decision.statistics["motion_score"] for decision, _ in decide(programme))
    decided = decide(programme, limit)
    assert sorted(decision.statistics["motion_score"] for decision, _ in decided) == scores[1:]
    assert [each.outcome for each in decided[0][0].stretches if each.rule == "limit"] == ["unused"]


@pytest.mark.parametrize(("limit", "rule"), [("max_yaw_deg=0.1", "yaw"), ("max_held_yaw_deg=0", "profile")])
def test_a_clip_without_a_sample_is_rejected_by_the_rule_that_cost_most(decide, programme, limit, rule):
    ((decision, _),) = decide(programme, f"motion.{limit}")
    assert decision.outcome.rule == rule


def test_a_minimum_of_strength_selects(decide, man, tmp_path):
    video = write(tmp_path, talking(man, 4.1))
    ((new, _),) = decide(video)
    strength = new.statistics["expression_strength"]
    ((kept, draft),) = decide(video, f"motion.min_expression_strength={strength - 0.01}")
    assert draft is not None
    assert kept.statistics == new.statistics
    ((weak, _),) = decide(video, f"motion.min_expression_strength={strength + 0.3}")
    assert weak.outcome.rule == "weak_expression"


def test_a_moment_that_breaks_a_rule_costs_only_the_windows_that_show_it(decide, man, tmp_path):
    frames = talking(man, 11)
    frames[50:74] = frames[50]
    found = spans(decide(write(tmp_path, frames), "window.min_frames=49"))
    assert len(found) == 2
    assert all(min(last, 74 / 12) - max(first, 50 / 12) <= 0.3 * 4 + 0.1 for first, last in found)


@pytest.mark.parametrize(
    ("spoil", "rule"),
    [
        (lambda frames: np.rot90(frames, 1, (1, 2)), "sideways"),
        (lambda frames: np.rot90(frames, 2, (1, 2)), "sideways"),
        (lambda frames: frames[..., ::-1], "swapped_colours"),
        (lambda frames: frames * (0.3, 0.6, 1), "face_too_small"),  # blue light
        (lambda frames: frames[..., [1, 1, 1]], "face_too_small"),
    ],
)
def test_a_fault_of_the_whole_picture_comes_before_other_reasons(decide, man, tmp_path, spoil, rule):
    path = write(tmp_path, spoil(talking(man, 3)).astype(np.uint8))
    # His face is 57 px high. With a much higher limit, the clip would be skipped before its colours are checked.
    ((decision, _),) = decide(path, "video.vet=true", "character.min_face_px=66")
    assert {each.rule for each in decision.stretches} == {rule}


def test_tags_count_only_where_they_are_asked_for(decide, tmp_path):
    path = tag(write(tmp_path, np.zeros((12, 48, 64, 3), np.uint8)), {"com.android.capture.fps": "120"})
    assert [decide(path, f"video.vet={vet}")[0][0].outcome.rule for vet in (True, False)] == [
        "slow_motion",
        "too_short",
    ]


def test_a_recording_that_stalls_on_a_slide_loses_only_that(decide, man, tmp_path):
    talk = talking(man, 4.25)
    frames = [*talk, *np.full_like(talk[:2], 230)]
    path = videos.write(tmp_path / "show.mp4", frames, rate=12, times=[*range(52), 120])
    decided = decide(path)
    assert spans(decided) == [(0, 4)]
    assert decided[0][0].stretches[-1].rule == "too_few_frames"


def test_a_head_that_moves_far_between_two_census_frames_stays_one_person(decide, man, tmp_path):
    talk = np.pad(talking(man, 4.25), ((0, 0), (0, 0), (0, 44), (0, 0)), mode="edge")
    shifts = np.clip((np.arange(len(talk)) - 24) * 7, 0, 42)
    frames = [
        np.pad(frame, ((0, 0), (shift, 0), (0, 0)), mode="edge")[:, :218]
        for frame, shift in zip(talk, shifts, strict=True)
    ]
    decided = decide(
        write(tmp_path, frames),
        "shots.min_content=255",
        "shots.min_blend_change=255",
        "identity_check.max_shift_cm=9",
        person_id="ann",
    )
    assert [(each.lane, each.rule) for each in decided[0][0].stretches] == [(0, None), (0, "leftover")]
    assert decided[0][0].clip.person_id == "ann"


def test_a_cut_to_a_closer_view_that_the_picture_hardly_shows_costs_neither_side(decide, man, tmp_path):
    near = talking(man, 4.25)
    far = np.stack([np.pad(cv2.resize(frame, (88, 72)), ((20, 52), (42, 44), (0, 0)), mode="edge") for frame in near])
    settings = "shots.min_content=255", "character.min_face_px=20", "crop.max_upscale=8", "quality.min_sharpness=0"
    found = spans(decide(write(tmp_path, np.concatenate([far, near])), *settings))
    assert np.array(found) == pytest.approx(np.array([(0, 4), (4.25, 8.25)]), abs=0.01)


@pytest.fixture(scope="module")
def split_screen(man, tmp_path_factory):
    """A narrow panel beside a wide one, so that a crop around the left face would reach across the seam at 130 px."""
    talk = talking(man, 4.25)
    left, right = talk[:, :, 10:140], 255 - (255 - talk[::-1]) // 4 * 3
    return write(tmp_path_factory.mktemp("split"), np.concatenate([left, right], axis=2))


def test_each_panel_of_a_split_screen_gives_a_sample_without_the_seam(decide, split_screen):
    (left, one), (right, other) = decide(split_screen, person_id="ann")
    x, _, w, _ = one.meta["crop_xywh"]
    assert x + w * one.meta["valid_x0x1"][1] / 720 <= 130
    x, _, w, _ = other.meta["crop_xywh"]
    assert x + w * other.meta["valid_x0x1"][0] / 720 >= 130
    assert (left.lane, right.lane, left.statistics["people"]) == (0, 1, 2)
    assert left.clip.clip_id == left.track != right.track == right.clip.clip_id
    assert {(each.clip.person_id, each.clip.may_show) for each in (left, right)} == {(None, "ann")}
    assert one.meta["person_id"] is None


@pytest.mark.parametrize("box", [(130, 0, 304, 144), (0.45, 0, 1, 1)])
def test_a_box_chooses_the_person_who_keeps_the_name(decide, split_screen, box):
    ((_, draft),) = decide(split_screen, "character.each=false", person_id="bob", box=box)
    assert draft.meta["panel_xywh"][0] >= 130
    assert draft.meta["person_id"] == "bob"


def test_a_box_without_a_face_and_a_second_person_who_is_not_wanted_have_their_rules(
    decide, split_screen, man, tmp_path
):
    assert decide(split_screen, box=(0, 0, 20, 20))[0][0].outcome.rule == "no_face"
    one_person = ("character.each=false",)
    talk = talking(man, 6)
    # The twin is flipped and blended in, so that there is no seam, and he is late, so that he is no mirror image.
    left = np.pad(talk[:51], ((0, 0), (0, 0), (0, 134), (0, 0)), mode="edge")
    right = np.pad(talk[-51:, :, ::-1], ((0, 0), (0, 0), (134, 0), (0, 0)), mode="edge")
    weight = np.interp(np.arange(308), [134, 174], [0, 1])[:, None]
    side_by_side = write(tmp_path, (left * (1 - weight) + right * weight).astype(np.uint8))
    assert decide(side_by_side, *one_person)[0][0].outcome.rule == "second_face"
    ((_, draft),) = decide(split_screen, *one_person)  # Somebody in another panel is no second person.
    assert "panel_xywh" in draft.meta


def test_the_ledger_says_so_if_no_crop_leaves_the_neighbour_out(decide, split_screen, monkeypatch):
    monkeypatch.setattr(
        "faceloom.curation.analysis.segment_reader.find_panel_before_wall",
        lambda edges, _face, _others, content, _boxes: (content, edges),
    )
    ((decision, _),) = decide(split_screen, "crop.max_upscale=3.4", "crop.max_pad_share=0")
    assert {each.rule for each in decision.stretches} <= {"other_face", "padding"}
    assert "other_face" in {each.rule for each in decision.stretches}


def test_a_crowd_is_given_up_at_once(decide, man, tmp_path, monkeypatch):
    monkeypatch.setattr(
        "faceloom.curation.analysis.segment_reader.track_face_in_frames",
        lambda *_, **__: pytest.fail("a face was followed"),
    )
    frames = np.tile(talking(man, 4), (1, 2, 2, 1))
    ((decision, _),) = decide(
        write(tmp_path, [cv2.resize(each, (696, 576)) for each in frames]), "character.max_people=3"
    )
    assert (decision.outcome.rule, decision.outcome.value) == ("crowd", 4)


NO_CUTS = "shots.min_content=255", "shots.min_blend_change=255", "shots.min_light_ratio=0"


def test_somebody_who_is_hidden_and_comes_back_elsewhere_has_one_face_track_and_is_no_cut(decide, man, tmp_path):
    first, later = (
        np.pad(talking(man, length), ((0, 0), (0, 0), sides, (0, 0)), mode="edge")
        for length, sides in ((4.25, (0, 60)), (2, (60, 0)))
    )
    hidden = first[:18].copy()
    hidden[:, 10:130, 30:150] = 90
    path = write(tmp_path, np.concatenate([first, hidden, later]))
    stretches = decide(path, *NO_CUTS)[0][0].stretches
    assert [(each.lane, each.rule) for each in stretches] == [(0, None), (0, "leftover"), (0, "face_lost")]


def test_frames_repeat_at_the_rate_of_the_export(decide, man, tmp_path):
    path = write(tmp_path, talking(man, 4.25))
    (fine, draft), (slow, _) = (decide(path, f"quality.repeat_fps={fps}")[0] for fps in (16, 24))
    assert (draft is not None, fine.statistics["repeated_share"]) == (True, pytest.approx(0.25, abs=0.01))
    assert (slow.outcome.rule, slow.outcome.value) == ("too_few_frames", pytest.approx(0.5, abs=0.01))


def in_s_log3(frames):
    """By Sony's formula, with white paper as the brightest."""
    light = 0.9 * (frames / 255) ** 2.2
    code = np.where(light >= 0.01125, 420 + 261.5 * np.log10((light + 0.01) / 0.19), 95 + light * 76.21 / 0.01125)
    return code / 1023 * 255


@pytest.mark.parametrize(
    ("look", "ungraded"),
    [
        (in_s_log3, 1),
        (lambda frames: frames, 0),
        (lambda frames: 0.5 * frames, 0),
        (lambda frames: 8 + 0.5 * frames + 0.2 * frames.mean(axis=3, keepdims=True), 0),
        (lambda frames: 20 + 0.6 * frames.mean(axis=3, keepdims=True).repeat(3, axis=3), 0),
    ],
    ids=["log", "graded", "dark", "muted", "black and white"],
)
def test_only_log_footage_looks_ungraded(decide, man, tmp_path, look, ungraded):
    decision = decide(write(tmp_path, look(talking(man, 3)).astype(np.uint8)))[0][0]
    assert decision.statistics["ungraded"] == ungraded


def test_a_short_take_gives_a_padded_sample_but_as_short_a_shot_of_long_footage_does_not(decide, man, tmp_path):
    takes = "window.min_take_frames=17"
    assert decide(write(tmp_path, talking(man, 1.5)))[0][0].outcome.rule == "too_short"
    ((_, draft),) = decide(write(tmp_path, talking(man, 1.5)), takes)
    assert draft.meta["n_valid"] == 18
    assert decide(write(tmp_path, talking(man, 1.3)), takes)[0][0].outcome.threshold == pytest.approx(16 / 12)

    path = write(tmp_path, np.concatenate([talking(man, 2), np.full_like(talking(man, 3), 128)]))
    assert decide(path, takes)[0][1] is None
    assert decide(path, takes, t0_s=0.0, t1_s=2.0)[0][1].meta["n_valid"] == 24
