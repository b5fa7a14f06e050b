"""A driver on no node of its cluster. The head is a socket of the test."""

import shlex
import socket
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import psutil
import pytest
import ray
from ray.dashboard.modules.job.cli import submit

from faceloom.errors import UserError
from faceloom.runtime.cluster import connect
from faceloom.runtime.nodes.external_driver import refuse_external_driver
from tests.waiting import reserved_port


def pretend_running(monkeypatch, name):
    monkeypatch.setattr(psutil, "process_iter", lambda _: [SimpleNamespace(info={"name": name})])


@pytest.fixture
def head(monkeypatch):
    pretend_running(monkeypatch, "bash")
    monkeypatch.setattr(ray, "is_initialized", lambda: False)
    monkeypatch.setattr(ray, "init", lambda **_: pytest.fail("Ray would wait for a minute"))
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    with socket.create_server(("127.0.0.2", 0)) as server:
        yield f"127.0.0.2:{server.getsockname()[1]}"


@pytest.mark.parametrize(("scheme", "cause"), [("", "not a node"), ("ray://", "Ray Client")])
@pytest.mark.parametrize("option", ["--address {}", "--address={}"])
def test_ray_reads_the_advice_as_the_same_command(head, monkeypatch, scheme, cause, option):
    given = option.format(scheme + head).split()
    monkeypatch.setattr(sys, "argv", ["/venv/bin/faceloom", "build", "/my talks", *given, "--out", "/o"])
    with pytest.raises(UserError, match=cause) as refusal:
        connect(scheme + head)
    tunnel, job = map(shlex.split, str(refusal.value).splitlines()[1:])
    assert (tunnel[-1], job[:3]) == ("127.0.0.2", ["ray", "job", "submit"])
    parsed = submit.make_context("submit", job[3:]).params
    assert parsed["entrypoint"] == ("faceloom", "build", "/my talks", "--out", "/o")


def test_an_address_in_the_environment_is_kept_from_the_submission(head, monkeypatch):
    monkeypatch.setenv("RAY_ADDRESS", head)
    with pytest.raises(UserError, match="env -u RAY_ADDRESS ray job submit"):
        connect(None)


def test_other_addresses_and_drivers_on_a_node_pass(head, monkeypatch):
    for address in (None, "local", "auto", "[:x", f"127.0.0.1:{reserved_port()}"):
        refuse_external_driver(address)
    for name in ("raylet", "gcs_server"):
        pretend_running(monkeypatch, name)
        refuse_external_driver(head)


def test_a_node_of_another_cluster_is_not_told_to_start_a_head(head, monkeypatch):
    pretend_running(monkeypatch, "raylet")
    error = ConnectionError("Failed to connect to Ray cluster")
    error.__cause__ = RuntimeError("No node info found matching attributes: ''")
    monkeypatch.setattr(ray, "init", Mock(side_effect=error))
    with pytest.raises(UserError, match="not a node"):
        connect(head)


@pytest.mark.parametrize("command", [["build"], ["curate", "--manifest"]])
def test_a_command_says_so_before_it_needs_footage_or_models(head, run, tmp_path, command):
    code, _, told = run(*command, tmp_path / "absent", "--out", tmp_path / "out", "--address", head)
    assert code == 2
    assert "ray job submit" in told
    assert not (tmp_path / "out").exists()
