"""Find the video that a row of a video list names, and read its header.

A row names its video by a path, or by a YouTube id or link. An id is looked up among the files below the list's folder,
which may be whole videos, *sections* from ``yt-dlp --download-sections``, or segments that the download script of
TalkVid or CelebV-HQ has already extracted.
"""

import json
import math
import os
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, cached_property, lru_cache
from pathlib import Path, PurePosixPath
from typing import Any, cast

from faceloom.curation.manifest.folders.names import normalise_nfc
from faceloom.errors import UserError
from faceloom.ingest.lists.misplaced_files import MisplacedFileFinder
from faceloom.ingest.lists.notation import TIMECODE_PATTERN
from faceloom.ingest.names import YoutubeFile, choose_whole_videos, parse_youtube_id, parse_youtube_stem
from faceloom.ingest.tree import Tree, read_tree
from faceloom.runtime.subprocesses import SubprocessPool
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote
from faceloom.tables.cell_values import file_path
from faceloom.tables.json_rows import KEY_HEADING
from faceloom.tables.tables import BadCell, Row

_INFO_SUFFIX = ".info.json"
_DEADLINE_S = 60.0
"""How many seconds reading one header may take."""

DownloadedSection = tuple[float, float]
"""A section's ``(start, end)`` in seconds of the whole video. The end is infinite if none is stated."""
_TOLERANCE_S = 0.05
"""How many seconds a span may extend beyond a section, to allow for rounding."""


@dataclass(frozen=True)
class Header:
    """The timing information in a video's header. Values that it does not state are None.

    Attributes:
        timecode: The SMPTE timecode of the first frame.
    """

    duration_s: float | None = None
    fps: float | None = None
    timecode: str | None = None


