"""Reads chosen samples from the tars by range, so that no other sample and no other field is fetched."""

import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._opening.notebook import Sample
from faceloom.errors import UserError
from faceloom.shards._contents.table import IN_META, SampleTable, Scope
from faceloom.shards._format.id_index import is_among
from faceloom.shards._format.inventory import has_file
from faceloom.shards._format.storage import read_range
from faceloom.shards._format.stored_layer import check_sha256
from faceloom.shards._reading.join import FieldName
from faceloom.shards._reading.ranges import Member, coalesce, map_ahead, read_run
from faceloom.shards.dataset import DatasetRecord, LayerFile, index_path
from faceloom.shards.index import DamageError, Entry, read_index
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, added_layer_of, amended_meta, unfinished
from faceloom.shards.schema import ADDED_LAYERS, BASE_LAYER, FLOW_LAYER, TOKENS_LAYER, encode_field
from faceloom.storage.location import is_remote

_META, _FLOW_META = "meta.json", "flow.json"


class Span(NamedTuple):
    """The selected samples of ``part`` from ``start`` up to ``stop``."""

    part: int
    start: int
    stop: int


class Selection:
    """The samples of ``table`` in ``scope``, or only the ones among ``ids``, with these ``fields``.

    Raises :class:`UserError` if the dataset or a layer is unfinished, or a field is missing.
    """

    def __init__(
        self, table: SampleTable, scope: Scope, ids: pa.Array | None = None, fields: Sequence[str] | None = None
    ) -> None:
        self.root, self._table, self._scope, self._ids = table.root, table, scope, ids
        record = table.record if table.record.complete else DatasetRecord.load_complete(table.root)
        self.sizes = Counter({file.part: file.samples for file in record.shards})
        self.sizes -= _count_parts(table.left_out(scope))
        if ids is not None:
            self.sizes = _count_parts(self._rows(["clip_id", "part"]))
        self._files = {BASE_LAYER: {file.part: file for file in record.shards}}
        self._fields = self._resolve(fields) if self.sizes else {}
        for layer in {name.layer for name in self._fields.values()} - {BASE_LAYER}:
            if not (made := LayerRecord.load(self.root, layer, record)).complete:
                raise unfinished(self.root, layer)
            self._files[layer] = {file.part: file for file in made.shards}

    def __len__(self) -> int:
        return self.sizes.total()

    def slice(self, start: int, stop: int, parts: Iterable[int] | None = None) -> list[Span]:
        """The samples from ``start`` up to ``stop``, if the ``parts`` come in this order."""
        spans, before = [], 0
        for part in self.sizes if parts is None else parts:
            span = Span(part, max(start - before, 0), min(stop - before, self.sizes[part]))
            spans += [span] if span.start < span.stop else []
            before += self.sizes[part]
        return spans

    def read(self, spans: Sequence[Span], random: Random | None = None) -> Iterator[Sample]:
        """The samples of ``spans``, shuffled within each by ``random``. A sample that a layer lacks is skipped.

        Raises :class:`DamageError` if a byte is not as it was written.
        """
        reads = self._plan_reads(spans, random)
        yield from map_ahead(lambda read: read(), reads) if is_remote(self.root) else (read() for read in reads)

    def _plan_reads(self, spans: Sequence[Span], random: Random | None) -> Iterator[Callable[[], Sample]]:
        # One part at a time: for several scattered ones, the table would read a volume of the catalogue for each.
        for part, start, stop in spans:
            rows = self._rows(["clip_id", *IN_META, *self._table.corrected], [part])[start:stop].to_pylist()
            if random is not None:
                random.shuffle(rows)
            indexes = {layer: self._index(files[part]) for layer, files in self._files.items()}
            for row in rows:
                key = row.pop("clip_id")
                if all(key in index for index in indexes.values()):
                    yield partial(self._sample, part, key, {layer: index[key] for layer, index in indexes.items()}, row)

    def _rows(self, columns: list[str], parts: Iterable[int] | None = None) -> pa.Table:
        rows = self._table.read(columns, self._scope, parts)
        return rows if self._ids is None else rows.filter(is_among(rows["clip_id"], self._ids))

    def _resolve(self, fields: Sequence[str] | None) -> dict[str, FieldName]:
        """Where each field is read from. The layers of ``faceloom add`` override the base."""
        added = [layer for layer in ADDED_LAYERS if has_file(self.root, f"{LAYERS_FOLDER}/{layer}.json")]
        stored = list(next(iter(self._index(self._files[BASE_LAYER][min(self.sizes)]).values())))
        stored += [field for layer in added for field in ADDED_LAYERS[layer] if field not in (*stored, _FLOW_META)]
        names = {}
        for field in stored if fields is None else [*fields, _META]:
            layer = added_layer_of(field)
            names[field] = FieldName(layer, field) if layer and layer in added else FieldName.parse(field)
            if names[field].layer == BASE_LAYER and names[field].field not in stored:
                raise UserError(f"{self.root} has no field {field!r}; it has: {', '.join(stored)}")
        if any(name.layer == FLOW_LAYER for name in names.values()):
            names[_FLOW_META] = FieldName(FLOW_LAYER, _FLOW_META)
        return names

    def _index(self, file: LayerFile) -> dict[str, dict[str, Entry]]:
        try:
            check_sha256(path := index_path(self.root, file.part, file.layer), file.index_sha256)
        except DamageError as error:
            raise DamageError(f"{error}; after a takedown, start a new stream; else run `faceloom verify`") from None
        entries: dict[str, dict[str, Entry]] = {}
        for entry in read_index(path).entries:
            entries.setdefault(entry.key, {})[entry.field] = entry
        return entries

    def _sample(self, part: int, key: str, entries: Mapping[str, Mapping[str, Entry]], row: dict[str, Any]) -> Sample:
        data: dict[FieldName, bytes] = {}
        for layer, members in entries.items():
            wanted = [entry for field, entry in members.items() if FieldName(layer, field) in self._fields.values()]
            data |= self._read_members(self._files[layer][part], wanted)
        sample = Sample(__key__=key, __url__=str(self.root / self._files[BASE_LAYER][part].file))
        sample.update((field, data[name]) for field, name in self._fields.items())
        flow = json.loads(sample.pop(_FLOW_META, "null"))
        sample[_META] = encode_field(
            _META, amended_meta(json.loads(sample[_META]), flow, TOKENS_LAYER in entries) | row
        )
        return sample

    def _read_members(self, file: LayerFile, entries: Sequence[Entry]) -> Iterator[tuple[FieldName, bytes]]:
        tar, members = self.root / file.file, {Member(each.offset, each.nbytes, each.crc32c): each for each in entries}
        for run in coalesce(members):
            try:
                found = read_run(partial(read_range, tar), run)
            except FileNotFoundError:
                raise DamageError(f"{tar}: missing") from None
            for member, data in found.items():
                if not member.matches(data):
                    raise DamageError(
                        f"{tar}: {members[member].member} is damaged or cut short; run: faceloom verify {self.root}"
                    )
                yield FieldName(file.layer, members[member].field), data


def _count_parts(rows: pa.Table) -> Counter[int]:
    return Counter({each["values"]: each["counts"] for each in pc.value_counts(rows["part"]).to_pylist()})
