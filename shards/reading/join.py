"""Determine which samples a reader sees: those that all of its layers have, joined by sample id within each block.

Other layers may lack some samples of the base. A gap has a placeholder key instead of a sample id. A *fingerprint* is a
hash of the settings and weights that made a layer.
"""

import hashlib
import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.dataset import DatasetRecord, LayerFile, block_name
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LayerRecord, added_layer_of, how_to_replace, layer_command, unfinished
from faceloom.shards.reading.files import DatasetFiles, find_earlier, index_of, load_records
from faceloom.shards.reading.gaps import TakedownGaps, find_matching_keys, read_first_available
from faceloom.shards.reading.rows import LayerRows, parse_rows
from faceloom.shards.reading.watch import evict_replaced_files
from faceloom.shards.schema import BASE_LAYER, FIELDS, layer_fields
from faceloom.storage.threads import map_ahead


@dataclass(frozen=True)
class FieldName:
    """A field with the layer that it is read from.

    Readers write it as ``flow.npy`` for the base, and as ``latents/video_moments.safetensors`` for another layer.
    """

    layer: str
    field: str

    @classmethod
    def parse(cls, text: str) -> "FieldName":
        """Parse ``field`` or ``layer/field``. Raise :class:`UserError`, listing the known names, if the schema lacks it."""
        layer, _, field = text.rpartition("/")
        layer = layer or BASE_LAYER
        try:
            known_names = [definition.name for definition in layer_fields(layer, FIELDS)]
        except ValueError as error:
            raise UserError(f"field {text!r}: {error}") from None
        if field not in known_names:
            raise UserError(f"field {text!r}: layer {layer!r} has no such field; it has: {', '.join(known_names)}")
        return cls(layer, field)

    @classmethod
    def resolve(cls, text: str, has_layer: Callable[[str], bool], ignore: Collection[str] = ()) -> "FieldName":
        """Parse a field name, and redirect it to the layer of ``faceloom add`` that overrides it, if the dataset has one.

        Args:
            has_layer: Returns whether the dataset has a layer.
            ignore: The layers that must not override the base.
        """
        layer = added_layer_of(text)
        return cls(layer, text) if layer and layer not in ignore and has_layer(layer) else cls.parse(text)


@dataclass(frozen=True)
class BlockTars:
    """The tars of one block, and the samples of it that a reader skips.

    Attributes:
        files: The tar of each layer that the reader uses.
        base: The tar of the base, even if the reader does not use it.
    """

    files: Mapping[str, LayerFile]
    base: LayerFile
    skipped: str = ""
    """The sorted ids of samples that the reader does not want, with spaces between them. A dataset may have millions."""

    @property
    def skipped_count(self) -> int:
        """The number of skipped samples."""
        return self.skipped.count(" ") + bool(self.skipped)

    def keep_wanted(self, keys: Sequence[str]) -> tuple[str, ...]:
        """Return ``keys`` in order, without those of the skipped samples."""
        skipped_keys = find_matching_keys(keys, self.skipped.split())
        return tuple(key for key in keys if key not in skipped_keys)

    @property
    def partial(self) -> list[str]:
        """The reader's layers that lack some samples of the base in this block."""
        return [layer for layer, file in self.files.items() if file.samples < self.base.samples]


