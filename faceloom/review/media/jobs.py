"""The messages between the review's server and the worker processes that open footage. Nothing heavy is imported here."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from faceloom.storage.remote_files import get_entry_version, list_entries
from faceloom.storage.transfers import current
from faceloom.storage.urls import is_remote

MAX_STRETCH_VIDEO_S = 20.0
"""The maximum duration of the preview of a time span in a source. A longer time span is shown by its middle."""

OverlaySignal = Literal["landmarks", "control", "flow"]
"""What can be drawn over a sample: its landmarks, its control drawing, or its optical flow mask."""
Kind = OverlaySignal | Literal["video", "still", "portrait", "small", "large", "footage", "scene"]
"""The kinds of file that a worker can make.

- An overlay's name: a sample's video with that overlay.
- ``video``: the video of a sample or of a time span.
- ``still``: a thumbnail of that video.
- ``portrait``: a square image of a face.
- ``small``, ``large``: the image of a still, or of a rejected photo or frame.
- ``footage``: a larger and smoother video of a time span, as the trim editor needs it.
- ``scene``: JSON that describes that video.
"""
FileVersion = tuple[object, ...] | None
"""A value that changes when a file does, or None for a missing file."""


@dataclass(frozen=True)
class MediaItem:
    """Something that the page can show: a kept sample, a time span such as a stretch or a face track, a still, or a photo.

    Attributes:
        block: The number of the block whose ledger file has the row ``clip_id``.
        clip_id: The id of the sample, or of the ledger row that holds the time span, still or photo.
        t0_s: The start of the time span, in seconds from the source's first frame. None for a sample or a whole row.
        t1_s: The end of the time span.
        face: The face box as x0, y0, x1 and y1, in fractions of the frame.
        file: The file name of a still that was extracted from the ledger row.
    """

    block: int
    clip_id: str
    t0_s: float | None = None
    t1_s: float | None = None
    face: tuple[float, float, float, float] | None = None
    file: str | None = None


@dataclass(frozen=True)
class MediaRequest:
    """A request to a worker to make one kind of file for an item.

    Attributes:
        export: The dataset's folder of clips for another trainer, if it has one.
        folder: An empty folder for the files that the worker writes.
    """

    dataset: Path
    export: Path | None
    kind: Kind
    item: MediaItem
    folder: Path


@dataclass(frozen=True)
class MediaFile:
    """The result of a :class:`MediaRequest`.

    Attributes:
        path: A file in the request's folder, or a file of the export.
        versions: The versions of the files and folders on which the result depends.
    """

    path: Path
    versions: Mapping[Path, FileVersion]

    def is_current(self) -> bool:
        """Return whether the file still exists, and nothing in :attr:`versions` has changed."""
        return self.path.is_file() and all(
            read_file_version(path) == version for path, version in self.versions.items()
        )


def read_file_version(path: Path) -> FileVersion:
    """Return a value that changes with a file or with the names in a folder, or None if the path does not exist."""
    if is_remote(path):
        return _read_remote_version(path)
    try:
        stat = path.stat()
    except OSError, ValueError:
        return None
    return stat.st_ino, stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns


def _read_remote_version(path: Any) -> FileVersion:
    """Return the version of a remote file or the sorted names in a remote folder, or None if it is missing.

    A path without a suffix is taken to be a folder.

    Raises:
        OSError: If the storage fails. That is not ignored, because a takedown must not go unnoticed.
    """
    if not path.suffix:
        return tuple(sorted(list_entries(path))) or None
    try:
        return get_entry_version(current().run(f"reading {path}", lambda: path.fs.info(path.path)))
    except FileNotFoundError:
        return None
