"""Open a dataset's Parquet files as lazy Arrow tables, so that a query reads only what it needs.

A *fragment* is the ledger's file for one block. A *layer* is a group of sample fields with its own tar files and
indexes.

A :class:`SampleTable` knows the columns that are stored outside the ledger (its ``added_columns``), and a
:class:`SampleView` lets DuckDB scan them. The table ``relations`` says which samples are near-duplicates, and which may
show the same person.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.dataset as ds
import pyarrow.fs
import pyarrow.parquet as pq

from faceloom.curation.ledger import SCHEMA as LEDGER_SCHEMA
from faceloom.curation.ledger import TELEMETRY_SCHEMA
from faceloom.curation.manifest.clips import SCHEMA as MANIFEST_SCHEMA
from faceloom.curation.manifest.clips import open_manifest
from faceloom.errors import UserError
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import LEDGER_FOLDER, SHARD_FOLDER, TELEMETRY_FOLDER, DatasetRecord
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN
from faceloom.shards.index import INDEX_SCHEMA
from faceloom.shards.query.sample_view import SampleView, list_visible_columns
from faceloom.shards.side_tables import captions, relations
from faceloom.shards.side_tables.measures import mentions_columns
from faceloom.storage.location import AnyPath, location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import is_temporary, parquet_source

BESIDE_LEDGER_TABLE = "beside_ledger"
"""The name of the table with the columns that are stored outside the ledger, and joined to it."""
_DEFAULT_LEDGER_SCHEMA = pa.schema(
    [*LEDGER_SCHEMA, *(pa.field(name, pa.string()) for name in (*relations.COLUMNS, *captions.COLUMNS, MADE_BY_COLUMN))]
)
"""The columns that the table ``ledger`` has even if its files lack them."""


def views(dataset: AnyPath, manifest: AnyPath | None = None) -> dict[str, ds.Dataset]:
    """Open a dataset's tables, without reading their rows.

    Returns:
        The tables by name. ``ledger`` has the rows of every fragment. ``samples`` has the index of every layer, with
        the column ``layer``. ``telemetry`` has the cost of every step of every video, and is empty if the dataset has
        none. These three have the column ``part``. ``manifest`` is included if that argument is given.

    Raises:
        UserError: If there is no dataset, or if it was not curated from ``manifest``.
    """
    dataset = location(dataset)
    manifest = None if manifest is None else location(manifest)
    record = DatasetRecord.load(dataset)
    ledger_files, telemetry_files, index_files = (
        _list_block_files(dataset / name) for name in (LEDGER_FOLDER, TELEMETRY_FOLDER, SHARD_FOLDER)
    )

    # An index file has the name of its layer between the block and the suffix.
    layer_column = (pa.field("layer", pa.string()), [path.stem.partition(".")[2] for path in index_files])
    tables = {
        "ledger": open_parquet_dataset(
            ledger_files, _read_schema(ledger_files, _DEFAULT_LEDGER_SCHEMA), _make_block_column(ledger_files)
        ),
        "samples": open_parquet_dataset(index_files, INDEX_SCHEMA, _make_block_column(index_files), layer_column),
        "telemetry": open_parquet_dataset(telemetry_files, TELEMETRY_SCHEMA, _make_block_column(telemetry_files)),
    }
    if manifest is not None:
        manifest_file = open_manifest(manifest)
        if manifest_file.sha256 != record.manifest.sha256:
            raise UserError(f"{manifest} is not the manifest that {dataset} was curated from; pass that one")
        tables["manifest"] = open_parquet_dataset(
            [manifest_file.file], _read_schema([manifest_file.file], MANIFEST_SCHEMA)
        )
    return tables


def join_added_columns(
    table: SampleTable, tables: Mapping[str, ds.Dataset], query: str = ""
) -> tuple[dict[str, Any], dict[str, str]]:
    """Define the view ``ledger`` as a join of the ledger's fragments and the columns that are stored outside them.

    The join is left to DuckDB, which scans the fragments itself, so that a query over a large ledger needs little memory.

    Args:
        tables: The result of :func:`views`.
        query: The query to prepare for. If it is given, the tables ``relations`` and ``captions`` are included only if
            it mentions them.

    Returns:
        The tables to register with DuckDB, and the SQL of the view, both by name.
    """
    # Some columns are visible only if the query names them. An added column replaces a stored one of the same name, and
    # the others are appended.
    added_columns = [name for name in list_visible_columns(table, query) if name in table.added_columns]
    stored_columns = tables["ledger"].schema.names
    replacements = {MADE_BY_COLUMN: f"coalesce(f.{MADE_BY_COLUMN}, '{table.record.begun_by}')"}
    replacements |= {name: f'b."{name}"' for name in added_columns if name in stored_columns}
    replaced_sql = ", ".join(f'{value} AS "{name}"' for name, value in replacements.items())
    appended_sql = "".join(f', b."{name}"' for name in added_columns if name not in stored_columns)
    select = (
        f"SELECT f.* REPLACE ({replaced_sql}){appended_sql} FROM fragments f "  # noqa: S608
        f"LEFT JOIN {BESIDE_LEDGER_TABLE} b USING (part, clip_id)"
    )

    registered_tables = {name: arrow_table for name, arrow_table in tables.items() if name != "ledger"}
    registered_tables |= {
        "fragments": tables["ledger"],
        BESIDE_LEDGER_TABLE: SampleView(table, added_columns, None, on=("part", "clip_id")),
    }
    if (not query or mentions_columns(query, ["relations"])) and table.sources.relations is not None:
        registered_tables["relations"] = table.sources.relations
    if not query or mentions_columns(query, ["captions"]):
        registered_tables["captions"] = open_parquet_dataset(
            _list_block_files(table.root / captions.CAPTIONS_FOLDER), captions.SCHEMA
        )
    return registered_tables, {"ledger": select}


# pyarrow has this option since version 20.
_NO_METADATA_CACHE = {"cache_metadata": False} if int(pa.__version__.split(".")[0]) >= 20 else {}


class _UncachedDataset(ds.FileSystemDataset):  # type: ignore[misc]  # pyarrow has no types
    """An Arrow dataset that does not keep the Parquet footers in memory. Those of a million videos take more than 1 GiB."""

    def scanner(self, **options: Any) -> ds.Scanner:
        """Create a scanner, as DuckDB does to read the table, with the cache of footers off if pyarrow allows that."""
        return super().scanner(**{**options, **_NO_METADATA_CACHE})


_ConstantColumn = tuple[pa.Field, Sequence[int | str]]
"""A column that is constant within each file, and its value in each file."""


def _list_block_files(folder: Path) -> list[Path]:
    """Return the sorted Parquet files of all blocks in a folder, without temporary files."""
    return sorted(path for path in folder.glob("part-*.parquet") if not is_temporary(path))


def _make_block_column(paths: Sequence[Path]) -> _ConstantColumn:
    """Return the column ``part``, with each file's number taken from its name."""
    numbers = [int(path.name.removeprefix("part-").partition(".")[0]) for path in paths]
    return pa.field("part", pa.int32()), numbers


