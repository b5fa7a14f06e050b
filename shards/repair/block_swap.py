"""Replace the damaged blocks of a dataset, all at once, with blocks that were prepared in the folder ``next/``.

A sample that a repaired tar merely lacks becomes a gap; see ``gaps.py``.

The dataset's record, ``dataset.json``, lists the tars (``shards``) and the sha256 of each fragment (``ledger``). Layers
and training runs name their dataset by the record's checksum, which changes with any of these. So that they still
recognise it, the record keeps its earlier checksums in ``continues``, and in ``grown_from`` the number of blocks that a
run which began under such a checksum may go on reading.
"""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.catalogue.ledger_reader import read_ledger_files
from faceloom.shards.catalogue.tables import remove_volumes
from faceloom.shards.dataset import (
    NEXT_RECORD_NAME,
    SHARD_FOLDER,
    DatasetRecord,
    LaterRun,
    ManifestSummary,
    RewrittenBlock,
    TakedownEntry,
    block_name,
    ledger_path,
)
from faceloom.shards.format.inventory import read_inventory, write_inventory
from faceloom.shards.format.layer_files import list_stored_layers, remove_layer_blocks
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN
from faceloom.shards.index import read_layer_file
from faceloom.shards.layers import LayerRecord
from faceloom.shards.repair.damage import has_intact_fragment
from faceloom.shards.repair.gaps import find_gaps, prepare_layer_with_gaps
from faceloom.shards.side_tables.analysis import remove_analysis
from faceloom.shards.side_tables.captions import USER_SOURCES, StoredCaptions, captions_file
from faceloom.shards.side_tables.measures import find_measure, read_measure_values, read_measures, remove_measure_rows
from faceloom.shards.side_tables.worse_copies import drop_copy_rows, read_copies, write_copies
from faceloom.storage.atomic_replace import NEXT_FOLDER
from faceloom.storage.whole_files import files_below, read_bytes, remove_files, write_table


def read_prepared_outcomes(root: Path, block: int) -> pa.Table:
    """Return the ids, sources, outcomes and file checksums in the ledger fragment of a prepared block."""
    columns = ["clip_id", "of_clip", "dataset", "source_key", "outcome", "file_checksum"]
    return next(read_ledger_files([ledger_path(root / NEXT_FOLDER, block)], columns, "run the same command again"))


