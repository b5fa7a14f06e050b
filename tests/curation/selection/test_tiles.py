"""The tiling of a made-up track, without footage or measures."""

import json
from dataclasses import replace
from itertools import pairwise
from types import SimpleNamespace

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from scipy.spatial.transform import Rotation

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.analysis.census import Census
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.track import Track
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.audio.stored_turns import StoredTurns
from faceloom.curation.character.main_person import Cast
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection import tiles, trial
from faceloom.curation.selection.candidates import Candidate, build_candidate
from faceloom.curation.selection.takes import split_at_turns
from faceloom.curation.selection.tiles import FrameRejection, tile_face_track
from faceloom.exports.registry import TARGETS
from faceloom.landmarks.geometry import metric_landmarks
from faceloom.landmarks.record import LandmarkRecord
from tests.landmarks.synthetic import CANONICAL, HEAD, photograph
from tests.lean import load_lean

SIZE, COUNT = (1280, 720), 300
CONFIG = load_lean(None, ["window.frames=30", "window.min_frames=24"])


@pytest.fixture(scope="module")
def clip():
    """A head that sways, and in turn is blurred, looks away, is covered and keeps still."""
    frames = np.arange(COUNT)
    yaw, sharpness = 12 * np.sin(frames / 3), np.full(COUNT, 1000.0)
    skin, forehead = np.full((2, COUNT, 20, 3), 100, np.float16)
    sharpness[40:75], yaw[110:130], skin[170:182], yaw[200:255] = 0, 60, 200, 0
    yaw[150:200] /= 2
    poses = np.tile(np.eye(4), (COUNT, 1, 1))
    poses[:, :3, :3], poses[:, :3, 3] = Rotation.from_euler("y", yaw[:, None], degrees=True).as_matrix(), (3, 0, -45)
    points = np.stack([photograph(HEAD, pose, *SIZE) for pose in poses]).astype(np.float32)
    points[[10, 270]] = np.nan
    pose, rigid = metric_landmarks(points, *SIZE, CANONICAL, only=CANONICAL.basis)
    record = LandmarkRecord(points, np.zeros((COUNT, 52), np.float32), pose, np.isfinite(pose[:, 0, 0]), *SIZE)
    looks = {int(frame): np.array([0.6, 0.8]) for frame in frames[::6]}
    track = Track(record, rigid, frames < 0, np.full(COUNT, 50.0), sharpness, skin, forehead, looks, {}, 0, 0, 0)
    census = Census(Cast(frames[::6] / 12, [None] * 50, [[]] * 50), (0, 0, *SIZE), np.zeros(50, bool), SIZE, [], 0.0)
    sampling = Sampling(frames, frames / 12, 12.0, COUNT / 12)
    return TrackedFace("clip", sampling, census, frames >= 0, track, CANONICAL, [], {})


def judge(clip, **statistics):
    def broken(window):
        return first_failure(statistics | window.statistics, CONFIG)

    return SimpleNamespace(
        tracked_face=clip,
        config=CONFIG,
        statistics=statistics,
        find_failed_rule=broken,
        accept_if_passing=lambda window: None if broken(window) else window,
        measure_and_reframe=lambda each: each,
        get_turns=lambda _: None,
        on_taken=lambda _: None,
    )


def test_a_brief_tiling_has_the_windows_and_rules_of_the_full_one(clip):
    full, brief = (tile_face_track(judge(clip), brief) for brief in (False, True))
    assert len(full.windows) >= 3
    assert [(w.start, w.stop, w.crop, w.statistics) for w in brief.windows] == [
        (w.start, w.stop, w.crop, w.statistics) for w in full.windows
    ]
    assert [loss and loss.rule for loss in brief.losses] == [loss and loss.rule for loss in full.losses]
    assert {loss.rule.rule for loss in full.losses if loss} >= {"blurred", "yaw", "occluded", "motion"}


def test_a_window_is_judged_by_its_own_size_and_not_by_that_in_the_clip(clip):
    assert tile_face_track(judge(clip, face_height_px=1.0), brief=True).windows


