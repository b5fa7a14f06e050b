"""Ray and the clock in virtual time, as far as the engine uses them. The driver and each crew run in a greenlet.

As in Ray, an actor is pending until there is room, any pending actor may get a free place, and actors and tasks end with
their owner. A lost node is noticed only after a while. Its calls hang until then, and its objects are gone.
"""

import copy
import heapq
import pickle
from collections import Counter
from contextlib import ExitStack, contextmanager
from contextvars import copy_context
from dataclasses import dataclass, field, replace
from itertools import count
from queue import SimpleQueue
from types import SimpleNamespace
from unittest.mock import patch

import ray
from greenlet import getcurrent, greenlet
from ray.exceptions import ObjectLostError, RayActorError, RayTaskError

from faceloom.host.messages import wait_reasons
from faceloom.runtime import engine, executor
from faceloom.runtime import pause as _pause
from faceloom.runtime.nodes import bars, placement, roster
from faceloom.runtime.nodes.needs import RequirementScope
from faceloom.runtime.pools import pool
from faceloom.runtime.scheduler import node_engine, scheduler, totals
from faceloom.runtime.suspension import PauseTracker
from faceloom.storage import outage as _outage


@dataclass(eq=False)
class Ref:
    value: object = None
    node: str | None = None
    """Where a large object is stored."""
    is_ready: bool = False
    waiter: object = None


@dataclass(eq=False)
class Actor:
    owner: "Actor | None"
    needs: dict = field(default_factory=dict)
    node: str | None = None
    preferred: str | None = None
    insists: bool = False
    is_dead: bool = False
    calls: list = field(default_factory=list)
    children: list = field(default_factory=list)
    reasons: dict = field(default_factory=dict)
    """What its process waits for."""
    download_report: object = None


def fail(cause):
    return RayTaskError("task", "", cause)


