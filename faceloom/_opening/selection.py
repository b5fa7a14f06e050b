"""Reads chosen samples from the tars by range, so that no other sample and no other field is fetched."""

import json
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache, partial
from random import Random
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.id_index import is_among
from faceloom._opening.notebook import NotebookSample
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._contents.stored_layer import _read_verified_bytes
from faceloom.shards._contents.table import META_JSON_COLUMNS, SampleTable, Scope
from faceloom.shards._format.inventory import has_file
from faceloom.shards._reading.files import index_of
from faceloom.shards._reading.gaps import TakedownGaps, find_matching_keys, read_first_available
from faceloom.shards._reading.join import FieldName
from faceloom.shards._reading.ranges import TarMember, coalesce_members, map_ahead, read_adjacent_members
from faceloom.shards._reading.watch import TakedownWatcher
from faceloom.shards.dataset import DatasetRecord, LayerFile
from faceloom.shards.index import DamageError, Entry, _parse_index
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, amended_meta, unfinished
from faceloom.shards.schema import ADDED_LAYERS, BASE_LAYER, FLOW_LAYER, TOKENS_LAYER, encode_field
from faceloom.storage._whole_files import read_range
from faceloom.storage.location import is_remote

_META = "meta.json"
_FLOW_META = "flow.json"
_Index = dict[str, dict[str, Entry]]
"""By clip id and field."""


class SampleRange(NamedTuple):
    """The selected samples of ``part`` from ``start`` up to ``stop``."""

    part: int
    start: int
    stop: int


