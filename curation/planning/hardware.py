"""Choose the settings that depend on the cluster: where models run, how exact the flow is, and how large the pools are.

The ``choose_*`` functions return nested dictionaries of defaults, which the user's own settings override.

A pool's settings are under ``run.face``, ``run.flow`` or ``run.measure``. ``cpus`` and ``gpus`` are what one worker
reserves, and may be fractions. ``workers`` is a fixed number of workers, if the user wants one. A setting is in
``model_fields_set`` if it was set explicitly, even to its default value.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from faceloom.config import packaged_settings
from faceloom.curation.config import CurationConfig, list_pool_measures, own_measures
from faceloom.curation.measure.transcript import CPU_MODEL, GPU_MODEL
from faceloom.curation.planning.worker_memory import (
    count_measure_workers,
    estimate_measure_worker_gib,
    estimate_shared_gib,
    estimate_worker_gib,
)
from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host.installation import cuda_fault
from faceloom.runtime.pools.workers import fits

WHISPER_CPU_S_PER_S = {CPU_MODEL: 0.66, GPU_MODEL: 45 / 20}
"""The CPU seconds that each Whisper model takes per second of audio, as measured by ``bench.transcripts``."""

GPU_FLOW_SETTINGS = {"scale": 0.5, "dtype": "tf32"}
"""The default flow settings on GPUs. Frames are halved, because the full size takes four times the operations."""
_EXACT_CPU_FLOW_SETTINGS = {"scale": 0.3333, "iterations": 4}
"""The default flow settings on CPUs if the user sets ``flow.scale`` or ``flow.iterations``, in place of ``quick``'s."""
GPU_GIB_PER_WORKER = 5
"""GPU memory for each worker. A flow worker's tensors take 3.2 GiB at full size; the rest is for CUDA itself."""
_FLOW_CPU_FRACTION = 1 / 8
"""The fraction of the CPUs that the flow pool reserves if RAFT runs on GPUs.

Flow workers use about a fifth of the CPU time on talks, and almost none on footage that is mostly rejected. A
reservation is no limit, so a small one keeps the cores busy in both cases.
"""
_MAX_WORKERS_PER_GPU = 4
_HELD_MIB_PER_CPU = 128
"""The minimum budget, per CPU of the cluster, for samples that are in progress or waiting to be written."""
_MAX_KEPT_MIB = 2560
"""The largest default cache of decoded frames in a face worker. One segment of a long 1080p video fits into it."""
_CPUS_PER_GPU_WORKER = 3
"""The CPUs per flow worker that the cluster needs before :func:`_choose_workers_per_gpu` lets several share a GPU.

With fewer, the face workers could not feed them.
"""


