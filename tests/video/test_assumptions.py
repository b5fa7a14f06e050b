"""What a player assumes: colours without tags, and a ground behind what is transparent."""

import av
import numpy as np
import pytest

from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from tests.videos import write

RED = (200, 40, 40)
BT601, BT709 = (0.299, 0.114), (0.2126, 0.0722)  # the shares of red and blue in luma


@pytest.mark.parametrize(
    ("size", "matrix", "how"),
    [
        ((1280, 720), BT709, {}),
        ((720, 1280), BT709, {}),
        ((1280, 536), BT709, {}),
        ((960, 720), BT709, {}),
        ((1280, 720), BT709, {"options": {"x264-params": "tff=1"}}),
        ((1024, 576), BT601, {}),
        ((480, 640), BT601, {}),
        ((1280, 720), BT601, {"tags": {"colorspace": 6}}),
        ((1280, 720), BT601, {"tags": {"colorspace": 6}, "options": {"x264-params": "tff=1"}}),
        ((320, 240), BT709, {"tags": {"colorspace": 1}}),
    ],
)
def test_the_size_tells_the_colours_unless_a_tag_does(tmp_path, size, matrix, how):
    (red, green, blue), (kr, kb) = np.array(RED) / 255, matrix
    luma = kr * red + (1 - kr - kb) * green + kb * blue
    codes = np.round([16 + 219 * luma, 128 + 112 * (blue - luma) / (1 - kb), 128 + 112 * (red - luma) / (1 - kr)])
    width, height = size
    planes = codes.astype(np.uint8).repeat(np.array([4, 1, 1]) * width * height // 4).reshape(-1, width)
    frame = av.VideoFrame.from_ndarray(planes, format="yuv420p")
    path = write(tmp_path / "x.mp4", [planes[:height]], picture=lambda _: frame, **how)
    (read,) = FrameReader(probe(str(path))).frames([0])
    np.testing.assert_allclose(read[100, 100], RED, atol=3)


@pytest.mark.parametrize(
    ("name", "codec", "pixel_format"),
    [
        ("x.webm", "libvpx", "yuva420p"),
        ("x.webm", "libvpx-vp9", "yuva420p"),
        ("x.mov", "prores_ks", "yuva444p10le"),
        ("x.mov", "qtrle", "argb"),
        ("x.mov", "png", "rgba"),
        ("x.mkv", "ffv1", "yuva420p"),
        ("x.avi", "utvideo", "gbrap"),
    ],
)
@pytest.mark.parametrize("opacities", [(0, 128, 255), (255, 255, 255)])
def test_what_is_transparent_shows_white(tmp_path, name, codec, pixel_format, opacities):
    frame = np.array([[(*RED, opacity) for opacity in opacities]], np.uint8).repeat(32, 0).repeat(32, 1)
    options = {"auto-alt-ref": "0"} if codec == "libvpx" else None
    path = write(tmp_path / name, [frame] * 16, codec=codec, pixel_format=pixel_format, options=options)
    reader, share = FrameReader(probe(str(path))), np.array(opacities)[:, None] / 255
    for index in (0, 15):
        (read,) = reader.frames([index])
        np.testing.assert_allclose(read[16, 16::32], share * RED + (1 - share) * 255, atol=4)
    assert reader.transparent == (0 in opacities)
