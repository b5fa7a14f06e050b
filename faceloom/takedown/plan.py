"""Plan a takedown: find everything in some datasets that came from a source, a person, a track or a licence.

:func:`find` calls the steps in ``search/`` in order, and writes nothing. Its result includes the keys of the receipt.

The *selection* holds the ledger rows of all datasets, with the reason for removing each, which is empty for a row that
stays. A *mark* is a key with the time and position of a removed face track, by which the *matcher* finds that face in
other builds.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from functools import lru_cache
from itertools import chain
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.duplicates.groups import read_relations
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path, quote_word
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.decisions.trims import find_retrimmed_sample_ids
from faceloom.shards.format.tracks import get_track_ids, is_span_covered
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.receipts import COLUMNS, SPARED, Receipt, TakedownKeys, key_of, read_receipts
from faceloom.shards.side_tables.signatures import SIGNATURE_FOLDER
from faceloom.storage.whole_files import block_numbers
from faceloom.takedown.erasure.analysis import ClipIdsByBlock, find_analysed_videos, group_clip_ids_by_block
from faceloom.takedown.erasure.decisions import find_remaining_decisions
from faceloom.takedown.erasure.face_tracks import group_face_tracks_by_video
from faceloom.takedown.erasure.layer_blocks import find_stray_blocks
from faceloom.takedown.findings import DatasetFindings, Findings, Request
from faceloom.takedown.ledger import read_ledger
from faceloom.takedown.migrations import add_recovered_content_keys, join_requested_keys
from faceloom.takedown.rows import mask_equal, mask_kept, qualify_names
from faceloom.takedown.search.copies import FoundCopies, compare_datasets
from faceloom.takedown.search.doubts import IN_CROP_REASON, DoubtfulTrack, find_doubtful_tracks
from faceloom.takedown.search.gaps import (
    SearchGap,
    find_alias_gaps,
    find_late_gaps,
    find_search_gaps,
    find_untracked_gaps,
    list_uncompared_sources,
    recall_search_gaps,
)
from faceloom.takedown.search.identity import spare_colliding_tracks
from faceloom.takedown.search.leftovers import (
    choose_leftover_face_tracks,
    close_leftover_sources,
    find_leftover_source,
    read_leftover_face_tracks,
)
from faceloom.takedown.search.namesakes import refuse_ambiguous_people, refuse_namesakes
from faceloom.takedown.search.other_builds import COPY_MARK, SURE_MATCH, TRACK_MARK, CrossBuildMatcher, split_by_tables
from faceloom.takedown.search.people_shown import TrackSummary, list_source_tracks
from faceloom.takedown.search.recognition import (
    RecognisedFaceTracks,
    add_face_track_names,
    distinguish_face_track_names,
    find_face_track_row_ids,
    has_face_embeddings,
    recognise_people,
    to_stored_face_tracks,
)
from faceloom.takedown.search.selection import TakedownSelection
from faceloom.takedown.search.untracked import find_untracked_spans
from faceloom.takedown.search.videos import VideoIdentities
from faceloom.takedown.search.voices import find_face_tracks_with_voice
from faceloom.takedown.survey import TakedownSurvey
from faceloom.takedown.withholding import plan_withholding


def find(roots: Sequence[Path], request: Request, *, derived: Collection[Path] = ()) -> Findings:
    """Find everything in the datasets ``roots`` that ``request`` concerns. Nothing is removed yet.

    A source also stands for the files with the same bytes. The signatures of all the datasets are compared, to find
    the copies of what is removed.

    An empty request stands for everything that was ever taken down from one of the named datasets. That is how a
    restored backup is cleaned, so no file is trusted then (see :class:`TakedownSurvey`).

    Args:
        derived: Those of the datasets that the user did not name. They need no ``faceloom copies`` of their own.

    Raises:
        UserError: If a dataset cannot be read or is passed twice, if a name is ambiguous, or if the request is
            empty and nothing was ever taken down. Also if a name matches nothing, unless the request was made before or
            an unfinished run may still reach it.
    """
    if len({root.absolute() for root in roots}) < len(roots):
        raise UserError("a dataset was passed twice; pass each one only once")

    # Find the receipts that this request repeats.
    records = [DatasetRecord.load(root) for root in roots]
    receipts_by_dataset = [read_receipts(root) for root in roots]
    same_request_receipts = _find_repeated_receipts(request, roots, receipts_by_dataset, derived)
    if not request and not same_request_receipts:
        raise UserError(
            "these datasets have no earlier takedowns to apply; specify what to remove, for example with --source NAME"
        )

    # Read the ledgers, and the keys of what these receipts have taken down.
    surveys = [TakedownSurvey(root, thorough=not request) for root in roots]
    ledger = pa.concat_tables(read_ledger(dataset_index, survey) for dataset_index, survey in enumerate(surveys))
    original_indices = [
        index for index, root in enumerate(roots) if root not in derived and not records[index].repacked
    ]
    applied_receipts = _select_applied_receipts(request, same_request_receipts, receipts_by_dataset, original_indices)
    taken_before = _join_keys(applied_receipts)
    if not request:
        taken_before = add_recovered_content_keys(taken_before, roots, receipts_by_dataset, ledger, derived)

    # Choose what the request names, and then the same tracks in other builds, their copies, and the replaced rows.
    refuse_ambiguous_people(ledger, roots, request.persons)
    named_indices = [index for index, root in enumerate(roots) if root not in derived]
    videos = VideoIdentities(surveys, ledger, receipts_by_dataset, named_indices, is_repeat=not request)
    selection = TakedownSelection(ledger, taken_before, videos, applied_receipts)

    # ``in_work`` returns the record of an unfinished run that is adding videos, if there is one.
    finished_flags = [record.in_work(root).complete for root, record in zip(roots, records, strict=True)]
    # Also continue earlier takedowns of the same people. To remove a doubtful track, the user repeats the request with
    # that track added. This is a new request whose person may already be gone from the dataset, and then only the
    # earlier receipts know their face tracks.
    receipts_by_person = {
        name: [receipt for receipt in chain(*receipts_by_dataset) if key_of("person", name) in receipt.keys]
        for name in request.persons
    }
    earlier_receipts = [*chain(same_request_receipts, *receipts_by_person.values())]
    earlier_keys = _join_keys(earlier_receipts)
    matcher = CrossBuildMatcher(surveys, ledger, receipts_by_dataset, earlier_receipts)
    taken_down_tracks = [selection.list_tracks(dataset_index, "taken down") for dataset_index in range(len(roots))]
    people, known_persons = recognise_people(
        roots,
        request.persons,
        selection.find_listed_tracks(request.persons),
        earlier_keys,
        taken_down_tracks,
        matcher,
        videos,
    )

    # A row keeps the first reason that it gets, so the order of these steps matters.
    missing = selection.add_named(
        request, known_persons | {name for name, person_receipts in receipts_by_person.items() if person_receipts}
    )
    missing += _choose_tracks_and_people(selection, request, surveys, people, derived)
    refuse_namesakes(
        ledger, selection.reasons, {index: roots[index] for index in named_indices if not videos.originals[index]}
    )
    people = _choose_tracks_in_other_builds(roots, people, selection, "track", TRACK_MARK, matcher, videos)
    copies = _choose_copies(selection, surveys, ledger, people)
    people = _choose_tracks_in_other_builds(roots, people, selection, "copy", COPY_MARK, matcher, videos)
    for dataset_index, found in enumerate(copies):
        entries = {face_track.clip_id for face_track in found.unsampled}
        selection.add_unsampled_copies(dataset_index, entries, found.whole_entries)
    selection.add_marked_duplicates()
    selection.add_replaced()

    # A source whose block was emptied has no ledger row, and is known only by its face tracks.
    leftovers_by_dataset = [
        read_leftover_face_tracks(survey, ledger["part"].filter(pc.equal(ledger["root"], dataset_index)))
        for dataset_index, survey in enumerate(surveys)
    ]
    leftover_keys = set[str]().union(
        *map(
            close_leftover_sources,
            leftovers_by_dataset,
            (recognised.face_tracks_to_remove for recognised in people),
            strict=False,
        )
    )
    for name in request.sources:
        phrase = f"the source {name!r}"
        if phrase in missing and (source := find_leftover_source(chain(*leftovers_by_dataset), name)):
            missing.remove(phrase)
            leftover_keys.add(key_of("source", source))
    if missing and not same_request_receipts and (all(finished_flags) or not len(ledger)):
        raise _make_missing_error(surveys, ledger, request, missing)

    # Derive the doubtful tracks and the receipt keys from the selection.
    removed_rows = ledger.append_column("why", pa.array(selection.reasons.tolist(), pa.string()))
    removed_rows = removed_rows.filter(pa.array(selection.reasons != ""))
    other_tracks = selection.list_other_tracks()
    named_source_rows = selection.get_named_source_rows()
    neighbouring_samples = selection.get_neighbouring_samples()
    remaining_by_dataset = [selection.get_remaining_rows(dataset_index) for dataset_index in range(len(roots))]
    present_keys = selection.collect_keys(request) | selection.collect_content_keys(surveys)
    keys = present_keys.union(
        leftover_keys,
        taken_before.keys,
        *(recognised.keys for recognised in people),
    )
    keys_without_checksums = keys & selection.collect_keys_without_checksums().union(
        leftover_keys, taken_before.keys_without_checksums
    )
    doubts_by_dataset = []
    for dataset_index, (root, rows) in enumerate(zip(roots, remaining_by_dataset, strict=True)):
        samples = rows.filter(mask_kept(rows))
        spared_keys = videos.spared_keys[dataset_index] | selection.spare_namesakes(dataset_index, keys)[0]
        neighbours = neighbouring_samples.filter(pc.field("root") == dataset_index)
        heard = find_face_tracks_with_voice(
            root, samples, neighbours, TakedownKeys((keys | earlier_keys.keys) - spared_keys)
        )
        own_earlier_keys = TakedownKeys(earlier_keys.keys - spared_keys)
        doubts_by_dataset.append(
            tuple(find_doubtful_tracks(root, people[dataset_index], samples, own_earlier_keys, heard))
        )

    # A doubtful track that the user has restored in a review is not withheld again, provided that the doubt was about
    # the same people. They count as new if one of their face tracks has no ``lane`` key in the earlier receipts.
    is_new = not earlier_receipts or any(
        key_of("lane", face_track.name) not in earlier_keys.keys
        for recognised in people
        for face_track in recognised.matching
    )
    doubts_by_dataset = plan_withholding(roots, doubts_by_dataset, is_new=is_new)

    # Add the marks. A ``beside`` key remembers a track whose crop may include the person, which cannot be worked out
    # again once their face tracks are gone.
    keys |= matcher.keys | {
        key_of("beside", doubt.track.name) for doubt in chain(*doubts_by_dataset) if doubt.reason == IN_CROP_REASON
    }

    # An untracked face of a named video is a gap in the search, unless no sample stays that could be a copy of it.
    has_remaining_samples = any(mask_kept(rows).any() for rows in remaining_by_dataset)
    untracked_by_dataset = find_untracked_spans(
        surveys, ledger, (selection.reasons == "source") & has_remaining_samples
    )

    # Describe what each dataset loses.
    # The cache has room for this takedown's keys, and for these together with one dataset's earlier keys.
    get_affected_rows = lru_cache(2)(selection.get_affected_source_rows)
    findings_by_dataset = []
    for dataset_index, (root, survey, remaining_rows) in enumerate(
        zip(roots, surveys, remaining_by_dataset, strict=True)
    ):
        in_dataset = pc.field("root") == dataset_index
        dataset_earlier_keys = TakedownKeys.of(receipts_by_dataset[dataset_index]).keys
        tracks = _list_tracks_of_sources(root, named_source_rows.filter(in_dataset))
        spared_keys, namesakes = selection.spare_namesakes(dataset_index, keys)
        own_keys = keys - spared_keys
        analysed = _find_analysis_to_remove(survey, in_dataset, own_keys, dataset_earlier_keys, get_affected_rows)

        dataset_removed_rows = removed_rows.filter(in_dataset)
        face_tracks = tuple(people[dataset_index].face_tracks_to_remove)
        face_tracks += tuple(
            face_track
            for face_track in choose_leftover_face_tracks(leftovers_by_dataset[dataset_index], own_keys)
            if face_track not in face_tracks
        )
        removed_spans = group_face_tracks_by_video(face_tracks)
        face_tracks += tuple(
            face_track
            for face_track in copies[dataset_index].unsampled
            if not is_span_covered(vars(face_track), removed_spans[face_track.clip_id])
        )
        doubts = doubts_by_dataset[dataset_index]

        if survey.record.repacked and doubts:
            builds = [index for index in videos.originals[dataset_index] if not records[index].repacked]
            doubtful_rows, doubts = _choose_doubtful_rows(
                remaining_rows, doubts, [doubt for index in builds for doubt in doubts_by_dataset[index]]
            )
            dataset_removed_rows = pa.concat_tables([dataset_removed_rows, doubtful_rows])

        # Disable the keys of names and ids that mean other footage in this dataset, by prefixing them with ``SPARED``.
        # ``drops`` are new review decisions that keep the doubtful tracks out of exports and training.
        dataset_keys = spare_colliding_tracks(own_keys, remaining_rows) | {SPARED + key for key in spared_keys}
        drops = [doubt.drop for doubt in doubts if doubt.drop]
        taken_down = TakedownKeys(dataset_keys | dataset_earlier_keys)
        reviewed = find_remaining_decisions(
            root, ledger.filter(in_dataset), dataset_removed_rows, face_tracks, taken_down, request.persons, drops
        )

        # Collect the footage that could not be searched, now or by the takedowns that this one continues.
        uncompared_rows = copies[dataset_index].uncompared
        gaps = tuple(find_alias_gaps(remaining_rows, TakedownKeys(keys), taken_down))
        gaps += tuple(find_untracked_gaps(untracked_by_dataset[dataset_index]))
        if dataset_index in named_indices and not videos.originals[dataset_index] and len(remaining_rows):
            late_gaps = tuple(find_late_gaps(TakedownKeys(dataset_earlier_keys), taken_before, present_keys))
            # A dataset without signatures could not have been compared earlier either, and gets the same note as then.
            if late_gaps and not block_numbers(root / SIGNATURE_FOLDER):
                uncompared_rows = remaining_rows
            else:
                gaps += late_gaps
        if (request.persons or people[dataset_index].face_tracks_to_remove) and any(map(has_face_embeddings, records)):
            gaps += tuple(
                find_search_gaps(
                    root, remaining_rows, people[dataset_index].people, finished=finished_flags[dataset_index]
                )
            )
        continued_receipts = (
            receipt for receipt in receipts_by_dataset[dataset_index] if not request or receipt in earlier_receipts
        )
        gaps += _recall_other_gaps(remaining_rows, continued_receipts, gaps)

        dataset_findings = DatasetFindings(
            root=root,
            rows=dataset_removed_rows,
            other_tracks=len(other_tracks.filter(in_dataset)),
            tracks=tracks,
            namesakes=tuple(namesakes),
            analysed=analysed,
            face_tracks=face_tracks,
            doubts=doubts,
            uncompared=list_uncompared_sources(uncompared_rows, untracked_by_dataset[dataset_index]),
            reviewed=reviewed,
            survey=survey,
            keys=dataset_keys,
            stray_blocks=find_stray_blocks(survey, dataset_removed_rows),
        )
        findings_by_dataset.append(dataset_findings.with_gaps(gaps))
    requested_keys = join_requested_keys(selection.collect_requested_keys(request), applied_receipts)
    return Findings(
        request, tuple(findings_by_dataset), keys, same_request_receipts, keys_without_checksums, requested_keys
    )


def _find_repeated_receipts(
    request: Request, roots: Sequence[Path], receipts_by_dataset: Sequence[Sequence[Receipt]], derived: Collection[Path]
) -> tuple[Receipt, ...]:
    """Return the receipts of the same request, or for an empty request, all receipts of the named datasets.

    Args:
        derived: The datasets that the user did not name.
    """
    if request:
        return tuple(receipt for receipt in chain(*receipts_by_dataset) if receipt.request == request.digest)
    # An empty request ignores the receipts of derived datasets. What was taken down only from a repack must not be
    # removed from its original.
    return tuple(
        receipt
        for root, dataset_receipts in zip(roots, receipts_by_dataset, strict=True)
        if root not in derived
        for receipt in dataset_receipts
    )


def _select_applied_receipts(
    request: Request,
    repeated_receipts: Sequence[Receipt],
    receipts_by_dataset: Sequence[Sequence[Receipt]],
    original_indices: Sequence[int],
) -> Sequence[Receipt]:
    """Return those of the repeated receipts whose keys are applied to all datasets.

    If there are original datasets, only their receipts count, unless the request is empty. The reason is that a
    repack's receipt can be too wide. If the repack had only the removed person's samples of a source, its receipt bars
    that whole source, which would remove the other people from the original.

    Args:
        original_indices: The indices of the datasets that the user has named, and that are not repacks.
    """
    original_receipts = [
        receipt for index in original_indices for receipt in receipts_by_dataset[index] if receipt in repeated_receipts
    ]
    return original_receipts if request and original_indices else repeated_receipts


def _join_keys(receipts: Sequence[Receipt]) -> TakedownKeys:
    """Return the union of the receipts' keys, with the keys enabled again that the prefix :data:`SPARED` disables."""
    joined = TakedownKeys.of(receipts)
    return TakedownKeys(frozenset(key.removeprefix(SPARED) for key in joined.keys), joined.keys_without_checksums)


