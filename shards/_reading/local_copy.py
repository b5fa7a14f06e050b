"""Folders behind URLs, such as exported models, for code that opens files by name.

The files are in the :class:`ShardCache` that the processes of a node share. A folder of links leads to them.
"""

import atexit
import hashlib
import logging
import os
import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache
from pathlib import Path, PurePosixPath

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE
from faceloom.shards.cache import ShardCache, shared_cache
from faceloom.storage import transfers
from faceloom.storage.location import file_system, is_remote, location
from faceloom.storage.scratch import Scratch

logger = logging.getLogger("faceloom.shards.local_copy")

_CONNECTIONS = 4

_held: list[int] = []
"""Descriptors of the copies that links of this process lead to. While they are open, no process evicts the copies."""


def local_model(model: str) -> str:
    """``model`` itself, or the local copy of a model's folder if that is given by its URL."""
    if "://" not in model:
        return model
    path = location(model)
    return str(local_folder(model) if is_remote(path) else path)


@cache
def local_folder(url: str, wanted: Callable[[str], bool] = bool) -> Path:
    """A folder with the files below ``url``, or with those whose path in it is ``wanted``.

    It exists as long as this process. Files that have changed at their origin are fetched anew. Raises :class:`UserError` if
    there are none, and the errors of :meth:`ShardCache.open`.
    """
    names = _files(url, wanted)
    copies = shared_cache()
    logger.log(NOTE, "reading %d files of %s, which are kept in %s", len(names), url, copies.folder)
    folder = _get_process_scratch().file() / PurePosixPath(url).name
    _link(url, names, folder, copies, _held)
    return folder


@contextmanager
def borrowed_folder(url: str, copies: ShardCache) -> Iterator[Path]:
    """Like :func:`local_folder`, but only in the block, and with the copies in a cache of the caller's choice."""
    held: list[int] = []
    folder = _get_process_scratch().file()
    try:
        _link(url, _files(url, bool), folder, copies, held)
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        for descriptor in held:
            os.close(descriptor)


def _files(url: str, wanted: Callable[[str], bool]) -> list[str]:
    """The ``wanted`` files below ``url``, by their paths in it."""
    system, root = file_system(url)
    found = transfers.current().run(f"listing {url}", lambda: system.find(root))
    names = [name for path in found if wanted(name := path.removeprefix(root).strip("/"))]
    if any(".." in Path(name).parts for name in names):  # a web server may list anything
        raise UserError(f"{url} lists files outside of it; use another server")
    if not names:
        raise UserError(f"there are no files at {url}; check the URL")
    return names


def _link(url: str, names: list[str], folder: Path, copies: ShardCache, held: list[int]) -> None:
    """Fill ``folder`` with links to copies of the files, and ``held`` with descriptors that keep them from being evicted."""
    system, root = file_system(url)

    def link(name: str) -> None:
        path = f"{root.rstrip('/')}/{name}"
        # The properties tell versions apart: their digest is the name of the copy.
        properties = transfers.current().run(f"reading {url}/{name}", lambda: system.info(path))
        version = hashlib.sha256(f"{url}/{name} {sorted(properties.items())}".encode()).hexdigest()
        held.append(copies.open(f"{url.rstrip('/')}/{name}", version, checked=False))
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).symlink_to(copies.folder / version)

    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        list(pool.map(link, names))


@cache
def _get_process_scratch() -> Scratch:
    scratch = Scratch(None)
    atexit.register(scratch.close)
    return scratch
