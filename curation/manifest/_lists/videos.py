"""Finds the video of a row, by its path or its YouTube id, and reads what its header says about time."""

import os
import re
from collections import defaultdict
from dataclasses import dataclass
from functools import cached_property, lru_cache
from pathlib import Path, PurePosixPath

from faceloom.curation.manifest._lists.notation import TIMECODE
from faceloom.curation.manifest.adapters.tree import YOUTUBE_NAME, read_tree
from faceloom.errors import UserError
from faceloom.inputs._json_rows import KEY
from faceloom.inputs.cell_values import file_path
from faceloom.inputs.tables import BadCell, Row
from faceloom.storage.location import is_remote

_YOUTUBE = re.compile(
    r"([\w-]{11})|(?:https?://)?(?:\w+\.)?(?:youtu\.be/|youtube\.com/(?:watch\?(?:.*&)?v=|shorts/|embed/|live/))"
    r"([\w-]{11})(?:[?&#/].*)?",
    re.ASCII,
)
_SECTION = re.compile(r"([\w-]{11})_(?:\d+|NA)_(\d+\.\d{3})_(\d+\.\d{3})", re.ASCII)
"""How TalkVid's script names a clip: YouTube id, number, start and end."""


@dataclass(frozen=True)
class Header:
    """What a video's header says; None where it does not. ``timecode`` is that of the first frame."""

    duration_s: float | None = None
    fps: float | None = None
    timecode: str | None = None


class Videos:
    """The videos that the column ``heading`` of a list in ``folder`` names. The folder is walked only to look up an id."""

    def __init__(self, folder: Path, heading: str) -> None:
        self._folder = folder
        self._heading = heading
        self._header = lru_cache(1024)(_read_header)
        self._size = lru_cache(1024)(_read_size)

    def clip(self, row: Row, t0_s: float, t1_s: float | None) -> tuple[Path, float, float | None]:
        """The file that holds this span of the row's video, and the span in that file. Raises :class:`BadCell`."""
        if path := self._whole(row):
            return path, t0_s, t1_s
        youtube = _youtube_id(row.text(self._heading))
        if not youtube:
            raise row.bad(self._heading, "does not exist; paths are relative to the folder of the list")
        for path in self._named.get(f"{youtube}/", ()):
            start, end = map(float, path.stem.split("_")[-2:])
            if t1_s is not None and max(abs(start - t0_s), abs(end - t1_s)) < 0.002:
                return path, 0.0, None
        key = str(row.cells.get(KEY))  # CelebV-HQ's script names a clip after its key
        if key.startswith(youtube) and key in self._named:
            return self._named[key][0], 0.0, None
        raise row.bad(self._heading, "has no video; put or link it below the folder of the list, as YOUTUBE_ID.mp4")

    def header(self, row: Row) -> Header:
        """The header of the row's video. It is empty if that is remote, missing or broken."""
        try:
            path = self._whole(row)
        except BadCell:
            return Header()
        return self._header(path) if path and not is_remote(path) else Header()

    def size(self, row: Row) -> tuple[float, float] | None:
        """Width and height of the row's video in px, as it is shown; None if it is remote, missing or broken."""
        try:
            path = self._whole(row)
        except BadCell:
            return None
        return self._size(path) if path and not is_remote(path) else None

    def is_cropped(self, row: Row, path: Path) -> bool:
        """Whether ``path``, which :meth:`clip` gave, was cut by CelebV-HQ's script. That also crops it to the box."""
        return path.stem == row.cells.get(KEY) and self._whole(row) is None

    def _whole(self, row: Row) -> Path | None:
        text = row.text(self._heading)
        if not text:
            raise row.bad(self._heading, "is empty; name the file")
        youtube = _youtube_id(text)
        if youtube in (None, text):
            path = row.read(self._heading, lambda text: file_path(text, self._folder))
            assert path is not None
            if not youtube:
                return path if is_remote(path) or os.path.exists(path) else None  # noqa: PTH110 - raises nothing
            if (youtube not in self._named and path.is_file()) if is_remote(path) else os.path.isfile(path):  # noqa: PTH113
                return path
        found = self._named.get(youtube or "", [])
        if len(found) > 1:
            raise row.bad(self._heading, "is the YouTube id of several videos; keep one below the folder of the list")
        return found[0] if found else None

    @cached_property
    def _named(self) -> dict[str, list[Path]]:
        """The videos by name and by YouTube id. Sections of a video are under its id with a slash."""
        named = defaultdict(list)
        try:
            tree = read_tree(self._folder)
        except UserError:  # a web server need not list its files
            return {}
        for key in tree.videos:
            stem = PurePosixPath(key).stem
            whole, section = YOUTUBE_NAME.fullmatch(stem), _SECTION.fullmatch(stem)
            for name in {f"{section[1]}/"} if section else {stem, whole[1] if whole else stem}:
                named[name].append(self._folder / tree.renamed.get(key, key))
        return dict(named)


def _youtube_id(text: str) -> str | None:
    found = _YOUTUBE.fullmatch(text)
    return (found[1] or found[2]) if found else None


def _read_size(path: Path) -> tuple[float, float] | None:
    import av

    from faceloom.curation.footage.containers import open_footage

    try:
        if not path.is_file():
            return None
        with open_footage(str(path)) as container:
            stream = container.streams.video[0]
            frame = next(container.decode(stream))  # only a frame tells its rotation
            width, height = frame.width * float(stream.sample_aspect_ratio or 1), frame.height
            return (height, width) if round(frame.rotation / 90) % 2 else (width, height)
    except (av.FFmpegError, OSError, ValueError, IndexError, StopIteration):
        return None


def _read_header(path: Path) -> Header:
    import av

    from faceloom.curation.footage.containers import open_footage

    try:
        if not path.is_file():  # opening a pipe would wait forever
            return Header()
        with open_footage(str(path)) as container:
            rate = container.streams.video[0].guessed_rate
            tags = [container.metadata, *(stream.metadata for stream in container.streams)]
            timecodes = (value for each in tags for key, value in each.items() if key.lower() == "timecode")
            return Header(
                container.duration / av.time_base if container.duration else None,
                float(rate) if rate else None,
                next(filter(TIMECODE.fullmatch, timecodes), None),
            )
    except (av.FFmpegError, OSError, ValueError, IndexError):
        return Header()
