"""A video whose container stores a crop reads like the same video, cropped and encoded again."""

import struct
from contextlib import nullcontext
from dataclasses import replace
from fractions import Fraction
from operator import attrgetter
from types import SimpleNamespace

import av
import numpy as np
import pyarrow as pa
import pytest

from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline import reuse
from faceloom.curation.pipeline.curated_source import COLUMNS, SourceFinder
from faceloom.curation.rules.outcome import Kept
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.video.containers import frames_of
from faceloom.video.errors import SourceChangedError
from faceloom.video.exact_rgb import ExactRgbReader
from faceloom.video.files.header import read_display_size
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.shared_reader import SharedReader
from faceloom.video.stored_crop import make_crop_tag
from tests import videos
from tests.curation.ledgers import write_whole_dataset

WIDTH, HEIGHT = 96, 64
GREY = np.random.default_rng(0).integers(0, 256, (16, HEIGHT, WIDTH, 1), np.uint8)
FRAMES = GREY.repeat(3, axis=3)
LOSSLESS = {"options": {"qp": "0", "crf": "0"}, "gop": 4}


def add_aperture(path, left, right, top, bottom):
    """Add the box ``clap`` to an MP4 or MOV file with H.264 whose index is at its end."""
    data = bytearray(path.read_bytes())
    starts = [data.rindex(b"moov") - 4]
    for name in (b"trak", b"mdia", b"minf", b"stbl", b"stsd", b"avc1"):
        starts.append(data.index(name, starts[-1]) - 4)
    width, height = struct.unpack_from(">HH", data, starts[-1] + 32)
    fractions = width - left - right, 1, height - top - bottom, 1, left - right, 2, top - bottom, 2
    box = struct.pack(">I4s8i", 40, b"clap", *fractions)
    data[starts[-1] + 86 : starts[-1] + 86] = box
    for start in starts:
        struct.pack_into(">I", data, start, struct.unpack_from(">I", data, start)[0] + len(box))
    path.write_bytes(data)
    return path


def add_pixel_crop(path, left, right, top, bottom, display_size=()):
    """Replace the Matroska element ``Video`` by one with a crop. The bytes come out of the padding in the header."""
    data = bytearray(path.read_bytes())
    at = data.index(bytes([0xB0, 0x81, WIDTH, 0xBA, 0x81, HEIGHT]))
    values = zip((0xCC, 0xDD, 0xBB, 0xAA, 0xB0, 0xBA), (left, right, top, bottom, *display_size), strict=False)
    elements = b"".join(bytes([0x54, code, 0x81, value]) for code, value in values)

    # The elements go into ``Video``, which is in ``TrackEntry``, which is in ``Tracks``. Each size grows.
    tracks = data.rindex(b"\x16\x54\xae\x6b", 0, at)
    for size_at in (tracks + 4, data.index(b"\xae\x01", tracks + 4) + 1, data.rindex(b"\xe0", 0, at) + 1):
        length = 9 - data[size_at].bit_length()
        size = int.from_bytes(data[size_at : size_at + length], "big") + len(elements)
        data[size_at : size_at + length] = size.to_bytes(length, "big")
    data[at:at] = elements
    void = data.index(b"\xec\x01\0\0\0\0\0\0")
    data[void + 8] -= len(elements)
    del data[void + 9 : void + 9 + len(elements)]
    path.write_bytes(data)
    return path


def write_pair(folder, suffix, margins, *, degrees=0, display_size=(), **options):
    """Write a video with a stored crop, and the same video with its frames cropped. Return their paths."""
    left, right, top, bottom = (margin + margin % 2 for margin in margins)
    visible = FRAMES[:, top : HEIGHT - bottom, left : WIDTH - right]
    stored = videos.write(folder / f"stored{suffix}", FRAMES, **(LOSSLESS | options))
    encoded = videos.write(folder / f"encoded{suffix}", visible, **(LOSSLESS | options))
    for path in (stored, encoded) if degrees else ():
        videos.rotate(path, degrees)
    add_pixel_crop(stored, *margins, display_size) if suffix == ".mkv" else add_aperture(stored, *margins)
    return str(stored), str(encoded)


def read_in_every_way(path):
    probed = probe(path, salvage=True)
    indices = np.array([0, 1, 6, 6, 15])
    watched = []
    images = [
        *FrameReader(probed).frames(indices),
        *FrameReader(probed).frames([9, 14]),
        *ExactRgbReader(SharedReader(probed, 0, 64)).read(indices),
        *FrameReader(probed).iter_watched_frames(indices, (16, 16), lambda _, luma: watched.append(luma.copy())),
    ]
    return (probed.width, probed.height), read_display_size(path), np.stack(images), np.stack(watched)


