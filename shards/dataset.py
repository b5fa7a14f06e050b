"""A dataset folder: the names of its files, and ``dataset.json``, the record that lists and identifies them."""

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import Field, StringConstraints

from faceloom.errors import UserError
from faceloom.shards._format.record import Record, SealedRecord
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._reading_once import cacheable_read
from faceloom.storage._replacing import UnfinishedReplacement, discard_prepared, put_in_place
from faceloom.storage._whole_files import read_bytes
from faceloom.storage.location import AnyPath, location

RECORD_NAME = "dataset.json"
NEXT_RECORD_NAME = "dataset.next.json"
"""The record of a run that adds clips to a complete dataset. It replaces ``dataset.json``, which readers use, at the end."""
SHARD_FOLDER = "shards"
LEDGER_FOLDER = "ledger"
_TELEMETRY_FOLDER = "telemetry"
_LENGTHS_NAME = "lengths.npy"
_PRECUT_FOLDER = "clips-in-progress"
TRIAL_FOLDER = "trial"
"""A dataset within the dataset, of a few clips by which the cost of a run is estimated. It is deleted afterwards."""


def part_name(part: int) -> str:
    """The stem shared by all files of one manifest block, ``part-00042``."""
    return f"part-{part:05d}"


def tar_path(root: AnyPath, part: int, layer: str = BASE_LAYER) -> Path:
    """The tar that holds one layer of the kept clips of manifest block ``part``."""
    root = location(root)
    return root / SHARD_FOLDER / f"{part_name(part)}.{layer}.tar"


def index_path(root: AnyPath, part: int, layer: str = BASE_LAYER) -> Path:
    """The index of :func:`tar_path`."""
    root = location(root)
    return root / SHARD_FOLDER / f"{part_name(part)}.{layer}.parquet"


def ledger_path(root: AnyPath, part: int) -> Path:
    """The ledger fragment of manifest block ``part``. It is written last, so its presence commits the block."""
    root = location(root)
    return root / LEDGER_FOLDER / f"{part_name(part)}.parquet"


Sha256 = Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{64}$")]
"""In hex. Caches use it as a file name, so no other text is allowed."""


class LayerFile(Record):
    """One tar and its index, as listed in ``dataset.json``. ``file`` is relative to the dataset folder, and inside it."""

    part: int
    layer: str
    file: Annotated[str, StringConstraints(pattern=r"^[\w-]+/[\w-][\w.-]*\.tar$")]
    samples: int
    bytes: int
    sha256: Sha256
    index_sha256: Sha256


