"""Real workers on a cluster whose driver only deals out blocks."""

import shutil
import time

import pytest
import ray
from ray.cluster_utils import Cluster

from faceloom.curation.preflight import pool_sizes, prepare
from faceloom.curation.run import Runner
from faceloom.duplicates.best_copies import choose_best_copies
from faceloom.exports.runner import _count_workers
from faceloom.runtime.cluster import connect
from faceloom.runtime.engine import Engine
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.runtime.pools.workers import WorkersConfig
from faceloom.runtime.scheduler.node_engine import MAX_TURN_S
from tests.clusters import add_node
from tests.e2e.command import CHEAP_SETTINGS, tree
from tests.lean import load_lean
from tests.ray_calls import counting_calls

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def resources():
    """Of a head without CPUs and one node."""
    cluster = Cluster()
    try:
        for cpus in (0, 2):
            add_node(cluster, cpus)
        yield connect(cluster.address)
    finally:
        disconnect()
        cluster.shutdown()


@pytest.fixture(autouse=True)
def _without_own_engine(monkeypatch, tmp_path):
    monkeypatch.setattr(Engine, "run", lambda _: pytest.fail("the driver handles items"))
    monkeypatch.chdir(tmp_path)  # which is not the folder of the nodes


def test_crews_curate_the_bytes_of_one_machine(manifest, undisturbed, resources, tmp_path, caplog):
    caplog.set_level("INFO", "faceloom")
    settings = load_lean("demo", CHEAP_SETTINGS)
    sizes = pool_sizes(settings.run, resources, settings)
    progress = Runner(prepare(settings, manifest, "out"), sizes, lambda _: None).run()
    choose_best_copies(tmp_path / "out", "curate")  # as the command does after its run
    assert tree(tmp_path / "out") == tree(undisturbed)
    assert (progress.decided, progress.outcomes["kept"], progress.blocks_committed) == (7, 2, 4)
    assert any(line.startswith("absent failed in") for line in caplog.messages)


def test_crews_encode_and_export_and_the_driver_makes_few_calls(undisturbed, resources, tmp_path, run, monkeypatch):
    monkeypatch.setattr("faceloom.exports.runner._FEW_BLOCKS", 4)
    monkeypatch.setattr(ray, "shutdown", lambda: None)
    shutil.copytree(undisturbed, "dataset")
    assert "2 encoded, 0 failed" in run("encode", "dataset", "--set", "run.workers=1")[1]
    with counting_calls() as calls:
        began = time.monotonic()
        assert run("export-clips", "dataset", "--for", "musubi", "--frames", "17", "--out", "clips")[0] == 0
    assert len(list(tmp_path.glob("clips/videos/*.mp4"))) == 2
    assert calls.total() - (time.monotonic() - began) / MAX_TURN_S <= 5 * 4


@pytest.mark.parametrize(("cpus", "clips", "workers"), [(0, 3, 1), (0, 5000, 50), (64, 5000, 64), (8, 10**7, 2048)])
def test_an_export_asks_for_the_workers_that_its_clips_are_worth(resources, cpus, clips, workers):
    assert _count_workers(WorkersConfig(), clips, {"CPU": cpus}) == workers
