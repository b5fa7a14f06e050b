"""Starts a node of Ray without the processes that the cluster of one command does not need.

Each of them is a Python program that imports Ray and then polls, and ``ray.init`` waits for the dashboard's server even with
``include_dashboard=False``. It has no arguments to leave them out.
"""

import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import ray
from ray._private import services, utils
from ray._private.node import Node

from faceloom.runtime._nodes import idle_agent

_AGENTLESS_RAY_VERSIONS = ("2.60.", "2.61.")
"""The versions of Ray that are known to do without the agent that exports metrics. 2.52 prints an error after 30 s."""
_UNUSED = ("start_api_server", "start_monitor", "start_log_monitor")
"""The dashboard's server, the autoscaler, and what sends the output of workers to drivers."""
_METRICS = "RAY_enable_metrics_collection"
_SETTINGS = {
    # Ray would first start a process per CPU, however few clips there are.
    "RAY_prestart_worker_first_driver": "0",
    # Unless CPUs are free, Ray ends an idle process after a second. Each block would then be written by a new one, whose
    # imports cost as much as idling for two minutes.
    "RAY_idle_worker_killing_time_threshold_ms": "120000",
    # Only the dashboard would show these.
    "RAY_task_events_report_interval_ms": "0",
}


@contextmanager
def use_lean_startup(variables: Mapping[str, str], folder: Path) -> Iterator[None]:
    """A node that starts within this block is lean, and its workers start in ``folder`` with the environment ``variables``.

    A ``runtime_env`` could set these, too, but each worker would then start Python and import Ray twice. The user's settings
    of Ray win: with ``RAY_enable_metrics_collection=1``, the node exports metrics, on a port that it does not announce.
    """
    start = services.start_ray_process
    without_agent = ray.__version__.startswith(_AGENTLESS_RAY_VERSIONS) and _METRICS not in os.environ
    settings = _SETTINGS | ({_METRICS: "0"} if without_agent else {})

    def start_process(command: list[str], process_type: str, **named: Any) -> Any:
        if process_type == "raylet":
            named["env_updates"] = {**(named.get("env_updates") or {}), **variables}
            named["cwd"] = None if Path.cwd() == folder else str(folder)  # a folder above it may be closed to this user
            command = _with_idle_agent(command) if without_agent else command
        return start(command, process_type, **named)

    with ExitStack() as undo:
        _patch_attribute(undo, services, "start_ray_process", start_process)
        for method in _UNUSED:
            if hasattr(Node, method):
                _patch_attribute(undo, Node, method, lambda *_arguments, **_named: None)
        if without_agent:  # this process would import all that the agent needs, to see if it is installed
            _patch_attribute(undo, utils, "get_dashboard_dependency_error", ImportError)
        for name in settings.keys() - os.environ.keys():
            undo.callback(os.environ.pop, name, None)
            os.environ[name] = settings[name]
        yield


def _with_idle_agent(raylet: list[str]) -> list[str]:
    """The command ``raylet`` with another agent, unless the node would wait for that to report its ports."""
    if {"--metrics-agent-port=0", "--metrics_export_port=0"} & {*raylet}:
        return raylet
    option = "--dashboard_agent_command="
    idle = [sys.executable, "-I", "-S", idle_agent.__file__]
    return [option + subprocess.list2cmdline(idle) if word.startswith(option) else word for word in raylet]


def _patch_attribute(undo: ExitStack, owner: object, name: str, value: object) -> None:
    undo.callback(setattr, owner, name, getattr(owner, name))
    setattr(owner, name, value)
