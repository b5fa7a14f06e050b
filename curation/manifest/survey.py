"""Cache the listings of folders and archives, so that one command does not list the same footage twice.

Paths are strings, as in a manifest. Archive members are handled like remote files: their metadata comes from a listing
instead of a ``stat`` call.

The cache also carries options to the adapters, and carries their findings back to the command. This file only declares
those attributes. ``is_url`` is true for archive members as well as for remote files.
"""

import hashlib
import math
import os
import re
from array import array
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unicodedata import normalize

from faceloom.curation.manifest.folders.key_ranges import S3KeyLister
from faceloom.curation.manifest.folders.result_cache import FileResultCache
from faceloom.curation.manifest.listing_config import PLAIN_LISTING
from faceloom.errors import UserError
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.runtime.tasks import is_connected
from faceloom.storage.archives.index import read_index
from faceloom.storage.archives.names import iter_later_parts, split_member_path
from faceloom.storage.archives.scanner import INDEX_FORMAT_VERSION
from faceloom.storage.location import location
from faceloom.storage.transfers import listing, walk_remote_files
from faceloom.storage.urls import is_url
from faceloom.storage.versions import get_etag

if TYPE_CHECKING:
    import pyarrow as pa

    from faceloom.curation.manifest.folders.contents import FolderContents

Stamp = tuple[int, int]
"""A file's ``(size, version)``. The size is in bytes, :data:`MISSING_SIZE` or :data:`UNKNOWN`. An unknown version is 0."""
MISSING_SIZE = -1
"""The size in the stamp of a file that does not exist."""
UNKNOWN = -2
"""The size in the stamp of a source whose size could not be determined."""
_TIMESTAMP_KEYS = ("LastModified", "last_modified", "updated", "mtime", "created")
"""The keys under which storage back ends report a file's timestamp, in order of preference."""
_TREE_LISTING_LIMITS = {16: 16_000, 256: 256_000, 4096: 4_096_000}
"""Maps a number of S3 folders that were listed one by one below a parent to the file limit for listing that whole parent.

At 1,000 files per page, the recursive listing takes at most about as many requests as have been made already.
"""
_CLUSTER_LISTING_FACTOR = 64
"""On a cluster, the file limit of a recursive listing is at least this many times the files found so far below the
parent.
"""
_MIN_ARCHIVES_FOR_CLUSTER = 64
"""From this many unread archives on, a running cluster lists them."""
_CLUSTER_BYTES = 4 << 30
"""From this total size of the unread archives on, a running cluster lists them."""
_S3_PREFIXES = ("s3://", "s3a://")
_IRREGULAR_PATH_PATTERN = re.compile(r"[^:]/\.{0,2}/|[?#]")
"""Matches a path with ``//``, ``/./``, ``/../``, ``?`` or ``#``. Such a file may exist although no listing spells it
that way.
"""


@dataclass(slots=True)
class FolderListing:
    """The direct contents of one folder.

    Attributes:
        names: The sorted names of the files. For a local folder, this also holds the subfolders, and the other fields
            are empty.
        stamps: The size and the version of each file, interleaved, so that ``names[i]`` has
            ``stamps[2 * i : 2 * i + 2]``.
        folders: The names of the subfolders.
    """

    names: list[str] = field(default_factory=list)
    stamps: "array[int]" = field(default_factory=lambda: array("q"))
    folders: list[str] = field(default_factory=list)

    def sort(self) -> None:
        """Sort the files by name, keeping their stamps aligned."""
        order = sorted(range(len(self.names)), key=self.names.__getitem__)
        self.names = [self.names[index] for index in order]
        self.stamps = array("q", (self.stamps[2 * index + offset] for index in order for offset in (0, 1)))


