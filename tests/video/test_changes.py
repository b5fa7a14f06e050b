"""What changes in the middle of a file: size, shape, clock and the format of the sound."""

from fractions import Fraction

import numpy as np
import pytest

from faceloom.video.errors import UnreadableVideoError
from faceloom.video.files import sizes as _sizes
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.sample_video import read_sound
from tests.recordings import RATE, disc, piece, roundness, spliced, tone
from tests.videos import clicks, write

SMALL = (64, 48)


def beeps_s(probed, start_s, seconds):
    sound = read_sound(probed.path, start_s, seconds, probed.joined, 16_000, 1)
    loud = np.flatnonzero(np.abs(sound[0]) > 0.3)
    return start_s + loud[np.diff(loud, prepend=-9999) > 800] / 16_000


@pytest.mark.parametrize("seed", range(21))
def test_flashes_and_beeps_of_joined_pieces_are_within_one_frame(tmp_path, seed):
    random = np.random.default_rng(seed)

    def one_of(*options):
        return options[random.integers(len(options))]

    data, pieces, lasts_s = b"", random.integers(2, 6), 0
    for _ in range(pieces):
        rate, sound_rate = one_of(24, 25, 30, 50), one_of(32_000, 44_100, 48_000)
        count, flash = round(random.uniform(1, 1.6) * rate), round(random.uniform(0.12, 0.5) * rate)
        size = tuple((2 * random.integers(24, 60, 2)).tolist())
        sound = clicks(count / rate + random.uniform(-0.4, 0.4), [flash / rate], sound_rate)
        codec, channels = one_of(("aac", 1), ("aac", 2), ("aac", 6), ("mp2", 1), ("mp2", 2), ("ac3", 2), ("ac3", 6))
        data += piece(
            tmp_path / "piece.ts",
            [disc(size, i == flash) for i in range(count)],
            clock_s=one_of(1, 1, 1.6, 30, 4000, 90_000),
            rate=rate,
            options={"bf": one_of("0", "3")},
            sound=sound.repeat(channels, axis=0),
            sound_rate=sound_rate,
            sound_codec=codec,
        )
        lasts_s += count / rate
    (tmp_path / "joined.ts").write_bytes(data)

    probed = probe(str(tmp_path / "joined.ts"))
    assert np.diff(probed.pts_s).min() > 0.019
    assert probed.duration_s == pytest.approx(lasts_s, abs=0.05 * pieces)
    frames = list(FrameReader(probed).frames(range(len(probed.pts_s))))
    np.testing.assert_allclose([roundness(frame) for frame in frames], 1, atol=0.07)
    flashes_s = probed.pts_s[[frame.max() > 220 for frame in frames]]
    assert len(flashes_s) == pieces
    np.testing.assert_allclose(beeps_s(probed, probed.pts_s[0], probed.duration_s), flashes_s, atol=1 / 50, rtol=0)
    np.testing.assert_allclose(beeps_s(probed, flashes_s[-1] - 0.1, 0.3), flashes_s[-1:], atol=1 / 50, rtol=0)


@pytest.mark.parametrize("heard", [(0, 2), (1, 2), (0, 1, 2)])
@pytest.mark.parametrize(("name", "how"), [("x.ts", {}), ("x.vob", {"codec": "mpeg2video", "sound_codec": "ac3"})])
def test_a_piece_without_sound_does_not_get_that_of_another(tmp_path, heard, name, how):
    path, frames = tmp_path / name, [disc(SMALL)] * RATE
    sounds = [clicks(1, [0.4]) if number in heard else None for number in range(3)]
    path.write_bytes(b"".join(piece(path, frames, sound=sound, **how) for sound in sounds))
    probed = probe(str(path))
    found = beeps_s(probed, probed.pts_s[0], 3) - probed.pts_s[0]
    np.testing.assert_allclose(found, np.array(heard) + 0.4, atol=0.01)


@pytest.mark.parametrize(
    ("name", "pause_s", "with_sound"), [("x.ts", 12, True), ("x.ts", 3, False), ("x.mkv", 60, False)]
)
def test_a_picture_that_stands_still_is_no_jump_of_the_clock(tmp_path, name, pause_s, with_sound):
    times = np.arange(40) + (np.arange(40) >= 20) * pause_s * RATE
    sound = clicks(pause_s + 1.6, [times[30] / RATE]) if with_sound else None
    path = write(tmp_path / name, [disc(SMALL)] * 40, times=times.tolist(), sound=sound, sound_codec="mp2")
    probed = probe(str(path))
    np.testing.assert_allclose(probed.pts_s - probed.pts_s[0], times / RATE, atol=0.001)
    if with_sound:
        np.testing.assert_allclose(beeps_s(probed, probed.pts_s[20], 0.7), probed.pts_s[[30]], atol=0.01)


def test_sound_is_heard_on_both_sides_of_the_clocks_overflow(tmp_path):
    path = tmp_path / "x.ts"
    piece(path, [disc(SMALL)] * 4 * RATE, clock_s=2**33 / 90_000 - 2, sound=clicks(4, [0.4, 1.4, 3.4]))
    probed = probe(str(path))
    first_s = probed.pts_s[0]
    np.testing.assert_allclose(beeps_s(probed, first_s, 4) - first_s, [0.4, 1.4, 3.4], atol=0.01)
    np.testing.assert_allclose(beeps_s(probed, first_s + 1, 1) - first_s, [1.4], atol=0.01)
    np.testing.assert_allclose(beeps_s(probed, first_s + 3, 1) - first_s, [3.4], atol=0.01)


