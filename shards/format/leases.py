"""Keep the commands that write to a dataset from interfering with each other.

A dataset has a main lease, and one for each *share*: a portion, such as a layer or the captions, that can be written
independently. Whatever writes to a dataset holds a lease from :func:`lease_for_writing`. A takedown holds every lease.

A writer takes its lease, then looks for a takedown. A takedown takes the main lease, then looks for writers. So at
least one of them sees the other, even if the writer's share is new.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path, read_holder
from faceloom.shards.dataset import TRIAL_FOLDER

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


class _ShareLease(Lease):
    """The lease on one share of a dataset. Entering it also fails while a takedown holds the main lease."""

    def __enter__(self) -> Lease:
        super().__enter__()

        # Release this lease again if the check raises. `holder.doing` is the name of the command that holds a lease.
        with ExitStack() as on_error:
            on_error.push(self)
            main_lease_path = lease_path(self.path.parent)
            if (holder := read_holder(main_lease_path)) is not None and holder.doing == _TAKEDOWN_COMMAND:
                _raise_if_held(main_lease_path, self.command)
            on_error.pop_all()
        return self


def _raise_if_held(path: Path, command: str) -> None:
    """Raise :class:`UserError` if a live process holds the lease at ``path``.

    The lease is taken and released at once, because only that distinguishes a live holder from one that has died.
    """
    with Lease(path, command):
        pass
