"""Look up a few ledger rows in a large dataset, reading only the blocks that contain them.

An index of hashed keys says which blocks of the ledger may contain a given id or source.
"""

from collections.abc import Collection, Iterable, Mapping
from functools import reduce
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.catalogue.key_hashes import find_blocks, hash_blocks
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.contents.ledger_table import concat_ledger_rows
from faceloom.shards.contents.presence import raise_if_files_lost
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import DROPPED_REASON, get_reasons_by_clip, read_barred, read_left_out
from faceloom.shards.decisions.places import iter_ledger_fragments, list_committed_blocks
from faceloom.shards.decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards.decisions.verdicts import get_withheld_reason, read_verdicts
from faceloom.shards.format.source_identity import NAME_COLUMNS, SourceNames
from faceloom.shards.side_tables.worse_copies import read_copies
from faceloom.storage.urls import is_remote


class LedgerRowFinder:
    """Finds ledger rows in the committed blocks of a dataset. Its methods raise :class:`UserError` if a file is damaged.

    Args:
        schema: The columns that the returned rows have at least.
    """

    def __init__(self, root: Path, record: DatasetRecord, schema: pa.Schema) -> None:
        self._empty_rows = schema.append(pa.field("part", pa.int32())).empty_table()
        self._schema = schema
        self._root = root
        self._record = record

        # The record lists every block if the dataset is complete (`ledger` is not empty), and no run is adding videos
        # (`in_work` returns the record itself). That saves listing a remote folder.
        can_skip_listing = is_remote(root) and record.ledger and record.in_work(root) is record
        blocks = set(range(len(record.ledger)) if can_skip_listing else list_committed_blocks(root))

        # Use the index in the catalogue, and hash the keys of the blocks that it lacks.
        stored_index = Catalogue(root, record).read_index(LEDGER_CATALOGUE_TABLE)
        unindexed_blocks = sorted(blocks.difference(stored_index["part"].to_pylist()))
        self._index = pa.concat_tables(
            [
                stored_index,
                hash_blocks(iter_ledger_fragments(root, list(LEDGER_CATALOGUE_TABLE.keys), unindexed_blocks)),
            ]
        )
        self._block_numbers = blocks
        self._blocks = dict[int, pa.Table]()

    def find_rows(self, names: Collection[str], *columns: str) -> pa.Table:
        """Return the ledger rows, with their ``part``, that have one of ``names`` in one of ``columns``.

        The columns must be among the indexed ones: ``clip_id``, ``of_clip`` (the manifest entry of which a row is an
        additional sample) and ``source_key`` (the name of the video).
        """
        blocks = self._find_blocks(names)
        for block_number, rows in iter_ledger_fragments(
            self._root, None, [block for block in blocks if block not in self._blocks]
        ):
            self._blocks[block_number] = rows.append_column(
                "part", pa.repeat(pa.scalar(block_number, pa.int32()), len(rows))
            )
        rows = concat_ledger_rows([self._empty_rows, *(self._blocks[block] for block in blocks)])
        return rows.filter(reduce(pc.or_, (pc.is_in(rows[name], pa.array(names, pa.string())) for name in columns)))

    def find_namesakes(self, source_keys: Collection[str]) -> pa.Table:
        """Return the schema's columns of the ledger rows that have one of some source keys.

        Unlike :meth:`find_rows`, this keeps no block in memory, so the keys may lie in any number of them.
        """
        wanted_keys = pa.array(source_keys, pa.string())
        fragments = iter_ledger_fragments(self._root, self._schema.names, self._find_blocks(source_keys))
        matches = (rows.filter(pc.is_in(rows["source_key"], wanted_keys)) for _, rows in fragments)
        return concat_ledger_rows([self._schema.empty_table(), *matches])

    def find_left_out(self, ids: Collection[str]) -> dict[str, str]:
        """Return a mapping from each of the samples ``ids`` that training leaves out to the reason.

        For a sample that a reviewer has dropped, the reason says what was dropped (the sample, its shot or its person),
        and when. If a takedown has made the drop, it says instead that the sample may show somebody who was removed.
        """
        root = self._root
        record = self._record
        raise_if_files_lost(root)
        related_ids, copies = _follow_copies(read_copies(root), set(ids))
        rows = self.find_rows(related_ids, "clip_id")
        replaced = ReplacedRows(root, record)
        # What a decision means also depends on the replaced samples of its source, so read their blocks too.
        revised_blocks = {block for revision in record.replacements for block in revision.parts}
        earlier_blocks = revised_blocks.intersection(
            self._find_blocks(set(rows["source_key"].to_pylist())) if revised_blocks else ()
        )
        blocks = sorted(earlier_blocks.union(rows["part"].to_pylist()))

        # Ignore the blocks of an unfinished run, which the record does not cover yet.
        blocks = [block for block in blocks if block < record.manifest.blocks]

        # `read_barred` finds the dropped and the replaced samples, and `read_left_out` adds those with the other
        # reasons.
        left_out_rows = read_left_out(
            root, blocks, read_barred(root, blocks, replaced, copies=copies), replaced, copies
        )
        reasons = get_reasons_by_clip(
            left_out_rows.filter(pc.is_in(left_out_rows["clip_id"], pa.array(ids, pa.string())))
        )

        # Add the details of the drops.
        if DROPPED_REASON in reasons.values():
            verdicts = read_verdicts(root, blocks, replaced_in=blocks)
            for row, drops in verdicts.drops.items():
                if (clip_id := verdicts.samples["clip_id"][row].as_py()) in reasons:
                    phrases = (f"the {drop.of}" + (f" at {drop.time}" if drop.time else "") for drop in drops)
                    reasons[clip_id] = get_withheld_reason(drops) or f"{DROPPED_REASON} ({'; '.join(phrases)})"
        return reasons

    def _find_blocks(self, names: Collection[str]) -> list[int]:
        """Return the sorted committed blocks that may contain one of ``names`` in a key column."""
        return [block for block in find_blocks(self._index, names) if block in self._block_numbers]


