"""Make up for what the receipts and ledgers of earlier releases lack.

A receipt holds only hashes, so a missing key cannot be derived from the receipt alone. These functions recover what they
can from the dataset, in memory. The stored receipts stay as they are.
"""

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.nulls import null_unless
from faceloom.duplicates.groups import get_entry_ids
from faceloom.shards.side_tables.migrations import look_up_stored_checksums
from faceloom.shards.side_tables.receipts import Receipt, TakedownKeys, key_of, make_content_keys
from faceloom.shards.side_tables.sources import hash_sources, read_sources
from faceloom.takedown.rows import expand_to_same_value, mask_among, mask_equal, qualify_names
from faceloom.takedown.search.other_builds import PERSON_MARK, split_by_tables
from faceloom.takedown.survey import TakedownSurvey


def is_early_receipt(receipt: Receipt) -> bool:
    """Return whether a receipt comes from a release that recorded neither what was left to do nor any content keys."""
    return receipt.complete is None


def list_requested_keys(receipt: Receipt, removed_rows: pa.Table) -> Collection[str]:
    """Return the keys of the footage that a takedown was asked to remove, as opposed to its copies.

    If the receipt does not store them, the requested videos are told by the fact that a takedown closes the source of
    each copy, but not a source that was named.

    Args:
        removed_rows: Ledger rows that match the keys of this or another receipt.
    """
    if receipt.requested_keys is not None:
        return receipt.requested_keys
    keys = TakedownKeys(frozenset(key for key in receipt.keys if key.startswith(("source:", "closed:", "person:"))))
    sources = qualify_names(removed_rows, "source_key").unique()
    named_sources = sources.filter(keys.among("source", sources) & ~keys.among("closed", sources))
    person_keys = {key for key in keys.keys if key.startswith("person:")}
    return person_keys | {key_of("source", source) for source in named_sources.to_pylist()}


def join_requested_keys(keys: frozenset[str], earlier_receipts: Sequence[Receipt]) -> frozenset[str] | None:
    """Add the requested keys of the receipts that a takedown repeats to its own. Return None if a receipt has none."""
    if any(receipt.requested_keys is None for receipt in earlier_receipts):
        return None
    return keys.union(*(receipt.requested_keys or () for receipt in earlier_receipts))


def add_recovered_content_keys(
    taken_before: TakedownKeys,
    roots: Sequence[Path],
    receipts_by_dataset: Sequence[Sequence[Receipt]],
    ledger: pa.Table,
    derived: Collection[Path],
) -> TakedownKeys:
    """Return the keys of earlier takedowns, plus the content keys that early receipts lack.

    Content keys identify a video by its checksum.

    Nothing is added if a licence was taken down: ``sources.parquet`` does not say why a source was removed, and such
    footage may come back with another licence.

    Args:
        ledger: The rows of all datasets, with the index of each row's dataset in ``root``.
        derived: The datasets that the user did not name. They are skipped.
    """
    if taken_before.knows("licence"):
        return taken_before
    for dataset_index, root in enumerate(roots):
        if root not in derived and any(map(is_early_receipt, receipts_by_dataset[dataset_index])):
            remaining_rows = taken_before.without(ledger.filter(pc.field("root") == dataset_index))
            taken_before = TakedownKeys.join(
                [taken_before, TakedownKeys(frozenset(_recover_content_keys(root, remaining_rows)))]
            )
    return taken_before


def _recover_content_keys(root: Path, ledger: pa.Table) -> Iterator[str]:
    """Yield the content keys that early receipts lack, as far as ``sources.parquet`` has the checksums.

    Args:
        ledger: The rows that stay in the dataset ``root``.
    """
    # ``sources.parquet`` has a row for each source, with a hash of its name in ``source``. If a takedown has removed
    # entries of it, ``taken_down`` holds the checksums of its files, separated by spaces. What follows a ``+`` in a
    # checksum belongs to a separate audio file.
    if not len(affected_sources := read_sources(root).filter(pc.field("taken_down").is_valid())):
        return
    source_hashes = hash_sources(ledger)
    source_names = qualify_names(ledger, "source_key")
    for row in affected_sources.to_pylist():
        for checksum in {stored_checksum.partition("+")[0] for stored_checksum in row["taken_down"].split()}:
            is_same_video = (source_hashes == np.uint64(row["source"])) | mask_equal(ledger["file_checksum"], checksum)
            yield from make_content_keys(checksum, source_names.filter(is_same_video).unique().to_pylist())


def mask_doubts_without_marks(
    tables: Sequence[pa.Table],
    is_theirs: Flags,
    was_doubtful: Flags,
    taken_down_tracks: Sequence[pa.Array],
    earlier_keys: TakedownKeys,
) -> Flags:
    """Return a mask of the face tracks to doubt because the receipts name face tracks, but have no marks of them.

    The mask is all false for other receipts. See :func:`_find_stand_in_face_tracks` for the other arguments.

    Args:
        was_doubtful: A mask of the face tracks that the receipts name as doubtful.
    """
    if not earlier_keys.knows("lane") or earlier_keys.knows(PERSON_MARK):
        return np.zeros(len(is_theirs), bool)
    is_stand_in = _find_stand_in_face_tracks(tables, is_theirs, taken_down_tracks, earlier_keys)
    return was_doubtful | expand_to_same_value(pa.concat_tables(tables)["person"], is_stand_in)


def _find_stand_in_face_tracks(
    tables: Sequence[pa.Table], is_theirs: Flags, taken_down_tracks: Sequence[pa.Array], earlier_keys: TakedownKeys
) -> Flags:
    """Return a mask of the face tracks that stand in for the person's, for receipts without marks.

    These are the face tracks of the tracks that such receipts remove from a closed source in which no face track was
    recognised as the person's.

    Args:
        tables: The face tracks of each dataset.
        is_theirs: A mask of the recognised face tracks, over all tables in order. The result has the same layout.
        taken_down_tracks: For each dataset, the tracks that the receipts remove.
    """
    masks = []
    for table, tracks, is_theirs_here in zip(
        tables, taken_down_tracks, split_by_tables(tables, is_theirs), strict=True
    ):
        sources = qualify_names(table, "source_key")
        is_stand_in = mask_among(table["track"], tracks) & ~expand_to_same_value(sources, is_theirs_here)
        is_stand_in[is_stand_in.copy()] = earlier_keys.among("closed", sources.filter(is_stand_in))
        masks.append(is_stand_in)
    return np.concatenate(masks)


def add_stored_checksums(
    ledger: pa.Table, dataset_index: int, survey: TakedownSurvey, blocks: Collection[int]
) -> pa.Table:
    """Return ``ledger`` with ``file_checksum`` filled in from the analysis, which is the only place where older
    versions stored it.

    Args:
        dataset_index: The value of ``root`` in the rows of the surveyed dataset. Other rows do not change.
        blocks: The blocks to fill in. Those that already have a checksum in the ledger are skipped, as are those
            without an analysis.
    """
    checksums = ledger["file_checksum"]
    in_dataset = pc.equal(ledger["root"], dataset_index)
    newer_blocks = ledger["part"].filter(pc.and_(in_dataset, checksums.is_valid())).unique().to_pylist()
    if not (older_blocks := sorted(set(blocks).intersection(survey.records).difference(newer_blocks))):
        return ledger
    stored_checksums = look_up_stored_checksums(survey.root, older_blocks, get_entry_ids(ledger))
    return with_columns(ledger, file_checksum=pc.coalesce(checksums, null_unless(in_dataset, stored_checksums)))
