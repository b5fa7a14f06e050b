"""Build the part of the audit page that shows how each source video's time was spent: totals, timelines and thumbnails.

Terms:

- The *ledger* is the table of per-clip results.
- A *lane* is one face tracked through one shot, and a *stretch* is a time span of one lane with one outcome. A timeline
  draws the stretches of one source.
- A *cause* is an outcome together with its rule. The time of all outcomes but ``kept`` is *lost*.
- A *takedown* removes somebody's footage. No frame is read from a source that may show such a person.

A large dataset does not fit into one page, so :class:`TimelineSourceSampler` first chooses the sources.
:func:`build_timelines` then reads thumbnails for a few of those.
"""

import base64
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from itertools import islice, pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.cuts import REASONS_WITH_CUTS, add_cut_times
from faceloom.audit.page.budget import DecodeBudget, FrameRequest
from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.gallery import read_sample_thumbnail
from faceloom.audit.page.packing import pack_json
from faceloom.audit.page.people import add_fallback_portraits
from faceloom.audit.page.stills import (
    FrameReadPlan,
    FrameRequestBatch,
    allocate_fairly,
    choose_frame_times,
    read_thumbnails,
)
from faceloom.audit.page.timelines.packing import TIMELINES_PER_CHUNK, TimelineSource, pack_timelines
from faceloom.audit.sheets.face_paths import match_face_path, read_face_paths
from faceloom.audit.sources import WITHHELD_NOTE, explain_unreadable
from faceloom.curation.accounting.account import TimeBreakdown
from faceloom.curation.accounting.people import add_person_columns
from faceloom.curation.accounting.reading import (
    MAX_SPAN_LOOKUPS,
    get_window_frames,
    list_clips_without_span,
    read_sample_spans,
)
from faceloom.curation.accounting.sources import SOURCE_NUMBER_COLUMN
from faceloom.curation.accounting.spans import Flags, Floats, Ints
from faceloom.curation.accounting.table import (
    COLUMNS,
    REMOVED_REASON,
    build_stretch_table,
    conform_ledger_columns,
    source_names,
    source_numbers,
)
from faceloom.curation.accounting.words import CUT_TIMES_KEY, JUMP_CUT_TIMES_KEY, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.pipeline import judged
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.contents.clips import PART_COLUMN, ROW_COLUMN, concat_ledger_rows
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.photos import drop_photo_stretches
from faceloom.shards.format.source_identity import SourceNames, qualify_keys
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE
from faceloom.shards.side_tables.receipts import KeptOut, kept_out
from faceloom.storage.urls import is_remote

MAX_TIMELINE_SOURCES = 20_000
"""The maximum number of sources with a timeline. Beyond it, the page gets those that lose the most time."""
MAX_TIMELINE_STRETCHES = 300_000
"""The maximum number of stretches in all timelines. Beyond it, the page gets the sources that lose the most time."""
MOST_FRAMES = 600
"""The maximum number of frames that are read from source videos for the timelines, unless the user has named clips."""
PICTURED_SOURCES = 40
"""The maximum number of source videos from which frames are read, unless the user has named clips."""
_HELD_TABLES = 16
"""When more tables than this are buffered, they are merged, and the rows of displaced sources are discarded."""
_TOP_SOURCES_PER_RULE = 8
"""For each cause, this many sources with the most time get a timeline. They fill one page of ``assets/timelines.js``."""
_PRIORITY_BONUS_S = 1e9
"""A bonus that ranks a source ahead of others. It exceeds the lost time of any source."""
_CUT_LOOKUP_FOOTAGE_S = 1800.0
"""For each reason that a cut may explain, cuts are looked up in the stored analysis for about this much footage,
starting with the first source. That takes about one CPU second per 300 s of footage.
"""
_MAX_CUT_LOOKUP_CLIPS = 100
"""The corresponding limit on the number of clips."""
_FACE_LOOKUP_FOOTAGE_S = 10 * 3600.0
"""The positions of faces are looked up in the stored analysis for about this much footage."""
_READ_TIME_LIMIT_S = 30.0
"""How long thumbnails may be read from one source."""
_NAMED_READ_TIME_LIMIT_S = 1800.0
"""How long thumbnails may be read from a source that the user has named."""
_NUM_OPENING_CAUSES = 5
"""The number of causes of lost time that ``assets/opening.js`` shows with a thumbnail at the top of the page."""
_WantedStretches = Sequence[dict[int, dict[str, Any]]]
"""For each source, the stretches that should get a thumbnail, by their index within that source."""


