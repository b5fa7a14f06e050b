"""Which nodes may work. The driver checks each node once for each need, and posts its verdicts for crews and tasks.

Ray is told to avoid barred nodes. But it may choose a node that has only just joined, so workers and tasks ask first. A
cluster that the driver has started is not checked.

A barred node is checked again. If only barred nodes are left, a set-up that has never worked is refused; else the run waits.
"""

import os
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from itertools import islice
from logging import getLogger
from pathlib import Path
from typing import Any

import ray
from ray._private.worker import global_worker
from ray.exceptions import RayError, RayTaskError
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from faceloom.errors import UserError
from faceloom.host._waiting import set_wait_reason
from faceloom.runtime._nodes import check
from faceloom.runtime._nodes.bars import BarredNodes
from faceloom.runtime._nodes.check import NodeFault, PathSnapshot
from faceloom.runtime._nodes.needs import NodeRequirement, RequirementScope, find_scope
from faceloom.runtime.ray_errors import reason
from faceloom.storage import _board
from faceloom.storage._guard import suspend_guard
from faceloom.storage.transfers import current

logger = getLogger("faceloom.engine")

Resources = Mapping[str, float]

_ANSWER_S = 900.0
"""Ray gives a new node ten minutes to install the packages of a job."""
_SLOW_S = 30.0
_LOOK_S = 1.0
_UNSEEN = 20
"""So many files that no node can read are failed items. More of them are a wrong set-up."""
_ANY_CPU = {"CPU": 1e-4}
_MISSING = frozenset({"NotAFileError", "FileNotFoundError"})
NODE_ERRORS = _MISSING | {
    *("FetchError", "SourceChangedError", "UnpairedError", "DamageError"),
    *("OSError", "PermissionError", "UserError"),
}
"""The errors of an item that its node may have caused."""
_lock = threading.RLock()


class UncheckedNodeError(Exception):
    """Ray has put a task on a node that has not passed its check."""


def check_nodes(*pools: Resources, wait: bool = False, wait_s: float | None = None) -> set[str]:
    """Check what is new or due, and return the living nodes that may not work. Only ``wait`` waits for a late node.

    Before any work, raises :class:`UserError` if only barred nodes have a CPU, or what a worker of one of the ``pools``
    needs. Later it raises only after all nodes, even the driver's, were barred for ``wait_s``.
    """
    with _lock:
        return roster.update(pools, wait, wait_s) if (roster := _find_roster()) else set()


def record_work_started() -> None:
    """Work has begun, so the set-up is no longer refused."""
    if roster := _find_roster():
        roster.has_begun = True


def bar_node(node: str, told: str, *, sights: Sequence[PathSnapshot] = (), pause_s: float = 0.0) -> bool:
    """Give ``node`` no work for ``pause_s``, and until it passes its check and sees ``sights``. ``told`` follows its name.

    Returns whether it is barred. It is not if it is gone, or if this process checks no nodes.
    """
    with _lock:
        if (roster := _find_roster()) is None:
            return False
        roster.bar(node, told, sights, pause_s)
        roster.bars.log_new_bars()
        return node in roster.bars


def list_barred_nodes() -> list[str]:
    """The ids of the nodes that get no work."""
    if roster := _find_roster():
        return list(roster.bars)
    return (_board.is_ray_worker() and _board.get_shared_value("barred")) or []


def describe_barred_nodes(needs: Resources) -> str | None:
    """Say why no node works that has what a worker ``needs``. None if one does, or if there is none."""
    with _lock:
        return (roster.bars.describe(roster.list_missed(needs)) or None) if (roster := _find_roster()) else None


def can_host_worker(has: Resources, needs: Resources) -> bool:
    """Whether a node that ``has`` these resources could hold a worker."""
    return all(has.get(kind, 0) >= amount for kind, amount in needs.items())


def is_checking_nodes() -> bool:
    """Whether this process, or its driver, checks nodes."""
    return _find_roster() is not None or (_board.is_ray_worker() and _board.get_shared_value("barred") is not None)


def has_passed_check(node: str) -> bool:
    """Whether ``node`` has passed. The driver waits for the verdict."""
    if not is_checking_nodes() or _board.get_shared_value(f"passed/{node}"):
        return True
    return not _board.is_ray_worker() and node not in check_nodes(wait=True)


def refuse_unchecked_node() -> None:
    """In a task: raise :class:`UncheckedNodeError` unless its node may work."""
    if _board.is_ray_worker() and not has_passed_check(ray.get_runtime_context().get_node_id()):
        time.sleep(_LOOK_S)  # a crew tries again at once
        raise UncheckedNodeError


