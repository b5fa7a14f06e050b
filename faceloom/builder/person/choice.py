"""Apply ``--person`` to a finished dataset by setting ``chosen`` in ``people.parquet``, and report the choice.

Matching photos against the people gives those who are ``accepted`` as the person in the photos, best first, and
``others`` who may be that person. Each of these *candidates* has the ``face_track`` that shows them best, and the time
``best_s`` in it.
"""

import hashlib
import os
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.builder.display import format_summary_line
from faceloom.builder.person.migrations import find_split_people
from faceloom.builder.person.query import PersonQuery, describe_unused_photo, suggest_new_build
from faceloom.builder.person.totals import PerPersonTotals, count_per_person
from faceloom.builder.request import BuildRequest
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.numbers import format_footage
from faceloom.host.messages.plural import pluralize
from faceloom.people.lease import lease_people_table
from faceloom.people.names import ALL_PEOPLE, find_people_by_name
from faceloom.people.photos import EmbeddedPhoto
from faceloom.people.state import get_max_distance
from faceloom.shards.catalogue.memos import Memo
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.inventory import read_dataset_file
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.source_identity import format_source_time
from faceloom.shards.side_tables.people import (
    PEOPLE_NAME,
    has_person_choice,
    mark_chosen_people,
    read_people,
    write_people,
)
from faceloom.shards.side_tables.worse_copies import get_base_checksum

if TYPE_CHECKING:
    from faceloom.people.matching import PersonCandidate, PhotoMatch, PhotoMatcher

_MAX_LISTED_PEOPLE = 8


@dataclass(frozen=True)
class PersonChoiceResult:
    """The outcome of :func:`choose_people`.

    Attributes:
        lines: The lines to print at the end of the build.
        refusal: The error if no choice could be made. It is deferred so that the audit page is still written.
    """

    lines: Sequence[str] = ()
    refusal: UserError | None = None

    def get_lines_or_raise(self) -> Sequence[str]:
        """Return the lines to print, or raise the deferred error if there is one."""
        if self.refusal is not None:
            raise self.refusal
        return self.lines


def choose_people(request: BuildRequest, query: PersonQuery, config: CurationConfig) -> PersonChoiceResult:
    """Mark the people whom ``--person`` names as chosen in the build's complete dataset.

    An earlier choice stays if the option was not passed, or if it cannot be resolved. A build that was begun with
    photos starts with nobody chosen. If the option cannot be resolved, or nobody is chosen, the error is returned in
    the result. Passing the option also deletes the contact sheet of an earlier run.

    Raises:
        UserError: If the dataset is damaged or in use.
    """
    # Without this setting, the faces were not clustered into people.
    if not config.people.find:
        return PersonChoiceResult()
    if not (request.person or config.people.photos or has_person_choice(read_people(request.dataset, ["chosen"]))):
        return PersonChoiceResult()
    from faceloom.builder.person.sheet import remove_people_sheet

    # Take two leases: the build's own, and that of the table of people, which a review also writes.
    with lease_for_writing(request.dataset, "build", "build"), lease_people_table(request.dataset, "build"):
        if request.person:
            remove_people_sheet(request)

        # The cached report is returned only if the request, the dataset and the table are unchanged, so the choice is
        # already stored.
        if lines := recall_choice(request, query):
            return PersonChoiceResult(lines)

        people = read_people(request.dataset)

        def store_choice(chosen_ids: Collection[str] | None) -> pa.Table:
            """Mark these people as chosen, or everybody for None. Write the table if it has changed, and return it."""
            table = mark_chosen_people(people, None if chosen_ids is None else pa.array(chosen_ids, pa.string()))

            # Carry over the table's note of the dataset checksum for which the people were found.
            if not table.equals(people, check_metadata=True):
                write_people(request.dataset, table, get_base_checksum(people) or "")
            return table

        if config.people.photos and not has_person_choice(people):
            # Start with nobody chosen, so that people who merely resemble the photos are not exported if the search
            # fails.
            people = store_choice([])
        notes: list[str] = []
        if ALL_PEOPLE in request.person:
            store_choice(None)
            return PersonChoiceResult([format_summary_line("Selected", "everybody")])

        totals = count_per_person(request.dataset, people)
        if request.person:
            try:
                people = store_choice(_PersonSearch(query, config, people, totals, notes).find_all_ids())
            except UserError as error:
                return PersonChoiceResult(refusal=error)
        if not pc.any(people["chosen"], min_count=0).as_py():
            remedy = "" if config.people.photos else f", or --person {ALL_PEOPLE}"
            return PersonChoiceResult(
                refusal=UserError(f"no person is selected in {request.out}; pass --person WHO{remedy}")
            )
        lines = [*_describe_choice(request, config, people, totals), *notes]
        remember_choice(request, query, lines)
    return PersonChoiceResult(lines)


