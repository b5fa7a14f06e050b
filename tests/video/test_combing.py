"""Combing is found in the picture and removed, and stripes are not."""

import json
from fractions import Fraction

import av
import cv2
import numpy as np
import pytest

from faceloom.curation.analysis.interlacing import detect_interlacing_around
from faceloom.exports.timeline import match_curated_format, shown_frames
from faceloom.video.frame_reader import FrameReader
from faceloom.video.interlacing.detection import find_decomb_letters
from faceloom.video.probe import probe
from tests import videos
from tests.combs import find_segments, pair_fields, weave
from tests.video.signals import top_first
from tests.videos import orient

LOSSLESS = {"crf": "0", "preset": "ultrafast"}
FIELDS = {"flags": "+ildct+ilme", "x264-params": "tff=1"}
FLAGGED = {"picture": top_first, "pixel_format": "yuv420p", "options": LOSSLESS | FIELDS}


def write(folder, frames, **how):
    lossless = {"pixel_format": "yuv444p", "options": LOSSLESS}
    return videos.write(folder / "x.mp4", frames, rate=Fraction(30000, 1001), **lossless | how)


def read(probed, indices=None):
    return np.stack([*FrameReader(probed).frames(range(len(probed.pts_s)) if indices is None else indices)])


def found(path):
    return find_segments(path)[0].probed


def combs(frames, truth):
    """The strongest error that alternates from line to line, in levels."""
    error = frames[..., 1].astype(np.float32) - truth[..., 1]
    return max(np.abs(cv2.blur(each[::2] - each[1::2], (8, 6))[3:-3]).max() for each in error)


@pytest.mark.parametrize(
    ("kind", "bottom_first"), [("interlaced", False), ("interlaced", True), ("shifted", False), ("telecine", True)]
)
@pytest.mark.parametrize(
    "how", [{"pixel_format": "yuv420p", "options": {"crf": "18"}}, {"pixel_format": "yuv422p10le"}, FLAGGED]
)
def test_frames_show_their_earlier_moment_however_they_are_reached(tmp_path, man, kind, bottom_first, how):
    pairs = pair_fields(kind, 60)
    woven, truth = weave(man[::2], pairs, bottom_first), man[::2][pairs[:, 0]]
    probed = found(write(tmp_path, woven, **how))
    frames = read(probed)
    assert combs(frames, truth) < combs(np.stack(woven), truth) / 3
    assert set(probed.combing.letters) <= set(".krbB" if bottom_first else ".krtT")
    for index in 0, 12, 13, 24, len(frames) - 1:
        meta = probed.combing.to_meta(probed.pts_s, *probed.pts_s[[index, index]]) | {"source_wh": [176, 144]}
        again = match_curated_format(probe(probed.path), json.loads(json.dumps(meta)))
        np.testing.assert_array_equal(read(again, [index])[0], frames[index])


@pytest.mark.parametrize("bottom_first", [False, True])
@pytest.mark.parametrize("kind", ["shifted", "telecine"])
def test_the_frames_of_the_film_come_back_exactly(tmp_path, man, kind, bottom_first):
    film, pairs = read(probe(str(write(tmp_path, man[:40])))), pair_fields(kind, 40)
    frames = read(found(write(tmp_path, weave(man, pairs, bottom_first))))
    np.testing.assert_array_equal(frames[1:], film[pairs[1:, 0]])


def test_telecine_is_sampled_evenly_from_any_frame_on(tmp_path, man):
    pairs = pair_fields("telecine", 104)
    (segment,) = find_segments(write(tmp_path, weave(man, pairs)))
    assert set(np.diff(pairs[segment.sampling.indices[:-1], 0])) == {2}
    for first in range(10):
        times_s = segment.probed.pts_s[[first, first + 60]]
        meta = {"pts_s": times_s, "n_valid": 2, "source_wh": [176, 144]}
        meta |= segment.probed.combing.to_meta(segment.probed.pts_s, *times_s)
        shown = shown_frames(match_curated_format(segment.probed, meta), meta, 24, 49)
        assert set(np.diff(pairs[shown, 0])) == {1}
        assert (shown[0], shown[-1] <= first + 60) == (first, True)


