"""The adapter for Panda-70M, which consists of a CSV file with one row per source video, and the downloaded segments.

The files come from ``dataset_dataloading`` in https://github.com/snap-research/Panda-70M. Its video2dataset numbers the
rows, and writes the segments into numbered folders called *shards*: ``00001/0000102_00003.mp4`` is segment 3 of row
102. The ``.json`` beside a segment has the URL that it was downloaded from.

Cells are Python literals, which are parsed but never executed. Rows and shards are read once and in order, so that
neither has to fit into memory.
"""

import json
import os
import re
from collections import Counter
from collections.abc import Generator, Iterator, Mapping
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.curation.manifest.entries import Entry, Ignored, LeftOut, Notice
from faceloom.curation.manifest.folders.names import is_companion
from faceloom.errors import UserError
from faceloom.ingest.corpora.annotations import csv_rows, list_literal
from faceloom.ingest.corpora.table import PANDA70M
from faceloom.ingest.tree import COMPANION, cannot_be_listed, folder_of, shown
from faceloom.runtime.subprocesses import map_in_subprocesses
from faceloom.storage.file_kinds import VIDEO_SUFFIXES
from faceloom.storage.location import AnyPath, location

SHARD_PATTERN = re.compile(r"\d{5}", re.ASCII)
VIDEO_NAME_PATTERN = re.compile(r"((\d{5})\d{1,5})_(\d{5})\.mp4", re.ASCII)
"""Matches a segment's file name. The groups are the row's number, the shard's name and the segment's index."""
REQUIRED_COLUMNS = ("videoID", "url", "timestamp")
_PROBE_DEADLINE_S = 60.0
"""How many seconds reading the height of one video may take."""
_MIN_HEIGHT_PX = 480
"""If the first segment is less high than this, the user is advised to download at a higher resolution."""

_NO_SUCH_ROW_REASON = "the CSV file has no row with its number"
_MISPLACED_REASON = "is not at SSSSS/SSSSSVV_CCCCC.mp4"
_BAD_ROW_REASON = "its row of the CSV file cannot be used"
_UNCHECKED_REASON = (
    "no .json file next to the segments says which video they are from, so they could be matched to the wrong row; "
    "download them again"
)

_URL_FIELD_PATTERN = re.compile(rb'"url":\s*("(?:[^"\\]|\\.)*")')
"""Finds the field ``url`` in the bytes of a JSON file. The group is its value with the quotes."""
_HEAD_BYTES = 1 << 14
"""How many bytes at the start of a segment's ``.json`` are searched for the URL."""


@dataclass(frozen=True)
class _DownloadedVideo:
    """The files on disk that belong to one row of the CSV file.

    Attributes:
        row: The row's index, counted from 0 after the header.
        shard: The folder that holds the files.
        clips: Maps each segment's index within the row to its file name.
    """

    row: int
    shard: Path
    clips: Mapping[int, str]


@dataclass(frozen=True)
class _ParsedRow:
    """One row of the CSV file with its lists parsed. Each has one item per segment, or is None without its column.

    Attributes:
        spans: The column ``timestamp``.
        scores: The column ``matching_score``.
        desirable: The column ``desirable_filtering``.
        shots: The column ``shot_boundary_detection``.
    """

    video_id: str
    spans: list[object]
    captions: list[object] | None
    scores: list[object] | None
    desirable: list[object] | None
    shots: list[object] | None


