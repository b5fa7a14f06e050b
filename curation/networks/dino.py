"""Compute patch features of an image with the first blocks of DINOv2-small (Oquab et al., 2023).

The blocks are converted from their safetensors file to a LiteRT (TensorFlow Lite) model, because importing PyTorch
would take each worker process seconds. The converted model is cached on disk, and this file's checksum is part of the
cache key.
"""

from collections.abc import Callable
from pathlib import Path

import cv2
import numpy as np
from safetensors import safe_open

from faceloom.curation.networks import litert_graph
from faceloom.curation.networks.litert_graph import GraphTensor, LiteRtGraph
from faceloom.landmarks.mediapipe.model_cache import load_generated_model

_PATCH_PX = 14
_HIDDEN_SIZE = 384
_NUM_HEADS = 6
_TRAINED_PATCHES = 37
"""The number of patches per side for which the position embeddings were trained."""
_MEAN, _DEVIATION = np.array([(0.485, 0.456, 0.406), (0.229, 0.224, 0.225)], np.float32)
"""ImageNet's mean and standard deviation of each RGB channel."""


class Dino:
    """The first transformer blocks of DINOv2-small, for images of one fixed size.

    Args:
        file: The model's weights, in safetensors format.
        size: The width and height of the images, in px. Both must be multiples of 14.
        blocks: The number of blocks to run.
    """

    def __init__(self, file: Path, size: tuple[int, int], blocks: int) -> None:
        self._grid = size[1] // _PATCH_PX, size[0] // _PATCH_PX
        files = file, __file__, litert_graph.__file__
        self._run = load_generated_model(lambda: self._build_litert_model(file, blocks), files, self._grid, blocks)

    def _build_litert_model(self, file: Path, num_blocks: int) -> bytes:
        """Convert the patch embedding and the first blocks, and return the bytes of the ``.tflite`` file."""
        rows, columns = self._grid
        graph = LiteRtGraph((1, rows * columns, 3 * _PATCH_PX**2))
        with safe_open(file, "np") as checkpoint:
            layers = _DinoLayerBuilder(graph, checkpoint.get_tensor)
            tokens = layers.embed(rows, columns)
            for block in range(num_blocks):
                tokens = layers.transform(tokens, f"encoder.layer.{block}.")
        return graph.pack(layers.standardise(tokens, 1e-5))

    def extract_patch_features(self, image: np.ndarray) -> np.ndarray:
        """Return the features of each patch of an image (uint8 RGB ``[H, W, 3]``), as float32 ``[H / 14, W / 14, 384]``.

        Each patch's features are standardised to a mean of 0 and a variance of 1.
        """
        rows, columns = self._grid
        pixels = (image / np.float32(255) - _MEAN) / _DEVIATION
        patches = pixels.reshape(rows, _PATCH_PX, columns, _PATCH_PX, 3).transpose(0, 2, 4, 1, 3)
        return self._run(patches.reshape(rows * columns, -1))[0][0, 1:].reshape(rows, columns, _HIDDEN_SIZE)


