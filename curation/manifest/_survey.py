"""What one command has seen of the footage's folders, so that none is listed twice. Paths are text, as in a manifest."""

import hashlib
import math
import os
import re
from array import array
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unicodedata import normalize

from faceloom.curation.manifest._finding.answers import FileResultCache
from faceloom.curation.manifest._finding.key_ranges import S3KeyLister
from faceloom.curation.manifest._listing import PLAIN_LISTING, ListingConfig
from faceloom.errors import UserError
from faceloom.host._counting import iter_with_progress
from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.storage._archives.index import read_index
from faceloom.storage._archives.names import iter_later_parts, split_member_path
from faceloom.storage._archives.scouting import ParallelMap, PrefetchedBytes, map_threads
from faceloom.storage._versions import get_etag
from faceloom.storage.location import _is_url, location
from faceloom.storage.transfers import _walk_remote_files, listing

if TYPE_CHECKING:
    import pyarrow as pa

    from faceloom.curation.manifest._finding.contents import FolderContents

Stamp = tuple[int, int]
"""A file's size in bytes, or one of the two numbers below; and its version, or 0."""
MISSING_SIZE = -1
UNKNOWN = -2
_TIMES = ("LastModified", "last_modified", "updated", "mtime", "created")
_WIDER = {16: 16_000, 256: 256_000, 4096: 4_096_000}
"""After so many folders below one, up to so many files are listed at once. On S3 that takes as many requests again."""
_WIDER_IN_TASKS = 64
"""A cluster lists so many times the files that were found in those folders."""
_CLUSTER_ARCHIVES, _CLUSTER_BYTES, _CLUSTER_SCOUTS = 64, 4 << 30, 64
"""From so many on, a cluster does the work."""
_LARGE_SHARE = 1 / 4
"""In one task, a remote tar with more of all bytes would hold up the others. Its scouts get the tasks instead."""
_COMPRESSED = re.compile(r"\.(?:zip|t?gz|parquet)[^/]*$", re.IGNORECASE)
_S3 = ("s3://", "s3a://")
_NOT_AS_LISTED = re.compile(r"[^:]/\.{0,2}/|[?#]")


@dataclass(slots=True)
class FolderListing:
    """The sorted ``names`` of a folder's files, two numbers of ``stamps`` for each, and the names of its ``folders``.

    A local folder has only ``names``, of both kinds.
    """

    names: list[str] = field(default_factory=list)
    stamps: "array[int]" = field(default_factory=lambda: array("q"))
    folders: list[str] = field(default_factory=list)

    def sort(self) -> None:
        """Put the files in order."""
        order = sorted(range(len(self.names)), key=self.names.__getitem__)
        self.names = [self.names[at] for at in order]
        self.stamps = array("q", (self.stamps[2 * at + half] for at in order for half in (0, 1)))


