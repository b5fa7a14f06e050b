"""Ray on a machine so busy that its agents take as long to start as the test likes."""

import os
import socket

import ray

from faceloom.runtime._nodes import slow_start
from faceloom.runtime.cluster import connect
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
        ray.shutdown()


def test_the_settings_of_the_user_win_and_nothing_stays_changed(monkeypatch):
    name = "RAY_worker_register_timeout_seconds"
    monkeypatch.setenv(name, "7")
    before = dict(os.environ), ray._private.services.start_raylet
    with slow_start.extend_startup_timeouts():
        assert os.environ[name] == "7"
    assert (dict(os.environ), ray._private.services.start_raylet) == before


def test_no_agent_gets_a_port_that_is_taken(monkeypatch):
    with socket.socket() as taken:
        taken.bind(("", 0))
        taken.listen()
        monkeypatch.setattr(slow_start, "_PORTS", [taken.getsockname()[1]])
        assert slow_start._find_free_ports(4) == set()
