"""The forecast's counts, against torch's on the meta device."""

import numpy as np
import pytest
import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves
from torch.utils.flop_counter import FlopCounterMode, flop_registry
from torchvision.models import optical_flow

from faceloom.builder.forecast import operations
from faceloom.curation.flow import estimator as flow
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.flow.estimator import FlowEstimator

aten = torch.ops.aten


class Traffic(TorchDispatchMode):
    """Counts the bytes that are read and written outside convolutions and products."""

    moved = 0

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        made, name = func(*args, **(kwargs or {})), func.overloadpacket
        if not func.is_view and name not in (*flop_registry, aten._unsafe_view, aten.empty):
            read = made if name is aten.grid_sampler_2d else args  # it looks at only a few values
            self.moved += sum(each.nbytes for each in tree_leaves((read, made)) if isinstance(each, torch.Tensor))
        return made


@pytest.mark.parametrize(
    ("settings", "width", "frames"),
    [
        ({"batch_pairs": 48}, 720, 49),
        ({"scale": 0.5, "iterations": 2}, 500, 7),
        ({"scale": 0.3, "iterations": 3, "every": 2, "batch_pairs": 48}, 270, 49),
        ({"model": "raft-small-torchvision", "iterations": 2, "every": 3, "batch_pairs": 48}, 720, 11),
    ],
)
def test_raft_as_a_flow_worker_runs_it(settings, width, frames, monkeypatch):
    config = FlowConfig(**settings)
    with torch.device("meta"):
        network = (optical_flow.raft_small if "small" in config.model else optical_flow.raft_large)().eval()
    monkeypatch.setattr(flow, "load_raft", lambda *_: network.requires_grad_(False))
    monkeypatch.setattr(flow, "torch_device", lambda *_: torch.device("meta"))
    monkeypatch.setattr(flow, "repeatable_inference", lambda **_: torch.no_grad())  # inference mode hides kernels
    monkeypatch.setattr(flow, "iter_pair_flows", lambda own, frames, *_, **__: [own] * (len(frames) - 1))
    monkeypatch.setattr(torch.Tensor, "cpu", lambda tensor: torch.empty(tensor.shape))
    estimator = FlowEstimator(config, None)
    with FlopCounterMode(display=False) as counter, Traffic() as traffic:
        list(estimator.split_pairs(np.zeros((frames, 480, width, 3), np.uint8), None))
    ours = operations.count_raft_operations(config, width, frames)
    assert ours.convolutions == counter.get_flop_counts()["Global"][aten.convolution]
    assert ours.flop == counter.get_total_flops()
    # With `every`, the batch norms are folded away.
    assert ours.moved == pytest.approx(traffic.moved, rel=0.03 if config.every == 1 else 0.15)


def counted(run):
    with torch.no_grad(), FlopCounterMode(display=False) as counter:
        run()
    return counter.get_total_flops()


def test_siglip():
    from transformers import SiglipVisionConfig, SiglipVisionModel

    so400m = {"hidden_size": 1152, "intermediate_size": 4304, "num_hidden_layers": 27, "num_attention_heads": 16}
    with torch.device("meta"):
        model = SiglipVisionModel(SiglipVisionConfig(**so400m, image_size=384, patch_size=14)).requires_grad_(False)
        flop = counted(lambda: model.eval()(pixel_values=torch.empty(1, 3, 384, 384)))
    assert operations.count_siglip_operations().flop == pytest.approx(flop, rel=0.01)


@pytest.mark.parametrize(("name", "parameters"), [("small", 242e6), ("large-v3-turbo", 809e6)])
def test_whisper(name, parameters):
    from transformers import WhisperConfig, WhisperForConditionalGeneration

    name, tokens = f"openai/whisper-{name}", 100
    width, *layers = operations.WHISPER_DIMENSIONS[name]
    shape = {"d_model": width}
    for part, count in zip(("encoder", "decoder"), layers, strict=True):
        shape |= {f"{part}_layers": count, f"{part}_ffn_dim": 4 * width, f"{part}_attention_heads": width // 64}
    with torch.device("meta"):
        model = WhisperForConditionalGeneration(WhisperConfig(**shape)).eval().requires_grad_(False)
        text, mask = torch.zeros(1, tokens, dtype=torch.long), torch.zeros(1, 1, tokens, tokens)
        flop = counted(lambda: model(torch.empty(1, 80, 3000), decoder_input_ids=text, decoder_attention_mask=mask))
    assert model.num_parameters() == pytest.approx(parameters, rel=0.005)
    assert operations.count_whisper_operations(name, tokens).flop == pytest.approx(flop, rel=0.02)
