"""Finds the video of a row, by its path or its YouTube id, and reads what its header says about time."""

import os
import re
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, cached_property, lru_cache
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar, cast

from faceloom.curation.manifest._finding.names import normalise_nfc
from faceloom.curation.manifest._lists.elsewhere import MisplacedFileFinder
from faceloom.curation.manifest._lists.notation import TIMECODE_PATTERN
from faceloom.curation.manifest._lists.sections import DownloadedSection, read_section, shift_span
from faceloom.curation.manifest.adapters.tree import YOUTUBE_NAME, Tree, read_tree
from faceloom.errors import UserError
from faceloom.inputs._json_rows import KEY_HEADING
from faceloom.inputs.cell_values import file_path
from faceloom.inputs.tables import BadCell, Row
from faceloom.runtime.subprocesses import _SubprocessPool
from faceloom.storage.location import is_remote, location

_YOUTUBE = re.compile(
    r"([\w-]{11})|(?:https?://)?(?:\w+\.)?(?:youtu\.be/|youtube\.com/(?:watch\?(?:.*&)?v=|shorts/|embed/|live/))"
    r"([\w-]{11})(?:[?&#/].*)?",
    re.ASCII,
)
_SECTION = re.compile(r"([\w-]{11})_(?:\d+|NA)_(\d+\.\d{3})_(\d+\.\d{3})", re.ASCII)
"""How TalkVid's script names a clip: YouTube id, number, start and end."""
_DETAILS = ".info.json"
_DEADLINE_S = 60.0
_T = TypeVar("_T")


@dataclass(frozen=True)
class Header:
    """What a video's header says; None where it does not. ``timecode`` is that of the first frame."""

    duration_s: float | None = None
    fps: float | None = None
    timecode: str | None = None


