"""What the server and the processes that open footage tell each other. Nothing heavy is imported here."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from faceloom.storage._remote_files import get_entry_version, list_entries
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import current

MAX_STRETCH_VIDEO_S = 20.0
"""Of the video of a stretch."""

OverlaySignal = Literal["landmarks", "control", "flow"]
Kind = OverlaySignal | Literal["video", "still", "portrait", "small", "large", "footage", "scene"]
FileVersion = tuple[object, ...] | None


@dataclass(frozen=True)
class MediaItem:
    """A kept sample or, with times, a stretch or a lane. ``part`` is the fragment of the ledger that has ``clip_id``.

    With times, ``clip_id`` names the row that holds the stretch or lane, and they count from the source's first frame.
    ``face`` is x0, y0, x1 and y1 as shares of the frame. ``file`` names the picture of a still that was cut from that row.
    """

    part: int
    clip_id: str
    t0_s: float | None = None
    t1_s: float | None = None
    face: tuple[float, float, float, float] | None = None
    file: str | None = None


@dataclass(frozen=True)
class MediaRequest:
    """Asks for one ``kind`` of file. New files go into the empty ``folder``."""

    dataset: Path
    export: Path | None
    kind: Kind
    item: MediaItem
    folder: Path


@dataclass(frozen=True)
class MediaFile:
    """The result of a job: a file in its folder, or one of the export. It depends on these ``versions`` of other files."""

    path: Path
    versions: Mapping[Path, FileVersion]

    def is_current(self) -> bool:
        """Whether the file is still there, and would be made in the same way now."""
        return self.path.is_file() and all(
            read_file_version(path) == version for path, version in self.versions.items()
        )


def read_file_version(path: Path) -> FileVersion:
    """What changes with a file, or with the names in a folder; None if there is none."""
    if is_remote(path):
        return _ask_version(path)
    try:
        status = path.stat()
    except (OSError, ValueError):
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _ask_version(path: Any) -> FileVersion:
    """Raises ``OSError`` if the storage fails, since a takedown must not go unnoticed. Only files have a suffix here."""
    if not path.suffix:
        return tuple(sorted(list_entries(path))) or None
    try:
        return get_entry_version(current().run(f"reading {path}", lambda: path.fs.info(path.path)))
    except FileNotFoundError:
        return None
