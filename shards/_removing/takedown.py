"""Finds everything in datasets that came from a source, a person, a track or a licence, and removes it.

Only the shards that hold some of it are written again, and what stays in them keeps its bytes. A dataset changes all at once,
see :mod:`faceloom.shards._format.replacing`. Its receipt (:mod:`faceloom.shards._format.receipts`) keeps what was removed
out of it.
"""

import hashlib
import json
import os
import shlex
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property, partial
from itertools import chain
from logging import getLogger
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host._plural import counted
from faceloom.runtime.lease_file import read_holder
from faceloom.shards._format.captions import CAPTIONS
from faceloom.shards._format.card import update_card
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.catalogue_files import list_extracts
from faceloom.shards._format.cuts import find_successors
from faceloom.shards._format.decisions import deciding
from faceloom.shards._format.leases import taking_down
from faceloom.shards._format.ledger_reading import LEDGER, read_files, read_parts
from faceloom.shards._format.measures import catalogue_measures
from faceloom.shards._format.nulls import null_where
from faceloom.shards._format.receipts import (
    RECEIPTS_FOLDER,
    KeptOut,
    Receipt,
    file_key,
    kept_out,
    key_of,
    read_receipts,
    write_receipt,
)
from faceloom.shards._format.replaced import Replaced
from faceloom.shards._format.replacing import discard_prepared
from faceloom.shards._format.sample_places import PLACES
from faceloom.shards._format.sources import Moves
from faceloom.shards._format.tracks import track_of
from faceloom.shards._format.worse_copies import read_copies
from faceloom.shards._removing.analysis import ByBlock, clips_by_block, with_analysis
from faceloom.shards._removing.decisions import DecisionsLeft, decisions_left
from faceloom.shards._removing.doubts import IN_CROP, MAY_BE, Doubt, doubts_in
from faceloom.shards._removing.lanes import Lane
from faceloom.shards._removing.people_shown import Track, track_of_lane, tracks_in
from faceloom.shards._removing.recognised import Recognised, finds_people, recognise, rows_of
from faceloom.shards._removing.removal import (
    remove_analysed,
    remove_clips,
    remove_stray_stills,
    remove_strays,
    rename_groups,
)
from faceloom.shards._removing.survey import Survey
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.relations import SCHEMA as RELATIONS
from faceloom.shards.relations import clip_of, find_relations, read_relations, related
from faceloom.storage._archives.names import split_member

logger = getLogger("faceloom.shards.takedown")

_COLUMNS = {
    name: pa.string()
    for name in (
        *("clip_id", "of_clip", "dataset", "source_key", "path", "duplicate_of", "person_id", "licence", "outcome"),
        *("may_show", "track", "revision", "file_checksum"),
    )
}
_RECOGNISED, _REPLACED = "recognised", "replaced"
_PATHS = ("path", "path_now")


@dataclass(frozen=True)
class Request:
    """What is to be taken down. Sources and persons may be named with their dataset before them: ``DATASET/NAME``.

    ``persons`` are names of the user's list, or ids of ``people.parquet``.
    ``same_person`` are clips, by id or source, of people who are to be removed wherever ``faceloom copies`` found them.
    ``tracks`` are samples, by id, that go with all samples of the same person in the same shot.
    """

    sources: tuple[str, ...] = ()
    persons: tuple[str, ...] = ()
    licences: tuple[str, ...] = ()
    same_person: tuple[str, ...] = ()
    tracks: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return any((self.sources, self.persons, self.licences, self.same_person, self.tracks))

    @property
    def digest(self) -> str:
        """A hash by which the same request is recognised."""
        asked = [sorted(names) for names in (self.sources, self.persons, self.licences, self.same_person)]
        asked += [sorted(self.tracks)] if self.tracks else []  # receipts of released versions have hashes without them
        return hashlib.sha256(json.dumps(asked).encode()).hexdigest()


