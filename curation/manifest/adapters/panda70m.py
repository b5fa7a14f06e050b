"""Panda-70M: a CSV file with one row per source video, and those of its clips that were downloaded.

The files come from https://github.com/snap-research/Panda-70M, ``dataset_dataloading``. Its video2dataset numbers the rows:
``00001/0000102_00003.mp4`` is clip 3 of row 102. The ``.json`` beside it has the address that it was downloaded from. Cells
are Python literals, which are parsed here but never evaluated. Rows and shards are read once and in order, so neither has to
fit into memory.
"""

import json
import os
import re
from collections import Counter
from collections.abc import Generator, Iterator, Mapping
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

from faceloom.curation.manifest.adapters.annotations import csv_rows, list_literal
from faceloom.curation.manifest.adapters.entries import Entry, Ignored, LeftOut, Notice
from faceloom.curation.manifest.adapters.table import PANDA70M
from faceloom.curation.manifest.adapters.tree import (
    COMPANION,
    VIDEO_SUFFIXES,
    cannot_be_listed,
    folder_of,
    is_companion,
    shown,
)
from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.errors import UserError
from faceloom.runtime.subprocesses import apart
from faceloom.storage.location import AnyPath, location

_SHARD_PATTERN = re.compile(r"\d{5}", re.ASCII)
_VIDEO_NAME_PATTERN = re.compile(r"((\d{5})\d{1,5})_(\d{5})\.mp4", re.ASCII)
_REQUIRED_COLUMNS = ("videoID", "url", "timestamp")
_LOOK_S = 60.0
_LOW_PX = 480

_NO_SUCH_ROW = "the CSV file has no row with its number"
_MISPLACED = "is not at SSSSS/SSSSSVV_CCCCC.mp4"
_BAD_ROW = "its row of the CSV file cannot be used"
_UNCHECKED = (
    "no .json file beside the clips says which video they are from: their row may be another's; download them again"
)

_URL = re.compile(rb'"url":\s*("(?:[^"\\]|\\.)*")')
_HEAD_BYTES = 1 << 14


@dataclass(frozen=True)
class _Video:
    """The clips of one row that are on disk, by their numbers."""

    row: int
    shard: Path
    clips: Mapping[int, str]


@dataclass(frozen=True)
class _Row:
    """One row of the CSV file with its lists parsed. Each list has one entry per clip."""

    video_id: str
    spans: list[object]
    captions: list[object] | None
    scores: list[object] | None
    desirable: list[object] | None
    shots: list[object] | None


def entries(root: AnyPath) -> Iterator[Entry]:
    """One clip per downloaded file, if the CSV file says that it is desirable and a single shot. Its key is its name.

    An older CSV file says neither. All clips are then listed, and it is unknown whether they are single shots. Raises
    :class:`UserError` if ``root`` has no CSV file or several, or if a clip was downloaded with another one.
    """
    root = location(root)
    root = folder_of(root)
    table, shards = yield from _top(root)
    disk = _Disk(_videos(root, shards))
    first: Path | None = None
    chosen = True
    for number, row in enumerate(csv_rows(table, table.name, _REQUIRED_COLUMNS)):
        yield from disk.iter_entries_before(number)
        video = disk.pop_video(number)
        if isinstance(row, LeftOut):
            yield row
            yield from _all_left_out(video, _BAD_ROW)
            continue
        line, cells = row
        chosen = chosen and not {"desirable_filtering", "shot_boundary_detection"} - cells.keys()
        where = f"{table.name}:{line} {cells['videoID'][:40]}"
        if video is None:
            yield LeftOut(where, "a row without a file on disk")
            continue
        first = first or video.shard / min(video.clips.values())
        if _is_of_row(video, cells["url"], table):
            yield from _clips(video, cells, where)
        else:
            yield LeftOut(where, _UNCHECKED)
            yield from _all_left_out(video, _UNCHECKED)
    yield from disk.iter_entries_before(None)
    if not chosen:
        yield Notice(
            f"{table.name} lacks desirable_filtering or shot_boundary_detection, so clips are listed without that filter; "
            "the newer CSV files have both"
        )
    if first is not None and (height := _height_px(first)) and height < _LOW_PX:
        yield Notice(
            f"{first.name} is {height} px high (video2dataset's default is 360): few faces will be large enough; "
            "download again with download_size: 720 or more in panda70m.yaml"
        )


