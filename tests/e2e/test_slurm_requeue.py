"""When ``train.sbatch`` requeues a run of which one rank fails, on a real Slurm and with gloo imitating NCCL."""

import shlex
import sys

import pytest
import yaml

from tests.e2e import slurm_jobs
from tests.training import interruptions
from tests.training.faults import Fault, list_starts
from tests.training.tiny_runs import CONFIG, MOTION

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
cluster = slurm_jobs.cluster
slurm = slurm_jobs.slurm
dataset = interruptions.dataset


@pytest.mark.parametrize(
    ("fault", "end", "message"),
    [
        (Fault("memory", times=9), ("FAILED", 2, 0), "(rank 1) ran out of memory in stage motion; "),
        (Fault("kill", rank=0), ("COMPLETED", 0, 1), "(rank 0) was lost"),
        (Fault("exception", times=9), ("FAILED", 1, 1), "another one is unlikely to help"),
    ],
    ids=["memory", "one kill", "the same exception twice"],
)
def test_a_run_is_requeued_only_while_that_can_help(slurm, dataset, tmp_path, fault, end, message):
    changes = {"stages": [MOTION | {"steps": 3}], "batch": {"size": 2}, "checkpoint": {"every": 1}}
    (tmp_path / "tiny.yaml").write_text(yaml.safe_dump({"train": CONFIG | changes}))
    command = [sys.executable, "-m", "tests.training.faults", fault.write(tmp_path), "--resume"]
    command += ["--config", "tiny.yaml", "--data", dataset, "--out", "run"]
    script = f"exec {shlex.join(map(str, command))}"
    job = slurm_jobs.submit_stand_in(slurm, tmp_path, "train.sbatch", script, "--gpus-per-node=0")
    assert job.end() == end, job.output()
    assert message in job.output()
    assert len(list_starts(tmp_path, 1)) == end[2] + 1
