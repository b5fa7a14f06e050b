"""Select the windows of one block's videos again under other settings, and compare them with the existing samples.

The selection is the pipeline's own, run without video. Where it needs a result that is not stored, the stretch gets the
placeholder rule ``NOT_ANALYSED``. A missing result of a measure is guessed instead. A chosen window lists such measures
in ``guessed_measures``, and the selection lists their time spans in ``unmeasured_spans``.
"""

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, fields
from functools import cache, partial
from pathlib import Path

import numpy as np
import pyarrow as pa

from faceloom.audit.prediction.query import ReselectionQuery
from faceloom.audit.prediction.records import PredictedSample, ReselectionTotals
from faceloom.curation.accounting.spans import apportion_seconds
from faceloom.curation.accounting.words import describe_stretch_outcome, label_outcome
from faceloom.curation.analysis.face_tracks import NOT_ANALYSED
from faceloom.curation.analysis.faceless_spans import SKIPPED_KEY
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore, NotAnalysed, iter_stored_results
from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.manifest.taken_down import is_video_taken_down
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.selection import WindowSelection
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.record_types import Stretch
from faceloom.shards.decisions.decisions import ReviewDecision, read_decisions
from faceloom.shards.decisions.trims import list_trims
from faceloom.shards.format.ledger_columns import TRIED_TRIMS_COLUMN
from faceloom.shards.format.photos import PHOTO_DURATION_S
from faceloom.shards.schema import FRAMES
from faceloom.shards.side_tables.analysis import AnalysisError, BlockAnalysis, VideoTables
from faceloom.shards.side_tables.receipts import TakedownKeys
from faceloom.video.frame_times import analysis_fps
from faceloom.weights.models import model_path

CLIP_COLUMNS = [field.name for field in fields(Clip)]
COLUMNS = [*CLIP_COLUMNS, "clip_id", "of_clip", "stretches", TRIED_TRIMS_COLUMN]
"""The ledger columns that :func:`reselect_block` needs."""
Span = tuple[float, float, int | None]
"""A start and an end time in seconds, and a face track number, or None if the span belongs to no face track."""


@dataclass(frozen=True)
class ReselectionBlock:
    """The videos of one block that are to be selected again.

    Attributes:
        number: The number of the block.
        clips: The videos' own ledger rows, with the :data:`COLUMNS`. They may be a subset of the block.
        analysed: Whether the block has a stored analysis.
    """

    number: int
    clips: pa.Table
    analysed: bool


