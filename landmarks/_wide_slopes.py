"""Rewrites a LiteRT model so that its PReLUs take less time. The results keep all their bits.

A PReLU has one slope per channel. XNNPACK then calls its kernel once per pixel, for as few as 8 numbers. With the slopes
repeated along a row of the picture, it calls it once per row. That saves a tenth of the face mesh's time.
"""

from functools import lru_cache

import flatbuffers
import numpy as np
from ai_edge_litert import schema_py_generated as schema


@lru_cache(maxsize=1)  # takes longer than loading the model, which a process may do several times
def with_wide_slopes(model: bytes) -> bytes:
    """The ``.tflite`` file ``model`` with slopes ``[1, W, C]`` in place of ``[1, 1, C]``."""
    parsed = schema.ModelT.InitFromPackedBuf(model, 0)
    graph = parsed.subgraphs[0]
    made_by = {operator.outputs[0]: operator for operator in graph.operators}
    for operator in graph.operators:
        if parsed.operatorCodes[operator.opcodeIndex].deprecatedBuiltinCode != schema.BuiltinOperator.PRELU:
            continue
        picture, slopes = operator.inputs
        # Weights may be stored as float16, which another operator converts.
        stored = graph.tensors[made_by[slopes].inputs[0] if slopes in made_by else slopes]
        _, _, width, channels = graph.tensors[picture].shape
        parsed.buffers[stored.buffer].data = np.tile(parsed.buffers[stored.buffer].data, width)
        graph.tensors[slopes].shape = stored.shape = np.array([1, width, channels], np.int32)
    builder = flatbuffers.Builder(len(model))
    builder.Finish(parsed.Pack(builder), b"TFL3")
    return bytes(builder.Output())
