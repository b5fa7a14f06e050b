"""Convert an estimate of a build's work into wall-clock time on given hardware.

The pools of workers run concurrently, so the busiest resource determines the time of curation.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass

from faceloom.builder.forecast.footage import FootageSize
from faceloom.builder.forecast.overhead import BuildOverhead
from faceloom.builder.forecast.work import WorkEstimate
from faceloom.curation.config import RunConfig
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.planning.pools import PoolSizes

CORES_LABEL = "cores"
GPUS_LABEL = "GPUs"
LONGEST_SEGMENT_LABEL = "the longest segment"
FACE = "face workers"
"""The label of the face pool in :attr:`WallTimeEstimate.busy_s`."""
FLOW = "flow workers"
"""The label of the flow pool in :attr:`WallTimeEstimate.busy_s`."""
MEASURE_WORKERS_LABEL = "measure workers"


@dataclass(frozen=True)
class WallTimeEstimate:
    """The estimated duration of a build and its phases, in wall-clock seconds."""

    busy_s: Mapping[str, float]
    """For each resource that is used, how long curation would take if only that resource limited it."""
    export_s: float
    added_s: Mapping[str, float]
    """The time of each part other than curation and export, by its label."""

    @property
    def bottleneck(self) -> str:
        """The label of the resource that limits curation."""
        return max(self.busy_s, key=self.busy_s.__getitem__)

    @property
    def curation_s(self) -> float:
        """The duration of curation, from the first video to the last."""
        return self.busy_s[self.bottleneck]

    @property
    def seconds(self) -> float:
        """The duration of the whole build."""
        return self.curation_s + self.export_s + sum(self.added_s.values())


def estimate_wall_time(
    work: WorkEstimate,
    footage: FootageSize,
    hardware: ClusterHardware,
    run: RunConfig,
    sizes: PoolSizes,
    overhead: BuildOverhead,
) -> WallTimeEstimate:
    """Estimate how long a build takes, and how busy each resource is.

    If the pools have more workers than the hardware can hold, the estimate assumes that nodes have joined for them.

    Args:
        work: The total seconds of one core that each kind of work takes, or of one GPU if the name says so.
        run: Says how many CPUs and GPUs one worker of each pool reserves. These may be fractions.
        sizes: The number of workers in each pool.
        overhead: The time of everything but the workers' computation. Its ``busy_s`` runs concurrently with them, and
            its ``added_s`` comes on top.
    """
    pools = (sizes.face, run.face.gpus), (sizes.flow, run.flow.gpus), (sizes.measure, run.measure.gpus)
    # A worker uses one GPU at most, and Ray fills one GPU after the other.
    face_gpus, flow_gpus, measure_gpus = (
        num_workers * min(1.0, gpus_per_worker) for num_workers, gpus_per_worker in pools
    )

    # Whisper runs on the measure workers' GPUs, or else on the face workers'. Each load is a pair (seconds, GPUs): for
    # flow, for Whisper, and for both together.
    whisper_gpus = measure_gpus or face_gpus
    gpu_s = work.flow_gpu_s + work.whisper_gpu_s
    gpu_loads = (work.flow_gpu_s, flow_gpus), (work.whisper_gpu_s, whisper_gpus), (gpu_s, flow_gpus + whisper_gpus)

    num_cores = max(hardware.total("CPU"), sizes.face * run.face.cpus + sizes.flow * run.flow.cpus, 1.0)

    # Whisper's GPU time counts for the face workers too. Work that is done per sample cannot occupy more workers than
    # there are samples.
    face_s = work.face_s + work.whisper_gpu_s
    max_parallel = max(1.0, work.samples)
    # Without a flow pool, the face workers do its work too.
    face_s += 0.0 if sizes.flow else work.flow_s
    busy_s = {
        # CUDA keeps a core busy while it waits.
        CORES_LABEL: (work.face_s + work.flow_s + work.ray_s + gpu_s) / num_cores,
        GPUS_LABEL: max((seconds / math.ceil(gpus) for seconds, gpus in gpu_loads if seconds), default=0.0),
        FACE: face_s / sizes.face,
        FLOW: (work.flow_s + work.flow_gpu_s) / min(sizes.flow, max_parallel) if sizes.flow else 0.0,
        MEASURE_WORKERS_LABEL: work.whisper_gpu_s / sizes.measure if sizes.measure else 0.0,
        # One worker processes a whole segment, so curation takes at least as long as the longest one.
        LONGEST_SEGMENT_LABEL: face_s * footage.longest_s / footage.seconds,
        **overhead.busy_s,
    }
    nonzero_busy_s = {name: seconds for name, seconds in busy_s.items() if seconds}
    return WallTimeEstimate(
        nonzero_busy_s,
        work.export_s / min(num_cores, max_parallel),
        {"startup and shutdown": work.fixed_s, **overhead.added_s},
    )
