"""The memory to allow for a worker when pools are sized. docs/guides/building.md has the measurements."""

from collections.abc import Mapping

from faceloom.curation.config import CurationConfig, FacePoolConfig, _list_pool_measures, own_measures
from faceloom.curation.face_tokens._face_tokens import _is_memory_mapped
from faceloom.curation.footage.video import KEPT_MIB

# A worker in GiB, and what each network adds. That of CUDA is a guess.
_WORKER = 1.0
_TORCH = 0.5
_RAFT = 0.5
_SIGLIP = 2.0
_CUDA = 1.0
_MAPPED = 1.75  # the part of _SIGLIP that is weights
_CHECKS = 0.25  # the small networks of a build


def estimate_worker_gib(config: CurationConfig, on_gpus: bool) -> tuple[float, float]:
    """The host memory of a face worker and of a flow worker, without :func:`estimate_shared_gib`."""
    face_torch = config.landmarks.backend == "smirk" or config.census.detector != "blazeface" or config.sound.syncnet
    checks = config.overlays.thorough or not {"company", "cover"}.isdisjoint(config.measures)
    raft = config.flow.model != "none"
    siglip = config.face.encoder == "siglip"
    shared = estimate_shared_gib(config, on_gpus)
    # A worker runs one network at a time, so they use the same memory for their activations.
    networks = max(_RAFT * raft, _SIGLIP - shared) if shared else _RAFT * raft + _SIGLIP * siglip
    networks += _TORCH * (raft or siglip) + _CUDA * on_gpus
    measures = _added_gib(config) + _CUDA * bool(config.run.face.gpus)
    return _WORKER + max(_TORCH * face_torch, _CHECKS * checks) + measures, _WORKER / 2 + networks


def estimate_shared_gib(config: CurationConfig, on_gpus: bool) -> float:
    """The memory that all flow workers of a node share: on CPUs, the weights of a SigLIP whose files have float32."""
    return (
        _MAPPED
        if config.face.encoder == "siglip" and not on_gpus and _is_memory_mapped(config.face.siglip_model)
        else 0.0
    )


def subtract_shared_memory(config: CurationConfig, resources: Mapping[str, float]) -> dict[str, float]:
    """Ray's totals ``resources``, without the memory that the flow workers of each node share."""
    if "memory" not in resources:
        return dict(resources)
    # Each node has one unit of a resource that is named for its address, and the head has a second one.
    nodes = sum(units for kind, units in resources.items() if kind.startswith("node:") and "__" not in kind)
    shared = max(1.0, nodes) * estimate_shared_gib(config, bool(config.run.flow.gpus)) * 2**30
    return {**resources, "memory": max(0.0, resources["memory"] - shared)}


def needs_flow_pool(config: CurationConfig) -> bool:
    """Whether finishing a sample runs RAFT or SigLIP. Otherwise it takes a tenth of a second, in the face worker."""
    return config.flow.model != "none" or config.face.encoder == "siglip"


def estimate_measure_worker_gib(config: CurationConfig) -> float:
    """The host memory of a worker of the measure pool."""
    return _WORKER / 2 + _CUDA + sum(own.memory_gib for own in _list_pool_measures(config))


def size_face_pool(config: CurationConfig) -> FacePoolConfig:
    """``run.face``, with room for added measures and frames in those memory limits that the user has not set."""
    pool = config.run.face
    mib = round(_added_gib(config) * 1024)
    names = {"memory_mib", "recycle_mib"} - pool.model_fields_set
    return pool.model_copy(update={name: getattr(pool, name) + mib for name in names})


def _added_gib(config: CurationConfig) -> float:
    frames = max(0, config.run.face.kept_mib - KEPT_MIB) / 1024
    return frames + sum(own.memory_gib for own in own_measures(config) if own not in _list_pool_measures(config))
