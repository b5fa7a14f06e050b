"""How large a dataset is: its shards, samples and bytes, by layer and by field, and its stored analysis."""

import statistics
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._side_tables.analysis import list_analysis_folders, list_parts_in_folder, parse_analysis_part
from faceloom.shards.dataset import DatasetRecord, LayerFile, index_path, ledger_path
from faceloom.shards.index import DamageError, read_layer_file
from faceloom.shards.layers import LayerRecord, layer_ledger_path, layer_names
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._whole_files import file_sizes, parquet_source


@dataclass(frozen=True)
class FieldStats:
    """One field of a layer: how many samples have it, and its bytes in the tars without tar headers."""

    field: str
    samples: int
    bytes: int
    mean_bytes: float


@dataclass(frozen=True)
class LayerStats:
    """One layer. If it is unfinished, the parts committed so far are counted.

    ``bytes`` are those of the tars. The number of samples per shard is given as minimum, median and maximum, or 0 without
    shards.
    """

    layer: str
    complete: bool
    fingerprint: str
    shards: int
    parts: int
    """How many shards the layer has when it is complete."""
    samples: int
    bytes: int
    shard_samples_min: int
    shard_samples_median: float
    shard_samples_max: int
    fields: tuple[FieldStats, ...]


@dataclass(frozen=True)
class AnalysisStats:
    """The stored analysis: how many ``blocks`` have one, and the bytes of each table's files."""

    blocks: int
    tables: dict[str, int]


def analysis_stats(dataset: Path) -> AnalysisStats | None:
    """None if the dataset has no analysis. Only lists files."""
    folders = list_analysis_folders(dataset)
    if not folders or not (parts := set(list_parts_in_folder(folders[0]))):
        return None
    sizes = {
        folder.name: sum(
            size for name, size in file_sizes(folder).items() if parse_analysis_part(folder / name) in parts
        )
        for folder in folders[1:]
    }
    return AnalysisStats(len(parts), {name: size for name, size in sizes.items() if size})


def stats(dataset: Path) -> list[LayerStats]:
    """The base first, then the other layers by name. Reads the records and the indexes, but no tars.

    Raises :class:`UserError` if the dataset is missing, or if a record or an index cannot be read.
    """
    base = DatasetRecord.load(dataset)
    parts = range(base.manifest.blocks)
    try:
        files = base.shards or _committed(dataset, BASE_LAYER, [ledger_path(dataset, part) for part in parts])
        found = [_layer_stats(dataset, BASE_LAYER, base.complete, base.config_fingerprint, len(parts), files)]
        for name in layer_names(dataset):
            layer = LayerRecord.load(dataset, name, base)
            files = layer.shards or _committed(
                dataset, name, [layer_ledger_path(dataset, name, part) for part in parts]
            )
            found.append(_layer_stats(dataset, name, layer.complete, layer.fingerprint, len(parts), files))
    except DamageError as error:
        raise UserError(f"{error}; to see what else is damaged, run: faceloom verify {quote_path(dataset)}") from None
    return found


def _committed(root: Path, layer: str, fragments: Sequence[Path]) -> tuple[LayerFile, ...]:
    return tuple(read_layer_file(root, part, layer) for part, path in enumerate(fragments) if path.is_file())


def _layer_stats(
    root: Path, layer: str, complete: bool, fingerprint: str, parts: int, files: Sequence[LayerFile]
) -> LayerStats:
    samples = [file.samples for file in files]
    return LayerStats(
        layer=layer,
        complete=complete,
        fingerprint=fingerprint,
        shards=len(files),
        parts=parts,
        samples=sum(samples),
        bytes=sum(file.bytes for file in files),
        shard_samples_min=min(samples, default=0),
        shard_samples_median=statistics.median(samples) if samples else 0,
        shard_samples_max=max(samples, default=0),
        fields=tuple(_field_stats(root, files)),
    )


def _field_stats(root: Path, files: Sequence[LayerFile]) -> Iterator[FieldStats]:
    """The fields, in the order of the members."""
    totals: dict[str, tuple[int, int]] = {}
    for file in files:
        path = index_path(root, file.part, file.layer)
        try:
            table = pq.read_table(parquet_source(path), columns=["field", "nbytes"])
        except (OSError, pa.ArrowException, KeyError) as error:
            raise DamageError(f"{path}: unreadable index ({error})") from error
        grouped = table.group_by("field", use_threads=False).aggregate([("nbytes", "sum"), ("nbytes", "count")])
        for row in grouped.to_pylist():
            samples, nbytes = totals.get(row["field"], (0, 0))
            totals[row["field"]] = (samples + row["nbytes_count"], nbytes + row["nbytes_sum"])
    for field, (samples, nbytes) in totals.items():
        yield FieldStats(field, samples, nbytes, nbytes / samples)
