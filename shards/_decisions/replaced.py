"""The rows of a ledger that no longer count, because their clips were decided again or have left their list.

They stay in their blocks, so that layers and training runs remain valid. Their lanes stay in ``people.parquet``, so that
people keep their ids and names, and a takedown finds them. Whatever counts or shows rows or lanes leaves them out here.
"""

from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.id_index import IdIndex
from faceloom.errors import UserError
from faceloom.shards._decisions.places import (
    SAMPLE_SPANS_SCHEMA,
    extract_sample_spans,
    iter_ledger_fragments,
    list_committed_parts,
)
from faceloom.shards.dataset import DatasetRecord, _Revision
from faceloom.storage._reading_once import cacheable_read


def list_replaced_ids(revisions: Iterable[_Revision]) -> pa.Array:
    """The ids of the rows that no longer count."""
    return pa.array([row for each in revisions for row in each.replaced], pa.string())


def select_outdated(samples: pa.Table) -> pa.Table:
    """The replaced ``samples`` whose source may show something else now. The others were only cut again."""
    if "recut" not in samples.column_names or not pc.any(samples["recut"]).as_py():
        return samples
    rows = samples.select(["dataset", "source_key", "part", "recut"]).to_pylist()
    last = {(row["dataset"], row["source_key"]): row["part"] for row in rows if not row["recut"]}
    return samples.filter([row["part"] <= last.get((row["dataset"], row["source_key"]), -1) for row in rows])


def list_recut_ids(samples: pa.Table) -> set[str]:
    """The ids of the replaced ``samples`` that were only cut again."""
    return set(samples["clip_id"].to_pylist()) - set(select_outdated(samples)["clip_id"].to_pylist())


class ReplacedRows:
    """The replaced rows of the dataset ``root``, by its ``record``. False if there are none; then nothing reads a file."""

    def __init__(self, root: Path, record: DatasetRecord | None) -> None:
        self._root = root
        revisions = record._replacements if record else ()
        self._parts = {part for each in revisions for part in each.parts}
        self._numbers = pa.array([at for at, each in enumerate(revisions, 1) for _ in each.replaced], pa.int32())
        self.ids = list_replaced_ids(revisions)
        self.restored = frozenset(record.restored if record else ())
        self.unlisted_ids = list_replaced_ids(filter(None, [record.unlisted if record else None]))
        self.recut_ids = list_replaced_ids(each for each in revisions if each.recut)
        self.recut_parts = {part for each in revisions if each.recut for part in each.parts}
        """The blocks of ``recut_ids``: the rows that were replaced for a reviewer's cut."""

    def __bool__(self) -> bool:
        return bool(len(self.ids))

    def find_revisions(self, rows: pa.Table) -> NDArray[np.int32]:
        """For each of ``rows``, the number of the revision that has replaced its ``clip_id``, from 1; else 0."""
        if not self:
            return np.zeros(len(rows), np.int32)
        return np.asarray(self._numbers.take(self._index.find(rows["clip_id"])).fill_null(0), np.int32)

    def is_replaced(self, rows: pa.Table) -> NDArray[np.bool_]:
        """Which ``rows`` are replaced: of the ledger, or any table with its ``clip_id``, such as lanes and tracks."""
        return self.find_revisions(rows) > 0

    def drop_replaced(self, rows: pa.Table) -> pa.Table:
        """The ``rows`` that count."""
        return rows.filter(~found) if (found := self.is_replaced(rows)).any() else rows

    def read_samples(self, parts: Iterable[int] | None = None) -> pa.Table:
        """The replaced :data:`SAMPLE_SPANS_SCHEMA` of ``parts``, or of all, without times, and whether each was only ``recut``.

        Unlisted samples count as recut, because their footage is the same. Raises :class:`UserError` for damage.
        """
        found = self._read(["dataset", "source_key", "outcome"], parts)
        samples = pa.concat_tables(
            [SAMPLE_SPANS_SCHEMA.empty_table(), *(extract_sample_spans(rows, part) for part, rows in found)]
        )
        same_footage = pa.concat_arrays([self.recut_ids, self.unlisted_ids])
        return samples.append_column("recut", pc.is_in(samples["clip_id"], same_footage))

    def count_clips(self) -> int:
        """How many clips of the record's manifest are replaced. Raises :class:`UserError` for damage."""
        return sum(
            rows["of_clip"].null_count if "of_clip" in rows.column_names else len(rows)
            for _, rows in self._read(["of_clip"], None)
        )

    def _read(self, columns: list[str], parts: Iterable[int] | None) -> Iterable[tuple[int, pa.Table]]:
        if self:
            wanted = sorted(self._parts.intersection(list_committed_parts(self._root) if parts is None else parts))
            for part, rows in iter_ledger_fragments(self._root, ["clip_id", *columns], wanted):
                yield part, rows.filter(self.is_replaced(rows))

    @cached_property
    def _index(self) -> IdIndex:
        return IdIndex(self.ids)


@cacheable_read
def read_replaced(root: Path) -> ReplacedRows:
    """For a reader of all committed blocks. These include the blocks of an unfinished run, so its revision counts."""
    with suppress(UserError):  # a ledger can be read without its record
        return ReplacedRows(root, DatasetRecord.load(root).in_work(root))
    return ReplacedRows(root, None)
