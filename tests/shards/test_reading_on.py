"""Open and resumed readers go on after a takedown, without its samples and with the others in their places."""

import json
import shutil
import time
from copy import deepcopy
from functools import lru_cache
from itertools import islice
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

import faceloom
from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.shards.cache import ShardCache
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.index import read_layer_file
from faceloom.shards.layers import LayerRecord
from faceloom.shards.loader import Loader, resume
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset
from faceloom.storage import atomic_replace
from faceloom.takedown.findings import Request
from tests.histories.studio import Studio, work_here
from tests.s3 import error
from tests.shards import embedded, quick_watch
from tests.shards.decided import decide
from tests.shards.layered import add_latents, latent_values, list_outcomes
from tests.shards.quick_watch import LOOK_S
from tests.takedown import recognised_people
from tests.takedown.datasets import clip_id, decision, make, take

_looking = quick_watch._looking

LATENT = "reference_moments.safetensors"
FIELDS = ["meta.json", f"latents/{LATENT}"]
BLOCKS = ("a1 a2 a3 a4", "b1 a5 c1 a6", "c2 b2 c3 c4")
"""The letter is the person."""
NAMES = {clip_id(name): name for block in BLOCKS for name in block.split()}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """A layer lacks a5 and c4."""
    blocks = ([decision(name, name[0]) for name in block.split()] for block in BLOCKS)
    root = make(tmp_path_factory.mktemp("original") / "set", *blocks, latents=False)
    return add_latents(root, failed=[clip_id("a5"), clip_id("c4")])


@pytest.fixture
def root(original, tmp_path):
    return shutil.copytree(original, tmp_path / "set")


def remove(root, *persons):
    take([root], Request(persons=persons))


def load(*roots, state=None, cache=None, fields=FIELDS, **options):
    state = json.loads(json.dumps(state))
    datasets = [ShardedDataset(root, fields, resuming=state, cache=cache) for root in roots]
    plan = Plan([DatasetShape(each.digest, each.shard_sizes, len(each)) for each in datasets], 0)
    return Loader(datasets, plan, 2, consumed=resume(state, plan) if state else 0, max_damaged_share=0, **options)


def read(loader, batches=10):
    """The names of the next samples, each of which has its own data."""
    keys = []
    for batch in islice(loader, batches):
        keys += batch["__key__"]
        assert [meta["clip_id"] for meta in batch["meta.json"]] == batch["__key__"]
        for key, latent in zip(batch["__key__"], batch.get(FIELDS[1], ()), strict=False):
            assert latent.view(torch.uint16).numpy().tobytes() == _latent(key)
    return [NAMES.get(key, key) for key in keys]


@lru_cache
def _latent(key):
    return latent_values(key, "latents")[LATENT].tobytes()


def read_anew(*roots, batches=10, **options):
    with load(*roots, **options) as loader:
        return read(loader, batches)


def assert_goes_on(found, planned, *gone):
    staying = {name for name in planned if not name.startswith(gone)}
    assert set(found) == staying != set(planned)
    assert all(name == was for name, was in zip(found, planned, strict=True) if was in staying)


@pytest.mark.usefixtures("_looking")
@pytest.mark.parametrize("dropped", [(), ("a6", "c2")])
def test_open_and_resumed_loaders_agree_on_any_number_of_ranks(root, dropped):
    for name in dropped:
        decide(root, "drop", f"{name}.mp4")
    planned = read_anew(root, batches=30)
    with load(root) as loader:
        read(loader)
        for gone, at in (("a", 20), ("ab", 40)):
            state = loader.state()
            if not dropped:  # as released versions stored it
                state = {key: state[key] for key in ("digest", "seed", "consumed")}
            remove(root, gone[-1])
            assert_goes_on(found := read(loader), planned[at : at + 20], *gone)
            assert [read_anew(root, state=state, rank=rank, world=2) for rank in (0, 1)] == [found[::2], found[1::2]]
        assert not [key for key in NAMES if key in (root / "dataset.json").read_text()]
        remove(root, "c")
        for reading in (lambda: next(loader), lambda: load(root, state=state)):
            with pytest.raises(UserError, match=r"all .* samples .* were taken down"):
                reading()


