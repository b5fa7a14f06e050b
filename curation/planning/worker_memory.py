"""Estimate the host memory of workers and of finished samples, which limits how much work runs at once.

A measure runs in the face workers, or on GPUs in the optional measure pool. The measurements behind the numbers are in
docs/guides/building.md.
"""

from collections.abc import Mapping

from faceloom.curation.config import CurationConfig, FacePoolConfig, list_pool_measures, own_measures
from faceloom.curation.face_tokens.encoder import is_memory_mapped
from faceloom.errors import UserError
from faceloom.runtime.pools.workers import fits
from faceloom.video.config import KEPT_MIB

# The memory of a bare face worker, and what each library or model adds. The figure for CUDA is a guess.
_WORKER_GIB = 1.0
_TORCH_GIB = 0.5
_RAFT_GIB = 0.5
_SIGLIP_GIB = 2.0
_CUDA_GIB = 1.0
_SIGLIP_WEIGHTS_GIB = 1.75
"""The part of :data:`_SIGLIP_GIB` that is weights, which workers can share through a memory-mapped file."""
_SMALL_MODELS_GIB = 0.25
"""The memory of the small models for ``overlays.find`` and for the measures ``company`` and ``cover``."""


def estimate_worker_gib(config: CurationConfig, on_gpus: bool) -> tuple[float, float]:
    """Return the host memory in GiB of one face worker and of one flow worker.

    This excludes the memory that flow workers share, see :func:`estimate_shared_gib`.

    Args:
        on_gpus: Whether the flow workers run on GPUs.
    """
    # SMIRK (landmarks), MTCNN (the face detector besides BlazeFace) and SyncNet (lip sync) run in PyTorch.
    face_needs_torch = (
        config.landmarks.backend == "smirk" or config.census.detector != "blazeface" or config.sound.syncnet
    )

    # `company` and `cover` are measures that come with Faceloom.
    has_small_models = config.overlays.find or not {"company", "cover"}.isdisjoint(config.measures)
    has_raft = config.flow.model != "none"
    has_siglip = config.face.encoder == "siglip"
    shared_gib = estimate_shared_gib(config, on_gpus)
    # A worker runs one model at a time, so the models use the same memory for their activations.
    models_gib = (
        max(_RAFT_GIB * has_raft, _SIGLIP_GIB - shared_gib)
        if shared_gib
        else _RAFT_GIB * has_raft + _SIGLIP_GIB * has_siglip
    )
    models_gib += _TORCH_GIB * (has_raft or has_siglip) + _CUDA_GIB * on_gpus

    # The rest concerns the face worker. The result counts a bare flow worker as half of a bare face worker.
    measures_gib = _estimate_extra_face_gib(config) + _CUDA_GIB * bool(config.run.face.gpus)
    return _WORKER_GIB + max(
        _TORCH_GIB * face_needs_torch, _SMALL_MODELS_GIB * has_small_models
    ) + measures_gib, _WORKER_GIB / 2 + models_gib


def estimate_shared_gib(config: CurationConfig, on_gpus: bool) -> float:
    """Return the memory in GiB that all flow workers of a node share.

    This is the size of SigLIP's weights if it runs on CPUs and its files hold float32, so that they can be
    memory-mapped. Otherwise it is 0.
    """
    return (
        _SIGLIP_WEIGHTS_GIB
        if config.face.encoder == "siglip" and not on_gpus and is_memory_mapped(config.face.siglip_model)
        else 0.0
    )


def subtract_shared_memory(config: CurationConfig, resources: Mapping[str, float]) -> dict[str, float]:
    """Return a copy of Ray's resource totals, with ``memory`` reduced by what the flow workers of each node share."""
    if "memory" not in resources:
        return dict(resources)
    # Ray gives each node one unit of a resource that is named after its address. The head node has a second such
    # resource, whose name contains "__".
    num_nodes = sum(units for kind, units in resources.items() if kind.startswith("node:") and "__" not in kind)
    shared_bytes = max(1.0, num_nodes) * estimate_shared_gib(config, bool(config.run.flow.gpus)) * 2**30
    return {**resources, "memory": max(0.0, resources["memory"] - shared_bytes)}


