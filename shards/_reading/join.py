"""Which samples a reader sees: those that all of its layers have, joined by clip id within a part."""

import hashlib
import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._reading.files import DatasetFiles, find_earlier, index_of, load_records
from faceloom.shards._reading.gaps import TakedownGaps, find_matching_keys, read_first_available
from faceloom.shards._reading.ranges import map_ahead
from faceloom.shards._reading.rows import LayerRows, parse_rows
from faceloom.shards._reading.watch import evict_replaced_files
from faceloom.shards.dataset import DatasetRecord, LayerFile, part_name
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LayerRecord, added_layer_of, how_to_replace, layer_command, unfinished
from faceloom.shards.schema import BASE_LAYER, FIELDS, layer_fields


@dataclass(frozen=True)
class FieldName:
    """A field as a reader requests it: ``flow.npy`` of the base, ``latents/video_moments.safetensors`` of a layer."""

    layer: str
    field: str

    @classmethod
    def parse(cls, text: str) -> "FieldName":
        """Parse the name of a field. Raises :class:`UserError` that lists the known names if the schema does not have it."""
        layer, _, field = text.rpartition("/")
        layer = layer or BASE_LAYER
        try:
            known = [known.name for known in layer_fields(layer, FIELDS)]
        except ValueError as error:
            raise UserError(f"field {text!r}: {error}") from None
        if field not in known:
            raise UserError(f"field {text!r}: layer {layer!r} has no such field; it has: {', '.join(known)}")
        return cls(layer, field)

    @classmethod
    def _resolve(cls, text: str, has_layer: Callable[[str], bool], ignore: Collection[str] = ()) -> "FieldName":
        """Like :meth:`parse`, but the layers of ``faceloom add`` override the base, unless ``ignore`` names them."""
        layer = added_layer_of(text)
        return cls(layer, text) if layer and layer not in ignore and has_layer(layer) else cls.parse(text)


@dataclass(frozen=True)
class Part:
    """The tars of one part that a reader uses, by layer, and the tar of the base, which it may not use."""

    files: Mapping[str, LayerFile]
    base: LayerFile
    skipped: str = ""
    """The sorted ids of samples that the reader does not want, with spaces between them. A dataset may have millions."""

    @property
    def skipped_count(self) -> int:
        """How many these are."""
        return self.skipped.count(" ") + bool(self.skipped)

    def keep_wanted(self, keys: Sequence[str]) -> tuple[str, ...]:
        """``keys`` without the skipped ones."""
        skipped = find_matching_keys(keys, self.skipped.split())
        return tuple(key for key in keys if key not in skipped)

    @property
    def partial(self) -> list[str]:
        """The layers that lack some samples of the base."""
        return [layer for layer, file in self.files.items() if file.samples < self.base.samples]


