"""The memory to allow for a worker when pools are sized. docs/guides/building.md has the measurements."""

from faceloom.curation.config import CurationConfig, FacePoolConfig, _served, own_measures
from faceloom.curation.footage.video import KEPT_MIB

# A worker in GiB, and what each network adds. That of CUDA is a guess.
_WORKER, _TORCH, _RAFT, _SIGLIP, _CUDA = 1.0, 0.5, 0.5, 2.0, 1.0
_CHECKS = 0.25  # the small networks of a build


def worker_gib(config: CurationConfig, on_gpus: bool) -> tuple[float, float]:
    """The host memory of a face worker and of a flow worker."""
    face_torch = config.landmarks.backend == "smirk" or config.census.detector != "blazeface" or config.sound.syncnet
    checks = config.overlays.thorough or not {"company", "cover"}.isdisjoint(config.measures)
    raft, siglip = config.flow.model != "none", config.face.encoder == "siglip"
    networks = _TORCH * (raft or siglip) + _RAFT * raft + _SIGLIP * siglip + _CUDA * on_gpus
    measures = _added_gib(config) + _CUDA * bool(config.run.face.gpus)
    return _WORKER + max(_TORCH * face_torch, _CHECKS * checks) + measures, _WORKER / 2 + networks


def has_networks(config: CurationConfig) -> bool:
    """Whether finishing a sample runs RAFT or SigLIP. Otherwise it takes a tenth of a second, in the face worker."""
    return config.flow.model != "none" or config.face.encoder == "siglip"


def measure_gib(config: CurationConfig) -> float:
    """The host memory of a worker of the measure pool."""
    return _WORKER / 2 + _CUDA + sum(own.memory_gib for own in _served(config))


def face_pool(config: CurationConfig) -> FacePoolConfig:
    """``run.face``, with room for added measures and frames in those memory limits that the user has not set."""
    pool, mib = config.run.face, round(_added_gib(config) * 1024)
    names = {"memory_mib", "recycle_mib"} - pool.model_fields_set
    return pool.model_copy(update={name: getattr(pool, name) + mib for name in names})


def _added_gib(config: CurationConfig) -> float:
    frames = max(0, config.run.face.kept_mib - KEPT_MIB) / 1024
    return frames + sum(own.memory_gib for own in own_measures(config) if own not in _served(config))
