"""Receipts of takedowns: what was removed from a dataset, and by which hashes it is recognised if it comes again.

They lie in ``takedowns/``. Whatever adds to a dataset, or makes another one of it, leaves out what they name. A hash hides a
name from whoever reads the file, but not from whoever guesses the name.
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
from faceloom.host._commands import quote_path
from faceloom.shards._format.inventory import add_to_inventory, read_dataset_file, read_inventory
from faceloom.shards._format.record import SealedRecord
from faceloom.shards._side_tables.people import make_lane_keys
from faceloom.shards._side_tables.people_of_samples import iter_people_batches
from faceloom.storage._archives.names import split_member_path
from faceloom.storage._replacing import RECEIPTS_FOLDER as RECEIPTS_FOLDER
from faceloom.storage._whole_files import file_names, make_folder, write_atomic
from faceloom.storage.location import is_remote

RECEIPT_FILES = "[!.]*.json"
SPARED = "spared-"
"""Stands before the key of a track whose id means another track in this dataset."""
COLUMNS = (
    *("clip_id", "of_clip", "dataset", "source_key", "duplicate_of", "person_id", "may_show", "licence", "track"),
    "file_checksum",
)
"""The columns of the ledger by which a clip is recognised. A manifest has some of them."""
_PERSON_COLUMNS = "person_id", "may_show"


class Receipt(SealedRecord):
    """What one takedown removed from one dataset. ``keys`` are those of :func:`key_of`."""

    when: str
    """UTC."""
    reason: str
    request: str
    """A hash of what was asked for, by which the same request is recognised."""
    clips: int
    samples: int
    files: tuple[str, ...]
    """The files that were rewritten."""
    keys: tuple[str, ...]
    decisions: int = Field(0, exclude_if=lambda count: not count)
    """How many decisions of reviewers were removed, or lost some of their places."""
    removed_decisions: tuple[str, ...] = Field((), exclude_if=lambda ids: not ids)
    """Their random ids, by which those that were removed stay out."""
    complete: bool | None = Field(None, exclude_if=lambda complete: complete is None)
    """Whether the command has ended with nothing ``left``. Released versions did not say."""
    left: Mapping[str, int] = Field({}, exclude_if=lambda left: not left)
    """How many ``derivatives`` it did not reach, places are ``unsearched``, tracks are ``doubtful``, and folders
    have ``unexplained`` files."""
    unsearched: tuple[str, ...] = Field((), exclude_if=lambda keys: not keys)
    """The keys of these places. Without the person's embeddings, no later search can make up for them."""
    checked: tuple[str, ...] = Field((), exclude_if=lambda keys: not keys)
    """The keys of the places in which the user has looked instead."""
    runs: tuple[str, ...] = Field((), exclude_if=lambda runs: not runs)
    """The training runs that had any of the samples, by their files in ``derivatives/``."""
    base: str | None = Field(None, exclude_if=lambda base: base is None)
    """The checksum that the dataset had before, which names the removed samples in its ``removals``."""
    origins: tuple[str, ...] = Field((), exclude_if=lambda paths: not paths)
    """The reused builds that may still hold the footage; of a build that is gone, also what was made from it."""

    @property
    def name(self) -> str:
        """The receipt's file in its folder."""
        return f"{self.when.replace(':', '').replace('-', '')}-{self.request[:8]}.json"


@lru_cache(maxsize=2**16)
def key_of(kind: str, name: str) -> str:
    """The key of a ``source``, ``person``, ``licence``, ``clip``, ``track`` or ``file``, or of a source that is ``closed``.

    Sources and persons are named ``DATASET/NAME``. A closed source keeps its samples, but gives no new ones: a face was taken
    down from it that nothing would recognise in another window. A ``lane`` that was taken down, and one that is
    ``doubtful``, have their :func:`make_lane_keys`. A track that stays is ``beside`` a person whom its crop may show.
    A source has ``lost`` something if any of its rows went. An ``archive`` is named by its path.
    See also :func:`make_content_keys`, and ``identity.py`` and ``other_cuts.py`` in ``faceloom/_takedown``.
    """
    return f"{kind}:{hashlib.blake2b(name.encode(), digest_size=16, person=kind.encode()).hexdigest()}"


