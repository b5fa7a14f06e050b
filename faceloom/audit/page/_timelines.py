"""What the page shows of each source's time: the account, stretches and frames."""

import base64
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from itertools import islice, pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit._cuts import add_cut_times
from faceloom.audit.page._budget import DecodeBudget, FrameRequest
from faceloom.audit.page._fields import SampleFieldReader
from faceloom.audit.page._gallery import read_sample_thumbnail
from faceloom.audit.page._people import add_fallback_portraits
from faceloom.audit.page._sources import WITHHELD_NOTE, explain_unreadable
from faceloom.audit.page._stills import (
    FrameReadPlan,
    FrameRequestBatch,
    allocate_fairly,
    choose_frame_times,
    read_thumbnails,
)
from faceloom.audit.page._timeline_packing import TIMELINES_PER_CHUNK, TimelineSource, pack_timelines
from faceloom.audit.page.packing import pack_json
from faceloom.audit.page.strata import MOST_ROWS
from faceloom.curation._pipeline import judged
from faceloom.curation._time.account import TimeBreakdown
from faceloom.curation._time.people import add_person_columns
from faceloom.curation._time.reading import (
    MAX_SPAN_LOOKUPS,
    get_window_frames,
    list_clips_without_span,
    read_sample_spans,
)
from faceloom.curation._time.sources import SOURCE_NUMBER_COLUMN
from faceloom.curation._time.spans import Flags, Floats, Ints
from faceloom.curation._time.table import (
    COLUMNS,
    REMOVED_REASON,
    build_stretch_table,
    conform_ledger_columns,
    source_names,
    source_numbers,
)
from faceloom.curation._time.words import CUT_TIMES_KEY, SHORT_SHOT_RULE, label_outcome
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._counting import iter_with_progress
from faceloom.shards._contents.clips import PART_COLUMN, ROW_COLUMN, concat_ledger_rows
from faceloom.shards._format.photos import drop_photo_stretches
from faceloom.shards._format.tracks import TAKEN_DOWN_RULE
from faceloom.shards._side_tables.receipts import KeptOut, kept_out
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import is_remote

MOST_SOURCES = 20_000
MOST_STRETCHES = 300_000
"""Beyond either, the page has the timelines of the sources that lose most."""
MOST_FRAMES = 600
PICTURED_SOURCES = 40
"""The frames are from so many sources at most."""
_HELD_TABLES = 16
_LEADERS = 8
"""For each cause, so many sources that lose most to it get a timeline. They fill one page of ``assets/timelines.js``."""
_AHEAD_S = 1e9
"""More than any source loses."""
_CUTS_S = 900.0
"""In so much footage, from the first source on, cuts are looked up in the analysis."""
_PATIENCE_S, _ASKED_PATIENCE_S = 30.0, 1800.0
"""How long frames are read from a source; and from one that the user has named."""
_IN_OPENING = 5
"""The reasons that ``assets/opening.js`` shows with a frame."""
_Wanted = Sequence[dict[int, dict[str, Any]]]
"""For each source, the stretches that should get a frame, by their position."""


