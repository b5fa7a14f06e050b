"""Define the file names in a dataset folder, and ``dataset.json``, the record that lists and identifies the files.

The record's ``checksum`` is a hash of its content, so it changes with every change to a complete dataset, such as added
videos or a takedown. Other layers and training runs name their dataset by this checksum. The record therefore keeps its
earlier checksums, by which they still recognise it.

Such a change may have to replace several files at once, which are then prepared in ``next/``. Any process that loads
the record finishes moving them into place if that was interrupted.
"""

import hashlib
from collections.abc import Collection, Mapping
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import Field, StringConstraints

from faceloom.errors import UserError
from faceloom.shards.format.record import Record, SealedRecord
from faceloom.shards.migrations import get_first_release, was_begun_with_former_angles
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage.atomic_replace import UnfinishedReplacement, discard_prepared, put_in_place
from faceloom.storage.location import AnyPath, location
from faceloom.storage.read_cache import cacheable_read
from faceloom.storage.whole_files import read_bytes

RECORD_NAME = "dataset.json"
NEXT_RECORD_NAME = "dataset.next.json"
"""The record of a run that adds videos to a complete dataset. Readers keep using ``dataset.json`` until the run ends
and replaces it with this record.
"""
SHARD_FOLDER = "shards"
LEDGER_FOLDER = "ledger"
TELEMETRY_FOLDER = "telemetry"
LENGTHS_NAME = "lengths.npy"
"""The lengths of the manifest entries that were used to plan the curation run."""
EARLY_CLIPS_FOLDER = "clips-in-progress"
"""Holds export clips that were extracted during curation, until the export moves them into place."""
TRIAL_FOLDER = "trial"
"""A nested dataset of a few videos, from which the cost of a run is estimated. It is deleted afterwards."""


def block_name(block: int) -> str:
    """Return the stem that all files of one block share, such as ``part-00042``."""
    return f"part-{block:05d}"


def tar_path(root: AnyPath, block: int, layer: str = BASE_LAYER) -> Path:
    """Return the path of the tar that holds one layer of the samples of ``block``."""
    root = location(root)
    return root / SHARD_FOLDER / f"{block_name(block)}.{layer}.tar"


def index_path(root: AnyPath, block: int, layer: str = BASE_LAYER) -> Path:
    """Return the path of the Parquet index for the tar of one block and layer."""
    root = location(root)
    return root / SHARD_FOLDER / f"{block_name(block)}.{layer}.parquet"


def ledger_path(root: AnyPath, block: int) -> Path:
    """Return the path of the ledger fragment of a block. It is written last, so its presence commits the block."""
    root = location(root)
    return root / LEDGER_FOLDER / f"{block_name(block)}.parquet"


Sha256 = Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{64}$")]
"""A sha256 in hexadecimal. Caches use it as a file name, so no other text is allowed."""


class LayerFile(Record):
    """One tar and its index, as a dataset's or a layer's record lists them.

    Attributes:
        file: The path of the tar, relative to the dataset folder. It cannot point outside that folder.
        samples: The number of samples in the tar.
        bytes: The size of the tar.
    """

    part: int
    layer: str
    file: Annotated[str, StringConstraints(pattern=r"^[\w-]+/[\w-][\w.-]*\.tar$")]
    samples: int
    bytes: int
    sha256: Sha256
    index_sha256: Sha256