def _choose_tracks_and_people(
    selection: TakedownSelection,
    request: Request,
    surveys: Sequence[TakedownSurvey],
    people: Sequence[RecognisedFaceTracks],
    derived: Collection[Path],
) -> list[str]:
    """Add the requested tracks, the recognised face tracks and the people of ``--same-person`` to the selection.

    Entries that are chosen for their person or licence in the user's list of videos are also chosen in derived
    datasets, which may have been made before that label was corrected.

    Args:
        people: The recognised face tracks of each dataset.
        derived: The datasets that the user did not name.

    Returns:
        A phrase for each requested track or video that no dataset has.
    """
    roots = [survey.root for survey in surveys]
    missing = selection.add_tracks(request.tracks)
    for dataset_index, (root, recognised) in enumerate(zip(roots, people, strict=True)):
        selection.add_face_tracks(
            dataset_index, find_face_track_row_ids(root, recognised.matching), recognised.face_tracks_to_remove
        )
        if request.tracks and root not in derived:
            # A reviewer's trim may have renamed a requested sample. Choose the present samples of its face track too.
            selection.add_tracks(find_retrimmed_sample_ids(root, request.tracks, of_face_track=True), dataset_index)
    if request.same_person:
        relations = [read_relations(survey.root, survey.record) for survey in surveys if survey.root not in derived]
        missing += selection.add_people(request.same_person, relations)
    selection.add_relabelled(
        [index for index, survey in enumerate(surveys) if survey.record.repacked or survey.root in derived]
    )
    return missing


