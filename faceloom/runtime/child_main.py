"""The program of a :class:`faceloom.runtime.child.Child`, which sets up the process and calls its function."""

import os
import sys
from contextlib import suppress
from functools import partial
from multiprocessing.connection import Connection

from faceloom.host.child_process import die_with_parent, volunteer_for_oom_killer
from faceloom.storage.download_progress import redirect_reports


def _run_child(channel: int, lifeline: int, reports: int) -> None:
    """Receive a function and its arguments from the parent, and call it.

    Args:
        channel: The descriptor of the connection to the parent.
        lifeline: The descriptor of a pipe that the parent keeps open as long as it lives.
        reports: The descriptor of a pipe that takes one byte for each report of a download's progress.
    """
    die_with_parent(lifeline)
    volunteer_for_oom_killer()
    os.set_blocking(reports, False)
    redirect_reports(partial(_send_report, reports))

    # If a process that this one starts kept the connection open, the parent would not notice this one's death.
    connection = Connection(channel)
    os.set_inheritable(channel, False)
    os.register_at_fork(after_in_child=connection.close)

    serve, arguments = connection.recv()
    serve(connection, *arguments)


def _send_report(reports: int) -> None:
    """Write one byte to the pipe, unless it is full because the parent does not count reports."""
    with suppress(OSError):
        os.write(reports, b".")


if __name__ == "__main__":
    _run_child(*map(int, sys.argv[1:]))
