"""The reader that the steps of a clip share gives the pixels of a plain one, within its memory."""

import numpy as np
import pytest

from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.shared_reader import SharedReader
from tests import videos


@pytest.mark.parametrize("room", [0, 7, 40, 200])
@pytest.mark.parametrize(("name", "codec"), [("a.mp4", "libx264"), ("a.ts", "libx264"), ("a.avi", "mpeg4")])
def test_no_plan_and_no_order_of_requests_changes_a_pixel(man, tmp_path, name, codec, room):
    probed = probe(
        str(videos.write(tmp_path / name, man[:120, :48, 64:128], codec=codec, options={"g": "40", "bf": "3"}))
    )
    frames, random = np.stack([*FrameReader(probed).frames(range(120))]), np.random.default_rng(room)
    reader = SharedReader(probed, 0, room * 64 * 48 * 1.5 / 2**20, export_fps=16)

    def choose():
        start = random.integers(119)
        return np.sort(random.integers(start, min(120, start + random.integers(1, 60)), 12))

    for turn in range(30):
        if turn % 3 == 0:
            reader.plan_span(choose(), choose())
        if turn == 15:
            list(reader.iter_watched_frames(np.array([0, 119]), (8, 8), lambda *_: None))
        one, other = choose(), choose()
        assert np.array_equal([*reader.frames(one, choose() if turn % 2 else ())], frames[one])
        if turn % 10 == 0:
            both = zip(reader.frames(one), reader.frames(other), strict=True)
            assert np.array_equal([*both], frames[np.column_stack([one, other])])
        assert len(reader.kept) <= room


@pytest.mark.parametrize(
    "how",
    [
        {"codec": "mjpeg", "pixel_format": "yuvj420p"},
        {"codec": "png", "pixel_format": "rgba"},
        {"codec": "png", "pixel_format": "gray"},
        {"tags": {"color_range": 2, "colorspace": 1}},
        {"pixel_format": "yuv420p10le", "tags": {"color_trc": 18, "color_primaries": 9, "colorspace": 9}},
    ],
)
def test_frames_from_memory_keep_their_colours(man, tmp_path, monkeypatch, how):
    probed = probe(str(videos.write(tmp_path / "a.mov", man[:3], **how)))
    reader, frames = SharedReader(probed, 0, 1), [*FrameReader(probed).frames(range(3))]
    list(reader.frames([2], keep=range(3)))
    monkeypatch.delattr(FrameReader, "decode_frames")
    assert np.array_equal([*reader.frames(range(3))], frames)