class TimelineSourceSampler:
    """The rows of the sources that fit into the page: the ``named`` ones, the worst by each cause, then the worst of all.

    ``named`` are clip ids or source keys. ``sources`` is their number in the ledger.
    """

    COLUMNS = (*dict.fromkeys([*COLUMNS, *judged.COLUMNS]), "track", "box", "single_shot", ROW_COLUMN, PART_COLUMN)

    def __init__(self, sources: int, named: Sequence[str]) -> None:
        self.named = named
        self._missing = list(named)
        self._lost_s = np.zeros(sources)
        self._is_named = np.zeros(sources, bool)
        self._wins = np.zeros(sources, bool)
        self._leaders: dict[str | None, tuple[Ints, Floats]] = {}
        """By rule, the sources that lose most to it, and their seconds."""
        self._winners = np.zeros(0, np.int64)
        self._sizes = np.zeros(0)
        self._held: list[pa.Table] = []

    def add(self, rows: pa.Table, stretches: pa.Table) -> None:
        """Consider these ``rows`` of whole sources, with the :attr:`COLUMNS` and ``SOURCE``, and their ``stretches``."""
        numbers = rows[SOURCE_NUMBER_COLUMN].to_numpy()
        names = source_names(rows)
        self._is_named[numbers[_named_rows(rows, self.named)]] = True
        self._missing = [name for name in self._missing if not _named_rows(rows, [name]).any()]
        at = names.indices.to_numpy()
        sources = np.zeros(len(names.dictionary), np.int64)
        sources[at] = numbers
        own = source_names(stretches)
        self._count_losses(
            sources, pc.index_in(own.dictionary, names.dictionary).take(own.indices).to_numpy(), stretches
        )
        recorded, lane = (conform_ledger_columns(rows)[name] for name in ("stretches", "lane"))
        told = np.bincount(at, pc.fill_null(pc.list_value_length(recorded), 1).to_numpy())
        # Rows with a lane are among the stretches, unless a repack has dropped those.
        laned, bare = (np.bincount(at, each.to_numpy()) for each in (pc.is_valid(lane), pc.is_null(recorded)))
        sources = np.append(self._winners, sources)
        sizes = np.append(self._sizes, np.maximum(told - laned, bare))
        leads = np.isin(sources, np.concatenate([sources[:0], *(own for own, _ in self._leaders.values())]))
        # The winners are nearly in order already, which makes a stable sort fast.
        order = np.argsort(-self._lost_s[sources] - _AHEAD_S * (leads + 2 * self._is_named[sources]), kind="stable")
        fitting = min(MOST_SOURCES, int(np.sum(np.cumsum(sizes[order]) <= MOST_STRETCHES)))
        order = order[: max(1, fitting, int(self._is_named[sources].sum()))]
        self._winners, self._sizes = sources[order], sizes[order]
        self._wins[sources] = False
        self._wins[self._winners] = True
        self._held.append(self._winning(rows))
        if len(self._held) > _HELD_TABLES:
            self._held = [concat_ledger_rows(map(self._winning, self._held))]

    def _count_losses(self, sources: Ints, at: Ints, stretches: pa.Table) -> None:
        """``at`` has the position of each stretch's source among the ``sources``."""
        seconds = stretches["seconds"].to_numpy()
        is_kept = pc.equal(stretches["outcome"], "kept").to_numpy()
        self._lost_s[sources] = np.bincount(at, seconds * ~is_kept, len(sources)).round(3)
        rules = stretches["rule"].combine_chunks().dictionary_encode(null_encoding="encode")
        cells = rules.indices.to_numpy() * len(sources) + at
        size = len(rules.dictionary) * len(sources)
        # A clip of unknown length has no seconds, and must still be found.
        by_rule = np.bincount(cells, seconds + 1e-9, size).astype(np.float64, copy=False).reshape(-1, len(sources))
        for rule, own_s in zip(rules.dictionary.to_pylist(), by_rule, strict=True):
            leaders, most_s = self._leaders.get(rule, (sources[:0], own_s[:0]))
            if (is_more := own_s > (most_s[-1] if len(most_s) == _LEADERS else 0)).any():
                leaders = np.append(leaders, sources[is_more])
                most_s = np.append(most_s, own_s[is_more])
                best = np.argsort(-most_s, kind="stable")[:_LEADERS]
                self._leaders[rule] = leaders[best], most_s[best]

    def finish(self, dataset: Path) -> tuple[pa.Table, int]:
        """The rows of the named sources, then of the others, each with the worst first; and how many are named.

        Raises :class:`UserError` if the ledger of ``dataset`` lacks a name.
        """
        if self._missing:
            raise UserError(
                f"--frames-of {self._missing[0]}: {dataset} has no decided clip with this id or source key; to list its "
                f"clips, run: faceloom status {quote_path(dataset)} --clips"
            )
        rows = concat_ledger_rows(map(self._winning, self._held))
        self._held.clear()
        own = rows[SOURCE_NUMBER_COLUMN].to_numpy()
        order = np.lexsort((rows[ROW_COLUMN].to_numpy(), -self._lost_s[own], ~self._is_named[own]))
        return rows.take(order), int(self._is_named.sum())

    def _winning(self, rows: pa.Table) -> pa.Table:
        return rows.filter(self._wins[rows[SOURCE_NUMBER_COLUMN].to_numpy()])