@dataclass(frozen=True)
class Found:
    """What is to be removed from one dataset: ``rows`` of its ledger, with ``part`` and the reason ``why``."""

    root: Path
    rows: pa.Table
    other_tracks: int = 0
    """How many tracks with samples stay in the sources that lose only some."""
    tracks: tuple[Track, ...] = ()
    """The tracks with samples, also those that stay, of the sources that were named or that lose a track."""
    shares_audio: bool = False
    """Whether samples stay in a source from which a person goes. Their audio may have the person's voice."""
    analysed: ByBlock = field(default_factory=dict)
    """The clips that lose their stored analysis, also those that stay."""
    lanes: tuple[Lane, ...] = ()
    """The lanes in which the people were recognised, and the doubtful ones without samples."""
    doubts: tuple[Doubt, ...] = ()
    """The tracks that stay, but may show the people."""
    unsearched: tuple[str, ...] = ()
    """Where the people may be without having been found, in words."""
    reviewed: DecisionsLeft | None = None
    """What stays of the decisions of reviewers, if there are any."""
    survey: Survey | None = field(default=None, compare=False, repr=False)

    @property
    def decisions(self) -> int:
        """Number of decisions that go, or lose some of their places."""
        return 0 if self.reviewed is None else self.reviewed.count

    @property
    def changes(self) -> bool:
        """Whether anything of the ledger is to be removed."""
        return bool(len(self.rows) or self.lanes)

    @property
    def bare_lanes(self) -> list[Track]:
        """Those of the lanes that have no samples."""
        return [track_of_lane(lane) for lane in self.lanes if lane.track is None]

    def loses(self, track: Track) -> bool:
        """Whether ``track`` is to be removed."""
        return bool(_equal(self.rows["track"], track.name).any())

    @property
    def clips(self) -> int:
        """Number of clips; further windows do not count."""
        return len(clip_of(self.rows).unique())

    @property
    def samples(self) -> int:
        """Number of samples."""
        return int(np.count_nonzero(_kept(self.rows)))

    @property
    def shards(self) -> int:
        """Number of shards that hold samples to be removed."""
        return len(self.rows.filter(pa.array(_kept(self.rows)))["part"].unique())

    @property
    def analysed_clips(self) -> int:
        """Number of clips that lose their stored analysis."""
        return sum(map(len, self.analysed.values()))

    @property
    def sources(self) -> "list[FoundSource]":
        """What is to be removed of each source."""
        rows = self.rows
        columns = _qualified(rows, "source_key"), rows["why"], clip_of(rows), rows["outcome"]
        clips: dict[tuple[str, str], set[str]] = {}
        samples: Counter[tuple[str, str]] = Counter()
        for name, why, clip, outcome in zip(*(column.to_pylist() for column in columns), strict=True):
            clips.setdefault((name, why), set()).add(clip)
            samples[name, why] += outcome == "kept"
        return [FoundSource(name, why, len(clips[name, why]), samples[name, why]) for name, why in clips]

    def as_json(self) -> dict[str, Any]:
        """What ``--json`` prints."""
        return {
            "dataset": str(self.root),
            "clips": self.clips,
            "samples": self.samples,
            "shards": self.shards,
            "analysed_clips": self.analysed_clips,
            "decisions": self.decisions,
            "other_tracks": self.other_tracks,
            "sources": [vars(source) for source in self.sources],
            "tracks": [each.as_json() | {"removed": self.loses(each)} for each in self.tracks],
            "lanes_without_samples": [each.as_json() for each in self.bare_lanes],
            "doubtful": [each.track.as_json() | {"why": each.why} for each in self.doubts],
            "unsearched": self.unsearched,
        }


@dataclass(frozen=True)
class FoundSource:
    """What is to be removed of one source for one reason: numbers of clips and samples."""

    source: str
    why: str
    clips: int
    samples: int

    def __str__(self) -> str:
        return f"{self.source} ({self.why}): {counted(self.clips, 'clip')}, {counted(self.samples, 'sample')}"


@dataclass(frozen=True)
class Findings:
    """What a request concerns in all datasets, and the keys that keep it out of them."""

    request: Request
    found: tuple[Found, ...]
    keys: frozenset[str]
    done: tuple[Receipt, ...]
    """Receipts of the same request: it was carried out before, or was interrupted."""


@contextmanager
def reserved(roots: Sequence[Path]) -> Iterator[None]:
    """Keep runs away from the datasets during the block. Raises :class:`UserError` if one is at work."""
    with ExitStack() as held:
        for root in roots:
            if (holder := read_holder(deciding(root, "takedown").path)) and holder.alive and holder.doing == "review":
                raise UserError(
                    f"{root} is being reviewed ({holder}), and a takedown changes its decisions; end the review with Ctrl-C, "
                    "which loses nothing, then run the same command again"
                )
        for root in roots:
            DatasetRecord.load(root)
            held.enter_context(taking_down(root))
            discard_prepared(root)
        yield


