"""A frame is the same wherever in the file a reading begins."""

import cv2
import numpy as np
import pytest

from faceloom.video import frame_skipping
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.shared_reader import SharedReader
from tests.video.packets import record_packets
from tests.videos import numbered, write


def pan(frames):
    """A texture that moves, so that each frame differs and is predicted from others."""
    texture = cv2.resize(np.random.default_rng(0).integers(0, 256, (8, 60, 3), np.uint8), (4 * frames, 64))
    return [texture[:, left : left + 256] for left in range(frames)]


INTRA_REFRESH = {"x264-params": "keyint=20:intra-refresh=1:bframes=0", "preset": "medium", "crf": "23"}


@pytest.mark.parametrize(
    ("name", "codec", "options"),
    [
        ("intra_refresh.mp4", "libx264", INTRA_REFRESH),
        ("open_gop.mkv", "libx264", {"x264-params": "open-gop=1:b-adapt=0", "crf": "23"}),
        ("mpeg2.mpg", "mpeg2video", {"g": "15", "bf": "2"}),
        ("mpeg4.ts", "mpeg4", None),
        ("intra_refresh.ts", "libx264", INTRA_REFRESH),
        ("open_gop.ts", "libx264", {"x264-params": "open-gop=1:b-adapt=0", "crf": "23"}),
    ],
)
def test_a_reading_may_begin_at_any_frame(tmp_path, name, codec, options):
    probed = probe(str(write(tmp_path / name, pan(120), rate=30, codec=codec, options=options)))
    in_order = list(FrameReader(probed).frames(range(120)))
    wrong = [i for i, frame in enumerate(in_order) if not np.array_equal(next(FrameReader(probed).frames([i])), frame)]
    assert wrong == []


@pytest.mark.parametrize(
    ("name", "codec"), [("x.mp4", "libx264"), ("x.ts", "libx264"), ("x.ts", "mpeg4"), ("x.mpg", "mpeg2video")]
)
def test_a_late_frame_is_read_without_decoding_the_start(tmp_path, monkeypatch, name, codec):
    probed = probe(str(write(tmp_path / name, pan(400), codec=codec)))
    packets = record_packets(monkeypatch)
    next(FrameReader(probed).frames([380]))
    assert 0 < len(packets) < 150


def read_in_turn(probed, indices):
    reader = SharedReader(probed, 0, 0)
    return [next(reader.frames([index])) for index in indices]


def read_as_runs(probed, indices):
    return [*FrameReader(probed).iter_frame_runs(np.array(indices)[:, None])]


@pytest.mark.parametrize(
    ("read", "options"),
    [
        (read_in_turn, INTRA_REFRESH),
        (read_in_turn, {"x264-params": "keyint=infinite:scenecut=0"}),
        (read_as_runs, INTRA_REFRESH),
    ],
    ids=["intra refresh", "one key frame", "thumbnails"],
)
def test_scattered_frames_take_about_one_pass_if_there_is_no_key_frame_to_seek_to(tmp_path, monkeypatch, read, options):
    probed = probe(str(write(tmp_path / "a.mp4", pan(900), rate=5, options=options)), salvage=True)
    indices = range(10, 900, 40)
    expected = [*FrameReader(probed).frames(indices)]
    packets = record_packets(monkeypatch)
    assert np.array_equal(read(probed, indices), expected)
    assert 890 < len(packets) < 2 * 900


def test_a_reader_that_cannot_seek_keeps_its_decoder_however_far_the_next_frame_is(tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.video.shared_reader._LOOKAHEAD_FRAMES", 20)
    probed = probe(str(write(tmp_path / "a.mp4", pan(900), rate=5, options=INTRA_REFRESH)), salvage=True)
    packets = record_packets(monkeypatch)
    read_in_turn(probed, range(10, 900, 40))
    assert 890 < len(packets) < 2 * 900


@pytest.mark.parametrize("first", [30, 74, 75, 76, 420, 450])
def test_a_transport_stream_is_decoded_from_the_nearest_key_frame_at_the_first_try(tmp_path, monkeypatch, first):
    frames = [numbered(at % 40) for at in range(460)]
    probed = probe(str(write(tmp_path / "a.ts", frames, gop=75, options={"sc_threshold": "0"})))
    expected = list(FrameReader(probed).frames(range(460)))[first : first + 4]
    decoded, packets_for = [], frame_skipping._seek_packets
    monkeypatch.setattr(frame_skipping, "_seek_packets", lambda *a: (decoded.append(p) or p for p in packets_for(*a)))
    monkeypatch.delattr(FrameReader, "decode_sequentially")
    np.testing.assert_array_equal(list(FrameReader(probed).frames(range(first, first + 4))), expected)
    assert len(decoded) < first % 75 + 10
