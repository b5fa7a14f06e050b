"""What ``train --plan`` says about the datasets. It reads no sample and no weights."""

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.managing._splitting.in_place import InPlaceSplit
from faceloom.shards._contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.training._lora.base import describe_mode_problem
from faceloom.training.batches.datasets import _apply_layer_layout, _check_datasets_mixable, _read_layer_origin
from faceloom.training.batches.prepared import Recipe
from faceloom.training.config import TrainConfig

_MANY_EPOCHS = 100


def list_missing_data(datasets: Iterable[Path | None]) -> Iterator[str]:
    """Yield a line for each of ``datasets`` that cannot be opened."""
    for root in filter(None, datasets):
        try:
            DatasetRecord.load(root)
        except UserError as error:
            yield str(error)


def describe_data(
    config: TrainConfig, data: Sequence[Path], held_out: Path | None, drawn: InPlaceSplit | None = None
) -> Iterator[str]:
    """Say how often the run would see each sample. Raises :class:`UserError` where the run would refuse the data."""
    samples = 0
    for table in map(SampleTable, data):
        skipped = drawn.data.get(table.record.checksum) if drawn else None
        samples += table.count("stored") - len(" ".join(skipped.values()).split()) if skipped else table.count()
    yield from drawn.notes if drawn else ()
    if not samples:
        raise UserError("the data holds no samples to train on; curate more footage")
    epochs = sum(stage.steps for stage in config.stages) * config.batch.size / samples
    yield f"data: {pluralize(samples, 'sample', grouped=True)}, so {epochs:,.{2 if epochs < 10 else 0}f} epochs"
    if epochs > _MANY_EPOCHS:
        steps = f"stages.{config.stages[-1].name}.steps"
        yield f"note: the model may learn so few samples by heart; add footage, or lower {steps} or batch.size"
    recipe = Recipe(config.data, config.codec, config.reference, config.weight)
    origins = [_read_layer_origin(root, recipe, weights=False) for root in data]
    _check_datasets_mixable(data, origins)
    _apply_layer_layout(recipe, origins[0])
    if held_out is not None:
        _read_layer_origin(held_out, recipe, weights=False)
    if config.lora.rank and (note := describe_mode_problem(origins[0].landmarks.mode)):
        yield f"note: {note}"
