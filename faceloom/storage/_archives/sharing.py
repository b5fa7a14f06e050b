"""Copies an index from another node of the Ray cluster: one that says that it has it, or else the head.

Otherwise each node would make a request for each member of a remote tar, and unpack each .tgz once more.
"""

import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

_HEAD = "node:__internal_head__"
_STEP_BYTES = 32 << 20
_ANSWER_S = 60.0
_NAMESPACE = "faceloom-archives"
_HOLDERS = 4


def announce_index(name: str) -> None:
    """Tell the cluster, if there is one, that this node has the index. It remembers the last few such nodes."""
    if _is_connected():
        import ray
        from ray.experimental.internal_kv import _internal_kv_put

        holders = list(dict.fromkeys([ray.get_runtime_context().get_node_id(), *_list_holders(name)]))
        _internal_kv_put(name, " ".join(holders[:_HOLDERS]), namespace=_NAMESPACE)


def copy_index(find_folder: Callable[[], Path], name: str, target: Path) -> bool:
    """Write the file ``name`` of another node's folder to ``target``. False if none delivers it."""
    if not _is_connected():
        return False
    import ray
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    here = ray.get_runtime_context().get_node_id()
    others = {node["NodeID"]: node for node in ray.nodes() if node["Alive"] and node["NodeID"] != here}
    heads = [each for each, node in others.items() if _HEAD in node["Resources"]]
    for node in filter(None, map(others.get, dict.fromkeys([*_list_holders(name), *heads]))):
        # The share of the node bounds the processes that Ray starts there.
        share = {each: 0.125 for each in node["Resources"] if each.startswith("node:")}
        there = NodeAffinitySchedulingStrategy(node["NodeID"], soft=False)
        task = ray.remote(num_cpus=0, resources=share, scheduling_strategy=there)(_read_step)
        with suppress(ray.exceptions.RayError), target.open("wb") as file:
            while (data := ray.get(task.remote(find_folder, name, file.tell()), timeout=_ANSWER_S)) is not None:
                if file.write(data) < _STEP_BYTES:
                    return True
        target.unlink()
    return False


def _list_holders(name: str) -> list[str]:
    from ray.experimental.internal_kv import _internal_kv_get

    return list((_internal_kv_get(name, namespace=_NAMESPACE) or b"").decode().split())


def _is_connected() -> bool:
    ray: Any = sys.modules.get("ray")
    return hasattr(ray, "is_initialized") and ray.is_initialized()  # another thread may be importing it


def _read_step(find_folder: Callable[[], Path], name: str, start: int) -> bytes | None:
    with suppress(OSError), (find_folder() / name).open("rb") as file:
        file.seek(start)
        return file.read(_STEP_BYTES)
    return None
