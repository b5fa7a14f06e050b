"""Provide the table of samples: the rows of a dataset's ledger, joined with the columns of the files beside it.

The side tables add captions, people, near-duplicates and the values of measures. A *scope* says which samples a reader
gets, and the others are left out. The joins use only PyArrow.

A ledger row has a sample if its ``outcome`` is ``kept``. The dataset's record lists the tars only once the dataset is
complete.
"""

import difflib
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Literal, get_args

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.columns import JOIN_KEY_COLUMNS, PROMPT, ColumnGroup, SideTableCache
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS
from faceloom.shards.contents.presence import raise_if_files_lost
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions import left_out
from faceloom.shards.decisions.places import iter_ledger_fragments, list_committed_blocks
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN, NEWER_COLUMNS_SCHEMA, SAMPLE_SPAN_COLUMN
from faceloom.shards.side_tables.receipts import COLUMNS as RECEIPT_COLUMNS
from faceloom.shards.side_tables.receipts import Receipt, TakedownKeys

Scope = Literal["stored", "not_dropped", "training"]
"""Which samples a reader gets.

- ``stored``: all samples in the tars.
- ``not_dropped``: without those that reviewers have dropped, their worse copies, and those that were replaced by
  processing their entry again or removing it from the manifest.
- ``training``: also without worse copies and people who were not chosen.
"""
META_JSON_COLUMNS = ("caption", "caption_from", PROMPT, "person", "person_name")
"""The columns that a trainer gets in ``meta.json``."""
_BATCH_ROWS = 65_536
"""A batch is finished once it has at least this many ledger rows."""
_MAX_BATCH_BLOCKS = 512