class ListingCache:
    """Listings of folders and archives. ``dataset`` keeps the ``answers`` for a later build.

    ``join`` joins a running cluster. It is called only for large folders, and for many or large archives.
    """

    def __init__(self, dataset: Path | None = None, join: Callable[[], object] = lambda: None) -> None:
        self.answers = FileResultCache(dataset, join)
        self._join = join
        self.listing = PLAIN_LISTING
        """What the adapters list."""
        self.photos = False
        """Whether photos are sources, too."""
        self.captions = True
        """Whether a list's captions count under any of their headings."""
        self.by_form = True
        """The setting ``beside.by_form``."""
        self.unread_photos: dict[str, int] = {}
        """If they are not: their number, by folder."""
        self.checksums: dict[tuple[str, str | None], str | None] = {}
        """By the paths of video and audio, for the few sources that were read."""
        self.may_hold_more = False
        """Whether ``listing.all_shapes`` might have found more."""
        self.wants_absent = dataset is not None
        self.absent: list[pa.RecordBatch] = []
        """If they are wanted: the clips of a list whose files are missing, as rows of a manifest."""
        self.has_unread_rows = False
        """Whether a list has lost other rows."""
        self.contents: dict[object, FolderContents] = {}
        self.playlists: dict[str, Stamp] = {}
        self.problems: dict[str, dict[str, str]] = {}
        """For each opened archive, the members that cannot be read, with the reasons. The name "" is the archive."""
        self.tops: dict[tuple[str, bool], str] = {}
        self._spelled: dict[str, bool] = {}
        """A zip's member may have two paths, and both are found. Each is walked with this value of ``as_shown``."""
        self._composed: dict[str, dict[str, str]] = {}
        self._folders: dict[str, FolderListing | None] = {}
        self._walked: set[str] = set()
        self._listed_below: Counter[str] = Counter()
        self._files_below: Counter[str] = Counter()

    def walk(self, root: str, listing: ListingConfig = PLAIN_LISTING) -> Iterator[tuple[str, list[str]]]:
        """``root`` and each folder below it, with its files. It is remote or in an archive. Raises ``OSError``."""
        if inside := split_member_path(root):
            self.open_archives([inside[0]])
        elif self._walked.isdisjoint(_iter_path_and_parents(root)):
            self._add_tree(root, _list_tree(root, self._join))
        waiting = [root]
        while waiting:
            if folder := self._folders.get(path := waiting.pop()):
                waiting += (f"{path}/{name}" for name in sorted(folder.folders, reverse=True))
                own = (name for name in folder.names if self._spelled.get(f"{path}/{name}") in (None, listing.as_shown))
                yield path, [*own] if self._spelled else folder.names

    def match_stored_unicode(self, path: str) -> str:
        """``path`` with each part in the Unicode form in which it is stored, as far as it exists."""
        above, slash, name = path.rpartition("/")
        if not slash or normalize("NFC", path) == normalize("NFD", path):
            return path
        above = self.match_stored_unicode(above)
        stem = name.removesuffix("!")
        if not name.isascii() and above not in self._composed:
            folder = self.list_folder(above or "/") or FolderListing()
            names = {each: each for each in (*folder.names, *folder.folders) if not each.isascii()}
            self._composed[above] = {normalize("NFC", each): each for each in names} | names
        stored = self._composed.get(above, {})
        for part in (name, stem):
            if found := stored.get(part) or stored.get(normalize("NFC", part)):
                return f"{above}/{found}{name.removeprefix(part)}"
        return f"{above}/{name}"

    def open_archives(self, archives: Iterable[str]) -> None:
        """List the members of those that are not known yet."""
        new = {archive: self._version_parts(archive) for archive in archives if archive not in self.problems}
        for archive, answer in self._ask_archives(new) if new else ():
            if isinstance(answer, OSError):
                self.problems[archive] = {"": f"cannot be read ({answer.strerror or answer})"}
            else:
                files, self.problems[archive], *renamed = answer
                for name, former in renamed:
                    self._spelled |= {f"{archive}!/{former}": False, f"{archive}!/{name}": True}
                self._add_tree(f"{archive}!", files)

    def open_containing_archives(self, paths: Iterable[str]) -> None:
        """Open the archives of the members among ``paths`` side by side, and not each when it is first needed."""
        self.open_archives(dict.fromkeys(inside[0] for inside in map(split_member_path, paths) if inside))

    def list_folder(self, path: str) -> FolderListing | None:
        """None if the folder cannot be listed. One that does not exist is empty."""
        if path not in self._folders:
            if inside := split_member_path(path):
                self.open_archives([inside[0]])
            elif self._walked.isdisjoint(_iter_path_and_parents(path)):
                self._folders[path] = folder = _list_folder(path, self._join)
                if path.startswith(_S3):
                    self._widen(path, len(folder.names) if folder else 0)
        return self._folders[path] if path in self._folders else FolderListing()

    def stamp(self, path: str) -> Stamp:
        """The stamp of a file or a member. A remote one comes from the listing of its folder."""
        if not _is_url(path):
            return _stamp_local(path)
        above, _, name = path.rpartition("/")
        if (folder := self.list_folder(above)) is None:
            return UNKNOWN, 0
        at = bisect_left(folder.names, name)
        if folder.names[at : at + 1] == [name]:
            return folder.stamps[2 * at], folder.stamps[2 * at + 1]
        if (inside := split_member_path(path)) and any(each in self.problems[inside[0]] for each in ("", inside[1])):
            return MISSING_SIZE if self.stamp(inside[0])[0] == MISSING_SIZE else UNKNOWN, 0
        return UNKNOWN if _NOT_AS_LISTED.search(path) else MISSING_SIZE, 0

    def version(self, path: str) -> str | None:
        """A text that changes with the file, even if its date is set back; None if there is none."""
        if _is_url(path):
            return str(version) if (version := self.stamp(path)[1]) else None
        try:
            status = os.stat(path)  # noqa: PTH116 - a Path costs more than the call
        except OSError:
            return None
        return f"{status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"

    def _ask_archives(self, versions: Mapping[str, str | None]) -> Iterator[tuple[str, Any]]:
        def measure(part: str) -> int | None:
            return size if (size := self.stamp(part)[0]) >= 0 else None

        def is_much(new: list[str]) -> bool:
            return len(new) >= _CLUSTER_ARCHIVES or sum(sizes[each] for each in new) >= _CLUSTER_BYTES

        sizes = {each: (measure(each) or 0) + sum(iter_later_parts(each, measure)) for each in versions}
        large = max(_CLUSTER_BYTES, _LARGE_SHARE * sum(sizes.values()))
        others = dict(versions)
        for each, size in sizes.items():
            if size > large and _is_url(each) and not _COMPRESSED.search(each):
                read = partial(_list_members, spread=self._spread_scouts)
                yield from self.answers.read_cached(read, {each: others.pop(each)}, "archive")
        yield from self.answers.read_cached(_list_members, others, "archive", is_much)

    def _spread_scouts(
        self, scout: Callable[[int], PrefetchedBytes], starts: Sequence[int]
    ) -> Iterator[PrefetchedBytes]:
        if are_many := len(starts) >= _CLUSTER_SCOUTS:
            self._join()
        return map_tasks(scout, starts, "range") if are_many and is_connected() else map_threads(scout, starts)

    def _version_parts(self, archive: str) -> str | None:
        first = self.version(archive)
        return first and " ".join([first, *iter_later_parts(archive, self.version)])

    def _widen(self, listed: str, files: int) -> None:
        """A list may name a million videos in a folder each, or three in a bucket of a billion files."""
        above = list(_iter_path_and_parents(listed))[1:]
        self._listed_below.update(above)
        self._files_below.update(dict.fromkeys(above, files))
        if root := next((each for each in above if self._listed_below[each] in _WIDER), None):
            most = max(_WIDER[self._listed_below[root]], is_connected() * _WIDER_IN_TASKS * self._files_below[root])
            with suppress(OSError, UserError):
                self._add_tree(root, _list_tree(root, self._join, most), most)

    def _add_tree(self, root: str, files: Iterator[tuple[str, Stamp]], most: int | None = None) -> None:
        """Take all ``files`` below ``root``, unless they are more than ``most``."""
        found: defaultdict[str, FolderListing] = defaultdict(FolderListing, {root: FolderListing()})
        for path, stamp in islice(files, most):
            above, _, name = f"{root}/{path}".rpartition("/")
            if name:  # some tools store an empty object for a folder
                found[above].names.append(name)
                found[above].stamps.extend(stamp)
        if most is not None and next(files, None):
            return
        linked = {root}
        for path in list(found):
            found[path].sort()
            for each in _iter_path_and_parents(path):
                if each in linked:
                    break
                linked.add(each)
                above, _, name = each.rpartition("/")
                found[above].folders.append(name)
        self._folders.update(found)
        self._walked.add(root)