@pytest.mark.parametrize(
    ("suffix", "margins", "options"),
    [
        (".mp4", (0, 32, 0, 0), {}),
        (".mov", (16, 0, 8, 4), {}),
        (".mp4", (3, 5, 9, 1), {}),
        (".mp4", (32, 0, 0, 16), {"degrees": 90}),
        (".mp4", (32, 0, 0, 16), {"degrees": 270, "sample_aspect": Fraction(4, 3)}),
        (".mp4", (0, 0, 0, 0), {}),
        (".mkv", (2, 30, 6, 10), {}),
        (".mkv", (0, 32, 0, 0), {"display_size": (WIDTH, HEIGHT)}),
        (".mkv", (32, 0, 16, 0), {"codec": "ffv1", "options": {}}),
    ],
)
def test_a_stored_crop_gives_the_frames_of_the_cropped_video(tmp_path, suffix, margins, options):
    stored, encoded = write_pair(tmp_path, suffix, margins, **options)
    for found, expected in zip(read_in_every_way(stored), read_in_every_way(encoded), strict=True):
        np.testing.assert_array_equal(found, expected)
    assert (probe(stored).crop is not None, probe(encoded).crop) == (any(margins), None)


def test_frames_that_the_search_for_damage_lends_are_cropped(tmp_path):
    stored, encoded = map(probe, write_pair(tmp_path, ".mp4", (32, 0, 0, 16)))
    with stored.open() as container:
        reader = FrameReader(replace(stored, supply_frames=lambda: frames_of(container, container.streams.video[0])))
        found = [*reader.iter_watched_frames(np.array([0, 5]), (16, 16), lambda *_: None)]
    np.testing.assert_array_equal(found, [*FrameReader(encoded).frames([0, 5])])


def test_a_crop_does_not_change_the_colours_that_are_guessed_from_the_size(tmp_path):
    path = videos.write(tmp_path / "hd.mp4", [np.full((720, 1280, 3), (200, 60, 40), np.uint8)], **LOSSLESS)
    (whole,) = FrameReader(probe(str(path))).frames([0])
    (cropped,) = FrameReader(probe(str(add_aperture(path, 0, 640, 0, 240)))).frames([0])
    np.testing.assert_array_equal(cropped, whole[:480, :640])


def test_a_playlist_keeps_the_crop_of_its_segments(tmp_path):
    stored, encoded = write_pair(tmp_path, ".mp4", (32, 0, 0, 16))
    with probe(stored).open() as source, av.open(str(tmp_path / "joined.nut"), "w") as joined:
        stream = source.streams.video[0]
        copy = joined.add_stream_from_template(stream)
        copy.metadata.update(make_crop_tag(source, stream))
        for packet in filter(attrgetter("size"), source.demux(stream)):
            packet.stream = copy
            joined.mux(packet)
    found, expected = ([*FrameReader(probe(str(path))).frames([0, 9])] for path in (tmp_path / "joined.nut", encoded))
    np.testing.assert_array_equal(found, expected)


@pytest.mark.parametrize(("width", "is_usable"), [(WIDTH, False), (WIDTH - 32, True)])
def test_what_was_curated_without_the_crop_is_neither_reused_nor_read_again(tmp_path, monkeypatch, width, is_usable):
    stored, _ = write_pair(tmp_path, ".mp4", (0, 32, 0, 0))
    clip = Clip("set", "stored.mp4", stored)
    decision = Decision(clip, Kept(), statistics={"width_px": width, "height_px": HEIGHT})
    write_whole_dataset(root := tmp_path / "set", [[decision]])
    (source,) = SourceFinder(root).find(list(LedgerTable(root).find([clip.clip_id], COLUMNS).values()), [0])
    source = replace(source, traces=None)  # The dataset's blank sample does not show the video.
    with (
        nullcontext() if is_usable else pytest.raises(SourceChangedError, match=r"stores a crop.* --reuse"),
        source.open(),
    ):
        pass

    parts = pa.table({"clip_id": [clip.clip_id], "source": ["1:00"], "width": [width], "height": [HEIGHT]})
    block = SimpleNamespace(read_clip_tables=lambda _: {SEGMENTS.name: parts})
    monkeypatch.setattr(reuse, "_open_block_analysis", lambda *_: block)
    monkeypatch.setattr(reuse.ReusableAnalysis, "block_of", lambda *_: 0)
    tables, report = reuse.ReusableAnalysis.from_trims({}).find(clip, "1:00", probe(stored))
    assert (bool(tables), report.changed) == (is_usable, not is_usable)


@pytest.mark.parametrize("display_size", [(137, HEIGHT), (137, HEIGHT - 16)], ids=["whole", "corrected"])
def test_a_cropped_anamorphic_matroska_file_keeps_its_shape(tmp_path, display_size):
    """The display size is rounded from 96 × 64/45 = 136.5 pixels, and editors may leave it at that of the whole frame."""
    path = videos.write(tmp_path / "dvd.mkv", FRAMES[:2], sample_aspect=Fraction(64, 45))
    data = bytearray(path.read_bytes())

    # Replace the muxer's own display size and unit, which follow the stored size, by the element ``Void``.
    for code in (0xB0, 0xBA, 0xB2):
        if (at := data.find(bytes([0x54, code]), 0, data.index(b"\x1f\x43\xb6\x75"))) >= 0:
            data[at : at + 3] = bytes([0xEC, 0x40, data[at + 2] & 0x7F])
    path.write_bytes(data)
    probed = probe(str(add_pixel_crop(path, 0, 0, 8, 8, display_size)))
    assert (probed.width, probed.height) == pytest.approx((136.5, 48), abs=1.6)
    assert read_display_size(str(path)) == pytest.approx((136.5, 48), abs=0.6)
