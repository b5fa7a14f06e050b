"""Shows the warnings of rank 0 where ``train --ray`` was started. Otherwise a run could wait for room unnoticed."""

import logging
import threading
import uuid
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from faceloom.runtime.logs import NOTE
from faceloom.storage import _board

logger = logging.getLogger(__name__)

_NAME = "training/warnings"
_KEPT_LINES = 20
_EVERY_S = 2.0
_RELAYED_LOGGERS = ("_saving", "_validating", "checkpoint", "validation", "estimates")


def post_warnings() -> None:
    """From now on, post what this worker logs about memory, checkpoints and validation."""
    poster = _Poster()
    for name in _RELAYED_LOGGERS:
        source = logging.getLogger(f"faceloom.training.{name}")
        source.setLevel(NOTE)
        source.addHandler(poster)


@contextmanager
def show_worker_warnings() -> Iterator[None]:
    """Log in this process what a worker posts."""
    ended = threading.Event()
    shown: set[str] = set()

    def show() -> None:
        is_last = False
        while not is_last:
            is_last = ended.wait(_EVERY_S)
            with suppress(Exception):  # Ray Train itself reports a lost head
                for key, level, line in _board.get_shared_value(_NAME) or ():
                    if key not in shown:
                        shown.add(key)
                        logger.log(level, line)

    thread = threading.Thread(target=show, name="warnings", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join(_EVERY_S)


class _Poster(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self._lines: deque[tuple[str, int, str]] = deque(maxlen=_KEPT_LINES)

    def emit(self, record: logging.LogRecord) -> None:
        self._lines.append((uuid.uuid4().hex, record.levelno, record.getMessage()))
        with suppress(Exception):  # a lost line must not end a run
            _board.put_shared_value(_NAME, list(self._lines))