def swap_blocks(
    root: Path, record: DatasetRecord, blocks: Sequence[int], later_run: LaterRun | None = None
) -> DatasetRecord:
    """Put the prepared blocks ``blocks`` in place, and return the dataset's new record.

    A block counts as unchanged if it has its old bytes, or if its tar does and its old fragment is intact, which is
    then kept. If all are unchanged, the record stays the same, and so does everything that depends on it.

    Otherwise the dataset continues under a new checksum, and the changed blocks lose their stored analysis and their
    files in the catalogue. If the tars only have gaps, the layers are rewritten with the same gaps where possible. If
    not, the layers lose the blocks whose tars have changed.

    The caller must hold the dataset's lease.

    Args:
        later_run: If the dataset was begun with older algorithms than this version's, the entry of the record's
            ``runs`` under which the changed blocks are listed. Otherwise None.
    """
    prepared = root / NEXT_FOLDER
    shards = list(record.shards)
    fragment_hashes = list(record.ledger)

    # Compare each prepared block with what the record lists.
    outcomes_by_changed_block = {}
    tar_only_stems = set()
    for block in blocks:
        shards[block] = read_layer_file(prepared, block)
        sha256 = hashlib.sha256(read_bytes(ledger_path(prepared, block))).hexdigest()
        if (shards[block], sha256) == (record.shards[block], fragment_hashes[block]):
            continue
        if shards[block] == record.shards[block] and has_intact_fragment(root, record, block):
            # Keep the old ledger rows. If a rejected video has since been deleted, only they say why it was rejected.
            tar_only_stems.add(block_name(block))
        else:
            fragment_hashes[block] = sha256
            outcomes_by_changed_block[block] = read_prepared_outcomes(root, block)

    # Where the old rows are kept, discard all prepared files of the block but its tar and index.
    non_shard_files = (path for path in files_below(prepared) if path.parent.name != SHARD_FOLDER)
    remove_files([path for path in non_shard_files if path.stem in tar_only_stems])

    # Bring everything that depends on the changed blocks up to date.
    new_record = record.model_copy(update={"shards": tuple(shards), "ledger": tuple(fragment_hashes)})
    if outcomes_by_changed_block:
        blocks_with_new_tar = [
            block for block in outcomes_by_changed_block if shards[block].sha256 != record.shards[block].sha256
        ]
        # If a block had samples from older algorithms, a repaired sample may have the old id but show another window or
        # crop. Such a block is not searched for gaps, and its samples lose their measures and generated captions.
        remade_blocks = {
            block for block in blocks_with_new_tar if later_run and _may_have_former_samples(root, record, block)
        }
        gaps = [
            gap
            for block in blocks_with_new_tar
            if block not in remade_blocks and (gap := find_gaps(root, record, shards[block]))
        ]
        layers, rewritten_layer_blocks = _prepare_layers(root, record, blocks_with_new_tar, gaps)
        new_record = _make_successor_record(
            root, record, new_record, outcomes_by_changed_block, [*gaps, *rewritten_layer_blocks], later_run
        )

        # A layer's `base` is the checksum of the dataset that it was made from. One that was up to date gets the new
        # checksum, and one that already lagged behind keeps its own.
        for layer in layers:
            layer.model_copy(update={"base": new_record.checksum} if layer.base == record.checksum else {}).save(
                prepared
            )
        _prepare_tables(root, outcomes_by_changed_block, remade_blocks)
        _prepare_measures(root, record, new_record, outcomes_by_changed_block, remade_blocks)
        remove_volumes(root, outcomes_by_changed_block)
    for block in outcomes_by_changed_block:
        remove_analysis(root, block)

    # Save the new record with the prepared files, then move them all into place. If that move is interrupted, the next
    # process that loads the record finishes it.
    new_record.save(prepared)
    record.commit_prepared_files(root)
    return new_record


def _prepare_layers(
    root: Path, record: DatasetRecord, blocks: Sequence[int], gaps: Sequence[RewrittenBlock]
) -> tuple[list[LayerRecord], list[RewrittenBlock]]:
    """Rewrite each layer with the same gaps as the base where possible, and otherwise delete its files for ``blocks``.

    Args:
        blocks: The blocks whose base tar has changed. Layers can be rewritten only if each of them has an entry in
            ``gaps``.

    Returns:
        The new records of the rewritten layers, and the descriptions of their rewritten blocks.
    """
    layers = []
    rewritten_blocks = []
    # A layer without a record loses its blocks too, because the command that makes it again would take them as done.
    for name in list_stored_layers(root):
        if len(gaps) == len(blocks) and (result := prepare_layer_with_gaps(root, record, name, gaps)):
            layers.append(result[0])
            rewritten_blocks += result[1]
            continue

        # Also delete what a failed rewrite has left in `next/`.
        for folder in (root / NEXT_FOLDER, root):
            remove_layer_blocks(folder, name, blocks)
    return layers, rewritten_blocks


