"""The machine that ``--machine`` describes, and the GPUs of any hardware."""

import re

from ray._private.ray_constants import DEFAULT_OBJECT_STORE_MEMORY_PROPORTION

from faceloom.building._forecast.gpus import A800, GPU_KINDS, GpuKind, find_gpu_kind, split_gpu_name
from faceloom.building._hardware import ClusterHardware
from faceloom.errors import UserError
from faceloom.host.machine import Gpu

_KEYS = ("cores", "gib", "gpus", "gpu", "nodes")
_GIB_PER_CORE = 4
_MODEL = "accelerator_type:"
"""Ray gives a node this resource, with the model of its GPUs."""


def parse_machine_spec(text: str) -> ClusterHardware:
    """What a build would find on idle nodes like ``cores=128,gib=512,gpus=8,gpu=A800,nodes=4``.

    Only ``cores`` is needed. Raises :class:`UserError` for all that is not understood.
    """
    try:
        return _hardware(_values(text))
    except ValueError as error:
        raise UserError(f"--machine {text}: {error}; for example: cores=128,gib=512,gpus=8,gpu=A800") from None


def find_slowest_gpu(hardware: ClusterHardware) -> GpuKind | None:
    """The slowest model of ``hardware``; None if it has none, or one that is not known."""
    of_nodes = [name for node in hardware.nodes for name in node if name.startswith(_MODEL)]
    kinds = [find_gpu_kind(name) for name in [gpu.name for gpu in hardware.gpus] or of_nodes]
    return None if None in kinds else min(filter(None, kinds), key=lambda kind: kind.bandwidth, default=None)


def _values(text: str) -> dict[str, str]:
    values: dict[str, str] = {}
    for item in text.split(","):
        key, _, value = map(str.strip, item.partition("="))
        if key not in _KEYS:
            raise ValueError(f"{key!r} is none of {', '.join(_KEYS)}")
        if key in values:
            raise ValueError(f"{key} is given twice")
        least = 0 if key == "gpus" else 1
        if key != "gpu" and not (re.fullmatch(r"[0-9]{1,4}", value) and int(value) >= least):
            raise ValueError(f"{key} must be a whole number from {least} to 9999")
        values[key] = value
    if "cores" not in values:
        raise ValueError("say how many cores a node has")
    return values


def _hardware(values: dict[str, str]) -> ClusterHardware:
    cores = int(values["cores"])
    gpus = int(values.get("gpus", "gpu" in values))
    nodes = int(values.get("nodes", 1))
    name = values.get("gpu", A800.name)
    # The whole name, so that "8 A800" is not read as one GPU.
    if (kind := find_gpu_kind(name)) is None or split_gpu_name(kind.name) != split_gpu_name(name):
        raise ValueError(f"gpu must be one of {', '.join(each.name for each in GPU_KINDS)}")
    memory = int(values.get("gib", _GIB_PER_CORE * cores)) * 2**30 * (1 - DEFAULT_OBJECT_STORE_MEMORY_PROPORTION)
    node = {"CPU": float(cores), "memory": memory} | ({"GPU": float(gpus), _MODEL + kind.name: 1.0} if gpus else {})
    seen = gpus if nodes == 1 else 0  # a build cannot ask the GPUs of a cluster for their memory
    return ClusterHardware([node] * nodes, [Gpu(kind.name, kind.gib << 10, kind.gib << 10, None)] * seen)