def reselect_block(
    dataset: Path, block: ReselectionBlock, queries: Sequence[ReselectionQuery], taken_down: TakedownKeys
) -> list[tuple[ReselectionTotals, list[PredictedSample]]]:
    """Return the totals and the predicted samples of a block, for each query.

    Videos without a usable analysis keep their samples, and the rest of their footage counts as open. Videos that a
    takedown covers lose all their samples. Photos, and videos whose row has no stretches because they failed, are
    skipped.
    """
    results: list[tuple[ReselectionTotals, list[PredictedSample]]] = [(ReselectionTotals(), []) for _ in queries]
    rows = block.clips.to_pylist()
    analysis = None

    # Load the analysis only if a query can change something in this block.
    rejecting_rules = {stretch["rule"] for row in rows for stretch in row.get("stretches") or ()}
    try:
        if block.analysed and any(query.rules is None or query.rules & rejecting_rules for query in queries):
            analysis = BlockAnalysis(dataset, block.number)
    except AnalysisError as error:
        for totals, _ in results:
            totals.damage.append(str(error))

    for row in iter_with_progress(rows, len(rows), "video"):
        if not (old_stretches := row.get("stretches")):
            continue  # The video has failed, and would fail again.
        if old_stretches[0]["t1_s"] == PHOTO_DURATION_S:
            continue  # No setting gives a photo a window.
        clip = Clip(**{name: row[name] for name in CLIP_COLUMNS if name in row})
        tables = analysis.read_clip_tables(row["clip_id"]) if analysis else {}

        # A trim is a sample that a reviewer chose by hand. Replay those that the original run tried on this video.
        tried_trims = json.loads(row.get(TRIED_TRIMS_COLUMN) or "{}")
        reviewer_trims = (
            [trim for trim in list_trims(read_decisions(dataset)) if trim.id in tried_trims] if tried_trims else []
        )

        for query, (totals, samples) in zip(queries, results, strict=True):
            is_unchanged = query.rules is not None and query.rules.isdisjoint(
                stretch["rule"] for stretch in old_stretches
            )

            # With None, the old samples stay. With an empty selection, they are all gone. `is_unchanged` also means
            # that none of the video's footage is open.
            selection: WindowSelection | None
            if is_video_taken_down(clip, taken_down):
                # After a takedown, the video keeps its remaining samples in this dataset, but a new run would give it
                # none.
                is_unchanged = True
                selection = WindowSelection()
            else:
                selection = None if is_unchanged else _reselect_clip(clip, tables, query.config, reviewer_trims)
            video_samples = list(_iter_predicted_samples(clip, old_stretches, selection, query.config))
            totals.add(
                _compute_clip_totals(
                    old_stretches,
                    video_samples,
                    [] if is_unchanged else _list_open_spans(old_stretches, selection),
                    query,
                )
            )

            # If no sample changes, record which other reasons now lose the rejected footage, so that the report can say
            # why.
            if selection and query.rules is None and all(sample.fate == "same" for sample in video_samples):
                totals.instead.update(_count_other_reasons(old_stretches, selection, query.config))
            samples += video_samples
    return results


def _reselect_clip(
    clip: Clip, tables: VideoTables, config: CurationConfig, trims: Sequence[ReviewDecision] = ()
) -> WindowSelection | None:
    """Run the window selection on a video's stored analysis.

    Args:
        trims: The samples that reviewers have trimmed from the video by hand.

    Returns:
        The selection. None if the analysis lacks even the shots, or if ``config`` would analyse other frames.
    """
    # Here, a segment is a run of the video's frames with one frame size. Each comes with an identifier of the source's
    # bytes.
    stored_segments = list(iter_stored_results(tables, SEGMENTS))
    segments = [segment for _, segment in stored_segments]
    if not segments or not all(_has_same_sampling(segment, config) for segment in segments):
        return None
    store = AnalysisStore(clip.clip_id, stored_segments[0][0], tables, footage=False)
    try:
        return VideoPipeline(clip, load_canonical_face(), config, StepClock(), store, trims=trims).select_from_segments(
            segments
        )
    except NotAnalysed:
        return None


def _has_same_sampling(segment: SourceSegment, config: CurationConfig) -> bool:
    """Return whether ``config`` would read a segment of a video as the stored analysis did, so that the analysis still
    applies.

    This compares the handling of damaged and stereoscopic video, and the frame rate of the analysis. The rate does not
    matter for a segment that is damaged, or that its duration alone rejects.
    """
    # A stored segment without the statistic `damaged` was never searched for damage, around which a video is split.
    if "damaged" not in segment.statistics:
        return False

    # This statistic comes from `video.vet`, which rejects 3D and other unusual footage.
    if "stereo_3d" in segment.statistics and not config.video.vet:
        return False
    if segment.statistics.get("damaged"):
        return True
    source_fps = segment.statistics["source_fps"]
    sampling = segment.sampling

    # `SKIPPED_KEY` marks the segments of a video from which spans without a face were split off. The frame rate was
    # chosen before that, so use the duration of the whole, which the statistics hold.
    duration_s = segment.statistics["duration_s"] if SKIPPED_KEY in segment.statistics else sampling.duration_s

    # A video that is slightly too short for a sample is analysed at a higher rate. The last argument is a tolerance of
    # half a source frame.
    fps = analysis_fps(duration_s, FRAMES, config.video, 0.5 / source_fps if source_fps else 0.0)
    return fps == sampling.fps or first_failure({"duration_s": duration_s}, config) is not None


