"""Plans a run that makes a layer from every sample of the base: which parts are done, and which samples are left."""

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import ClassVar

from faceloom.config import differences
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._deriving.layer_ledger import fragment_run
from faceloom.shards._deriving.layer_work import BaseSample
from faceloom.shards.dataset import DatasetRecord, LayerFile, index_path, tar_path
from faceloom.shards.index import DamageError, Entry, read_index, read_layer_file
from faceloom.shards.layers import LayerRecord, layer_ledger_path, layer_record_path
from faceloom.shards.schema import BASE_LAYER


class LayerPlan:
    """What the plans of all layers have in common. Each is a dataclass with at least these fields."""

    dataset: Path
    base: DatasetRecord
    record: LayerRecord
    done: frozenset[int]

    source_fields: ClassVar[frozenset[str]]
    """The fields of the base that the layer is made from."""

    @property
    def parts(self) -> range:
        """The parts of the base layer. Each becomes a part of the new layer."""
        return range(self.base.manifest.blocks)

    @property
    def samples(self) -> int:
        """Number of samples in the base layer."""
        return sum(file.samples for file in _get_base_files(self.base).values())

    @property
    def samples_done(self) -> int:
        """Number of samples in the parts that are done."""
        files = _get_base_files(self.base)
        return sum(files[part].samples for part in self.done)

    @property
    def finished(self) -> bool:
        """Whether nothing is left to do."""
        return self.record.complete and len(self.done) == len(self.parts)

    def blocks_left(self) -> Iterator[tuple[int, list[BaseSample]]]:
        """The samples of each part that is not done, from the index of the base layer.

        Raises :class:`UserError` if an index is not the one that ``dataset.json`` lists.
        """
        files = _get_base_files(self.base)
        for part in self.parts:
            if part not in self.done:
                yield part, _read_base_samples(self.dataset, files[part], self.source_fields)


def finished_base(dataset: Path) -> DatasetRecord:
    """The record of the dataset. Raises :class:`UserError` if it is missing or unfinished."""
    base = DatasetRecord.load(dataset)
    if not base.complete:
        raise UserError(
            f"{dataset} is unfinished; finish it first with the `build` or `curate` command that started it"
        )
    return base


def begun(dataset: Path, layer: str, base: DatasetRecord) -> LayerRecord | None:
    """The record that an earlier run left of ``layer``; None if there is none."""
    return LayerRecord.load(dataset, layer, base, may_lag=True) if layer_record_path(dataset, layer).exists() else None


def has_parts(dataset: Path, layer: str) -> bool:
    """Whether any part of ``layer`` is committed."""
    return any(layer_ledger_path(dataset, layer, 0).parent.glob("part-*.parquet"))


def resumed(
    dataset: Path, base: DatasetRecord, before: LayerRecord | None, record: LayerRecord, remedy: str
) -> tuple[LayerRecord, frozenset[int]]:
    """``record`` as that of a run which goes on from ``before``, and the parts that are done.

    Raises :class:`UserError` with ``remedy`` if anything of the layer was made with other settings.
    """
    layer = record.layer
    if before is not None and before.fingerprint != record.fingerprint:
        changes = differences(before.config, record.config)
        changes += differences(before.fingerprint, record.fingerprint, "fingerprint (revision, configuration, weights)")
        raise UserError(
            f"layer {layer!r} was encoded with other settings; {remedy}, or undo the changes:\n"
            + "\n".join(f"  {change}" for change in changes)
        )
    if before is not None and before.base == base.checksum:
        record = record.model_copy(
            update={"complete": before.complete, "shards": before.shards, "ledger": before.ledger}
        )
    done = frozenset(p for p in range(base.manifest.blocks) if layer_ledger_path(dataset, layer, p).is_file())
    # What was made before clips were added to the base is still valid.
    runs = {record.model_copy(update={"base": checksum}).run for checksum in (base.checksum, *base.continues)}
    for part in sorted(done):
        if fragment_run(dataset, layer, part) not in runs:
            fragment = layer_ledger_path(dataset, layer, part)
            raise UserError(f"{fragment} belongs to a layer that was encoded with other settings; {remedy}")
    return record, done


def layer_files(plan: LayerPlan) -> tuple[LayerFile, ...]:
    """The tars of the layer, as its record lists them. Raises :class:`UserError` if one is missing or damaged."""
    layer = plan.record.layer
    files = []
    for part in plan.parts:
        try:
            files.append(read_layer_file(plan.dataset, part, layer))
            tar = tar_path(plan.dataset, part, layer)
            if not tar.is_file() or tar.stat().st_size != files[-1].bytes:
                raise DamageError(f"{tar} is missing or cut short")
        except DamageError as error:
            fragment = layer_ledger_path(plan.dataset, layer, part)
            raise UserError(f"{error}; delete {fragment} and run the same command again") from None
    return tuple(files)


def _get_base_files(base: DatasetRecord) -> dict[int, LayerFile]:
    return {file.part: file for file in base.shards if file.layer == BASE_LAYER}


def _read_base_samples(dataset: Path, file: LayerFile, fields: Collection[str]) -> list[BaseSample]:
    path = index_path(dataset, file.part)
    try:
        if read_layer_file(dataset, file.part) != file:
            raise DamageError(f"{path} is damaged: it is not the index that dataset.json lists")
        index = read_index(path)
    except (DamageError, OSError) as error:
        raise UserError(f"{error}; to see what else is damaged, run: faceloom verify {quote_path(dataset)}") from None
    entries: dict[str, list[Entry]] = {}
    for entry in index.entries:
        if entry.field in fields:
            entries.setdefault(entry.key, []).append(entry)
    return [BaseSample(file.part, key, tuple(found)) for key, found in entries.items()]