def test_a_run_from_between_two_takedowns_resumes_although_its_layer_was_being_extended(root):
    remove(root, "a")
    with load(root) as loader:
        state, planned = loader.state(), read(loader)
    layer = LayerRecord.load(root, "latents", DatasetRecord.load(root))
    layer.model_copy(update={"complete": False, "shards": (), "ledger": ()}).save(root)
    remove(root, "b")
    shards = tuple(read_layer_file(root, block, "latents") for block in range(3))
    layer.model_copy(update={"shards": shards, "base": DatasetRecord.load(root).checksum}).save(root)
    list_outcomes(root, "latents")
    assert_goes_on(read_anew(root, state=state), planned, "b")


@pytest.mark.usefixtures("_looking")
def test_a_mix_goes_on_without_a_dataset_that_has_lost_everything(root, tmp_path):
    hers = make(tmp_path / "hers", [decision("a1", "a"), decision("a2", "a")])
    planned = read_anew(hers, root, batches=20)
    with load(hers, root) as loader:
        state = loader.state()
        take([hers, root], Request(persons=("a",)))
        assert_goes_on(found := read(loader, 20), planned, "a")
    assert read_anew(hers, root, state=state, batches=20) == found


@pytest.mark.usefixtures("_looking")
def test_samples_keep_their_numbers_and_old_tars_are_closed(root):
    dataset = ShardedDataset(root, FIELDS)
    planned, copy = [NAMES[sample["__key__"]] for sample in dataset], deepcopy(dataset)
    remove(root, "a")
    assert_goes_on(found := [NAMES[sample["meta.json"]["clip_id"]] for sample in dataset], planned, "a")
    assert [NAMES[key] for key in map(copy.key, range(10))] == found
    held = [str(link.resolve()) for link in Path("/proc/self/fd").iterdir()]
    assert not [path for path in held if path.startswith(str(root)) and path.endswith("(deleted)")]


@pytest.mark.usefixtures("_looking")
@pytest.mark.parametrize("where", [None, "source_key not in ('a5.mp4', 'c3.mp4')"])
def test_streams_keep_their_shares_and_their_order(root, where):
    decide(root, "drop", "b1.mp4")

    def start():
        opened = faceloom.open(root)
        streams = (opened.webdataset([], where=where, shuffle=1, rank=rank, world=2) for rank in (0, 1))
        return [(NAMES[sample["__key__"]] for sample in stream) for stream in streams]

    planned, streams = list(map(list, start())), start()
    assert next(streams[0]) == planned[0].pop(0)
    remove(root, "a", "b")
    assert list(map(list, streams)) == [[name for name in names if name[0] == "c"] for names in planned]


@pytest.mark.parametrize("remote", [False, True])
def test_readers_without_write_access_go_on_while_the_files_are_moved(root, tmp_path, monkeypatch, remote):
    options = {"cache": ShardCache(tmp_path / "cache", 2**30) if remote else None, "prefetch_mib": 0}
    planned, stream = read_anew(root, batches=5), faceloom.open(root).webdataset(FIELDS)
    unaware = ShardedDataset(root, FIELDS, cache=options["cache"])
    with load(root) as loader:
        state = loader.state()
    move = atomic_replace.move_file
    monkeypatch.setattr(atomic_replace, "move_file", Mock(side_effect=PermissionError))
    with faceloom.open(root).loader(FIELDS, 2, **options) as loader:
        with pytest.raises(UserError, match="cannot be moved into place"):
            remove(root, "b")
        prepared = sorted(path for path in (root / "next").rglob("*") if path.is_file())
        for path in sorted(prepared, key=lambda path: path.name == "dataset.json"):
            (target := root / path.relative_to(root / "next")).parent.mkdir(exist_ok=True)
            move(path, target)
            assert len(list(deepcopy(unaware))) == 10
            with monkeypatch.context() as patch:
                patch.setattr(LOOK_S, 0)
                assert not {"b1", "b2"} & set(read(loader, 5))
                if path.parent.name in ("shards", "layers"):
                    assert_goes_on(read_anew(root, state=state, batches=5, **options), planned, "b")
                    assert sum(1 for _ in stream) == 8


