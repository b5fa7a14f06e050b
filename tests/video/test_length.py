"""The length of a video, from files on a disk and behind URLs."""

import math
import struct
import threading
from contextlib import closing
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import numpy as np
import pytest

from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.lengths import LengthReader
from faceloom.storage.transfers import StorageConfig
from tests import videos
from tests.s3 import BUCKET


def forty_seconds(path, **options):
    return videos.write(path, [videos.numbered(number % 40) for number in range(400)], rate=10, **options)


def length_s(path, trusted_below_s=10):
    with closing(LengthReader(StorageConfig(), trusted_below_s, 300)) as reader:
        return reader.lengths([Clip("test", "a", str(path))])[0]


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("a.mp4", {}),
        ("fragments.mp4", {"container_options": {"movflags": "frag_keyframe+empty_moov"}}),
        ("a.mkv", {}),
        ("no_duration.mkv", {"container_options": {"live": "1"}}),
        ("a.avi", {"codec": "mpeg4"}),
        ("a.ts", {}),
        ("a.flv", {}),
    ],
)
def test_the_length_is_found_under_any_name(tmp_path, name, options):
    path = forty_seconds(tmp_path / name, **options)
    assert length_s(path) == pytest.approx(40, abs=0.3)
    assert length_s(path.rename(tmp_path / "renamed.mov"), 90) == pytest.approx(40, abs=0.3)


@pytest.mark.parametrize("stated_ms", [3000.0, 9e6])
def test_a_wrong_duration_in_the_header_does_not_count(tmp_path, stated_ms):
    path = forty_seconds(tmp_path / "a.mkv")
    right = b"\x44\x89\x88" + struct.pack(">d", 40_000)
    assert right in path.read_bytes()
    path.write_bytes(path.read_bytes().replace(right, right[:3] + struct.pack(">d", stated_ms)))
    assert length_s(path) == pytest.approx(40, abs=0.3)


def test_bad_files_have_no_length(tmp_path):
    whole = forty_seconds(tmp_path / "a.mp4", container_options={"movflags": "faststart"}).read_bytes()
    for name, data in {"cut.mp4": whole[:-2000], "empty.mp4": b"", "text.mkv": b"no video" * 99}.items():
        (tmp_path / name).write_bytes(data)
        assert math.isnan(length_s(tmp_path / name, 90)), name
    assert length_s(tmp_path / "cut.mp4") == pytest.approx(40, abs=0.3)  # long enough for segments
    assert math.isnan(length_s(tmp_path / "absent.mp4"))


def test_a_remote_file_is_read_by_a_few_ranges(s3, tmp_path):
    noise = np.random.default_rng(0).integers(0, 256, (8, 128, 160, 3), np.uint8)
    path = videos.write(tmp_path / "a.mp4", [*noise] * 50, rate=10, options={"qp": "0", "preset": "ultrafast"})
    s3.client().put_object(Bucket=BUCKET, Key="a.mp4", Body=path.read_bytes())
    asked = []
    with s3.fault("^GET /footage/a.mp4", lambda request, _: asked.append(request.environ["HTTP_RANGE"])):
        assert length_s(f"s3://{BUCKET}/a.mp4") == pytest.approx(40, abs=0.3)
    spans = [[int(at) for at in each.removeprefix("bytes=").split("-")] for each in asked]
    assert sum(last - first for first, last in spans) < path.stat().st_size / 4
    assert math.isnan(length_s(f"s3://{BUCKET}/absent.mp4"))


def test_a_web_server_without_ranges_will_do(tmp_path):
    forty_seconds(tmp_path / "a.mp4")
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            assert length_s(f"http://127.0.0.1:{server.server_port}/a.mp4") == pytest.approx(40, abs=0.3)
            assert math.isnan(length_s(f"http://127.0.0.1:{server.server_port}/absent.mp4"))
        finally:
            server.shutdown()