class VirtualRay:
    exceptions = ray.exceptions
    util = ray.util

    def __init__(self, random):
        self.random, self.now, self._events, self._order = random, 0.0, [], count()
        self.totals, self._free, self.down, self._dead = {}, {}, set(), set()
        self._actors, self._pending, self.demand = [], [], Counter()
        self.driver = Actor(None, node=self.add_node({}))
        self.driver_calls = 0
        self.broken = set()
        """Nodes on which no worker can load its models."""
        self._tracks_pauses = False

    def run(self, main, limit_s):
        """Run ``main`` as the driver."""
        self._hub = getcurrent()
        with self._patched():
            running = self._spawn(self.driver, main)
            running.gr_context = copy_context()
            while not running.dead:
                self.now, _, action = heapq.heappop(self._events)
                assert self.now < limit_s, "the run has stalled"
                action()

    def later(self, seconds, action):
        heapq.heappush(self._events, (self.now + seconds, next(self._order), action))

    def suspend(self, at_s, seconds):
        """Stop all processes for a while, as ``scontrol suspend`` does. Call this before the run."""

        def postpone_all():
            self._events = [(when + seconds, *rest) for when, *rest in self._events]

        self._tracks_pauses = True
        self.later(at_s, postpone_all)

    def add_node(self, resources):
        node = f"{self.random.getrandbits(220):056x}"
        self.totals[node], self._free[node] = resources, Counter(resources)
        self.later(0, self._place_pending)
        return node

    def lose_node(self, node):
        def notice():
            self._dead.add(node)
            for actor in [each for each in self._actors if each.node == node]:
                self.kill(actor)

        self.down.add(node)
        self.later(self.random.uniform(1, 40), notice)

    def occupy(self, node):
        """Another job takes the whole node."""
        self._free[node].clear()

    def start_worker(self, needs):
        preferred, insists = placement._preferred_node.get()
        actor = self._create(needs, preferred=preferred, insists=insists)
        actor.calls.append(started := Ref())
        actor.__ray_call__ = SimpleNamespace(remote=lambda _: started)
        if not self._place(actor):
            self._pending.append(actor)
        return actor

    def start_task(self, seconds, work):
        node = placement._preferred_node.get()[0] or self.driver.node
        return self.call(self._create({}, node=node), seconds, work)

    def call(self, actor, seconds, work):
        """A reference to what ``work`` returns after so many seconds. An exception that it returns is raised."""
        ref = self._begin(actor)
        self.later(seconds, lambda: self._runs(actor) and self._end(actor, ref, work()))
        return ref

    def find_loss(self, refs):
        return next((ObjectLostError("ab" * 28, None, "") for ref in refs if ref.node in self.down), None)

    # What follows has the names of `ray` and `time`.

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.wait([], timeout=seconds)

    def wait(self, refs, num_returns=1, timeout=None):
        me, until = getcurrent(), self.now + timeout
        while len(ready := [ref for ref in refs if ref.is_ready][:num_returns]) < num_returns and self.now < until:
            me.ticket = ticket = object()

            def wake(ticket=ticket):
                if me.ticket is ticket and self._runs(me.actor):
                    me.ticket = None
                    _resume(me)

            for ref in refs:
                ref.waiter = wake
            self.later(until - self.now, wake)
            self._hub.switch()
        return ready, [ref for ref in refs if ref not in ready]

    def get(self, ref):
        if isinstance(value := self.find_loss([ref]) or ref.value, Exception):
            raise value
        return value

    def put(self, value):
        return Ref(value, getcurrent().actor.node, is_ready=True)

    def kill(self, actor):
        if actor.is_dead:
            return
        actor.is_dead = True
        for ref in actor.calls.copy():
            self._end(actor, ref, RayActorError())
        for child in actor.children:
            self.kill(child)
        if actor.needs and actor.node and actor.node not in self.down:
            self.later(0.1, lambda: (self._free[actor.node].update(actor.needs), self._place_pending([actor.node])))

    def cancel(self, needs):
        self.demand.subtract(needs)

    def is_initialized(self):
        return True

    def nodes(self):
        return [
            {
                "NodeID": node,
                "NodeManagerHostname": node[:8],
                "Alive": node not in self._dead,
                "Resources": has,
                "Labels": {},
            }
            for node, has in self.totals.items()
        ]

    def cluster_resources(self):
        return sum((Counter(has) for node, has in self.totals.items() if node not in self._dead), Counter())

    @contextmanager
    def _patched(self):
        changes = [(module, "ray", self) for module in (executor, scheduler, placement, roster)]
        changes += [
            (module, "time", self)
            for module in (engine, pool, node_engine, scheduler, totals, _pause, _outage, roster, bars)
        ]
        changes += [(scheduler, "_CREW", _remote(self._start_crew)), (placement, "_EMPTY_TASK", _remote(self._ask))]
        changes += [(node_engine, "_collect_log", SimpleQueue), (engine, "TICK_S", 5.0), (scheduler, "TICK_S", 5.0)]
        changes += [(wait_reasons, "_wait_reasons", {}), (placement, "can_grow", lambda: True)]
        changes += [(executor, "read_last_report", lambda actor: actor.download_report)]
        changes += [(PauseTracker, "start", lambda tracker: self._tracks_pauses and self._track_pauses(tracker))]
        own = roster._NodeRoster(RequirementScope(), "virtual")  # each node passes its check
        changes += [(roster, "_find_roster", lambda: own if getcurrent().actor is self.driver else None)]
        changes += [(roster, "_start_node_check", lambda *_: Ref(is_ready=True))]
        with ExitStack() as stack:
            for change in changes:
                stack.enter_context(patch.object(*change))
            yield

    def _track_pauses(self, tracker):
        """Stand in for the tracker's thread."""

        def look():
            tracker.read_time()
            self.later(1, look)

        tracker.__init__(self.monotonic)
        tracker._stopped.clear()
        look()

    def _ask(self, options):
        self.demand.update(needs := {"CPU": options["num_cpus"], "GPU": options["num_gpus"]})
        return needs

    def _start_crew(self, _options, brief, home):
        actor, procedure = self._create({}, node=home), copy.copy(brief.value.procedure)
        procedure.progress = copy.deepcopy(procedure.progress)
        own = node_engine.NodeEngine(replace(brief.value, procedure=procedure), home)

        def send(method, *arguments):
            before, ref = actor.calls.copy(), self._begin(actor)

            def serve():
                self.wait(before, len(before), timeout=1e9)
                self._end(actor, ref, pickle.loads(pickle.dumps(method(*arguments))))  # noqa: S301

            self._spawn(actor, serve)
            return ref

        actor.take_turn = SimpleNamespace(remote=lambda orders: send(own.take_turn, orders))
        actor.leave = SimpleNamespace(remote=lambda: send(own.leave))
        return actor

    def _spawn(self, actor, function):
        made = greenlet(function, self._hub)
        made.actor = actor
        self.later(0.002, lambda: self._runs(actor) and _resume(made))
        return made

    def _runs(self, actor):
        return not actor.is_dead and actor.node not in self.down

    def _create(self, needs, **where):
        self._actors.append(actor := Actor(getcurrent().actor, needs, **where))
        actor.owner.children.append(actor)
        actor.is_dead = actor.node in self._dead
        return actor

    def _begin(self, actor):
        self.driver_calls += getcurrent().actor is self.driver
        actor.calls.append(ref := Ref())
        if actor.is_dead:
            self._end(actor, ref, RayActorError())
        return ref

    def _end(self, actor, ref, value):
        actor.calls.remove(ref)
        ref.value, ref.is_ready = value, True
        if ref.waiter:
            self.later(0.002, ref.waiter)

    def _place_pending(self, nodes=None):
        self.random.shuffle(self._pending)
        self._pending = [actor for actor in self._pending if not actor.is_dead and not self._place(actor, nodes)]

    def _place(self, actor, nodes=None):
        def has_room(node):
            return node not in self.down and all(self._free[node][kind] >= need for kind, need in actor.needs.items())

        is_free = actor.preferred and has_room(actor.preferred)
        if actor.insists and not is_free and actor.preferred not in self._dead:
            return False
        if not (choices := [actor.preferred] if is_free else list(filter(has_room, nodes or self.totals))):
            return False
        actor.node = self.random.choice(choices)
        self._free[actor.node].subtract(actor.needs)
        self.later(self.random.uniform(10, 30), lambda: self._runs(actor) and self._greet(actor))
        return True

    def _greet(self, actor):
        fault = actor.node in self.broken and RayActorError(error_msg="no models", actor_init_failed=True)
        self._end(actor, actor.calls[0], fault or (actor.node, None, None))


def _resume(process):
    wait_reasons._wait_reasons = process.actor.reasons
    process.switch()


def _remote(function):
    return SimpleNamespace(options=lambda **options: SimpleNamespace(remote=lambda *given: function(options, *given)))