def _choose_copies(
    selection: TakedownSelection,
    surveys: Sequence[TakedownSurvey],
    ledger: pa.Table,
    people: Sequence[RecognisedFaceTracks],
) -> list[FoundCopies]:
    """Add the byte-identical files and the sampled copies of the chosen footage to the selection.

    Args:
        people: The recognised face tracks of each dataset.

    Returns:
        What the comparison has found in each dataset, including the copies that have no samples.
    """
    selection.add_duplicates()
    face_tracks = [recognised.matching for recognised in people]
    copies = compare_datasets(surveys, ledger, selection.is_requested, selection.is_requested_whole, face_tracks)
    for dataset_index, found in enumerate(copies):
        if len(found.tracks):
            selection.add_found_tracks(dataset_index, found.tracks, "copy")
    return copies


def _choose_tracks_in_other_builds(
    roots: Sequence[Path],
    people: Sequence[RecognisedFaceTracks],
    selection: TakedownSelection,
    why: str,
    mark_kind: str,
    matcher: CrossBuildMatcher,
    videos: VideoIdentities,
) -> list[RecognisedFaceTracks]:
    """Find the tracks that are chosen for the reason ``why`` in other builds of their footage, and choose the sure matches.

    Args:
        people: The recognised face tracks of each dataset.
        mark_kind: The kind of mark that these tracks leave.

    Returns:
        The recognised face tracks of each dataset, with the tracks that match less surely added as doubtful.
    """
    chosen_tracks = [selection.list_tracks(dataset_index, why) for dataset_index in range(len(roots))]
    if not any(map(len, chosen_tracks)) and not matcher.needs_search(mark_kind):
        return list(people)

    # ``recognised.people`` holds all face tracks of a dataset, but is empty if there was no person to search for.
    tables = [
        recognised.people or add_face_track_names(read_people(root))
        for root, recognised in zip(roots, people, strict=True)
    ]
    is_chosen = np.concatenate(
        [
            np.asarray(pc.is_in(table["track"], dataset_tracks), bool)
            for table, dataset_tracks in zip(tables, chosen_tracks, strict=True)
        ]
    )

    # A face track's grade is 0 if it meets no mark, and :data:`SURE_MATCH` if it shows a marked face and nobody else.
    grades = split_by_tables(
        tables, matcher.mark_and_match(mark_kind, distinguish_face_track_names(tables, videos), is_chosen)
    )
    updated_people = []
    for dataset_index, (recognised, table, dataset_grades) in enumerate(zip(people, tables, grades, strict=True)):
        selection.add_found_tracks(dataset_index, table["track"].filter(dataset_grades == SURE_MATCH), why)
        unsure_face_tracks = [
            face_track
            for face_track in to_stored_face_tracks(table.filter((dataset_grades > 0) & (dataset_grades < SURE_MATCH)))
            if face_track.track
        ]
        updated_people.append(
            RecognisedFaceTracks(table, recognised.matching, [*recognised.doubtful, *unsure_face_tracks])
            if unsure_face_tracks
            else recognised
        )
    return updated_people


