"""What needs no Slurm: a local Ray in a job, and the launcher's refusals. ``tests/e2e/test_slurm.py`` has the rest."""

import json
import subprocess
import sys

import pytest

from faceloom.errors import UserError
from faceloom.runtime.nodes import job_address
from tests.e2e.command import environment_with

STEP = {"SLURM_PROCID": "0", "SLURM_STEP_NUM_TASKS": "2", "SLURM_STEP_NUM_NODES": "2"}
CLUSTER = {"RAY_ADDRESS": "127.0.0.1:1", "RAY_AUTH_TOKEN": "0" * 64}
RESOURCES = """
import json
from faceloom.runtime import cluster
from faceloom.runtime.nodes import predicted_resources
print(json.dumps([predicted_resources.predict_total_resources(None), cluster.connect(None)]))
"""


def python(*arguments, **variables):
    return subprocess.run([sys.executable, *arguments], env=environment_with(variables), capture_output=True, text=True)


@pytest.mark.e2e
def test_a_local_ray_and_its_plan_keep_to_the_job():
    done = python("-c", RESOURCES, SLURM_CPUS_ON_NODE="1", SLURM_MEM_PER_NODE="2048")
    assert done.returncode == 0, done.stderr
    sizes = [(found["CPU"], found["memory"] + found["object_store_memory"]) for found in json.loads(done.stdout)]
    assert sizes == [(1, 2**31)] * 2


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"RAY_AUTH_TOKEN": ""}, "needs RAY_AUTH_TOKEN; start it with srun"),
        ({"SLURM_STEP_NUM_TASKS": ""}, "needs SLURM_STEP_NUM_TASKS; start it with srun"),
        ({"SLURM_STEP_NUM_TASKS": "16"}, "there are 16 tasks, but each node needs exactly one"),
        ({"RAY_ADDRESS": "auto"}, "RAY_ADDRESS is auto; set it to HOST:PORT"),
    ],
)
def test_the_launcher_says_what_is_wrong_with_its_start(changes, told):
    done = python("-m", "faceloom.slurm", "true", **STEP | CLUSTER | changes)
    assert done.returncode == 2
    assert told in done.stderr


def test_a_head_that_finds_no_other_node_keeps_rays_address_unless_that_is_loopback(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))  # no scontrol
    monkeypatch.setenv("SLURM_STEP_NODELIST", "node[1-2]")
    monkeypatch.setattr(job_address.services, "get_node_ip_address", lambda: "10.9.0.1")
    assert job_address.find_own_address() == "10.9.0.1"
    monkeypatch.setattr(job_address.services, "get_node_ip_address", lambda: "127.0.1.1")
    with pytest.raises(UserError, match=r"other nodes \(node\[1-2\]\), and they cannot reach it at 127.0.1.1"):
        job_address.find_own_address()
