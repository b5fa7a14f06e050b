"""Plan a run that derives a layer from every sample of a dataset: which parts are done, and which samples are left.

A *layer* is a group of sample fields with its own tars, and the *base* is the layer that curation writes. A *part* is a
block of consecutive clips, with one tar per layer. It is done once its *ledger fragment*, the table of its samples'
outcomes, is written. A *record* is the JSON file that lists a layer's tars and the fingerprint of its settings.
"""

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import ClassVar

from faceloom.config import differences
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord, LayerFile, index_path, tar_path
from faceloom.shards.derivation.layer_ledger import fragment_run
from faceloom.shards.derivation.layer_work import BaseSample
from faceloom.shards.index import DamageError, Entry, read_index, read_layer_file
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_ledger_path, layer_record_path
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage.whole_files import file_sizes, part_numbers


class LayerPlan:
    """The base class of the plans of all derived layers. Each subclass is a dataclass with at least these fields.

    Attributes:
        dataset: The dataset folder.
        base: The record of the dataset.
        record: The record of the layer that is being made.
        done: The numbers of the parts that are already committed.
    """

    dataset: Path
    base: DatasetRecord
    record: LayerRecord
    done: frozenset[int]

    source_fields: ClassVar[frozenset[str]]
    """The fields of the base that the layer is made from."""

    @property
    def parts(self) -> range:
        """The numbers of the parts of the base layer. Each becomes a part of the new layer."""
        return range(self.base.manifest.blocks)

    @property
    def samples(self) -> int:
        """The number of samples in the base layer."""
        return sum(file.samples for file in get_base_files(self.base).values())

    @property
    def samples_done(self) -> int:
        """The number of samples of the base in the parts that are done."""
        files = get_base_files(self.base)
        return sum(files[part].samples for part in self.done)

    @property
    def finished(self) -> bool:
        """Whether nothing is left to do."""
        return self.record.complete and len(self.done) == len(self.parts)

    def blocks_left(self) -> Iterator[tuple[int, list[BaseSample]]]:
        """Yield the number and the samples of each part that is not done, from the indexes of the base layer.

        Raises:
            UserError: If an index is unreadable, or is not the one that ``dataset.json`` lists.
        """
        files = get_base_files(self.base)
        for part in self.parts:
            if part not in self.done:
                yield part, read_base_samples(self.dataset, files[part], self.source_fields)


def finished_base(dataset: Path) -> DatasetRecord:
    """Load the record of a finished dataset. Raise :class:`UserError` if it is missing or unfinished."""
    base = DatasetRecord.load(dataset)
    if not base.complete:
        raise UserError(
            f"{dataset} is unfinished; finish it first with the `build` or `curate` command that started it"
        )
    return base


def begun(dataset: Path, layer: str, base: DatasetRecord) -> LayerRecord | None:
    """Load the record that an earlier run left for ``layer``, or return None if there is none.

    The record may date from before clips were added to the dataset.
    """
    return LayerRecord.load(dataset, layer, base, may_lag=True) if layer_record_path(dataset, layer).exists() else None


def has_parts(dataset: Path, layer: str) -> bool:
    """Return whether any part of ``layer`` is committed."""
    return any(layer_ledger_path(dataset, layer, 0).parent.glob("part-*.parquet"))


