"""Writes the parts of a new dataset from rows of another one. The driver holds only the columns that identify a row."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.shards._contents.stored_layer import StoredLayer, open_fragment, read_fragment
from faceloom.shards._format.spreading import map_large_parts, map_small_files
from faceloom.shards._format.tracks import clear_stretches
from faceloom.shards._side_tables import receipts
from faceloom.shards._side_tables.captions import Caption, write_captions
from faceloom.shards._side_tables.sources import MovedSources
from faceloom.shards.dataset import DatasetRecord, LayerFile
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._whole_files import map_parts

_Numbers = npt.NDArray[np.int64]
_KEYS = [*receipts.COLUMNS, "outcome"]


@dataclass(frozen=True)
class KeyedLayer(StoredLayer):
    """A layer whose ``rows`` have only some columns. The whole row has ``schema``, and is number ``row`` of its fragment."""

    schema: pa.Schema
    row: _Numbers

    @classmethod
    def read(cls, root: Path, record: DatasetRecord | LayerRecord, *, only_done: bool = False) -> "KeyedLayer":
        """Read and check every fragment of a complete layer. Raises :class:`DamageError`."""
        name, done = (record.layer, "encoded") if isinstance(record, LayerRecord) else (BASE_LAYER, "kept")
        tables = []
        rows = []
        schemas = list[pa.Schema]()
        for file in map_small_files(root, partial(open_fragment, root, record), range(len(record.ledger)), "block"):
            table = file.read(_KEYS, use_threads=False)
            rows.append(np.flatnonzero(pc.equal(table["outcome"], done).to_numpy() | (not only_done)))
            tables.append(table.take(rows[-1]))
            if (schema := file.schema_arrow) not in schemas:  # a dataset may have grown under a later version
                schemas.append(schema)
        if not tables:
            raise UserError("this dataset has no clips")
        keys = pa.concat_tables(tables, promote_options="default").combine_chunks()
        part = np.repeat(np.arange(len(rows)), list(map(len, rows)))
        return cls(root, name, record, done, keys, part, pa.unify_schemas(schemas), np.concatenate(rows))


@dataclass(frozen=True)
class _Job:
    """The new part ``number``. Its rows come from these ``parts``: they are given, or their numbers there are."""

    number: int
    parts: _Numbers
    rows: pa.Table | _Numbers
    labels: Sequence[Mapping[str, Any]]


def copy_parts(
    layer: StoredLayer,
    out: Path,
    parts: Sequence[_Numbers],
    run: str,
    labels: Iterable[Sequence[Mapping[str, Any]]],
    *,
    in_meta: bool = False,
) -> dict[str, Any]:
    """Write these rows of ``layer`` as the ``parts`` of ``out``. Returns the fields of the record that list them.

    ``labels`` has rows with ``clip_id`` and caption for each part. With ``in_meta``, their other columns are stored, too.
    """
    schema = layer.schema if isinstance(layer, KeyedLayer) else layer.rows.schema
    empty = StoredLayer(layer.root, layer.name, layer.record, layer.done, schema.empty_table(), np.zeros(0, np.int64))
    rows = layer.row if isinstance(layer, KeyedLayer) else layer.rows.combine_chunks()
    jobs = (
        _Job(number, layer.part[numbers], rows.take(numbers), of_part)
        for number, (numbers, of_part) in enumerate(zip(parts, labels, strict=True))
    )
    nbytes = sum(file.bytes for file in layer.record.shards) * sum(map(len, parts)) // max(1, len(layer.rows))
    copy = partial(_copy, empty, out, run, in_meta, MovedSources(layer.root) if layer.name == BASE_LAYER else None)
    written = list(map_large_parts([layer.root, out], copy, jobs, len(parts), nbytes, out))
    return {"shards": tuple(file for file, _ in written), "ledger": tuple(sha256 for _, sha256 in written)}


def _copy(
    layer: StoredLayer, out: Path, run: str, in_meta: bool, moves: MovedSources | None, job: _Job
) -> tuple[LayerFile, str]:
    rows = _fetch_rows(layer, job.parts, job.rows) if isinstance(job.rows, np.ndarray) else job.rows
    labels = {row["clip_id"]: {name: row[name] for name in row if name != "clip_id"} for row in job.labels}
    captions = {clip: Caption(row["caption"], row["caption_from"]) for clip, row in labels.items() if row["caption"]}
    if captions:
        write_captions(out, job.number, captions)
    layer = replace(layer, rows=rows if moves is None else moves.update_paths(rows), part=job.parts)
    return layer.write_part(out, job.number, np.arange(len(rows)), run, captions, labels if in_meta else {})


def _fetch_rows(layer: StoredLayer, parts: _Numbers, rows: _Numbers) -> pa.Table:
    def fetch(part: int) -> pa.Table:
        return read_fragment(layer.root, layer.record, part).take(rows[parts == part])

    tables = [layer.rows, *map_parts(layer.root, fetch, np.unique(parts).tolist())]
    by_part = pa.concat_tables(tables, promote_options="default")
    return clear_stretches(by_part.take(np.argsort(np.argsort(parts, kind="stable"))))