def _hash_person_name(name: str) -> str:
    """The key of a person's name in any list, whatever its letter case and spacing."""
    return key_of("name", " ".join(unicodedata.normalize("NFKC", name).casefold().replace("_", " ").split()))


def file_key(path: str) -> str:
    """The key of a file, whichever link leads to it."""
    if "://" in path:
        return key_of("file", path)
    file, *member = split_member_path(path) or [path]
    return key_of("file", "!/".join([os.path.realpath(file), *member]))


def make_content_keys(checksum: str, sources: Collection[str] = ()) -> set[str]:
    """The keys of a video with this ``size:crc32c``. Its ``size`` says which files are worth reading.

    If all of it goes, that is its ``content``. If it stays in part as these ``sources``, it is ``partial``. The other keys
    say which part only under these names, so they are ``known``.
    """
    known = {key_of("known", f"{checksum} {source}") for source in sources}
    return {key_of("size", checksum.partition(":")[0]), key_of("partial" if known else "content", checksum), *known}


@dataclass(frozen=True)
class KeptOut:
    """What must not come into a dataset. Empty, and false, if nothing was ever taken down."""

    keys: frozenset[str]

    @classmethod
    def of(cls, receipts: Iterable[Receipt]) -> "KeptOut":
        """What these ``receipts`` keep out."""
        return cls(frozenset(key for receipt in receipts for key in receipt.keys))

    def __bool__(self) -> bool:
        return bool(self.keys)

    def has(self, clip: Mapping[str, Any]) -> bool:
        """Whether this clip must stay out. ``clip`` has those of :data:`COLUMNS` that are known.

        A clip with a ``path`` and no ``outcome`` is still to be decided, so it also stays out if its source is closed,
        or if its person's name was taken down from another list.
        """
        if "path" in clip and "outcome" not in clip and any(self._has_name(clip.get(each)) for each in _PERSON_COLUMNS):
            return True
        return any(key_of(kind, name) in self.keys for kind, name in _names(clip))

    def _has_name(self, name: str | None) -> bool:
        return bool(name and (key_of("person", name) in self.keys or _hash_person_name(name) in self.keys))

    def has_file(self, path: str, corpora: Iterable[str]) -> bool:
        """Whether anything was taken down from a video that is known only by its path, such as the other one of a pair.

        Footage moves, and receipts of released versions name no files. So a path also counts if it ends with the key of a
        source that was taken down from one of ``corpora``.
        """
        if not self.keys:
            return False
        folders = unicodedata.normalize("NFC", path).split("/")
        ends = ["/".join(folders[start:]) for start in range(len(folders))]
        ends += [end.rpartition(".")[0] for end in ends]
        names = [*ends, *(f"{corpus}/{end}" for corpus in corpora for end in ends)]
        return file_key(path) in self.keys or any(key_of("source", name) in self.keys for name in names)

    def may_show(self, clip: Mapping[str, Any]) -> bool:
        """Whether the frames of this clip's file may show somebody who was taken down. ``clip`` has ``path`` and source."""
        keys = (key_of(kind, f"{clip['dataset']}/{clip['source_key']}") for kind in ("closed", "lost"))
        return bool(self.keys) and (not self.keys.isdisjoint(keys) or file_key(clip["path"]) in self.keys)

    def is_alias(self, checksum: str, source: str) -> bool:
        """Whether the video with this ``checksum`` has lost anything, and ``DATASET/NAME`` would let that back in."""
        if key_of("source", source) in self.keys:
            return False
        is_known = key_of("known", f"{checksum} {source}") in self.keys
        return key_of("content", checksum) in self.keys or (key_of("partial", checksum) in self.keys and not is_known)

    def find_lacking(self, keys: Iterable[str]) -> frozenset[str]:
        """The ``keys`` of another dataset whose takedown this one has not had."""
        plain = (key.removeprefix(SPARED) for key in keys)
        return frozenset(key for key in plain if key not in self.keys and SPARED + key not in self.keys)

    def knows(self, kind: str) -> bool:
        """Whether there is any key of this ``kind``."""
        return any(key.startswith(f"{kind}:") for key in self.keys)

    def among(self, kind: str, names: pa.Array | pa.ChunkedArray) -> npt.NDArray[np.bool_]:
        """Which of ``names`` have a key of this ``kind``."""
        if not self.knows(kind):
            return np.zeros(len(names), bool)
        return np.fromiter((key_of(kind, name) in self.keys for name in names.to_pylist()), bool, len(names))

    def without(self, table: pa.Table) -> pa.Table:
        """A ledger or manifest without the rows that must stay out."""
        return table.filter(pa.array(~self.rows(table))) if self.keys else table

    def rows(self, table: pa.Table) -> npt.NDArray[np.bool_]:
        """Which rows of a ledger or manifest must stay out."""
        if not self.keys:
            return np.zeros(len(table), bool)
        present = [name for name in (*COLUMNS, "outcome") if name in table.column_names]
        found = (self.has(row) for batch in table.select(present).to_batches() for row in batch.to_pylist())
        return np.fromiter(found, bool, len(table))


