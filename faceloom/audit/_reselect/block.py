"""Selects the windows of one block again, under other settings."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, fields
from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.audit._reselect.outlook import PredictedSample, ReselectionTotals
from faceloom.curation._analyse.lanes import NOT_ANALYSED
from faceloom.curation._analyse.parts import SourceSegment
from faceloom.curation._analyse.store import AnalysisStore, NotAnalysed, iter_stored_results
from faceloom.curation._analyse.tables import PARTS
from faceloom.curation._clock import StepClock
from faceloom.curation._pipeline.clip import ClipPipeline
from faceloom.curation._select.selection import WindowSelection
from faceloom.curation._time.spans import apportion_seconds
from faceloom.curation._time.words import describe_stretch_outcome, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.footage.video import analysis_fps
from faceloom.curation.manifest._unboxed import is_clip_taken_down
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.table import first_failure
from faceloom.host._counting import iter_with_progress
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.shards._decisions.cuts import list_cuts
from faceloom.shards._decisions.decisions import ReviewDecision, read_decisions
from faceloom.shards._format.ledger_columns import TRIED_CUTS_COLUMN
from faceloom.shards._format.photos import PHOTO_DURATION_S
from faceloom.shards._side_tables.analysis import AnalysisError, BlockAnalysis, ClipTables
from faceloom.shards._side_tables.receipts import KeptOut
from faceloom.shards.schema import FRAMES
from faceloom.weights.models import model_path

_CLIP_COLUMNS = [each.name for each in fields(Clip)]
COLUMNS = [*_CLIP_COLUMNS, "clip_id", "of_clip", "stretches", TRIED_CUTS_COLUMN]
"""What is needed of the ledger."""
Span = tuple[float, float, int | None]
"""Start, end and lane."""
Stretch = Mapping[str, Any]


@dataclass(frozen=True)
class ReselectionQuery:
    """The settings ``config``. If they only loosen some ``rules``, clips that lost nothing to those stay as they are."""

    config: CurationConfig
    rules: frozenset[str] | None = None
    each_person: bool = False
    """Whether the seconds of the answer count each person."""


@dataclass(frozen=True)
class ReselectionBlock:
    """Some ``clips`` of the manifest in ``part``, as rows with the :data:`COLUMNS`."""

    part: int
    clips: pa.Table
    analysed: bool


def reselect_block(
    dataset: Path, block: ReselectionBlock, questions: Sequence[ReselectionQuery], taken_down: KeptOut
) -> list[tuple[ReselectionTotals, list[PredictedSample]]]:
    """The answer to each question for ``block``. Clips without an analysis keep their samples, and count as open."""
    answers: list[tuple[ReselectionTotals, list[PredictedSample]]] = [(ReselectionTotals(), []) for _ in questions]
    rows = block.clips.to_pylist()
    analysis = None
    rules = {each["rule"] for row in rows for each in row.get("stretches") or ()}
    try:
        if block.analysed and any(each.rules is None or each.rules & rules for each in questions):
            analysis = BlockAnalysis(dataset, block.part)
    except AnalysisError as error:
        for outlook, _ in answers:
            outlook.damage.append(str(error))
    for row in iter_with_progress(rows, len(rows), "clip"):
        if not (before := row.get("stretches")):
            continue  # it has failed, and would again
        if before[0]["t1_s"] == PHOTO_DURATION_S:
            continue  # no setting gives a photo a window
        clip = Clip(**{name: row[name] for name in _CLIP_COLUMNS if name in row})
        tables = analysis.read_clip_tables(row["clip_id"]) if analysis else {}
        tried = json.loads(row.get(TRIED_CUTS_COLUMN) or "{}")
        cuts = [each for each in list_cuts(read_decisions(dataset)) if each.id in tried] if tried else []
        for question, (outlook, samples) in zip(questions, answers, strict=True):
            same = question.rules is not None and question.rules.isdisjoint(each["rule"] for each in before)
            selection: WindowSelection | None
            if is_clip_taken_down(clip, taken_down):  # it keeps its samples, but a second cut gets none
                same = True
                selection = WindowSelection()
            else:
                selection = None if same else _reselect_clip(clip, tables, question.config, cuts)
            found = list(_samples(clip, before, selection, question.config))
            outlook.add(_outlook(before, found, [] if same else _open(before, selection), question))
            if selection and question.rules is None and all(each.fate == "same" for each in found):
                outlook.instead.update(_count_other_reasons(before, selection, question.config))
            samples += found
    return answers


def _reselect_clip(
    clip: Clip, tables: ClipTables, config: CurationConfig, cuts: Sequence[ReviewDecision] = ()
) -> WindowSelection | None:
    """None if the analysis does not even have the shots."""
    stored = list(iter_stored_results(tables, PARTS))
    parts = [part for _, part in stored]
    if not parts or not all(_is_sampled_alike(part, config) for part in parts):
        return None
    store = AnalysisStore(clip.clip_id, stored[0][0], tables, footage=False)
    try:
        return ClipPipeline(clip, _load_canonical_face(), config, StepClock(), store, cuts=cuts).select_from_segments(
            parts
        )
    except NotAnalysed:
        return None


def _is_sampled_alike(part: SourceSegment, config: CurationConfig) -> bool:
    if ("damaged" in part.statistics) != config.video.salvage:
        return False
    if "stereo_3d" in part.statistics and not config.video.vet:
        return False
    if part.statistics.get("damaged"):
        return True
    source_fps = part.statistics["source_fps"]
    sampling = part.sampling
    fps = analysis_fps(sampling.duration_s, FRAMES, config.video, 0.5 / source_fps if source_fps else 0.0)
    return fps == sampling.fps or first_failure({"duration_s": sampling.duration_s}, config) is not None


def _samples(
    clip: Clip, before: Sequence[Stretch], selection: WindowSelection | None, config: CurationConfig
) -> Iterator[PredictedSample]:
    """Those of ``selection``, then those that it lacks. Without one, all stay."""
    had = {(each["t0_s"], each["t1_s"], each["lane"]): each["sample"] for each in before if each["outcome"] == "kept"}
    if selection is not None:
        unseen = {each.clip.clip_id: tuple(sorted(each.unseen)) for each in selection.chosen}
        kept = {each.sample: each for each in selection.stretches or () if each.sample is not None}
        for name, measures in unseen.items():
            where = kept[name].t0_s, kept[name].t1_s, kept[name].lane
            yield PredictedSample("same" if had.pop(where, None) else "new", name, clip.source_key, *where, measures)
    for where, name in had.items():
        if selection is None:
            yield PredictedSample("same", name, clip.source_key, *where)
        else:
            yield PredictedSample("gone", name, clip.source_key, *where, why=_why(*where, selection, config))


def _why(t0_s: float, t1_s: float, lane: int | None, selection: WindowSelection, config: CurationConfig) -> str:
    """What has become of the middle of a sample, unless another sample has it."""
    middle_s = (t0_s + t1_s) / 2
    now = (
        each for each in selection.stretches or () if each.lane in (lane, None) and each.t0_s <= middle_s < each.t1_s
    )
    lost = next((each for each in now if each.outcome != "kept"), None)
    if lost is None:
        return ""
    return (
        "not analysed with these settings"
        if lost.rule == NOT_ANALYSED.rule
        else describe_stretch_outcome(vars(lost), config)
    )


def _count_other_reasons(before: Sequence[Stretch], selection: WindowSelection, config: CurationConfig) -> Counter[str]:
    """The seconds that a rule had rejected and that are now lost for another reason, by that reason. Each person counts."""
    seconds: Counter[str] = Counter()
    rejected = [each for each in before if each["outcome"] == "rejected"]
    for now in selection.stretches or ():
        if now.outcome == "kept" or now.rule == NOT_ANALYSED.rule:
            continue
        own = (each for each in rejected if each["lane"] == now.lane and each["rule"] != now.rule)
        if shared_s := sum(max(0.0, min(each["t1_s"], now.t1_s) - max(each["t0_s"], now.t0_s)) for each in own):
            seconds[f"{label_outcome(now.outcome, now.rule, config)} ({now.rule})"] += shared_s
    return seconds


def _open(before: Sequence[Stretch], selection: WindowSelection | None) -> list[Span]:
    """The times about which the analysis says too little."""
    if selection is None or selection.lane is None:
        return [(each["t0_s"], each["t1_s"], each["lane"]) for each in before]
    zero_s = float(selection.lane.part.probed.pts_s[0])
    untracked = [
        (each.t0_s, each.t1_s, each.lane) for each in selection.stretches or () if each.rule == NOT_ANALYSED.rule
    ]
    return [*untracked, *((each.t0_s - zero_s, each.t1_s - zero_s, None) for each in selection.unseen)]


def _outlook(
    before: Sequence[Stretch], samples: Sequence[PredictedSample], unknown: Sequence[Span], question: ReselectionQuery
) -> ReselectionTotals:
    count = partial(count_covered_seconds, each_person=question.each_person)
    had, after = ([each for each in samples if each.fate != other] for other in ("new", "gone"))
    kept = [(each.t0_s, each.t1_s, each.lane) for each in after]
    outlook = ReselectionTotals(
        seconds=count([(each["t0_s"], each["t1_s"], each["lane"]) for each in before]),
        samples_before=len(had),
        samples_after=len(after),
        seconds_before=count([(each.t0_s, each.t1_s, each.lane) for each in had]),
        seconds_after=count(kept),
        unsure=sum(bool(each.unseen) for each in after),
        open_s=round(count([*kept, *unknown]) - count(kept), 3),
    )
    outlook.fates.update(each.fate for each in samples)
    outlook.unseen.update(name for each in after for name in each.unseen)
    return outlook


def count_covered_seconds(spans: Sequence[Span], *, each_person: bool) -> float:
    """The time that at least one of ``spans`` covers; with ``each_person``, once for each lane that covers it."""
    if not spans:
        return 0.0
    t0_s, t1_s, lane = np.array(spans, np.float64).T
    seen = ~np.isnan(lane)
    seconds = apportion_seconds(np.zeros(len(spans), np.int64), t0_s, t1_s, seen)
    if each_person and seen.any():
        seconds[seen] = apportion_seconds(lane[seen].astype(np.int64), t0_s[seen], t1_s[seen], seen[seen])
    return float(seconds.sum())


@cache
def _load_canonical_face() -> CanonicalFace:
    return read_geometry(model_path("face_landmarker", "what-if"))