def resumed(
    dataset: Path, base: DatasetRecord, before: LayerRecord | None, record: LayerRecord, remedy: str
) -> tuple[LayerRecord, frozenset[int]]:
    """Check that a run can continue what earlier runs made of a layer, and find the parts that are done.

    Args:
        before: The record that an earlier run left, if any.
        record: The record for the current settings.
        remedy: The advice in the error message.

    Returns:
        The record, with the state of ``before`` if that was made from the same base, and the numbers of the committed
        parts.

    Raises:
        UserError: If anything of the layer was made with other settings.
    """
    layer = record.layer
    if before is not None and before.fingerprint != record.fingerprint:
        changes = differences(before.config, record.config)
        changes += differences(before.fingerprint, record.fingerprint, "fingerprint (revision, configuration, weights)")
        raise UserError(
            f"layer {layer!r} was encoded with other settings; {remedy}, or undo the changes:\n"
            + "\n".join(f"  {change}" for change in changes)
        )

    # A layer's `base` is the checksum of the dataset that it was made from, which changes when clips are added. After
    # that, the layer is no longer complete.
    if before is not None and before.base == base.checksum:
        record = record.model_copy(
            update={"complete": before.complete, "shards": before.shards, "ledger": before.ledger}
        )
    done_parts = frozenset(part_numbers(dataset / LAYERS_FOLDER / layer)).intersection(range(base.manifest.blocks))

    # A fragment stores `run`, a hash of the settings' fingerprint and the dataset's checksum. What was made before
    # clips were added is still valid, so the earlier checksums in `continues` are accepted too.
    valid_runs = {record.model_copy(update={"base": checksum}).run for checksum in (base.checksum, *base.continues)}
    for part in sorted(done_parts - find_sealed_parts(before, done_parts)):
        if fragment_run(dataset, layer, part) not in valid_runs:
            fragment = layer_ledger_path(dataset, layer, part)
            raise UserError(f"{fragment} belongs to a layer that was encoded with other settings; {remedy}")
    return record, done_parts


def find_sealed_parts(record: LayerRecord | None, done_parts: frozenset[int]) -> frozenset[int]:
    """Return those of ``done_parts`` whose files a complete record lists with their checksums.

    A later run need not read these parts again, so its requests do not grow with the size of the dataset.
    """
    return done_parts.intersection(range(len(record.ledger))) if record and record.complete else frozenset()


def list_layer_files(plan: LayerPlan, known_files: Mapping[int, LayerFile]) -> tuple[LayerFile, ...]:
    """Return the entries with which the layer's record must list its tars, made from the indexes on disk.

    Args:
        known_files: The entries that are already known, by part. The indexes of these parts are not read.

    Raises:
        UserError: If an index is unreadable, or a tar is missing or has the wrong size.
    """
    layer = plan.record.layer
    size_by_name = file_sizes(plan.dataset / SHARD_FOLDER)
    files = []
    for part in plan.parts:
        try:
            files.append(known_files.get(part) or read_layer_file(plan.dataset, part, layer))
            tar = tar_path(plan.dataset, part, layer)
            if size_by_name.get(tar.name) != files[-1].bytes:
                raise DamageError(f"{tar} is missing or truncated")
        except DamageError as error:
            fragment = layer_ledger_path(plan.dataset, layer, part)
            raise UserError(f"{error}; delete {fragment} and run the same command again") from None
    return tuple(files)


def get_base_files(base: DatasetRecord) -> dict[int, LayerFile]:
    """Return the tars of the base layer, by part."""
    return {file.part: file for file in base.shards if file.layer == BASE_LAYER}


def read_base_samples(dataset: Path, file: LayerFile, fields: Collection[str]) -> list[BaseSample]:
    """Read the index of one tar of the base, and return its samples with the index entries of ``fields``.

    Raises:
        UserError: If the index is unreadable, or is not the one that ``dataset.json`` lists.
    """
    path = index_path(dataset, file.part)
    try:
        if read_layer_file(dataset, file.part) != file:
            raise DamageError(f"{path} is damaged: it is not the index that dataset.json lists")
        index = read_index(path)
    except (DamageError, OSError) as error:
        raise UserError(f"{error}; to see what else is damaged, run: faceloom verify {quote_path(dataset)}") from None
    entries_by_clip: dict[str, list[Entry]] = {}
    for entry in index.entries:
        if entry.field in fields:
            entries_by_clip.setdefault(entry.key, []).append(entry)
    return [BaseSample(file.part, key, tuple(clip_entries)) for key, clip_entries in entries_by_clip.items()]
