"""A later export of a build, at a rate for which its footage has too few pictures."""

import re

import numpy as np
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.exports.checks.folder_check import check
from faceloom.exports.checks.repeats import RepeatedFrameMonitor, estimate_repeat_fraction
from faceloom.exports.registry import TARGETS
from tests import videos
from tests.exports.numbered_footage import export
from tests.exports.real_faces import CHEAP, curated

SETTINGS = [*CHEAP, "measures={}", "sound.measure=false", "identity_check.max_shift_cm=9"]
IGNORE_STICKER = ["overlays.find=false", "crop.max_off_centre=0.5"]
CONFIG = BuildRecipe(config="demo", overrides=SETTINGS).make_config()


def slow(man, pictures, rate):
    return man[np.arange(4 * rate) * pictures // rate * 30 // pictures]


def left_out(dataset, out):
    """The share of repeats that an export with 24 frames per second names. It must leave no file of the clip."""
    (row,), told = export(dataset, out, "folder", 49, size="128x128")
    assert not list(out.rglob(f"{row['clip_id']}*"))
    return int(re.search(r"1 × too_few_frames: at 24 per second, .* (\d+) % of the frames are repeats", told)[1]) / 100


def test_a_webcam_in_a_fast_file_suits_16_per_second_but_not_24(man, tmp_path):
    dataset, meta = curated(tmp_path, slow(man, 15, 30), CONFIG)
    assert meta["pictures_per_s"] == pytest.approx(15, abs=1)
    assert left_out(dataset, tmp_path / "24") == pytest.approx(1 - 15 / 24, abs=0.05)
    (row,), _ = export(dataset, tmp_path / "16", "musubi", 33, size="128x128")
    assert row["outcome"] == "exported"
    assert [row.faults for row in check(tmp_path / "16", TARGETS["musubi"], 33, repeats=True)] == [()]


def test_a_large_sticker_beside_the_face_does_not_lower_the_rate(man, tmp_path):
    frames = man[:120].copy()
    frames[:, :, :56] = (np.arange(120) // 3 % 2 * 255)[:, None, None, None]
    config = BuildRecipe(config="demo", overrides=[*SETTINGS, "quality.repeat_fps=24", *IGNORE_STICKER]).make_config()
    assert curated(tmp_path, frames, config)[1]["pictures_per_s"] == pytest.approx(30, abs=1)


def test_a_clip_that_check_would_name_is_left_out_even_if_curation_missed_it(man, tmp_path):
    dataset, _ = curated(tmp_path, slow(man, 10, 30), CONFIG, pictures_per_s=30)
    assert left_out(dataset, tmp_path / "new") == pytest.approx(1 - 10 / 24, abs=0.12)


def test_frames_that_are_taken_twice_count_even_if_nothing_is_known_of_the_source():
    assert estimate_repeat_fraction(np.arange(49) // 2, {}, 24) == 0.5
    assert estimate_repeat_fraction(np.arange(1), {}, 24) == 0


def test_check_looks_for_repeats_in_the_longest_length_that_a_video_has(man, tmp_path):
    videos.write(tmp_path / "a.mp4", man[np.r_[0:17, 17 + np.arange(80) // 3 * 3]], rate=24)
    (tmp_path / "a.json").write_text('{"caption": "a man"}')
    rows = [row for frames in (17, (17, 97)) for row in check(tmp_path, TARGETS["folder"], frames, repeats=True)]
    assert [len(row.faults) for row in rows] == [0, 1]


@pytest.mark.parametrize(("times", "crf", "trusted"), [(1, 13, True), (3, 13, False), (1, 18, False)])
def test_only_a_smooth_and_finely_compressed_clip_is_not_read_again(man, times, crf, trusted):
    watch = RepeatedFrameMonitor(man.shape[2:0:-1], 16, crf)
    for frame in man[np.arange(49) // times * 2]:
        watch.add(frame)
    assert watch.is_far_below(0.3) == trusted
