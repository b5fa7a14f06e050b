"""Remove ledger rows and their samples from one dataset: from its shards, all its layers, and the tables beside them.

This is the writing half of a takedown. Files that belong to no row are deleted first. Then each file that changes is
written into the staging folder ``next/``, with the new record and the receipt, and all of them replace the dataset's
files at once. Data that readers can do without, such as the catalogue's rows and damaged analysis, is erased right away
instead.

Terms:

- The *inventory* lists the files that must exist, and the *volumes* are the files of the catalogue.
- A replaced row is *unlisted* if its entry has left the manifest. A *restored* row was replaced, but counts again.
- The *survey* says which blocks are ``committed`` (have a fragment), which were ``rewritten`` by earlier takedowns, and
  which files can be trusted without reading them. A ``thorough`` one trusts none.

Removing rows changes the record's checksum, by which layers, some tables and training runs identify their dataset. The
record therefore keeps its earlier checksums in ``continues``, so that what was made from unchanged blocks stays valid.
"""

import os
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.duplicates.groups import find_relations
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.catalogue.files import erase_blocks, remove_stale_volumes
from faceloom.shards.catalogue.parallel_map import count_shard_bytes, map_large_blocks, map_small_files
from faceloom.shards.contents.erasure import DatasetErasure, erase_rows, read_table_for_takedown
from faceloom.shards.contents.kinds import find_file_kind
from faceloom.shards.dataset import (
    EARLY_CLIPS_FOLDER,
    NEXT_RECORD_NAME,
    TRIAL_FOLDER,
    DatasetRecord,
    LayerFile,
    ManifestSummary,
    RewrittenBlock,
    TakedownEntry,
    ledger_path,
)
from faceloom.shards.decisions.decisions import DECISIONS_NAME, write_decisions
from faceloom.shards.decisions.places import iter_ledger_fragments, read_sample_spans
from faceloom.shards.decisions.stills import read_stills, remove_unlisted_images, write_stills
from faceloom.shards.format.inventory import read_inventory, write_inventory
from faceloom.shards.format.layer_files import remove_layer_blocks
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord
from faceloom.shards.repair.cleanup import remove_unfinished_blocks
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.captions import CAPTIONS_FOLDER, captions_file
from faceloom.shards.side_tables.people import read_people, write_people
from faceloom.shards.side_tables.receipts import Receipt, key_of, write_receipt
from faceloom.shards.side_tables.relations import RELATIONS_NAME
from faceloom.shards.side_tables.reviewed_people import revert_review
from faceloom.shards.side_tables.signatures import list_removed_unsampled, prepare_signatures_without
from faceloom.shards.side_tables.worse_copies import get_base_checksum
from faceloom.storage.atomic_replace import NEXT_FOLDER
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import (
    block_numbers,
    file_names,
    files_below,
    make_folder,
    parquet_source,
    remove_files,
    remove_folder,
    write_table,
)
from faceloom.takedown.erasure.analysis import (
    ClipIdsByBlock,
    group_clip_ids_by_block,
    prepare_analysis_without,
    remove_untrusted_analysis,
)
from faceloom.takedown.erasure.blocks import BlockWriter
from faceloom.takedown.erasure.decisions import RemainingDecisions
from faceloom.takedown.erasure.face_tracks import LostFaceTracks, StoredFaceTrack, group_face_tracks_by_video
from faceloom.takedown.erasure.layer_blocks import find_stray_blocks, load_usable_layers
from faceloom.takedown.survey import TakedownSurvey


