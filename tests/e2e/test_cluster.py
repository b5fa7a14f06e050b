"""Curation, encoding and training on several nodes, with everything behind S3, while the cloud takes nodes back."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psutil
import pytest
import torch
from ray.cluster_utils import Cluster

from faceloom.storage.location import location
from faceloom.training import ray_launch
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from faceloom.training.trainer import train
from tests.clusters import add_node
from tests.e2e.command import curate_arguments, faceloom
from tests.e2e.remote_clips import OUT, assert_same_dataset, uploaded
from tests.e2e.training_results import assert_same_training, reported
from tests.s3 import BUCKET, Endpoint
from tests.training.tiny import save_base
from tests.training.tiny_runs import CONFIG, JOINT, MOTION
from tests.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

PATIENCE_S = 300.0
# Ray's defaults find out about a dead node in 15 s or more.
QUICK = {"health_check_initial_delay_ms": 0, "health_check_period_ms": 1000, "health_check_failure_threshold": 5}


@pytest.fixture
def cluster(s3: Endpoint) -> Iterator[Cluster]:
    """A head without CPUs, and two nodes with one CPU each, which use the endpoint."""
    cluster = Cluster()
    add_node(cluster, 0, include_dashboard=False, _system_config=QUICK)
    try:
        for _ in range(2):
            add_node(cluster, 1)
        yield cluster
    finally:
        cluster.shutdown()


def take_node_back(cluster: Cluster, work: str) -> None:
    """Kill a node while one of its workers is at ``work``, and add another one."""
    found: list[Any] = []  # asked once: a moment later, the worker may be at something else
    wait_for(lambda: found.extend(node for node in cluster.worker_nodes if works(node, work)) or found, PATIENCE_S)
    cluster.remove_node(found[0], allow_graceful=False)
    add_node(cluster, 1)


def works(node: Any, work: str) -> bool:
    """Whether a worker of the node has ``work`` in its title."""
    try:
        (raylet,) = node.all_processes["raylet"]
        return any(work in " ".join(each.cmdline()) for each in psutil.Process(raylet.process.pid).children())
    except psutil.NoSuchProcess:
        return False


def test_a_run_that_loses_a_node_in_each_phase_has_the_bytes_and_losses_of_an_undisturbed_one(
    s3: Endpoint, cluster: Cluster, manifest: Path, undisturbed: Path, tmp_path: Path
) -> None:
    local_of, joined = uploaded(s3, manifest), {"RAY_ADDRESS": str(cluster.address)}
    settings = curate_arguments(Path(), Path())[:-4]
    with ThreadPoolExecutor(1) as thread:
        line = (*settings, "--manifest", f"s3://{BUCKET}/lists/m.parquet", "--out", OUT)
        curation = thread.submit(faceloom, *line, environment=joined)
        take_node_back(cluster, "FaceWork.decide")
        curation.result()
        assert_same_dataset(s3.objects("sets/man/"), undisturbed, local_of)

        encoding = thread.submit(faceloom, "encode", OUT, "--set", "run.workers=1", environment=joined)
        take_node_back(cluster, "SampleEncoder")
        assert "2 encoded, 0 failed" in encoding.result().stdout
        faceloom("verify", OUT)

        weights = s3.put_folder(save_base(tmp_path / "base"), "models/base")
        changes = {"model": {"init": weights}, "stages": [MOTION, JOINT], "checkpoint": {"every": 2, "keep": 10}}
        config = TrainConfig.model_validate(CONFIG | changes)
        torch.set_num_threads(1)
        assert train(Job(config, (location(OUT),), tmp_path / "alone"))
        job = Job(config, (location(OUT),), location(f"s3://{BUCKET}/run"))
        training = thread.submit(ray_launch.launch, job, cluster.address, 1)
        wait_for(lambda: training.done() or max(reported(job.out), default=0) >= 4, PATIENCE_S)
        take_node_back(cluster, "RayTrainWorker")
        assert training.result()
    assert_same_training(s3.get_folder("run", tmp_path / "run"), tmp_path / "alone", exactly=False)