def test_a_brief_tiling_computes_nothing_that_only_later_rules_need(clip, monkeypatch):
    blurred = replace(clip, track=replace(clip.track, sharpness=np.zeros(COUNT)))
    monkeypatch.delattr(trial, "statistics_of_motion")
    monkeypatch.delattr(trial, "occluded")
    assert "blurred" in {loss.rule.rule for loss in tile_face_track(judge(blurred), brief=True).losses}


def test_a_window_has_every_statistic_that_is_computed_of_it(clip):
    tried = trial.WindowTrial(clip, (0, COUNT), (0, 30), CONFIG)
    groups = (tried._framing, tried._quality, tried._identity, tried._motion, tried._occlusion)
    assert tried.statistics() == {name: value for group in groups for name, value in group.items()}
    assert build_candidate(clip, tried, CONFIG).statistics == tried.statistics()


def test_motion_is_judged_by_the_noise_and_not_by_the_skin(clip):
    def head_deg(level, noise_cm=0.0):
        noise = np.random.default_rng(0).normal(0, noise_cm, clip.track.rigid.shape)
        track = replace(clip.track, skin=np.full_like(clip.track.skin, level), rigid=clip.track.rigid + noise)
        tried = trial.WindowTrial(replace(clip, track=track), (0, COUNT), (150, 200), BuildRecipe().make_config())
        return tried.statistics()["head_range_deg"]

    assert head_deg(20, 0.015) == head_deg(200) == pytest.approx(12, abs=0.5)
    assert head_deg(200, 0.05) == 0


@pytest.mark.parametrize("covered", [4, 7])
def test_a_window_begins_as_soon_as_a_cover_ends(clip, covered):
    judging = judge(clip)
    cheap, cover = judging.find_failed_rule, Rejected("cover_on_face", covered / 12, 0.1)
    judging.measure_and_reframe = lambda window: replace(window, texts={"measured": ""})
    judging.find_failed_rule = lambda window: cover if window.texts and window.start < covered else cheap(window)
    judging.accept_if_passing = lambda _: None  # Otherwise spare frames would delay the window.
    assert tile_face_track(judging).windows[0].start == covered


# Wan-Animate's longest clips are hardly longer than the shortest that can be judged.
BUCKETS = [name for name, target in TARGETS.items() if target.loader.several_lengths and "animate" not in name]


@pytest.fixture
def filled(monkeypatch):
    """The windows of a shot of so many frames. A cheap rule fails in ``faulty`` ones, and a measure in ``measured``."""

    def cheaply(judge, shot, span, brief):
        if judge.faulty.intersection(range(*span)):
            return FrameRejection(Rejected("yaw", 60, 45), {})
        return Candidate(*span, None, None, {})

    def fill(config, frames, faulty=(), measured=(), turns=None):
        times_s = 7 + np.arange(frames) / 12
        record = SimpleNamespace(found=np.ones(frames, bool), frames=lambda _: None)
        shot = SimpleNamespace(
            track=SimpleNamespace(record=record, starts=np.zeros(frames, bool)),
            sampling=Sampling(np.arange(frames), times_s, 12.0, 600.0),
            clear=record.found,
            shots=lambda _: [(0, frames)],
        )
        made = SimpleNamespace(
            tracked_face=shot,
            config=config,
            statistics={"source_fps": 24.0},
            faulty=set(faulty),
            on_taken=lambda _: None,
        )
        made.measure_and_reframe, made.get_word_spans = lambda each: each, lambda _: None
        made.find_failed_rule = lambda each: (
            Rejected("hand", 1, 0) if set(measured) & {*range(each.start, each.stop)} else None
        )
        made.get_turns = lambda each: turns and turns.delay(-each.start / 12)
        made.accept_if_passing = lambda each: None if made.find_failed_rule(each) else each
        fill.tiling = tile_face_track(made)
        return [(window.start, window.stop) for window in fill.tiling.windows]

    monkeypatch.setattr(tiles, "_check_cheap_rules", cheaply)
    return fill


