"""Find a file that is not where a row of a video list says it is.

The file may be stored in another Unicode form, or its path may start one folder above the list. The folders and
archives around the list are also searched by file name. There, a file's *key* is its path relative to
the searched folder, with the archive ``talks.zip`` written as the folder ``talks/``.

A source may also be something that is read as a video, such as a folder of frames.
"""

import os
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from faceloom.curation.manifest.audio_files import is_audio
from faceloom.curation.manifest.entries import Entry, Notice
from faceloom.curation.manifest.folders.archives import unpack_path
from faceloom.curation.manifest.folders.contents import FolderContents
from faceloom.curation.manifest.folders.names import normalise_nfc
from faceloom.curation.manifest.folders.walk import walk_footage
from faceloom.curation.manifest.listing_config import FRAMES_FPS_ADVICE
from faceloom.curation.manifest.survey import MISSING_SIZE, FolderListing, get_listing_cache
from faceloom.ingest.tree import absolute
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.file_kinds import is_video
from faceloom.storage.location import location
from faceloom.storage.urls import is_url
from faceloom.video.playlists.names import split_fps_suffix

TABLE_FOLDER_PATTERN = re.compile(
    r"(?:.*[_-])?(?:csvs?|annotations?|meta|metadata|labels?|lists?|splits?)|data|train|test|val|valid|validation",
    re.IGNORECASE,
)
"""Matches the names of folders in which datasets keep their tables, apart from the videos."""
_GENERIC_FOLDERS_PATTERN = re.compile(r"^(?:/(?:videos?|clips?|data)(?=/|$))+", re.IGNORECASE)
"""Matches leading folders with generic names, such as ``/videos`` or ``/data/clips``."""
_MAX_UNINDEXED_NAMESAKES = 8
"""If more files than this share a stem, they are looked up by the name of their folder instead of being scanned."""
_MAX_PARENT_CHECKS = 1000
"""How many correctly placed files are also looked for from the parent folder, to detect ambiguous paths."""


class _FolderAliases(NamedTuple):
    """A folder, with the relative paths by which a row may refer to it. Each of those is "" or starts with a slash.

    Attributes:
        path: The real path, such as ``/data/zips/talks.zip!/day1``.
        keyed: The folder as in its files' keys, such as ``/zips/talks/day1``.
        unpacked: The folder if its archive were unpacked in place, such as ``/zips/day1``.
        from_archive: The end of ``keyed`` from the archive's name on, such as ``/talks/day1``. It is "" outside an
            archive.
    """

    path: str
    keyed: str
    unpacked: str
    from_archive: str

    def fits(self, written_folder: str) -> bool:
        """Return whether the folder that a row names may mean this one, allowing for other leading folders."""
        if self.keyed.endswith(written_folder) or self.unpacked.endswith(written_folder):
            return True
        # A row may also name folders into which the archive was meant to be unpacked. For ``talks.zip!/day1``, that can
        # be ``/raw/talks/day1``, or a generic folder in place of the archive's name, as in ``/videos/day1``.
        folder_in_archive = re.sub("^/[^/]*", "", self.from_archive)
        return bool(self.from_archive) and (
            written_folder.endswith(self.from_archive)
            or _GENERIC_FOLDERS_PATTERN.sub("", written_folder) == folder_in_archive
        )


class _IndexedFile(NamedTuple):
    """A source or an audio file that can be found by name.

    Attributes:
        where: The folder that holds it.
    """

    where: _FolderAliases
    name: str

    @property
    def path(self) -> str:
        """The file's real path."""
        return f"{self.where.path}/{self.name}"


