"""What a camera or an encoder does to a man who talks is no edit, and what an editor does is one."""

import cv2
import numpy as np
import pytest

from bench.fitting import jump_cuts
from bench.verdicts.labelling import Video
from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import STEPS
from faceloom.curation.frames.changes import ChangeFinder
from faceloom.curation.shots import rechecks, steps
from faceloom.curation.shots.config import EditConfig
from faceloom.curation.shots.edits import compute_jump_scores, detect_bursts
from faceloom.curation.shots.jumps import run_jump_model
from faceloom.curation.shots.rechecks import EditVerifier
from faceloom.curation.shots.repeats import FrameRepeats
from faceloom.weights.own import WeightsConfig

SIZE, FACE, AT = (256, 144), [98.0, 42, 153, 105], 25


@pytest.fixture(scope="module")
def talk(man):
    """Grey frames at 30 fps, with a patterned wall on both sides."""
    wall = cv2.resize(np.random.default_rng(0).integers(40, 200, (24, 40), np.uint8), SIZE)
    frames = np.stack([wall] * len(man))
    frames[:, :, 40:214] = [cv2.cvtColor(frame[:, :174], cv2.COLOR_RGB2GRAY) for frame in man]
    return frames


def watch(frames, fps=30):
    watcher = ChangeFinder(SIZE)
    finder = steps.FrameStepFinder(watcher)
    for at, frame in enumerate(frames):
        watcher.add(at / fps, frame)
        finder.add(frame)
    return EditVerifier(watcher.changes(), finder.steps(), (0, 0, *SIZE), WeightsConfig())


def edits(frames, fps=30):
    """The frames that follow an edit."""
    verifier = watch(frames, fps)
    found = verifier.find_edits(verifier.changes.times_s, np.tile(FACE, (len(frames), 1)), EditConfig())
    return np.flatnonzero(found).tolist()


def suspects(frames):
    """The frames that look like an edit without optical flow."""
    changes, picture, config = watch(frames).changes, (0, 0, *SIZE), EditConfig()
    is_jump = compute_jump_scores(changes, np.tile(FACE, (len(frames), 1))) >= config.min_jump
    return np.flatnonzero(
        is_jump | detect_bursts(changes, picture, config, FrameRepeats.measure(changes, picture))
    ).tolist()


def move(frame, x=0.0, zoom=1.0):
    matrix = cv2.getRotationMatrix2D((128, 72), 0, zoom) + np.array([[0, 0, x], [0, 0, x / 2]])
    return cv2.warpAffine(frame, matrix, SIZE, borderMode=cv2.BORDER_REFLECT)


NO_EDITS = {
    "jolt": lambda frame, since: move(frame, 4),
    "pan": lambda frame, since: move(frame, 4 * min(since + 1, 3)),
    "exposure": lambda frame, since: cv2.convertScaleAbs(frame, alpha=1.06),
}


@pytest.mark.parametrize("kind", NO_EDITS)
def test_what_a_camera_does_is_no_edit(talk, kind):
    frames = [*talk[:AT], *(NO_EDITS[kind](frame, at) for at, frame in enumerate(talk[AT:50]))]
    assert suspects(frames)
    assert not edits(frames)


def test_lost_frames_are_no_cut_but_a_second_is(talk):
    held = [move(frame, 0.5 * at - 12) for at, frame in enumerate(talk[:80])]
    assert edits(held[:AT] + held[AT + 2 : 50]) == []
    assert edits(held[:AT] + held[AT + 30 :]) == [AT]


@pytest.mark.parametrize(("odds", "left_out", "cuts"), [(0.5, 0, []), (0.5, 30, [AT]), (3.0, 0, [AT])])
def test_an_unsure_model_needs_the_plain_jump_score(talk, monkeypatch, odds, left_out, cuts):
    monkeypatch.setattr(rechecks, "predict_jump_log_odds", lambda *_: np.where(np.arange(50) == AT, odds, -np.inf))
    assert edits([*talk[:AT], *talk[AT + left_out : 50 + left_out]]) == cuts


