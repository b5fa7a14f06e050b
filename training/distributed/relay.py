"""Show the output of the ranks in the process that started ``train --ray``.

What a Ray worker prints stays on its node. A rank therefore posts its log records, and rank 0 also the calls of its
display, to a queue. The driver hands them to its own loggers and display, so that they appear, and reach the run's log,
just as they do without Ray.
"""

import logging
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from logging.handlers import QueueHandler
from typing import Any

from faceloom.runtime.logs import JSON_ONLY, is_for_people
from faceloom.storage import board
from faceloom.training.reports.metrics_display import Display, make_console

_QUEUE_NAME = "training/output"
_HAS_BAR_NAME = "training/has-bar"
_POLL_INTERVAL_S = 0.5
_DRAIN_TIMEOUT_S = 30.0


def post_log_records(rank: int) -> None:
    """Start posting what this worker would print of its log, as a rank of torchrun does.

    That is the notes of Faceloom, and the warnings and errors of Faceloom, of libraries and of Python itself.
    """
    logging.captureWarnings(True)
    logging.getLogger("faceloom").setLevel(logging.INFO)
    logging.getLogger().addHandler(_PostingHandler(rank))


class RelayedDisplay(Display):
    """The display of rank 0 on Ray, which has the driver's display carry out each call."""

    def __init__(self) -> None:
        self.has_bar = bool(board.get_shared_value(_HAS_BAR_NAME))

    def begin(self, stage: str, steps: int) -> None:
        """Begin a stage with the given name and number of steps."""
        _post("begin", stage, steps)

    def progress(self, done: int, details: str) -> None:
        """Show the progress of the current stage."""
        _post("progress", done, details)

    def line(self, text: str) -> None:
        """Print a line."""
        _post("line", text)

    def close(self) -> None:
        """Do nothing. The driver closes its display itself, because this rank may not live to ask for that."""


@contextmanager
def show_output_of_ranks() -> Iterator[None]:
    """Show what the ranks post while the block runs. All of it has been shown when the block is left."""
    display = Display(make_console())
    board.put_shared_value(_HAS_BAR_NAME, display.has_bar)
    ended = threading.Event()

    def show() -> None:
        is_last = False
        while not is_last:
            is_last = ended.wait(_POLL_INTERVAL_S)
            with suppress(Exception):  # If the cluster's head node is lost, Ray Train itself reports that.
                for method, *arguments in board.take_shared_items(_QUEUE_NAME):
                    (_handle_record if method == "log" else getattr(display, method))(*arguments)

    thread = threading.Thread(target=show, name="output of ranks", daemon=True)
    thread.start()
    with closing(display):
        try:
            yield
        finally:
            ended.set()
            thread.join(_DRAIN_TIMEOUT_S)


class _PostingHandler(QueueHandler):
    """A logging handler that posts records to the driver."""

    def __init__(self, rank: int) -> None:
        logging.Handler.__init__(self)
        self._rank = rank

    def enqueue(self, record: logging.LogRecord) -> None:
        """Post a record whose message is already formatted, unless it is only a library's information."""
        if record.levelno >= logging.WARNING or record.name.partition(".")[0] == "faceloom":
            fields = {"name": record.name, "levelno": record.levelno, "levelname": record.levelname}
            fields |= {"msg": record.msg.rstrip(), "rank": self._rank}
            # A record that is marked `JSON_ONLY` goes to the run's log, but is not printed. Pass that mark on.
            _post("log", fields if is_for_people(record) else fields | JSON_ONLY)


def _handle_record(fields: dict[str, Any]) -> None:
    """Pass a rank's log record to the logger of the same name in this process."""
    source_logger = logging.getLogger(fields["name"])
    if source_logger.isEnabledFor(fields["levelno"]):
        source_logger.handle(logging.makeLogRecord(fields))


def _post(method: str, *arguments: object) -> None:
    """Ask the driver to call a method of its display, or to handle a record if the method is ``log``."""
    with suppress(Exception):  # A lost line must not end a run.
        board.append_shared_item(_QUEUE_NAME, [method, *arguments])
