"""Set up the log of a run, which records what happened to items and workers and can be searched by ``clip_id``.

There are lines for steps, progress, totals, failures, workers, retries and leases. Which videos were kept or rejected
is not logged, but stored in the ledger.

Human-readable lines go to standard error. With ``FACELOOM_LOG=json`` in the environment, standard error instead gets
one JSON object per line, for systems that collect the logs of a cluster. A run also writes its lines as JSON to a file.
"""

import io
import json
import logging
import os
import socket
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import Any, TextIO

from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import begins_with, refuse_foreign
from faceloom.storage.urls import is_remote

NOTE = 25
"""The log level of messages that people should see although nothing is wrong."""

_LOGGER_NAME = "faceloom"
_MAX_FILE_BYTES = 256 * 2**20
_NUM_BACKUP_FILES = 3
_STANDARD_RECORD_FIELDS = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}

JSON_ONLY = {"_json_only": True}
"""Pass this as ``extra`` to keep a line out of the human-readable log, when the user is informed in another way."""
_MAX_BUFFERED_LINES = 1000


def is_for_people(record: logging.LogRecord) -> bool:
    """Return whether ``record`` belongs in the human-readable log."""
    return not getattr(record, "_json_only", False)


logging.addLevelName(NOTE, "NOTE")
if logging.lastResort is not None:  # it prints the warnings of a program that has set up no logging
    logging.lastResort.addFilter(is_for_people)


def wants_json() -> bool:
    """Return whether the environment asks for JSON lines on standard error."""
    return os.environ.get("FACELOOM_LOG") == "json"


def choose_level(error: BaseException | None) -> int:
    """Return the log level for the end of a run: INFO for success, WARNING for an interruption, and ERROR for a failure."""
    if error is None:
        return logging.INFO
    return logging.ERROR if isinstance(error, Exception) else logging.WARNING


def set_up() -> None:
    """Show this process's notes, warnings and errors on standard error. With ``FACELOOM_LOG=json``, show INFO too, as
    JSON.
    """
    handler = _CurrentStderrHandler()
    if wants_json():
        handler.setFormatter(JsonLines({}))
        handler.setLevel(logging.INFO)
    else:
        handler.setFormatter(_PlainFormatter())
        handler.setLevel(NOTE)
        handler.addFilter(is_for_people)
    logger = logging.getLogger(_LOGGER_NAME)
    for old_handler in [
        installed_handler
        for installed_handler in logger.handlers
        if isinstance(installed_handler, _CurrentStderrHandler)
    ]:
        logger.removeHandler(old_handler)
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)


def default_file(output: AnyPath, name: str) -> Path | None:
    """Return the default log file of a run, in the ``telemetry`` folder of its dataset. None for a remote output."""
    output = location(output)
    return None if is_remote(output) else output / "telemetry" / f"{name}.jsonl"


@contextmanager
def log_file(path: AnyPath | None, **context: Any) -> Iterator[None]:
    """Append the log to ``path`` during the block, as JSON lines that include ``context``, the host and the process id.

    At 256 MiB, the file is renamed to ``path.1``, and up to three old files are kept. If the file cannot be opened, a
    warning says so and the run continues without it. If ``path`` is None, no file is written.

    Raises:
        UserError: If the file exists and is not such a log.
    """
    with _attach_file(None if path is None else location(path), context):
        yield


@contextmanager
def _attach_file(path: Path | None, context: dict[str, Any]) -> Iterator[logging.Handler | None]:
    """Write the log to a rotating JSON file during the block, and yield its handler, or None if there is no usable file."""
    if path is None:
        yield None
        return

    # Logging appends to the file and rotation overwrites its backups, so refuse any of them that has content and does
    # not begin as our JSON lines do. The error names the option `--log-file`.
    for log_path in (path, *(path.with_name(f"{path.name}.{number + 1}") for number in range(_NUM_BACKUP_FILES))):
        # A pipe or /dev/stdout, which may lead to a file, has no content to lose.
        if log_path.is_file() and Path("/dev") not in log_path.parents:
            refuse_foreign(log_path, begins_with(rb'\{"time": "'), "log-file")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        handler = _QuietFileHandler(path, maxBytes=_MAX_FILE_BYTES, backupCount=_NUM_BACKUP_FILES, encoding="utf-8")
    except OSError as error:
        logging.getLogger(__name__).warning("cannot write a log to %s: %s", path, error.strerror)
        yield None
        return
    handler.setFormatter(JsonLines({**context, "host": socket.gethostname(), "pid": os.getpid()}))
    handler.setLevel(logging.INFO)
    logger = logging.getLogger(_LOGGER_NAME)
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    try:
        yield handler
    finally:
        logger.removeHandler(handler)
        handler.close()


