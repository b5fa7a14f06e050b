"""Marks a dataset as complete, by listing the checksums of its blocks in ``dataset.json``."""

import hashlib
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import chain
from pathlib import Path

from faceloom.curation._card.card import update_card
from faceloom.curation._running.writing import WrittenBlock
from faceloom.curation.preflight import CurationPlan
from faceloom.errors import UserError
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._format.catalogue import MIN_CATALOGUE_BLOCKS, VOLUME_BLOCKS, Catalogue
from faceloom.shards._format.ledger_reading import LEDGER_CATALOGUE_TABLE
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, ledger_path
from faceloom.shards.index import DamageError, read_layer_file
from faceloom.storage._whole_files import map_parts, read_bytes


def seal_dataset(plan: CurationPlan, written: Mapping[int, WrittenBlock]) -> None:
    """Seal the dataset of ``plan``. A block is read only if it was neither just ``written`` nor sealed before."""
    before = DatasetRecord.load(plan.out)
    blocks = range(plan.record.manifest.blocks)
    known = {**_list_sealed(plan.out, before), **written}
    unknown = [part for part in blocks if part not in known]
    groups = [unknown[at : at + VOLUME_BLOCKS] for at in range(0, len(unknown), VOLUME_BLOCKS)]
    read = map_tasks(partial(_read_blocks, plan.out.absolute()), groups, "volume")
    known.update(zip(unknown, chain.from_iterable(read), strict=True))
    listed = {
        "shards": tuple(known[part].shard for part in blocks),
        "ledger": tuple(known[part].ledger for part in blocks),
    }
    sealed = plan.record.model_copy(update={"complete": True, **listed})
    revisions = sealed.revisions[len(before.revisions) :]
    sealed = sealed._with_history_from(
        before, "growth" if not revisions else "cut" if revisions[-1].recut else "revision"
    )
    # These come first, because no run comes back to a complete dataset.
    if len(blocks) >= MIN_CATALOGUE_BLOCKS:
        Catalogue(plan.out, sealed).update([LEDGER_CATALOGUE_TABLE], map_tasks)
    update_card(plan.out, sealed)
    sealed.save(plan.out)
    if plan.record_name != RECORD_NAME:
        (plan.out / plan.record_name).unlink()


def _list_sealed(root: Path, before: DatasetRecord) -> dict[int, WrittenBlock]:
    """The blocks that are still as the last record lists them. A run deletes the volume of a block that it writes again."""
    return {
        part: WrittenBlock(before.shards[part], before.ledger[part])
        for part in Catalogue(root, before).list_stored_parts(LEDGER_CATALOGUE_TABLE)
    }


def _read_blocks(root: Path, parts: Sequence[int]) -> list[WrittenBlock]:
    def read(part: int) -> WrittenBlock:
        return WrittenBlock(
            read_layer_file(root, part), hashlib.sha256(read_bytes(ledger_path(root, part))).hexdigest()
        )

    try:
        return map_parts(root, read, parts)
    except DamageError as error:
        raise UserError(
            f"{error}; delete the ledger fragment with the same number and run the same command again"
        ) from None
