"""Writes a small LiteRT model, operator by operator."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import flatbuffers
import numpy as np
from ai_edge_litert import schema_py_generated as schema

_OPTIONS = {
    "ADD": "AddOptions",
    "BATCH_MATMUL": "BatchMatMulOptions",
    "CONV_2D": "Conv2DOptions",
    "DEPTHWISE_CONV_2D": "DepthwiseConv2DOptions",
    "DEPTH_TO_SPACE": "DepthToSpaceOptions",
    "DIV": "DivOptions",
    "FULLY_CONNECTED": "FullyConnectedOptions",
    "GELU": "GeluOptions",
    "MEAN": "ReducerOptions",
    "MUL": "MulOptions",
    "SOFTMAX": "SoftmaxOptions",
    "SUB": "SubOptions",
    "TRANSPOSE_CONV": "TransposeConvOptions",
}
_STRUCTURE_BYTES = 1 << 20  # room for all but the weights; the builder grows if that is too little


class GraphTensor(NamedTuple):
    """A tensor of a graph."""

    number: int
    shape: tuple[int, ...]


class LiteRtGraph:
    """A model whose one ``input`` is float32 of this ``shape``."""

    def __init__(self, shape: Sequence[int]) -> None:
        self._tensors: list[Any] = []
        self._operators: list[Any] = []
        self._buffers = [schema.BufferT()]  # the first stands for no data
        self._codes: dict[int, int] = {}
        self.input = self._declare(shape)

    def apply(self, name: str, inputs: Sequence[Any], shape: Sequence[int], **options: object) -> GraphTensor:
        """The result of an operator, which must have this ``shape``. ``inputs`` are values or constants.

        The ``name`` and the ``options`` are those of LiteRT's schema.
        """
        numbers = [(each if isinstance(each, GraphTensor) else self._store(np.asarray(each))).number for each in inputs]
        code = self._codes.setdefault(getattr(schema.BuiltinOperator, name), len(self._codes))
        result = self._declare(shape)
        operator = _make("Operator", opcodeIndex=code, inputs=numbers, outputs=[result.number])
        if kind := _OPTIONS.get(name):
            operator.builtinOptionsType = getattr(schema.BuiltinOptions, kind)
            operator.builtinOptions = _make(kind, **options)
        self._operators.append(operator)
        return result

    def pack(self, output: GraphTensor) -> bytes:
        """The ``.tflite`` file."""
        graph = _make("SubGraph", tensors=self._tensors, operators=self._operators, inputs=[0], outputs=[output.number])
        codes = [_make("OperatorCode", builtinCode=code, deprecatedBuiltinCode=min(code, 127)) for code in self._codes]
        model = _make("Model", version=3, subgraphs=[graph], operatorCodes=codes, buffers=self._buffers)
        builder = flatbuffers.Builder(sum(len(each.data) for each in self._buffers[1:]) + _STRUCTURE_BYTES)
        builder.Finish(model.Pack(builder), b"TFL3")
        return bytes(memoryview(builder.Bytes)[builder.Head() :])  # Output() would make one more copy

    def _store(self, values: np.ndarray) -> GraphTensor:
        dtype, kind = (
            ("<i4", schema.TensorType.INT32) if values.dtype.kind == "i" else ("<f4", schema.TensorType.FLOAT32)
        )
        self._buffers.append(_make("Buffer", data=values.astype(dtype).ravel().view(np.uint8)))
        return self._declare(values.shape, type=kind, buffer=len(self._buffers) - 1)

    def _declare(self, shape: Sequence[int], **fields: int) -> GraphTensor:
        self._tensors.append(_make("Tensor", shape=[*shape], **fields))
        return GraphTensor(len(self._tensors) - 1, tuple(shape))


def _make(table: str, **fields: object) -> Any:
    made = getattr(schema, f"{table}T")()  # older versions take no arguments
    vars(made).update(fields)
    return made
