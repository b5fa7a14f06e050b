"""Which nodes the autoscaler would start for what is really pending on a cluster whose only worker is a GPU node."""

from pathlib import Path

import pytest
import ray
import yaml
from ray._private.worker import global_worker
from ray.autoscaler.v2.sdk import get_cluster_resource_state
from ray.cluster_utils import Cluster
from ray.util.placement_group import placement_group, remove_placement_group

from faceloom.runtime.executor import list_nodes
from faceloom.runtime.nodes.placement import AutoscalerDemand, apply_placement, prefer_node
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.runtime.tasks import map_tasks
from faceloom.training.distributed.nodes import select_nodes
from tests.autoscaler import plan_launches
from tests.clusters import add_node
from tests.waiting import wait_for

NODE_TYPES = yaml.safe_load((Path(__file__).parents[2] / "ray_cluster.yaml").read_text("utf-8"))["available_node_types"]
GIB = 1 << 30


@ray.remote
class Worker:
    def locate(self):
        return ray.get_runtime_context().get_node_id()


@pytest.fixture(scope="module")
def cluster():
    return Cluster()


@pytest.fixture(scope="module")
def gpu_node(cluster):
    add_node(cluster, 0, memory=GIB, include_dashboard=False)
    node = add_node(cluster, 1, num_gpus=1, memory=4 * GIB, labels=NODE_TYPES["gpu"].get("labels"))
    ray.init(address=cluster.address, log_to_driver=False, logging_level="error")
    yield node.node_id
    disconnect()
    cluster.shutdown()


def read_pending():
    state = get_cluster_resource_state(global_worker.gcs_client)
    return {
        "resource_requests": [entry for entry in state.pending_resource_requests if entry.request.resources_bundle],
        "gang_resource_requests": list(state.pending_gang_resource_requests),
    }


@pytest.fixture(autouse=True)
def _nothing_pending(gpu_node):
    wait_for(lambda: not any(read_pending().values()), 120)


def list_rented():
    """Return the types of the nodes that would start: at first, and once all CPU nodes are running."""
    wait_for(lambda: any(read_pending().values()), 120)
    pending = read_pending()
    return [[*plan_launches(may_add_cpu_nodes=may_add, **pending)[0]] for may_add in (True, False)]


@pytest.mark.parametrize(
    ("needs", "rented"), [({"CPU": 1}, [["cpu"], []]), ({"CPU": 1, "GPU": 0.25}, [["gpu"], ["gpu"]])]
)
def test_a_request_for_more_nodes_gets_gpu_nodes_only_if_it_needs_a_gpu(needs, rented):
    demand = AutoscalerDemand()
    demand.request_nodes([(needs, 4)], list_nodes())
    try:
        assert list_rented() == rented
    finally:
        demand.withdraw()


@pytest.mark.parametrize("seat", [None, "gpu", "head"])
def test_cpu_workers_use_a_running_gpu_node_but_start_no_other(gpu_node, seat):
    first = apply_placement(Worker, num_cpus=1).remote()
    assert ray.get(first.locate.remote(), timeout=120) == gpu_node
    (head,) = list_nodes().keys() - {gpu_node}
    with prefer_node({"gpu": gpu_node, "head": head}.get(seat), strict=True):
        second = apply_placement(Worker, num_cpus=1).remote()
    demand = AutoscalerDemand()
    try:
        if seat == "gpu":  # Ray reports no demand for a request that names its node, so wait for a later request.
            demand.request_nodes([({"CPU": 1}, 1)], list_nodes())
        assert list_rented() == [["cpu"], []]
        ray.kill(first)
        if seat != "head":
            assert ray.get(second.locate.remote(), timeout=120) == gpu_node
    finally:
        demand.withdraw()
        ray.kill(first)
        ray.kill(second)


def test_tasks_that_reserve_memory_run_on_the_gpu_node(gpu_node):
    nodes = map_tasks(lambda _: ray.get_runtime_context().get_node_id(), range(3), None, memory_bytes=3 * GIB)
    assert list(nodes) == [gpu_node] * 3


def test_tasks_that_are_too_large_for_the_cpu_nodes_run_on_the_gpu_node(cluster, gpu_node):
    cpu_node = add_node(cluster, 2, memory=GIB)
    try:
        wait_for(lambda: cpu_node.node_id in list_nodes(), 120)
        nodes = map_tasks(lambda _: ray.get_runtime_context().get_node_id(), range(3), None, memory_bytes=3 * GIB)
        assert list(nodes) == [gpu_node] * 3
    finally:
        cluster.remove_node(cpu_node)
        wait_for(lambda: cpu_node.node_id not in list_nodes(), 120)


def test_a_task_that_waits_for_memory_starts_no_gpu_node():
    task = apply_placement(ray.remote(num_cpus=0)(lambda: None), memory=64 * GIB).remote()
    try:
        assert list_rented() == [["cpu"], []]
    finally:
        ray.cancel(task)


def test_ranks_that_train_on_cpus_start_no_gpu_node():
    group = placement_group([{"CPU": 1}] * 2, bundle_label_selector=[select_nodes(None, "CPU", 2)] * 2)
    try:
        assert list_rented() == [["cpu"], []]
    finally:
        remove_placement_group(group)
