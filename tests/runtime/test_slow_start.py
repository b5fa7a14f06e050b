"""Ray on a machine so busy that its agents take as long to start as the test likes."""

import gc
import os
import socket
from contextlib import suppress
from unittest.mock import Mock

import ray

from faceloom.runtime.cluster import connect
from faceloom.runtime.nodes import slow_start
from faceloom.runtime.nodes.shutdown import disconnect
from tests.waiting import wait_for

# Every Python process runs this first.
HOLD = """
import pathlib, sys, time

folder = pathlib.Path(__file__).parent
for agent in ("dashboard/agent.py", "runtime_env/agent/main.py"):
    if any(argument.endswith(agent) for argument in sys.orig_argv):
        (folder / f"held {agent.split('/')[0]}").touch()
        while not (folder / "go").exists():
            time.sleep(0.1)
"""


def test_a_cluster_starts_before_its_agents_and_works_when_they_are_there(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(HOLD)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("RAY_enable_metrics_collection", "1")
    try:
        assert connect("local")["CPU"] >= 1
        wait_for(lambda: len(list(tmp_path.glob("held *"))) == 2, 300)
        timeout = ray.remote(lambda: os.environ["RAY_agent_register_timeout_ms"])  # noqa: SIM112
        answer = timeout.options(runtime_env={"env_vars": {"ANY": "1"}}).remote()
        assert not ray.wait([answer], timeout=1)[0], "no worker with a runtime_env can start without the agents"
        (tmp_path / "go").touch()
        assert ray.get(answer, timeout=300) == "300000"
    finally:
        (tmp_path / "go").touch()
        disconnect()


def test_the_settings_of_the_user_win_and_nothing_stays_changed(monkeypatch):
    name = "RAY_worker_register_timeout_seconds"
    monkeypatch.setenv(name, "7")
    before = dict(os.environ), ray._private.services.start_raylet
    with slow_start.extend_startup_timeouts():
        assert os.environ[name] == "7"
    assert (dict(os.environ), ray._private.services.start_raylet) == before


def start_fake_raylet(monkeypatch, folder):
    """Start a raylet that is no process, and return it. Its ``ports`` are those that its agents were given."""

    def start_raylet(
        session_dir,
        node_id,
        metrics_agent_port=0,
        metrics_export_port=0,
        runtime_env_agent_port=0,
        dashboard_agent_listen_port=0,
    ):
        ports = {metrics_agent_port, metrics_export_port, runtime_env_agent_port, dashboard_agent_listen_port}
        return Mock(ports=ports - {0})

    monkeypatch.setattr(ray._private.services, "start_raylet", start_raylet)
    with slow_start.extend_startup_timeouts():
        return ray._private.services.start_raylet(str(folder), ray.NodeID.from_random().hex())


def is_free(port):
    with suppress(OSError), socket.socket() as other:
        other.bind(("", port))
        return True
    return False


def test_no_agent_gets_a_port_that_is_taken(monkeypatch, tmp_path):
    with socket.create_server(("", 0)) as taken:
        monkeypatch.setattr(slow_start, "_PORTS", [taken.getsockname()[1]])
        assert start_fake_raylet(monkeypatch, tmp_path).ports == set()


def test_the_ports_of_a_node_are_kept_for_its_agents_until_it_is_gone(monkeypatch, tmp_path):
    monkeypatch.setattr(ray._raylet, "persist_port", Mock())
    raylet = start_fake_raylet(monkeypatch, tmp_path)
    ports = raylet.ports
    assert len(ports) == 4
    assert not any(map(is_free, ports))
    monkeypatch.setattr(slow_start, "_PORTS", list(ports))
    assert start_fake_raylet(monkeypatch, tmp_path).ports == set(), "a second node took them"
    del raylet
    gc.collect()
    assert all(map(is_free, ports))