class RowVideoFinder:
    """Finds the videos that the rows of one video list name.

    Args:
        folder: The list's folder. It is walked only when a video has to be looked up by id or by name.
        heading: The column that names the videos.

    Attributes:
        misplaced_finder: Looks for files that are not where their row says.
    """

    def __init__(self, folder: Path, heading: str) -> None:
        self._folder = folder
        self._heading = heading
        self.misplaced_finder = MisplacedFileFinder(folder, tries_parent=True)
        self._find_file = lru_cache(1024)(self.misplaced_finder.find)
        self._packed: dict[Path, str] = {}
        """Maps the path under which a video is listed to its real location where they differ, as in an archive."""
        self._cached_header = lru_cache(1024)(_read_header)
        self._cached_size = lru_cache(1024)(_read_size)
        self._cached_section = lru_cache(1024)(read_section)

    def resolve_clip(self, row: Row, t0_s: float, t1_s: float | None) -> tuple[Path, float, float | None]:
        """Find the file that holds a time span of a row's video.

        Returns:
            ``(path, start, end)``. The path is the one under which the file is listed, and :meth:`locate` gives its
            real location. The times are seconds within that file, and an end of None means the file's end.

        Raises:
            BadCell: If no file holds the span, or if the row is ambiguous.
        """
        if sections := self.list_sections(row):
            for file, section in sections.items():
                if span := shift_span(section, t0_s, t1_s):
                    return file, *span
            sections_text = ", ".join(f"{start:g} to {end:g} s" for start, end in sections.values())
            raise row.bad(self._heading, f"was downloaded only from {sections_text}; download this row's section, too")
        if path := self._find_whole_video(row):
            return path, t0_s, t1_s

        # There is no whole video, so look for a segment that a dataset's download script has already extracted.
        youtube_id = parse_youtube_id(row.text(self._heading))
        if not youtube_id:
            raise row.bad(self._heading, self.misplaced_finder.explain_absence())

        key = row.cells.get(KEY_HEADING)
        for path, youtube_file in self._files_by_id.get(youtube_id, ()):
            # TalkVid's script puts the times into a segment's name, and CelebV-HQ's names a segment after the row's key.
            if youtube_file.has_span(t0_s, t1_s) or path.stem == key:
                return path, 0.0, None
        raise row.bad(self._heading, "has no video; put or link it below the folder of the list, as YOUTUBE_ID.mp4")

    def list_sections(self, row: Row) -> dict[Path, DownloadedSection]:
        """Return the section that each file with the row's YouTube id holds, or {} unless all those files are sections.

        A row with a path gives {}, because its times already refer to that file.
        """
        youtube_id = parse_youtube_id(row.text(self._heading))
        files = self._list_whole_videos(youtube_id)
        info_paths = {
            file: path
            for file in files
            if normalise_nfc((path := file.with_suffix(_INFO_SUFFIX)).name) in self._annotation_names
        }
        sections = {file: section for file, path in info_paths.items() if (section := self._cached_section(path))}
        return sections if len(sections) == len(files) else {}

    def has_id(self, row: Row) -> bool:
        """Return whether the row names its video by a YouTube id or link."""
        return parse_youtube_id(row.text(self._heading)) is not None

    def is_found(self, row: Row) -> bool:
        """Return whether the row's whole video, or a section of it, was found."""
        try:
            return bool(self.list_sections(row) or self._find_whole_video(row))
        except BadCell:
            return False

    def get_missing_path(self, row: Row) -> Path | None:
        """Return the path that a row names if that file is missing, or None if it is found or named by a YouTube id.

        Raises:
            BadCell: If the cell is empty, invalid or ambiguous.
        """
        if self._find_whole_video(row) or parse_youtube_id(row.text(self._heading)):
            return None
        return row.read(self._heading, lambda text: file_path(text, self._folder))

    def locate(self, path: Path) -> str:
        """Return the real location of a file that :meth:`resolve_clip` returned."""
        return self._packed.get(path) or self._find_file(path) or str(path)

    def header(self, row: Row) -> Header:
        """Return the header of the row's video. All fields are None if it is remote, in an archive, missing or broken."""
        return self._cached_header(path) if (path := self._find_local_file(row)) else Header()

    def size(self, row: Row) -> tuple[float, float] | None:
        """Return the displayed ``(width, height)`` in pixels, or None for a remote, archived, missing or broken video."""
        return self._cached_size(path) if (path := self._find_local_file(row)) else None

    def is_out_of_reach(self, row: Row) -> bool:
        """Return whether the row's video was found, but is remote or in an archive, so that its header is not read."""
        return self.is_found(row) and self._find_local_file(row) is None

    def is_cropped(self, row: Row, path: Path) -> bool:
        """Return whether the row's file ``path`` was extracted by CelebV-HQ's script, which also crops it to the row's
        box.
        """
        return path.stem == row.cells.get(KEY_HEADING) and self._find_whole_video(row) is None

    def _find_local_file(self, row: Row) -> Path | None:
        """Return the real path of the row's video, or of its first section, or None unless that is a local file."""
        try:
            path = next(iter(self.list_sections(row)), None) or self._find_whole_video(row)
        except BadCell:
            return None
        return None if path is None or is_remote(real_path := location(self.locate(path))) else real_path

    def _find_whole_video(self, row: Row) -> Path | None:
        """Return the path under which the row's video is listed, or None if it is not found.

        Raises:
            BadCell: If the cell is empty or invalid, or if several files match it.
        """
        text = row.text(self._heading)
        if not text:
            raise row.bad(self._heading, "is empty; enter the video's path")
        youtube_id = parse_youtube_id(text)

        # The cell is a path, or a bare id. A bare id may also be the complete name of a file.
        if youtube_id in (None, text):
            path = row.read(self._heading, lambda text: file_path(text, self._folder))
            assert path is not None
            if not youtube_id:
                return path if row.read(self._heading, lambda _: self._find_file(path)) else None
            if self._is_remote_file(youtube_id, path) if is_remote(path) else os.path.isfile(path):  # noqa: PTH113
                return path
        matches = self._list_whole_videos(youtube_id)
        if len(matches) > 1:
            raise row.bad(self._heading, "is the YouTube id of several videos; keep one below the folder of the list")
        return matches[0] if matches else None

    def _is_remote_file(self, youtube_id: str, path: Path) -> bool:
        """Return whether a remote file has this YouTube id as its complete name.

        A list may name a million videos that are gone, so the folder's listing is used instead of a request where
        possible.
        """
        if self._tree is None or not self._tree.videos:
            return path.is_file()
        return not self._list_whole_videos(youtube_id) and youtube_id in self._annotation_keys

    def _list_whole_videos(self, youtube_id: str | None) -> list[Path]:
        """Return the files below the list's folder that a YouTube id stands for. There are none without an id."""
        return choose_whole_videos(self._files_by_id.get(youtube_id, ())) if youtube_id else []

    @cached_property
    def _tree(self) -> Tree | None:
        """The files below the list's folder, or None if it cannot be listed.

        Its annotations are the ``.info.json`` files, and the files whose complete name could be a YouTube id.
        """
        try:
            return read_tree(
                self._folder, annotation=lambda name: parse_youtube_id(name) == name or name.endswith(_INFO_SUFFIX)
            )
        except UserError:  # A web server need not list its files.
            return None

    @cached_property
    def _annotation_keys(self) -> frozenset[str]:
        """The relative paths of the ``.info.json`` files, and of the files whose complete name could be a YouTube id."""
        return frozenset(self._tree.annotations if self._tree else ())

    @cached_property
    def _annotation_names(self) -> frozenset[str]:
        """The file names in :attr:`_annotation_keys`, without their folders."""
        return frozenset(PurePosixPath(key).name for key in self._annotation_keys)

    @cached_property
    def _files_by_id(self) -> dict[str, list[tuple[Path, YoutubeFile]]]:
        """The videos and excerpts below the list's folder whose names have a YouTube id, by that id."""
        files_by_id = defaultdict(list)
        if (tree := self._tree) is None:
            return {}
        for key in tree.videos:
            if (file := parse_youtube_stem(PurePosixPath(key).stem)) is None:
                continue
            # A key is the relative path in composed Unicode (NFC), with an archive written as a folder. `renamed` has
            # the real path where that differs. If it differs by more than the Unicode form, the file is listed under
            # its key.
            relative_path = tree.renamed.get(key, key)
            path = self._folder / (relative_path if normalise_nfc(relative_path) == key else key)
            if normalise_nfc(relative_path) != key:
                self._packed[path] = tree.locate(key)
            files_by_id[file.youtube_id].append((path, file))
        return dict(files_by_id)


