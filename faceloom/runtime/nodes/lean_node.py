"""Start a Ray node without the helper processes that the cluster of a single command does not need.

Each of them is a Python program that imports Ray and then polls, and ``ray.init`` waits for the dashboard's server even
with ``include_dashboard=False``. It has no arguments to leave them out, so this module patches Ray while the node
starts.
"""

import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import Any

from ray._private import services, utils
from ray._private.node import Node

from faceloom.runtime.nodes import idle_agent

_SKIPPED_NODE_METHODS = ("start_api_server", "start_monitor", "start_log_monitor")
"""The methods that start the dashboard's server, the autoscaler, and the process that forwards workers' output to
drivers.
"""
_METRICS_VARIABLE = "RAY_enable_metrics_collection"
_RAY_SETTINGS = {
    # Ray would first start a process per CPU, however few items there are.
    "RAY_prestart_worker_first_driver": "0",
    # Unless CPUs are free, Ray ends an idle process after a second. Each block of results would then be written by a
    # new one, whose imports cost as much as idling for two minutes.
    "RAY_idle_worker_killing_time_threshold_ms": "120000",
    # Only the dashboard would show these.
    "RAY_task_events_report_interval_ms": "0",
}


@contextmanager
def use_lean_startup(variables: Mapping[str, str]) -> Iterator[None]:
    """Make a node that starts within this block skip its unneeded helper processes.

    The user's own settings of Ray take precedence. With ``RAY_enable_metrics_collection=1``, the node exports metrics,
    on a port that it does not announce.

    Args:
        variables: Environment variables for the workers. A ``runtime_env`` could set them too, but each worker would
            then start Python and import Ray twice.
    """
    original_start = services.start_ray_process
    without_agent = _METRICS_VARIABLE not in os.environ
    settings = _RAY_SETTINGS | ({_METRICS_VARIABLE: "0"} if without_agent else {})

    def start_process(command: list[str], process_type: str, **keywords: Any) -> Any:
        # The raylet starts the workers, which inherit its environment and its working folder.
        if process_type == "raylet":
            keywords["env_updates"] = {**(keywords.get("env_updates") or {}), **variables}
            command = _with_idle_agent(command) if without_agent else command
        return original_start(command, process_type, **keywords)

    with ExitStack() as undo:
        patch_attribute(undo, services, "start_ray_process", start_process)
        for method in _SKIPPED_NODE_METHODS:
            patch_attribute(undo, Node, method, lambda *_arguments, **_named: None)
        if without_agent:  # Ray would import all the agent's dependencies here, just to see if they are installed.
            patch_attribute(undo, utils, "get_dashboard_dependency_error", ImportError)
        for name in settings.keys() - os.environ.keys():
            undo.callback(os.environ.pop, name, None)
            os.environ[name] = settings[name]
        yield


def _with_idle_agent(raylet_command: list[str]) -> list[str]:
    """Return the raylet's command with its dashboard agent replaced by a script that does nothing.

    The command is unchanged if the node would wait for the agent to report its ports.
    """
    if {"--metrics-agent-port=0", "--metrics_export_port=0"} & {*raylet_command}:
        return raylet_command
    option = "--dashboard_agent_command="
    idle_command = [sys.executable, "-I", "-S", idle_agent.__file__]
    return [
        option + subprocess.list2cmdline(idle_command) if word.startswith(option) else word for word in raylet_command
    ]


def patch_attribute(undo: ExitStack, owner: object, name: str, value: object) -> None:
    """Set an attribute of ``owner``, and register a callback with ``undo`` that restores it."""
    undo.callback(setattr, owner, name, getattr(owner, name))
    setattr(owner, name, value)
