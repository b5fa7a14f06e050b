"""Crops that are cut in YUV have the colours and the place that the standards give them, in every trainer's decoder."""

from dataclasses import replace

import av
import cv2
import numpy as np
import pytest

from faceloom.curation.crop.planes import FrameCropper
from faceloom.curation.crop.window import CropWindow
from faceloom.shards.video import decode_video
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from tests import videos
from tests.exports.numbered_footage import CROP, HEIGHT, WIDTH, dataset_of, export

BT601, BT709 = (0.299, 0.114), (0.2126, 0.0722)


def scene(x, y):
    """RGB in [0, 1] at these places, in px from the corner."""
    return np.stack([0.65 + 0.3 * np.sin(x / 7), 0.4 + 0.2 * np.cos((x + y) / 9), 0.35 + 0.3 * np.sin(y / 7)], axis=-1)


def planes_of(colour_at, size, weights=BT601, full=False, step=(2, 2)):
    """As ITU-T H.273 defines them. Chroma lies on the left pixel, and between the rows."""

    def plane(number, x, y):
        red, green, blue = np.moveaxis(colour_at(*np.meshgrid(x, y)), -1, 0)
        luma = weights[0] * red + (1 - sum(weights)) * green + weights[1] * blue
        if not number:
            return 255 * luma if full else 16 + 219 * luma
        return 128 + (255 if full else 224) * ((blue, red)[number - 1] - luma) / (2 - 2 * weights[2 - number])

    x, y = (np.arange(side) + 0.5 for side in size)
    return [plane(0, x, y), *(plane(number, x[:: step[0]], y.reshape(-1, step[1]).mean(1)) for number in (1, 2))]


def film(path, planes, form="yuv420p", frames=2, **tags):
    def picture(_):
        frame = av.VideoFrame(*planes[0].shape[::-1], form)
        for plane, values in zip(frame.planes, planes, strict=True):
            codes = np.rint(4 * values).astype("<u2") if "10" in form else np.rint(values).astype(np.uint8)
            np.frombuffer(plane, codes.dtype).reshape(plane.height, -1)[:, : plane.width] = codes
        return frame

    return videos.write(path, planes[:1] * frames, pixel_format=form, picture=picture, tags=tags, options={"crf": "1"})


def cropped(probed, window):
    (frame,) = FrameCropper(FrameReader(probed), window, True).read([1])
    planes, (width, height) = frame.to_ndarray(), window.size
    return planes[:height], *planes[height:].reshape(2, -1, width // 2)


def assert_shows(probed, window, colour_at):
    scale = window.h / window.size[1]
    expected = planes_of(lambda x, y: colour_at(window.x + x * scale, window.y + y * scale), window.size)
    for found, wanted, most in zip(cropped(probed, window), expected, (1.1, 0.8, 0.8), strict=True):
        error = (found - wanted)[2:-2, 2:-2]
        assert abs(error.mean()) < 0.25
        assert error.std() < most


@pytest.mark.parametrize(
    ("size", "form", "how", "tags"),
    [
        ((192, 108), "yuv420p", {}, {}),
        ((1280, 108), "yuv420p", {"weights": BT709}, {}),
        ((1280, 108), "yuv420p", {}, {"colorspace": 6}),
        ((192, 108), "yuvj420p", {"weights": BT709, "full": True}, {"colorspace": 1, "color_range": 2}),
        ((192, 108), "yuv422p", {"step": (2, 1)}, {}),
        ((192, 108), "yuv444p", {"step": (1, 1)}, {}),
    ],
    ids=["untagged SD", "untagged HD", "HD in BT.601", "full range", "4:2:2", "4:4:4"],
)
def test_a_crop_at_any_place_and_scale_has_the_planes_of_its_scene(tmp_path, size, form, how, tags):
    probed = probe(str(film(tmp_path / "a.mp4", planes_of(scene, size, **how), form, **tags)))
    for x, y, side, to in (10, 4, 96, 96), (11, 5, 97, 48), (7, 2, 99, 70), (8, 3, 65, 96):
        assert_shows(probed, CropWindow(x, y, side, side, "wide", (0, size[0]), (to, to)), scene)


@pytest.mark.parametrize(
    ("turned", "stored_at"),
    [
        ({"rotation_deg": 90}, lambda x, y: (128 - y, x)),
        ({"rotation_deg": 180}, lambda x, y: (128 - x, 128 - y)),
        ({"rotation_deg": 270, "mirrored": True}, lambda x, y: (y, x)),
    ],
)
def test_planes_are_turned_upright(tmp_path, turned, stored_at):
    probed = replace(probe(str(film(tmp_path / "a.mp4", planes_of(scene, (128, 128))))), **turned)
    assert_shows(probed, CropWindow(5, 8, 96, 96, "wide", (0, 128), (80, 80)), lambda x, y: scene(*stored_at(x, y)))


def test_bars_are_black(tmp_path):
    planes = planes_of(scene, (128, 64))
    probed = probe(str(film(tmp_path / "a.mp4", planes)))
    y, u, v = cropped(probed, CropWindow(-8, 0, 128, 64, "wide", (0, 100), (128, 64)))
    assert [set(np.delete(y, range(8, 108), 1).flat), set(np.delete([u, v], range(4, 54), 2).flat)] == [{16}, {128}]
    assert np.abs(v[:, 4:54] - planes[2][:, :50]).mean() < 0.5


@pytest.mark.parametrize("form", ["yuv420p", "yuv420p10le"], ids=["in YUV", "through RGB"])
def test_trainers_see_the_same_colours_in_an_export_as_in_its_source(tmp_path, form):
    film(tmp_path / "source.mp4", planes_of(scene, (WIDTH, HEIGHT), BT709), form, 125, colorspace=1)
    # Not every decoder follows the tags, so they get the same scene in the colours that all assume.
    plain, (x, y, w, h) = film(tmp_path / "plain.mp4", planes_of(scene, (WIDTH, HEIGHT))), CROP
    export(dataset_of(tmp_path), tmp_path / "out", frames=5)
    (clip,) = (tmp_path / "out").rglob("*.mp4")
    for read in (
        lambda path: decode_video(path.read_bytes())[0],
        lambda path: decode_video(path.read_bytes(), "decord")[0],
        lambda path: cv2.VideoCapture(str(path)).read()[1],
    ):
        assert read(clip).mean((0, 1)) == pytest.approx(read(plain)[y : y + h, x : x + w].mean((0, 1)), abs=0.5)