class TimelineSourceSampler:
    """Chooses the source videos that get a timeline, and holds their ledger rows.

    It takes as many as fit into the page: first those that the user has named, then the top sources of each cause, and
    then those that lose the most time overall. Named sources are taken even if they do not fit.

    Args:
        sources: The number of source videos in the ledger.
        named: Clip ids or source keys that the user has asked for.
    """

    COLUMNS = (
        *dict.fromkeys([*COLUMNS, *judged.COLUMNS]),
        *("track", "box", "single_shot", "message", ROW_COLUMN, PART_COLUMN),
    )
    """The ledger columns that are needed for the timelines."""

    def __init__(self, sources: int, named: Sequence[str]) -> None:
        self.named = named
        self._unmatched = list(named)
        self._lost_s = np.zeros(sources)
        self._is_named = np.zeros(sources, bool)
        self._is_selected = np.zeros(sources, bool)
        self._top_sources_by_rule: dict[str | None, tuple[Ints, Floats]] = {}
        """For each rule, the numbers of the sources with the most time under it and their seconds, largest first."""
        self._selected_sources = np.zeros(0, np.int64)
        self._stretch_counts = np.zeros(0)
        self._buffered_rows: list[pa.Table] = []

    def add(self, rows: pa.Table, stretches: pa.Table) -> None:
        """Rank the sources of a batch among those chosen so far, and keep the rows of the ones that still fit.

        Args:
            rows: All ledger rows of some sources, with the :attr:`COLUMNS` and ``SOURCE_NUMBER_COLUMN``.
            stretches: The stretches of these rows.
        """
        source_of_row = rows[SOURCE_NUMBER_COLUMN].to_numpy()
        names = source_names(rows)
        self._is_named[source_of_row[_flag_named_rows(rows, self.named)]] = True
        self._unmatched = [name for name in self._unmatched if not _flag_named_rows(rows, [name]).any()]

        # Number the sources within this batch, and sum their lost time.
        batch_source_indices = names.indices.to_numpy()
        sources = np.zeros(len(names.dictionary), np.int64)
        sources[batch_source_indices] = source_of_row
        stretch_sources = source_names(stretches)
        self._count_losses(
            sources,
            pc.index_in(stretch_sources.dictionary, names.dictionary).take(stretch_sources.indices).to_numpy(),
            stretches,
        )

        # Estimate the number of stretches of each source.
        recorded_stretches, lane = (conform_ledger_columns(rows)[name] for name in ("stretches", "lane"))
        num_recorded = np.bincount(
            batch_source_indices, pc.fill_null(pc.list_value_length(recorded_stretches), 1).to_numpy()
        )
        # A row with a lane is already among its clip's recorded stretches, unless a repack (a partial copy of the
        # dataset) has dropped those.
        num_rows_with_lane, num_rows_without_stretches = (
            np.bincount(batch_source_indices, mask.to_numpy())
            for mask in (pc.is_valid(lane), pc.is_null(recorded_stretches))
        )

        # Rank these sources together with the ones chosen so far.
        sources = np.append(self._selected_sources, sources)
        stretch_counts = np.append(
            self._stretch_counts, np.maximum(num_recorded - num_rows_with_lane, num_rows_without_stretches)
        )

        # The ranking below gives named sources twice the bonus of a cause's top sources, so that they come first.
        is_top_source = np.isin(
            sources,
            np.concatenate([sources[:0], *(top_sources for top_sources, _ in self._top_sources_by_rule.values())]),
        )
        # The sources chosen so far are nearly in order already, which makes a stable sort fast.
        order = np.argsort(
            -self._lost_s[sources] - _PRIORITY_BONUS_S * (is_top_source + 2 * self._is_named[sources]), kind="stable"
        )
        num_fitting = min(MAX_TIMELINE_SOURCES, int(np.sum(np.cumsum(stretch_counts[order]) <= MAX_TIMELINE_STRETCHES)))
        order = order[: max(1, num_fitting, int(self._is_named[sources].sum()))]

        self._selected_sources = sources[order]
        self._stretch_counts = stretch_counts[order]
        self._is_selected[sources] = False
        self._is_selected[self._selected_sources] = True
        self._buffered_rows.append(self._filter_selected_rows(rows))
        if len(self._buffered_rows) > _HELD_TABLES:
            self._buffered_rows = [concat_ledger_rows(map(self._filter_selected_rows, self._buffered_rows))]

    def _count_losses(self, sources: Ints, source_indices: Ints, stretches: pa.Table) -> None:
        """Record the lost time of each source in a batch, and update the top sources of each rule.

        Args:
            sources: The ledger-wide numbers of the batch's sources.
            source_indices: For each stretch, the index of its source in ``sources``.
        """
        seconds = stretches["seconds"].to_numpy()
        is_kept = pc.equal(stretches["outcome"], "kept").to_numpy()
        self._lost_s[sources] = np.bincount(source_indices, seconds * ~is_kept, len(sources)).round(3)

        # Sum the seconds in a table of rules by sources, through its flat cell indices. Stretches without a rule, such
        # as kept ones, count under None.
        rules = stretches["rule"].combine_chunks().dictionary_encode(null_encoding="encode")
        cells = rules.indices.to_numpy() * len(sources) + source_indices
        num_cells = len(rules.dictionary) * len(sources)
        # A clip of unknown length has no seconds. The tiny addition lets its source be chosen all the same.
        seconds_by_rule = (
            np.bincount(cells, seconds + 1e-9, num_cells).astype(np.float64, copy=False).reshape(-1, len(sources))
        )
        for rule, source_seconds in zip(rules.dictionary.to_pylist(), seconds_by_rule, strict=True):
            top_sources, top_seconds = self._top_sources_by_rule.get(rule, (sources[:0], source_seconds[:0]))
            if (
                is_contender := source_seconds > (top_seconds[-1] if len(top_seconds) == _TOP_SOURCES_PER_RULE else 0)
            ).any():
                top_sources = np.append(top_sources, sources[is_contender])
                top_seconds = np.append(top_seconds, source_seconds[is_contender])
                order = np.argsort(-top_seconds, kind="stable")[:_TOP_SOURCES_PER_RULE]
                self._top_sources_by_rule[rule] = top_sources[order], top_seconds[order]

    def finish(self, dataset: Path) -> tuple[pa.Table, int]:
        """Return the ledger rows of the chosen sources, and the number of sources that the user has named.

        The named sources come first. Both groups are ordered by descending lost time.

        Raises:
            UserError: If a name matches no clip or source in the ledger of ``dataset``.
        """
        if self._unmatched:
            raise UserError(
                f"--frames-of {self._unmatched[0]}: {dataset} has no processed video with this id or name; to list its "
                f"videos, run: faceloom status {quote_path(dataset)} --clips"
            )
        rows = concat_ledger_rows(map(self._filter_selected_rows, self._buffered_rows))
        self._buffered_rows.clear()
        source_of_row = rows[SOURCE_NUMBER_COLUMN].to_numpy()
        order = np.lexsort((rows[ROW_COLUMN].to_numpy(), -self._lost_s[source_of_row], ~self._is_named[source_of_row]))
        return rows.take(order), int(self._is_named.sum())

    def _filter_selected_rows(self, rows: pa.Table) -> pa.Table:
        """Return the rows whose source is currently among the chosen ones."""
        return rows.filter(self._is_selected[rows[SOURCE_NUMBER_COLUMN].to_numpy()])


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

    If the user has named clips or sources, only their stretches get thumbnails. A source that is withheld after a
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
        UserError: If the ledger lacks a named clip or source.
    """
    dataset = field_reader.dataset
    ledger, num_named = sampler.finish(dataset)
    config = recorded_config(record.config)
    table = _read_stretch_table(dataset, record, ledger)
    sources_and_files = list(_sources(table, ledger, kept_out(dataset), judged.SourceFinder(dataset, config)))
    sources = [source for source, _ in sources_and_files]
    files = {source.rows: file for source, file in sources_and_files}

    # Choose the sources and stretches that get thumbnails. A photo has no timeline, but may provide a portrait.
    named_clips = _find_named_clips(ledger, sampler.named)
    videos, photos = _split_videos_from_photos(sources, table)
    portrait_photos = _choose_portrait_photos(photos, table, people)
    chosen_sources = sources[:num_named] if num_named else _choose_pictured_sources(videos, table) + portrait_photos
    pictured_sources = _keep_readable_sources(chosen_sources)
    wanted_stretches = _list_wanted_stretches(pictured_sources, table, named_clips)

    # Read the thumbnails. Samples are not used on remote storage, where each one would cost a request.
    sample_thumbnails = (
        _take_sample_thumbnails(wanted_stretches, field_reader, ledger, dropped_ids)
        if budget and not is_remote(dataset)
        else {}
    )
    if not is_remote(dataset):  # Reading the stored analysis would cost several requests per block.
        _add_face_paths(wanted_stretches, dataset, config, ledger, people)
    plans = (
        _plan_budgeted_frames(wanted_stretches, breakdown, budget)
        if budget
        else _plan_middle_frames(wanted_stretches, is_unlimited=bool(named_clips))
    )
    time_limit_s = _NAMED_READ_TIME_LIMIT_S if named_clips else _READ_TIME_LIMIT_S
    pictures = _read_timeline_thumbnails(pictured_sources, plans, files, time_limit_s, budget, report_progress)
    for source, stretches in zip(pictured_sources, wanted_stretches, strict=True):
        source.boxes = {
            index: path.locate_face(time_s)
            for index, (time_s, _) in source.frames.items()
            if (path := stretches[index].get("path")) and time_s is not None
        }
    if people:
        add_fallback_portraits(people, _iter_pictured_stretches(sources, table, pictures))
    encoded_pictures = _merge_thumbnails(pictures, sample_thumbnails, pictured_sources)

    # On remote storage, reading the stored analysis would cost several requests per block of clips.
    if not is_remote(dataset):
        _add_cut_times_to_sources(dataset, config, videos, table, ledger)
    packed = pack_timelines(videos, names.replace_keys(table), breakdown, config, dropped_ids)

    return {
        **_describe_totals(breakdown, packed.examples, config),
        "listed": pack_json(packed.listed),
        "chunk": TIMELINES_PER_CHUNK,
        "chunks": packed.chunks,
        "pictures": encoded_pictures,
        "dataset": quote_path(dataset),
    }


def _read_stretch_table(dataset: Path, record: DatasetRecord, ledger: pa.Table) -> pa.Table:
    """Return the stretches of some ledger rows, with the columns that say who is shown, and a failure's ``message``.

    Time spans that the ledger lacks are read from the samples, for at most :data:`MAX_SPAN_LOOKUPS` clips.
    """
    window_frames = get_window_frames(record)
    spans = read_sample_spans(dataset, ledger, list_clips_without_span(ledger)[:MAX_SPAN_LOOKUPS], window_frames)
    table = build_stretch_table(ledger, window_frames, spans)
    rows = pc.index_in(pc.coalesce(table["sample"], table["clip_id"]), ledger["clip_id"].combine_chunks())
    table = table.append_column("message", ledger["message"].take(rows))
    return add_person_columns(dataset, table, ledger).combine_chunks()


def _find_named_clips(ledger: pa.Table, named: Sequence[str]) -> set[str]:
    """Return the ids of the clips that the user has named, directly or through one of their samples or their source."""
    # The row of a clip's further sample has the clip's id in `of_clip`. Stretches carry that id, not the sample's.
    named_ids = conform_ledger_columns(ledger).select(["of_clip", "clip_id"]).filter(_flag_named_rows(ledger, named))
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


def _keep_readable_sources(sources: Sequence[TimelineSource]) -> list[TimelineSource]:
    """Set a note on each source that cannot be read, and return those without a note. Withheld ones already have one."""
    for source in sources:
        source.note = source.note or explain_unreadable(source.path)
    return [source for source in sources if not source.note]


def _list_wanted_stretches(
    sources: Sequence[TimelineSource], table: pa.Table, named_clips: set[str]
) -> _WantedStretches:
    """Return each source's stretches that should get a thumbnail: those of the named clips, or all if none is named."""
    stretches_by_source = (table.slice(source.rows.start, len(source.rows)).to_pylist() for source in sources)
    return [
        {index: row for index, row in enumerate(source_stretches) if not named_clips or row["clip_id"] in named_clips}
        for source_stretches in stretches_by_source
    ]