def find(roots: Sequence[Path], request: Request) -> Findings:
    """Find what ``request`` concerns. An empty one stands for all that was ever taken down from one of the datasets.

    That is how a restored backup is cleaned, so it trusts no file: see :class:`Survey`.
    A source also stands for files with the same bytes. If a build or ``faceloom copies`` has looked for copies, those are
    found as well. Raises :class:`UserError` if a dataset cannot be read, and for a name that none of them has.
    """
    if len({root.absolute() for root in roots}) < len(roots):
        raise UserError("a dataset is given twice; name each one once")
    records = [DatasetRecord.load(root) for root in roots]
    receipts = [receipt for root in roots for receipt in read_receipts(root)]
    done = tuple(receipt for receipt in receipts if not request or receipt.request == request.digest)
    if not request and not done:
        raise UserError(
            "nothing was ever taken down from these datasets; say what to remove, for example --source NAME"
        )
    surveys = [Survey(root, thorough=not request) for root in roots]
    ledger = pa.concat_tables(_read_ledger(number, survey) for number, survey in enumerate(surveys))
    chosen = _Choice(ledger, KeptOut(frozenset(key for receipt in done for key in receipt.keys)))
    finished = [record.in_work(root).complete for root, record in zip(roots, records, strict=True)]
    # A user who decides on a doubtful track adds it to a request whose person may be gone by now.
    former = {name: [each for each in receipts if key_of("person", name) in each.keys] for name in request.persons}
    before = KeptOut(frozenset(key for each in chain(done, *former.values()) for key in each.keys))
    people, known = recognise(roots, request.persons, chosen.listed_tracks(request.persons), before)
    missing = chosen.add_named(request, known | {name for name, found in former.items() if found})
    missing += chosen.add_tracks(request.tracks)
    for root, recognised in zip(roots, people, strict=True):
        chosen.add_lanes(rows_of(root, recognised.theirs), recognised.going)
    for root in roots if request.tracks else ():
        chosen.add_tracks(find_successors(root, request.tracks, of_lane=True))
    if request.same_person:
        missing += chosen.add_people(request.same_person, _relations(roots, records, strict=True))
    if missing and not done and (all(finished) or not len(ledger)):
        if near := _same_file_name(ledger, request.sources):
            raise UserError(
                f"no clip of {', '.join(map(str, roots))} has {' or '.join(missing)}; did you mean "
                + " or ".join(f"--source {shlex.quote(key)}" for key in near)
                + "?"
            )
        of_tracks = "clip_id, track, " if request.tracks else ""
        query = f"SELECT DISTINCT {of_tracks}dataset, source_key, person_id, may_show, licence FROM ledger"  # noqa: S608
        ids = f", or faceloom people {roots[0]}" if request.persons and finds_people(records[0]) else ""
        raise UserError(
            f"no clip of {', '.join(map(str, roots))} has {' or '.join(missing)}; see what there is: faceloom audit sql "
            f'{roots[0]} "{query}"{ids}'
        )
    chosen.add_duplicates()
    chosen.add_copies(_relations(roots, records, strict=False))
    for root in roots:
        chosen.add_same_footage(read_copies(root))
    chosen.add_replaced()
    rows = ledger.append_column("why", pa.array(chosen.why.tolist(), pa.string()))
    rows = rows.filter(pa.array(chosen.why != ""))
    others, named, beside = chosen.other_tracks(), chosen.of_named_sources(), chosen.staying_beside()
    keys = chosen.keys(request) | {key for receipt in done for key in receipt.keys}
    keys = keys.union(*(each.keys for each in people))
    staying, with_people = chosen.staying(), bool(request.persons) and any(map(finds_people, records))
    found = []
    for number, (root, survey) in enumerate(zip(roots, surveys, strict=True)):
        own = pc.field("root") == number
        listed = named.filter(own)
        sources = set(zip(listed["dataset"].to_pylist(), listed["source_key"].to_pylist(), strict=True))
        tracks = tuple(tracks_in(root, listed["part"].unique().to_pylist(), sources))
        analysed: ByBlock = {}
        if survey.records:
            losing = clips_by_block(chosen.of_losing_sources(keys).filter(own))
            if survey.uncleaned and (earlier := kept_out(root).keys - keys):
                more = clips_by_block(chosen.of_losing_sources(keys | earlier).filter(own))
                losing |= {part: clips for part, clips in more.items() if part in survey.uncleaned}
            analysed = with_analysis(survey, losing)
        shares_audio = bool(len(beside.filter(own)))
        lanes, samples = tuple(people[number].going), staying.filter(own)
        doubts = tuple(doubts_in(root, people[number], samples, before))
        keys |= {key_of("beside", each.track.name) for each in doubts if each.why == IN_CROP}
        unsearched = tuple(_unsearched(people[number], samples, finished=finished[number])) if with_people else ()
        stay = len(others.filter(own))
        lost, taken_down = rows.filter(own), KeptOut(keys | kept_out(root).keys)
        reviewed = decisions_left(root, ledger.filter(own), lost, lanes, taken_down, request.persons)
        found.append(
            Found(root, lost, stay, tracks, shares_audio, analysed, lanes, doubts, unsearched, reviewed, survey)
        )
    return Findings(request, tuple(found), keys, done)


