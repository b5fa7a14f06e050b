"""Cache the results of reading sidecar files, so that a later run fetches only new and changed files.

A *question* is a file's path with the other arguments of the read function, and its *answer* is the result as JSON
text. Answers are stored in the dataset's catalogue. The *driver* is the process that runs the command.
"""

import hashlib
import json
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

import faceloom
from faceloom.array_types import Flags
from faceloom.arrow.flags import to_numpy_mask
from faceloom.curation.manifest.folders.names import escape_non_utf8
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.ingest.changes.tables import take_rows
from faceloom.ingest.sidecars.folders import FootageFolders
from faceloom.runtime.tasks import is_connected, map_tasks
from faceloom.shards.catalogue.memos import read_memo, write_memo
from faceloom.shards.side_tables.sources import hash_texts
from faceloom.storage.threads import map_ahead

Question = tuple[Any, ...]
"""The path of a file, followed by everything else on which the answer depends."""
_KEY_TYPE = pa.binary(16)
_SCHEMA = pa.schema([("key", _KEY_TYPE), ("answer", pa.large_string())])
_NUM_READER_THREADS = 16
_FILES_PER_TASK = 1024
_ERROR_PREFIX = "!"
"""Marks an answer as an error message. No JSON text begins with it."""


class SidecarReadCache:
    """Reads many sidecar files with one function, reusing the answers that an earlier run stored.

    Args:
        dataset: The dataset whose catalogue holds the cache, or None for no cache.
        name: Distinguishes this cache from others in the same dataset.
        read: Takes the items of a :data:`Question`, and returns a value that JSON can represent.
        join: Connects to the build's cluster if that is running. It is called if there are many files to read.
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
        self._last_answers = _SCHEMA.empty_table()
        self._stored_keys = self._last_answers["key"]

    def read_files(self, questions: pa.Table) -> pa.ChunkedArray:
        """Return the answer for each row of a table of questions, reading the files whose answers are not cached.

        Decode the answers with :func:`parse_read_result`. They are cached for later runs only when :meth:`store` is
        called.
        """
        stored_answers = _SCHEMA.empty_table()
        if self._dataset is not None and (memo := read_memo(self._dataset, self._name)[0]).schema == _SCHEMA:
            stored_answers = memo

        # Look up each question by its key. The index is -1 if there is no stored answer.
        batches = questions.to_batches(_FILES_PER_TASK)
        keys = pa.chunked_array(
            [pa.array(map(self._make_key, _list_questions(batch)), _KEY_TYPE) for batch in batches], _KEY_TYPE
        )
        answer_indices = np.array(pc.index_in(keys, stored_answers["key"]).fill_null(-1), np.int64)

        # Read each distinct uncached question once. Its answer will follow the stored ones in `all_answers`.
        uncached_rows = np.flatnonzero(answer_indices < 0)
        _, first_indices, inverse_indices = np.unique(
            hash_texts(*questions.columns)[uncached_rows], return_index=True, return_inverse=True
        )
        rows_to_read = np.sort(uncached_rows[first_indices])

        # Point each uncached row to the new answer for the first row with the same question.
        answer_indices[uncached_rows] = len(stored_answers) + np.searchsorted(
            rows_to_read, uncached_rows[first_indices][inverse_indices]
        )

        # Read the files in groups. If there are several, the cluster can help.
        group_starts = range(0, len(rows_to_read), _FILES_PER_TASK)
        questions = questions.combine_chunks()
        if len(group_starts) > 1 and self._join is not None:
            self._join()
        groups = (
            _list_questions(questions.take(rows_to_read[start : start + _FILES_PER_TASK])) for start in group_starts
        )
        read_group = partial(_answer_questions, self._read, Path.cwd())
        new_texts: Iterable[str] = chain.from_iterable(map_tasks(read_group, groups, None, len(group_starts)))
        # A node may lack a file that the driver has, so the driver retries each failure itself.
        if len(group_starts) > 1 and is_connected():
            new_texts = (
                read_group(_list_questions(questions.slice(row, 1)))[0] if text.startswith(_ERROR_PREFIX) else text
                for row, text in zip(rows_to_read, new_texts, strict=True)
            )

        texts = iter_with_progress(new_texts, len(rows_to_read), "file")
        new_answers = [
            pa.array(text_batch, pa.large_string())
            for text_batch in iter(lambda: [*islice(texts, _FILES_PER_TASK)], [])
        ]
        all_answers = pa.table(
            {"answer": pa.chunked_array([*stored_answers["answer"].chunks, *new_answers], pa.large_string())}
        )
        self._last_answers = pa.table([keys, take_rows(all_answers, answer_indices)["answer"]], _SCHEMA)
        self._stored_keys = stored_answers["key"]
        return self._last_answers["answer"]

    def store(self, wanted: Flags | bool = True) -> None:
        """Replace the stored cache with the answers of the last :meth:`read_files`, if the dataset has a catalogue.

        Errors, and files without a known version, are not stored. The caller must hold a lease.

        Args:
            wanted: One flag per answer that says whether to store it, or a single flag for all.
        """
        table = self._last_answers
        self._last_answers = _SCHEMA.empty_table()
        should_store = (
            to_numpy_mask(pc.and_not(table["key"].is_valid(), pc.starts_with(table["answer"], _ERROR_PREFIX))) & wanted
        )

        # Keep only the first row with each key. The cache is written only if its keys have changed.
        keys = table["key"].filter(should_store)
        table = take_rows(table, np.flatnonzero(should_store)[np.unique(pc.index_in(keys, keys))])
        if self._dataset is not None and not table["key"].equals(self._stored_keys):
            write_memo(self._dataset, self._name, table.combine_chunks(), {})

    def _make_key(self, question: Question) -> bytes | None:
        """Hash a question with the versions of its file and of Faceloom. Return None if the file's version is unknown."""
        if (version := self._folders.survey.version(question[0])) is None:
            return None
        return hashlib.blake2b(ascii((faceloom.__version__, version, question)).encode(), digest_size=16).digest()


def parse_read_result(text: str) -> Any:
    """Decode an answer into the value that the read function returned. If it raised ``OSError``, return such an error."""
    return OSError(0, text[1:]) if text.startswith(_ERROR_PREFIX) else json.loads(text)


def _list_questions(rows: pa.Table | pa.RecordBatch) -> list[Question]:
    """Return the rows of a table as tuples."""
    return list(zip(*rows.to_pydict().values(), strict=True))


def _answer_questions(read: Callable[..., Any], driver_folder: Path, questions: Sequence[Question]) -> list[str]:
    """Read a group of files and return their answers, using threads if any file is remote.

    Args:
        driver_folder: The driver's working directory, against which relative paths are resolved.
    """

    def answer(question: Question) -> str:
        path, *arguments = question
        try:
            return json.dumps(read(path if "://" in path else str(driver_folder / path), *arguments))
        except OSError as error:
            return escape_non_utf8(f"{_ERROR_PREFIX}{error.strerror}")

    if not any("://" in question[0] for question in questions):
        return list(map(answer, questions))
    return list(map_ahead(answer, questions, _NUM_READER_THREADS, len(questions)))
