"""Rewrite a LiteRT model so that its PReLUs run faster, with bit-identical results.

A PReLU has one slope per channel. XNNPACK, LiteRT's CPU backend, then calls its kernel once per pixel, for as few as 8
numbers. With the slopes repeated along a row of the feature map, it calls the kernel once per row. That saves a tenth
of the face mesh's time.
"""

from functools import lru_cache

import flatbuffers
import numpy as np
from ai_edge_litert import schema_py_generated as schema


@lru_cache(maxsize=1)  # This takes longer than loading the model, which a process may do several times.
def with_wide_slopes(model: bytes) -> bytes:
    """Return the ``.tflite`` file ``model`` with the slopes of each PReLU tiled from ``[1, 1, C]`` to ``[1, W, C]``."""
    parsed = schema.ModelT.InitFromPackedBuf(model, 0)
    graph = parsed.subgraphs[0]
    producers = {operator.outputs[0]: operator for operator in graph.operators}
    for operator in graph.operators:
        if parsed.operatorCodes[operator.opcodeIndex].deprecatedBuiltinCode != schema.BuiltinOperator.PRELU:
            continue
        features, slopes = operator.inputs
        # The slopes may be stored as float16, in which case another operator converts them first.
        stored_slopes = graph.tensors[producers[slopes].inputs[0] if slopes in producers else slopes]
        _, _, width, channels = graph.tensors[features].shape
        parsed.buffers[stored_slopes.buffer].data = np.tile(parsed.buffers[stored_slopes.buffer].data, width)
        graph.tensors[slopes].shape = stored_slopes.shape = np.array([1, width, channels], np.int32)
    builder = flatbuffers.Builder(len(model))
    builder.Finish(parsed.Pack(builder), b"TFL3")
    return bytes(builder.Output())