def entries(root: AnyPath) -> Iterator[Entry]:
    """List each downloaded file that the CSV file marks as desirable and as a single shot, and report the rest.

    A segment's source key is its file's stem. Older CSV files lack these two columns. Their segments are listed without
    the filters, and it is unknown whether they are single shots. The segments of a row are left out if no ``.json``
    beside them states the URL that they were downloaded from.

    Raises:
        UserError: If ``root`` is not a folder, has no CSV file or several, or if a segment was downloaded with a
            different one.
    """
    root = location(root)
    root = folder_of(root)
    csv_path, shards = yield from _scan_root(root)
    cursor = _ShardCursor(_scan_shards(root, shards))

    first_file_path: Path | None = None
    has_filter_columns = True
    for row_index, row in enumerate(csv_rows(csv_path, csv_path.name, REQUIRED_COLUMNS)):
        yield from cursor.iter_entries_before(row_index)
        video = cursor.pop_video(row_index)
        if isinstance(row, LeftOut):
            yield row
            yield from _leave_out_files(video, _BAD_ROW_REASON)
            continue
        line, cells = row
        has_filter_columns = (
            has_filter_columns and not {"desirable_filtering", "shot_boundary_detection"} - cells.keys()
        )
        where = f"{csv_path.name}:{line} {cells['videoID'][:40]}"
        if video is None:
            yield LeftOut(where, "a row without a file on disk")
            continue
        first_file_path = first_file_path or video.shard / min(video.clips.values())
        if _check_download_url(video, cells["url"], csv_path):
            yield from _iter_row_entries(video, cells, where)
        else:
            yield LeftOut(where, _UNCHECKED_REASON)
            yield from _leave_out_files(video, _UNCHECKED_REASON)
    yield from cursor.iter_entries_before(None)

    if not has_filter_columns:
        yield Notice(
            f"{csv_path.name} has no column desirable_filtering or shot_boundary_detection, so that filter is not "
            "applied; the newer CSV files have both"
        )
    if first_file_path is not None and (height := _height_px(first_file_path)) and height < _MIN_HEIGHT_PX:
        yield Notice(
            f"{first_file_path.name} is {height} px high (video2dataset's default is 360): few faces will be large enough; "
            "download again with download_size: 720 or more in panda70m.yaml"
        )


class _ShardCursor:
    """Steps through the videos on disk together with the rows of the CSV file. Both are in ascending order of rows."""

    def __init__(self, entries: Iterator["_DownloadedVideo | Entry"]) -> None:
        self._entries = entries
        self._next_video: _DownloadedVideo | None = None
        """The video that has been read ahead, and has not been taken yet."""

    def iter_entries_before(self, row: int | None) -> Iterator[Entry]:
        """Advance to the first video at or after ``row``, or to the end for None, and yield the report entries passed.

        Videos that are passed without having been taken by :meth:`pop_video` are left out, because they have no row.
        """
        while self._next_video is None or row is None or self._next_video.row < row:
            if self._next_video is not None:
                yield from _leave_out_files(self._next_video, _NO_SUCH_ROW_REASON)
                self._next_video = None
            entry = next(self._entries, None)
            if entry is None:
                return
            if isinstance(entry, _DownloadedVideo):
                self._next_video = entry
            else:
                yield entry

    def pop_video(self, row: int) -> "_DownloadedVideo | None":
        """Take and return the video at the cursor if it belongs to ``row``. Otherwise return None."""
        if self._next_video is None or self._next_video.row != row:
            return None
        video = self._next_video
        self._next_video = None
        return video


def _leave_out_files(video: _DownloadedVideo | None, reason: str) -> Iterator[LeftOut]:
    """Yield a :class:`LeftOut` for each file of a video, or nothing if the video is None."""
    if video is not None:
        yield from (LeftOut(f"{video.shard.name}/{name}", reason) for name in video.clips.values())