def remove_ledger_rows(
    root: Path,
    rows: pa.Table,
    receipt: Receipt,
    analysed: ClipIdsByBlock | None = None,
    face_tracks: Sequence[StoredFaceTrack] = (),
    doubtful: Sequence[StoredFaceTrack] = (),
    reviewed: RemainingDecisions | None = None,
    survey: TakedownSurvey | None = None,
    withheld: Sequence[StoredFaceTrack] = (),
) -> Receipt:
    """Remove ledger rows and their samples from the dataset ``root``, and return the receipt with the list of changed files.

    No run may be writing to the dataset. The rows stay until everything is staged, and then all files change at once.
    Readers that have already started skip the removed samples.

    Args:
        rows: The rows of whole entries or tracks, with ``clip_id``, ``of_clip``, ``source_key``, ``path``, ``part``
            and, if the ledger has it, ``track``.
        analysed: Further entries that lose their stored analysis.
        face_tracks: Face tracks to remove too. If one has samples, these must be among the rows.
        doubtful: Face tracks that stay, but lose the embedding of a second face in them. See :class:`LostFaceTracks`.
        reviewed: What stays of the reviewers' decisions.
        survey: Says which files need not be searched. If it is passed, :func:`remove_strays` and
            :func:`remove_stray_blocks` must have run already. Otherwise they are called here, and no file is trusted.
        withheld: Face tracks that stay, but whose samples are also skipped by readers that have already started.

    Raises:
        UserError: If the dataset is damaged where it would be rewritten, or cannot be written.
    """
    if survey is None:
        remove_strays(root, survey := TakedownSurvey(root, thorough=True))
        remove_stray_blocks(root, find_stray_blocks(survey, rows))
    with _convert_to_user_errors(root):
        return _DatasetRemoval(survey, rows, face_tracks, doubtful).carry_out(
            receipt, analysed or {}, reviewed, withheld
        )


def remove_analysed(
    root: Path,
    analysed: ClipIdsByBlock,
    receipt: Receipt,
    reviewed: RemainingDecisions | None = None,
    survey: TakedownSurvey | None = None,
) -> Receipt:
    """Apply a takedown to a dataset that loses only stored analysis or decisions, and no ledger row.

    The dataset's record stays as it is.

    Args:
        analysed: The entries that lose their stored analysis.
        reviewed: What stays of the reviewers' decisions.

    Returns:
        The stored receipt, with the list of changed files.

    Raises:
        UserError: If the dataset is damaged where it would be rewritten, or cannot be written.
    """
    record = DatasetRecord.load(root)
    with _convert_to_user_errors(root):
        staging_folder = _make_staging_folder(root)
        erase_blocks(root, set(analysed))
        prepare_analysis_without(survey or TakedownSurvey(root, thorough=True), staging_folder, analysed)
        if reviewed is not None and reviewed.count:
            write_decisions(staging_folder, reviewed.decisions)
            if not reviewed.people.equals(old_people := read_people(root), check_metadata=True):
                write_people(staging_folder, reviewed.people, get_base_checksum(old_people) or "")
        return _commit_staged_files(root, record, record, receipt)


def _make_staging_folder(root: Path) -> Path:
    """Create and return the staging folder. It starts with a copy of the inventory, to which the writers of new files
    add.
    """
    make_folder(staging_folder := root / NEXT_FOLDER)
    write_inventory(staging_folder, read_inventory(root))
    return staging_folder


def _commit_staged_files(root: Path, record: DatasetRecord, new_record: DatasetRecord, receipt: Receipt) -> Receipt:
    """Put the staged files in place, with ``new_record`` and the receipt. Return the receipt, which now lists these
    files.
    """
    staging_folder = root / NEXT_FOLDER
    new_record.save(staging_folder)
    staged_names = ("/".join(path.parts[len(staging_folder.parts) :]) for path in files_below(staging_folder))
    receipt = receipt.model_copy(update={"files": tuple(sorted(staged_names))})
    write_receipt(staging_folder, receipt)
    record.commit_prepared_files(root)
    return receipt


@contextmanager
def _convert_to_user_errors(root: Path) -> Iterator[None]:
    """Turn a :class:`DamageError` or ``OSError`` in the ``with`` block into a :class:`UserError` that gives the remedy."""
    try:
        yield
    except DamageError as error:
        raise UserError(
            f"{error}; nothing was changed; to see what else is damaged, run: faceloom verify {quote_path(root)}"
        ) from None
    except OSError as error:
        raise UserError(
            f"cannot write {root}: {error.strerror or error}; free some space or fix its permissions, then run the same "
            "command again"
        ) from None


