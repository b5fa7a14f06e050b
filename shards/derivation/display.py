"""Format the plan of a run over stored samples, and its outcomes."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import Any

import pyarrow.compute as pc
from rich.table import Table
from rich.text import Text

from faceloom.host.messages.plural import pluralize
from faceloom.runtime.failures import MAX_LISTED_FAILURES, failure_lines
from faceloom.shards.derivation.layer_ledger import read_outcomes
from faceloom.shards.derivation.layer_plan import LayerPlan
from faceloom.shards.layers import LAYERS_FOLDER


def make_plan_table(
    plan: LayerPlan[Any], resources: Mapping[str, float], settings: Mapping[str, str], workers: str, size: str = ""
) -> Table:
    """Return the table that ``--plan`` prints for a layer.

    Args:
        resources: The cluster's total resources.
        settings: The rows that describe how this kind of layer is computed.
        workers: The text of the row about the workers.
        size: The space that the remaining samples will take, if it is known.
    """
    work_left = f"{pluralize(len(plan.left), 'block')}, {pluralize(plan.samples_left, 'sample')}"
    rows = {
        "dataset": f"{plan.dataset} ({pluralize(plan.samples, 'sample')} in {pluralize(len(plan.blocks), 'block')})",
        "layer": plan.record.layer,
        "done": f"{pluralize(len(plan.done), 'block')}, {pluralize(plan.samples_done, 'sample')}",
        "to do": f"{work_left}, {size}" if size else work_left,
        **settings,
        "cluster": f"{resources.get('CPU', 0):g} CPU, {resources.get('GPU', 0):g} GPU",
        "workers": workers,
        "fingerprint": plan.record.fingerprint,
    }
    table = Table(title="plan", show_header=False, title_justify="left")
    for name, value in rows.items():
        table.add_row(name, Text(value))
    return table


def summarise_layer(plan: LayerPlan[Any]) -> Iterator[str]:
    """Yield the numbers of encoded and failed samples of a complete layer, the first failures, and how to retry them.

    Every sample that has not failed counts as encoded, including a skipped one.
    """
    layer = plan.record.layer
    outcomes = read_outcomes(plan.dataset, layer, len(plan.blocks))
    failed_rows = outcomes.filter(pc.equal(outcomes["outcome"], "failed")).to_pylist()
    yield f"layer {layer} of {plan.dataset}: {len(outcomes) - len(failed_rows)} encoded, {len(failed_rows)} failed"
    yield from list_failures(failure_lines(failed_rows, "clip_id"), len(failed_rows))
    if failed_rows:
        yield advise_on_retry(plan.dataset / LAYERS_FOLDER / layer)


def list_failures(lines: Iterable[str], num_failed: int) -> Iterator[str]:
    """Yield the first lines about failed samples, and then the number of further failures, if there are any."""
    yield from islice(lines, MAX_LISTED_FAILURES)
    if num_failed > MAX_LISTED_FAILURES:
        yield f"and {num_failed - MAX_LISTED_FAILURES:,} more"


def advise_on_retry(folder: Path) -> str:
    """Return the advice on retrying the failed samples of the layer or measure whose blocks are listed in ``folder``."""
    return f"to retry these samples, delete the files that list them in {folder} and run the same command again"
