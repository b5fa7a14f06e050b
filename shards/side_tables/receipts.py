"""Store the receipts of takedowns, and recognise the footage that they keep out of a dataset.

A receipt is a file in ``takedowns/`` that holds *keys*: hashes of the names of what was removed. Every command that
adds to a dataset, or makes another dataset from it, leaves out whatever matches a key. A hash hides a name from
somebody who reads the file, but not from somebody who guesses the name.

A *derivative* is anything that was made from a dataset, such as an export or a training run.
"""

import hashlib
import os
import unicodedata
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
from pydantic import Field

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.format.inventory import add_to_inventory, read_dataset_file, read_inventory
from faceloom.shards.format.record import Record, SealedRecord
from faceloom.shards.side_tables.people import make_face_track_keys
from faceloom.shards.side_tables.people_of_samples import iter_people_batches
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.atomic_replace import RECEIPTS_FOLDER
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, make_folder, write_atomic

RECEIPT_FILES = "[!.]*.json"
"""The glob pattern of the receipts in their folder."""
SPARED = "spared-"
"""The prefix that disables a key in one dataset's receipt.

A takedown may cover several datasets, and a name or id of the removed footage may mean unrelated footage in one of
them. With the prefix, the key matches nothing there, but still shows that the takedown was applied.
"""
LATE = "late"
"""The kind of key in ``Receipt.unsearched`` which says that a dataset got a takedown after the signatures of the
removed footage were deleted, and so was not searched for its copies.
"""
COLUMNS = (
    *("clip_id", "of_clip", "dataset", "source_key", "duplicate_of", "person_id", "may_show", "licence", "track"),
    "file_checksum",
)
"""The columns of the ledger by which a removed row is recognised. A manifest has some of them.

``dataset`` names the collection that the footage comes from, and ``source_key`` the source within it. ``of_clip`` is
set in the row of an additional sample, and is the id of its manifest entry. ``person_id`` names the person in the
footage, and ``may_show`` a person who may be in it. ``file_checksum`` is the video's ``size:crc32c``, followed by ``+``
and that of a separate audio file, if there is one.
"""
PERSON_COLUMNS = "person_id", "may_show"


class LinkedFile(Record):
    """A file that a takedown has replaced or deleted, but whose old content stays because it was a link.

    Attributes:
        path: The absolute path of the link.
        bytes: The size of the old content.
        target: The absolute path to which a symbolic link led, or None for a hard link.
        inode: The inode of a hard link, by which the other ones can be found.
        ids: The hashes of the removed ids that the old content has, in the form of ``removals`` in ``dataset.json``.
    """

    path: str
    bytes: int
    target: str | None = Field(None, exclude_if=lambda target: target is None)
    inode: int | None = Field(None, exclude_if=lambda inode: inode is None)
    ids: tuple[str, ...] = Field((), exclude_if=lambda ids: not ids)


class Receipt(SealedRecord):
    """The record of what one takedown removed from one dataset.

    Attributes:
        clips: The number of manifest entries that were removed.
        samples: The number of samples that were removed.
        keys: The hashes by which the removed footage is recognised. See :func:`key_of`.
    """

    when: str
    """The time of the takedown, in UTC."""
    reason: str
    request: str
    """A hash of what the user asked for, by which a repetition of the request is recognised."""
    clips: int
    samples: int
    files: tuple[str, ...]
    """The files that were rewritten."""
    keys: tuple[str, ...]
    decisions: int = Field(0, exclude_if=lambda count: not count)
    """The number of reviewers' decisions that were removed, or lost some of the places in the footage that they name."""
    removed_decisions: tuple[str, ...] = Field((), exclude_if=lambda ids: not ids)
    """The random ids of these decisions, by which the removed ones are kept from coming back."""
    complete: bool | None = Field(None, exclude_if=lambda complete: complete is None)
    """Whether the command ended with nothing in ``left``. It is None if that was not recorded."""
    left: Mapping[str, int] = Field({}, exclude_if=lambda left: not left)
    """The counts of what keeps the takedown from being complete, under these keys:

    - ``derivatives``: derivatives that were not cleaned.
    - ``unsearched``: videos that were not searched for the person.
    - ``doubtful``: tracks that stay, but may show the person.
    - ``unexplained``: cleaned folders whose files do not agree with their rows.
    - ``links``: the files in :attr:`links`.
    """
    unsearched: tuple[str, ...] = Field((), exclude_if=lambda keys: not keys)
    """The keys of the places that were not searched for the person. The person's embeddings are gone, so no later
    search can make up for that.
    """
    checked: tuple[str, ...] = Field((), exclude_if=lambda keys: not keys)
    """The keys of the unsearched places that the user has checked by hand instead."""
    runs: tuple[str, ...] = Field((), exclude_if=lambda runs: not runs)
    """The training runs that used any of the removed samples, as the names of their files in ``derivatives/``."""
    base: str | None = Field(None, exclude_if=lambda base: base is None)
    """The checksum that the dataset had before. It identifies the entry of ``removals`` in ``dataset.json`` that lists
    the removed samples.
    """
    origins: tuple[str, ...] = Field((), exclude_if=lambda paths: not paths)
    """The reused builds that may still hold the footage. If such a build is gone, what was made from it is listed too."""
    links: tuple[LinkedFile, ...] = Field((), exclude_if=lambda links: not links)
    """The links behind which removed footage stays."""
    keys_without_checksums: tuple[str, ...] = Field((), exclude_if=lambda keys: not keys)
    """Those of ``keys`` that stand for videos whose checksums are unknown.

    Each known checksum gives a ``size`` key. If the receipt has no such key, readers assume that no video's checksum is
    known, so this list can stay empty.
    """
    requested_keys: tuple[str, ...] | None = Field(None, exclude_if=lambda keys: keys is None)
    """The keys that tell the requested footage from the copies that were removed with it, or None if that was not
    recorded. They keep nothing out. A repeated takedown searches only for copies of this footage.
    """

    @property
    def name(self) -> str:
        """The name of the receipt's file in ``takedowns/``."""
        return f"{self.when.replace(':', '').replace('-', '')}-{self.request[:8]}.json"