def test_a_stutter_adds_no_cuts(talk):
    frames = talk[np.arange(len(talk)) // 4 * 4]
    assert set(edits(frames)) <= set(suspects(frames))


def find_at_rate(frames, own_fps, fps):
    """The pictures that follow an edit, if ``frames`` are repeated to reach ``fps``."""
    shown = np.arange(len(frames) * fps // own_fps) * own_fps // fps
    return shown[edits(np.array(frames)[shown], fps)].tolist()


@pytest.mark.parametrize("fps", [50, 60])
def test_repeated_frames_make_no_cut_of_a_sway(talk, fps):
    places = np.cumsum(0.3 + 3 * np.exp(-(((np.arange(60) - AT) / 4) ** 2)))
    frames = [move(frame, x - 20, 1 + x / 170) for frame, x in zip(talk, places, strict=False)]
    assert find_at_rate(frames, 25, fps) == find_at_rate(frames, 25, 25) == []


EDITS = {
    "flash": lambda frame, since: cv2.add(frame, 90) if since < 2 else frame,
    "zoom": lambda frame, since: move(frame, zoom=1.07 ** min(since + 1, 4)),
    "cut": lambda frame, since: frame[:, ::-1].copy(),
}


@pytest.mark.parametrize("kind", EDITS)
@pytest.mark.parametrize(("own_fps", "fps"), [(25, 50), (25, 60), (24, 30)])
def test_edits_are_found_between_repeated_frames(talk, kind, own_fps, fps):
    frames = [*talk[:AT], *(EDITS[kind](frame, at) for at, frame in enumerate(talk[AT:50]))]
    plain = find_at_rate(frames, own_fps, own_fps)
    assert AT in plain
    assert find_at_rate(frames, own_fps, fps) == plain


@pytest.mark.parametrize("still", [False, True])
def test_a_flash_in_quick_or_still_footage_is_no_raised_rate(talk, still):
    frames = talk[[0] * 60] if still else talk[:60].copy()
    frames[AT : AT + 4] = cv2.add(frames[AT], 90)
    pace = FrameRepeats.measure(watch(frames, 60).changes, (0, 0, *SIZE))
    assert pace.is_new.all()
    assert (pace.new_share == 1).all()


def test_a_punch_in_is_a_cut(talk):
    assert edits([*talk[:AT], *(move(frame, zoom=1.12) for frame in talk[AT:50])]) == [AT]


def test_a_zoom_is_found_although_the_wall_is_plain(talk):
    frames = talk[:50].copy()
    frames[:, :, :60] = frames[:, :, 195:] = 128
    frames = [move(frame, zoom=1.07 ** np.clip(at - AT + 1, 0, 4)) for at, frame in enumerate(frames)]
    assert set(suspects(frames)) < set(edits(frames)) == set(range(AT, AT + 4))


def test_a_shot_ends_at_another_view_but_not_at_a_caption_a_key_frame_or_a_jolt(talk):
    def is_cut(later, earlier=talk[:AT]):
        return watch([*earlier, *later]).confirms_cut((AT - 2) / 30, AT / 30)

    later, titled = talk[AT:50], talk[AT:50].copy()
    titled[:, 115:135] = 255
    assert is_cut(later[:, :, ::-1].copy())
    assert not is_cut(titled)
    assert not is_cut(jump_cuts._compress(later, 28), jump_cuts._compress(talk[:AT], 28))
    assert not is_cut([move(frame, 4) for frame in later])


def test_the_steps_do_not_depend_on_how_many_frames_are_held(talk, monkeypatch):
    frames = [move(frame, 4 * (at // 9 % 2)) for at, frame in enumerate(talk)]
    whole = watch(frames).steps
    monkeypatch.setattr(steps, "_FRAMES_PER_CHUNK", 10)
    assert len(whole.suspects) > 8
    np.testing.assert_equal(vars(watch(frames).steps), vars(whole))


@pytest.mark.parametrize("count", [1, 2, 3])
def test_very_few_frames_can_be_judged(talk, count):
    assert 0 not in edits([talk[0] * 0, talk[0], talk[60]][:count])


def test_the_model_can_be_fitted_again(talk):
    take = jump_cuts.Take(SIZE, np.arange(len(talk)) / 30, talk, np.tile(FACE, (len(talk), 1)))
    video = Video(path="a.mp4", sha256="0" * 64, spans=[[0, 4, "usable"]])
    examples = [each for each in jump_cuts.make_examples(take, video) if each.features is not None]
    weights = jump_cuts.fit(examples)
    assert np.mean([(run_jump_model(each.features, weights) > 0) == each.is_cut for each in examples]) > 0.9


@pytest.mark.parametrize("jolt_px", [0, 4])
def test_stored_steps_are_the_fresh_ones_also_of_a_frozen_picture(talk, jolt_px):
    store, fresh = AnalysisStore("a", "source"), watch([talk[0]] * 8 + [move(talk[0], jolt_px)] * 8).steps
    rounded = store.record_result(STEPS, [], fresh)
    (stored,) = iter_stored_results(store.to_tables(), STEPS)
    assert len(fresh.suspects) == bool(jolt_px)
    for name, values in vars(fresh).items():
        np.testing.assert_array_equal(getattr(stored, name), getattr(rounded, name), strict=True)
        np.testing.assert_allclose(getattr(stored, name), values, rtol=0, atol=1 / 64 * (name == "maps"), strict=True)