def _read_schema(paths: Sequence[Path], default: pa.Schema) -> pa.Schema:
    """Return the schema of the first file, extended by the columns of ``default`` that it lacks.

    Such columns are written only by later versions, and are null in older files. Without files, return ``default``.
    """
    if not paths:
        return default
    try:
        schema = pq.read_schema(parquet_source(paths[0])).remove_metadata()
    except (pa.ArrowException, OSError) as error:
        raise UserError(f"cannot read {paths[0]} ({error}); run `faceloom verify` to see what is damaged") from None
    missing_fields = [
        field.with_nullable(True).remove_metadata() for field in default if field.name not in schema.names
    ]
    return pa.schema([*schema, *missing_fields])


def open_parquet_dataset(paths: Sequence[Path], schema: pa.Schema, *constants: _ConstantColumn) -> ds.Dataset:
    """Open Parquet files as one lazy table.

    Args:
        constants: Additional columns, each with one value per file.
    """
    for field, _ in constants:
        schema = schema.append(field)
    if not paths:
        return ds.dataset(schema.empty_table())

    # Arrow fills a column that a file lacks from the file's partition expression.
    partition_expressions = []
    for file_index in range(len(paths)):
        condition = pc.scalar(True)
        for field, values in constants:
            condition &= pc.field(field.name) == values[file_index]
        partition_expressions.append(condition)

    parquet_format = ds.ParquetFileFormat()
    filesystem = _get_filesystem(paths[0])
    return _UncachedDataset(
        [
            parquet_format.make_fragment(_to_filesystem_path(path), filesystem, expression)
            for path, expression in zip(paths, partition_expressions, strict=True)
        ],
        schema,
        parquet_format,
        filesystem,
    )


def _to_filesystem_path(path: Path) -> str:
    """Return a path as its file system expects it: absolute if it is local, and without the protocol if it is remote."""
    remote_path: Any = path
    return str(remote_path.path if is_remote(path) else path.absolute())


def _get_filesystem(path: Path) -> pyarrow.fs.FileSystem:
    """Return the Arrow file system through which a local or remote path is read."""
    remote_path: Any = path
    if not is_remote(path):
        return pyarrow.fs.LocalFileSystem()
    return pyarrow.fs.PyFileSystem(pyarrow.fs.FSSpecHandler(remote_path.fs))
