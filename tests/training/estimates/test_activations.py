"""Which activations a stage keeps changes no weight. CPUs are given a made-up free memory, so that ``auto`` chooses."""

import json
import logging
import os
import re
import shlex
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from unittest.mock import Mock

import pytest
import torch

from faceloom.config import load
from faceloom.errors import UserError
from faceloom.training.config import TrainConfig
from faceloom.training.distributed.parallel import finish
from faceloom.training.estimates import activations
from faceloom.training.estimates.plan import plan
from faceloom.training.failure import find_failure
from faceloom.training.run_folder import read_record
from faceloom.training.stage import Stage
from faceloom.training.trainer import train
from tests.host.nccl_errors import NCCL_OUT_OF_MEMORY
from tests.training.processes import run_ranks
from tests.training.tiny_runs import CONFIG, JOINT, MOTION, dataset, job, tensors
from tests.waiting import reserved_port

__all__ = ["dataset"]  # a fixture

MODEL = CONFIG["model"] | {"scratch": CONFIG["model"]["scratch"] | {"num_layers": 4}}
BLOCKS = JOINT | {"steps": 2, "strategy": "fsdp", "trainable": [r"transformer\.transformer_blocks\.", r"face\.2\."]}
SHORT = {"model": MODEL, "stages": [MOTION | {"steps": 2}, BLOCKS], "batch": {"size": 2}, "checkpoint": {"every": 1}}


def short(dataset, out, checkpointing, **changes):
    parallel = {"activation_checkpointing": checkpointing, "memory_share": 1}
    return replace(job(dataset, out, **SHORT | {"parallel": parallel} | changes), held_out=None)