def remove_strays(root: Path, survey: TakedownSurvey | None = None) -> None:
    """Delete the data that belongs to no ledger row, because it cannot be told apart from what is taken down.

    Interrupted runs leave such files, and there may be captions of samples that were taken down while they were being
    described. Stale catalogue volumes and any analysis that cannot be trusted are deleted too.

    Args:
        survey: Says which files need not be read. Without it, no file is trusted.
    """
    survey = survey or TakedownSurvey(root, thorough=True)
    with _convert_to_user_errors(root):
        _remove_uncommitted(root)
        remove_stale_volumes(root, survey.record)
        # Erase from the catalogue the blocks whose fragments were deleted by hand.
        erase_blocks(root, set(range(len(survey.record.ledger))) - survey.committed)
        if survey.thorough:  # A backup may have brought back a volume from before a takedown.
            erase_blocks(root, survey.rewritten)
        remove_untrusted_analysis(survey)

        untrusted_blocks = survey.committed - survey.find_trusted_blocks(CAPTIONS_FOLDER)
        blocks = sorted(untrusted_blocks.intersection(block_numbers(root / CAPTIONS_FOLDER)))
        for block, remaining_captions in zip(
            blocks, map_small_files(root, partial(_filter_stray_captions, root), blocks), strict=True
        ):
            if remaining_captions is not None:
                erase_blocks(root, [block])
                write_table(root / captions_file(block), remaining_captions)


def remove_stray_blocks(root: Path, blocks_by_layer: Mapping[str, Collection[int]]) -> None:
    """Delete the blocks of layers that :func:`find_stray_blocks` has found."""
    with _convert_to_user_errors(root):
        for layer, blocks in blocks_by_layer.items():
            remove_layer_blocks(root, layer, blocks)


def _filter_stray_captions(root: Path, block: int) -> pa.Table | None:
    """Return a block's captions without those whose sample is not in its ledger fragment, or None if there are none such."""
    clip_ids = pq.read_table(parquet_source(ledger_path(root, block)), columns=["clip_id"])["clip_id"]
    captions = read_table_for_takedown(path := root / captions_file(block), parquet_source(path))
    remaining_captions = captions.filter(pc.is_in(captions["clip_id"], clip_ids.combine_chunks()))
    return remaining_captions if len(remaining_captions) < len(captions) else None


def remove_stray_stills(root: Path) -> None:
    """Delete the stills whose face tracks were removed, and all images of stills that have no row.

    This includes rows that a backup has brought back.
    """
    with _convert_to_user_errors(root):
        if len(stills := read_stills(root)):
            has_face_track = pc.is_in(stills["lane_id"], read_people(root, ["lane_id"])["lane_id"])
            if not pc.all(has_face_track).as_py():
                write_stills(root, stills := stills.filter(has_face_track))
        remove_unlisted_images(root, stills)


def rename_groups(root: Path, gone: Collection[str]) -> None:
    """Rename each ``person_group`` in ``relations.parquet`` whose name is the id of a removed sample.

    A group holds the tracks that may show one person, and is named by the id of one of them. The new name is a hash of
    the old one, so the group gets the same name in every dataset.

    Args:
        gone: The ids of the removed samples and tracks.
    """
    table = find_relations(root)
    if table is None:
        return
    old_names = table["person_group"].to_pylist()
    new_names = [key_of("group", name)[-len(name) :] if name in gone else name for name in old_names]
    if new_names != old_names:
        column_index = table.schema.get_field_index("person_group")
        write_table(
            root / RELATIONS_NAME, table.set_column(column_index, table.schema.field(column_index), pa.array(new_names))
        )


@dataclass
class _LayerChanges:
    """The new files of the blocks that were rewritten in one layer.

    Attributes:
        files: The new tars, by block.
        ledger: The sha256 of each new ledger fragment, by block.
    """

    files: dict[int, LayerFile] = field(default_factory=dict)
    ledger: dict[int, str] = field(default_factory=dict)

    def get_record_updates(self, record: DatasetRecord | LayerRecord) -> dict[str, object]:
        """Return the new ``shards`` and ``ledger`` of the layer's record, or no fields if it is unfinished and lists no
        files yet.
        """
        if not record.complete:
            return {}
        return {
            "shards": tuple(self.files.get(file.part, file) for file in record.shards),
            "ledger": tuple(self.ledger.get(block, sha256) for block, sha256 in enumerate(record.ledger)),
        }


