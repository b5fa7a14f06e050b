"""Make up a driver on another machine."""

from dataclasses import replace

from faceloom.runtime.jobs.lease_file import Holder


def elsewhere(**changes: object) -> Holder:
    """A driver on another machine."""
    return replace(Holder.this_process("curate"), machine="another", host="node-7", pid=4711, **changes)