@dataclass(frozen=True)
class ClusterHardware:
    """The resources of a Ray cluster.

    Attributes:
        nodes: Ray's resources of each node that has CPUs for workers. ``memory`` is in bytes.
        gpus: The details of this machine's GPUs, if the cluster is this machine alone.
        lost_gpu_hosts: The nodes with GPUs that the cluster has lost, if it has no GPU left.
    """

    nodes: Sequence[Mapping[str, float]]
    gpus: Sequence[machine.Gpu] = ()
    lost_gpu_hosts: Sequence[str] = ()

    @classmethod
    def from_cluster(cls, address: str | None, *, checked: bool = False) -> "ClusterHardware":
        """Describe the cluster that a run with ``address`` has or would have, without starting one.

        Args:
            checked: Count only the nodes that have passed their checks. By default, the *barred* nodes, which are
                excluded from work after a failed check or another fault, count too, because a temporary fault must not
                choose a dataset's settings.
        """
        from faceloom.runtime.nodes import predicted_resources
        from faceloom.runtime.nodes.losses import list_lost_gpu_nodes

        live_nodes = [
            *predicted_resources.predict_node_resources(address),
            *(() if checked else predicted_resources.list_barred_resources()),
        ]
        local_gpus = machine.gpus() if len(live_nodes) == 1 and live_nodes[0].get("GPU") else ()
        has_gpus = any(node.get("GPU") for node in live_nodes)
        lost_gpu_hosts = () if has_gpus else sorted({node.label for node in list_lost_gpu_nodes()})
        return cls([node for node in live_nodes if node.get("CPU")], local_gpus, lost_gpu_hosts)

    def total(self, resource: str) -> float:
        """Return the sum of a Ray resource, such as ``"CPU"``, over all nodes."""
        return sum(node.get(resource, 0.0) for node in self.nodes)

    def subtract_reserved(self, cpus: float, gib: float, node_gib: float = 0.0) -> "ClusterHardware":
        """Return the hardware that is left after a reservation. Each node keeps at least half of each resource.

        Args:
            cpus: The CPUs that the workers on GPUs take in total. The nodes provide them in proportion to their GPUs.
            gib: The host memory that those workers take in total, which is divided in the same proportion.
            node_gib: Further memory that is reserved on every node.
        """
        nodes = []
        for node in self.nodes:
            gpu_fraction = node.get("GPU", 0.0) / (self.total("GPU") or 1.0)
            reserved = {"CPU": cpus * gpu_fraction, "memory": (gib * gpu_fraction + node_gib) * 2**30}
            nodes.append({kind: max(amount / 2, amount - reserved.get(kind, 0.0)) for kind, amount in node.items()})
        return ClusterHardware(nodes, self.gpus)

    def __str__(self) -> str:
        return (
            f"{self.total('CPU'):g} CPU, {self.total('GPU'):g} GPU, {self.total('memory') / 2**30:.0f} GiB for workers"
        )


def uses_gpus(config: CurationConfig, hardware: ClusterHardware) -> bool:
    """Return whether the flow pool runs on GPUs.

    An explicit ``run.flow.gpus`` decides this even if the cluster has no GPU, because an autoscaler may still add some.
    """
    pool = config.run.flow
    if pool.gpus or "gpus" in pool.model_fields_set:
        return bool(pool.gpus)
    if config.flow.model != "none":
        can_use_gpu = config.flow.device != "cpu"
    else:
        can_use_gpu = config.face.encoder == "siglip" and config.face.device != "cpu"
    return can_use_gpu and bool(hardware.total("GPU"))


def _refuse_lost_gpus(config: CurationConfig, hardware: ClusterHardware) -> None:
    """Raise :class:`UserError` if a new dataset would get the settings for CPUs only because GPU nodes were lost."""
    with_gpu = ClusterHardware([{"GPU": 1.0}])
    if hardware.lost_gpu_hosts and uses_gpus(config, with_gpu) and not uses_gpus(config, hardware):
        raise UserError(
            f"all of the cluster's GPUs were lost with {', '.join(hardware.lost_gpu_hosts)}, and the dataset would "
            "permanently get the cheaper settings for CPUs; restart Ray there, or accept those settings with --set "
            "run.flow.gpus=0"
        )


def choose_flow_defaults(config: CurationConfig, hardware: ClusterHardware) -> dict[str, Any]:
    """Return the default flow settings of a new dataset.

    Without GPUs, they are the cheaper ones of the packaged config ``quick``. But a user who chooses a scale or a number
    of iterations there gets the large RAFT on every frame.

    Raises:
        UserError: If the flow would run on GPUs, but all nodes that had any were lost.
    """
    if config.flow.model == "none":
        return {}
    _refuse_lost_gpus(config, hardware)
    if uses_gpus(config, hardware):
        return {"flow": GPU_FLOW_SETTINGS}
    has_user_quality = config.flow.scale < 1 or config.flow.model_fields_set & {"scale", "iterations"}
    return {"flow": _EXACT_CPU_FLOW_SETTINGS if has_user_quality else packaged_settings("quick", config.part)["flow"]}


def choose_face_defaults(config: CurationConfig, hardware: ClusterHardware) -> dict[str, Any]:
    """Return the default face token settings of a new dataset.

    On CPUs, SigLIP runs once per shot, because running it for each sample would take half of the build's time.

    Raises:
        UserError: If the flow pool would run on GPUs, but all nodes that had any were lost.
    """
    _refuse_lost_gpus(config, hardware)
    return {"face": {"per": "shot"}} if config.face.encoder == "siglip" and not uses_gpus(config, hardware) else {}


