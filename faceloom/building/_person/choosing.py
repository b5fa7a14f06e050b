"""The step of a build that sets ``chosen`` in ``people.parquet``, and what it says of the choice."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._person.remembering import recall_choice, remember_choice
from faceloom.building._person.shares import Shares, shares_of
from faceloom.building._person.wanted import Wanted, start_again, unused_note
from faceloom.building._request import Request
from faceloom.curation._time.words import name_moment
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._plural import counted
from faceloom.managing._people.names import EVERYBODY, people_called
from faceloom.managing._people.photos import Photo
from faceloom.managing._people.writing import changing_people
from faceloom.shards._format.leases import writing
from faceloom.shards._selecting.composition import duration
from faceloom.shards._side_tables.people import has_choice, read_people, with_choice, write_people
from faceloom.shards._side_tables.worse_copies import base_of
from faceloom.shards.dataset import DatasetRecord

if TYPE_CHECKING:
    from faceloom.managing._people.matching import Candidate, Match, Matcher

_NAMED = 8


@dataclass(frozen=True)
class Choice:
    """What is ``told`` at the end of the build, or the ``refusal``. That waits until the audit page is written."""

    told: Sequence[str] = ()
    refusal: UserError | None = None

    def get_lines_or_raise(self) -> Sequence[str]:
        """What is told. Raises the refusal."""
        if self.refusal is not None:
            raise self.refusal
        return self.told


def choose_people(request: Request, wanted: Wanted, config: CurationConfig) -> Choice:
    """Choose the ``wanted`` people in the complete dataset of ``request``. If none are, an earlier choice stays.

    It also stays after a refusal. Raises :class:`UserError` if the dataset is damaged or in use.
    """
    if not config.people.find:
        return Choice()
    if not (request.person or config.people.photos or has_choice(read_people(request.dataset, ["chosen"]))):
        return Choice()
    from faceloom.building._person.sheet import remove_sheet

    with writing(request.dataset, "build", "build"), changing_people(request.dataset, "build"):
        if request.person:
            remove_sheet(request)
        if told := recall_choice(request, wanted):
            return Choice(told)
        people = read_people(request.dataset)

        def store(chosen: Collection[str] | None) -> pa.Table:
            table = with_choice(people, None if chosen is None else pa.array(chosen, pa.string()))
            if not table.equals(people, check_metadata=True):
                write_people(request.dataset, table, base_of(people) or "")
            return table

        if config.people.photos and not has_choice(people):
            people = store([])  # those who merely look a little like the photos must not be exported
        notes: list[str] = []
        if EVERYBODY in request.person:
            store(None)
            return Choice(["kept: everybody"])
        shares = shares_of(request.dataset, people)
        if request.person:
            try:
                people = store(_Search(wanted, config, people, shares, notes).everybody())
            except UserError as error:
                return Choice(refusal=error)
        if not pc.any(people["chosen"], min_count=0).as_py():
            remedy = "" if config.people.photos else f", or --person {EVERYBODY}"
            return Choice(refusal=UserError(f"nobody is chosen in {request.out}; give --person WHO{remedy}"))
        told = [*_lines(request, config, people, shares), *notes]
        remember_choice(request, wanted, told)
    return Choice(told)


@dataclass(frozen=True)
class _Search:
    """Finds the ``wanted`` among ``people``, and adds to ``notes``. Its methods raise :class:`UserError`."""

    wanted: Wanted
    config: CurationConfig
    people: pa.Table
    shares: Shares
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
            from faceloom.managing._people.matching import Matcher  # imports SciPy
            from faceloom.managing._people.run import limit_of

            dataset = self.wanted.request.dataset
            matcher = Matcher(dataset, self.people, limit_of(DatasetRecord.load(dataset).config))
            found += [self._in_photos(matcher, *each, named) for each in self.wanted.photos.items()]
        return sorted({person for some in found for person in some})

    def _find_by_name(self, who: str, why_not: str) -> list[str]:
        if found := people_called(self.people, who):
            return found
        raise UserError(f"--person {who}: {why_not}; give a photo, or {self._listing}")

    def _in_photos(self, matcher: "Matcher", given: Path, photos: Sequence[Photo], named: Collection[str]) -> list[str]:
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
                amount = duration(seconds) if seconds else counted(in_photos, "photo")
                self.notes.append(
                    f"note: {each.person} ({amount}, {_where(each)}) looks a little like {given}, and is left "
                    f"out; if it is the same person, add --person {each.person}"
                )
        return taken

    def _without_strays(self, matcher: "Matcher", given: Path, photos: Sequence[Photo]) -> "Match":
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
            self.notes.extend(unused_note(photo, given) for photo in strays)
            photos = [photo for photo in photos if photo not in strays]
        return matcher.match(np.array([photo.embedding for photo in photos]))

    def _undecided(self, given: Path, candidates: Sequence["Candidate"]) -> UserError:
        from faceloom.building._person.sheet import write_sheet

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
            f"  {each.person}: distance {each.distance:.2f}, {duration(self.shares.seconds[each.person])} of samples, "
            + _where(each)
            for each in candidates
        ]
        options = " or ".join(f"--person {each.person}" for each in candidates)
        remedy = f"if you see the person, add {options} to the same command"
        sheet = write_sheet(self.wanted.request, candidates)
        return UserError("\n".join([f"--person {given}: {what}:", *lines, sheet, remedy]))

    def _refuse_skipped(self, ids: Collection[str]) -> None:
        if sum(self.shares.skipped_s[each] - self.shares.seconds[each] for each in ids) > 0:
            request = self.wanted.request
            raise UserError(
                f"{request.out} was begun with photos of somebody else, and has skipped {', '.join(ids)}; "
                f"{start_again(request)}"
            )

    @property
    def _listing(self) -> str:
        return f"look at the people: faceloom people {quote_path(self.wanted.request.dataset)}"


def _where(candidate: "Candidate") -> str:
    return f"seen in {name_moment(candidate.lane['source_key'], candidate.lane['best_s'])}"


def _lines(request: Request, config: CurationConfig, people: pa.Table, shares: Shares) -> Iterator[str]:
    """Who is kept, and how much of the others is not."""
    rows = people.filter(people["chosen"]).group_by(["person", "person_name"]).aggregate([]).to_pylist()
    names = {row["person"]: row["person_name"] for row in rows}

    def amount(ids: Collection[str | None]) -> str:
        samples = sum(shares.samples[each] for each in ids)
        photos = shares.count_photos(ids)
        filmed = f"{duration(sum(shares.seconds[each] for each in ids))} in {counted(samples, 'sample', grouped=True)}"
        pictured = counted(photos, "photo", grouped=True)
        return f"{filmed} and {pictured}" if samples and photos else pictured if photos else filmed

    seen = shares.samples.keys() | shares.photos.keys()
    ranked = sorted(names, key=lambda each: (-shares.seconds[each], -shares.count_photos([each]), each))
    shown = [each for each in ranked[:_NAMED] if each in seen] or ranked[:1]
    for at, each in enumerate(shown):
        yield f"{'' if at else 'kept:':6}{each}{f' ({names[each]})' if names[each] else ''}, {amount([each])}"
    if rest := [each for each in ranked[_NAMED:] if each in seen]:
        yield f"      and {len(rest):,} more, {amount(rest)}"
    if others := seen - names.keys():
        back = "" if config.people.photos else f"; --person {EVERYBODY} brings them back"
        yield f"      exports and training leave out {amount(others)} of other people{back}"
    lost_s = sum(shares.skipped_s[each] for each in names)
    if skipped_s := sum(seconds for each, seconds in shares.skipped_s.items() if each not in names):
        yield f"      {duration(skipped_s)} of other people's faces were skipped"
    if lost_s:
        yield (
            f"note: {duration(lost_s)} of the chosen people were skipped as too unlike the photos; to get them, "
            f"{start_again(request)} and --person {ranked[0]}"
        )