@lru_cache(maxsize=2**16)
def key_of(kind: str, name: str) -> str:
    """Return the key under which a receipt stores ``name``: the kind, a colon, and a hash that depends on both.

    The main kinds are:

    - ``source``, ``person``, ``licence``, ``clip``, ``track`` and ``file``: something that was taken down. Sources and
      persons are named ``DATASET/NAME``.
    - ``closed``: a source that keeps its samples but gives no new ones. A face was taken down from it, and would not be
      recognised if it appeared in another time span of the source.
    - ``lost``: a source that has lost some footage, but was not taken down as a whole.
    - ``lane`` and ``doubtful``: a face track that was taken down, and one that may show the person. Both are named by
      :func:`make_face_track_keys`.
    - ``beside``: a track that stays, but whose crop may show the person.
    - ``archive``: an archive of footage, named by its path.

    For more kinds, see :func:`make_content_keys`, and ``identity.py`` and ``other_builds.py`` of the takedown's search.
    """
    return f"{kind}:{hashlib.blake2b(name.encode(), digest_size=16, person=kind.encode()).hexdigest()}"


def hash_person_name(name: str) -> str:
    """Return the key of a person's name, independent of the dataset, the letter case, spacing and underscores."""
    return key_of("name", " ".join(unicodedata.normalize("NFKC", name).casefold().replace("_", " ").split()))


def file_key(path: str) -> str:
    """Return the key of a file, a member of an archive, or a URL. Symbolic links are resolved first."""
    if "://" in path:
        return key_of("file", path)
    file, *member = split_member_path(path) or [path]
    return key_of("file", "!/".join([os.path.realpath(file), *member]))


def make_content_keys(checksum: str, sources: Collection[str] = ()) -> set[str]:
    """Return the keys by which a video is recognised from its bytes, whatever its name is.

    Every video gets a ``size`` key, so that only files of that size need to be read for their checksum. A video that is
    removed entirely also gets a ``content`` key.

    A video that stays in part gets a ``partial`` key instead, and a ``known`` key for each of its names. The keys that
    identify the removed part, such as those of its tracks, depend on the video's name. So the video may still be used
    under a ``known`` name, but under a new name the removed part would not be recognised.

    Args:
        checksum: The video's ``size:crc32c``.
        sources: The names under which a part of the video stays, or nothing if all of it is removed.
    """
    known_keys = {key_of("known", f"{checksum} {source}") for source in sources}
    return {
        key_of("size", checksum.partition(":")[0]),
        key_of("partial" if known_keys else "content", checksum),
        *known_keys,
    }