def choose_transcript_defaults(config: CurationConfig) -> dict[str, Any]:
    """Return the default transcript settings of a new dataset: the larger Whisper model, if the user gives it GPUs.

    The hardware alone does not choose it, because models are fetched before that is known, perhaps on another machine.
    """
    has_gpus = "transcript" in config.measures and (config.run.face.gpus or config.run.measure.gpus)
    return {"measures": {"transcript": {"model": GPU_MODEL}}} if has_gpus else {}


def choose_measure_defaults(config: CurationConfig, hardware: ClusterHardware) -> dict[str, Any]:
    """Return the default settings that give Faceloom's GPU measures a pool with a fraction of a GPU per worker.

    The result is empty if the GPUs are missing, unusable or too small, or if the user has divided them. It is also
    empty if one of the GPU measures is the user's own, because its needs are not known.
    """
    run = config.run

    # `own_measures` lists Faceloom's measures and the user's. Only the user's have hashes in `declaration.code`.
    gpu_measures = [measure for measure in own_measures(config) if measure.uses_gpu]
    is_divided_by_user = run.flow.workers or config.flow.device == "cpu"
    is_divided_by_user = is_divided_by_user or any(
        pool.gpus or "gpus" in pool.model_fields_set for pool in (run.face, run.flow)
    )
    if (
        not gpu_measures
        or any(measure.declaration.code for measure in gpu_measures)
        or is_divided_by_user
        or not hardware.total("GPU")
    ):
        return {}

    # A measure worker loads all GPU measures, so it counts as that many ordinary workers. This is how many such workers
    # fit on one GPU. There must be room for one, or for two if the flow pool needs the GPU as well.
    workers_per_measure = _estimate_gpu_capacity(hardware) / len(gpu_measures)
    shares_with_flow = uses_gpus(config, hardware)
    if workers_per_measure < 1 + shares_with_flow or find_cuda_fault(hardware):
        return {}
    # If the flow pool does not use the GPU, two workers are enough to keep it busy.
    return {
        "run": {
            "measure": {
                "gpus": 0.25
                if shares_with_flow and workers_per_measure >= 4
                else 0.5
                if workers_per_measure >= 2
                else 1.0
            }
        }
    }


