"""Read selected samples from a dataset's tars by byte range, so that other samples and fields need not be fetched.

This serves ``Dataset.webdataset()`` and ``Dataset.sample()``.

A sample that is taken down leaves a *gap*, so that the others keep their positions.

A takedown rewrites tars, which changes the checksum of the dataset's record. A :class:`TakedownWatcher` polls that
checksum. Its ``read_with_retry`` calls a function with the current gaps, and calls it again if it fails because a
takedown has replaced its files. ``gaps.locate`` gives the current version of a tar, under each path that it may have
while a takedown is moving files.

``table.read`` takes the columns, a scope and the blocks to read. The scope ``"stored"`` covers all samples in the tars.
"""

import json
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from logging import getLogger
from random import Random
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import is_among
from faceloom.curation.audio.clip_speech import SPEECH_COLUMNS, describe_sample_speech
from faceloom.host.messages.commands import quote_path
from faceloom.reading.notebook import NotebookSample
from faceloom.shards.contents.stored_layer import read_verified_bytes
from faceloom.shards.contents.table import META_JSON_COLUMNS, SampleTable, Scope
from faceloom.shards.dataset import DatasetRecord, LayerFile
from faceloom.shards.format.inventory import has_file
from faceloom.shards.format.own_arrays import OWN_PREFIX
from faceloom.shards.format.own_layers import iter_own_records, list_arrays
from faceloom.shards.index import DamageError, Entry, parse_index
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, amended_meta, unfinished
from faceloom.shards.reading.files import index_of
from faceloom.shards.reading.gaps import TakedownGaps, find_matching_keys, read_first_available
from faceloom.shards.reading.join import FieldName
from faceloom.shards.reading.own_fields import make_unknown_field_error, resolve_own_field
from faceloom.shards.reading.ranges import TarMember, coalesce_members, read_adjacent_members
from faceloom.shards.reading.watch import TakedownWatcher
from faceloom.shards.schema import ADDED_LAYERS, BASE_LAYER, FLOW_LAYER, TOKENS_LAYER, encode_field
from faceloom.storage.threads import map_ahead
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import read_range

logger = getLogger(__name__)

_META_FIELD = "meta.json"
_FLOW_META_FIELD = "flow.json"
"""The metadata of an added flow layer, which is merged into ``meta.json``."""
_TarIndex = dict[str, dict[str, Entry]]
"""The members of a tar, by sample id and then by field."""


class SampleRange(NamedTuple):
    """The half-open range ``[start, stop)`` among the selected samples of one block."""

    block: int
    start: int
    stop: int


