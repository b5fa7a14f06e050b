"""Real workers on a cluster whose driver only deals out blocks."""

import pytest
import ray
from ray.cluster_utils import Cluster

from faceloom import config
from faceloom.curation.config import CurationConfig
from faceloom.curation.preflight import pool_sizes, prepare
from faceloom.curation.run import Runner
from faceloom.runtime.cluster import connect
from faceloom.runtime.engine import Engine
from tests.clusters import add_node
from tests.e2e.command import CHEAP_SETTINGS, tree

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
        ray.shutdown()
        cluster.shutdown()


@pytest.fixture(autouse=True)
def _without_own_engine(monkeypatch, tmp_path):
    monkeypatch.setattr(Engine, "run", lambda _: pytest.fail("the driver handles items"))
    monkeypatch.chdir(tmp_path)  # which is not the folder of the nodes


def test_crews_curate_the_bytes_of_one_machine(manifest, undisturbed, resources, tmp_path, caplog):
    caplog.set_level("INFO", "faceloom")
    settings = config.load(CurationConfig, "demo", CHEAP_SETTINGS)
    sizes = pool_sizes(settings.run, resources, settings)
    progress = Runner(prepare(settings, manifest, "out"), sizes, lambda _: None).run()
    assert tree(tmp_path / "out") == tree(undisturbed)
    assert (progress.decided, progress.outcomes["kept"], progress.blocks_committed) == (7, 2, 4)
    assert any(line.startswith("absent failed in") for line in caplog.messages)