def choose_pool_defaults(config: CurationConfig, hardware: ClusterHardware) -> dict[str, Any]:
    """Return the default settings that fit the pools to the cores and memory. They do not affect what is stored.

    Where memory is scarce, a worker reserves as large a fraction of its node's CPUs as it needs of the memory. Unlike a
    fixed number of workers, this holds on each node, including nodes that join later. If the flow pool runs on GPUs,
    the result also has its fraction of a GPU per worker, and sets ``flow.device`` and ``face.device`` to ``cuda``.

    Raises:
        UserError: If the flow pool is to run on GPUs, but torch cannot use those of this machine.
    """
    on_gpus = uses_gpus(config, hardware)

    face_gib, flow_gib = estimate_worker_gib(config, on_gpus)

    # If another pool uses the GPUs too, a flow worker takes at most half of one by default.
    has_measure_pool = bool(hardware.total("GPU") and list_pool_measures(config))
    min_workers_per_gpu = 2 if config.run.face.gpus or has_measure_pool else 1
    flow_gpus = config.run.flow.gpus or 1 / max(_choose_workers_per_gpu(hardware, flow_gib), min_workers_per_gpu)

    # Set aside the memory that the measure workers need, and what the flow workers of a node share.
    num_measure_workers = (
        _count_measure_workers_beside(config, hardware, flow_gpus * on_gpus) if has_measure_pool else 0
    )
    face_hardware = hardware.subtract_reserved(
        0, num_measure_workers * estimate_measure_worker_gib(config), estimate_shared_gib(config, on_gpus)
    )
    if on_gpus:
        free_gpus = hardware.total("GPU") - num_measure_workers * config.run.measure.gpus
        num_flow_workers = config.run.flow.workers or max(1, fits(free_gpus, flow_gpus))
        # Face workers set the pace, so flow workers are often idle and may reserve less than a CPU, in sixteenths. A
        # cluster without nodes has no CPUs to divide yet.
        num_sixteenths = math.floor(_FLOW_CPU_FRACTION * hardware.total("CPU") / num_flow_workers * 16)
        flow_cpus = min(1.0, max(0.25, num_sixteenths / 16)) if hardware.nodes else 1.0
        face_hardware = face_hardware.subtract_reserved(num_flow_workers * flow_cpus, num_flow_workers * flow_gib)
        face_cpus = _compute_cpu_reservation(face_gib, face_hardware.nodes, 1.0)
    else:
        # The pools split a core evenly only if both have real work for it.
        has_flow_work = config.flow.model != "none" or config.face.encoder == "siglip"
        face_cpus = _compute_cpu_reservation(face_gib, face_hardware.nodes, 0.5 if has_flow_work else 0.75)
        flow_cpus = _compute_cpu_reservation(flow_gib, face_hardware.nodes, 0.5 if has_flow_work else 0.25)

    # However small the machine is, scale the reservations so that one worker of each pool fits on the largest node.
    scale = min(1.0, max((node["CPU"] for node in hardware.nodes), default=math.inf) / (face_cpus + flow_cpus))

    # A pool with a fixed number of workers keeps its own reservation. The others are rounded down to sixteenths of a
    # CPU, which Ray counts exactly.
    pools: dict[str, dict[str, float]] = {
        name: {} if getattr(config.run, name).workers else {"cpus": math.floor(cpus * scale * 16) / 16}
        for name, cpus in (("face", face_cpus), ("flow", flow_cpus))
    }

    # Finished samples wait in memory until their whole block is done, and each node works on its own blocks. So the
    # budget grows with both CPUs and nodes.
    min_held_mib = config.run.held_mib * max(1, len(hardware.nodes))
    held_setting = {"held_mib": max(min_held_mib, round(_HELD_MIB_PER_CPU * hardware.total("CPU")))}
    pools["face"] |= _choose_frame_cache(config, face_hardware, face_cpus * scale, face_gib)
    if not on_gpus:
        return {"run": pools | held_setting}
    if fault := find_cuda_fault(hardware):
        raise UserError(f"{fault}; or run without the GPU: --set run.flow.gpus=0")
    pools["flow"]["gpus"] = flow_gpus
    return {"run": pools | held_setting, "flow": {"device": "cuda"}, "face": {"device": "cuda"}}


def describe_memory_shortage(config: CurationConfig, hardware: ClusterHardware) -> str | None:
    """Return a note if the cluster may lack the memory for even one worker of each pool, or else None."""
    on_gpus = uses_gpus(config, hardware)
    available_gib = hardware.total("memory") / 2**30
    needed_gib = sum(estimate_worker_gib(config, on_gpus)) + estimate_shared_gib(config, on_gpus)
    needed_gib += estimate_measure_worker_gib(config) if list_pool_measures(config) else 0
    if not hardware.nodes or needed_gib <= available_gib:
        return None
    return (
        f"the workers may need {needed_gib:g} GiB of memory, but only {available_gib:.1f} GiB is available; if they "
        "are killed, build into a new folder with --set face.encoder=none, and run `faceloom add` on a larger machine"
    )


def describe_cpu_whisper(config: CurationConfig, hardware: ClusterHardware) -> str | None:
    """Return a note on how long transcripts take on CPUs, and on why this machine's GPU is unusable if it is.

    Returns:
        None if Whisper does not run on CPUs, or if neither its cost nor a GPU fault is known.
    """
    if "transcript" not in config.measures or config.run.measure.gpus or config.run.face.gpus:
        return None
    model = get_whisper_model(config)
    fault = find_cuda_fault(hardware)
    cost = (
        f"Whisper runs on CPUs, and needs about {WHISPER_CPU_S_PER_S[model]:.1f} core hours per hour of samples"
        if model
        else None
    )
    return f"{cost or 'Whisper runs on CPUs'}, because {fault}" if fault else cost