class SampleTable:
    """Reads the samples of the dataset ``root`` with all their columns.

    It caches what it has read, so create a new object to see later changes. Creating and using it raises
    :class:`UserError` if a file is lost or damaged.

    Args:
        record: The dataset's record. By default it is loaded from ``root``.
        blocks: The blocks to read. By default, all that the record lists, or that an unfinished run has committed.
        reviewed: Whether the reviewers' drops and captions count.
        checks_files: Whether to look for lost files at once. Otherwise, a loss is noticed when the file is needed.

    Attributes:
        sources: The files beside the ledger, which are loaded on first use.
    """

    def __init__(
        self,
        root: Path,
        record: DatasetRecord | None = None,
        *,
        blocks: Sequence[int] | None = None,
        reviewed: bool = True,
        checks_files: bool = True,
    ) -> None:
        self.root = root
        self.record = record or DatasetRecord.load(root)
        if checks_files:
            raise_if_files_lost(root)
        if blocks is None:
            blocks = range(self.record.manifest.blocks) if self.record.complete else list_committed_blocks(root)
        self.sources = SideTableCache(root, self.record, blocks, reviewed)

    def read_left_out(self, scope: Scope = "training") -> pa.Table:
        """Return the stored samples that are not in ``scope``, with the columns of :data:`left_out.SCHEMA`."""
        if scope not in get_args(Scope):
            raise UserError(f"there is no scope {scope!r}; pass one of {', '.join(get_args(Scope))}")
        if scope == "stored":
            return left_out.SCHEMA.empty_table()
        return self.sources.left_out if scope == "training" else self.sources.barred

    def count(self, scope: Scope = "training") -> int:
        """Return the number of samples in ``scope``. For a complete dataset, the table must cover all blocks."""
        if not self.record.complete:
            return sum(map(len, self.iter_batches(["clip_id"], scope)))
        return sum(file.samples for file in self.record.shards) - len(self.read_left_out(scope))

    def describe_training_subset(self, among: pa.Array | pa.ChunkedArray | None = None) -> str | None:
        """Return a phrase that says how many samples training gets, and why not the others. Return None if it gets them
        all.

        Args:
            among: The ids of the samples to consider, or None for all stored samples.
        """
        left_out_rows = self.read_left_out()
        if among is not None:
            left_out_rows = left_out_rows.filter(pc.is_in(left_out_rows["clip_id"], among))
        if not len(left_out_rows):
            return None
        num_samples = self.count("stored") if among is None else len(among)
        return (
            f"training uses {num_samples - len(left_out_rows):,} of {pluralize(num_samples, 'sample', grouped=True)} "
            f"({left_out.summarise_reasons(left_out_rows)})"
        )

    @cached_property
    def corrected_meta_keys(self) -> tuple[str, ...]:
        """The keys of ``meta.json`` that may be outdated in the tars, because the manifest's labels were corrected since."""
        # Such a correction leaves the tars as they are, and is noted in the record's history. Without one, the result
        # is empty.
        return ("licence", "person_id", "may_show") * any(change.cause == "labels" for change in self.record.history)

    @cached_property
    def added_columns(self) -> dict[str, ColumnGroup]:
        """The columns that do not come straight from the ledger, each mapped to the group with which it is read."""
        group_by_column: dict[str, ColumnGroup] = {}

        # Each kind of file may add groups of columns. The ledger and earlier groups keep a name, unless the group has
        # `override`, as the columns that a user has added do.
        for group in (
            kind_group for kind in DATASET_FILE_KINDS if kind.columns for kind_group in kind.columns(self.sources)
        ):
            for field in group.fields:
                if group.override or (field.name not in group_by_column and field.name not in self._ledger_fields):
                    group_by_column[field.name] = group
        return group_by_column

    @cached_property
    def schema(self) -> pa.Schema:
        """The names and types of all columns: those of the ledger, and the added ones."""
        added_fields = {name: pa.schema(group.fields).field(name) for name, group in self.added_columns.items()}
        return pa.schema((self._ledger_fields | added_fields).values())

    def read(
        self,
        columns: Sequence[str] | None = None,
        scope: Scope | None = "training",
        blocks: Iterable[int] | None = None,
    ) -> pa.Table:
        """Return the samples in ``scope`` as one table, in the order of the tars. The arguments are those of
        :meth:`iter_batches`.
        """
        return pa.concat_tables([self._select(columns).empty_table(), *self.iter_batches(columns, scope, blocks)])

    def iter_batches(
        self,
        columns: Sequence[str] | None = None,
        scope: Scope | None = "training",
        blocks: Iterable[int] | None = None,
    ) -> Iterator[pa.Table]:
        """Yield the samples in ``scope``, in the order of the tars, in tables that each cover some whole blocks.

        Args:
            columns: The columns to return, or None for all.
            scope: Which samples to return. None gives every row of the ledger, including rejected videos.
            blocks: The blocks to read, or None for all of this table's.
        """
        schema = self._select(columns)
        left_out_ids = None if scope is None else self.read_left_out(scope)["clip_id"]

        # Besides the requested columns, read those by which the added columns are joined, and those by which the rows
        # of a takedown are recognised. `taken_down` is false if there was none.
        join_columns = JOIN_KEY_COLUMNS if self.added_columns.keys() & schema.names else ("clip_id", "outcome")
        key_columns = [*JOIN_KEY_COLUMNS, *RECEIPT_COLUMNS] if scope and self.taken_down else join_columns
        groups = {self.added_columns[name] for name in schema.names if name in self.added_columns}
        plain_columns = [name for name in schema.names if name not in self.added_columns]
        group_columns = [name for group in groups for name in group.ledger_columns]
        ledger_columns = list(dict.fromkeys([*key_columns, *plain_columns, *group_columns]))
        for rows in self.read_ledger(ledger_columns, self.sources.parts if blocks is None else blocks):
            if left_out_ids is not None:
                # Narrow the ids down to this batch first, so that no hash table of all left-out samples is built.
                batch_left_out_ids = left_out_ids.filter(pc.is_in(left_out_ids, rows["clip_id"]))
                rows = rows.filter(
                    pc.and_not(pc.equal(rows["outcome"], "kept"), pc.is_in(rows["clip_id"], batch_left_out_ids))
                )

                # Rows that a takedown has removed are present only if somebody has restored old files.
                rows = self.taken_down.without(rows)

            # Read each group of added columns once, then assemble the columns in the requested order.
            tables_by_group = {group: group.read(rows) for group in groups}
            arrays = [
                _get_column_or_nulls(
                    tables_by_group[self.added_columns[field.name]] if field.name in self.added_columns else rows, field
                )
                for field in schema
            ]
            yield pa.table(arrays, schema)

    def require_complete_measures(self, columns: Iterable[str]) -> None:
        """Raise :class:`UserError` if one of ``columns``, in any letter case, belongs to a measure that is unfinished
        or outdated.
        """
        names = set(map(str.lower, columns))

        # SQL also reads the blocks that an unfinished run has added, and only that run's record counts them.
        is_growing = len(self.sources.parts) > self.record.manifest.blocks
        record = self.record.in_work(self.root) if is_growing else self.record
        for measure in self.sources.measures:
            if names & {column.name.lower() for column in measure.columns} and (
                message := measure.explain_unusable(record, self.root)
            ):
                raise UserError(message)

    def _select(self, columns: Sequence[str] | None) -> pa.Schema:
        """Return the schema of ``columns``, or of all if None. Raise :class:`UserError` for a column that is not
        available.
        """
        if columns is None:
            return self.schema
        names = self.schema.names

        # The column may belong to a measure that is unfinished or outdated, which gives a more helpful error.
        for name in (name for name in columns if name not in names):
            self.require_complete_measures([name])
            suggestions = difflib.get_close_matches(name, names)
            raise UserError(
                f"{self.root} has no column {name!r}"
                + f"; did you mean {' or '.join(suggestions)}?" * bool(suggestions)
            )
        return pa.schema(map(self.schema.field, dict.fromkeys(columns)))

    @property
    def receipts(self) -> list[Receipt]:
        """The receipts of the dataset's takedowns."""
        return self.sources.receipts

    @cached_property
    def taken_down(self) -> TakedownKeys:
        """What takedowns keep out of the dataset."""
        return TakedownKeys.of(self.receipts)

    @cached_property
    def _ledger_fields(self) -> dict[str, pa.Field]:
        """The ledger's columns by name: those of its first block, those that a block may lack, and ``part``."""
        first_block_fields = (
            field for _, rows in iter_ledger_fragments(self.root, None, self.sources.parts[:1]) for field in rows.schema
        )
        fields: dict[str, pa.Field] = {}
        for field in (
            *first_block_fields,
            pa.field("clip_id", pa.string()),
            *NEWER_COLUMNS_SCHEMA,
            pa.field("part", pa.int32()),
        ):
            fields.setdefault(field.name, field.with_nullable(True))
        fields.pop(SAMPLE_SPAN_COLUMN, None)  # Readers get its values as `t0_s` and `t1_s`.
        return fields

    def read_ledger(self, columns: list[str], blocks: Iterable[int]) -> Iterator[pa.Table]:
        """Yield the ledger rows of ``blocks`` in batches of whole blocks, with an added column ``part``."""
        pending_fragments = []
        num_rows = 0
        for block, fragment in iter_ledger_fragments(self.root, columns, blocks):
            if MADE_BY_COLUMN in columns:
                versions = _get_column_or_nulls(fragment, NEWER_COLUMNS_SCHEMA.field(MADE_BY_COLUMN))
                fragment = with_columns(fragment, **{MADE_BY_COLUMN: versions.fill_null(self.record.begun_by)})
            pending_fragments.append(
                fragment.append_column("part", pa.repeat(pa.scalar(block, pa.int32()), len(fragment)))
            )
            num_rows += len(fragment)
            if num_rows >= _BATCH_ROWS or len(pending_fragments) == _MAX_BATCH_BLOCKS:
                yield pa.concat_tables(pending_fragments, promote_options="default").combine_chunks()
                pending_fragments = []
                num_rows = 0
        if num_rows:
            yield pa.concat_tables(pending_fragments, promote_options="default").combine_chunks()


def _get_column_or_nulls(rows: pa.Table, field: pa.Field) -> pa.ChunkedArray | pa.Array:
    """Return the column ``field`` of ``rows``, or a column of nulls if ``rows`` lacks it."""
    return rows[field.name] if field.name in rows.column_names else pa.nulls(len(rows), field.type)
