"""Cache the analysis results of one video that cost decoding or a model, so that later builds can reuse them.

Each result is stored under a hash of its inputs. Another source file, setting or model gives another key, which is
simply not there. The keys do not say how the frames were repaired, so the caller clears the store when it finds that
they are damaged or need other deinterlacing.

The store is *compact*: to save space, it rounds some results, and compresses their large arrays with
:func:`pack_array`. A stored table may also hold exact results in plain lists. These are rounded and compressed when a build
reuses them, and are served as they are to a reader without the footage.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, is_dataclass
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom import revisions
from faceloom.curation.analysis.store.packing import PACKED_ARRAY_TYPE, pack_array, unpack_array
from faceloom.record_types import Row
from faceloom.shards.side_tables.analysis import VideoTables


class NotAnalysed(Exception):
    """A result is not stored, and there is no footage to compute it from."""


@dataclass(frozen=True)
class AnalysisTable[T]:
    """The definition of one kind of analysis result, and of the table that stores it.

    Attributes:
        revision: Increase this when the same inputs give another result, or when the columns change.
        columns: The columns besides ``clip_id`` and ``key``.
        encode: Converts a result to a row.
        decode: Converts a row back to the result, bit for bit.
        packed: The array columns that are stored compressed, each with the axes along which its values are similar.
        round: Rounds a result before the store saves and returns it. None if it is kept exact.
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
        """The Arrow schema of the table with plain lists. Its metadata holds the revision, for those who read the files."""
        return self._describe(self.columns)

    @property
    def compact_schema(self) -> pa.Schema:
        """The Arrow schema of the table as it is saved, where the ``packed`` columns hold compressed arrays."""
        return self._describe({**self.columns, **dict.fromkeys(self.packed, PACKED_ARRAY_TYPE)})

    def _describe(self, columns: Mapping[str, pa.DataType]) -> pa.Schema:
        """Return a schema with ``clip_id``, ``key`` and these columns, and with the revision in its metadata."""
        return pa.schema({"clip_id": pa.string(), "key": pa.string(), **columns}, {"revision": str(self.revision)})