class ListingCache:
    """The folder and archive listings of one command, together with its listing options and what the adapters found.

    Args:
        dataset: The dataset in which :attr:`answers` can be stored for a later build, if any.
        join: Connects to a running cluster. It is called only when there is much work, such as a large folder, or many
            or large archives.
    """

    def __init__(self, dataset: Path | None = None, join: Callable[[], object] = lambda: None) -> None:
        self.answers = FileResultCache(dataset, join)
        """The results of opening files during listing, such as the members of archives."""
        self._join = join
        self.listing = PLAIN_LISTING
        """The settings that say which kinds of footage the adapters list."""
        self.photos = False
        """Whether photos are listed as sources too."""
        self.captions = True
        """Whether a table of videos may supply captions under any recognised heading, and not only under ``caption``."""
        self.unread_photos: dict[str, int] = {}
        """The number of photos in each folder that were skipped because :attr:`photos` is False."""
        self.checksums: dict[tuple[str, str | None], str | None] = {}
        """The content checksums of the few sources that were read, by ``(video path, audio path)``. None means
        unreadable.
        """
        self.stored_datasets = [] if dataset is None else [dataset]
        """The datasets in which the listed videos may have ids already."""
        self.wants_absent = dataset is not None
        """Whether :attr:`absent` is collected."""
        self.absent: list[pa.RecordBatch] = []
        """The videos that a table lists but whose files are missing, as rows of a manifest."""
        self.has_unread_rows = False
        """Whether a table of videos has unusable rows that are not recorded in :attr:`absent`."""
        self.contents: dict[object, FolderContents] = {}
        """The results of earlier walks through the footage, keyed by their root and options."""
        self.playlists: dict[str, Stamp] = {}
        """The stamp of each HLS playlist that was listed as a source, by path."""
        self.problems: dict[str, dict[str, str]] = {}
        """For each opened archive, maps its unreadable members to the reasons. The name "" stands for the archive itself.
        """
        self.tops: dict[str, str] = {}
        """The folder that stands for each archive, such as ``talks.zip!/talks``. See ``archives.find_archive_root``."""
        self._guessed_zips: dict[str, dict[str, Stamp]] = {}
        """The stamps by name of the members of each opened zip whose names are in a code page that had to be guessed."""
        self._added_code_pages: set[tuple[str, str]] = set()
        """The pairs of such a zip and another code page under which its members have been added to the listings."""
        self._present_paths: dict[str, str] = {}
        """Maps each path that was added in this way to the member's present path. :meth:`walk` omits the added ones."""
        self._stored_names: dict[str, dict[str, str]] = {}
        """For each folder, maps its non-ASCII names, both as stored and in NFC form, to the stored names."""
        self._folders: dict[str, FolderListing | None] = {}
        """The listing of each known folder, or None if it cannot be listed."""
        self._walked_roots: set[str] = set()
        """The folders and archives that have been listed recursively."""
        self._num_listed_below: Counter[str] = Counter()
        """For each S3 folder, how many folders below it were listed one by one."""
        self._num_files_below: Counter[str] = Counter()
        """For each S3 folder, how many files the separate listings below it have found."""

    def walk(self, root: str) -> Iterator[tuple[str, list[str]]]:
        """Yield ``(path, file names)`` for a remote or archived folder and each folder below it, depth first in name
        order.

        Raises:
            OSError: If the storage cannot be listed.
        """
        if archive_and_member := split_member_path(root):
            self.open_archives([archive_and_member[0]])
        elif self._walked_roots.isdisjoint(iter_path_and_parents(root)):
            self._add_tree(root, _list_tree(root, self._join))

        pending_paths = [root]
        while pending_paths:
            if folder := self._folders.get(path := pending_paths.pop()):
                pending_paths += (f"{path}/{name}" for name in sorted(folder.folders, reverse=True))
                visible_names = (name for name in folder.names if f"{path}/{name}" not in self._present_paths)
                yield path, [*visible_names] if self._present_paths else folder.names

    def match_stored_unicode(self, path: str) -> str:
        """Return ``path`` with each component in the Unicode normal form in which it is stored.

        Components that do not exist are left unchanged.
        """
        parent, slash, name = path.rpartition("/")
        if not slash or normalize("NFC", path) == normalize("NFD", path):
            return path
        parent = self.match_stored_unicode(parent)
        stem = name.removesuffix("!")
        if not name.isascii() and parent not in self._stored_names:
            folder = self.list_folder(parent or "/") or FolderListing()
            non_ascii_names = {
                entry_name: entry_name for entry_name in (*folder.names, *folder.folders) if not entry_name.isascii()
            }
            self._stored_names[parent] = {
                normalize("NFC", entry_name): entry_name for entry_name in non_ascii_names
            } | non_ascii_names

        # Also try the name without the "!" that marks the root of an archive.
        stored_names = self._stored_names.get(parent, {})
        for spelling in (name, stem):
            if stored_name := stored_names.get(spelling) or stored_names.get(normalize("NFC", spelling)):
                return f"{parent}/{stored_name}{name.removeprefix(spelling)}"
        return f"{parent}/{name}"

    def open_archives(self, archives: Iterable[str]) -> None:
        """List and cache the members of the archives that have not been opened yet. Read errors go to :attr:`problems`."""
        # Every opened archive has an entry in ``problems``, even if that is empty.
        new_versions = {
            archive: self._get_archive_version(archive) for archive in archives if archive not in self.problems
        }
        for archive, result in self._read_archive_listings(new_versions) if new_versions else ():
            if isinstance(result, OSError):
                self.problems[archive] = {"": f"cannot be read ({result.strerror or result})"}
            else:
                files, self.problems[archive], *code_page = result
                if code_page:
                    self._guessed_zips[archive] = dict(files)
                self._add_tree(f"{archive}!", files)

    def open_containing_archives(self, paths: Iterable[str]) -> None:
        """Open all archives that contain any of ``paths`` in parallel, instead of one at a time when each is first
        needed. Afterwards the listings have these paths in any spelling, see :meth:`respell`.
        """
        archives = dict[str, None]()
        non_ascii_paths = []
        for path in paths:
            if archive_and_member := split_member_path(path):
                archives[archive_and_member[0]] = None
                if not archive_and_member[1].isascii():
                    non_ascii_paths.append(path)
        self.open_archives(archives)
        for path in non_ascii_paths:
            self.respell(path)

    @property
    def has_guessed_names(self) -> bool:
        """Whether the code page of the names in any opened zip had to be guessed."""
        return bool(self._guessed_zips)

    def is_guessed(self, archive: str) -> bool:
        """Return whether an archive is a zip whose names are in a code page that had to be guessed."""
        self.open_archives([archive])
        return archive in self._guessed_zips

    def is_present_name(self, path: str) -> bool:
        """Return whether today's guess of a code page gives a member of an opened zip this path."""
        archive, member = split_member_path(path) or ("", "")
        return member in self._guessed_zips.get(archive, ()) and path not in self._present_paths

    def respell(self, path: str) -> str:
        """Return the present path of a member of an opened zip, given its path under any code page.

        A dataset or a table may spell the path otherwise than today's guess does. All members are then added to the
        listings under that code page too, so that the files beside this one are found. Other paths are unchanged.
        """
        archive, member = split_member_path(path) or ("", "")
        if (files := self._guessed_zips.get(archive)) and member not in files:
            with suppress(OSError):  # The zip has just become unreadable, and reading the video will report that.
                index = read_index(archive, fresh=False)
                if (match := index.find_spelling(member)) and (archive, match.code_page) not in self._added_code_pages:
                    for spelling, name in index.read_spellings(match.code_page).items():
                        if name in files and spelling not in files:
                            files[spelling] = files[name]
                            self._present_paths[f"{archive}!/{spelling}"] = f"{archive}!/{name}"
                    self._added_code_pages.add((archive, match.code_page))
                    self._add_tree(f"{archive}!", iter(files.items()))
        return self._present_paths.get(path, path)

    def list_folder(self, path: str) -> FolderListing | None:
        """Return the contents of a folder, or None if it cannot be listed. A folder that does not exist is empty."""
        if path not in self._folders:
            if archive_and_member := split_member_path(path):
                self.open_archives([archive_and_member[0]])
            elif self._walked_roots.isdisjoint(iter_path_and_parents(path)):
                self._folders[path] = folder = _list_folder(path, self._join)
                if path.startswith(_S3_PREFIXES):
                    self._maybe_list_parent_tree(path, len(folder.names) if folder else 0)

        # A path that is still unknown lies in an archive or a folder that was listed recursively, and no file was found
        # below it.
        return self._folders[path] if path in self._folders else FolderListing()

    def stamp(self, path: str) -> Stamp:
        """Return the ``(size, version)`` of a file. For remote files and archive members, it comes from the folder's
        listing.
        """
        if not is_url(path):
            return _stamp_local(path)
        parent, _, name = path.rpartition("/")
        if (folder := self.list_folder(parent)) is None:
            return UNKNOWN, 0
        index = bisect_left(folder.names, name)
        if folder.names[index : index + 1] == [name]:
            return folder.stamps[2 * index], folder.stamps[2 * index + 1]

        if self._guessed_zips and (present_path := self.respell(path)) != path:
            return self.stamp(present_path)

        # The file is not in the listing. If it or its archive is unreadable, it counts as missing only if the archive
        # is missing.
        if (archive_and_member := split_member_path(path)) and any(
            problem_key in self.problems[archive_and_member[0]] for problem_key in ("", archive_and_member[1])
        ):
            return MISSING_SIZE if self.stamp(archive_and_member[0])[0] == MISSING_SIZE else UNKNOWN, 0
        return UNKNOWN if _IRREGULAR_PATH_PATTERN.search(path) else MISSING_SIZE, 0

    def version(self, path: str) -> str | None:
        """Return a string that changes whenever the file does, or None if the file is missing or has no known version.

        For a local file it includes the ctime, so it changes even if the modification time is set back.
        """
        if is_url(path):
            return str(version) if (version := self.stamp(path)[1]) else None
        try:
            status = os.stat(path)  # noqa: PTH116 - a Path costs more than the call
        except OSError:
            return None
        return f"{status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"

    def _read_archive_listings(self, versions: Mapping[str, str | None]) -> Iterator[tuple[str, Any]]:
        """Iterate over the archives, each with the result of :func:`_list_members`, which may be cached, or with the
        ``OSError`` that it raised.

        Args:
            versions: Maps the path of each archive to its version, or to None if that is unknown.
        """

        def get_part_size(part: str) -> int | None:
            return size if (size := self.stamp(part)[0]) >= 0 else None

        def is_worth_cluster(unread_archives: list[str]) -> bool:
            return (
                len(unread_archives) >= _MIN_ARCHIVES_FOR_CLUSTER
                or sum(sizes[archive] for archive in unread_archives) >= _CLUSTER_BYTES
            )

        # An archive may be split into several files, whose sizes are added up.
        sizes = {
            archive: (get_part_size(archive) or 0) + sum(iter_later_parts(archive, get_part_size))
            for archive in versions
        }
        return self.answers.read_cached(_list_members, versions, "archive", is_worth_cluster)

    def _get_archive_version(self, archive: str) -> str | None:
        """Return a version that covers all parts of a possibly split archive and the format of its index, or None if
        the first part has none.
        """
        first_version = self.version(archive)
        return first_version and " ".join(
            [str(INDEX_FORMAT_VERSION), first_version, *iter_later_parts(archive, self.version)]
        )

    def _maybe_list_parent_tree(self, listed_folder: str, num_files: int) -> None:
        """Count the listing of one S3 folder, and try a recursive listing of a parent once many folders below it were
        listed.

        A table may name a million videos in one folder each, which is slow to list folder by folder. It may also name
        three videos in a bucket of a billion files, so the recursive listing is abandoned beyond a file limit.
        """
        parents = list(iter_path_and_parents(listed_folder))[1:]
        self._num_listed_below.update(parents)
        self._num_files_below.update(dict.fromkeys(parents, num_files))

        # Try the nearest parent whose count has just reached a key of the table, so that each parent is tried at most
        # once per key.
        if root := next((parent for parent in parents if self._num_listed_below[parent] in _TREE_LISTING_LIMITS), None):
            max_files = max(
                _TREE_LISTING_LIMITS[self._num_listed_below[root]],
                is_connected() * _CLUSTER_LISTING_FACTOR * self._num_files_below[root],
            )
            with suppress(OSError, UserError):
                self._add_tree(root, _list_tree(root, self._join, max_files), max_files)

    def _add_tree(self, root: str, files: Iterator[tuple[str, Stamp]], max_files: int | None = None) -> None:
        """Cache a recursive listing as one :class:`FolderListing` per folder.

        Args:
            root: The folder or archive root that was listed.
            files: The relative path and the stamp of each file.
            max_files: If there are more files than this, nothing is cached.
        """
        listings: defaultdict[str, FolderListing] = defaultdict(FolderListing, {root: FolderListing()})
        for path, stamp in islice(files, max_files):
            parent, _, name = f"{root}/{path}".rpartition("/")
            if name:  # Some tools store an empty object for a folder.
                listings[parent].names.append(name)
                listings[parent].stamps.extend(stamp)
        if max_files is not None and next(files, None):
            return

        # Register each folder with its parent, creating the intermediate folders that hold no files.
        linked_folders = {root}
        for path in list(listings):
            listings[path].sort()
            for ancestor in iter_path_and_parents(path):
                if ancestor in linked_folders:
                    break
                linked_folders.add(ancestor)
                parent, _, name = ancestor.rpartition("/")
                listings[parent].folders.append(name)
        self._folders.update(listings)
        self._walked_roots.add(root)