def _choose_doubtful_rows(
    rows: pa.Table, doubts: Sequence[DoubtfulTrack], doubts_of_build: Sequence[DoubtfulTrack]
) -> tuple[pa.Table, tuple[DoubtfulTrack, ...]]:
    """Return the rows that a repack loses because they are doubtful, and the doubtful tracks that stay in it.

    A build keeps a doubtful track, and withholds it with a review decision. That is not enough for a repack, whose tars
    are read by programs that know nothing of decisions. So a track that is doubtful both in the repack and in its build
    is removed from the repack. It gets no receipt keys, so a later repack can have it again.

    Args:
        rows: The ledger rows that would stay in the repack.
        doubts: The doubtful tracks of the repack.
        doubts_of_build: The doubtful tracks of the builds from which the repack was made.
    """
    tracks = {doubt.face_track.track for doubt in doubts} & {doubt.face_track.track for doubt in doubts_of_build}
    rows = rows.filter(pc.is_in(get_track_ids(rows), pa.array(tracks, pa.string())))
    rows = with_columns(rows, why=pa.repeat("doubtful", len(rows)))
    return rows, tuple(doubt for doubt in doubts if doubt.face_track.track not in tracks)


def _list_tracks_of_sources(root: Path, rows: pa.Table) -> tuple[TrackSummary, ...]:
    """Return summaries of the tracks of the sources that occur in some ledger rows of the dataset ``root``."""
    sources = set(zip(rows["dataset"].to_pylist(), rows["source_key"].to_pylist(), strict=True))
    return tuple(list_source_tracks(root, rows["part"].unique().to_pylist(), sources))


