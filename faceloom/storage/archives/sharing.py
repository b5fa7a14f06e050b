"""Copy an archive's index from another node of the Ray cluster.

Otherwise each node would make a request for each member of a remote tar, and decompress each .tgz once more. Nodes that
have announced that they hold the index are asked first, and then the head node.
"""

import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

_HEAD_NODE_RESOURCE = "node:__internal_head__"
"""The Ray resource that only the head node has."""
_STEP_BYTES = 32 << 20
"""How many bytes of the index one Ray task returns."""
_TASK_TIMEOUT_S = 60.0
_NAMESPACE = "faceloom-archives"
_MAX_HOLDERS = 4


def announce_index(name: str) -> None:
    """Tell the cluster, if there is one, that this node has the index ``name``. It remembers the last few such nodes."""
    if _is_connected():
        import ray
        from ray.experimental.internal_kv import _internal_kv_put

        holders = list(dict.fromkeys([ray.get_runtime_context().get_node_id(), *_list_holders(name)]))
        _internal_kv_put(name, " ".join(holders[:_MAX_HOLDERS]), namespace=_NAMESPACE)


def copy_index(find_folder: Callable[[], Path], name: str, target: Path) -> bool:
    """Copy the index file ``name`` from another node to ``target``, and return whether any node delivered it.

    Args:
        find_folder: Returns the folder of the indexes. It is called on the other node.
    """
    if not _is_connected():
        return False
    import ray
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    this_node_id = ray.get_runtime_context().get_node_id()
    other_nodes = {node["NodeID"]: node for node in ray.nodes() if node["Alive"] and node["NodeID"] != this_node_id}
    head_ids = [node_id for node_id, node in other_nodes.items() if _HEAD_NODE_RESOURCE in node["Resources"]]
    for node in filter(None, map(other_nodes.get, dict.fromkeys([*_list_holders(name), *head_ids]))):
        # Claiming a fraction of the node's resource limits how many processes Ray starts there.
        resources = {resource: 0.125 for resource in node["Resources"] if resource.startswith("node:")}
        strategy = NodeAffinitySchedulingStrategy(node["NodeID"], soft=False)
        task = ray.remote(num_cpus=0, resources=resources, scheduling_strategy=strategy)(_read_index_chunk)

        # Fetch chunks until a short one ends the file. If the node lacks the file or fails, try the next node.
        with suppress(ray.exceptions.RayError), target.open("wb") as file:
            while (data := ray.get(task.remote(find_folder, name, file.tell()), timeout=_TASK_TIMEOUT_S)) is not None:
                if file.write(data) < _STEP_BYTES:
                    return True
        target.unlink()
    return False


def _list_holders(name: str) -> list[str]:
    """Return the ids of the nodes that have announced the index ``name``, most recent first."""
    from ray.experimental.internal_kv import _internal_kv_get

    return list((_internal_kv_get(name, namespace=_NAMESPACE) or b"").decode().split())


def _is_connected() -> bool:
    """Return whether this process is connected to a Ray cluster, without importing Ray."""
    ray: Any = sys.modules.get("ray")
    return hasattr(ray, "is_initialized") and ray.is_initialized()  # Another thread may still be importing Ray.


def _read_index_chunk(find_folder: Callable[[], Path], name: str, start: int) -> bytes | None:
    """Return the chunk of this node's index file that begins at offset ``start``, or None if the file cannot be read."""
    with suppress(OSError), (find_folder() / name).open("rb") as file:
        file.seek(start)
        return file.read(_STEP_BYTES)
    return None
