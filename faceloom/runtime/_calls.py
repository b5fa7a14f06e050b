"""What the functions ``faceloom.build`` and ``faceloom.measure`` do in place of a shell and a terminal."""

import json
import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar, cast

import ray

from faceloom.host._system import refuse_windows
from faceloom.host.terminal import PlainConsole
from faceloom.runtime._nodes.needs import requirement_scope
from faceloom.storage.location import is_remote, location

_Path = TypeVar("_Path", bound=str | Path)


def list_paths(given: _Path | Iterable[_Path] | None) -> list[_Path]:
    """Of an argument that takes one path or several. A path in a bucket is no ``os.PathLike``, so its type does not tell."""
    if given is None:
        return []
    return list(given) if isinstance(given, Iterable) and not isinstance(given, str) else [cast(_Path, given)]


def expand_path(given: str | Path) -> Path:
    """A path or URL. No shell has expanded ``~`` here."""
    path = location(given)
    return path if is_remote(path) else Path(os.path.expanduser(path))  # noqa: PTH111 - leaves an unknown ~name as it is


def format_overrides(settings: Mapping[str, object] | None) -> list[str]:
    """``settings`` as ``--set`` takes them."""
    return [f"{key}={json.dumps(value, default=str, ensure_ascii=False)}" for key, value in (settings or {}).items()]


@contextmanager
def api_call_context(quiet: bool) -> Iterator[PlainConsole]:
    """A console on standard error. A connection to Ray that the block makes ends with it."""
    refuse_windows("building or measuring")
    connected = ray.is_initialized()
    try:
        # Plain lines in a notebook. Rich would ask for widgets there, or take it for a terminal because it sets FORCE_COLOR.
        plain: dict[str, Any] = {"force_jupyter": False, "force_terminal": sys.stderr.isatty()}
        with requirement_scope():
            yield PlainConsole(markup=False, emoji=False, stderr=True, quiet=quiet, **plain)
    finally:
        if not connected:
            ray.shutdown()
