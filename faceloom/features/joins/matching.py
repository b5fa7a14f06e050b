"""Match the rows of a user's table, such as captions or added columns, to the samples, segments and videos of a dataset.

A segment's ledger row is also that of its first sample. Only rows whose ``outcome`` is ``kept`` have a sample.

An entry can name a sample by its id, a whole segment by an id in the column ``of_clip``, or a video by its path or
source key. Names of videos are matched leniently, and narrowed by the entry's groups. An entry that still fits several
videos is reported and not used. With a time span, or with one of several people, an entry is about an *excerpt* of its
video.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Ints
from faceloom.arrow.flags import to_numpy_mask
from faceloom.arrow.texts import read_texts
from faceloom.errors import UserError
from faceloom.features.joins.context import ContextColumns
from faceloom.features.joins.spans import SPAN_COLUMNS, LedgerSpans, Spans, find_overlaps, read_ledger_spans
from faceloom.host.messages.plural import pluralize
from faceloom.ingest.joins.entries import GroupCell, GroupKind, UnmatchedRow, UserTableRow
from faceloom.ingest.joins.labels import fold_label
from faceloom.ingest.joins.lookup import EntryMatch, LedgerLookup, MatchLevel
from faceloom.tables.tables import BadCell

COLUMNS = ("clip_id", "of_clip", "dataset", "source_key", "path", "duplicate_of", "outcome")
"""The ledger's columns that :func:`match_rows` needs for every table."""
_TRIMMING_TOLERANCE_S = 0.5
"""How much the duration of a file may differ from that of the span which was extracted to make it."""


class _Target(NamedTuple):
    """The footage that an entry describes.

    Attributes:
        number: The index of its ledger row. For a video, this is the video's first row.
        span_s: For an excerpt, its start and end, if it has any.
        person: For an excerpt, the label of its person, if it has one.
    """

    level: MatchLevel
    number: int
    span_s: tuple[float, float] | None = None
    person: str = ""


@dataclass(frozen=True)
class RowMatches:
    """The result of :func:`match_rows`.

    Attributes:
        entry_of: For each ledger row, the index of the entry that applies to it, or -1.
        missed: The entries that matched nothing or were ambiguous, sorted by line.
        notes: Further messages for the user.
        fitting_kinds: The kinds of group that are stated by an entry that has matched a video.
    """

    entry_of: Ints
    missed: list[UnmatchedRow]
    notes: list[str]
    fitting_kinds: frozenset[GroupKind]


def list_ledger_columns(entries: Sequence[UserTableRow], *, has_retrimmed_rows: bool = False) -> list[str]:
    """Return the ledger's columns that :func:`match_rows` needs for these entries. The first is ``clip_id``."""
    has_people = any(cell.kind == "person" for entry in entries for cell in entry.context.groups)
    has_spans = has_retrimmed_rows or any(entry.context.span_s for entry in entries)
    return [
        *COLUMNS,
        *("person_id", "may_show") * has_people,
        *SPAN_COLUMNS * has_spans,
        *("lane", "file_checksum") * has_retrimmed_rows,
    ]


def match_rows(
    path: Path,
    entries: Sequence[UserTableRow],
    ledger: pa.Table,
    heading: str | None = None,
    columns: ContextColumns | None = None,
) -> RowMatches:
    """Find the entry of a user's table that applies to each row of a ledger, with :class:`RowMatcher`."""
    return RowMatcher(path, entries, ledger, columns).assign([entry.value for entry in entries], heading)