class DeferredFileHandler(logging.Handler):
    """A context manager that buffers log lines until :meth:`open` is called, and then writes them to a JSON log file.

    A command that is refused before that therefore writes nothing. Once the file is open, it also records the error
    that ends the ``with`` block.
    """

    def __init__(self, path: Path | None, command: str) -> None:
        super().__init__(logging.INFO)
        self._path = path
        self._command = command
        self._buffered_records: deque[logging.LogRecord] = deque(maxlen=_MAX_BUFFERED_LINES)
        self._file: logging.Handler | None = None
        self._attached = ExitStack()

    def __enter__(self) -> "DeferredFileHandler":
        logger = logging.getLogger(_LOGGER_NAME)
        logger.addHandler(self)
        logger.setLevel(logging.INFO)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        logging.getLogger(_LOGGER_NAME).removeHandler(self)
        with self._attached:
            if error is not None and self._file is not None:
                message = f"{self._command} ended ({type(error).__name__}: {error})"
                self._file.handle(_make_record(_LOGGER_NAME, choose_level(error), message))

    def emit(self, record: logging.LogRecord) -> None:
        """Buffer a record, dropping the oldest one if the buffer is full."""
        self._buffered_records.append(record)

    def open(self) -> None:
        """Open the file, and write the buffered lines and all later ones to it. A second call does nothing."""
        if self not in (logger := logging.getLogger(_LOGGER_NAME)).handlers:
            return
        logger.removeHandler(self)
        self._file = self._attached.enter_context(_attach_file(self._path, {"command": self._command}))
        while self._file is not None and self._buffered_records:
            self._file.handle(self._buffered_records.popleft())


class JsonTextStream(io.StringIO):
    """A stream that forwards plain text to standard error as JSON lines, so that a log collector can parse every line."""

    def write(self, text: str) -> int:
        """Write each non-blank line of ``text`` as one JSON object, and return the length of the text."""
        for line in filter(str.strip, text.splitlines()):
            sys.stderr.write(JsonLines({}).format(_make_record("faceloom.text", logging.INFO, line)) + "\n")
        return len(text)


def _make_record(name: str, level: int, message: str) -> logging.LogRecord:
    """Create a log record without a source location."""
    return logging.LogRecord(name, level, "", 0, message, None, None)


def _is_extra_field(key: str) -> bool:
    """Return whether an attribute of a log record is a public field that was passed as ``extra``."""
    return key not in _STANDARD_RECORD_FIELDS and not key.startswith("_")  # Ray adds a private field to every record.


class JsonLines(logging.Formatter):
    """A formatter that writes a record as one JSON object, with time (UTC), level, logger, message and further fields.

    The further fields are those of ``context``, and those that the record was given as ``extra``. By convention, the
    latter are ``clip_id``, ``clip`` (its source key), ``stage``, ``cause`` and ``traceback``.
    """

    def __init__(self, context: dict[str, Any]) -> None:
        super().__init__()
        self._context = context

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as one line of JSON."""
        fields: dict[str, Any] = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
            **self._context,
            **{key: value for key, value in vars(record).items() if _is_extra_field(key) and value is not None},
        }
        if record.exc_info:
            fields["traceback"] = self.formatException(record.exc_info)
        return json.dumps(fields, ensure_ascii=False, default=str)


class _PlainFormatter(logging.Formatter):
    """A formatter that shows only the level and the message. Tracebacks are left to the log file."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as ``level: message``."""
        return f"{record.levelname.lower()}: {record.getMessage()}"


class _QuietFileHandler(RotatingFileHandler):
    """A rotating file handler that ignores errors, so that a full disk ends a run only where data would be lost."""

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802
        """Ignore a failure to write a line."""


class _CurrentStderrHandler(logging.StreamHandler[TextIO]):
    """A handler that looks up ``sys.stderr`` for each line, because a live display replaces it with its own stream."""

    def __init__(self) -> None:
        logging.Handler.__init__(self)

    @property
    def stream(self) -> TextIO:
        """The current ``sys.stderr``. Assignments are ignored."""
        return sys.stderr

    @stream.setter
    def stream(self, _: TextIO) -> None:
        pass
