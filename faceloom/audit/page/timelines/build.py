"""Build the part of the audit page that shows how each source video's time was spent: totals, timelines and thumbnails.

No frame is read from a source that may show a person who was taken down.
"""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.audit.cuts import REASONS_WITH_CUTS, add_cut_times
from faceloom.audit.page.budget import DecodeBudget
from faceloom.audit.page.compression import pack_json
from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.people import add_fallback_portraits
from faceloom.audit.page.timelines.compression import TIMELINES_PER_CHUNK, TimelineSource, pack_timelines
from faceloom.audit.page.timelines.sampler import TimelineSourceSampler, flag_named_rows
from faceloom.audit.page.timelines.thumbnails import (
    WantedStretches,
    choose_pictured_sources,
    choose_portrait_photos,
    iter_pictured_stretches,
    keep_readable_sources,
    list_wanted_stretches,
    merge_thumbnails,
    plan_budgeted_frames,
    plan_middle_frames,
    read_timeline_thumbnails,
    take_sample_thumbnails,
)
from faceloom.audit.sheets.face_paths import match_face_path, read_face_paths
from faceloom.audit.sources import WITHHELD_NOTE
from faceloom.curation.accounting.account import TimeBreakdown
from faceloom.curation.accounting.people import add_person_columns
from faceloom.curation.accounting.stretch_reader import (
    MAX_SPAN_LOOKUPS,
    get_window_frames,
    list_samples_without_span,
    read_sample_spans,
)
from faceloom.curation.accounting.table import (
    REMOVED_REASON,
    build_stretch_table,
    conform_ledger_columns,
    source_numbers,
)
from faceloom.curation.accounting.words import CUT_TIMES_KEY, JUMP_CUT_TIMES_KEY, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.pipeline import curated_source
from faceloom.curation.stored_settings import recorded_config
from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, ROW_COLUMN
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.photos import drop_photo_stretches
from faceloom.shards.format.source_identity import SourceNames
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE
from faceloom.shards.side_tables.receipts import TakedownKeys, read_takedown_keys
from faceloom.storage.urls import is_remote

_CUT_LOOKUP_FOOTAGE_S = 1800.0
"""For each reason that a cut may explain, cuts are looked up in the stored analysis for about this much footage,
starting with the first source. That takes about one CPU second per 300 s of footage.
"""
_MAX_CUT_LOOKUP_VIDEOS = 100
"""The corresponding limit on the number of videos."""
_FACE_LOOKUP_FOOTAGE_S = 10 * 3600.0
"""The positions of faces are looked up in the stored analysis for about this much footage."""
_READ_TIME_LIMIT_S = 30.0
"""How long thumbnails may be read from one source."""
_NAMED_READ_TIME_LIMIT_S = 1800.0
"""How long thumbnails may be read from a source that the user has named."""


