"""Match the rows of a user's table, such as captions or added columns, to the samples, clips and videos of a dataset.

To tell the two tables apart, a row of the user's table is called an *entry*. The *ledger* is the dataset's table of
per-clip results. It has one row per clip, which is also that of the clip's first sample, and one row per further
sample, whose ``of_clip`` names the clip.

An entry can name a sample by its id, a whole clip by an id in the column ``of_clip``, or a video by its path or *source
key* (the video's name in the ledger). Names of videos are matched leniently, but an entry that fits several videos is
reported and not used.

Headings are compared after :func:`plain` has folded their case and removed punctuation, so ``of_clip`` becomes
``ofclip``. The ledger's ``dataset`` names the corpus of a video, and ``duplicate_of`` is the source key of an earlier
file of that corpus with the same bytes. Only rows whose ``outcome`` is ``kept`` have a sample.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import cache, cached_property
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.flags import to_numpy_mask
from faceloom.host._plural import pluralize
from faceloom.inputs._caption_tables import crosses_splits, normalise_source_path
from faceloom.inputs.tables import BadCell, plain
from faceloom.storage._file_kinds import VIDEO_SUFFIXES

COLUMNS = ("clip_id", "of_clip", "dataset", "source_key", "path", "duplicate_of", "outcome")
"""The ledger's columns that :func:`match_rows` needs."""
_CLIP_ID_PATTERN = re.compile(r"""(?:.*[/\\]|'|=")?([0-9a-f]{16})(?:\.[a-z]\w*(?:\.\w+)*|")?""")
"""Matches a clip id. The id may be part of a file's path, or be quoted to keep a spreadsheet from changing it."""
_ID_HEADINGS = ("clipid", "clip", "id")
"""The normalised headings of columns with clip ids, in order of preference."""
_SOURCE_KEY_HEADINGS = ("source", "sourcekey", "video", "file")
"""The normalised headings of columns with source keys, in order of preference."""
_FOREIGN_PATH_PATTERN = re.compile(r"/|\w+:/|videos/")
"""Matches the start of a name whose leading folders may be those of another machine, and so may be dropped. Other names
keep their folders: ``test/a.mp4`` does not mean ``a.mp4``.
"""


class UserTableRow(NamedTuple):
    """One row of a user's table.

    Attributes:
        line: The line number, for messages.
        names: Maps a column heading to the name of a sample, clip or video in that column. The most reliable comes first.
        value: What the row says about the named footage, such as a caption.
    """

    line: int
    names: Mapping[str, str]
    value: object


class UnmatchedRow(NamedTuple):
    """A row of a user's table that is not used, because its name matches nothing or is ambiguous.

    Attributes:
        heading: The heading of the column that has the name.
        doubt: A clause that says what the name nearly matches and what the user should do, or an empty string.
    """

    line: int
    heading: str
    name: str
    doubt: str = ""
    is_ambiguous: bool = False


class _MatchLevel(IntEnum):
    """The kind of thing that an entry names, from the most to the least specific."""

    SAMPLE = 0
    CLIP = 1
    VIDEO = 2


class _EntryMatch(NamedTuple):
    """The sample, clip or video that an entry names.

    Attributes:
        number: The index of its ledger row. For a video, this is the video's first row.
        heading: The heading of the column whose name matched.
        looseness: 0 for an exact match, 1 if the end of a path matches as it is spelt, and 2 if it matches only when
            letter case and video extensions are ignored.
    """

    level: _MatchLevel
    number: int
    heading: str
    looseness: int = 0


@dataclass(frozen=True)
class RowMatches:
    """The result of :func:`match_rows`.

    Attributes:
        entry_of: For each ledger row, the index of the entry that applies to it, or -1.
        missed: The entries that matched nothing or were ambiguous, sorted by line.
        notes: Further messages for the user.
    """

    entry_of: NDArray[np.int64]
    missed: list[UnmatchedRow]
    headings: set[str]
    """The headings of the columns by which entries were matched."""
    notes: list[str]