def _unsearched(found: Recognised, samples: pa.Table, *, finished: bool) -> Iterator[str]:
    """Where no face was compared with those of the people. ``samples`` are the rows that stay."""
    if not finished:
        yield (
            "the run is not finished, and nothing recognises the person in the footage that it has left; finish it first, or "
            "look for them afterwards with `faceloom people`"
        )
    unknown = samples.filter(pc.invert(pc.is_in(track_of(samples), found.people["track"].combine_chunks())))
    if len(unknown):
        sources = unknown["source_key"].unique().to_pylist()
        more = f" and {counted(len(sources) - 1, 'other source')}" if len(sources) > 1 else ""
        yield (
            f"the person was not searched for in {counted(len(track_of(unknown).unique()), 'track')} without an embedding, "
            f"in {sources[0]}{more}; --source NAME --plan lists the tracks of a source"
        )


def take_down(findings: Findings, reason: str) -> dict[Path, str]:
    """Remove what was found, one dataset after the other. Returns the receipt of each. Use it within :func:`reserved`.

    Interrupted, it leaves each dataset as it was or as it will be, and the same request goes on. Raises :class:`UserError` if
    a dataset is damaged or cannot be written.
    """
    request = findings.request.digest
    # Groups that go as a whole keep their names, so that an interrupted request still finds all their clips.
    alone = (each.rows.filter(pc.field("why") != "same person") for each in findings.found)
    gone = {clip for rows in alone for clip in track_of(rows).to_pylist()}
    for each in findings.found:
        rename_groups(each.root, gone)
    written, extracts = {}, {each.root: list_extracts(each.root) for each in findings.found}
    for each in findings.found:
        receipt = Receipt(
            when=_now(),
            reason=reason,
            request=request,
            clips=each.clips,
            samples=each.samples,
            files=(),
            keys=tuple(sorted(findings.keys)),
            decisions=each.decisions,
            removed_decisions=() if each.reviewed is None else each.reviewed.removed,
        )
        remove_strays(each.root, each.survey)
        if each.changes:
            doubtful = [doubt.lane for doubt in each.doubts if doubt.why == MAY_BE]
            receipt = remove_clips(
                each.root, each.rows, receipt, each.analysed, each.lanes, doubtful, each.reviewed, each.survey
            )
        elif each.analysed or each.decisions:
            receipt = remove_analysed(each.root, each.analysed, receipt, each.reviewed, each.survey)
        elif not findings.keys <= {key for old in read_receipts(each.root) for key in old.keys}:
            write_receipt(each.root, receipt)
        else:
            continue
        written[each.root] = f"{RECEIPTS_FOLDER}/{receipt.name}"
    for each in findings.found:
        remove_stray_stills(each.root)
        _fill_catalogue(each.root, extracts[each.root])
        _update_card(each.root)
    return written


def _fill_catalogue(root: Path, names: Collection[str]) -> None:
    """Bring up to date what readers and the next takedown need, if it was there. The next build does the rest."""
    if not names:
        return
    from faceloom.shards._people.lanes import LANES_EXTRACT

    try:
        Catalogue(root).update([LEDGER, *(each for each in (PLACES, CAPTIONS, LANES_EXTRACT) if each.name in names)])
        if any(name.startswith("measure_") for name in names):
            catalogue_measures(root, lambda store, volumes, _: map(store, volumes))
    except (UserError, OSError) as error:
        logger.warning("the catalogue of %s was not updated, which only costs time: %s", root, error)


