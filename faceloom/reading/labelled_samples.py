"""Read a dataset's samples by index, and merge their current labels, such as caption and person, into ``meta.json``.

Labels can change after the tars were written, so they come from the dataset's table of samples.

A takedown rewrites the tars and ledger fragments of the affected blocks. A loader's state stores the skipped samples
under the dataset checksum that its run began with, from which the reader reconstructs that version of the dataset.

The table is mostly read with the scope ``"stored"``, which covers all samples in the tars, because the reader itself
skips the unwanted ones. A third argument of ``table.read`` lists the blocks to read.
"""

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
import pyarrow.parquet as pq

from faceloom.arrow.id_index import IdIndex
from faceloom.curation.audio.clip_speech import SPEECH_COLUMNS, SPEECH_KEYS, describe_sample_speech
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.reading.decoding import META_FIELD, SampleDecoder
from faceloom.reading.sample_dataset import SampleDataset
from faceloom.shards.cache import FetchError, ShardCache, shared_cache
from faceloom.shards.contents.table import META_JSON_COLUMNS, SampleTable
from faceloom.shards.dataset import ledger_path
from faceloom.shards.decisions.left_out import group_ids_by_block
from faceloom.shards.reader import MAX_CACHED_INDEXES, ShardedDataset
from faceloom.shards.reading import skipped
from faceloom.shards.reading.own_fields import list_stored_fields
from faceloom.shards.schema import BASE_LAYER, FIELDS, FRAMES, HEIGHT, WIDTH, layer_fields
from faceloom.storage.urls import is_remote
from faceloom.usable.samples import UsableSamples

STORED_META_KEYS = {"fps": 0.0, "n_valid": 0, "valid_x0x1": None}
"""The requestable keys that come from the stored ``meta.json`` and not the table, each with its replacement for null."""


def make_decoder(table: SampleTable, fields: Sequence[str], audio_rate: int) -> SampleDecoder:
    """Create the decoder for a dataset's samples. The table's text, number and boolean columns are fields too."""
    keys: dict[str, Any] = {}

    # Map each column to the value that replaces null. A field with a dot, such as `video.mp4`, is a member of the tars
    # and never a column, so the table's schema is read only if some field has no dot.
    for column in table.schema if any("." not in field for field in fields) else ():
        if pa.types.is_string(column_type := column.type):
            keys[column.name] = ""
        elif pa.types.is_floating(column_type) or pa.types.is_integer(column_type) or pa.types.is_boolean(column_type):
            keys[column.name] = math.nan
    stored_fields = [field.name for field in layer_fields(BASE_LAYER, FIELDS)]
    return SampleDecoder(
        table.root,
        fields,
        stored_fields,
        keys | STORED_META_KEYS | dict.fromkeys(SPEECH_KEYS, ""),
        audio_rate,
        lambda: list_stored_fields(str(table.root)),
    )


def open_samples(
    usable: UsableSamples,
    decoder: SampleDecoder,
    cache: ShardCache | None,
    state: Mapping[str, Any] | None = None,
) -> SampleDataset:
    """Open a dataset's samples as a map-style dataset.

    Args:
        cache: The shard cache. For a remote dataset, None selects the shared one.
        state: The state of a loader to resume. The samples that its run began with are read, usable or not.
    """
    # Express a new selection as a loader's state, from which the reader takes the samples to skip.
    table = usable.table
    if not state:
        state = {
            skipped.LEFT_OUT_KEY: skipped.serialise_skipped(table.record.checksum, group_ids_by_block(usable.left_out))
        }
    reader = _LabelledDataset(table, decoder, cache or (shared_cache() if is_remote(table.root) else None), state)
    return SampleDataset(reader, {(FRAMES, HEIGHT, WIDTH): reader.shard_sizes}, decoder)


class _CachedTable(SampleTable):
    """A table of samples that reads the ledger through the shard cache.

    Every rank needs the ledger of nearly every shard. With the cache, a node fetches each fragment only once.
    """

    def __init__(self, table: SampleTable, cache: ShardCache) -> None:
        vars(self).update(vars(table))
        self._cache = cache

    def read_ledger(self, columns: list[str], blocks: Iterable[int]) -> Iterator[pa.Table]:
        """Yield each block's ledger fragment from the cache, or from the dataset if no cached copy has the right checksum."""
        for block in blocks:
            data = b""
            sha256 = self.record.ledger[block]
            with (
                suppress(FetchError),
                os.fdopen(self._cache.open(str(ledger_path(self.root, block)), sha256), "rb") as cached_file,
            ):
                data = cached_file.read()
            if hashlib.sha256(data).hexdigest() == sha256:
                rows = pq.ParquetFile(pa.BufferReader(data)).read(columns=columns, use_threads=False)
                yield rows.append_column("part", pa.repeat(pa.scalar(block, pa.int32()), len(rows)))
            else:  # The cached copy is damaged, or a takedown has changed the fragment.
                self._cache.discard(sha256)
                yield from super().read_ledger(columns, [block])


