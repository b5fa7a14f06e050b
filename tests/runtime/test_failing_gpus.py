"""The engine on two GPUs, which Ray takes on trust, and which fail as they are told."""

import os
import signal
import time

import pytest
import ray
from ray.cluster_utils import Cluster

from faceloom.errors import UserError
from faceloom.runtime.engine import Engine
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.runtime.pools.gpus import make_gpu_actor
from faceloom.runtime.pools.spec import PoolSpec
from faceloom.runtime.progress import Progress
from tests.clusters import add_node
from tests.runtime.chain import Chain, Item, Result

ERROR = "CUDA error: uncorrectable ECC error encountered\nCompile with `TORCH_USE_CUDA_DSA` to enable assertions."


@pytest.fixture(scope="module", autouse=True)
def _cluster():
    cluster = Cluster()
    add_node(cluster, 1, num_gpus=2)
    ray.init(cluster.address, log_to_driver=False, logging_level="error")
    yield
    disconnect()
    cluster.shutdown()


class OnGpu:
    def __init__(self, faults):
        self._fault = faults[int(ray.get_gpu_ids()[0])]
        if self._fault == "at start":
            raise RuntimeError(ERROR)

    def do(self, item):
        if self._fault == "in work":
            raise RuntimeError(ERROR)
        if self._fault == "kills":
            os.kill(os.getpid(), signal.SIGKILL)
        time.sleep(0.05)
        return Result(item, history=("work",)), None


def run(chain, faults, workers):
    spec = PoolSpec(
        "work",
        workers,
        lambda: make_gpu_actor(OnGpu).options(num_cpus=0, num_gpus=1).remote(faults),
        lambda actor, item, *_: actor.do.options(num_returns=2).remote(item),
        needs={"GPU": 1},
    )
    blocks, progress = iter([(0, [*map(Item, "abcdef")])]), Progress(6)
    engine = Engine(chain, [spec], blocks, item_mib=1, held_mib=9, where="", progress=progress, report=lambda _: None)
    ray.get(engine.start())
    engine.run()
    return progress


@pytest.mark.parametrize(("fault", "workers"), [("at start", 1), ("in work", 1), ("kills", 2)])
def test_one_bad_gpu_costs_no_item_and_does_not_end_the_run(fault, workers, tmp_path):
    assert run(Chain(tmp_path), [fault, None], workers).outcomes == {"made": 6}


def test_without_a_working_gpu_the_run_ends_and_blames_no_item(tmp_path):
    chain = Chain(tmp_path)
    with pytest.raises(UserError, match=r"no GPU left: GPU \d of .*ECC error encountered\); .* same command again"):
        run(chain, ["in work", "at start"], 2)
    assert chain.told == chain.blocks == []


def test_an_item_is_not_tried_for_ever(tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.runtime.engine._GPU_FAULTS", 2)
    with pytest.raises(UserError, match="GPUs have failed 2 times on a "):
        run(Chain(tmp_path), ["in work"] * 2, 1)
