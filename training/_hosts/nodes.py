"""Keeps the ranks of ``train --ray`` on nodes that see what the driver sees. Rank 0 need not be on the driver's node."""

from contextlib import suppress
from pathlib import Path
from typing import Any

import ray
from ray.exceptions import RayError
from ray.train import ScalingConfig
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from faceloom.errors import UserError
from faceloom.host._old_gpus import is_old_gpu_name
from faceloom.host._plural import pluralize
from faceloom.runtime._nodes.needs import NodeRequirement, requirement_scope
from faceloom.runtime._nodes.placing import make_exclusion_selector
from faceloom.runtime._nodes.roster import check_nodes, list_barred_nodes
from faceloom.runtime.cluster import connect
from faceloom.training._dividing import advise_workers
from faceloom.training._hosts.gpus import GpuSpec, HardwareSurvey, count_ranks, find_limiting_gpu, list_gpu_specs
from faceloom.training._hosts.ranks import list_required_records
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job

_ASKING_S = 30.0
_KIND = "accelerator_type:"


def select_nodes(config: TrainConfig, device: str, ranks: int) -> dict[str, str]:
    """Check new nodes, and return Ray's label selector for the nodes that are not barred; it is empty if none is.

    Raises :class:`UserError` if the others have fewer than ``ranks`` of the resource ``device``.
    """
    check_nodes({device: 1.0}, wait=True)
    barred = list_barred_nodes()
    nodes = [node for node in ray.nodes() if node["Alive"] and node["Resources"].get(device)] if barred else []
    hosts = ", ".join(sorted({node["NodeManagerHostname"] for node in nodes if node["NodeID"] in barred}))
    if not hosts:
        return {}
    if not hasattr(ScalingConfig, "label_selector"):
        raise UserError(f"Ray {ray.__version__} cannot keep ranks off {hosts}; fix what is named above, or upgrade Ray")
    left = sum(int(node["Resources"][device]) for node in nodes if node["NodeID"] not in barred)
    if left < ranks:
        raise UserError(
            f"without {hosts}, the cluster has {pluralize(left, device)} for {pluralize(ranks, 'rank')}; fix what is named "
            f"above{advise_workers(config, left)}"
        )
    return make_exclusion_selector(barred)


def survey_cluster(address: str, job: Job, workers: int | None, out: Path | None) -> HardwareSurvey:
    """For ``--plan``: find the ranks and the GPU that ``job`` would get at ``address``. Writes nothing."""
    survey = HardwareSurvey(workers or 1)
    try:
        resources = connect(address)
        gpus = int(resources.get("GPU", 0))
        survey.ranks = workers or gpus or 1
        sources = list_required_records([*job.data, job.held_out], job.start)
        survey.card = _ask_for_card()
        count_ranks(job.config, workers, resources)
        with requirement_scope(*([NodeRequirement.from_path("folder", out)] if out else []), *sources.values()):
            select_nodes(job.config, "GPU" if gpus else "CPU", survey.ranks)
    except UserError as error:  # people plan a run before they start its cluster
        survey.fault = str(error)
    finally:
        ray.shutdown()
    return survey


def _ask_for_card() -> GpuSpec | None:
    """Ask the nodes for their tightest GPU. Ray knows no memory, and its name for a kind serves only if none answers."""
    nodes = [node for node in ray.nodes() if node["Alive"] and node["Resources"].get("GPU")]
    ask: Any = ray.remote(num_cpus=0, max_retries=0)(list_gpu_specs)
    places = [NodeAffinitySchedulingStrategy(node["NodeID"], soft=False) for node in nodes]
    calls = [ask.options(scheduling_strategy=place).remote() for place in places]
    cards: list[GpuSpec] = []
    for call in ray.wait(calls, num_returns=len(calls), timeout=_ASKING_S)[0] if calls else ():
        with suppress(RayError):  # the check of the nodes names one that has other code
            cards += ray.get(call)
    kinds = [name.removeprefix(_KIND) for node in nodes for name in node["Resources"] if name.startswith(_KIND)]
    return find_limiting_gpu(cards or [GpuSpec(kind, None, is_old_gpu_name(kind)) for kind in kinds])
