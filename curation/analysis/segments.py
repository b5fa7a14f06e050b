"""Split a video into segments in which the frame size does not change, and choose the frames to analyse in each."""

from dataclasses import dataclass

from faceloom.curation.analysis.census_scan import CensusFrames
from faceloom.curation.analysis.sampling import Sampling, probe_statistics, sample, split_by_frame_size
from faceloom.curation.manifest.clips import Clip
from faceloom.video.config import VideoConfig
from faceloom.video.probe import Probe


@dataclass(frozen=True, eq=False)
class SourceSegment:
    """One segment of a video: a run of frames with one frame size.

    Attributes:
        probed: The properties of the source file, with the width and height of this segment.
        sampling: The frames to analyse.
        statistics: The statistics of the segment as a whole, such as its size and duration.
        skip_census: If the segment is skipped for lack of a usable face, the detections that show this. They are not
            stored with the segment.
    """

    probed: Probe
    sampling: Sampling
    statistics: dict[str, float]
    skip_census: CensusFrames | None = None

    @property
    def end_s(self) -> float:
        """When the segment's last frame ends, on the file's clock."""
        source_fps = self.statistics["source_fps"]
        return float(self.sampling.times_s[0] + self.sampling.duration_s + (1 / source_fps if source_fps else 0))


def split_into_segments(clip: Clip, probed: Probe, config: VideoConfig) -> list[SourceSegment]:
    """Return the segments of ``clip``, longest first. Most videos have one. The errors of :func:`sample` are passed on."""
    sampled = [
        (segment_probe, sample(segment_probe, segment_clip, config))
        for segment_probe, segment_clip in split_by_frame_size(probed, clip)
    ]
    return [
        SourceSegment(segment_probe, sampling, probe_statistics(segment_probe, clip, sampling))
        for segment_probe, sampling in sampled
    ]
