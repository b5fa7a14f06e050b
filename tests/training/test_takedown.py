"""A run on two ranks goes on through a takedown, is killed, resumes and is extended."""

import json
import os
import signal
import time
from unittest.mock import patch

import torch.distributed as dist

from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from faceloom.takedown.takedown import reserved, take_down
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.stage import Stage
from faceloom.training.trainer import train
from tests.training.datasets import add_latents, clip, write_base
from tests.training.processes import run_ranks, start_ranks
from tests.training.tiny_runs import JOINT, MOTION, job

TAKEN_AT, KILLED_AT, BORDER = 1, 3, 4
"""Steps that are done by then. Each step is an epoch."""


def train_and_note(run, notes, is_first):
    """As one rank: write down each sample that reaches the model. The first life has the takedown, and ends in a kill."""
    take_step, prepared, now = Stage.step, HeldOut.prepared, {"step": 0 if is_first else TAKEN_AT}

    def note(batch, position=None):
        with notes.open("a") as stream:
            stream.write(json.dumps([now["step"], position, *batch.clip_ids]) + "\n")
        return batch

    def step(stage, batches, number):
        done = now["step"] = stage.number * BORDER + number
        if is_first and done == TAKEN_AT:
            if dist.get_rank() == 0:
                with reserved(run.data):
                    take_down(find(run.data, Request(sources=("0.mp4",))), "asked")
            dist.barrier()
            patch("faceloom.shards.reading.watch.time", lambda: time.time() + 60).start()
        if is_first and done == KILLED_AT:
            dist.barrier()
            os.kill(os.getpid(), signal.SIGKILL)
        noted = (note(batch, 4 * done + 2 * at + dist.get_rank()) for at, batch in enumerate(batches))
        return take_step(stage, noted, number)

    Stage.step, HeldOut.prepared = step, lambda *given: note(prepared(*given))
    return train(run)


def test_a_run_outlives_a_takedown_and_a_kill_and_is_extended(tmp_path):
    write_base(root := tmp_path / "dataset", [(True, True), (True, True)])
    dataset = ShardedDataset(add_latents(root), ["meta.json", "latents/video_moments.safetensors"])
    notes, gone = tmp_path / "notes.jsonl", clip(0).clip_id

    def run(steps):
        stages = [MOTION | {"steps": BORDER}, JOINT | {"steps": steps}]
        validation = {"every": 2, "videos": 0, "samples": 1, "timesteps": [500]}
        return job(root, tmp_path / "run", True, stages=stages, checkpoint={"every": 1}, validation=validation)

    plan = Plan([DatasetShape(dataset.digest, dataset.shard_sizes)], run(1).config.seed)
    planned = [dataset.key(plan.at(position).sample) for position in range(4 * (BORDER + 2))]

    ranks = start_ranks(tmp_path / "first", 2, train_and_note, run(1), notes, True)
    assert -signal.SIGKILL in ranks.wait(400), ranks.outputs()
    for steps in (1, 2):
        assert all(run_ranks(tmp_path / "later", 2, train_and_note, run(steps), notes, False, timeout_s=400))

    seen = [json.loads(line) for line in notes.read_text().splitlines()]
    assert {(step, position) for step, position, key in seen if key == gone} == {(0, None), (0, planned.index(gone))}
    trained = sorted({(position, key) for _, position, key in seen if position is not None})
    assert [position for position, _ in trained] == list(range(len(planned)))  # repeated steps had the same samples
    assert all(planned[position] in (key, gone) for position, key in trained)