def _iter_row_entries(video: _DownloadedVideo, cells: Mapping[str, str], row_description: str) -> Iterator[Entry]:
    """Yield the segments of one CSV row, and a :class:`LeftOut` for each of its segments and files that is not used."""
    try:
        row = _parse_row(cells)
    except ValueError:
        yield LeftOut(row_description, "a row whose lists cannot be read, or have different lengths")
        yield from _leave_out_files(video, _BAD_ROW_REASON)
        return
    for segment_index in range(len(row.spans)):
        if segment_index not in video.clips:
            yield LeftOut(f"{row_description} segment {segment_index}", "a segment without a file on disk")
    for segment_index, name in sorted(video.clips.items()):
        relative_path = f"{video.shard.name}/{name}"
        if segment_index >= len(row.spans):
            yield LeftOut(relative_path, "its row of the CSV file has fewer segments")
            continue

        # The dataset's filter says "desirable", or else gives its objection as a digit and a few words. ``shots`` has
        # one item for each shot of the segment. A segment passes a filter whose column is absent.
        desirable = row.desirable[segment_index] if row.desirable else "desirable"
        shots = row.shots[segment_index] if row.shots else None
        if desirable != "desirable":
            is_known_value = isinstance(desirable, str) and re.fullmatch(r"\d_\w{1,40}", desirable, re.ASCII)
            yield LeftOut(
                relative_path,
                f"desirable_filtering: {desirable if is_known_value else 'a value that the dataset does not have'}",
            )
        elif shots is not None and not (isinstance(shots, list) and len(shots) == 1):
            yield LeftOut(relative_path, "shot_boundary_detection: not a single shot")
        else:
            yield Clip(
                PANDA70M.name,
                name.removesuffix(".mp4"),
                str(video.shard / name),
                licence=PANDA70M.licence,
                single_shot=True if shots is not None else None,
                labels=label_text(
                    youtube=row.video_id,
                    span=row.spans[segment_index],
                    caption=row.captions[segment_index] if row.captions else None,
                    matching_score=row.scores[segment_index] if row.scores else None,
                ),
            )


