"""Finds and reads the files that bear a video's name. Each folder is listed once, and no video is opened."""

import os
import re
import stat
import unicodedata
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from faceloom.curation.manifest._audio_files import UNMERGED
from faceloom.curation.manifest.adapters.tree import (
    _files,
    _is_system_folder,
    _is_video,
    absolute,
    is_companion,
)
from faceloom.host._counting import counting
from faceloom.shards._format.versions import etag_of
from faceloom.storage.location import is_remote, location
from faceloom.storage.transfers import _walk, current, listing, read_bytes

CAPTION, DETAILS = ".txt", ".info.json"
SUBTITLES = (".srt", ".vtt", ".ass", ".ssa", ".sbv", ".ttml", ".lrc", ".srv3", ".json3")
_ENDING = re.compile(
    rf"(?:\.txt|\.info\.json|(?:\.[a-z]{{2,3}}(?:-[\w-]+)?)?(?:{'|'.join(map(re.escape, SUBTITLES))}))$", re.IGNORECASE
)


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
        self._etags: dict[str, str | None] = {}
        if self.root is not None:
            found = defaultdict(list)
            for path in (
                self._list_remote(footage) if is_remote(footage) else _files(absolute(footage), lambda _: False, [])
            ):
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

    def version(self, path: str) -> str | None:
        """A text that changes with a file of :meth:`beside`, without a request; None if there is none."""
        if "://" in path:
            return self._etags.get(path)
        try:
            status = os.stat(path)  # noqa: PTH116 - a Path costs more than the call
        except OSError:
            return None
        return f"{status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"

    def _list_remote(self, footage: Any) -> Iterator[str]:
        """The relative paths below the remote ``footage``, from one listing."""
        above = footage.path.rstrip("/") + "/"
        for key, entry in counting(_walk(footage), None, "file"):
            if not any(map(_is_system_folder, (path := key.removeprefix(above)).split("/")[:-1])):
                if _ENDING.search(path):
                    self._etags[f"{self.root}/{path}"] = etag_of(entry)
                yield path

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
                files = {each["name"].rpartition("/")[2]: each for each in listing(where) if each["type"] == "file"}
                self._etags |= {
                    f"{folder}/{name}": etag_of(each) for name, each in files.items() if _ENDING.search(name)
                }
                return list(files)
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


def _composed(name: str) -> str:
    return unicodedata.normalize("NFC", name)
