"""Keep the commands that write to a dataset from interfering with each other.

A dataset has a main lease, and one for each *share*: a portion, such as a layer or the captions, that can be written
independently. Whatever writes to a dataset holds a lease from :func:`lease_for_writing`. A takedown holds every lease.

A writer takes its lease, then looks for a takedown. A takedown takes the main lease, then looks for writers. So at
least one of them sees the other, even if the writer's share is new.

A command that makes a derivative, such as a repack, needs no lease on the dataset, which may be read-only. It records
the derivative in the dataset, then calls :func:`refuse_during_takedown`. A takedown lists the derivatives only once it
holds the main lease. So here too, at least one of them sees the other.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from faceloom.errors import UserError
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path, read_holder
from faceloom.shards.dataset import TRIAL_FOLDER, DatasetRecord

_TAKEDOWN_COMMAND = "takedown"


def lease_for_writing(root: Path, command: str, share: str | None = None) -> Lease:
    """Return the lease under which ``command`` may write to the dataset ``root``. Read the dataset only after entering
    it.

    Entering the lease raises :class:`UserError` if the same share is being written, or during a takedown.

    Args:
        share: What is written, such as a layer or ``captions``, or None for the base dataset. Different shares can be
            written at the same time.
    """
    return Lease(lease_path(root), command) if share is None else _ShareLease(lease_path(root, share), command)


@contextmanager
def lease_for_takedown(root: Path) -> Iterator[None]:
    """Keep all writers away from the dataset during the ``with`` block. Raise :class:`UserError` if one is at work."""
    with ExitStack() as stack:
        stack.enter_context(lease_for_writing(root, _TAKEDOWN_COMMAND))
        for path in sorted(root.glob(lease_path(root, "*").name)):
            stack.enter_context(Lease(path, _TAKEDOWN_COMMAND))

        # The trial folder is a nested dataset of a few videos, from which a run's cost is estimated. It has a lease of
        # its own.
        if (trial_lease_path := lease_path(root / TRIAL_FOLDER)).exists():
            _raise_if_held(trial_lease_path, _TAKEDOWN_COMMAND)
        yield


def refuse_during_takedown(root: Path, record: DatasetRecord | None = None) -> None:
    """Raise :class:`UserError` if a takedown is at work on the dataset ``root``. One that was killed does not count.

    Args:
        record: The dataset's record as the caller has read it. A takedown that has ended since is then refused too.
    """
    # `holder.doing` is the name of the command that holds a lease.
    holder = read_holder(lease_path(root))
    if holder is not None and holder.doing == _TAKEDOWN_COMMAND and holder.alive is not False:
        _raise_if_held(lease_path(root), _TAKEDOWN_COMMAND)
    if record is not None and DatasetRecord.load(root).removals != record.removals:
        raise UserError(f"a takedown has changed {root} since this command began; run the same command again")


class _ShareLease(Lease):
    """The lease on one share of a dataset. Entering it also fails while a takedown holds the main lease."""

    def __enter__(self) -> Lease:
        super().__enter__()

        # Release this lease again if the check raises.
        with ExitStack() as on_error:
            on_error.push(self)
            refuse_during_takedown(self.path.parent)
            on_error.pop_all()
        return self


def _raise_if_held(path: Path, command: str) -> None:
    """Raise :class:`UserError` if a live process holds the lease at ``path``.

    The lease is taken and released at once, because only that distinguishes a live holder from one that has died.
    """
    with Lease(path, command):
        pass
