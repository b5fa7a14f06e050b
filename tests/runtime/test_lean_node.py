"""The cluster that a command starts for itself. It runs in a fresh interpreter, because tests patch Ray, too."""

import json
import os
import subprocess
import sys

import psutil
import pytest
from ray._private import services, utils
from ray._private.node import Node

from faceloom.runtime.nodes import lean_node
from tests.e2e.command import FRESH, environment_with, lives
from tests.waiting import wait_for

DRIVER = """
import json, os, sys, time
import psutil, ray
from faceloom.runtime.nodes import predicted_resources
from faceloom.runtime.cluster import connect

told = {"foreseen": predicted_resources.predict_total_resources(None), "before": len(psutil.Process().children())}
init = ray.init
ray.init = lambda **named: (told.update(folder_at_start=os.getcwd()), init(**named))
told["resources"] = connect(None)
busy = ray.remote(num_cpus=told["resources"]["CPU"])(type("Busy", (), {})).remote()
ray.get(busy.__ray_ready__.remote())
look = ray.remote(num_cpus=0)(lambda: [os.getpid(), os.getcwd(), sys.path, os.getenv("FACELOOM_MODELS"), sys.flags.utf8_mode])
told["first"] = ray.get(look.remote())
time.sleep(2)
told["second"] = ray.get(look.remote())
told["processes"] = {each.pid: " ".join(each.cmdline()[:4]) for each in psutil.Process().children(recursive=True)}
print(json.dumps(told), flush=True)
os._exit(0)
"""


@pytest.fixture(scope="module")
def told(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    (folder / "random.py").write_text("raise ImportError('not the standard library')")
    environment = environment_with(FRESH | {"FACELOOM_MODELS": "models"})
    done = subprocess.run(
        [sys.executable, "-P", "-c", DRIVER], cwd=folder, env=environment, stdout=subprocess.PIPE, check=True
    )
    return json.loads(done.stdout) | {"folder": folder}


def test_only_those_processes_start_that_a_run_needs(told):
    known = ("gcs_server", "raylet", "agent", "Agent", "ray::Busy", "ray::IDLE")
    commands = told["processes"].values()
    assert [command for command in commands if not any(name in command for name in known)] == []
    assert any("raylet" in command for command in commands)


def test_workers_have_the_folder_and_the_models_of_the_driver_but_import_nothing_from_there(told):
    _, folder, path, models, utf8 = told["first"]
    assert (folder, models, utf8) == (str(told["folder"]), str(told["folder"] / "models"), 1)
    assert not {folder, ""} & {*path}


def test_relative_paths_of_other_threads_hold_while_ray_starts(told):
    assert told["folder_at_start"] == str(told["folder"])


def test_a_later_task_finds_the_process_of_an_earlier_one_although_no_cpu_is_free(told):
    assert told["first"][0] == told["second"][0]


def test_a_plan_foresees_the_resources_without_starting_a_process(told):
    assert told["before"] == 0
    # A node also has a resource that is named after its address. No plan uses it.
    foreseen, real = (
        {kind: amount for kind, amount in told[name].items() if not kind.startswith("node:")}
        for name in ("foreseen", "resources")
    )
    assert foreseen.keys() == real.keys()
    for kind, amount in real.items():  # other tests take memory meanwhile
        assert foreseen[kind] == (pytest.approx(amount, rel=0.5) if "memory" in kind else amount)


def test_the_idle_agent_does_not_outlive_a_driver_that_dies(told):
    (agent,) = (int(pid) for pid, command in told["processes"].items() if "idle_agent.py" in command)
    wait_for(lambda: not any(each.pid == agent and lives(each) for each in psutil.process_iter()), 120)


def started(monkeypatch, *ports):
    """The agent of a node with these options."""
    monkeypatch.setattr(services, "start_ray_process", lambda command, _kind, **_named: command)
    with lean_node.use_lean_startup({}):
        command = services.start_ray_process(["raylet", *ports, "--dashboard_agent_command=agent"], "raylet")
        return command[-1].partition("=")[2]


def test_rays_agent_stays_if_metrics_are_wanted_or_it_must_report_its_ports(monkeypatch):
    assert started(monkeypatch, "--metrics-agent-port=20000").endswith("idle_agent.py")
    assert started(monkeypatch, "--metrics-agent-port=0") == "agent"
    monkeypatch.setenv("RAY_enable_metrics_collection", "1")
    assert started(monkeypatch) == "agent"


def test_nothing_stays_changed():
    def state():
        return dict(os.environ), services.start_ray_process, Node.start_api_server, utils.get_dashboard_dependency_error

    before = state()
    with pytest.raises(KeyboardInterrupt), lean_node.use_lean_startup({"A": "1"}):
        raise KeyboardInterrupt
    assert state() == before
