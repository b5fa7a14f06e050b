"""Training with ``parallel.compile``: the cache, a machine without a compiler, resuming, and the planned memory."""

import os
from contextlib import nullcontext
from functools import partial

import pytest
import torch
from torch._dynamo.utils import counters

from faceloom.training.compilation import prepare_compiler
from faceloom.training.config import TrainConfig
from faceloom.training.estimates import memory
from faceloom.training.estimates.memory import trace_like_compiled, transformer_activations
from faceloom.training.networks.model import build_model
from faceloom.training.run_folder import read_record
from faceloom.training.trainer import train
from tests.training.processes import run_ranks
from tests.training.tiny_runs import CONFIG, JOINT, MOTION, dataset, job, tensors  # noqa: F401

SHORT = {"stages": [MOTION | {"steps": 1}], "batch": {"size": 1}}


def train_without_compiler(each):
    from torch._inductor import config

    config.cpp.cxx = (str(each.out / "absent"),)
    os.environ["XDG_CACHE_HOME"] = str(each.out.parent)
    os.environ.pop("TORCHINDUCTOR_CACHE_DIR", None)
    return train(each)


def test_a_machine_without_a_compiler_still_trains(dataset, tmp_path):  # noqa: F811
    each = job(dataset, tmp_path / "run", **SHORT, parallel={"compile": True})
    assert run_ranks(tmp_path, 1, train_without_compiler, each) == [True]
    assert "continuing without compilation" in (tmp_path / "0.log").read_text()
    assert not read_record(each.out)["config"]["parallel"]["compile"]


@pytest.mark.parametrize("is_chosen", [False, True])
def test_the_cache_lies_beside_the_models_unless_the_user_has_chosen_a_folder(tmp_path, monkeypatch, is_chosen):
    from torch._inductor.runtime.cache_dir_utils import cache_dir, default_cache_dir

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("TORCHINDUCTOR_CACHE_DIR", str(tmp_path / "mine") if is_chosen else default_cache_dir())
    with torch.compiler.set_stance("force_eager"):
        assert prepare_compiler.__wrapped__(torch.device("cpu"))
    assert cache_dir() == str(tmp_path / ("mine" if is_chosen else "faceloom/compiled"))


def test_the_cache_stays_in_the_temporary_folder_if_it_cannot_lie_beside_the_models(tmp_path, monkeypatch):
    from torch._inductor.runtime.cache_dir_utils import cache_dir, default_cache_dir

    (tmp_path / "file").touch()  # Permissions would not stop root.
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "file"))
    monkeypatch.setenv("TORCHINDUCTOR_CACHE_DIR", default_cache_dir())
    with torch.compiler.set_stance("force_eager"):
        assert prepare_compiler.__wrapped__(torch.device("cpu"))
    assert cache_dir() == default_cache_dir()


def resume_compiled(first, resumed, plain):
    """Return the number of graphs and graph breaks of the resumed run."""
    del os.environ["RANK"]  # The runs then need no port.
    torch.compile = partial(torch.compile, backend="eager")
    assert all(train(each) for each in (plain, first))
    counters.clear()
    assert train(resumed)
    return counters["stats"]["unique_graphs"], len(counters["graph_break"])


@pytest.mark.parametrize("strategy", ["ddp", "fsdp"])
def test_a_run_may_resume_with_compilation_and_fused_adamw(dataset, tmp_path, strategy):  # noqa: F811
    def make_job(name, steps, **changes):
        stages = [JOINT | {"steps": steps, "strategy": strategy}]
        return job(dataset, tmp_path / name, stages=stages, batch={"size": 1}, **changes)

    jobs = make_job("run", 2), make_job("run", 4, resume=True, parallel={"compile": True}), make_job("plain", 4)
    ((num_graphs, num_breaks),) = run_ranks(tmp_path, 1, resume_compiled, *jobs, timeout_s=400)
    assert num_graphs > 1
    assert not num_breaks or strategy == "fsdp", "only FSDP's own hooks may break a graph"
    torch.testing.assert_close(*(tensors(tmp_path / name, 4) for name in ("run", "plain")), rtol=1e-3, atol=1e-6)


def count_kept_bytes(device, compile_blocks):
    config = TrainConfig.model_validate(CONFIG | {"stages": [JOINT]})
    model = build_model(config.model, config.codec, config.data.grid, guider=False, device=device)
    blocks = model.transformer.transformer_blocks
    compile_blocks(blocks)
    latents = torch.zeros(1, *model.latent_shape, device=device)
    timestep = torch.zeros(1, dtype=torch.int64, device=device)
    tokens = torch.zeros(1, 729, 1152, device=device)
    return transformer_activations(model, blocks, lambda: model(latents, timestep, latents, tokens, latents)).kept


def test_the_plan_knows_that_compiled_blocks_keep_less():
    assert count_kept_bytes("meta", trace_like_compiled) < 0.95 * count_kept_bytes("meta", lambda _: None)


@pytest.mark.slow
def test_the_plan_counts_what_the_real_compiler_keeps(tmp_path, monkeypatch):
    def compile_blocks(blocks):
        for block in blocks:
            block.forward = torch.compile(block.forward, dynamic=False, fullgraph=True)

    planned = count_kept_bytes("meta", trace_like_compiled)
    monkeypatch.setenv("TORCHINDUCTOR_CACHE_DIR", str(tmp_path))
    monkeypatch.setattr(memory, "_FusedAttention", nullcontext)  # A CPU has a fused kernel of its own.
    assert planned == pytest.approx(count_kept_bytes("cpu", compile_blocks), rel=0.03)