def was_misplaced(error: BaseException, since: float) -> bool:
    """Whether a call that began at ``since`` may have met an unfit node. With other code, it fails before it can ask."""
    check_nodes(wait=True)
    is_refused = isinstance(error, RayTaskError) and isinstance(error.cause, UncheckedNodeError)
    return is_refused or ((roster := _find_roster()) is not None and roster.bars.newest_at >= since)


def blame_node(node: str, error: str, files: Sequence[str], needs: Resources) -> bool:
    """In the driver: whether to redo an item with these ``files`` that has failed on ``node``, which may be barred now.

    A file that no node with these ``needs`` can read is the item's trouble, if they can read others.
    """
    with _lock:
        return (roster := _find_roster()) is not None and roster.blame(node, error, files, needs)


def _find_roster() -> "_NodeRoster | None":
    scope = find_scope()
    node = global_worker.node
    if scope is None or node is None or node.head or _board.is_ray_worker() or not (job := _board.get_ray_job_id()):
        return None
    with _lock:
        if scope.roster is None or scope.roster.job != job:
            scope.roster = _NodeRoster(scope, job)
            scope.at_end.callback(scope.roster.close)
        roster: _NodeRoster = scope.roster
    return roster


class _NodeRoster:
    def __init__(self, scope: RequirementScope, job: str) -> None:
        self._scope = scope
        self.job = job
        self.bars = BarredNodes()
        self.has_begun = False
        self._nodes: dict[str, Any] = {}
        self._resources: dict[str, Resources] = {}
        """Also of the nodes that have left."""
        self._missed: set[str] = set()
        self._unseen: set[tuple[str, ...]] = set()
        self._needs: list[NodeRequirement] | None = None
        self._sights: dict[NodeRequirement, PathSnapshot] = {}
        self._passed: dict[str, set[NodeRequirement]] = {}
        self._asked: dict[str, tuple[ray.ObjectRef, list[NodeRequirement]]] = {}
        self._silent_since: dict[str, float] = {}
        self._met: set[object] = set()

    def update(self, pools: Sequence[Resources], wait: bool, wait_s: float | None) -> set[str]:
        until = time.monotonic() + (self._scope.wait_s if wait_s is None else wait_s)
        self._check(pools, wait)
        try:
            while missed := self.list_missed({}):  # not even a task could be placed
                told = f"no node is left for the work: {self.bars.describe(missed)}"
                if time.monotonic() >= until:
                    raise UserError(told)
                set_wait_reason(self, told)
                time.sleep(_LOOK_S)
                self._check(pools, wait=True)
        finally:
            set_wait_reason(self, None)
        return {node for node in self._nodes if node in self.bars or node not in self._passed}

    def list_missed(self, needs: Resources) -> list[str]:
        """The nodes that have these ``needs``, if all of them are barred."""
        able = self._list_able(needs) if self.bars else []
        return able if all(node in self.bars for node in able) else []

    def bar(self, node: str, told: str, sights: Sequence[PathSnapshot] = (), pause_s: float = 0.0) -> None:
        if node in self._nodes:
            self._asked.pop(node, None)  # that answer would be older than the trouble
            self.bars.add(node, self._nodes[node]["NodeManagerHostname"], told, sights, pause_s)

    def blame(self, node: str, error: str, files: Sequence[str], needs: Resources) -> bool:
        if node in self.bars:
            return True
        if tuple(files) in self._unseen:
            return False
        with suspend_guard():  # the worker has spent the tries
            sources = [check.take_path_snapshot(NodeRequirement.from_path("source", file)) for file in files]
        if not all(sight.digest for sight in sources):
            return False
        folders = {need.path for need in self._needs or () if need.kind != "source" and "://" not in need.path}
        sights = [*(check.take_path_snapshot(NodeRequirement("folder", path)) for path in sorted(folders)), *sources]
        try:
            while (fault := ray.get(_start_node_check(node, sights), timeout=_ANSWER_S)) and _holds(
                fault := NodeFault(*fault)
            ):
                if not self._is_sure(node, fault):
                    continue
                if fault.sight in sources and self._is_unseen(node, sources, needs):
                    self._met.discard(node)
                    self._unseen.add(tuple(files))
                    host = self._nodes.get(node, {}).get("NodeManagerHostname", node)
                    logger.warning("a file fails on every node: %s %s", host, fault.told, extra={"node": node})
                    return False
                self.bar(node, fault.told, sources)
                self.bars.log_new_bars()
                return True
        except RayError:  # the node is lost
            return not self._recurs((node, *files))
        self._met.discard(node)
        return error in _MISSING and not self._recurs(tuple(files))  # the node's cache has lagged

    def close(self) -> None:
        with suppress(Exception), suspend_guard():  # cluster or storage may be gone
            self._remove_markers()
            if _board.get_ray_job_id() == self.job:
                _board.put_shared_value("barred", None)
                for node in {*self._passed, *self.bars}:
                    _board.put_shared_value(f"passed/{node}", None)

    def _list_able(self, needs: Resources) -> list[str]:
        return [node for node in self._nodes if can_host_worker(self._resources[node], needs)]

    def _is_unseen(self, node: str, sources: Sequence[PathSnapshot], needs: Resources) -> bool:
        """Whether ``node`` still reads other files, and no other node reads ``sources``."""
        known = [need for need in self._needs or () if need.kind == "source"]
        known += [NodeRequirement("source", file) for sight in sources for file in _find_neighbour(sight.need.path)]
        with suspend_guard():
            sights = [check.take_path_snapshot(need) for need in known if all(need != each.need for each in sources)]
        if len(self._unseen) >= _UNSEEN or not any(sight.digest for sight in sights):
            return False
        if ray.get(_start_node_check(node, sights), timeout=_ANSWER_S):
            return False
        sights = [each._replace(room=0) for each in sources]
        calls = [_start_node_check(other, sights) for other in self._list_able(needs) if other != node]
        while calls:
            ended, calls = ray.wait(calls, timeout=2 * check.NFS_CACHE_S)
            with suppress(RayError):
                if not ended or ray.get(ended[0]) is None:
                    return not ended
        return True

    def _check(self, pools: Sequence[Resources], wait: bool) -> None:
        needs = list(dict.fromkeys(map(_reduce_need, list(self._scope.needs))))
        wait = wait or needs != self._needs
        self._needs = needs
        while self._ask_new(needs):
            # Nobody waits for a barred node, whose mount may hang.
            awaited = [call for node, (call, _) in self._asked.items() if node not in self.bars]
            if awaited and wait:
                ray.wait(awaited, num_returns=len(awaited), timeout=_LOOK_S)
            calls = [call for call, _ in self._asked.values()]
            ended = set(ray.wait(calls, num_returns=len(calls), timeout=0)[0])
            for node, (call, asked) in self._asked.copy().items():
                if call in ended:
                    del self._asked[node]
                    self._handle_check_result(node, call, asked)
                else:
                    self._count_silence(node, "no process starts there")
            if not (awaited and wait):
                break
        if not self._asked:
            self._remove_markers()
        self._report(pools)

    def _ask_new(self, needs: Sequence[NodeRequirement]) -> bool:
        """Returns whether any answer is awaited."""
        self._nodes = {node["NodeID"]: node for node in ray.nodes() if node["Alive"]}
        self._resources |= {node: each["Resources"] for node, each in self._nodes.items()}
        for node in self._nodes.keys() - self._asked.keys():
            if (bar := self.bars.get(node)) and not self.bars.is_due(node, node in self._missed):
                continue
            new = [need for need in needs if bar or need not in self._passed.get(node, ())]
            if new or bar or node not in self._passed:
                with suspend_guard() if bar else nullcontext():  # the work waits out an outage, and names it
                    fresh = {need: check.take_path_snapshot(need) for need in new if need not in self._sights}
                sights = [(self._sights | fresh)[need] for need in new]
                if bar:
                    bar.checked_at = time.monotonic()
                    if not all(each.is_marked for each in sights if each.need.kind == "output"):
                        for sight in fresh.values():  # without its marker, any folder would pass
                            check.remove_marker(sight)
                        continue
                self._sights |= fresh
                self._asked[node] = _start_node_check(node, [*sights, *(bar.sights if bar else ())]), new
        return bool(self._asked)

    def _handle_check_result(self, node: str, call: ray.ObjectRef, asked: Sequence[NodeRequirement]) -> None:
        """A node that has neither passed nor is barred afterwards is asked again."""
        try:
            answer = ray.get(call)
        except RayTaskError as error:
            self.bar(node, f"cannot run Faceloom: {reason(error)}; install the driver's version there")
        except RayError as error:
            time.sleep(_LOOK_S)
            self._count_silence(node, reason(error))
        else:
            self._silent_since.pop(node, None)
            if answer is None:
                self._pass(node, asked)
            elif node in self.bars:
                self._keep_barred(node, NodeFault(*answer))
            elif _holds(fault := NodeFault(*answer)):
                if self._is_sure(node, fault):
                    self.bar(node, fault.told)
            elif fault.sight and self._sights.get(need := fault.sight.need) == fault.sight:
                check.remove_marker(self._sights.pop(need))
                if self._recurs((node, need)):  # the driver has the same trouble, and its work will name that
                    self._sights[need] = PathSnapshot(need)

    def _pass(self, node: str, asked: Sequence[NodeRequirement]) -> None:
        self._passed.setdefault(node, set()).update(asked)
        self._met.discard(node)
        if node not in self.bars:
            _board.put_shared_value(f"passed/{node}", True)
        elif set(asked) >= set(self._needs or ()):
            self.bars.lift(node)

    def _keep_barred(self, node: str, fault: NodeFault) -> None:
        bar = self.bars[node]
        with suspend_guard():
            holds = _holds(fault)
        if holds:
            bar.told = fault.told
        else:  # the file has changed since
            bar.sights = [sight for sight in bar.sights if sight != fault.sight]

    def _is_sure(self, node: str, fault: NodeFault) -> bool:
        """A bucket must fail twice, because an outage may have ended between the node's request and the driver's."""
        return not (fault.sight and "://" in (fault.sight.file or "")) or self._recurs(node)

    def _recurs(self, subject: object) -> bool:
        """Note a trouble, and say whether it was met before."""
        before = subject in self._met
        self._met.add(subject)
        return before

    def _count_silence(self, node: str, told: str) -> None:
        silent_s = time.monotonic() - self._silent_since.setdefault(node, time.monotonic())
        if silent_s >= _SLOW_S and node not in self.bars and not self._recurs("slow"):
            logger.warning("waiting for the check of %s", self._nodes.get(node, {}).get("NodeManagerHostname", node))
        if silent_s >= _ANSWER_S:
            self._asked.pop(node, None)
            del self._silent_since[node]
            self.bar(node, f"does not answer its check: {told}; restart it")

    def _report(self, pools: Sequence[Resources]) -> None:
        self._missed = self._missed & self.bars.keys() if not pools else set()
        for needs in (_ANY_CPU, *pools, {}):
            if (missed := self.list_missed(needs)) and not self._has_worked(needs):
                raise UserError(f"no node is left for the work: {self.bars.describe(missed)}")
            self._missed.update(missed)
        self.bars.log_new_bars()

    def _has_worked(self, needs: Resources) -> bool:
        """Whether the set-up is known to be right: work has begun, or a node with these ``needs`` has passed for all."""
        return self.has_begun or any(
            passed >= set(self._needs or ()) and can_host_worker(self._resources[node], needs)
            for node, passed in self._passed.items()
        )

    def _remove_markers(self) -> None:
        while self._sights:
            check.remove_marker(self._sights.popitem()[1])