def takes_config(trainer="videox-fun:infinitetalk"):
    return BuildRecipe(trainer, {"frames": "take"}).make_config()


@pytest.mark.parametrize("trainer", ["videox-fun:s2v", "videox-fun:infinitetalk", "videox-fun:flashhead", "folder"])
@pytest.mark.parametrize(("seconds", "num_takes"), [(12, 1), (30, 1), (31, 2), (60, 2), (61, 3), (89, 3)])
def test_a_clean_shot_is_divided_evenly_into_takes_of_at_most_30_seconds(filled, trainer, seconds, num_takes):
    takes = filled(takes_config(trainer), 12 * seconds)
    assert [start for start, _ in takes] + [12 * seconds] == [0] + [stop for _, stop in takes]
    assert [stop - start for start, stop in takes] == pytest.approx([12 * seconds / num_takes] * num_takes, abs=1)


@pytest.mark.parametrize("kind", ["faulty", "measured"])
def test_takes_cover_what_is_clean_and_every_other_frame_has_a_reason(filled, kind):
    random = np.random.default_rng(0)
    config = takes_config()
    for _ in range(40):
        faults = {
            int(first + offset) for first in random.integers(0, 700, 3) for offset in range(random.integers(1, 20))
        }
        takes = filled(config, 720, **{kind: faults})
        kept = [frame for take in takes for frame in range(*take)]
        assert kept == sorted(set(kept) - faults)
        assert all(40 <= stop - start <= 361 for start, stop in takes)
        assert [loss is None for loss in filled.tiling.losses[:720]] == [frame in set(kept) for frame in range(720)]
        # A fault costs at most 1.5 s on each side.
        for before, after in pairwise([-1, *sorted(faults), 720]):
            if after - before > 80:
                assert set(range(before + 19, after - 18)) <= set(kept)


DIALOGUE = StoredTurns.from_json(
    '[[0,4,"speaking"],[4,4.4,"listening"],[4.4,9,"speaking"],[9,10,"silent"],[10,16,"listening"],[16,17,"overlap"],'
    '[17,24.4,"speaking"],[24.4,25,"listening"]]'
)


def test_takes_end_where_another_voice_begins_but_not_at_a_short_yes(filled):
    takes = filled(takes_config("webdataset"), 300, turns=DIALOGUE)
    assert np.array(takes) / 12 == pytest.approx(np.array([(0, 9.5), (9.5, 16), (17, 24.4)]), abs=0.05)


@pytest.mark.parametrize(
    ("long", "short", "rule"),
    [
        ("speaking", "listening", "speaker_listens"),
        ("listening", "speaking", "speaker_listens"),
        ("speaking", "overlap", "speaker_overlap"),
    ],
)
def test_a_turn_that_is_too_short_for_a_take_is_lost_to_the_other_voice(filled, long, short, rule):
    turns = StoredTurns.from_json(json.dumps([[0, 8, long], [8, 9.5, short], [9.5, 20, long]]))
    assert filled(takes_config("webdataset"), 240, turns=turns) == [(0, 96), (114, 240)]
    assert [loss and loss.rule.rule for loss in filled.tiling.losses] == [None] * 96 + [rule] * 18 + [None] * 126


@pytest.mark.parametrize(("trainer", "options"), [("webdataset", {"other_voices": True}), ("videox-fun", {})])
def test_takes_ignore_voices_on_request_or_without_audio(filled, trainer, options):
    config = BuildRecipe(trainer, {"frames": "take", **options}).make_config()
    assert filled(config, 300, turns=DIALOGUE) == [(0, 300)]


def test_a_long_talk_with_rare_doubts_and_long_pauses_loses_nothing(filled):
    states = ["listening" if at % 80 == 40 else "silent" if at % 200 > 170 else "speaking" for at in range(440)]
    turns = StoredTurns.from_json(json.dumps([[at / 5, (at + 1) / 5, state] for at, state in enumerate(states)]))
    assert filled(takes_config("webdataset"), 1056, turns=turns) == filled(takes_config("webdataset"), 1056)