def match_rows(path: Path, entries: Sequence[UserTableRow], ledger: pa.Table, heading: str | None = None) -> RowMatches:
    """Find the entry of a user's table that applies to each row of a ledger.

    An entry about a sample takes precedence over one about its clip, then over one about its video, and last over one
    about another file with the same bytes.

    Args:
        path: The path of the table. Relative names are resolved against its folder.
        ledger: The ledger's rows. Some of :data:`COLUMNS` may be missing.
        heading: The column that an error about conflicting values points to. By default, it points to the name.

    Raises:
        BadCell: If two entries have different values for the same sample or clip, or for the same name of a video.
    """
    finder = _LedgerLookup(path, entries, ledger)
    unmatched_rows = list[UnmatchedRow]()
    headings = set[str]()

    # Collect the entries that name each sample, clip or video, as tuples of looseness, entry index and heading.
    entries_by_target = defaultdict[tuple[_MatchLevel, int], list[tuple[int, int, str]]](list)
    for entry_index, entry in enumerate(entries):
        if isinstance(match := finder.find(entry), UnmatchedRow):
            unmatched_rows.append(match)
        else:
            headings.add(match.heading)
            entries_by_target[match.level, match.number].append((match.looseness, entry_index, match.heading))

    # Choose one entry for each sample, clip and video. The most exact name wins, and a tie between different values
    # leaves the video without an entry. The array's extra last column is what the index -1, which means "none",
    # selects.
    entry_by_level = np.full((len(_MatchLevel), len(ledger) + 1), -1)
    for (level, number), competing_entries in entries_by_target.items():
        (min_looseness, entry_index, best_heading), *other_entries = sorted(competing_entries)
        best_entry = entries[entry_index]
        name = entries[entry_index].names[best_heading]
        is_unambiguous = True
        for looseness, other_index, other_heading in other_entries:
            if (entry := entries[other_index]).value == best_entry.value:
                continue

            # Two different names may fit one video by accident, so they are only reported. Any other conflict is an
            # error.
            if level is not _MatchLevel.VIDEO or entry.names[other_heading] == name:
                cell = (heading, str(entry.value)) if heading else (other_heading, entry.names[other_heading])
                reason = "differs from that of an earlier row about the same clip, in" if heading else "is also in"
                raise BadCell(path, entry.line, *cell, f"{reason} line {best_entry.line}; remove one of them")
            hint = f"fits {finder.show(number)}, as {name!r} in line {best_entry.line} does; keep the right one"
            unmatched_rows.append(
                UnmatchedRow(entry.line, other_heading, entry.names[other_heading], hint, looseness == min_looseness)
            )

            # The first conflicting entry that is as exact as the best one also makes the best one unusable.
            if is_unambiguous and not (is_unambiguous := looseness > min_looseness):
                hint = f"fits {finder.show(number)}, as the name in line {entry.line} does; keep the right one"
                unmatched_rows.append(UnmatchedRow(best_entry.line, best_heading, name, hint, is_ambiguous=True))
        entry_by_level[level, number] = entry_index if is_unambiguous else -1
    return _assign_entries_to_rows(finder, entry_by_level, sorted(unmatched_rows), headings)


def _assign_entries_to_rows(
    finder: "_LedgerLookup", entry_by_level: NDArray[np.int64], unmatched_rows: list[UnmatchedRow], headings: set[str]
) -> RowMatches:
    """Give each ledger row its most specific entry, and add notes on entries that reach fewer samples than the user may
    expect.

    Args:
        entry_by_level: Element ``[level, number]`` is the index of the entry about that sample, clip or video, or -1.
            The row for videos is changed in place.
    """
    clip_ids = finder.read("clip_id")
    rows = np.arange(entry_by_level.shape[1] - 1)

    # ``clip_row`` is the row of a further sample's clip, and -1 for the row of a clip itself.
    clip_row = np.asarray(pc.index_in(finder.read("of_clip"), clip_ids).fill_null(-1))
    sample_entry = entry_by_level[_MatchLevel.SAMPLE, rows]
    clip_entry = entry_by_level[_MatchLevel.CLIP, np.where(clip_row < 0, rows, clip_row)]
    video_entry = entry_by_level[_MatchLevel.VIDEO]
    if (video_entry >= 0).any():
        # A duplicate of an earlier file has no samples of its own, so its entry goes to the original if that has none.
        original_row = np.asarray(
            pc.index_in(finder.qualify("duplicate_of"), finder.qualify("source_key")).fill_null(-1)
        )
        passes_entry_on = (original_row >= 0) & (video_entry[finder.video] >= 0) & (video_entry[original_row] < 0)
        video_entry[original_row[passes_entry_on]] = video_entry[finder.video[passes_entry_on]]
    entry_of = np.where(
        sample_entry >= 0, sample_entry, np.where(clip_entry >= 0, clip_entry, video_entry[finder.video])
    )

    is_kept = to_numpy_mask(pc.equal(finder.read("outcome"), "kept"))
    notes = []

    # Count the entries about clips and videos that more specific entries override for all their samples.
    broad_entries = np.setdiff1d(np.concatenate([clip_entry[is_kept], video_entry[finder.video[is_kept]]]), [-1])
    if num_outranked := len(np.setdiff1d(broad_entries, entry_of[is_kept])):
        notes.append(
            f"not used: {pluralize(num_outranked, 'row', grouped=True)} whose samples all have rows of their own"
        )

    # A clip shares its id with its first sample. If no further sample has an entry, the user may have meant whole
    # clips.
    is_further_sample = is_kept & (clip_row >= 0)
    if (entry_of[is_further_sample] < 0).all() and (
        num_unreached := int((sample_entry[clip_row[is_further_sample]] >= 0).sum())
    ):
        notes.append(
            f"an id means one sample, so no row reaches {pluralize(num_unreached, 'further sample', grouped=True)} "
            "of these clips; to mean whole clips, call the column of_clip"
        )
    return RowMatches(entry_of, unmatched_rows, headings, notes)