@pytest.mark.parametrize("lost", [1, 3])
def test_a_broken_cadence_is_taken_up_again(tmp_path, man, lost):
    pairs = np.delete(pair_fields("telecine", 80), range(49, 49 + lost), axis=0)
    letters = np.array([*found(write(tmp_path, weave(man, pairs))).combing.letters])
    assert "." not in letters[pairs[:, 0] != pairs[:, 1]]
    assert np.count_nonzero((letters == "r") != (np.diff(pairs[:, 0], prepend=-1) == 0)) <= 2  # at the edit


def test_only_the_combed_part_of_a_rotated_programme_changes(tmp_path, man):
    path = write(tmp_path, [*man, *weave(man, pair_fields("interlaced", 40)), *man], gop=250)
    orient(path, (0, 1, -1, 0))
    changed = (read(found(path)) != read(probe(str(path)))).any(axis=(1, 2, 3))
    assert changed[120:140].all()
    assert not np.delete(changed, range(105, 155)).any()


def test_a_mouth_that_moves_now_and_then_is_enough(tmp_path, man):
    still = np.repeat(man[:1], 120, axis=0)
    still[40:80, 70:100, 70:110] = man[:40, 70:100, 70:110]
    assert found(write(tmp_path, weave(still, pair_fields("interlaced", 120)))).combing.letters[20:40] == "t" * 20


@pytest.mark.parametrize("bottom_first", [False, True])
def test_combs_that_are_left_only_on_an_opening_mouth_are_removed(tmp_path, man, bottom_first):
    still = np.repeat(man[:1], 120, axis=0)
    for opens in 19, 51, 83:
        still[opens : opens + 13, 72:90, 76:96] //= 3
    woven = weave(still, pair_fields("interlaced", 120), bottom_first)
    assert combs(read(found(write(tmp_path, woven))), still[::2]) < combs(np.stack(woven), still[::2]) / 3


def test_progressive_pictures_that_are_flagged_stay(tmp_path, man):
    path = write(tmp_path, man, **FLAGGED)  # the motion of half of it is just at the limit for overruling a flag
    with av.open(path) as container:
        given = FrameReader(found(path)).decode_frames([*range(len(man))], set())
        for (_, frame), stored in zip(given, container.decode(video=0), strict=True):
            assert stored.interlaced_frame
            np.testing.assert_array_equal(frame.to_ndarray(), stored.to_ndarray())


@pytest.mark.parametrize(
    ("period", "speed"),
    [(2, (0, 0)), (2, (0.5, 0)), (2, (1, 0)), (2, (2, 1)), (2.2, (0, 1)), (3, (0.5, 0)), (4, (1, 0))],
)
def test_stripes_are_no_combs(man, period, speed):
    def pictures(at):
        y, x = np.mgrid[:144, :176] - at * np.reshape(speed, (2, 1, 1))
        lines, face = y % period < 1, man[at, ..., 1]
        shirt = np.where((y % 144 > 90) & (abs(x - 50) < 40), 128 + 90 * np.cos(2 * np.pi * y / period), face)
        doubled = np.roll(face, round(at * speed[0]), axis=0)[:72].repeat(2, axis=0)
        text = face.copy()
        for row in range(-120, 144, round(5 * period)):
            cv2.putText(text, "E=FE-TZ_ news", (int(-x[0, 0]), int(row - y[0, 0])), cv2.FONT_HERSHEY_PLAIN, 0.8, 255)
        return lines * 200, np.where(lines, 100, face), face * (1 - 0.2 * lines), shirt, text, doubled

    for video in zip(*map(pictures, range(50)), strict=True):
        frames = (av.VideoFrame.from_ndarray(each.astype(np.uint8), "gray") for each in video)
        assert find_decomb_letters(enumerate(frames), range(50)) == "." * 50


@pytest.mark.parametrize("shape", [(1, 48, 64), (2, 48, 64), (9, 2, 2), (30, 143, 175)])
def test_any_size_and_length_is_read(tmp_path, man, shape):
    frames = np.stack(weave(man, pair_fields("telecine", 40)))[tuple(map(slice, shape))]
    assert read(detect_interlacing_around(probe(str(write(tmp_path, frames))), [0])).shape == frames.shape


def test_combs_before_damage_are_found(tmp_path, man):
    path = write(tmp_path, weave(man, pair_fields("interlaced", 120)))
    data = bytearray(path.read_bytes())
    data[len(data) // 2 : len(data) // 2 + 90_000] = bytes(90_000)
    path.write_bytes(data)
    assert found(path).combing.letters.startswith("t" * 20)