def build_timelines(
    field_reader: SampleFieldReader,
    record: DatasetRecord,
    breakdown: TimeBreakdown,
    sampler: TimelineSourceSampler,
    names: SourceNames,
    report_progress: Callable[[str], None],
    people: Mapping[str, Any] | None,
    dropped_ids: Container[str],
    budget: DecodeBudget | None,
) -> dict[str, Any]:
    """Return the page's JSON data on time: the totals per cause, and the timelines with their thumbnails.

    If the user has named videos or sources, only their stretches get thumbnails. A source that is withheld after a
    takedown, or that cannot be read, gets a note instead of thumbnails.

    Args:
        breakdown: The total time per cause in the whole dataset.
        sampler: Holds the sources that get a timeline. It must have seen the whole ledger.
        names: Gives the name by which the page calls each source.
        people: The gallery of people, if there is one. Missing portraits are filled in, in place.
        dropped_ids: The samples that a reviewer has dropped. Their stretches are labelled accordingly.
        budget: Limits the decoding of sources. With a budget, the kept stretches of a local dataset show their sample's
            stored reference frame where possible.

    Raises:
        UserError: If the ledger lacks a named video or source.
    """
    dataset = field_reader.dataset
    ledger, num_named = sampler.finish(dataset)
    config = recorded_config(record.config)
    table = _read_stretch_table(dataset, record, ledger)
    sources_and_files = list(
        _iter_timeline_sources(table, ledger, read_takedown_keys(dataset), curated_source.SourceFinder(dataset, config))
    )
    sources = [source for source, _ in sources_and_files]
    files = {source.rows: file for source, file in sources_and_files}

    # Choose the sources and stretches that get thumbnails. A photo has no timeline, but may provide a portrait.
    named_video_ids = _find_named_videos(ledger, sampler.named)
    videos, photos = _split_videos_from_photos(sources, table)
    portrait_photos = choose_portrait_photos(photos, table, people)
    chosen_sources = sources[:num_named] if num_named else choose_pictured_sources(videos, table) + portrait_photos
    pictured_sources = keep_readable_sources(chosen_sources)
    wanted_stretches = list_wanted_stretches(pictured_sources, table, named_video_ids)

    # Read the thumbnails. Samples are not used on remote storage, where each one would cost a request.
    sample_thumbnails = (
        take_sample_thumbnails(wanted_stretches, field_reader, ledger, dropped_ids)
        if budget and not is_remote(dataset)
        else {}
    )
    if not is_remote(dataset):  # Reading the stored analysis would cost several requests per block.
        _add_face_paths(wanted_stretches, dataset, config, ledger, people)
    plans = (
        plan_budgeted_frames(wanted_stretches, breakdown, budget)
        if budget
        else plan_middle_frames(wanted_stretches, is_unlimited=bool(named_video_ids))
    )
    time_limit_s = _NAMED_READ_TIME_LIMIT_S if named_video_ids else _READ_TIME_LIMIT_S
    pictures = read_timeline_thumbnails(pictured_sources, plans, files, time_limit_s, report_progress)
    for source, stretches in zip(pictured_sources, wanted_stretches, strict=True):
        source.boxes = {
            index: path.locate_face(time_s)
            for index, (time_s, _) in source.frames.items()
            if (path := stretches[index].get("path")) and time_s is not None
        }
    if people:
        add_fallback_portraits(people, iter_pictured_stretches(sources, table, pictures))
    encoded_pictures = merge_thumbnails(pictures, sample_thumbnails, pictured_sources)

    # On remote storage, reading the stored analysis would cost several requests per block.
    if not is_remote(dataset):
        _add_cut_times_to_sources(dataset, config, videos, table, ledger)
    packed = pack_timelines(videos, names.replace_keys(table), breakdown, config, dropped_ids)

    return {
        **_describe_totals(breakdown, packed.examples, config),
        "listed": pack_json(packed.entries),
        "chunk": TIMELINES_PER_CHUNK,
        "chunks": packed.chunks,
        "pictures": encoded_pictures,
        "dataset": quote_path(dataset),
    }


def _read_stretch_table(dataset: Path, record: DatasetRecord, ledger: pa.Table) -> pa.Table:
    """Return the stretches of some ledger rows, with the columns that say who is shown, and a failure's ``message``.

    Time spans that the ledger lacks are read from the samples, for at most :data:`MAX_SPAN_LOOKUPS` videos.
    """
    window_frames = get_window_frames(record)
    spans = read_sample_spans(dataset, ledger, list_samples_without_span(ledger)[:MAX_SPAN_LOOKUPS], window_frames)
    table = build_stretch_table(ledger, window_frames, spans)
    rows = pc.index_in(pc.coalesce(table["sample"], table["clip_id"]), ledger["clip_id"].combine_chunks())
    table = table.append_column("message", ledger["message"].take(rows))
    return add_person_columns(dataset, table, ledger).combine_chunks()


def _find_named_videos(ledger: pa.Table, named: Sequence[str]) -> set[str]:
    """Return the ids of the videos that the user has named, directly or through one of their samples or their source."""
    # The row of a video's further sample has the video's id in `of_clip`. Stretches carry that id, not the sample's.
    named_ids = conform_ledger_columns(ledger).select(["of_clip", "clip_id"]).filter(flag_named_rows(ledger, named))
    return set(pc.coalesce(*named_ids.columns).to_pylist())