def _names(clip: Mapping[str, Any]) -> Iterable[tuple[str, str]]:
    for column in ("clip_id", "of_clip"):
        if clip.get(column):
            yield "clip", clip[column]
    # A file with the same bytes is the same source.
    sources = ("source", "closed") if "path" in clip and "outcome" not in clip else ("source",)
    for kinds, columns in ((sources, ("source_key", "duplicate_of")), (("person",), _PERSON_COLUMNS)):
        for kind, column in product(kinds, columns):
            if clip.get(column):
                yield kind, f"{clip.get('dataset')}/{clip[column]}"
    if member := split_member_path(clip.get("path") or ""):
        yield "archive", member[0]
    # Without tracks, a clip counts as one.
    if track := clip.get("track") or ("of_clip" in clip and (clip["of_clip"] or clip.get("clip_id"))):
        yield "track", track
    # Failed downloads of different videos may hold the same error page.
    if clip.get("file_checksum") and clip.get("outcome") != "failed":
        yield "content", clip["file_checksum"].partition("+")[0]
    if clip.get("licence"):
        yield "licence", clip["licence"]


def read_receipts(root: Path) -> list[Receipt]:
    """The receipts of a dataset, oldest first. Raises :class:`UserError` that names a lost or damaged one."""
    folder = root / RECEIPTS_FOLDER
    remedy = "restore it from a backup: without it, what was taken down could come back"
    files = set(read_inventory(root).list_files_under(RECEIPTS_FOLDER))
    try:
        files |= {f"{RECEIPTS_FOLDER}/{name}" for name in file_names(folder) if fnmatchcase(name, RECEIPT_FILES)}
    except PermissionError:
        if not is_remote(root):  # a reader may not be allowed to list the bucket
            raise
    return [Receipt.from_bytes(read_dataset_file(root, file) or b"", root / file, remedy) for file in sorted(files)]


def kept_out(root: Path) -> KeptOut:
    """What the receipts of a dataset keep out of it. Raises :class:`UserError` like :func:`read_receipts`."""
    return KeptOut.of(read_receipts(root))


def refuse_put_back(root: Path, rows: pa.Table) -> None:
    """Raise :class:`UserError` if any of these rows of its ledger were taken down from ``root``, as in a restored backup."""
    if kept_out(root).rows(rows).any():
        raise UserError(
            f"{root} has clips that were taken down; remove them first: faceloom takedown {quote_path(root)}"
        )


def refuse_lanes_put_back(root: Path) -> None:
    """Like :func:`refuse_put_back`, for the lanes in ``people.parquet``. One without samples has no row of its own."""
    taken_down = kept_out(root)
    lanes = iter_people_batches(root, ["dataset", "source_key", "t0_s", "face"])
    if taken_down.knows("lane") and any(taken_down.among("lane", make_lane_keys(each)).any() for each in lanes):
        raise UserError(
            f"{root} has faces that were taken down; remove them first: faceloom takedown {quote_path(root)}"
        )


def write_receipt(root: Path, receipt: Receipt) -> None:
    """Add a receipt to those of a dataset."""
    make_folder(root / RECEIPTS_FOLDER)
    write_atomic(root / RECEIPTS_FOLDER / receipt.name, receipt.to_bytes())
    add_to_inventory(root, [f"{RECEIPTS_FOLDER}/{receipt.name}"])


def told_of(roots: Iterable[Path]) -> list[str]:
    """When clips were taken down from each dataset for the last time, in words; nothing of the others."""
    last = {root: receipts[-1] for root in roots if (receipts := read_receipts(root))}
    return [f"clips were taken down from {root} on {receipt.when[:10]}" for root, receipt in last.items()]
