"""The log of a run: what happened to clips and workers, in lines that can be searched by clip id.

There are lines for steps, progress, totals, failures, workers, retries and leases. Which clips were kept or rejected is in
the ledger. Lines for people go to standard error. With ``FACELOOM_LOG=json`` in the environment, standard error
gets JSON instead, one object per line, for systems that collect the logs of a cluster. A run also writes its lines as JSON to
a file. Users filter by the names of loggers, so these stay the same when modules move.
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

from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.overwriting import begins_with, refuse_foreign

NOTE = 25
"""The log level of messages that people should see although nothing is wrong."""

_LOGGER = "faceloom"
_FILE_BYTES = 256 * 2**20
_OLD_FILES = 3
_OF_EVERY_RECORD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}

_JSON_ONLY = {"_json_only": True}
"""As ``extra``, it keeps a line from people, who are told in another way."""
_HELD_LINES = 1000


def _is_for_people(record: logging.LogRecord) -> bool:
    return not getattr(record, "_json_only", False)


logging.addLevelName(NOTE, "NOTE")
if logging.lastResort is not None:  # it prints the warnings of a program that has set up no logging
    logging.lastResort.addFilter(_is_for_people)


def _wants_json() -> bool:
    return os.environ.get("FACELOOM_LOG") == "json"


def _choose_level(error: BaseException | None) -> int:
    """Return the level of the line that tells how a run has ended. A stop is no error."""
    if error is None:
        return logging.INFO
    return logging.ERROR if isinstance(error, Exception) else logging.WARNING


def set_up() -> None:
    """Show this process's notes and warnings on standard error. With ``FACELOOM_LOG=json``, show everything, as JSON."""
    handler = _StandardError()
    if _wants_json():
        handler.setFormatter(JsonLines({}))
        handler.setLevel(logging.INFO)
    else:
        handler.setFormatter(_ForAPerson())
        handler.setLevel(NOTE)
        handler.addFilter(_is_for_people)
    logger = logging.getLogger(_LOGGER)
    for old in [one for one in logger.handlers if isinstance(one, _StandardError)]:
        logger.removeHandler(old)
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)


def default_file(output: AnyPath, name: str) -> Path | None:
    """Return the default log file of a run, in the ``telemetry`` folder of its dataset. None for a remote output."""
    output = location(output)
    return None if is_remote(output) else output / "telemetry" / f"{name}.jsonl"


@contextmanager
def log_file(path: AnyPath | None, **context: Any) -> Iterator[None]:
    """Also append every line to ``path``, as JSON with ``context``, host and process. If ``path`` is None, there is no file.

    At 256 MiB, the file is renamed to ``path.1``; up to three old files are kept. If the file cannot be written, one warning
    says so and the run continues without it. Raises :class:`UserError` if the file exists and is not such a log.
    """
    with _attach_file(None if path is None else location(path), context):
        yield


@contextmanager
def _attach_file(path: Path | None, context: dict[str, Any]) -> Iterator[logging.Handler | None]:
    if path is None:
        yield None
        return
    for kept in (path, *(path.with_name(f"{path.name}.{number + 1}") for number in range(_OLD_FILES))):
        # A pipe or /dev/stdout, which may lead to a file, has no content to lose.
        if kept.is_file() and Path("/dev") not in kept.parents:
            refuse_foreign(kept, begins_with(rb'\{"time": "'), "log-file")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        handler = _File(path, maxBytes=_FILE_BYTES, backupCount=_OLD_FILES, encoding="utf-8")
    except OSError as error:
        logging.getLogger("faceloom.logs").warning("cannot write a log to %s: %s", path, error.strerror)
        yield None
        return
    handler.setFormatter(JsonLines({**context, "host": socket.gethostname(), "pid": os.getpid()}))
    handler.setLevel(logging.INFO)
    logger = logging.getLogger(_LOGGER)
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    try:
        yield handler
    finally:
        logger.removeHandler(handler)
        handler.close()


class _DeferredFileHandler(logging.Handler):
    """Like :func:`log_file`, but it holds the lines back until :meth:`open`, so that a refused command writes nothing.

    The file also gets the error that ends the ``with`` block.
    """

    def __init__(self, path: Path | None, command: str) -> None:
        super().__init__(logging.INFO)
        self._path = path
        self._command = command
        self._held: deque[logging.LogRecord] = deque(maxlen=_HELD_LINES)
        self._file: logging.Handler | None = None
        self._attached = ExitStack()

    def __enter__(self) -> "_DeferredFileHandler":
        logger = logging.getLogger(_LOGGER)
        logger.addHandler(self)
        logger.setLevel(logging.INFO)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        logging.getLogger(_LOGGER).removeHandler(self)
        with self._attached:
            if error is not None and self._file is not None:
                message = f"{self._command} ended ({type(error).__name__}: {error})"
                self._file.handle(_make_record(_LOGGER, _choose_level(error), message))

    def emit(self, record: logging.LogRecord) -> None:
        self._held.append(record)

    def open(self) -> None:
        """Write the lines so far, and all that follow. A second call does nothing."""
        if self not in (logger := logging.getLogger(_LOGGER)).handlers:
            return
        logger.removeHandler(self)
        self._file = self._attached.enter_context(_attach_file(self._path, {"command": self._command}))
        while self._file is not None and self._held:
            self._file.handle(self._held.popleft())


class _JsonTextStream(io.StringIO):
    """A stream that passes text for people to standard error as JSON lines, so that a collector can parse every line."""

    def write(self, text: str) -> int:
        for line in filter(str.strip, text.splitlines()):
            sys.stderr.write(JsonLines({}).format(_make_record("faceloom.text", logging.INFO, line)) + "\n")
        return len(text)


def _make_record(name: str, level: int, message: str) -> logging.LogRecord:
    return logging.LogRecord(name, level, "", 0, message, None, None)


def _is_own(key: str) -> bool:
    return key not in _OF_EVERY_RECORD and not key.startswith("_")  # Ray adds a field to every record


class JsonLines(logging.Formatter):
    """Formats a record as one JSON object: time (UTC), level, logger, message, the context, and the record's own fields.

    A record's own fields are those that it was given as ``extra``. By convention they are ``clip_id``, ``clip`` (its source
    key), ``stage``, ``cause`` and ``traceback``.
    """

    def __init__(self, context: dict[str, Any]) -> None:
        super().__init__()
        self._context = context

    def format(self, record: logging.LogRecord) -> str:
        """Return the line."""
        told: dict[str, Any] = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
            **self._context,
            **{key: value for key, value in vars(record).items() if _is_own(key) and value is not None},
        }
        if record.exc_info:
            told["traceback"] = self.formatException(record.exc_info)
        return json.dumps(told, ensure_ascii=False, default=str)


class _ForAPerson(logging.Formatter):
    """Formats a record as one line that says what happened. Tracebacks are in the file."""

    def format(self, record: logging.LogRecord) -> str:
        return f"{record.levelname.lower()}: {record.getMessage()}"


class _File(RotatingFileHandler):
    """Ignores errors, so that a full disk ends a run where data is lost, not because of a line in the log."""

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802
        pass


class _StandardError(logging.StreamHandler[TextIO]):
    """Writes to the present ``sys.stderr``, which a live display replaces by its own stream."""

    def __init__(self) -> None:
        logging.Handler.__init__(self)

    @property
    def stream(self) -> TextIO:
        return sys.stderr

    @stream.setter
    def stream(self, _: TextIO) -> None:
        pass