@dataclass(frozen=True)
class _PersonSearch:
    """Resolves the ids, names and photos of ``--person`` to people of the dataset. Its methods raise :class:`UserError`.

    Attributes:
        wanted: What the user has asked for.
        people: The table of ``people.parquet``.
        shares: How much footage each person has.
        notes: The list to which notes for the user are appended.
    """

    wanted: PersonQuery
    config: CurationConfig
    people: pa.Table
    shares: PerPersonTotals
    notes: list[str]

    def find_all_ids(self) -> list[str]:
        """Return the sorted ids of all the people whom the user has asked for."""
        # ``names`` come from the user's list of videos.
        id_groups = [self._find_by_name(person_id, "no person has this id any more") for person_id in self.wanted.ids]
        id_groups += [
            self._find_by_name(name, "none of the videos with this name shows exactly one face")
            for name in self.wanted.names
        ]
        id_groups += [
            self._find_by_name(name, "no person in this footage has this name any more")
            for name in self.wanted.reviewer_names
        ]
        named_ids = {person for ids in id_groups for person in ids}
        for ids in id_groups:
            self._refuse_skipped(ids)
        if self.wanted.photos:
            from faceloom.people.matching import PhotoMatcher  # Imported late, because it imports SciPy.

            dataset = self.wanted.request.dataset
            matcher = PhotoMatcher(dataset, self.people, get_max_distance(DatasetRecord.load(dataset).config))
            id_groups += [
                self._find_by_photos(matcher, *path_and_photos, named_ids)
                for path_and_photos in self.wanted.photos.items()
            ]
        return sorted({person for ids in id_groups for person in ids})

    def _find_by_name(self, id_or_name: str, failure_reason: str) -> list[str]:
        """Return the ids of the people with an id or name, or raise :class:`UserError` with ``failure_reason``."""
        ids = find_people_by_name(self.people, id_or_name)
        split_ids, notes = find_split_people(self.people, self.wanted.ids, id_or_name, ids)
        self.notes.extend(notes)
        if ids := sorted({*ids, *split_ids}):
            return ids
        raise UserError(f"--person {id_or_name}: {failure_reason}; pass a photo, or {self._listing}")

    def _find_by_photos(
        self, matcher: "PhotoMatcher", photo_path: Path, photos: Sequence[EmbeddedPhoto], named_ids: Collection[str]
    ) -> list[str]:
        """Return the ids of the people who clearly match some photos, and add notes on those who only resemble them.

        Without a clear match, this raises :class:`UserError`, unless the user has also named one of the candidates. It
        then returns an empty list.

        Args:
            photo_path: The file or folder that the user passed.
            named_ids: The people whom the user has also specified by id or name.
        """
        match = self._match_without_outliers(matcher, photo_path, photos)
        doubtful_candidates = [candidate for candidate in match.others if candidate.person not in named_ids]
        if not match.accepted:
            if len(doubtful_candidates) < len(match.others):
                return []
            raise self._make_no_match_error(photo_path, match.others)
        matched_ids = [candidate.person for candidate in match.accepted]

        # Only new photos can ask for somebody whom the build has skipped. With the photos that it was begun with,
        # skipped footage gives only a note, in ``_describe_choice``.
        if not {photo.sha256 for photo in photos} <= set(self.config.people.photos):
            self._refuse_skipped(matched_ids)
        for candidate in doubtful_candidates:
            seconds = self.shares.seconds[candidate.person]
            num_photos = self.shares.count_photos([candidate.person])
            if seconds or num_photos:
                amount = format_footage(seconds) if seconds else pluralize(num_photos, "photo")
                self.notes.append(
                    f"note: {candidate.person} ({amount}, {_describe_sighting(candidate)}) slightly resembles "
                    f"{photo_path}, but was excluded; if it is the same person, add --person {candidate.person}"
                )
        return matched_ids

    def _match_without_outliers(
        self, matcher: "PhotoMatcher", photo_path: Path, photos: Sequence[EmbeddedPhoto]
    ) -> "PhotoMatch":
        """Match photos against the dataset's people, ignoring those that clearly show someone else than the majority.

        The footage reveals a photo of a lookalike better than a comparison with the other photos does.
        """
        # With three or more photos, match each one alone, and let it vote for its best match. Outliers are removed only
        # if more than half of all photos vote for one person.
        photo_matches = (
            [(photo, matcher.match(photo.embedding[None]).accepted) for photo in photos] if len(photos) > 2 else []
        )
        votes = [matches[0].person for _, matches in photo_matches if matches]
        majority_person = max(votes, key=votes.count, default="")
        if 2 * votes.count(majority_person) > len(photos):
            outliers = [
                photo
                for photo, matches in photo_matches
                if matches
                and all(matcher.are_different_people(majority_person, candidate.person) for candidate in matches)
            ]
            self.notes.extend(describe_unused_photo(photo, photo_path) for photo in outliers)
            photos = [photo for photo in photos if photo not in outliers]
        return matcher.match(np.array([photo.embedding for photo in photos]))

    def _make_no_match_error(self, photo_path: Path, candidates: Sequence["PersonCandidate"]) -> UserError:
        """Create the error for photos without a clear match. List any candidates, and write a sheet of their faces."""
        from faceloom.builder.person.sheet import write_people_sheet

        if not candidates:
            return UserError(
                f"--person {photo_path}: no face in the footage matches; pass a clearer photo, or {self._listing}"
            )
        headline = (
            "no person matches clearly; the closest matches are"
            if len(candidates) > 1
            else "no person matches clearly; the closest match is"
        )
        total_s = sum(self.shares.seconds[candidate.person] for candidate in candidates)
        lines = [
            f"  {candidate.person}: distance {candidate.distance:.2f}, "
            f"{format_footage(self.shares.seconds[candidate.person], total_s)} of samples, "
            + _describe_sighting(candidate)
            for candidate in candidates
        ]
        options = " or ".join(f"--person {candidate.person}" for candidate in candidates)
        remedy = f"if one of these is the right person, add {options} to the same command"
        sheet_line = write_people_sheet(self.wanted.request, candidates)
        return UserError("\n".join([f"--person {photo_path}: {headline}:", *lines, sheet_line, remedy]))

    def _refuse_skipped(self, ids: Collection[str]) -> None:
        """Raise :class:`UserError` if the build has skipped more of these people's footage than it has kept."""
        if sum(self.shares.skipped_s[person_id] - self.shares.seconds[person_id] for person_id in ids) > 0:
            request = self.wanted.request
            raise UserError(
                f"{request.out} was started with photos of a different person, and skipped {', '.join(ids)}; "
                f"{suggest_new_build(request)}"
            )

    @property
    def _listing(self) -> str:
        """The advice to list the dataset's people, with the command."""
        return f"list the people with: faceloom people {quote_path(self.wanted.request.dataset)}"


