"""The files in ``slurm/`` with stand-ins for Slurm's programs. ``tests/e2e/test_slurm.py`` has a real Slurm."""

import shutil
import subprocess
import sys

import pytest

from tests import slurm_stand_ins
from tests.slurm_stand_ins import program

job = slurm_stand_ins.job

WITHOUT_RAY = """
import runpy, sys
from unittest.mock import MagicMock

node = sys.modules["faceloom.runtime.nodes.job_node"] = MagicMock()
head = node.JobNode().__enter__()
head.address = "first:1"
head.describe_death.return_value = None
head.list_cluster_nodes.return_value = [MagicMock()]
head.list_abandoned_nodes.return_value = set()
node.JobNode().__exit__.return_value = False
sys.modules["faceloom.runtime.nodes.job_address"] = MagicMock()
del sys.argv[1:4]
runpy.run_module("faceloom.slurm", run_name="__main__")
"""
REQUEUED = ["requeue Incomplete 7"]


@pytest.fixture
def build(job, tmp_path):
    """``build.sbatch`` on one node, with the real launcher and no Ray."""
    (tmp_path / "without_ray.py").write_text(WITHOUT_RAY)
    program(tmp_path, "python", f'[[ $2 == -m ]] && set -- -P without_ray.py "$@"\nexec {sys.executable} "$@"')
    return lambda script, **variables: job("build.sbatch", script, TASKS="1", **variables)


@pytest.mark.parametrize(
    ("first", "second", "variables", "end"),
    [
        ("exit 75", "exec sleep 600", {"FROZEN": "1"}, (75, REQUEUED)),
        ("exec sleep 600", "printf 'half a line'; exit 75", {"FROZEN": "0"}, (75, REQUEUED)),
        ("ulimit -c 0; kill -ABRT $$", "exit 75", {}, (75, REQUEUED)),
        ("exit 143", "exec sleep 600", {"FROZEN": "1"}, (143, REQUEUED)),
        ("exit 143", "exit 143", {"KILLED_FOR_MEMORY": "1"}, (143, REQUEUED)),
        ("exit 0", "exit 0", {"KILLED_FOR_MEMORY": "1"}, (0, [])),
        ("exit 75", "exit 75", {"SLURM_RESTART_COUNT": "20"}, (75, [])),
        ("exit 0", "exit 2", {}, (2, [])),
        ("exit 75", "exit 2", {}, (2, [])),
        ("exit 1", "exit 1", {}, (1, [])),
        ("exit 0", "exec sleep 600", {"FROZEN": "1"}, (137, [])),
        ("exit 1", "exec sleep 600", {"FROZEN": "1"}, (137, [])),
    ],
)
def test_a_training_is_requeued_if_any_rank_hung_or_was_stopped(job, first, second, variables, end):
    code, requeued, output = job("train.sbatch", f"if ((RANK == 0)); then {first}; else {second}; fi", **variables)
    assert (code, requeued) == end, output


@pytest.mark.parametrize("to", ["tasks", "all"])
def test_ranks_get_the_signal_and_are_waited_for(job, to):
    script = """
        trap 'trap "" TERM; sleep 0.2; echo saved; exit 143' TERM
        touch ready.$RANK
        for _ in {1..6000}; do sleep 0.05; done
    """
    code, requeued, output = job("train.sbatch", script, SIGNAL=to)
    assert (code, requeued) == (143, REQUEUED), output
    ends = [line.split()[0] for line in output.splitlines() if line.startswith(("saved", "task"))]
    assert sorted(ends) == ["saved", "saved", "task", "task"]
    assert (ends[0], ends[-1]) == ("saved", "task")


def test_the_arguments_and_the_output_of_ranks_stay_as_they_are(job):
    arguments = ["--out", " Ann's $work\\n %s *", ""]
    code, _, output = job("train.sbatch", 'printf "%s\\n" "$@"', *arguments, TASKS="1")
    assert (code, output.splitlines()[:5]) == (0, ["train", "--resume", *arguments])


@pytest.mark.parametrize(
    ("script", "end"),
    [("kill -URG $PPID; exec sleep 600", (143, REQUEUED)), ("exit 0", (0, [])), ("exit 2", (2, []))],
)
def test_a_worker_that_was_killed_for_memory_does_not_decide_how_a_build_ends(build, tmp_path, script, end):
    code, requeued, output = build(script, KILLED_FOR_MEMORY="1")
    assert (code, requeued) == end, output
    assert not list((tmp_path / "temporary").iterdir())


def test_a_build_is_not_requeued_for_a_third_lost_node_in_a_row(job, tmp_path):
    num_requeues = []
    for code in (75, 143, 75, 75, 75):
        program(tmp_path, "srun", f'printf {code} > "$FACELOOM_EXIT_FILE"')
        num_requeues.append(len(job("build.sbatch", "")[1]))
    assert num_requeues == [1, 2, 3, 4, 4]
    assert not list(tmp_path.glob("slurm-*"))


def test_a_build_whose_launcher_is_killed_has_failed(build):
    assert build("kill -KILL $PPID")[:2] == (137, [])


@pytest.mark.parametrize(("file", "port"), [("build.sbatch", "${RAY_ADDRESS##*:}"), ("train.sbatch", "$MASTER_PORT")])
def test_the_port_is_kept_for_the_jobs_server(job, tmp_path, file, port):
    script = f"""exec python -S - {port} <<END
import socket, sys
address = ("", int(sys.argv[1]))
try:
    socket.socket().bind(address)
except OSError:
    socket.create_server(address)
    print("kept")
END"""
    program(tmp_path, "srun", script)
    assert job(file, "")[2] == "kept\n"


# Two machines without a default route. The first one's hosts file gives 127.0.0.1 for its own name.
TWO_MACHINES = """set -e
mount -t tmpfs none /run
ip netns add second
ip link add one type veth peer name two netns second
ip address add 10.9.0.1/24 dev one
nsenter --net=/run/netns/second ip address add 10.9.0.2/24 dev two
for name in lo one; do ip link set $name up; done
for name in lo two; do nsenter --net=/run/netns/second ip link set $name up; done
echo 127.0.0.1 localhost first > /run/first
printf '127.0.0.1 localhost second\\n10.9.0.1 first\\n' > /run/second
hostname first
mount --bind /run/first /etc/hosts
exec "$@"
"""
ENTER_SECOND = """nsenter --net=/run/netns/second unshare --mount --uts sh -c
'hostname second && mount --bind /run/second /etc/hosts && exec "$@"' second"""
ASK_SECOND = """exec python - <<END
import socket, ray
from faceloom.runtime.cluster import connect
connect(None)
ask = ray.remote(resources={"node:10.9.0.2": 0.01})(lambda given: f"{ray.get(given[0])} {socket.gethostname()}")
print(ray.get(ask.remote([ray.put("from first to")])))
END"""


@pytest.mark.e2e
def test_nodes_meet_although_the_heads_name_means_loopback_there(job):
    own = ["unshare", "--map-root-user", "--net", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child"]
    inside = [*own, "sh", "-c", f"PATH=$PATH:/usr/sbin\n{TWO_MACHINES}", "first"]
    if not shutil.which("unshare") or subprocess.run([*inside, "true"], capture_output=True).returncode:
        pytest.skip("this test needs iproute2, and the right to make namespaces")
    size = {"SLURM_CPUS_ON_NODE": "1", "SLURM_MEM_PER_NODE": "2048"}
    code, requeued, output = job("build.sbatch", ASK_SECOND, inside=inside, ENTER_1=ENTER_SECOND, **size)
    assert (code, requeued) == (0, []), output
    assert "from first to second" in output
