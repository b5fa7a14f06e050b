"""The first blocks of DINOv2-small (Oquab et al., 2023), which describe each patch of a picture.

They run in LiteRT. Importing PyTorch would take each worker seconds.
"""

from collections.abc import Callable
from pathlib import Path

import cv2
import numpy as np
from safetensors import safe_open

from faceloom.curation._networks import litert_graph
from faceloom.curation._networks.litert_graph import GraphTensor, LiteRtGraph
from faceloom.landmarks._packed import load_generated_model

_PATCH_PX = 14
_WIDTH = 384
_HEADS = 6
_TRAINED_PATCHES = 37  # along a side
_MEAN, _DEVIATION = np.array([(0.485, 0.456, 0.406), (0.229, 0.224, 0.225)], np.float32)


class Dino:
    """So many ``blocks`` of the network in ``file``, for pictures of ``size`` (width, height), in multiples of 14 px."""

    def __init__(self, file: Path, size: tuple[int, int], blocks: int) -> None:
        self._grid = size[1] // _PATCH_PX, size[0] // _PATCH_PX
        files = file, __file__, litert_graph.__file__
        self._run = load_generated_model(lambda: self._pack(file, blocks), files, self._grid, blocks)

    def _pack(self, file: Path, blocks: int) -> bytes:
        rows, columns = self._grid
        graph = LiteRtGraph((1, rows * columns, 3 * _PATCH_PX**2))
        with safe_open(file, "np") as stored:
            layers = _Layers(graph, stored.get_tensor)
            tokens = layers.embed(rows, columns)
            for block in range(blocks):
                tokens = layers.transform(tokens, f"encoder.layer.{block}.")
        return graph.pack(layers.standardise(tokens, 1e-5))

    def extract_patch_features(self, picture: np.ndarray) -> np.ndarray:
        """The patches of ``picture`` (uint8 RGB ``[H, W, 3]``): float32 ``[H / 14, W / 14, 384]``, each standardised."""
        (rows, columns), pixels = self._grid, (picture / np.float32(255) - _MEAN) / _DEVIATION
        patches = pixels.reshape(rows, _PATCH_PX, columns, _PATCH_PX, 3).transpose(0, 2, 4, 1, 3)
        return self._run(patches.reshape(rows * columns, -1))[0][0, 1:].reshape(rows, columns, _WIDTH)


class _Layers:
    """Adds layers to ``graph``, with the weights that ``get`` has by name. Tokens are ``[1, N, 384]``."""

    def __init__(self, graph: LiteRtGraph, get: Callable[[str], np.ndarray]) -> None:
        self._input = graph.input
        self._apply = graph.apply
        self._get = get

    def embed(self, rows: int, columns: int) -> GraphTensor:
        first, trained = np.split(self._get("embeddings.position_embeddings")[0], [1])
        planes = trained.T.reshape(_WIDTH, _TRAINED_PATCHES, _TRAINED_PATCHES)
        places = np.stack([cv2.resize(each, (columns, rows), interpolation=cv2.INTER_CUBIC).ravel() for each in planes])
        patches = self._project(self._input, "embeddings.patch_embeddings.projection")
        padded = self._apply("PAD", [patches, [[0, 0], [1, 0], [0, 0]]], (1, 1 + rows * columns, _WIDTH))
        return self._map("ADD", padded, np.vstack([first + self._get("embeddings.cls_token")[0], places.T]))

    def transform(self, tokens: GraphTensor, block: str) -> GraphTensor:
        mixed = self._attend(self._normalise(tokens, block + "norm1"), block + "attention.")
        tokens = self._map("ADD", tokens, self._map("MUL", mixed, self._get(block + "layer_scale1.lambda1")))
        wide = self._map("GELU", self._project(self._normalise(tokens, block + "norm2"), block + "mlp.fc1"))
        fed = self._project(wide, block + "mlp.fc2")
        return self._map("ADD", tokens, self._map("MUL", fed, self._get(block + "layer_scale2.lambda1")))

    def standardise(self, tokens: GraphTensor, epsilon: float) -> GraphTensor:
        def average(values: GraphTensor) -> GraphTensor:
            return self._apply("MEAN", [values, [2]], (*values.shape[:2], 1), keepDims=True)

        centred = self._map("SUB", tokens, average(tokens))
        variance = self._map("ADD", average(self._map("SQUARE", centred)), [epsilon])
        return self._map("DIV", centred, self._map("SQRT", variance))

    def _attend(self, tokens: GraphTensor, layer: str) -> GraphTensor:
        count = tokens.shape[1]
        depth = _WIDTH // _HEADS
        swap = [0, 2, 1, 3]
        by_token = (1, count, _HEADS, depth)
        by_head = (1, _HEADS, count, depth)

        def split(name: str) -> GraphTensor:
            heads = self._apply("RESHAPE", [self._project(tokens, f"{layer}attention.{name}"), by_token], by_token)
            return self._apply("TRANSPOSE", [heads, swap], by_head)

        query = self._map("MUL", split("query"), [depth**-0.5])
        scores = self._apply("BATCH_MATMUL", [query, split("key")], (1, _HEADS, count, count), adjY=True)
        mixed = self._apply("BATCH_MATMUL", [self._map("SOFTMAX", scores, beta=1.0), split("value")], by_head)
        mixed = self._apply("TRANSPOSE", [mixed, swap], by_token)
        return self._project(self._apply("RESHAPE", [mixed, tokens.shape], tokens.shape), layer + "output.dense")

    def _normalise(self, tokens: GraphTensor, layer: str) -> GraphTensor:
        scaled = self._map("MUL", self.standardise(tokens, 1e-6), self._get(f"{layer}.weight"))
        return self._map("ADD", scaled, self._get(f"{layer}.bias"))

    def _project(self, tokens: GraphTensor, layer: str) -> GraphTensor:
        weight = self._get(f"{layer}.weight")
        bias = self._get(f"{layer}.bias")
        inputs = tokens, weight.reshape(len(bias), -1), bias
        return self._apply("FULLY_CONNECTED", inputs, (*tokens.shape[:2], len(bias)), keepNumDims=True)

    def _map(self, name: str, values: GraphTensor, *others: object, **options: object) -> GraphTensor:
        return self._apply(name, [values, *others], values.shape, **options)
