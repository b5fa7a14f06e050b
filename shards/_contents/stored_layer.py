"""One layer of a dataset that exists, to write parts of another one from it: the same samples byte for byte, or fewer."""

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

from faceloom.shards._format.writer import write_layer
from faceloom.shards._side_tables.captions import Caption, with_caption, with_labels
from faceloom.shards.dataset import DatasetRecord, LayerFile, index_path, ledger_path, tar_path
from faceloom.shards.index import DamageError, Entry, _parse_index, _read_fields
from faceloom.shards.layers import LayerRecord, layer_ledger_path
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._whole_files import map_parts, read_bytes, write_table


@dataclass(frozen=True)
class StoredLayer:
    """A layer to copy from, with rows of its ledger."""

    root: Path
    name: str
    record: DatasetRecord | LayerRecord
    done: str
    """The outcome of clips that are in a tar."""
    rows: pa.Table
    part: npt.NDArray[np.int64]
    """The part that each row comes from."""

    @cached_property
    def _files(self) -> dict[int, LayerFile]:
        return {file.part: file for file in self.record.shards if file.layer == self.name}

    def with_sample(self, numbers: npt.NDArray[np.int64]) -> npt.NDArray[np.int64]:
        """Those of the rows ``numbers`` that have a sample."""
        return np.asarray(numbers[pc.equal(self.rows["outcome"].take(pa.array(numbers)), self.done).to_numpy()])

    def write_part(
        self,
        out: Path,
        part: int,
        numbers: npt.NDArray[np.int64],
        run: str,
        captions: Mapping[str, Caption] = MappingProxyType({}),
        labels: Mapping[str, Mapping[str, object]] = MappingProxyType({}),
    ) -> tuple[LayerFile, str]:
        """Write the rows ``numbers`` as one part of ``out``: tar, index and ledger fragment.

        ``run``, which the fragment stores, identifies what made the layer. ``captions`` and ``labels``, by clip id, go into
        ``meta.json``. Returns the tar's entry in the record and the fragment's sha256.
        """
        file = write_layer(out, part, self.name, self._iter_samples(self.with_sample(numbers), captions, labels))
        return file, self.write_ledger(out, part, numbers, run)

    def write_ledger(self, out: Path, part: int, numbers: npt.NDArray[np.int64], run: str) -> str:
        """Write only the ledger fragment of such a part. Returns its sha256."""
        rows = self.rows.take(pa.array(numbers))
        done = pc.equal(rows["outcome"], self.done).to_numpy()
        positions = pa.array(np.cumsum(done) - 1, pa.int32(), mask=~done)
        column = rows.schema.get_field_index("shard_sample")
        rows = rows.set_column(column, rows.schema.field(column), positions)
        rows = rows.replace_schema_metadata({"rows": str(len(rows)), "run": run})
        path = ledger_path(out, part) if self.name == BASE_LAYER else layer_ledger_path(out, self.name, part)
        write_table(path, rows)
        return hashlib.sha256(read_bytes(path)).hexdigest()

    def _iter_samples(
        self,
        numbers: npt.NDArray[np.int64],
        captions: Mapping[str, Caption],
        labels: Mapping[str, Mapping[str, object]],
    ) -> Iterator[tuple[str, dict[str, bytes]]]:
        keys = self.rows["clip_id"].take(pa.array(numbers)).to_pylist()
        parts = self.part[numbers].tolist()
        entries: dict[str, list[Entry]] = defaultdict(list)
        for found in map_parts(self.root, partial(self._read_entries, set(keys)), sorted(set(parts))):
            for entry in found:
                entries[entry.key].append(entry)
        for key, part in zip(keys, parts, strict=True):
            tar = tar_path(self.root, part, self.name)
            if not entries[key]:
                raise DamageError(f"{tar} does not contain {key}, although the ledger says so")
            fields = _read_fields(tar, entries[key])
            if key in captions:
                fields["meta.json"] = with_caption(fields["meta.json"], captions[key])
            if key in labels:
                fields["meta.json"] = with_labels(fields["meta.json"], labels[key])
            yield key, fields

    def _read_entries(self, keys: set[str], part: int) -> Sequence[Entry]:
        path = index_path(self.root, part, self.name)
        listed = self._files[part].index_sha256 if self.record.complete else None  # until then, no digests are listed
        return _parse_index(path, _read_verified_bytes(path, listed), keys).entries


def open_fragment(root: Path, record: DatasetRecord | LayerRecord, part: int) -> pq.ParquetFile:
    """A ledger fragment of the base or a layer. Raises :class:`DamageError` unless it is the one that ``record`` lists."""
    path = layer_ledger_path(root, record.layer, part) if isinstance(record, LayerRecord) else ledger_path(root, part)
    data = _read_verified_bytes(path, record.ledger[part] if record.complete else None)
    return pq.ParquetFile(pa.BufferReader(data), pre_buffer=False)


def read_fragment(root: Path, record: DatasetRecord | LayerRecord, part: int) -> pa.Table:
    """The rows of :func:`open_fragment`."""
    return open_fragment(root, record, part).read(use_threads=False)


def check_sha256(path: Path, listed: str) -> None:
    """Raise :class:`DamageError` unless the file is there and is the one that the dataset lists."""
    _read_verified_bytes(path, listed)


def _read_verified_bytes(path: Path, listed: str | None) -> bytes:
    try:
        data = read_bytes(path)
    except OSError as error:
        raise DamageError(f"{path}: {error.strerror}") from None
    if listed is not None and hashlib.sha256(data).hexdigest() != listed:
        raise DamageError(f"{path}: its sha256 differs from the one that the dataset lists")
    return data