def build_timelines(
    stored: SampleFieldReader,
    record: DatasetRecord,
    account: TimeBreakdown,
    sample: TimelineSourceSampler,
    say: Callable[[str], None],
    people: Mapping[str, Any] | None,
    dropped: Container[str],
    budget: DecodeBudget | None,
) -> dict[str, Any]:
    """The ``account`` of a dataset, and timelines of the ``sample`` of its sources. ``people`` gains pictures.

    Stretches of the samples ``dropped`` say so. With a ``budget``, others show their ``stored`` picture.
    If clips or sources are named, each of their stretches gets a frame, and no other does. Raises :class:`UserError` if the
    ledger lacks one of them.
    """
    dataset = stored.dataset
    (taken, named), config, frames = sample.finish(dataset), recorded_config(record.config), get_window_frames(record)
    table = build_stretch_table(
        taken, frames, read_sample_spans(dataset, taken, list_clips_without_span(taken)[:MAX_SPAN_LOOKUPS], frames)
    )
    table = add_person_columns(dataset, table, taken).combine_chunks()
    found = list(_sources(table, taken, kept_out(dataset), judged.SourceFinder(dataset, config)))
    sources = [source for source, _ in found]
    files = {source.rows: file for source, file in found}
    of_named = conform_ledger_columns(taken).select(["of_clip", "clip_id"]).filter(_named_rows(taken, sample.named))
    clips = set(pc.coalesce(*of_named.columns).to_pylist())
    timed = set(drop_photo_stretches(table.append_column(ROW_COLUMN, [np.arange(len(table))]))[ROW_COLUMN].to_pylist())
    videos = [each for each in sources if each.rows[-1] in timed]
    portraits = _choose_portraits([each for each in sources if each.rows[-1] not in timed], table, people)
    pictured = sources[:named] if named else _pictured(videos, table) + portraits
    for source in pictured:
        source.note = source.note or explain_unreadable(source.path)
    pictured = [source for source in pictured if not source.note]
    stretches = (table.slice(source.rows.start, len(source.rows)).to_pylist() for source in pictured)
    wanted = [{at: row for at, row in enumerate(own) if not clips or row["clip_id"] in clips} for own in stretches]
    # On a remote storage, each picture of a sample would be a request.
    of_samples = _take_samples(wanted, stored, taken, dropped) if budget and not is_remote(dataset) else {}
    plans = _plan_wishes(wanted, account, budget) if budget else _plan_middles(wanted, every=bool(clips))
    pictures = _add_frames(pictured, plans, files, _ASKED_PATIENCE_S if clips else _PATIENCE_S, budget, say)
    if people:
        framed = ((table.slice(each.rows[at], 1), n) for each in sources for at, (_, n) in each.frames.items())
        add_fallback_portraits(people, ((row.to_pylist()[0], pictures[number]) for row, number in framed))
    encoded = [base64.b64encode(picture).decode("ascii") for picture in pictures]
    for (number, at), picture in of_samples.items():
        pictured[number].frames[at] = None, len(encoded)
        encoded.append(picture)
    if not is_remote(dataset):  # each block would be several requests
        _note_cuts(dataset, config, videos, table, taken)
    packed = pack_timelines(videos, table, account, config, dropped)
    return {
        **_totals(account, packed.examples, config),
        "listed": pack_json(packed.listed),
        "kept": _kept(table) if len(videos) == account.sources and not config._fills_shots else None,
        "chunk": TIMELINES_PER_CHUNK,
        "chunks": packed.chunks,
        "pictures": encoded,
        "dataset": quote_path(dataset),
    }


def _note_cuts(
    dataset: Path, config: CurationConfig, sources: Sequence[TimelineSource], table: pa.Table, ledger: pa.Table
) -> None:
    """Give the first ``sources`` the times of their cuts."""
    short = np.flatnonzero(pc.equal(table["rule"], SHORT_SHOT_RULE).fill_null(False).to_numpy())
    names = table["clip_id"].take(short).unique()
    rows = conform_ledger_columns(ledger).select(["clip_id", "duration_s"])
    at = pc.index_in(names, rows["clip_id"].combine_chunks()).drop_null()[:PICTURED_SOURCES]
    lengths_s = rows["duration_s"].take(at).fill_null(0).to_numpy()
    chosen = ledger.take(at.filter(np.cumsum(lengths_s) - lengths_s < _CUTS_S))
    short = short[pc.is_in(table["clip_id"].take(short), chosen["clip_id"]).to_numpy()]
    clips = ({**row, "part": row[PART_COLUMN]} for row in chosen.to_pylist())
    found = zip(short.tolist(), add_cut_times(dataset, config, table.take(short).to_pylist(), clips), strict=True)
    cuts = {at: each[CUT_TIMES_KEY] for at, each in found if CUT_TIMES_KEY in each}
    for source in sources if cuts else ():
        source.cuts_s = {at - source.rows.start: cuts[at] for at in source.rows if at in cuts}