@dataclass(frozen=True)
class TakedownKeys:
    """The keys of everything that takedowns keep out of a dataset. It is false if there are no keys."""

    keys: frozenset[str]
    keys_without_checksums: frozenset[str] = frozenset()
    """Those of the keys whose receipt cannot recognise their video by its bytes."""

    @classmethod
    def of(cls, receipts: Iterable[Receipt]) -> "TakedownKeys":
        """Collect the keys of ``receipts``."""
        key_sets = (cls(frozenset(receipt.keys), frozenset(receipt.keys_without_checksums)) for receipt in receipts)
        return cls.join(key_set if key_set.knows("size") else cls(key_set.keys, key_set.keys) for key_set in key_sets)

    @classmethod
    def join(cls, parts: Iterable["TakedownKeys"]) -> "TakedownKeys":
        """Return everything that any of ``parts`` keeps out."""
        parts = list(parts)
        return cls(
            frozenset().union(*(key_set.keys for key_set in parts)),
            frozenset().union(*(key_set.keys_without_checksums for key_set in parts)),
        )

    def __bool__(self) -> bool:
        return bool(self.keys)

    def has(self, clip: Mapping[str, Any]) -> bool:
        """Return whether a manifest entry or a sample must stay out of the dataset.

        A manifest entry with a ``path`` and no ``outcome`` has not been processed yet. It also stays out if its source
        is closed to new samples, or if a person of the same name was taken down, even under another ``dataset``.

        Args:
            clip: A row of a ledger or manifest, with those of :data:`COLUMNS`, ``path`` and ``outcome`` that are known.
        """
        if (
            "path" in clip
            and "outcome" not in clip
            and any(self.has_name(clip.get(column)) for column in PERSON_COLUMNS)
        ):
            return True
        return any(key_of(kind, name) in self.keys for kind, name in _iter_row_names(clip))

    def has_name(self, name: str | None) -> bool:
        """Return whether a person of this name was taken down, by the exact or the normalised name."""
        return bool(name and (key_of("person", name) in self.keys or hash_person_name(name) in self.keys))

    def has_file(self, path: str, corpora: Iterable[str]) -> bool:
        """Return whether anything was taken down from a video that is known only by its path, such as the driving video
        of a pair.

        Footage moves, and a receipt may name no files. So a path also matches if it ends with the key
        of a source that was taken down, with or without its extension.

        Args:
            corpora: The names of the source datasets (the column ``dataset``) to which the video may belong.
        """
        if not self.keys:
            return False
        components = unicodedata.normalize("NFC", path).split("/")
        suffixes = ["/".join(components[start:]) for start in range(len(components))]
        suffixes += [suffix.rpartition(".")[0] for suffix in suffixes]
        names = [*suffixes, *(f"{corpus}/{suffix}" for corpus in corpora for suffix in suffixes)]
        return file_key(path) in self.keys or any(key_of("source", name) in self.keys for name in names)

    def may_show(self, clip: Mapping[str, Any]) -> bool:
        """Return whether the file of a row may show somebody who was taken down.

        Args:
            clip: A row with ``path``, ``dataset`` and ``source_key``.
        """
        keys = (key_of(kind, f"{clip['dataset']}/{clip['source_key']}") for kind in ("closed", "lost"))
        return bool(self.keys) and (not self.keys.isdisjoint(keys) or file_key(clip["path"]) in self.keys)

    def is_alias(self, checksum: str, source: str) -> bool:
        """Return whether adding a video under the name ``source`` would bring back footage that was taken down under
        another name.

        Args:
            checksum: The video's ``size:crc32c``.
            source: Its present name, as ``DATASET/NAME``.
        """
        # If this very name was taken down, `has` already keeps the video out. `make_content_keys` explains the kinds
        # `known`, `content` and `partial`.
        if key_of("source", source) in self.keys:
            return False
        is_known = key_of("known", f"{checksum} {source}") in self.keys
        return key_of("content", checksum) in self.keys or (key_of("partial", checksum) in self.keys and not is_known)

    def find_lacking(self, keys: Iterable[str]) -> frozenset[str]:
        """Return those of another dataset's ``keys`` whose takedown has not been applied here. The prefix
        :data:`SPARED` is ignored.
        """
        plain_keys = (key.removeprefix(SPARED) for key in keys)
        return frozenset(key for key in plain_keys if key not in self.keys and SPARED + key not in self.keys)

    def knows(self, kind: str) -> bool:
        """Return whether there is any key of the given kind. See :func:`key_of` for the kinds."""
        return any(key.startswith(f"{kind}:") for key in self.keys)

    def among(self, kind: str, names: pa.Array | pa.ChunkedArray) -> npt.NDArray[np.bool_]:
        """Return a boolean mask of the ``names`` that have a key of the given kind."""
        if not self.knows(kind):
            return np.zeros(len(names), bool)
        return np.fromiter((key_of(kind, name) in self.keys for name in names.to_pylist()), bool, len(names))

    def without(self, table: pa.Table) -> pa.Table:
        """Return a ledger or manifest without the rows that :meth:`rows` marks."""
        return table.filter(pa.array(~self.rows(table))) if self.keys else table

    def rows(self, table: pa.Table) -> npt.NDArray[np.bool_]:
        """Return a boolean mask of the rows of a ledger or manifest that were taken down.

        The column ``path`` is not read. So unlike :meth:`has`, this does not check for archives, closed sources, or
        the names of people who were taken down under another ``dataset``.
        """
        if not self.keys:
            return np.zeros(len(table), bool)
        columns = [name for name in (*COLUMNS, "outcome") if name in table.column_names]
        flags = (self.has(row) for batch in table.select(columns).to_batches() for row in batch.to_pylist())
        return np.fromiter(flags, bool, len(table))


