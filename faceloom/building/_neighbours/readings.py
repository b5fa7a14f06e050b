"""Remembers what the files beside the videos said, so that a later run fetches only new and changed ones."""

import hashlib
import json
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

import faceloom
from faceloom.building._neighbours.folders import FootageFolders
from faceloom.building._sources.tables import Flags, take_rows, to_bool_mask
from faceloom.curation.manifest._finding.names import escape_non_utf8
from faceloom.host._counting import iter_with_progress
from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.shards._format.memos import read_memo, write_memo
from faceloom.shards._side_tables.sources import hash_texts

Question = tuple[Any, ...]
"""The path of a file, then all else that the answer depends on."""
_KEY = pa.binary(16)
_SCHEMA = pa.schema([("key", _KEY), ("answer", pa.large_string())])
_READERS = 16
_TASK_FILES = 1024
_ERROR = "!"
"""Begins the text of an error, and no JSON."""


class SidecarReadCache:
    """The answers of ``read``, which gets a question and returns JSON values, in the catalogue of ``dataset``.

    ``join`` connects to the build's cluster, if that is running. It then reads the files, if they are many.
    """

    def __init__(
        self,
        dataset: Path | None,
        name: str,
        folders: FootageFolders,
        read: Callable[..., Any],
        join: Callable[[], object] | None,
    ) -> None:
        self._dataset = dataset
        self._name = f"beside-{name}"
        self._folders = folders
        self._read = read
        self._join = join
        self._current = _SCHEMA.empty_table()
        self._stored_keys = self._current["key"]

    def read_files(self, questions: pa.Table) -> pa.ChunkedArray:
        """A text for :func:`parse_read_result` for each row, which is a :data:`Question`."""
        stored = _SCHEMA.empty_table()
        if self._dataset is not None and (memo := read_memo(self._dataset, self._name)[0]).schema == _SCHEMA:
            stored = memo
        batches = questions.to_batches(_TASK_FILES)
        keys = pa.chunked_array([pa.array(map(self._make_key, _list_rows(each)), _KEY) for each in batches], _KEY)
        at = np.array(pc.index_in(keys, stored["key"]).fill_null(-1), np.int64)
        unknown = np.flatnonzero(at < 0)
        _, first, same = np.unique(hash_texts(*questions.columns)[unknown], return_index=True, return_inverse=True)
        new = np.sort(unknown[first])
        at[unknown] = len(stored) + np.searchsorted(new, unknown[first][same])
        starts = range(0, len(new), _TASK_FILES)
        questions = questions.combine_chunks()
        if len(starts) > 1 and self._join is not None:
            self._join()
        groups = (_list_rows(questions.take(new[start : start + _TASK_FILES])) for start in starts)
        ask = partial(_read_files, self._read, Path.cwd())
        read: Iterable[str] = chain.from_iterable(map_tasks(ask, groups, None, len(starts)))
        if len(starts) > 1 and is_connected():  # a node may lack a file, so the driver has the last word on a failure
            read = (
                ask(_list_rows(questions.slice(row, 1)))[0] if text.startswith(_ERROR) else text
                for row, text in zip(new, read, strict=True)
            )
        texts = iter_with_progress(read, len(new), "file")
        answers = [pa.array(some, pa.large_string()) for some in iter(lambda: [*islice(texts, _TASK_FILES)], [])]
        known = pa.table({"answer": pa.chunked_array([*stored["answer"].chunks, *answers], pa.large_string())})
        self._current, self._stored_keys = pa.table([keys, take_rows(known, at)["answer"]], _SCHEMA), stored["key"]
        return self._current["answer"]

    def store(self, wanted: Flags | bool = True) -> None:
        """Keep the last answers that are ``wanted``, by flags, if the dataset has a catalogue. The caller holds a lease.

        Errors are not kept.
        """
        table = self._current
        self._current = _SCHEMA.empty_table()
        counts = to_bool_mask(pc.and_not(table["key"].is_valid(), pc.starts_with(table["answer"], _ERROR))) & wanted
        keys = table["key"].filter(counts)
        table = take_rows(table, np.flatnonzero(counts)[np.unique(pc.index_in(keys, keys))])
        if self._dataset is not None and not table["key"].equals(self._stored_keys):
            write_memo(self._dataset, self._name, table.combine_chunks(), {})

    def _make_key(self, question: Question) -> bytes | None:
        if (version := self._folders.survey.version(question[0])) is None:
            return None
        return hashlib.blake2b(ascii((faceloom.__version__, version, question)).encode(), digest_size=16).digest()


def parse_read_result(text: str) -> Any:
    """What ``read`` has returned, or its ``OSError``."""
    return OSError(0, text[1:]) if text.startswith(_ERROR) else json.loads(text)


def _list_rows(rows: pa.Table | pa.RecordBatch) -> list[Question]:
    return list(zip(*rows.to_pydict().values(), strict=True))


def _read_files(read: Callable[..., Any], here: Path, questions: Sequence[Question]) -> list[str]:
    """Relative paths start ``here``, in the driver's folder."""

    def answer(question: Question) -> str:
        path, *more = question
        try:
            return json.dumps(read(path if "://" in path else str(here / path), *more))
        except OSError as error:
            return escape_non_utf8(f"{_ERROR}{error.strerror}")

    if not any("://" in question[0] for question in questions):
        return list(map(answer, questions))
    context = copy_context()  # it has the settings of the storage
    with ThreadPoolExecutor(_READERS) as readers:
        return list(readers.map(lambda question: context.copy().run(answer, question), questions))