def _split_videos_from_photos(
    sources: Sequence[TimelineSource], table: pa.Table
) -> tuple[list[TimelineSource], list[TimelineSource]]:
    """Return the sources that are videos, and those that are photos, judging by their stretches in ``table``."""
    numbered_stretches = table.append_column(ROW_COLUMN, [np.arange(len(table))])
    video_rows = set(drop_photo_stretches(numbered_stretches)[ROW_COLUMN].to_pylist())
    videos = [source for source in sources if source.rows[-1] in video_rows]
    photos = [source for source in sources if source.rows[-1] not in video_rows]
    return videos, photos


def _add_face_paths(
    wanted_stretches: WantedStretches,
    dataset: Path,
    config: CurationConfig,
    ledger: pa.Table,
    people: Mapping[str, Any] | None,
) -> None:
    """Add the :class:`FacePath` of its face track to each stretch as ``path``, as far as the stored analysis has one.

    A stretch also gets ``shown_s``, the part of its time span from which to take its thumbnail so that it shows the face.
    A stretch with the rule ``face_lost`` gets none, so that its thumbnail can show the face missing. The exception is a
    person in ``people`` who has no portrait and no other stretch to crop one from.
    """
    # Start with the longest stretches, which are the first to get thumbnails.
    stretches = [stretch for rows in wanted_stretches for stretch in rows.values() if stretch["face"]]
    stretches.sort(key=lambda stretch: stretch["t0_s"] - stretch["t1_s"])
    clip_ids = pa.array([stretch["clip_id"] for stretch in stretches], pa.string()).unique()
    video_rows = ledger.take(np.array(_take_first_videos(ledger, clip_ids, _FACE_LOOKUP_FOOTAGE_S), np.int64))
    paths_by_video = read_face_paths(
        dataset, config, ({**row, "part": row[BLOCK_COLUMN]} for row in video_rows.to_pylist())
    )

    without_portrait = {entry["person"] for entry in people["shown"] if not entry["picture"]} if people else set()
    for stretch in sorted(stretches, key=lambda stretch: stretch["rule"] == "face_lost"):
        middle_s = (stretch["t0_s"] + stretch["t1_s"]) / 2
        path = stretch["path"] = match_face_path(paths_by_video.get(stretch["clip_id"], ()), stretch["face"], middle_s)
        should_show_face = stretch["rule"] != "face_lost" or stretch.get("person") in without_portrait
        if path and should_show_face and (visible_s := path.find_visible_span(stretch["t0_s"], stretch["t1_s"])):
            stretch["shown_s"] = visible_s
            without_portrait.discard(stretch.get("person"))


def _add_cut_times_to_sources(
    dataset: Path, config: CurationConfig, sources: Sequence[TimelineSource], table: pa.Table, ledger: pa.Table
) -> None:
    """Set ``cuts`` on the sources, for the stretches that cuts have made too short for a sample.

    The cuts come from the stored analysis. To bound the cost, only the first few videos with such stretches are read.

    Args:
        table: The stretches of the sources.
        ledger: The ledger rows from which ``table`` was made.
    """
    # Each reason has its own limit, so that the many videos with leftover time do not displace those with short shots.
    row_numbers = {
        row
        for reason in REASONS_WITH_CUTS
        for row in _take_first_videos(
            ledger, table["clip_id"].filter(pc.equal(table["rule"], reason)).unique(), _CUT_LOOKUP_FOOTAGE_S
        )[:_MAX_CUT_LOOKUP_VIDEOS]
    }
    chosen_rows = ledger.take(np.array(sorted(row_numbers), np.int64))
    stretch_rows = np.flatnonzero(pc.is_in(table["clip_id"], chosen_rows["clip_id"]).to_numpy())

    # Look up the cuts, and store them by each stretch's index within its source.
    video_rows = ({**row, "part": row[BLOCK_COLUMN]} for row in chosen_rows.to_pylist())
    stretches = add_cut_times(dataset, config, table.take(stretch_rows).to_pylist(), video_rows)
    cuts_by_row = {
        row: {key: stretch[key] for key in (CUT_TIMES_KEY, JUMP_CUT_TIMES_KEY) if key in stretch}
        for row, stretch in zip(stretch_rows.tolist(), stretches, strict=True)
        if CUT_TIMES_KEY in stretch
    }
    for source in sources if cuts_by_row else ():
        source.cuts = {row - source.rows.start: cuts_by_row[row] for row in source.rows if row in cuts_by_row}