def _add_face_paths(
    wanted_stretches: _WantedStretches,
    dataset: Path,
    config: CurationConfig,
    ledger: pa.Table,
    people: Mapping[str, Any] | None,
) -> None:
    """Add the :class:`FacePath` of its lane to each stretch as ``path``, as far as the stored analysis has one.

    A stretch also gets ``shown_s``, the part of its time span from which to take its thumbnail so that it shows the face.
    A stretch in which the face was lost should show just that, unless it is needed for a portrait in ``people``.
    """
    # Start with the longest stretches, which are the first to get thumbnails.
    stretches = [stretch for rows in wanted_stretches for stretch in rows.values() if stretch["face"]]
    stretches.sort(key=lambda stretch: stretch["t0_s"] - stretch["t1_s"])
    clip_ids = pa.array([stretch["clip_id"] for stretch in stretches], pa.string()).unique()
    clips = ledger.take(np.array(_take_first_clips(ledger, clip_ids, _FACE_LOOKUP_FOOTAGE_S), np.int64))
    paths_by_clip = read_face_paths(dataset, config, ({**row, "part": row[PART_COLUMN]} for row in clips.to_pylist()))

    without_portrait = {entry["person"] for entry in people["shown"] if not entry["picture"]} if people else set()
    for stretch in sorted(stretches, key=lambda stretch: stretch["rule"] == "face_lost"):
        middle_s = (stretch["t0_s"] + stretch["t1_s"]) / 2
        path = stretch["path"] = match_face_path(paths_by_clip.get(stretch["clip_id"], ()), stretch["face"], middle_s)
        should_show_face = stretch["rule"] != "face_lost" or stretch.get("person") in without_portrait
        if path and should_show_face and (visible_s := path.find_visible_span(stretch["t0_s"], stretch["t1_s"])):
            stretch["shown_s"] = visible_s
            without_portrait.discard(stretch.get("person"))


