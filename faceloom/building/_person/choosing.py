"""The step of a build that sets ``chosen`` in ``people.parquet``, and what it says of the choice."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._person.remembering import recall_choice, remember_choice
from faceloom.building._person.shares import PerPersonTotals, count_per_person
from faceloom.building._person.wanted import PersonQuery, describe_unused_photo, suggest_new_build
from faceloom.building._request import BuildRequest
from faceloom.curation._time.words import format_source_time
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.managing._people.names import ALL_PEOPLE, find_people_by_name
from faceloom.managing._people.photos import EmbeddedPhoto
from faceloom.managing._people.writing import lease_people_table
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._selecting.composition import format_duration
from faceloom.shards._side_tables.people import has_person_choice, mark_chosen_people, read_people, write_people
from faceloom.shards._side_tables.worse_copies import get_base_checksum
from faceloom.shards.dataset import DatasetRecord

if TYPE_CHECKING:
    from faceloom.managing._people.matching import PersonCandidate, PhotoMatch, PhotoMatcher

_NAMED = 8


@dataclass(frozen=True)
class PersonChoiceResult:
    """What is ``told`` at the end of the build, or the ``refusal``. That waits until the audit page is written."""

    told: Sequence[str] = ()
    refusal: UserError | None = None

    def get_lines_or_raise(self) -> Sequence[str]:
        """What is told. Raises the refusal."""
        if self.refusal is not None:
            raise self.refusal
        return self.told


def choose_people(request: BuildRequest, wanted: PersonQuery, config: CurationConfig) -> PersonChoiceResult:
    """Choose the ``wanted`` people in the complete dataset of ``request``. If none are, an earlier choice stays.

    It also stays after a refusal. Raises :class:`UserError` if the dataset is damaged or in use.
    """
    if not config.people.find:
        return PersonChoiceResult()
    if not (request.person or config.people.photos or has_person_choice(read_people(request.dataset, ["chosen"]))):
        return PersonChoiceResult()
    from faceloom.building._person.sheet import remove_people_sheet

    with lease_for_writing(request.dataset, "build", "build"), lease_people_table(request.dataset, "build"):
        if request.person:
            remove_people_sheet(request)
        if told := recall_choice(request, wanted):
            return PersonChoiceResult(told)
        people = read_people(request.dataset)

        def store(chosen: Collection[str] | None) -> pa.Table:
            table = mark_chosen_people(people, None if chosen is None else pa.array(chosen, pa.string()))
            if not table.equals(people, check_metadata=True):
                write_people(request.dataset, table, get_base_checksum(people) or "")
            return table

        if config.people.photos and not has_person_choice(people):
            people = store([])  # those who merely look a little like the photos must not be exported
        notes: list[str] = []
        if ALL_PEOPLE in request.person:
            store(None)
            return PersonChoiceResult(["kept: everybody"])
        shares = count_per_person(request.dataset, people)
        if request.person:
            try:
                people = store(_Search(wanted, config, people, shares, notes).everybody())
            except UserError as error:
                return PersonChoiceResult(refusal=error)
        if not pc.any(people["chosen"], min_count=0).as_py():
            remedy = "" if config.people.photos else f", or --person {ALL_PEOPLE}"
            return PersonChoiceResult(
                refusal=UserError(f"nobody is chosen in {request.out}; give --person WHO{remedy}")
            )
        told = [*_lines(request, config, people, shares), *notes]
        remember_choice(request, wanted, told)
    return PersonChoiceResult(told)


@dataclass(frozen=True)
class _Search:
    """Finds the ``wanted`` among ``people``, and adds to ``notes``. Its methods raise :class:`UserError`."""

    wanted: PersonQuery
    config: CurationConfig
    people: pa.Table
    shares: PerPersonTotals
    notes: list[str]

    def everybody(self) -> list[str]:
        """The ids of all who are wanted."""
        found = [self._find_by_name(each, "nobody has this id now") for each in self.wanted.ids]
        found += [self._find_by_name(each, "no clip with this name shows one face alone") for each in self.wanted.names]
        found += [self._find_by_name(each, "nobody in this footage has this name now") for each in self.wanted.given]
        named = {person for some in found for person in some}
        for some in found:
            self._refuse_skipped(some)
        if self.wanted.photos:
            from faceloom.managing._people.matching import PhotoMatcher  # imports SciPy
            from faceloom.managing._people.run import get_max_distance

            dataset = self.wanted.request.dataset
            matcher = PhotoMatcher(dataset, self.people, get_max_distance(DatasetRecord.load(dataset).config))
            found += [self._in_photos(matcher, *each, named) for each in self.wanted.photos.items()]
        return sorted({person for some in found for person in some})

    def _find_by_name(self, who: str, why_not: str) -> list[str]:
        if found := find_people_by_name(self.people, who):
            return found
        raise UserError(f"--person {who}: {why_not}; give a photo, or {self._listing}")

    def _in_photos(
        self, matcher: "PhotoMatcher", given: Path, photos: Sequence[EmbeddedPhoto], named: Collection[str]
    ) -> list[str]:
        """Those who are ``named`` by id or name settle a doubt."""
        match = self._without_strays(matcher, given, photos)
        doubtful = [each for each in match.others if each.person not in named]
        if not match.taken:
            if len(doubtful) < len(match.others):
                return []
            raise self._undecided(given, match.others)
        taken = [each.person for each in match.taken]
        if not {photo.sha256 for photo in photos} <= set(self.config.people.photos):
            self._refuse_skipped(taken)
        for each in doubtful:
            seconds = self.shares.seconds[each.person]
            in_photos = self.shares.count_photos([each.person])
            if seconds or in_photos:
                amount = format_duration(seconds) if seconds else pluralize(in_photos, "photo")
                self.notes.append(
                    f"note: {each.person} ({amount}, {_where(each)}) looks a little like {given}, and is left "
                    f"out; if it is the same person, add --person {each.person}"
                )
        return taken

    def _without_strays(self, matcher: "PhotoMatcher", given: Path, photos: Sequence[EmbeddedPhoto]) -> "PhotoMatch":
        """The footage tells a photo of somebody who looks alike better than the other photos do."""
        clear = [(photo, matcher.match(photo.embedding[None]).taken) for photo in photos] if len(photos) > 2 else []
        votes = [taken[0].person for _, taken in clear if taken]
        usual = max(votes, key=votes.count, default="")
        if 2 * votes.count(usual) > len(photos):
            strays = [
                photo
                for photo, taken in clear
                if taken and all(matcher.are_different_people(usual, each.person) for each in taken)
            ]
            self.notes.extend(describe_unused_photo(photo, given) for photo in strays)
            photos = [photo for photo in photos if photo not in strays]
        return matcher.match(np.array([photo.embedding for photo in photos]))

    def _undecided(self, given: Path, candidates: Sequence["PersonCandidate"]) -> UserError:
        from faceloom.building._person.sheet import write_people_sheet

        if not candidates:
            return UserError(
                f"--person {given}: nobody in the footage looks like this; give a clearer photo, or {self._listing}"
            )
        what = (
            "no one person matches clearly; the nearest are"
            if len(candidates) > 1
            else "nobody matches clearly, but this is the nearest"
        )
        lines = [
            f"  {each.person}: distance {each.distance:.2f}, {format_duration(self.shares.seconds[each.person])} of samples, "
            + _where(each)
            for each in candidates
        ]
        options = " or ".join(f"--person {each.person}" for each in candidates)
        remedy = f"if you see the person, add {options} to the same command"
        sheet = write_people_sheet(self.wanted.request, candidates)
        return UserError("\n".join([f"--person {given}: {what}:", *lines, sheet, remedy]))

    def _refuse_skipped(self, ids: Collection[str]) -> None:
        if sum(self.shares.skipped_s[each] - self.shares.seconds[each] for each in ids) > 0:
            request = self.wanted.request
            raise UserError(
                f"{request.out} was begun with photos of somebody else, and has skipped {', '.join(ids)}; "
                f"{suggest_new_build(request)}"
            )

    @property
    def _listing(self) -> str:
        return f"look at the people: faceloom people {quote_path(self.wanted.request.dataset)}"


def _where(candidate: "PersonCandidate") -> str:
    return f"seen in {format_source_time(candidate.lane['source_key'], candidate.lane['best_s'])}"


def _lines(request: BuildRequest, config: CurationConfig, people: pa.Table, shares: PerPersonTotals) -> Iterator[str]:
    """Who is kept, and how much of the others is not."""
    rows = people.filter(people["chosen"]).group_by(["person", "person_name"]).aggregate([]).to_pylist()
    names = {row["person"]: row["person_name"] for row in rows}

    def amount(ids: Collection[str | None]) -> str:
        samples = sum(shares.samples[each] for each in ids)
        photos = shares.count_photos(ids)
        filmed = f"{format_duration(sum(shares.seconds[each] for each in ids))} in {pluralize(samples, 'sample', grouped=True)}"
        pictured = pluralize(photos, "photo", grouped=True)
        return f"{filmed} and {pictured}" if samples and photos else pictured if photos else filmed

    seen = shares.samples.keys() | shares.photos.keys()
    ranked = sorted(names, key=lambda each: (-shares.seconds[each], -shares.count_photos([each]), each))
    shown = [each for each in ranked[:_NAMED] if each in seen] or ranked[:1]
    for at, each in enumerate(shown):
        yield f"{'' if at else 'kept:':6}{each}{f' ({names[each]})' if names[each] else ''}, {amount([each])}"
    if rest := [each for each in ranked[_NAMED:] if each in seen]:
        yield f"      and {len(rest):,} more, {amount(rest)}"
    if others := seen - names.keys():
        back = "" if config.people.photos else f"; --person {ALL_PEOPLE} brings them back"
        yield f"      exports and training leave out {amount(others)} of other people{back}"
    lost_s = sum(shares.skipped_s[each] for each in names)
    if skipped_s := sum(seconds for each, seconds in shares.skipped_s.items() if each not in names):
        yield f"      {format_duration(skipped_s)} of other people's faces were skipped"
    if lost_s:
        yield (
            f"note: {format_duration(lost_s)} of the chosen people were skipped as too unlike the photos; to get them, "
            f"{suggest_new_build(request)} and --person {ranked[0]}"
        )
