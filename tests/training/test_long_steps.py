"""With the default settings, a run whose steps take minutes saves and reports long before its 200th step."""

import itertools
import json
import os
import re
import sys
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from faceloom.training import stage
from faceloom.training.trainer import train
from tests.training.datasets import add_latents, write_base
from tests.training.processes import start_ranks
from tests.training.tiny_runs import MOTION, job, tensors

MICRO_BATCH_S = 500
"""A step has two, so half an hour passes in every second step."""


def slowly(run, slow_rank, crash_after):
    """As one rank: train, and crash after that many steps. Time passes only for ``slow_rank``, and only in micro-batches."""
    now, calls, loss = [time.monotonic()], itertools.count(), stage.velocity_loss

    def slow_loss(*given):
        if next(calls) == 2 * crash_after:
            os._exit(9)
        now[0] += MICRO_BATCH_S if os.environ["RANK"] == str(slow_rank) else 1e-3
        return loss(*given)

    stage.velocity_loss = slow_loss
    for name in ("checkpoints.store", "step_report", "reports.metrics_display"):
        sys.modules[f"faceloom.training.{name}"].time = SimpleNamespace(monotonic=lambda: now[0])
    train(run)


@pytest.fixture(scope="module")
def dataset(tmp_path_factory):
    root = tmp_path_factory.mktemp("data") / "dataset"
    write_base(root, [(True, True)])
    return add_latents(root)


def long_job(dataset, out, world, **checkpoint):
    changes = {"checkpoint": {"asynchronous": False, **checkpoint}, "metrics": {"tensorboard": False}}
    made = job(dataset, out, resume=True, stages=[MOTION | {"steps": 10}], batch={"size": 2 * world}, **changes)
    return replace(made, held_out=None)


def take(run, world, crash_after=99):
    """What rank 0 printed. The last rank is the slow one."""
    ranks = start_ranks(run.out.with_name("ranks"), world, slowly, run, world - 1, crash_after)
    assert ranks.wait(400) == [9 if crash_after < 10 else 0] * world, ranks.outputs()
    return ranks.output(0)


def saved(run):
    return sorted(int(path.name.removeprefix("step-")) for path in (run.out / "checkpoints").glob("step-*"))


def test_all_ranks_save_and_report_when_the_clock_of_one_says_so(dataset, tmp_path):
    run, whole = (long_job(dataset, tmp_path / name, 2) for name in ("run", "whole"))
    take(run, 2, crash_after=5)
    assert saved(run) == [4]
    reports = (run.out / "metrics.jsonl").read_text().splitlines()
    assert [json.loads(line)["step"] for line in reports] == [1, 2, 3, 4, 5]
    take(run, 2)
    take(whole, 2)
    resumed = tensors(run.out)
    assert all(resumed[name].equal(tensor) for name, tensor in tensors(whole.out).items())


def test_checkpoints_by_time_push_out_none_of_those_by_steps(dataset, tmp_path):
    run = long_job(dataset, tmp_path / "run", 1, every=3, keep=2)
    take(run, 1, crash_after=8)
    assert saved(run) == [3, 6, 8]


def test_progress_is_shown_within_the_first_step_and_the_loss_after_it(dataset, tmp_path):
    shown = take(long_job(dataset, tmp_path / "run", 1), 1, crash_after=1)
    assert "motion: 0 of 10 steps; sample 2 of 2\n" in shown
    assert re.search(r"motion: 1 of 10 steps; loss \d", shown)
