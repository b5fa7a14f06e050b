"""Finds and reads the files that bear a video's name. Each folder is listed once, and no video is opened."""

import re
import stat
from bisect import bisect_left
from collections.abc import Sequence
from pathlib import Path

from faceloom.building._neighbours.corpora import DetectedCorpus, find_corpora
from faceloom.curation.footage._composite.names import split_fps_suffix
from faceloom.curation.manifest._audio_files import UNMERGED_SUFFIX_PATTERN
from faceloom.curation.manifest._finding.archives import is_read_as_folder
from faceloom.curation.manifest._finding.names import escape_non_utf8, is_companion, is_video, normalise_nfc
from faceloom.curation.manifest._finding.walking import walk_footage
from faceloom.curation.manifest._listing import ListingConfig
from faceloom.curation.manifest._survey import get_listing_cache
from faceloom.curation.manifest.adapters.tree import absolute
from faceloom.storage.location import is_remote, location
from faceloom.storage.transfers import current, read_bytes

CAPTION = ".txt"
INFO_JSON_SUFFIX = ".info.json"
SUBTITLE_SUFFIXES = (".srt", ".vtt", ".ass", ".ssa", ".sbv", ".ttml", ".lrc", ".srv3", ".json3")
_ENDING = re.compile(
    rf"(?:\.txt|\.info\.json|(?:\.[a-z]{{2,3}}(?:-[\w-]+)?)?(?:{'|'.join(map(re.escape, SUBTITLE_SUFFIXES))}))$",
    re.IGNORECASE,
)
_CHAPTER_NUMBER, _ID = re.compile(r" - [0-9]{3,} "), re.compile(r" \[[^\[\]]+\]$")
"""yt-dlp names a chapter of ``TITLE [ID]`` as ``TITLE - 001 CHAPTER [ID]``."""
_OF_VIDEO2DATASET = re.compile(r"[0-9]{5,}(?:_[0-9]+)?\.json")
"""By name, since the .json files of other datasets are large annotations."""


class FootageFolders:
    """The folders of the footage. Paths are text, as in a manifest.

    If ``footage`` is a folder or an archive, ``root`` is its path and ``others`` has the names of all files but videos,
    by their folder. Otherwise a folder is listed when it is first asked for, and ``unlisted`` has those that refuse.
    """

    def __init__(self, footage: Path, listing: ListingConfig) -> None:
        self.survey = get_listing_cache()
        self.listing = listing
        self.root: str | None = None
        self.others: dict[str, list[str]] = {}
        self.unlisted: set[str] = set()
        self.corpora: list[DetectedCorpus] = []
        self._named: dict[str, dict[tuple[str, str], list[str]]] = {}
        self._listed: dict[str, Sequence[str]] = {}
        self._usual: dict[str, list[str]] = {}
        """The sorted names that are just a video's stem and a kind. In ``_named``, millions would take gigabytes."""
        if not (is_file := footage.is_file()) or is_read_as_folder(footage, listing):
            contents = walk_footage(self.survey, f"{absolute(footage)}{'!' * is_file}", listing)
            self.root = contents.root
            self.corpora = find_corpora(contents.places)
            for folder, place in contents.places.items():
                self._add(folder, place.names)

    def find_sidecars(self, video: str, kind: str) -> list[str]:
        """The files of a ``kind`` (``CAPTION``, ``DETAILS`` or ``".srt"``) with the video's name, the nearest name first."""
        if self.root is not None and not self.others:
            return []
        folder, name, stem = split_video_path(video)
        if self.root is None and folder not in self._named:
            self._add(folder, self._names(folder))
        named = self._named.get(folder, {})
        usual = self._usual.get(folder, [])
        if not named and not usual:
            return []

        def find(stem: str) -> list[str]:
            files, at = named.get((stem, kind), []), bisect_left(usual, file := stem + kind)
            return sorted([file, *files], reverse=True) if usual[at : at + 1] == [file] else files

        exact = [
            file for each in dict.fromkeys((name, stem, UNMERGED_SUFFIX_PATTERN.sub("", stem))) for file in find(each)
        ]
        files = exact or named.get((f"/{stem.casefold()}", kind), [])
        if not files and kind == INFO_JSON_SUFFIX and (video_id := _ID.search(stem)):
            # Ids such as "video" are not unique, so the title must agree, too.
            titles = (stem[: mark.start()] for mark in _CHAPTER_NUMBER.finditer(stem))
            files = [file for title in titles for file in find(title + video_id[0])]
        return [f"{folder}/{file}" for file in files]

    def list_names(self, folder: str) -> Sequence[str]:
        """The files of a folder that :meth:`find_sidecars` has looked into, unless all are videos."""
        return self._listed.get(folder, ())

    def format_path(self, path: str) -> str:
        """The path as a message names it."""
        short = path.rpartition("/")[2] if self.root is None else path.removeprefix(f"{self.root}/")
        return escape_non_utf8(short).replace("\n", "\\n")

    def _add(self, folder: str, names: Sequence[str]) -> None:
        videos = set(filter(is_video, names))
        others = sorted((name for name in names if name not in videos and not is_companion(name)), reverse=True)
        named: dict[tuple[str, str], list[str]] = {}
        usual = []
        stems = {normalise_nfc(name.rpartition(".")[0]) for name in (videos if others else ())}
        for name in others:  # .txt comes before .TXT
            if ending := _ENDING.search(name):
                stem = normalise_nfc(name[: ending.start()])
                kind = ending[0].lower()
                kind = kind if kind in (CAPTION, INFO_JSON_SUFFIX) else SUBTITLE_SUFFIXES[0]
                if stem in stems and name == stem + kind:
                    usual.append(name)
                else:
                    named.setdefault((stem, kind), []).append(name)
                if stem not in stems:  # on Windows and macOS, a trainer finds it in any letter case
                    named.setdefault((f"/{stem.casefold()}", kind), []).append(name)
        detailed = {name for name in usual if name.endswith(INFO_JSON_SUFFIX)}
        for name in filter(_OF_VIDEO2DATASET.fullmatch, others if self.listing.all_shapes else ()):
            if (stem := name.removesuffix(".json")) + INFO_JSON_SUFFIX not in detailed:
                named.setdefault((stem, INFO_JSON_SUFFIX), [name])
        self._named[folder], self._usual[folder] = named, usual[::-1]
        if others:
            self._listed[folder] = names
        if self.root is not None and others:
            self.others[folder] = others[::-1]

    def _names(self, folder: str) -> list[str]:
        if listed := self.survey.list_folder(folder):
            return listed.names
        if not folder.startswith(("http://", "https://")):  # a web server need not list its files
            self.unlisted.add(folder)
        return []


def split_video_path(path: str) -> tuple[str, str, str]:
    """A video's folder, and its composed name and stem. Numbered frames go by the name of their folder."""
    folder, _, name = path.rpartition("/")
    if split_fps_suffix(name):
        folder, _, name = folder.rpartition("/")
        return folder, normalise_nfc(name), normalise_nfc(name)
    return folder, normalise_nfc(name), normalise_nfc(name.rpartition(".")[0] or name)


def read_small_file(path: str, most_bytes: int) -> bytes | None:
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
