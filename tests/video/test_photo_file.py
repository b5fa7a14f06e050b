"""Photos as cameras and editors save them. test_given_files.py has the cases that portraits share."""

import struct

import numpy as np
import pytest
from PIL import Image, ImageCms, ImageOps, PngImagePlugin

from faceloom.video import photo_file as _photo_file
from faceloom.video.errors import OversizedPhotoError, UnreadablePhotoError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.photo_file import check_jpeg_damage, probe_photo, read_photo
from tests.video.photos import PICTURE, differs, write, write_header, write_heic

NOISE = np.random.default_rng(0).integers(0, 256, (256, 256, 3), np.uint8)
ORANGE, ORANGE_IN_P3 = (255, 128, 0), (239, 135, 51)  # by the matrices of CSS Color 4


def read(path):
    probed = probe_photo(str(path))
    check_jpeg_damage(str(path))
    return next(FrameReader(probed).frames([0]))


def make_profile(space, **tags):
    """An ICC profile of a display with these tags."""
    header = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()[:128]
    table, data = struct.pack(">I", len(tags)), b""
    for name, tag in tags.items():
        table += struct.pack(">4sII", name.encode(), 132 + 12 * len(tags) + len(data), len(tag))
        data += tag
    return struct.pack(">I", 128 + len(table + data)) + header[4:16] + space + header[20:] + table + data


def fixed(*numbers):
    return b"".join(struct.pack(">i", round(each * 65536)) for each in numbers)


@pytest.mark.parametrize("form", ["JPEG", "MPO", "PNG", "WEBP", "AVIF", "TIFF"])
def test_every_orientation_is_upright_in_every_format_whatever_the_suffix(tmp_path, monkeypatch, form):
    monkeypatch.setattr(_photo_file, "_STRIP_PIXELS", 1000)
    more = {"save_all": True, "append_images": [Image.new("RGB", (16, 16))]} if form == "MPO" else {}
    for orientation in range(1, 9):
        image = Image.fromarray(PICTURE)
        image.getexif()[0x0112] = orientation
        upright = np.asarray(ImageOps.exif_transpose(image))
        path = write(tmp_path / "x.JPG", image, format=form, exif=image.getexif().tobytes(), **more)
        assert differs(read(path), upright) < 5
        assert differs(read_photo(str(path), upright[::2, ::2].shape[1::-1]), upright[::2, ::2]) < 5


def test_a_heic_photo_is_turned_once(tmp_path):
    assert differs(read(write_heic(tmp_path / "x.HEIC", np.rot90(PICTURE, -1).copy(), 1))) < 4


def test_display_p3_and_linear_grey_become_srgb(tmp_path):
    curve = b"para\0\0\0\0\0\3\0\0" + fixed(2.4, 1 / 1.055, 0.055 / 1.055, 1 / 12.92, 0.04045)
    corners = {"r": (0.5151, 0.2412, -0.0011), "g": (0.2920, 0.6922, 0.0419), "b": (0.1571, 0.0666, 0.7841)}
    tags = {f"{name}XYZ": b"XYZ \0\0\0\0" + fixed(*corner) for name, corner in corners.items()}
    p3 = make_profile(b"RGB ", **tags, rTRC=curve, gTRC=curve, bTRC=curve)
    orange = Image.new("RGB", (16, 16), ORANGE_IN_P3)
    assert read(write(tmp_path / "a.png", orange, icc_profile=p3))[0, 0].tolist() == pytest.approx(ORANGE, abs=3)
    orange.info["nclx_profile"] = {"color_primaries": 12, "transfer_characteristics": 13}
    assert _photo_file.decode_image(orange)[0, 0].tolist() == pytest.approx(ORANGE, abs=5)
    linear = make_profile(b"GRAY", kTRC=b"curv" + bytes(8))
    assert read(write(tmp_path / "b.png", Image.new("L", (8, 8), 128), icc_profile=linear))[0, 0].tolist() == [188] * 3


def test_damaged_exif_data_and_an_appended_video_cost_nothing(tmp_path):
    path = write(tmp_path / "x.jpg", Image.fromarray(PICTURE), exif=b"Exif\0\0II*\0\xff\xff\xff\x7f")
    path.write_bytes(path.read_bytes() + b"\0\0\0\x18ftypmp42" + NOISE.tobytes())
    assert differs(read(path)) < 5


@pytest.mark.parametrize("suffix", ["jpg", "png", "webp", "avif", "tif", "heic"])
def test_half_a_file_is_refused(tmp_path, suffix):
    path = tmp_path / f"x.{suffix}"
    data = (write_heic(path, NOISE) if suffix == "heic" else write(path, Image.fromarray(NOISE))).read_bytes()
    path.write_bytes(data[: len(data) // 2])
    with pytest.raises(UnreadablePhotoError, match="copy it again"):
        read(path)


def test_a_jpeg_that_has_lost_its_middle_is_refused(tmp_path):
    data = (path := write(tmp_path / "x.jpg", Image.fromarray(NOISE))).read_bytes()
    path.write_bytes(data[:8192] + data[16384:])
    Image.open(path).load()
    with pytest.raises(UnreadablePhotoError, match="damaged"):
        read(path)


@pytest.mark.parametrize("size", [(12_000, 11_000), (30_000, 30_000)])
def test_the_header_refuses_a_huge_photo(tmp_path, size):
    with pytest.raises(OversizedPhotoError, match="at most 128 million"):
        probe_photo(str(write_header(tmp_path / "x.png", *size)))


@pytest.mark.parametrize(("space", "index", "shown"), [(0xFFFF, "R03", ORANGE), (1, "R98", (227, 127, 30))])
def test_adobe_rgb_is_recognised_by_exif_alone(tmp_path, space, index, shown):
    exif = Image.Exif()
    exif[0x8769] = {0xA001: space, 0xA005: {1: index}}
    path = write(tmp_path / "x.jpg", Image.new("RGB", (16, 16), (227, 127, 30)), exif=exif, quality=100)
    assert read(path)[0, 0].tolist() == pytest.approx(shown, abs=4)


@pytest.mark.parametrize("suffix", ["avif", "png"])
def test_hdr_is_tone_mapped(tmp_path, suffix):
    info = PngImagePlugin.PngInfo()
    info.add(b"cICP", bytes([9, 16, 0, 1]))
    path = write(tmp_path / f"x.{suffix}", Image.new("RGB", (16, 16), (130,) * 3), pnginfo=info)  # 100 cd/m² in PQ
    path.write_bytes(path.read_bytes().replace(b"nclx\0\1\0\x0d", b"nclx\0\x09\0\x10"))
    assert read(path)[0, 0].tolist() == pytest.approx([255 * (100 / 203) ** (1 / 2.4)] * 3, abs=4)
