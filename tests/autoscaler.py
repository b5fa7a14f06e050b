"""The scheduler of the autoscaler that ``ray up`` starts (version 2), with ``ray_cluster.yaml``. It contacts no cloud."""

from pathlib import Path

import yaml
from ray.autoscaler.v2.instance_manager.config import AutoscalingConfig
from ray.autoscaler.v2.scheduler import ResourceDemandScheduler, SchedulingRequest


def plan_launches(*, may_add_cpu_nodes=True, **requests):
    """Return the nodes by type that would be started beside the head, and the single requests that remain unmet."""
    text = (Path(__file__).parents[1] / "ray_cluster.yaml").read_text("utf-8")
    config = AutoscalingConfig(yaml.safe_load(text), skip_content_hash=True)
    node_types = config.get_node_type_configs()
    del node_types[config.get_head_node_type()]
    # The autoscaler asks AWS for the memory of each instance type, and offers 70 % of it.
    for name, gib in {"cpu": 128, "gpu": 1152}.items():
        node_types[name].resources["memory"] = int(0.7 * gib) << 30
    if not may_add_cpu_nodes:
        node_types["cpu"].max_worker_nodes = 0
    reply = ResourceDemandScheduler().schedule(
        SchedulingRequest(
            disable_launch_config_check=True,
            node_type_configs=node_types,
            max_num_nodes=config.get_max_num_worker_nodes(),
            **requests,
        )
    )
    return {launch.instance_type: launch.count for launch in reply.to_launch}, list(reply.infeasible_resource_requests)
