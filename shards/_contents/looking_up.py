"""Reads what a dataset knows of a few clips, from only the blocks that have them."""

from collections.abc import Collection
from functools import reduce
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._contents.clips import concat_ledger_rows
from faceloom.shards._contents.presence import raise_if_files_lost
from faceloom.shards._decisions.left_out import DROPPED_REASON, get_reasons_by_clip, read_barred, read_left_out
from faceloom.shards._decisions.places import iter_ledger_fragments, list_committed_parts
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._decisions.verdicts import get_withheld_reason, read_verdicts
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.key_hashes import find_blocks, hash_blocks
from faceloom.shards._format.ledger_reading import LEDGER_CATALOGUE_TABLE
from faceloom.shards._side_tables.worse_copies import read_copies
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import is_remote


class ClipFinder:
    """Of the committed blocks of the dataset ``root``. Rows have at least the columns of ``schema``.

    Everything raises :class:`UserError` for damage.
    """

    def __init__(self, root: Path, record: DatasetRecord, schema: pa.Schema) -> None:
        self._nothing = schema.append(pa.field("part", pa.int32())).empty_table()
        self._root = root
        self._record = record
        is_listed = is_remote(root) and record.ledger and record.in_work(root) is record
        parts = set(range(len(record.ledger)) if is_listed else list_committed_parts(root))
        stored = Catalogue(root, record).read_index(LEDGER_CATALOGUE_TABLE)
        others = sorted(parts.difference(stored["part"].to_pylist()))
        self._index = pa.concat_tables(
            [stored, hash_blocks(iter_ledger_fragments(root, list(LEDGER_CATALOGUE_TABLE.keys), others))]
        )
        self._parts = parts
        self._blocks = dict[int, pa.Table]()

    def find_rows(self, names: Collection[str], *columns: str) -> pa.Table:
        """The ledger's rows, with their ``part``, that have one of ``names`` in one of these key ``columns``."""
        parts = self._find_parts(names)
        for part, rows in iter_ledger_fragments(self._root, None, [part for part in parts if part not in self._blocks]):
            self._blocks[part] = rows.append_column("part", pa.repeat(pa.scalar(part, pa.int32()), len(rows)))
        rows = concat_ledger_rows([self._nothing, *(self._blocks[at] for at in parts)])
        return rows.filter(reduce(pc.or_, (pc.is_in(rows[name], pa.array(names, pa.string())) for name in columns)))

    def find_left_out(self, ids: Collection[str]) -> dict[str, str]:
        """The reason for each of these samples that training leaves out. That of a drop says what was dropped, and when."""
        root = self._root
        record = self._record
        raise_if_files_lost(root)
        related, copies = _follow_copies(read_copies(root), set(ids))
        rows = self.find_rows(related, "clip_id")
        replaced = ReplacedRows(root, record)
        # What a decision means also depends on the earlier samples of its source.
        revised = {part for each in record._replacements for part in each.parts}
        earlier = revised.intersection(self._find_parts(set(rows["source_key"].to_pylist())) if revised else ())
        parts = sorted(earlier.union(rows["part"].to_pylist()))
        parts = [part for part in parts if part < record.manifest.blocks]
        found = read_left_out(root, parts, read_barred(root, parts, replaced, copies=copies), replaced, copies)
        reasons = get_reasons_by_clip(found.filter(pc.is_in(found["clip_id"], pa.array(ids, pa.string()))))
        if DROPPED_REASON in reasons.values():
            verdicts = read_verdicts(root, parts, replaced_in=parts)
            for row, drops in verdicts.drops.items():
                if (clip := verdicts.samples["clip_id"][row].as_py()) in reasons:
                    each = (f"the {drop.of}" + (f" at {drop.time}" if drop.time else "") for drop in drops)
                    reasons[clip] = get_withheld_reason(drops) or f"{DROPPED_REASON} ({'; '.join(each)})"
        return reasons

    def _find_parts(self, names: Collection[str]) -> list[int]:
        return [part for part in find_blocks(self._index, names) if part in self._parts]


def _follow_copies(copies: pa.Table, ids: set[str]) -> tuple[set[str], pa.Table]:
    """The ``ids`` with those of their better copies, on which their fate depends, and their rows of ``copies``."""
    own = copies.filter(pc.is_in(copies["clip_id"], pa.array(ids, pa.string())))
    better = set(pc.list_flatten(own["better_samples"]).to_pylist())
    return (ids, own) if better <= ids else _follow_copies(copies, ids | better)
