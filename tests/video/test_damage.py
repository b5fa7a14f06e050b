"""Of a damaged file, only frames are used that equal those of the whole file, and little else is lost."""

from functools import cache

import av
import numpy as np
import pytest

from faceloom.video.audio.voice_reader import read_voice_audio
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.errors import TruncatedVideoError
from faceloom.video.files.length import read_video_duration_s
from faceloom.video.probe import probe
from tests.damage import CLICKS_S, FPS, FRAMES, GROUP, RATE, damage_at_random, list_packets, play, salvage, write_film

CODECS, SUFFIXES = ("libx264", "libx265"), ("mp4", "mkv", "ts")


@pytest.fixture(scope="module")
def film(tmp_path_factory):
    @cache
    def write(suffix, codec="libx264", flags="faststart", open_groups=True, **how):
        path, options = tmp_path_factory.mktemp("film") / f"whole.{suffix}", {"movflags": flags}
        return write_film(path, codec, open_groups=open_groups, options=options, **how)

    return write


@cache
def frames_by_time(whole):
    return dict(zip([round(float(each), 3) for each in probe(str(whole)).pts_s], play(whole)[0], strict=True))


def save(whole, data):
    path = whole.with_stem("damaged")
    path.write_bytes(data)
    return path


def zero(whole, *places):
    data = bytearray(whole.read_bytes())
    for at, size in places:
        data[at : at + size] = bytes(size)
    return save(whole, data)


