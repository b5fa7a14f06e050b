"""One layer of a dataset that exists, to write parts of another one from it: the same samples byte for byte, or fewer."""

import hashlib
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from types import MappingProxyType

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._format.captions import Caption, with_caption, with_labels
from faceloom.shards._format.storage import read_bytes, write_table
from faceloom.shards._format.writer import write_layer
from faceloom.shards.dataset import DatasetRecord, LayerFile, index_path, ledger_path, tar_path
from faceloom.shards.index import DamageError, Entry, read_field, read_index
from faceloom.shards.layers import LayerRecord, layer_ledger_path
from faceloom.shards.schema import BASE_LAYER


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
        file = write_layer(out, part, self.name, self._samples(self.with_sample(numbers), captions, labels))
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

    def _samples(
        self,
        numbers: npt.NDArray[np.int64],
        captions: Mapping[str, Caption],
        labels: Mapping[str, Mapping[str, object]],
    ) -> Iterator[tuple[str, dict[str, bytes]]]:
        # Indexes are read one after the other: a shuffled part can have samples from as many parts as it has samples.
        keys = self.rows["clip_id"].take(pa.array(numbers)).to_pylist()
        parts = self.part[numbers].tolist()
        entries: dict[str, list[Entry]] = defaultdict(list)
        wanted = set(keys)
        for part in sorted(set(parts)):
            for entry in self._read_index(part):
                if entry.key in wanted:
                    entries[entry.key].append(entry)
        for key, part in zip(keys, parts, strict=True):
            tar = tar_path(self.root, part, self.name)
            if not entries[key]:
                raise DamageError(f"{tar} does not contain {key}, although the ledger says so")
            fields = {entry.field: read_field(tar, entry) for entry in entries[key]}
            if key in captions:
                fields["meta.json"] = with_caption(fields["meta.json"], captions[key])
            if key in labels:
                fields["meta.json"] = with_labels(fields["meta.json"], labels[key])
            yield key, fields

    def _read_index(self, part: int) -> Sequence[Entry]:
        path = index_path(self.root, part, self.name)
        if self.record.complete:  # until then, no digests are listed
            check_sha256(path, self._files[part].index_sha256)
        return read_index(path).entries


def check_sha256(path: Path, listed: str) -> None:
    """Raise :class:`DamageError` unless the file is there and is the one that the dataset lists."""
    try:
        found = hashlib.sha256(read_bytes(path)).hexdigest()
    except OSError as error:
        raise DamageError(f"{path}: {error.strerror}") from None
    if found != listed:
        raise DamageError(f"{path}: its sha256 differs from the one that the dataset lists")