def _iter_predicted_samples(
    clip: Clip, old_stretches: Sequence[Stretch], selection: WindowSelection | None, config: CurationConfig
) -> Iterator[PredictedSample]:
    """Yield the samples of a new selection as ``same`` or ``new``, and then the old samples that it lacks as ``gone``.

    A sample is the same if it has the same time span and face track. If ``selection`` is None, all old samples stay.
    """
    old_samples = {
        (stretch["t0_s"], stretch["t1_s"], stretch["lane"]): stretch["sample"]
        for stretch in old_stretches
        if stretch["outcome"] == "kept"
    }
    if selection is not None:
        pending_measures = {
            chosen_window.clip.clip_id: tuple(sorted(chosen_window.guessed_measures))
            for chosen_window in selection.chosen
        }
        stretch_by_sample = {
            stretch.sample: stretch for stretch in selection.stretches or () if stretch.sample is not None
        }
        for sample_id, measures in pending_measures.items():
            span = (
                stretch_by_sample[sample_id].t0_s,
                stretch_by_sample[sample_id].t1_s,
                stretch_by_sample[sample_id].lane,
            )
            yield PredictedSample(
                "same" if old_samples.pop(span, None) else "new",
                sample_id,
                clip.source_key,
                *span,
                measures,
                dataset=clip.dataset,
            )

    for span, sample_id in old_samples.items():
        if selection is None:
            yield PredictedSample("same", sample_id, clip.source_key, *span, dataset=clip.dataset)
        else:
            yield PredictedSample(
                "gone",
                sample_id,
                clip.source_key,
                *span,
                why=_explain_lost_sample(*span, selection, config),
                dataset=clip.dataset,
            )


def _explain_lost_sample(
    t0_s: float, t1_s: float, face_track: int | None, selection: WindowSelection, config: CurationConfig
) -> str:
    """Return why the middle of an old sample's time span is no longer kept, or "" if no unkept stretch covers it."""
    middle_s = (t0_s + t1_s) / 2
    stretches_at_middle = (
        stretch
        for stretch in selection.stretches or ()
        if stretch.lane in (face_track, None) and stretch.t0_s <= middle_s < stretch.t1_s
    )
    lost_stretch = next((stretch for stretch in stretches_at_middle if stretch.outcome != "kept"), None)
    if lost_stretch is None:
        return ""
    return (
        "not analysed with these settings"
        if lost_stretch.rule == NOT_ANALYSED.rule
        else describe_stretch_outcome(vars(lost_stretch), config)
    )


def _count_other_reasons(
    old_stretches: Sequence[Stretch], selection: WindowSelection, config: CurationConfig
) -> Counter[str]:
    """Sum the seconds that one rule had rejected and that are now lost for another reason, by the new reason.

    Each person's seconds count separately.
    """
    seconds: Counter[str] = Counter()
    old_rejections = [old_stretch for old_stretch in old_stretches if old_stretch["outcome"] == "rejected"]
    for new_stretch in selection.stretches or ():
        if new_stretch.outcome == "kept" or new_stretch.rule == NOT_ANALYSED.rule:
            continue
        other_rule_stretches = (
            old_stretch
            for old_stretch in old_rejections
            if old_stretch["lane"] == new_stretch.lane and old_stretch["rule"] != new_stretch.rule
        )
        if overlap_s := sum(
            max(0.0, min(old_stretch["t1_s"], new_stretch.t1_s) - max(old_stretch["t0_s"], new_stretch.t0_s))
            for old_stretch in other_rule_stretches
        ):
            reason = f"{label_outcome(new_stretch.outcome, new_stretch.rule, config)} ({new_stretch.rule})"
            seconds.update({reason: overlap_s})
    return seconds