def _get_shown_span(stretch: Mapping[str, Any]) -> tuple[float, float]:
    """Return the time span from which a stretch's thumbnail should be taken."""
    t0_s, t1_s = stretch.get("shown_s") or (stretch["t0_s"], stretch["t1_s"])
    return t0_s, t1_s


def _iter_pictured_stretches(
    sources: Sequence[TimelineSource], table: pa.Table, pictures: Sequence[bytes]
) -> Iterator[tuple[dict[str, Any], bytes]]:
    """Yield the row and the JPEG of each stretch that the sources' ``frames`` list, with the face box for it."""
    for source in sources:
        for index, (_, picture_index) in source.frames.items():
            (row,) = table.slice(source.rows[index], 1).to_pylist()
            row |= {"face": source.boxes.get(index, row["face"]), "is_located": index in source.boxes}
            yield row, pictures[picture_index]


def _merge_thumbnails(
    pictures: Sequence[bytes], sample_thumbnails: Mapping[tuple[int, int], str], sources: Sequence[TimelineSource]
) -> list[str]:
    """Return all thumbnails as Base64 JPEGs, and add those that come from samples to the sources' ``frames``.

    Args:
        pictures: The JPEGs that were read from the sources. They keep their indices.
        sample_thumbnails: Base64 JPEGs, by the index in ``sources`` and the index of the stretch within that source.
    """
    encoded_pictures = [base64.b64encode(picture).decode("ascii") for picture in pictures]
    for (source_index, stretch_index), encoded_picture in sample_thumbnails.items():
        sources[source_index].frames[stretch_index] = None, len(encoded_pictures)
        encoded_pictures.append(encoded_picture)
    return encoded_pictures