class MisplacedFileFinder:
    """Resolves the paths in a video list, and looks elsewhere for files that are not in their place.

    The surrounding folders are walked only when a row needs it.

    Args:
        folder: The list's folder.
        tries_parent: Whether paths may start in the folder above, as Open-Sora-Plan's do.
    """

    def __init__(self, folder: Path, *, tries_parent: bool = False) -> None:
        self._listing_cache = get_listing_cache()
        """The command's cache of folder listings. ``stamp(path)[0]`` is a file's size, or negative if missing or unknown."""
        self._folder = absolute(folder)
        self._given = f"{str(folder).rstrip('/')}/"
        """The list's folder as it was passed, with a trailing slash."""
        self._lacks_files = False
        """Whether any file was neither in its place nor taken from the parent folder."""
        self._has_folders = False
        """Whether any row has named a folder instead of a file."""
        self._found_by_name_example = ""
        parent = str(self._folder).rstrip("/").rpartition("/")[0]
        self._parent = parent if tries_parent and not parent.endswith(":/") else ""
        """The folder above the list, or "" if it is not tried."""
        self._from_parent_example = ""
        """A description of the first path that was resolved from the parent folder."""
        self._ambiguous_path_example = ""
        """A description of the first path that fits different files from the list's folder and from its parent."""
        self._passed_over_example = ""
        """A description of the first file that was found from the parent folder, but was not used."""
        self._num_found_in_place = 0
        self._files_by_stem_and_folder: dict[str, dict[str, list[_IndexedFile]]] = {}

    def find(self, path: Path) -> str | None:
        """Return the real location of the file that a row calls ``path``, or None if it is missing.

        The path of a frame sequence is not checked. A missing remote file is also returned as it is, unless archives
        were opened.

        Raises:
            ValueError: If a search by name finds several files.
        """
        path_text = str(path)
        if not path_text.isascii() and self._listing_cache.stamp(path_text)[0] == MISSING_SIZE:
            stored_path = self._listing_cache.match_stored_unicode(path_text)
            if self._listing_cache.stamp(stored_path)[0] >= 0:
                path_text = stored_path
                path = location(stored_path)

        # Return a file that is in its place.
        if is_remote := is_url(path_text):
            if self._listing_cache.stamp(path_text)[0] != MISSING_SIZE:
                return path_text
        elif self._listing_cache.stamp(path_text)[0] >= 0:
            if is_video(path_text) or not path.is_dir():
                self._num_found_in_place += 1
                if self._num_found_in_place <= _MAX_PARENT_CHECKS or self._from_parent_example:
                    self._note_ambiguous_path(path_text, path_text)
                return path_text
            # The row names a folder, which may hold the frames of a video.
            self._has_folders = True
            return (self._search(path_text) if self._listing_cache.listing.frames_fps else None) or path_text
        if split_fps_suffix(path_text):
            return path_text

        # The file is not in its place. Search for it by name, and then try the path from the parent folder.
        written_path = path_text.removeprefix(self._given)
        found_path = self._search(path_text)
        if not found_path and (path_from_parent := self._find_from_parent(path_text)):
            # If other videos lie where the row says, its own was deleted, and the one in the parent folder is a
            # different video.
            if not any(
                map(is_video, (self._listing_cache.list_folder(path_text.rpartition("/")[0]) or FolderListing()).names)
            ):
                self._from_parent_example = self._from_parent_example or f"{written_path} is {path_from_parent}"
                return path_from_parent
            self._passed_over_example = (
                self._passed_over_example or f"{path_from_parent} is not used for {written_path}"
            )

        self._lacks_files = True
        if found_path:
            self._found_by_name_example = self._found_by_name_example or f"{written_path} is {found_path}"
            self._note_ambiguous_path(path_text, found_path)
            return found_path
        # `problems` has an entry for each opened archive. If there is none, a remote file is listed anyway, and fails
        # during curation.
        return path_text if is_remote and not self._listing_cache.problems else None

    def explain_absence(self) -> str:
        """Return the reason why :meth:`find` returned None, worded to follow the path in a message."""
        if self._listing_cache.problems:
            return (
                f"was not found in any folder or archive below {self._contents.root}; if you download more, run this "
                "again"
            )
        return "does not exist; paths are relative to the folder of the list"

    def report(self) -> Iterator[Entry]:
        """Yield notices on how files were found or missed, and what a search left out. Call this after the last row."""
        if self._found_by_name_example:
            yield Notice(f"files were found by name: {self._found_by_name_example}")
        if self._from_parent_example:
            yield Notice(f"paths were resolved relative to the folder above the list: {self._from_parent_example}")
        for doubt in filter(None, (self._ambiguous_path_example, self._passed_over_example)):
            yield Notice(f"{doubt}; if the paths are relative to the folder above, move the list there")
        if self._has_folders and not self._listing_cache.listing.frames_fps:
            yield Notice(f"some rows refer to folders; {FRAMES_FPS_ADVICE}")
        if self._lacks_files:
            yield from self._contents.left_out

    def _find_from_parent(self, path: str) -> str | None:
        """Return the file that a row names if its relative path starts in the parent folder, or None if there is none."""
        written_path = path.removeprefix(self._given)
        if not self._parent or written_path == path or written_path.startswith("../"):
            return None
        candidate_path = f"{self._parent}/{written_path}"
        candidate_path = (
            self._listing_cache.match_stored_unicode(candidate_path)
            if self._listing_cache.stamp(candidate_path)[0] == MISSING_SIZE
            else candidate_path
        )
        return (
            candidate_path
            if self._listing_cache.stamp(candidate_path)[0] >= 0 and not os.path.isdir(candidate_path)  # noqa: PTH112
            else None
        )

    def _note_ambiguous_path(self, path: str, used_path: str) -> None:
        """Record the first case in which ``path``, read from the parent folder, is not the file that is used.

        Remote paths are not checked.
        """
        if self._ambiguous_path_example or "://" in path or not (path_from_parent := self._find_from_parent(path)):
            return
        if os.path.realpath(path_from_parent) != os.path.realpath(used_path):
            self._ambiguous_path_example = (
                f"{path.removeprefix(self._given)} matches two files: {used_path} is used, and not {path_from_parent}"
            )

    def _search(self, path: str) -> str | None:
        """Return the path of the one file around the list that has this file name and a compatible folder, or None.

        A row may name fewer or more folders than the file has, but must not contradict them. A name without a video or
        audio suffix matches a video with that stem.

        Raises:
            ValueError: If several files match.
        """
        # `expected_folder` is where the file should be. `written_folder` is the row's own spelling of it, without any
        # leading `../`; it is "" or starts with a slash.
        expected_folder = path.rpartition("/")[0]
        written_folder, _, name = re.sub(
            r"^(?:\.\./|/)*", "/", normalise_nfc(path.removeprefix(self._given))
        ).rpartition("/")
        files = self._files_by_stem.get(_strip_media_suffix(name), [])
        if len(files) > _MAX_UNINDEXED_NAMESAKES:  # Every shard may have a 000000.mp4.
            folder_name = written_folder.rpartition("/")[2]
            files = self._group_by_folder(_strip_media_suffix(name)).get(folder_name, []) if folder_name else files

        exact_matches: list[str] = []
        loose_matches: list[str] = []
        for file in files:
            # A name with a suffix must match exactly. A name without one matches no audio file.
            if (normalise_nfc(file.name) != name) if is_video(name) or is_audio(name) else is_audio(file.name):
                continue
            if written_folder in (file.where.keyed, file.where.unpacked) or file.where.path == expected_folder:
                exact_matches.append(file.path)
            # If other videos lie where the row says, its own was deleted. A file of the same name in another folder is
            # then a different video, unless it is in an archive.
            elif file.where.fits(written_folder) and (
                file.where.from_archive or expected_folder not in self._folders_with_videos
            ):
                loose_matches.append(file.path)
            if len(exact_matches) > 1 or (len(loose_matches) > 1 and not written_folder):
                break

        # An exact match beats loose ones only if the row names a folder.
        matches = exact_matches if written_folder and exact_matches else exact_matches + loose_matches
        if len(matches) > 1:
            raise ValueError("matches several files; prefix it with its archive or folder, as in part1/NAME.mp4")
        return matches[0] if matches else None

    def _group_by_folder(self, stem: str) -> dict[str, list[_IndexedFile]]:
        """Return the files with this stem, grouped by the last component of their folder, both as keyed and as unpacked."""
        if stem not in self._files_by_stem_and_folder:
            self._files_by_stem_and_folder[stem] = defaultdict(list)
            for file in self._files_by_stem[stem]:
                for folder_name in {alias.rpartition("/")[2] for alias in (file.where.keyed, file.where.unpacked)}:
                    self._files_by_stem_and_folder[stem][folder_name].append(file)
        return self._files_by_stem_and_folder[stem]

    @cached_property
    def _contents(self) -> FolderContents:
        """The result of walking the list's folder.

        If that has no videos and is named like a folder for tables, such as OpenVid's ``data/train``, its parent is
        walked instead, up to two levels up.
        """
        folder = self._folder
        contents = FolderContents(str(self._folder))
        with suppress(OSError):  # Remote storage may refuse to be listed.
            for _ in range(3):
                contents = walk_footage(self._listing_cache, str(folder), self._listing_cache.listing)
                has_videos = any(any(folder_files.list_videos()) for folder_files in contents.files_by_folder.values())
                if (
                    has_videos
                    or not TABLE_FOLDER_PATTERN.fullmatch(folder.name)
                    or folder.parent in (Path("/"), Path.home())
                ):
                    break
                folder = folder.parent
        return contents

    @cached_property
    def _folders_with_videos(self) -> set[str]:
        """The paths of the walked folders that hold at least one source."""
        return {
            folder for folder, folder_files in self._contents.files_by_folder.items() if any(folder_files.list_videos())
        }

    @cached_property
    def _files_by_stem(self) -> dict[str, list[_IndexedFile]]:
        """The walked sources and audio files, by their NFC-normalised names without a video or audio suffix."""
        # `files_by_folder` maps each walked folder to its files. Their `prefix` is the folder's key with a trailing
        # slash, and `list_videos` yields the name and the key of each source.
        root = self._contents.root
        files_by_stem: defaultdict[str, list[_IndexedFile]] = defaultdict(list)
        for folder, folder_files in self._contents.files_by_folder.items():
            keyed_folder = normalise_nfc(f"/{folder_files.prefix}"[:-1])
            unpacked_folder = normalise_nfc(unpack_path(folder).removeprefix(root))
            archive_and_member = split_member_path(folder)
            archive_parent = (
                normalise_nfc(archive_and_member[0].rpartition("/")[0].removeprefix(root))
                if archive_and_member
                else keyed_folder
            )
            aliases = _FolderAliases(folder, keyed_folder, unpacked_folder, keyed_folder.removeprefix(archive_parent))
            for name, key in (
                *folder_files.list_videos(),
                *((name, name) for name in folder_files.names if is_audio(name)),
            ):
                file_name = normalise_nfc(key.rpartition("/")[2])
                # A folder of frames is itself the source, so a row refers to it from its parent.
                is_frame_folder = f"{key}/" == folder_files.prefix
                file_aliases = (
                    _FolderAliases(folder, *(alias.rpartition("/")[0] for alias in aliases[1:]))
                    if is_frame_folder
                    else aliases
                )
                files_by_stem[_strip_media_suffix(file_name)].append(_IndexedFile(file_aliases, name))
        return files_by_stem


def _strip_media_suffix(name: str) -> str:
    """Return a name without its video or audio suffix. Any other name is returned unchanged."""
    return name.rpartition(".")[0] if is_video(name) or is_audio(name) else name
