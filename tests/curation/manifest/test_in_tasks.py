"""Large folders and archives are listed in tasks, with the result of a plain listing."""

import math
import pickle
import random
import tarfile
from io import BytesIO
from threading import Thread
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
from s3fs import S3FileSystem

from bench.faults.fuzz_parsers import pack_tar
from faceloom.curation.manifest import survey as _survey
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.manifest.folders import key_ranges, result_cache
from faceloom.curation.manifest.survey import ListingCache
from faceloom.curation.planning import lengths as _lengths
from faceloom.storage.archives import byte_ranges
from faceloom.storage.archives.index import read_index
from faceloom.storage.location import location
from tests import s3_keys
from tests.s3 import Endpoint

_draw = random.Random(0)
NAMES = {
    "numbers": [f"{number:05}.mp4" for number in range(600)],
    "folders": ["README", *(f"videos/{number % 7}/of a long series/{number}.mp4" for number in range(600))],
    "titles": list({"".join(_draw.choices("aZ +%é采😀", k=4)) + _draw.choice([".mp4", "/a.mp4"]) for _ in range(600)}),
}


@pytest.fixture
def cluster(monkeypatch, tmp_path):
    """Runs tasks here, and notes their number in each round."""
    made = SimpleNamespace(rounds=[], joins=[], in_task=False)
    made.join = lambda: made.joins.append(1)

    def map_tasks(function, items, _unit):
        made.rounds.append(len(items))
        for item in items:
            made.in_task = True
            result = pickle.loads(pickle.dumps(function))(item)  # noqa: S301
            made.in_task = False
            yield result

    for module in (result_cache, key_ranges):
        monkeypatch.setattr(module, "map_tasks", map_tasks)
    for module in (_survey, result_cache, key_ranges):
        monkeypatch.setattr(module, "is_connected", lambda: bool(made.joins))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    return made


@pytest.fixture
def keys(monkeypatch):
    monkeypatch.setattr(key_ranges, "_PAGE_KEYS", 10)
    monkeypatch.setattr(key_ranges, "_PAGES", 3)
    with s3_keys.make_server(keys := []) as server:
        Thread(target=server.serve_forever, args=[0.01]).start()
        for name, value in Endpoint(server).environment.items():
            monkeypatch.setenv(name, value)
        S3FileSystem.clear_instance_cache()
        yield keys
        server.shutdown()
    S3FileSystem.clear_instance_cache()


def walk(survey):
    return sorted(f"{folder[7:]}/{name}" for folder, names in survey.walk("s3://b/in") for name in names)


@pytest.mark.parametrize("kind", NAMES)
def test_a_large_folder_is_listed_in_a_few_rounds(kind, keys, cluster):
    keys += sorted(["im/a.mp4", "in0/a.mp4", *(f"in/{name}" for name in NAMES[kind])])
    assert walk(survey := ListingCache(join=cluster.join)) == keys[1:-1]
    assert all(survey.stamp(f"s3://b/{key}")[0] == len(key) for key in keys[1:-1])
    assert len(cluster.rounds) <= 4 < 20 < sum(cluster.rounds)


def test_a_large_folder_is_listed_without_what_lies_deeper(keys, cluster):
    keys += sorted(f"in/{name}" for name in NAMES["titles"])
    folder = ListingCache(join=cluster.join).list_folder("s3://b/in")
    assert folder.names == sorted(name for name in NAMES["titles"] if "/" not in name)
    assert folder.folders == sorted(name[:4] for name in NAMES["titles"] if "/" in name)
    assert cluster.rounds


def test_a_small_folder_needs_no_cluster(keys, cluster):
    keys += [f"in/{name}" for name in NAMES["numbers"][:30]]
    assert (walk(ListingCache(join=cluster.join)), cluster.joins) == (keys, [])


