"""Compress numbers and JSON with zlib and base64, to embed them in the audit page. ``assets/unpack.js`` restores them
exactly.
"""

import base64
import json
import zlib
from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt


def pack_columns(columns: Sequence[npt.NDArray[np.float64]]) -> str:
    """Pack float64 columns of equal length into one string.

    The bytes of each column are grouped by significance, because similar neighbouring bytes compress better.
    """
    byte_planes = [column.astype("<f8").view(np.uint8).reshape(-1, 8).T.tobytes() for column in columns]
    return _compress_to_base64(b"".join(byte_planes))


def pack_json(value: Any) -> str:
    """Pack a JSON value into a string. The page unpacks it on demand, so it does not slow down loading."""
    return _compress_to_base64(json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode())


def _compress_to_base64(data: bytes) -> str:
    """Compress bytes with zlib, and return them as base64 text."""
    return base64.b64encode(zlib.compress(data, 6)).decode("ascii")
