"""Finds the samples, clips and videos that the rows of a user's table mean, for captions and for added columns."""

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
_ID = re.compile(r"""(?:.*[/\\]|'|=")?([0-9a-f]{16})(?:\.[a-z]\w*(?:\.\w+)*|")?""")
"""Also the name of a clip's file, and the ways to keep a spreadsheet from changing it."""
_OF_IDS = ("clipid", "clip", "id")
_OF_KEYS = ("source", "sourcekey", "video", "file")
_ELSEWHERE = re.compile(r"/|\w+:/|videos/")
"""Begins a name whose folders may be on another machine. Others are never dropped: test/a.mp4 is not a.mp4."""


class UserTableRow(NamedTuple):
    """A row of the table: its ``names`` by heading, the surest first, and what it says about them."""

    line: int
    names: Mapping[str, str]
    value: object


class UnmatchedRow(NamedTuple):
    """A row whose ``name`` fits nothing, or more than one thing. ``doubt`` says what it nearly fits, and what to do."""

    line: int
    heading: str
    name: str
    doubt: str = ""
    is_ambiguous: bool = False


class _Level(IntEnum):
    """The first is the most specific."""

    SAMPLE = 0
    CLIP = 1
    VIDEO = 2


class _Claim(NamedTuple):
    """A row means this ``number`` of a ledger row or a video. Its ``looseness`` is 0 for the very name."""

    level: _Level
    number: int
    heading: str
    looseness: int = 0


@dataclass(frozen=True)
class RowMatches:
    """``entry_of`` has the number of the entry that counts for each row of the ledger, or -1."""

    entry_of: NDArray[np.int64]
    missed: list[UnmatchedRow]
    headings: set[str]
    """The headings whose names have decided."""
    notes: list[str]


def match_rows(path: Path, entries: Sequence[UserTableRow], ledger: pa.Table, heading: str | None = None) -> RowMatches:
    """Match the ``entries`` of the table ``path`` to the rows of a ``ledger``, which may lack some of the :data:`COLUMNS`.

    A sample's row comes before its clip's, its video's, and the row of a file with equal bytes. Raises :class:`BadCell` if
    two rows disagree about the same thing; it blames the cell under ``heading``, or else the name.
    """
    finder = _Finder(path, entries, ledger)
    missed = list[UnmatchedRow]()
    headings = set[str]()
    claims = defaultdict[tuple[_Level, int], list[tuple[int, int, str]]](list)
    for at, entry in enumerate(entries):
        if isinstance(found := finder.find(entry), UnmatchedRow):
            missed.append(found)
        else:
            headings.add(found.heading)
            claims[found.level, found.number].append((found.looseness, at, found.heading))
    of_level = np.full((len(_Level), len(ledger) + 1), -1)  # the last place stands for "none"
    for (level, number), rivals in claims.items():
        (least, at, own), *others = sorted(rivals)
        first = entries[at]
        name = entries[at].names[own]
        is_sure = True
        for looseness, other, theirs in others:
            if (entry := entries[other]).value == first.value:
                continue
            if level is not _Level.VIDEO or entry.names[theirs] == name:
                cell = (heading, str(entry.value)) if heading else (theirs, entry.names[theirs])
                reason = "differs from that of an earlier row about the same clip, in" if heading else "is also in"
                raise BadCell(path, entry.line, *cell, f"{reason} line {first.line}; remove one of them")
            doubt = f"fits {finder.show(number)}, as {name!r} in line {first.line} does; keep the right one"
            missed.append(UnmatchedRow(entry.line, theirs, entry.names[theirs], doubt, looseness == least))
            if is_sure and not (is_sure := looseness > least):
                doubt = f"fits {finder.show(number)}, as the name in line {entry.line} does; keep the right one"
                missed.append(UnmatchedRow(first.line, own, name, doubt, is_ambiguous=True))
        of_level[level, number] = at if is_sure else -1
    return _spread(finder, of_level, sorted(missed), headings)


