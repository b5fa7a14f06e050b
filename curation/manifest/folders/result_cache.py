"""Cache the results of opening files during listing, so that a later build opens only new and changed files.

An *answer* is one such result, for example the members of an archive, or whether a file starts like a video. It is
stored as compressed JSON in the dataset's *catalogue*, the dataset's cache of small tables. Its key is a hash of
Faceloom's version, the kind of question, and the file's path and version.
"""

import hashlib
import json
import math
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import pyarrow as pa

import faceloom
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.runtime.tasks import is_connected, map_tasks
from faceloom.shards.catalogue.memos import read_memo, write_memo
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.storage.threads import map_ahead

_MEMO_NAME = "listing"
"""The name under which the answers are stored in the catalogue."""
_SCHEMA = pa.schema([("key", pa.binary(16)), ("answer", pa.large_binary())])
_NUM_READER_THREADS = 16
_MAX_PATHS_AHEAD = 1024
"""How many paths are submitted to the thread pool at a time."""
_MAX_TASKS = 4096
"""The maximum number of cluster tasks among which the paths are divided."""


class FileResultCache:
    """A cache of results that were read from files, which can be stored in a dataset.

    Args:
        dataset: The dataset whose catalogue keeps the results between builds, or None to keep nothing.
        join: Connects to a running cluster.
    """

    def __init__(self, dataset: Path | None, join: Callable[[], object]) -> None:
        self._dataset = dataset
        self._join = join
        self._used_answers: dict[bytes, bytes] = {}
        """The compressed answers that this command has asked for, by key."""

    def read_cached(
        self,
        read: Callable[[str], Any],
        versions: Mapping[str, str | None],
        unit: str,
        is_much: Callable[[list[str]], bool] = lambda _: False,
    ) -> Iterator[tuple[str, Any]]:
        """Yield ``(path, read(path))`` for each path in order, using the results that an earlier build stored where
        possible.

        The other files are read in parallel. If ``read`` raises an ``OSError``, that is yielded in place of the result,
        and is not cached.

        Args:
            read: Reads one file. Its result is passed through JSON, so tuples come back as lists.
            versions: Maps each path to its current version. The result for a path whose version is None is not cached.
            unit: What the progress display counts. It is also part of the cache key, so it must identify the question.
            is_much: Given the paths without a stored result, says whether they are enough work for a running cluster.
        """
        stored_answers = self._stored_answers if versions else {}
        questions = (ascii((faceloom.__version__, unit, *path_and_version)) for path_and_version in versions.items())
        keys = [hashlib.blake2b(question.encode(), digest_size=16).digest() for question in questions]
        unread_paths = [path for path, key in zip(versions, keys, strict=True) if key not in stored_answers]

        # The files without a stored answer are read on a cluster only if they are much work and one is running.
        # ``new_answers`` has one answer for each of them, in order, so the loop below takes the next one on each cache
        # miss.
        if wants_cluster := len(unread_paths) > 1 and is_much(unread_paths):
            self._join()
        new_answers = (_read_in_tasks if wants_cluster and is_connected() else _read_in_threads)(read, unread_paths)

        for (path, version), key in zip(versions.items(), iter_with_progress(keys, len(keys), unit), strict=True):
            if isinstance(compressed_answer := stored_answers.get(key) or next(new_answers), OSError):
                yield path, compressed_answer
                continue
            if version is not None:
                self._used_answers[key] = compressed_answer
            yield path, json.loads(zlib.decompress(compressed_answer))

    def store(self) -> None:
        """Replace the dataset's stored results with those that this command has asked for, if there are any.

        If footage was taken down from the dataset, only integers and booleans are stored, because other results may
        name the removed sources.

        Raises:
            UserError: If another command is writing the dataset.
        """
        if self._dataset is None or not self._used_answers or self._used_answers == self._stored_answers:
            return

        # ``read_takedown_keys`` is non-empty if the dataset has had a takedown.
        with lease_for_writing(self._dataset, "build", "build"):
            answers = dict(sorted(self._used_answers.items()))
            if read_takedown_keys(self._dataset):
                answers = {
                    key: compressed_answer
                    for key, compressed_answer in answers.items()
                    if isinstance(json.loads(zlib.decompress(compressed_answer)), int)
                }
            if answers != self._stored_answers:
                write_memo(self._dataset, _MEMO_NAME, pa.table([[*answers], [*answers.values()]], _SCHEMA), {})

    @cached_property
    def _stored_answers(self) -> dict[bytes, bytes]:
        """The compressed answers that an earlier build stored, by key."""
        if self._dataset is None or (table := read_memo(self._dataset, _MEMO_NAME)[0]).schema != _SCHEMA:
            return {}
        return dict(zip(table["key"].to_pylist(), table["answer"].to_pylist(), strict=True))


def _read_in_threads(read: Callable[[str], Any], paths: Sequence[str]) -> Iterator[bytes | OSError]:
    """Yield the result of :func:`_read_one` for each path in order, using a thread pool if there are several."""
    if len(paths) == 1:
        yield _read_one(read, paths[0])
        return
    yield from map_ahead(partial(_read_one, read), paths, _NUM_READER_THREADS, _MAX_PATHS_AHEAD)


def _read_in_tasks(read: Callable[[str], Any], paths: Sequence[str]) -> Iterator[bytes | OSError]:
    """Yield the result of :func:`_read_one` for each path in order, using cluster tasks.

    A read that fails in a task is repeated in this process, because the listing must not depend on which node was asked.
    """
    group_size = math.ceil(len(paths) / _MAX_TASKS)
    groups = [paths[start : start + group_size] for start in range(0, len(paths), group_size)]
    for group, answers in zip(groups, map_tasks(partial(_read_group, read, Path.cwd()), groups, None), strict=True):
        for path, answer in zip(group, answers, strict=True):
            yield _read_one(read, path) if isinstance(answer, OSError) else answer


def _read_group(read: Callable[[str], Any], driver_cwd: Path, paths: Sequence[str]) -> list[bytes | OSError]:
    """Read several files within one task, resolving relative paths against the working directory of the main process."""
    return [_read_one(read, path if "://" in path else str(driver_cwd / path)) for path in paths]


def _read_one(read: Callable[[str], Any], path: str) -> bytes | OSError:
    """Return ``read(path)`` as zlib-compressed JSON, or return the ``OSError`` that it raised."""
    try:
        return zlib.compress(json.dumps(read(path)).encode(), 1)
    except OSError as error:
        return error