def _totals(account: TimeBreakdown, examples: Mapping[int, object], config: CurationConfig) -> dict[str, Any]:
    totals = account.as_json()
    for at, row in enumerate(totals["spent"]):
        row |= {"label": label_outcome(row["outcome"], row["because"], config), "example": examples.get(at)}
    return totals


def _kept(table: pa.Table) -> str | None:
    """Source, start, end and sample of the kept stretches, packed. None if the page cannot have the rows of so many."""
    kept = table.filter(pc.equal(table["outcome"], "kept"))
    if len(kept) > MOST_ROWS:
        return None
    times_s = (kept[name].to_numpy().round(3).tolist() for name in ("t0_s", "t1_s"))
    return pack_json([source_numbers(kept).tolist(), *times_s, kept["sample"].to_pylist()])


def flag_removed_samples(table: pa.Table, ledger: pa.Table) -> Flags:
    """Which stretches of ``table``, which was made from ``ledger``, show that samples of their source were removed."""
    gone = pc.is_in(table["rule"], pa.array([REMOVED_REASON, TAKEN_DOWN_RULE]))
    return np.asarray(pc.or_(gone, pc.invert(pc.is_in(table["clip_id"], ledger["clip_id"]))).to_numpy(), bool)


def _named_rows(rows: pa.Table, named: Sequence[str]) -> Flags:
    found = np.zeros(len(rows), bool)
    for column in ("clip_id", "source_key", "of_clip") if named else ():
        found |= pc.is_in(conform_ledger_columns(rows)[column], pa.array(named, pa.string())).to_numpy()
    return found


def _sources(
    table: pa.Table, ledger: pa.Table, taken_down: KeptOut, finder: judged.SourceFinder
) -> Iterator[tuple[TimelineSource, judged.CuratedSource]]:
    """The sources of a ``table`` of stretches, which was made from ``ledger``, each with its file."""
    starts = np.flatnonzero(np.diff(source_numbers(table), prepend=-1))
    # A kept row tells most about the file, and a failed one least.
    order = np.argsort(
        pc.index_in(ledger["outcome"], pa.array(["kept", "rejected"])).fill_null(2).to_numpy(), kind="stable"
    )
    names = ledger.select([name for name in (*judged.COLUMNS, PART_COLUMN) if name in ledger.column_names])
    rows = names.take(order[np.unique(source_numbers(ledger)[order], return_index=True)[1]]).to_pylist()
    files = zip(rows, finder.find(rows, [row[PART_COLUMN] for row in rows]), strict=True)
    paths = {(row["dataset"], row["source_key"]): (row["path"], file) for row, file in files}
    is_gone = flag_removed_samples(table, ledger).tolist()
    firsts = table.select(["dataset", "source_key"]).take(starts).to_pylist()
    for (start, stop), first in zip(pairwise([*starts.tolist(), len(table)]), firsts, strict=True):
        path, file = paths[first["dataset"], first["source_key"]]
        note = WITHHELD_NOTE if any(is_gone[start:stop]) or taken_down.may_show(first | {"path": path}) else ""
        yield TimelineSource(file.clip.path, range(start, stop), note), file


def _pictured(sources: Sequence[TimelineSource], table: pa.Table) -> list[TimelineSource]:
    """The sources that get frames: for each cause, one that shows it; then the first."""
    chosen: dict[int, TimelineSource] = {}
    seen: set[str | None] = set()
    all_rules = table["rule"].to_pylist()
    for at, source in enumerate(iter_with_progress(sources, len(sources), "source")):
        rules = set(all_rules[source.rows.start : source.rows.stop])
        source.note = source.note or explain_unreadable(source.path)
        if not source.note and not rules <= seen:
            chosen[at] = source
            seen |= rules
    chosen |= islice(((at, source) for at, source in enumerate(sources) if not source.note), PICTURED_SOURCES)
    return list(chosen.values())[:PICTURED_SOURCES]