def test_a_doubt_at_either_end_does_not_shorten_a_single_speaker(filled):
    turns = StoredTurns.from_json('[[0,0.2,"listening"],[0.2,9.8,"speaking"],[9.8,10,"listening"]]')
    assert filled(takes_config("webdataset"), 120, turns=turns) == [(0, 120)]


@given(st.lists(st.tuples(st.booleans(), st.booleans(), st.integers(1, 40)), min_size=1, max_size=12))
def test_each_turn_has_one_voice_within_the_limits(runs):
    is_own, is_other = (np.repeat([run[column] for run in runs], [run[2] for run in runs]) for column in (0, 1))
    spans = list(split_at_turns(is_own, is_other, max_other=8.4, max_own=3.6, max_length=1000))
    assert all(0 <= start < stop <= len(is_own) for start, stop in spans)
    assert all(stop <= start for (_, stop), (start, _) in pairwise(spans))
    assert all(is_other[start:stop].sum() <= 8 or is_own[start:stop].sum() <= 3 for start, stop in spans)
    for frame in np.flatnonzero(is_own != is_other):
        assert any(start <= frame < stop for start, stop in spans)


def test_a_fault_that_is_a_small_fraction_of_a_take_still_ends_it(clip):
    """The head looks away for 1 s of 25, which the 95th percentile of the whole take does not show."""
    yaw = 12 * np.sin(np.arange(COUNT) / 3)
    yaw[150:162] = 60
    pose = clip.track.record.pose.copy()
    pose[:, :3, :3] = Rotation.from_euler("y", yaw[:, None], degrees=True).as_matrix()
    pose[[10, 270]] = np.nan
    track = replace(
        clip.track,
        record=replace(clip.track.record, pose=pose),
        sharpness=np.full(COUNT, 1000.0),
        skin=clip.track.forehead,
    )
    judging = judge(replace(clip, track=track), source_fps=24.0)
    lengths = ["window.frames=361", "window.min_frames=39", "export.frames=[81,750]", "export.fps=25"]
    judging.config = load_lean(None, [*lengths, "export.takes=true", "motion.max_speed_deg_s=1000"])
    assert isinstance(tiles._check_cheap_rules(judging, (0, COUNT), (0, COUNT), False), Candidate)
    first, second = tile_face_track(judging).windows
    assert first.start == 0 < 140 <= first.stop <= 150
    assert 162 <= second.start <= 172 < second.stop == COUNT


def test_a_run_that_no_single_crop_can_show_becomes_shorter_takes(filled, monkeypatch):
    def cheaply(judge, shot, span, brief):
        too_long = FrameRejection(Rejected("off_centre", 0.4, 0.27), {})
        return too_long if span[1] - span[0] > 130 else Candidate(*span, None, None, {})

    monkeypatch.setattr(tiles, "_check_cheap_rules", cheaply)
    takes = filled(takes_config(), 280)
    assert [start for start, _ in takes] + [280] == [0] + [stop for _, stop in takes]
    assert len(takes) == 3


def exported_frames(windows, config):
    """The longest length whose last frame is no later than the last of each window."""
    export = config.export
    return [max(n for n in export.frames if (n - 1) * 12 <= (stop - start - 1) * export.fps) for start, stop in windows]


@pytest.mark.parametrize("trainer", BUCKETS)
def test_auto_exports_four_fifths_of_clean_shots_of_three_seconds_or_more(filled, trainer):
    config = BuildRecipe(trainer, {"frames": "auto"}).make_config()
    shots = range(63 if trainer == "musubi:h3" else 36, 200)  # that trainer takes nothing under 5.2 s
    seconds = np.array([sum(exported_frames(filled(config, frames), config)) / config.export.fps for frames in shots])
    shares = seconds / (np.array(shots) / 12)
    assert shares.mean() > 0.9
    assert 0.75 < shares.min() <= shares.max() <= 1


