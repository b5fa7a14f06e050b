"""Copy samples of an existing layer into new blocks, byte for byte apart from captions and labels added to ``meta.json``.

Copying a selection of ledger rows serves both to make a new dataset and to rewrite a block with fewer samples.

A layer's record lists the checksums of its tars, their indexes and its fragments only once it is ``complete``, so the
files of an unfinished layer are read without that check.
"""

import hashlib
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from types import MappingProxyType

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.shards.dataset import DatasetRecord, LayerFile, index_path, ledger_path, tar_path
from faceloom.shards.format.writer import write_layer
from faceloom.shards.index import DamageError, Entry, parse_index, read_fields
from faceloom.shards.layers import LayerRecord, layer_ledger_path
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.captions import Caption, with_caption, with_labels
from faceloom.storage.whole_files import map_blocks, read_bytes, write_table


@dataclass(frozen=True)
class StoredLayer:
    """A layer to copy from, together with rows of its ledger.

    Attributes:
        root: The folder of the existing dataset.
        record: The dataset's record for the base layer, and otherwise the layer's own.
    """

    root: Path
    name: str
    record: DatasetRecord | LayerRecord
    done: str
    """The value of ``outcome`` for the rows that have a sample in a tar, such as ``kept`` or ``encoded``."""
    rows: pa.Table
    block: npt.NDArray[np.int64]
    """The block that each row comes from."""

    @cached_property
    def files(self) -> dict[int, LayerFile]:
        """The record's entry for each of the layer's tars, by block."""
        return {file.part: file for file in self.record.shards if file.layer == self.name}

    def with_sample(self, numbers: npt.NDArray[np.int64]) -> npt.NDArray[np.int64]:
        """Return those of the row indices ``numbers`` whose rows have a sample in a tar."""
        return np.asarray(numbers[pc.equal(self.rows["outcome"].take(pa.array(numbers)), self.done).to_numpy()])

    def write_block(
        self,
        out: Path,
        block: int,
        numbers: npt.NDArray[np.int64],
        run: str,
        captions: Mapping[str, Caption] = MappingProxyType({}),
        labels: Mapping[str, Mapping[str, object]] = MappingProxyType({}),
    ) -> tuple[LayerFile, str]:
        """Write the tar, its index and the ledger fragment of one block into the folder ``out``.

        Args:
            numbers: The indices in ``rows`` of the block's rows, in order.
            run: Identifies what made the layer. The fragment stores it.
            captions: The captions to put into the samples' ``meta.json``, by sample id.
            labels: Further keys to put into ``meta.json``, by sample id.

        Returns:
            The tar's entry for the record, and the sha256 of the fragment.
        """
        file = write_layer(out, block, self.name, self._iter_samples(self.with_sample(numbers), captions, labels))
        return file, self.write_ledger(out, block, numbers, run)

    def write_ledger(self, out: Path, block: int, numbers: npt.NDArray[np.int64], run: str) -> str:
        """Write only the ledger fragment of one block into ``out``, and return its sha256.

        The column ``shard_sample``, a sample's position in its tar, is numbered anew.

        Args:
            numbers: The indices in ``rows`` of the block's rows, in order.
            run: Identifies what made the layer. The fragment stores it.
        """
        rows = self.rows.take(pa.array(numbers))
        has_sample = pc.equal(rows["outcome"], self.done).to_numpy()

        # A sample's position is the number of samples before it. A row without a sample gets null.
        positions = pa.array(np.cumsum(has_sample) - 1, pa.int32(), mask=~has_sample)
        column = rows.schema.get_field_index("shard_sample")
        rows = rows.set_column(column, rows.schema.field(column), positions)
        rows = rows.replace_schema_metadata({"rows": str(len(rows)), "run": run})
        path = ledger_path(out, block) if self.name == BASE_LAYER else layer_ledger_path(out, self.name, block)
        write_table(path, rows)
        return hashlib.sha256(read_bytes(path)).hexdigest()

    def _iter_samples(
        self,
        row_indices: npt.NDArray[np.int64],
        captions: Mapping[str, Caption],
        labels: Mapping[str, Mapping[str, object]],
    ) -> Iterator[tuple[str, dict[str, bytes]]]:
        """Yield the id and the encoded fields of the sample in each given row, with its caption and labels in ``meta.json``.

        Raises:
            DamageError: If an index is damaged, or a tar lacks a sample that the ledger lists.
        """
        keys = self.rows["clip_id"].take(pa.array(row_indices)).to_pylist()
        blocks = self.block[row_indices].tolist()
        entries: dict[str, list[Entry]] = defaultdict(list)
        for block_entries in map_blocks(self.root, partial(self._read_entries, set(keys)), sorted(set(blocks))):
            for entry in block_entries:
                entries[entry.key].append(entry)
        for key, block in zip(keys, blocks, strict=True):
            tar = tar_path(self.root, block, self.name)
            if not entries[key]:
                raise DamageError(f"{tar} does not contain {key}, although the ledger lists it")
            fields = read_fields(tar, entries[key])
            if key in captions:
                fields["meta.json"] = with_caption(fields["meta.json"], captions[key])
            if key in labels:
                fields["meta.json"] = with_labels(fields["meta.json"], labels[key])
            yield key, fields

    def _read_entries(self, keys: set[str], block: int) -> Sequence[Entry]:
        """Return the entries of the samples ``keys`` in the index of a block. The index's sha256 is checked if the
        layer is complete.
        """
        path = index_path(self.root, block, self.name)
        expected_sha256 = self.files[block].index_sha256 if self.record.complete else None
        return parse_index(path, read_verified_bytes(path, expected_sha256), keys).entries


def open_fragment(root: Path, record: DatasetRecord | LayerRecord, block: int) -> pq.ParquetFile:
    """Open the ledger fragment of a block, for the base or the layer that ``record`` describes.

    Raises:
        DamageError: If the file cannot be read, or the record is complete and lists another sha256.
    """
    path = layer_ledger_path(root, record.layer, block) if isinstance(record, LayerRecord) else ledger_path(root, block)
    data = read_verified_bytes(path, record.ledger[block] if record.complete else None)
    return pq.ParquetFile(pa.BufferReader(data), pre_buffer=False)


def read_fragment(root: Path, record: DatasetRecord | LayerRecord, block: int) -> pa.Table:
    """Read the ledger fragment of a block. Raise :class:`DamageError` if it is missing or differs from a complete
    ``record``.
    """
    return open_fragment(root, record, block).read(use_threads=False)


def read_verified_bytes(path: Path, expected_sha256: str | None) -> bytes:
    """Return the bytes of a file. Raise :class:`DamageError` if it cannot be read, or lacks the expected sha256 if one
    is given.
    """
    try:
        data = read_bytes(path)
    except OSError as error:
        raise DamageError(f"{path}: {error.strerror}") from None
    if expected_sha256 is not None and hashlib.sha256(data).hexdigest() != expected_sha256:
        raise DamageError(f"{path}: its sha256 differs from the one that the dataset lists")
    return data
