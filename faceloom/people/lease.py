"""Provide the lease (lock file) that a command must hold to change ``people.parquet``."""

from pathlib import Path
from time import sleep

from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import read_holder
from faceloom.shards.format.leases import lease_for_writing

_REVIEW_COMMAND = "review"
_MAX_WAIT_ATTEMPTS = 300
_WAIT_INTERVAL_S = 0.1


def lease_people_table(root: Path, command: str) -> Lease:
    """Return the lease under which ``command`` may change the table of people. The caller must still enter it.

    A review takes the lease for a moment after each decision, and must not make a build fail. So if either ``command``
    or the present holder is a review, this first waits up to about 30 s for the lease to become free.
    """
    # The last argument names what is written. Commands that write other parts of the dataset are not kept out.
    lease = lease_for_writing(root, command, "people")
    for _ in range(_MAX_WAIT_ATTEMPTS):
        holder = read_holder(lease.path)

        # `doing` is the holder's command. `alive` is None if that cannot be told, as on another machine, and the holder
        # then counts as running.
        if holder is None or holder.alive is False or _REVIEW_COMMAND not in (command, holder.doing):
            break
        sleep(_WAIT_INTERVAL_S)
    return lease