class RowMatcher:
    """Looks up what the entries of a user's table describe, and assigns them to the rows of a ledger.

    Args:
        path: The path of the table. Relative names are resolved against its folder.
        ledger: The ledger's rows. Some of the columns of :func:`list_ledger_columns` may be missing.
        columns: The table's columns besides its names. With them, the notes name those that were not used.
        is_retrimmed: For each ledger row, whether a reviewer's trim has replaced it by rows with other ids.
    """

    def __init__(
        self,
        path: Path,
        entries: Sequence[UserTableRow],
        ledger: pa.Table,
        columns: ContextColumns | None = None,
        is_retrimmed: NDArray[np.bool_] | None = None,
    ) -> None:
        self._path = path
        self._entries = entries
        self._columns = columns
        self._is_retrimmed = is_retrimmed
        self._lookup = LedgerLookup(path, entries, ledger)
        self._is_kept = to_numpy_mask(pc.equal(read_texts(self._lookup.ledger, "outcome"), "kept"))
        results = self._lookup.find_all()
        self._unknown_rows = [result for result in results if isinstance(result, UnmatchedRow)]
        self._matches = {index: result for index, result in enumerate(results) if isinstance(result, EntryMatch)}
        self._video_matches = {
            index: match for index, match in self._matches.items() if match.level is MatchLevel.VIDEO
        }
        self.headings = {match.heading for match in self._matches.values()}
        """The headings of the columns by whose names entries were matched."""

    def assign(self, values: Sequence[object], heading: str | None = None) -> RowMatches:
        """Choose the entry that applies to each ledger row.

        An entry about a sample takes precedence over one about its segment, then over one about an excerpt, then over
        one about its video, and last over one about another file with the same bytes.

        Args:
            values: The value of each entry. Entries with equal values may describe the same footage.
            heading: The column that an error about conflicting values points to. By default, it points to the name.

        Raises:
            BadCell: If two entries have different values for the same sample or segment, or for the same name of a video.
        """
        unmatched_rows = [*self._unknown_rows, *self._late_entries.values()]

        # The array's extra last column is what the index -1, which means "none", selects.
        entry_by_level = np.full((len(MatchLevel), len(self._is_kept) + 1), -1)
        entry_by_excerpt = {}
        for target, indices in self._entries_by_target.items():
            index = indices[0] if len(indices) == 1 else self._choose_entry(indices, values, heading, unmatched_rows)
            if target.span_s is None and not target.person:
                entry_by_level[target.level, target.number] = index
            elif index >= 0:
                entry_by_excerpt[target] = index

        self._pass_on_from_retrimmed_rows(entry_by_level)
        excerpt_entry, is_grazed = self._assign_excerpts(entry_by_excerpt, entry_by_level[MatchLevel.VIDEO])
        entry_of, notes = self._apply_precedence(entry_by_level, excerpt_entry)
        notes += self._describe_excerpts(entry_by_excerpt, excerpt_entry, is_grazed & (entry_of < 0))
        notes += self._describe_unused_columns()
        matched_entries = [self._entries[index] for index in self._video_matches]
        fitting_kinds = frozenset(cell.kind for entry in matched_entries for cell in entry.context.groups)
        return RowMatches(entry_of, sorted(unmatched_rows, key=lambda row: row.line), notes, fitting_kinds)

    @cached_property
    def _spans(self) -> LedgerSpans:
        """The times of the ledger's rows."""
        return read_ledger_spans(self._lookup.ledger, self._lookup.video)

    @cached_property
    def _stated_spans_s(self) -> dict[int, tuple[float, float]]:
        """The time span of each entry that names a video and has times, unless the file is an excerpt of these times."""
        return {
            index: span_s
            for index, match in self._video_matches.items()
            if (span_s := self._entries[index].context.span_s) and not match.is_excerpt
        }

    @cached_property
    def _trimmed_entries(self) -> list[int]:
        """The entries whose times say where their file was extracted from a longer video, as published corpora often do.

        Such an entry is the only one with times for its video, is as long as that video, and ends after it.
        """
        spans_s = self._stated_spans_s
        num_spans_by_video = Counter(video for video, _ in {(self._matches[i].number, s) for i, s in spans_s.items()})
        trimmed_entries = []
        for index, (start_s, end_s) in spans_s.items():
            video = self._matches[index].number
            video_s = float(self._spans.video_s[video])
            is_as_long = math.isclose(end_s - start_s, video_s, rel_tol=0.05, abs_tol=_TRIMMING_TOLERANCE_S)
            if num_spans_by_video[video] == 1 and is_as_long and end_s > video_s + _TRIMMING_TOLERANCE_S:
                trimmed_entries.append(index)
        return trimmed_entries

    @cached_property
    def _late_entries(self) -> dict[int, UnmatchedRow]:
        """The entries whose times begin after their video has ended, by index, each with the reason to report.

        Such times are probably frames, or positions in another file. The entry counts as a near miss, which
        ``measure --table`` refuses even with ``--skip-unknown``. If the table lists test videos, a skipped row would
        let its video into training.
        """
        trimmed_entries = set(self._trimmed_entries)
        late_entries = {}
        for index, span_s in self._stated_spans_s.items():
            if index in trimmed_entries:
                continue
            entry = self._entries[index]
            match = self._matches[index]
            video_s = float(self._spans.video_s[match.number])
            if self._columns and (problem := self._columns.find_unit_problem(span_s, video_s)):
                raise UserError(f"{self._path}, line {entry.line}: {problem}")
            if span_s[0] > video_s + _TRIMMING_TOLERANCE_S:
                doubt = (
                    f"starts at {span_s[0]:g} s, but {self._lookup.index.show(match.number)} ends at {video_s:.1f} s; write "
                    "the times in seconds, or rename the time columns to match the whole video"
                )
                late_entries[index] = UnmatchedRow(
                    entry.line, match.heading, entry.names[match.heading], doubt, is_near_miss=True
                )
        return late_entries

    @cached_property
    def _entries_by_target(self) -> dict[_Target, list[int]]:
        """The indices of the entries that describe each sample, segment, video and excerpt."""
        trimmed_entries = set(self._trimmed_entries)
        entries_by_target = defaultdict[_Target, list[int]](list)
        for index, match in self._matches.items():
            if index in self._late_entries:
                continue
            span_s = None
            person = ""
            if match.level is MatchLevel.VIDEO:
                context = self._entries[index].context
                span_s = None if index in trimmed_entries else self._stated_spans_s.get(index)
                person = self._find_person(match.number, context.groups) if context.groups else ""
            entries_by_target[_Target(match.level, match.number, span_s, person)].append(index)
        return entries_by_target

    def _find_person(self, video: int, groups: Sequence[GroupCell]) -> str:
        """Return the label of the person whom an entry picks out among several in a video, or an empty string."""
        labels = [fold_label(cell.text) for cell in groups if cell.kind == "person"]
        people = self._lookup.people_by_video.get(video, set()) if labels else set()
        return next((label for label in labels if label in people), "") if len(people) > 1 else ""

    def _choose_entry(
        self, indices: Sequence[int], values: Sequence[object], heading: str | None, unmatched_rows: list[UnmatchedRow]
    ) -> int:
        """Return the entry with the most exact name among some about the same footage, or -1 if different values tie.

        The losing entries with other values are appended to ``unmatched_rows``. The other arguments are those of
        :meth:`assign`.
        """
        best_index, *other_indices = sorted(indices, key=lambda index: self._matches[index].looseness)
        best_entry = self._entries[best_index]
        best_match = self._matches[best_index]
        best_name = best_entry.names[best_match.heading]
        is_unambiguous = True
        for index in other_indices:
            if values[index] == values[best_index]:
                continue
            entry = self._entries[index]
            match = self._matches[index]
            name = entry.names[match.heading]

            # Two different names may fit one video by accident, so they are only reported. Any other conflict is an error.
            if match.level is not MatchLevel.VIDEO or name == best_name:
                cell = (heading, str(values[index])) if heading else (match.heading, name)
                reason = (
                    "differs from the value in an earlier row for the same footage, in" if heading else "is also in"
                )
                unused_headings = [group.heading for group in match.unconfirmed if group.heading != match.heading]
                unused_headings += self._unused_headings
                advice = _advise_on_conflict(unused_headings if match.level is MatchLevel.VIDEO else [])
                raise BadCell(self._path, entry.line, *cell, f"{reason} line {best_entry.line}; {advice}")
            video_name = self._lookup.index.show(match.number)
            is_tie = match.looseness == best_match.looseness
            hint = (
                f"matches {video_name}, and so does {best_name!r} in line {best_entry.line}; keep only the correct row"
            )
            unmatched_rows.append(UnmatchedRow(entry.line, match.heading, name, hint, is_tie, is_near_miss=True))

            # The first conflicting entry that is as exact as the best one also makes the best one unusable.
            if is_unambiguous and is_tie:
                is_unambiguous = False
                hint = f"matches {video_name}, and so does the name in line {entry.line}; keep only the correct row"
                unmatched_rows.append(
                    UnmatchedRow(best_entry.line, best_match.heading, best_name, hint, is_ambiguous=True)
                )
        return best_index if is_unambiguous else -1

    def _pass_on_from_retrimmed_rows(self, entry_by_level: Ints) -> None:
        """Pass on the entries that name replaced rows by their ids, in place.

        A reviewer's trim replaces a segment's rows by rows with new ids, so a user's table may still have the old ones.
        A current row without an entry gets that of the replaced row which overlaps it best.
        """
        if self._is_retrimmed is None:
            return
        lookup = self._lookup
        for level in (MatchLevel.SAMPLE, MatchLevel.CLIP):
            entry_by_row = entry_by_level[level, :-1]
            if not len(old_rows := np.flatnonzero(self._is_retrimmed & (entry_by_row >= 0))):
                continue
            spans = self._spans.samples if level is MatchLevel.SAMPLE else self._spans.clips
            overlaps = find_overlaps(spans.take(old_rows), spans)
            is_allowed = ~self._is_retrimmed[overlaps.row] & (entry_by_row[overlaps.row] < 0)

            # The file must be unchanged, and a sample must show the same face track, whose number is ``lane``.
            for column in ("file_checksum", "lane") if level is MatchLevel.SAMPLE else ("file_checksum",):
                cells = read_texts(lookup.ledger, column)
                is_equal = pc.equal(cells.take(old_rows[overlaps.wanted]), cells.take(overlaps.row))
                is_allowed &= to_numpy_mask(is_equal.fill_null(True))
            best = overlaps.choose_best(is_allowed, len(entry_by_row))
            entry_by_row[best >= 0] = entry_by_row[old_rows[best[best >= 0]]]

    def _assign_excerpts(
        self, entry_by_excerpt: Mapping[_Target, int], video_entry: Ints
    ) -> tuple[Ints, NDArray[np.bool_]]:
        """Return for each ledger row the entry of the excerpt that fits it best, or -1, and whether any overlaps it.

        Args:
            video_entry: At the index of each video, the entry about all of it, or -1.
        """
        num_rows = len(self._is_kept)
        is_overlapped = np.zeros(num_rows, bool)
        if not entry_by_excerpt:
            return np.full(num_rows, -1), is_overlapped

        # A duplicate of an earlier file has no samples of its own, so its entries go to the original if that has none.
        described_videos = {target.number for target in entry_by_excerpt}
        excerpts = list(entry_by_excerpt.items())
        for target, index in entry_by_excerpt.items():
            original = int(self._lookup.original[target.number])
            if original >= 0 and original not in described_videos and video_entry[original] < 0:
                excerpts.append((target._replace(number=original), index))

        start_s, end_s = np.array([target.span_s or (0, np.inf) for target, _ in excerpts], np.float64).T
        wanted = Spans(np.array([target.number for target, _ in excerpts]), start_s, end_s)
        overlaps = find_overlaps(wanted, self._spans.samples)
        people = np.array([target.person for target, _ in excerpts], object)[overlaps.wanted]
        is_allowed = (people == "") | (people == self._lookup.people[overlaps.row])
        is_overlapped[overlaps.row[is_allowed]] = True
        entry_indices = np.array([*(index for _, index in excerpts), -1])
        return entry_indices[overlaps.choose_best(is_allowed, num_rows)], is_overlapped

    def _apply_precedence(self, entry_by_level: Ints, excerpt_entry: Ints) -> tuple[Ints, list[str]]:
        """Return the most specific entry for each ledger row, and notes on entries that reach less than they seem to.

        Args:
            entry_by_level: For each level and ledger row, the entry that names it, or -1. It has one extra column.
            excerpt_entry: For each ledger row, the entry of the excerpt that fits it, or -1.
        """
        lookup = self._lookup
        is_kept = self._is_kept
        rows = np.arange(len(is_kept))
        clip_ids = read_texts(lookup.ledger, "clip_id")
        segment_row = np.asarray(pc.index_in(read_texts(lookup.ledger, "of_clip"), clip_ids).fill_null(-1))
        sample_entry = entry_by_level[MatchLevel.SAMPLE, rows]
        segment_entry = entry_by_level[MatchLevel.CLIP, np.where(segment_row < 0, rows, segment_row)]
        video_entry = entry_by_level[MatchLevel.VIDEO]
        if (video_entry >= 0).any():
            # A duplicate of an earlier file has no samples of its own, so its entry goes to the original if that has none.
            original = lookup.original
            passes_entry_on = (original >= 0) & (video_entry[lookup.video] >= 0) & (video_entry[original] < 0)
            video_entry[original[passes_entry_on]] = video_entry[lookup.video[passes_entry_on]]
        entry_of = video_entry[lookup.video]
        for specific_entry in (excerpt_entry, segment_entry, sample_entry):
            entry_of = np.where(specific_entry >= 0, specific_entry, entry_of)

        notes = []
        # Count the entries about segments and videos that more specific entries override for all their samples.
        broad_entries = np.setdiff1d(
            np.concatenate([segment_entry[is_kept], excerpt_entry[is_kept], video_entry[lookup.video[is_kept]]]), [-1]
        )
        if num_outranked := len(np.setdiff1d(broad_entries, entry_of[is_kept])):
            notes.append(f"not used: {format_row_count(num_outranked)} whose samples all have more specific rows")

        # A segment shares its id with its first sample. If no further sample has an entry, the user may have meant
        # whole segments.
        is_further_sample = is_kept & (segment_row >= 0)
        if (entry_of[is_further_sample] < 0).all() and (
            num_unreached := int((sample_entry[segment_row[is_further_sample]] >= 0).sum())
        ):
            notes.append(
                f"an id refers to a single sample, so {pluralize(num_unreached, 'other sample', grouped=True)} of the "
                "same videos matched no row; to match all samples of each video, rename the column to of_clip"
            )
        return entry_of, notes

    def _describe_excerpts(
        self, entry_by_excerpt: Mapping[_Target, int], excerpt_entry: Ints, is_grazed: NDArray[np.bool_]
    ) -> Iterator[str]:
        """Yield notes on the time spans that were not used, or that leave out samples which they overlap.

        Args:
            excerpt_entry: For each ledger row, the entry of the excerpt that fits it, or -1.
            is_grazed: For each ledger row, whether it has no entry although an excerpt overlaps it.
        """
        if self._trimmed_entries:
            yield (
                f"the times of {format_row_count(len(self._trimmed_entries))} seem to refer to a longer video that "
                f"the file was cut from, as in line {self._entries[self._trimmed_entries[0]].line}; such rows apply "
                "to the whole file"
            )
        if not entry_by_excerpt:
            return
        if len(unused_entries := np.setdiff1d(list(entry_by_excerpt.values()), excerpt_entry)):
            yield (
                f"not used: {format_row_count(len(unused_entries))} whose time range contains no sample, or only "
                f"samples that another row matches better, such as line {self._entries[unused_entries[0]].line}"
            )
        if len(grazed_rows := np.flatnonzero(is_grazed & self._is_kept)):
            example_id = read_texts(self._lookup.ledger, "clip_id")[grazed_rows[0]].as_py()
            yield (
                f"{pluralize(len(grazed_rows), 'sample', grouped=True)} matched no row, because the rows' time ranges "
                f"cover less than half of each, such as {example_id}"
            )

    @cached_property
    def _unused_headings(self) -> list[str]:
        """The headings of the columns that might say which footage an entry means, but are not read for that."""
        if not self._columns or not self._video_matches:
            return []
        return self._columns.list_unused(self.headings, self._lookup.index)

    def _describe_unused_columns(self) -> Iterator[str]:
        """Yield a note for each column that might have narrowed a match, but did not."""
        for heading in self._unused_headings:
            yield (
                f"the column {heading!r} was not used to find the footage; each row applies to everything that "
                "matches its name"
            )
        unconfirmed_by_heading = defaultdict[str, list[tuple[int, GroupCell]]](list)
        for index, match in self._video_matches.items():
            for cell in match.unconfirmed:
                unconfirmed_by_heading[cell.heading].append((index, cell))
        for heading, unconfirmed in unconfirmed_by_heading.items():
            index, cell = unconfirmed[0]
            yield (
                f"the {cell.kind} in the column {heading!r} was not used for {format_row_count(len(unconfirmed))}: "
                f"line {self._entries[index].line} has {cell.text!r}, and was matched to "
                f"{self._lookup.index.show(self._matches[index].number, with_dataset=True)} by its name alone"
            )

    def list_context_headings(self) -> set[str]:
        """Return the headings of the columns of times, and of the columns of groups that fit every matched video."""
        headings = {cell.heading for index in self._video_matches for cell in self._entries[index].context.groups}
        headings -= {cell.heading for match in self._video_matches.values() for cell in match.unconfirmed}
        return headings.union(self._columns.time_headings if self._columns and self._video_matches else ())


