"""Collect the paths that the running command needs each node of a cluster to see.

A *scope* holds these requirements, and the results of checking them, while the command runs. Nothing is checked until
the command uses a cluster. This module does not import Ray.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, NamedTuple

GPU_RESOURCE_PREFIX = "accelerator_type:"
"""The prefix of the Ray resources that name GPU models."""

Kind = Literal["source", "folder", "output"]
WAIT_S = 900.0
"""The default time to wait for a usable node."""


class NodeRequirement(NamedTuple):
    """A path that each node must be able to use.

    Attributes:
        kind: ``source`` for a file, of which the node may have its own copy; ``folder`` for a folder that must be
            shared; or ``output`` for a shared folder that must also be writable.
        path: The absolute path or URL.
    """

    kind: Kind
    path: str

    @classmethod
    def from_path(cls, kind: Kind, path: str | Path) -> "NodeRequirement":
        """Create a requirement with an absolute path, because nodes have different working folders. URLs are kept as
        they are.
        """
        return cls(kind, str(path if "://" in str(path) else Path(str(path)).absolute()))


@dataclass
class RequirementScope:
    """The requirements of the running command, and the state of their checks.

    Attributes:
        needs: The requirements so far, as an ordered set.
        roster: The record of which nodes have passed their check. It is created when a cluster is first used.
        wait_s: How long to wait for a usable node, for steps that have no setting of their own.
        at_end: Clean-up callbacks that run when the outermost scope ends.
    """

    needs: dict[NodeRequirement, None] = field(default_factory=dict)
    roster: Any = None
    wait_s: float = WAIT_S
    at_end: ExitStack = field(default_factory=ExitStack)


_scopes: list[RequirementScope] = []


def find_scope() -> RequirementScope | None:
    """Return the scope of the outermost :func:`requirement_scope`, which all threads share, or None outside one."""
    return next(iter(_scopes), None)


@contextmanager
def requirement_scope(*needs: NodeRequirement) -> Iterator[None]:
    """Let only nodes that have passed their check work during the block, and add ``needs`` to the requirements.

    Nested blocks share one scope. Requirements and results last until the outermost block ends, so nothing is checked
    twice.
    """
    _scopes.append(scope := find_scope() or RequirementScope())
    scope.needs |= dict.fromkeys(needs)
    try:
        yield
    finally:
        _scopes.pop()
        if not _scopes:
            scope.at_end.close()


def set_node_wait_s(seconds: float) -> None:
    """Set how long the current scope's steps wait for a usable node, if they have no setting of their own."""
    if scope := find_scope():
        scope.wait_s = seconds


def get_node_wait_s() -> float:
    """Return the time that :func:`set_node_wait_s` has set in the current scope, or else the default of ``run.wait_s``."""
    return scope.wait_s if (scope := find_scope()) else WAIT_S


def require_on_nodes(kind: Kind, *paths: str | Path | None) -> None:
    """Add each path that is not None to the requirements of the current :func:`requirement_scope`, if there is one."""
    if scope := find_scope():
        scope.needs |= dict.fromkeys(NodeRequirement.from_path(kind, path) for path in paths if path is not None)
