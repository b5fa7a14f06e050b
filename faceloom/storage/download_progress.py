"""Tell the process that enforces a worker's deadline that the worker is downloading, and does not hang.

No deadline can be set for a download in advance. Its time depends on the network and on the other workers, and one
video may need a Parquet row group of gigabytes. So a worker *reports* while data arrives, or while it waits for data
that another process of its node is fetching, and gets more time for as long as it does.

Report only from work that must end, so that a loop in a decoder cannot keep its worker alive.
"""

from collections.abc import Callable
from contextlib import suppress
from math import inf
from time import monotonic, sleep
from typing import Any

from faceloom.host import locks
from faceloom.storage import board

REPORT_BYTES = 32 << 20
"""A report is made whenever this much has arrived. A download that delivers less within a deadline counts as hung."""
_MIN_INTERVAL_S = 1.0
"""The shortest time between two reports of a process, because all workers of a cluster report to one server."""
_POLL_INTERVAL_S = 0.05
_BOARD_NAME = "download"

_unreported_bytes = 0
_reported_at = -inf


def record_received(nbytes: int) -> None:
    """Record that data has arrived, and report once there is enough of it."""
    global _unreported_bytes
    _unreported_bytes += nbytes
    if _unreported_bytes >= REPORT_BYTES:
        _unreported_bytes = 0
        report_progress()


def report_progress() -> None:
    """Report, unless this process has just done so. Call this regularly while waiting for another process's download."""
    global _reported_at
    if monotonic() - _reported_at >= _MIN_INTERVAL_S:
        _reported_at = monotonic()
        _send_report()


def wait_for_download_lock(descriptor: int) -> None:
    """Take the exclusive lock that another process may hold while it downloads, if the file system has locks."""
    with suppress(OSError):
        while not locks.try_lock(descriptor):
            report_progress()
            sleep(_POLL_INTERVAL_S)


def read_last_report(actor: Any) -> object:
    """Return a value that changes with each report of a Ray actor, or None if it has made none."""
    return board.get_actor_value(actor, _BOARD_NAME)


def redirect_reports(send: Callable[[], None]) -> None:
    """Call ``send`` for each further report of this process, whose deadline is not enforced through Ray."""
    global _send_report
    _send_report = send


def _publish_report() -> None:
    """Store the report for :func:`read_last_report`."""
    board.put_actor_value(_BOARD_NAME, _reported_at)


_send_report: Callable[[], None] = _publish_report