_current_cache: ContextVar[ListingCache | None] = ContextVar("survey", default=None)


def get_listing_cache() -> ListingCache:
    """Return the cache of the enclosing :func:`use_listing_cache` block, or a new cache outside such a block."""
    return _current_cache.get() or ListingCache()


@contextmanager
def use_listing_cache(dataset: Path | None = None, join: Callable[[], object] = lambda: None) -> Iterator[ListingCache]:
    """Share one :class:`ListingCache` within a ``with`` block. Changes to a folder after it was listed are not seen.

    A nested block reuses the cache of the enclosing one, and its arguments are then ignored.

    Args:
        dataset: The dataset in which the results of opening files can be stored for a later build.
        join: Connects to a running cluster. It is called when there is much work.
    """
    token = _current_cache.set(listing_cache := _current_cache.get() or ListingCache(dataset, join))
    try:
        yield listing_cache
    finally:
        _current_cache.reset(token)


def hash_version(*values: object) -> int:
    """Return a 63-bit hash of the values' ``ascii()`` representation, which fits into a signed 64-bit integer."""
    return int.from_bytes(hashlib.blake2b(ascii(values).encode(), digest_size=8).digest()) >> 1


def iter_path_and_parents(path: str) -> Iterator[str]:
    """Yield ``path`` and then each folder above it, excluding the file system's root and a URL's bare scheme."""
    while path and not path.endswith(":/"):
        yield path
        path = path.rpartition("/")[0]


