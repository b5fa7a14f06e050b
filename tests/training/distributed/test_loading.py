"""A rank reads the blocks of a pretrained model from their file, and holds only what it needs of them."""

from pathlib import Path

import pytest
import torch

from faceloom.training.config import CodecConfig, LoraConfig, ModelConfig, ParallelConfig
from faceloom.training.distributed.parallel import finish, parallelize, start
from faceloom.training.distributed.state import parameter_name
from faceloom.training.lora.layers import add_adapter
from faceloom.training.networks.model import build_model
from tests.training.processes import run_ranks
from tests.training.tiny import GRID, edit_weights, into_shards, save_base
from tests.training.tiny_stage import whole


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    """A base model as it is published: in bfloat16, and in several files."""
    folder = save_base(tmp_path_factory.mktemp("base"))
    edit_weights(folder / "transformer", lambda weights: weights.update({k: v.bfloat16() for k, v in weights.items()}))
    into_shards(folder / "transformer")
    return folder


def build(base, maps_blocks):
    return build_model(ModelConfig(init=str(base)), CodecConfig(), GRID, guider=False, maps_blocks=maps_blocks)


def list_mapped(model, base):
    """The names of the parameters whose memory is a file of ``base``, according to the kernel."""
    lines = [line for line in Path("/proc/self/maps").read_text().splitlines() if str(base) in line]
    spans = [[int(address, 16) for address in line.split()[0].split("-")] for line in lines]
    local = {name: getattr(value, "to_local", value.detach)() for name, value in model.named_parameters()}
    return {name for name, value in local.items() if any(start <= value.data_ptr() < stop for start, stop in spans)}


def test_the_blocks_take_no_memory_before_they_are_distributed(base):
    model = build(base, maps_blocks=True)
    assert list_mapped(model, base) == {name for name, _ in model.named_parameters() if "transformer_blocks" in name}
    assert not list_mapped(build(base, maps_blocks=False), base)


def distribute(base, strategy, dtype):
    """The parameters that a rank ends up with, from mapped blocks and from a whole float32 model."""
    world = start(ParallelConfig())
    results = []
    for maps_blocks in (True, False):
        model = build(base, maps_blocks)
        model.requires_grad_(False).transformer.transformer_blocks[1].ff.requires_grad_(True)
        trained = {"transformer.transformer_blocks.0.attn1.to_q.weight"}
        model = parallelize(model, ParallelConfig(), strategy, world, dtype, trained)
        assert not list_mapped(model, base)
        results.append({parameter_name(name): whole(value.detach()) for name, value in model.named_parameters()})
    finish()
    return results


@pytest.mark.parametrize("strategy", ["ddp", "fsdp"])
def test_mapped_blocks_give_the_same_parameters_and_leave_the_file(base, tmp_path, strategy):
    for mapped, loaded in run_ranks(tmp_path, 2, distribute, base, strategy, torch.bfloat16):
        torch.testing.assert_close(mapped, loaded, rtol=0, atol=0)


def test_an_adapter_of_mapped_blocks_is_trained_in_float32(base):
    model = add_adapter(build(base, maps_blocks=True), LoraConfig(rank=2), seed=0)
    for name, parameter in model.named_parameters():
        parameter.requires_grad_(".lora_" in name)
    try:
        model = parallelize(model, ParallelConfig(), "ddp", start(ParallelConfig()), torch.bfloat16)
    finally:
        finish()
    adapter = {name: value for name, value in model.named_parameters() if value.requires_grad}
    assert {value.dtype for value in adapter.values()} == {torch.float32}
    assert all(bool(value.any()) == ("lora_A" in name) for name, value in adapter.items())
