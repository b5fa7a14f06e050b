"""Say what a run of a user's layer will do, and what became of the samples."""

from collections import Counter
from collections.abc import Iterator, Sequence

import pyarrow.compute as pc

from faceloom.features.arrays.plan import OwnLayerPlan
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.failures import MAX_LISTED_FAILURES, failure_lines
from faceloom.shards.derivation.display import advise_on_retry, list_failures
from faceloom.shards.derivation.layer_ledger import read_fragment
from faceloom.shards.format.own_arrays import COMPRESSED_EXTENSION
from faceloom.shards.format.own_layers import list_arrays
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord


def describe_plan(plan: OwnLayerPlan, num_workers: int) -> Iterator[str]:
    """Yield lines that list the layer's arrays, the samples that are left, and the space that they will take."""
    arrays = list_arrays(plan.record)
    for array in arrays:
        yield f"{array.name}: {array.dtype} {list(array.shape)}"
    num_left = plan.samples_left
    num_gpus = plan.config.run.face.gpus
    gpus = f", each with {num_gpus:g} GPU" if num_gpus else ""
    yield f"  samples to compute: {num_left:,} of {plan.samples:,}; workers: {num_workers}{gpus}"

    sample_mb = plan.sample_bytes / 1e6
    compression = ", before compression" if any(array.field.endswith(COMPRESSED_EXTENSION) for array in arrays) else ""
    yield f"  size: {sample_mb:,.3f} MB per sample, {sample_mb * num_left:,.1f} MB in total{compression}"
    if plan.discards:
        yield f"  the stored layer {plan.name} will be replaced"


def describe_outcomes(plan: OwnLayerPlan, record: LayerRecord, new_blocks: Sequence[int]) -> tuple[list[str], int]:
    """Summarise a finished layer.

    Args:
        record: The layer's complete record.
        new_blocks: The blocks whose tables of outcomes are read, one at a time. The record gives the totals of the
            others.

    Returns:
        The lines to print, and the number of failed samples in ``new_blocks``.
    """
    counts = Counter[str]()
    first_failures: list[dict[str, object]] = []
    for block in new_blocks:
        rows = read_fragment(plan.dataset, record.layer, block)
        counts.update(rows["outcome"].to_pylist())
        first_failures += rows.filter(pc.equal(rows["outcome"], "failed")).to_pylist()
        del first_failures[MAX_LISTED_FAILURES:]

    num_stored = sum(file.samples for file in record.shards)
    size_mb = sum(file.bytes for file in record.shards) / 1e6
    num_earlier = plan.samples - num_stored - counts["skipped"] - counts["failed"]
    lacking = {"skipped": counts["skipped"], "failed": counts["failed"], "skipped or failed earlier": num_earlier}
    summary = f"{plan.name}: stored for {num_stored:,} of {pluralize(plan.samples, 'sample', grouped=True)}"
    summary += f", {size_mb:,.1f} MB" + "".join(f"; {count:,} {label}" for label, count in lacking.items() if count)

    lines = [summary, *list_failures(failure_lines(first_failures, "clip_id"), counts["failed"])]
    if counts["failed"] and num_stored:
        retry_advice = advise_on_retry(plan.dataset / LAYERS_FOLDER / record.layer)
        lines.append(f"{retry_advice}; if you have changed the code, pass --replace")
    return lines, counts["failed"]