def _find_analysis_to_remove(
    survey: TakedownSurvey,
    in_dataset: pc.Expression,
    keys: frozenset[str],
    dataset_earlier_keys: frozenset[str],
    get_affected_rows: Callable[[frozenset[str]], pa.Table],
) -> ClipIdsByBlock:
    """Return the entries of one dataset that lose their stored analysis.

    A source that loses anything loses its whole analysis. In the survey's ``uncleaned`` blocks, as after a backup was
    restored, the sources that earlier takedowns have affected lose theirs too.

    Args:
        in_dataset: A filter for the dataset's ledger rows.
        keys: The receipt keys of this takedown.
        dataset_earlier_keys: The keys of all receipts that the dataset already has.
        get_affected_rows: A cached :meth:`TakedownSelection.get_affected_source_rows`.
    """
    # ``records`` has the blocks with an analysis, and ``uncleaned`` those whose analysis may still hold a source that
    # an earlier takedown has affected.
    if not survey.records:
        return {}
    affected_ids = group_clip_ids_by_block(get_affected_rows(keys).filter(in_dataset))
    if survey.uncleaned and dataset_earlier_keys - keys:
        earlier_ids = group_clip_ids_by_block(get_affected_rows(keys | dataset_earlier_keys).filter(in_dataset))
        affected_ids |= {block: clip_ids for block, clip_ids in earlier_ids.items() if block in survey.uncleaned}
    return find_analysed_videos(survey, affected_ids)