_current: ContextVar[ListingCache | None] = ContextVar("survey", default=None)


def get_listing_cache() -> ListingCache:
    """The survey of the surrounding :func:`use_listing_cache`, or else a new one."""
    return _current.get() or ListingCache()


@contextmanager
def use_listing_cache(dataset: Path | None = None, join: Callable[[], object] = lambda: None) -> Iterator[ListingCache]:
    """Share all listings in the block, and with a surrounding one. Later changes to the folders are not seen."""
    token = _current.set(survey := _current.get() or ListingCache(dataset, join))
    try:
        yield survey
    finally:
        _current.reset(token)


def hash_version(*values: object) -> int:
    """63 bits that change with ``values``."""
    return int.from_bytes(hashlib.blake2b(ascii(values).encode(), digest_size=8).digest()) >> 1


def _iter_path_and_parents(path: str) -> Iterator[str]:
    """``path`` and the folders above it."""
    while path and not path.endswith(":/"):
        yield path
        path = path.rpartition("/")[0]


def _stamp_local(path: str) -> Stamp:
    try:
        status = os.stat(location(path) if "://" in path else path)  # noqa: PTH116 - a Path costs more than the call
    except (FileNotFoundError, NotADirectoryError, ValueError):
        return MISSING_SIZE, 0
    except OSError:
        return UNKNOWN, 0
    return status.st_size, hash_version(status.st_size, status.st_mtime_ns)


