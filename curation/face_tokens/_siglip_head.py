"""SigLIP's pooling head in NumPy. It turns stored tokens into an embedding, and spares the imports of transformers."""

from pathlib import Path

import numpy as np
from safetensors import safe_open

from faceloom.curation.face_tokens._siglip_weights import _WEIGHTS_FILE, PREFIX, vision_settings

_HEAD = f"{PREFIX}head."
_EPSILON = 1e-6


class PoolingHead:
    """That of the whole model in ``folder``, which has one file of float32 weights and SigLIP's usual activation."""

    def __init__(self, folder: Path) -> None:
        with safe_open(folder / _WEIGHTS_FILE, "np") as stored:
            names = [name for name in stored.keys() if name.startswith(_HEAD)]  # noqa: SIM118
            self._weights = weights = {name.removeprefix(_HEAD): stored.get_tensor(name) for name in names}
        heads = vision_settings(folder)["num_attention_heads"]
        probe = weights["probe"].ravel()
        to_query, to_key, self._to_value = weights["attention.in_proj_weight"].reshape(3, heads, -1, len(probe))
        query_bias, _, self._value_bias = weights["attention.in_proj_bias"].reshape(3, heads, -1)
        query = to_query @ probe + query_bias
        # The only query is constant, so no token needs a key or a value of its own. A softmax ignores the keys' bias.
        self._to_logit = np.einsum("hd,hdw->hw", query * query.shape[1] ** -0.5, to_key)

    def __call__(self, tokens: np.ndarray) -> np.ndarray:
        """``tokens[T, W]`` → float32 ``[W]`` of length 1."""
        tokens = tokens.astype(np.float32)
        logits = np.einsum("hw,tw->ht", self._to_logit, tokens)  # the threads of BLAS would cost more than they save
        odds = np.exp(logits - logits.max(axis=1, keepdims=True))
        mixed = np.einsum("ht,tw->hw", odds / odds.sum(axis=1, keepdims=True), tokens)
        values = np.einsum("hdw,hw->hd", self._to_value, mixed) + self._value_bias
        pooled = self._project("attention.out_proj", values.ravel())
        normal = (pooled - pooled.mean()) / np.sqrt(pooled.var() + _EPSILON)
        inner = self._project("mlp.fc1", normal * self._weights["layernorm.weight"] + self._weights["layernorm.bias"])
        gelu = inner / 2 * (1 + np.tanh((2 / np.pi) ** 0.5 * (inner + 0.044715 * inner**3)))
        pooled += self._project("mlp.fc2", gelu)
        return np.asarray(pooled / np.linalg.norm(pooled))

    def _project(self, layer: str, vector: np.ndarray) -> np.ndarray:
        return np.asarray(
            np.einsum("oi,i->o", self._weights[f"{layer}.weight"], vector) + self._weights[f"{layer}.bias"]
        )