def find_memory(config, ranks, less, more):
    """For each stage, the bytes halfway between what it needs with two fixed choices."""
    parallels = (config.parallel.model_copy(update={"activation_checkpointing": each}) for each in (less, more))
    low, high = (plan(config.model_copy(update={"parallel": each}), ranks).stages for each in parallels)
    return [(a.memory_total + b.memory_total) // 2 for a, b in zip(low, high, strict=True)]


def read_choices(log):
    return [(int(a), int(b)) for a, b in re.findall(r"attention output in (\d+) .* activations in (\d+)", log)]


def assert_same_end(run, other):
    torch.testing.assert_close(tensors(run, 4), tensors(other, 4), rtol=0, atol=0)


def train_in_turn(jobs, ports, free):
    """As one of two ranks. Rank 0 has room for everything."""
    logging.basicConfig(level=logging.INFO)
    free = iter(free)
    activations._measure_free_gpu_bytes = lambda _: next(free) * (10 if os.environ["RANK"] == "0" else 1)
    for each, port in zip(jobs, ports, strict=True):
        os.environ["MASTER_PORT"] = str(port)
        assert train(each)


def test_two_ranks_choose_by_the_tighter_one_and_end_with_the_same_bits_under_every_choice(dataset, tmp_path):
    choices = (True, False, "selective", "auto", "auto")
    jobs = [short(dataset, tmp_path / f"run-{number}", each, dtype="bf16") for number, each in enumerate(choices)]
    free = [*find_memory(jobs[0].config, 2, True, "selective"), *find_memory(jobs[0].config, 2, "selective", False)]
    run_ranks(tmp_path, 2, train_in_turn, jobs, [reserved_port() for _ in jobs], free, timeout_s=400)
    assert read_choices((tmp_path / "0.log").read_text()) == [(2, 1), (2, 1), (4, 2), (4, 2)]
    for each in jobs[1:]:
        assert_same_end(each.out, jobs[0].out)


def fail_in_step(monkeypatch, stage, step, error):
    take_step = Stage.step

    def fail_once(self, batches, number):
        if (self.number, number) != (stage, step):
            return take_step(self, batches, number)
        monkeypatch.setattr(Stage, "step", take_step)
        raise error

    monkeypatch.setattr(Stage, "step", fail_once)


def test_a_full_gpu_ends_with_a_command_that_resumes_with_less_to_the_same_bits(
    dataset, tmp_path, monkeypatch, run, capsys
):
    whole, stopped = short(dataset, tmp_path / "whole", True), short(dataset, tmp_path / "a run", "auto")
    assert train(whole)
    monkeypatch.setattr(activations, "_measure_free_gpu_bytes", lambda _: 2**30)
    fail_in_step(monkeypatch, 1, 1, torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 2.00 GiB."))
    with pytest.raises(UserError, match=r"ran out of memory in stage joint; resume .*: faceloom") as raised:
        train(stopped)
    capsys.readouterr()  # an earlier test may have sent the log there
    code, said, told = run(*shlex.split(str(raised.value).partition(": faceloom ")[2]))
    assert code == 0, told
    assert read_choices(said + told) == [(0, 0)]
    assert_same_end(stopped.out, whole.out)


@pytest.mark.parametrize(
    ("place", "remedy"),
    [
        ("torch.distributed.all_reduce", "stop other programs"),  # the first test of the connection
        ("faceloom.training.trainer.Stage.__init__", "stop other programs"),
        ("faceloom.training.trainer.Stage.step", "resume with settings that need less memory"),
        ("faceloom.training.trainer.Reporter.step", "resume with settings that need less memory"),
    ],
)
def test_a_gpu_that_is_too_full_for_nccl_gets_a_remedy_and_no_restart(dataset, tmp_path, monkeypatch, place, remedy):
    monkeypatch.setattr(place, Mock(side_effect=torch.distributed.DistBackendError(NCCL_OUT_OF_MEMORY)))
    try:
        with pytest.raises(UserError, match=rf"\(rank 0\) ran out of memory .*; {remedy}") as raised:
            train(short(dataset, tmp_path, False))
    finally:
        finish()
    failure = find_failure(raised.value)
    assert failure is None or failure.exit_code == 2


def test_the_timeouts_of_gloo_do_not_end_a_run_that_is_suspended_for_days(dataset, tmp_path, monkeypatch):
    def read_timeouts(*_):
        groups = torch.distributed.distributed_c10d._world.pg_map
        raise LookupError([group._get_backend(torch.device("cpu")).options._timeout.days for group in groups])

    monkeypatch.setattr(Stage, "step", read_timeouts)
    with pytest.raises(LookupError) as raised:
        train(short(dataset, tmp_path, False))
    assert raised.value.args[0] == [21, 21], "the group of training, and that of the checkpoints"


def test_another_error_is_not_taken_for_a_full_gpu(dataset, tmp_path, monkeypatch):
    fail_in_step(monkeypatch, 0, 0, RuntimeError("CUDA error: an illegal memory access was encountered"))
    with pytest.raises(RuntimeError, match="illegal"):
        train(short(dataset, tmp_path, "auto"))


def test_each_remedy_needs_less_until_nothing_is_left(dataset, tmp_path):
    changes = {"stages": [BLOCKS], "batch": {"size": 8, "micro": 2}, "data": {"shrink": 3}}
    config = short(dataset, tmp_path, "auto", **changes).config
    config = load(TrainConfig, None, ["parallel.replicas=2"], config)
    free = 2 * plan(config, 4).stages[0].memory_total  # it keeps everything, far below its share
    peaks, remedies = [], []
    while not remedies or remedies[-1]:
        (planned,) = plan(config, 4, memory=free).stages
        peaks.append(planned.memory_total)
        remedies.append(activations.suggest_memory_override(config, 0, activations.ActivationChoice(planned, free)))
        config = load(TrainConfig, None, list(filter(None, remedies[-1:])), config)
        assert len(peaks) < 9
    assert peaks[0] > peaks[1] > peaks[-1]
    assert remedies[0] == "parallel.memory_share=0.42"
    assert {"batch.micro=1", "parallel.replicas=1"} < set(remedies)


@pytest.mark.parametrize(
    ("begun", "overrides", "now"),
    [
        ("activation_checkpointing=true", [], {"activation_checkpointing": True}),
        (
            "activation_checkpointing=true",
            ["parallel.activation_checkpointing=auto"],
            {"activation_checkpointing": "auto"},
        ),
        ("memory_share=0.5", [], {"activation_checkpointing": "auto", "memory_share": 0.5}),
    ],
    ids=["kept", "changed", "share"],
)
def test_a_begun_run_keeps_its_choice_unless_the_user_makes_another(dataset, tmp_path, begun, overrides, now):
    tiny = short(dataset, tmp_path / "run", True, stages=[MOTION | {"steps": 1}], batch={"size": 1})
    settings = tiny.config.model_dump(mode="json", exclude={"parallel"})
    (file := tmp_path / "tiny.yaml").write_text(f"extends: skyreels_a1\ntrain: {json.dumps(settings)}")
    for each in ([f"parallel.{begun}"], overrides):
        assert train(replace(tiny, config=load(TrainConfig, str(file), each), resume=True))
    assert now.items() <= read_record(tiny.out)["config"]["parallel"].items()


def train_compiled(each):
    """The number of graphs that each stage compiles. torch raises instead of giving up."""
    graphs, counts, compile_inductor, construct = [], [], torch.compile, Stage.__init__

    def count(graph, _inputs):
        graphs.append(None)
        return graph.forward

    def begin(*arguments):
        counts.append(len(graphs))
        construct(*arguments)

    torch._dynamo.config.fail_on_recompile_limit_hit = True
    torch.compile = partial(compile_inductor, backend=count)
    Stage.__init__ = begin
    assert train(each)
    return [after - before for before, after in pairwise([*counts, len(graphs)])]


def test_every_stage_compiles_its_steps_and_its_validation(dataset, tmp_path: Path):
    face = MOTION | {"name": "identity", "trainable": [r"face\.2\."]}
    changes = {
        "stages": [each | {"steps": 1} for each in (MOTION, face, BLOCKS)],
        "batch": {"size": 1},
        "dtype": "bf16",
        "parallel": {"compile": True, "activation_checkpointing": False},
        "validation": CONFIG["validation"] | {"videos": 1, "video_steps": 1},
    }
    (graphs,) = run_ranks(tmp_path, 1, train_compiled, job(dataset, tmp_path / "run", **changes), timeout_s=400)
    assert "continues without" not in (tmp_path / "0.log").read_text()
    assert sum(graphs) > 8 > max(graphs)
    assert min(graphs) >= 3, "a step, a held-out loss, and a video with guidance"