class AnalysisStore:
    """The cache of one video's analysis.

    It serves the results of an earlier build, and collects those to save with this one.

    Args:
        source: Identifies the bytes of the video's file. If it is None, caching is off and every result is computed.
        earlier: The tables that an earlier build stored for this video.
        footage: Whether the video is available. If not, a missing result raises :class:`NotAnalysed`, unless caching is
            off.

    Attributes:
        is_compact: Whether results are rounded and compressed.
        num_reused: The number of results that :meth:`get` and :meth:`adopt` took from the earlier build.
        num_computed: The number of results that :meth:`get` had to compute while caching was on.
    """

    def __init__(
        self, clip_id: str, source: str | None = None, earlier: VideoTables | None = None, *, footage: bool = True
    ) -> None:
        self.source = source
        self.footage = footage
        self.num_reused = self.num_computed = 0
        self._clip_id = clip_id
        self._earlier = earlier or {}
        # The key of a measure's result includes a hash of the tracked landmarks, so rounding them would change that
        # key. Without the footage, the result could not be computed again, so an analysis that was saved exact is then
        # read exact too.
        self.is_compact = footage or any(map(_is_packed, self._earlier.values()))
        self._earlier_row_indices = {
            (name, key): row_index
            for name, table in self._earlier.items()
            for row_index, key in enumerate(table["key"].to_pylist())
        }
        self._recorded_rows: dict[str, dict[str, pa.Table]] = {}
        """The rows to save with this build, by table name and key."""
        self._spare_rows: dict[str, dict[str, pa.Table]] = {}
        """Further rows that :meth:`get` may serve. See :meth:`hold_back`."""
        self._decoded_earlier: dict[str, list[Any]] = {}
        self._adopted: dict[str, list[Any]] = {}

    def get[T](
        self,
        table: AnalysisTable[T],
        inputs: object,
        compute: Callable[[], T],
        usable: Callable[[T], bool] = lambda _: True,
    ) -> T:
        """Return the cached result for ``inputs``, or compute it. Either way, record it for saving.

        Args:
            inputs: Everything that the result depends on besides the source, in a form that :func:`hash_inputs` accepts.
            compute: Computes the result. Its errors are passed on.
            usable: Says whether a cached result may be used. If not, it is computed again.

        Raises:
            NotAnalysed: If caching is on and the result must be computed, but there is no footage.
        """
        if self.source is None:
            return self.record_result(table, inputs, compute())
        key = self._compute_key(table, inputs, self.is_compact)
        row = self._recorded_rows.get(table.name, {}).get(key, self._spare_rows.get(table.name, {}).get(key))
        is_first_request = row is None
        if is_first_request:
            row = self._find_earlier(table, inputs, key)
        if row is not None and usable(result := table.decode(_read_row(row))):
            # Count a result as reused only at its first request, and not at all if this build computed it.
            self.num_reused += is_first_request
            self._recorded_rows.setdefault(table.name, {})[key] = row
            return result
        if not self.footage:
            raise NotAnalysed(table.name)
        self.num_computed += 1
        return self.record_result(table, inputs, compute())

    @contextmanager
    def hold_back(self) -> Iterator[None]:
        """Cache the results of the block, but save only those that are requested again after it.

        Work that is done in advance then leaves no trace in the saved tables.
        """
        self._recorded_rows, self._spare_rows = self._spare_rows, self._recorded_rows
        try:
            yield
        finally:
            self._recorded_rows, self._spare_rows = self._spare_rows, self._recorded_rows

    def record_result[T](self, table: AnalysisTable[T], inputs: object, result: T) -> T:
        """Record a result for saving, and return it as it is stored, which may be rounded.

        Call this directly for a result that is cheap to get from the footage, but that a reader without footage needs.
        """
        result = self._round_result(table, result)
        if self.source is not None:
            key = self._compute_key(table, inputs, self.is_compact)
            self._recorded_rows.setdefault(table.name, {})[key] = self._encode_row(table, key, result)
        return result

    def _round_result[T](self, table: AnalysisTable[T], result: T) -> T:
        """Round ``result`` if this store is compact and the table defines a rounding."""
        return table.round(result) if self.is_compact and table.round else result

    def peek[T](self, table: AnalysisTable[T], inputs: object) -> T | None:
        """Return the earlier build's result for ``inputs``, or None. The result is not recorded for saving."""
        row = self._find_earlier(table, inputs, self._compute_key(table, inputs, self.is_compact))
        return None if row is None else table.decode(_read_row(row))

    def adopt[T](
        self, table: AnalysisTable[T], inputs: object, former_inputs: object, convert: Callable[[T], T] | None = None
    ) -> None:
        """Record a result that the earlier build stored under a former key, so that :meth:`get` finds it for ``inputs``.

        Nothing happens if there is no such result, or if there already is one for ``inputs``.

        Args:
            former_inputs: The inputs under which the result was stored.
            convert: Brings the result up to date without the footage. By default, it is taken as it is.
        """
        key = self._compute_key(table, inputs, self.is_compact)
        if key in self._recorded_rows.get(table.name, {}) or (table.name, key) in self._earlier_row_indices:
            return
        if (result := self.peek(table, former_inputs)) is not None:
            self.record_result(table, inputs, convert(result) if convert else result)
            self._adopted.setdefault(table.name, []).append(result)
            self.num_reused += 1

    def list_adopted_results[T](self, table: AnalysisTable[T]) -> list[T]:
        """Return the results of one kind that :meth:`adopt` has taken so far, as they were before their conversion."""
        return self._adopted.get(table.name, [])

    def list_earlier_results[T](self, table: AnalysisTable[T]) -> list[T]:
        """Return all results of one kind that the earlier build has stored, whatever their inputs were."""
        if table.name not in self._decoded_earlier:
            self._decoded_earlier[table.name] = [*iter_stored_results(self._earlier, table)]
        return self._decoded_earlier[table.name]

    def clear(self) -> None:
        """Drop all results, including the earlier build's.

        Call this if they came from other pixels than the source gives now.
        """
        self._earlier = {}
        self._earlier_row_indices = {}
        self._recorded_rows = {}
        self._spare_rows = {}
        self._decoded_earlier = {}
        self._adopted = {}
        self.num_reused = self.num_computed = 0

    def to_tables(self) -> dict[str, pa.Table]:
        """Return the recorded results as one Arrow table per kind, with the rows in the order of their first use."""
        return {name: pa.concat_tables(rows.values()).combine_chunks() for name, rows in self._recorded_rows.items()}

    def _find_earlier(self, table: AnalysisTable[Any], inputs: object, key: str) -> pa.Table | None:
        """Return the earlier build's row in the format of this store, or None if it has none."""
        row_index = self._earlier_row_indices.get((table.name, key))
        if row_index is None and self.is_compact and table.round:
            row_index = self._earlier_row_indices.get((table.name, self._compute_key(table, inputs, compact=False)))
        if row_index is None:
            return None
        row = self._earlier[table.name].slice(row_index, 1)

        # The earlier build wrote exact results in plain lists, so round and compress the row.
        if table.packed and self.is_compact and not _is_packed(row):
            return self._encode_row(table, key, self._round_result(table, table.decode(_read_row(row))))
        # Apply the schema again, because Parquet renames the items of lists, which would change the new file's bytes.
        return pa.table(row.columns, schema=table.compact_schema if self.is_compact else table.schema)

    def _encode_row[T](self, table: AnalysisTable[T], key: str, result: T) -> pa.Table:
        """Convert a result to an Arrow table with one row, with its large arrays compressed if this store is compact."""
        cells = {"clip_id": self._clip_id, "key": key, **table.encode(result)}
        schema = table.schema
        if self.is_compact:
            cells |= {name: pack_array(cells[name], axes) for name, axes in table.packed.items()}
            schema = table.compact_schema
        return pa.table([_make_column(cells[column.name], column.type) for column in schema], schema=schema)

    def _compute_key(self, table: AnalysisTable[Any], inputs: object, compact: bool) -> str:
        """Hash the inputs together with the table, the source and the code revisions.

        Rounded results get keys of their own.
        """
        inputs = ["rounded", inputs] if compact and table.round else inputs
        return hash_inputs([table.name, table.revision, revisions.VIDEO, revisions.LANDMARKS, self.source, inputs])


