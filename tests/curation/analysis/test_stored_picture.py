"""In a build, the rules judge the picture that is stored, and not the source around it."""

import json
from collections import Counter

import cv2
import numpy as np
import pytest

from faceloom import config as configs
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.crop.export_crop import measure_face_in_crop
from faceloom.curation.crop.surroundings import ASIDE, Surroundings
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.crop_size import choose_subject_crop
from faceloom.landmarks.landmarker import Box
from tests import fetched, videos
from tests.curation.pipeline.edited_footage import talking
from tests.exports.numbered_footage import export
from tests.exports.real_faces import CHEAP, curated
from tests.lean import lean, load_lean

EACH = [*CHEAP, "character.each=true", "window.most=8", "crop.mode=wide"]
NO_CUTS = ["shots.min_content=255", "shots.min_blend_change=255", "identity_check.max_shift_cm=9"]
BACK_X1 = 110


def decide(folder, frames, *settings):
    path = videos.write(folder / "source.mp4", frames, rate=12)
    return FaceWork(load_lean("demo", [*EACH, *settings])).decide(Clip("set", "a", str(path)))


def rules_of(decided):
    return {each.rule for each in decided[0][0].stretches}


def shown_columns(meta):
    x, _, w, _ = meta["crop_xywh"]
    return [x + w * column / 720 for column in meta["valid_x0x1"]]


@pytest.fixture(scope="module")
def beside_a_back():
    """A speaker whose shoulder touches that of a man left of ``BACK_X1``, whose face is wiped off."""
    wiped = np.zeros((240, 320), np.uint8)
    cv2.ellipse(wiped, (86, 77), (19, 24), 0, 0, 360, 1, -1)
    frames = fetched.frames("demo/two_men.mp4")[-50:]
    return np.stack([np.where(wiped[..., None], cv2.medianBlur(frame, 35), frame) for frame in frames])


def test_a_crop_leaves_out_somebody_who_shows_no_face(beside_a_back, tmp_path):
    ((_, blind),) = decide(tmp_path, beside_a_back)
    assert shown_columns(blind.meta)[0] < 62
    ((decision, draft),) = decide(tmp_path, beside_a_back, "character.silhouettes=true")
    assert BACK_X1 <= shown_columns(draft.meta)[0] < 165
    assert (decision.statistics["people"], decision.statistics["silhouette_share"]) == (1, 0)


def test_where_no_crop_can_the_ledger_says_so_and_a_limit_rejects(beside_a_back, tmp_path):
    whole = ["character.silhouettes=true", "crop.max_upscale=2.7", "crop.max_pad_share=0"]
    ((decision, draft),) = decide(tmp_path, beside_a_back, *whole)
    assert draft is not None, decision.outcome
    assert 0.15 < decision.statistics["silhouette_share"] < 0.45
    assert "other_body" in rules_of(decide(tmp_path, beside_a_back, *whole, "character.max_silhouette_share=0.1"))


