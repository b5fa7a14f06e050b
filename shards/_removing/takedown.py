"""Finds everything in datasets that came from a source, a person, a track or a licence, and removes it.

Only the shards that hold some of it are written again, and what stays in them keeps its bytes. A dataset changes all at once,
see :mod:`faceloom.shards._format.replacing`. Its receipt (:mod:`faceloom.shards._format.receipts`) keeps what was removed
out of it.
"""

import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from itertools import chain
from logging import getLogger
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.runtime.lease_file import read_holder
from faceloom.shards._format.captions import CAPTIONS
from faceloom.shards._format.card import update_card
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.catalogue_files import list_extracts
from faceloom.shards._format.cuts import find_successors
from faceloom.shards._format.decisions import deciding
from faceloom.shards._format.leases import taking_down
from faceloom.shards._format.ledger_reading import LEDGER
from faceloom.shards._format.measures import catalogue_measures
from faceloom.shards._format.people import lane_names, read_people
from faceloom.shards._format.receipts import (
    RECEIPTS_FOLDER,
    KeptOut,
    Receipt,
    kept_out,
    key_of,
    read_receipts,
    write_receipt,
)
from faceloom.shards._format.replacing import discard_prepared
from faceloom.shards._format.sample_places import PLACES
from faceloom.shards._format.tracks import track_of
from faceloom.shards._format.worse_copies import read_copies
from faceloom.shards._removing.analysis import ByBlock, clips_by_block, with_analysis
from faceloom.shards._removing.choosing import Choice
from faceloom.shards._removing.contents import recall_content_keys
from faceloom.shards._removing.decisions import decisions_left
from faceloom.shards._removing.doubts import IN_CROP, MAY_BE, doubts_in
from faceloom.shards._removing.findings import Findings, Found, FoundSource, Request
from faceloom.shards._removing.people_shown import tracks_in
from faceloom.shards._removing.recognised import finds_people, recognise, rows_of
from faceloom.shards._removing.removal import (
    remove_analysed,
    remove_clips,
    remove_stray_stills,
    remove_strays,
    rename_groups,
)
from faceloom.shards._removing.rows import are_kept, equal, qualify, read_ledger, sharing
from faceloom.shards._removing.survey import Survey
from faceloom.shards._removing.unsearched import find_gaps, find_other_names, recall_gaps
from faceloom.shards._removing.withholding import withhold
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.relations import find_relations, read_relations

__all__ = ["Findings", "Found", "FoundSource", "Request", "find", "reserved", "take_down"]

logger = getLogger("faceloom.shards.takedown")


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


