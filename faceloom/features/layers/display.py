"""Format what ``faceloom add`` prints before it begins.

That command adds a *layer* (a group of fields with its own tars) to a finished dataset, one *part* (block of clips) at
a time. The layer holds either optical flow or *face tokens*, SigLIP's encoding of the face. The settings ``run.flow``
configure the workers for both. A layer's *fingerprint* is a hash of the settings and the model that make it.
"""

from collections.abc import Mapping

from rich.table import Table
from rich.text import Text

from faceloom.curation.planning.advice import idle_gpus
from faceloom.curation.planning.display import flow_words
from faceloom.features.layers.plan import AddPlan
from faceloom.host.messages.plural import pluralize
from faceloom.shards.schema import FLOW_LAYER


def model_words(plan: AddPlan) -> str:
    """Describe the model that computes the layer, in a few words."""
    return flow_words(plan.config.flow) if plan.record.layer == FLOW_LAYER else plan.config.face.siglip_model


def advice(plan: AddPlan, resources: Mapping[str, float]) -> str | None:
    """Return a note if the cluster has GPUs that the run would leave idle.

    Return None otherwise, or if ``run.flow.gpus`` was set explicitly.

    Args:
        resources: The cluster's totals, as Ray reports them.
    """
    return None if "gpus" in plan.config.run.flow.model_fields_set else idle_gpus(plan.config, resources)


def plan_table(plan: AddPlan, resources: Mapping[str, float], workers: int) -> Table:
    """Return the plan as the table that ``--plan`` prints.

    Args:
        resources: The cluster's totals, as Ray reports them.
        workers: The number of workers.
    """
    table = Table(title="plan", show_header=False, title_justify="left")
    for name, value in {
        "dataset": f"{plan.dataset} ({pluralize(plan.samples, 'sample')} in {pluralize(len(plan.parts), 'part')})",
        "layer": plan.record.layer,
        "done": f"{pluralize(len(plan.done), 'part')}, {pluralize(plan.samples_done, 'sample')}",
        "to do": f"{pluralize(len(plan.parts) - len(plan.done), 'part')}, "
        f"{pluralize(plan.samples - plan.samples_done, 'sample')}",
        "model": model_words(plan),
        "cluster": f"{resources.get('CPU', 0):g} CPU, {resources.get('GPU', 0):g} GPU",
        "workers": f"{workers} on {'GPUs' if plan.config.run.flow.gpus else 'CPUs'}",
        "fingerprint": plan.record.fingerprint,
    }.items():
        table.add_row(name, Text(value))
    return table
