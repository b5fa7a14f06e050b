"""The real engine on a simulated cluster with a simulated clock: where sources go, and how busy the workers are."""

import heapq
import random
from itertools import count
from types import SimpleNamespace

import pytest

from faceloom.runtime import engine, executor
from faceloom.runtime.pools import pool
from faceloom.runtime.pools.spec import PoolSpec, Verdict
from faceloom.runtime.progress import Progress


class Simulation:
    """Stands in for Ray, the clock and the procedure. An item is a source and the number of a segment."""

    def __init__(self, monkeypatch, nodes, workers, kept=None):
        self.names, self.workers = [f"node {number}" for number in range(nodes)], nodes * workers
        self.now = self.busy_s = 0.0
        self.due, self.values, self.fetches, self.done = [], {}, set(), []
        self.refs, self.actors, self.random = count(), count(), random.Random(0)
        monkeypatch.setattr(executor, "ray", self)
        for module in (engine, pool):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: self.now))
        monkeypatch.setattr(pool, "find_cached_sources", lambda: kept or {})
        self.get, self.cluster_resources, self.name, self.identity = self.values.pop, dict, str, str
        self.kill = self.decided = self.committed = lambda *_: None
        self.nodes = lambda: [{"NodeID": name, "Alive": True, "Resources": {}} for name in self.names]
        self.is_initialized = lambda: True
        self.verdict = lambda _: Verdict("kept", passed=True)

    def later(self, seconds, value):
        heapq.heappush(self.due, (self.now + seconds, ref := next(self.refs)))
        self.values[ref] = value
        return ref

    def wait(self, _refs, num_returns, timeout):
        self.now = min(self.now + timeout, self.due[0][0])
        return [heapq.heappop(self.due)[1]] if self.due[0][0] <= self.now else [], []

    def create(self):
        node = self.names[next(self.actors) % len(self.names)]
        start = SimpleNamespace(remote=lambda _: self.later(self.random.random(), (node, None, None)))
        return SimpleNamespace(node=node, __ray_call__=start)

    def submit(self, actor, item, *_):
        self.fetches.add((item[0], actor.node))
        self.busy_s += (seconds := self.random.uniform(20, 120))
        return [self.later(seconds, [item] * 10), *["sample"] * 10]

    def write(self, _block, results, _payloads):
        self.done += results[::10]
        return self.later(20, None)

    def run(self, sources, segments, source=lambda item: item[0], held_mib=None):
        """Returns the share of the time in which workers were busy."""
        items = [(f"s3://{number}", segment) for number in range(sources) for segment in range(segments)]
        blocks = enumerate(items[at : at + 58] for at in range(0, len(items), 58))
        spec = PoolSpec("face", self.workers, self.create, self.submit, max_parts=4, source=source)
        memory = {"item_mib": 4, "held_mib": held_mib or float("inf")}
        engine.Engine(self, [spec], blocks, **memory, where="", progress=Progress(0), report=lambda _: None).run()
        assert sorted(self.done) == sorted(items)
        return self.busy_s / self.workers / self.now


def test_a_source_goes_to_one_node_except_at_the_end(monkeypatch):
    anywhere = Simulation(monkeypatch, nodes=4, workers=8)
    busy = anywhere.run(40, 50, source=None)
    assert len(anywhere.fetches) == 4 * 40
    bound = Simulation(monkeypatch, nodes=4, workers=8)
    assert bound.run(40, 50) > 0.98 * busy
    assert len(bound.fetches) <= 40 + 2 * 4


@pytest.mark.parametrize("held_mib", [None, 4096])
def test_a_single_source_keeps_all_nodes_busy(monkeypatch, held_mib):
    busy = Simulation(monkeypatch, nodes=4, workers=4).run(1, 500, None, held_mib)
    assert Simulation(monkeypatch, nodes=4, workers=4).run(1, 500, held_mib=held_mib) > 0.9 * busy


def test_work_goes_where_its_source_is_kept(monkeypatch):
    kept = {f"s3://{number}": f"node {number // 3 % 4}" for number in range(120)}
    (cluster := Simulation(monkeypatch, nodes=4, workers=4, kept=kept)).run(120, 5)
    assert len(cluster.fetches - set(kept.items())) <= 2 * 4


def test_work_does_not_wait_for_a_node_that_is_gone(monkeypatch):
    (cluster := Simulation(monkeypatch, nodes=2, workers=8, kept={"s3://0": "gone"})).run(60, 5)
    assert cluster.done[0] == ("s3://0", 0)