@pytest.mark.parametrize("fault", ["no start", "another order", "a deleted bound"])
def test_an_unusual_storage_loses_no_file(fault, keys, cluster, monkeypatch):
    def list_page(keys, asked, usual=s3_keys.list_page):
        if fault == "a deleted bound" and cluster.in_task and "in/00100.mp4" in keys:
            keys.remove("in/00100.mp4")
        return usual(keys, asked | {"start-after": ""} if fault == "no start" else asked)

    keys += [f"in/{name}" for name in NAMES["numbers"][:150]]
    if fault == "another order":
        keys.insert(55, "in/00999.mp4")
    monkeypatch.setattr(s3_keys, "list_page", list_page)
    assert walk(ListingCache(join=cluster.join)) == sorted(keys)
    assert cluster.rounds


def test_many_archives_are_opened_in_tasks_and_a_failure_by_the_driver(cluster, tmp_path, monkeypatch):
    def read(archive, **options):
        if not cluster.in_task:
            by_driver.append(archive)
        elif archive.endswith("/7.tar"):
            raise PermissionError
        return read_index(archive, **options)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(_survey, "read_index", read)
    archives, by_driver = [f"{number}.tar" for number in range(64)], []
    for name in archives:
        (tmp_path / name).write_bytes(pack_tar({f"{name}.mp4": b"video"}))
    (survey := ListingCache(tmp_path / "out", cluster.join)).open_archives(archives)
    assert [survey.list_folder(f"{name}!").names for name in archives] == [[f"{name}.mp4"] for name in archives]
    assert by_driver == ["7.tar"]
    (tmp_path / "out/catalogue").mkdir(parents=True)
    survey.answers.store()
    ListingCache(tmp_path / "out", cluster.join).open_archives(archives)
    ListingCache(None, cluster.join).open_archives(archives[:3])
    assert (len(cluster.joins), cluster.rounds) == (1, [64])


@pytest.mark.parametrize("kind", ["plain", "nested", "damaged", "cut off"])
def test_a_remote_tar_is_listed_with_one_small_request_per_video(kind, cluster, tmp_path, monkeypatch):
    def read(path, start, stop, usual=byte_ranges._read_range):
        sizes.append(stop - start)
        return usual(path, start, stop)

    draw, files, sizes = random.Random(1), {}, []
    for number in range(90):
        video = draw.randbytes(draw.randrange(20_000, 30_000))
        files[f"{'é' * number}{number}.mp4"] = pack_tar({"a": video[:9000], "b": video}) if kind == "nested" else video
        files[f"{number}.txt"] = b"a caption"
    with tarfile.open(fileobj=BytesIO(data := pack_tar(files))) as tar:
        members = tar.getmembers()
    if kind in ("damaged", "cut off"):
        at, members = members[150].offset, members[:150]
        data = data[:at] + (b"x" * 512 + data[at + 512 :]) * (kind == "damaged")
    location(url := f"memory://{tmp_path.name}/long.tar").write_bytes(data)
    monkeypatch.setattr(byte_ranges, "_read_range", read)
    (survey := ListingCache(join=cluster.join)).open_archives([url])
    index = read_index(url)
    location(url).unlink()
    assert survey.list_folder(f"{url}!").names == sorted(each.name for each in members)
    assert all(index.find(each.name).start + 512 == each.offset_data for each in members[::7])
    assert bool(index.problem) == (kind in ("damaged", "cut off"))
    assert len(sizes) < 95
    assert sum(sizes) < len(data) / 4


def test_a_cluster_without_cpus_reads_very_many_lengths_and_the_driver_only_what_it_cannot_reach(monkeypatch):
    for name, value in {"_CLUSTER_CLIPS": 3, "_WAKING_CLIPS": 3, "is_connected": lambda: True}.items():
        monkeypatch.setattr(_lengths, name, value)
    of_task = Mock(lengths=lambda _: [2.0, math.nan, math.nan])
    reader = Mock(lengths=lambda failed: [7.0] * len(failed), make_single=lambda: of_task)
    clips = (Clip("", "", path) for path in ("s3://a/good", "s3://a/broken", "s3://b/good"))
    table = _lengths.read_lengths(clips, np.arange(3), reader, _lengths.LengthReadOptions(join=lambda: 0))
    np.testing.assert_equal(table["seconds"], [2.0, math.nan, 7.0])
