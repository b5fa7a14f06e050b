"""Chooses which frames of a clip are analysed."""

from dataclasses import dataclass, replace

import numpy as np

from faceloom.curation.footage.containers import MAX_FRAMES
from faceloom.curation.footage.seeking import SAME_INSTANT_S
from faceloom.curation.footage.video import (
    OversizedVideoError,
    Probe,
    SpanError,
    VideoConfig,
    _part_at,
    analysis_fps,
    in_span,
    sample_indices,
)
from faceloom.curation.manifest.clips import Clip
from faceloom.shards.schema import FRAMES


@dataclass(frozen=True)
class Sampling:
    """The frames to analyse: ``indices[T]`` into the source's frames, shown at ``times_s[T]``, sampled at ``fps``.

    ``duration_s`` is the time from the clip's first to its last frame, counting all frames and not only the sampled ones.
    """

    indices: np.ndarray
    times_s: np.ndarray
    fps: float
    duration_s: float

    def _span_s(self, start: int, stop: int, source_fps: float) -> float:
        """The time from the first to the last of these frames. If they are all that the clip has, to its very last frame."""
        half = 0.5 / source_fps if source_fps else 0.0
        is_all = stop - start > int((self.duration_s + half) * self.fps + 1e-9)
        return self.duration_s if is_all else float(self.times_s[stop - 1] - self.times_s[start])


def sample(probed: Probe, clip: Clip, config: VideoConfig) -> Sampling:
    """The frames of ``clip`` to analyse.

    Raises :class:`faceloom.curation.footage.video.SpanError` if the video does not have the clip's span, and
    :class:`faceloom.curation.footage.video.OversizedVideoError` if the span is too long to sample.
    """
    span = in_span(probed.pts_s, clip.t0_s, clip.t1_s)
    if not len(span):
        raise SpanError(
            f"the span [{clip.t0_s}, {clip.t1_s}) s lies outside {clip.path}, which lasts {probed.duration_s:.2f} s; "
            "correct the manifest"
        )
    times = probed.pts_s[span]
    half = 0.5 / probed.fps if probed.fps else 0.0
    duration_s = float(times[-1] - times[0])
    fps = analysis_fps(duration_s, FRAMES, config, half)
    if duration_s * fps > MAX_FRAMES:
        raise OversizedVideoError(
            f"the frame times of {clip.path} span {duration_s / 3600:.0f} hours; re-encode it or correct the manifest's span"
        )
    chosen = span[sample_indices(times, fps)]
    return Sampling(chosen, probed.pts_s[chosen], fps, duration_s)


def _split_by_frame_size(probed: Probe, clip: Clip) -> list[tuple[Probe, Clip]]:
    """The spans of ``clip`` in which the size does not change, the longest first, each with a probe of that size."""
    if len(probed.parts) < 2 or not len(span := in_span(probed.pts_s, clip.t0_s, clip.t1_s)):
        return [(probed, clip)]
    times_s = probed.pts_s - probed.pts_s[0]
    pieces = np.split(span, [part.start - span[0] for part in probed.parts if span[0] < part.start <= span[-1]])
    result = []
    for frames in sorted(pieces, key=lambda frames: times_s[frames[0]] - times_s[frames[-1]]):
        part = _part_at(probed, frames[0])
        within = replace(clip, t0_s=float(times_s[frames[0]]), t1_s=float(times_s[frames[-1]]) + SAME_INSTANT_S)
        result.append((replace(probed, width=part.width, height=part.height), within))
    return result


def pixels_in_span(probed: Probe, clip: Clip) -> int:
    """Number of pixels in all frames of ``clip``, analysed or not, because all must be decoded."""
    parts = _split_by_frame_size(probed, clip)
    return sum(len(in_span(part.pts_s, span.t0_s, span.t1_s)) * part.width * part.height for part, span in parts)


def probe_statistics(probed: Probe, clip: Clip, sampling: Sampling) -> dict[str, float]:
    """The statistics that are known before any frame is analysed."""
    repeats = np.diff(sampling.indices) == 0
    return {
        "duplicate": float(clip.duplicate_of is not None),
        "width_px": float(probed.width),
        "height_px": float(probed.height),
        "source_fps": probed.fps,
        "duration_s": sampling.duration_s,
        "analysis_fps": sampling.fps,
        "repeated_share": float(repeats.mean()) if len(repeats) else 0.0,
    }