def _parse_row(cells: Mapping[str, str]) -> _ParsedRow:
    """Parse the list literals in a row's cells.

    Raises:
        ValueError: If a cell is not a list, the lists differ in length, or a value cannot be stored in a segment's labels.
    """
    spans = list_literal(cells["timestamp"])

    def parse_optional_list(column: str) -> list[object] | None:
        if column not in cells:
            return None
        values = list_literal(cells[column])
        if len(values) != len(spans):
            raise ValueError(column)
        return values

    row = _ParsedRow(
        video_id=cells["videoID"],
        spans=spans,
        captions=parse_optional_list("caption"),
        scores=parse_optional_list("matching_score"),
        desirable=parse_optional_list("desirable_filtering"),
        shots=parse_optional_list("shot_boundary_detection"),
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
    """Return whether a value is a string that can be encoded as UTF-8. A literal can also spell an unpaired surrogate."""
    try:
        return isinstance(value, str) and value.encode() is not None
    except UnicodeEncodeError:
        return False


def _scan_root(root: Path) -> Generator[Entry, None, tuple[Path, list[Path]]]:
    """Find the CSV file and the shards in the dataset's folder, and yield entries that report everything else in it.

    Returns:
        The CSV file and the sorted shard folders, as the generator's return value.

    Raises:
        UserError: If the folder cannot be listed, or does not hold exactly one CSV file.
    """
    csv_paths: list[Path] = []
    shards: list[Path] = []
    ignored_counts: Counter[str] = Counter()
    try:
        with os.scandir(root) as scanned_entries:
            root_entries = sorted(scanned_entries, key=lambda entry: entry.name)
    except OSError as error:
        raise UserError(f"cannot list {root}: {error.strerror}; fix its permissions") from None

    for entry in root_entries:
        path = root / entry.name
        if path.suffix.lower() in VIDEO_SUFFIXES:
            yield LeftOut(shown(path, root), COMPANION if is_companion(entry.name) else _MISPLACED_REASON)
        elif entry.is_dir():
            if SHARD_PATTERN.fullmatch(entry.name):
                shards.append(path)
            else:
                yield LeftOut(f"{shown(path, root)}/", "a folder that is not a shard (five digits)")
        elif path.suffix.lower() == ".csv" and not is_companion(entry.name):
            csv_paths.append(path)
        else:
            ignored_counts[path.suffix.lower()] += 1
    yield from (Ignored(suffix, count) for suffix, count in sorted(ignored_counts.items()))
    if len(csv_paths) != 1:
        names = ", ".join(shown(path, root) for path in csv_paths[:5]) or "none"
        raise UserError(
            f"{root} must contain exactly one CSV file, the one that its videos were downloaded with (found: "
            f"{names}); expected: {PANDA70M.layout}"
        )
    return csv_paths[0], shards


def _scan_shards(root: Path, shards: list[Path]) -> Iterator[_DownloadedVideo | Entry]:
    """Yield the downloaded videos in ascending order of rows, and report entries for other files, one shard at a time."""
    for shard in shards:
        segments: list[tuple[int, int, str]] = []
        ignored_counts: Counter[str] = Counter()
        try:
            names = sorted(os.listdir(shard))  # noqa: PTH208 - only names: one object per file would cost more than all the rest
        except OSError as error:
            yield cannot_be_listed(shard, root, error)
            continue
        for name in names:
            match = VIDEO_NAME_PATTERN.fullmatch(name)
            suffix = os.path.splitext(name)[1].lower()  # noqa: PTH122
            if is_companion(name) and suffix in VIDEO_SUFFIXES:
                yield LeftOut(shown(shard / name, root), COMPANION)
            elif match and match[2] == shard.name:
                segments.append((int(match[1]), int(match[3]), name))
            elif suffix in VIDEO_SUFFIXES:
                yield LeftOut(shown(shard / name, root), _MISPLACED_REASON)
            else:
                ignored_counts[suffix] += 1
        yield from (Ignored(suffix, count) for suffix, count in sorted(ignored_counts.items()))
        for row, group in groupby(sorted(segments), key=lambda segment: segment[0]):
            yield _DownloadedVideo(row, shard, {segment: name for _, segment, name in group})


def _check_download_url(video: _DownloadedVideo, url: str, csv_path: Path) -> bool:
    """Check that a video's segments were downloaded from their row's ``url``. Otherwise only a number links files to rows.

    Returns:
        True if at least one ``.json`` file confirms the URL, and False if none states a URL.

    Raises:
        UserError: If a segment was downloaded from another URL.
    """
    has_url = False
    for name in video.clips.values():
        sidecar = (video.shard / name).with_suffix(".json")
        download_url = _read_download_url(sidecar)
        if download_url not in (None, url):
            raise UserError(
                f"{sidecar} was downloaded from {str(download_url)[:80]!a}, but row {video.row} of {csv_path.name} "
                f"says {url[:80]!a}: the videos were downloaded with another CSV file; use that one instead"
            )
        has_url = has_url or download_url is not None
    return has_url


def _read_download_url(sidecar: Path) -> object:
    """Return the URL in a segment's ``.json`` file, or None if the file is unreadable or has none.

    Only the beginning is read, because after the URL the file repeats the subtitles of the whole video.
    """
    try:
        with sidecar.open("rb") as file:
            url_match = _URL_FIELD_PATTERN.search(file.read(_HEAD_BYTES))
        return json.loads(url_match[1]) if url_match else None
    except OSError, ValueError:
        return None


def _height_px(path: Path) -> int | None:
    """Return a video's height in pixels, or None if the file is not a video, which curation will report.

    The file is opened in a separate process, like all footage, so that a decoder that crashes or hangs cannot take the
    command with it.
    """
    return next(map_in_subprocesses(_read_height_px, [str(path)], workers=1, deadline_s=_PROBE_DEADLINE_S))


def _read_height_px(path: str) -> int | None:
    """Open a video in this process and return its height in pixels, or None if it cannot be read."""
    import av  # This is slow to import, and is needed for only one file.

    from faceloom.video.containers import open_footage

    try:
        with open_footage(path) as container:
            return int(container.streams.video[0].codec_context.height)
    except av.FFmpegError, OSError, IndexError, ValueError:
        return None
