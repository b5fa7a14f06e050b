"""Reads the samples of a dataset by number, with what its table says of each."""

import copy
import hashlib
import math
import os
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._arrow.id_index import IdIndex, is_among
from faceloom._opening.clips import ClipDataset
from faceloom._opening.decoding import META_FIELD, SampleDecoder
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._contents.table import META_JSON_COLUMNS, SampleTable, Scope
from faceloom.shards._decisions.left_out import group_ids_by_part
from faceloom.shards._reading import skipped
from faceloom.shards.cache import FetchError, ShardCache, shared_cache
from faceloom.shards.dataset import ledger_path
from faceloom.shards.reader import _MAX_CACHED_INDEXES, ShardedDataset
from faceloom.shards.schema import BASE_LAYER, FIELDS, FRAMES, HEIGHT, WIDTH, layer_fields
from faceloom.storage.location import is_remote

_OF_META = {"fps": 0.0, "n_valid": 0, "valid_x0x1": None}


def make_decoder(table: SampleTable, fields: Sequence[str], audio_rate: int) -> SampleDecoder:
    """The decoder for a dataset. Columns with texts or numbers are fields, too."""
    keys: dict[str, Any] = {}
    for column in table.schema if any("." not in field for field in fields) else ():
        if pa.types.is_string(kind := column.type):
            keys[column.name] = ""
        elif pa.types.is_floating(kind) or pa.types.is_integer(kind) or pa.types.is_boolean(kind):
            keys[column.name] = math.nan
    stored = [field.name for field in layer_fields(BASE_LAYER, FIELDS)]
    return SampleDecoder(table.root, fields, stored, keys | _OF_META, audio_rate)


def open_clips(
    table: SampleTable,
    scope: Scope,
    ids: pa.Array | None,
    decoder: SampleDecoder,
    cache: ShardCache | None,
    state: Mapping[str, Any] | None = None,
) -> ClipDataset:
    """The samples in ``scope``, or only the ones among ``ids``. With a loader's ``state``, those that it began with."""
    if not state:
        unwanted = table.read_left_out(scope)
        if ids is not None:
            rows = table.read(["clip_id", "part"], "stored")
            wanted = pc.and_not(is_among(rows["clip_id"], ids), is_among(rows["clip_id"], unwanted["clip_id"]))
            unwanted = rows.filter(pc.invert(wanted))
        state = {skipped.LEFT_OUT_KEY: skipped.serialise_skipped(table.record.checksum, group_ids_by_part(unwanted))}
    reader = _LabelledDataset(table, decoder, cache or (shared_cache() if is_remote(table.root) else None), state)
    return ClipDataset(reader, {(FRAMES, HEIGHT, WIDTH): reader.shard_sizes}, decoder)


class _CachedTable(SampleTable):
    """Every rank needs the ledger of nearly every shard, so a node fetches each fragment once."""

    def __init__(self, table: SampleTable, cache: ShardCache) -> None:
        vars(self).update(vars(table))
        self._cache = cache

    def _read_ledger(self, columns: list[str], parts: Iterable[int]) -> Iterator[pa.Table]:
        for part in parts:
            data = b""
            sha256 = self.record.ledger[part]
            with (
                suppress(FetchError),
                os.fdopen(self._cache.open(str(ledger_path(self.root, part)), sha256), "rb") as copy,
            ):
                data = copy.read()
            if hashlib.sha256(data).hexdigest() == sha256:
                rows = pq.ParquetFile(pa.BufferReader(data)).read(columns=columns, use_threads=False)
                yield rows.append_column("part", pa.repeat(pa.scalar(part, pa.int32()), len(rows)))
            else:  # the copy is damaged, or a takedown has changed the fragment
                self._cache.discard(sha256)
                yield from super()._read_ledger(columns, [part])


class _LabelledDataset(ShardedDataset):
    """Its ``meta.json`` has each sample's caption and person."""

    def __init__(
        self, table: SampleTable, decoder: SampleDecoder, cache: ShardCache | None, begun: Mapping[str, Any]
    ) -> None:
        self._table = table
        self._connected = os.getpid()
        self._columns = [
            "clip_id",
            *META_JSON_COLUMNS,
            *table.corrected_meta_keys,
            *(key for key in decoder.keys if key not in _OF_META),
        ]
        super().__init__(str(table.root), decoder.stored, cache=cache, resuming=begun)
        if META_FIELD in decoder.stored:
            # This loads the people, decisions and receipts once, for all workers and all copies of the table.
            table.read(self._columns, "stored", ())
            _ = table.sources.tracks, table.sources.captions

    def _reset_open_files(self) -> None:
        if self._connected != os.getpid() and is_remote(self._table.root):
            # The connections of fsspec do not survive a fork. A copied path makes new ones.
            large = (each for each in vars(self._table.sources).values() if isinstance(each, pa.Table | IdIndex))
            self._table = copy.deepcopy(self._table, {id(each): each for each in large})
        table = self._table
        columns = self._columns
        watch = self._watch
        cache = self._join.files.cache
        self._labelling = threading.Lock()  # or each thread would fetch the labels of a new shard

        @lru_cache(maxsize=_MAX_CACHED_INDEXES)
        def read_labels(part: int) -> pa.Table:
            source = table if cache is None or part in watch.gaps.parts else _CachedTable(table, cache)
            return source.read(columns, "stored", [part])

        self._read_labels = read_labels
        super()._reset_open_files()

    def __getstate__(self) -> dict[str, Any]:
        return super().__getstate__() | {name: vars(self)[name] for name in ("_table", "_connected", "_columns")}

    def _serialise_left_out(self) -> skipped.SkippedSamples:
        # The checksum alone lets the run resume after the dataset has grown.
        return super()._serialise_left_out() or skipped.serialise_skipped(self._join.base, {})

    def _read_file(self, i: int, field: str) -> Any:
        value = super()._read_file(i, field)
        if field != META_FIELD:
            return value
        shard, row = self._locate(i)
        with self._labelling:
            labels = self._read_labels(self._join.parts[shard.number].base.part)
        if (at := labels["clip_id"].index(shard.keys[row]).as_py()) < 0:
            raise UserError(
                f"{shard.keys[row]} was taken down, but is back in its shard; run `faceloom takedown {quote_path(self.root)}`"
            )
        return value | labels.slice(at, 1).to_pylist()[0]