@pytest.mark.parametrize("trainer", ["diffsynth:animate1", "diffsynth:animate2"])
def test_auto_gives_wan_animate_no_less_than_one_length_and_leaves_no_room_for_a_clip(filled, trainer):
    auto, one = BuildRecipe(trainer, {"frames": "auto"}).make_config(), BuildRecipe(trainer).make_config()
    for frames in range(36, 200):
        windows = filled(auto, frames)
        assert sum(exported_frames(windows, auto)) >= sum(exported_frames(filled(one, frames), one))
        assert frames - sum(stop - start for start, stop in windows) < auto.window.frames


@pytest.mark.parametrize(
    ("frames", "shot", "expected"),
    [
        ("49,81", 36, []),
        ("49,81", 55, [49]),
        ("49,81", 61, [81]),  # just long enough
        ("49,81", 76, [49, 49]),
        ("49,81", 165, [81, 81, 49]),
        ("auto", 70, [81]),  # two clips would gain too little
        ("auto", 91, [73, 45]),
        (81, 60, []),
        (81, 61, [81]),
        (81, 123, [81]),
    ],
)
def test_a_shot_is_filled_with_the_longest_clips(filled, frames, shot, expected):
    config = BuildRecipe("musubi", {"frames": frames}).make_config()
    windows = filled(config, shot)
    assert exported_frames(windows, config) == expected
    assert all(one[1] <= other[0] for one, other in pairwise(windows))


@pytest.mark.parametrize("kind", ["faulty", "measured"])
def test_clips_are_as_long_as_a_fault_allows(filled, kind):
    config = BuildRecipe("musubi", {"frames": "auto"}).make_config()
    assert filled(config, 200, **{kind: range(51, 144)}) == [(0, 50), (147, 200)]


def test_the_time_before_a_fault_is_shared_like_that_before_a_cut(filled):
    config = BuildRecipe("musubi", {"frames": "auto"}).make_config()
    assert filled(config, 200, faulty=range(91, 200)) == filled(config, 91) == [(0, 56), (56, 91)]


@pytest.mark.parametrize("frames", [46, 66])
def test_a_sample_ends_before_the_fault_that_a_measure_finds(filled, frames):
    assert filled(BuildRecipe().make_config(), frames, measured=range(43, 46)) == [(0, 42)]
    assert {loss.rule.rule for loss in filled.tiling.losses[42:46]} == {"hand"}


@pytest.mark.parametrize("kind", ["faulty", "measured"])
@pytest.mark.parametrize(
    ("clean", "expected"),
    [
        (72, [(36, 85)]),
        (52, [(27, 76)]),
        (49, [(24, 73)]),  # nothing is spare
        (110, [(30, 79), (79, 128)]),
        (90, [(27, 76), (76, 114)]),  # a padded sample gives up three frames
        (83, [(24, 73), (73, 107)]),  # but is not lost for that
        (40, [(27, 64)]),
    ],
)
def test_spare_frames_go_between_a_fault_and_the_next_sample(filled, kind, clean, expected):
    assert filled(BuildRecipe().make_config(), 24 + clean, **{kind: range(24)}) == expected


@pytest.mark.parametrize("frames", [None, 81, "auto"])
def test_moving_past_a_fault_costs_no_window_and_a_trainer_no_frame(filled, frames, monkeypatch):
    random = np.random.default_rng(0)
    config = BuildRecipe(frames and "musubi", {"frames": frames}).make_config()
    moved = 0
    for _ in range(300):
        faulty = [frame for start in random.integers(0, 400, 3) for frame in range(start, start + 8)]
        new = np.array(filled(config, 400, faulty)).reshape(-1, 2)
        with monkeypatch.context() as unmoved:
            unmoved.setattr(tiles, "_shift_past_fault", lambda _judge, _shot, window, *_: window)
            old = np.array(filled(config, 400, faulty)).reshape(-1, 2)
        assert len(new) == len(old)
        assert not frames or np.diff(new).sum() >= np.diff(old).sum()
        moved += (new != old).any()
    assert moved > 30
