"""Implement ``--reuse``: find the takedowns that a new build inherits from an earlier one.

The earlier build's samples and stored analysis are only read. The one thing that is written there is a record of the
new build, as a derivative of the kind :data:`REBUILD`.

A takedown's receipt holds hashed *keys* by which the removed footage is recognised. A source is *closed* if one person
was removed from it: it keeps its other samples, but may give no new ones.
"""

from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import open_manifest
from faceloom.curation.manifest.taken_down import is_video_taken_down
from faceloom.curation.planning.segments import get_matching_segment_settings
from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command, quote_path
from faceloom.lineage.discovery import record_origin
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.presence import raise_if_files_lost
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.leases import lease_for_writing, refuse_during_takedown
from faceloom.shards.layers import LAYERS_FOLDER, is_made_by_add
from faceloom.shards.side_tables.analysis import list_analysed_blocks
from faceloom.shards.side_tables.derivative_kinds import REBUILD
from faceloom.shards.side_tables.derivatives import Derivative, register_derivative
from faceloom.shards.side_tables.receipts import (
    TakedownKeys,
    file_key,
    read_receipts,
    read_takedown_keys,
    write_receipt,
)
from faceloom.shards.side_tables.relations import RELATIONS_NAME
from faceloom.shards.side_tables.worse_copies import COPIES_NAME
from faceloom.storage.whole_files import file_names, make_folder, read_bytes, resolve

_CLIPS_PER_READ = 4096
"""How many entries are read from a manifest at a time."""


