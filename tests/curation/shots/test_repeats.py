"""Frames that repeat at the rate of an export, in a build and by ``--check``, on a man who was filmed at 30 per second."""

import re

import numpy as np
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.frames.changes import ChangeFinder
from faceloom.curation.shots.repeats import FrameRepeats, estimate_unique_fps, repeated_frame_fraction
from faceloom.exports.registry import TARGETS
from faceloom.landmarks.landmarker import Box
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from tests import videos


def recorded(man, path, pictures, frames, crf=23):
    """4 s with so many ``pictures`` and ``frames`` per second, compressed as by a webcam."""
    shown = np.arange(4 * frames) * pictures // frames * 30 // pictures
    return videos.write(path, man[shown], rate=frames, options={"crf": str(crf)})


def changes_of(path):
    probed = probe(str(path))
    finder = ChangeFinder((probed.width, probed.height))
    list(FrameReader(probed).iter_watched_frames(np.array([0, len(probed.pts_s) - 1]), finder.shape, finder.add))
    return finder.changes()


@pytest.mark.parametrize(("pictures", "frames"), [(10, 10), (15, 30), (10, 30), (24, 24), (25, 25), (30, 30)])
def test_the_share_is_that_of_the_frames_without_a_new_picture(man, tmp_path, pictures, frames):
    changes = changes_of(recorded(man, tmp_path / "a.mp4", pictures, frames))
    for fps in (16, 24, 30):
        assert repeated_frame_fraction(estimate_unique_fps(changes), fps) == pytest.approx(
            max(0, 1 - pictures / fps), abs=0.05
        )


def test_24_pictures_in_30_frames_suit_a_trainer_with_30(man, tmp_path):
    assert estimate_unique_fps(changes_of(recorded(man, tmp_path / "a.mp4", 24, 30))) > 22.5


def test_a_still_and_a_pause_are_no_slow_source(man, tmp_path):
    for shown in (np.zeros(90, int), np.r_[0:30, [30] * 45, 30:60]):
        assert estimate_unique_fps(changes_of(videos.write(tmp_path / "a.mp4", man[shown], rate=30))) >= 24


def test_a_long_pause_does_not_hide_a_slow_source(man, tmp_path):
    shown = np.r_[np.arange(60) // 2 * 2, [58] * 240]
    assert estimate_unique_fps(changes_of(videos.write(tmp_path / "a.mp4", man[shown], rate=30))) < 17


def test_a_slow_webcam_is_found_beside_a_smooth_picture(man, tmp_path):
    both = np.concatenate([man[np.arange(90) // 2 * 2], man[:90]], axis=2)
    changes, width = changes_of(videos.write(tmp_path / "a.mp4", both, rate=30)), man.shape[2]
    slow, smooth = (estimate_unique_fps(changes, Box(x + 40, 20, x + 140, 120)) for x in (0, width))
    assert (slow, smooth) == pytest.approx((15, 30), abs=1.5)


def with_sticker(frames, hold):
    """The frames with a flashing square in a corner, which covers 4 % of the image and changes every ``hold`` frames."""
    side = round(0.2 * np.sqrt(frames.shape[1] * frames.shape[2]))
    frames = frames.copy()
    frames[:, :side, :side] = (np.arange(len(frames)) // hold % 2 * 255)[:, None, None, None]
    return frames


@pytest.mark.parametrize(("face_fps", "sticker_fps"), [(30, 10), (30, 15), (15, 30), (10, 30), (15, 10), (10, 15)])
def test_the_rate_is_the_persons_and_not_a_stickers(man, tmp_path, face_fps, sticker_fps):
    frames = with_sticker(man[np.arange(90) * face_fps // 30 * 30 // face_fps], 30 // sticker_fps)
    changes = changes_of(videos.write(tmp_path / "a.mp4", frames, rate=30))
    assert estimate_unique_fps(changes) == pytest.approx(face_fps, abs=1.5)


@pytest.mark.parametrize(("face_hold", "num_new"), [(1, 90), (3, 30)])
def test_the_search_for_edits_skips_no_frames_for_a_sticker(man, tmp_path, face_hold, num_new):
    frames = with_sticker(man[np.arange(90) // face_hold * face_hold], 3)
    changes = changes_of(videos.write(tmp_path / "a.mp4", frames, rate=30))
    assert FrameRepeats.measure(changes, (0, 0, *changes.size)).is_new.sum() == pytest.approx(num_new, abs=5)


def test_only_the_frames_of_a_span_count(man, tmp_path):
    changes = changes_of(videos.write(tmp_path / "a.mp4", man[np.r_[0:60, np.arange(60, 120) // 2 * 2]], rate=30))
    rates = [estimate_unique_fps(changes, span_s=span_s) for span_s in ((0, 1.9), (2, 4))]
    assert rates == pytest.approx([30, 15], abs=1.5)


def test_a_build_judges_at_its_trainers_rate_and_takes_24_per_second_for_each():
    for name, target in TARGETS.items():
        config = BuildRecipe(name).make_config()
        assert config.quality.repeat_fps == target.fps
        assert 1 - 23.976 / target.fps < config.video.max_repeated_share


def test_check_names_a_video_whose_frames_repeat_unless_it_reads_only_headers(man, tmp_path, run):
    for name, pictures in (("slow", 10), ("fine", 24)):
        recorded(man, tmp_path / f"{name}.mp4", pictures, 24, crf=10)  # coarser noise hides some of the repeats
        (tmp_path / f"{name}.json").write_text('{"caption": "a man"}')
    command = ("export-clips", "--check", tmp_path, "--for", "folder", "--frames", "49")
    code, told, _ = run(*command)
    assert (code, "slow.mp4" in told, "fine.mp4" in told) == (1, True, False)
    assert int(re.search(r"at 24 fps, (\d+) % of the frames repeat", told)[1]) == pytest.approx(58, abs=12)
    assert run(*command, "--headers-only")[0] == 0
