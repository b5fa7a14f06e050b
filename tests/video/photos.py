"""Write photos in several formats, and compare them with the original."""

import struct
import zlib
from pathlib import Path

import av
import numpy as np
from PIL import Image

from tests import videos

# Four colours, so that a picture tells how it lies: red and green above blue and grey.
COLOURS = np.array([[(200, 30, 30), (30, 160, 30)], [(30, 30, 200), (128, 128, 128)]], np.uint8)
PICTURE = COLOURS.repeat(32, axis=0).repeat(48, axis=1)


def write(path: Path, image: Image.Image, **options: object) -> Path:
    image.save(path, **options)
    return path


def differs(image: np.ndarray, expected: np.ndarray = PICTURE) -> float:
    assert image.shape == expected.shape
    assert image.dtype == np.uint8
    return float(np.abs(image.astype(int) - expected).mean())


def box(kind: bytes, *content: bytes) -> bytes:
    data = b"".join(content)
    return struct.pack(">I4s", 8 + len(data), kind) + data


def write_heic(path: Path, picture: np.ndarray, turns: int = 0) -> Path:
    """A photo as phones save it: one HEVC frame, shown after ``turns`` quarter turns counter-clockwise.

    Boxes and fields are those of ISO/IEC 23008-12. Pillow can write no such file.
    """
    hevc = {"crf": "4", "preset": "ultrafast"}
    # Three frames, because x265 gives a lone one random times, with which it cannot be saved.
    video = videos.write(path.with_suffix(".mp4"), [picture] * 3, codec="libx265", options=hevc)
    with av.open(str(video)) as container:
        stream = container.streams.video[0]
        settings, frame = stream.codec_context.extradata, bytes(next(container.demux(stream)))
    height, width = picture.shape[:2]
    full = bytes(4)  # version 0, no flags
    properties = (
        box(b"hvcC", settings),
        box(b"ispe", full, struct.pack(">II", width, height)),
        box(b"irot", bytes([turns])),
    )

    def header(frame_at: int) -> bytes:
        return box(b"ftyp", b"heic", full, b"mif1heic") + box(
            b"meta",
            full,
            box(b"hdlr", full, full, b"pict", bytes(13)),
            box(b"pitm", full, struct.pack(">H", 1)),
            box(b"iloc", full, struct.pack(">BBHHHHII", 0x44, 0, 1, 1, 0, 1, frame_at, len(frame))),
            box(
                b"iinf", full, struct.pack(">H", 1), box(b"infe", b"\2\0\0\0", struct.pack(">HH4sB", 1, 0, b"hvc1", 0))
            ),
            box(b"iprp", box(b"ipco", *properties), box(b"ipma", full, struct.pack(">IHB3B", 1, 1, 3, 0x81, 2, 0x83))),
        )

    path.write_bytes(header(len(header(0)) + 8) + box(b"mdat", frame))
    return path


def write_header(path, width, height):
    """A PNG file that claims this size."""
    data = write(path, Image.new("L", (1, 1))).read_bytes()
    header = b"IHDR" + struct.pack(">II", width, height) + data[24:29]
    path.write_bytes(data[:12] + header + struct.pack(">I", zlib.crc32(header)) + data[33:])
    return path