@dataclass(frozen=True)
class EarlierBuild:
    """A build that is passed to ``--reuse``.

    Attributes:
        dataset: The dataset of the earlier build.
        new: The dataset of the build that reuses it.
    """

    dataset: Path
    new: Path

    @classmethod
    def from_path(cls, reuse_path: Path, new: Path) -> "EarlierBuild":
        """Find and check an earlier build.

        Args:
            reuse_path: The folder of the earlier build, or its dataset.
            new: The dataset of the new build.

        Raises:
            UserError: If there is no such build, if it is or contains the new dataset, or if it is damaged or has an
                unfinished takedown.
        """
        dataset = find_dataset(reuse_path)
        if RECORD_NAME not in file_names(dataset):
            raise UserError(
                f"--reuse {reuse_path}: no build was found there; pass the --out folder of an earlier `faceloom build`"
            )
        if resolve(dataset) == resolve(new):
            raise UserError(f"--reuse {reuse_path} is this build itself; choose another --out")
        if resolve(dataset) in resolve(new).parents:
            raise UserError(f"--out is inside {dataset}, which --reuse must not modify; choose another --out")
        # Avoid `DatasetRecord.load`, which would finish an interrupted takedown. Until that is finished, its receipt
        # may be missing, so such a build is refused.
        record_path = dataset / RECORD_NAME
        remedy = "restore it, or build without --reuse"
        try:
            record = DatasetRecord.from_bytes(read_bytes(record_path), record_path, remedy)
        except OSError as error:
            raise UserError(
                f"--reuse {reuse_path}: cannot read {record_path}: {error.strerror or error}; {remedy}"
            ) from None
        if record.has_next:
            raise UserError(
                f"--reuse {reuse_path}: it has an unfinished takedown; to finish that first, run: faceloom status "
                f"{quote_path(dataset)}"
            )
        raise_if_files_lost(dataset, exclude=[COPIES_NAME, RELATIONS_NAME])  # The new build reads neither.
        read_decisions(dataset)  # Refuse a bad line now, and not after the curation.
        return cls(dataset, new)

    def list_required_overrides(self, config: CurationConfig) -> list[str]:
        """Return the overrides that make a new build with ``config`` split long videos into the analysed segments."""
        return get_matching_segment_settings(self.dataset, config) if list_analysed_blocks(self.dataset) else []

    def read_takedowns(self) -> TakedownKeys:
        """Return what was taken down from the earlier dataset, and so must stay out of the new one. This writes nothing.

        Raises:
            UserError: If the new dataset has missed one of these takedowns and already has entries.
        """
        taken_down = read_takedown_keys(self.dataset)

        # A new dataset without blocks can simply get the receipts. One with blocks may already hold the footage.
        missed_keys = read_takedown_keys(self.new).find_lacking(taken_down.keys)
        if missed_keys and LedgerTable(self.new).blocks:
            command = format_command("takedown", self.dataset, self.new)
            # A track is identified by the id of its first sample, which is different in another build.
            track_advice = (
                "; tracks have different ids there, so specify them again with --track"
                if _has_closed_source(missed_keys)
                else ""
            )
            raise UserError(
                f"footage was taken down from {self.dataset} after {self.new} was started; remove it there too: "
                f"{command}{track_advice}"
            )
        return taken_down

    def refuse_renamed(self, manifest: Path) -> None:
        """Raise :class:`UserError` if ``manifest`` would bring back taken-down footage by giving its file a new name."""
        if not (taken_down := read_takedown_keys(self.dataset)):
            return

        # Find the entries whose file has had a takedown, but which no receipt covers under their present name.
        clips = chain.from_iterable(open_manifest(manifest).blocks(_CLIPS_PER_READ))
        unblocked_clips = [
            clip
            for clip in clips
            if file_key(clip.path) in taken_down.keys and not is_video_taken_down(clip, taken_down)
        ]
        if not unblocked_clips:
            return

        # If the earlier dataset has a source of that name, the entry is one that the takedown left there. Otherwise the
        # file is listed under a new name, which the receipts would miss.
        ledger = LedgerTable(self.dataset).read(["dataset", "source_key"])
        known_sources = set(zip(ledger["dataset"].to_pylist(), ledger["source_key"].to_pylist(), strict=True))
        for clip in unblocked_clips:
            if (clip.dataset, clip.source_key) not in known_sources:
                raise UserError(
                    f"footage from {clip.path} was taken down from {self.dataset}, but would return under the name "
                    f"{clip.dataset}/{clip.source_key}; pass the footage in the same way as for that build, or remove "
                    "the file from the input"
                )

    def pass_on_takedowns(self) -> None:
        """Copy the receipts of the earlier dataset to the new one, unless that already has all their keys.

        Raises:
            UserError: If a takedown is at work on the earlier dataset, or if the new dataset has missed one and already
                has entries.
        """
        refuse_during_takedown(self.dataset)
        if not read_takedown_keys(self.new).find_lacking(self.read_takedowns().keys):
            return
        make_folder(self.new)
        with lease_for_writing(self.new, "build", "build"):
            # One takedown may have applied to several reused builds, so merge the keys of receipts with the same name.
            existing = {receipt.name: receipt for receipt in read_receipts(self.new)}
            for receipt in read_receipts(self.dataset):
                merged = TakedownKeys.of([receipt, existing.get(receipt.name, receipt)])
                update = {"keys": tuple(sorted(merged.keys))}
                # Each known checksum of a removed video gives a `size` key. A receipt with such a key must list the
                # keys whose videos have no known checksum. Without any, readers assume that of all its keys.
                if merged.knows("size"):
                    update["keys_without_checksums"] = tuple(sorted(merged.keys_without_checksums))
                write_receipt(self.new, receipt.model_copy(update=update))

    def register(self) -> None:
        """Record in each of the two datasets that the new one was made from the earlier one.

        Call this before the new dataset's first block is written, and again when it is complete and has an id.

        Raises:
            UserError: If a takedown is at work on the earlier dataset, or has ended since its receipts were passed on.
        """
        record = DatasetRecord.load(self.new) if RECORD_NAME in file_names(self.new) else None
        new_id = record.id if record and record.complete else None
        register_derivative(self.dataset, Derivative.from_output(self.dataset, REBUILD, self.new, new_id))
        record_origin(self.new, self.dataset)
        refuse_during_takedown(self.dataset)
        if read_takedown_keys(self.new).find_lacking(read_takedown_keys(self.dataset).keys):
            raise UserError(
                f"a takedown has changed {self.dataset} since this command began; run the same command again"
            )

    def list_notes(self) -> list[str]:
        """Return notes to show before the run: that the earlier build has no stored analysis, or that it had takedowns."""
        notes = []
        if not list_analysed_blocks(self.dataset):
            notes.append(f"{self.dataset} has no stored analysis, so all footage is analysed again")
        if keys := read_takedown_keys(self.dataset).keys:
            closed_note = (
                "; a video from which one person was removed is excluded entirely" if _has_closed_source(keys) else ""
            )
            notes.append(
                f"footage that was taken down from {self.dataset} is also excluded from this build{closed_note}"
            )
        return notes

    def describe_uninherited(self) -> list[str]:
        """Return notes on the data that was added to the earlier dataset after its build, and that the new one lacks."""
        notes = []

        # These kinds of files are neither inherited nor remade by the new build ("left"), and `command` is the
        # subcommand that makes one. Some layers (groups of sample fields) are made by `faceloom add` instead.
        for kind in (kind for kind in DATASET_FILE_KINDS if kind.reuse == "left" and kind.command):
            for name in sorted(_list_entries(self.dataset, kind.name) - _list_entries(self.new, kind.name)):
                command = "add" if is_made_by_add(name.removeprefix(f"{LAYERS_FOLDER}/")) else kind.command
                notes.append(
                    f"note: {self.dataset / name} was not copied; run `faceloom {command}` to create it for this build"
                )
        return notes


def _list_entries(dataset: Path, name: str) -> set[str]:
    """Return the file ``name``, or the layers or measures in the folder ``name``, as paths relative to ``dataset``."""
    if (dataset / name).is_file():
        return {name}

    # Layers and measures are folders, whose names have no dot. Other files, such as temporary ones, are skipped.
    return {f"{name}/{entry}" for entry in file_names(dataset / name) if "." not in entry}


def _has_closed_source(keys: frozenset[str]) -> bool:
    """Return whether any takedown key closes a source, so that it may give no new samples."""
    return any(key.startswith("closed:") for key in keys)
