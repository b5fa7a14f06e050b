"""What the running command needs of each node. Nothing is checked until it uses a cluster. Imports no Ray."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, NamedTuple

Kind = Literal["source", "folder", "output"]
WAIT_S = 900.0


class Need(NamedTuple):
    """A ``source`` is a file, which may be a copy. A ``folder`` must be shared, and an ``output`` writable too."""

    kind: Kind
    path: str

    @classmethod
    def from_path(cls, kind: Kind, path: str | Path) -> "Need":
        """With an absolute path, because nodes have other working folders."""
        return cls(kind, str(path if "://" in str(path) else Path(str(path)).absolute()))


@dataclass
class Scope:
    """The needs so far, in order, and the ``roster`` of the nodes that were checked for them."""

    needs: dict[Need, None] = field(default_factory=dict)
    roster: Any = None
    wait_s: float = WAIT_S
    at_end: ExitStack = field(default_factory=ExitStack)


_scopes: list[Scope] = []


def find_scope() -> Scope | None:
    """The scope of the outermost :func:`needing`, in any thread."""
    return next(iter(_scopes), None)


@contextmanager
def needing(*needs: Need) -> Iterator[None]:
    """Let only checked nodes work. Needs and verdicts last until the outermost block ends, so nothing is checked twice."""
    _scopes.append(scope := find_scope() or Scope())
    scope.needs |= dict.fromkeys(needs)
    try:
        yield
    finally:
        _scopes.pop()
        if not _scopes:
            scope.at_end.close()


def set_wait(seconds: float) -> None:
    """Let the steps that have no setting of their own wait so long for a node."""
    if scope := find_scope():
        scope.wait_s = seconds


def find_wait_s() -> float:
    """What :func:`set_wait` was given, or the default of ``run.wait_s``."""
    return scope.wait_s if (scope := find_scope()) else WAIT_S


def require(kind: Kind, *paths: str | Path | None) -> None:
    """Add needs to the block of :func:`needing`, if there is one."""
    if scope := find_scope():
        scope.needs |= dict.fromkeys(Need.from_path(kind, path) for path in paths if path is not None)