def find(roots: Sequence[Path], request: Request, *, _derived: Collection[Path] = ()) -> Findings:
    """Find what ``request`` concerns. An empty one stands for all that was ever taken down from one of the datasets.

    That is how a restored backup is cleaned, so it trusts no file: see :class:`Survey`.
    A source also stands for files with the same bytes. If a build or ``faceloom copies`` has looked for copies, those are
    found as well. Raises :class:`UserError` if a dataset cannot be read, and for a name that none of them has.
    The ``_derived`` datasets were not named by the user, and need no ``faceloom copies`` of their own.
    """
    if len({root.absolute() for root in roots}) < len(roots):
        raise UserError("a dataset is given twice; name each one once")
    records = [DatasetRecord.load(root) for root in roots]
    of_root = [read_receipts(root) for root in roots]
    receipts = list(chain(*of_root))
    done = tuple(receipt for receipt in receipts if not request or receipt.request == request.digest)
    if not request and not done:
        raise UserError(
            "nothing was ever taken down from these datasets; say what to remove, for example --source NAME"
        )
    surveys = [Survey(root, thorough=not request) for root in roots]
    ledger = pa.concat_tables(read_ledger(number, survey) for number, survey in enumerate(surveys))
    taken_before = KeptOut(frozenset(key for receipt in done for key in receipt.keys))
    # sources.parquet does not say why a source went, and footage may come back with another licence.
    for number, root in enumerate(roots) if not request and not taken_before.knows("licence") else ():
        if any(each.complete is None for each in of_root[number]):
            rest = taken_before.without(ledger.filter(pc.field("root") == number))
            taken_before = KeptOut(taken_before.keys.union(recall_content_keys(root, rest)))
    chosen = Choice(ledger, taken_before)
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
    if request.tracks and roots[1:]:
        chosen.add_tracks(_find_same_lanes(roots, track_of(ledger.filter(chosen.why == "track"))))
    if request.same_person:
        compared = [read_relations(*each) for each in zip(roots, records, strict=True) if each[0] not in _derived]
        missing += chosen.add_people(request.same_person, compared)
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
    chosen.add_relabelled([at for at, root in enumerate(roots) if records[at].repacked or root in _derived])
    chosen.add_duplicates()
    chosen.add_copies([table for root in roots if (table := find_relations(root)) is not None])
    for root in roots:
        chosen.add_same_footage(read_copies(root))
    chosen.add_replaced()
    rows = ledger.append_column("why", pa.array(chosen.why.tolist(), pa.string()))
    rows = rows.filter(pa.array(chosen.why != ""))
    others, named, beside = chosen.other_tracks(), chosen.of_named_sources(), chosen.staying_beside()
    keys = chosen.keys(request) | chosen.content_keys(surveys) | taken_before.keys
    keys = keys.union(*(each.keys for each in people))
    staying, with_people = chosen.staying(), bool(request.persons) and any(map(finds_people, records))
    samples = (staying.filter(are_kept(staying)).filter(pc.field("root") == number) for number in range(len(roots)))
    is_new = any(key_of("lane", lane.name) not in before.keys for each in people for lane in each.theirs)
    doubted = withhold(
        roots, [doubts_in(*each, before) for each in zip(roots, people, samples, strict=True)], is_new=is_new
    )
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
        rest = staying.filter(own)
        lanes, doubts = tuple(people[number].going), doubted[number]
        keys |= {key_of("beside", each.track.name) for each in doubts if each.why == IN_CROP}
        stay = len(others.filter(own))
        lost, taken_down = rows.filter(own), KeptOut(keys | kept_out(root).keys)
        drops = [each.drop for each in doubts if each.drop]
        reviewed = decisions_left(root, ledger.filter(own), lost, lanes, taken_down, request.persons, drops)
        gaps = tuple(find_gaps(root, rest, people[number].people, finished=finished[number])) if with_people else ()
        missed = frozenset(
            key for each in chain(done, *former.values()) if each in of_root[number] for key in each.unsearched
        )
        gaps += tuple(recall_gaps(rest, KeptOut(missed.difference(*(gap.keys for gap in gaps)))))
        gaps += tuple(find_other_names(rest, taken_down))
        unsearched = tuple(gap.warning for gap in gaps)
        found.append(
            Found(root, lost, stay, tracks, shares_audio, analysed, lanes, doubts, unsearched, reviewed, survey, gaps)
        )
    return Findings(request, tuple(found), keys, done)


def _find_same_lanes(roots: Sequence[Path], tracks: pa.Array) -> list[str]:
    """The ids that ``tracks`` have in all datasets. Another cut of the footage has the same lanes, but other samples."""
    people = pa.concat_tables(read_people(root, ["dataset", "source_key", "t0_s", "face", "track"]) for root in roots)
    named = np.asarray(pc.is_in(people["track"], tracks), bool)
    return list(people["track"].filter(sharing(lane_names(people), named)).drop_null().unique().to_pylist())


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
            complete=False,  # until what was made from the dataset has followed
            unsearched=tuple(sorted(key for gap in each._gaps for key in gap.keys)),
            runs=each._runs,
        )
        remove_strays(each.root, each.survey)
        is_new = not findings.keys <= {key for old in read_receipts(each.root) for key in old.keys}
        if each.changes:
            doubtful = [doubt.lane for doubt in each.doubts if doubt.why == MAY_BE]
            withheld = [doubt.lane for doubt in each.doubts]
            receipt = remove_clips(
                each.root, each.rows, receipt, each.analysed, each.lanes, doubtful, each.reviewed, each.survey, withheld
            )
        elif each.analysed or each.decisions:
            receipt = remove_analysed(each.root, each.analysed, receipt, each.reviewed, each.survey)
        elif is_new:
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


def _same_file_name(ledger: pa.Table, names: Sequence[str]) -> list[str]:
    """A few source keys with the file name of one of ``names`` that is not a source's own."""
    known = (ledger["source_key"], ledger["path"], qualify(ledger, "source_key"))
    files = {Path(name).name for name in names if not any(equal(column, name).any() for column in known)}
    keys = ledger["source_key"].unique().drop_null().to_pylist() if files else []
    return [key for key in keys if key.rpartition("/")[2] in files][:5]
