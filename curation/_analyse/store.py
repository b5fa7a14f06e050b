"""The stored analysis of one clip: results that cost decoding or a network, each under a hash of all that it depends on.

So nothing ever has to be declared stale. Another source, setting or model gives another key, which is simply not there.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, is_dataclass
from typing import Any, Generic, TypeVar

import numpy as np
import pyarrow as pa

from faceloom import revisions
from faceloom.curation._analyse.packing import PACKED_ARRAY_TYPE, pack_array, unpack_array
from faceloom.shards._side_tables.analysis import ClipTables

T = TypeVar("T")
Row = Mapping[str, Any]
"""A row by column. A list of numbers is a flat array."""


class NotAnalysed(Exception):
    """A result is not stored, and there is no footage to compute it from."""


@dataclass(frozen=True)
class AnalysisTable(Generic[T]):
    """One kind of result, and its ``columns`` besides ``clip_id`` and ``key``. ``decode`` undoes ``encode`` to the last bit.

    Raise the ``revision`` if the same inputs give another result, or if the columns change.
    A compact store keeps what ``round`` makes of a result, and packs the arrays of the ``packed`` columns along these axes.
    """

    name: str
    revision: int
    columns: Mapping[str, pa.DataType]
    encode: Callable[[T], Row]
    decode: Callable[[Row], T]
    packed: Mapping[str, Sequence[int]] = field(default_factory=dict)
    round: Callable[[T], T] | None = None

    @property
    def schema(self) -> pa.Schema:
        """With its revision, for those who read the files."""
        return self._describe(self.columns)

    @property
    def compact_schema(self) -> pa.Schema:
        """The same in a compact store."""
        return self._describe({**self.columns, **dict.fromkeys(self.packed, PACKED_ARRAY_TYPE)})

    def _describe(self, columns: Mapping[str, pa.DataType]) -> pa.Schema:
        return pa.schema({"clip_id": pa.string(), "key": pa.string(), **columns}, {"revision": str(self.revision)})


class AnalysisStore:
    """Gives the results for the clip ``clip_id`` that an ``earlier`` build has stored, and notes all that are asked for.

    ``source`` identifies the bytes of the clip's file; without it, the store is off, and only computes. Without ``footage``,
    it computes nothing. It is ``compact`` if the earlier one was; set that before asking for anything.
    """

    def __init__(
        self, clip_id: str, source: str | None = None, earlier: ClipTables | None = None, *, footage: bool = True
    ) -> None:
        self.source = source
        self.footage = footage
        self.reused = self.computed = 0
        self._clip_id = clip_id
        self._earlier = earlier or {}
        self.compact = any(map(_is_packed, self._earlier.values()))
        self._places = {
            (name, key): at for name, table in self._earlier.items() for at, key in enumerate(table["key"].to_pylist())
        }
        self._noted: dict[str, dict[str, pa.Table]] = {}
        self._decoded: dict[str, list[Any]] = {}

    def get(
        self,
        table: AnalysisTable[T],
        inputs: object,
        compute: Callable[[], T],
        usable: Callable[[T], bool] = lambda _: True,
    ) -> T:
        """The result for ``inputs``, which :func:`hash_inputs` must take: the stored one if it is ``usable``, else a new one.

        Raises :class:`NotAnalysed`, and whatever ``compute`` raises.
        """
        if self.source is None:
            return self.record_result(table, inputs, compute())
        key = self._key(table, inputs, self.compact)
        row = self._noted.get(table.name, {}).get(key)
        if row is None:
            row = self._find_earlier(table, inputs, key)
        if row is not None and usable(result := table.decode(_cells(row))):
            self.reused += key not in self._noted.setdefault(table.name, {})
            self._noted[table.name][key] = row
            return result
        if not self.footage:
            raise NotAnalysed(table.name)
        self.computed += 1
        return self.record_result(table, inputs, compute())

    def record_result(self, table: AnalysisTable[T], inputs: object, result: T) -> T:
        """Store a ``result`` that costs little with the footage at hand, for those who have none. Returns it as stored."""
        result = self._round(table, result)
        if self.source is not None:
            key = self._key(table, inputs, self.compact)
            self._noted.setdefault(table.name, {})[key] = self._encode(table, key, result)
        return result

    def peek(self, table: AnalysisTable[T], inputs: object) -> T | None:
        """The earlier build's result for ``inputs``, if it has one. It is not noted."""
        row = self._find_earlier(table, inputs, self._key(table, inputs, self.compact))
        return None if row is None else table.decode(_cells(row))

    def list_earlier_results(self, table: AnalysisTable[T]) -> list[T]:
        """All results of one kind that the earlier build has stored, whatever their inputs were."""
        if table.name not in self._decoded:
            self._decoded[table.name] = [*iter_stored_results(self._earlier, table)]
        return self._decoded[table.name]

    def clear(self) -> None:
        """Drop all results, also the earlier build's: they came from other pixels than the source gives now."""
        self._earlier = {}
        self._places = {}
        self._noted = {}
        self._decoded = {}
        self.reused = self.computed = 0

    def to_tables(self) -> dict[str, pa.Table]:
        """All that was asked for, in that order."""
        return {name: pa.concat_tables(rows.values()).combine_chunks() for name, rows in self._noted.items()}

    def _find_earlier(self, table: AnalysisTable[Any], inputs: object, key: str) -> pa.Table | None:
        """The earlier build's row, as this store would write it. An exact result can be rounded, but not the reverse."""
        at = self._places.get((table.name, key))
        if at is None and self.compact and table.round:
            at = self._places.get((table.name, self._key(table, inputs, compact=False)))
        if at is None:
            return None
        row = self._earlier[table.name].slice(at, 1)
        if table.packed and _is_packed(row) != self.compact:
            return self._encode(table, key, self._round(table, table.decode(_cells(row))))
        # Parquet renames the items of lists, which would show in the bytes of the new file.
        return pa.table(row.columns, schema=table.compact_schema if self.compact else table.schema)

    def _round(self, table: AnalysisTable[T], result: T) -> T:
        return table.round(result) if self.compact and table.round else result

    def _encode(self, table: AnalysisTable[T], key: str, result: T) -> pa.Table:
        cells = {"clip_id": self._clip_id, "key": key, **table.encode(result)}
        schema = table.schema
        if self.compact:
            cells |= {name: pack_array(cells[name], axes) for name, axes in table.packed.items()}
            schema = table.compact_schema
        return pa.table([_column(cells[each.name], each.type) for each in schema], schema=schema)

    def _key(self, table: AnalysisTable[Any], inputs: object, compact: bool) -> str:
        inputs = ["rounded", inputs] if compact and table.round else inputs
        return hash_inputs([table.name, table.revision, revisions.VIDEO, revisions.LANDMARKS, self.source, inputs])


