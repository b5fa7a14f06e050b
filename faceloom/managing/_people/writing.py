"""The lease under which ``people.parquet`` is changed."""

from pathlib import Path
from time import sleep

from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import read_holder
from faceloom.shards._format.leases import lease_for_writing

_REVIEW = "review"
_TRIES = 300
_PAUSE_S = 0.1


def lease_people_table(root: Path, command: str) -> Lease:
    """The lease for ``command``, as in :func:`lease_for_writing`.

    A review takes it for a moment after a decision, and must not make a build fail. So the two wait for each other a while.
    """
    lease = lease_for_writing(root, command, "people")
    for _ in range(_TRIES):
        holder = read_holder(lease.path)
        if holder is None or holder.alive is False or _REVIEW not in (command, holder.doing):
            break
        sleep(_PAUSE_S)
    return lease