class SelectedSamples:
    """A selection of a dataset's samples and fields that can be read sequentially.

    Args:
        ids: If not None, only the samples in ``scope`` with these ids are selected.
        fields: The stored fields to read besides ``meta.json``. The default is those of the base layer and the added
            layers. Samples that lack a requested array of a user's layer are not selected.
        with_own_arrays: Also read the arrays of all up-to-date users' layers, for the samples that have them.
        blocks: The blocks that hold the samples with these ids, if they are known. No other block is then searched.

    Attributes:
        sizes: The number of selected samples in each block that has any.

    Raises:
        UserError: If the dataset or a layer is unfinished, or a field is missing.
    """

    num_lacking = 0
    """The number of samples that are not selected because a requested layer of the user lacks them."""

    def __init__(
        self,
        table: SampleTable,
        scope: Scope,
        ids: pa.Array | None = None,
        fields: Sequence[str] | None = None,
        *,
        with_own_arrays: bool = False,
        blocks: Sequence[int] | None = None,
    ) -> None:
        self.root = table.root
        self._table = table
        self._scope = scope

        # If the table's record is unfinished, load it again, which raises unless the dataset has been finished
        # meanwhile.
        record = table.record if table.record.complete else DatasetRecord.load_complete(table.root)
        checksum = record.checksum
        self._watch = TakedownWatcher(
            str(self.root), checksum, last_checksum=checksum, gaps=TakedownGaps(), checked_at=time.time()
        )

        # Count the samples without reading their rows, unless ids are given. The subtraction drops blocks that become
        # empty.
        self.sizes = Counter({file.part: file.samples for file in record.shards})
        self.sizes -= _count_rows_per_block(table.read_left_out(scope))
        self._chosen_rows = None
        if ids is not None:
            rows = table.read(["clip_id", "part"], scope, blocks)
            self._chosen_rows = rows.filter(is_among(rows["clip_id"], ids))
            self.sizes = _count_rows_per_block(self._chosen_rows)
        # Load the takedown receipts now. A worker that loaded them during a takedown would miss the one that is being
        # written.
        table.read(["clip_id"], "stored", ())
        self.files = {BASE_LAYER: {file.part: file for file in record.shards}}
        self.field_names = self._resolve_fields(fields) if self.sizes else {}
        for layer in {name.layer for name in self.field_names.values()} - {BASE_LAYER}:
            if not (layer_record := LayerRecord.load(self.root, layer, record)).complete:
                raise unfinished(self.root, layer)
            self.files[layer] = {file.part: file for file in layer_record.shards}
        self._required_own_layers = sorted(layer for layer in self.files if layer.startswith(OWN_PREFIX))
        self._leave_out_lacking()
        if with_own_arrays:
            self._include_own_arrays(checksum)

    def _include_own_arrays(self, checksum: str) -> None:
        """Add the fields of the users' layers that are complete for the version of the dataset with this checksum."""
        with suppress(OSError):  # A reader may not be allowed to list the folder of layers, and still gets the base.
            for record in iter_own_records(self.root):
                if record.complete and record.base == checksum:
                    self.files[record.layer] = {file.part: file for file in record.shards}
                    self.field_names |= {
                        array.name: FieldName(record.layer, array.field) for array in list_arrays(record)
                    }

    def _leave_out_lacking(self) -> None:
        """Reduce ``sizes`` to the samples that all requested users' layers have, and warn if that leaves some out.

        Such a layer may skip many samples, and ranks would get unequal shares if these were only passed over later.
        """
        if not self._required_own_layers:
            return

        def count_samples(block: int) -> int:
            num_stored = self.files[BASE_LAYER][block].samples
            layer_sizes = [self.files[layer][block].samples for layer in self._required_own_layers]
            partial_sizes = [size for size in (self.sizes[block], *layer_sizes) if size < num_stored]

            # If samples are missing for several reasons, these may overlap, so only the indexes can tell.
            if len(partial_sizes) < 2:
                return min(partial_sizes, default=num_stored)
            read_indexes = lru_cache(1)(partial(self._read_indexes, block))
            return len(self._watch.read_with_retry(partial(self._list_samples, block, read_indexes)))

        num_selected = len(self)
        self.sizes = +Counter(dict(zip(self.sizes, map_ahead(count_samples, self.sizes), strict=True)))
        self.num_lacking = num_selected - len(self)
        if self.num_lacking:
            logger.warning(
                "%s: %d of %d samples are excluded, because they are not in %s",
                self.root,
                self.num_lacking,
                num_selected,
                " or not in ".join(self._required_own_layers),
            )

    def __len__(self) -> int:
        return self.sizes.total()

    def slice(self, start: int, stop: int, blocks: Iterable[int] | None = None) -> list[SampleRange]:
        """Convert the range ``[start, stop)`` of the whole selection into ranges within blocks.

        Args:
            blocks: The order in which the blocks are concatenated. The default is the order of ``sizes``.
        """
        spans = []
        num_before = 0
        for block in self.sizes if blocks is None else blocks:
            span = SampleRange(block, max(start - num_before, 0), min(stop - num_before, self.sizes[block]))
            spans += [span] if span.start < span.stop else []
            num_before += self.sizes[block]
        return spans

    def read(self, spans: Sequence[SampleRange], random: Random | None = None) -> Iterator[NotebookSample]:
        """Yield the samples in ``spans``, skipping those that were taken down or that a layer lacks.

        Args:
            random: If not None, it shuffles the samples within each span.

        Raises:
            DamageError: If the stored data is missing or fails its checksum.
        """
        reads = self._plan_reads(spans, random)
        read_with_retry = self._watch.read_with_retry

        # Remote samples are read ahead in threads, so check for takedowns again just before yielding each.
        for sample in map_ahead(read_with_retry, reads) if is_remote(self.root) else map(read_with_retry, reads):
            if sample is not None and not self._watch.poll_gaps().is_removed(sample["__key__"]):
                yield sample

    def _plan_reads(
        self, spans: Sequence[SampleRange], random: Random | None
    ) -> Iterator[Callable[[TakedownGaps], NotebookSample | None]]:
        """Yield one function per sample that reads it when called with the current takedown gaps."""
        columns = ["clip_id", *META_JSON_COLUMNS, *self._table.corrected_meta_keys]
        columns += [name for name in SPEECH_COLUMNS if name in self._table.schema.names]

        # Read one block at a time. For several scattered blocks, the table would read a whole volume of the catalogue
        # (its cache of many blocks' tables) for each.
        for block, start, stop in spans:
            # The labels are the values that may have changed since the tar was written: caption, prompt and person, and
            # keys such as the licence if the user has corrected them.
            rows = self._table.read(columns, "stored", [block]).to_pylist()
            labels = {row.pop("clip_id"): row for row in rows}

            # The indexes are read once per block, and again after a takedown, which makes the gaps a new object.
            read_indexes = lru_cache(1)(partial(self._read_indexes, block))
            keys = self._watch.read_with_retry(partial(self._list_samples, block, read_indexes))[start:stop]
            if random is not None:
                random.shuffle(keys)

            # Gaps and other samples that were taken down have no labels, and are skipped.
            yield from (
                partial(self._read_sample, block, key, labels[key], read_indexes) for key in keys if key in labels
            )

    def _list_samples(
        self, block: int, read_indexes: Callable[[TakedownGaps], dict[str, _TarIndex]], gaps: TakedownGaps
    ) -> list[str]:
        """List the ids of a block's selected samples, including gaps, so that a takedown moves none to another worker."""
        keys = gaps.restore_keys(self.files[BASE_LAYER][block], read_indexes(gaps)[BASE_LAYER])
        for layer in self._required_own_layers:
            layer_keys = set(gaps.restore_keys(self.files[layer][block], read_indexes(gaps)[layer]))
            keys = tuple(key for key in keys if key in layer_keys)

        # These are the samples to exclude or, if ids were chosen, the samples to include.
        rows = self._table.read_left_out(self._scope) if self._chosen_rows is None else self._chosen_rows
        matching_keys = find_matching_keys(keys, rows["clip_id"].filter(pc.equal(rows["part"], block)).to_pylist())
        return [key for key in keys if (key in matching_keys) == (self._chosen_rows is not None)]

    def _read_indexes(self, block: int, gaps: TakedownGaps) -> dict[str, _TarIndex]:
        """Read the index of the current version of each of a block's tars, by layer."""
        return {
            layer: read_first_available(gaps.locate(files[block]), self._read_index)
            for layer, files in self.files.items()
        }

    def _resolve_fields(self, fields: Sequence[str] | None) -> dict[str, FieldName]:
        """Map each field to the layer that it is read from. Layers made by ``faceloom add`` override the base layer."""

        def has_layer(layer: str) -> bool:
            return has_file(self.root, f"{LAYERS_FOLDER}/{layer}.json")

        added_layers = list(filter(has_layer, ADDED_LAYERS))

        # Take the fields of the base layer from the first sample in the first selected block.
        stored_fields = list(next(iter(self._read_index(self.files[BASE_LAYER][min(self.sizes)]).values())))
        stored_fields += [
            field
            for layer in added_layers
            for field in ADDED_LAYERS[layer]
            if field not in (*stored_fields, _FLOW_META_FIELD)
        ]
        names = {}
        for field in stored_fields if fields is None else [*fields, _META_FIELD]:
            own_field = resolve_own_field(str(self.root), field, has_layer)
            names[field] = own_field or FieldName.resolve(field, lambda layer: layer in added_layers)
            if names[field].layer == BASE_LAYER and names[field].field not in stored_fields:
                raise make_unknown_field_error(str(self.root), field)

        # Flow from an added layer comes with its own metadata, which `_read_sample` merges into `meta.json`.
        if any(name.layer == FLOW_LAYER for name in names.values()):
            names[_FLOW_META_FIELD] = FieldName(FLOW_LAYER, _FLOW_META_FIELD)
        return names

    def _read_index(self, file: LayerFile) -> _TarIndex:
        """Read and verify the index of a tar. Raises :class:`DamageError` if it is damaged."""
        try:
            data = read_verified_bytes(path := self.root / index_of(file), file.index_sha256)
        except DamageError as error:
            raise DamageError(f"{error}; run: faceloom verify {quote_path(self.root)}") from None
        entries: _TarIndex = {}
        for entry in parse_index(path, data).entries:
            entries.setdefault(entry.key, {})[entry.field] = entry
        return entries

    def _read_sample(
        self,
        block: int,
        key: str,
        labels: dict[str, Any],
        read_indexes: Callable[[TakedownGaps], dict[str, _TarIndex]],
        gaps: TakedownGaps,
    ) -> NotebookSample | None:
        """Read the selected fields of one sample as bytes, or return None if one of the layers lacks it.

        Args:
            key: The sample's id.
            labels: The sample's current values from the table, which are merged into its ``meta.json``. The turns and
                words among them are first converted to the sample's role, masks and timed words.
            read_indexes: Returns the block's indexes, by layer.
        """
        entries = {layer: index.get(key, {}) for layer, index in read_indexes(gaps).items()}
        for layer in [layer for layer, members in entries.items() if not members]:
            if not layer.startswith(OWN_PREFIX) or layer in self._required_own_layers:
                return None
            del entries[layer]  # It is read only for the samples that it has.
        data: dict[FieldName, bytes] = {}
        for layer, members in entries.items():
            wanted_entries = [
                entry for field, entry in members.items() if FieldName(layer, field) in self.field_names.values()
            ]
            data |= read_first_available(
                gaps.locate(self.files[layer][block]), partial(self._read_members, entries=wanted_entries)
            )
        sample = NotebookSample(__key__=key, __url__=str(self.root / self.files[BASE_LAYER][block].file))
        sample.update((field, data[name]) for field, name in self.field_names.items() if name.layer in entries)

        # Amend `meta.json` so that it describes the flow and the face tokens of the added layers, if these were read.
        flow = json.loads(sample.pop(_FLOW_META_FIELD, "null"))
        meta = amended_meta(json.loads(sample[_META_FIELD]), flow, TOKENS_LAYER in entries)
        plain_labels = {name: value for name, value in labels.items() if name not in SPEECH_COLUMNS}
        sample[_META_FIELD] = encode_field(_META_FIELD, meta | plain_labels | describe_sample_speech(meta, labels))
        return sample

    def _read_members(self, file: LayerFile, entries: Sequence[Entry]) -> dict[FieldName, bytes]:
        """Read members of a tar with one request for each group of neighbours, and verify their checksums."""
        fields = {}
        tar = self.root / file.file
        members = {TarMember(entry.offset, entry.nbytes, entry.crc32c): entry for entry in entries}
        for run in coalesce_members(members):
            try:
                member_data = read_adjacent_members(partial(read_range, tar), run)
            except FileNotFoundError:
                raise DamageError(f"{tar}: missing") from None
            for member, data in member_data.items():
                if not member.matches_checksum(data):
                    raise DamageError(
                        f"{tar}: {members[member].member} is damaged or truncated; run: "
                        f"faceloom verify {quote_path(self.root)}"
                    )
                fields[FieldName(file.layer, members[member].field)] = data
        return fields


def _count_rows_per_block(rows: pa.Table) -> Counter[int]:
    """Count the rows of each block, whose number is in the column ``part``."""
    return Counter(
        {value_count["values"]: value_count["counts"] for value_count in pc.value_counts(rows["part"]).to_pylist()}
    )