def _stamp_local(path: str) -> Stamp:
    """Return the stamp of a local file, whose version hashes its size and modification time."""
    try:
        status = os.stat(location(path) if "://" in path else path)  # noqa: PTH116 - a Path costs more than the call
    except FileNotFoundError, NotADirectoryError, ValueError:
        return MISSING_SIZE, 0
    except OSError:
        return UNKNOWN, 0
    return status.st_size, hash_version(status.st_size, status.st_mtime_ns)


def _stamp_entry(entry: Mapping[str, Any]) -> Stamp:
    """Return the stamp for one entry of a remote listing. The version hashes the size with the ETag, or else a timestamp."""
    size = entry.get("size", entry.get("Size"))
    change_marker = get_etag(entry) or next((str(entry[name]) for name in _TIMESTAMP_KEYS if entry.get(name)), None)
    return UNKNOWN if size is None else int(size), hash_version(size, change_marker) if change_marker else 0


def _list_tree(root: str, join: Callable[[], object], max_files: float = math.inf) -> Iterator[tuple[str, Stamp]]:
    """Return an iterator over the relative path and the stamp of every file below a remote folder.

    Args:
        root: The URL of the folder.
        join: Connects to a running cluster, which helps with large S3 folders.
        max_files: An S3 listing may stop early once it has found more files than this.
    """
    if root.startswith(_S3_PREFIXES):
        pages = S3KeyLister(root, _stamp_entry).list_pages(join, max_files)
        files = (
            (name, (page.stamps[2 * index], page.stamps[2 * index + 1]))
            for page in pages
            for index, name in enumerate(page.names)
        )
        return iter_with_progress(files, None, "file")
    remote_root: Any = location(f"{root}/")
    prefix = remote_root.path.rstrip("/") + "/"
    return (
        (key.removeprefix(prefix), _stamp_entry(entry))
        for key, entry in iter_with_progress(walk_remote_files(remote_root), None, "file")
    )


