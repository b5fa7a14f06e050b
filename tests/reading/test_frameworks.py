"""Every reader inside torchrun, Lightning, Accelerate and Ray Train."""

import json
import re
from collections import defaultdict
from itertools import chain, islice
from pathlib import Path

import pytest
import torch
from torch.utils.data import DataLoader, default_collate

import faceloom
from faceloom.exports.tars.card import write_cards
from faceloom.shards.format.clip_shards import read_clip_shards
from faceloom.takedown.findings import Request
from tests.reading.launching import ROOT, launch
from tests.reading.packed_export import SHAPES, pack
from tests.reading.uneven_build import ids, keys, show  # noqa: F401
from tests.shards.decided import decide
from tests.shards.quick_watch import _looking  # noqa: F401
from tests.takedown.datasets import take

# ruff: noqa: F811, S102
READERS = "plain", "sampler", "sampler-inline", "stream", "stream-lasting", "loader", "readme"


@pytest.fixture
def folder(tmp_path_factory, show):
    """Eleven clips of three shapes, and a dataset of eleven samples."""
    folder = tmp_path_factory.mktemp("run")
    write_cards(show, export := pack(folder / "export"), read_clip_shards(export))
    decide(show, "drop", "panel.mp4", 4)
    (folder / "dataset").symlink_to(show)
    return folder


def check(folder, name, framework):
    epochs = defaultdict(lambda: ([], []))
    for rank in range(2):
        for epoch, batch in map(json.loads, (folder / f"{name}.{rank}.jsonl").read_text().splitlines()):
            epochs[epoch][rank].append(batch)
    assert list(epochs) == [0, 1, 2, "resumed"], name
    assert all(len(one) == len(other) for one, other in epochs.values()), name
    if name == "readme":  # it draws at random
        assert len({str(own) for both in epochs.values() for own in both}) > 2
        return
    assert epochs[0] != epochs[1] != epochs[2] != epochs[0], name
    # Lightning sets the epoch of PyTorch's own sampler only after the workers of a resumed run have started.
    assert epochs.pop("resumed") == epochs[2] or (name, framework) == ("plain", "lightning"), name
    if name == "loader":
        steps = [one + other for both in epochs.values() for one, other in zip(*both, strict=True)]
        with faceloom.open(folder / "export").loader(["landmarks"], 2) as alone:
            assert steps == [batch["__key__"] for batch in islice(alone, 15)]
        return
    wanted = ids(faceloom.open(folder / "dataset")) if "stream" in name else SHAPES
    padding = 1 if "sampler" not in name else 2 + 3 * (framework == "accelerate")  # a batch, and one of each shape
    for one, other in epochs.values():
        seen = list(chain(*one, *other))
        assert (set(seen), len(wanted)) == (set(wanted), 11), name
        assert len(seen) <= 11 + padding, name


@pytest.mark.parametrize("framework", ["torchrun", "lightning", "accelerate", "ray"])
def test_ranks_share_each_epoch_and_resume(folder, framework):
    names = [*READERS, *["stream-undispatched"] * (framework == "accelerate")]
    launch(framework, folder, Path(__file__).with_name("in_framework.py"), framework, *names)
    for name in names:
        check(folder, name, framework)


@pytest.mark.parametrize(
    ("framework", "name"),
    [("torchrun", "loader"), ("lightning", "sampler"), ("accelerate", "stream"), ("ray", "sampler-inline")],
)
def test_one_reader_in_each_framework(folder, framework, name):
    launch(framework, folder, Path(__file__).with_name("in_framework.py"), framework, name)
    check(folder, name, framework)