def _recall_other_gaps(
    remaining_rows: pa.Table, receipts: Iterable[Receipt], known_gaps: Sequence[SearchGap]
) -> tuple[SearchGap, ...]:
    """Return the remaining footage that the receipts record as unsearched, and that is in none of the known gaps."""
    unsearched_keys = frozenset(key for receipt in receipts for key in receipt.unsearched)
    other_keys = unsearched_keys.difference(*(gap.keys for gap in known_gaps))
    return tuple(recall_search_gaps(remaining_rows, TakedownKeys(other_keys)))


def _make_missing_error(
    surveys: Sequence[TakedownSurvey], ledger: pa.Table, request: Request, missing: Sequence[str]
) -> UserError:
    """Create the error for requested names that match nothing. It suggests similar sources, or else how to list the
    names.
    """
    problem = f"cannot find {' or '.join(missing)} in {', '.join(str(survey.root) for survey in surveys)}"
    if similar_keys := _suggest_source_keys(ledger, request.sources):
        return UserError(
            f"{problem}; did you mean {' or '.join(f'--source {quote_word(key)}' for key in similar_keys)}?"
        )
    first_survey = surveys[0]
    track_columns = "clip_id, track, " if request.tracks else ""
    query = f"SELECT DISTINCT {track_columns}dataset, source_key, person_id, may_show, licence FROM ledger"  # noqa: S608
    people_advice = (
        f", or faceloom people {quote_path(first_survey.root)}"
        if request.persons and has_face_embeddings(first_survey.record)
        else ""
    )
    return UserError(
        f"{problem}; to list the valid names, run: faceloom audit sql {quote_path(first_survey.root)} "
        f'"{query}"{people_advice}'
    )


def _suggest_source_keys(ledger: pa.Table, names: Sequence[str]) -> list[str]:
    """Return up to five source keys that have the same file name as one of the ``names`` that match no source."""
    name_columns = (ledger["source_key"], ledger["path"], qualify_names(ledger, "source_key"))
    unmatched_file_names = {
        Path(name).name for name in names if not any(mask_equal(column, name).any() for column in name_columns)
    }
    keys = ledger["source_key"].unique().drop_null().to_pylist() if unmatched_file_names else []
    return [key for key in keys if key.rpartition("/")[2] in unmatched_file_names][:5]


def surely_lacks(root: Path, sources: TakedownKeys) -> bool:
    """Return whether it is certain that no row of the dataset ``root`` matches the receipt keys ``sources``.

    Return False if a block has no column of checksums, because a video may then be there under another name.
    """
    fragments = (rows for _, rows in iter_ledger_fragments(root, [*COLUMNS]))
    return all("file_checksum" in rows.column_names and not sources.rows(rows).any() for rows in fragments)