class _DatasetRemoval:
    """The removal of some rows and face tracks from one dataset. Creating it creates the staging folder.

    :func:`remove_ledger_rows` describes the arguments.
    """

    def __init__(
        self,
        survey: TakedownSurvey,
        rows: pa.Table,
        face_tracks: Sequence[StoredFaceTrack],
        doubtful: Sequence[StoredFaceTrack],
    ) -> None:
        self._survey = survey
        self._root = survey.root
        self._staging_folder = _make_staging_folder(survey.root)
        self._rows = rows
        self._lost_face_tracks = LostFaceTracks(rows, face_tracks, doubtful)
        self._affected_entries_by_block = group_clip_ids_by_block(rows)
        for face_track in face_tracks:
            self._affected_entries_by_block.setdefault(face_track.part, set()).add(face_track.clip_id)
        self._face_tracks_by_entry = group_face_tracks_by_video(face_tracks)
        self._tracks_of_face_track = [face_track.track for face_track in face_tracks if face_track.track]
        self._removed_ids_by_block: defaultdict[int, list[str]] = defaultdict(list)
        for block, clip_id in zip(rows["part"].to_pylist(), rows["clip_id"].to_pylist(), strict=True):
            self._removed_ids_by_block[block].append(clip_id)
        self._num_successors: dict[int, int] = {}
        """For each block, the number of entries that lose their own row but stay, because another of their samples
        takes its place.
        """
        self._rewritten: list[RewrittenBlock] = []
        self._record = survey.record
        self._latest_record = self._record.in_work(self._root)
        """The record of an unfinished run that is adding entries, or else the same object as ``_record``."""

    def carry_out(
        self,
        receipt: Receipt,
        analysed: ClipIdsByBlock,
        reviewed: RemainingDecisions | None,
        withheld: Sequence[StoredFaceTrack],
    ) -> Receipt:
        """Stage all changed files and records, put them in place, and return the stored receipt.

        :func:`remove_ledger_rows` describes the arguments.
        """
        record = self._record

        # Only layers with a usable record are rewritten. In the others, ``remove_stray_blocks`` has already deleted the
        # affected blocks. A layer's ``base`` is the checksum of the version of the dataset that it was made from.
        layers = load_usable_layers(self._root, record)
        changes_by_layer = self._write_blocks(layers)
        update = {
            **changes_by_layer[BASE_LAYER].get_record_updates(record),
            "manifest": self._update_summary(record.manifest),
            "licences": self._list_remaining_licences(record),
            # Blocks that keep their files, and the layers made of them, are still valid.
            "continues": (*record.continues, record.checksum) if record.complete else record.continues,
            **self._make_fields_without_rows(record),
        }
        new_record = record.model_copy(update=update).with_history_from(record, "takedown")
        if record.complete:
            new_record = new_record.model_copy(update=self._make_fields_for_readers(withheld))

        # A layer that was up to date with the dataset stays so.
        for layer in layers:
            base_checksum = new_record.checksum if layer.base == record.checksum else layer.base
            layer.model_copy(
                update=changes_by_layer[layer.layer].get_record_updates(layer) | {"base": base_checksum}
            ).save(self._staging_folder)

        # Update the record of an unfinished run too, so that the run can resume.
        if self._latest_record is not record:
            continues = (*self._latest_record.continues, new_record.checksum)
            update = {
                "manifest": self._update_summary(self._latest_record.manifest),
                "continues": continues,
                "grown_from": {**new_record.grown_from, new_record.checksum: new_record.manifest.blocks},
                **self._make_fields_without_rows(self._latest_record),
            }
            self._latest_record.model_copy(update=update).save(self._staging_folder, NEXT_RECORD_NAME)
        else:
            # A finished run may have left its record behind, with the ids of the removed rows in it.
            remove_files([self._root / NEXT_RECORD_NAME])

        clip_ids_by_block = {
            block: {*analysed.get(block, ()), *self._affected_entries_by_block.get(block, ())}
            for block in {*analysed, *self._affected_entries_by_block}
        }
        self._write_side_tables(new_record, reviewed, {*clip_ids_by_block, *self._lost_face_tracks.doubtful_blocks})
        prepare_analysis_without(self._survey, self._staging_folder, clip_ids_by_block, self._lost_face_tracks)
        return _commit_staged_files(
            self._root, record, new_record, receipt.model_copy(update={"base": record.checksum})
        )

    def _make_fields_for_readers(self, withheld: Sequence[StoredFaceTrack]) -> dict[str, object]:
        """Return the fields of the new record by which a reader that started before the takedown, such as a training
        run, continues.

        ``grown_from`` maps the checksum that such a reader knows to the number of blocks that it may keep reading. The
        new entry of ``removals`` tells it how the blocks were rewritten, and which further samples to skip.

        Args:
            withheld: The face tracks whose samples stay, but must be skipped by such a reader.
        """
        record = self._record
        tracks = pa.array({face_track.track for face_track in withheld}, pa.string())
        # A repack spreads the samples of a track over its blocks.
        blocks = (
            self._survey.committed if withheld and record.repacked else {face_track.part for face_track in withheld}
        )
        samples = read_sample_spans(self._root, sorted(self._survey.committed & blocks))
        withheld_ids = samples["clip_id"].filter(pc.is_in(samples["track"], tracks)).to_pylist()
        withheld_hashes = tuple(sorted(map(TakedownEntry.hash_id, withheld_ids)))
        entry = TakedownEntry(base=record.checksum, rewritten=tuple(self._rewritten), doubtful=withheld_hashes)
        return {
            "grown_from": {**record.grown_from, entry.base: record.manifest.blocks},
            "removals": (*record.removals, entry),
        }

    def _make_fields_without_rows(self, record: DatasetRecord) -> dict[str, object]:
        """Return the fields of ``record`` that list replaced, unlisted and restored rows, without the ids of the
        removed rows.

        A revision stays even if it is now empty, because its number is part of the ids of rows.
        """
        removed_ids = set(self._rows["clip_id"].to_pylist())
        return {
            "revisions": tuple(revision.without_rows(removed_ids) for revision in record.revisions),
            "unlisted": record.unlisted and record.unlisted.without_rows(removed_ids),
            "restored": tuple(clip_id for clip_id in record.restored if clip_id not in removed_ids),
        }

    def _write_blocks(self, layers: Sequence[LayerRecord]) -> dict[str, _LayerChanges]:
        """Stage the committed blocks that lose anything, and return their new files by the name of the layer."""
        blocks = sorted(self._survey.committed.intersection(self._affected_entries_by_block))
        layers_with_blocks = [(layer, set(block_numbers(self._root / LAYERS_FOLDER / layer.layer))) for layer in layers]
        writer = BlockWriter(
            self._root, self._staging_folder, self._record, layers_with_blocks, self._face_tracks_by_entry
        )
        jobs = ((block, self._removed_ids_by_block[block]) for block in blocks)
        prepared_blocks = map_large_blocks(
            [self._staging_folder],
            writer.prepare,
            jobs,
            len(blocks),
            count_shard_bytes(self._record, blocks),
            self._staging_folder,
        )
        changes_by_layer: defaultdict[str, _LayerChanges] = defaultdict(_LayerChanges)
        for block, prepared_block in zip(blocks, prepared_blocks, strict=True):
            self._lost_face_tracks.record_fragment(prepared_block.stretches, prepared_block.successor_ids)
            self._num_successors[block] = len(prepared_block.successor_ids)
            self._rewritten += prepared_block.rewritten
            for layer_name, file in prepared_block.files.items():
                changes_by_layer[layer_name].files[block] = file
            for layer_name, sha256 in prepared_block.ledger.items():
                changes_by_layer[layer_name].ledger[block] = sha256
        return changes_by_layer

    def _update_summary(self, manifest: ManifestSummary) -> ManifestSummary:
        """Return a summary of the manifest that has, for each committed block, the number of entries that stay."""
        # The row of a further sample, which names its entry in ``of_clip``, is no entry of the manifest. In a repack,
        # every row counts.
        manifest_rows = self._rows
        if not self._record.repacked:
            manifest_rows = manifest_rows.filter(pc.is_null(manifest_rows["of_clip"]))
        num_removed = np.bincount(manifest_rows["part"].to_numpy(), minlength=manifest.blocks)
        committed_blocks = self._survey.committed.intersection(range(manifest.blocks))
        num_remaining = [0] * (max(committed_blocks, default=-1) + 1)
        for block in committed_blocks:
            num_remaining[block] = (
                manifest.block_rows(block) - int(num_removed[block]) + self._num_successors.get(block, 0)
            )

        # A summary assumes blocks of equal size, except for the blocks that came from earlier manifests, whose sizes it
        # lists. The sizes are now unequal, so list all blocks in that way. The 0 is the number of entries in further
        # blocks.
        return ManifestSummary.of(manifest.sha256, 0, manifest.block_clips, tuple(num_remaining))

    def _list_remaining_licences(self, record: DatasetRecord) -> tuple[str, ...]:
        """Return the licences of the entries that stay.

        All recorded licences are returned if the run has not yet seen all entries, or if the ledger has no column for
        them.
        """
        if not record.complete:
            return record.licences
        remaining_licences: set[str] = set()
        for block, table in iter_ledger_fragments(self._root, ["clip_id", "licence"], sorted(self._survey.committed)):
            if "licence" not in table.column_names:
                return record.licences
            is_remaining = pc.invert(
                pc.is_in(table["clip_id"], pa.array(self._removed_ids_by_block[block], pa.string()))
            )
            remaining_licences.update(table["licence"].filter(is_remaining).unique().to_pylist())
        return tuple(licence for licence in record.licences if licence in remaining_licences)

    def _write_side_tables(
        self, new_record: DatasetRecord, reviewed: RemainingDecisions | None, blocks: set[int]
    ) -> None:
        """Stage the files beside the ledger without the removed rows. Folders of the user's own tables lose these rows too.

        The catalogue and the error message in a job file are not staged, but changed right away.

        Args:
            blocks: The blocks that lose rows, analysis or embeddings.
        """
        people = (
            self._lost_face_tracks.filter_people(revert_review(read_people(self._root)))
            if reviewed is None
            else reviewed.people
        )
        decisions = None if reviewed is None else reviewed.decisions

        find_trusted_blocks = self._survey.find_trusted_blocks
        erasure = DatasetErasure(
            self._root,
            self._staging_folder,
            self._rows,
            self._record.checksum,
            new_record.checksum,
            people,
            decisions,
            blocks,
            find_trusted_blocks,
            self._tracks_of_face_track,
            list_removed_unsampled(self._root, self._affected_entries_by_block, self._lost_face_tracks.filter_rows),
        )

        # The file of decisions may not exist yet, as the drop of a doubtful track can be the first decision.
        for name in sorted(file_names(self._root) | {DECISIONS_NAME}):
            # Each kind of file that Faceloom knows says in `takedown` how it loses rows. If that is not a function,
            # there is nothing to do here. Any other name is treated as a folder of the user's tables.
            erase = erase_rows if (kind := find_file_kind(name)) is None else kind.takedown
            if callable(erase):
                erase(erasure, name)
        for block in sorted(self._affected_entries_by_block):
            prepare_signatures_without(
                self._root, self._staging_folder, block, erasure.with_tracks, self._lost_face_tracks.filter_rows
            )


def _remove_uncommitted(root: Path) -> None:
    """Delete what an interrupted run has written for blocks that it did not commit. The run would write these again
    anyway.

    That includes its trial dataset and the export clips that it extracted in advance. Raise :class:`UserError` if one of
    these two local folders cannot be deleted.
    """
    for folder in (root / TRIAL_FOLDER, root / EARLY_CLIPS_FOLDER):
        remove_folder(folder)
        if not is_remote(folder) and os.path.lexists(folder):  # It is a link, or has another user's files.
            raise UserError(
                f"{folder} may contain this footage, but cannot be deleted; delete it and its files yourself, then "
                "run the same command again"
            )
    remove_unfinished_blocks(root)