def test_a_remote_reader_asks_once_a_minute_and_clears_its_cache(root, tmp_path, s3, monkeypatch, caplog):
    def held(name):
        return {
            NAMES[key] for path in (tmp_path / name).iterdir() for key in NAMES if key.encode() in path.read_bytes()
        }

    def start(name, state=None):
        return faceloom.open(url).loader(["meta.json"], 2, state=state, cache=ShardCache(tmp_path / name, 2**30))

    url, planned = s3.put_folder(root, "set"), read_anew(root, fields=["meta.json"], batches=24)
    with start("open") as loader:
        monkeypatch.setattr("faceloom.shards.reading.watch.time", clock := Mock(return_value=time.time() + 60))
        asked = s3.count("dataset.json")
        read(loader, 6)
        assert s3.count("dataset.json") == asked + 1
        clock.return_value += 60
        with s3.fault("dataset.json", error("403 Forbidden", "AccessDenied")):
            assert read(loader, 6) == planned[12:24]
        assert "cannot check for takedowns" in caplog.text
        state = loader.state()
        shutil.copytree(tmp_path / "open", tmp_path / "resumed")
        assert held("resumed") == set(planned)
        remove(root, "a")
        s3.put_folder(root, "set")
        s3.lines.clear()
        clock.return_value += 60
        assert_goes_on(found := read(loader, 12), planned[24:], "a")
    with start("resumed", state) as loader:
        assert read(loader, 12) == found
    assert held("open") == held("resumed") == set(found)
    assert not s3.count("^(PUT|POST|DELETE)")


@pytest.mark.usefixtures("_looking")
@pytest.mark.parametrize("repacked", [False, True])
def test_doubtful_tracks_are_skipped_too(tmp_path, repacked):
    root = recognised_people.make(
        tmp_path / "dataset",
        {name: recognised_people.VIDEOS[name] for name in ("named.mp4", "carl.mp4")}
        | {"eve.mp4": [embedded.Seen(embedded.face("eve"))]},
    )
    anna, carl = (
        recognised_people.face_tracks(root)["named.mp4", 0, 0],
        recognised_people.face_tracks(root, "track")["carl.mp4", 0, 0],
    )
    recognised_people.set_may_be(root, ("carl.mp4", 0, 0), anna)
    roots = [root]
    if repacked:  # this one loses only the doubtful track, which its original keeps
        repack(root, root := tmp_path / "others", 1, where="source_key != 'named.mp4'")
        roots.append(root)
    with load(root, fields=["meta.json"]) as loader:
        assert carl in read(loader)
        state = loader.state()
        take(roots, Request(persons=(anna,)))
        assert carl not in (found := read(loader))
    assert read_anew(root, state=state, fields=["meta.json"]) == found
    stored = [faceloom.open(each).samples(["clip_id"], scope="stored")["clip_id"].to_pylist() for each in roots]
    assert [carl in ids for ids in stored] == [True, False][: len(roots)]


def test_runs_resume_after_growth_before_and_after_takedowns(tmp_path, monkeypatch, task_file):
    work_here(monkeypatch)
    studio, begun = Studio(tmp_path), []
    for added, removed in (((0, 2), None), ((4,), 0), ((6,), 4)):
        for number in added:
            studio.put(number, number)
        studio.build()
        with load(studio.dataset, fields=["meta.json"]) as loader:
            begun.append((loader.state(), read(loader)))
        if removed is not None:
            assert studio.run("takedown", "--source", f"{removed}.mp4", "--reason", "asked")[0] == 0
    for state, planned in begun:
        gone = set(planned) - set(studio.takes())
        assert_goes_on(read_anew(studio.dataset, state=state, fields=["meta.json"]), planned, *gone)
