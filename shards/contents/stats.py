"""Measure the size of a dataset: its shards, samples and bytes by layer and by field, and its stored analysis.

The sizes come from the layers' records, which list the tars once a layer is complete, and from the tars' indexes, which
have the size of every member.
"""

import statistics
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.dataset import DatasetRecord, LayerFile, index_path, ledger_path
from faceloom.shards.index import DamageError, read_layer_file
from faceloom.shards.layers import LayerRecord, layer_ledger_path, layer_names
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.analysis import list_analysis_folders, list_blocks_in_folder, parse_analysis_block
from faceloom.storage.whole_files import file_sizes, parquet_source


@dataclass(frozen=True)
class FieldStats:
    """The size of one field of a layer.

    Attributes:
        samples: The number of samples that have the field.
        bytes: Its total size in the tars, without tar headers.
        mean_bytes: Its mean size per sample.
    """

    field: str
    samples: int
    bytes: int
    mean_bytes: float


@dataclass(frozen=True)
class LayerStats:
    """The size of one layer. For an unfinished layer, the blocks that are committed so far are counted.

    Attributes:
        fingerprint: A hash of the curation settings for the base. For another layer, it identifies the weights, the
            settings and the revision of the code that made the layer.
        bytes: The total size of the tars.
        shard_samples_min: The smallest number of samples in a shard. Like the median and the maximum, it is 0 if there
            are no shards.
    """

    layer: str
    complete: bool
    fingerprint: str
    shards: int
    parts: int
    """The number of shards that the layer has when it is complete."""
    samples: int
    bytes: int
    shard_samples_min: int
    shard_samples_median: float
    shard_samples_max: int
    fields: tuple[FieldStats, ...]


@dataclass(frozen=True)
class AnalysisStats:
    """The size of the stored analysis.

    Attributes:
        blocks: The number of blocks that have an analysis.
        tables: The total size in bytes of each table's files.
    """

    blocks: int
    tables: dict[str, int]


def analysis_stats(dataset: Path) -> AnalysisStats | None:
    """Return the size of a dataset's stored analysis, or None if it has none. This only lists files."""
    # The first folder has a JSON file for each analysed block, and each further folder holds one table. Only the files
    # of the blocks with such a JSON file count.
    folders = list_analysis_folders(dataset)
    if not folders or not (blocks := set(list_blocks_in_folder(folders[0]))):
        return None
    sizes = {
        folder.name: sum(
            size for name, size in file_sizes(folder).items() if parse_analysis_block(folder / name) in blocks
        )
        for folder in folders[1:]
    }
    return AnalysisStats(len(blocks), {name: size for name, size in sizes.items() if size})


def stats(dataset: Path) -> list[LayerStats]:
    """Return the size of each layer: the base first, then the others by name. This reads the records and indexes, but
    no tars.

    Raises:
        UserError: If the dataset is missing, or if a record or an index cannot be read.
    """
    base = DatasetRecord.load(dataset)
    blocks = range(base.manifest.blocks)
    try:
        files = base.shards or _describe_committed_tars(
            dataset, BASE_LAYER, [ledger_path(dataset, block) for block in blocks]
        )
        layer_stats = [
            _compute_layer_stats(dataset, BASE_LAYER, base.complete, base.config_fingerprint, len(blocks), files)
        ]
        for name in layer_names(dataset):
            layer = LayerRecord.load(dataset, name, base)
            files = layer.shards or _describe_committed_tars(
                dataset, name, [layer_ledger_path(dataset, name, block) for block in blocks]
            )
            layer_stats.append(
                _compute_layer_stats(dataset, name, layer.complete, layer.fingerprint, len(blocks), files)
            )
    except DamageError as error:
        raise UserError(f"{error}; to see what else is damaged, run: faceloom verify {quote_path(dataset)}") from None
    return layer_stats


def _describe_committed_tars(root: Path, layer: str, fragments: Sequence[Path]) -> tuple[LayerFile, ...]:
    """Return an entry for the tar of each block whose ledger fragment exists, for a layer whose record lists no tars yet.

    Args:
        fragments: The path of each block's ledger fragment, in block order.
    """
    return tuple(read_layer_file(root, block, layer) for block, path in enumerate(fragments) if path.is_file())


def _compute_layer_stats(
    root: Path, layer: str, complete: bool, fingerprint: str, num_blocks: int, files: Sequence[LayerFile]
) -> LayerStats:
    """Compute the statistics of one layer from the entries ``files`` of its tars, and from their indexes."""
    samples_per_shard = [file.samples for file in files]
    return LayerStats(
        layer=layer,
        complete=complete,
        fingerprint=fingerprint,
        shards=len(files),
        parts=num_blocks,
        samples=sum(samples_per_shard),
        bytes=sum(file.bytes for file in files),
        shard_samples_min=min(samples_per_shard, default=0),
        shard_samples_median=statistics.median(samples_per_shard) if samples_per_shard else 0,
        shard_samples_max=max(samples_per_shard, default=0),
        fields=tuple(_iter_field_stats(root, files)),
    )


def _iter_field_stats(root: Path, files: Sequence[LayerFile]) -> Iterator[FieldStats]:
    """Yield the statistics of each field in the tars ``files``, in the order of a sample's members."""
    totals: dict[str, tuple[int, int]] = {}
    for file in files:
        path = index_path(root, file.part, file.layer)
        try:
            table = pq.read_table(parquet_source(path), columns=["field", "nbytes"])
        except (OSError, pa.ArrowException, KeyError) as error:
            raise DamageError(f"{path}: unreadable index ({error})") from error
        field_totals = table.group_by("field", use_threads=False).aggregate([("nbytes", "sum"), ("nbytes", "count")])
        for row in field_totals.to_pylist():
            num_samples, nbytes = totals.get(row["field"], (0, 0))
            totals[row["field"]] = (num_samples + row["nbytes_count"], nbytes + row["nbytes_sum"])
    for field, (num_samples, nbytes) in totals.items():
        yield FieldStats(field, num_samples, nbytes, nbytes / num_samples)