def _advise_on_conflict(unused_headings: Sequence[str]) -> str:
    """Return the advice for two rows that disagree about the same footage, given the columns that were not compared."""
    if not unused_headings:
        return "remove one of them"
    return (
        f"the column {unused_headings[0]!r} is not used to distinguish rows, so if they refer to different footage, "
        "identify it by its full path, by start and end, or by clip_id; otherwise remove one of them"
    )


def refuse_foreign_datasets(path: Path, matches: RowMatches) -> None:
    """Raise :class:`BadCell` if a table has the names of the ledger's videos, but only with datasets, folders or
    people that never fit.

    Such a table may be about other footage, or may have its own words for this one, and nothing shows which.
    """
    for miss in matches.missed:
        if miss.is_excluded_by_column and miss.excluded_by not in matches.fitting_kinds:
            raise BadCell(path, miss.line, miss.heading, miss.name, f"{miss.hint} (no row's {miss.excluded_by} fits)")


def describe_unmatched_rows(unmatched_rows: Sequence[UnmatchedRow]) -> Iterator[str]:
    """Yield one message for each kind of unmatched row, with their number and an example."""
    rows_by_kind = defaultdict[tuple[bool, bool, bool], list[UnmatchedRow]](list)
    for row in unmatched_rows:
        rows_by_kind[row.is_ambiguous, bool(row.excluded_by), bool(row.hint)].append(row)
    for (is_ambiguous, *_), (example, *other_rows) in sorted(rows_by_kind.items(), reverse=True):
        kind = "with an ambiguous name" if is_ambiguous else "without a match in the dataset"
        row_count_text = format_row_count(len(other_rows) + 1)
        yield (
            f"not used: {row_count_text} {kind}, such as {example.name!r} in line {example.line}"
            f"{example.hint and ', which '}{example.hint}"
        )


def format_row_count(count: int) -> str:
    """Format a number of rows, such as ``1 row`` or ``3 rows``."""
    return pluralize(count, "row", grouped=True)
