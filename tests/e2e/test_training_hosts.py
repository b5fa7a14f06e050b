"""Training on two separate hosts whose own names mean 127.0.1.1, as on Debian and Ubuntu."""

import json
import re
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from faceloom.host.launchers import RankLauncher, format_train_command
from faceloom.training.runs.status import suggest_resume
from tests.e2e.hosts import ADDRESS, SHARED, Hosts, skip_without_namespaces
from tests.training import interruptions
from tests.training.faults import Fault, list_fault_times, list_starts
from tests.training.tiny_runs import CONFIG, MOTION, tensors
from tests.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
dataset = interruptions.dataset

LIKE_DEBIAN = r"""sed "s/.* $(hostname)\$/127.0.1.1 $(hostname)/" /etc/hosts > /tmp/hosts
mount --bind /tmp/hosts /etc/hosts
getent hosts "$(hostname)" | grep -q ^127.0.1.1"""
TRAIN = ("-m", "tests.training.faults")
ON_RAY = ("--ray", "--workers", "2", "--address", ADDRESS)


@pytest.fixture(scope="module")
def hosts(tmp_path_factory, dataset):
    skip_without_namespaces()
    with Hosts(tmp_path_factory.mktemp("hosts")) as hosts:
        shutil.copytree(dataset, hosts.shared / "data")
        changes = {"stages": [MOTION | {"steps": 3}], "batch": {"size": 2}}
        (hosts.shared / "tiny.yaml").write_text(yaml.safe_dump({"train": CONFIG | changes}))
        hosts.add_head()
        hosts.add_worker("w1", LIKE_DEBIAN)
        hosts.add_worker("w2", LIKE_DEBIAN, variables={"NCCL_IB_HCA": "of w2"})
        yield hosts


def prepare(hosts, name, fault):
    """Return the folder of a new run's fault, and the arguments that start the run on a host."""
    job = ("--config", SHARED / "tiny.yaml", "--data", SHARED / "data", "--out", SHARED / name / "run")
    return fault.write(hosts.shared / name), (*TRAIN, SHARED / name, *job)


def test_ray_starts_and_the_drivers_variables_yield_to_those_of_a_node(hosts):
    folder, arguments = prepare(hosts, "ray", Fault(step_s=0))
    output = hosts.run("head", "env", "NCCL_IB_HCA=of head", "NCCL_DEBUG=WARN", sys.executable, *arguments, *ON_RAY)
    assert "motion: 3 of 3 steps" in output
    assert "restart" not in output
    assert tensors(folder / "run", step=3)
    common = {"GLOO_SOCKET_IFNAME": "eth0", "NCCL_DEBUG": "WARN"}
    assert {start["host"]: start["environment"] for rank in (0, 1) for start in list_starts(folder, rank)} == {
        "w1": common | {"NCCL_IB_HCA": "of head"},
        "w2": common | {"NCCL_IB_HCA": "of w2"},
    }


def test_ranks_that_cannot_reach_each_other_name_the_remedy(hosts):
    _, arguments = prepare(hosts, "loopback", Fault())
    command = ("env", "GLOO_SOCKET_IFNAME=lo", sys.executable, *arguments, *ON_RAY, "--set=parallel.init_timeout_s=60")
    output = hosts.run("head", *command, exit_code=2)
    assert re.search(r"^error: rank \d of 2, on w\d, cannot reach the others.*GLOO_SOCKET_IFNAME", output, re.M | re.S)
    assert "restart" not in output


def start_torchrun(hosts, head, arguments, *, restarts=3, prepare="true", exit_code=0):
    """Run the command that Faceloom prints on both workers, with the module that injects faults, and return futures."""
    command = format_train_command(RankLauncher("torchrun", 2, head, 2), *arguments[len(TRAIN) :])
    command = command.replace("-m faceloom.training", " ".join(TRAIN))
    command = command.replace("--max-restarts 3", f"--max-restarts {restarts}")
    script = f"{prepare}; export PATH={Path(sys.executable).parent}:$PATH; {command}"
    threads = ThreadPoolExecutor(2)
    outputs = [
        threads.submit(hosts.run, name, "unshare", "--mount", "sh", "-ec", script, exit_code=exit_code)
        for name in ("w1", "w2")
    ]
    threads.shutdown(wait=False)  # If the test fails, the commands end with their hosts.
    return outputs


def test_the_printed_torchrun_command_works_with_an_ip_address_where_no_name_resolves(hosts):
    folder, arguments = prepare(hosts, "address", Fault(step_s=0))
    forget_names = "grep ^127 /etc/hosts > /tmp/own_hosts; mount --bind /tmp/own_hosts /etc/hosts"
    outputs = start_torchrun(
        hosts, "10.77.0.3", arguments, prepare=forget_names
    )  # This is w2, which does not get rank 0.
    assert "motion: 3 of 3 steps" in "".join(output.result(900) for output in outputs)
    assert tensors(folder / "run", step=3)
    assert "--rdzv-endpoint 10.77.0.2:29500 " in suggest_resume(folder / "run")


def test_torchrun_starts_and_both_hosts_end_when_the_cable_between_them_is_cut(hosts):
    """This must be the last test, because w2 stays cut off."""
    folder, arguments = prepare(hosts, "torchrun", Fault("hang", step=1))  # That holds the run until the cable is cut.
    outputs = start_torchrun(hosts, "w1", arguments, restarts=0, exit_code=1)
    wait_for(lambda: list_fault_times(folder) or any(output.done() for output in outputs), 600)
    hosts.cut_off("w2")
    # Ranks follow the order of the addresses, and w1 knows its own only by name.
    assert "error: w2 (rank 0) was lost" in outputs[0].result(300)
    # The rank on w2 ends too, but its torchrun goes on trying to reach the rendezvous for many minutes.
    wait_for(lambda: "error: w1 (rank 1) was lost" in hosts.read_output("w2"), 300)
    assert "w1 (rank 1) was lost" in json.loads((folder / "run/log.jsonl").read_text().splitlines()[-1])["message"]
