"""Playlists and folders of frames, against the pictures and clicks that they were made of."""

import filecmp
import os
import re
import resource
import shutil
from fractions import Fraction

import av
import cv2
import numpy as np
import pytest
from PIL import Image

from faceloom.builder.forecast.pixel_rate import read_pixel_rate
from faceloom.storage.disk_space import find_disk_fault
from faceloom.storage.storage_errors import TooLarge
from faceloom.video.audio.voice_reader import list_voice_sources, read_voice_audio
from faceloom.video.containers import open_footage
from faceloom.video.damage.decoding import DamageInspection
from faceloom.video.errors import UnreadableVideoError
from faceloom.video.files.length import read_local_duration_s
from faceloom.video.frame_reader import FrameReader
from faceloom.video.playlists.discovery import (
    RefusedComposite,
    find_frame_sequences,
    find_playlists,
    has_numbered_frames,
)
from faceloom.video.playlists.scratch_container import read_gaps, read_identity
from faceloom.video.playlists.sources import assemble_composite, measure_length_s
from faceloom.video.probe import probe
from tests import recordings, videos
from tests.s3 import BUCKET

FMP4 = {"hls_segment_type": "fmp4"}
SINGLE = {"hls_flags": "single_file"}
APART = {"var_stream_map": "v:0,agroup:a a:0,agroup:a", "master_pl_name": "talk.m3u8"}
HEVC = {"codec": "libx265", "options": {"x265-params": "qp=4:scenecut=0:open-gop=0"}}
HEAD = "#EXTM3U\n#EXT-X-TARGETDURATION:1\n"
ALL, WITHOUT_SECOND = [*range(40)], [*range(10), *range(20, 40)]


def write_hls(folder, muxing=None, size=(48, 64), **how):
    """Four segments of one second and ten frames, with a click at frame 35."""
    folder.mkdir(exist_ok=True, parents=True)
    muxing = {"hls_time": "1", "hls_list_size": "0"} | (muxing or {})
    frames = [videos.numbered(number, *size) for number in ALL]
    how = {"options": {"sc_threshold": "0", "b_strategy": "0"}, "sound": videos.clicks(4, [3.5])} | how
    name = "track%v.m3u8" if "var_stream_map" in muxing else "talk.m3u8"
    videos.write(folder / name, frames, rate=10, gop=10, container_options=muxing, **how)
    return folder / "talk.m3u8"


def list_segments(*names):
    return HEAD + "".join(f"#EXTINF:1,\n{name}\n" for name in names)


def write_frames(folder, numbers=range(20), name="{}.png"):
    folder.mkdir(exist_ok=True)
    for place, number in enumerate(numbers):
        Image.fromarray(videos.numbered(place, 47, 63)).save(folder / name.format(number), quality=95)


def find_all(folder):
    return list(find_playlists(folder, [str(each.relative_to(folder)) for each in folder.rglob("*.m3u8")]))


@pytest.fixture
def join(tmp_path_factory):
    def join(path, max_bytes=1 << 30):
        target = tmp_path_factory.mktemp("scratch") / "copy"
        assemble_composite(str(path), target, max_bytes)
        assert list(target.parent.iterdir()) == [target]
        return probe(str(target))

    return join