class RowVideoFinder:
    """The videos that the column ``heading`` of a list in ``folder`` names. The folder is walked only to look up an id."""

    def __init__(self, folder: Path, heading: str) -> None:
        self._folder = folder
        self._heading = heading
        self.elsewhere = MisplacedFileFinder(folder, tries_parent=True)
        self._find = lru_cache(1024)(self.elsewhere.find)
        self._packed: dict[Path, str] = {}
        self._header = lru_cache(1024)(_header_of)
        self._size = lru_cache(1024)(_size_of)
        self._section = lru_cache(1024)(read_section)

    def resolve_clip(self, row: Row, t0_s: float, t1_s: float | None) -> tuple[Path, float, float | None]:
        """The file with this span of the row's video, as the row names it, and the span in it. Raises :class:`BadCell`."""
        if sections := self.list_sections(row):
            for file, section in sections.items():
                if span := shift_span(section, t0_s, t1_s):
                    return file, *span
            have = ", ".join(f"{start:g} to {end:g} s" for start, end in sections.values())
            raise row.bad(self._heading, f"was downloaded only from {have}; download this row's section, too")
        if path := self._find_whole_video(row):
            return path, t0_s, t1_s
        youtube = _youtube_id(row.text(self._heading))
        if not youtube:
            raise row.bad(self._heading, self.elsewhere.explain_absence())
        for path in self._videos_by_name.get(f"{youtube}/", ()):
            start, end = map(float, path.stem.split("_")[-2:])
            if t1_s is not None and max(abs(start - t0_s), abs(end - t1_s)) < 0.002:
                return path, 0.0, None
        key = str(row.cells.get(KEY_HEADING))  # CelebV-HQ's script names a clip after its key
        if key.startswith(youtube) and key in self._videos_by_name:
            return self._videos_by_name[key][0], 0.0, None
        raise row.bad(self._heading, "has no video; put or link it below the folder of the list, as YOUTUBE_ID.mp4")

    def list_sections(self, row: Row) -> dict[Path, DownloadedSection]:
        """The files with the row's YouTube id, if all are sections of it. A row with a path has the file's own times."""
        youtube = _youtube_id(row.text(self._heading))
        files = self._videos_by_name.get(youtube, []) if youtube else []
        details = {
            file: path
            for file in files
            if normalise_nfc((path := file.with_suffix(_DETAILS)).name) in self._annotations
        }
        sections = {file: section for file, path in details.items() if (section := self._section(path))}
        return sections if len(sections) == len(files) else {}

    def has_id(self, row: Row) -> bool:
        """Whether the row names its video by a YouTube id."""
        return _youtube_id(row.text(self._heading)) is not None

    def is_found(self, row: Row) -> bool:
        """Whether the row's video, or a section of it, is there."""
        try:
            return bool(self.list_sections(row) or self._find_whole_video(row))
        except BadCell:
            return False

    def get_missing_path(self, row: Row) -> Path | None:
        """The file that the row names, if that is missing. None for a YouTube id. Raises :class:`BadCell`."""
        if self._find_whole_video(row) or _youtube_id(row.text(self._heading)):
            return None
        return row.read(self._heading, lambda text: file_path(text, self._folder))

    def locate(self, path: Path) -> str:
        """Where the file lies that :meth:`resolve_clip` gave."""
        return self._packed.get(path) or self._find(path) or str(path)

    def header(self, row: Row) -> Header:
        """The header of the row's video. It is empty if that is remote, missing or broken."""
        return self._header(path) if (path := self._find_local_file(row)) else Header()

    def size(self, row: Row) -> tuple[float, float] | None:
        """Width and height of the row's video in px, as it is shown; None if it is remote, missing or broken."""
        return self._size(path) if (path := self._find_local_file(row)) else None

    def is_cropped(self, row: Row, path: Path) -> bool:
        """Whether ``path``, which :meth:`resolve_clip` gave, was cut by CelebV-HQ's script. That also crops it to the box."""
        return path.stem == row.cells.get(KEY_HEADING) and self._find_whole_video(row) is None

    def _find_local_file(self, row: Row) -> Path | None:
        try:
            path = next(iter(self.list_sections(row)), None) or self._find_whole_video(row)
        except BadCell:
            return None
        return None if path is None or is_remote(found := location(self.locate(path))) else found

    def _find_whole_video(self, row: Row) -> Path | None:
        text = row.text(self._heading)
        if not text:
            raise row.bad(self._heading, "is empty; name the file")
        youtube = _youtube_id(text)
        if youtube in (None, text):
            path = row.read(self._heading, lambda text: file_path(text, self._folder))
            assert path is not None
            if not youtube:
                return path if row.read(self._heading, lambda _: self._find(path)) else None
            if self._is_remote_file(youtube, path) if is_remote(path) else os.path.isfile(path):  # noqa: PTH113
                return path
        found = self._videos_by_name.get(youtube or "", [])
        if len(found) > 1:
            raise row.bad(self._heading, "is the YouTube id of several videos; keep one below the folder of the list")
        return found[0] if found else None

    def _is_remote_file(self, youtube: str, path: Path) -> bool:
        """Whether a file has this id as its whole name. A list may name a million videos that are gone, so avoid asking."""
        if self._tree is None or not self._tree.videos:
            return path.is_file()
        return youtube not in self._videos_by_name and youtube in self._bare_ids

    @cached_property
    def _tree(self) -> Tree | None:
        try:
            return read_tree(self._folder, annotation=lambda name: _youtube_id(name) == name or name.endswith(_DETAILS))
        except UserError:  # a web server need not list its files
            return None

    @cached_property
    def _bare_ids(self) -> frozenset[str]:
        return frozenset(self._tree.annotations if self._tree else ())

    @cached_property
    def _annotations(self) -> frozenset[str]:
        return frozenset(PurePosixPath(key).name for key in self._bare_ids)

    @cached_property
    def _videos_by_name(self) -> dict[str, list[Path]]:
        """The videos by name and by YouTube id. Sections of a video are under its id with a slash."""
        named = defaultdict(list)
        if (tree := self._tree) is None:
            return {}
        for key in tree.videos:
            stem = PurePosixPath(key).stem
            whole = YOUTUBE_NAME.fullmatch(stem)
            section = _SECTION.fullmatch(stem)
            relative = tree.renamed.get(key, key)
            path = self._folder / (relative if normalise_nfc(relative) == key else key)
            if normalise_nfc(relative) != key:
                self._packed[path] = tree._locate(key)
            for name in {f"{section[1]}/"} if section else {stem, whole[1] if whole else stem}:
                named[name].append(path)
        return dict(named)


def _youtube_id(text: str) -> str | None:
    found = _YOUTUBE.fullmatch(text)
    return (found[1] or found[2]) if found else None


def _header_of(path: Path) -> Header:
    from faceloom.curation.footage._header import read_header_times

    duration_s, fps, timecodes = _apart(read_header_times, path) or (None, None, [])
    return Header(duration_s, fps, next(filter(TIMECODE_PATTERN.fullmatch, timecodes), None))


def _size_of(path: Path) -> tuple[float, float] | None:
    from faceloom.curation.footage._header import read_display_size

    return _apart(read_display_size, path)


def _apart(read: Callable[[str], _T | None], path: Path) -> _T | None:
    """None if the file crashes the demuxer or hangs. Curation will meet that again, and record it."""
    (found,) = _pool(read, os.getpid()).map([str(path.absolute())], 1, _DEADLINE_S)
    return cast("_T | None", found)


@cache
def _pool(read: Callable[[str], Any], _process: int) -> _SubprocessPool[str, Any]:
    """One for all lists. A forked process must not share it."""
    return _SubprocessPool(read)