def test_accelerates_schedule_ends_with_the_run_and_its_mesh_shares_batches(folder):
    launch("accelerate", folder, Path(__file__).with_name("in_framework.py"), "accelerate_script")
    one, other = (json.loads((folder / f"{rank}.json").read_text()) for rank in range(2))
    assert one == other
    assert one["usual"]["rates"] == pytest.approx([1 - step / 8 for step in range(8)])
    assert "len(loader)" not in one["usual"]["told"]
    assert "rank=0, world=1" in one["early"]["told"]
    assert "prepare it" in one["unprepared"]["told"]
    assert {one[name]["length"] for name in ("usual", "early", "unprepared")} == {4}
    assert sorted(chain(*one["sampler"])) == sorted(chain(*one["sampler-inline"])) == list(SHAPES)
    assert sorted(chain(*one["stream"])) == sorted(ids(faceloom.open(folder / "dataset")))


def test_a_spawned_worker_knows_who_splits_and_which_epoch_it_is(folder):
    launch("accelerate", folder, Path(__file__).with_name("in_framework.py"), "accelerate", "stream-spawned")
    check(folder, "stream-spawned", "accelerate")


@pytest.mark.parametrize("framework", ["torchrun", "lightning", "accelerate", "ray"])
def test_the_example_trains(folder, framework):
    told = launch(framework, folder, ROOT / f"examples/frameworks/with_{framework}.py", "export")
    assert "epoch 2" in told or list(folder.rglob("epoch=2-step=12.ckpt"))


def test_a_pass_that_is_broken_off_counts(folder):
    sampler = faceloom.open(folder / "export").torch("landmarks").sampler(1)
    assert len({str(list(islice(sampler, 4))) for _ in range(3)}) == 3


def test_accelerate_on_one_process_keeps_the_epoch_that_the_user_has_set(folder):
    from accelerate.data_loader import DataLoaderShard

    clips, orders = faceloom.open(folder / "export").torch("landmarks"), []
    for kind in (DataLoader, DataLoaderShard):
        (sampler := clips.sampler(1)).set_epoch(3)
        batches = kind(clips, batch_sampler=sampler)
        orders.append([keys(batches), keys(batches)])
    assert orders[0] == orders[1]


def test_a_takedown_leaves_the_streams_of_a_group_equally_long(show, monkeypatch):
    monkeypatch.setattr("faceloom.reading.streaming.has_process_group", lambda: True)
    streams = [faceloom.open(show).webdataset([], rank=rank, world=2) for rank in range(2)]
    take([show], Request(tracks=(gone := keys(streams[0])[0],)))
    assert [(len(keys(each)), gone in keys(each)) for each in streams] == [(6, False)] * 2


def test_mistakes_name_their_fix(folder, monkeypatch):
    clips = faceloom.open(folder / "export").torch("landmarks")
    with pytest.raises(KeyError, match="add_dist_sampler=False"):
        next(iter(DataLoader(clips, None, collate_fn=default_collate)))  # as prepare_data_loader makes it
    monkeypatch.setenv("SLURM_STEP_NUM_TASKS", "8")
    with pytest.warns(UserWarning, match="rank= and world="):
        list(clips.sampler(1))

    def fail(*_, **__):
        raise RuntimeError("unable to allocate shared memory(shm) for file </torch_1>: No space left on device (28)")

    monkeypatch.setattr(torch, "stack", fail)
    with pytest.raises(RuntimeError, match="--shm-size"):
        next(iter(DataLoader(clips)))


def test_the_first_line_of_an_exports_readme_works_with_more_workers_than_tars(folder, monkeypatch):
    line = re.search(r"clips = (webdataset.*)", (folder / "export/README.md").read_text())[1]
    exec(
        f"from glob import escape, glob; import webdataset; clips = {line}".replace(
            "/path/to/this/folder", f"{folder}/export"
        ),
        names := {},
    )
    seen = []
    for rank in "01":
        monkeypatch.setenv("WORLD_SIZE", "2")
        monkeypatch.setenv("RANK", rank)
        # The workers of a fork server would not see the changed variables.
        seen += keys(DataLoader(names["clips"], None, num_workers=2, multiprocessing_context="fork"))
    assert sorted(seen) == list(SHAPES)
