"""Look up the sample, segment or video that each row of a user's table names.

Headings are compared after :func:`plain` has folded their case and removed punctuation, so ``of_clip`` becomes
``ofclip``.

``index.names[video]`` is the tuple ``(source key, "dataset/source key", path)``. ``index.by_key``, ``by_end`` and
``by_number`` map a key, the end of a path and a numeric file name to videos; see :class:`VideoIndex`.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from enum import IntEnum
from functools import cache, cached_property
from itertools import islice
from pathlib import Path
from typing import NamedTuple, cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.arrow.texts import read_texts
from faceloom.ingest.joins.entries import GroupCell, UnmatchedRow, UserTableRow
from faceloom.ingest.joins.groups import Candidates, GroupFilter
from faceloom.ingest.joins.labels import ABSOLUTE_PATH_PATTERN, fold_label
from faceloom.ingest.joins.near_misses import NearMissFinder
from faceloom.ingest.joins.roots import PathChecker
from faceloom.ingest.joins.video_index import NUMBER_PATTERN, VideoIndex
from faceloom.ingest.names import (
    YOUTUBE_ID_LENGTH,
    choose_whole_videos,
    expand_name,
    has_mixed_case,
    loosen_name,
    normalise_name,
    parse_youtube_id,
    parse_youtube_path,
)
from faceloom.shards.format.source_identity import qualify_keys
from faceloom.tables.caption_tables import crosses_splits, normalise_source_path
from faceloom.text.cells import plain

_CLIP_ID_PATTERN = re.compile(r"""(?:.*[/\\]|'|=")?([0-9a-f]{16})(?:\.[a-z]\w*(?:\.\w+)*|")?""")
"""Matches the id of a sample or a segment. The id may be part of a file's path, or be quoted to keep a spreadsheet from
changing it.
"""
_ID_HEADINGS = ("clipid", "clip", "id")
"""The normalised headings of columns with such ids, in order of preference."""
_SOURCE_KEY_HEADINGS = ("source", "sourcekey", "video", "file")
"""The normalised headings of columns with source keys, in order of preference."""
_FOREIGN_PATH_PATTERN = re.compile(r"/|\w+:/|videos/")
"""Matches the start of a name whose leading folders may be those of another machine, and so may be dropped. Other names
keep their folders: ``test/a.mp4`` does not mean ``a.mp4``.
"""
NUMBER_LOOSENESS = 3
"""The looseness of a match between a number and a name with leading zeros."""


class MatchLevel(IntEnum):
    """The kind of thing that an entry names, from the most to the least specific."""

    SAMPLE = 0
    CLIP = 1
    VIDEO = 2


class EntryMatch(NamedTuple):
    """The sample, segment or video that an entry names.

    Attributes:
        number: The index of its ledger row. For a video, this is the video's first row.
        heading: The heading of the column whose name matched.
        looseness: 0 for an exact match, 1 for a YouTube id or if the end of a path matches as it is spelt, 2 if it matches
            only when letter case and video extensions are ignored, 3 if it is a number that matches only with leading
            zeros, and 4 if it is another file name with the same YouTube id.
        unconfirmed: The entry's groups that neither fit the video nor exclude it. An absolute path counts as a folder.
        is_excerpt: The file holds just the entry's time span, so the times do not refer to the file.
    """

    level: MatchLevel
    number: int
    heading: str
    looseness: int = 0
    unconfirmed: tuple[GroupCell, ...] = ()
    is_excerpt: bool = False


class _VideoMatches(NamedTuple):
    """The videos that a name and its groups may mean.

    Attributes:
        excluded: If there are no videos, those that have the name, and the cell that excludes them.
    """

    videos: Sequence[int] = ()
    looseness: int = 0
    unconfirmed: tuple[GroupCell, ...] = ()
    excluded: tuple[Sequence[int], GroupCell] | None = None


class _Miss(NamedTuple):
    """An entry that matches no video, with the heading of its deciding name, and ``excluded`` as in _VideoMatches."""

    entry: UserTableRow
    heading: str
    excluded: tuple[Sequence[int], GroupCell] | None


def parse_clip_id(text: str) -> str | None:
    """Return the id of a sample or a segment in ``text``, which may be quoted or part of a file's path. Return None if
    there is none.
    """
    return match[1] if (match := _CLIP_ID_PATTERN.fullmatch(text.lower())) else None


class LedgerLookup:
    """Looks up the names of a table's entries in a ledger.

    Args:
        path: The path of the table. Relative names are resolved against its folder.

    Attributes:
        video: The video of each ledger row.
    """

    def __init__(self, path: Path, entries: Sequence[UserTableRow], ledger: pa.Table) -> None:
        self.ledger = ledger
        self._entries = entries
        self._table_folder = normalise_source_path(str(path.absolute().parent))
        self._table_name = f"{self._table_folder.rpartition('/')[2]}/{path.name}"
        """The table's file name, preceded by the name of its folder."""
        self._sources = qualify_keys(ledger)
        self.video = np.asarray(pc.index_in(self._sources, self._sources), np.int64)
        self._normalised = {name: normalise_name(name) for entry in entries for name in entry.names.values()}
        self._clip_ids = {
            name: clip_id
            for name, text in self._normalised.items()
            if (clip_id := parse_clip_id(name) or (text != name and parse_clip_id(text)))
        }
        clip_ids = list(set(self._clip_ids.values()))
        rows = pc.index_in(pa.array(clip_ids, pa.string()), read_texts(self.ledger, "clip_id")).to_pylist()
        self._row_by_clip_id = {clip_id: row for clip_id, row in zip(clip_ids, rows, strict=True) if row is not None}
        self._plain_headings = {
            heading: plain(heading) for heading in {entry_heading for entry in entries for entry_heading in entry.names}
        }

        # Cache the searches, because a name such as 001.mp4 may match a large part of a corpus.
        self._find_candidates_cached = cache(self._find_candidates)
        self._prefer_full_paths_cached = cache(self._prefer_full_paths)
        self._is_key = cache(self._has_key)

    @cached_property
    def original(self) -> NDArray[np.int32]:
        """For each ledger row, the earlier video with the same bytes, or -1."""
        return np.asarray(pc.index_in(qualify_keys(self.ledger, "duplicate_of"), self._sources).fill_null(-1))

    @cached_property
    def people(self) -> NDArray[np.object_]:
        """For each ledger row, the label of the person that the user's list of videos has named, or an empty string."""
        names = pc.coalesce(read_texts(self.ledger, "person_id"), read_texts(self.ledger, "may_show"))
        names = names.fill_null("").dictionary_encode()
        labels = np.array([*map(fold_label, names.dictionary.to_pylist())], np.object_)
        return np.asarray(labels[np.asarray(names.indices)], np.object_)

    @cached_property
    def people_by_video(self) -> dict[int, set[str]]:
        """The labels of the people of each video that has any."""
        people_by_video = defaultdict[int, set[str]](set)
        is_named = self.people != ""
        for video, person in zip(self.video[is_named].tolist(), self.people[is_named], strict=True):
            people_by_video[video].add(person)
        return dict(people_by_video)

    def find_all(self) -> list[EntryMatch | UnmatchedRow]:
        """Return what the most specific name of each entry refers to, or the reason why it cannot be matched.

        If that name matches nothing, the entry's vaguer names are not tried. An id needs no groups to narrow it.
        """
        results = list(map(self._find, self._entries))
        if not any(isinstance(result, _Miss) for result in results):
            return cast("list[EntryMatch | UnmatchedRow]", results)
        finder = NearMissFinder(
            self.index,
            {
                result.number
                for result in results
                if isinstance(result, EntryMatch) and result.level is MatchLevel.VIDEO
            },
            (
                (self._normalised[entry.names[result.heading]], entry.context.groups)
                for entry, result in zip(self._entries, results, strict=True)
            ),
        )
        return [self._explain_miss(result, finder) if isinstance(result, _Miss) else result for result in results]

    def find_by_youtube_id(self, name: str) -> list[int]:
        """Return the whole videos that a normalised name stands for because of its YouTube id.

        A name of the form ``TITLE-ID``, or that of a segment which was extracted from a video, stands for none.

        Any word of eleven characters, such as ``Interview01``, has the form of an id. So an id is trusted only if the
        table has it as a link, or if it mixes letter cases as real ids do. An untrusted id matches only if it is the
        whole name, and then not the files that are called ``TITLE-ID``.
        """
        if (named := parse_youtube_path(name)) is None or named.is_excerpt or named.follows_dash:
            return []
        files = self.index.list_youtube_files(name)
        if not has_mixed_case(named.youtube_id) and named.youtube_id not in self._linked_ids:
            files = [(video, file) for video, file in files if name == named.youtube_id and not file.follows_dash]
        return choose_whole_videos(files)

    def _find(self, entry: UserTableRow) -> EntryMatch | UnmatchedRow | _Miss:
        """Look up one entry. An :class:`UnmatchedRow` is returned only for an ambiguous name."""
        heading, is_key = self._choose_heading(entry)
        name = entry.names[heading]
        if (row := self._row_by_clip_id.get(self._clip_ids.get(name, ""))) is not None:
            level = MatchLevel.CLIP if self._plain_headings[heading] == "ofclip" else MatchLevel.SAMPLE
            return EntryMatch(level, row, heading)

        path = self._normalised[name]
        matches = self._find_videos(path, heading, entry.context.groups, is_key=is_key)
        if not matches.videos and (expanded_path := expand_name(path, self._table_folder)) != path:
            matches = self._find_videos(expanded_path, heading, entry.context.groups, is_key=False)
        if len(videos := matches.videos) == 1:
            return EntryMatch(MatchLevel.VIDEO, videos[0], heading, matches.looseness, matches.unconfirmed)
        if videos:
            examples = " and ".join(map(self.index.show, videos[:2]))
            doubt = f"matches {examples}{f' and {len(videos) - 2:,} more' * (len(videos) > 2)}; use one of these names"
            return UnmatchedRow(entry.line, heading, name, doubt, is_ambiguous=True)

        # A download script may have extracted the entry's time span from the video, and put the times into the file's name.
        if (span_s := entry.context.span_s) and parse_youtube_id(path):
            for video, file in self.index.list_youtube_files(path):
                if file.has_span(*span_s):
                    return EntryMatch(MatchLevel.VIDEO, video, heading, 1, is_excerpt=True)
        return _Miss(entry, heading, matches.excluded)

    def _explain_miss(self, miss: _Miss, finder: NearMissFinder) -> UnmatchedRow:
        """Return the unmatched row for an entry, with what its name resembles."""
        entry, heading, excluded = miss
        name = entry.names[heading]
        path = expand_name(self._normalised[name], self._table_folder)
        doubt, is_near_miss = finder.judge_exclusion(path, heading, *excluded) if excluded else finder.judge_name(path)
        excluded_by = excluded[1].kind if excluded else None
        return UnmatchedRow(
            entry.line,
            heading,
            name,
            doubt,
            excluded_by=excluded_by,
            is_near_miss=is_near_miss,
            is_excluded_by_column=excluded is not None and excluded[1].heading != heading,
        )

    def _choose_heading(self, entry: UserTableRow) -> tuple[str, bool]:
        """Return the heading of the name that decides what an entry means, and whether that is exactly a source key."""
        if len(entry.names) == 1:
            ((heading, name),) = entry.names.items()
            return heading, self._plain_headings[heading] in _SOURCE_KEY_HEADINGS and self._is_key(
                self._normalised[name]
            )

        # A "kind" is a normalised heading. The order is reversed so that the first of two such headings wins.
        heading_by_kind = {self._plain_headings[heading]: heading for heading in reversed([*entry.names])}
        id_headings = [heading_by_kind[kind] for kind in _ID_HEADINGS if kind in heading_by_kind]
        key_headings = [heading_by_kind[kind] for kind in _SOURCE_KEY_HEADINGS if kind in heading_by_kind]
        known_id_headings = (
            column_heading
            for kind, column_heading in heading_by_kind.items()
            if kind != "ofclip" and self._clip_ids.get(entry.names[column_heading]) in self._row_by_clip_id
        )

        # Choose the column that decides. The first choice is an id column with a well-formed id, followed by any column
        # other than ``of_clip`` with an id that the ledger has, by ``of_clip``, by an exact source key, and last by the
        # entry's first name.
        if not (
            exact_headings := [heading for heading in id_headings if entry.names[heading] in self._clip_ids]
            or [*known_id_headings]
        ):
            if "ofclip" in heading_by_kind:
                exact_headings = [heading_by_kind["ofclip"]]
            elif key_headings := [
                heading for heading in key_headings if self._is_key(self._normalised[entry.names[heading]])
            ]:
                # No id column holds a well-formed id here. Beside a column such as ``source_key``, a ``clip_id`` or
                # ``clip`` was meant to pick one sample of that source, and is mistyped. Let that column decide, so that
                # the row is reported instead of being applied to the whole video.
                has_source_column = any(kind.startswith("source") for kind in heading_by_kind)
                exact_headings = [
                    column_heading
                    for column_heading in id_headings
                    if has_source_column and self._plain_headings[column_heading] != "id"
                ] or key_headings
        heading = (*exact_headings, *entry.names)[0]
        return heading, heading in key_headings and self._is_key(self._normalised[entry.names[heading]])

    def _has_key(self, name: str) -> bool:
        """Return whether a normalised name is exactly the source key of a video."""
        return any(self.index.names[video][0] == name for video in self.index.by_key.get(loosen_name(name), ()))

    def _find_videos(self, name: str, heading: str, groups: Sequence[GroupCell], *, is_key: bool) -> _VideoMatches:
        """Return the videos that a normalised name may mean, given the groups that its entry states.

        Args:
            heading: The heading of the name's column.
            is_key: The name is known to be a source key, so it is not resolved against the table's folder.
        """
        excluded = None
        attempt = 0

        # If the groups exclude all the best candidates, go on to those that fit the name less well.
        while candidates_and_looseness := self._find_candidates_cached(name, is_key, attempt):
            attempt += 1
            candidates, looseness = candidates_and_looseness
            unconfirmed = []
            for cell, remaining, is_confirmed in self._iter_filters(candidates, name, heading, groups):
                if not remaining.videos:
                    excluded = excluded or (candidates.videos, cell)
                    break
                candidates = remaining
                unconfirmed += [cell] * (not is_confirmed)
            else:
                # For a single video, the cache would cost more than it saves.
                prefer = self._prefer_full_paths_cached if len(candidates.videos) > 1 else self._prefer_full_paths
                videos, is_exact = prefer(name, candidates)
                return _VideoMatches(videos, 0 if is_exact else looseness, tuple(unconfirmed))
        return _VideoMatches(excluded=excluded)

    def _iter_filters(
        self, candidates: Candidates, name: str, heading: str, groups: Sequence[GroupCell]
    ) -> Iterator[tuple[GroupCell, Candidates, bool]]:
        """Narrow candidates by each group in turn, and last by the folders of a name that is an absolute path.

        Yields:
            The cell, the candidates that remain, and whether the cell is confirmed for them.
        """
        is_absolute = bool(ABSOLUTE_PATH_PATTERN.match(name))
        for cell in groups:
            # ``trusts_folders`` lets a video's folders exclude it if they contradict the cell. They may not if the name
            # already locates the video, as an absolute path or a key with folders does. They may contradict a person
            # only if names alone cannot identify the videos, because they repeat or are numbers. Otherwise a row with
            # the name ``talk.mp4`` and the person "bob" probably means that Bob appears in ``alice/talk.mp4``.
            is_located = is_absolute or ("/" in name and self._is_key(name))
            trusts_folders = not is_located
            if cell.kind == "person" and trusts_folders:
                trusts_folders = self._names_repeat or loosen_name(name).isdigit()
            candidates, is_confirmed = self._groups.filter_by_cell(candidates, cell, trusts_folders=trusts_folders)
            yield cell, candidates, is_confirmed
        if is_absolute:
            folder = name.rpartition("/")[0]
            # A verdict is True if the name's folder is where the video comes from, False if it is not, and None if
            # nothing shows either. The undecided videos remain only if none is confirmed.
            verdicts = {video: self._paths.check(folder, video) for video in candidates.videos}
            confirmed = [video for video, verdict in verdicts.items() if verdict]
            remaining = confirmed or [video for video, verdict in verdicts.items() if verdict is None]
            yield GroupCell("folder", heading, folder), Candidates(remaining), bool(confirmed)

    def _prefer_full_paths(self, name: str, candidates: Candidates) -> tuple[list[int], bool]:
        """Return the candidates whose full path is the name, or else all of them, and whether the match is exact.

        The name is also tried relative to the table's folder. The match is exact if a full path was found, or if the
        name is the first candidate's source key, with or without its dataset.
        """
        names = self.index.names
        paths = name, f"{self._table_folder}/{name}"
        path_matches = [video for video in candidates.videos if names[video][2] in paths]
        return path_matches or candidates.videos, bool(path_matches) or name in names[candidates.videos[0]]

    def _find_candidates(self, name: str, is_key: bool, attempt: int) -> tuple[Candidates, int] | None:
        """Return the result of :meth:`_iter_candidates` at the position ``attempt``, or None if it has no more."""
        return next(islice(self._iter_candidates(name, is_key=is_key), attempt, None), None)

    def _iter_candidates(self, name: str, *, is_key: bool) -> Iterator[tuple[Candidates, int]]:
        """Yield the videos that a normalised name may refer to, the best first, with the looseness of each match.

        The name is first resolved against the table's folder, and then compared with the ends of keys and paths. Both
        are tried with the name as it is spelt, before letter case and video extensions are ignored.
        """
        index = self.index

        # An id means every file that has it, so ``ID.mp4`` is no better a match than ``TITLE [ID].mp4``.
        if (
            len(name) == YOUTUBE_ID_LENGTH
            and not is_key
            and index.count_youtube_files(name) > 1
            and has_mixed_case(name)
            and len(videos := self.find_by_youtube_id(name)) > 1
        ):
            yield Candidates(videos), 1

        # Keys are relative to an unknown folder, so try each tail of ``TABLE_FOLDER/name`` as a key, longest first. The
        # shortest tail is the whole name, unless the name's leading folders may be those of another machine.
        tails = [name]
        if not is_key:
            folders = f"{self._table_folder}/{name}".split("/")
            stop = len(folders) if _FOREIGN_PATH_PATTERN.match(name) else self._table_folder.count("/") + 2
            tails = ["/".join(folders[start:]) for start in range(max(0, len(folders) - index.max_key_segments), stop)]
        key_matches = [tail_videos for tail in tails if (tail_videos := index.by_key.get(loosen_name(tail)))]

        def drop_other_splits(videos: Sequence[int]) -> list[int]:
            # The folders of a corpus's splits, such as train and test, may each have a ``0.mp4``. So skip the videos
            # that lie in another split than the table or the name.
            return [video for video in videos if not crosses_splits(self._table_name, name, index.names[video][0])]

        def iter_video_lists() -> Iterator[list[int]]:
            yield from key_matches
            yield drop_other_splits(index.by_end.get(loosen_name(name), ()))

        def matches_spelling(video: int) -> bool:
            # These usual cases are much quicker to check.
            key = f"/{index.names[video][0]}"
            if key.endswith(ending := f"/{name}") or key.rpartition(".")[0].endswith(ending):
                return True
            forms = (form for video_name in index.names[video] for form in (video_name, video_name.rpartition(".")[0]))
            return any(f"/{form}".endswith(f"/{name}") or name.endswith(f"/{form}") for form in forms)

        for looseness in (1, 2):
            for video_list in iter_video_lists():
                if videos := [video for video in video_list if looseness == 2 or matches_spelling(video)]:
                    yield Candidates(videos), looseness

        # Spreadsheets and pandas read 00001 as the number 1. They leave a name with an extension or a folder alone.
        number_match = NUMBER_PATTERN.fullmatch(name)
        if (
            number_match
            and not number_match[1]
            and (videos := drop_other_splits(index.by_number.get(number_match[2], ())))
        ):
            yield Candidates(videos), NUMBER_LOOSENESS
        if videos := self.find_by_youtube_id(name):
            yield Candidates(videos), 1 if len(name) == YOUTUBE_ID_LENGTH else 4

    @cached_property
    def _linked_ids(self) -> set[str]:
        """The YouTube ids that the table has as links."""
        return {text for name, text in self._normalised.items() if "youtu" in name and "youtu" not in text}

    @cached_property
    def _groups(self) -> GroupFilter:
        """The filter for the groups that the entries state."""
        has_people = any(cell.kind == "person" for entry in self._entries for cell in entry.context.groups)
        return GroupFilter(self._entries, self.index, self._paths, self.people_by_video if has_people else {})

    @cached_property
    def _paths(self) -> PathChecker:
        """The checker for the entries' absolute paths."""
        return PathChecker(self._entries, self.index)

    @cached_property
    def _names_repeat(self) -> bool:
        """Whether a name in the table, or just its file name, fits several videos, or a name has different groups."""
        groups_by_name = {tuple(entry.names.values()): entry.context.groups for entry in self._entries}
        return any(len(videos) > 1 for videos in self.index.by_end.values()) or any(
            groups_by_name[tuple(entry.names.values())] != entry.context.groups for entry in self._entries
        )

    @cached_property
    def index(self) -> VideoIndex:
        """The index of the videos that the entries may name."""
        videos = np.flatnonzero(self.video == np.arange(len(self.video)))
        sources = pa.table(
            {
                name: read_texts(self.ledger, name).take(videos).fill_null("")
                for name in ("dataset", "source_key", "path")
            }
        )
        names = set(self._normalised.values())
        return VideoIndex(videos, sources, names | {expand_name(name, self._table_folder) for name in names})
