"""What a rule saw in one stretch. A rule without a curve of its own gets its values in the windows there."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.compute as pc

from faceloom.audit.evidence import Evidence, _make_flag_evidence, _make_limit_evidence
from faceloom.curation._analyse.lanes import AnalysedLane
from faceloom.curation._analyse.per_frame import Span
from faceloom.curation._select.candidates import Candidate, _build_candidate
from faceloom.curation._select.measures import _MAX_NOSE_DISTANCE, _NOSE_LANDMARK, MEASURES_TABLE
from faceloom.curation._select.trial import WindowTrial
from faceloom.curation.config import CurationConfig, _list_packaged_measures
from faceloom.curation.footage.video import FrameReader
from faceloom.curation.measure._cover import Cover
from faceloom.curation.rules._telling import RuleCurve
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.table import Rule
from faceloom.errors import UserError
from faceloom.shards._side_tables import analysis

Row = Mapping[str, Any]
_MOST_WINDOWS = _MOST_LOOKS = 60
_ROUNDING_S = 0.002


def read_measure_results(dataset: Path, part: int | None, clip_id: str) -> list[Row]:
    """What measures gave for each window of a clip that was tried; nothing without a stored analysis.

    They are not run again, because a dataset does not have their code.
    """
    with suppress(analysis.AnalysisError):
        if part is not None and MEASURES_TABLE.name in (record := analysis.read_record(dataset, part)).tables:
            rows = analysis.read_columns(
                dataset, MEASURES_TABLE.name, part, record, ["clip_id", "t0_s", "t1_s", "nose", "numbers"]
            )
            return list(rows.filter(pc.equal(rows["clip_id"], clip_id)).to_pylist())
    return []


def locate_stretch(stretch: Row, lanes: Sequence[AnalysedLane]) -> tuple[AnalysedLane, Span] | None:
    """The lane that has most of ``stretch``, and its frames there."""
    found = []
    for lane in lanes:
        times_s = lane.sampling.times_s - lane.part.probed.pts_s[0] + _ROUNDING_S
        start, stop = np.searchsorted(times_s, [stretch["t0_s"], stretch["t1_s"]]).tolist()
        found += [(lane, (start, stop))] * (lane.number == stretch["lane"] and start < stop)
    return max(found, key=lambda each: each[1][1] - each[1][0], default=None)


def evaluate_span_as_window(lane: AnalysedLane, span: Span, config: CurationConfig) -> Candidate | None:
    """The frames ``span`` as a window, as far as they are in one shot; None where the face was not followed."""
    clip = lane.followed
    for shot in clip.shots(config.character.max_gap) if clip else ():
        start = max(shot[0], span[0])
        stop = min(shot[1], span[1])
        if clip and stop - start > 2 and clip.track.record.found[start:stop].any():
            return _build_candidate(clip, WindowTrial(clip, shot, (start, stop), config), config)
    return None


def narrow_evidence(found: Evidence, span: Span) -> Evidence:
    """Only the frames in ``span``."""
    own = (span[0] <= found.frames) & (found.frames < span[1])
    return Evidence(found.frames[own], found.what, found.values[own], found.limit, found.decided[own])


def trace_cover(
    rule: Rule, lane: AnalysedLane, span: Span, reader: FrameReader, config: CurationConfig
) -> Evidence | None:
    """Look for the covered frames in ``span``, of which a dataset stores only the sum.

    None for another rule, without the network, or if no frame that is looked at is covered.
    """
    if rule.name != "cover_on_face" or Cover.name not in _list_packaged_measures(config) or lane.followed is None:
        return None
    cover = Cover(**config.measures[Cover.name])._with_versions(config.weights)
    record = lane.followed.track.record
    try:
        finder = cover.load("cpu")
    except UserError:
        return None
    frames = span[0] + np.flatnonzero(record.found[slice(*span)])
    frames = frames[:: len(frames) // _MOST_LOOKS + 1]
    points = record.points[frames, :, :2] * [record.width, record.height]
    covered = [*map(cover.is_covered, map(finder.estimate, reader.frames(lane.sampling.indices[frames]), points))]
    return _make_flag_evidence(frames, "1 where mouth or eyes are hidden", covered) if any(covered) else None


def trace_windows(
    rule: Rule, row: Row, lane: AnalysedLane, span: Span, measured: Sequence[Row], config: CurationConfig
) -> Evidence:
    """:attr:`Curve.WINDOWS` in ``span``. If no window has the statistic, the value of ``row`` stands for all frames."""
    frames = np.arange(*span)
    best = np.fmin if rule.at_most else np.fmax
    values = np.full(len(lane.sampling.times_s), np.nan)
    what = str(RuleCurve.WINDOWS)
    for (start, stop), statistics in _list_windows(lane, span, measured, config):
        values[start:stop] = best(values[start:stop], float(evaluate(rule.value, statistics, config)))
    if np.isnan(values[frames]).all():
        values[:] = row["value"]
        what = "the value that the ledger has for this time"
    return _make_limit_evidence(frames, what, values[frames], row["threshold"], rule.at_most)


def _list_windows(
    lane: AnalysedLane, span: Span, measured: Sequence[Row], config: CurationConfig
) -> Iterator[tuple[Span, Mapping[str, float]]]:
    if lane.followed is None:
        return
    for each in measured:
        start, stop = np.searchsorted(
            lane.sampling.times_s + 0.5 / lane.sampling.fps, [each["t0_s"], each["t1_s"]]
        ).tolist()
        noses = lane.followed.track.record.points[start:stop, _NOSE_LANDMARK, :2]
        if (np.abs(noses - each["nose"]).max(axis=1) <= _MAX_NOSE_DISTANCE).any():
            yield (start, stop), dict(each["numbers"])
    length = config.window.min_frames
    for start in np.unique(np.linspace(span[0], max(span[0], span[1] - length), _MOST_WINDOWS).astype(int)).tolist():
        if window := evaluate_span_as_window(lane, (start, start + length), config):
            yield (window.start, window.stop), window.statistics