def _add_cut_times_to_sources(
    dataset: Path, config: CurationConfig, sources: Sequence[TimelineSource], table: pa.Table, ledger: pa.Table
) -> None:
    """Set ``cuts`` on the sources, for the stretches that cuts have made too short for a sample.

    The cuts come from the stored analysis. To bound the cost, only the first few clips with such stretches are read.

    Args:
        table: The stretches of the sources.
        ledger: The ledger rows from which ``table`` was made.
    """
    # Each reason has its own limit, so that the many clips with leftover time do not displace those with short shots.
    clip_rows = {
        row
        for reason in REASONS_WITH_CUTS
        for row in _take_first_clips(
            ledger, table["clip_id"].filter(pc.equal(table["rule"], reason)).unique(), _CUT_LOOKUP_FOOTAGE_S
        )[:_MAX_CUT_LOOKUP_CLIPS]
    }
    chosen_clips = ledger.take(np.array(sorted(clip_rows), np.int64))
    stretch_rows = np.flatnonzero(pc.is_in(table["clip_id"], chosen_clips["clip_id"]).to_numpy())

    # Look up the cuts, and store them by each stretch's index within its source.
    clips = ({**row, "part": row[PART_COLUMN]} for row in chosen_clips.to_pylist())
    stretches = add_cut_times(dataset, config, table.take(stretch_rows).to_pylist(), clips)
    cuts_by_row = {
        row: {key: stretch[key] for key in (CUT_TIMES_KEY, JUMP_CUT_TIMES_KEY) if key in stretch}
        for row, stretch in zip(stretch_rows.tolist(), stretches, strict=True)
        if CUT_TIMES_KEY in stretch
    }
    for source in sources if cuts_by_row else ():
        source.cuts = {row - source.rows.start: cuts_by_row[row] for row in source.rows if row in cuts_by_row}