def _count_measure_workers_beside(config: CurationConfig, hardware: ClusterHardware, flow_gpus: float) -> int:
    """Return the size that the measure pool will have once each flow worker reserves ``flow_gpus`` of a GPU."""
    flow_pool = config.run.flow.model_copy(update={"gpus": flow_gpus})
    planned_config = config.model_copy(update={"run": config.run.model_copy(update={"flow": flow_pool})})
    return count_measure_workers(
        planned_config, {kind: hardware.total(kind) for node in hardware.nodes for kind in node}
    )


def find_cuda_fault(hardware: ClusterHardware) -> str | None:
    """Return why torch cannot use this machine's GPUs, or None if no fault is found.

    GPUs without a known driver are not checked. They were either found by torch, or only described for a forecast.
    """
    driver = hardware.gpus[0].driver if hardware.gpus else None
    return cuda_fault(driver) if driver else None


def _compute_cpu_reservation(gib: float, nodes: Sequence[Mapping[str, float]], min_cpus: float) -> float:
    """Return the CPUs that correspond to ``gib`` of memory on the node where memory is scarcest, but at least
    ``min_cpus``.

    The result is rounded up to sixteenths, which Ray counts exactly.
    """
    cpus_per_node = [node["CPU"] * gib * 2**30 / node["memory"] for node in nodes if node.get("memory")]
    return math.ceil(max([min_cpus, *cpus_per_node]) * 16) / 16


def _choose_frame_cache(config: CurationConfig, hardware: ClusterHardware, cpus: float, gib: float) -> dict[str, float]:
    """Return the face pool's setting ``kept_mib``, which lets a worker cache decoded frames in its spare memory.

    The result is empty if the memory is unknown, or if the user has sized the pool or its workers.

    Args:
        cpus: The CPUs that a face worker reserves. It may use the same fraction of its node's memory.
        gib: The memory that it needs anyway.
    """
    pool = config.run.face
    worker_gib_per_node = [node["memory"] / 2**30 * cpus / node["CPU"] for node in hardware.nodes if node.get("memory")]
    if not worker_gib_per_node or pool.model_fields_set & {"workers", "cpus", "memory_mib", "recycle_mib"}:
        return {}
    # Add the spare memory on the tightest node to the cache, in whole steps of 128 MiB (an eighth of a GiB).
    return {
        "kept_mib": min(pool.kept_mib + max(0, math.floor((min(worker_gib_per_node) - gib) * 8)) * 128, _MAX_KEPT_MIB)
    }


def _choose_workers_per_gpu(hardware: ClusterHardware, gib: float) -> int:
    """Return how many flow workers share a GPU: 1, 2 or 4.

    Args:
        gib: The host memory of one worker. A GPU is shared only while half of its node's memory stays for face workers.
    """
    # The number is limited by the GPU's memory, by the cluster's CPUs, and by the CPUs and memory of each node that has
    # GPUs.
    limits = [
        _estimate_gpu_capacity(hardware),
        hardware.total("CPU") / (hardware.total("GPU") or 1) / _CPUS_PER_GPU_WORKER,
    ]
    for node in hardware.nodes:
        if gpus := node.get("GPU"):
            limits += [node["CPU"] / gpus, node.get("memory", math.inf) / 2**30 / 2 / gib / gpus]

    # Round down to a power of two.
    return 1 << int(math.log2(max(1, min(limits))))


def _estimate_gpu_capacity(hardware: ClusterHardware) -> float:
    """Return how many workers fit into the free memory of one GPU, up to :data:`_MAX_WORKERS_PER_GPU`. It may be
    fractional.

    Ray does not report the memory of other machines' GPUs, so those are assumed to be large.
    """
    return min([_MAX_WORKERS_PER_GPU, *((gpu.free_mib or 0) / 1024 / GPU_GIB_PER_WORKER for gpu in hardware.gpus)])


def get_whisper_model(config: CurationConfig) -> str | None:
    """Return the name of the Whisper model, or None if there are no transcripts or the model's cost is not known."""
    if "transcript" not in config.measures:
        return None
    model = str(config.measures["transcript"].get("model", CPU_MODEL))
    return model if model in WHISPER_CPU_S_PER_S else None
