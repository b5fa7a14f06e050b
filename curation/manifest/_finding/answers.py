"""Remembers what listing had to open a file for, so that a later build opens only new and changed ones."""

import hashlib
import json
import zlib
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import cached_property
from pathlib import Path
from typing import Any

import pyarrow as pa

import faceloom
from faceloom.host._counting import counting
from faceloom.shards._format.leases import writing
from faceloom.shards._format.memos import read_memo, write_memo
from faceloom.shards._format.receipts import kept_out

_MEMO = "listing"
_SCHEMA = pa.schema([("key", pa.binary(16)), ("answer", pa.large_binary())])
_READERS, _AT_ONCE = 16, 1024


class Answers:
    """Answers about files, kept in the catalogue of ``dataset``."""

    def __init__(self, dataset: Path | None) -> None:
        self._dataset = dataset
        self._used: dict[bytes, bytes] = {}

    def ask(
        self, read: Callable[[str], Any], versions: Mapping[str, str | None], unit: str
    ) -> Iterator[tuple[str, Any]]:
        """Each path of ``versions`` with the JSON value or the ``OSError`` of ``read``. Several are read at once.

        Errors are not remembered, nor is the answer about a path whose version is None.
        """
        stored, context = self._stored if versions else {}, copy_context()  # it has the settings of the storage

        def answer(path: str) -> bytes | OSError:
            question = (faceloom.__version__, unit, path, versions[path])
            key = hashlib.blake2b(ascii(question).encode(), digest_size=16).digest()
            try:
                packed = stored.get(key) or zlib.compress(json.dumps(context.copy().run(read, path)).encode(), 1)
            except OSError as error:
                return error
            if versions[path] is not None:
                self._used[key] = packed
            return packed

        paths, pool = list(versions), ThreadPoolExecutor(_READERS)
        try:
            groups = (paths[start : start + _AT_ONCE] for start in range(0, len(paths), _AT_ONCE))
            answers = (each for group in groups for each in pool.map(answer, group))
            for path, each in zip(paths, counting(answers, len(paths), unit), strict=True):
                yield path, each if isinstance(each, OSError) else json.loads(zlib.decompress(each))
        finally:
            pool.shutdown(wait=False, cancel_futures=True)

    def store(self) -> None:
        """Keep the answers that were asked for; after a takedown only numbers, since others may name its sources.

        Raises :class:`UserError` while another command writes the dataset.
        """
        if self._dataset is None or not self._used or self._used == self._stored:
            return
        with writing(self._dataset, "build", "build"):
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
