"""What the running command needs of each node. Nothing is checked until it uses a cluster. Imports no Ray."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, NamedTuple

Kind = Literal["source", "folder", "output"]
WAIT_S = 900.0


class NodeRequirement(NamedTuple):
    """A ``source`` is a file, which may be a copy. A ``folder`` must be shared, and an ``output`` writable too."""

    kind: Kind
    path: str

    @classmethod
    def from_path(cls, kind: Kind, path: str | Path) -> "NodeRequirement":
        """With an absolute path, because nodes have other working folders."""
        return cls(kind, str(path if "://" in str(path) else Path(str(path)).absolute()))


@dataclass
class RequirementScope:
    """The needs so far, in order, and the ``roster`` of the nodes that were checked for them."""

    needs: dict[NodeRequirement, None] = field(default_factory=dict)
    roster: Any = None
    wait_s: float = WAIT_S
    at_end: ExitStack = field(default_factory=ExitStack)


_scopes: list[RequirementScope] = []


def find_scope() -> RequirementScope | None:
    """The scope of the outermost :func:`requirement_scope`, in any thread."""
    return next(iter(_scopes), None)


@contextmanager
def requirement_scope(*needs: NodeRequirement) -> Iterator[None]:
    """Let only checked nodes work. Needs and verdicts last until the outermost block ends, so nothing is checked twice."""
    _scopes.append(scope := find_scope() or RequirementScope())
    scope.needs |= dict.fromkeys(needs)
    try:
        yield
    finally:
        _scopes.pop()
        if not _scopes:
            scope.at_end.close()


def set_node_wait_s(seconds: float) -> None:
    """Let the steps that have no setting of their own wait so long for a node."""
    if scope := find_scope():
        scope.wait_s = seconds


def get_node_wait_s() -> float:
    """What :func:`set_node_wait_s` was given, or the default of ``run.wait_s``."""
    return scope.wait_s if (scope := find_scope()) else WAIT_S


def require_on_nodes(kind: Kind, *paths: str | Path | None) -> None:
    """Add needs to the block of :func:`requirement_scope`, if there is one."""
    if scope := find_scope():
        scope.needs |= dict.fromkeys(NodeRequirement.from_path(kind, path) for path in paths if path is not None)