class _Disk:
    """The videos on disk, read in step with the rows of the CSV file. Both are in ascending order."""

    def __init__(self, entries: Iterator["_Video | Entry"]) -> None:
        self._entries = entries
        self._next: _Video | None = None

    def iter_entries_before(self, row: int | None) -> Iterator[Entry]:
        """Entries up to the videos of ``row``; None for all. Videos of earlier rows that were not taken have no row."""
        while self._next is None or row is None or self._next.row < row:
            if self._next is not None:
                yield from _all_left_out(self._next, _NO_SUCH_ROW)
                self._next = None
            entry = next(self._entries, None)
            if entry is None:
                return
            if isinstance(entry, _Video):
                self._next = entry
            else:
                yield entry

    def pop_video(self, row: int) -> "_Video | None":
        """The video of ``row``, if there is one. It is returned only once."""
        if self._next is None or self._next.row != row:
            return None
        video = self._next
        self._next = None
        return video


def _all_left_out(video: _Video | None, reason: str) -> Iterator[LeftOut]:
    if video is not None:
        yield from (LeftOut(f"{video.shard.name}/{name}", reason) for name in video.clips.values())


def _clips(video: _Video, cells: Mapping[str, str], where: str) -> Iterator[Entry]:
    """Every clip of a row, and every file of it, is either a clip or left out."""
    try:
        row = _parsed(cells)
    except ValueError:
        yield LeftOut(where, "a row whose lists cannot be read, or have different lengths")
        yield from _all_left_out(video, _BAD_ROW)
        return
    for clip in range(len(row.spans)):
        if clip not in video.clips:
            yield LeftOut(f"{where} clip {clip}", "a clip without a file on disk")
    for clip, name in sorted(video.clips.items()):
        file = f"{video.shard.name}/{name}"
        if clip >= len(row.spans):
            yield LeftOut(file, "its row of the CSV file has fewer clips")
            continue
        desirable = row.desirable[clip] if row.desirable else "desirable"
        shots = row.shots[clip] if row.shots else None
        if desirable != "desirable":
            known = isinstance(desirable, str) and re.fullmatch(r"\d_\w{1,40}", desirable, re.ASCII)
            yield LeftOut(
                file, f"desirable_filtering: {desirable if known else 'a value that the dataset does not have'}"
            )
        elif shots is not None and not (isinstance(shots, list) and len(shots) == 1):
            yield LeftOut(file, "shot_boundary_detection: not a single shot")
        else:
            yield Clip(
                PANDA70M.name,
                name.removesuffix(".mp4"),
                str(video.shard / name),
                licence=PANDA70M.licence,
                single_shot=True if shots is not None else None,
                labels=label_text(
                    youtube=row.video_id,
                    span=row.spans[clip],
                    caption=row.captions[clip] if row.captions else None,
                    matching_score=row.scores[clip] if row.scores else None,
                ),
            )


def _parsed(cells: Mapping[str, str]) -> _Row:
    """The row with its lists parsed.

    Raises ``ValueError`` unless every cell is a list, all have the same length, and a label can hold their values.
    """
    spans = list_literal(cells["timestamp"])

    def other(column: str) -> list[object] | None:
        if column not in cells:
            return None
        values = list_literal(cells[column])
        if len(values) != len(spans):
            raise ValueError(column)
        return values

    row = _Row(
        video_id=cells["videoID"],
        spans=spans,
        captions=other("caption"),
        scores=other("matching_score"),
        desirable=other("desirable_filtering"),
        shots=other("shot_boundary_detection"),
    )
    for span in spans:
        if not (isinstance(span, list) and len(span) == 2 and all(_is_text(time) for time in span)):
            raise ValueError("timestamp")
    if not all(_is_text(caption) for caption in row.captions or ()):
        raise ValueError("caption")
    if not all(type(score) in (int, float) for score in row.scores or ()):
        raise ValueError("matching_score")
    return row


def _is_text(value: object) -> bool:
    """Whether the value is text that a file can hold: a literal can also spell half a character."""
    try:
        return isinstance(value, str) and value.encode() is not None
    except UnicodeEncodeError:
        return False