def _choose_portraits(
    photos: Sequence[TimelineSource], table: pa.Table, people: Mapping[str, Any] | None
) -> list[TimelineSource]:
    """One of the ``photos`` for each of the ``people`` who has no picture, with as few others in it as can be."""
    if not photos or not people:
        return []
    persons = table["person"].to_pylist()
    crowds_first = sorted(photos, key=lambda each: -len(each.rows))
    best = {persons[at]: each for each in crowds_first if not each.note for at in each.rows}
    chosen = (best.get(each["person"]) for each in people["shown"] if not each["picture"])
    return list({each.rows: each for each in chosen if each}.values())[:PICTURED_SOURCES]


def _take_samples(
    wanted: _Wanted, stored: SampleFieldReader, ledger: pa.Table, dropped: Container[str]
) -> dict[tuple[int, int], str]:
    """The pictures of kept stretches from their samples, by source and position. These are no longer ``wanted``."""
    kept = [[at for at, row in rows.items() if row["outcome"] == "kept"] for rows in wanted]
    parts = allocate_fairly([len(each) for each in kept], MOST_FRAMES // 2)
    asked = {wanted[n][at]["sample"]: (n, at) for n, most in enumerate(parts) for at in kept[n][:most]}
    is_asked = pc.is_in(ledger["clip_id"], pa.array([each for each in asked if each not in dropped], pa.string()))
    rows = ledger.select(["clip_id", "source_key", PART_COLUMN]).filter(is_asked).to_pylist()
    found = {
        asked[row["clip_id"]]: picture for row in rows if (picture := read_sample_thumbnail(stored, row)["picture"])
    }
    for number, at in found:
        del wanted[number][at]
    return found


def _plan_middles(wanted: _Wanted, *, every: bool) -> Iterator[tuple[list[int], FrameReadPlan]]:
    """For each source, the positions of the stretches that get a frame, and its times."""
    needed = [len(set(choose_frame_times([*rows.values()], len(rows))) - {None}) for rows in wanted]
    for rows, most in zip(wanted, needed if every else allocate_fairly(needed, MOST_FRAMES), strict=True):
        times = {
            at: at_s
            for at, at_s in zip(rows, choose_frame_times([*rows.values()], most), strict=True)
            if at_s is not None
        }
        yield [*times], [*times.values()]


def _plan_wishes(
    wanted: _Wanted, account: TimeBreakdown, budget: DecodeBudget
) -> Iterator[tuple[list[int], FrameReadPlan]]:
    """As :func:`_plan_middles`, within the ``budget``. The examples of the opening are important."""
    by_length = sorted((row for rows in wanted for row in rows.values()), key=lambda row: row["t1_s"] - row["t0_s"])
    longest = {row["rule"]: row for row in by_length}
    important = [longest.get(cost.rule) for cost in account.costs if cost.outcome != "kept"][:_IN_OPENING]
    chosen = [positions for positions, _ in _plan_middles(wanted, every=False)]
    for rows, positions in zip(wanted, chosen, strict=True):
        wishes = [FrameRequest(rows[at]["t0_s"], rows[at]["t1_s"], rows[at] in important) for at in positions]
        yield positions, FrameRequestBatch(wishes, budget.frames * len(positions) // max(1, sum(map(len, chosen))))


def _add_frames(
    sources: Sequence[TimelineSource],
    plans: Iterable[tuple[list[int], FrameReadPlan]],
    files: Mapping[range, judged.CuratedSource],
    patience_s: float,
    budget: DecodeBudget | None,
    say: Callable[[str], None],
) -> list[bytes]:
    """Give ``sources`` the frames of their ``plans``, and return the pictures."""
    planned = [(source, *plan) for source, plan in zip(sources, plans, strict=True) if plan[0]]
    asked = [(files[source.rows], plan) for source, _, plan in planned]
    pictures: list[bytes] = []
    read = iter_with_progress(
        read_thumbnails(asked, patience_s, budget.readers if budget else None), len(asked), "source"
    )
    for done, ((source, positions, _), stills) in enumerate(zip(planned, read, strict=True), 1):
        numbers = {time_s: len(pictures) + at for at, time_s in enumerate(stills.pictures)}
        pictures += stills.pictures.values()
        times = zip(positions, stills.times_s, strict=False)
        source.frames = {at: (time_s, numbers[time_s]) for at, time_s in times if time_s in numbers}
        source.note = stills.note
        say(f"frames of {done} of {len(planned)} sources")
    return pictures
