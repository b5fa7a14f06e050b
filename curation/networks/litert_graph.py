"""Build a small LiteRT (TensorFlow Lite) model operator by operator, and serialise it without a converter."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import flatbuffers
import numpy as np
from ai_edge_litert import schema_py_generated as schema

_OPTIONS_TABLES = {
    "ADD": "AddOptions",
    "BATCH_MATMUL": "BatchMatMulOptions",
    "CONV_2D": "Conv2DOptions",
    "DIV": "DivOptions",
    "FULLY_CONNECTED": "FullyConnectedOptions",
    "GELU": "GeluOptions",
    "MEAN": "ReducerOptions",
    "MUL": "MulOptions",
    "SOFTMAX": "SoftmaxOptions",
    "SUB": "SubOptions",
}
"""The name of each operator's options table in LiteRT's schema. Other operators are written without options."""
_STRUCTURE_BYTES = 1 << 20
"""The space that is reserved for everything but the weights. The builder grows if that is too little."""


class GraphTensor(NamedTuple):
    """A reference to a tensor of a :class:`LiteRtGraph`. ``number`` is its index in the graph."""

    number: int
    shape: tuple[int, ...]


class LiteRtGraph:
    """A LiteRT model under construction. It has one float32 tensor of the given ``shape`` as its ``input``."""

    def __init__(self, shape: Sequence[int]) -> None:
        self._tensors: list[Any] = []
        self._operators: list[Any] = []
        self._buffers = [schema.BufferT()]  # the first stands for no data
        self._opcode_indices: dict[int, int] = {}
        self.input = self._add_tensor(shape)

    def apply(self, name: str, inputs: Sequence[Any], shape: Sequence[int], **options: object) -> GraphTensor:
        """Append an operator to the graph, and return its output tensor.

        Args:
            name: The operator's name in LiteRT's schema.
            inputs: Tensors of this graph, or array-like constants.
            shape: The shape of the output, which the caller must know.
            **options: Fields of the operator's options table in the schema.
        """
        input_indices = [
            (operand if isinstance(operand, GraphTensor) else self._store(np.asarray(operand))).number
            for operand in inputs
        ]
        opcode_index = self._opcode_indices.setdefault(getattr(schema.BuiltinOperator, name), len(self._opcode_indices))
        result = self._add_tensor(shape)
        operator = _make_schema_object(
            "Operator", opcodeIndex=opcode_index, inputs=input_indices, outputs=[result.number]
        )
        if options_table := _OPTIONS_TABLES.get(name):
            operator.builtinOptionsType = getattr(schema.BuiltinOptions, options_table)
            operator.builtinOptions = _make_schema_object(options_table, **options)
        self._operators.append(operator)
        return result

    def pack(self, output: GraphTensor) -> bytes:
        """Serialise the model with ``output`` as its only output, and return the bytes of the ``.tflite`` file."""
        graph = _make_schema_object(
            "SubGraph", tensors=self._tensors, operators=self._operators, inputs=[0], outputs=[output.number]
        )
        codes = [
            _make_schema_object("OperatorCode", builtinCode=code, deprecatedBuiltinCode=min(code, 127))
            for code in self._opcode_indices
        ]
        model = _make_schema_object("Model", version=3, subgraphs=[graph], operatorCodes=codes, buffers=self._buffers)
        builder = flatbuffers.Builder(sum(len(buffer.data) for buffer in self._buffers[1:]) + _STRUCTURE_BYTES)
        builder.Finish(model.Pack(builder), b"TFL3")
        return bytes(memoryview(builder.Bytes)[builder.Head() :])  # Output() would make one more copy

    def _store(self, values: np.ndarray) -> GraphTensor:
        """Add a constant tensor. Signed integers are stored as int32, and everything else as float32."""
        dtype, tensor_type = (
            ("<i4", schema.TensorType.INT32) if values.dtype.kind == "i" else ("<f4", schema.TensorType.FLOAT32)
        )
        self._buffers.append(_make_schema_object("Buffer", data=values.astype(dtype).ravel().view(np.uint8)))
        return self._add_tensor(values.shape, type=tensor_type, buffer=len(self._buffers) - 1)

    def _add_tensor(self, shape: Sequence[int], **fields: int) -> GraphTensor:
        """Add a tensor to the graph. ``fields`` are further fields of the schema's ``Tensor`` table."""
        self._tensors.append(_make_schema_object("Tensor", shape=[*shape], **fields))
        return GraphTensor(len(self._tensors) - 1, tuple(shape))


def _make_schema_object(table: str, **fields: object) -> Any:
    """Create an object for a table of LiteRT's schema, and set its fields."""
    instance = getattr(schema, f"{table}T")()  # older LiteRT versions take no arguments here
    vars(instance).update(fields)
    return instance