def _describe_sighting(candidate: "PersonCandidate") -> str:
    """Return a phrase with the source and time at which a candidate is seen best."""
    return f"seen in {format_source_time(candidate.face_track['source_key'], candidate.face_track['best_s'])}"


def _describe_choice(
    request: BuildRequest, config: CurationConfig, people: pa.Table, totals: PerPersonTotals
) -> Iterator[str]:
    """Yield the lines that say who is chosen, and how much footage of other people is left out or was skipped."""
    # Grouping without aggregates gives the distinct pairs of id and name.
    rows = people.filter(people["chosen"]).group_by(["person", "person_name"]).aggregate([]).to_pylist()
    names = {row["person"]: row["person_name"] for row in rows}

    def format_amount(ids: Collection[str | None]) -> str:
        """Describe how many samples and photos some people have together."""
        num_samples = sum(totals.samples[person] for person in ids)
        num_photos = totals.count_photos(ids)
        total_s = sum(totals.seconds[person] for person in ids)
        samples_text = f"{format_footage(total_s)} in {pluralize(num_samples, 'sample', grouped=True)}"
        photos_text = pluralize(num_photos, "photo", grouped=True)
        return (
            f"{samples_text} and {photos_text}"
            if num_samples and num_photos
            else photos_text
            if num_photos
            else samples_text
        )

    # List the chosen people who have samples or photos, the most footage first. If none of the first few has any, still
    # name one.
    people_with_data = totals.samples.keys() | totals.photos.keys()
    ranked_ids = sorted(names, key=lambda person: (-totals.seconds[person], -totals.count_photos([person]), person))
    listed_ids = [person for person in ranked_ids[:_MAX_LISTED_PEOPLE] if person in people_with_data] or ranked_ids[:1]
    for index, person in enumerate(listed_ids):
        yield (
            format_summary_line(
                "" if index else "Selected",
                f"{person}{f' ({names[person]})' if names[person] else ''}, {format_amount([person])}",
            )
        )
    if unlisted_ids := [person for person in ranked_ids[_MAX_LISTED_PEOPLE:] if person in people_with_data]:
        yield format_summary_line("", f"and {len(unlisted_ids):,} more, {format_amount(unlisted_ids)}")
    if other_ids := people_with_data - names.keys():
        undo_hint = "" if config.people.photos else f"; pass --person {ALL_PEOPLE} to include them"
        yield format_summary_line(
            "", f"exports and training exclude {format_amount(other_ids)} of other people{undo_hint}"
        )
    lost_s = sum(totals.skipped_s[person] for person in names)
    if skipped_s := sum(seconds for person, seconds in totals.skipped_s.items() if person not in names):
        yield format_summary_line("", f"{format_footage(skipped_s)} of other people's faces were skipped")
    if lost_s:
        yield (
            f"note: {format_footage(lost_s)} of the selected people were skipped, because they differ too much from "
            f"the photos; to include that footage, {suggest_new_build(request)} and --person {ranked_ids[0]}"
        )


