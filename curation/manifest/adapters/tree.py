"""Walks a dataset's folder once, and returns its videos by key, its annotation files, and a count of everything else."""

import os
import re
import unicodedata
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from faceloom.curation.manifest._audio_files import is_audio
from faceloom.curation.manifest.adapters.entries import Ignored, LeftOut
from faceloom.errors import UserError
from faceloom.host._counting import counting
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import _walk

# fmt: off
VIDEO_SUFFIXES = frozenset({
    ".264", ".265", ".266", ".360", ".3g2", ".3gp", ".3gp2", ".3gpp", ".asf", ".avc", ".avi", ".dif", ".divx", ".dv",
    ".dvr-ms", ".f4v", ".flv", ".gxf", ".h264", ".h265", ".h266", ".h26l", ".hevc", ".insv", ".ismv", ".ivf", ".m1v",
    ".m2p", ".m2t", ".m2ts", ".m2v", ".m4v", ".mj2", ".mjpeg", ".mjpg", ".mk3d", ".mkv", ".mod", ".mov", ".mp4", ".mp4v",
    ".mpe", ".mpeg", ".mpg", ".mqv", ".mts", ".mxf", ".nut", ".obu", ".ogm", ".ogv", ".qt", ".rm", ".rmvb", ".tod", ".tp",
    ".trp", ".ts", ".vob", ".vro", ".vvc", ".webm", ".wmv", ".wtv", ".y4m",
})
"""Of the containers that curation opens (``footage/containers.py``), as cameras, recorders and FFmpeg spell them."""
# fmt: on

YOUTUBE_NAME = re.compile(r"(?:.*[-\[])?([\w-]{11})\]?", re.ASCII | re.DOTALL)
"""``ID``, or as yt-dlp and youtube-dl name a video unless told otherwise: ``TITLE [ID]``, ``TITLE-ID``."""

COMPANION = "a companion of macOS beside the file itself (._NAME); it holds no pictures"
_SYSTEM_FOLDERS = frozenset(
    {"@eadir", ".@__thumb", "#recycle", "@recycle", "$recycle.bin", "#snapshot", "@recently-snapshot"}
    | {"__macosx", ".appledouble"}
)
_SYSTEM_FOLDER = "a folder in which a NAS, macOS or Windows keeps previews, deleted files or snapshots"


@dataclass(frozen=True)
class Tree:
    """The keys of a folder's videos and annotation files, each in order, and what was left out or ignored.

    A key is the path relative to the root, with ``/`` and in Unicode's composed form (NFC), so that a copy made on macOS
    keeps its keys. A folder may hold millions of files, so there is only one string for each.
    """

    root: Path
    videos: tuple[str, ...]
    annotations: tuple[str, ...]
    passed_over: tuple[LeftOut | Ignored, ...]
    renamed: Mapping[str, str]
    """The relative paths on disk of those keys that differ from them."""
    _audio: tuple[str, ...] = ()
    """The relative paths on disk of audio files. They are also counted as ignored."""

    def path(self, key: str) -> Path:
        """Where the file lies."""
        return self.root / self.renamed.get(key, key)


def absolute(path: Path) -> Path:
    """``path`` from the root and without ``..``. Links are not resolved."""
    return path if is_remote(path) else Path(os.path.normpath(path.absolute()))


def folder_of(root: Path) -> Path:
    """``root`` as an absolute path. Raises :class:`UserError` if it is not a folder."""
    root = absolute(root)
    # To answer is_dir, s3fs would list the whole folder.
    is_prefix = str(root).startswith(("s3://", "s3a://")) and root.exists() and not root.is_file()
    if not (is_prefix or root.is_dir()):
        state = "is not a folder" if root.exists() else "does not exist"
        raise UserError(f"{root} {state}; give --root the folder that holds the videos")
    return root