def _spread(
    finder: "_Finder", of_level: NDArray[np.int64], missed: list[UnmatchedRow], headings: set[str]
) -> RowMatches:
    """``of_level[level, number]`` is the entry about that sample, clip or video, or -1."""
    ids = finder.read("clip_id")
    rows = np.arange(of_level.shape[1] - 1)
    clip = np.asarray(pc.index_in(finder.read("of_clip"), ids).fill_null(-1))
    own = of_level[_Level.SAMPLE, rows]
    of_clip = of_level[_Level.CLIP, np.where(clip < 0, rows, clip)]
    of_video = of_level[_Level.VIDEO]
    if (of_video >= 0).any():
        # A file with the bytes of an earlier one has no samples of its own.
        original = np.asarray(pc.index_in(finder.qualify("duplicate_of"), finder.qualify("source_key")).fill_null(-1))
        gives = (original >= 0) & (of_video[finder.video] >= 0) & (of_video[original] < 0)
        of_video[original[gives]] = of_video[finder.video[gives]]
    entry_of = np.where(own >= 0, own, np.where(of_clip >= 0, of_clip, of_video[finder.video]))
    is_kept = to_numpy_mask(pc.equal(finder.read("outcome"), "kept"))
    notes = []
    reaching = np.setdiff1d(np.concatenate([of_clip[is_kept], of_video[finder.video[is_kept]]]), [-1])
    if outranked := len(np.setdiff1d(reaching, entry_of[is_kept])):
        notes.append(f"not used: {pluralize(outranked, 'row', grouped=True)} whose samples all have rows of their own")
    further = is_kept & (clip >= 0)
    if (entry_of[further] < 0).all() and (lacking := int((own[clip[further]] >= 0).sum())):
        notes.append(
            f"an id means one sample, so no row reaches {pluralize(lacking, 'further sample', grouped=True)} of these clips; "
            "to mean whole clips, call the column of_clip"
        )
    return RowMatches(entry_of, missed, headings, notes)


def describe_unmatched_rows(missed: Sequence[UnmatchedRow]) -> Iterator[str]:
    """A line for each kind of rows that are not used, with an example."""
    kinds = defaultdict[tuple[bool, bool], list[UnmatchedRow]](list)
    for each in missed:
        kinds[each.is_ambiguous, bool(each.doubt)].append(each)
    for (is_ambiguous, _), (first, *more) in sorted(kinds.items(), reverse=True):
        kind = "with an ambiguous name" if is_ambiguous else "for nothing in the dataset"
        rows = pluralize(len(more) + 1, "row", grouped=True)
        yield f"not used: {rows} {kind}, such as {first.name!r} in line {first.line}{first.doubt and ', which '}{first.doubt}"


def parse_clip_id(text: str) -> str | None:
    """The clip id that ``text`` spells."""
    return found[1] if (found := _ID.fullmatch(text.lower())) else None


def get_exact_name(entry: UserTableRow) -> str:
    """The clip id of a row, or else the name that is most likely a source key."""
    names = {plain(heading): name for heading, name in entry.names.items()}
    ids = (parse_clip_id(names.get(kind, "")) for kind in _OF_IDS)
    return next(filter(None, (*ids, *map(names.get, _OF_KEYS), *names.values())))


