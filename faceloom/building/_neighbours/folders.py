"""Finds and reads the files that bear a video's name. Each folder is listed once, and no video is opened."""

import os
import re
import stat
import unicodedata
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from pathlib import Path
from typing import TypeVar

from faceloom.curation.manifest._audio_files import UNMERGED
from faceloom.curation.manifest.adapters.tree import _files, _is_video, _remote_files, absolute, is_companion
from faceloom.storage.location import is_remote, location
from faceloom.storage.transfers import current, listing, read_bytes

T = TypeVar("T")

CAPTION, DETAILS = ".txt", ".info.json"
SUBTITLES = (".srt", ".vtt", ".ass", ".ssa", ".sbv", ".ttml", ".lrc", ".srv3", ".json3")
_ENDING = re.compile(
    rf"(?:\.txt|\.info\.json|(?:\.[a-z]{{2,3}}(?:-[\w-]+)?)?(?:{'|'.join(map(re.escape, SUBTITLES))}))$", re.IGNORECASE
)
_READERS = 16


class Folders:
    """The folders of the footage. Paths are text, as in a manifest.

    If ``footage`` is a folder, ``root`` is its path and ``others`` has the names of all files but videos, by their folder.
    Otherwise a folder is listed when it is first asked for, and ``unlisted`` has those that refuse.
    """

    def __init__(self, footage: Path) -> None:
        self.root = None if footage.is_file() else str(absolute(footage)).rstrip("/")
        self.others: dict[str, list[str]] = {}
        self.unlisted: set[str] = set()
        self._named: dict[str, dict[tuple[str, str], list[str]]] = {}
        if self.root is not None:
            walk = _remote_files if is_remote(footage) else _files
            found = defaultdict(list)
            for path in walk(absolute(footage), lambda _: False, []):
                folder, _, name = f"{self.root}/{path}".rpartition("/")
                found[folder].append(name)
            for folder, names in found.items():
                self._add(folder, names)

    def beside(self, video: str, kind: str) -> list[str]:
        """The files of a ``kind`` (``CAPTION``, ``DETAILS`` or ``".srt"``) with the video's name, the nearest name first."""
        folder, _, name = video.rpartition("/")
        if self.root is None and folder not in self._named:
            self._add(folder, self._names(folder))
        if not (named := self._named.get(folder)):
            return []
        stem = _composed(name.rpartition(".")[0])
        stems = dict.fromkeys((_composed(name), stem, UNMERGED.sub("", stem)))
        exact = [file for each in stems for file in named.get((each, kind), ())]
        return [f"{folder}/{file}" for file in exact or named.get((f"/{stem.casefold()}", kind), [])]

    def shown(self, path: str) -> str:
        """The path as a message names it."""
        short = path.rpartition("/")[2] if self.root is None else path.removeprefix(f"{self.root}/")
        return os.fsencode(short).decode("utf-8", "backslashreplace").replace("\n", "\\n")

    def _add(self, folder: str, names: Sequence[str]) -> None:
        videos = set(filter(_is_video, names))
        others = sorted((name for name in names if name not in videos and not is_companion(name)), reverse=True)
        named: dict[tuple[str, str], list[str]] = {}
        stems = {_composed(name.rpartition(".")[0]) for name in videos}
        for name in others:  # .txt comes before .TXT
            if ending := _ENDING.search(name):
                stem, kind = _composed(name[: ending.start()]), ending[0].lower()
                kind = kind if kind in (CAPTION, DETAILS) else SUBTITLES[0]
                named.setdefault((stem, kind), []).append(name)
                if stem not in stems:  # on Windows and macOS, a trainer finds it in any letter case
                    named.setdefault((f"/{stem.casefold()}", kind), []).append(name)
        self._named[folder] = named
        if self.root is not None and others:
            self.others[folder] = others[::-1]

    def _names(self, folder: str) -> list[str]:
        if folder.startswith(("http://", "https://")):  # a web server need not list its files
            return []
        try:
            if is_remote(where := location(f"{folder}/" if folder else ".")):
                return [entry["name"].rpartition("/")[2] for entry in listing(where) if entry["type"] == "file"]
            return os.listdir(where)  # noqa: PTH208 - only names are needed
        except FileNotFoundError:  # its videos fail in the ledger
            return []
        except OSError:
            self.unlisted.add(folder)
            return []


def read_small(path: str, most_bytes: int) -> bytes | None:
    """The bytes of a file; None, without reading it, if it has more than ``most_bytes``. Raises ``OSError``."""
    where = location(path)
    if is_remote(where):
        size = current().run(f"reading {where}", where.stat).st_size
        data = None if size > most_bytes else read_bytes(where, 0, size) if size else b""
    elif not stat.S_ISREG((status := where.stat()).st_mode):  # a pipe would wait forever
        raise OSError(0, "it is not a file")
    else:
        data = None if status.st_size > most_bytes else where.read_bytes()
    return data


def read_each(read: Callable[[str], T], paths: Sequence[str]) -> Iterator[tuple[str, T]]:
    """Each path with what ``read`` makes of it. Remote files are read side by side."""
    if not any("://" in path for path in paths):
        yield from zip(paths, map(read, paths), strict=True)
        return
    context = copy_context()  # it has the settings of the storage
    with ThreadPoolExecutor(_READERS) as readers:
        for at in range(0, len(paths), 64 * _READERS):
            some = paths[at : at + 64 * _READERS]
            yield from zip(some, readers.map(lambda path: context.copy().run(read, path), some), strict=True)


def _composed(name: str) -> str:
    return unicodedata.normalize("NFC", name)