def _reduce_need(need: NodeRequirement) -> NodeRequirement:
    """Nothing is written until the command has made its output."""
    is_unmade = need.kind == "output" and "://" not in need.path and not os.path.isdir(need.path)  # noqa: PTH112 - never raises
    return NodeRequirement("folder", need.path) if is_unmade else need


def _holds(fault: NodeFault) -> bool:
    return fault.sight is None or check.compare_path_snapshot(fault.sight) is None


def _find_neighbour(file: str) -> list[str]:
    """Another file of the same local folder, if there is one. A node that lacks both lacks the mount."""
    with suppress(OSError, ValueError), os.scandir(Path(file).parent) as entries:
        return list(islice((each.path for each in entries if each.path != file and each.is_file()), 1))
    return []


def _start_node_check(node: str, sights: Sequence[PathSnapshot]) -> ray.ObjectRef:
    code = check.get_code_versions()
    question = partial(check.find_fault_with_timeout, code, sights, current().config.scratch)
    task = _CHECK.options(scheduling_strategy=NodeAffinitySchedulingStrategy(node, soft=False))
    # Inside a list, Ray leaves the question unread until the versions have been compared.
    call: ray.ObjectRef = task.remote(code["Faceloom"], [ray.put(question)])
    return call


def _define_check() -> Callable[[str, list[ray.ObjectRef]], Any]:
    """An inner function is sent by value, so it runs whichever Faceloom the node has."""

    def check_node(version: str, question: list[ray.ObjectRef]) -> Any:
        from faceloom import __version__

        if __version__ != version:
            return (f"has Faceloom {__version__}, the driver {version}; install the driver's version there",)
        return ray.get(question[0])()

    return check_node


_CHECK: Any = ray.remote(num_cpus=0, max_retries=0)(_define_check())