def check_frames(probed, numbers, gaps=(), rate=10):
    assert (probed.pts_s - probed.pts_s[0]) * rate == pytest.approx(numbers, abs=1e-3)
    for first in (0, len(numbers) // 2 + 1, len(numbers) - 3):
        frames = FrameReader(probed).frames(range(first, len(numbers)))
        assert list(map(videos.number_of, frames)) == [number % 40 for number in numbers[first:]]
    with open_footage(probed.path) as container:
        assert [tuple(round((at - probed.pts_s[0]) * rate) for at in gap) for gap in read_gaps(container)] == [*gaps]
    spans = DamageInspection(probe(probed.path, salvage=True), 3, len(numbers) - 1).finish()
    damaged = (np.reshape(spans, (-1, 2)) - probed.pts_s[0]) * rate
    assert all(any(start < before + 1.5 < stop for start, stop in damaged) for before, _ in gaps)
    assert gaps or not len(damaged)


def check_click(probed, at_s=3.5, within_s=0.003):
    sound = read_voice_audio(probed, next(iter(list_voice_sources(probed))), probed.pts_s[0] + at_s - 0.4, 0.8, 48_000)
    assert videos.first_click_s(sound) == pytest.approx(0.4, abs=within_s)


@pytest.mark.parametrize(
    ("muxing", "how"),
    [
        *((each, {}) for each in ({}, FMP4, SINGLE, FMP4 | SINGLE, APART, FMP4 | APART)),
        (FMP4 | APART, HEVC),
        (APART, HEVC),
    ],
)
def test_a_playlist_is_one_source(tmp_path, join, muxing, how):
    path = write_hls(tmp_path, muxing, **how)
    (found,) = find_all(tmp_path)
    assert (found.key, set(found.files)) == ("talk.m3u8", {each.name for each in tmp_path.iterdir()})
    assert (read_local_duration_s(str(path), 90), read_pixel_rate(str(path))) == pytest.approx((4, 48 * 64 * 10))
    check_frames(probed := join(path), ALL)
    check_click(probed)


@pytest.mark.parametrize(("muxing", "name"), [({}, "talk1.ts"), (FMP4, "talk1.m4s"), (APART, "track01.ts")])
@pytest.mark.parametrize("fault", ["missing", "page", "cut off", "pipe"])
def test_a_bad_segment_costs_only_its_second(tmp_path, join, muxing, name, fault):
    path, segment = write_hls(tmp_path, muxing), tmp_path / name
    data = segment.read_bytes()
    segment.unlink()
    assert name in find_all(tmp_path)[0].note
    if fault == "pipe":
        os.mkfifo(segment)
    elif fault != "missing":
        segment.write_bytes(b"<html>404</html>" if fault == "page" else data[: len(data) // 2 | 1])
    check_frames(probed := join(path), WITHOUT_SECOND, [(9, 20)])
    check_click(probed)


@pytest.mark.parametrize("muxing", [{}, FMP4])
@pytest.mark.parametrize("sound_rate", [48_000, 44_100])
def test_clock_size_and_audio_may_change_at_a_discontinuity(tmp_path, join, muxing, sound_rate):
    other = {"options": {"sc_threshold": "0", "bf": "0"}, "sound": videos.clicks(4, [3.5], sound_rate)}
    paths = (
        write_hls(tmp_path / "a", muxing, sound_rate=sound_rate, **other),
        write_hls(tmp_path / "b", muxing, (96, 128)),
    )
    texts = [re.sub("talk|init", rf"{each.parent.name}/\g<0>", each.read_text()) for each in paths]
    (path := tmp_path / "all.m3u8").write_text("#EXT-X-DISCONTINUITY\n".join(texts).replace("#EXT-X-ENDLIST", ""))
    if muxing and sound_rate != 48_000:
        with pytest.raises(UnreadableVideoError, match="changes its audio format after 4"):
            join(path)
        return
    check_frames(probed := join(path), [*range(80)])
    assert [(part.start, part.width) for part in probed.parts] == [(0, 64), (40, 128)]
    check_click(probed)
    check_click(probed, 7.5, 0.012)  # audio is joined in whole packets


def test_rotation_is_kept(tmp_path, join):
    path = write_hls(tmp_path, FMP4, sound=None)
    videos.rotate(tmp_path / "init.mp4", 90)
    assert join(path).width == 48


def test_frames_that_need_a_missing_segment_are_left_out(tmp_path, join):
    path = write_hls(tmp_path, options={"x264-params": "open-gop=1:scenecut=0:b-adapt=0:bframes=3"})
    (tmp_path / "talk1.ts").unlink()
    check_frames(join(path), [*range(9), *range(20, 40)], [(8, 20)])


def test_segments_may_count_their_packets_anew(tmp_path, join):
    for second in (0, 2, 3):
        recordings.piece(
            tmp_path / f"{second}.ts", [videos.numbered(10 * second + n) for n in range(10)], 5 + second, 10
        )
    (path := tmp_path / "a.m3u8").write_text(list_segments(*(f"{second}.ts" for second in range(-1, 6))))
    check_frames(join(path), WITHOUT_SECOND, [(9, 20)])
    assert measure_length_s(str(path)) == 4


def test_packed_audio_has_the_time_in_its_tag(tmp_path, join):
    path = write_hls(tmp_path, APART)
    for segment in tmp_path.glob("track1*.ts"):
        with av.open(str(segment), format="mpegts") as container:
            packets = list(container.demux())
        owned = b"com.apple.streaming.transportStreamTimestamp\0" + packets[0].pts.to_bytes(8)
        segment.write_bytes(b"ID3\4\0\0\0\0\0\x3fPRIV\0\0\0\x35\0\0" + owned + b"".join(map(bytes, packets[:-1])))
    (tmp_path / "track11.ts").unlink()
    check_click(join(path))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_playlist_is_read_as_tools_save_it(tmp_path, join, encoding):
    write_hls(tmp_path / "sub")
    for number, name in enumerate(["a é.TS", "sub/b.jpg", "c%20.ts?n=1", "sub/12:00"]):
        disguise = b"GIF89a" * 9 if name.endswith("jpg") else b""
        (tmp_path / name).write_bytes(disguise + (tmp_path / f"sub/talk{number}.ts").read_bytes() + b"\4" * 4)
    text = list_segments("./a%20%C3%A9.TS?from=/../../x", "sub\\b.jpg ", "c%20.ts?n=1", "sub/12:00")
    (path := tmp_path / "A.M3U8").write_text(text, encoding, newline="\r\n")
    check_frames(join(path), ALL)


def test_the_best_variant_that_is_there_is_read(tmp_path, join):
    text = "#EXTM3U\n"
    for width in (64, 160, 96, 128):
        write_hls(tmp_path / str(width), size=(48, width), sound=None)
        text += f'#EXT-X-STREAM-INF:CODECS="avc1.4d401f,mp4a.40.2",RESOLUTION={width}x48\n{width}/talk.m3u8\n'
    (path := tmp_path / "master.m3u8").write_text(text)
    for segment in (*tmp_path.glob("160/*.ts"), *tmp_path.glob("128/*[123].ts")):
        segment.unlink()
    (found,) = find_all(tmp_path)
    assert {"64/talk0.ts", "128/talk0.ts"} < set(found.unused)
    assert join(path).width == 96


OUTSIDE = ["../x.ts", "a/../../x.ts", "%2e%2e/x.ts", "..\\x.ts", "ROOT/x.ts", "file:ROOT/x.ts", "link.ts", "up/x.ts"]
REFUSED = [
    *((list_segments("a.ts", name), "outside its folder") for name in (*OUTSIDE, "memory://x.ts")),
    ('#EXT-X-MAP:URI="../x.ts"\n' + list_segments("a.ts"), "outside its folder"),
    ("#EXT-X-STREAM-INF:BANDWIDTH=1\n../x.ts", "outside its folder"),
    ("#EXT-X-STREAM-INF:BANDWIDTH=1\na.m3u8", "another master"),
    ('#EXT-X-KEY:METHOD=AES-128,URI="key"\n' + list_segments("a.ts"), "is encrypted"),
    ('#EXT-X-MAP:URI="gone.mp4"\n' + list_segments("a.ts"), "EXT-X-MAP"),
    (list_segments(*["a.ts"] * 101), "repeats a segment"),
    (list_segments("gone.ts"), "refers to no segment"),
    (HEAD + "#EXTINF:nan,\na.ts", "a number is expected"),
    (HEAD + "#EXTINF:999999,\na.ts", "longer than"),
]


@pytest.mark.parametrize(("text", "reason"), REFUSED, ids=[reason for _, reason in REFUSED])
def test_a_refusal_names_its_cause(tmp_path, join, text, reason):
    (folder := tmp_path / "in").mkdir()
    (tmp_path / "x.ts").touch()
    (folder / "a.ts").touch()
    (folder / "link.ts").symlink_to(tmp_path / "x.ts")
    (folder / "up").symlink_to(tmp_path)
    (path := folder / "a.m3u8").write_text(text.replace("ROOT", str(tmp_path)))
    (refused,) = find_playlists(folder, [path.name])
    assert reason in refused.reason
    assert measure_length_s(str(path)) is None
    with pytest.raises(UnreadableVideoError, match=reason):
        join(path)


def test_a_players_list_is_no_source(tmp_path):
    (tmp_path / "a.mp4").touch()
    (tmp_path / "list.m3u8").write_text("#EXTM3U\n#EXTINF:4,A talk\na.mp4\n")
    assert not find_all(tmp_path)


@pytest.mark.parametrize("place", ["zip", "tar", "gztar", "s3"])
def test_the_place_of_the_files_changes_nothing(tmp_path, join, request, place):
    write_hls(folder := tmp_path / "in", FMP4)
    write_frames(folder)
    (folder / "talk1.m4s").unlink()
    (folder / "7.png").write_bytes(b"")
    if place == "s3":
        client, root = request.getfixturevalue("s3").client(), f"s3://{BUCKET}/in"
        for file in folder.iterdir():
            client.put_object(Bucket=BUCKET, Key=f"in/{file.name}", Body=file.read_bytes())
    else:
        root = shutil.make_archive(str(tmp_path / "all"), place, folder) + "!"
    for name in ("talk.m3u8", "{n}.png@25fps"):
        here, there = str(folder / name), f"{root}/{name}"
        assert filecmp.cmp(join(here).path, join(there).path, shallow=False)
        assert (measure_length_s(here), read_pixel_rate(here)) == (measure_length_s(there), read_pixel_rate(there))
        with pytest.raises(TooLarge):
            join(there, 1000)
        with pytest.raises(FileNotFoundError):
            join(f"{root}/gone/{name}")


@pytest.mark.parametrize(
    ("name", "numbers"),
    [
        ("{:08d}.png", range(20)),
        ("take2_{}_512.JPG", range(95, 115)),
        ("frame ({}).webp", range(1, 100, 5)),
        ("{}ms.bmp", [round(number * 33.367) for number in range(20)]),
        ("a.{}.tif", range(20)),
    ],
)
def test_numbered_pictures_are_one_source(tmp_path, join, name, numbers):
    write_frames(tmp_path / "clip", numbers, name)
    (found,) = find_frame_sequences(
        [f"clip/{each.name}" for each in tmp_path.glob("clip/*")] + ["clip/cover1.png"], 29.97
    )
    assert (found.key, found.note) == ("clip", "")
    check_frames(probed := join(path := str(tmp_path / found.name)), ALL[:20], rate=30_000 / 1001)
    assert (read_local_duration_s(path, 90), read_pixel_rate(path)) == pytest.approx(
        (20 * 1001 / 30_000, 47 * 63 * 29.97)
    )
    assert (probed.width, probed.height) == (63, 47)


@pytest.mark.parametrize(
    ("suffix", "stored", "shown"),
    [
        ("png", np.uint16([40, 90, 220]) * 257, (220, 90, 40)),
        ("tif", np.uint16([40, 90, 220]) * 257, (220, 90, 40)),
        ("tif", np.uint16([90]) * 257, (90, 90, 90)),
        ("png", np.uint8([0, 0, 255, 128]), (255, 127, 127)),
        ("jpg", np.uint8([10, 90, 245]), (245, 90, 10)),
    ],
)
def test_frames_keep_their_colours(tmp_path, join, suffix, stored, shown):
    cv2.imwrite(str(tmp_path / f"0.{suffix}"), np.tile(stored, (17, 1281, 1)))  # untagged video this wide is BT.709
    (frame,) = FrameReader(join(tmp_path / f"{{n}}.{suffix}@25fps")).frames([0])
    assert np.abs(frame - np.array(shown)).max() <= 2


@pytest.mark.parametrize("suffix", ["png", "jpg", "webp"])
def test_a_missing_or_damaged_frame_is_a_gap(tmp_path, join, suffix):
    write_frames(tmp_path, name=f"{{}}.{suffix}")
    (tmp_path / f"4.{suffix}").unlink()
    os.truncate(cut := tmp_path / f"9.{suffix}", cut.stat().st_size - 30)
    check_frames(join(tmp_path / f"{{n}}.{suffix}@10fps"), sorted({*range(20)} - {4, 9}), [(3, 5), (8, 10)])


def test_the_identity_of_frames_is_their_bytes_and_rate(tmp_path, join):
    write_frames(tmp_path)
    write_frames(tmp_path, range(5, 25), "b{}.png")
    write_frames(tmp_path, range(20, 0, -1), "c{}.png")
    names = "{n}.png@25fps", "b{n}.png@25fps", "c{n}.png@25fps", "{n}.png@30fps"
    first, *others = (read_identity(join(tmp_path / name).path) for name in names)
    assert [each == first for each in others] == [True, False, False]


def test_photos_are_no_frames(tmp_path, join):
    photos = [f"IMG_{number:04d}.JPG" for number in range(50)]
    assert not has_numbered_frames([*photos, "1.png", "2.png"])
    for names in (photos, [f"{number**2}.jpg" for number in range(50)]):
        assert [type(each) for each in find_frame_sequences(names, 25)] == [RefusedComposite]
    for number in range(20):
        Image.new("RGB", (20 + number % 3, 20)).save(tmp_path / f"{number}.jpg")
    with pytest.raises(UnreadableVideoError, match="different sizes"):
        join(tmp_path / "{n}.jpg@25fps")


def test_a_joined_playlist_is_shown_as_its_header_says(tmp_path, join):
    hlg = {"color_primaries": 9, "color_trc": 18, "colorspace": 9}
    playlist = write_hls(tmp_path, FMP4 | APART, codec="libvpx-vp9", options={}, tags=hlg, sample_aspect=Fraction(3, 4))
    header = videos.orient(tmp_path / "init_0.mp4", (0, 1, 1, 0))
    whole = tmp_path / "whole.mp4"
    whole.write_bytes(b"".join(each.read_bytes() for each in [header, *sorted(tmp_path.glob("track0*.m4s"))]))
    joined = join(playlist)
    assert (joined.width, joined.hdr, joined.mirrored) == (joined.height, "hlg", True)
    assert np.array_equal(*(next(FrameReader(each).frames([25])) for each in (joined, probe(str(whole)))))


@pytest.mark.parametrize("name", ["talk.m3u8", "{n}.png@10fps"])
def test_a_scratch_file_that_cannot_be_written_is_a_disk_fault(tmp_path, join, name):
    write_hls(tmp_path)
    write_frames(tmp_path)
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (500, limits[1]))
    try:
        with pytest.raises(OSError, match="File too large") as raised:
            join(tmp_path / name)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert find_disk_fault(raised.value).filename
