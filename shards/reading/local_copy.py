"""Make a remote folder, such as an exported model, available locally for code that opens files by name.

The files are downloaded into the :class:`ShardCache` that the processes of a node share. The caller gets a temporary
folder of symbolic links to them.
"""

import atexit
import hashlib
import logging
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path, PurePosixPath

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE
from faceloom.shards.cache import ShardCache, shared_cache
from faceloom.storage import transfers
from faceloom.storage.location import location
from faceloom.storage.scratch import Scratch
from faceloom.storage.threads import map_ahead
from faceloom.storage.urls import file_system, is_remote

logger = logging.getLogger(__name__)

_DOWNLOAD_THREADS = 4

_pinned_descriptors: list[int] = []
"""Descriptors of the cached copies that this process links to. While they are open, no process evicts the copies."""


def local_model(model: str) -> str:
    """Return the path of a local copy if ``model`` is the URL of a remote folder, and otherwise its local path or name."""
    if "://" not in model:
        return model
    path = location(model)
    return str(local_folder(model) if is_remote(path) else path)


@cache
def local_folder(url: str, wanted: Callable[[str], bool] = bool) -> Path:
    """Return a local folder with the files below ``url``, which exists as long as this process.

    A cached file is reused unless it has changed at its origin. Repeated calls in one process return the same folder.

    Args:
        wanted: Selects the files by their path relative to ``url``. By default all are included.

    Raises:
        UserError: If there are no such files. The errors of :meth:`ShardCache.open` are passed on too.
    """
    names = _list_files(url, wanted)
    file_cache = shared_cache()
    logger.log(NOTE, "reading %d files of %s, which are cached in %s", len(names), url, file_cache.folder)

    # `file()` only picks an unused path in the scratch space. The folder below it keeps the name of the remote one.
    folder = _get_process_scratch().file() / PurePosixPath(url).name
    _link_cached_copies(url, names, folder, file_cache, _pinned_descriptors)
    return folder


@contextmanager
def borrowed_folder(url: str, copies: ShardCache) -> Iterator[Path]:
    """Yield a local folder with all files below ``url``, which exists only during the ``with`` block.

    Args:
        copies: The cache that stores the files.
    """
    descriptors: list[int] = []
    folder = _get_process_scratch().file()
    try:
        _link_cached_copies(url, _list_files(url, bool), folder, copies, descriptors)
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        for descriptor in descriptors:
            os.close(descriptor)


def _list_files(url: str, is_wanted: Callable[[str], bool]) -> list[str]:
    """Return the paths, relative to ``url``, of the files below it that ``is_wanted`` accepts.

    Raises:
        UserError: If there are none, or if a path leads outside the folder.
    """
    system, root = file_system(url)
    paths = transfers.current().run(f"listing {url}", lambda: system.find(root))
    names = [name for path in paths if is_wanted(name := path.removeprefix(root).strip("/"))]
    if any(".." in Path(name).parts for name in names):  # A web server may list any path.
        raise UserError(f"{url} lists files outside that folder; use another server")
    if not names:
        raise UserError(f"there are no files at {url}; check the URL")
    return names


def _link_cached_copies(
    url: str, names: list[str], folder: Path, file_cache: ShardCache, descriptors: list[int]
) -> None:
    """Download the files ``names`` below ``url`` into the cache, and fill ``folder`` with links to the copies.

    Args:
        descriptors: An open descriptor of each copy is appended to it, which keeps the copy from being evicted.
    """
    system, root = file_system(url)

    def link(name: str) -> None:
        path = f"{root.rstrip('/')}/{name}"
        # The file's properties identify its version, so their hash serves as the name of the copy.
        properties = transfers.current().run(f"reading {url}/{name}", lambda: system.info(path))
        version = hashlib.sha256(f"{url}/{name} {sorted(properties.items())}".encode()).hexdigest()
        descriptors.append(file_cache.open(f"{url.rstrip('/')}/{name}", version, checked=False))
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).symlink_to(file_cache.folder / version)

    list(map_ahead(link, names, _DOWNLOAD_THREADS, len(names)))


@cache
def _get_process_scratch() -> Scratch:
    """Return this process's scratch space, which is removed at exit."""
    scratch = Scratch(None)
    atexit.register(scratch.close)
    return scratch
