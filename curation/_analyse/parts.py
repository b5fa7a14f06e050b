"""The parts of a clip, in which the size of its frames does not change, and the frames to analyse in each."""

from dataclasses import dataclass

from faceloom.curation._analyse.sampling import Sampling, _split_by_frame_size, probe_statistics, sample
from faceloom.curation.footage.video import Probe, VideoConfig
from faceloom.curation.manifest.clips import Clip


@dataclass(frozen=True, eq=False)
class SourceSegment:
    """The frames ``sampling`` of the file ``probed``, which has their size, and the ``statistics`` that need no frame."""

    probed: Probe
    sampling: Sampling
    statistics: dict[str, float]

    @property
    def end_s(self) -> float:
        """When the last frame ends, on the clock of the sampled frames."""
        source_fps = self.statistics["source_fps"]
        return float(self.sampling.times_s[0] + self.sampling.duration_s + (1 / source_fps if source_fps else 0))


def split_into_segments(clip: Clip, probed: Probe, config: VideoConfig) -> list[SourceSegment]:
    """The parts of ``clip``, the longest first. Most have one. Raises the errors of :func:`sample`."""
    sampled = [(own, sample(own, span, config)) for own, span in _split_by_frame_size(probed, clip)]
    return [SourceSegment(own, sampling, probe_statistics(own, clip, sampling)) for own, sampling in sampled]
