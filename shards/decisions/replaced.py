"""Identify the replaced rows of the ledger, which no longer count.

A row is replaced when a revision processes its manifest entry again under a new id, or when the entry is *unlisted*,
that is, removed from the manifest.

Replaced rows stay in their blocks, so that added layers and training runs remain valid. Their face tracks stay in
``people.parquet``, so that people keep their ids and names, and a takedown can find them. Code that counts or shows
rows or face tracks uses this module to leave them out.

The dataset's record lists the revisions, each with its ``replaced`` ids and, in ``parts``, their blocks.
"""

from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.arrow.id_index import IdIndex
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord, Revision
from faceloom.shards.decisions.places import (
    SAMPLE_SPANS_SCHEMA,
    extract_sample_spans,
    iter_ledger_fragments,
    list_committed_blocks,
)
from faceloom.storage.read_cache import cacheable_read


def list_replaced_ids(revisions: Iterable[Revision]) -> pa.Array:
    """Return the ids of the ledger rows that ``revisions`` have replaced."""
    return pa.array([row_id for revision in revisions for row_id in revision.replaced], pa.string())


def select_outdated(samples: pa.Table) -> pa.Table:
    """Return the replaced samples whose source may show something else now, as opposed to those that were only retrimmed.

    A retrimmed sample is outdated too if its source has changed after the trim. That is assumed if the same source has a
    sample in the same or a later block that was replaced for another reason than a trim.

    Args:
        samples: The result of :meth:`ReplacedRows.read_samples`.
    """
    if "recut" not in samples.column_names or not pc.any(samples["recut"]).as_py():
        return samples

    # The samples are in the order of their blocks, so the mapping ends up with each source's last block that was not
    # merely retrimmed.
    rows = samples.select(["dataset", "source_key", "part", "recut"]).to_pylist()
    last_changed_block = {(row["dataset"], row["source_key"]): row["part"] for row in rows if not row["recut"]}
    return samples.filter(
        [row["part"] <= last_changed_block.get((row["dataset"], row["source_key"]), -1) for row in rows]
    )


def list_retrimmed_ids(samples: pa.Table) -> set[str]:
    """Return the ids of the replaced samples whose footage is unchanged, given the result of
    :meth:`ReplacedRows.read_samples`.
    """
    return set(samples["clip_id"].to_pylist()) - set(select_outdated(samples)["clip_id"].to_pylist())


class ReplacedRows:
    """The replaced ledger rows of a dataset, according to its record. It is false if there are none, and then reads no file.

    Args:
        record: The dataset's record, or None for an object without replaced rows.

    Attributes:
        ids: The ids of all replaced rows.
        restored: The ids of rows that were replaced because their video was overwritten, but count again at the user's
            request. They are not in ``ids``, unless they are unlisted.
        unlisted_ids: The ids of the rows whose entries were removed from the manifest.
        retrimmed_ids: The ids of the rows that were replaced for a reviewer's trim.
    """

    def __init__(self, root: Path, record: DatasetRecord | None) -> None:
        self._root = root

        # `replacements` has the revisions without their restored rows, followed by one entry for the unlisted rows.
        revisions = record.replacements if record else ()
        self._blocks = {block for revision in revisions for block in revision.parts}
        self._revision_numbers = pa.array(
            [number for number, revision in enumerate(revisions, 1) for _ in revision.replaced], pa.int32()
        )
        self.ids = list_replaced_ids(revisions)
        self.restored = frozenset(record.restored if record else ())
        self.unlisted_ids = list_replaced_ids(filter(None, [record.unlisted if record else None]))
        self.retrimmed_ids = list_replaced_ids(revision for revision in revisions if revision.recut)
        self.retrimmed_blocks = {block for revision in revisions if revision.recut for block in revision.parts}
        """The blocks that hold the rows of ``retrimmed_ids``."""

    def __bool__(self) -> bool:
        return bool(len(self.ids))

    def find_revisions(self, rows: pa.Table) -> NDArray[np.int32]:
        """Return for each row the number of the revision that replaced its ``clip_id``, counted from 1, or 0 if none did.

        Unlisted rows have the number after that of the last revision.
        """
        if not self:
            return np.zeros(len(rows), np.int32)
        return np.asarray(self._revision_numbers.take(self._index.find(rows["clip_id"])).fill_null(0), np.int32)

    def is_replaced(self, rows: pa.Table) -> NDArray[np.bool_]:
        """Return a mask of the replaced rows in any table with the ledger's ``clip_id``, such as the ledger itself or
        its face tracks.
        """
        return self.find_revisions(rows) > 0

    def drop_replaced(self, rows: pa.Table) -> pa.Table:
        """Return ``rows`` without those whose ``clip_id`` is replaced."""
        return rows.filter(~is_replaced) if (is_replaced := self.is_replaced(rows)).any() else rows

    def read_samples(self, blocks: Iterable[int] | None = None) -> pa.Table:
        """Return the replaced samples in ``blocks``, or in all blocks, as rows of :data:`SAMPLE_SPANS_SCHEMA` without
        times or faces.

        The added column ``recut`` says whether a sample was only retrimmed. Unlisted samples count as retrimmed,
        because their footage is the same.

        Raises:
            UserError: If the ledger is damaged.
        """
        fragments = self._iter_replaced_rows(["dataset", "source_key", "outcome"], blocks)
        samples = pa.concat_tables(
            [SAMPLE_SPANS_SCHEMA.empty_table(), *(extract_sample_spans(rows, block) for block, rows in fragments)]
        )
        same_footage_ids = pa.concat_arrays([self.retrimmed_ids, self.unlisted_ids])
        return samples.append_column("recut", pc.is_in(samples["clip_id"], same_footage_ids))

    def count_clips(self) -> int:
        """Return how many manifest entries are replaced, not counting their additional samples. Raise
        :class:`UserError` if the ledger is damaged.
        """
        # `of_clip` is null in a manifest entry's own row, and holds the entry's id in the rows of its additional samples.
        return sum(
            rows["of_clip"].null_count if "of_clip" in rows.column_names else len(rows)
            for _, rows in self._iter_replaced_rows(["of_clip"], None)
        )

    def _iter_replaced_rows(self, columns: list[str], blocks: Iterable[int] | None) -> Iterable[tuple[int, pa.Table]]:
        """Yield the number and the replaced rows, with ``clip_id`` and ``columns``, of each affected block among
        ``blocks`` or all.
        """
        if self:
            selected_blocks = sorted(
                self._blocks.intersection(list_committed_blocks(self._root) if blocks is None else blocks)
            )
            for block, rows in iter_ledger_fragments(self._root, ["clip_id", *columns], selected_blocks):
                yield block, rows.filter(self.is_replaced(rows))

    @cached_property
    def _index(self) -> IdIndex:
        """The index that finds an id's position in ``ids``."""
        return IdIndex(self.ids)


@cacheable_read
def read_replaced(root: Path) -> ReplacedRows:
    """Return the replaced rows of the dataset ``root``, for a reader of all committed blocks.

    These include the blocks of an unfinished run, so that run's revision counts too. If the dataset's record cannot be
    read, no row counts as replaced.
    """
    with suppress(UserError):  # A ledger can be read without the dataset's record.
        return ReplacedRows(root, DatasetRecord.load(root).in_work(root))
    return ReplacedRows(root, None)