def needs_flow_pool(config: CurationConfig) -> bool:
    """Return whether the run needs flow workers, which is the case if it uses RAFT or SigLIP.

    Otherwise finishing a sample takes a tenth of a second, and the face worker does it.
    """
    return config.flow.model != "none" or config.face.encoder == "siglip"


def estimate_measure_worker_gib(config: CurationConfig) -> float:
    """Return the host memory in GiB of one worker of the measure pool."""
    return _WORKER_GIB / 2 + _CUDA_GIB + sum(measure.memory_gib for measure in list_pool_measures(config))


def size_face_pool(config: CurationConfig) -> FacePoolConfig:
    """Return the settings ``run.face``, with the memory limits raised for added measures and for a larger frame cache.

    A limit that the user has set is not changed.
    """
    pool = config.run.face
    extra_mib = round(_estimate_extra_face_gib(config) * 1024)

    # Beyond `memory_mib` a worker abandons its video, and beyond `recycle_mib` it is replaced after the video.
    unset_limits = {"memory_mib", "recycle_mib"} - pool.model_fields_set
    return pool.model_copy(update={name: getattr(pool, name) + extra_mib for name in unset_limits})


def _estimate_extra_face_gib(config: CurationConfig) -> float:
    """Return the GiB that a face worker needs for the added measures it runs, and for a frame cache above the default.

    *Added* measures (``own_measures``) are those from ``--measure`` or the section ``measures``. Each declares its
    memory.
    """
    frame_cache_gib = max(0, config.run.face.kept_mib - KEPT_MIB) / 1024
    return frame_cache_gib + sum(
        measure.memory_gib for measure in own_measures(config) if measure not in list_pool_measures(config)
    )


def count_measure_workers(config: CurationConfig, resources: Mapping[str, float]) -> int:
    """Return the number of workers in the measure pool, or 0 if no measure runs there.

    Unless the number is set, the pool gets all GPUs, or a quarter if another pool uses GPUs. It is also limited to one
    worker per CPU and to a quarter of the memory, but has at least one worker.

    Raises:
        UserError: If the number is not set, and the GPUs have no room for one worker of each pool.
    """
    run = config.run
    pool = config.run.measure
    if not list_pool_measures(config):
        return 0
    if pool.workers:
        return pool.workers
    num_gpus = resources.get("GPU", 0.0)
    other_pools_gpus = run.face.gpus + run.flow.gpus
    if not fits(num_gpus - other_pools_gpus, pool.gpus):
        raise UserError(
            f"one worker of each pool needs {pool.gpus + other_pools_gpus:g} GPU in all, but the cluster has {num_gpus:g}; "
            "lower run.measure.gpus or run.flow.gpus, add nodes, or set run.measure.workers to wait for nodes to join"
        )
    worker_limits = [fits(num_gpus / 4 if other_pools_gpus else num_gpus, pool.gpus), int(resources.get("CPU", 0.0))]
    worker_limits += (
        [fits(resources["memory"] / 4, estimate_measure_worker_gib(config) * 2**30)] if "memory" in resources else []
    )
    return max(1, min(worker_limits))


SAMPLE_MIB = 4
"""The estimated size of a finished sample in MiB, including face tokens. It is used only for budgets, such as when to
start a new block.
"""
_TYPICAL_SAMPLES_PER_CLIP = 4
"""The number of samples that is assumed for a video if ``window.most`` is no useful estimate."""
UNLIMITED_WINDOWS = 1000
"""The value of ``window.most`` from which it counts as unlimited, and says nothing about a video's number of samples."""


def estimate_samples_per_video(config: CurationConfig) -> int:
    """Return how many samples to budget memory for per unprocessed video.

    This is ``window.most``, but capped at a typical number with segments or with a limit that is not meant to be
    reached. Budgeting for such a limit would leave most workers idle.
    """
    max_windows = config.window.most
    return (
        min(max_windows, _TYPICAL_SAMPLES_PER_CLIP)
        if config.video.piece_s or max_windows >= UNLIMITED_WINDOWS
        else max_windows
    )
