"""The one table of samples: the ledger's rows, joined with everything that lies beside them. It needs only PyArrow."""

import difflib
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Literal, get_args

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._contents.columns import JOIN_KEY_COLUMNS, PROMPT, ColumnGroup, SideTableCache
from faceloom.shards._contents.kinds import DATASET_FILE_KINDS
from faceloom.shards._contents.presence import raise_if_files_lost
from faceloom.shards._decisions import left_out
from faceloom.shards._decisions.places import iter_ledger_fragments, list_committed_parts
from faceloom.shards._format.ledger_columns import NEWER_COLUMNS_SCHEMA
from faceloom.shards._side_tables import receipts
from faceloom.shards.dataset import DatasetRecord

Scope = Literal["stored", "not_dropped", "training"]
"""All samples in the tars; without dropped and replaced ones; also without worse copies and people who were not chosen."""
META_JSON_COLUMNS = ("caption", "caption_from", PROMPT, "person", "person_name")
"""The columns that a trainer gets in ``meta.json``."""
_BATCH_ROWS = 65_536
_BATCH_PARTS = 512


class SampleTable:
    """The samples of the dataset ``root``. It remembers what it has read, so make a new one to see later changes.

    ``parts`` are by default all that ``record`` lists, or that an unfinished run has committed. Unless it is ``reviewed``,
    drops and captions of reviewers do not count. Everything here raises :class:`UserError` if a file is lost or damaged.
    """

    def __init__(
        self,
        root: Path,
        record: DatasetRecord | None = None,
        *,
        parts: Sequence[int] | None = None,
        reviewed: bool = True,
    ) -> None:
        self.root = root
        self.record = record or DatasetRecord.load(root)
        raise_if_files_lost(root)
        if parts is None:
            parts = range(self.record.manifest.blocks) if self.record.complete else list_committed_parts(root)
        self.sources = SideTableCache(root, self.record, parts, reviewed)

    def read_left_out(self, scope: Scope = "training") -> pa.Table:
        """The stored samples that are not in ``scope``, with the columns of :data:`left_out.SCHEMA`."""
        if scope not in get_args(Scope):
            raise UserError(f"there is no scope {scope!r}; give one of {', '.join(get_args(Scope))}")
        if scope == "stored":
            return left_out.SCHEMA.empty_table()
        return self.sources.left_out if scope == "training" else self.sources.barred

    def count(self, scope: Scope = "training") -> int:
        """The number of samples in ``scope``."""
        if not self.record.complete:
            return sum(map(len, self.iter_batches(["clip_id"], scope)))
        return sum(file.samples for file in self.record.shards) - len(self.read_left_out(scope))

    def describe_training_subset(self, among: pa.Array | pa.ChunkedArray | None = None) -> str | None:
        """How many of the samples ``among``, or of all stored ones, training gets; None if it gets them all."""
        lacking = self.read_left_out()
        if among is not None:
            lacking = lacking.filter(pc.is_in(lacking["clip_id"], among))
        if not len(lacking):
            return None
        samples = self.count("stored") if among is None else len(among)
        return (
            f"training gets {samples - len(lacking):,} of {pluralize(samples, 'sample', grouped=True)} "
            f"({left_out.summarise_reasons(lacking)})"
        )

    @cached_property
    def corrected_meta_keys(self) -> tuple[str, ...]:
        """The keys of ``meta.json`` that a list has perhaps corrected since the tars were written."""
        return ("licence", "person_id", "may_show") * any(each.cause == "labels" for each in self.record.history)

    @cached_property
    def added_columns(self) -> dict[str, ColumnGroup]:
        """The columns that do not come from the ledger, by name."""
        found: dict[str, ColumnGroup] = {}
        for columns in (each for kind in DATASET_FILE_KINDS if kind.columns for each in kind.columns(self.sources)):
            for field in columns.fields:
                if columns.override or (field.name not in found and field.name not in self._ledger_fields):
                    found[field.name] = columns
        return found

    @cached_property
    def schema(self) -> pa.Schema:
        """All columns."""
        added = {name: pa.schema(columns.fields).field(name) for name, columns in self.added_columns.items()}
        return pa.schema((self._ledger_fields | added).values())

    def read(
        self, columns: Sequence[str] | None = None, scope: Scope | None = "training", parts: Iterable[int] | None = None
    ) -> pa.Table:
        """All :meth:`iter_batches` in one table."""
        return pa.concat_tables([self._select(columns).empty_table(), *self.iter_batches(columns, scope, parts)])

    def iter_batches(
        self, columns: Sequence[str] | None = None, scope: Scope | None = "training", parts: Iterable[int] | None = None
    ) -> Iterator[pa.Table]:
        """The samples in ``scope``, in the order of the tars, some whole parts at a time.

        The scope None has every row of the ledger, rejected clips too.
        """
        schema = self._select(columns)
        unwanted = None if scope is None else self.read_left_out(scope)["clip_id"]
        joining = JOIN_KEY_COLUMNS if self.added_columns.keys() & schema.names else ("clip_id", "outcome")
        keys = [*JOIN_KEY_COLUMNS, *receipts.COLUMNS] if scope and self._taken_down else joining
        stored = list(dict.fromkeys([*keys, *(name for name in schema.names if name not in self.added_columns)]))
        for rows in self._read_ledger(stored, self.sources.parts if parts is None else parts):
            if unwanted is not None:
                here = unwanted.filter(pc.is_in(unwanted, rows["clip_id"]))
                rows = rows.filter(pc.and_not(pc.equal(rows["outcome"], "kept"), pc.is_in(rows["clip_id"], here)))
                rows = self._taken_down.without(rows)  # they are there only if somebody has put files back
            joined = {
                each: each.read(rows)
                for each in {self.added_columns[name] for name in schema.names if name in self.added_columns}
            }
            cells = [
                _column(joined[self.added_columns[each.name]] if each.name in self.added_columns else rows, each)
                for each in schema
            ]
            yield pa.table(cells, schema)

    def require_complete_measures(self, columns: Iterable[str]) -> None:
        """Raise :class:`UserError` if a measure still lacks values of one of ``columns``, in any letter case."""
        names = set(map(str.lower, columns))
        for measure in self.sources.measures:
            if names & {column.name.lower() for column in measure.columns} and (
                why := measure.explain_unusable(self.record)
            ):
                raise UserError(why)

    def _select(self, columns: Sequence[str] | None) -> pa.Schema:
        if columns is None:
            return self.schema
        names = self.schema.names
        for name in (name for name in columns if name not in names):
            self.require_complete_measures([name])
            near = difflib.get_close_matches(name, names)
            raise UserError(f"{self.root} has no column {name!r}" + f"; did you mean {' or '.join(near)}?" * bool(near))
        return pa.schema(map(self.schema.field, dict.fromkeys(columns)))

    @cached_property
    def _taken_down(self) -> receipts.KeptOut:
        return receipts.kept_out(self.root)

    @cached_property
    def _ledger_fields(self) -> dict[str, pa.Field]:
        first = (
            field for _, rows in iter_ledger_fragments(self.root, None, self.sources.parts[:1]) for field in rows.schema
        )
        fields: dict[str, pa.Field] = {}
        for field in (*first, pa.field("clip_id", pa.string()), *NEWER_COLUMNS_SCHEMA, pa.field("part", pa.int32())):
            fields.setdefault(field.name, field.with_nullable(True))
        return fields

    def _read_ledger(self, columns: list[str], parts: Iterable[int]) -> Iterator[pa.Table]:
        held = []
        rows = 0
        for part, fragment in iter_ledger_fragments(self.root, columns, parts):
            held.append(fragment.append_column("part", pa.repeat(pa.scalar(part, pa.int32()), len(fragment))))
            rows += len(fragment)
            if rows >= _BATCH_ROWS or len(held) == _BATCH_PARTS:
                yield pa.concat_tables(held, promote_options="default").combine_chunks()
                held = []
                rows = 0
        if rows:
            yield pa.concat_tables(held, promote_options="default").combine_chunks()


def _column(rows: pa.Table, field: pa.Field) -> pa.ChunkedArray | pa.Array:
    return rows[field.name] if field.name in rows.column_names else pa.nulls(len(rows), field.type)
