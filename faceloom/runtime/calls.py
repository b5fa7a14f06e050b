"""Helpers for the Python functions ``faceloom.build`` and ``faceloom.measure``.

They do what the shell and the terminal do for a command: expand paths, format settings and provide a console.
"""

import json
import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, cast

from faceloom.host.messages.terminal import PlainConsole
from faceloom.host.system import refuse_windows
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.nodes.needs import requirement_scope
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote


def list_paths[PathT: str | Path](paths: PathT | Iterable[PathT] | None) -> list[PathT]:
    """Normalise an argument that takes one path, several paths or None to a list.

    A path in a bucket is not an ``os.PathLike``, so anything that is a string or is not iterable counts as one path.
    """
    if paths is None:
        return []
    return list(paths) if isinstance(paths, Iterable) and not isinstance(paths, str) else [cast(PathT, paths)]


def expand_path(path_or_url: str | Path) -> Path:
    """Convert a path or URL to a path object, and expand ``~`` in a local path as a shell would."""
    path = location(path_or_url)
    return path if is_remote(path) else Path(os.path.expanduser(path))  # noqa: PTH111 - leaves an unknown ~name as it is


def format_overrides(settings: Mapping[str, object] | None) -> list[str]:
    """Format ``settings`` as the ``key=value`` strings that ``--set`` accepts, with the values in JSON."""
    return [f"{key}={json.dumps(value, default=str, ensure_ascii=False)}" for key, value in (settings or {}).items()]


@contextmanager
def api_call_context(quiet: bool) -> Iterator[PlainConsole]:
    """Set up one call of the Python API, and yield a console that writes to standard error.

    The block runs in a :func:`requirement_scope`, so the nodes of a cluster are checked for access to the call's paths
    before they get work. If the block connects to Ray, that connection is closed when the block ends.
    """
    refuse_windows("building or measuring")
    was_connected = ray.is_initialized()
    try:
        # Print plain lines in a notebook. Rich would otherwise ask for widgets there, or mistake the notebook for a
        # terminal because it sets FORCE_COLOR.
        console_options: dict[str, Any] = {"force_jupyter": False, "force_terminal": sys.stderr.isatty()}
        with requirement_scope():
            yield PlainConsole(markup=False, emoji=False, stderr=True, quiet=quiet, **console_options)
    finally:
        if not was_connected:
            disconnect()
