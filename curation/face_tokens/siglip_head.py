"""SigLIP's attention pooling head in NumPy. It turns stored face tokens into one embedding, without importing
transformers.
"""

from pathlib import Path

import numpy as np
from safetensors import safe_open

from faceloom.curation.face_tokens.siglip_weights import PREFIX, WEIGHTS_FILE, vision_settings

_HEAD_PREFIX = f"{PREFIX}head."
_EPSILON = 1e-6


class PoolingHead:
    """The pooling head of a SigLIP checkpoint.

    Args:
        folder: A whole SigLIP model, with one file of float32 weights and the usual activation, GELU's tanh
            approximation.
    """

    def __init__(self, folder: Path) -> None:
        with safe_open(folder / WEIGHTS_FILE, "np") as checkpoint:
            names = [name for name in checkpoint.keys() if name.startswith(_HEAD_PREFIX)]  # noqa: SIM118
            self._weights = weights = {name.removeprefix(_HEAD_PREFIX): checkpoint.get_tensor(name) for name in names}
        num_heads = vision_settings(folder)["num_attention_heads"]

        # The probe is the learnt token that attends to the face tokens. In the subscripts, h is the attention head, d a
        # channel within a head, w a channel of the model, and t a token.
        probe = weights["probe"].ravel()
        to_query, to_key, self._to_value = weights["attention.in_proj_weight"].reshape(3, num_heads, -1, len(probe))
        query_bias, _, self._value_bias = weights["attention.in_proj_bias"].reshape(3, num_heads, -1)
        query = to_query @ probe + query_bias
        # The only query is constant, so it is folded into the key projection, and no token needs a key or a value of
        # its own. The keys' bias is dropped, because a softmax ignores it.
        self._to_logit = np.einsum("hd,hdw->hw", query * query.shape[1] ** -0.5, to_key)

    def __call__(self, tokens: np.ndarray) -> np.ndarray:
        """Pool ``tokens`` ``[T, W]`` into one embedding, float32 ``[W]`` of length 1."""
        tokens = tokens.astype(np.float32)
        logits = np.einsum("hw,tw->ht", self._to_logit, tokens)  # BLAS threads would cost more than they save
        exp_logits = np.exp(logits - logits.max(axis=1, keepdims=True))

        # Average the tokens with the softmax weights first. The value projection is linear, so it can be applied
        # afterwards.
        weighted_tokens = np.einsum("ht,tw->hw", exp_logits / exp_logits.sum(axis=1, keepdims=True), tokens)
        values = np.einsum("hdw,hw->hd", self._to_value, weighted_tokens) + self._value_bias
        pooled = self._project("attention.out_proj", values.ravel())

        # Apply the residual MLP.
        normalised = (pooled - pooled.mean()) / np.sqrt(pooled.var() + _EPSILON)
        mlp_hidden = self._project(
            "mlp.fc1", normalised * self._weights["layernorm.weight"] + self._weights["layernorm.bias"]
        )
        gelu = mlp_hidden / 2 * (1 + np.tanh((2 / np.pi) ** 0.5 * (mlp_hidden + 0.044715 * mlp_hidden**3)))
        pooled += self._project("mlp.fc2", gelu)
        return np.asarray(pooled / np.linalg.norm(pooled))

    def _project(self, layer: str, vector: np.ndarray) -> np.ndarray:
        """Apply the linear layer called ``layer`` to one vector."""
        return np.asarray(
            np.einsum("oi,i->o", self._weights[f"{layer}.weight"], vector) + self._weights[f"{layer}.bias"]
        )
