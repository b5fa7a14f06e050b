"""The fused blocks of the VAE, against diffusers' own."""

import copy

import numpy as np
import pytest
import torch
from diffusers import AutoencoderKLCogVideoX
from torch._dynamo.utils import counters

from faceloom.training.encoding.fused_vae import fuse_vae_blocks
from faceloom.training.encoding.latents import bfloat16_values
from faceloom.training.encoding.vae import VaeCodec
from faceloom.training.networks.guider import LandmarkGuider
from tests.training.tiny import CONFIG


@pytest.fixture
def _uncompiled():
    with torch.compiler.set_stance("force_eager"):
        yield


@pytest.fixture
def vaes():
    """A VAE with several channels per group, changing widths and no neutral parameter, and its fused copy."""
    torch.manual_seed(0)
    plain = AutoencoderKLCogVideoX(**CONFIG | {"block_out_channels": (4, 8, 8, 12), "norm_num_groups": 2}).eval()
    for parameter in plain.parameters():
        parameter.data += 0.05 * torch.randn_like(parameter)
    fused = copy.deepcopy(plain)
    fuse_vae_blocks(fused)
    return plain, fused


def compute_gradients(vae, pixels):
    latents = LandmarkGuider(vae.encoder, 0.7)(pixels)
    return latents, *torch.autograd.grad(latents.square().mean(), list(vae.encoder.parameters()))


@pytest.mark.usefixtures("_uncompiled")
@pytest.mark.parametrize(
    ("shape", "tiling"), [((2, 3, 17, 16, 24), False), ((1, 3, 1, 16, 24), False), ((1, 3, 9, 56, 48), True)]
)
def test_encoding_and_decoding_equal_those_of_diffusers(vaes, shape, tiling):
    pixels = torch.randn(shape)
    results = []
    for vae in vaes:
        vae.use_tiling = tiling
        with torch.inference_mode():
            distribution = vae.encode(pixels).latent_dist
            results.append((distribution.parameters, vae.decode(distribution.mean).sample))
    torch.testing.assert_close(*results, rtol=1e-4, atol=1e-4)


@pytest.mark.usefixtures("_uncompiled")
def test_the_guiders_gradients_equal_those_of_diffusers(vaes):
    pixels = torch.randn(1, 3, 17, 16, 24)
    torch.testing.assert_close(*(compute_gradients(vae, pixels) for vae in vaes), rtol=1e-3, atol=1e-5)


@pytest.mark.usefixtures("_uncompiled")
def test_activations_far_from_zero_lose_no_precision(vaes):
    """The difference of two means would give no variance at all here."""
    video = 3000 + torch.randn(1, 4, 3, 8, 8)
    plain, fused = (vae.encoder.down_blocks[0].resnets[0] for vae in vaes)
    expected = plain.double()(video.double())[0] - video
    torch.testing.assert_close(fused(video)[0].double() - video, expected, rtol=0, atol=0.01)


@pytest.mark.usefixtures("_uncompiled")
def test_in_bfloat16_the_error_is_no_larger_than_that_of_diffusers(vaes):
    pixels = torch.randn(1, 3, 17, 32, 48)
    with torch.inference_mode():
        exact = vaes[0].encoder(pixels)[0]
        plain_error, fused_error = ((vae.encoder.bfloat16()(pixels.bfloat16())[0] - exact).std() for vae in vaes)
    assert 0 < fused_error <= plain_error


def test_the_parameters_stay_as_they_are(vaes):
    torch.testing.assert_close(*(vae.state_dict() for vae in vaes), rtol=0, atol=0, check_stride=True)


def test_every_block_compiles_without_a_graph_break_and_convolves_with_the_channels_last(vaes):
    graphs = []

    def record(graph, _inputs):
        graphs.append(graph)
        return graph.forward

    torch.compiler.reset()
    counters.clear()
    with torch.compiler.set_stance(force_backend=record), torch.inference_mode():
        vaes[1].decode(vaes[1].encode(torch.randn(1, 3, 1, 16, 24)).latent_dist.mean)
    torch.compiler.reset()
    assert not counters["graph_break"]
    assert not counters["unimplemented"]
    convolutions = [node for graph in graphs for node in graph.graph.nodes if node.target is torch.conv3d]
    inputs = [
        node.args[0].meta["example_value"] for node in convolutions if node.args[1].meta["example_value"].shape[2] == 3
    ]
    assert len(inputs) > 2 * 8, "more graphs than torch's default allows"
    assert all(each.is_contiguous(memory_format=torch.channels_last_3d) for each in inputs)


@pytest.mark.slow
def test_the_real_compiler_gives_the_same_latents_frames_and_gradients(vaes, tiny_vae, tmp_path, monkeypatch):
    monkeypatch.setenv("TORCHINDUCTOR_CACHE_DIR", str(tmp_path))
    plain, fused = (VaeCodec(str(tiny_vae), "fp32", device="cpu", compiles=compiles) for compiles in (False, True))
    assert fused.fingerprint == plain.fingerprint
    frames = np.random.default_rng(0).integers(0, 256, (9, 16, 24, 3), np.uint8)
    counters.clear()
    expected, latents = (bfloat16_values(codec.encode_landmarks(frames)) for codec in (plain, fused))
    assert counters["inductor"]
    np.testing.assert_allclose(latents, expected, rtol=0.01, atol=1e-4)
    np.testing.assert_allclose(fused.decode(expected).astype(int), plain.decode(expected), atol=1)

    pixels = torch.randn(1, 3, 9, 16, 24)
    torch.testing.assert_close(*(compute_gradients(vae, pixels) for vae in vaes), rtol=1e-3, atol=1e-5)
