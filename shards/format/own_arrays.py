"""Name the stored arrays of a user's own layer.

A user's layer ``speech`` is stored as ``own-speech``, and its array ``features`` as the field ``speech.features.npy``.
Readers call that array ``speech.features``, its *short name*.

These fields have no row in the schema: a field's name leads to its layer, and its file states its type and shape. So
reading, verifying and copying them need none of the user's code.
"""

import re

OWN_PREFIX = "own-"
"""The start of the stored name of a user's layer, which keeps it apart from Faceloom's own layers."""
COMPRESSED_EXTENSION = ".npy.gz"
EXTENSION_BY_DTYPE = {
    "bool": COMPRESSED_EXTENSION,
    "uint8": COMPRESSED_EXTENSION,
    "int32": COMPRESSED_EXTENSION,
    "int64": COMPRESSED_EXTENSION,
    "float16": ".npy",
    "bfloat16": ".safetensors",
    "float32": ".npy",
}
"""The types that an array may have. Masks and labels compress well, whereas floats would only be slower to read."""
MAX_SAMPLE_BYTES = 1 << 30
"""The limit on the uncompressed arrays of one sample in one layer."""
RESERVED_NAMES = ("npy", "safetensors", "gz", "json", "mp4", "jpg", "txt", "u16")
"""The names that no array may have, because its short name would look like a stored field."""

_NAME = r"[a-z][a-z0-9_]{0,31}"  # Two such names, a sample id and an extension fit into the 100 bytes of a tar header.
_FIELD = re.compile(
    rf"(?P<layer>{_NAME})\.(?!(?:{'|'.join(RESERVED_NAMES)})\b){_NAME}(?P<extension>\.npy|\.npy\.gz|\.safetensors)?"
)


def find_own_layer(field: str) -> str | None:
    """Return the stored name of the user's layer that a field or short name would belong to, or None if it cannot."""
    match = _FIELD.fullmatch(field)
    return OWN_PREFIX + match["layer"] if match else None


def is_own_field(field: str) -> bool:
    """Return whether ``field`` is the stored name of a user's array, with its extension."""
    match = _FIELD.fullmatch(field)
    return bool(match and match["extension"])


def format_short_name(layer: str, array: str) -> str:
    """Return the name under which readers know an array of a user's layer, such as ``speech.features``."""
    return f"{layer.removeprefix(OWN_PREFIX)}.{array}"


def format_own_field(layer: str, array: str, dtype: str) -> str:
    """Return the name of the stored field that holds an array of a user's layer, such as ``speech.features.npy``."""
    return format_short_name(layer, array) + EXTENSION_BY_DTYPE[dtype]
