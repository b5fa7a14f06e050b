"""Runs of the real engine on a virtual cluster whose nodes come and go. An item is its block and its place there."""

import copy
import json
import math
from collections import Counter
from dataclasses import asdict, dataclass, replace
from functools import partial
from random import Random

from faceloom.errors import UserError
from faceloom.host.messages.wait_reasons import list_wait_reasons
from faceloom.runtime.engine import Engine
from faceloom.runtime.jobs.lease_file import Holder
from faceloom.runtime.nodes.placement import _preferred_node
from faceloom.runtime.pools.spec import PoolSpec, Verdict
from faceloom.runtime.progress import Progress
from faceloom.runtime.scheduler.scheduler import BlockScheduler
from faceloom.storage.outage import OutageError
from tests.runtime.virtual_ray import Ref, VirtualRay, fail

LAYOUTS = ("one pool", "alike", "separate GPUs")
_FACE, _FLOW = {"CPU": 1, "face_node": 1}, {"CPU": 1, "GPU": 1}
_WORKERS, _PARTS, _ITEM_S = 4, 2, 20


class Run:
    """The procedure, its workers, and what they have seen. Crews get copies of it, which share its containers."""

    def __init__(self, nodes, layout="alike", *, seed=0, blocks=None, items=10, fixed=True):
        self.ray, self._has_flow = VirtualRay(Random(seed)), layout != "one pool"
        kinds = [{"CPU": _WORKERS + 2, "face_node": _WORKERS, "GPU": 2 * (layout == "alike")}] * nodes
        if layout == "separate GPUs":
            kinds[::9] = [{"CPU": 16, "GPU": 16}] * math.ceil(nodes / 9)
        self.nodes = [self.ray.add_node(kind) for kind in kinds]
        first = self._fit(self.ray.cluster_resources())
        self._first, self._sizes = first, (lambda _: first) if fixed else self._fit
        self.blocks = {block: [(block, at) for at in range(items)] for block in range(blocks or 6 * nodes)}
        self.progress = Progress(items * len(self.blocks))
        self.begun, self.analysed, self.stored, self.sealed = set(), Counter(), {}, []
        self.reopened, self.told, self.outages, self.poison, self.moments = set(), set(), [], set(), [0.0]
        self.cut_off, self.throttled, self.hangs = set(), 0.0, False

    def go(self, *, deals=True, wait_s=3600.0, report=lambda: None):
        """Run to the end, and check that every block is whole."""

        def look(progress):
            self.told.update(list_wait_reasons(), progress.waiting.values())
            report()

        face = PoolSpec(
            *("face", self._first[0], partial(self.ray.start_worker, _FACE), self._analyse, _PARTS),
            needs=_FACE,
            deadline_s=600,
            recycle_after=12,
        )
        flow = PoolSpec("flow", self._first[-1], partial(self.ray.start_worker, _FLOW), self._finish, needs=_FLOW)
        make = partial(BlockScheduler, make_node_procedure=self._make_deputy) if deals else Engine
        memory = {"item_mib": 1, "held_mib": 2 * _PARTS * len(self.blocks[0]) * len(self.nodes)}
        options = {"where": "", "progress": self.progress, "report": look, "sizes": self._sizes, "wait_s": wait_s}
        pools = [face, flow] if self._has_flow else [face]
        self.ray.run(make(self, pools, iter(self.blocks.items()), **memory, **options).run, limit_s=86_400)
        assert sorted(self.sealed) == list(self.blocks)
        for block, items in self.blocks.items():
            samples = [(*item, part) for item in items if item not in self.poison for part in range(_PARTS)]
            assert self.stored[block] == samples
        counts = Counter(kept=self.progress.clips - len(self.poison), failed=len(self.poison))
        assert (self.progress.decided, self.progress.outcomes) == (self.progress.clips, counts)
        assert json.dumps(asdict(replace(Holder.this_process(""), state=self.progress.state())))
        assert not +self.ray.demand
        assert not self.ray.driver.reasons
        return self

    def lose(self, nodes, away_s=math.inf):
        for node in nodes:
            self.ray.lose_node(node)
            self.ray.later(away_s, partial(self.ray.add_node, self.ray.totals[node]))

    @property
    def redone(self):
        """The blocks of which an item was analysed to its end more than once."""
        return {block for (block, _), times in self.analysed.items() if times > 1}

    @property
    def longest_idle_s(self):
        """The longest time in which no item was analysed."""
        return max(
            after - before for before, after in zip(self.moments, [*self.moments[1:], self.ray.now], strict=True)
        )

    def _fit(self, has):
        sizes = [has.get(kind, 0) for kind in (("face_node", "GPU") if self._has_flow else ("face_node",))]
        if not all(sizes):
            raise UserError("no room")
        return sizes

    def _make_deputy(self):
        deputy = copy.copy(self)
        deputy.progress = Progress(0)
        return deputy

    def _find_outage(self, node):
        is_away = node in self.cut_off or any(start <= self.ray.now < end for start, end in self.outages)
        return (is_away or self.ray.random.random() < self.throttled) and fail(OutageError("503"))

    def _analyse(self, actor, item, *_):
        def work():
            self.analysed[item] += 1
            self.moments.append(self.ray.now)
            return ["kept"] * _PARTS

        self.begun.add(item[0])
        if item in self.poison and actor.node not in self.ray.down:
            self.lose([actor.node], 120)
        seconds = _ITEM_S * self.ray.random.uniform(0.5, 1.5)
        if self.hangs and item[1] % 2 and self._find_outage(actor.node):
            seconds = 9999
        drafts = [Ref((*item, part), actor.node) for part in range(_PARTS)]
        return [self.ray.call(actor, seconds, lambda: self._find_outage(actor.node) or work()), *drafts]

    def _finish(self, actor, _item, result, draft):
        def work():
            return fail(loss) if (loss := self.ray.find_loss([draft])) else result

        return [self.ray.call(actor, self.ray.random.uniform(2, 5), work), Ref(draft.value, actor.node)]

    def write(self, block, _results, payloads):
        def work():
            if loss := self.ray.find_loss(payloads):
                return fail(loss)
            return self._find_outage(node) or self.stored.update({block: [each.value for each in payloads]})

        node, _ = _preferred_node.get()
        return self.ray.start_task(5, work)

    name = identity = staticmethod(str)

    def verdict(self, result):
        return Verdict(result, passed=result == "kept")

    def given_up(self, *_):
        return "failed"

    def decided(self, *_):
        pass

    def committed(self, block, _told):
        self.sealed.append(block)

    def reopen(self, block):
        self.reopened.add(block)