def _take_first_clips(ledger: pa.Table, clip_ids: pa.Array, max_footage_s: float) -> list[int]:
    """Return the ledger's row numbers for the first of ``clip_ids``, up to the one that reaches a limit on their footage."""
    rows = conform_ledger_columns(ledger).select(["clip_id", "duration_s"])
    clip_rows = pc.index_in(clip_ids, rows["clip_id"].combine_chunks()).drop_null()
    lengths_s = rows["duration_s"].take(clip_rows).fill_null(0).to_numpy()
    return list(clip_rows.filter(np.cumsum(lengths_s) - lengths_s < max_footage_s).to_pylist())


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

    Such a stretch is marked as removed or taken down, or its clip has no row of its own any more.

    Args:
        table: A table of stretches.
        ledger: The ledger rows from which it was made.
    """
    is_removed = pc.is_in(table["rule"], pa.array([REMOVED_REASON, TAKEN_DOWN_RULE]))
    return np.asarray(pc.or_(is_removed, pc.invert(pc.is_in(table["clip_id"], ledger["clip_id"]))).to_numpy(), bool)


def _flag_named_rows(rows: pa.Table, named: Sequence[str]) -> Flags:
    """Return a mask of the ledger rows whose clip id, parent clip, source key or ``dataset/key`` is among the names."""
    is_named = np.zeros(len(rows), bool)
    if named:
        columns = conform_ledger_columns(rows).select(["clip_id", "of_clip", "source_key"]).columns
        for column in (*columns, qualify_keys(rows)):
            is_named |= np.asarray(pc.is_in(column, pa.array(named, pa.string())))
    return is_named


def _sources(
    table: pa.Table, ledger: pa.Table, taken_down: KeptOut, finder: judged.SourceFinder
) -> Iterator[tuple[TimelineSource, judged.CuratedSource]]:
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
    file_columns = ledger.select([name for name in (*judged.COLUMNS, PART_COLUMN) if name in ledger.column_names])
    rows = file_columns.take(order[np.unique(source_numbers(ledger)[order], return_index=True)[1]]).to_pylist()
    files = zip(rows, finder.find(rows, [row[PART_COLUMN] for row in rows]), strict=True)
    path_and_file_by_source = {(row["dataset"], row["source_key"]): (row["path"], file) for row, file in files}

    is_removed = flag_removed_samples(table, ledger).tolist()
    source_keys = table.select(["dataset", "source_key"]).take(starts).to_pylist()
    for (start, stop), source_key in zip(pairwise([*starts.tolist(), len(table)]), source_keys, strict=True):
        path, file = path_and_file_by_source[source_key["dataset"], source_key["source_key"]]
        note = WITHHELD_NOTE if any(is_removed[start:stop]) or taken_down.may_show(source_key | {"path": path}) else ""
        yield TimelineSource(file.clip.path, range(start, stop), note), file


def _choose_pictured_sources(sources: Sequence[TimelineSource], table: pa.Table) -> list[TimelineSource]:
    """Choose up to :data:`PICTURED_SOURCES` sources from which thumbnails are read.

    Each source with a cause that no earlier choice has is taken first, and the first sources then fill the remaining
    places. Withheld sources are skipped. So is a source that cannot be read, which gets a note.
    """
    chosen_sources: dict[int, TimelineSource] = {}
    covered_rules: set[str | None] = set()
    all_rules = table["rule"].to_pylist()
    for index, source in enumerate(iter_with_progress(sources, len(sources), "video")):
        rules = set(all_rules[source.rows.start : source.rows.stop])
        source.note = source.note or explain_unreadable(source.path)
        if not source.note and not rules <= covered_rules:
            chosen_sources[index] = source
            covered_rules |= rules
    chosen_sources |= islice(
        ((index, source) for index, source in enumerate(sources) if not source.note), PICTURED_SOURCES
    )
    return list(chosen_sources.values())[:PICTURED_SOURCES]


def _choose_portrait_photos(
    photos: Sequence[TimelineSource], table: pa.Table, people: Mapping[str, Any] | None
) -> list[TimelineSource]:
    """Choose a photo for each person in the gallery who has no portrait, preferring photos with few other people in them.

    Withheld photos are skipped, and at most :data:`PICTURED_SOURCES` are returned.
    """
    if not photos or not people:
        return []
    persons = table["person"].to_pylist()

    # A photo has one stretch per face. Later photos overwrite earlier ones, so each person gets their emptiest.
    crowds_first = sorted(photos, key=lambda photo: -len(photo.rows))
    photo_by_person = {persons[row]: photo for photo in crowds_first if not photo.note for row in photo.rows}
    chosen_photos = (photo_by_person.get(person["person"]) for person in people["shown"] if not person["picture"])
    return list({photo.rows: photo for photo in chosen_photos if photo}.values())[:PICTURED_SOURCES]


def _take_sample_thumbnails(
    wanted_stretches: _WantedStretches, field_reader: SampleFieldReader, ledger: pa.Table, dropped_ids: Container[str]
) -> dict[tuple[int, int], str]:
    """Read the thumbnails of kept stretches from their stored samples, and remove these from ``wanted_stretches``.

    At most half of :data:`MOST_FRAMES` are read, divided fairly among the sources. Dropped samples are not used.

    Returns:
        Base64 JPEGs, by the index of the source and the index of the stretch within that source.
    """
    kept_indices = [[index for index, row in rows.items() if row["outcome"] == "kept"] for rows in wanted_stretches]
    quotas = allocate_fairly([len(indices) for indices in kept_indices], MOST_FRAMES // 2)
    position_by_sample = {
        wanted_stretches[source_index][index]["sample"]: (source_index, index)
        for source_index, quota in enumerate(quotas)
        for index in kept_indices[source_index][:quota]
    }
    is_requested = pc.is_in(
        ledger["clip_id"],
        pa.array([sample_id for sample_id in position_by_sample if sample_id not in dropped_ids], pa.string()),
    )
    rows = ledger.select(["clip_id", PART_COLUMN]).filter(is_requested).to_pylist()
    thumbnails = {
        position_by_sample[row["clip_id"]]: picture
        for row in rows
        if (picture := read_sample_thumbnail(field_reader, row)["picture"])
    }
    for source_index, index in thumbnails:
        del wanted_stretches[source_index][index]
    return thumbnails


def _plan_middle_frames(
    wanted_stretches: _WantedStretches, *, is_unlimited: bool
) -> Iterator[tuple[list[int], FrameReadPlan]]:
    """Yield, for each source, the indices of the stretches that get a thumbnail, and a time near the middle of each.

    Args:
        is_unlimited: Serve all stretches, instead of dividing :data:`MOST_FRAMES` among the sources.
    """
    frames_needed = [len(set(choose_frame_times([*rows.values()], len(rows))) - {None}) for rows in wanted_stretches]
    for rows, quota in zip(
        wanted_stretches, frames_needed if is_unlimited else allocate_fairly(frames_needed, MOST_FRAMES), strict=True
    ):
        time_by_index = {}
        for index, time_s in zip(rows, choose_frame_times([*rows.values()], quota), strict=True):
            if time_s is not None:
                t0_s, t1_s = _get_shown_span(rows[index])
                time_by_index[index] = time_s if t0_s <= time_s < t1_s else (t0_s + t1_s) / 2
        yield [*time_by_index], [*time_by_index.values()]


def _plan_budgeted_frames(
    wanted_stretches: _WantedStretches, breakdown: TimeBreakdown, budget: DecodeBudget
) -> Iterator[tuple[list[int], FrameReadPlan]]:
    """Yield, for each source, the indices of the stretches that get a thumbnail, and requests for cheap frames in them.

    The budget is divided in proportion to the number of requests. The longest stretch of each of the main causes of
    loss is marked as important, because it is shown at the top of the page.
    """
    by_length = sorted(
        (row for rows in wanted_stretches for row in rows.values()), key=lambda row: row["t1_s"] - row["t0_s"]
    )

    # The last, and so longest, stretch of each rule wins. `breakdown.costs` lists the causes of loss by descending
    # time.
    longest_by_rule = {row["rule"]: row for row in by_length}
    important_stretches = [longest_by_rule.get(cost.rule) for cost in breakdown.costs if cost.outcome != "kept"][
        :_NUM_OPENING_CAUSES
    ]
    indices_by_source = [indices for indices, _ in _plan_middle_frames(wanted_stretches, is_unlimited=False)]
    for rows, indices in zip(wanted_stretches, indices_by_source, strict=True):
        requests = [
            FrameRequest(*_get_shown_span(rows[index]), any(rows[index] is row for row in important_stretches))
            for index in indices
        ]
        yield (
            indices,
            FrameRequestBatch(requests, budget.frames * len(indices) // max(1, sum(map(len, indices_by_source)))),
        )


def _read_timeline_thumbnails(
    sources: Sequence[TimelineSource],
    plans: Iterable[tuple[list[int], FrameReadPlan]],
    files: Mapping[range, judged.CuratedSource],
    time_limit_s: float,
    budget: DecodeBudget | None,
    report_progress: Callable[[str], None],
) -> list[bytes]:
    """Read the planned thumbnails, and set ``frames`` and ``note`` on each source that is read.

    Args:
        plans: For each source, the indices of its stretches that get a thumbnail, and what to read for them.
        files: The file of each source, by the source's ``rows``.
        time_limit_s: How long one source may be read.

    Returns:
        The JPEGs that the sources' ``frames`` refer to by index.
    """
    planned_sources = [(source, *plan) for source, plan in zip(sources, plans, strict=True) if plan[0]]
    files_and_plans = [(files[source.rows], plan) for source, _, plan in planned_sources]
    pictures: list[bytes] = []
    results = iter_with_progress(
        read_thumbnails(files_and_plans, time_limit_s, budget.readers if budget else None),
        len(files_and_plans),
        "video",
    )
    for num_done, ((source, stretch_indices, _), thumbnails) in enumerate(
        zip(planned_sources, results, strict=True), 1
    ):
        picture_index_by_time = {time_s: len(pictures) + index for index, time_s in enumerate(thumbnails.pictures)}
        pictures += thumbnails.pictures.values()
        times = zip(stretch_indices, thumbnails.times_s, strict=False)
        source.frames = {
            index: (time_s, picture_index_by_time[time_s]) for index, time_s in times if time_s in picture_index_by_time
        }
        source.note = thumbnails.note
        report_progress(f"reading frames from video {num_done} of {len(planned_sources)}")
    return pictures
