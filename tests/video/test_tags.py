"""What files say of themselves: speed, 3D, and that they are generated."""

import io
import struct

import numpy as np
import pytest
from PIL import Image, PngImagePlugin

from faceloom.video.files import provenance as _provenance
from faceloom.video.photo_file import probe_photo
from faceloom.video.probe import probe
from tests import videos
from tests.video.metadata import tag

FRAMES = [videos.numbered(number) for number in range(12)]
IPTC = b"http://cv.iptc.org/newscodes/digitalsourcetype/"
C2PA = bytes.fromhex("d8fec3d61b0e483c92975828877ec481")
TERMS = {
    b"trainedAlgorithmicMedia": 1,
    b"compositeWithTrainedAlgorithmicMedia": 1,
    b"digitalCapture": 0,
    b"algorithmicallyEnhanced": 0,
}


def box(kind, data):
    return struct.pack(">I4s", 8 + len(data), kind) + data


def make_manifest(term):
    action = b"\xa2\x66action\x6cc2pa.created\x71digitalSourceType\x78" + bytes([len(IPTC + term)]) + IPTC + term
    return box(b"jumb", box(b"cbor", action))


def make_xmp(term):
    return b'<rdf:Description ext:DigitalSourceType="%s" dc:title="no trainedAlgorithmicMedia"/>' % (IPTC + term)


@pytest.mark.parametrize(
    ("captured", "rate", "has_audio", "speed"),
    [
        *[("120.0", 30, True, 0.25), ("7.5", 30, False, 4), ("60", 30, False, 0.5), ("15", 30, True, 2)],
        *[("240", 240, True, 1), ("30", 24, False, 1), ("30", 14, False, 1), ("60", 30, True, 1)],
        *[(nonsense, 30, False, 1) for nonsense in ("0", "nan", "inf", "fast")],
    ],
)
def test_only_a_rate_that_no_ordinary_recording_has_is_another_speed(tmp_path, captured, rate, has_audio, speed):
    path = videos.write(tmp_path / "a.mp4", FRAMES, rate=rate, sound=videos.clicks(0.4, []) if has_audio else None)
    tags = probe(tag(path, {"com.android.capture.fps": captured})).tags
    assert tags["sped_up_by"] / tags["slowed_by"] == pytest.approx(speed)


@pytest.mark.parametrize(("packing", "mode", "is_3d"), [(3, "left_right", 1), (4, "top_bottom", 1), (6, "mono", 0)])
def test_3d_is_read_from_the_codec_or_the_container(tmp_path, packing, mode, is_3d):
    packed = videos.write(tmp_path / "a.mp4", FRAMES, options={"x264-params": f"frame-packing={packing}"})
    tagged = tag(videos.write(tmp_path / "b.mp4", FRAMES), {}, ".mkv", {"stereo_mode": mode})
    assert [probe(str(each)).tags["stereo_3d"] for each in (packed, tagged)] == [is_3d] * 2


@pytest.mark.parametrize("suffix", [".mp4", ".mkv", ".flv"])
def test_the_label_of_the_aigc_tag_decides(tmp_path, suffix):
    path = videos.write(tmp_path / "a.mp4", FRAMES)
    for label in (0, 1):
        tags = {"AIGC": f'{{"Label": "{label}", "ProduceID": "1"}}'}
        assert probe(tag(path, tags, suffix)).tags["declared_generated"] == label


@pytest.mark.parametrize("term", TERMS)
def test_the_source_type_of_a_video_decides(tmp_path, term):
    path = videos.write(tmp_path / "a.mp4", FRAMES)
    data = path.read_bytes()
    at = data.rindex(b"moov") - 4
    element = b"<ext:DigitalSourceType>\n  %s</ext:DigitalSourceType>" % (IPTC + term)
    nested = data[:at] + box(b"moov", data[at + 8 :] + box(b"udta", box(b"XMP_", element)))
    for whole in (data + box(b"uuid", C2PA + make_manifest(term)), nested):
        path.write_bytes(whole)
        assert probe(str(path)).tags["declared_generated"] == TERMS[term]


@pytest.mark.parametrize("term", TERMS)
def test_the_source_type_of_a_photo_decides(tmp_path, term):
    xmp, manifest = make_xmp(term), make_manifest(term)
    text, chunk = PngImagePlugin.PngInfo(), PngImagePlugin.PngInfo()
    text.add_itxt("XML:com.adobe.xmp", xmp.decode(), zip=True)
    chunk.add(b"caBX", manifest)
    segments = b"".join(
        struct.pack(">HH2sHI", 0xFFEB, 18 + len(part), b"JP", 1, number) + manifest[:8] + part
        for number, part in enumerate((manifest[8:-20], manifest[-20:]), 1)
    )
    ways = [(form, {"xmp": xmp}) for form in ("JPEG", "WEBP", "AVIF", "HEIF")] + [("TIFF", {"tiffinfo": {700: xmp}})]
    for form, how in [*ways, ("PNG", {"pnginfo": text}), ("PNG", {"pnginfo": chunk}), ("JPEG", {"extra": segments})]:
        Image.fromarray(np.zeros((16, 16, 3), np.uint8)).save(tmp_path / "a", form, **how)
        assert probe_photo(str(tmp_path / "a")).tags["declared_generated"] == TERMS[term], form


def test_reading_ends_at_its_limits(monkeypatch):
    monkeypatch.setattr(_provenance, "_MAX_SEARCHED_BYTES", 100)
    monkeypatch.setattr(_provenance, "_MAX_VISITED_BOXES", 5)
    assert [*map(len, _provenance._read_metadata_boxes(io.BytesIO(box(b"uuid", bytes(60)) * 9)))] == [64, 44, 4, 4, 4]
