"""How long work takes on some hardware. The pools work at the same time, so the busiest resource sets their pace."""

import math
from collections.abc import Mapping
from dataclasses import dataclass

from faceloom.building._forecast.footage import FootageSize
from faceloom.building._forecast.overhead import BuildOverhead
from faceloom.building._forecast.work import WorkEstimate
from faceloom.building._hardware import ClusterHardware
from faceloom.curation.config import RunConfig
from faceloom.curation.preflight import PoolSizes

CORES_LABEL = "cores"
GPUS_LABEL = "GPUs"
LONGEST_PIECE_LABEL = "the longest piece"
FACE = "face workers"
FLOW = "flow workers"
MEASURE_WORKERS_LABEL = "measure workers"


@dataclass(frozen=True)
class WallTimeEstimate:
    """Seconds on the clock."""

    busy_s: Mapping[str, float]
    """What curation would take if only this resource counted."""
    export_s: float
    added_s: Mapping[str, float]
    """All other parts, by name."""

    @property
    def bottleneck(self) -> str:
        """Of curation."""
        return max(self.busy_s, key=self.busy_s.__getitem__)

    @property
    def curation_s(self) -> float:
        """From the first clip to the last."""
        return self.busy_s[self.bottleneck]

    @property
    def seconds(self) -> float:
        """Of the whole build."""
        return self.curation_s + self.export_s + sum(self.added_s.values())


def estimate_wall_time(
    work: WorkEstimate,
    footage: FootageSize,
    hardware: ClusterHardware,
    run: RunConfig,
    sizes: PoolSizes,
    overhead: BuildOverhead,
) -> WallTimeEstimate:
    """Pools that were given more workers than ``hardware`` holds count as if nodes had joined for them."""
    pools = (sizes.face, run.face.gpus), (sizes.flow, run.flow.gpus), (sizes.measure, run.measure.gpus)
    # A worker uses one GPU at most, and Ray fills one GPU after the other.
    of_face, of_flow, of_measure = (workers * min(1.0, share) for workers, share in pools)
    for_whisper = of_measure or of_face
    gpu_s = work.flow_gpu_s + work.whisper_gpu_s
    loads = (work.flow_gpu_s, of_flow), (work.whisper_gpu_s, for_whisper), (gpu_s, of_flow + for_whisper)
    cores = max(hardware.total("CPU"), sizes.face * run.face.cpus + sizes.flow * run.flow.cpus, 1.0)
    face_s = work.face_s + work.whisper_gpu_s
    at_once = max(1.0, work.samples)
    face_s += 0.0 if sizes.flow else work.flow_s
    busy_s = {
        # CUDA keeps a core busy while it waits.
        CORES_LABEL: (work.face_s + work.flow_s + work.ray_s + gpu_s) / cores,
        GPUS_LABEL: max((seconds / math.ceil(gpus) for seconds, gpus in loads if seconds), default=0.0),
        FACE: face_s / sizes.face,
        FLOW: (work.flow_s + work.flow_gpu_s) / min(sizes.flow, at_once) if sizes.flow else 0.0,
        MEASURE_WORKERS_LABEL: work.whisper_gpu_s / sizes.measure if sizes.measure else 0.0,
        LONGEST_PIECE_LABEL: face_s * footage.longest_s / footage.seconds,
        **overhead.busy_s,
    }
    used = {name: seconds for name, seconds in busy_s.items() if seconds}
    return WallTimeEstimate(
        used, work.export_s / min(cores, at_once), {"start and end": work.fixed_s, **overhead.added_s}
    )
