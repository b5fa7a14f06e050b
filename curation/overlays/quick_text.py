"""Run PP-OCRv4's text detector in LiteRT, with the weights from its ONNX file.

The ONNX graph has a separate node for each scale, shift and activation, and OpenCV spends most of its time on these.
This module reads only the convolutions, folds the scales and shifts into their weights, and rebuilds the known
architecture as a LiteRT model for each input size. That architecture is a backbone of four stages, a feature pyramid,
and a head that upsamples to a probability for each pixel.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, reduce
from pathlib import Path
from typing import Any

import numpy as np
from ai_edge_litert.schema_py_generated import Padding

from faceloom.curation.networks import litert_graph
from faceloom.curation.networks.litert_graph import GraphTensor, LiteRtGraph
from faceloom.landmarks.geometry import iter_protobuf_fields
from faceloom.landmarks.mediapipe.model_cache import load_generated_model

_STAGES = (range(3), range(3, 5), range(5, 10), range(10, 14))
"""The backbone's blocks in each stage. The stages end at the strides 4, 8, 16 and 32."""
_GATED_BLOCKS = (10, 11)
"""The backbone's blocks that have a squeeze-and-excitation gate."""
_MAX_CACHED_SIZES = 5
"""The number of input sizes whose models stay loaded: two each for wide and upright videos, and one for watermarks."""


@dataclass
class _ConvLayer:
    """A convolution, optionally followed by a hard swish and then a scale and a shift.

    Attributes:
        weight: The kernel, ``[outputs, side, side, inputs]``.
        bias: The bias, ``[outputs]``.
        stride: The stride in both directions.
        after: The scale and the shift that follow the hard swish, ``[2]``, or None if there is no hard swish.
    """

    weight: np.ndarray
    bias: np.ndarray
    stride: int
    after: np.ndarray | None = None

    def fold(self, scale: np.ndarray, shift: np.ndarray) -> None:
        """Fold a scale and a shift of the layer's output into the layer.

        Each is one number, or one per channel if the layer has no hard swish.
        """
        if self.after is not None:
            self.after = self.after * scale + np.pad(shift, (1, 0))
            return
        self.weight = self.weight * scale.reshape(-1, 1, 1, 1)
        self.bias = self.bias * scale + shift


class LiteRtTextDetector:
    """PP-OCRv4's text detector, run in LiteRT.

    The architecture is hard-coded, so ``detector`` must be exactly the ONNX file that Faceloom pins.
    """

    def __init__(self, detector: Path) -> None:
        layers = _read_layers(detector)
        cache_key_files = detector, __file__, litert_graph.__file__
        self._load = lru_cache(_MAX_CACHED_SIZES)(
            lambda shape: load_generated_model(_ModelWriter(layers, shape).write, cache_key_files, shape)
        )

    def __call__(self, blob: np.ndarray) -> np.ndarray:
        """Return the probability of text, float32 ``[1, 1, H, W]``, for the float32 image ``blob[1, 3, H, W]``."""
        return self._load(blob.shape)(blob[0])[0].transpose(0, 3, 1, 2)