def iter_stored_results(tables: ClipTables, table: AnalysisTable[T]) -> Iterator[T]:
    """The results in one of a clip's ``tables``; none if it has another revision."""
    rows = tables.get(table.name)
    if rows is not None and (rows.schema.metadata or {}).get(b"revision") == str(table.revision).encode():
        yield from (table.decode(_cells(rows.slice(at, 1))) for at in range(len(rows)))


def read_cell(cell: pa.Scalar) -> Any:
    """A cell of a table. Numbers in a list, packed or not, become a flat array."""
    if cell.type == PACKED_ARRAY_TYPE:
        return unpack_array(cell.as_py()).ravel()
    if cell.is_valid and pa.types.is_list(cell.type) and pa.types.is_primitive(cell.type.value_type):
        return cell.values.to_numpy(zero_copy_only=False)
    return cell.as_py()


def hash_inputs(inputs: object) -> str:
    """32 hex digits that stand for JSON values, arrays and dataclasses of those."""
    return hashlib.sha256(json.dumps(inputs, sort_keys=True, default=_plain).encode()).hexdigest()[:32]


def _plain(value: Any) -> Any:
    if isinstance(value, np.ndarray):
        return [value.dtype.str, value.shape, hashlib.sha256(np.ascontiguousarray(value).data).hexdigest()]
    if isinstance(value, np.generic):
        return value.item()
    if is_dataclass(value):
        return vars(value)
    raise TypeError(f"a {type(value).__name__} cannot be part of a key")


def _column(value: Any, kind: pa.DataType) -> pa.Array:
    if isinstance(value, np.ndarray):  # much faster than number by number
        return pa.ListArray.from_arrays([0, value.size], pa.array(value.ravel(), kind.value_type), kind)
    return pa.array([value], kind)


def _is_packed(rows: pa.Table) -> bool:
    return PACKED_ARRAY_TYPE in rows.schema.types


def _cells(row: pa.Table) -> Row:
    return {name: read_cell(row[name][0]) for name in row.column_names}
