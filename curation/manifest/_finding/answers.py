"""Remembers what listing had to open a file for, so that a later build opens only new and changed ones."""

import hashlib
import json
import math
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import pyarrow as pa

import faceloom
from faceloom.host._counting import iter_with_progress
from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.memos import read_memo, write_memo
from faceloom.shards._side_tables.receipts import kept_out

_MEMO = "listing"
_SCHEMA = pa.schema([("key", pa.binary(16)), ("answer", pa.large_binary())])
_READERS = 16
_AT_ONCE = 1024
_TASKS = 4096


class FileResultCache:
    """Answers about files, kept in the catalogue of ``dataset``. ``join`` joins a running cluster."""

    def __init__(self, dataset: Path | None, join: Callable[[], object]) -> None:
        self._dataset = dataset
        self._join = join
        self._used: dict[bytes, bytes] = {}

    def read_cached(
        self,
        read: Callable[[str], Any],
        versions: Mapping[str, str | None],
        unit: str,
        is_much: Callable[[list[str]], bool] = lambda _: False,
    ) -> Iterator[tuple[str, Any]]:
        """Each path of ``versions`` with the JSON value or the ``OSError`` of ``read``. Several are read at once.

        Errors are not remembered, nor is the answer about a path whose version is None. A cluster reads the paths that have
        no answer yet, if that ``is_much`` work.
        """
        stored = self._stored if versions else {}
        questions = (ascii((faceloom.__version__, unit, *each)) for each in versions.items())
        keys = [hashlib.blake2b(question.encode(), digest_size=16).digest() for question in questions]
        new = [path for path, key in zip(versions, keys, strict=True) if key not in stored]
        if wants_cluster := len(new) > 1 and is_much(new):
            self._join()
        answers = (_read_in_tasks if wants_cluster and is_connected() else _read_in_threads)(read, new)
        for (path, version), key in zip(versions.items(), iter_with_progress(keys, len(keys), unit), strict=True):
            if isinstance(packed := stored.get(key) or next(answers), OSError):
                yield path, packed
                continue
            if version is not None:
                self._used[key] = packed
            yield path, json.loads(zlib.decompress(packed))

    def store(self) -> None:
        """Keep the answers that were asked for; after a takedown only numbers, since others may name its sources.

        Raises :class:`UserError` while another command writes the dataset.
        """
        if self._dataset is None or not self._used or self._used == self._stored:
            return
        with lease_for_writing(self._dataset, "build", "build"):
            kept = dict(sorted(self._used.items()))
            if kept_out(self._dataset):
                kept = {key: each for key, each in kept.items() if isinstance(json.loads(zlib.decompress(each)), int)}
            if kept != self._stored:
                write_memo(self._dataset, _MEMO, pa.table([[*kept], [*kept.values()]], _SCHEMA), {})

    @cached_property
    def _stored(self) -> dict[bytes, bytes]:
        if self._dataset is None or (table := read_memo(self._dataset, _MEMO)[0]).schema != _SCHEMA:
            return {}
        return dict(zip(table["key"].to_pylist(), table["answer"].to_pylist(), strict=True))


def _read_in_threads(read: Callable[[str], Any], paths: Sequence[str]) -> Iterator[bytes | OSError]:
    if len(paths) == 1:  # it may start tasks
        yield _read_one(read, paths[0])
        return
    pool, context = ThreadPoolExecutor(_READERS), copy_context()  # it has the settings of the storage
    try:
        for start in range(0, len(paths), _AT_ONCE):
            yield from pool.map(lambda path: context.copy().run(_read_one, read, path), paths[start : start + _AT_ONCE])
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


def _read_in_tasks(read: Callable[[str], Any], paths: Sequence[str]) -> Iterator[bytes | OSError]:
    """The listing must not depend on which node was asked, so the driver has the last word on a failure."""
    size = math.ceil(len(paths) / _TASKS)
    groups = [paths[start : start + size] for start in range(0, len(paths), size)]
    for group, answers in zip(groups, map_tasks(partial(_read_group, read, Path.cwd()), groups, None), strict=True):
        for path, answer in zip(group, answers, strict=True):
            yield _read_one(read, path) if isinstance(answer, OSError) else answer


def _read_group(read: Callable[[str], Any], here: Path, paths: Sequence[str]) -> list[bytes | OSError]:
    """Relative paths start ``here``, in the driver's folder."""
    return [_read_one(read, path if "://" in path else str(here / path)) for path in paths]


def _read_one(read: Callable[[str], Any], path: str) -> bytes | OSError:
    try:
        return zlib.compress(json.dumps(read(path)).encode(), 1)
    except OSError as error:
        return error