def _top(root: Path) -> Generator[Entry, None, tuple[Path, list[Path]]]:
    """The CSV file and the folders of the shards, in order. Everything else beside them is named or counted."""
    tables: list[Path] = []
    shards: list[Path] = []
    ignored: Counter[str] = Counter()
    try:
        with os.scandir(root) as listed:
            found = sorted(listed, key=lambda entry: entry.name)
    except OSError as error:
        raise UserError(f"cannot list {root}: {error.strerror}; fix its permissions") from None
    for entry in found:
        path = root / entry.name
        if path.suffix.lower() in VIDEO_SUFFIXES:
            yield LeftOut(shown(path, root), COMPANION if is_companion(entry.name) else _MISPLACED)
        elif entry.is_dir():
            if _SHARD_PATTERN.fullmatch(entry.name):
                shards.append(path)
            else:
                yield LeftOut(f"{shown(path, root)}/", "a folder that is not a shard (five digits)")
        elif path.suffix.lower() == ".csv" and not is_companion(entry.name):
            tables.append(path)
        else:
            ignored[path.suffix.lower()] += 1
    yield from (Ignored(suffix, count) for suffix, count in sorted(ignored.items()))
    if len(tables) != 1:
        names = ", ".join(shown(path, root) for path in tables[:5]) or "none"
        raise UserError(
            f"{root} has to hold one CSV file, the one that its clips were downloaded with (found: {names}); "
            f"expected: {PANDA70M.layout}"
        )
    return tables[0], shards


def _videos(root: Path, shards: list[Path]) -> Iterator[_Video | Entry]:
    """The contents of the shards, with rows in ascending order and one shard in memory."""
    for shard in shards:
        clips: list[tuple[int, int, str]] = []
        ignored: Counter[str] = Counter()
        try:
            names = sorted(os.listdir(shard))  # noqa: PTH208 - only names: one object per file would cost more than all the rest
        except OSError as error:
            yield cannot_be_listed(shard, root, error)
            continue
        for name in names:
            match = _VIDEO_NAME_PATTERN.fullmatch(name)
            suffix = os.path.splitext(name)[1].lower()  # noqa: PTH122
            if is_companion(name) and suffix in VIDEO_SUFFIXES:
                yield LeftOut(shown(shard / name, root), COMPANION)
            elif match and match[2] == shard.name:
                clips.append((int(match[1]), int(match[3]), name))
            elif suffix in VIDEO_SUFFIXES:
                yield LeftOut(shown(shard / name, root), _MISPLACED)
            else:
                ignored[suffix] += 1
        yield from (Ignored(suffix, count) for suffix, count in sorted(ignored.items()))
        for row, group in groupby(sorted(clips), key=lambda clip: clip[0]):
            yield _Video(row, shard, {clip: name for _, clip, name in group})


def _is_of_row(video: _Video, url: str, table: Path) -> bool:
    """Whether the clips are from ``url``, the address in their row; False if no .json file says where they are from.

    Files match rows only by their number. Raises :class:`UserError` if a clip is from elsewhere.
    """
    known = False
    for name in video.clips.values():
        sidecar = (video.shard / name).with_suffix(".json")
        downloaded = _downloaded_from(sidecar)
        if downloaded not in (None, url):
            raise UserError(
                f"{sidecar} was downloaded from {str(downloaded)[:80]!a}, but row {video.row} of {table.name} says "
                f"{url[:80]!a}: the clips were downloaded with another CSV file; use that one instead"
            )
        known = known or downloaded is not None
    return known


def _downloaded_from(sidecar: Path) -> object:
    """The address in the .json file of a clip; None if it has none.

    Only the beginning is read: after the address, the file repeats the subtitles of the whole video.
    """
    try:
        with sidecar.open("rb") as file:
            url = _URL.search(file.read(_HEAD_BYTES))
        return json.loads(url[1]) if url else None
    except (OSError, ValueError):
        return None


def _height_px(path: Path) -> int | None:
    """Height of the video; None if the file is not a video, which curation will report.

    Read in a process of its own, like all footage.
    """
    return next(apart(_read_height_px, [str(path)], workers=1, deadline_s=_LOOK_S))


def _read_height_px(path: str) -> int | None:
    import av  # slow to import, for one file

    from faceloom.curation.footage.containers import open_footage

    try:
        with open_footage(path) as container:
            return int(container.streams.video[0].codec_context.height)
    except (av.FFmpegError, OSError, IndexError, ValueError):
        return None