class _LabelledDataset(ShardedDataset):
    """A reader whose ``meta.json`` includes each sample's labels from the table, such as its caption and person.

    Args:
        resume_state: A loader's state, which lists the samples to skip.
    """

    def __init__(
        self, table: SampleTable, decoder: SampleDecoder, cache: ShardCache | None, resume_state: Mapping[str, Any]
    ) -> None:
        self._table = table
        self._connected = os.getpid()
        """The id of the process that opened the table's connections."""
        # The columns to merge into `meta.json`: the caption, prompt and person, the stored keys that the user may have
        # corrected since (such as the licence), and the columns that were requested as fields.
        self._columns = [
            "clip_id",
            *META_JSON_COLUMNS,
            *table.corrected_meta_keys,
            *(key for key in decoder.keys if key not in (*STORED_META_KEYS, *SPEECH_KEYS)),
        ]
        self._describes_speech = not decoder.keys.keys().isdisjoint(SPEECH_KEYS)
        if self._describes_speech:
            self._columns += [name for name in SPEECH_COLUMNS if name in table.schema.names]
        super().__init__(str(table.root), decoder.stored, cache=cache, resuming=resume_state)
        if META_FIELD in decoder.stored:
            # Reading no blocks and touching these cached properties loads the people, review decisions and receipts
            # once, for all workers and all copies of the table.
            table.read(self._columns, "stored", ())
            _ = table.sources.tracks, table.sources.captions

    def reset_open_files(self) -> None:
        """Reset the open files and the cache of labels, as is needed at the start and in a new worker process."""
        if self._connected != os.getpid() and is_remote(self._table.root):
            # fsspec's connections do not survive a fork, but a copied path opens new ones. The memo keeps `deepcopy`
            # from duplicating the large tables.
            shared_tables = (
                value for value in vars(self._table.sources).values() if isinstance(value, pa.Table | IdIndex)
            )
            self._table = copy.deepcopy(self._table, {id(shared_table): shared_table for shared_table in shared_tables})

        # The base reader has set `watch`, which polls for takedowns, and `join`, which describes the blocks and their
        # files. The shard cache is None if the files are read directly.
        table = self._table
        columns = self._columns
        watcher = self.watch
        cache = self.join.files.cache
        self._labelling = threading.Lock()  # Without it, every thread would fetch a new shard's labels.

        @lru_cache(maxsize=MAX_CACHED_INDEXES)
        def read_labels(block: int) -> pa.Table:
            # `gaps.blocks` are the blocks that a takedown has rewritten since the run began. They bypass the cache,
            # which finds a fragment by its checksum in the table's record, and that checksum may predate the takedown.
            source = table if cache is None or block in watcher.gaps.blocks else _CachedTable(table, cache)
            return source.read(columns, "stored", [block])

        self._read_labels = read_labels
        super().reset_open_files()

    def __getstate__(self) -> dict[str, Any]:
        return super().__getstate__() | {
            name: vars(self)[name] for name in ("_table", "_connected", "_columns", "_describes_speech")
        }

    def serialise_left_out(self) -> skipped.SkippedSamples:
        """Return the skipped samples for a loader's state, with the dataset's checksum even if none is skipped."""
        # `join.base` is the dataset's checksum when the run began. It lets the run resume after the dataset has grown.
        return super().serialise_left_out() or skipped.serialise_skipped(self.join.base, {})

    def read_stored_file(self, i: int, field: str) -> Any:
        """Read a field of sample ``i`` that is not an array. For ``meta.json``, merge in the sample's labels.

        Raises:
            UserError: If the sample was taken down, but its old shard has been put back.
        """
        value = super().read_stored_file(i, field)
        if field != META_FIELD:
            return value

        # Find the sample's tar and its row there (`shard.keys` are the tar's ids), and read the labels of the block
        # that the tar belongs to.
        shard, row = self.locate(i)
        with self._labelling:
            labels = self._read_labels(self.join.blocks[shard.number].base.part)

        # A sample that is in its tar but has no row in the table was removed by a takedown.
        if (label_row := labels["clip_id"].index(shard.keys[row]).as_py()) < 0:
            raise UserError(
                f"{shard.keys[row]} was taken down, but is back in its shard; run `faceloom takedown {quote_path(self.root)}`"
            )
        (cells,) = labels.slice(label_row, 1).to_pylist()
        return value | cells | (describe_sample_speech(value, cells) if self._describes_speech else {})
