"""Finds everything in datasets that came from a source, a person, a track or a licence, and removes it.

Only the shards that hold some of it are written again, and what stays in them keeps its bytes. A dataset changes all at once,
see :mod:`faceloom.storage._replacing`. Its receipt (:mod:`faceloom.shards._side_tables.receipts`) keeps what was removed
out of it.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import chain
from logging import getLogger
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._takedown.analysis import ClipIdsByBlock, find_analysed_clips, group_clips_by_block
from faceloom._takedown.choosing import TakedownSelection
from faceloom._takedown.contents import recover_content_keys
from faceloom._takedown.decisions import find_remaining_decisions
from faceloom._takedown.doubts import IN_CROP_REASON, MAY_BE_PERSON_REASON, find_doubtful_tracks
from faceloom._takedown.findings import Findings, Found, FoundSource, Request
from faceloom._takedown.identity import spare_colliding_tracks
from faceloom._takedown.other_cuts import SURE_MATCH, TRACK_MARK, CrossCutMatcher, split_by_tables
from faceloom._takedown.people_shown import list_source_tracks
from faceloom._takedown.recognised import (
    RecognisedLanes,
    add_lane_names,
    find_lane_row_ids,
    has_face_embeddings,
    recognise_people,
    to_stored_lanes,
)
from faceloom._takedown.removal import remove_analysed, remove_clips, remove_stray_stills, remove_strays, rename_groups
from faceloom._takedown.rows import mask_equal, mask_kept, qualify_names, read_ledger
from faceloom._takedown.survey import TakedownSurvey
from faceloom._takedown.unsearched import find_alias_gaps, find_search_gaps, recall_search_gaps
from faceloom._takedown.withholding import plan_withholding
from faceloom.curation._card.card import update_card
from faceloom.errors import UserError
from faceloom.host._commands import quote_path, quote_word
from faceloom.managing.relations import find_relations, read_relations
from faceloom.runtime.lease_file import read_holder
from faceloom.shards._decisions.cuts import find_recut_sample_ids
from faceloom.shards._decisions.decisions import lease_for_decisions
from faceloom.shards._decisions.places import iter_ledger_fragments
from faceloom.shards._decisions.sample_places import SAMPLE_SPANS_TABLE
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.catalogue_files import list_catalogue_tables
from faceloom.shards._format.leases import lease_for_takedown
from faceloom.shards._format.ledger_reading import LEDGER_CATALOGUE_TABLE
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.captions import CAPTIONS
from faceloom.shards._side_tables.measures import catalogue_measures
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.receipts import (
    COLUMNS,
    RECEIPTS_FOLDER,
    SPARED,
    KeptOut,
    Receipt,
    kept_out,
    key_of,
    read_receipts,
    write_receipt,
)
from faceloom.shards._side_tables.worse_copies import read_copies
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._replacing import discard_prepared
from faceloom.storage._whole_files import file_names

__all__ = ["Findings", "Found", "FoundSource", "Request", "find", "reserved", "take_down"]

logger = getLogger("faceloom.shards.takedown")

_TIME = "%Y-%m-%dT%H:%M:%SZ"


@contextmanager
def reserved(roots: Sequence[Path]) -> Iterator[None]:
    """Keep runs away from the datasets during the block. Raises :class:`UserError` if one is at work."""
    with ExitStack() as held:
        for root in roots:
            if (
                (holder := read_holder(lease_for_decisions(root, "takedown").path))
                and holder.alive
                and holder.doing == "review"
            ):
                raise UserError(
                    f"{root} is being reviewed ({holder}), and a takedown changes its decisions; end the review with Ctrl-C, "
                    "which loses nothing, then run the same command again"
                )
        for root in roots:
            DatasetRecord.load(root)
            held.enter_context(lease_for_takedown(root))
            discard_prepared(root)
        yield


def find(roots: Sequence[Path], request: Request, *, _derived: Collection[Path] = ()) -> Findings:
    """Find what ``request`` concerns. An empty one stands for all that was ever taken down from one of the datasets.

    That is how a restored backup is cleaned, so it trusts no file: see :class:`TakedownSurvey`.
    A source also stands for files with the same bytes. If a build or ``faceloom copies`` has looked for copies, those are
    found as well. Raises :class:`UserError` if a dataset cannot be read, and for a name that none of them has.
    The ``_derived`` datasets were not named by the user, and need no ``faceloom copies`` of their own.
    """
    if len({root.absolute() for root in roots}) < len(roots):
        raise UserError("a dataset is given twice; name each one once")
    records = [DatasetRecord.load(root) for root in roots]
    of_root = [read_receipts(root) for root in roots]
    receipts = list(chain(*of_root))
    # What was taken down only from a repack must not go from its original.
    of_named = (each for root, own in zip(roots, of_root, strict=True) if root not in _derived for each in own)
    done = tuple((each for each in receipts if each.request == request.digest) if request else of_named)
    if not request and not done:
        raise UserError(
            "nothing was ever taken down from these datasets; say what to remove, for example --source NAME"
        )
    surveys = [TakedownSurvey(root, thorough=not request) for root in roots]
    ledger = pa.concat_tables(read_ledger(number, survey) for number, survey in enumerate(surveys))
    # A repack may have had only one person of a source, and then its receipt bars all of that source.
    originals = [at for at, root in enumerate(roots) if root not in _derived and not records[at].repacked]
    of_originals = [each for at in originals for each in of_root[at] if each in done]
    taken_before = _join_keys(of_originals if request and originals else done)
    # sources.parquet does not say why a source went, and footage may come back with another licence.
    for number, root in enumerate(roots) if not request and not taken_before.knows("licence") else ():
        if root not in _derived and any(each.complete is None for each in of_root[number]):
            rest = taken_before.without(ledger.filter(pc.field("root") == number))
            taken_before = KeptOut(taken_before.keys.union(recover_content_keys(root, rest)))
    chosen = TakedownSelection(ledger, taken_before)
    finished = [record.in_work(root).complete for root, record in zip(roots, records, strict=True)]
    # A user who decides on a doubtful track adds it to a request whose person may be gone by now.
    former = {name: [each for each in receipts if key_of("person", name) in each.keys] for name in request.persons}
    before = _join_keys(earlier := [*chain(done, *former.values())])
    cuts = CrossCutMatcher(surveys, ledger, of_root, earlier)
    taken = [chosen.list_tracks(number, "taken down") for number in range(len(roots))]
    people, known = recognise_people(
        roots, request.persons, chosen.find_listed_tracks(request.persons), before, taken, cuts
    )
    missing = chosen.add_named(request, known | {name for name, found in former.items() if found})
    missing += _choose_more(chosen, request, surveys, people, _derived)
    people = _follow_tracks(roots, people, chosen, "track", cuts)
    _choose_copies(chosen, roots)
    people = _follow_tracks(roots, people, chosen, "copy", cuts)
    chosen.add_replaced()
    if missing and not done and (all(finished) or not len(ledger)):
        raise _explain_missing(surveys, ledger, request, missing)
    rows = ledger.append_column("why", pa.array(chosen.why.tolist(), pa.string()))
    rows = rows.filter(pa.array(chosen.why != ""))
    others = chosen.list_other_tracks()
    named = chosen.get_named_source_rows()
    beside = chosen.get_neighbouring_samples()
    staying = [chosen.get_remaining_rows(number) for number in range(len(roots))]
    samples = (rest.filter(mask_kept(rest)) for rest in staying)
    is_new = any(key_of("lane", lane.name) not in before.keys for each in people for lane in each.theirs)
    doubted = plan_withholding(
        roots, [find_doubtful_tracks(*each, before) for each in zip(roots, people, samples, strict=True)], is_new=is_new
    )
    keys = chosen.collect_keys(request).union(
        chosen.collect_content_keys(surveys), taken_before.keys, *(each.keys for each in people)
    )
    keys |= cuts.keys | {key_of("beside", each.track.name) for each in chain(*doubted) if each.why == IN_CROP_REASON}
    of_losing_sources = lru_cache(2)(chosen.get_affected_source_rows)
    found = []
    for number, (root, survey, rest) in enumerate(zip(roots, surveys, staying, strict=True)):
        own, own_before = pc.field("root") == number, KeptOut.of(of_root[number]).keys
        listed = named.filter(own)
        sources = set(zip(listed["dataset"].to_pylist(), listed["source_key"].to_pylist(), strict=True))
        tracks = tuple(list_source_tracks(root, listed["part"].unique().to_pylist(), sources))
        analysed: ClipIdsByBlock = {}
        if survey.records:
            losing = group_clips_by_block(of_losing_sources(keys).filter(own))
            if survey.uncleaned and own_before - keys:
                more = group_clips_by_block(of_losing_sources(keys | own_before).filter(own))
                losing |= {part: clips for part, clips in more.items() if part in survey.uncleaned}
            analysed = find_analysed_clips(survey, losing)
        lost = rows.filter(own)
        lanes = tuple(people[number].lanes_to_remove)
        doubts = doubted[number]
        own_keys = spare_colliding_tracks(keys, rest)
        drops = [each.drop for each in doubts if each.drop]
        taken_down = KeptOut(own_keys | own_before)
        reviewed = find_remaining_decisions(root, ledger.filter(own), lost, lanes, taken_down, request.persons, drops)
        gaps = tuple(find_alias_gaps(rest, KeptOut(keys), taken_down))
        if (request.persons or lanes) and any(map(has_face_embeddings, records)):
            gaps += tuple(find_search_gaps(root, rest, people[number].people, finished=finished[number]))
        missed = frozenset(key for each in of_root[number] if not request or each in earlier for key in each.unsearched)
        gaps += tuple(recall_search_gaps(rest, KeptOut(missed.difference(*(gap.keys for gap in gaps)))))
        stay = len(others.filter(own))
        shares_audio = bool(len(beside.filter(own)))
        made = Found(root, lost, stay, tracks, shares_audio, analysed, lanes, doubts, (), reviewed, survey)
        found.append(replace(made, _keys=own_keys)._with_gaps(gaps))
    return Findings(request, tuple(found), keys, done)


def _join_keys(receipts: Sequence[Receipt]) -> KeptOut:
    return KeptOut(frozenset(key.removeprefix(SPARED) for receipt in receipts for key in receipt.keys))


def _choose_more(
    chosen: TakedownSelection,
    request: Request,
    surveys: Sequence[TakedownSurvey],
    people: Sequence[RecognisedLanes],
    derived: Collection[Path],
) -> list[str]:
    """Choose tracks and faces, and the same clips under other labels. Returns the ids that nothing has."""
    roots = [survey.root for survey in surveys]
    missing = chosen.add_tracks(request.tracks)
    for number, (root, recognised) in enumerate(zip(roots, people, strict=True)):
        chosen.add_lanes(number, find_lane_row_ids(root, recognised.theirs), recognised.lanes_to_remove)
        if request.tracks and root not in derived:
            chosen.add_tracks(find_recut_sample_ids(root, request.tracks, of_lane=True), number)
    if request.same_person:
        compared = [read_relations(each.root, each.record) for each in surveys if each.root not in derived]
        missing += chosen.add_people(request.same_person, compared)
    chosen.add_relabelled([at for at, each in enumerate(surveys) if each.record.repacked or each.root in derived])
    return missing


def _choose_copies(chosen: TakedownSelection, roots: Sequence[Path]) -> None:
    chosen.add_duplicates()
    chosen.add_copies([table for root in roots if (table := find_relations(root)) is not None])
    for number, root in enumerate(roots):
        chosen.add_same_footage(number, read_copies(root))


def _follow_tracks(
    roots: Sequence[Path], found: Sequence[RecognisedLanes], chosen: TakedownSelection, why: str, cuts: CrossCutMatcher
) -> list[RecognisedLanes]:
    """Choose in other cuts the tracks that are ``chosen`` for this reason. Returns ``found`` with new doubts."""
    tracks = [chosen.list_tracks(number, why) for number in range(len(roots))]
    if not any(map(len, tracks)) and not cuts.needs_search(TRACK_MARK):
        return list(found)
    tables = [each.people or add_lane_names(read_people(root)) for root, each in zip(roots, found, strict=True)]
    own = np.concatenate(
        [np.asarray(pc.is_in(table["track"], some), bool) for table, some in zip(tables, tracks, strict=True)]
    )
    grades = split_by_tables(tables, cuts.mark_and_match(TRACK_MARK, tables, own))
    followed = []
    for number, (each, table, grade) in enumerate(zip(found, tables, grades, strict=True)):
        chosen.add_found_tracks(number, table["track"].filter(grade == SURE_MATCH), why)
        unsure = [lane for lane in to_stored_lanes(table.filter((grade > 0) & (grade < SURE_MATCH))) if lane.track]
        followed.append(RecognisedLanes(table, each.theirs, [*each.doubtful, *unsure]) if unsure else each)
    return followed


def _explain_missing(
    surveys: Sequence[TakedownSurvey], ledger: pa.Table, request: Request, missing: Sequence[str]
) -> UserError:
    fault = f"no clip of {', '.join(str(each.root) for each in surveys)} has {' or '.join(missing)}"
    if near := _same_file_name(ledger, request.sources):
        return UserError(f"{fault}; did you mean {' or '.join(f'--source {quote_word(key)}' for key in near)}?")
    first = surveys[0]
    of_tracks = "clip_id, track, " if request.tracks else ""
    query = f"SELECT DISTINCT {of_tracks}dataset, source_key, person_id, may_show, licence FROM ledger"  # noqa: S608
    ids = (
        f", or faceloom people {quote_path(first.root)}"
        if request.persons and has_face_embeddings(first.record)
        else ""
    )
    return UserError(f'{fault}; see what there is: faceloom audit sql {quote_path(first.root)} "{query}"{ids}')


def take_down(findings: Findings, reason: str) -> dict[Path, str]:
    """Remove what was found, one dataset after the other. Returns the receipt of each. Use it within :func:`reserved`.

    Interrupted, it leaves each dataset as it was or as it will be, and the same request goes on. Raises :class:`UserError` if
    a dataset is damaged or cannot be written.
    """
    request = findings.request.digest
    # Groups that go as a whole keep their names, so that an interrupted request still finds all their clips.
    alone = (each.rows.filter(pc.field("why") != "same person") for each in findings.found)
    gone = {clip for rows in alone for clip in get_track_ids(rows).to_pylist()}
    for each in findings.found:
        rename_groups(each.root, gone)
    written = {}
    extracts = {each.root: list_catalogue_tables(each.root) for each in findings.found}
    for each in findings.found:
        receipt = Receipt(
            when=_now(),
            reason=reason,
            request=request,
            clips=each.clips,
            samples=each.samples,
            files=(),
            keys=tuple(sorted(findings.keys if each._keys is None else each._keys)),
            decisions=each.decisions,
            removed_decisions=() if each.reviewed is None else each.reviewed.removed,
            complete=False,  # until what was made from the dataset has followed
            unsearched=tuple(sorted({key for gap in each._gaps for key in gap.keys})),
            runs=each._runs,
        )
        while receipt.name in file_names(each.root / RECEIPTS_FOLDER):  # the same request, within one second
            later = datetime.fromisoformat(receipt.when) + timedelta(seconds=1)
            receipt = receipt.model_copy(update={"when": later.strftime(_TIME)})
        remove_strays(each.root, each.survey)
        if each.changes:
            doubtful = [doubt.lane for doubt in each.doubts if doubt.why == MAY_BE_PERSON_REASON]
            withheld = [doubt.lane for doubt in each.doubts]
            receipt = remove_clips(
                each.root, each.rows, receipt, each.analysed, each.lanes, doubtful, each.reviewed, each.survey, withheld
            )
        elif each.analysed or each.decisions:
            receipt = remove_analysed(each.root, each.analysed, receipt, each.reviewed, each.survey)
        elif kept_out(each.root).find_lacking(findings.keys):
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
    from faceloom.managing._people.lanes import LANES_CATALOGUE_TABLE

    try:
        Catalogue(root).update(
            [
                LEDGER_CATALOGUE_TABLE,
                *(each for each in (SAMPLE_SPANS_TABLE, CAPTIONS, LANES_CATALOGUE_TABLE) if each.name in names),
            ]
        )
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
    return datetime.now(UTC).strftime(_TIME)


def _same_file_name(ledger: pa.Table, names: Sequence[str]) -> list[str]:
    """A few source keys with the file name of one of ``names`` that is not a source's own."""
    known = (ledger["source_key"], ledger["path"], qualify_names(ledger, "source_key"))
    files = {Path(name).name for name in names if not any(mask_equal(column, name).any() for column in known)}
    keys = ledger["source_key"].unique().drop_null().to_pylist() if files else []
    return [key for key in keys if key.rpartition("/")[2] in files][:5]


def surely_lacks(root: Path, sources: KeptOut) -> bool:
    """Whether no row is of these ``sources``. Without checksums, one may be there under another name."""
    blocks = (rows for _, rows in iter_ledger_fragments(root, [*COLUMNS]))
    return all("file_checksum" in rows.column_names and not sources.rows(rows).any() for rows in blocks)
