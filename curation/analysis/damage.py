"""Salvage a video from a damaged file, by separating its damaged time spans from the intact ones.

Each damaged span becomes a segment of its own, marked with the statistic ``damaged``.

Some damage shows only during decoding. To avoid decoding clean footage twice, the analysis borrows the frames that the
damage inspection decodes, and starts again if the inspection finds damage.

A video's ``t0_s`` and ``t1_s`` count from the file's first frame, whereas damaged spans are on the file's clock.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from faceloom.curation.analysis.sampling import Sampling, probe_statistics
from faceloom.curation.analysis.segments import SourceSegment, split_into_segments
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.store.tables import DAMAGE_TABLE, SEGMENTS
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.video.config import VideoConfig
from faceloom.video.damage.decoding import DamageInspection
from faceloom.video.damage.packets import Span
from faceloom.video.frame_times import in_span
from faceloom.video.probe import MAX_VIDEO_HOURS, Probe, probe
from faceloom.video.seeking import SAME_INSTANT_S


class DamageSplitter:
    """Splits one video into its intact and its damaged segments.

    Its methods, and the constructor, pass on the errors of :func:`split_into_segments`.

    Args:
        store: Supplies the damaged spans that an earlier build found, and receives those of this one.
        clock: Records the time that the search for damage takes, as the step ``probe``.
    """

    def __init__(self, clip: Clip, probed: Probe, config: VideoConfig, store: AnalysisStore, clock: StepClock) -> None:
        self._clip = clip
        self._config = config
        self._store = store
        self._clock = clock
        self._store_key = [clip.t0_s, clip.t1_s]
        with clock.step("probe"):
            # Only a probe that was made with ``salvage`` has the index of packets and their damage. Keep what is known
            # about the audio, which may come from a separate file.
            if probed.packets is None:
                probed = replace(
                    probe(probed.path, salvage=True), has_audio=probed.has_audio, audio_file=probed.audio_file
                )
            assert probed.packets is not None
            stored_spans = store.peek(DAMAGE_TABLE, self._store_key)
            self._spans = probed.packets.find_damaged_spans() if stored_spans is None else stored_spans
            self._intact, self._damaged = _split_at_damage(clip, probed, self._spans, config)
        self._probed = probed

        # The packets do not reveal all damage, so the frames must be inspected too.
        self._inspection: DamageInspection | None = None
        if stored_spans is None and self._intact and clip.duplicate_of is None:
            frame_indices = in_span(probed.pts_s, clip.t0_s, clip.t1_s)
            self._inspection = DamageInspection(probed, int(frame_indices[0]), int(frame_indices[-1]))

    @property
    def sole_segment(self) -> SourceSegment | None:
        """The video as one segment, or None if it has several or is known to be damaged."""
        return self._intact[0] if len(self._intact) == 1 and not self._damaged else None

    @property
    def is_inspected(self) -> bool:
        """Whether the video needs no inspection, for example because an earlier build has stored its result."""
        return self._inspection is None

    def lend_clean_segment(self) -> SourceSegment | None:
        """Return the video as one segment whose frames are borrowed from the inspection, if it looks clean so far.

        Reading that segment raises :class:`VideoError` where the inspection meets damage. Its analysis is valid only if
        :meth:`confirm_clean` agrees. Returns None if there is nothing to inspect, if the video has damaged segments or
        several intact ones, or if the store has the segments of an earlier build.
        """
        if (
            self._inspection is None
            or (segment := self.sole_segment) is None
            or self._store.list_earlier_results(SEGMENTS)
        ):
            return None
        return replace(segment, probed=replace(segment.probed, supply_frames=self._inspection.lend_frames))

    def confirm_clean(self) -> bool:
        """Finish inspecting the result of :meth:`lend_clean_segment`, and return whether it is clean. If so, store that."""
        assert self._inspection is not None
        with self._clock.step("probe"):
            self._inspection.finish()
        if self._inspection.has_found_damage:
            return False
        self._store.record_result(DAMAGE_TABLE, self._store_key, [])
        return True

    def split(self) -> tuple[list[SourceSegment], list[SourceSegment]]:
        """Finish the inspection, if there is one, and return the intact segments, longest first, and the damaged ones."""
        if self._inspection is not None:
            with self._clock.step("probe"):
                self._spans = self._inspection.finish()
                self._intact, self._damaged = _split_at_damage(self._clip, self._probed, self._spans, self._config)
        return self._intact, self._damaged

    def record_damage(self) -> None:
        """Store the damaged spans that :meth:`split` used, except for a duplicate video, which is not inspected."""
        if self._clip.duplicate_of is None:
            spans = _clamp_spans_to_clip(self._spans, self._clip, self._probed)
            self._store.record_result(DAMAGE_TABLE, self._store_key, spans)


def _clamp_spans_to_clip(spans: Sequence[Span], clip: Clip, probed: Probe) -> list[Span]:
    """Return the portions of ``spans`` that lie within ``clip``, in seconds on the file's clock.

    As for intact segments, a frame belongs to the video in which it begins.
    """
    assert probed.packets is not None
    pts_s = probed.pts_s
    step_s = probed.packets.step_s  # The usual time between two frames.

    def snap_to_next_frame(offset_s: float) -> float:
        """Convert an offset from the first frame to the file's clock, and round it up to a frame if one is near."""
        time_s = float(pts_s[0]) + offset_s
        next_s = pts_s[np.searchsorted(pts_s, time_s - 1e-6) :][:1]
        return float(next_s[0]) if len(next_s) and next_s[0] < time_s + 1.5 * step_s else time_s

    first_s = snap_to_next_frame(clip.t0_s)
    end_s = snap_to_next_frame(np.inf if clip.t1_s is None else clip.t1_s)
    clamped_spans = ((max(start_s, first_s), min(stop_s, end_s)) for start_s, stop_s in spans)
    return [(start_s, stop_s) for start_s, stop_s in clamped_spans if stop_s - start_s > SAME_INSTANT_S]


