"""Trainers fetch what they use of a remote dataset, and check it."""

import pickle
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import numpy as np
import pytest
from torch.utils.data import DataLoader

from bench.scaling.trainer_bytes import URL, measure, serving
from faceloom.shards.cache import ShardCache
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError, read_index
from faceloom.shards.loader import Loader
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset
from faceloom.storage.transfers import StorageConfig, attempts
from tests.s3 import error
from tests.shards.casts import Role, cast, scene
from tests.shards.conftest import clip_key, sample_values

FIELDS = ["landmarks.u16.npy", "pose.npy", "meta.json"]
TARS = r"GET .*\.tar"


@pytest.fixture
def cache(tmp_path):
    return ShardCache(tmp_path / "cache", 1 << 30)


@pytest.fixture(scope="module")
def talks(tmp_path_factory):
    scenes = (scene(f"{number}.mp4", Role("anna", samples=64)) for number in range(2))
    return cast(tmp_path_factory.mktemp("talks") / "dataset", *scenes)


def assert_right(samples):
    found = list(samples)
    assert len(found) == 4
    for sample in found:
        assert sample["meta.json"]["clip_id"] == sample["__key__"]
        for field in FIELDS[:2]:
            np.testing.assert_array_equal(sample[field].numpy(), sample_values(sample["__key__"])[field])


@pytest.mark.parametrize(("reader", "nodes"), [("train", 16), ("loader", 2), ("webdataset", 2)])
def test_the_nodes_together_fetch_each_byte_about_once(talks, s3, reader, nodes):
    fields = FIELDS[:1] if reader == "train" else FIELDS
    found = measure(talks, s3, reader, fields, nodes)
    assert len(set(found.keys)) == len(found.keys) == 128
    assert 1 < found.ratio <= 1.2
    assert s3.count(TARS) <= min(len(fields), 2) * (128 + nodes)


@pytest.mark.parametrize(("room", "again"), [(1 << 30, 0), (5 << 20, 8)])
def test_a_later_epoch_comes_from_the_cache_if_the_dataset_fits(dataset, s3, tmp_path, room, again):
    with serving(dataset, s3):
        for requests in (8, 8 + again):
            assert_right(ShardedDataset(URL, FIELDS, cache=ShardCache(tmp_path, room)))
            assert (s3.count(TARS), s3.count(r"GET .*base\.parquet")) == (requests, 2)


def test_the_requests_of_a_batch_wait_together(dataset, s3, tmp_path):
    together = threading.Barrier(8, timeout=30)

    def wait(*_):
        together.wait()

    with s3.fault(TARS, wait, times=8), serving(dataset, s3):
        samples = ShardedDataset(URL, FIELDS, cache=ShardCache(tmp_path, 1 << 20))
        with Loader(
            [samples], Plan([DatasetShape(samples.digest, samples.shard_sizes)], 0), 4, prefetch_mib=0
        ) as loader:
            next(loader)
    assert not together.broken


@pytest.mark.parametrize("fault", ["crc32c differs", "truncated", "missing"])
def test_damage_at_the_origin_is_named_and_a_repair_is_seen(dataset, s3, cache, fault):
    url, place = s3.put_folder(dataset, "set"), {"Bucket": "footage", "Key": "set/shards/part-00000.base.tar"}
    whole, at = (
        tar_path(dataset, 0).read_bytes(),
        read_index(index_path(dataset, 0)).entry(clip_key(2), "pose.npy").offset,
    )
    s3.client().delete_object(**place)
    if fault != "missing":
        s3.client().put_object(**place, Body=whole[:at] + (b"" if fault == "truncated" else b"?" + whole[at + 1 :]))
    with pytest.raises(DamageError, match=rf"s3://footage/set/shards/part-00000\.base\.tar: .*{fault}"):
        ShardedDataset(url, FIELDS, cache=cache)[1]
    assert s3.count(TARS) <= 4
    s3.client().put_object(**place, Body=whole)
    assert_right(ShardedDataset(url, FIELDS, cache=cache))


def test_a_storage_that_refuses_is_not_taken_for_damage(dataset, s3, cache):
    samples = ShardedDataset(s3.put_folder(dataset, "set"), FIELDS, cache=cache)
    refusing = s3.fault(TARS, error("403 Forbidden", "AccessDenied"))
    with refusing, attempts(StorageConfig(tries=1)), pytest.raises(OSError, match=r"cannot read s3:.*\.tar"):
        samples[0]
    assert_right(samples)


def test_other_processes_fetch_for_themselves(dataset, s3, tmp_path):
    with serving(dataset, s3):
        assert_right(samples := ShardedDataset(URL, FIELDS, cache=ShardCache(tmp_path, 1 << 20)))
        assert_right(pickle.loads(pickle.dumps(samples)))  # noqa: S301
        assert_right(DataLoader(samples, None, num_workers=1, multiprocessing_context="fork", timeout=90))


def test_a_web_server_without_ranges_sends_each_tar_once(dataset, cache, caplog):
    sent = []

    class Handler(SimpleHTTPRequestHandler):
        def log_request(self, *_):
            sent.append(self.requestline)

    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Handler, directory=dataset)) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            assert_right(ShardedDataset(f"http://127.0.0.1:{server.server_port}", FIELDS, cache=cache))
        finally:
            server.shutdown()
    assert sum(line.startswith("GET") and ".tar" in line for line in sent) == 2
    assert "range requests" in caplog.text