def _list_open_spans(old_stretches: Sequence[Stretch], selection: WindowSelection | None) -> list[Span]:
    """Return the time spans whose outcome the stored analysis cannot predict.

    These are the spans that were not analysed or not measured, or the whole video if there is no selection with a face
    track.
    """
    if selection is None or selection.face_track is None:
        return [(stretch["t0_s"], stretch["t1_s"], stretch["lane"]) for stretch in old_stretches]

    # Unmeasured spans are timed on the file's clock, whereas stretches count from the source's first frame.
    source_start_s = float(selection.face_track.segment.probed.pts_s[0])
    unanalysed_spans = [
        (stretch.t0_s, stretch.t1_s, stretch.lane)
        for stretch in selection.stretches or ()
        if stretch.rule == NOT_ANALYSED.rule
    ]
    return [
        *unanalysed_spans,
        *((span.t0_s - source_start_s, span.t1_s - source_start_s, None) for span in selection.unmeasured_spans),
    ]


def _compute_clip_totals(
    old_stretches: Sequence[Stretch],
    samples: Sequence[PredictedSample],
    open_spans: Sequence[Span],
    query: ReselectionQuery,
) -> ReselectionTotals:
    """Count one video's samples and seconds of footage, under the old and the new settings."""
    count_seconds = partial(count_covered_seconds, each_person=query.each_person)
    old_samples, new_samples = (
        [sample for sample in samples if sample.fate != excluded_fate] for excluded_fate in ("new", "gone")
    )
    kept_spans = [(sample.t0_s, sample.t1_s, sample.lane) for sample in new_samples]
    totals = ReselectionTotals(
        seconds=count_seconds([(stretch["t0_s"], stretch["t1_s"], stretch["lane"]) for stretch in old_stretches]),
        samples_before=len(old_samples),
        samples_after=len(new_samples),
        seconds_before=count_seconds([(sample.t0_s, sample.t1_s, sample.lane) for sample in old_samples]),
        seconds_after=count_seconds(kept_spans),
        unsure=sum(bool(sample.unseen) for sample in new_samples),
        open_s=round(count_seconds([*kept_spans, *open_spans]) - count_seconds(kept_spans), 3),
    )
    for stretch in (stretch for stretch in old_stretches if stretch["outcome"] != "kept"):
        regained_s = _count_overlap_s(stretch, kept_spans)
        totals.regained.update({stretch["rule"]: regained_s})
        totals.opened.update({stretch["rule"]: _count_overlap_s(stretch, [*kept_spans, *open_spans]) - regained_s})
    totals.fates.update(sample.fate for sample in samples)
    totals.unseen.update(name for sample in new_samples for name in sample.unseen)
    return totals


def _count_overlap_s(stretch: Stretch, spans: Sequence[Span]) -> float:
    """Return the seconds of a stretch that the spans of its face track cover. No face track stands for every one."""
    overlaps = [
        (max(t0_s, stretch["t0_s"]), min(t1_s, stretch["t1_s"]), None)
        for t0_s, t1_s, face_track in spans
        if face_track is None or stretch["lane"] in (None, face_track)
    ]
    return count_covered_seconds([span for span in overlaps if span[0] < span[1]], each_person=False)


def count_covered_seconds(spans: Sequence[Span], *, each_person: bool) -> float:
    """Return the seconds that at least one of the spans covers.

    Args:
        each_person: Count a second once for each face track that covers it.
    """
    if not spans:
        return 0.0

    # A face track of None becomes NaN. `apportion_seconds` counts each instant once per group (its first argument), and
    # gives it to the spans with priority (its last). All spans form one group at first, and each face track then forms
    # its own.
    t0_s, t1_s, face_track_numbers = np.array(spans, np.float64).T
    has_face_track = ~np.isnan(face_track_numbers)
    seconds = apportion_seconds(np.zeros(len(spans), np.int64), t0_s, t1_s, has_face_track)
    if each_person and has_face_track.any():
        seconds[has_face_track] = apportion_seconds(
            face_track_numbers[has_face_track].astype(np.int64),
            t0_s[has_face_track],
            t1_s[has_face_track],
            has_face_track[has_face_track],
        )
    return float(seconds.sum())


@cache
def load_canonical_face() -> CanonicalFace:
    """Load the face landmarker's canonical 3D face, once per process."""
    return read_geometry(model_path("face_landmarker", "what-if"))
