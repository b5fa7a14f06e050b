"""Chooses the settings that depend on the cluster: where networks run, how exact the flow is, and how large the pools are."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from faceloom.config import load
from faceloom.curation._worker_memory import estimate_measure_worker_gib, estimate_shared_gib, estimate_worker_gib
from faceloom.curation.config import CurationConfig, _list_pool_measures, other_than_default, own_measures
from faceloom.curation.measure._transcript import CPU_MODEL, GPU_MODEL
from faceloom.curation.preflight import _count_measure_workers
from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host.installation import cuda_fault
from faceloom.runtime._nodes import foreseen
from faceloom.runtime.workers import fits

_WHISPER_CPU_S_PER_S = {CPU_MODEL: 0.66, GPU_MODEL: 45 / 20}
"""CPU seconds per second of audio, by bench.transcripts."""

GPU_FLOW_SETTINGS = {"scale": 0.5, "dtype": "tf32"}
"""The full size takes four times the operations."""
_GPU_GIB = 5
"""GPU memory for each worker. A flow worker's tensors take 3.2 GiB at full size; the rest is for CUDA itself."""
_FLOW_SHARE = 3 / 16
"""The flow pool's share of all CPU time if RAFT runs on GPUs: 0.7 s for a sample, against 3 s in the face pool."""
_MOST_ON_A_GPU = 4
_HELD_MIB_PER_CPU = 128
_MOST_KEPT_MIB = 2560
"""A piece of 1080p fits."""
_CPUS_PER_GPU_WORKER = 4
"""A GPU is shared only as far as this many CPUs are there for each of its workers, because face workers must feed them."""


@dataclass(frozen=True)
class ClusterHardware:
    """Ray's resources of each node that has CPUs for workers and, if that is this machine alone, its GPUs."""

    nodes: Sequence[Mapping[str, float]]
    gpus: Sequence[machine.Gpu] = ()

    @classmethod
    def from_cluster(cls, address: str | None, *, checked: bool = False) -> "ClusterHardware":
        """The cluster that a run with ``address`` has, or would have. Starts none.

        Barred nodes count, unless only ``checked`` ones are wanted: a passing trouble must not choose a dataset's settings.
        """
        alive = [*foreseen.predict_node_resources(address), *(() if checked else foreseen.list_barred_resources())]
        local = machine.gpus() if len(alive) == 1 and alive[0].get("GPU") else ()
        return cls([node for node in alive if node.get("CPU")], local)

    def total(self, resource: str) -> float:
        """The sum over all nodes."""
        return sum(node.get(resource, 0.0) for node in self.nodes)

    def subtract_reserved(self, cpus: float, gib: float, node_gib: float = 0.0) -> "ClusterHardware":
        """What is left beside workers on the GPUs that take ``cpus`` and ``gib`` in all, and ``node_gib`` on each node.

        A node gives at most half of its own.
        """
        nodes = []
        for node in self.nodes:
            share = node.get("GPU", 0.0) / (self.total("GPU") or 1.0)
            taken = {"CPU": cpus * share, "memory": (gib * share + node_gib) * 2**30}
            nodes.append({kind: max(has / 2, has - taken.get(kind, 0.0)) for kind, has in node.items()})
        return ClusterHardware(nodes, self.gpus)

    def __str__(self) -> str:
        return (
            f"{self.total('CPU'):g} CPU, {self.total('GPU'):g} GPU, {self.total('memory') / 2**30:.0f} GiB for workers"
        )


def uses_gpus(config: CurationConfig, hardware: ClusterHardware) -> bool:
    """Whether the flow pool runs on GPUs. If ``config`` asks for them, an autoscaler may still have to add them."""
    pool = config.run.flow
    if pool.gpus or "gpus" in pool.model_fields_set:
        return bool(pool.gpus)
    if config.flow.model != "none":
        wanted = config.flow.device != "cpu"
    else:
        wanted = config.face.encoder == "siglip" and config.face.device != "cpu"
    return wanted and bool(hardware.total("GPU"))


def choose_flow_defaults(config: CurationConfig, hardware: ClusterHardware) -> dict[str, Any]:
    """Default settings for the flow of a new dataset: without GPUs, the cheaper one of the packaged config ``build``.

    There, whoever chooses a scale or iterations gets the large RAFT on every frame, and the rest from the config ``cpu``.
    """
    if config.flow.model == "none":
        return {}
    if uses_gpus(config, hardware):
        return {"flow": GPU_FLOW_SETTINGS}
    chosen = config.flow.scale < 1 or config.flow.model_fields_set & {"scale", "iterations"}
    cheap = other_than_default(load(CurationConfig, "cpu" if chosen else "build"))["flow"]
    return {"flow": {key: value for key, value in cheap.items() if key != "device"}}


