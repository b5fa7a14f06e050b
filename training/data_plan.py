"""Describe the datasets of a training run for ``train --plan``, without reading any sample or model weights.

The *origin* of a dataset's layer of latents says how that layer was made.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.reading.skipped import SkippedSamples
from faceloom.training.batches.dataset_reader import open_datasets
from faceloom.training.batches.datasets import apply_layer_layout, check_datasets_mixable, read_layer_origin
from faceloom.training.batches.prepared import Recipe, needed_fields
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from faceloom.training.left_out import LeftOutSamples
from faceloom.training.lora.base import describe_mode_problem
from faceloom.training.runs.split import RunSplit
from faceloom.training.validation.people import count_run_people

_OVERFITTING_EPOCHS = 100
"""A run with more epochs than this gets a note that the model may memorise its samples."""


def list_missing_data(datasets: Iterable[Path | None]) -> Iterator[str]:
    """Yield an error message for each dataset that cannot be opened. Entries that are None are skipped."""
    for root in filter(None, datasets):
        try:
            DatasetRecord.load(root)
        except UserError as error:
            yield str(error)


def describe_data(
    config: TrainConfig, data: Sequence[Path], held_out: Path | None, skipped: SkippedSamples | None = None
) -> Iterator[str]:
    """Yield the lines that report the number of training samples and epochs, with any notes about the data.

    Args:
        data: The training datasets.
        held_out: The validation dataset, if there is one.
        skipped: The samples that the run skips, which are not counted.

    Raises:
        UserError: If there are no samples, or the datasets do not match the configuration or each other.
    """
    num_samples = 0
    for table in map(SampleTable, data):
        # `skipped` maps a dataset's checksum to the samples that training skips in it, as one string of space-separated
        # ids per block. Such an entry is complete, so it is subtracted from all stored samples. For a dataset without
        # one, `count()` already omits the samples that the dataset itself leaves out.
        skipped_by_block = (skipped or {}).get(table.record.checksum)
        num_samples += (
            table.count("stored") - len(" ".join(skipped_by_block.values()).split())
            if skipped_by_block
            else table.count()
        )
    if not num_samples:
        raise UserError("the data contains no samples to train on; add more footage")

    epochs = sum(stage.steps for stage in config.stages) * config.batch.size / num_samples
    yield f"data: {pluralize(num_samples, 'sample', grouped=True)}, so {epochs:,.{2 if epochs < 10 else 0}f} epochs"
    if epochs > _OVERFITTING_EPOCHS:
        steps_setting = f"stages.{config.stages[-1].name}.steps"
        yield f"note: the model may memorise so few samples; add footage, or lower {steps_setting} or batch.size"

    # Check the datasets as the run would. The VAE's weights are not compared, because that could download them.
    recipe = Recipe(config.data, config.codec, config.reference, config.weight)
    origins = [read_layer_origin(root, recipe, weights=False) for root in data]
    check_datasets_mixable(data, origins)

    # This is called only for its check that `reference.frame` suits the layer.
    apply_layer_layout(recipe, origins[0])
    if held_out is not None:
        read_layer_origin(held_out, recipe, weights=False)

    # A LoRA adapter should learn from landmarks that lie on the face and begin in the portrait's pose, which only the
    # drawing mode `first` gives.
    if config.lora.rank and (note := describe_mode_problem(origins[0].landmarks.mode)):
        yield f"note: {note}"


def describe_people(job: Job, split: RunSplit | None, skipped: LeftOutSamples) -> str | None:
    """Return the note that the run would print about its number of people, or None if it would print none.

    There is a note if the people are too few for a verdict, or if their number is only an estimate.
    """
    job = replace(job, held_out=job.data[split.dataset]) if split else job
    headcount = count_run_people(job, skipped.data, skipped.held_out, split.by if split else None)
    return headcount.describe(split.share if split else None) if headcount else None


def check_data_opens(job: Job, config: TrainConfig, left_out: LeftOutSamples) -> None:
    """Open the job's datasets as the run would, and raise :class:`UserError` if a layer is unfinished or outdated.

    A layer that lacks the newest samples still suits a resumed run which began before they were added.
    """
    recipe = Recipe(config.data, config.codec, config.reference, config.weight)
    for root, skipped in (*((root, left_out.data) for root in job.data), (job.held_out, left_out.held_out)):
        if root is not None:
            origin = read_layer_origin(root, recipe, weights=False)
            open_datasets(
                [root], needed_fields(apply_layer_layout(recipe, origin), origin.backend), config.data, skipped
            )