def test_an_export_that_frames_anew_leaves_him_out_too(beside_a_back, tmp_path):
    allow_repeats = ["quality.max_frozen_share=1", "video.max_repeated_share=1"]  # 12 pictures per second
    config = load_lean("demo", [*EACH, "character.silhouettes=true", *allow_repeats])
    dataset, _ = curated(tmp_path, beside_a_back[np.arange(125) * 2 // 5], config)
    (row,), _ = export(dataset, tmp_path / "out", "folder", 40, size="256x192")
    assert json.loads((tmp_path / f"out/clips/{row['clip_id']}.json").read_text())["crop_xywh"][0] >= BACK_X1


def test_a_face_that_walks_out_of_the_crop_is_outside(man, tmp_path):
    talk = talking(man, 4.25)
    frames = [np.pad(frame, ((0, 0), (5 * at, 250 - 5 * at), (0, 0)), mode="edge") for at, frame in enumerate(talk)]
    decided = decide(tmp_path, frames, *NO_CUTS, "window.min_frames=49")
    assert decided[0][1] is None
    assert decided[0][0].outcome.rule == "face_outside"


def test_the_angles_of_the_head_do_not_depend_on_its_place_in_the_source(man, tmp_path):
    angles = []
    for left in (0, 200):
        frames = np.pad(talking(man, 4.25), ((0, 0), (0, 0), (left, 200 - left), (0, 0)), mode="edge")
        statistics = decide(tmp_path, frames, "motion.max_yaw_deg=90", "motion.max_roll_deg=90")[0][0].statistics
        angles.append([statistics[name] for name in ("yaw_p95_deg", "pitch_median_deg", "roll_p95_deg")])
    assert angles[0] == pytest.approx(angles[1], abs=2)


def test_in_a_zoom_each_window_has_its_own_size_judged(man, tmp_path):
    talk = talking(man, 10)
    scales = np.interp(np.arange(len(talk)), [65, 85], [0.7, 1.1])
    moves = [cv2.getRotationMatrix2D((87, 64), 0, scale) for scale in scales]
    frames = [
        cv2.warpAffine(*each, (174, 144), borderMode=cv2.BORDER_REFLECT) for each in zip(talk, moves, strict=True)
    ]
    for shown, late in ((frames, True), (frames[::-1], False)):
        decided = decide(tmp_path, shown, *NO_CUTS, "character.min_face_px=50", "window.most=1")
        assert "face_too_small" in rules_of(decided)
        for _, draft in decided:
            assert (np.median(draft.meta["pts_s"]) > 5) == late


def test_a_person_who_stalls_is_frozen_although_a_ticker_runs(man, tmp_path):
    frames = np.pad(talking(man, 4.25), ((0, 0), (0, 0), (0, 60), (0, 0)), mode="edge")
    frames[25:] = frames[25]
    for at, frame in enumerate(frames):
        frame[120:136, 200:230] = 255 * (at % 2)
    assert decide(tmp_path, frames, *NO_CUTS, "window.min_frames=49")[0][0].outcome.rule == "frozen"


def build_settings(target, *overrides):
    config = BuildRecipe(target, overrides=overrides).make_config()
    return lean(configs.values(config) | {"measures": {}})


@pytest.mark.parametrize(
    ("target", "overrides"), [(None, []), (None, ["crop.mode=release"]), ("musubi", []), ("ltx2", [])], ids=str
)
def test_no_crop_of_a_build_that_passes_breaks_a_rule_on_size(target, overrides):
    """Any frame, with a face of any size that may walk, and people who may stand anywhere."""
    config, random, rules = build_settings(target, *overrides), np.random.default_rng(0), Counter()
    assert config.character.silhouettes
    for number in range(400):
        size = np.exp(random.uniform(np.log(300), np.log(4096), 2)).astype(int)
        tall = np.exp(random.uniform(np.log(50), np.log(0.95 * size.min())))
        half = np.array([0.4, 0.5]) * tall
        start, end, *places = random.uniform(half, size - half, (4, 2))
        centres = np.linspace(start, end if number % 3 == 0 else start, 49)
        boxes = np.hstack([centres - half, centres + half])
        head, body = (
            Box(*(place - half * scale), *(place + half * scale)) for place, scale in zip(places, (1.5, 3), strict=True)
        )
        around = Surroundings({kind: [] for kind in ASIDE}, [head] * (number % 4 == 1), bodies=[body] * (number % 2))
        subject = around.make_subject(boxes, tall, (0, 0, *size.tolist()))
        crop = choose_subject_crop(str(number), subject, around, config.export, config)
        assert tall / crop.h >= 0.15
        statistics = measure_face_in_crop(crop, subject) | around.statistics(crop, subject)
        broken = first_failure(statistics, config)
        rules[broken and broken.rule] += 1
        if broken:
            roomy = 76 <= tall <= 0.5 * size.min() and size.min() >= 480 and number % 3 and number % 4 != 1
            assert not roomy or target or overrides or broken.rule == "other_body", (broken, size, tall)
            continue
        x0, x1 = (crop.x + crop.w * column / crop.size[0] for column in crop.valid_x0x1)
        assert 76 <= tall <= 0.85 * crop.h
        assert crop.size[1] <= 1.5 * crop.h
        assert x1 - x0 >= 0.49 * crop.w
        assert min(x0, crop.y, size[0] - x1, size[1] - crop.y - crop.h) >= -1
        inside = (centres > (x0, crop.y)) & (centres < (x1, crop.y + crop.h))
        assert inside.all(axis=1).mean() >= 0.9
    assert rules[None] >= 100, rules
