"""*Seal* a dataset: mark it as complete, and list the checksums of its blocks in its record, ``dataset.json``.

The *catalogue* caches the ledger's fragments in *volumes* of many blocks each.
"""

import hashlib
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import chain
from pathlib import Path

from faceloom.curation.card.card import update_card
from faceloom.curation.execution.block_writer import WrittenBlock
from faceloom.curation.plan import CurationPlan
from faceloom.errors import UserError
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import MIN_CATALOGUE_BLOCKS, VOLUME_BLOCKS, Catalogue
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, ledger_path
from faceloom.shards.index import DamageError, read_layer_file
from faceloom.storage.whole_files import map_blocks, read_bytes


def seal_dataset(plan: CurationPlan, written: Mapping[int, WrittenBlock]) -> None:
    """Mark the dataset of ``plan`` as complete, after updating its dataset card and, if it is large, its catalogue.

    Args:
        written: The checksums of the blocks that this run wrote, by number. The other blocks are read, unless the
            catalogue shows that they are unchanged since the dataset was last sealed.

    Raises:
        UserError: If a block is damaged, or the card cannot be written.
    """
    # Collect the checksums of all blocks. Those that are not known yet are read by parallel tasks.
    old_record = DatasetRecord.load(plan.out)
    blocks = range(plan.record.manifest.blocks)
    checksums_by_block = {**_get_sealed_blocks(plan.out, old_record), **written}
    unknown_blocks = [block for block in blocks if block not in checksums_by_block]
    block_groups = [
        unknown_blocks[start : start + VOLUME_BLOCKS] for start in range(0, len(unknown_blocks), VOLUME_BLOCKS)
    ]
    group_results = map_tasks(partial(_read_blocks, plan.out.absolute()), block_groups, "volume")
    checksums_by_block.update(zip(unknown_blocks, chain.from_iterable(group_results), strict=True))

    checksum_fields = {
        "shards": tuple(checksums_by_block[block].shard for block in blocks),
        "ledger": tuple(checksums_by_block[block].ledger for block in blocks),
    }
    sealed_record = plan.record.model_copy(update={"complete": True, **checksum_fields})

    # If the dataset was complete before, log this run in its history. A *revision* has processed videos again; its flag
    # `recut` means that only the reviewers' trims have changed. Without a new revision, the run has only added videos.
    new_revisions = sealed_record.revisions[len(old_record.revisions) :]
    sealed_record = sealed_record.with_history_from(
        old_record, "growth" if not new_revisions else "cut" if new_revisions[-1].recut else "revision"
    )
    # Update the catalogue and the card before saving the record, because no run comes back to a complete dataset.
    if len(blocks) >= MIN_CATALOGUE_BLOCKS:
        Catalogue(plan.out, sealed_record).update([LEDGER_CATALOGUE_TABLE], map_tasks)
    update_card(plan.out, sealed_record)
    sealed_record.save(plan.out)

    # A run that adds to a complete dataset keeps its record in a separate file, which is no longer needed.
    if plan.record_name != RECORD_NAME:
        (plan.out / plan.record_name).unlink()


def _get_sealed_blocks(root: Path, old_record: DatasetRecord) -> dict[int, WrittenBlock]:
    """Return the checksums in ``old_record`` of the blocks that are known to be unchanged, by block number.

    These are the blocks whose volume is still in the catalogue, since a run deletes the volume of a block that it
    writes again.
    """
    return {
        block: WrittenBlock(old_record.shards[block], old_record.ledger[block])
        for block in Catalogue(root, old_record).list_stored_blocks(LEDGER_CATALOGUE_TABLE)
    }


def _read_blocks(root: Path, blocks: Sequence[int]) -> list[WrittenBlock]:
    """Read the shard description and the ledger checksum of each block, or raise :class:`UserError` if one is damaged."""

    def read(block: int) -> WrittenBlock:
        return WrittenBlock(
            read_layer_file(root, block), hashlib.sha256(read_bytes(ledger_path(root, block))).hexdigest()
        )

    try:
        return map_blocks(root, read, blocks)
    except DamageError as error:
        raise UserError(
            f"{error}; delete the ledger fragment with the same number and run the same command again"
        ) from None