@dataclass(frozen=True)
class Join:
    """The parts of a dataset, as seen through some of its layers.

    ``sizes`` are the numbers of samples in each part that all the layers have. They follow from the records alone,
    whatever has happened to the files since. Only if a layer lacks samples of a part, and another layer does too or
    some are skipped, indexes have to be read. ``parts`` and ``sizes`` are as at the checksum ``base``, before the ``gaps``.
    """

    files: DatasetFiles
    layers: tuple[str, ...]
    digest: str
    parts: tuple[Part, ...]
    sizes: tuple[int, ...]
    base: str = ""
    is_revised: bool = False
    gaps: TakedownGaps = field(default_factory=TakedownGaps)
    latest: str = ""
    """The checksum of the dataset when it was opened."""
    has_history: bool = False
    """Whether it had one at ``base``."""

    @classmethod
    def load(
        cls, files: DatasetFiles, layers: Sequence[str], expect: Mapping[str, str], begun: Collection[str] = ()
    ) -> "Join":
        """Read and check the records. A dataset that once had a checksum of ``begun`` is seen as it was then.

        Raises :class:`UserError` if the base or a layer is missing, damaged, incomplete, from another dataset, or does not
        have the expected fingerprint. Raises :class:`DamageError` if an index that is needed is not as it was written.
        """
        base, others, is_moving = load_records(files.root, layers, begun)
        evict_replaced_files(files.cache, base.removals)
        if not base.complete:
            raise UserError(
                f"{files.root} is not complete; run the same `build` or `curate` command again to finish it"
            )
        for layer, record in others.items():
            if not record.complete:
                raise unfinished(files.root, layer)
        fingerprints = {BASE_LAYER: base.config_fingerprint} | {
            name: layer.fingerprint for name, layer in others.items()
        }
        for layer in expect:
            if layer not in layers:
                raise UserError(
                    f"a fingerprint is expected for layer {layer!r}, but none of the requested fields is in it"
                )
        for layer in layers:
            if expect.get(layer, fingerprints[layer]) != fingerprints[layer]:
                raise UserError(
                    f"layer {layer!r} of {files.root} has the fingerprint {fingerprints[layer]}, but {expect[layer]} is "
                    "expected: it was made with other weights or another configuration; use those, or "
                    + how_to_replace(layer)
                )
        latest = base.checksum
        checksum = find_earlier(base, begun) or latest
        gaps = TakedownGaps.find(base, checksum, is_moving=is_moving)
        if (blocks := base.grown_from.get(checksum)) is not None:
            base = gaps.restore_record(base.model_copy(update={"shards": base.shards[:blocks]}), BASE_LAYER)
            for name, now in others.items():
                then = {"base": checksum, "shards": now.shards[:blocks], "ledger": now.ledger[:blocks]}
                others[name] = gaps.restore_record(now.model_copy(update=then), name)
        parts = tuple(_parts(files, layers, base, others))
        digest = hashlib.sha256(
            json.dumps([checksum, sorted((name, layer.checksum) for name, layer in others.items())]).encode()
        ).hexdigest()
        is_revised = bool(base._replacements)
        has_history = base._checksum_before_history not in (None, checksum)
        return cls(
            files, tuple(layers), digest, parts, (), checksum, is_revised, gaps, latest, has_history
        )._with_part_sizes()

    def without(self, skipped: Mapping[int, str]) -> "Join":
        """The join without these samples of the base, which are given by part. If there are any, it has another digest."""
        if not skipped:
            return self
        parts = tuple(replace(part, skipped=skipped.get(part.base.part, "")) for part in self.parts)
        # The JSON of the digest and a list of ids for each part, without making an object of every id.
        digest = hashlib.sha256(f'["{self.digest}"'.encode())
        for part in parts:
            digest.update(b', ["%b"]' % part.skipped.encode().replace(b" ", b'", "') if part.skipped else b", []")
        digest.update(b"]")
        return replace(self, digest=digest.hexdigest(), parts=parts)._with_part_sizes()

    @property
    def excluded_count(self) -> int:
        """How many samples of the base are missing in at least one of the layers."""
        return sum(part.base.samples - part.skipped_count for part in self.parts) - sum(self.sizes)

    def excluded(self) -> Iterator[tuple[str, str]]:
        """Yield these samples: clip id and the first layer that lacks it. This reads the indexes of their parts."""
        for part in self.parts:
            if part.partial:
                there = {layer: set(self._read_keys(part.files[layer])) for layer in part.partial}
                for key in part.keep_wanted(self._read_keys(part.base)):
                    lacking = [layer for layer in part.partial if key not in there[layer]]
                    if lacking and not self.gaps.is_removed(key):
                        yield key, lacking[0]

    def rows(self, file: LayerFile, fields: Sequence[str] = ()) -> LayerRows:
        """The clip ids of a tar as it is today, and where ``fields`` are in it.

        Raises :class:`DamageError` if the tar's index is not as it was written, and :class:`UserError` if the tar has no
        such field.
        """
        places = self.gaps.locate(file)
        data = read_first_available(places, self.files.read_index)
        file = places[-1]
        name = self.files.name(index_of(file))
        try:
            rows = parse_rows(data, fields)
        except KeyError as error:
            layer = added_layer_of(error.args[0])
            remedy = f"; add it with: {layer_command(self.files.root, layer)}" if layer else ""
            raise UserError(f"{name}: its samples have no field {error.args[0]!r}{remedy}") from None
        if len(rows.keys) != file.samples:
            raise DamageError(f"{name}: it has {len(rows.keys)} samples, but the dataset lists {file.samples}")
        return rows

    def list_samples(self, part: Part, rows: Mapping[str, LayerRows]) -> tuple[str, ...]:
        """The wanted clip ids of ``part``, with gaps, that all these layers have."""
        then = [LayerRows(self.gaps.restore_keys(part.files[layer], each.keys), {}) for layer, each in rows.items()]
        return part.keep_wanted(shared_keys(then))

    def _read_keys(self, file: LayerFile) -> tuple[str, ...]:
        return self.gaps.restore_keys(file, self.rows(file).keys)

    def _with_part_sizes(self) -> "Join":
        """The join with the ``sizes`` of its parts."""
        sizes = [min(file.samples for file in part.files.values()) - part.skipped_count for part in self.parts]
        unclear = {at: part for at, part in enumerate(self.parts) if len(part.partial) + bool(part.skipped) > 1}
        for at, size in zip(unclear, map_ahead(self._count_in_indexes, unclear.values()), strict=True):
            sizes[at] = size
        return replace(self, sizes=tuple(sizes))

    def _count_in_indexes(self, part: Part) -> int:
        return len(self.list_samples(part, {layer: self.rows(part.files[layer]) for layer in part.partial}))


def shared_keys(layers: Sequence[LayerRows]) -> tuple[str, ...]:
    """The clip ids that all ``layers`` have, in the order of the layers."""
    first, *others = layers
    if all(other.keys == first.keys for other in others):
        return first.keys
    shared = set(first.keys).intersection(*(other.keys for other in others))
    return tuple(key for key in first.keys if key in shared)


def _parts(
    files: DatasetFiles, layers: Sequence[str], base: DatasetRecord, others: Mapping[str, LayerRecord]
) -> Iterator[Part]:
    of_layer = {name: {file.part: file for file in layer.shards} for name, layer in others.items()}
    of_layer[BASE_LAYER] = {file.part: file for file in base.shards if file.layer == BASE_LAYER}
    for part, file in sorted(of_layer[BASE_LAYER].items()):
        for layer in layers:
            if part not in of_layer[layer]:
                raise UserError(
                    f"layer {layer!r} of {files.root} does not list {part_name(part)}; for details, run: faceloom "
                    f"verify {quote_path(files.root)}"
                )
        yield Part({layer: of_layer[layer][part] for layer in layers}, file)