def recall_choice(request: BuildRequest, query: PersonQuery) -> list[str]:
    """Return the lines of the last choice if the request and the dataset are unchanged, otherwise an empty list."""
    table = _make_memo(request, query).read()
    return [] if table is None else list(map(os.fsdecode, table.column(0).to_pylist()))


def remember_choice(request: BuildRequest, query: PersonQuery, lines: Sequence[str]) -> None:
    """Cache the lines that report a choice, if the dataset may have a catalogue.

    Repeating the command then reads neither the ledger nor embeddings. A small local dataset has no catalogue.

    Call this after the choice has been stored, while still holding the same lease.
    """
    # The lines are stored as bytes, because a path in them need not be UTF-8.
    _make_memo(request, query).write(pa.table({"line": list(map(os.fsencode, lines))}))


def _make_memo(request: BuildRequest, query: PersonQuery) -> Memo:
    """Return the memo for the current state of the dataset, its table of people, and the people who are asked for.

    The dataset's checksum changes when videos are added or removed. It does not cover the table of people, which holds
    the choice, so that file is hashed too. ``request.person`` has the option's raw values, and ``query`` what they
    resolved to: ids, names from the list of videos, names that a reviewer has assigned, and photos.
    """
    photos = [
        (photo_path, [(photo.path, photo.sha256) for photo in embedded_photos])
        for photo_path, embedded_photos in query.photos.items()
    ]
    inputs = {
        "dataset": DatasetRecord.load(request.dataset).checksum,
        "people": hashlib.sha256(read_dataset_file(request.dataset, PEOPLE_NAME) or b"").hexdigest(),
        "asked": ascii([str(request.out), request.person, query.ids, query.names, query.reviewer_names, photos]),
    }
    return Memo(request.dataset, "choice", inputs)
