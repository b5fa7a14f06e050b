"""Decides a clip without its damaged seconds, which become parts of their own.

Clean footage is not decoded for this: the analysis borrows the frames of the inspection, and begins again if there is damage.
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
    """What ``decide`` makes of the whole parts of ``clip`` and of its damaged ones. It may be called twice.

    Raises the errors of :func:`split_into_segments`.
    """
    inputs = [clip.t0_s, clip.t1_s]
    with clock.step("probe"):
        if probed._packets is None:
            probed = replace(
                probe(probed.path, salvage=True), has_audio=probed.has_audio, _audio_file=probed._audio_file
            )
        assert probed._packets is not None
        stored = store.peek(DAMAGE_TABLE, inputs)
        spans = probed._packets.find_damaged_spans() if stored is None else stored
        whole, damaged = _split(clip, probed, spans, config)
    if stored is None and whole and clip.duplicate_of is None:
        frames = in_span(probed.pts_s, clip.t0_s, clip.t1_s)
        inspection = DamageInspection(probed, int(frames[0]), int(frames[-1]))
        if len(whole) == 1 and not damaged and not store.list_earlier_results(PARTS):
            with suppress(VideoError):  # the borrowed frames end at the damage
                result = decide([replace(whole[0], probed=replace(whole[0].probed, _lend=inspection.lend_frames))], [])
                with clock.step("probe"):
                    inspection.finish()
                if not inspection.has_found_damage:
                    store.record_result(DAMAGE_TABLE, inputs, [])
                    return result
            store.clear()
        with clock.step("probe"):
            spans = inspection.finish()
            whole, damaged = _split(clip, probed, spans, config)
    result = decide(whole, damaged)
    if clip.duplicate_of is None:
        store.record_result(DAMAGE_TABLE, inputs, _clamp(spans, clip, probed))
    return result


def _clamp(spans: Sequence[Span], clip: Clip, probed: Probe) -> list[Span]:
    """What ``clip`` has of the ``spans``. As for whole parts, a frame belongs to the clip in which it begins."""
    assert probed._packets is not None
    pts_s = probed.pts_s
    step_s = probed._packets.step_s

    def snap(since_s: float) -> float:
        time_s = float(pts_s[0]) + since_s
        next_s = pts_s[np.searchsorted(pts_s, time_s - 1e-6) :][:1]
        return float(next_s[0]) if len(next_s) and next_s[0] < time_s + 1.5 * step_s else time_s

    first_s = snap(clip.t0_s)
    end_s = snap(np.inf if clip.t1_s is None else clip.t1_s)
    within = ((max(start_s, first_s), min(stop_s, end_s)) for start_s, stop_s in spans)
    return [(start_s, stop_s) for start_s, stop_s in within if stop_s - start_s > SAME_INSTANT_S]


def _split(
    clip: Clip, probed: Probe, spans: Sequence[Span], config: VideoConfig
) -> tuple[list[SourceSegment], list[SourceSegment]]:
    """The whole parts of ``clip``, the longest first, and a part for each of the damaged ``spans`` in it."""
    spans = _clamp(spans, clip, probed)
    edges_s = [clip.t0_s, *(np.ravel(spans) - probed.pts_s[0]).tolist(), clip.t1_s]
    between = [replace(clip, t0_s=t0_s, t1_s=t1_s) for t0_s, t1_s in zip(edges_s[::2], edges_s[1::2], strict=True)]
    shown = [each for each in between if not spans or len(in_span(probed.pts_s, each.t0_s, each.t1_s))]
    whole = [part for each in shown for part in split_into_segments(each, probed, config)]
    damaged = [_make_damaged(clip, probed, span, config.fps) for span in spans]
    ends_s = [
        part.sampling.times_s[0] + later_s for part in whole + damaged for later_s in (0, part.sampling.duration_s)
    ]
    for part in whole + damaged:
        part.statistics["damaged"] = float(part in damaged)
        if damaged:  # what is left between two such places is a short shot, not a short clip
            part.statistics["duration_s"] = float(np.ptp(ends_s))
    return sorted(whole, key=lambda part: -part.sampling.duration_s) if damaged else whole, damaged


def _make_damaged(clip: Clip, probed: Probe, span: Span, fps: float) -> SourceSegment:
    """Its frames may be missing, so it has the instants at which they would be analysed."""
    seconds = min(span[1] - span[0], _MAX_CLIP_HOURS * 3600)  # a damaged header can state any length
    times_s = span[0] + np.arange(0, seconds, 1 / fps)
    indices = np.searchsorted(probed.pts_s, times_s).clip(max=len(probed.pts_s) - 1)
    sampling = Sampling(indices, times_s, fps, seconds - (1 / probed.fps if probed.fps else 0))
    return SourceSegment(probed, sampling, probe_statistics(probed, clip, sampling))