def _make_successor_record(
    root: Path,
    old_record: DatasetRecord,
    new_record: DatasetRecord,
    outcomes_by_block: Mapping[int, pa.Table],
    gaps: Sequence[RewrittenBlock],
    later_run: LaterRun | None,
) -> DatasetRecord:
    """Return ``new_record`` with the history, entry counts and gaps that make it the successor of ``old_record``.

    If an unfinished run is adding videos to the dataset, an updated record for that run is also written into ``next/``.
    Otherwise any such record that a finished run has left is deleted.

    Args:
        outcomes_by_block: The ledger rows of each changed block.
        gaps: The blocks of the base and of the layers that were rewritten with gaps.
    """
    num_blocks = old_record.manifest.blocks

    # A repaired block may have another number of manifest entries. `of_clip` is null in an entry's own row, and set in
    # the rows of its additional samples.
    old_entry_counts = tuple(map(old_record.manifest.block_rows, range(num_blocks)))
    new_entry_counts = tuple(
        outcomes_by_block[block]["of_clip"].null_count if block in outcomes_by_block else old_entry_counts[block]
        for block in range(num_blocks)
    )

    # A training run that began on an earlier state can continue only if its blocks have the same tars, apart from
    # gaps.
    blocks_without_gaps = outcomes_by_block.keys() - {gap.part for gap in gaps}
    num_compatible_blocks = min(
        (block for block in blocks_without_gaps if new_record.shards[block].sha256 != old_record.shards[block].sha256),
        default=num_blocks,
    )
    grown_from = {
        checksum: count
        for checksum, count in {**old_record.grown_from, old_record.checksum: num_blocks}.items()
        if count <= num_compatible_blocks
    }

    # The summary says how many manifest entries each block has. With 0 further entries, it lists the count of every
    # block explicitly.
    summary = ManifestSummary.of(old_record.manifest.sha256, 0, old_record.manifest.block_clips, new_entry_counts)
    update = {"manifest": summary, "continues": (*old_record.continues, old_record.checksum), "grown_from": grown_from}
    new_record = new_record.model_copy(update=update).with_history_from(old_record, "repair")
    if later_run is not None:
        new_record = new_record.with_run(later_run, outcomes_by_block)

    # Record the gaps like a takedown, so that a reader that has already started can continue. `doubtful` would list the
    # samples that may show a removed person.
    if gaps:
        new_record = new_record.model_copy(
            update={
                "removals": (
                    *old_record.removals,
                    TakedownEntry(base=old_record.checksum, rewritten=tuple(gaps), doubtful=()),
                )
            }
        )

    # `in_work` returns the record of an unfinished run that adds videos, or else the record itself.
    if (pending_record := old_record.in_work(root)) is old_record:
        remove_files([root / NEXT_RECORD_NAME])  # A finished run may have left it, and it would count again.
        return new_record
    # Clear the hash of that run's manifest, so that it plans its remaining blocks again.
    earlier_counts = new_entry_counts + pending_record.manifest.earlier[num_blocks:]
    num_entries = pending_record.manifest.clips + sum(new_entry_counts) - sum(old_entry_counts)
    summary = pending_record.manifest.model_copy(update={"sha256": "", "earlier": earlier_counts, "clips": num_entries})
    grown_from = grown_from | {new_record.checksum: num_blocks}
    update = {"manifest": summary, "continues": (*new_record.continues, new_record.checksum), "grown_from": grown_from}
    if later_run is not None:
        pending_record = pending_record.with_run(later_run, outcomes_by_block)
    pending_record.model_copy(update=update).save(root / NEXT_FOLDER, NEXT_RECORD_NAME)
    return new_record


def _prepare_tables(root: Path, outcomes_by_block: Mapping[int, pa.Table], remade_blocks: Collection[int]) -> None:
    """Write the captions and near-duplicates into ``next/``, without the samples that the changed blocks have lost.

    Args:
        outcomes_by_block: The new ledger rows of each changed block.
        remade_blocks: The blocks whose samples other algorithms have chosen. Only the user's own captions stay there.
    """
    prepared = root / NEXT_FOLDER
    copies = read_copies(root)
    removed_ids = set[str]()
    for (block, rows), captions in zip(
        outcomes_by_block.items(), StoredCaptions(root).read(list(outcomes_by_block)), strict=True
    ):
        sample_ids = rows["clip_id"].filter(pc.equal(rows["outcome"], "kept"))
        if captions is not None:
            if block in remade_blocks:
                captions = captions.filter(pc.field("caption_from").isin(USER_SOURCES))
            write_table(prepared / captions_file(block), captions.filter(pc.is_in(captions["clip_id"], sample_ids)))

        copy_ids = copies.filter(pc.field("part") == block)["clip_id"]
        removed_ids |= set(copy_ids.to_pylist()) - set(sample_ids.to_pylist())

    # `write_copies` adds its file to the inventory of the folder that it writes to. So the full inventory must be there
    # first, or an almost empty one would replace it.
    if len(copies):
        write_inventory(prepared, read_inventory(root))
        write_copies(prepared, drop_copy_rows(copies, pa.array(removed_ids, pa.string())))