@dataclass(frozen=True)
class Join:
    """The blocks of a dataset, as seen through some of its layers.

    ``blocks`` and ``sizes`` describe the dataset as it was at the checksum ``base``, before any later takedown.

    Attributes:
        digest: A sha256 that identifies the records of the dataset and the layers, and the skipped samples.
        sizes: For each block, the number of samples that all layers have and that are not skipped. It usually follows
            from the records alone, whatever has happened to the files since. Indexes have to be read only if a layer
            lacks samples of a block, and another layer does too or some samples are skipped.
        base: The checksum of the version of the dataset that the reader sees.
        is_revised: Whether the dataset records samples that were replaced, or whose videos are no longer listed.
        gaps: What takedowns have removed since ``base``.
    """

    files: DatasetFiles
    layers: tuple[str, ...]
    digest: str
    blocks: tuple[BlockTars, ...]
    sizes: tuple[int, ...]
    base: str = ""
    is_revised: bool = False
    gaps: TakedownGaps = field(default_factory=TakedownGaps)
    checksum: str = ""
    """The checksum of the dataset when it was opened."""
    has_history: bool = False
    """Whether the dataset already had recorded changes at the checksum ``base``."""

    @classmethod
    def load(
        cls, files: DatasetFiles, layers: Sequence[str], expect: Mapping[str, str], begun: Collection[str] = ()
    ) -> "Join":
        """Read and check the records of a dataset, and join its ``layers``.

        Args:
            expect: Maps a layer to the fingerprint that it must have.
            begun: The checksums that a resumed run began with. If the dataset had one of them before videos were added
                or taken down, it is seen as it was then.

        Raises:
            UserError: If the base or a layer is missing, damaged, incomplete, from another dataset, or does not have
                the expected fingerprint.
            DamageError: If an index that is needed is not as it was written.
        """
        # `is_moving` says that a takedown is still moving its new tars into place. Copies of the tars that takedowns
        # have replaced must not stay in the cache.
        base, layer_records, is_moving = load_records(files.root, layers, begun)
        evict_replaced_files(files.cache, base.removals)
        if not base.complete:
            raise UserError(
                f"{files.root} is not complete; run the same `build` or `curate` command again to finish it"
            )
        for layer, record in layer_records.items():
            if not record.complete:
                raise unfinished(files.root, layer)

        fingerprints = {BASE_LAYER: base.config_fingerprint} | {
            name: layer.fingerprint for name, layer in layer_records.items()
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

        # For a run that began earlier, rebuild the records as they were: without newer blocks, and with the old tars.
        latest = base.checksum
        checksum = find_earlier(base, begun) or latest
        gaps = TakedownGaps.find(base, checksum, is_moving=is_moving)

        # `grown_from` maps earlier checksums to the number of blocks at that time. It does not have the current one.
        if (num_blocks := base.grown_from.get(checksum)) is not None:
            base = gaps.restore_record(base.model_copy(update={"shards": base.shards[:num_blocks]}), BASE_LAYER)
            for name, layer_record in layer_records.items():
                earlier_values = {
                    "base": checksum,
                    "shards": layer_record.shards[:num_blocks],
                    "ledger": layer_record.ledger[:num_blocks],
                }
                layer_records[name] = gaps.restore_record(layer_record.model_copy(update=earlier_values), name)

        blocks = tuple(_iter_blocks(files, layers, base, layer_records))
        digest = hashlib.sha256(
            json.dumps([checksum, sorted((name, layer.checksum) for name, layer in layer_records.items())]).encode()
        ).hexdigest()

        # `replacements` lists the sets of videos that were processed again or left the manifest.
        # `checksum_before_history` is the checksum before the first recorded change, or None if there is none.
        is_revised = bool(base.replacements)
        has_history = base.checksum_before_history not in (None, checksum)

        # `sizes` starts empty, and is filled in by `with_block_sizes`.
        return cls(
            files, tuple(layers), digest, blocks, (), checksum, is_revised, gaps, latest, has_history
        ).with_block_sizes()

    def without(self, skipped: Mapping[int, str]) -> "Join":
        """Return the join without the ``skipped`` samples. If there are any, the result has another digest.

        Args:
            skipped: Maps a block to sorted sample ids, with spaces between them.
        """
        if not skipped:
            return self
        blocks = tuple(replace(block, skipped=skipped.get(block.base.part, "")) for block in self.blocks)
        # Hash the JSON list of the old digest and each block's ids. It is assembled by hand to avoid an object for
        # every id.
        digest = hashlib.sha256(f'["{self.digest}"'.encode())
        for block in blocks:
            digest.update(b', ["%b"]' % block.skipped.encode().replace(b" ", b'", "') if block.skipped else b", []")
        digest.update(b"]")
        return replace(self, digest=digest.hexdigest(), blocks=blocks).with_block_sizes()

    @property
    def excluded_count(self) -> int:
        """The number of samples of the base that are not skipped, but are missing in at least one of the layers."""
        return sum(block.base.samples - block.skipped_count for block in self.blocks) - sum(self.sizes)

    def excluded(self) -> Iterator[tuple[str, str]]:
        """Yield the id of each wanted sample that a layer lacks, with the first such layer.

        This reads the indexes of the affected blocks.
        """
        for block in self.blocks:
            if block.partial:
                keys_by_layer = {layer: set(self._read_keys(block.files[layer])) for layer in block.partial}
                for key in block.keep_wanted(self._read_keys(block.base)):
                    lacking_layers = [layer for layer in block.partial if key not in keys_by_layer[layer]]
                    if lacking_layers and not self.gaps.is_removed(key):
                        yield key, lacking_layers[0]

    def rows(self, file: LayerFile, fields: Sequence[str] = ()) -> LayerRows:
        """Read the index of the current version of a tar, and return its sample ids and the positions of ``fields``.

        Raises:
            DamageError: If the index is not as it was written.
            UserError: If the tar lacks one of the fields.
        """
        # A takedown may have rewritten the tar. `locate` gives its present version once for each path that it may have,
        # with the final path last.
        current_files = self.gaps.locate(file)
        data = read_first_available(current_files, self.files.read_index)
        file = current_files[-1]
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

    def list_samples(self, block: BlockTars, rows: Mapping[str, LayerRows]) -> tuple[str, ...]:
        """Return the sample ids of a block that all layers in ``rows`` have and that are not skipped, including the
        keys of gaps.

        Args:
            rows: The current index of each layer's tar, from :meth:`rows`.
        """
        restored_rows = [
            LayerRows(self.gaps.restore_keys(block.files[layer], layer_rows.keys), {})
            for layer, layer_rows in rows.items()
        ]
        return block.keep_wanted(shared_keys(restored_rows))

    def _read_keys(self, file: LayerFile) -> tuple[str, ...]:
        """Return the sample ids that the tar ``file`` had, with the key of a gap in place of each removed sample."""
        return self.gaps.restore_keys(file, self.rows(file).keys)

    def with_block_sizes(self) -> "Join":
        """Return a copy of the join in which ``sizes`` is computed."""
        sizes = [min(file.samples for file in block.files.values()) - block.skipped_count for block in self.blocks]

        # If samples are missing for several reasons, these may overlap, so the counts in the records are not enough.
        ambiguous_blocks = {
            index: block for index, block in enumerate(self.blocks) if len(block.partial) + bool(block.skipped) > 1
        }
        for index, size in zip(
            ambiguous_blocks, map_ahead(self._count_in_indexes, ambiguous_blocks.values()), strict=True
        ):
            sizes[index] = size
        return replace(self, sizes=tuple(sizes))

    def _count_in_indexes(self, block: BlockTars) -> int:
        """Count the samples of ``block`` that the reader sees, by reading the indexes of the layers that lack some."""
        return len(self.list_samples(block, {layer: self.rows(block.files[layer]) for layer in block.partial}))


def shared_keys(layers: Sequence[LayerRows]) -> tuple[str, ...]:
    """Return the sample ids that all ``layers`` have, in the order of the first."""
    first, *others = layers
    if all(other.keys == first.keys for other in others):
        return first.keys
    common_keys = set(first.keys).intersection(*(other.keys for other in others))
    return tuple(key for key in first.keys if key in common_keys)


def _iter_blocks(
    files: DatasetFiles, layers: Sequence[str], base: DatasetRecord, layer_records: Mapping[str, LayerRecord]
) -> Iterator[BlockTars]:
    """Yield the blocks of the dataset in order, each with its tars of ``layers``.

    Raises:
        UserError: If the record of a layer does not list one of the blocks.
    """
    files_by_layer = {name: {file.part: file for file in layer.shards} for name, layer in layer_records.items()}
    files_by_layer[BASE_LAYER] = {file.part: file for file in base.shards if file.layer == BASE_LAYER}
    for block, file in sorted(files_by_layer[BASE_LAYER].items()):
        for layer in layers:
            if block not in files_by_layer[layer]:
                raise UserError(
                    f"layer {layer!r} of {files.root} does not list {block_name(block)}; for details, run: faceloom "
                    f"verify {quote_path(files.root)}"
                )
        yield BlockTars({layer: files_by_layer[layer][block] for layer in layers}, file)