def iter_stored_results[T](tables: VideoTables, table: AnalysisTable[T]) -> Iterator[T]:
    """Yield the decoded results of one kind from a video's stored tables. Yield nothing if they have another revision."""
    rows = tables.get(table.name)
    if rows is not None and (rows.schema.metadata or {}).get(b"revision") == str(table.revision).encode():
        yield from (table.decode(_read_row(rows.slice(row_index, 1))) for row_index in range(len(rows)))


def read_cell(cell: pa.Scalar) -> Any:
    """Convert a table cell to a Python value. A list of numbers, whether packed or not, becomes a flat array."""
    if cell.type == PACKED_ARRAY_TYPE:
        return unpack_array(cell.as_py()).ravel()
    if cell.is_valid and pa.types.is_list(cell.type) and pa.types.is_primitive(cell.type.value_type):
        return cell.values.to_numpy(zero_copy_only=False)
    return cell.as_py()


def hash_inputs(inputs: object) -> str:
    """Return a hash of 32 hex digits for any nesting of JSON values, NumPy arrays and dataclasses."""
    return hashlib.sha256(json.dumps(inputs, sort_keys=True, default=_to_json_value).encode()).hexdigest()[:32]


def _to_json_value(value: Any) -> Any:
    """Convert a NumPy value or a dataclass for :func:`json.dumps`. An array is represented by its dtype, shape and hash."""
    if isinstance(value, np.ndarray):
        return [value.dtype.str, value.shape, hashlib.sha256(np.ascontiguousarray(value).data).hexdigest()]
    if isinstance(value, np.generic):
        return value.item()
    if is_dataclass(value):
        return vars(value)
    raise TypeError(f"a {type(value).__name__} cannot be part of a key")


def _make_column(value: Any, arrow_type: pa.DataType) -> pa.Array:
    """Return an Arrow array with ``value`` as its only element. A NumPy array becomes a flat list."""
    if isinstance(value, np.ndarray):  # This is much faster than converting number by number.
        return pa.ListArray.from_arrays([0, value.size], pa.array(value.ravel(), arrow_type.value_type), arrow_type)
    return pa.array([value], arrow_type)


def _is_packed(rows: pa.Table) -> bool:
    """Return whether a table has a column of compressed arrays."""
    return PACKED_ARRAY_TYPE in rows.schema.types


def _read_row(row: pa.Table) -> Row:
    """Convert an Arrow table with one row to Python values, keyed by column."""
    return {name: read_cell(row[name][0]) for name in row.column_names}
