"""Salvage a clip from a damaged file, by separating its damaged time spans from the intact ones.

A *part* is a run of frames that is processed as a unit. Each damaged span becomes a part of its own, marked with the
statistic ``damaged``. The *store* is the cache of a clip's analysis results.

Some damage shows only during decoding. To avoid decoding clean footage twice, the analysis borrows the frames that the
damage inspection decodes, and starts again if the inspection finds damage.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TypeVar

import numpy as np

from faceloom.curation._analyse.parts import SourceSegment, split_into_segments
from faceloom.curation._analyse.sampling import Sampling, probe_statistics
from faceloom.curation._analyse.store import AnalysisStore
from faceloom.curation._analyse.tables import DAMAGE_TABLE, PARTS
from faceloom.curation._clock import StepClock
from faceloom.curation.footage._damage.decoding import DamageInspection
from faceloom.curation.footage._damage.packets import Span
from faceloom.curation.footage.seeking import SAME_INSTANT_S
from faceloom.curation.footage.video import _MAX_CLIP_HOURS, Probe, VideoConfig, VideoError, in_span, probe
from faceloom.curation.manifest.clips import Clip

T = TypeVar("T")


def process_with_salvage(
    clip: Clip,
    probed: Probe,
    config: VideoConfig,
    store: AnalysisStore,
    clock: StepClock,
    decide: Callable[[Sequence[SourceSegment], Sequence[SourceSegment]], T],
) -> T:
    """Split ``clip`` into intact and damaged parts, and return the result of ``decide(intact, damaged)``.

    ``decide`` is called a second time if the first call fails to decode or damage is found meanwhile. The damaged spans
    are saved in ``store``, unless the clip is a duplicate. The errors of :func:`split_into_segments` are passed on.
    """
    inputs = [clip.t0_s, clip.t1_s]
    with clock.step("probe"):
        if probed._packets is None:
            probed = replace(
                probe(probed.path, salvage=True), has_audio=probed.has_audio, _audio_file=probed._audio_file
            )
        assert probed._packets is not None
        stored_spans = store.peek(DAMAGE_TABLE, inputs)
        damaged_spans = probed._packets.find_damaged_spans() if stored_spans is None else stored_spans
        intact, damaged = _split_at_damage(clip, probed, damaged_spans, config)

    # The packets do not reveal all damage, so the frames must be inspected too.
    if stored_spans is None and intact and clip.duplicate_of is None:
        frame_indices = in_span(probed.pts_s, clip.t0_s, clip.t1_s)
        inspection = DamageInspection(probed, int(frame_indices[0]), int(frame_indices[-1]))

        # The clip looks clean so far. Analyse it on the inspection's frames, and keep the result if it is clean.
        if len(intact) == 1 and not damaged and not store.list_earlier_results(PARTS):
            with suppress(VideoError):  # The borrowed frames end at the damage, which raises this error.
                result = decide(
                    [replace(intact[0], probed=replace(intact[0].probed, _lend=inspection.lend_frames))], []
                )
                with clock.step("probe"):
                    inspection.finish()
                if not inspection.has_found_damage:
                    store.record_result(DAMAGE_TABLE, inputs, [])
                    return result
            store.clear()
        with clock.step("probe"):
            damaged_spans = inspection.finish()
            intact, damaged = _split_at_damage(clip, probed, damaged_spans, config)

    result = decide(intact, damaged)
    if clip.duplicate_of is None:
        store.record_result(DAMAGE_TABLE, inputs, _clamp_spans_to_clip(damaged_spans, clip, probed))
    return result


def _clamp_spans_to_clip(spans: Sequence[Span], clip: Clip, probed: Probe) -> list[Span]:
    """Return the portions of ``spans`` that lie within ``clip``, in seconds on the file's clock.

    As for intact parts, a frame belongs to the clip in which it begins.
    """
    assert probed._packets is not None
    pts_s = probed.pts_s
    step_s = probed._packets.step_s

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
    """Return the intact parts of ``clip``, longest first, and one part for each of the damaged ``spans`` within it."""
    spans = _clamp_spans_to_clip(spans, clip, probed)
    edges_s = [clip.t0_s, *(np.ravel(spans) - probed.pts_s[0]).tolist(), clip.t1_s]
    intact_clips = [replace(clip, t0_s=t0_s, t1_s=t1_s) for t0_s, t1_s in zip(edges_s[::2], edges_s[1::2], strict=True)]
    nonempty_clips = [
        intact_clip
        for intact_clip in intact_clips
        if not spans or len(in_span(probed.pts_s, intact_clip.t0_s, intact_clip.t1_s))
    ]
    intact = [part for intact_clip in nonempty_clips for part in split_into_segments(intact_clip, probed, config)]
    damaged = [_make_damaged_part(clip, probed, span, config.fps) for span in spans]
    ends_s = [
        part.sampling.times_s[0] + offset_s for part in intact + damaged for offset_s in (0, part.sampling.duration_s)
    ]
    for part in intact + damaged:
        part.statistics["damaged"] = float(part in damaged)
        # Report the whole clip's duration, so that a short remainder counts as a short shot, not as a short clip.
        if damaged:
            part.statistics["duration_s"] = float(np.ptp(ends_s))
    return sorted(intact, key=lambda part: -part.sampling.duration_s) if damaged else intact, damaged


def _make_damaged_part(clip: Clip, probed: Probe, span: Span, fps: float) -> SourceSegment:
    """Create the part for a damaged span.

    Its frames may be missing from the file, so it gets the times at which they would be analysed at ``fps``.
    """
    seconds = min(span[1] - span[0], _MAX_CLIP_HOURS * 3600)  # A damaged header can state any length.
    times_s = span[0] + np.arange(0, seconds, 1 / fps)
    indices = np.searchsorted(probed.pts_s, times_s).clip(max=len(probed.pts_s) - 1)
    sampling = Sampling(indices, times_s, fps, seconds - (1 / probed.fps if probed.fps else 0))
    return SourceSegment(probed, sampling, probe_statistics(probed, clip, sampling))
