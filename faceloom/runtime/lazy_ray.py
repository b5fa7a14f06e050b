"""Provide ``ray`` without importing it, which takes a second, until one of its attributes is used.

``ray.is_initialized()`` and the functions here never import it. Do not use ``ray`` at the top level of a module, or in
the annotation of a dataclass's field.
"""

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Any

__all__ = ["find_own_node", "has_own_cluster", "ray"]


class _LazyRay:
    """Stands in for the module ``ray``."""

    def is_initialized(self) -> bool:
        """Return whether this process has joined a Ray cluster."""
        module: Any = sys.modules.get("ray")
        # The attribute is missing while another thread is still importing Ray.
        return hasattr(module, "is_initialized") and bool(module.is_initialized())

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):  # Tools such as `pickle` and `inspect` probe every object for these.
            raise AttributeError(name)
        return getattr(import_module("ray"), name)

    def __reduce__(self) -> str:
        return "ray"


if TYPE_CHECKING:
    import ray
else:
    ray = _LazyRay()


def find_own_node() -> Any:
    """Return Ray's object for the node through which this process is connected, or None if it is not connected."""
    return import_module("ray._private.worker").global_worker.node if ray.is_initialized() else None


def has_own_cluster() -> bool:
    """Return whether this process has started the cluster to which it is connected."""
    node = find_own_node()
    return node is not None and bool(node.head)