class SelectedSamples:
    """The samples of ``table`` in ``scope``, or only the ones among ``ids``, with these ``fields``.

    Raises :class:`UserError` if the dataset or a layer is unfinished, or a field is missing.
    """

    def __init__(
        self, table: SampleTable, scope: Scope, ids: pa.Array | None = None, fields: Sequence[str] | None = None
    ) -> None:
        self.root = table.root
        self._table = table
        self._scope = scope
        record = table.record if table.record.complete else DatasetRecord.load_complete(table.root)
        base = record.checksum
        self._watch = TakedownWatcher(str(self.root), base, seen=base, gaps=TakedownGaps(), looked=time.time())
        self.sizes = Counter({file.part: file.samples for file in record.shards})
        self.sizes -= _count_parts(table.read_left_out(scope))
        self._chosen = None
        if ids is not None:
            rows = table.read(["clip_id", "part"], scope)
            self._chosen = rows.filter(is_among(rows["clip_id"], ids))
            self.sizes = _count_parts(self._chosen)
        # This loads the receipts now. A worker that starts during a takedown would miss the one that is on its way.
        table.read(["clip_id"], "stored", ())
        self._files = {BASE_LAYER: {file.part: file for file in record.shards}}
        self._fields = self._resolve_fields(fields) if self.sizes else {}
        for layer in {name.layer for name in self._fields.values()} - {BASE_LAYER}:
            if not (made := LayerRecord.load(self.root, layer, record)).complete:
                raise unfinished(self.root, layer)
            self._files[layer] = {file.part: file for file in made.shards}

    def __len__(self) -> int:
        return self.sizes.total()

    def slice(self, start: int, stop: int, parts: Iterable[int] | None = None) -> list[SampleRange]:
        """The samples from ``start`` up to ``stop``, if the ``parts`` come in this order."""
        spans = []
        before = 0
        for part in self.sizes if parts is None else parts:
            span = SampleRange(part, max(start - before, 0), min(stop - before, self.sizes[part]))
            spans += [span] if span.start < span.stop else []
            before += self.sizes[part]
        return spans

    def read(self, spans: Sequence[SampleRange], random: Random | None = None) -> Iterator[NotebookSample]:
        """The samples of ``spans``, shuffled within each by ``random``. A sample that a layer lacks is skipped.

        So is one that was taken down. Raises :class:`DamageError` if a byte is not as it was written.
        """
        reads = self._plan_reads(spans, random)
        guard = self._watch.read_with_retry
        for sample in map_ahead(guard, reads) if is_remote(self.root) else map(guard, reads):
            if sample is not None and not self._watch.poll_gaps().is_removed(sample["__key__"]):
                yield sample

    def _plan_reads(
        self, spans: Sequence[SampleRange], random: Random | None
    ) -> Iterator[Callable[[TakedownGaps], NotebookSample | None]]:
        # One part at a time: for several scattered ones, the table would read a volume of the catalogue for each.
        for part, start, stop in spans:
            rows = self._table.read(
                ["clip_id", *META_JSON_COLUMNS, *self._table.corrected_meta_keys], "stored", [part]
            ).to_pylist()
            labels = {row.pop("clip_id"): row for row in rows}
            indexes = lru_cache(1)(partial(self._read_indexes, part))
            keys = self._watch.read_with_retry(partial(self._list_samples, part, indexes))[start:stop]
            if random is not None:
                random.shuffle(keys)
            yield from (partial(self._read_sample, part, key, labels[key], indexes) for key in keys if key in labels)

    def _list_samples(
        self, part: int, indexes: Callable[[TakedownGaps], dict[str, _Index]], gaps: TakedownGaps
    ) -> list[str]:
        """The selected samples of ``part``, with gaps, so that a takedown moves none to another worker."""
        keys = gaps.restore_keys(self._files[BASE_LAYER][part], indexes(gaps)[BASE_LAYER])
        rows = self._table.read_left_out(self._scope) if self._chosen is None else self._chosen
        named = find_matching_keys(keys, rows["clip_id"].filter(pc.equal(rows["part"], part)).to_pylist())
        return [key for key in keys if (key in named) == (self._chosen is not None)]

    def _read_indexes(self, part: int, gaps: TakedownGaps) -> dict[str, _Index]:
        return {
            layer: read_first_available(gaps.locate(files[part]), self._read_index)
            for layer, files in self._files.items()
        }

    def _resolve_fields(self, fields: Sequence[str] | None) -> dict[str, FieldName]:
        """Where each field is read from. The layers of ``faceloom add`` override the base."""
        added = [layer for layer in ADDED_LAYERS if has_file(self.root, f"{LAYERS_FOLDER}/{layer}.json")]
        stored = list(next(iter(self._read_index(self._files[BASE_LAYER][min(self.sizes)]).values())))
        stored += [field for layer in added for field in ADDED_LAYERS[layer] if field not in (*stored, _FLOW_META)]
        names = {}
        for field in stored if fields is None else [*fields, _META]:
            names[field] = FieldName._resolve(field, lambda layer: layer in added)
            if names[field].layer == BASE_LAYER and names[field].field not in stored:
                raise UserError(f"{self.root} has no field {field!r}; it has: {', '.join(stored)}")
        if any(name.layer == FLOW_LAYER for name in names.values()):
            names[_FLOW_META] = FieldName(FLOW_LAYER, _FLOW_META)
        return names

    def _read_index(self, file: LayerFile) -> _Index:
        try:
            data = _read_verified_bytes(path := self.root / index_of(file), file.index_sha256)
        except DamageError as error:
            raise DamageError(f"{error}; run: faceloom verify {quote_path(self.root)}") from None
        entries: _Index = {}
        for entry in _parse_index(path, data).entries:
            entries.setdefault(entry.key, {})[entry.field] = entry
        return entries

    def _read_sample(
        self,
        part: int,
        key: str,
        row: dict[str, Any],
        indexes: Callable[[TakedownGaps], dict[str, _Index]],
        gaps: TakedownGaps,
    ) -> NotebookSample | None:
        entries = {layer: index.get(key, {}) for layer, index in indexes(gaps).items()}
        if not all(entries.values()):
            return None
        data: dict[FieldName, bytes] = {}
        for layer, members in entries.items():
            wanted = [entry for field, entry in members.items() if FieldName(layer, field) in self._fields.values()]
            data |= read_first_available(
                gaps.locate(self._files[layer][part]), partial(self._read_members, entries=wanted)
            )
        sample = NotebookSample(__key__=key, __url__=str(self.root / self._files[BASE_LAYER][part].file))
        sample.update((field, data[name]) for field, name in self._fields.items())
        flow = json.loads(sample.pop(_FLOW_META, "null"))
        sample[_META] = encode_field(
            _META, amended_meta(json.loads(sample[_META]), flow, TOKENS_LAYER in entries) | row
        )
        return sample

    def _read_members(self, file: LayerFile, entries: Sequence[Entry]) -> dict[FieldName, bytes]:
        fields = {}
        tar = self.root / file.file
        members = {TarMember(each.offset, each.nbytes, each.crc32c): each for each in entries}
        for run in coalesce_members(members):
            try:
                found = read_adjacent_members(partial(read_range, tar), run)
            except FileNotFoundError:
                raise DamageError(f"{tar}: missing") from None
            for member, data in found.items():
                if not member.matches_checksum(data):
                    raise DamageError(
                        f"{tar}: {members[member].member} is damaged or cut short; run: "
                        f"faceloom verify {quote_path(self.root)}"
                    )
                fields[FieldName(file.layer, members[member].field)] = data
        return fields


def _count_parts(rows: pa.Table) -> Counter[int]:
    return Counter({each["values"]: each["counts"] for each in pc.value_counts(rows["part"]).to_pylist()})