def _follow_copies(copies: pa.Table, ids: set[str]) -> tuple[set[str], pa.Table]:
    """Extend the sample ``ids`` recursively with their better copies, on which it depends whether they are left out.

    Returns:
        The extended set of ids, and their rows of ``copies``, the table of near-duplicates.
    """
    copy_rows = copies.filter(pc.is_in(copies["clip_id"], pa.array(ids, pa.string())))
    better_ids = set(pc.list_flatten(copy_rows["better_samples"]).to_pylist())
    return (ids, copy_rows) if better_ids <= ids else _follow_copies(copies, ids | better_ids)


def find_source_rows(root: Path, source_keys: Collection[str]) -> pa.Table:
    """Return the ledger rows that have one of some source keys, whatever their ``dataset``.

    They show which of the keys are ambiguous, and so must be printed as ``dataset/key``.
    """
    schema = pa.schema(dict.fromkeys(("clip_id", *NAME_COLUMNS), pa.string()))
    if not source_keys:
        return schema.empty_table()
    return LedgerRowFinder(root, DatasetRecord.load(root), schema).find_namesakes(source_keys)


def name_sources(root: Path, rows: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return the name to print for the source of each row: its key, or ``dataset/key`` if the key is ambiguous.

    The rows need ``dataset`` and ``source_key``. Replaced rows of the ledger do not make a key ambiguous.
    """
    schema = pa.schema(dict.fromkeys(NAME_COLUMNS, pa.string()))
    if not len(sources := pa.Table.from_pylist(list(rows), schema)):
        return []
    namesakes = read_replaced(root).drop_replaced(find_source_rows(root, sources["source_key"].unique().to_pylist()))
    return list(SourceNames.from_rows(sources, namesakes).format_rows(sources).to_pylist())
