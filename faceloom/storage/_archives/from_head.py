"""Copies an index from the head of the Ray cluster, where the driver usually listed the archive.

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


def copy_from_head(find_folder: Callable[[], Path], name: str, target: Path) -> bool:
    """Write the file ``name`` of the head's folder to ``target``. False if there is no other node that delivers it."""
    ray: Any = sys.modules.get("ray")
    if not hasattr(ray, "is_initialized") or not ray.is_initialized():
        return False
    here = ray.get_runtime_context().get_node_id()
    if not any(node["Alive"] and _HEAD in node["Resources"] and node["NodeID"] != here for node in ray.nodes()):
        return False
    # The share of the head bounds the processes that Ray starts there.
    task = ray.remote(num_cpus=0, resources={_HEAD: 0.125}, scheduling_strategy="DEFAULT")(_read_step)
    with suppress(ray.exceptions.RayError), target.open("wb") as file:
        while (data := ray.get(task.remote(find_folder, name, file.tell()), timeout=_ANSWER_S)) is not None:
            if file.write(data) < _STEP_BYTES:
                return True
    target.unlink()
    return False


def _read_step(find_folder: Callable[[], Path], name: str, start: int) -> bytes | None:
    with suppress(OSError), (find_folder() / name).open("rb") as file:
        file.seek(start)
        return file.read(_STEP_BYTES)
    return None