def _split_at_damage(
    clip: Clip, probed: Probe, spans: Sequence[Span], config: VideoConfig
) -> tuple[list[SourceSegment], list[SourceSegment]]:
    """Return the intact segments of ``clip``, longest first, and one segment for each of the damaged ``spans`` within it."""
    spans = _clamp_spans_to_clip(spans, clip, probed)

    # Between the video's start and end, the edges alternate: each even one begins an intact span, and the next ends it.
    edges_s: list[Any] = [clip.t0_s, *(np.ravel(spans) - probed.pts_s[0]).tolist(), clip.t1_s]
    intact_clips = [replace(clip, t0_s=t0_s, t1_s=t1_s) for t0_s, t1_s in zip(edges_s[::2], edges_s[1::2], strict=True)]
    nonempty_clips = [
        intact_clip
        for intact_clip in intact_clips
        if not spans or len(in_span(probed.pts_s, intact_clip.t0_s, intact_clip.t1_s))
    ]
    intact = [segment for intact_clip in nonempty_clips for segment in split_into_segments(intact_clip, probed, config)]
    damaged = [_make_damaged_segment(clip, probed, span, config.fps) for span in spans]

    # Collect the times of the first and the last frame of every segment. Their range is the duration of the whole
    # video.
    ends_s = [
        segment.sampling.times_s[0] + offset_s
        for segment in intact + damaged
        for offset_s in (0, segment.sampling.duration_s)
    ]
    for segment in intact + damaged:
        segment.statistics["damaged"] = float(segment in damaged)
        # Report the whole video's duration, so that a short remainder counts as a short shot, not as a short video.
        if damaged:
            segment.statistics["duration_s"] = float(np.ptp(ends_s))
    return sorted(intact, key=lambda segment: -segment.sampling.duration_s) if damaged else intact, damaged


def _make_damaged_segment(clip: Clip, probed: Probe, span: Span, fps: float) -> SourceSegment:
    """Create the segment for a damaged span.

    Its frames may be missing from the file, so it gets the times at which they would be analysed at ``fps``.
    """
    seconds = min(span[1] - span[0], MAX_VIDEO_HOURS * 3600)  # A damaged header can state any length.
    times_s = span[0] + np.arange(0, seconds, 1 / fps)
    indices = np.searchsorted(probed.pts_s, times_s).clip(max=len(probed.pts_s) - 1)

    # A sampling's duration ends where its last frame begins, so one source frame is subtracted.
    sampling = Sampling(indices, times_s, fps, seconds - (1 / probed.fps if probed.fps else 0))
    return SourceSegment(probed, sampling, probe_statistics(probed, clip, sampling))