def _update_card(root: Path) -> None:
    record = DatasetRecord.load(root)
    try:
        if record.complete:
            update_card(root, record)
    except UserError as error:  # damage in other parts must not stop a takedown
        logger.warning("the card of %s was not updated: %s", root, error)


def _now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class _Choice:
    """Which rows of a ledger are chosen, and why; the reason is empty for the others."""

    def __init__(self, ledger: pa.Table, taken_before: KeptOut) -> None:
        self._ledger = ledger
        self.why = np.full(len(ledger), "", dtype=object)
        self._taken_before = taken_before.rows(ledger)
        self.why[self._taken_before] = "taken down"
        self._with_lanes = np.zeros(len(ledger), bool)
        """The own rows of clips that lose a lane."""
        self._archives: set[str] = set()

    def listed_tracks(self, persons: Sequence[str]) -> pa.Array:
        """The tracks that have one of these names in the user's list."""
        names = pa.array(persons, pa.string())
        columns = self._ledger["person_id"], _qualified(self._ledger, "person_id")
        return track_of(self._ledger.filter(pc.or_(*(pc.is_in(column, names) for column in columns))))

    def add_named(self, request: Request, known: Collection[str]) -> list[str]:
        """Choose what the request names. Returns the names that nothing has, unless they are of ``known`` people."""
        missing = []
        for kind, names, columns in (
            ("source", request.sources, ("source_key", *_PATHS)),
            ("person", request.persons, ("person_id",)),
            ("licence", request.licences, ("licence",)),
        ):
            for name in names:
                rows = np.zeros(len(self._ledger), bool)
                for column in columns:
                    rows |= _equal(self._ledger[column], name)
                if kind != "licence":
                    rows |= _equal(_qualified(self._ledger, columns[0]), name)
                if kind == "source":
                    rows = rows if rows.any() else self._inside(name)
                    rows = self._with_renamed(name, rows)
                    rows |= self._same_bytes(rows)
                self._add(rows, kind)
                if kind == "person":
                    maybe = _equal(self._ledger["may_show"], name) | _equal(_qualified(self._ledger, "may_show"), name)
                    self._add(maybe, "may show the person")
                    rows |= maybe
                if not rows.any() and not (kind == "person" and name in known):
                    missing.append(f"the {kind} {name!r}")
        return missing

    def add_tracks(self, samples: Sequence[str]) -> list[str]:
        """Choose the tracks of ``samples``, or their clips if they have none. Returns those samples that nothing has."""
        missing, tracks = [], track_of(self._ledger)
        for name in samples:
            named = _equal(self._ledger["clip_id"], name) | _equal(self._ledger["track"], name)
            self._add(_sharing(tracks, named), "track")
            if not named.any():
                missing.append(f"the sample {name!r}")
        return missing

    def add_lanes(self, rows: Collection[str], lanes: Sequence[Lane]) -> None:
        """Choose the tracks and clips with the ids ``rows``, and note the clips that lose one of ``lanes``."""
        ids, tracks = self._ledger["clip_id"], track_of(self._ledger)
        names = pa.array(rows, pa.string())
        self._add(_sharing(tracks, pc.or_(pc.is_in(ids, names), pc.is_in(tracks, names)).to_numpy()), _RECOGNISED)
        self._with_lanes |= pc.is_in(ids, pa.array([lane.clip_id for lane in lanes], pa.string())).to_numpy()

    def add_people(self, clips: Sequence[str], relations: Sequence[pa.Table]) -> list[str]:
        """Choose all clips that may show the people of ``clips``. Returns those clips that nothing has."""
        missing = []
        groups = self._of_relations("person_group", relations)
        for name in clips:
            named = _equal(self._ledger["clip_id"], name) | _equal(self._ledger["source_key"], name)
            of_people = groups.filter(pa.array(named)).drop_null().unique()
            rows = named | pc.is_in(groups, of_people).to_numpy(zero_copy_only=False)
            self._add(self._same_bytes(rows), "same person")  # a track or piece without a sample has no group
            if not len(of_people):
                missing.append(f"a sample of the clip {name!r}")
        return missing

    def add_duplicates(self) -> None:
        """Choose files with the same bytes as a source of which nothing stays, except originals that name another person."""
        unnamed = pc.is_null(pc.coalesce(_qualified(self._ledger, "person_id"), self._ledger["may_show"])).to_numpy()
        duplicate = pc.is_valid(_qualified(self._ledger, "duplicate_of")).to_numpy()
        self._add(self._same_bytes(self._of_whole_sources()) & (unnamed | duplicate), "copy")

    def add_copies(self, relations: Sequence[pa.Table]) -> None:
        """Choose the copies of what is chosen, unless it is chosen for its licence alone."""
        best = pc.coalesce(self._of_relations("copy_of", relations), track_of(self._ledger))
        chosen = best.filter(pa.array((self.why != "") & (self.why != "licence"))).unique()
        self._add(pc.is_in(best, chosen).to_numpy(zero_copy_only=False), "copy")

    def add_same_footage(self, copies: pa.Table) -> None:
        """Like :meth:`add_copies`, for the ``copies`` that a build has found."""
        footage = copies["footage"].take(pc.index_in(track_of(self._ledger), copies["track"].combine_chunks()))
        chosen = footage.filter(pa.array((self.why != "") & (self.why != "licence"))).drop_null().unique()
        self._add(pc.is_in(footage, chosen).to_numpy(zero_copy_only=False), "copy")

    def add_replaced(self) -> None:
        """Choose the replaced rows of sources that lose anything. They may show the same face under other ids."""
        losing = _sharing(_qualified(self._ledger, "source_key"), self._losing() & (self.why != "licence"))
        self._add(losing & self._ledger["replaced"].to_numpy(), _REPLACED)
        # A corrected licence is only in the rows that count.
        unlicensed = _sharing(_qualified(self._ledger, "source_key"), self.why == "licence")
        self._add(unlicensed & self._ledger["replaced"].to_numpy(), "licence")

    def keys(self, request: Request) -> frozenset[str]:
        """By what the chosen clips are recognised if they come again."""
        sources = _qualified(self._ledger, "source_key")
        found = {key_of("licence", name) for name in request.licences}
        datasets = self._ledger["dataset"].unique().drop_null().to_pylist()
        for kind, names in (("source", request.sources), ("person", request.persons)):
            for name in names:
                found |= {key_of(kind, qualified) for qualified in (name, *(f"{each}/{name}" for each in datasets))}
        # Of a source that stays in part, only these clips are recognised.
        gone = (self.why != "") & (self.why != "licence") & (self.why != _REPLACED)
        whole = self._of_whole_sources()
        losing = self._same_bytes(self._losing())
        paths = {path for name in _PATHS for path in self._ledger[name].filter(losing).unique().drop_null().to_pylist()}
        found |= {*map(file_key, paths), *(key_of("archive", path) for path in self._archives)}
        found |= {key_of("lost", name) for name in sources.filter(losing & ~whole).unique().to_pylist()}
        found |= {key_of("source", name) for name in sources.filter(pa.array(whole)).unique().to_pylist()}
        # The id of a clip would also bar its other tracks, which name it as their ``of_clip``.
        alone = self._single_tracks()
        found |= {key_of("track", track) for track in self._ledger["track"].filter(pa.array(alone)).to_pylist()}
        closed = self._closed() | self._same_bytes((self.why == _RECOGNISED) | (self._with_lanes & (self.why == "")))
        # Another build of the footage has other ids for these rows.
        closed |= gone & ~whole & self._ledger["revision"].is_valid().to_numpy()
        found |= {key_of("closed", name) for name in sources.filter(pa.array(closed)).unique().to_pylist()}
        clips = self._ledger["clip_id"].filter(pa.array(gone & ~whole & ~alone)).to_pylist()
        return frozenset(found | {key_of("clip", clip) for clip in clips})

    def other_tracks(self) -> pa.Table:
        """``root`` and ``track`` of the tracks with samples that stay in closed sources."""
        stay = self._closed() & (self.why == "") & _kept(self._ledger)
        rows = pa.table({"root": self._ledger["root"], "track": track_of(self._ledger)}).filter(pa.array(stay))
        return rows.group_by(rows.column_names).aggregate([])

    def of_named_sources(self) -> pa.Table:
        """All rows of the sources that were named, or that lose a track."""
        return self._ledger.filter(pa.array((self.why == "source") | self._closed()))

    def staying(self) -> pa.Table:
        """The rows of the samples that stay."""
        return self._ledger.filter(pa.array((self.why == "") & _kept(self._ledger)))

    def staying_beside(self) -> pa.Table:
        """The rows of the samples that stay in sources from which a person goes."""
        losing = self._same_bytes(self._losing() & (self.why != "licence"))
        return self._ledger.filter(pa.array(losing & (self.why == "") & _kept(self._ledger)))

    def of_losing_sources(self, keys: frozenset[str]) -> pa.Table:
        """All rows of the files that lose any row, or have lost one by ``keys``, and of files with the same bytes."""
        losing = self._losing()
        for column, key in (
            (self._ledger["path"], file_key),
            (_qualified(self._ledger, "source_key"), partial(key_of, "closed")),
        ):
            names = [name for name in column.unique().drop_null().to_pylist() if key(name) in keys]
            losing |= pc.is_in(column, pa.array(names, pa.string())).to_numpy()
        return self._ledger.filter(pa.array(self._same_bytes(losing)))

    def _with_renamed(self, name: str, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
        """``rows``, or else the rows of the file that has this ``name`` today. Refuses a name of two different videos."""
        ledger, sources = self._ledger, _qualified(self._ledger, "source_key")
        has_name = pc.ends_with(ledger["path_now"], f"/{name}").fill_null(False).to_numpy()
        keys = pc.binary_join_element_wise("/", ledger["source_key"], "")
        today = has_name & ~pc.ends_with(keys, f"/{name}").fill_null(False).to_numpy()
        if not rows.any() and today.any() and len(paths := ledger["path_now"].filter(has_name).unique()) > 1:
            raise UserError(f"--source {name} may mean {paths[0]} or {paths[1]}; give its whole path")
        rivals = (today | _equal(ledger["path_now"], name)) & self._is_renamed
        if rivals.any() and not _equal(sources, name).any():
            meant = (rows | rivals) & ~ledger["replaced"].to_numpy()
            files = zip(
                ledger["file_checksum"].filter(meant).to_pylist(), sources.filter(meant).to_pylist(), strict=True
            )
            if len(names := sorted({*{file: source for file, source in files if file}.values()})) > 1:
                raise UserError(f"--source {name} has stood for several videos; give one or more of {', '.join(names)}")
        return rows if rows.any() else np.asarray(today, bool)

    @cached_property
    def _is_renamed(self) -> npt.NDArray[np.bool_]:
        names = (pc.replace_substring_regex(self._ledger[each], "(?s)^.*/", "") for each in ("source_key", "path_now"))
        return np.asarray(pc.not_equal(*names).fill_null(False), bool)

    def _inside(self, name: str) -> npt.NDArray[np.bool_]:
        """The rows from the archive, or the folder of frames, whose path is or ends with ``name``."""
        name, holders = name.rstrip("!/"), self._holders
        known = {path for column in holders for path in column.unique().drop_null().to_pylist()}
        found = known & {name, str(Path(name).absolute()), os.path.realpath(name)}
        found = found or {path for path in known if path.endswith(f"/{name}")}
        rows = np.logical_or(*(pc.is_in(column, pa.array(found, pa.string())) for column in holders))
        if len(found) > 1 and len(meant := holders[-1].filter(rows).unique()) > 1:
            raise UserError(f"--source {name} may mean {meant[0]} or {meant[1]}; give its whole path")
        self._archives |= found
        return np.asarray(rows, bool)

    @cached_property
    def _holders(self) -> list[pa.Array]:
        """:func:`_find_holder` of each row, as it was decided and today."""
        coded = (self._ledger[name].combine_chunks().dictionary_encode() for name in _PATHS)
        return [
            pa.array(map(_find_holder, each.dictionary.to_pylist()), pa.string()).take(each.indices) for each in coded
        ]

    def _losing(self) -> npt.NDArray[np.bool_]:
        return np.asarray((self.why != "") | self._with_lanes, bool)

    def _single_tracks(self) -> npt.NDArray[np.bool_]:
        """The rows that go for their track, not for their clip. Those that went before have their keys already."""
        of_track = pc.is_valid(self._ledger["track"]).to_numpy()
        return np.asarray(of_track & (self._taken_before | np.isin(self.why, ("track", "copy", _RECOGNISED))), bool)

    def _closed(self) -> npt.NDArray[np.bool_]:
        """The rows of files that lose a face whose other tracks are not known."""
        return self._same_bytes((self.why == "track") | (self._single_tracks() & (self.why == "copy")))

    def _of_whole_sources(self) -> npt.NDArray[np.bool_]:
        """The rows of sources of which nothing stays, unless they are chosen for their licence alone."""
        sources = _qualified(self._ledger, "source_key")
        stays = _sharing(sources, (self.why == "") & ~self._ledger["replaced"].to_numpy())
        return np.asarray((self.why != "") & (self.why != "licence") & ~stays, bool)

    def _add(self, rows: npt.NDArray[np.bool_], why: str) -> None:
        self.why[rows & (self.why == "")] = why

    def _same_bytes(self, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
        """The rows of files with the same bytes as the sources of ``rows``."""
        sources, originals = (_qualified(self._ledger, name) for name in ("source_key", "duplicate_of"))
        original = pc.coalesce(originals, sources)
        return np.asarray(pc.is_in(original, original.filter(pa.array(rows)).unique()).to_numpy(), bool)

    def _of_relations(self, column: str, relations: Sequence[pa.Table]) -> pa.ChunkedArray:
        """A column of :mod:`faceloom.shards.relations` for each row; null where nobody has looked."""
        known = pa.concat_tables([RELATIONS.empty_table(), *relations])
        return related(self._ledger, known)[column]


def _find_holder(path: str) -> str | None:
    """The archive or the folder of frames that holds the source at ``path``."""
    if member := split_member(path):
        return member[0]
    folder, _, name = path.rpartition("/")
    return folder if "{n}" in name else None


def _same_file_name(ledger: pa.Table, names: Sequence[str]) -> list[str]:
    """A few source keys with the file name of one of ``names`` that is not a source's own."""
    known = (ledger["source_key"], ledger["path"], _qualified(ledger, "source_key"))
    files = {Path(name).name for name in names if not any(_equal(column, name).any() for column in known)}
    keys = ledger["source_key"].unique().drop_null().to_pylist() if files else []
    return [key for key in keys if key.rpartition("/")[2] in files][:5]


def _relations(roots: Sequence[Path], records: Sequence[DatasetRecord], *, strict: bool) -> list[pa.Table]:
    if strict:
        return [read_relations(root, record) for root, record in zip(roots, records, strict=True)]
    return [found for root in roots if (found := find_relations(root)) is not None]


def _read_ledger(number: int, survey: Survey) -> pa.Table:
    """What is needed of a ledger, with the dataset's ``number`` as ``root``, ``part``, ``path_now`` and ``replaced``."""
    root, remedy = survey.root, f"see what is damaged: faceloom verify {survey.root}"
    listed = read_parts(root, sorted(survey.unchanged), list(_COLUMNS), remedy)
    # The catalogue would hide what somebody has put back.
    paths = [ledger_path(root, part) for part in sorted(survey.committed - survey.unchanged)]
    changed = read_files(paths, list(_COLUMNS), remedy)
    tables = []
    for part in sorted(survey.committed):
        table = next(listed if part in survey.unchanged else changed)
        for name in _COLUMNS.keys() - set(table.column_names):
            table = table.append_column(name, pa.nulls(len(table), pa.string()))
        table = table.select(list(_COLUMNS)).cast(pa.schema(_COLUMNS.items()))
        tables.append(table.append_column("part", pa.array(np.full(len(table), part))))
    ledger = pa.concat_tables([pa.schema([*_COLUMNS.items(), ("part", pa.int64())]).empty_table(), *tables])
    ledger = ledger.append_column("path_now", Moves(root).follow(ledger)["path"])
    ledger = ledger.append_column("replaced", [Replaced(root, survey.record.in_work(root)).among(ledger)])
    return ledger.append_column("root", pa.array(np.full(len(ledger), number)))


def _equal(column: pa.ChunkedArray, name: str) -> npt.NDArray[np.bool_]:
    return np.asarray(pc.fill_null(pc.equal(column, name), False).to_numpy(), bool)


def _qualified(ledger: pa.Table, column: str) -> pa.ChunkedArray:
    """The names of a column, each with its dataset before it; null where there is none."""
    return pc.binary_join_element_wise(ledger["dataset"], null_where(pc.equal(ledger[column], ""), ledger[column]), "/")


def _sharing(ids: pa.Array, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
    """The rows that have the id of one of ``rows``."""
    return np.asarray(pc.is_in(ids, ids.filter(pa.array(rows))).to_numpy(zero_copy_only=False), bool)


def _kept(rows: pa.Table) -> npt.NDArray[np.bool_]:
    return _equal(rows["outcome"], "kept")
