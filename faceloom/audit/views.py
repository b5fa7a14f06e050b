"""A dataset's ledger, index and telemetry as tables over all parts. Only what a query needs is read."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.dataset as ds
import pyarrow.fs
import pyarrow.parquet as pq

from faceloom.curation.ledger import SCHEMA as LEDGER_SCHEMA
from faceloom.curation.ledger import TELEMETRY_FOLDER, TELEMETRY_SCHEMA
from faceloom.curation.manifest.clips import SCHEMA as MANIFEST_SCHEMA
from faceloom.curation.manifest.clips import open_manifest
from faceloom.errors import UserError
from faceloom.managing.captions import store as captions
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.places import list_committed_parts
from faceloom.shards._selecting.sample_view import SampleView, list_visible_columns
from faceloom.shards._side_tables import relations
from faceloom.shards._side_tables.measures import mentions_columns
from faceloom.shards.dataset import LEDGER_FOLDER, SHARD_FOLDER, DatasetRecord
from faceloom.shards.index import INDEX_SCHEMA
from faceloom.storage._whole_files import is_temporary, parquet_source
from faceloom.storage.location import AnyPath, is_remote, location

_BESIDE_LEDGER_TABLE = "beside_ledger"
_LEDGER = pa.schema([*LEDGER_SCHEMA, *(pa.field(name, pa.string()) for name in relations.COLUMNS + captions.COLUMNS)])


def views(dataset: AnyPath, manifest: AnyPath | None = None) -> dict[str, ds.Dataset]:
    """The tables ``ledger``, ``samples``, ``telemetry`` and, if it is given, ``manifest``. Nothing is read yet.

    ``ledger`` has the rows of every fragment, with their ``part``. ``samples`` has the index of every layer, with ``part``
    and ``layer``. ``telemetry`` has the cost of every step of every clip, with ``part``; it is empty if the dataset has none.
    Raises :class:`UserError` if there is no dataset, or if it was not curated from ``manifest``.
    """
    dataset = location(dataset)
    manifest = None if manifest is None else location(manifest)
    record = DatasetRecord.load(dataset)
    ledger, telemetry, indexes = (_parts(dataset / name) for name in (LEDGER_FOLDER, TELEMETRY_FOLDER, SHARD_FOLDER))
    layer = (pa.field("layer", pa.string()), [path.stem.partition(".")[2] for path in indexes])
    tables = {
        "ledger": _open_parquet_dataset(ledger, _schema(ledger, _LEDGER), _part(ledger)),
        "samples": _open_parquet_dataset(indexes, INDEX_SCHEMA, _part(indexes), layer),
        "telemetry": _open_parquet_dataset(telemetry, TELEMETRY_SCHEMA, _part(telemetry)),
    }
    if manifest is not None:
        opened = open_manifest(manifest)
        if opened.sha256 != record.manifest.sha256:
            raise UserError(f"{manifest} is not the manifest that {dataset} was curated from; pass that one")
        tables["manifest"] = _open_parquet_dataset([opened.file], _schema([opened.file], MANIFEST_SCHEMA))
    return tables


def joined(dataset: AnyPath, tables: Mapping[str, ds.Dataset]) -> tuple[dict[str, Any], dict[str, str]]:
    """The ``tables`` of :func:`views`, and a view that adds to the ledger what lies beside it, as SQL.

    These are the columns of the table of samples, such as ``caption``, ``person`` and added measures.
    """
    dataset = location(dataset)
    return _join_added_columns(SampleTable(dataset, parts=list_committed_parts(dataset)), tables)


def _join_added_columns(
    table: SampleTable, tables: Mapping[str, ds.Dataset], query: str = ""
) -> tuple[dict[str, Any], dict[str, str]]:
    """DuckDB scans the fragments itself, so that a query over a large ledger needs little memory."""
    added = [name for name in list_visible_columns(table, query) if name in table.added_columns]
    stored = tables["ledger"].schema.names
    replaced = ", ".join(f'b."{name}" AS "{name}"' for name in added if name in stored)
    further = "".join(f', b."{name}"' for name in added if name not in stored)
    select = f"SELECT f.* REPLACE ({replaced}){further} FROM fragments f LEFT JOIN {_BESIDE_LEDGER_TABLE} b USING (part, clip_id)"  # noqa: S608
    found = {name: each for name, each in tables.items() if name != "ledger"}
    found |= {
        "fragments": tables["ledger"],
        _BESIDE_LEDGER_TABLE: SampleView(table, added, None, on=("part", "clip_id")),
    }
    if (not query or mentions_columns(query, ["relations"])) and table.sources.relations is not None:
        found["relations"] = table.sources.relations
    if not query or mentions_columns(query, ["captions"]):
        found["captions"] = _open_parquet_dataset(_parts(table.root / captions.CAPTIONS_FOLDER), captions.SCHEMA)
    return found, {"ledger": select}


# pyarrow has this option since version 20.
_FORGETFUL = {"cache_metadata": False} if int(pa.__version__.split(".")[0]) >= 20 else {}


class _Fragments(ds.FileSystemDataset):  # type: ignore[misc]  # pyarrow has no types
    """Forgets the footer of each file once it is read. Those of a million clips take more than 1 GiB."""

    def scanner(self, **options: Any) -> ds.Scanner:
        """What DuckDB reads from."""
        return super().scanner(**{**options, **_FORGETFUL})


_Constant = tuple[pa.Field, Sequence[int | str]]
"""A column that is constant within each file, and its value in each file."""


def _parts(folder: Path) -> list[Path]:
    return sorted(path for path in folder.glob("part-*.parquet") if not is_temporary(path))


def _part(paths: Sequence[Path]) -> _Constant:
    numbers = [int(path.name.removeprefix("part-").partition(".")[0]) for path in paths]
    return pa.field("part", pa.int32()), numbers


def _schema(paths: Sequence[Path], default: pa.Schema) -> pa.Schema:
    """The schema of the first file, and the columns of ``default`` that only later versions write. They are null there."""
    if not paths:
        return default
    try:
        schema = pq.read_schema(parquet_source(paths[0])).remove_metadata()
    except (pa.ArrowException, OSError) as error:
        raise UserError(f"cannot read {paths[0]} ({error}); run `faceloom verify` to see what is damaged") from None
    later = [field.with_nullable(True).remove_metadata() for field in default if field.name not in schema.names]
    return pa.schema([*schema, *later])


def _open_parquet_dataset(paths: Sequence[Path], schema: pa.Schema, *constants: _Constant) -> ds.Dataset:
    """The files as one table. ``constants`` are columns that are added to it."""
    for field, _ in constants:
        schema = schema.append(field)
    if not paths:
        return ds.dataset(schema.empty_table())
    holds = []
    for number in range(len(paths)):
        condition = pc.scalar(True)
        for field, values in constants:
            condition &= pc.field(field.name) == values[number]
        holds.append(condition)
    form = ds.ParquetFileFormat()
    files = _filesystem(paths[0])
    return _Fragments(
        [form.make_fragment(_key(path), files, held) for path, held in zip(paths, holds, strict=True)],
        schema,
        form,
        files,
    )


def _key(path: Path) -> str:
    """The path as its file system expects it."""
    remote: Any = path
    return str(remote.path if is_remote(path) else path.absolute())


def _filesystem(path: Path) -> pyarrow.fs.FileSystem:
    remote: Any = path
    if not is_remote(path):
        return pyarrow.fs.LocalFileSystem()
    return pyarrow.fs.PyFileSystem(pyarrow.fs.FSSpecHandler(remote.fs))
