"""PP-OCRv4's detector of text in LiteRT, with the weights of its ONNX file.

The file spells out each scale, shift and activation, and OpenCV spends most of its time on these. Here they are folded.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, reduce
from pathlib import Path
from typing import Any

import numpy as np
from ai_edge_litert.schema_py_generated import Padding

from faceloom.curation._networks import litert_graph
from faceloom.curation._networks.litert_graph import GraphTensor, LiteRtGraph
from faceloom.landmarks._packed import load_generated_model
from faceloom.landmarks.geometry import _iter_protobuf_fields

_STAGES = (range(3), range(3, 5), range(5, 10), range(10, 14))  # the blocks up to strides 4, 8, 16 and 32
_GATED = (10, 11)
_KEPT_SIZES = 5  # two each for wide and upright videos, and one for watermarks


@dataclass
class _Layer:
    """A convolution with ``weight[outputs, side, side, inputs]``.

    If it has a scale and a shift for ``after`` it, a hard swish comes in between.
    """

    weight: np.ndarray
    bias: np.ndarray
    stride: int
    after: np.ndarray | None = None

    def fold(self, scale: np.ndarray, shift: np.ndarray) -> None:
        """Scale and shift the output, by one number or by one for each channel."""
        if self.after is not None:
            self.after = self.after * scale + np.pad(shift, (1, 0))
            return
        self.weight = self.weight * scale.reshape(-1, 1, 1, 1)
        self.bias = self.bias * scale + shift


class LiteRtTextDetector:
    """The network in ``detector``, which must be the pinned file."""

    def __init__(self, detector: Path) -> None:
        layers = _read_layers(detector)
        files = detector, __file__, litert_graph.__file__
        self._load = lru_cache(_KEPT_SIZES)(
            lambda shape: load_generated_model(_Writer(layers, shape).write, files, shape)
        )

    def __call__(self, blob: np.ndarray) -> np.ndarray:
        """The probability of text ``[1, 1, H, W]`` in ``blob[1, 3, H, W]``; both float32."""
        return self._load(blob.shape)(blob[0])[0].transpose(0, 3, 1, 2)


class _Writer:
    """Joins the ``layers`` into a model for blobs of this ``shape``. Its other values are ``[1, H, W, C]``."""

    def __init__(self, layers: Sequence[_Layer], shape: tuple[int, ...]) -> None:
        self._layers = iter(layers)
        self._graph = LiteRtGraph(shape)
        self._owed: dict[GraphTensor, Sequence[float]] = {}  # the scale and shift that the next layer folds in

    def write(self) -> bytes:
        """The ``.tflite`` file."""
        blob = self._graph.input
        stages = []
        x = self._convolve(self._graph.apply("TRANSPOSE", [blob, [0, 2, 3, 1]], (1, *blob.shape[2:], 3)))
        for blocks in _STAGES:
            for block in blocks:
                x = self._convolve(x)
                x = self._convolve(self._weigh_channels(x, 1 / 6, 0) if block in _GATED else x)
            stages.append(x)
        stages = [self._convolve(x) for x in stages]
        pyramid = [self._refine(x) for x in reversed(stages)]
        for level in (1, 2, 3):
            pyramid[level] = self._add_enlarged(pyramid[level], pyramid[level - 1])
        return self._graph.pack(self._finish(self._merge([self._refine(x) for x in pyramid])))

    def _convolve(self, x: GraphTensor, layer: _Layer | None = None) -> GraphTensor:
        """With the next layer, unless one is given."""
        layer = layer or next(self._layers)
        (outputs, side, _, inputs), (_, height, width, channels), stride = layer.weight.shape, x.shape, layer.stride
        scale, shift = self._owed.get(x, (1, 0))
        if side > 1 and shift:  # the padding must stay 0
            x = self._map("ADD", x, shift / scale)
            shift = 0
        if stride > 1:  # LiteRT would pad one side more than the other
            rims = np.outer([0, 1, 1, 0], [side // 2] * 2)
            x = self._graph.apply("PAD", [x, rims], (1, height + side - 1, width + side - 1, channels))
        weight = layer.weight * scale
        bias = layer.bias + shift * layer.weight.sum(axis=(1, 2, 3))
        shape = 1, height // stride, width // stride, outputs
        options = {"padding": Padding.VALID if stride > 1 else Padding.SAME, "strideW": stride, "strideH": stride}
        if inputs == channels:
            x = self._graph.apply("CONV_2D", [x, weight, bias], shape, **options)
        else:
            x = self._graph.apply(
                "DEPTHWISE_CONV_2D", [x, weight.swapaxes(0, 3), bias], shape, depthMultiplier=1, **options
            )
        if layer.after is not None:
            x = self._map("HARD_SWISH", x)
            self._owed[x] = layer.after.tolist()
        return x

    def _spread(self, x: GraphTensor, layer: _Layer) -> GraphTensor:
        """A transposed convolution."""
        shape = 1, x.shape[1] * layer.stride, x.shape[2] * layer.stride, len(layer.bias)
        options = {"padding": Padding.SAME, "strideW": layer.stride, "strideH": layer.stride}
        return self._graph.apply("TRANSPOSE_CONV", [shape, layer.weight, x, layer.bias], shape, **options)

    def _merge(self, pyramid: Sequence[GraphTensor]) -> GraphTensor:
        """The 3 × 3 convolution of all levels, each enlarged to the size of the last.

        Most of its products would repeat, so the small levels are spread instead, with sums of its weights.
        """
        layer = next(self._layers)
        *weights, finest = np.split(layer.weight, len(pyramid), axis=3)
        parts = [self._convolve(pyramid[-1], replace(layer, weight=finest))]
        for x, weight, times in zip(pyramid[:-1], weights, (8, 4, 2), strict=True):
            reached = np.array([np.convolve(tap, np.ones(times)) for tap in np.eye(3)[::-1]])
            summed = np.einsum("oyxi,yv,xu->ovui", weight, reached, reached)
            parts.append(self._spread(x, _Layer(summed, 0 * layer.bias, times)))
        return reduce(lambda total, part: self._map("ADD", total, part), parts)

    def _finish(self, x: GraphTensor) -> GraphTensor:
        """The last two layers each make 2 × 2 px of one. That is much quicker if these are channels until the end."""
        first, last = self._layers
        _, height, width, channels = x.shape
        doubling = first.weight.transpose(1, 2, 0, 3).reshape(-1, 1, 1, channels)
        x = self._convolve(self._map("RELU", x), _Layer(doubling, np.tile(first.bias, 4), 1))
        doubling = np.einsum("yv,xu,abi->yaxbvui", np.eye(2), np.eye(2), last.weight[0]).reshape(16, 1, 1, -1)
        x = self._convolve(self._map("RELU", x), _Layer(doubling, np.tile(last.bias, 16), 1))
        shape = 1, 4 * height, 4 * width, 1
        return self._graph.apply("DEPTH_TO_SPACE", [self._map("LOGISTIC", x)], shape, blockSize=4)

    def _add_enlarged(self, large: GraphTensor, small: GraphTensor) -> GraphTensor:
        _, height, width, channels = small.shape
        blocks = (
            self._reshape(large, (height, 2, width, 2, channels)),
            self._reshape(small, (height, 1, width, 1, channels)),
        )
        return self._reshape(self._map("ADD", *blocks), large.shape)

    def _refine(self, x: GraphTensor) -> GraphTensor:
        return self._weigh_channels(self._convolve(x), 0.2, 1)

    def _weigh_channels(self, x: GraphTensor, slope: float, least: float) -> GraphTensor:
        """Each by a factor from ``least`` to one more."""
        if owed := self._owed.get(x):
            x = self._map("ADD", self._map("MUL", x, owed[0]), owed[1])
        means = self._graph.apply("MEAN", [x, [1, 2]], (1, 1, 1, x.shape[3]), keepDims=True)
        excited = self._convolve(self._map("RELU", self._convolve(means)))
        clipped = self._map("RELU_N1_TO_1", self._map("MUL", excited, 2 * slope))
        return self._map("MUL", x, self._map("ADD", self._map("MUL", clipped, 0.5), least + 0.5))

    def _map(self, name: str, x: GraphTensor, *others: GraphTensor | float) -> GraphTensor:
        return self._graph.apply(name, [x, *others], x.shape)

    def _reshape(self, x: GraphTensor, shape: tuple[int, ...]) -> GraphTensor:
        return self._graph.apply("RESHAPE", [x, shape], shape)


def _read_layers(file: Path) -> list[_Layer]:
    """The convolutions in the order of the file. The numbers of the fields are from onnx.proto."""
    layers: list[_Layer] = []
    constants: dict[bytes, np.ndarray] = {}
    one = np.ones(1)
    zero = np.zeros(1)
    for node in map(_parse, _parse(_parse(file.read_bytes())[7][0])[1]):
        kind = node[4][0]
        attributes = {each[1][0]: each for each in map(_parse, node[5])}
        match kind, [constants[name] for name in node[1] if name in constants]:
            case b"Constant", _:
                tensor = _parse(attributes[b"value"][5][0])
                constants[node[2][0]] = np.frombuffer(b"".join(tensor[9]), "<f4").reshape(tensor[1])
            case b"Conv" | b"ConvTranspose", [weight, *given]:
                weight = weight.transpose((0, 2, 3, 1) if kind == b"Conv" else (1, 2, 3, 0))
                bias = given[0] if given else np.zeros(len(weight))
                layers.append(_Layer(weight, bias, attributes[b"strides"][8][0]))
            case b"BatchNormalization", [gain, shift, mean, variance]:
                scale = gain / np.sqrt(variance + 1e-5)
                layers[-1].fold(scale, shift - mean * scale)
            case b"Mul", [scale]:
                layers[-1].fold(scale, zero)
            case b"Add", [shift]:
                layers[-1].fold(one, shift.flatten())
            case b"Clip", _:  # of a hard swish, to which the 3 that was just added belongs
                layers[-1].fold(one, -3 * one)
                layers[-1].after = np.concatenate([one, zero])
    return layers


def _parse(message: bytes) -> dict[int, list[Any]]:
    fields = defaultdict(list)
    for number, value in _iter_protobuf_fields(message):
        fields[number].append(value)
    return fields