class _DinoLayerBuilder:
    """Adds the layers of DINOv2 to a LiteRT graph. Tokens have the shape ``[1, N, 384]``.

    Args:
        get_weight: Returns a tensor of the checkpoint by its name.
    """

    def __init__(self, graph: LiteRtGraph, get_weight: Callable[[str], np.ndarray]) -> None:
        self._input = graph.input
        self._apply = graph.apply
        self._get_weight = get_weight

    def embed(self, rows: int, columns: int) -> GraphTensor:
        """Add the patch embedding, the class token, and the position embeddings resized to a grid of ``rows`` ×
        ``columns``.
        """
        class_position, trained_positions = np.split(self._get_weight("embeddings.position_embeddings")[0], [1])
        planes = trained_positions.T.reshape(_HIDDEN_SIZE, _TRAINED_PATCHES, _TRAINED_PATCHES)
        patch_positions = np.stack(
            [cv2.resize(plane, (columns, rows), interpolation=cv2.INTER_CUBIC).ravel() for plane in planes]
        )
        patches = self._add_linear(self._input, "embeddings.patch_embeddings.projection")
        padded = self._apply("PAD", [patches, [[0, 0], [1, 0], [0, 0]]], (1, 1 + rows * columns, _HIDDEN_SIZE))
        return self._add_same_shape_op(
            "ADD", padded, np.vstack([class_position + self._get_weight("embeddings.cls_token")[0], patch_positions.T])
        )

    def transform(self, tokens: GraphTensor, prefix: str) -> GraphTensor:
        """Add the transformer block whose weights' names start with ``prefix``."""
        attended = self._add_attention(self._add_layer_norm(tokens, prefix + "norm1"), prefix + "attention.")
        tokens = self._add_same_shape_op(
            "ADD", tokens, self._add_same_shape_op("MUL", attended, self._get_weight(prefix + "layer_scale1.lambda1"))
        )
        mlp_hidden = self._add_same_shape_op(
            "GELU", self._add_linear(self._add_layer_norm(tokens, prefix + "norm2"), prefix + "mlp.fc1")
        )
        mlp_output = self._add_linear(mlp_hidden, prefix + "mlp.fc2")
        return self._add_same_shape_op(
            "ADD", tokens, self._add_same_shape_op("MUL", mlp_output, self._get_weight(prefix + "layer_scale2.lambda1"))
        )

    def standardise(self, tokens: GraphTensor, epsilon: float) -> GraphTensor:
        """Add a layer normalisation without a learned scale and bias."""

        def average(values: GraphTensor) -> GraphTensor:
            return self._apply("MEAN", [values, [2]], (*values.shape[:2], 1), keepDims=True)

        centred = self._add_same_shape_op("SUB", tokens, average(tokens))
        variance = self._add_same_shape_op("ADD", average(self._add_same_shape_op("SQUARE", centred)), [epsilon])
        return self._add_same_shape_op("DIV", centred, self._add_same_shape_op("SQRT", variance))

    def _add_attention(self, tokens: GraphTensor, prefix: str) -> GraphTensor:
        """Add the multi-head self-attention whose weights' names start with ``prefix``, with its output projection."""
        num_tokens = tokens.shape[1]
        head_size = _HIDDEN_SIZE // _NUM_HEADS
        swap_axes = [0, 2, 1, 3]
        token_major_shape = (1, num_tokens, _NUM_HEADS, head_size)
        head_major_shape = (1, _NUM_HEADS, num_tokens, head_size)

        def project_to_heads(name: str) -> GraphTensor:
            heads = self._apply(
                "RESHAPE", [self._add_linear(tokens, f"{prefix}attention.{name}"), token_major_shape], token_major_shape
            )
            return self._apply("TRANSPOSE", [heads, swap_axes], head_major_shape)

        query = self._add_same_shape_op("MUL", project_to_heads("query"), [head_size**-0.5])
        scores = self._apply(
            "BATCH_MATMUL", [query, project_to_heads("key")], (1, _NUM_HEADS, num_tokens, num_tokens), adjY=True
        )
        attended = self._apply(
            "BATCH_MATMUL",
            [self._add_same_shape_op("SOFTMAX", scores, beta=1.0), project_to_heads("value")],
            head_major_shape,
        )
        attended = self._apply("TRANSPOSE", [attended, swap_axes], token_major_shape)
        return self._add_linear(self._apply("RESHAPE", [attended, tokens.shape], tokens.shape), prefix + "output.dense")

    def _add_layer_norm(self, tokens: GraphTensor, layer: str) -> GraphTensor:
        """Add the layer normalisation called ``layer``, with its learned scale and bias."""
        scaled = self._add_same_shape_op("MUL", self.standardise(tokens, 1e-6), self._get_weight(f"{layer}.weight"))
        return self._add_same_shape_op("ADD", scaled, self._get_weight(f"{layer}.bias"))

    def _add_linear(self, tokens: GraphTensor, layer: str) -> GraphTensor:
        """Add the linear layer called ``layer``. The weights of a convolution are flattened."""
        weight = self._get_weight(f"{layer}.weight")
        bias = self._get_weight(f"{layer}.bias")
        inputs = tokens, weight.reshape(len(bias), -1), bias
        return self._apply("FULLY_CONNECTED", inputs, (*tokens.shape[:2], len(bias)), keepNumDims=True)

    def _add_same_shape_op(
        self, name: str, values: GraphTensor, *other_inputs: object, **options: object
    ) -> GraphTensor:
        """Add the operator ``name``, whose result has the shape of its first input."""
        return self._apply(name, [values, *other_inputs], values.shape, **options)