@dataclass(frozen=True)
class Outcome:
    run: Run
    redone_share: float | None = None
    """Of the blocks that were open when a tenth of the nodes was lost."""


def play(seed, most_nodes=128, *, deals=True):
    """Even seeds lose a tenth of the nodes at once. Odd seeds lose any nodes up to five times, and may lose the storage.

    Fails if a block is not whole, or if no item is done for five minutes beyond the absences of storage and nodes.
    """
    random = Random(seed)
    sizes = (2, 3, 5, 9, 16, 36, 64, 128) if seed % 2 else (10, 20, 30, 40, 60, 128)
    nodes = random.choice([size for size in sizes if size <= most_nodes])
    run = Run(nodes, random.choice(LAYOUTS), seed=seed, fixed=random.random() < 0.5)
    opened, excused_s = set(), []

    def lose_a_tenth():
        opened.update(run.begun - run.stored.keys())
        run.lose(random.sample(run.nodes, nodes // 10), random.choice([120, math.inf]))

    def lose_any():
        living = [node for node, has in run.ray.totals.items() if has and node not in run.ray.down]
        lost = random.sample(living, math.ceil(len(living) * random.choice([0.01, 0.1, 0.3, 0.5, 1])))
        left = sum((Counter(run.ray.totals[node]) for node in living if node not in lost), Counter())
        is_last = any(amount and not left[kind] for node in lost for kind, amount in run.ray.totals[node].items())
        away_s = random.choice([5, 120, 900] + [math.inf] * 3 * (not is_last))
        excused_s.append(away_s if is_last else 0)
        run.lose(lost, away_s)

    if seed % 2:
        for _ in range(random.randint(1, 5)):
            run.ray.later(random.uniform(0, 500), lose_any)
        excused_s.append(random.choice([0, 0, 300]))
        run.outages.append((start := random.uniform(0, 400), start + excused_s[0]))
    else:
        run.ray.later(random.uniform(100, 250), lose_a_tenth)
    assert run.go(deals=deals).longest_idle_s < 300 + sum(excused_s)
    return Outcome(run, len(run.redone) / len(opened) if opened else None)