def _stamp_entry(entry: Mapping[str, Any]) -> Stamp:
    size = entry.get("size", entry.get("Size"))
    mark = get_etag(entry) or next((str(entry[name]) for name in _TIMES if entry.get(name)), None)
    return UNKNOWN if size is None else int(size), hash_version(size, mark) if mark else 0


def _list_tree(root: str, join: Callable[[], object], most: float = math.inf) -> Iterator[tuple[str, Stamp]]:
    if root.startswith(_S3):
        pages = S3KeyLister(root, _stamp_entry).list_pages(join, most)
        files = (
            (name, (page.stamps[2 * at], page.stamps[2 * at + 1]))
            for page in pages
            for at, name in enumerate(page.names)
        )
        return iter_with_progress(files, None, "file")
    remote: Any = location(f"{root}/")
    above = remote.path.rstrip("/") + "/"
    return (
        (key.removeprefix(above), _stamp_entry(entry))
        for key, entry in iter_with_progress(_walk_remote_files(remote), None, "file")
    )


def _list_folder(path: str, join: Callable[[], object]) -> FolderListing | None:
    if path.startswith(("http://", "https://")):  # a web server need not list its files
        return None
    folder = FolderListing()
    try:
        where = location(f"{path}/" if path else ".")
        if not _is_url(path):
            return FolderListing(sorted(os.listdir(where)))  # noqa: PTH208 - only names are needed
        for page in S3KeyLister(path, _stamp_entry, flat=True).list_pages(join) if path.startswith(_S3) else ():
            folder.names += page.names
            folder.stamps += page.stamps
            folder.folders += page.folders
        for entry in () if path.startswith(_S3) else listing(where):
            if entry["type"] == "directory":
                folder.folders.append(entry["name"].rstrip("/").rpartition("/")[2])
            else:
                folder.names.append(entry["name"].rpartition("/")[2])
                folder.stamps.extend(_stamp_entry(entry))
    except FileNotFoundError:
        pass
    except (OSError, UserError, NotImplementedError):
        return None
    folder.sort()
    folder.folders = sorted({*folder.folders})
    return folder


def _list_members(archive: str, spread: ParallelMap = map_threads) -> list[Any]:
    """The files with their stamps, the problems by name, and then each name that has a former one, with that."""
    index = read_index(archive, spread=spread)
    files = []
    problems = {"": index.problem} if index.problem else {}
    for name, size, version, problem in index.list_members():
        if problem:
            problems[name] = problem
        else:
            files.append((name, (size, hash_version(size, version))))
    formers = index.read_former_names()
    files += [(formers[name], stamp) for name, stamp in files if formers.get(name)]
    return [files, problems, *formers.items()]
