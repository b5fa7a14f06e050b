"""The table of the samples in an export's shards, for ``samples()`` and ``where=``."""

import json
from collections.abc import Iterator, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._opening.packages import explain_missing_package
from faceloom.errors import UserError
from faceloom.shards._contents.columns import _look_up_rows
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.build_folder import DATASET_FOLDER
from faceloom.shards._format.clip_shards import ClipShape, ClipShard, ClipShardList
from faceloom.shards._format.finding import is_build
from faceloom.shards._reading.ranges import map_ahead
from faceloom.shards._side_tables.measures import mentions_columns
from faceloom.shards.index import read_field, read_index
from faceloom.storage._whole_files import read_bytes

_SHAPE = ("frames", "height", "width")
_ORDER = (*_SHAPE, "shard", "clip_id")
_LISTED = pa.schema(
    (name, pa.int64() if name in _SHAPE else pa.string())
    for name in ("clip_id", "prompt", "person", "person_name", *_SHAPE, "shard")
)


class ExportTable:
    """The columns of ``contents/``; if they are named, also the keys of ``meta.json`` and the columns of the build around.

    Everything here raises :class:`UserError`, and :class:`DamageError` for a damaged shard.
    """

    def __init__(self, root: Path, listed: ClipShardList) -> None:
        self._root = root
        self._shards = {Path(each.file).stem: each for each in listed.shards}

    @cached_property
    def meta_keys(self) -> list[str]:
        """Of every ``meta.json``."""
        return next((list(meta) for shard in self._shards.values() for meta in self._read_metas(shard)), [])

    def read(self, columns: Sequence[str] | None, where: str | None) -> pa.Table:
        """The samples that meet the condition, sorted by shape."""
        columns = list(dict.fromkeys(_LISTED.names if columns is None else columns))
        dataset = SampleTable(self._root.parent / DATASET_FOLDER) if is_build(self._root.parent) else None
        own = dict.fromkeys([*_LISTED.names, *self.meta_keys])
        known = own | dict.fromkeys(dataset.schema.names if dataset else ())
        hint = f"{self._root} has the columns {', '.join(own)}, and inside its build those of the dataset"
        if unknown := [name for name in columns if name not in known]:
            raise UserError(f"there is no column {unknown[0]!r}; {hint}")
        named = [name for name in known if name in (*columns, *_ORDER) or mentions_columns(where or "", [name])]
        rows = self._read_contents([name for name in named if name in _LISTED.names])
        if keys := [name for name in named if name in self.meta_keys and name not in rows.column_names]:
            tables = map_ahead(partial(self._read_keys, ["clip_id", *keys]), self._shards.values())
            rows = _join(rows, pa.concat_tables(tables, promote_options="permissive"))
        if dataset and (others := [name for name in named if name not in rows.column_names]):
            rows = _join(rows, dataset.read(["clip_id", *others], "stored"))
        if where is not None:
            with explain_missing_package("where="):
                import duckdb

                from faceloom.shards._selecting.closed_sql import closed_database
            try:
                with closed_database({"clips": rows}) as connection:
                    rows = connection.sql(f"SELECT * FROM clips WHERE (\n{where}\n)").to_arrow_table()  # noqa: S608
            except duckdb.Error as error:
                raise UserError(f"where {where}: {str(error).splitlines()[0]}; {hint}") from None
        return rows.sort_by([(name, "ascending") for name in _ORDER]).select(columns)

    def iter_shard_runs(self, where: str) -> Iterator[tuple[ClipShape, str, str, int, str]]:
        """The fields of each :class:`Run` of the samples that meet the condition."""
        groups = self.read(_ORDER, where).group_by(_ORDER[:-1], use_threads=False).aggregate([("clip_id", "list")])
        texts = pc.binary_join(groups["clip_id_list"], " ").to_pylist()
        for row, ids in zip(groups.select(_ORDER[:-1]).to_pylist(), texts, strict=True):
            shard = self._shards[row["shard"]]
            yield (row["frames"], row["height"], row["width"]), shard.file, shard.sha256, ids.count(" ") + 1, ids

    def _read_contents(self, columns: list[str]) -> pa.Table:
        def read_volume(number: str) -> pa.Table:
            data = read_bytes(self._root / f"contents/volume-{number}.parquet")
            rows = pq.ParquetFile(pa.BufferReader(data), page_checksum_verification=True).read([*columns, "state"])
            return rows.filter(pc.equal(rows["state"], "exported")).select(columns)

        remedy = "copy it with the shards, or run the export's command again"
        try:
            volumes = list(map_ahead(read_volume, {name.split("-")[1] for name in self._shards}))
        except (OSError, pa.ArrowException) as error:
            raise UserError(f"cannot read {self._root / 'contents'} ({error}); {remedy}") from None
        if sum(map(len, volumes)) != sum(shard.samples for shard in self._shards.values()):
            raise UserError(f"{self._root / 'contents'} lists other clips than the shards have; {remedy}")
        return pa.concat_tables([_LISTED.empty_table().select(columns), *volumes])

    def _read_keys(self, keys: list[str], shard: ClipShard) -> pa.Table:
        return pa.Table.from_pylist([{key: meta.get(key) for key in keys} for meta in self._read_metas(shard)])

    def _read_metas(self, shard: ClipShard) -> Iterator[dict[str, Any]]:
        entries = (each for each in read_index(self._root / shard.index_file).entries if each.field == "meta.json")
        return (json.loads(read_field(self._root / shard.file, entry)) for entry in entries)


def _join(rows: pa.Table, more: pa.Table) -> pa.Table:
    found = _look_up_rows(rows["clip_id"], more)
    return pa.table([*rows.columns, *found.columns[1:]], [*rows.column_names, *found.column_names[1:]])