def choose_face_defaults(config: CurationConfig, hardware: ClusterHardware) -> dict[str, Any]:
    """Default settings for the face tokens of a new dataset. On CPUs, SigLIP for each sample would take half the time."""
    return {"face": {"per": "shot"}} if config.face.encoder == "siglip" and not uses_gpus(config, hardware) else {}


def choose_transcript_defaults(config: CurationConfig) -> dict[str, Any]:
    """Default settings for the transcripts of a new dataset: the larger Whisper, if the user gives it GPUs.

    The hardware alone does not choose it, because models are fetched before that is known, perhaps on another machine.
    """
    wanted = "transcript" in config.measures and (config.run.face.gpus or config.run.measure.gpus)
    return {"measures": {"transcript": {"model": GPU_MODEL}}} if wanted else {}


def choose_measure_defaults(config: CurationConfig, hardware: ClusterHardware) -> dict[str, Any]:
    """Default settings that give Faceloom's own GPU measures their pool, unless the user has divided the GPUs.

    What a user's measure needs of a GPU is not known.
    """
    run = config.run
    wanted = [own for own in own_measures(config) if own.uses_gpu]
    divided = run.flow.workers or config.flow.device == "cpu"
    divided = divided or any(pool.gpus or "gpus" in pool.model_fields_set for pool in (run.face, run.flow))
    if not wanted or any(own.declaration.code for own in wanted) or divided or not hardware.total("GPU"):
        return {}
    room = _room_on_a_gpu(hardware) / len(wanted)
    with_flow = uses_gpus(config, hardware)
    if room < 1 + with_flow or _find_cuda_fault(hardware):
        return {}
    # Alone, two workers keep a GPU busy.
    return {"run": {"measure": {"gpus": 0.25 if with_flow and room >= 4 else 0.5 if room >= 2 else 1.0}}}


def choose_pool_defaults(config: CurationConfig, hardware: ClusterHardware) -> dict[str, Any]:
    """Default settings that fit the pools to cores and memory. They do not decide what is stored.

    Where memory is scarce, a worker reserves as large a share of its node's CPUs as it needs of the memory. Unlike a fixed
    number of workers, this holds on each node, and for nodes that join later. Raises :class:`UserError` if torch cannot use
    this machine's GPUs.
    """
    on_gpus = uses_gpus(config, hardware)
    face_gib, flow_gib = estimate_worker_gib(config, on_gpus)
    totals = {kind: hardware.total(kind) for node in hardware.nodes for kind in node}
    measuring = _count_measure_workers(config, totals) if totals.get("GPU") else 0
    for_faces = hardware.subtract_reserved(
        0, measuring * estimate_measure_worker_gib(config), estimate_shared_gib(config, on_gpus)
    )
    sharing = max(_workers_per_gpu(hardware, flow_gib), 2 if config.run.face.gpus or measuring else 1)
    gpus = config.run.flow.gpus or 1 / sharing
    if on_gpus:
        left = hardware.total("GPU") - measuring * config.run.measure.gpus
        workers = config.run.flow.workers or max(1, fits(left, gpus))
        # Face workers set the pace, so flow workers wait for a part of their time.
        flow = min(1.0, math.ceil(_FLOW_SHARE * hardware.total("CPU") / workers * 4) / 4) or 1.0
        for_faces = for_faces.subtract_reserved(workers * flow, workers * flow_gib)
        face = _cpus(face_gib, for_faces.nodes, 1.0)
    else:
        # Pools share a core only if both have real work for it.
        shared = config.flow.model != "none" or config.face.encoder == "siglip"
        face = _cpus(face_gib, for_faces.nodes, 0.5 if shared else 0.75)
        flow = _cpus(flow_gib, for_faces.nodes, 0.5 if shared else 0.25)
    # However small the machine is, one worker of each pool may try.
    shrink = min(1.0, max((node["CPU"] for node in hardware.nodes), default=math.inf) / (face + flow))
    pools: dict[str, dict[str, float]] = {
        name: {} if getattr(config.run, name).workers else {"cpus": math.floor(cpus * shrink * 16) / 16}
        for name, cpus in (("face", face), ("flow", flow))
    }
    # Each worker's samples wait for the other pieces of their block, and each node works on its own blocks.
    of_nodes = config.run.held_mib * max(1, len(hardware.nodes))
    held = {"held_mib": max(of_nodes, round(_HELD_MIB_PER_CPU * hardware.total("CPU")))}
    pools["face"] |= _kept_frames(config, for_faces, face * shrink, face_gib)
    if not on_gpus:
        return {"run": pools | held}
    if fault := _find_cuda_fault(hardware):
        raise UserError(f"{fault}; or work without the GPU: --set run.flow.gpus=0")
    pools["flow"]["gpus"] = gpus
    return {"run": pools | held, "flow": {"device": "cuda"}, "face": {"device": "cuda"}}