def _read_header(path: Path) -> Header:
    """Read a video's header in a subprocess. All fields are None if that fails."""
    from faceloom.video.files.header import read_header_times

    duration_s, fps, timecodes = _read_in_subprocess(read_header_times, path) or (None, None, [])
    return Header(duration_s, fps, next(filter(TIMECODE_PATTERN.fullmatch, timecodes), None))


def _read_size(path: Path) -> tuple[float, float] | None:
    """Read a video's displayed ``(width, height)`` in a subprocess, or return None if that fails."""
    from faceloom.video.files.header import read_display_size

    return _read_in_subprocess(read_display_size, path)


def _read_in_subprocess[T](read: Callable[[str], T | None], path: Path) -> T | None:
    """Call ``read`` on a file in a subprocess, and return None if the demuxer crashes or hangs.

    Curation will meet such a failure again, and record it.
    """
    (result,) = _get_subprocess_pool(read, os.getpid()).map([str(path.absolute())], 1, _DEADLINE_S)
    return cast("T | None", result)


@cache
def _get_subprocess_pool(read: Callable[[str], Any], _pid: int) -> SubprocessPool[str, Any]:
    """Return the subprocess pool that runs ``read``, which all lists share.

    The process id is part of the cache key, because a forked process must not use its parent's pool.
    """
    return SubprocessPool(read)


def read_section(info_path: Path) -> DownloadedSection | None:
    """Read the section from an ``.info.json``. Return None for a whole video, or if the file is missing or damaged.

    A file that ``yt-dlp --download-sections`` writes has the id of a whole video in its name, but holds only a
    *section* of it.
    """
    with suppress(FileNotFoundError, ValueError, TypeError, AttributeError):
        # Search the bytes first, because parsing the file's list of all formats takes longer.
        if b"section_" in (data := info_path.read_bytes()).replace(b"\0", b""):
            start, end = map(json.loads(data).get, ("section_start", "section_end"))
            return (float(start or 0), float(end or math.inf)) if start or end else None
    return None


def shift_span(section: DownloadedSection, t0_s: float, t1_s: float | None) -> tuple[float, float | None] | None:
    """Convert a span of the whole video to seconds within a section's file, or return None unless the section has all
    of it.

    An end of None stays None, and means the end of the file. The span ``(0, None)`` fits any section.
    """
    start, end = section
    if (t0_s, t1_s) == (0, None):
        return 0.0, None
    if t0_s < start - _TOLERANCE_S or t0_s >= end or (t1_s or 0) > end + _TOLERANCE_S:
        return None
    return max(0.0, round(t0_s - start, 6)), t1_s and round(t1_s - start, 6)