def _prepare_measures(
    root: Path,
    old_record: DatasetRecord,
    new_record: DatasetRecord,
    outcomes_by_block: Mapping[int, pa.Table],
    remade_blocks: Collection[int],
) -> None:
    """Write the added columns into ``next/``, without the rows that the changed blocks have lost.

    A measure has values only for samples. An imported table also keeps its values for rejected videos, because a
    ``--where`` condition may use them in ``with_copies`` to find the copies of those videos. Such a table stays usable
    only if the repair is known to have made no new manifest entry or sample. Otherwise the user must import it again.

    Args:
        outcomes_by_block: The new ledger rows of each changed block.
        remade_blocks: The blocks whose samples other algorithms have chosen. They lose all values of measures.
    """
    if not (measures := read_measures(root)):
        return
    prepared = root / NEXT_FOLDER
    clip_ids = {clip_id for rows in outcomes_by_block.values() for clip_id in rows["clip_id"].to_pylist()}
    sample_ids = set().union(
        *(_collect_sample_ids(rows) for block, rows in outcomes_by_block.items() if block not in remade_blocks)
    )
    may_have_new_rows = bool(remade_blocks) or any(
        _may_have_new_rows(root, old_record, block, rows) for block, rows in outcomes_by_block.items()
    )
    for measure in measures:
        is_table = measure.declaration is None
        stored_ids = set(read_measure_values(root, measure, list(outcomes_by_block))["clip_id"].to_pylist())
        if removed_ids := stored_ids - (clip_ids if is_table else sample_ids):
            remove_measure_rows(root, prepared, pa.array(removed_ids), only=measure.name)
        if is_table and not may_have_new_rows and not measure.explain_unusable(old_record):
            latest_measure = find_measure(prepared, measure.name) or measure
            latest_measure.model_copy(update={"base": new_record.checksum}).save(prepared)


def _may_have_former_samples(root: Path, record: DatasetRecord, block: int) -> bool:
    """Return whether a damaged block may have had samples from the older algorithms with which the dataset was begun.

    That holds for every block that none of the record's later ``runs`` lists. A block of a later run has such samples
    only if a reviewer's trim has copied them into it. Their ledger rows then have a null ``made_by``.
    """
    if not any(block in run.blocks for run in record.runs):
        return True
    if not has_intact_fragment(root, record, block):
        return any(revision.recut for revision in record.revisions)
    old_rows = next(read_ledger_files([ledger_path(root, block)], [MADE_BY_COLUMN], "run the same command again"))
    return any(column.null_count for column in old_rows.columns)


def _may_have_new_rows(root: Path, record: DatasetRecord, block: int, new_rows: pa.Table) -> bool:
    """Return whether a repaired block has a manifest entry or a sample that it lacked before, or its old ledger rows
    are lost.
    """
    if not has_intact_fragment(root, record, block):
        return True
    old_rows = next(read_ledger_files([ledger_path(root, block)], ["clip_id", "outcome"], "run the same command again"))
    new_ids = set(new_rows["clip_id"].to_pylist()) - set(old_rows["clip_id"].to_pylist())
    return bool(new_ids or _collect_sample_ids(new_rows) - _collect_sample_ids(old_rows))


def _collect_sample_ids(rows: pa.Table) -> set[str]:
    """Return the ids of the ledger rows that have a sample."""
    return set(rows["clip_id"].filter(pc.equal(rows["outcome"], "kept")).to_pylist())
