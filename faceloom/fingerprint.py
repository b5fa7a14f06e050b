"""Compute fingerprints: hashes of everything that determines a field's content, so that readers can reject mixed data."""

import hashlib
import json
from typing import Any


def fingerprint(**parts: Any) -> str:
    """Return the hexadecimal SHA-256 of the keyword arguments as canonical JSON, with sorted keys, no spaces, and UTF-8.

    The arguments must be JSON values, such as the result of ``config.model_dump(mode="json")``. Tuples count as lists.
    Floats are written with the fewest digits that read back as the same double, so equal numbers have equal hashes on
    every machine. ``1`` and ``1.0`` hash differently.

    Raises:
        TypeError: If a value is not a JSON value, or a key is not a string.
        ValueError: For NaN and infinities, which have no canonical form.
    """
    _check_keys(parts)
    canonical = json.dumps(parts, sort_keys=True, separators=(",", ":"), ensure_ascii=False, allow_nan=False)
    return hashlib.sha256(canonical.encode("utf-8")).hexdigest()


def hash_bytes(data: bytes) -> str:
    """Return the hexadecimal SHA-256 of ``data``."""
    return hashlib.sha256(data).hexdigest()


def _check_keys(value: Any) -> None:
    """Raise ``TypeError`` if a dictionary anywhere in ``value`` has a key that is not a string."""
    # JSON would write the key 1 as "1", and two different mappings would get the same fingerprint.
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                raise TypeError(f"fingerprint keys must be strings, not {key!r}")
            _check_keys(item)
    elif isinstance(value, list | tuple):
        for item in value:
            _check_keys(item)