class ManifestSummary(Record):
    """The manifest that a dataset was made from: ``clips`` rows, in ``blocks`` blocks of ``block_clips`` rows.

    The last block may have fewer. If clips were added to the dataset, ``clips`` and ``blocks`` are those of all manifests
    together, ``sha256`` is that of the last one, and ``earlier`` has the number of rows in each block made from the others.
    If blocks were sized by the length of their clips, ``sizes`` has the number of rows in each of the last manifest's.
    """

    sha256: str
    clips: int
    blocks: int
    block_clips: int
    earlier: tuple[int, ...] = Field((), exclude_if=lambda earlier: not earlier)
    sizes: tuple[int, ...] = Field((), exclude_if=lambda sizes: not sizes)

    @classmethod
    def of(cls, sha256: str, clips: int, block_clips: int, earlier: tuple[int, ...] = ()) -> "ManifestSummary":
        """The summary of a manifest that has ``clips`` rows besides those in the blocks of ``earlier`` ones."""
        total = clips + sum(earlier)
        summary = cls(sha256=sha256, clips=total, blocks=0, block_clips=block_clips, earlier=earlier)
        return summary.model_copy(update={"blocks": summary.blocks_of_clips})

    @property
    def blocks_of_clips(self) -> int:
        """The number of blocks that the clips make."""
        if self.sizes:
            return len(self.earlier) + len(self.sizes)
        return len(self.earlier) + -(-(self.clips - sum(self.earlier)) // self.block_clips)

    def block_rows(self, block: int) -> int:
        """The number of manifest rows in ``block``."""
        if block < len(self.earlier):
            return self.earlier[block]
        if self.sizes:
            return self.sizes[block - len(self.earlier)]
        before = sum(self.earlier) + (block - len(self.earlier)) * self.block_clips
        return min(self.block_clips, self.clips - before)


class _Revision(Record):
    """Clips that are decided again, in new blocks and under new ids. Their earlier rows stay, but do not count."""

    sources: tuple[str, ...] = ()
    """The hashes of the sources whose clips are all decided again."""
    clips: tuple[str, ...] = ()
    """Other clips that are decided again, by the ids that they have without a revision."""
    replaced: tuple[str, ...] = ()
    """The ids of the ledger's rows that no longer count, further windows included."""
    parts: tuple[int, ...] = ()
    """The blocks of these rows."""
    recut: bool = Field(False, exclude_if=lambda recut: not recut)
    """Whether only the cuts of reviewers have changed, and not the footage."""

    def without_rows(self, rows: set[str]) -> "_Revision":
        """The revision that does not replace these ``rows``."""
        return (
            self.model_copy(update={"replaced": tuple(row for row in self.replaced if row not in rows)})
            if rows
            else self
        )


_Cause = Literal["growth", "revision", "cut", "takedown", "repair", "labels", "rows"]


class _Change(Record):
    """A change of a complete dataset, with the numbers of stored ``samples`` and ``replaced`` rows that it added."""

    cause: _Cause
    samples: int
    replaced: int


class _RewrittenPart(Record):
    """One layer of a part that a takedown wrote again. ``ledger`` is the sha256 that its fragment had."""

    part: int
    layer: str
    ledger: Sha256
    tars: tuple[LayerFile, ...] = ()
    """The old tar and the new one, if it lost samples."""
    rows: Mapping[str, int] = Field({})
    """Where these were in the old tar, by the hashes of their ids."""


class _TakedownEntry(Record):
    """What begun readers need to go on after a takedown. ``base`` is the checksum that the dataset had before it."""

    base: str
    rewritten: tuple[_RewrittenPart, ...]
    doubtful: tuple[str, ...]
    """The hashes of the samples that stay, but may show the person."""

    @staticmethod
    def hash_id(clip: str) -> str:
        """Stands for a clip id, which must not stay in the dataset."""
        return hashlib.blake2b(clip.encode(), digest_size=8, person=b"removed").hexdigest()


class DatasetRecord(SealedRecord):
    """``dataset.json``. Its checksum identifies a complete dataset, including the bytes of its tars.

    ``fingerprints`` maps a group of fields to a sha256. It identifies the weights, configuration and revision of the code
    (:mod:`faceloom.revisions`) that made them.
    """

    complete: bool
    config: Mapping[str, Any]
    config_fingerprint: str
    fingerprints: Mapping[str, str]
    licences: tuple[str, ...]
    manifest: ManifestSummary
    shards: tuple[LayerFile, ...] = ()
    ledger: tuple[str, ...] = ()
    """The sha256 of each block's ledger fragment, by block; empty until the run is complete."""
    continues: tuple[str, ...] = Field((), exclude_if=lambda continues: not continues)
    """The checksums that the dataset had before clips were added to it or taken down. What was made of its parts is valid."""
    grown_from: Mapping[str, int] = Field({}, exclude_if=lambda grown_from: not grown_from)
    """For each of ``continues`` whose blocks only ``removals`` have changed, their number. A run from then reads these."""
    removals: tuple[_TakedownEntry, ...] = Field((), exclude_if=lambda removals: not removals)
    """The takedowns, oldest first. Released versions recorded none."""
    has_next: bool = Field(False, exclude_if=lambda has_next: not has_next)
    """Whether the files in ``next/`` count in place of those with the same names: ``_format/replacing.py``."""
    revisions: tuple[_Revision, ...] = Field((), exclude_if=lambda revisions: not revisions)
    """What was decided again, oldest first."""
    unlisted: _Revision | None = Field(None, exclude_if=lambda unlisted: unlisted is None)
    """The rows that their list of clips no longer has. They count as replaced until they are listed again."""
    restored: tuple[str, ...] = Field((), exclude_if=lambda restored: not restored)
    """The ids of replaced rows that count again."""
    history: tuple[_Change, ...] = Field((), exclude_if=lambda history: not history)
    """The changes since the dataset was first complete, oldest first. Released versions recorded none."""

    @property
    def _id(self) -> str:
        """The start of the checksum that the dataset had when it was first complete. It lasts through all changes."""
        return (self.continues[0] if self.continues else self.checksum)[:16]

    @property
    def _checksum_before_history(self) -> str | None:
        """The checksum that the dataset had before the first change in ``history``; None without one."""
        return self.continues[-len(self.history) :][0] if self.history and self.continues else None

    @property
    def _replacements(self) -> list[_Revision]:
        """What does not count: the revisions without the ``restored`` rows, and last the ``unlisted`` rows."""
        back = set(self.restored)
        return [*(each.without_rows(back) for each in self.revisions), *filter(None, [self.unlisted])]

    def _with_history_from(self, before: "DatasetRecord", cause: _Cause) -> "DatasetRecord":
        """The same record with the history of ``before``, and with the change since."""
        if not before.complete:
            return self
        samples = sum(file.samples for file in self.shards) - sum(file.samples for file in before.shards)
        now, was = ({row for each in record._replacements for row in each.replaced} for record in (self, before))
        replaced = 0 if cause == "takedown" else len(now) - len(was)
        change = _Change(cause=cause, samples=samples, replaced=replaced)
        return self.model_copy(update={"history": (*before.history, change), "removals": before.removals})

    @property
    def repacked(self) -> bool:
        """Whether ``faceloom shards repack`` made the dataset. If so, its parts are not blocks of a manifest."""
        return "repacked_from" in self.config

    @property
    def _has_labels(self) -> bool:
        """Whether a repack for training has put captions and people into the tars."""
        origin = self.config.get("repacked_from")
        while origin and origin.get("scope") != "training":
            origin = origin.get("repacked_from")
        return bool(origin)

    def save(self, root: AnyPath, name: str = RECORD_NAME) -> None:
        """Write ``root/dataset.json`` atomically."""
        self.write(location(root) / name)

    def _commit_prepared_files(self, root: Path) -> None:
        """Replace this record and other files of ``root`` by the prepared ones. From the first write on, these count."""
        self.model_copy(update={"has_next": True}).save(root)
        put_in_place(root, RECORD_NAME)
        discard_prepared(root)

    def in_work(self, root: AnyPath) -> "DatasetRecord":
        """The record of the run that adds clips to this dataset, which is at ``root``; without such a run, this record.

        Raises :class:`UserError` like :meth:`load`.
        """
        root = location(root)
        if not self.complete or not (root / NEXT_RECORD_NAME).exists():
            return self
        latest = self.load(root, NEXT_RECORD_NAME)
        # A run that ended just before it could remove its own record is complete, whatever has changed since.
        is_past = bool(latest.continues) and latest.continues[-1] in self.continues
        return self if is_past or latest.manifest == self.manifest else latest

    @classmethod
    def load_complete(cls, root: AnyPath) -> "DatasetRecord":
        """Like :meth:`load`. Also raises :class:`UserError` if the dataset is not complete."""
        root = location(root)
        record = cls.load(root)
        if not record.complete:
            raise UserError(f"{root} is not complete; run the same `build` or `curate` command again to finish it")
        return record

    @classmethod
    @cacheable_read
    def load(cls, root: AnyPath, name: str = RECORD_NAME) -> "DatasetRecord":
        """Read ``root/dataset.json``. If files of the dataset were being replaced when that was interrupted, finish it.

        Raises :class:`UserError` if it is missing, has another schema version, or was changed after it was written.
        """
        root = location(root)
        path = root / name
        try:
            data = read_bytes(path)
        except OSError as error:
            remedy = "give the folder that `faceloom build` or `faceloom curate` wrote"
            with suppress(OSError, UserError):
                if isinstance(error, FileNotFoundError) and (root / "dataset" / name).is_file():
                    remedy = f"it holds a build, so give {root / 'dataset'}"
            raise UserError(f"no readable dataset at {root}: {path}: {error.strerror}; {remedy}") from None
        record = cls._parse(data, path)
        record = record.model_copy(update=deepcopy({"config": record.config, "fingerprints": record.fingerprints}))
        if not record.has_next:
            return record
        put_in_place(root, RECORD_NAME)
        if read_bytes(path) == data:
            raise UnfinishedReplacement(f"{root} lacks the files that were to replace others; restore it from a backup")
        return cls.load(root, name)

    @classmethod
    @lru_cache(maxsize=4)
    def _parse(cls, data: bytes, path: Path) -> "DatasetRecord":
        """A record lists every block, and each step of a build loads it."""
        return cls.from_bytes(data, path, "delete it and run the same `build` or `curate` command again to rebuild it")