def read_tree(
    root: Path,
    annotation: Callable[[str], bool] = lambda _name: False,
    skip: Callable[[str], bool] = lambda _name: False,
) -> Tree:
    """Walk ``root``. No file is opened, and only folders and links cost more than reading their names.

    ``annotation`` says by the name of a file that is not a video whether the file is wanted. ``skip`` says which folders not
    to enter. What macOS, Windows and NAS boxes put beside people's files is left out by name. Links are followed. A
    folder that several paths lead to is listed once, under its own path if that is below ``root``. Of files with equal keys,
    only the first is listed. A URL is read in a single listing. Raises :class:`UserError` if ``root`` is not a folder.
    """
    root = folder_of(root)
    found: list[str] = []
    audio: list[str] = []
    ignored: Counter[str] = Counter()
    left_out: list[LeftOut] = []
    for path in counting((_remote_files if is_remote(root) else _files)(root, skip, left_out), None, "file"):
        name = path.rpartition("/")[2]
        if is_audio(name) and not is_companion(name) and _is_utf8(path):
            audio.append(path)
        if is_companion(name) and _is_video(name):
            left_out.append(LeftOut(_escaped(path), COMPANION))
        elif _is_video(name) or (annotation(name) and not is_companion(name)):
            found.append(path)
        else:
            ignored[PurePosixPath(name).suffix.lower()] += 1
    renamed: dict[str, str] = {}
    videos: list[str] = []
    annotations: list[str] = []
    last = None
    found.sort(key=lambda path: (unicodedata.normalize("NFC", path), path))
    for path in found:
        key = unicodedata.normalize("NFC", path)
        if not _is_utf8(path):
            left_out.append(LeftOut(_escaped(path), "its path is not UTF-8; rename the part that is escaped here"))
        elif key == last:
            left_out.append(LeftOut(path, "another file has the same name in another Unicode form; rename one of them"))
        else:
            last = key
            (videos if _is_video(key) else annotations).append(key)
            if key != path:
                renamed[key] = path
    counts = (Ignored(suffix, count) for suffix, count in sorted(ignored.items()))
    return Tree(root, tuple(videos), tuple(annotations), (*left_out, *counts), renamed, tuple(audio))


def shown(path: Path, root: Path) -> str:
    """The path relative to ``root``, with escapes for bytes that are not UTF-8, so that it can be printed."""
    return _escaped(path.relative_to(root).as_posix())


def is_companion(name: str) -> bool:
    """Whether the file holds what macOS knows of another one. It writes such files to disks that are not its own."""
    return name.startswith("._")


def cannot_be_listed(folder: Path, root: Path, error: OSError) -> LeftOut:
    """The entry for a folder that the file system refuses to list."""
    return LeftOut(shown(folder, root), f"cannot be listed, so its videos are missing ({error.strerror})")


def _files(root: Path, skip: Callable[[str], bool], left_out: list[LeftOut]) -> Iterator[str]:
    """Relative paths of everything but folders. Anything with a video's name counts as a file. Linked folders come last."""
    walked: set[tuple[int, int]] = set()
    folders, links = [""], deque[str]()
    while folders or links:
        folder = folders.pop() if folders else links.popleft()
        try:
            status = (root / folder).stat()
            if (status.st_dev, status.st_ino) in walked:
                continue
            walked.add((status.st_dev, status.st_ino))
            with os.scandir(root / folder) as listed:
                entries = sorted(listed, key=lambda entry: entry.name)
            for entry in entries:
                path = f"{folder}/{entry.name}" if folder else entry.name
                if _is_video(entry.name) or not entry.is_dir():
                    yield path
                elif _is_system_folder(entry.name):
                    left_out.append(LeftOut(f"{_escaped(path)}/", _SYSTEM_FOLDER))
                elif not skip(entry.name):
                    (links if entry.is_symlink() else folders).append(path)
        except OSError as error:
            left_out.append(cannot_be_listed(root / folder, root, error))


def _remote_files(root: Path, skip: Callable[[str], bool], left_out: list[LeftOut]) -> Iterator[str]:
    """Relative paths below a URL, from a single listing."""
    remote: Any = root
    above = remote.path.rstrip("/") + "/"
    of_system: set[str] = set()
    for key, _ in _walk(root):
        path = key.removeprefix(above)
        folders = path.split("/")[:-1]
        depth = next((depth for depth, folder in enumerate(folders, 1) if _is_system_folder(folder)), None)
        if depth is not None:
            of_system.add("/".join(folders[:depth]))
        elif not any(map(skip, folders)):
            yield path
    left_out.extend(LeftOut(f"{folder}/", _SYSTEM_FOLDER) for folder in sorted(of_system))


def _is_video(path: str) -> bool:
    """Whether the name is that of a video."""
    return PurePosixPath(path).suffix.lower() in VIDEO_SUFFIXES


def _is_system_folder(name: str) -> bool:
    return name.lower() in _SYSTEM_FOLDERS or name.startswith(".Trash")


def _escaped(path: str) -> str:
    return os.fsencode(path).decode("utf-8", "backslashreplace")


def _is_utf8(path: str) -> bool:
    """Whether the manifest can hold the path."""
    try:
        path.encode()
    except UnicodeEncodeError:
        return False
    return True
