"""Finds the file of a row that is not where the row says: one folder up, in an archive, or by its name alone."""

import os
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from faceloom.curation.footage._composite.names import split_fps_suffix
from faceloom.curation.manifest._audio_files import is_audio
from faceloom.curation.manifest._finding.archives import unpack_path
from faceloom.curation.manifest._finding.contents import FolderContents
from faceloom.curation.manifest._finding.names import is_video, normalise_nfc
from faceloom.curation.manifest._finding.walking import walk_footage
from faceloom.curation.manifest._listing import ALL_SHAPES_ADVICE, FRAMES_FPS_ADVICE
from faceloom.curation.manifest._survey import MISSING_SIZE, FolderListing, get_listing_cache
from faceloom.curation.manifest.adapters.entries import Entry, Notice
from faceloom.curation.manifest.adapters.tree import absolute
from faceloom.storage._archives.names import is_archive, split_member_path
from faceloom.storage.location import _is_url, location

_TABLE_FOLDER_PATTERN = re.compile(
    r"(?:.*[_-])?(?:csvs?|annotations?|meta|metadata|labels?|lists?|splits?)|data|train|test|val|valid|validation",
    re.IGNORECASE,
)
_ANY_FOLDER = re.compile(r"^(?:/(?:videos?|clips?|data)(?=/|$))+", re.IGNORECASE)
_FEW = 8
_COMPARED = 1000
"""So many files that are in their place are also looked for from the parent folder."""


class _Where(NamedTuple):
    """The folder ``path``: as its keys have it, if its archive were unpacked in place, and from its archive's name on."""

    path: str
    keyed: str
    unpacked: str
    from_archive: str

    def fits(self, written: str) -> bool:
        if self.keyed.endswith(written) or self.unpacked.endswith(written):
            return True
        # A row may also name folders into which the archive was meant to be unpacked.
        within = re.sub("^/[^/]*", "", self.from_archive)
        return bool(self.from_archive) and (
            written.endswith(self.from_archive) or _ANY_FOLDER.sub("", written) == within
        )


class _File(NamedTuple):
    where: _Where
    name: str

    @property
    def path(self) -> str:
        return f"{self.where.path}/{self.name}"