def describe_memory_shortage(config: CurationConfig, hardware: ClusterHardware) -> str | None:
    """A note if not even one worker of each pool has the memory that it may need; else None."""
    on_gpus = uses_gpus(config, hardware)
    there = hardware.total("memory") / 2**30
    needed = sum(estimate_worker_gib(config, on_gpus)) + estimate_shared_gib(config, on_gpus)
    needed += estimate_measure_worker_gib(config) if _list_pool_measures(config) else 0
    if not hardware.nodes or needed <= there:
        return None
    return (
        f"the workers may need {needed:g} GiB of memory, but there are {there:.1f}; if they are killed, build with --set "
        "face.encoder=none, and run `faceloom add` on a larger machine"
    )


def describe_cpu_whisper(config: CurationConfig, hardware: ClusterHardware) -> str | None:
    """A note if transcripts are made on CPUs: how long that takes, and what is wrong with any GPU."""
    if "transcript" not in config.measures or config.run.measure.gpus or config.run.face.gpus:
        return None
    model = _get_whisper_model(config)
    fault = _find_cuda_fault(hardware)
    cost = (
        f"Whisper runs on CPUs, for about {_WHISPER_CPU_S_PER_S[model]:.1f} core hours per hour of clips"
        if model
        else None
    )
    return f"{cost or 'Whisper runs on CPUs'}, because {fault}" if fault else cost


def _find_cuda_fault(hardware: ClusterHardware) -> str | None:
    """Why torch cannot use this machine's GPUs. Those without a driver were found by torch, or are only described."""
    driver = hardware.gpus[0].driver if hardware.gpus else None
    return cuda_fault(driver) if driver else None


def _cpus(gib: float, nodes: Sequence[Mapping[str, float]], least: float) -> float:
    """The CPUs that come with ``gib`` of memory on the node where it is scarcest, in 16ths, which Ray counts exactly."""
    shares = [node["CPU"] * gib * 2**30 / node["memory"] for node in nodes if node.get("memory")]
    return math.ceil(max([least, *shares]) * 16) / 16


def _kept_frames(config: CurationConfig, hardware: ClusterHardware, cpus: float, gib: float) -> dict[str, float]:
    """Lets a face worker keep frames in the memory that comes with its ``cpus``, beyond the ``gib`` that it needs anyway."""
    pool = config.run.face
    shares = [node["memory"] / 2**30 * cpus / node["CPU"] for node in hardware.nodes if node.get("memory")]
    if not shares or pool.model_fields_set & {"workers", "cpus", "memory_mib", "recycle_mib"}:
        return {}
    return {"kept_mib": min(pool.kept_mib + max(0, math.floor((min(shares) - gib) * 8)) * 128, _MOST_KEPT_MIB)}


def _workers_per_gpu(hardware: ClusterHardware, gib: float) -> int:
    """1, 2 or 4 workers that take ``gib`` of their node's memory each. Half of that memory stays for the face workers."""
    limits = [_room_on_a_gpu(hardware), hardware.total("CPU") / (hardware.total("GPU") or 1) / _CPUS_PER_GPU_WORKER]
    for node in hardware.nodes:
        if gpus := node.get("GPU"):
            limits += [node["CPU"] / gpus, node.get("memory", math.inf) / 2**30 / 2 / gib / gpus]
    return 1 << int(math.log2(max(1, min(limits))))


def _room_on_a_gpu(hardware: ClusterHardware) -> float:
    """For how many workers. Ray does not say how much memory the GPUs of other machines have; they are taken to be large."""
    return min([_MOST_ON_A_GPU, *((gpu.free_mib or 0) / 1024 / _GPU_GIB for gpu in hardware.gpus)])


def _get_whisper_model(config: CurationConfig) -> str | None:
    """None also for a model whose costs are not known."""
    if "transcript" not in config.measures:
        return None
    model = str(config.measures["transcript"].get("model", CPU_MODEL))
    return model if model in _WHISPER_CPU_S_PER_S else None
