"""Run SigLIP's vision tower in plain PyTorch, because importing transformers would take each worker process seconds.

The operations are those of transformers' ``SiglipVisionModel``, so the results are bit-identical, except where
the linear layers use oneDNN.
"""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor
from torch.nn import functional


def run_tower(weights: Mapping[str, Tensor], settings: Mapping[str, Any], pixels: Tensor) -> Tensor:
    """Return the last hidden state ``[N, T, W]`` for the images ``pixels`` ``[N, 3, S, S]``.

    Args:
        weights: The result of :func:`.siglip_weights.map_tensors`.
        settings: The result of :func:`.siglip_weights.vision_settings`.
    """
    linear = _linear_with_onednn if pixels.device.type == "cpu" and _is_onednn_faster() else functional.linear

    def get_parameters(layer: str) -> tuple[Tensor, Tensor]:
        return weights[f"{layer}.weight"], weights[f"{layer}.bias"]

    def normalise(tokens: Tensor, layer: str) -> Tensor:
        return functional.layer_norm(tokens, tokens.shape[2:], *get_parameters(layer), settings["layer_norm_eps"])

    def attend(tokens: Tensor, layer: str) -> Tensor:
        projected = (linear(tokens, *get_parameters(f"{layer}.{kind}_proj")) for kind in "qkv")
        head_shape = *tokens.shape[:2], settings["num_attention_heads"], -1
        query, key, value = (projection.view(head_shape).transpose(1, 2) for projection in projected)
        attended = functional.scaled_dot_product_attention(query, key, value, scale=query.shape[3] ** -0.5)
        return linear(attended.transpose(1, 2).flatten(2), *get_parameters(f"{layer}.out_proj"))

    patches = functional.conv2d(pixels, *get_parameters("embeddings.patch_embedding"), stride=settings["patch_size"])
    # Without `contiguous`, each residual would stay transposed too, and every layer norm would copy it.
    tokens = patches.flatten(2).transpose(1, 2).contiguous() + weights["embeddings.position_embedding.weight"]
    for layer in (f"encoder.layers.{index}" for index in range(settings["num_hidden_layers"])):
        tokens = tokens + attend(normalise(tokens, f"{layer}.layer_norm1"), f"{layer}.self_attn")
        mlp_hidden = linear(normalise(tokens, f"{layer}.layer_norm2"), *get_parameters(f"{layer}.mlp.fc1"))
        tokens = tokens + linear(_activate(mlp_hidden, settings["hidden_act"]), *get_parameters(f"{layer}.mlp.fc2"))
    return normalise(tokens, "post_layernorm")


def _is_onednn_faster() -> bool:
    """Return whether oneDNN multiplies float32 matrices faster on this processor than torch's default library does.

    On AMD's processors with AVX-512, MKL reaches only half of oneDNN's speed. With AVX2, it is the faster of the two.
    """
    capabilities = torch.cpu.get_capabilities()
    is_amd = capabilities.get("cpu_name", "").startswith("AMD")
    return bool(is_amd and capabilities.get("avx512_f") and torch.backends.mkldnn.is_available())  # type: ignore[no-untyped-call,unused-ignore]


def _linear_with_onednn(values: Tensor, weight: Tensor, bias: Tensor) -> Tensor:
    """Apply a linear layer with oneDNN. Only the input is converted, so the weights stay memory-mapped."""
    return functional.linear(values.to_mkldnn(), weight, bias).to_dense()


def _activate(values: Tensor, name: str) -> Tensor:
    """Apply the activation function that transformers calls ``name``. SigLIP's usual one does not import transformers."""
    if name == "gelu_pytorch_tanh":
        return functional.gelu(values, approximate="tanh")
    from transformers.activations import ACT2FN

    return torch.as_tensor(ACT2FN[name](values))