class _Finder:
    """A video's number is its first row in the ledger."""

    def __init__(self, path: Path, entries: Sequence[UserTableRow], ledger: pa.Table) -> None:
        self._ledger = ledger
        self._entries = entries
        self._folder = normalise_source_path(str(path.absolute().parent))
        self._place = f"{self._folder.rpartition('/')[2]}/{path.name}"
        sources = self.qualify("source_key")
        self.video = np.asarray(pc.index_in(sources, sources), np.int64)
        ids = list({clip for entry in entries for name in entry.names.values() if (clip := parse_clip_id(name))})
        rows = pc.index_in(pa.array(ids, pa.string()), self.read("clip_id")).to_pylist()
        self._rows = {clip: row for clip, row in zip(ids, rows, strict=True) if row is not None}
        self._plain = {heading: plain(heading) for heading in {each for entry in entries for each in entry.names}}
        self._names: dict[int, tuple[str, str, str]] = {}
        """The key of a video, that after its dataset, and its path."""
        self._find_once = cache(self._find_videos)  # a name such as 001.mp4 may fit a large part of a corpus

    def read(self, column: str) -> pa.Array:
        """A column of the ledger; null if an older version has not written it."""
        if column not in self._ledger.column_names:
            return pa.nulls(len(self._ledger), pa.string())
        return self._ledger[column].cast(pa.string()).combine_chunks()

    def qualify(self, column: str) -> pa.Array:
        """The keys in ``column``, each after its dataset."""
        return pc.binary_join_element_wise(self.read("dataset").fill_null(""), self.read(column), "/")

    def show(self, video: int) -> str:
        """A name of a video that has been found, as a table may spell it."""
        key, qualified, _ = self._names[video]
        return repr(qualified if len(self._index.by_key[_loosen(key)]) > 1 else key)

    def find(self, entry: UserTableRow) -> _Claim | UnmatchedRow:
        """What the most specific name of a row means. A name that fits nothing never gives way to a vaguer one."""
        kinds = {self._plain[heading]: heading for heading in reversed([*entry.names])}
        ids = [kinds[kind] for kind in _OF_IDS if kind in kinds]
        keys = [kinds[kind] for kind in _OF_KEYS if kind in kinds]
        known = (
            each for kind, each in kinds.items() if kind != "ofclip" and parse_clip_id(entry.names[each]) in self._rows
        )
        if not (exact := [heading for heading in ids if parse_clip_id(entry.names[heading])] or [*known]):
            if "ofclip" in kinds:
                exact = [kinds["ofclip"]]
            elif keys := [heading for heading in keys if self._is_key(entry.names[heading])]:
                # A mistyped clip does not mean its whole source.
                mistyped = any(kind.startswith("source") for kind in kinds)
                exact = [each for each in ids if mistyped and self._plain[each] != "id"] or keys
        heading = (*exact, *entry.names)[0]
        name = entry.names[heading]
        if (row := self._rows.get(parse_clip_id(name) or "")) is not None:
            return _Claim(_Level.CLIP if self._plain[heading] == "ofclip" else _Level.SAMPLE, row, heading)
        found, looseness = self._find_once(normalise_source_path(name), is_key=heading in keys and self._is_key(name))
        if len(found) == 1:
            return _Claim(_Level.VIDEO, found[0], heading, looseness)
        if found:
            some = " and ".join(map(self.show, found[:2])) + (f" and {len(found) - 2:,} more" if found[2:] else "")
            return UnmatchedRow(
                entry.line, heading, name, f"fits {some}; write it like one of these", is_ambiguous=True
            )
        near = self._index.by_end.get(_loosen(normalise_source_path(name).rpartition("/")[2]), [])
        doubt = (
            f"is in another folder than {self.show(near[0])}; if it means that, write it so" if len(near) == 1 else ""
        )
        if normalise_source_path(name).rstrip("/").rpartition("/")[2].casefold() in self._index.folders:
            doubt = "is a folder; list its videos instead"
        return UnmatchedRow(entry.line, heading, name, doubt)

    def _is_key(self, name: str) -> bool:
        name = normalise_source_path(name)
        return any(self._names[video][0] == name for video in self._index.by_key.get(_loosen(name), ()))

    def _find_videos(self, name: str, *, is_key: bool) -> tuple[list[int], int]:
        """From the table's folder, or by the end of a key or path; first as it is spelt, then in any case and container."""
        index = self._index
        parts = f"{self._folder}/{name}".split("/")
        starts = range(len(parts) if _ELSEWHERE.match(name) else self._folder.count("/") + 2)
        tails = [name] if is_key else ["/".join(parts[at:]) for at in starts]
        groups = [found for tail in tails if (found := index.by_key.get(_loosen(tail)))]

        def list_groups() -> Iterator[list[int]]:
            yield from groups
            ending = index.by_end.get(_loosen(name), ())
            yield [video for video in ending if not crosses_splits(self._place, name, self._names[video][0])]

        def is_spelt(video: int) -> bool:
            forms = (form for each in self._names[video] for form in (each, each.rpartition(".")[0]))
            return any(f"/{form}".endswith(f"/{name}") or name.endswith(f"/{form}") for form in forms)

        for looseness in (1, 2):
            for group in list_groups():
                if found := [video for video in group if looseness == 2 or is_spelt(video)]:
                    here = [video for video in found if self._names[video][2] in (name, f"{self._folder}/{name}")]
                    found = here or found
                    return found, 0 if here or name in self._names[found[0]] else looseness
        return [], 0

    @cached_property
    def _index(self) -> "_Index":
        """Has only the videos that some row may mean, and only the ends that some row has."""
        names = {_loosen(normalise_source_path(name)) for entry in self._entries for name in entry.names.values()}
        names |= {name.rstrip("/").rpartition("/")[2] for name in names}
        index = _Index({}, {}, set())
        videos = np.unique(self.video)
        columns = self.read("source_key"), self.qualify("source_key"), self.read("path").fill_null("")
        for video, *own in zip(videos.tolist(), *(each.take(videos).to_pylist() for each in columns), strict=True):
            key, qualified, path = map(normalise_source_path, own)
            index.folders.update(names.intersection(key.casefold().split("/")[:-1]))
            forms = {_loosen(qualified), _loosen(path)}
            if not any(form.rpartition("/")[2] in names for form in forms):
                continue
            self._names[video] = key, qualified, path
            index.by_key.setdefault(_loosen(key), []).append(video)
            split = (form.split("/") for form in forms)
            for end in names.intersection("/".join(parts[at:]) for parts in split for at in range(len(parts))):
                index.by_end.setdefault(end, []).append(video)
        return index


class _Index(NamedTuple):
    """Videos by their key, and by the ends of their key and path, all as :func:`_loosen` writes them."""

    by_key: dict[str, list[int]]
    by_end: dict[str, list[int]]
    folders: set[str]
    """The names that are folders in a key."""


def _loosen(name: str) -> str:
    """Without letter case, and without the extension of a video."""
    stem, dot, extension = (name := name.casefold()).rpartition(".")
    return stem if dot + extension in VIDEO_SUFFIXES else name