class ManifestSummary(Record):
    """The size of the manifest that a dataset was made from, and its division into blocks.

    A dataset to which videos were added has had several manifests.

    Attributes:
        sha256: The digest of the latest manifest.
        clips: The number of rows in all manifests together.
        blocks: The number of blocks of all manifests together.
        block_clips: The number of rows per block of the latest manifest, unless ``sizes`` is set. The last block may
            have fewer.
        earlier: The number of rows in each block that was made from an earlier manifest.
        sizes: The number of rows in each block of the latest manifest, if blocks were sized by the duration of their
            entries. Otherwise it is empty.
    """

    sha256: str
    clips: int
    blocks: int
    block_clips: int
    earlier: tuple[int, ...] = Field((), exclude_if=lambda earlier: not earlier)
    sizes: tuple[int, ...] = Field((), exclude_if=lambda sizes: not sizes)

    @classmethod
    def of(cls, sha256: str, clips: int, block_clips: int, earlier: tuple[int, ...] = ()) -> "ManifestSummary":
        """Create the summary of a manifest that is divided into blocks of ``block_clips`` rows.

        Args:
            clips: The number of rows that are not in the blocks of earlier manifests.
            earlier: The number of rows in each block of the earlier manifests.
        """
        total_clips = clips + sum(earlier)
        summary = cls(sha256=sha256, clips=total_clips, blocks=0, block_clips=block_clips, earlier=earlier)
        return summary.model_copy(update={"blocks": summary.blocks_of_clips})

    @property
    def blocks_of_clips(self) -> int:
        """The number of blocks that follows from the row counts. In a valid record it equals ``blocks``."""
        if self.sizes:
            return len(self.earlier) + len(self.sizes)

        # `-(-a // b)` divides and rounds up.
        return len(self.earlier) + -(-(self.clips - sum(self.earlier)) // self.block_clips)

    def block_rows(self, block: int) -> int:
        """Return the number of manifest rows in ``block``."""
        if block < len(self.earlier):
            return self.earlier[block]
        if self.sizes:
            return self.sizes[block - len(self.earlier)]
        rows_before = sum(self.earlier) + (block - len(self.earlier)) * self.block_clips
        return min(self.block_clips, self.clips - rows_before)


class Revision(Record):
    """A set of manifest entries that were processed again, in new blocks and under new ids.

    Their earlier ledger rows stay in the files, but no longer count. :attr:`DatasetRecord.unlisted` uses this class
    too, with only ``replaced`` and ``parts``, for rows that stop counting without a successor.
    """

    sources: tuple[str, ...] = ()
    """The hashes of the source videos whose manifest entries are all processed again."""
    clips: tuple[str, ...] = ()
    """Other manifest entries that are processed again, by the ids that they have without a revision."""
    replaced: tuple[str, ...] = ()
    """The ids of the ledger rows that no longer count, including the rows of a manifest entry's additional samples."""
    parts: tuple[int, ...] = ()
    """The blocks that contain the replaced rows."""
    recut: bool = Field(False, exclude_if=lambda recut: not recut)
    """Whether only the reviewers' trims have changed, and not the footage."""

    def without_rows(self, rows: set[str]) -> "Revision":
        """Return this revision with the ids in ``rows`` removed from ``replaced``."""
        return (
            self.model_copy(update={"replaced": tuple(row for row in self.replaced if row not in rows)})
            if rows
            else self
        )


_Cause = Literal["growth", "revision", "cut", "takedown", "repair", "labels", "rows"]
"""Why a complete dataset has changed.

- ``growth``: videos were added.
- ``revision``: videos were processed again. It is ``cut`` if only the windows that reviewers chose by hand have
  changed.
- ``takedown``: footage or a person was removed.
- ``repair``: damaged blocks were repaired.
- ``labels``: labels in the ledger, such as the licence or the person's name, were rewritten.
- ``rows``: only the set of ledger rows that count has changed, through ``unlisted`` or ``restored``.
"""


class _Change(Record):
    """One change to a complete dataset.

    Attributes:
        samples: The change in the number of stored samples, which is negative if samples were removed.
        replaced: The change in the number of replaced ledger rows. It is 0 for a takedown.
    """

    cause: _Cause
    samples: int
    replaced: int


class RewrittenBlock(Record):
    """One layer of a block that a takedown or a repair has rewritten.

    Attributes:
        part: The number of the block.
        ledger: The sha256 that the block's ledger fragment had before.
    """

    part: int
    layer: str
    ledger: Sha256
    tars: tuple[LayerFile, ...] = ()
    """The old tar and the new one. It is empty if the tar lost no samples."""
    rows: Mapping[str, int] = Field({})
    """Maps the hashed id of each removed sample to its position in the old tar."""


class TakedownEntry(Record):
    """What a reader that started before a takedown needs in order to continue after it.

    A repair that removes samples adds such an entry too.

    Attributes:
        base: The checksum that the dataset had before the takedown.
    """

    base: str
    rewritten: tuple[RewrittenBlock, ...]
    doubtful: tuple[str, ...]
    """The hashed ids of the samples that stay in the dataset, but may show the removed person."""

    @staticmethod
    def hash_id(clip: str) -> str:
        """Return the hash that is stored in place of an id, because the id itself must not stay in the dataset."""
        return hashlib.blake2b(clip.encode(), digest_size=8, person=b"removed").hexdigest()


class LaterRun(Record):
    """The blocks that a newer version of Faceloom has written into a dataset that was begun with older algorithms.

    The thresholds and models are those of the dataset. ``config`` and the fingerprints have the same meaning as in
    :class:`DatasetRecord`.

    Attributes:
        version: The version of Faceloom. The ledger has it too, in the column ``made_by``.
        blocks: The numbers of the run's blocks, including those that it has yet to write.
    """

    version: str
    config: Mapping[str, Any]
    config_fingerprint: str
    fingerprints: Mapping[str, str]
    blocks: tuple[int, ...] = ()


class DatasetRecord(SealedRecord):
    """The content of ``dataset.json``. Its checksum identifies a complete dataset, including the bytes of its tars.

    Attributes:
        complete: Whether the run that makes the dataset has finished.
        fingerprints: Maps a group of sample fields to a sha256 that identifies the weights, the configuration and the
            revision of the code (:mod:`faceloom.revisions`) that made them.
        config: The curation settings. A repack adds the key ``repacked_from``, and ``faceloom apply`` adds
            ``redecided_from``.
        shards: The tars of the base layer.
    """

    complete: bool
    config: Mapping[str, Any]
    config_fingerprint: str
    fingerprints: Mapping[str, str]
    licences: tuple[str, ...]
    manifest: ManifestSummary
    shards: tuple[LayerFile, ...] = ()
    ledger: tuple[str, ...] = ()
    """The sha256 of each block's ledger fragment, in block order. It is empty until the run is complete."""
    continues: tuple[str, ...] = Field((), exclude_if=lambda continues: not continues)
    """The checksums that the dataset had before each of its changes, such as added videos, a takedown or a repair,
    oldest first. What was derived from its unchanged blocks at that time remains valid.
    """
    grown_from: Mapping[str, int] = Field({}, exclude_if=lambda grown_from: not grown_from)
    """Maps an earlier checksum to the number of blocks that the dataset had then. A training run that began then keeps
    reading these blocks. A checksum is listed only if nothing but ``removals`` has changed the tars of its blocks
    since.
    """
    removals: tuple[TakedownEntry, ...] = Field((), exclude_if=lambda removals: not removals)
    """The takedowns, and the repairs that removed samples, oldest first. The first ones may be missing."""
    has_next: bool = Field(False, exclude_if=lambda has_next: not has_next)
    """Whether the files in ``next/`` take precedence over those with the same names. See
    :mod:`faceloom.storage.atomic_replace`.
    """
    revisions: tuple[Revision, ...] = Field((), exclude_if=lambda revisions: not revisions)
    """The sets of videos that were processed again, oldest first."""
    unlisted: Revision | None = Field(None, exclude_if=lambda unlisted: unlisted is None)
    """The ledger rows whose entries were removed from their manifest. They count as replaced until they are listed again."""
    restored: tuple[str, ...] = Field((), exclude_if=lambda restored: not restored)
    """The ids of replaced rows that count again."""
    history: tuple[_Change, ...] = Field((), exclude_if=lambda history: not history)
    """The changes since the dataset was first complete, oldest first. The first ones may be missing."""
    runs: tuple[LaterRun, ...] = Field((), exclude_if=lambda runs: not runs)
    """The runs that have written blocks with newer algorithms, oldest first. The other blocks are those of the run that
    began the dataset, which ``config`` and the fingerprints describe.
    """

    @property
    def begun_by(self) -> str:
        """The versions with whose algorithms the dataset was begun. A record does not store the exact one."""
        return get_first_release(self.config)

    @property
    def has_former_angles(self) -> bool:
        """Whether the dataset was begun with another way of measuring head angles than the present one."""
        return was_begun_with_former_angles(self.config)

    @property
    def latest_run(self) -> "LaterRun | DatasetRecord":
        """The last of ``runs``, or this record, which describes the first run."""
        return self.runs[-1] if self.runs else self

    def list_blocks_by_version(self) -> dict[str, list[int]]:
        """Return the numbers of the blocks that each version has made, beginning with :attr:`begun_by`."""
        version_by_block = {block: run.version for run in self.runs for block in run.blocks}
        blocks_by_version: dict[str, list[int]] = {self.begun_by: []}
        for block in range(self.manifest.blocks):
            blocks_by_version.setdefault(version_by_block.get(block, self.begun_by), []).append(block)
        return {version: blocks for version, blocks in blocks_by_version.items() if blocks}

    def with_run(self, run: LaterRun, blocks: Collection[int]) -> "DatasetRecord":
        """Return a copy of this record in which ``run`` has made ``blocks``, besides those that it had made before."""
        remaining_blocks = set(range(self.manifest.blocks)) - set(blocks)
        run_blocks = set(blocks)
        other_runs = []
        for listed_run in self.runs:
            kept_blocks = remaining_blocks.intersection(listed_run.blocks)
            if (listed_run.version, listed_run.config_fingerprint) == (run.version, run.config_fingerprint):
                run_blocks |= kept_blocks
            elif kept_blocks:
                other_runs.append(listed_run.model_copy(update={"blocks": tuple(sorted(kept_blocks))}))
        return self.model_copy(
            update={"runs": (*other_runs, run.model_copy(update={"blocks": tuple(sorted(run_blocks))}))}
        )

    @property
    def id(self) -> str:
        """A lasting id of the dataset: the first 16 digits of the checksum that it had when it was first complete."""
        return (self.continues[0] if self.continues else self.checksum)[:16]

    @property
    def checksum_before_history(self) -> str | None:
        """The checksum that the dataset had before the first change in ``history``, or None if no change is recorded."""
        # Each change appends to both tuples, but `continues` may reach further back, because the first changes may be missing
        # from `history`. So the position is counted from the end.
        return self.continues[-len(self.history) :][0] if self.history and self.continues else None

    @property
    def replacements(self) -> list[Revision]:
        """The revisions without their ``restored`` rows, followed by ``unlisted``. Together they name the replaced rows."""
        restored_ids = set(self.restored)
        return [*(revision.without_rows(restored_ids) for revision in self.revisions), *filter(None, [self.unlisted])]

    def with_history_from(self, previous: "DatasetRecord", cause: _Cause) -> "DatasetRecord":
        """Return a copy of this record with the history and takedowns of ``previous``, plus the change made since.

        If ``previous`` is incomplete, this record is returned unchanged.
        """
        if not previous.complete:
            return self
        num_added_samples = sum(file.samples for file in self.shards) - sum(file.samples for file in previous.shards)
        replaced_now, replaced_before = (
            {row for revision in record.replacements for row in revision.replaced} for record in (self, previous)
        )
        num_newly_replaced = 0 if cause == "takedown" else len(replaced_now) - len(replaced_before)
        change = _Change(cause=cause, samples=num_added_samples, replaced=num_newly_replaced)
        return self.model_copy(update={"history": (*previous.history, change), "removals": previous.removals})

    @property
    def repacked(self) -> bool:
        """Whether ``faceloom shards repack`` made the dataset. If so, its blocks do not follow a manifest."""
        return "repacked_from" in self.config

    @property
    def has_labels(self) -> bool:
        """Whether this dataset descends from a repack for training, which stores captions and people in the tars."""
        # `repacked_from` holds the options of the latest repack, and nests those of an earlier one under the same key.
        # Its `scope` is `training` if the repack took only the samples that training gets.
        origin = self.config.get("repacked_from")
        while origin and origin.get("scope") != "training":
            origin = origin.get("repacked_from")
        return bool(origin)

    def save(self, root: AnyPath, name: str = RECORD_NAME) -> None:
        """Write the record atomically to the file ``name`` in the dataset folder ``root``."""
        self.write(location(root) / name)

    def commit_prepared_files(self, root: Path) -> None:
        """Replace ``dataset.json`` and other files of ``root`` with those that were prepared in ``next/``.

        This record is first saved with ``has_next`` set. From that write on, the prepared files are the valid ones.
        """
        self.model_copy(update={"has_next": True}).save(root)
        put_in_place(root, RECORD_NAME)

        # Remove the empty folders that are left in `next/`.
        discard_prepared(root)

    def in_work(self, root: AnyPath) -> "DatasetRecord":
        """Return the record of an unfinished run that adds videos to the dataset, or this record if there is no such run.

        Raises:
            UserError: If that run's record, ``dataset.next.json``, exists but cannot be loaded.
        """
        root = location(root)
        if not self.complete or not (root / NEXT_RECORD_NAME).exists():
            return self
        next_record = self.load(root, NEXT_RECORD_NAME)
        # A run may have finished without deleting `dataset.next.json`. The last of that record's `continues` is the
        # checksum from which the run started, so the record is obsolete if the dataset has since left that checksum.
        is_superseded = bool(next_record.continues) and next_record.continues[-1] in self.continues
        return self if is_superseded or next_record.manifest == self.manifest else next_record

    @classmethod
    def load_complete(cls, root: AnyPath) -> "DatasetRecord":
        """Read the ``dataset.json`` of a finished dataset.

        Raises:
            UserError: If the record cannot be loaded, or the dataset is not complete.
        """
        root = location(root)
        record = cls.load(root)
        if not record.complete:
            raise UserError(f"{root} is not complete; run the same `build` or `curate` command again to finish it")
        return record

    @classmethod
    @cacheable_read
    def load(cls, root: AnyPath, name: str = RECORD_NAME) -> "DatasetRecord":
        """Read the record ``name`` of the dataset ``root``, and finish any interrupted replacement of the dataset's
        files.

        Raises:
            UserError: If the record is missing, has another schema version, or was changed after it was written, or if
                an interrupted replacement cannot be finished.
        """
        root = location(root)
        path = root / name
        try:
            data = read_bytes(path)
        except OSError as error:
            remedy = "pass the folder that `faceloom build` or `faceloom curate` wrote"
            with suppress(OSError, UserError):
                if isinstance(error, FileNotFoundError) and (root / "dataset" / name).is_file():
                    remedy = f"this folder is a build, so pass {root / 'dataset'}"
            raise UserError(f"no readable dataset at {root}: {path}: {error.strerror}; {remedy}") from None

        # Parsed records are cached, so give the caller its own copies of these mutable mappings.
        record = cls.parse(data, path)
        record = record.model_copy(update=deepcopy({"config": record.config, "fingerprints": record.fingerprints}))
        if not record.has_next:
            return record

        # The prepared files include the new record, which is moved last. If the record is still the same afterwards,
        # they were lost.
        put_in_place(root, RECORD_NAME)
        if read_bytes(path) == data:
            raise UnfinishedReplacement(
                f"{root} is missing the new files of an interrupted update; restore it from a backup"
            )
        return cls.load(root, name)

    @classmethod
    @lru_cache(maxsize=4)
    def parse(cls, data: bytes, path: Path) -> "DatasetRecord":
        """Parse and check the bytes of a record.

        The result is cached, because a record lists every block and each step of a build loads it.
        """
        return cls.from_bytes(data, path, "delete it and run the same `build` or `curate` command again to rebuild it")
