"""Shorten the absolute paths and URLs of source files in the metadata of a sample that is passed on to others."""

import re
from collections.abc import Mapping
from typing import Any

_SOURCE_KEYS = "source", "source_key", "reference_source"
_ABSOLUTE_PATH_PATTERN = re.compile(r"(?:[/\\]|[A-Za-z]:[/\\]|\w+://)(?:[^?]*[/\\])?([^?]*)")
"""Matches an absolute POSIX or Windows path, or a URL. The group is the file's name, without a query string."""


def redact_source_paths(meta: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a sample's ``meta.json`` in which sources with an absolute path or a URL have only their file
    name.

    The ``clip_id`` is not changed.
    """
    return {
        **meta,
        **{key: match[1] for key in _SOURCE_KEYS if (match := _ABSOLUTE_PATH_PATTERN.match(meta.get(key) or ""))},
    }
