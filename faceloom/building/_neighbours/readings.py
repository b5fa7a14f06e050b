"""Remembers what the files beside the videos said, so that a later run fetches only new and changed ones."""

import hashlib
import json
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

import faceloom
from faceloom.building._neighbours.folders import Folders
from faceloom.host._counting import counting
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._format.memos import read_memo, write_memo

Question = tuple[Any, ...]
"""The path of a file, then all else that the answer depends on."""
_SCHEMA = pa.schema([("key", pa.binary(16)), ("answer", pa.large_string())])
_READERS, _TASK_FILES = 16, 1024


class Readings:
    """The answers of ``read``, which gets a :data:`Question` and returns JSON values, in the catalogue of ``dataset``.

    ``join`` connects to the build's cluster, if that is running. It then reads the files, if they are many.
    """

    def __init__(
        self,
        dataset: Path | None,
        name: str,
        folders: Folders,
        read: Callable[..., Any],
        join: Callable[[], object] | None,
    ) -> None:
        self._dataset, self._name = dataset, f"beside-{name}"
        self._folders, self._read, self._join = folders, read, join
        self._stored = self._current = _SCHEMA.empty_table()
        self._paths: list[str] = []

    def answer(self, questions: Sequence[Question]) -> list[Any]:
        """An answer or an ``OSError`` for each. Errors are not remembered."""
        if self._dataset is not None and (stored := read_memo(self._dataset, self._name)[0]).schema == _SCHEMA:
            self._stored = stored
        keys = pa.array(map(self._make_key, questions), _SCHEMA.field("key").type)
        answers = self._stored["answer"].take(pc.index_in(keys, self._stored["key"])).to_pylist()
        new = [at for at, answer in enumerate(answers) if answer is None]
        groups = [
            [questions[at] for at in new[start : start + _TASK_FILES]] for start in range(0, len(new), _TASK_FILES)
        ]
        if len(groups) > 1 and self._join is not None:
            self._join()
        read = chain.from_iterable(map_tasks(partial(_read_files, self._read, Path.cwd()), groups, None))
        for at, answer in zip(new, counting(read, len(new), "file"), strict=True):
            answers[at] = answer
        self._current = pa.table([keys, [each if isinstance(each, str) else None for each in answers]], _SCHEMA)
        self._paths = [question[0] for question in questions]
        return [json.loads(each) if isinstance(each, str) else each for each in answers]

    def store(self, paths: Collection[str] | None = None) -> None:
        """Keep the last answers about ``paths``, or all, if the dataset has a catalogue. The caller holds a lease."""
        if self._dataset is None:
            return
        wanted = pa.array([paths is None or path in paths for path in self._paths], pa.bool_())
        if not (table := self._current.filter(wanted).drop_null().combine_chunks()).equals(self._stored):
            write_memo(self._dataset, self._name, table, {})

    def _make_key(self, question: Question) -> bytes | None:
        if (version := self._folders.survey.version(question[0])) is None:
            return None
        return hashlib.blake2b(ascii((faceloom.__version__, version, question)).encode(), digest_size=16).digest()


def _read_files(read: Callable[..., Any], here: Path, questions: Sequence[Question]) -> list[str | OSError]:
    """Relative paths start ``here``, in the driver's folder."""

    def answer(question: Question) -> str | OSError:
        path, *more = question
        try:
            return json.dumps(read(path if "://" in path else str(here / path), *more))
        except OSError as error:
            return error

    if not any("://" in question[0] for question in questions):
        return list(map(answer, questions))
    context = copy_context()  # it has the settings of the storage
    with ThreadPoolExecutor(_READERS) as readers:
        return list(readers.map(lambda question: context.copy().run(answer, question), questions))
