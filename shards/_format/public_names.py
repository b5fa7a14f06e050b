"""What a sample that is handed on says of its source."""

import re
from collections.abc import Mapping
from typing import Any

_SOURCES = "source", "source_key", "reference_source"
_PLACE = re.compile(r"(?:[/\\]|[A-Za-z]:[/\\]|\w+://)(?:[^?]*[/\\])?([^?]*)")


def redact_source_paths(meta: Mapping[str, Any]) -> dict[str, Any]:
    """``meta.json`` with only the file's name where a source's key is an absolute path or a URL. Its ``clip_id`` stays."""
    return {**meta, **{key: found[1] for key in _SOURCES if (found := _PLACE.match(meta.get(key) or ""))}}