def describe_unmatched_rows(unmatched_rows: Sequence[UnmatchedRow]) -> Iterator[str]:
    """Yield one message for each kind of unmatched row, with their number and an example."""
    rows_by_kind = defaultdict[tuple[bool, bool], list[UnmatchedRow]](list)
    for row in unmatched_rows:
        rows_by_kind[row.is_ambiguous, bool(row.doubt)].append(row)
    for (is_ambiguous, _), (example, *other_rows) in sorted(rows_by_kind.items(), reverse=True):
        kind = "with an ambiguous name" if is_ambiguous else "for nothing in the dataset"
        row_count_text = pluralize(len(other_rows) + 1, "row", grouped=True)
        yield (
            f"not used: {row_count_text} {kind}, such as {example.name!r} in line {example.line}"
            f"{example.doubt and ', which '}{example.doubt}"
        )


def parse_clip_id(text: str) -> str | None:
    """Return the clip id in ``text``, which may be quoted or part of a file's path. Return None if there is none."""
    return match[1] if (match := _CLIP_ID_PATTERN.fullmatch(text.lower())) else None


def get_exact_name(entry: UserTableRow) -> str:
    """Return the clip id of an entry or, if it has none, the name that is most likely a source key."""
    names = {plain(heading): name for heading, name in entry.names.items()}
    clip_ids = (parse_clip_id(names.get(id_heading, "")) for id_heading in _ID_HEADINGS)
    return next(filter(None, (*clip_ids, *map(names.get, _SOURCE_KEY_HEADINGS), *names.values())))