def test_frames_that_are_reordered_across_a_long_pause_keep_their_times(tmp_path):
    times = np.arange(24) + (np.arange(24) >= 6) * 12 * RATE
    path = write(tmp_path / "x.ts", [disc(SMALL)] * 24, times=times.tolist(), options={"bf": "3", "b_strategy": "0"})
    pts_s = probe(str(path)).pts_s
    np.testing.assert_allclose(pts_s - pts_s[0], times / RATE, atol=0.001)


@pytest.mark.parametrize("most_channels", [1, 2])
def test_sound_keeps_its_pitch_and_level_when_its_format_changes(tmp_path, most_channels):
    path, data = tmp_path / "x.ts", b""
    for second, (rate, channels) in enumerate([(48_000, 2), (32_000, 2), (48_000, 1), (44_100, 2)], 1):
        sound = 0.5 * tone(1, rate).repeat(channels, axis=0)
        data += piece(path, [disc(SMALL)] * RATE, second, sound_rate=rate, sound=sound, sound_codec="mp2")
    path.write_bytes(data)
    probed = probe(str(path))
    heard = read_sound(str(path), probed.pts_s[0], 4, probed.joined, max_channels=most_channels)
    middles = heard.reshape(-1, 48_000)[:, 12_000:36_000]
    np.testing.assert_allclose(middles.max(axis=1), 0.5, atol=0.02)
    np.testing.assert_array_equal(np.abs(np.fft.rfft(middles)).argmax(axis=1) * 2, 440)


@pytest.mark.parametrize(
    ("codec", "source", "ending"),
    [
        *(("libx264", "ts", ending) for ending in ("ts", "mp4", "mkv", "flv")),
        ("libx265", "ts", "ts"),
        ("libx265", "ts", "mkv"),
        ("libvpx", "webm", "webm"),
        ("libvpx-vp9", "webm", "webm"),
        ("libsvtav1", "webm", "webm"),
        ("mpeg2video", "ts", "ts"),
        ("mpeg4", "ts", "ts"),
        ("mjpeg", "avi", "avi"),
        ("prores_ks", "mov", "mov"),
    ],
)
def test_each_size_is_found_and_none_is_distorted(tmp_path, codec, source, ending):
    pixels = {"mjpeg": "yuvj420p", "prores_ks": "yuv422p10le"}.get(codec, "yuv420p")
    sources = [
        write(tmp_path / f"{count}.{source}", [disc(size)] * count, codec=codec, pixel_format=pixels)
        for count, size in [(5, (64, 96)), (20, (160, 96)), (6, (64, 96))]
    ]
    probed = probe(str(spliced(tmp_path / f"x.{ending}", sources)))
    assert [(part.start, part.width) for part in probed.parts] == [(0, 64), (5, 160), (25, 64)]
    assert (probed.width, probed.height) == (160, 96)
    for first in (0, 19, 27):
        for number, frame in enumerate(FrameReader(probed).frames(range(first, 31)), first):
            assert roundness(frame) == pytest.approx(1, abs=0.03)
            assert frame[:, :40].any() == (5 <= number < 25), number


@pytest.mark.parametrize(("codec", "ending"), [("libx264", "ts"), ("libx264", "mkv"), ("mpeg2video", "ts")])
def test_a_broadcast_may_switch_to_wide_pixels(tmp_path, codec, ending):
    sources = [
        write(tmp_path / f"{count}.ts", [disc((96, 72), aspect=aspect)] * count, codec=codec, sample_aspect=aspect)
        for count, aspect in [(5, Fraction(1)), (9, Fraction(4, 3))]
    ]
    probed = probe(str(spliced(tmp_path / f"x.{ending}", sources)))
    assert [(part.start, part.width) for part in probed.parts] == [(0, 96), (5, 128)]
    np.testing.assert_allclose([roundness(frame) for frame in FrameReader(probed).frames(range(14))], 1, atol=0.03)


@pytest.mark.parametrize(("name", "codec"), [("x.mp4", "libx264"), ("x.ts", "libx264"), ("x.webm", "libvpx-vp9")])
def test_no_key_frame_is_decoded_to_learn_that_the_size_stays(tmp_path, monkeypatch, name, codec):
    monkeypatch.delattr(_sizes, "new_decoder")
    noise = np.random.default_rng(0).integers(0, 256, (12, 48, 64, 3), np.uint8)
    assert len(probe(str(write(tmp_path / name, noise, codec=codec, gop=3))).parts) == 1


def test_matroska_files_that_were_joined_are_refused_and_not_interleaved(tmp_path):
    one = piece(tmp_path / "one.mkv", [disc(SMALL)] * 30, clock_s=0)
    assert len(probe(str(tmp_path / "one.mkv")).pts_s) == 30
    (tmp_path / "two.mkv").write_bytes(one + one)
    with pytest.raises(UnreadableVideoError, match="timestamps restart"):
        probe(str(tmp_path / "two.mkv"))
