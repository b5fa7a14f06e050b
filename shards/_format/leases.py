"""The leases of a dataset. Whatever writes into one holds a lease from :func:`lease_for_writing`, and a takedown holds them all.

A writer takes its lease, then looks for a takedown. A takedown takes the main lease, then looks for writers. So at least one
of them sees the other, even if the writer's share is new.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import lease_path, read_holder
from faceloom.shards.dataset import TRIAL_FOLDER
from faceloom.shards.layers import layer_names

_TAKEDOWN = "takedown"


def lease_for_writing(root: Path, command: str, share: str | None = None) -> Lease:
    """The lease under which ``command`` writes into the dataset ``root``. Read the dataset after entering it.

    ``share`` names what is written, such as a layer or ``captions``; None is the base. Different shares can be written at the
    same time. Entering raises :class:`UserError` if this one is being written, or during a takedown.
    """
    return Lease(lease_path(root), command) if share is None else _ShareLease(lease_path(root, share), command)


@contextmanager
def lease_for_takedown(root: Path) -> Iterator[None]:
    """Keep all writers away from the dataset during the block. Raises :class:`UserError` if one is at work."""
    with ExitStack() as held:
        held.enter_context(lease_for_writing(root, _TAKEDOWN))
        # Released versions do not look for a takedown, so the leases of layers are held even if they are free.
        shares = {*root.glob(lease_path(root, "*").name), *(lease_path(root, name) for name in layer_names(root))}
        for path in sorted(shares):
            held.enter_context(Lease(path, _TAKEDOWN))
        if (trial := lease_path(root / TRIAL_FOLDER)).exists():
            _refuse_held(trial, _TAKEDOWN)
        yield


class _ShareLease(Lease):
    def __enter__(self) -> Lease:
        super().__enter__()
        with ExitStack() as on_error:
            on_error.push(self)
            main = lease_path(self.path.parent)
            if (holder := read_holder(main)) is not None and holder.doing == _TAKEDOWN:
                _refuse_held(main, self._doing)
            on_error.pop_all()
        return self


def _refuse_held(path: Path, command: str) -> None:
    """Only taking a lease tells a driver that is at work from one that has died."""
    with Lease(path, command):
        pass