class _LedgerLookup:
    """Looks up the names of a table's entries in a ledger. A video is identified by the index of its first ledger row.

    Attributes:
        video: The video of each ledger row.
    """

    def __init__(self, path: Path, entries: Sequence[UserTableRow], ledger: pa.Table) -> None:
        self._ledger = ledger
        self._entries = entries
        self._table_folder = normalise_source_path(str(path.absolute().parent))
        self._table_name = f"{self._table_folder.rpartition('/')[2]}/{path.name}"
        """The table's file name, preceded by the name of its folder."""
        sources = self.qualify("source_key")
        self.video = np.asarray(pc.index_in(sources, sources), np.int64)
        clip_ids = list(
            {clip_id for entry in entries for name in entry.names.values() if (clip_id := parse_clip_id(name))}
        )
        rows = pc.index_in(pa.array(clip_ids, pa.string()), self.read("clip_id")).to_pylist()
        self._row_by_clip_id = {clip_id: row for clip_id, row in zip(clip_ids, rows, strict=True) if row is not None}
        self._plain_headings = {
            heading: plain(heading) for heading in {entry_heading for entry in entries for entry_heading in entry.names}
        }
        self._names: dict[int, tuple[str, str, str]] = {}
        """For each indexed video: its source key, the key prefixed with its dataset, and its path."""
        # Cache the search, because a name such as 001.mp4 may match a large part of a corpus.
        self._find_videos_cached = cache(self._find_videos)

    def read(self, column: str) -> pa.Array:
        """Return a ledger column as strings, or nulls if the version that wrote the ledger did not have it."""
        if column not in self._ledger.column_names:
            return pa.nulls(len(self._ledger), pa.string())
        return self._ledger[column].cast(pa.string()).combine_chunks()

    def qualify(self, column: str) -> pa.Array:
        """Return the source keys in a ledger column as ``dataset/key``."""
        return pc.binary_join_element_wise(self.read("dataset").fill_null(""), self.read(column), "/")

    def show(self, video: int) -> str:
        """Return the quoted key of an indexed video for a message. It includes the dataset if the key alone is ambiguous."""
        key, qualified_key, _ = self._names[video]
        return repr(qualified_key if len(self._index.by_key[_loosen_name(key)]) > 1 else key)

    def find(self, entry: UserTableRow) -> _EntryMatch | UnmatchedRow:
        """Return what the most specific name of an entry refers to, or the reason why it cannot be matched.

        If that name matches nothing, the entry's vaguer names are not tried.
        """
        # A "kind" is a normalised heading. The order is reversed so that the first of two such headings wins.
        heading_by_kind = {self._plain_headings[heading]: heading for heading in reversed([*entry.names])}
        id_headings = [heading_by_kind[kind] for kind in _ID_HEADINGS if kind in heading_by_kind]
        key_headings = [heading_by_kind[kind] for kind in _SOURCE_KEY_HEADINGS if kind in heading_by_kind]
        known_id_headings = (
            column_heading
            for kind, column_heading in heading_by_kind.items()
            if kind != "ofclip" and parse_clip_id(entry.names[column_heading]) in self._row_by_clip_id
        )

        # Choose the column that decides. The first choice is an id column with a well-formed id, followed by any column
        # other than ``of_clip`` with an id that the ledger has, by ``of_clip``, by an exact source key, and last by the
        # entry's first name.
        if not (
            exact_headings := [heading for heading in id_headings if parse_clip_id(entry.names[heading])]
            or [*known_id_headings]
        ):
            if "ofclip" in heading_by_kind:
                exact_headings = [heading_by_kind["ofclip"]]
            elif key_headings := [heading for heading in key_headings if self._is_key(entry.names[heading])]:
                # If the entry has both a source and a clip, the clip's id is mistyped. It must not stand for the whole
                # source.
                has_source_column = any(kind.startswith("source") for kind in heading_by_kind)
                exact_headings = [
                    column_heading
                    for column_heading in id_headings
                    if has_source_column and self._plain_headings[column_heading] != "id"
                ] or key_headings
        heading = (*exact_headings, *entry.names)[0]
        name = entry.names[heading]

        # Try the chosen name as a clip id, and then as the name of a video.
        if (row := self._row_by_clip_id.get(parse_clip_id(name) or "")) is not None:
            return _EntryMatch(
                _MatchLevel.CLIP if self._plain_headings[heading] == "ofclip" else _MatchLevel.SAMPLE, row, heading
            )
        videos, looseness = self._find_videos_cached(
            normalise_source_path(name), is_key=heading in key_headings and self._is_key(name)
        )
        if len(videos) == 1:
            return _EntryMatch(_MatchLevel.VIDEO, videos[0], heading, looseness)
        if videos:
            examples = " and ".join(map(self.show, videos[:2])) + (
                f" and {len(videos) - 2:,} more" if videos[2:] else ""
            )
            return UnmatchedRow(
                entry.line, heading, name, f"fits {examples}; write it like one of these", is_ambiguous=True
            )

        # Nothing matches, so look for a hint that helps the user to correct the name.
        namesakes = self._index.by_end.get(_loosen_name(normalise_source_path(name).rpartition("/")[2]), [])
        hint = (
            f"is in another folder than {self.show(namesakes[0])}; if it means that, write it so"
            if len(namesakes) == 1
            else ""
        )
        if normalise_source_path(name).rstrip("/").rpartition("/")[2].casefold() in self._index.folders:
            hint = "is a folder; list its videos instead"
        return UnmatchedRow(entry.line, heading, name, hint)

    def _is_key(self, name: str) -> bool:
        """Return whether ``name``, after normalisation, is exactly the source key of a video."""
        name = normalise_source_path(name)
        return any(self._names[video][0] == name for video in self._index.by_key.get(_loosen_name(name), ()))

    def _find_videos(self, name: str, *, is_key: bool) -> tuple[list[int], int]:
        """Return the videos that a normalised name may refer to, and the looseness of the match (see
        :class:`_EntryMatch`).

        The name is first resolved against the table's folder, and then compared with the ends of keys and paths. Both
        are tried with the name as it is spelt, before letter case and video extensions are ignored.

        Args:
            is_key: The name is known to be a source key, so it is not resolved against the table's folder.
        """
        index = self._index

        # Keys are relative to an unknown folder, so try each tail of ``TABLE_FOLDER/name`` as a key, longest first. The
        # shortest tail is the whole name, unless the name's leading folders may be those of another machine.
        segments = f"{self._table_folder}/{name}".split("/")
        starts = range(len(segments) if _FOREIGN_PATH_PATTERN.match(name) else self._table_folder.count("/") + 2)
        tails = [name] if is_key else ["/".join(segments[start:]) for start in starts]
        key_matches = [videos for tail in tails if (videos := index.by_key.get(_loosen_name(tail)))]

        def iter_candidate_groups() -> Iterator[list[int]]:
            yield from key_matches

            # The folders of a corpus's splits, such as train and test, may each have a ``0.mp4``. So skip the videos
            # that lie in another split than the table or the name.
            suffix_matches = index.by_end.get(_loosen_name(name), ())
            yield [
                video for video in suffix_matches if not crosses_splits(self._table_name, name, self._names[video][0])
            ]

        def matches_spelling(video: int) -> bool:
            forms = (form for video_name in self._names[video] for form in (video_name, video_name.rpartition(".")[0]))
            return any(f"/{form}".endswith(f"/{name}") or name.endswith(f"/{form}") for form in forms)

        for looseness in (1, 2):
            for group in iter_candidate_groups():
                if videos := [video for video in group if looseness == 2 or matches_spelling(video)]:
                    # If the name is the full path of some of the videos, prefer these. A full path or key counts as an
                    # exact match.
                    path_matches = [
                        video for video in videos if self._names[video][2] in (name, f"{self._table_folder}/{name}")
                    ]
                    videos = path_matches or videos
                    return videos, 0 if path_matches or name in self._names[videos[0]] else looseness
        return [], 0

    @cached_property
    def _index(self) -> "_VideoIndex":
        """The index of the videos whose file name occurs in an entry. Building it also fills ``_names``.

        To stay small, it has only those ends of keys and paths that occur in an entry.
        """
        names = {_loosen_name(normalise_source_path(name)) for entry in self._entries for name in entry.names.values()}
        names |= {name.rstrip("/").rpartition("/")[2] for name in names}
        index = _VideoIndex({}, {}, set())
        videos = np.unique(self.video)
        columns = self.read("source_key"), self.qualify("source_key"), self.read("path").fill_null("")
        for video, *raw_names in zip(
            videos.tolist(), *(column.take(videos).to_pylist() for column in columns), strict=True
        ):
            key, qualified_key, path = map(normalise_source_path, raw_names)
            index.folders.update(names.intersection(key.casefold().split("/")[:-1]))
            loose_names = {_loosen_name(qualified_key), _loosen_name(path)}
            if not any(loose_name.rpartition("/")[2] in names for loose_name in loose_names):
                continue
            self._names[video] = key, qualified_key, path
            index.by_key.setdefault(_loosen_name(key), []).append(video)
            segment_lists = (loose_name.split("/") for loose_name in loose_names)
            for suffix in names.intersection(
                "/".join(segments[start:]) for segments in segment_lists for start in range(len(segments))
            ):
                index.by_end.setdefault(suffix, []).append(video)
        return index


class _VideoIndex(NamedTuple):
    """Lookup tables for videos. Their keys are normalised by :func:`_loosen_name`.

    Attributes:
        by_key: The videos with each source key.
        by_end: The videos whose path or ``dataset/key`` ends with the given path segments.
    """

    by_key: dict[str, list[int]]
    by_end: dict[str, list[int]]
    folders: set[str]
    """The names in the user's table that are folders in some source key."""


def _loosen_name(name: str) -> str:
    """Return ``name`` case-folded, and without its extension if that is a video's."""
    stem, dot, extension = (name := name.casefold()).rpartition(".")
    return stem if dot + extension in VIDEO_SUFFIXES else name
