"""Write and read ``log.jsonl``, the log in a training run's folder. This does not import torch.

The log has all that the ``faceloom`` logger gets in the process that shows the run's output: rank 0, or the process that
launched ``--ray``. The display passes its lines to that logger too. The format is that of :mod:`faceloom.runtime.logs`,
and the error that ends an attempt has the level ``critical``.
"""

import json
import logging
import os
import re
import socket
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, BinaryIO

from faceloom.runtime.logs import JsonLines
from faceloom.storage.whole_files import read_bytes
from faceloom.training.reports.uploads import growing_files
from faceloom.training.run_folder import LOG

logger = logging.getLogger(__name__)

_LINE_START = b'{"time": "'
_WARNING_LEVELS = ("note", "warning", "error")


class RunLog(logging.Handler):
    """A context manager that collects log records, and appends them to the run's log once :meth:`open` has been called.

    A command that is refused before it has a run therefore writes nothing. While the disk is full, lines wait in memory.
    """

    def __init__(self, out: Path) -> None:
        super().__init__(logging.INFO)
        self.setFormatter(JsonLines({"host": socket.gethostname(), "pid": os.getpid()}))
        self.upload: Callable[[], None] = lambda: None
        """Uploads the log now if the run's folder is remote. That also happens every minute, and at the end."""
        self._out = out
        self._backlog = bytearray()
        self._file: BinaryIO | None = None
        self._should_open = False
        self._cleanup = ExitStack()

    def __enter__(self) -> "RunLog":
        package_logger = logging.getLogger("faceloom")
        if not package_logger.isEnabledFor(logging.INFO):
            self._cleanup.callback(package_logger.setLevel, package_logger.level)
            package_logger.setLevel(logging.INFO)

        # A program that has set up no logging sees warnings only while no logger has a handler, so keep showing them.
        if not package_logger.hasHandlers() and logging.lastResort:
            package_logger.addHandler(logging.lastResort)
            self._cleanup.callback(package_logger.removeHandler, logging.lastResort)
        package_logger.addHandler(self)
        self._should_open = True
        return self

    def __exit__(self, *_: object) -> None:
        logging.getLogger("faceloom").removeHandler(self)
        self._should_open = False
        self.flush()
        self._file = None
        with suppress(
            Exception
        ):  # Every storage backend has exceptions of its own, and none may hide the run's result.
            self._cleanup.close()

    def open(self) -> None:
        """Open the file, unless that has been done. A file of the same name that is not such a log is left alone."""
        if not self._should_open:
            return
        with ExitStack() as opened:
            folder, upload = opened.enter_context(growing_files(self._out, [LOG]))
            file = opened.enter_context((folder / LOG).open("a+b", buffering=0))
            self._should_open = False
            file.seek(0)
            if not _LINE_START.startswith(file.read(len(_LINE_START))):
                logging.getLogger("faceloom").removeHandler(self)
                logger.warning(
                    "%s was not written by Faceloom, so this run will not write a log; move or rename the file",
                    self._out / LOG,
                )
                return

            # A crash may have truncated the last line.
            file.seek(max(file.seek(0, os.SEEK_END) - 1, 0))
            if file.read(1) not in (b"", b"\n"):
                file.write(b"\n")
            self._cleanup.enter_context(opened.pop_all())
        self._file = file
        self.upload = upload
        self.flush()

    def emit(self, record: logging.LogRecord) -> None:
        """Append a record to the log."""
        self._backlog += f"{self.format(record)}\n".encode(errors="backslashreplace")
        self.flush()

    def flush(self) -> None:
        """Write as many of the waiting lines as the disk accepts."""
        assert self.lock is not None
        with self.lock, suppress(OSError):
            while self._file and self._backlog:
                del self._backlog[: self._file.write(self._backlog)]


def read_warnings(run: Path) -> list[dict[str, Any]]:
    """Return the notes, warnings and errors in a run's log, oldest first, without the errors that ended an attempt.

    Of messages that differ only in numbers or ids, the latest stands for all.

    Returns:
        The ``time``, ``level`` and ``message`` of each, and the ``count`` of the messages for which it stands.
    """
    try:
        lines = read_bytes(run / LOG).splitlines()
    except OSError:  # The log is optional.
        return []
    warnings: dict[str, dict[str, Any]] = {}
    for line in lines:
        with suppress(ValueError, KeyError, TypeError):  # The run may be writing this line.
            entry = json.loads(line)
            if entry["level"] in _WARNING_LEVELS:
                pattern = re.sub(r"\b\w*\d\w*", "", entry["message"])
                fields = {name: entry[name] for name in ("time", "level", "message")}
                warnings[pattern] = fields | {"count": warnings.pop(pattern, {}).get("count", 0) + 1}
    return list(warnings.values())