class MisplacedFileFinder:
    """The files around a list in ``folder``. They are looked at only if a row's file is not in its place.

    If it ``tries_parent``, paths may be written from the folder above, as Open-Sora-Plan's are.
    """

    def __init__(self, folder: Path, *, tries_parent: bool = False) -> None:
        self._survey = get_listing_cache()
        self._folder = absolute(folder)
        self._given = f"{str(folder).rstrip('/')}/"
        self._searches = self._survey.listing.all_shapes or split_member_path(str(folder)) is not None
        self._lacks_files = self._has_folders = False
        self._example = ""
        parent = str(self._folder).rstrip("/").rpartition("/")[0]
        self._parent = parent if tries_parent and not parent.endswith(":/") else ""
        self._from_parent = self._twins = self._passed_over = ""
        self._compared = 0
        self._by_folder: dict[str, dict[str, list[_File]]] = {}

    def find(self, path: Path) -> str | None:
        """Where the file lies that a row calls ``path``. Raises ``ValueError`` if there are several."""
        text = str(path)
        may_differ = self._survey.listing.as_shown and not text.isascii() and (self._searches or "://" not in text)
        if may_differ and self._survey.stamp(text)[0] == MISSING_SIZE:
            stored = self._survey.match_stored_unicode(text)
            if self._survey.stamp(stored)[0] >= 0:
                text = stored
                path = location(stored)
        if is_remote := _is_url(text):
            if not self._searches or self._survey.stamp(text)[0] != MISSING_SIZE:
                return text
        elif self._survey.stamp(text)[0] >= 0:
            if is_video(text) or not path.is_dir():
                self._compared += 1
                if self._compared <= _COMPARED or self._from_parent:
                    self._note_twin(text, text)
                return text
            self._has_folders = True
            return (self._search(text) if self._survey.listing.frames_fps else None) or text
        if split_fps_suffix(text):
            return text
        written = text.removeprefix(self._given)
        found = self._search(text) if self._searches else None
        if not found and (above := self._find_above(text)):
            # If videos lie where the row says, its own was deleted, and the one above is another.
            if not any(map(is_video, (self._survey.list_folder(text.rpartition("/")[0]) or FolderListing()).names)):
                self._from_parent = self._from_parent or f"{written} is {above}"
                return above
            self._passed_over = self._passed_over or f"{above} is not taken for {written}"
        self._lacks_files = self._survey.may_hold_more = True
        if found:
            self._example = self._example or f"{written} is {found}"
            self._note_twin(text, found)
            return found
        return text if is_remote and not self._survey.problems else None  # without archives, it fails in the ledger

    def explain_absence(self) -> str:
        """Why :meth:`find` gave None."""
        if self._searches and self._survey.problems:
            return f"is in no folder or archive below {self._contents.root}; if you download more, run this again"
        return "does not exist; paths are relative to the folder of the list"

    def report(self) -> Iterator[Entry]:
        """What there is to say after the last row."""
        if self._example:
            yield Notice(f"files were found by name: {self._example}")
        if self._from_parent:
            yield Notice(f"paths were read from the folder above the list: {self._from_parent}")
        for doubt in filter(None, (self._twins, self._passed_over)):
            yield Notice(f"{doubt}; if the paths begin in the folder above, move the list there")
        if self._has_folders and not self._survey.listing.frames_fps:
            yield Notice(f"some rows name folders; {FRAMES_FPS_ADVICE}")
        if self._lacks_files and self._searches:
            yield from self._contents.left_out
        elif self._lacks_files and any(
            map(is_archive, (self._survey.list_folder(self._given[:-1]) or FolderListing()).names)
        ):
            yield Notice(f"not read: the archives beside the list; {ALL_SHAPES_ADVICE}")

    def _find_above(self, path: str) -> str | None:
        """The file that the row names if its path begins in the parent folder."""
        written = path.removeprefix(self._given)
        if not self._parent or written == path or written.startswith("../"):
            return None
        above = f"{self._parent}/{written}"
        above = self._survey.match_stored_unicode(above) if self._survey.stamp(above)[0] == MISSING_SIZE else above
        return above if self._survey.stamp(above)[0] >= 0 and not os.path.isdir(above) else None  # noqa: PTH112

    def _note_twin(self, path: str, found: str) -> None:
        """Remember if the parent folder has another file than ``found``. Remote storage is not asked for that."""
        if self._twins or "://" in path or not (above := self._find_above(path)):
            return
        if os.path.realpath(above) != os.path.realpath(found):
            self._twins = f"{path.removeprefix(self._given)} fits two files: {found} is used, and not {above}"

    def _search(self, path: str) -> str | None:
        """The folders that a row names may be fewer or more than those of the file, but never contradict them."""
        place = path.rpartition("/")[0]
        written, _, name = re.sub(r"^(?:\.\./|/)*", "/", normalise_nfc(path.removeprefix(self._given))).rpartition("/")
        files = self._by_name.get(_stem(name), [])
        if len(files) > _FEW:  # every shard may have a 000000.mp4
            last = written.rpartition("/")[2]
            files = self._group_by_folder(_stem(name)).get(last, []) if last else files
        exact: list[str] = []
        fitting: list[str] = []
        for file in files:
            if (normalise_nfc(file.name) != name) if is_video(name) or is_audio(name) else is_audio(file.name):
                continue
            if written in (file.where.keyed, file.where.unpacked) or file.where.path == place:
                exact.append(file.path)
            # If videos lie where the row says, its own was deleted, and a loose namesake is another one.
            elif file.where.fits(written) and (file.where.from_archive or place not in self._with_videos):
                fitting.append(file.path)
            if len(exact) > 1 or (len(fitting) > 1 and not written):
                break
        found = exact if written and exact else exact + fitting
        if len(found) > 1:
            raise ValueError("fits several files; write its archive or folder before it, as in part1/NAME.mp4")
        return found[0] if found else None

    def _group_by_folder(self, stem: str) -> dict[str, list[_File]]:
        if stem not in self._by_folder:
            self._by_folder[stem] = defaultdict(list)
            for file in self._by_name[stem]:
                for last in {each.rpartition("/")[2] for each in (file.where.keyed, file.where.unpacked)}:
                    self._by_folder[stem][last].append(file)
        return self._by_folder[stem]

    @cached_property
    def _contents(self) -> FolderContents:
        """Of the list's folder. If that is one for tables, such as OpenVid's ``data/train``, of the dataset's folder."""
        folder = self._folder
        contents = FolderContents(str(self._folder))
        with suppress(OSError):  # remote storage may refuse
            for _ in range(3):
                contents = walk_footage(self._survey, str(folder), self._survey.listing)
                has_videos = any(any(place.list_videos()) for place in contents.places.values())
                if (
                    has_videos
                    or not _TABLE_FOLDER_PATTERN.fullmatch(folder.name)
                    or folder.parent in (Path("/"), Path.home())
                ):
                    break
                folder = folder.parent
        return contents

    @cached_property
    def _with_videos(self) -> set[str]:
        return {folder for folder, place in self._contents.places.items() if any(place.list_videos())}

    @cached_property
    def _by_name(self) -> dict[str, list[_File]]:
        root = self._contents.root
        found: defaultdict[str, list[_File]] = defaultdict(list)
        for folder, place in self._contents.places.items():
            keyed = normalise_nfc(f"/{place.prefix}"[:-1])
            unpacked = normalise_nfc(unpack_path(folder).removeprefix(root))
            inside = split_member_path(folder)
            above = normalise_nfc(inside[0].rpartition("/")[0].removeprefix(root)) if inside else keyed
            where = _Where(folder, keyed, unpacked, keyed.removeprefix(above))
            for name, key in (*place.list_videos(), *((name, name) for name in place.names if is_audio(name))):
                short = normalise_nfc(key.rpartition("/")[2])
                is_folder = f"{key}/" == place.prefix  # of frames
                own = _Where(folder, *(each.rpartition("/")[0] for each in where[1:])) if is_folder else where
                found[_stem(short)].append(_File(own, name))
        return found


def _stem(name: str) -> str:
    return name.rpartition(".")[0] if is_video(name) or is_audio(name) else name
