"""Videos of PNG frames with a colour profile, as image editors and screen recorders save them."""

import io
import subprocess
import sys
from fractions import Fraction

import av
from PIL import Image, ImageCms

from tests.videos import orient

# A double free would end pytest itself, so another process reads the files.
PROBE = """
import gc, sys
from pathlib import Path
from faceloom.video.probe import probe

for path in sys.argv[1:]:
    info = probe(Path(path))
    gc.collect()
    print(info.width, info.height, info.mirrored)
"""
ICC_PROFILE = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()


def write_png_video(path, mode):
    image = io.BytesIO()
    Image.new("RGB", (64, 48), "red").convert(mode).save(image, "PNG", icc_profile=ICC_PROFILE)
    with av.open(str(path), "w") as container:
        stream = container.add_stream("png", rate=25, width=64, height=48, pix_fmt="rgb24")
        for index in range(3):
            packet = av.Packet(image.getvalue())
            packet.stream = stream
            packet.time_base = Fraction(1, 25)
            packet.pts = packet.dts = index
            packet.is_keyframe = True
            container.mux(packet)
    return path


def test_a_colour_profile_neither_crashes_the_reader_nor_hides_the_mirroring(tmp_path):
    plain = [write_png_video(tmp_path / f"{mode}.mov", mode) for mode in ("RGB", "RGBA", "P")]
    mirrored = write_png_video(tmp_path / "mirrored.mov", "RGB")
    orient(mirrored, (-1, 0, 0, 1))

    done = subprocess.run([sys.executable, "-c", PROBE, *plain, mirrored], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == ["64 48 False"] * 3 + ["64 48 True"]
