"""Format what ``faceloom add`` prints before it computes optical flow or face tokens."""

from collections.abc import Mapping

from rich.table import Table

from faceloom.curation.planning.advice import idle_gpus
from faceloom.curation.planning.display import describe_flow
from faceloom.features.layers.plan import AddPlan
from faceloom.shards.derivation.display import make_plan_table
from faceloom.shards.schema import FLOW_LAYER


def model_words(plan: AddPlan) -> str:
    """Describe the model that computes the layer, in a few words."""
    return describe_flow(plan.config.flow) if plan.record.layer == FLOW_LAYER else plan.config.face.siglip_model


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
    devices = "GPUs" if plan.config.run.flow.gpus else "CPUs"
    return make_plan_table(plan, resources, {"model": model_words(plan)}, f"{workers} on {devices}")
