"""Plan a run that derives a layer from every sample of a dataset, and find the blocks that are done."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from faceloom.config import differences
from faceloom.errors import UserError
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord, LayerFile, tar_path
from faceloom.shards.derivation.layer_ledger import fragment_run
from faceloom.shards.derivation.plan import SamplePlan
from faceloom.shards.index import DamageError, read_layer_file
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_ledger_path, layer_record_path
from faceloom.storage.whole_files import block_numbers, file_sizes

RETRY_SAMPLE = "delete the layer's file for its block (layers/NAME/part-NNNNN.parquet) and run the same command again"
"""The advice for retrying a sample on which workers were lost."""


@dataclass(frozen=True, kw_only=True)
class LayerPlan[SampleT](SamplePlan[SampleT]):
    """A plan whose results are stored as a layer.

    Attributes:
        record: The record of the layer that is being made.
    """

    record: LayerRecord

    @property
    def stored_name(self) -> str:
        """The layer's name."""
        return self.record.layer

    @property
    def log_context(self) -> dict[str, str]:
        """The fields that each line of the run's log has."""
        return super().log_context | {"layer": self.record.layer}

    @property
    def finished(self) -> bool:
        """Whether all blocks are done, and the layer's record is complete."""
        return self.record.complete and super().finished


def finished_base(dataset: Path) -> DatasetRecord:
    """Load the record of a finished dataset. Raise :class:`UserError` if it is missing or unfinished."""
    base = DatasetRecord.load(dataset)
    if not base.complete:
        raise UserError(
            f"{dataset} is unfinished; finish it first with the `build` or `curate` command that started it"
        )
    return base


def load_earlier_layer(dataset: Path, layer: str, base: DatasetRecord) -> LayerRecord | None:
    """Load the record that an earlier run left for ``layer``, or return None if there is none.

    The record may date from before videos were added to the dataset.
    """
    return LayerRecord.load(dataset, layer, base, may_lag=True) if layer_record_path(dataset, layer).exists() else None


def has_blocks(dataset: Path, layer: str) -> bool:
    """Return whether any block of ``layer`` is committed."""
    return any(layer_ledger_path(dataset, layer, 0).parent.glob("part-*.parquet"))


def check_resumable(
    dataset: Path, base: DatasetRecord, before: LayerRecord | None, record: LayerRecord, remedy: str
) -> tuple[LayerRecord, frozenset[int]]:
    """Check that a run can continue what earlier runs made of a layer, and find the blocks that are done.

    Args:
        before: The record that an earlier run left, if any.
        record: The record for the current settings.
        remedy: The advice in the error message.

    Returns:
        The record, with the state of ``before`` if that was made from the same base, and the numbers of the committed
        blocks.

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

    # A layer's `base` is the checksum of the dataset that it was made from, which changes when videos are added. After
    # that, the layer is no longer complete.
    if before is not None and before.base == base.checksum:
        record = record.model_copy(
            update={"complete": before.complete, "shards": before.shards, "ledger": before.ledger}
        )
    done_blocks = frozenset(block_numbers(dataset / LAYERS_FOLDER / layer)).intersection(range(base.manifest.blocks))

    # A fragment stores `run`, a hash of the settings' fingerprint and the dataset's checksum. What was made before
    # videos were added is still valid, so the earlier checksums in `continues` are accepted too.
    valid_runs = {record.model_copy(update={"base": checksum}).run for checksum in (base.checksum, *base.continues)}
    for block in sorted(done_blocks - find_sealed_blocks(before, done_blocks)):
        if fragment_run(dataset, layer, block) not in valid_runs:
            fragment = layer_ledger_path(dataset, layer, block)
            raise UserError(f"{fragment} belongs to a layer that was encoded with other settings; {remedy}")
    return record, done_blocks


def find_sealed_blocks(record: LayerRecord | None, done_blocks: frozenset[int]) -> frozenset[int]:
    """Return those of ``done_blocks`` whose files a complete record lists with their checksums.

    A later run need not read these blocks again, so its requests do not grow with the size of the dataset.
    """
    return done_blocks.intersection(range(len(record.ledger))) if record and record.complete else frozenset()


def list_layer_files(plan: LayerPlan[Any], known_files: Mapping[int, LayerFile]) -> tuple[LayerFile, ...]:
    """Return the entries with which the layer's record must list its tars, made from the indexes on disk.

    Args:
        known_files: The entries that are already known, by block. The indexes of these blocks are not read.

    Raises:
        UserError: If an index is unreadable, or a tar is missing or has the wrong size.
    """
    layer = plan.record.layer
    size_by_name = file_sizes(plan.dataset / SHARD_FOLDER)
    files = []
    for block in plan.blocks:
        try:
            files.append(known_files.get(block) or read_layer_file(plan.dataset, block, layer))
            tar = tar_path(plan.dataset, block, layer)
            if size_by_name.get(tar.name) != files[-1].bytes:
                raise DamageError(f"{tar} is missing or truncated")
        except DamageError as error:
            fragment = layer_ledger_path(plan.dataset, layer, block)
            raise UserError(f"{error}; delete {fragment} and run the same command again") from None
    return tuple(files)