class _ModelWriter:
    """Builds the LiteRT model for inputs of one ``shape``, consuming the ``layers`` in the order of the ONNX file.

    The input is ``[1, 3, H, W]``, and the feature maps are ``[1, H, W, C]``.
    """

    def __init__(self, layers: Sequence[_ConvLayer], shape: tuple[int, ...]) -> None:
        self._layers = iter(layers)
        self._graph = LiteRtGraph(shape)
        self._pending_affine: dict[GraphTensor, Sequence[float]] = {}
        """The scale and shift that still have to be applied to a tensor. The next layer folds them into its weights."""

    def write(self) -> bytes:
        """Build the model, and return it as a ``.tflite`` file."""
        blob = self._graph.input
        stages = []
        x = self._convolve(self._graph.apply("TRANSPOSE", [blob, [0, 2, 3, 1]], (1, *blob.shape[2:], 3)))
        for blocks in _STAGES:
            for block in blocks:
                x = self._convolve(x)
                x = self._convolve(self._apply_channel_gate(x, 1 / 6, 0) if block in _GATED_BLOCKS else x)
            stages.append(x)

        # Build the feature pyramid, from the coarsest level to the finest.
        stages = [self._convolve(x) for x in stages]
        pyramid = [self._refine(x) for x in reversed(stages)]
        for level in (1, 2, 3):
            pyramid[level] = self._add_upsampled(pyramid[level], pyramid[level - 1])
        return self._graph.pack(self._apply_head(self._merge_pyramid([self._refine(x) for x in pyramid])))

    def _convolve(self, x: GraphTensor, layer: _ConvLayer | None = None) -> GraphTensor:
        """Apply ``layer``, or by default the file's next layer, folding in any scale and shift pending on ``x``."""
        layer = layer or next(self._layers)
        num_outputs, side, _, num_inputs = layer.weight.shape
        _, height, width, channels = x.shape
        stride = layer.stride
        scale, shift = self._pending_affine.get(x, (1, 0))
        if side > 1 and shift:  # The padding must stay 0, so the shift cannot be folded into the bias.
            x = self._apply_elementwise("ADD", x, shift / scale)
            shift = 0
        if stride > 1:  # Pad explicitly, because LiteRT would pad one side more than the other.
            paddings = np.outer([0, 1, 1, 0], [side // 2] * 2)
            x = self._graph.apply("PAD", [x, paddings], (1, height + side - 1, width + side - 1, channels))

        weight = layer.weight * scale
        bias = layer.bias + shift * layer.weight.sum(axis=(1, 2, 3))
        shape = 1, height // stride, width // stride, num_outputs
        options = {"padding": Padding.VALID if stride > 1 else Padding.SAME, "strideW": stride, "strideH": stride}

        # A depthwise kernel has only one input channel.
        if num_inputs == channels:
            x = self._graph.apply("CONV_2D", [x, weight, bias], shape, **options)
        else:
            x = self._graph.apply(
                "DEPTHWISE_CONV_2D", [x, weight.swapaxes(0, 3), bias], shape, depthMultiplier=1, **options
            )
        if layer.after is not None:
            x = self._apply_elementwise("HARD_SWISH", x)
            self._pending_affine[x] = layer.after.tolist()
        return x

    def _convolve_transposed(self, x: GraphTensor, layer: _ConvLayer) -> GraphTensor:
        """Apply ``layer`` to ``x`` as a transposed convolution, which enlarges it by the layer's stride."""
        shape = 1, x.shape[1] * layer.stride, x.shape[2] * layer.stride, len(layer.bias)
        options = {"padding": Padding.SAME, "strideW": layer.stride, "strideH": layer.stride}
        return self._graph.apply("TRANSPOSE_CONV", [shape, layer.weight, x, layer.bias], shape, **options)

    def _merge_pyramid(self, pyramid: Sequence[GraphTensor]) -> GraphTensor:
        """Apply the next 3 × 3 convolution to all pyramid levels, as if they were upsampled to the last level and
        concatenated.

        Most of its products would repeat, so each small level instead goes through a transposed convolution with sums
        of the weights.
        """
        layer = next(self._layers)
        *weights, finest_weight = np.split(layer.weight, len(pyramid), axis=3)
        contributions = [self._convolve(pyramid[-1], replace(layer, weight=finest_weight))]
        for x, weight, factor in zip(pyramid[:-1], weights, (8, 4, 2), strict=True):
            # After upsampling, one input pixel is a block of ``factor`` pixels per side. Along one axis, row k marks
            # the ``factor + 2`` output positions at which tap k of the kernel falls on that block.
            tap_coverage = np.array([np.convolve(tap, np.ones(factor)) for tap in np.eye(3)[::-1]])
            summed_weight = np.einsum("oyxi,yv,xu->ovui", weight, tap_coverage, tap_coverage)
            contributions.append(self._convolve_transposed(x, _ConvLayer(summed_weight, 0 * layer.bias, factor)))
        return reduce(lambda total, contribution: self._apply_elementwise("ADD", total, contribution), contributions)

    def _apply_head(self, x: GraphTensor) -> GraphTensor:
        """Apply the last two layers and the sigmoid, which give the probability map at four times the size of ``x``.

        Each layer turns one pixel into 2 × 2. It is much faster to keep these as channels, and rearrange them once at
        the end.
        """
        first_layer, last_layer = self._layers
        _, height, width, channels = x.shape
        pointwise_weight = first_layer.weight.transpose(1, 2, 0, 3).reshape(-1, 1, 1, channels)
        x = self._convolve(
            self._apply_elementwise("RELU", x), _ConvLayer(pointwise_weight, np.tile(first_layer.bias, 4), 1)
        )

        # The last layer acts on each of the 2 × 2 subpixels separately, hence the identity matrices. Its 16 output
        # channels are the 4 × 4 pixels in row-major order, as ``DEPTH_TO_SPACE`` expects.
        pointwise_weight = np.einsum("yv,xu,abi->yaxbvui", np.eye(2), np.eye(2), last_layer.weight[0]).reshape(
            16, 1, 1, -1
        )
        x = self._convolve(
            self._apply_elementwise("RELU", x), _ConvLayer(pointwise_weight, np.tile(last_layer.bias, 16), 1)
        )
        shape = 1, 4 * height, 4 * width, 1
        return self._graph.apply("DEPTH_TO_SPACE", [self._apply_elementwise("LOGISTIC", x)], shape, blockSize=4)

    def _add_upsampled(self, large: GraphTensor, small: GraphTensor) -> GraphTensor:
        """Return ``large`` plus ``small`` upsampled by 2 with nearest neighbours, which is done by broadcasting."""
        _, height, width, channels = small.shape
        large_blocks = self._reshape(large, (height, 2, width, 2, channels))
        small_blocks = self._reshape(small, (height, 1, width, 1, channels))
        return self._reshape(self._apply_elementwise("ADD", large_blocks, small_blocks), large.shape)

    def _refine(self, x: GraphTensor) -> GraphTensor:
        """Apply the next convolution, followed by a squeeze-and-excitation gate with a residual connection."""
        return self._apply_channel_gate(self._convolve(x), 0.2, 1)

    def _apply_channel_gate(self, x: GraphTensor, slope: float, min_factor: float) -> GraphTensor:
        """Apply a squeeze-and-excitation gate, which consumes the next two layers.

        Each channel is multiplied by ``min_factor`` plus a hard sigmoid with the given ``slope``.
        """
        if pending := self._pending_affine.get(x):
            x = self._apply_elementwise("ADD", self._apply_elementwise("MUL", x, pending[0]), pending[1])
        means = self._graph.apply("MEAN", [x, [1, 2]], (1, 1, 1, x.shape[3]), keepDims=True)
        excited = self._convolve(self._apply_elementwise("RELU", self._convolve(means)))

        # The hard sigmoid ``clip(slope * x + 0.5, 0, 1)`` is computed as ``0.5 * clip(2 * slope * x, -1, 1) + 0.5``.
        clipped = self._apply_elementwise("RELU_N1_TO_1", self._apply_elementwise("MUL", excited, 2 * slope))
        return self._apply_elementwise(
            "MUL", x, self._apply_elementwise("ADD", self._apply_elementwise("MUL", clipped, 0.5), min_factor + 0.5)
        )

    def _apply_elementwise(self, name: str, x: GraphTensor, *others: GraphTensor | float) -> GraphTensor:
        """Apply the LiteRT operator ``name``, whose result has the shape of ``x``."""
        return self._graph.apply(name, [x, *others], x.shape)

    def _reshape(self, x: GraphTensor, shape: tuple[int, ...]) -> GraphTensor:
        """Add an operator that reshapes ``x``."""
        return self._graph.apply("RESHAPE", [x, shape], shape)


def _read_layers(file: Path) -> list[_ConvLayer]:
    """Read the convolutions of an ONNX file in their order, with the scales and shifts that follow each folded in.

    The protobuf field numbers are from ``onnx.proto``.
    """
    layers: list[_ConvLayer] = []
    constants: dict[bytes, np.ndarray] = {}
    one = np.ones(1)
    zero = np.zeros(1)

    # Field 7 of the model is its graph, whose field 1 holds the nodes. A node has inputs (1), outputs (2), a type (4)
    # and attributes (5).
    for node in map(_parse_message, _parse_message(_parse_message(file.read_bytes())[7][0])[1]):
        # An attribute has a name (1), and a tensor (5) or integers (8). A tensor has dimensions (1) and raw data (9).
        op_type = node[4][0]
        attributes = {attribute[1][0]: attribute for attribute in map(_parse_message, node[5])}
        match op_type, [constants[name] for name in node[1] if name in constants]:
            case b"Constant", _:
                tensor = _parse_message(attributes[b"value"][5][0])
                constants[node[2][0]] = np.frombuffer(b"".join(tensor[9]), "<f4").reshape(tensor[1])
            case b"Conv" | b"ConvTranspose", [weight, *biases]:
                weight = weight.transpose((0, 2, 3, 1) if op_type == b"Conv" else (1, 2, 3, 0))
                bias = biases[0] if biases else np.zeros(len(weight))
                layers.append(_ConvLayer(weight, bias, attributes[b"strides"][8][0]))
            case b"BatchNormalization", [gain, shift, mean, variance]:
                scale = gain / np.sqrt(variance + 1e-5)
                layers[-1].fold(scale, shift - mean * scale)
            case b"Mul", [scale]:
                layers[-1].fold(scale, zero)
            case b"Add", [shift]:
                layers[-1].fold(one, shift.flatten())
            case b"Clip", _:  # This is part of a hard swish, as is the 3 that was just added.
                layers[-1].fold(one, -3 * one)
                layers[-1].after = np.concatenate([one, zero])
    return layers


def _parse_message(message: bytes) -> dict[int, list[Any]]:
    """Parse a protobuf message into lists of values by field number. An absent field gives an empty list."""
    fields = defaultdict(list)
    for field_number, value in iter_protobuf_fields(message):
        fields[field_number].append(value)
    return fields