def _list_folder(path: str, join: Callable[[], object]) -> FolderListing | None:
    """List the direct contents of a local or remote folder, without using the cache.

    Returns:
        The listing, which is empty if the folder does not exist, or None if it cannot be listed.
    """
    if path.startswith(("http://", "https://")):  # A web server need not list its files.
        return None
    folder = FolderListing()
    try:
        folder_path = location(f"{path}/" if path else ".")
        if not is_url(path):
            return FolderListing(sorted(os.listdir(folder_path)))  # noqa: PTH208 - only names are needed
        for page in (
            S3KeyLister(path, _stamp_entry, flat=True).list_pages(join) if path.startswith(_S3_PREFIXES) else ()
        ):
            folder.names += page.names
            folder.stamps += page.stamps
            folder.folders += page.folders
        for entry in () if path.startswith(_S3_PREFIXES) else listing(folder_path):
            if entry["type"] == "directory":
                folder.folders.append(entry["name"].rstrip("/").rpartition("/")[2])
            else:
                folder.names.append(entry["name"].rpartition("/")[2])
                folder.stamps.extend(_stamp_entry(entry))
    except FileNotFoundError:
        pass
    except OSError, UserError, NotImplementedError:
        return None
    folder.sort()
    folder.folders = sorted({*folder.folders})
    return folder


def _list_members(archive: str) -> list[Any]:
    """List an archive in a form that can be cached as JSON.

    Returns:
        ``[files, problems]``, followed by the code page of the names if that had to be guessed. ``files`` holds
        ``(name, stamp)`` pairs. ``problems`` maps unreadable members to the reasons, with "" for the archive itself.
    """
    index = read_index(archive)
    files = []
    problems = {"": index.problem} if index.problem else {}
    for name, size, version, problem in index.list_members():
        if problem:
            problems[name] = problem
        else:
            files.append((name, (size, hash_version(size, version))))
    return [files, problems, index.code_page] if index.code_page else [files, problems]
