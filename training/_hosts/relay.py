"""Show the warnings of rank 0 in the process that started ``train --ray``.

Otherwise a run could, for example, wait for disk space unnoticed. Rank 0 posts its latest log lines as a value that the
Ray job's processes share, and the launching process polls that value.
"""

import logging
import threading
import uuid
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from faceloom.runtime.logs import NOTE
from faceloom.storage import _board

logger = logging.getLogger(__name__)

_SHARED_VALUE_NAME = "training/warnings"
_MAX_POSTED_LINES = 20
_POLL_INTERVAL_S = 2.0
_RELAYED_LOGGERS = ("_saving", "_validating", "checkpoint", "validation", "estimates")
"""The modules and packages of ``faceloom.training`` whose log lines are relayed."""


def post_warnings() -> None:
    """Start posting this worker's notes and warnings about memory, checkpoints and validation."""
    poster = _PostingHandler()
    for name in _RELAYED_LOGGERS:
        source_logger = logging.getLogger(f"faceloom.training.{name}")

        # `NOTE` is Faceloom's log level for remarks that are less severe than warnings.
        source_logger.setLevel(NOTE)
        source_logger.addHandler(poster)


@contextmanager
def show_worker_warnings() -> Iterator[None]:
    """Log the lines that a worker posts with :func:`post_warnings` in this process, while the block runs."""
    ended = threading.Event()
    shown_keys: set[str] = set()

    def show() -> None:
        is_last = False
        while not is_last:
            is_last = ended.wait(_POLL_INTERVAL_S)
            with suppress(Exception):  # If the cluster's head node is lost, Ray Train itself reports that.
                for key, level, line in _board.get_shared_value(_SHARED_VALUE_NAME) or ():
                    if key not in shown_keys:
                        shown_keys.add(key)
                        logger.log(level, line)

    thread = threading.Thread(target=show, name="warnings", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join(_POLL_INTERVAL_S)


class _PostingHandler(logging.Handler):
    """A logging handler that shares its latest lines with the launching process, each with a unique key and its level."""

    def __init__(self) -> None:
        super().__init__()
        self._lines: deque[tuple[str, int, str]] = deque(maxlen=_MAX_POSTED_LINES)

    def emit(self, record: logging.LogRecord) -> None:
        """Add the record to the latest lines, and post all of them."""
        self._lines.append((uuid.uuid4().hex, record.levelno, record.getMessage()))
        with suppress(Exception):  # a lost line must not end a run
            _board.put_shared_value(_SHARED_VALUE_NAME, list(self._lines))
