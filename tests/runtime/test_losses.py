"""A node that dies is named, and does not choose the settings of a new dataset."""

import socket
import threading
import time
from unittest.mock import Mock

import pytest
import ray
from ray.cluster_utils import Cluster
from ray.core.generated.common_pb2 import NodeDeathInfo
from ray.core.generated.gcs_pb2 import GcsNodeInfo

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.planning.hardware import GPU_FLOW_SETTINGS, ClusterHardware
from faceloom.errors import UserError
from faceloom.runtime.nodes import losses, roster
from faceloom.runtime.nodes.needs import RequirementScope, requirement_scope
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.runtime.suspension import PauseTracker
from tests.clusters import add_node
from tests.waiting import wait_for

HOST = socket.gethostname()
DAY_S = 86400
CRASHED = NodeDeathInfo.UNEXPECTED_TERMINATION
STOPPED = NodeDeathInfo.EXPECTED_TERMINATION
IDLE = NodeDeathInfo.AUTOSCALER_DRAIN_IDLE


@pytest.fixture
def cluster():
    cluster = Cluster()
    add_node(cluster, 1, _system_config={"health_check_initial_delay_ms": 0, "health_check_period_ms": 200})
    ray.init(address=cluster.address, log_to_driver=False, logging_level="error")
    yield cluster
    disconnect()
    cluster.shutdown()


def test_a_dead_gpu_node_is_named_and_waited_for_and_no_dataset_begins_without_it(cluster, caplog, monkeypatch):
    caplog.set_level("INFO", "faceloom")
    monkeypatch.setattr(losses, "_POLL_INTERVAL_S", 0.1)
    node = add_node(cluster, 1, num_gpus=1, node_name="gpu-1")
    with requirement_scope():
        roster.watch_nodes()
        cluster.remove_node(node, allow_graceful=False)
        wait_for(lambda: f"the node {HOST} (gpu-1) has died: " in caplog.text, 120)

        with monkeypatch.context() as impatient:
            impatient.setattr(losses, "_RESTART_S", 0)
            hardware = ClusterHardware.from_cluster(None)
        with pytest.raises(UserError, match=r"GPUs were lost with \S+ \(gpu-1\).*--set run.flow.gpus=0"):
            BuildRecipe().make_config(hardware)

        # The node comes back only once the command waits for it.
        surveys = []
        command = threading.Thread(target=lambda: surveys.append(ClusterHardware.from_cluster(None)))
        command.start()
        wait_for(lambda: f"waiting for {HOST} (gpu-1) to rejoin" in caplog.text)
        add_node(cluster, 1, num_gpus=1, node_name="gpu-1")
        command.join()
    assert BuildRecipe().make_config(surveys[0]).flow.dtype == GPU_FLOW_SETTINGS["dtype"]
    assert caplog.text.count("has died") == 1


@pytest.mark.parametrize(
    ("overrides", "is_refused"),
    [
        (["flow.model=none"], True),  # SigLIP would run only once per shot.
        (["face.encoder=none"], True),
        (["run.flow.gpus=0"], False),
        (["run.flow.gpus=1"], False),
        (["flow.device=cpu"], False),
        (["flow.model=none", "face.encoder=none"], False),
    ],
)
def test_lost_gpus_stop_only_a_new_dataset_whose_settings_they_would_change(overrides, is_refused):
    recipe = BuildRecipe(overrides=overrides)
    hardware = ClusterHardware([{"CPU": 4}], lost_gpu_hosts=["gpu-1"])
    if is_refused:
        with pytest.raises(UserError, match="gpu-1"):
            recipe.make_config(hardware)
    else:
        assert recipe.make_config(hardware) == recipe.make_config(ClusterHardware([{"CPU": 4}]))
    assert recipe.make_config(hardware, stored_settings={}) == recipe.make_config(
        ClusterHardware([{"CPU": 4}]), stored_settings={}
    )


@pytest.mark.parametrize(
    ("ends", "lost_hosts", "reported_hosts"),
    [
        ([(CRASHED, 5)], ["gpu-0"], ["gpu-0"]),
        ([(CRASHED, DAY_S)], ["gpu-0"], []),
        ([(STOPPED, 5)], ["gpu-0"], []),
        ([(STOPPED, DAY_S)], [], []),
        ([(IDLE, 5)], [], []),
        ([(CRASHED, DAY_S), (IDLE, 5)], [], []),
        ([(CRASHED, 5), None], [], ["gpu-0"]),
    ],
)
def test_gpus_that_were_given_up_on_purpose_are_not_lost(monkeypatch, caplog, ends, lost_hosts, reported_hosts):
    nodes = {}
    for number, end in enumerate(ends):
        node = GcsNodeInfo(node_id=bytes([number]), node_manager_hostname=f"gpu-{number}", resources_total={"GPU": 1})
        nodes[number] = node
        if end:
            node.state = GcsNodeInfo.DEAD
            node.death_info.reason, age_s = end
            node.end_time_ms = int(1000 * (time.time() - age_s))
    monkeypatch.setattr(
        losses, "_find_gcs_client", Mock(return_value=Mock(**{"get_all_node_info.return_value": nodes}))
    )
    monkeypatch.setattr(ray, "is_initialized", lambda: True)
    assert [node.host for node in losses.list_lost_gpu_nodes()] == lost_hosts
    with losses.report_lost_nodes():
        assert [message.split()[2] for message in caplog.messages] == reported_hosts


def test_each_node_whose_check_is_slow_is_named_once(monkeypatch, caplog):
    monkeypatch.setattr(roster, "_SLOW_CHECK_S", -1)
    monkeypatch.setattr(roster.board, "put_shared_value", Mock())
    nodes = roster._NodeRoster(RequirementScope(), "job")
    for node in ("first", "second", "first"):
        nodes._handle_unanswered_check(node, "no process starts there")
    assert caplog.messages == [
        "waiting for first to complete its node check",
        "waiting for second to complete its node check",
    ]


def test_a_node_is_not_barred_for_its_silence_during_a_suspension(monkeypatch):
    now = [0]
    monkeypatch.setattr(roster, "time", Mock(monotonic=lambda: now[0]))
    monkeypatch.setattr(roster.board, "put_shared_value", Mock())
    nodes = roster._NodeRoster(RequirementScope(), "job")
    nodes.bar = Mock()
    nodes.suspensions = PauseTracker(lambda: now[0], interval_s=100)
    nodes.suspensions.start()
    for now[0] in (0, *range(3600, 4500, 100)):
        nodes.bar.assert_not_called()
        nodes._handle_unanswered_check("node", "no process starts there")
    nodes.suspensions.stop()
    nodes.bar.assert_called_once()
