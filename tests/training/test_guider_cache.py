"""A frozen guider sees the same drawings once, and training ends with the weights that it has without the cache."""

import os
import shutil
from collections import Counter
from dataclasses import replace
from unittest import mock

import pytest
import torch

from faceloom.training import guider_cache as _guider_cache
from faceloom.training import stage
from faceloom.training.config import TrainConfig
from faceloom.training.guider_cache import GuiderCache
from faceloom.training.job import Job
from faceloom.training.networks.guider import PixelsGuider
from faceloom.training.run_folder import HEARTBEATS
from faceloom.training.trainer import train
from tests.training import tiny_runs, tiny_stage
from tests.training.processes import run_ranks
from tests.training.tiny_stage import dataset, world  # noqa: F401 - fixtures
from tests.waiting import reserved_port

CPU = torch.device("cpu")
FROZEN = tiny_runs.MOTION | {"landmarks": "rendered", "lr": 1e-2, "landmark_dropout": 0.3, "steps": 6}
SHRUNK = tiny_runs.CONFIG["data"] | {"keep_shrunk": True}


class Forgetting(GuiderCache):
    """The model's own method, as in a run without a cache."""

    def __call__(self, renders):
        return self._encode(renders)


def count_calls(action, cache=GuiderCache):
    """Do ``action``, and count the guider's calls for training and for validation."""
    calls, forward = Counter(), PixelsGuider.forward

    def counted(guider, pixels):
        if not pixels.is_meta:
            calls["training" if torch.is_grad_enabled() else "validation"] += 1
        return forward(guider, pixels)

    with mock.patch.object(PixelsGuider, "forward", counted), mock.patch.object(stage, "GuiderCache", cache):
        action()
    return calls


def assert_equal(ours, theirs):
    torch.testing.assert_close(ours, theirs, rtol=0, atol=0)


def drawings(*values):
    return torch.tensor(values, dtype=torch.uint8).view(-1, 1, 1, 1, 1).repeat(1, 5, 2, 2, 3)


def test_a_clip_is_known_by_its_pixels_and_its_place_in_the_batch():
    seen = []

    def encode(renders):  # as if rounding depended on the place
        return renders.float() + torch.arange(len(renders)).view(-1, 1, 1, 1, 1) / 8

    cache, changed = GuiderCache(lambda renders: seen.append(renders) or encode(renders), CPU), drawings(1, 2)
    changed[-1, -1, -1, -1, -1] = 3
    new = [drawings(1, 2), drawings(3, 4), drawings(2, 1), changed, drawings(1)]
    for renders in (*new, drawings(1, 4), drawings(3, 1), *new):
        latents = cache(renders)
        assert_equal(latents, encode(renders))
        latents.zero_()  # what a caller does with them is not remembered
    assert_equal(seen, new)


def test_a_full_cache_keeps_its_first_clips(monkeypatch):
    seen, size = [], drawings(0).float().nbytes
    monkeypatch.setattr(_guider_cache, "_SLAB_BYTES", 2 * size + 1)
    monkeypatch.setattr(_guider_cache, "MAX_CACHE_BYTES", 6 * size)
    cache = GuiderCache(lambda renders: seen.append(int(renders.max())) or renders.float(), CPU)
    for value in [*range(6)] * 3:
        assert_equal(cache(drawings(value)), drawings(value).float())
    assert seen == [0, 1, 2, 3, 4, 5, 4, 5, 4, 5]


@pytest.mark.parametrize(("dtype", "trainable", "calls"), [("bf16", [], 3), ("fp32", [r"guider\."], 8)])
def test_only_a_frozen_guider_is_spared_and_not_for_the_same_id(dataset, world, dtype, trainable, calls):  # noqa: F811
    own = FROZEN | {"trainable": FROZEN["trainable"] + trainable}
    config = tiny_stage.settings(stages=[own], data=SHRUNK, dtype=dtype)
    first, second = tiny_stage.batches(dataset, config, 0, 2)
    other_cut = replace(first, renders=second.renders.flip(1))
    states = []

    def take_steps():
        trained, source = tiny_stage.stage(config, 0, world), iter([first, second, other_cut, first] * 2)
        for step in range(4):
            trained.step(source, step)
        states.append(tiny_stage.flat(trained.state()))

    assert count_calls(take_steps) == {"training": calls}
    assert count_calls(take_steps, Forgetting) == {"training": 8}
    assert_equal(*states)


def compare_runs(job, ports):
    """As one rank: the calls of a run without the cache, of one with it, and of that one resumed from its middle."""
    calls = []
    for name, port in zip(("without", "with", "resumed"), ports, strict=True):
        os.environ["MASTER_PORT"] = str(port)
        if name == "resumed" and os.environ["RANK"] == "0":
            lost = shutil.ignore_patterns(HEARTBEATS, "step-00000006")
            shutil.copytree(job.out / "with", job.out / name, ignore=lost)
        own = replace(job, out=job.out / name, resume=name == "resumed")
        calls.append(count_calls(lambda own=own: train(own), Forgetting if name == "without" else GuiderCache))
    return calls


@pytest.mark.parametrize(
    ("ranks", "strategy", "changes"),
    [
        (2, "fsdp", {"dtype": "bf16"}),
        (2, "ddp", {"data": SHRUNK | {"reorder": True}}),
        (1, "ddp", {"batch": {"size": 2, "micro": 2}}),
    ],
    ids=["sharded", "reordered", "two-at-once"],
)
def test_runs_end_with_equal_weights_also_over_a_resume(dataset, tmp_path, ranks, strategy, changes):  # noqa: F811
    settings = tiny_runs.CONFIG | {"data": SHRUNK, "batch": {"size": 2}, "checkpoint": {"every": 3, "keep": 2}}
    settings["validation"] = settings["validation"] | {"every": 6}
    config = TrainConfig.model_validate(settings | {"stages": [FROZEN | {"strategy": strategy}]} | changes)
    job = Job(config, (dataset,), tmp_path, held_out=dataset if strategy == "fsdp" else None)
    by_rank = run_ranks(tmp_path / "ranks", ranks, compare_runs, job, [reserved_port() for _ in range(3)])
    for name in ("with", "resumed"):
        assert_equal(tiny_runs.tensors(tmp_path / name, 6), tiny_runs.tensors(tmp_path / "without", 6))
    assert tiny_runs.metrics(tmp_path / "with") == tiny_runs.metrics(tmp_path / "without")
    for without, cached, resumed in by_rank:
        assert without["training"] == 6
        assert resumed["training"] >= 1
        if not config.data.reorder:  # two clips, or their two orders
            assert cached["training"] <= 2
        if job.held_out:  # the clip, its still head and its still lips
            assert cached["validation"] == 3 < without["validation"]