def _iter_row_names(clip: Mapping[str, Any]) -> Iterable[tuple[str, str]]:
    """Yield each pair of a kind and a name whose key would keep a ledger or manifest row out."""
    for column in ("clip_id", "of_clip"):
        if clip.get(column):
            yield "clip", clip[column]
    # A file with the same bytes (`duplicate_of`) counts as the same source. A closed source excludes only manifest
    # entries that have not been processed yet, which have a `path` but no `outcome`.
    source_kinds = ("source", "closed") if "path" in clip and "outcome" not in clip else ("source",)
    for kinds, columns in ((source_kinds, ("source_key", "duplicate_of")), (("person",), PERSON_COLUMNS)):
        for kind, column in product(kinds, columns):
            if clip.get(column):
                yield kind, f"{clip.get('dataset')}/{clip[column]}"

    # The path of a file in an archive is `ARCHIVE!/name`, and `member[0]` is the archive.
    if member := split_member_path(clip.get("path") or ""):
        yield "archive", member[0]
    # In a ledger without track ids, each manifest entry counts as one track.
    if track := clip.get("track") or ("of_clip" in clip and (clip["of_clip"] or clip.get("clip_id"))):
        yield "track", track
    # Ignore the checksum of a failed manifest entry, because failed downloads of different videos may hold the same
    # error page.
    if clip.get("file_checksum") and clip.get("outcome") != "failed":
        yield "content", clip["file_checksum"].partition("+")[0]
    if clip.get("licence"):
        yield "licence", clip["licence"]


def read_receipts(root: Path) -> list[Receipt]:
    """Read the receipts of a dataset, oldest first. Raise :class:`UserError` if one is lost or damaged."""
    folder = root / RECEIPTS_FOLDER
    remedy = "restore it from a backup: without it, footage that was taken down could be added again"

    # Start from the inventory, so that a missing receipt raises an error, and add any that it does not list yet. Their
    # names begin with the time.
    files = set(read_inventory(root).list_files_under(RECEIPTS_FOLDER))
    try:
        files |= {f"{RECEIPTS_FOLDER}/{name}" for name in file_names(folder) if fnmatchcase(name, RECEIPT_FILES)}
    except PermissionError:
        if not is_remote(root):  # a reader may not be allowed to list the bucket
            raise
    return [Receipt.from_bytes(read_dataset_file(root, file) or b"", root / file, remedy) for file in sorted(files)]


def read_takedown_keys(root: Path) -> TakedownKeys:
    """Return what the receipts of a dataset keep out of it. Raise :class:`UserError` if one is lost or damaged."""
    return TakedownKeys.of(read_receipts(root))


def refuse_put_back(root: Path, rows: pa.Table) -> None:
    """Raise :class:`UserError` if any of these ledger rows were taken down from ``root``, as may happen after a backup
    is restored.
    """
    if read_takedown_keys(root).rows(rows).any():
        raise UserError(
            f"{root} contains footage that was taken down; remove it first: faceloom takedown {quote_path(root)}"
        )


def refuse_face_tracks_put_back(root: Path) -> None:
    """Raise :class:`UserError` if ``people.parquet`` has a face track that was taken down from ``root``.

    Checking the ledger is not enough, because a face track without samples has no row of its own there.
    """
    taken_down = read_takedown_keys(root)
    face_track_batches = iter_people_batches(root, ["dataset", "source_key", "t0_s", "face"])
    if taken_down.knows("lane") and any(
        taken_down.among("lane", make_face_track_keys(face_tracks)).any() for face_tracks in face_track_batches
    ):
        raise UserError(
            f"{root} contains faces that were taken down; remove them first: faceloom takedown {quote_path(root)}"
        )


def write_receipt(root: Path, receipt: Receipt) -> None:
    """Write a receipt into the dataset ``root``, and add it to the dataset's inventory."""
    make_folder(root / RECEIPTS_FOLDER)
    write_atomic(root / RECEIPTS_FOLDER / receipt.name, receipt.to_bytes())
    add_to_inventory(root, [f"{RECEIPTS_FOLDER}/{receipt.name}"])


def describe_latest_takedowns(roots: Iterable[Path]) -> list[str]:
    """Return a phrase with the date of the latest takedown, for each of the datasets that has had one."""
    last_receipts = {root: receipts[-1] for root in roots if (receipts := read_receipts(root))}
    return [f"footage was taken down from {root} on {receipt.when[:10]}" for root, receipt in last_receipts.items()]