def _take_first_videos(ledger: pa.Table, clip_ids: pa.Array, max_footage_s: float) -> list[int]:
    """Return the ledger's row numbers for the first of ``clip_ids``, up to the one that reaches a limit on their footage."""
    rows = conform_ledger_columns(ledger).select(["clip_id", "duration_s"])
    row_numbers = pc.index_in(clip_ids, rows["clip_id"].combine_chunks()).drop_null()
    lengths_s = rows["duration_s"].take(row_numbers).fill_null(0).to_numpy()
    return list(row_numbers.filter(np.cumsum(lengths_s) - lengths_s < max_footage_s).to_pylist())


def _describe_totals(
    breakdown: TimeBreakdown, examples: Mapping[int, object], config: CurationConfig
) -> dict[str, Any]:
    """Return the total time per cause as JSON data, with a label and an example stretch for each cause."""
    totals = breakdown.as_json()
    for cause, row in enumerate(totals["spent"]):
        row |= {"label": label_outcome(row["outcome"], row["because"], config), "example": examples.get(cause)}
    return totals


def flag_removed_samples(table: pa.Table, ledger: pa.Table) -> Flags:
    """Return a mask of the stretches which reveal that samples of their source were removed.

    Such a stretch is marked as removed or taken down, or its video has no row of its own any more.

    Args:
        table: A table of stretches.
        ledger: The ledger rows from which it was made.
    """
    is_removed = pc.is_in(table["rule"], pa.array([REMOVED_REASON, TAKEN_DOWN_RULE]))
    return np.asarray(pc.or_(is_removed, pc.invert(pc.is_in(table["clip_id"], ledger["clip_id"]))).to_numpy(), bool)


def _iter_timeline_sources(
    table: pa.Table, ledger: pa.Table, taken_down: TakedownKeys, finder: curated_source.SourceFinder
) -> Iterator[tuple[TimelineSource, curated_source.CuratedSource]]:
    """Yield each source in a table of stretches, together with the object that opens its file.

    A source whose frames must be withheld gets a note that says so.

    Args:
        table: The stretches, sorted by source.
        ledger: The ledger rows from which ``table`` was made.
        taken_down: The record of what takedowns have removed.
    """
    starts = np.flatnonzero(np.diff(source_numbers(table), prepend=-1))

    # Locate each file through one of its ledger rows. A kept row has the most information about it, and a failed row
    # the least.
    order = np.argsort(
        pc.index_in(ledger["outcome"], pa.array(["kept", "rejected"])).fill_null(2).to_numpy(), kind="stable"
    )
    file_columns = ledger.select(
        [name for name in (*curated_source.COLUMNS, BLOCK_COLUMN) if name in ledger.column_names]
    )
    rows = file_columns.take(order[np.unique(source_numbers(ledger)[order], return_index=True)[1]]).to_pylist()
    files = zip(rows, finder.find(rows, [row[BLOCK_COLUMN] for row in rows]), strict=True)
    path_and_file_by_source = {(row["dataset"], row["source_key"]): (row["path"], file) for row, file in files}

    is_removed = flag_removed_samples(table, ledger).tolist()
    source_keys = table.select(["dataset", "source_key"]).take(starts).to_pylist()
    for (start, stop), source_key in zip(pairwise([*starts.tolist(), len(table)]), source_keys, strict=True):
        path, file = path_and_file_by_source[source_key["dataset"], source_key["source_key"]]
        note = WITHHELD_NOTE if any(is_removed[start:stop]) or taken_down.may_show(source_key | {"path": path}) else ""
        yield TimelineSource(file.clip.path, range(start, stop), note), file
