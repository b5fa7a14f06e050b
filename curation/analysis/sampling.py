"""Choose the frames of a video that are analysed, and compute the statistics that need no decoding.

A :class:`Probe` describes a video file. Its ``pts_s`` holds the time of every frame on the file's clock, and its
``parts`` are the runs of frames that have one size. The times of a :class:`Clip` count from the file's first frame.
"""

from dataclasses import dataclass, replace

import numpy as np

from faceloom.curation.manifest.clips import Clip
from faceloom.shards.schema import FRAMES
from faceloom.video.config import VideoConfig
from faceloom.video.containers import MAX_FRAMES
from faceloom.video.errors import OversizedVideoError, SpanError
from faceloom.video.frame_times import analysis_fps, in_span, sample_indices
from faceloom.video.probe import Probe, find_size_span
from faceloom.video.seeking import SAME_INSTANT_S


@dataclass(frozen=True)
class Sampling:
    """The T frames of a video that are analysed.

    Attributes:
        indices: Their indices among the source's frames, ``[T]``. A slow source repeats some.
        times_s: Their presentation times on the file's clock, ``[T]``.
        fps: The rate at which they were sampled.
        duration_s: The time from the video's first to its last frame, counting all frames and not only the sampled
            ones.
    """

    indices: np.ndarray
    times_s: np.ndarray
    fps: float
    duration_s: float

    def span_s(self, start: int, stop: int, source_fps: float) -> float:
        """Return the time from the first to the last of the sampled frames ``start`` to ``stop`` (exclusive).

        If these are all of the video's sampled frames, count up to its very last source frame instead.
        """
        half_frame_s = 0.5 / source_fps if source_fps else 0.0

        # Sampling the whole video gives one frame more than this number of intervals.
        covers_clip = stop - start > int((self.duration_s + half_frame_s) * self.fps + 1e-9)
        return self.duration_s if covers_clip else float(self.times_s[stop - 1] - self.times_s[start])


def sample(probed: Probe, clip: Clip, config: VideoConfig) -> Sampling:
    """Choose the frames of ``clip`` to analyse.

    Raises:
        SpanError: If the file has no frame in the entry's time span.
        OversizedVideoError: If the span is too long to sample.
    """
    span_indices = in_span(probed.pts_s, clip.t0_s, clip.t1_s)
    if not len(span_indices):
        raise SpanError(
            f"the segment [{clip.t0_s}, {clip.t1_s}) s is outside {clip.path}, which lasts {probed.duration_s:.2f} s; "
            "correct the manifest"
        )
    times_s = probed.pts_s[span_indices]
    half_frame_s = 0.5 / probed.fps if probed.fps else 0.0
    duration_s = float(times_s[-1] - times_s[0])

    # The rate is ``config.fps``, or a little more if a short video can then fill the ``FRAMES`` frames of a sample.
    fps = analysis_fps(duration_s, FRAMES, config, half_frame_s)
    if duration_s * fps > MAX_FRAMES:
        raise OversizedVideoError(
            f"the timestamps of {clip.path} span {duration_s / 3600:.0f} hours; re-encode it, or correct the time "
            "range in the manifest"
        )
    sampled_indices = span_indices[sample_indices(times_s, fps)]
    return Sampling(sampled_indices, probed.pts_s[sampled_indices], fps, duration_s)


def split_by_frame_size(probed: Probe, clip: Clip) -> list[tuple[Probe, Clip]]:
    """Split ``clip`` where its frame size changes. Return the probe and the time span of each run, longest first."""
    if len(probed.parts) < 2 or not len(span_indices := in_span(probed.pts_s, clip.t0_s, clip.t1_s)):
        return [(probed, clip)]
    times_s = probed.pts_s - probed.pts_s[0]
    frame_runs = np.split(
        span_indices,
        [
            size_span.start - span_indices[0]
            for size_span in probed.parts
            if span_indices[0] < size_span.start <= span_indices[-1]
        ],
    )
    result = []

    # The key is the negated duration, which puts the longest run first.
    for frames in sorted(frame_runs, key=lambda frames: times_s[frames[0]] - times_s[frames[-1]]):
        size_span = find_size_span(probed, frames[0])

        # The end of a time span is exclusive, so it is placed just after the last frame.
        segment_clip = replace(clip, t0_s=float(times_s[frames[0]]), t1_s=float(times_s[frames[-1]]) + SAME_INSTANT_S)
        result.append((replace(probed, width=size_span.width, height=size_span.height), segment_clip))
    return result


def pixels_in_span(probed: Probe, clip: Clip) -> int:
    """Return the number of pixels in all frames of ``clip``.

    Frames that are not analysed count too, because they are decoded.
    """
    segments = split_by_frame_size(probed, clip)
    return sum(
        len(in_span(segment_probe.pts_s, segment_clip.t0_s, segment_clip.t1_s))
        * segment_probe.width
        * segment_probe.height
        for segment_probe, segment_clip in segments
    )


def probe_statistics(probed: Probe, clip: Clip, sampling: Sampling) -> dict[str, float]:
    """Return the statistics that are known before any frame is analysed, such as size, frame rate and duration."""
    is_repeat = np.diff(sampling.indices) == 0
    return {
        "duplicate": float(clip.duplicate_of is not None),
        "width_px": float(probed.width),
        "height_px": float(probed.height),
        "source_fps": probed.fps,
        "duration_s": sampling.duration_s,
        "analysis_fps": sampling.fps,
        "repeated_share": float(is_repeat.mean()) if len(is_repeat) else 0.0,
    }