def find_clicks(probed):
    sound = read_voice_audio(probed, VoiceSource(), probed.pts_s[0], 4, RATE)[0]
    return [sound[round((time_s - 0.2) * RATE) :][: RATE // 2].argmax() / RATE for time_s in CLICKS_S[2:]]


def check(whole, path, least, pieces=1):
    used, spans = salvage(path, pieces)
    assert used.items() <= frames_by_time(whole).items()
    assert len(used) >= least
    return spans


@pytest.mark.parametrize("codec", CODECS)
@pytest.mark.parametrize("suffix", SUFFIXES)
def test_used_frames_are_exact_wherever_ffmpeg_reports_random_damage(film, tmp_path, codec, suffix):
    whole, rng, reported = film(suffix, codec), np.random.default_rng(60), 0
    assert salvage(whole, 3) == (frames_by_time(whole), [])
    for trial in range(8):
        path = damage_at_random(whole, tmp_path / f"{trial}.{suffix}", rng)
        frames, is_reported = play(path)
        if is_reported:
            reported += 1
            check(whole, path, len(frames) - 3 * GROUP, pieces=1 + trial % 3)
    assert reported >= 3


@pytest.mark.parametrize("suffix", SUFFIXES)
def test_damage_at_the_very_start_and_further_on_moves_no_time(film, suffix):
    whole = film(suffix)
    packets = list_packets(whole)
    path = zero(whole, (packets[0][0] + (0 if suffix == "mp4" else 1500), 400), (packets[52][0], 400))
    first, *_ = check(whole, path, FRAMES - 3 * GROUP)
    assert first[0] == probe(str(whole)).pts_s[0]


def test_damage_in_an_open_group_ends_at_the_next_key_frame(film):
    whole = film("mp4", "libx265")
    packets = list_packets(whole)
    key = [number for number, each in enumerate(packets) if each[2]][3]
    ((_, stop_s),) = check(whole, zero(whole, (packets[key + 4][0], 400)), FRAMES - 2 * GROUP)
    assert stop_s == pytest.approx(4 * GROUP / FPS)


def test_zeros_inside_a_frame_are_found_without_a_report(film):
    whole = film("mp4", "libx265")
    at, size, _ = [each for each in list_packets(whole) if each[2]][3]
    path = zero(whole, (at + size // 2, 64))
    assert not play(path)[1]
    assert check(whole, path, FRAMES - 2 * GROUP)


@pytest.mark.parametrize("preallocated", [False, True])
@pytest.mark.parametrize(
    ("kind", "states_end"),
    [
        (("mp4", "libx265"), True),
        (("mkv", "libx265"), True),
        (("ts", "libx265"), False),
        (("avi", "mpeg4"), True),
        (("mp4", "libx264", "frag_keyframe+empty_moov"), False),
    ],
)
def test_a_cut_off_file_is_used_up_to_the_cut(film, kind, states_end, preallocated):
    whole = film(*kind)
    (at, size, _), data = list_packets(whole)[61], whole.read_bytes()
    (span,) = check(whole, save(whole, data[: at + size // 2].ljust(preallocated * len(data), b"\0")), 52)
    assert not states_end or span[1] == pytest.approx(FRAMES / FPS, abs=0.1)


def test_without_salvage_a_cut_off_file_is_refused(film):
    with pytest.raises(TruncatedVideoError):
        probe(str(save(film("mp4"), film("mp4").read_bytes()[:50_000])))


def test_an_avi_file_ends_where_it_has_lost_count_of_its_frames(film):
    whole = film("avi", "mpeg4")
    assert check(whole, zero(whole, (list_packets(whole)[50][0] - 20, 40)), 40, pieces=3)


def test_a_transport_stream_goes_on_behind_a_long_run_of_zeros(film):
    whole = film("ts")
    data, at = whole.read_bytes(), list_packets(whole)[40][0] + 100
    assert check(whole, save(whole, data[:at] + bytes(200_000) + data[at + 900 :]), FRAMES - 2 * GROUP)


def test_missing_groups_are_damage(film):
    whole = film("mkv", ticks=(*range(48), *range(72, 124)), open_groups=False)
    assert np.ravel(check(whole, whole, FRAMES)) - probe(str(whole)).pts_s[0] == pytest.approx([48 / FPS, 72 / FPS])


@pytest.mark.parametrize(
    "how",
    [
        {"suffix": "mp4", "ticks": (*range(30), *range(50, 68), *range(90, 142)), "open_groups": False},
        {"suffix": "mp4", "ticks": tuple(np.random.default_rng(0).choice([1, 1, 1, 2], FRAMES).cumsum().tolist())},
        {"suffix": "mp4", "shape": ":intra-refresh=1:bframes=0"},
        {"suffix": "mp4", "ticks": range(-17, 83)},
        {"suffix": "mpg", "codec": "mpeg2video"},
        {"suffix": "avi"},
    ],
    ids=["pauses", "variable rate", "intra refresh", "edit list", "dvd", "avi"],
)
def test_whole_files_raise_no_alarm(film, how):
    assert salvage(film(**how), 4) == (frames_by_time(film(**how)), [])


@pytest.mark.parametrize("codec", CODECS)
def test_joined_recordings_and_a_start_within_a_group_are_no_damage(film, codec):
    whole = film("ts", codec)
    data = whole.read_bytes()
    assert not check(whole, save(whole, data[list_packets(whole)[15][0] + 188 :]), FRAMES - 2 * GROUP)
    used, spans = salvage(save(whole, data * 2))
    assert ([*used.values()], spans) == (play(whole)[0] * 2, [])


def test_a_change_of_rate_at_a_joint_is_no_damage(film):
    data, slow = film("ts").read_bytes(), film("ts", ticks=range(0, 2 * FRAMES, 2)).read_bytes()
    assert not salvage(save(film("ts"), data + slow + data))[1]


@pytest.mark.parametrize("suffix", SUFFIXES)
@pytest.mark.parametrize("size", [20, 3000])
def test_audio_stays_in_sync_behind_damage(film, suffix, size):
    whole = film(suffix)
    packets = list_packets(whole, "audio")
    path = zero(whole, (packets[len(packets) // 5][0] + {"mp4": 0, "mkv": 4, "ts": 400}[suffix], size))
    assert find_clicks(probe(str(path), salvage=True)) == pytest.approx(find_clicks(probe(str(whole))), abs=0.002)
    assert av.logging.get_level() is None


@pytest.mark.parametrize("bit", [(0, 4), (1, 0x55), (2, 0x10)], ids=["hours", "an hour", "seconds"])
@pytest.mark.parametrize(
    ("kind", "number", "fields"),
    [
        ("video", 37, [9]),
        ("video", 37, [14]),
        ("video", 37, [9, 14]),
        ("video", 45, [9, 14]),
        ("video", -3, [9]),
        ("video", -1, [9]),
        ("audio", 4, [9]),
    ],
)
def test_a_scrambled_time_moves_neither_the_end_nor_the_audio(film, kind, number, fields, bit):
    whole = film("ts")
    data = bytearray(whole.read_bytes())
    header = data.index(b"\0\0\1" + (b"\xe0" if kind == "video" else b"\xc0"), list_packets(whole, kind)[number][0])
    for field in fields:  # the time of presentation, and of decoding
        data[header + field + bit[0]] ^= bit[1]
    path = save(whole, data)
    check(whole, path, FRAMES - 2 * GROUP, pieces=2)
    probed = probe(str(path), salvage=True)
    assert [probed.duration_s, read_video_duration_s(str(path))] == pytest.approx([4, 4], abs=0.25)
    assert find_clicks(probed) == pytest.approx(find_clicks(probe(str(whole))), abs=0.002)


def test_one_lost_frame_of_audio_moves_nothing(tmp_path):
    whole = write_film(tmp_path / "whole.ts", "libx264", options={"pes_payload_size": "0"})
    data, at = whole.read_bytes(), list_packets(whole, "audio")[40][0]
    probed = probe(str(save(whole, data[:at] + data[at + 188 :])), salvage=True)
    assert find_clicks(probed) == pytest.approx(find_clicks(probe(str(whole))), abs=0.002)
