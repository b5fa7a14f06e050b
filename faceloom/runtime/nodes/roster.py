"""Decide which nodes of a cluster may work.

The driver checks each node once for each *need*, a path that the command requires. It takes a *snapshot* of the path,
which for an output includes writing a *marker* file, and a task on the node compares that and the code version with its
own (see :mod:`faceloom.runtime.nodes.check`). The driver keeps the results in its *roster*, and publishes them in the
cluster's key-value store for actors and tasks. A cluster that the driver has started itself is not checked.

A node that fails is barred, and Ray is told to avoid it. Ray may still choose a node that has only just joined, so
workers and tasks look up their node's result first.

A barred node is checked again from time to time. If only barred nodes are left, a set-up that has never worked is
refused, and otherwise the run waits.

A need's ``kind`` is ``source`` (an input file), ``folder`` (a shared folder) or ``output`` (a shared, writable folder).
A *scope* collects the needs of the running command. For a worker or a pool, ``needs`` instead means Ray's resources.

A snapshot's ``digest`` is None if the driver could not read the file, ``is_marked`` says whether a marker was written,
and ``min_free_bytes`` is the space that the node must have for downloads. A bar's ``snapshots`` are extra ones that its
node must match. Within ``suspend_guard``, a request to remote storage is not retried, and an outage is not waited out.

The key-value store (``board``) holds ``barred``, the list of barred nodes, which is None if no nodes are checked, and
``passed/NODE``, which is true while that node may work.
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

from faceloom.errors import UserError
from faceloom.host.messages.wait_reasons import set_wait_reason
from faceloom.runtime.call_errors import find_cause, reason
from faceloom.runtime.executor import Ref, Remote
from faceloom.runtime.lazy_ray import find_own_node, ray
from faceloom.runtime.nodes import check
from faceloom.runtime.nodes.bars import BarredNodes
from faceloom.runtime.nodes.check import NodeFault, PathSnapshot
from faceloom.runtime.nodes.losses import report_lost_nodes
from faceloom.runtime.nodes.needs import NodeRequirement, RequirementScope, find_scope
from faceloom.runtime.suspension import PauseTracker
from faceloom.storage import board
from faceloom.storage.guard import suspend_guard
from faceloom.storage.transfers import current

logger = getLogger(__name__)

Resources = Mapping[str, float]
"""The amount of each of Ray's resources (CPU, GPU, ...) that a node has or a worker needs."""

_CHECK_TIMEOUT_S = 900.0
"""How long a node may take to answer its check. Ray gives a new node ten minutes to install the packages of a job."""
_SLOW_CHECK_S = 30.0
"""A warning is logged once a check has taken this long."""
_POLL_INTERVAL_S = 1.0
_MAX_UNREADABLE_ITEMS = 20
"""Up to this many items whose files no node can read simply fail. More of them indicate a faulty set-up."""
_ANY_CPU = {"CPU": 1e-4}
"""Needs that every node with a CPU satisfies."""
_MISSING_FILE_ERRORS = frozenset({"NotAFileError", "FileNotFoundError"})
NODE_ERRORS = _MISSING_FILE_ERRORS | {
    *("FetchError", "SourceChangedError", "UnpairedError", "DamageError"),
    *("OSError", "PermissionError", "UserError"),
}
"""The names of the errors of an item that its node may have caused."""
_lock = threading.RLock()


class UncheckedNodeError(Exception):
    """Raised by a task that Ray has placed on a node that has not passed its check."""


def check_nodes(*pools: Resources, wait: bool = False, wait_s: float | None = None) -> set[str]:
    """Run the checks that are new or due, and return the ids of the live nodes that are barred or have not passed yet.

    Args:
        pools: The resources that one worker of each pool needs.
        wait: Wait for the answers of nodes that are not barred. Without it, this happens only if the needs have changed.
        wait_s: How long to wait while all nodes are barred. By default, the current scope's setting applies.

    Raises:
        UserError: If the set-up has never worked, and only barred nodes have a CPU or the resources for one of the
            pools. Once it has worked, only if all nodes, including the driver's, stay barred for ``wait_s``.
    """
    with _lock:
        return roster.update(pools, wait, wait_s) if (roster := _find_roster()) else set()


def watch_nodes() -> None:
    """Start to report lost nodes now. Otherwise, that begins with the first check of the current scope."""
    _find_roster()


def record_work_started() -> None:
    """Record that a block of results was committed, so that the set-up is no longer refused when only barred nodes are
    left.
    """
    if roster := _find_roster():
        roster.has_begun = True


def bar_node(node: str, message: str, *, snapshots: Sequence[PathSnapshot] = (), pause_s: float = 0.0) -> bool:
    """Exclude ``node`` from work until it passes its check again.

    Args:
        message: The reason, worded to follow the host name.
        snapshots: Snapshots that the node must match in addition to its usual check.
        pause_s: How long to wait before checking it again, unless no other node can do its work.

    Returns:
        Whether the node is barred. It is not if it is gone, or if this process checks no nodes.
    """
    with _lock:
        if (roster := _find_roster()) is None:
            return False
        roster.bar(node, message, snapshots, pause_s)
        roster.bars.log_new_bars()
        return node in roster.bars


def list_barred_nodes() -> list[str]:
    """Return the ids of the barred nodes. This works in the driver and in its workers."""
    if roster := _find_roster():
        return list(roster.bars)
    return (board.is_ray_worker() and board.get_shared_value("barred")) or []


def describe_barred_nodes(needs: Resources) -> str | None:
    """Return the reasons why all nodes with the resources ``needs`` are barred, or None if one is not, or no node has
    them.
    """
    with _lock:
        return (roster.bars.describe(roster.list_missed(needs)) or None) if (roster := _find_roster()) else None


def can_host_worker(node_resources: Resources, needs: Resources) -> bool:
    """Return whether a node's total resources suffice for one worker with these ``needs``."""
    return all(node_resources.get(kind, 0) >= amount for kind, amount in needs.items())


def is_checking_nodes() -> bool:
    """Return whether this process, or the driver that it works for, checks nodes."""
    return _find_roster() is not None or (board.is_ray_worker() and board.get_shared_value("barred") is not None)


def has_passed_check(node: str) -> bool:
    """Return whether ``node`` has passed its check, or True if nodes are not checked. The driver waits for a pending
    result.
    """
    if not is_checking_nodes() or board.get_shared_value(f"passed/{node}"):
        return True
    return not board.is_ray_worker() and node not in check_nodes(wait=True)


def refuse_unchecked_node() -> None:
    """Raise :class:`UncheckedNodeError` if this is a Ray worker on a node that has not passed its check."""
    if board.is_ray_worker() and not has_passed_check(ray.get_runtime_context().get_node_id()):
        time.sleep(_POLL_INTERVAL_S)  # Slow down, because a node's engine retries at once.
        raise UncheckedNodeError


def was_misplaced(error: BaseException, since: float) -> bool:
    """Return whether a failed call may have run on an unfit node, and should therefore be repeated.

    That is so if it raised :class:`UncheckedNodeError`, or if any node was barred since the call began. On a node with
    different code, a call can fail before it is able to look up the node's result.

    Args:
        since: When the call began, on the monotonic clock.
    """
    check_nodes(wait=True)
    is_refused = isinstance(find_cause(error), UncheckedNodeError)
    return is_refused or ((roster := _find_roster()) is not None and roster.bars.newest_at >= since)


def blame_node(node: str, error: str, files: Sequence[str], needs: Resources) -> bool:
    """Examine the node on which an item has failed, bar it if it is at fault, and return whether to redo the item.

    Call this in the driver. A file that no suitable node can read is the item's fault, provided that the node can read
    other files.

    Args:
        error: The name of the item's error.
        files: The item's files.
        needs: The resources of the item's worker, which determine the suitable nodes.
    """
    with _lock:
        return (roster := _find_roster()) is not None and roster.blame(node, error, files, needs)


def _find_roster() -> "_NodeRoster | None":
    """Return the current scope's roster, creating it if necessary, or None if this process checks no nodes.

    Nodes are checked only by a driver that is within a requirement scope and has joined a cluster that it did not start.
    From then on, it also reports the nodes that are lost.
    """
    scope = find_scope()
    node = find_own_node()

    # `node.head` is true if this process has started the cluster itself.
    if scope is None or node is None or node.head or board.is_ray_worker() or not (job_id := board.get_ray_job_id()):
        return None
    with _lock:
        # A new connection to Ray has a new job id, under which nothing has been published yet.
        if scope.roster is None or scope.roster.job != job_id:
            scope.roster = _NodeRoster(scope, job_id)
            scope.roster.suspensions.start()
            scope.at_end.callback(scope.roster.close)
            scope.at_end.enter_context(report_lost_nodes())
        roster: _NodeRoster = scope.roster
    return roster


class _NodeRoster:
    """The driver's record of the checks of all nodes, for one Ray job and one scope of needs.

    Attributes:
        job: The id of the Ray job.
        bars: The barred nodes.
        has_begun: Whether any block of results has been committed.
    """

    def __init__(self, scope: RequirementScope, job: str) -> None:
        self._scope = scope
        self.job = job
        self.bars = BarredNodes()
        self.has_begun = False
        self.suspensions = PauseTracker()
        self._nodes: dict[str, Any] = {}
        """Ray's record of each live node, by node id."""
        self._resources: dict[str, Resources] = {}
        """The resources of each node, including those that have left."""
        self._indispensable_nodes: set[str] = set()
        """Barred nodes whose work no other node can do. They are checked more often."""
        self._unreadable_items: set[tuple[str, ...]] = set()
        """The files of each item that no node could read."""
        self._needs: list[NodeRequirement] | None = None
        self._snapshots: dict[NodeRequirement, PathSnapshot] = {}
        self._passed: dict[str, set[NodeRequirement]] = {}
        """The needs for which each node has passed its check."""
        self._running_checks: dict[str, tuple[Ref, list[NodeRequirement]]] = {}
        """The running check of each node, and the needs that it covers."""
        self._silent_since: dict[str, float] = {}
        """For each node whose check has not answered, when that was first noticed."""
        self._seen_problems: set[object] = set()
        """The keys of problems that have occurred before, to detect a recurrence.

        - A node id: the node failed to match a remote file.
        - ``(node, *files)``: the node was lost while it was examined for these files.
        - A tuple of files: an item was redone because one of them seemed to be missing.
        - ``(node, need)``: the driver itself no longer matched its snapshot of that need.
        - ``(node, "slow")``: the warning about the node's slow check was logged.
        """

    def update(self, pools: Sequence[Resources], wait: bool, wait_s: float | None) -> set[str]:
        """Run the due checks, wait while all nodes are barred, and return the nodes that may not work (see
        :func:`check_nodes`).
        """
        started_at = time.monotonic()
        wait_s = self._scope.wait_s if wait_s is None else wait_s
        self._run_checks(pools, wait)
        try:
            while barred_nodes := self.list_missed({}):  # All nodes are barred, so not even a task could be placed.
                message = f"no usable node is left: {self.bars.describe(barred_nodes)}"
                if self.suspensions.count_running_s(started_at, time.monotonic()) >= wait_s:
                    raise UserError(message)
                set_wait_reason(self, message)
                time.sleep(_POLL_INTERVAL_S)
                self._run_checks(pools, wait=True)
        finally:
            set_wait_reason(self, None)
        return {node for node in self._nodes if node in self.bars or node not in self._passed}

    def list_missed(self, needs: Resources) -> list[str]:
        """Return the nodes that have the resources ``needs`` if all of them are barred, and otherwise an empty list."""
        suitable_nodes = self._list_suitable_nodes(needs) if self.bars else []
        return suitable_nodes if all(node in self.bars for node in suitable_nodes) else []

    def bar(self, node: str, message: str, snapshots: Sequence[PathSnapshot] = (), pause_s: float = 0.0) -> None:
        """Bar ``node`` if it is alive, and discard its running check."""
        if node in self._nodes:
            self._running_checks.pop(node, None)  # That check began before the problem.
            self.bars.add(node, self._nodes[node]["NodeManagerHostname"], message, snapshots, pause_s)

    def blame(self, node: str, error: str, files: Sequence[str], needs: Resources) -> bool:
        """Check ``node`` against a failed item's files, and return whether to redo the item (see :func:`blame_node`)."""
        if node in self.bars:
            return True
        if tuple(files) in self._unreadable_items:
            return False

        # If the driver cannot read the files either, the node is not to blame.
        with suspend_guard():  # The worker has already retried, so ask only once.
            source_snapshots = [check.take_path_snapshot(NodeRequirement.from_path("source", file)) for file in files]
        if not all(snapshot.digest for snapshot in source_snapshots):
            return False

        # Let the node compare the files and the shared local folders. Repeat that until a fault is confirmed or gone.
        folders = {need.path for need in self._needs or () if need.kind != "source" and "://" not in need.path}
        snapshots = [
            *(check.take_path_snapshot(NodeRequirement("folder", path)) for path in sorted(folders)),
            *source_snapshots,
        ]
        try:
            while (fault := ray.get(_start_node_check(node, snapshots), timeout=_CHECK_TIMEOUT_S)) and _is_fault_valid(
                fault := NodeFault(*fault)
            ):
                if not self._is_fault_confirmed(node, fault):
                    continue
                if fault.snapshot in source_snapshots and self._is_unreadable_everywhere(node, source_snapshots, needs):
                    self._seen_problems.discard(node)
                    self._unreadable_items.add(tuple(files))
                    host = self._nodes.get(node, {}).get("NodeManagerHostname", node)
                    logger.warning("a file fails on every node: %s %s", host, fault.message, extra={"node": node})
                    return False
                self.bar(node, fault.message, source_snapshots)
                self.bars.log_new_bars()
                return True
        except ray.exceptions.RayError:  # The node is lost. Redo the item, unless this has happened before.
            return not self._record_problem((node, *files))
        self._seen_problems.discard(node)

        # The node sees the files now. If one was missing, the node's cache may have lagged, so redo the item once.
        return error in _MISSING_FILE_ERRORS and not self._record_problem(tuple(files))

    def close(self) -> None:
        """Remove the markers, and clear the published results."""
        self.suspensions.stop()
        with suppress(Exception), suspend_guard():  # cluster or storage may be gone
            self._remove_markers()
            if board.get_ray_job_id() == self.job:
                board.put_shared_value("barred", None)
                for node in {*self._passed, *self.bars}:
                    board.put_shared_value(f"passed/{node}", None)

    def _list_suitable_nodes(self, needs: Resources) -> list[str]:
        """Return the live nodes, barred or not, that have the resources ``needs``."""
        return [node for node in self._nodes if can_host_worker(self._resources[node], needs)]

    def _is_unreadable_everywhere(self, node: str, source_snapshots: Sequence[PathSnapshot], needs: Resources) -> bool:
        """Return whether ``node`` can still read other source files, and no other suitable node can read these ones.

        The item, rather than the node, is then at fault. The result is False once too many items were found unreadable.
        """
        other_sources = [need for need in self._needs or () if need.kind == "source"]
        other_sources += [
            NodeRequirement("source", file)
            for snapshot in source_snapshots
            for file in _find_neighbour(snapshot.requirement.path)
        ]
        with suspend_guard():
            snapshots = [
                check.take_path_snapshot(need)
                for need in other_sources
                if all(need != source_snapshot.requirement for source_snapshot in source_snapshots)
            ]
        if len(self._unreadable_items) >= _MAX_UNREADABLE_ITEMS or not any(snapshot.digest for snapshot in snapshots):
            return False
        if ray.get(_start_node_check(node, snapshots), timeout=_CHECK_TIMEOUT_S):
            return False

        # Ask the other nodes, regardless of their scratch space. One that can read the files settles the question, and
        # nodes that do not answer in time count as unable.
        snapshots = [source_snapshot._replace(min_free_bytes=0) for source_snapshot in source_snapshots]
        calls = [
            _start_node_check(other_node, snapshots)
            for other_node in self._list_suitable_nodes(needs)
            if other_node != node
        ]
        while calls:
            ended_calls, calls = ray.wait(calls, timeout=2 * check.NFS_CACHE_S)
            with suppress(ray.exceptions.RayError):
                if not ended_calls or ray.get(ended_calls[0]) is None:
                    return not ended_calls
        return True

    def _run_checks(self, pools: Sequence[Resources], wait: bool) -> None:
        """Start the checks that are due, and handle those that have ended.

        With ``wait``, or if the needs have changed, this continues until all nodes that are not barred have answered.
        """
        needs = list(dict.fromkeys(map(_reduce_need, list(self._scope.needs))))
        wait = wait or needs != self._needs
        self._needs = needs
        while self._start_due_checks(needs):
            # Never wait for a barred node, whose mount may hang.
            awaited_calls = [call for node, (call, _) in self._running_checks.items() if node not in self.bars]
            if awaited_calls and wait:
                ray.wait(awaited_calls, num_returns=len(awaited_calls), timeout=_POLL_INTERVAL_S)
            calls = [call for call, _ in self._running_checks.values()]
            ended_calls = set(ray.wait(calls, num_returns=len(calls), timeout=0)[0])
            for node, (call, checked_needs) in self._running_checks.copy().items():
                if call in ended_calls:
                    del self._running_checks[node]
                    self._handle_check_result(node, call, checked_needs)
                else:
                    self._handle_unanswered_check(node, "no process can be started there")
            if not (awaited_calls and wait):
                break
        if not self._running_checks:
            self._remove_markers()
        self._report(pools)

    def _start_due_checks(self, needs: Sequence[NodeRequirement]) -> bool:
        """Refresh the list of nodes, start a check on each that is new, has new needs or is due, and return whether any
        is running.
        """
        self._nodes = {node["NodeID"]: node for node in ray.nodes() if node["Alive"]}
        self._resources |= {node: node_info["Resources"] for node, node_info in self._nodes.items()}
        for node in self._nodes.keys() - self._running_checks.keys():
            if (bar := self.bars.get(node)) and not self.bars.is_due(node, node in self._indispensable_nodes):
                continue

            # A barred node must pass for all needs again.
            needs_to_check = [need for need in needs if bar or need not in self._passed.get(node, ())]
            if needs_to_check or bar or node not in self._passed:
                with suspend_guard() if bar else nullcontext():  # The work itself waits out and reports an outage.
                    new_snapshots = {
                        need: check.take_path_snapshot(need) for need in needs_to_check if need not in self._snapshots
                    }
                snapshots = [(self._snapshots | new_snapshots)[need] for need in needs_to_check]
                if bar:
                    bar.checked_at = time.monotonic()
                    if not all(snapshot.is_marked for snapshot in snapshots if snapshot.requirement.kind == "output"):
                        # Skip the check, because without a marker any folder would pass.
                        for snapshot in new_snapshots.values():
                            check.remove_marker(snapshot)
                        continue
                self._snapshots |= new_snapshots
                self._running_checks[node] = (
                    _start_node_check(node, [*snapshots, *(bar.snapshots if bar else ())]),
                    needs_to_check,
                )
        return bool(self._running_checks)

    def _handle_check_result(self, node: str, call: Ref, checked_needs: Sequence[NodeRequirement]) -> None:
        """Pass or bar a node according to its finished check. If neither happens, the node is checked again.

        A fault counts only if the driver itself still matches the snapshot. Otherwise, the snapshot is taken again.
        """
        try:
            answer = ray.get(call)
        except ray.exceptions.RayTaskError as error:
            self.bar(node, f"cannot run Faceloom: {reason(error)}; install the driver's version there")
        except ray.exceptions.RayError as error:
            time.sleep(_POLL_INTERVAL_S)
            self._handle_unanswered_check(node, reason(error))
        else:
            self._silent_since.pop(node, None)

            # The answer is None for a pass, and otherwise holds the fields of a `NodeFault`.
            if answer is None:
                self._record_pass(node, checked_needs)
            elif node in self.bars:
                self._keep_barred(node, NodeFault(*answer))
            elif _is_fault_valid(fault := NodeFault(*answer)):
                if self._is_fault_confirmed(node, fault):
                    self.bar(node, fault.message)
            elif fault.snapshot and self._snapshots.get(need := fault.snapshot.requirement) == fault.snapshot:
                check.remove_marker(self._snapshots.pop(need))
                if self._record_problem((node, need)):
                    # The driver has the same problem, which its own work will report.
                    self._snapshots[need] = PathSnapshot(need)

    def _record_pass(self, node: str, checked_needs: Sequence[NodeRequirement]) -> None:
        """Record and publish that ``node`` has passed. A bar is lifted only if the check covered all current needs."""
        self._passed.setdefault(node, set()).update(checked_needs)
        self._seen_problems.discard(node)
        if node not in self.bars:
            board.put_shared_value(f"passed/{node}", True)
        elif set(checked_needs) >= set(self._needs or ()):
            self.bars.lift(node)

    def _keep_barred(self, node: str, fault: NodeFault) -> None:
        """Update the reason of a barred node that has failed again, or drop the bar's snapshot if that is out of date."""
        bar = self.bars[node]
        with suspend_guard():
            is_valid = _is_fault_valid(fault)
        if is_valid:
            bar.reason = fault.message
        else:  # the file has changed since
            bar.snapshots = [snapshot for snapshot in bar.snapshots if snapshot != fault.snapshot]

    def _is_fault_confirmed(self, node: str, fault: NodeFault) -> bool:
        """Return whether a fault is certain enough to act on.

        A remote file must fail twice, because an outage may have ended between the node's request and the driver's.
        """
        return not (fault.snapshot and "://" in (fault.snapshot.file or "")) or self._record_problem(node)

    def _record_problem(self, key: object) -> bool:
        """Record a problem under ``key``, and return whether it had been recorded before."""
        was_seen = key in self._seen_problems
        self._seen_problems.add(key)
        return was_seen

    def _handle_unanswered_check(self, node: str, cause: str) -> None:
        """Warn once if a check is slow, and bar the node if it has not answered for too long."""
        now = time.monotonic()
        silent_s = self.suspensions.count_running_s(self._silent_since.setdefault(node, now), now)
        if silent_s >= _SLOW_CHECK_S and node not in self.bars and not self._record_problem((node, "slow")):
            logger.warning(
                "waiting for %s to complete its node check", self._nodes.get(node, {}).get("NodeManagerHostname", node)
            )
        if silent_s >= _CHECK_TIMEOUT_S:
            self._running_checks.pop(node, None)
            del self._silent_since[node]
            self.bar(node, f"does not respond to the node check: {cause}; restart it")

    def _report(self, pools: Sequence[Resources]) -> None:
        """Update which barred nodes are indispensable, and log new bars.

        Raises:
            UserError: If only barred nodes can do some of the work, and the set-up has never worked.
        """
        # Without ``pools``, it is unknown which nodes the run's workers need. In that case, the nodes that were found
        # indispensable earlier stay so for as long as they are barred.
        self._indispensable_nodes = self._indispensable_nodes & self.bars.keys() if not pools else set()

        # Consider work that needs a CPU, each pool's workers, and tasks that reserve nothing.
        for needs in (_ANY_CPU, *pools, {}):
            if (barred_nodes := self.list_missed(needs)) and not self._has_worked(needs):
                raise UserError(f"no usable node is left: {self.bars.describe(barred_nodes)}")
            self._indispensable_nodes.update(barred_nodes)
        self.bars.log_new_bars()

    def _has_worked(self, needs: Resources) -> bool:
        """Return whether the set-up is known to be right: work has begun, or a node with these resources has passed for
        all paths.
        """
        return self.has_begun or any(
            passed_needs >= set(self._needs or ()) and can_host_worker(self._resources[node], needs)
            for node, passed_needs in self._passed.items()
        )

    def _remove_markers(self) -> None:
        """Discard all snapshots, and delete their marker files."""
        while self._snapshots:
            check.remove_marker(self._snapshots.popitem()[1])


def _reduce_need(need: NodeRequirement) -> NodeRequirement:
    """Treat a local output that does not exist yet as a plain folder, so that no marker is written before the command
    creates it.
    """
    is_missing_output = need.kind == "output" and "://" not in need.path and not os.path.isdir(need.path)  # noqa: PTH112 - never raises
    return NodeRequirement("folder", need.path) if is_missing_output else need


def _is_fault_valid(fault: NodeFault) -> bool:
    """Return whether a node's fault still counts: it has no snapshot, or the driver itself still matches the snapshot."""
    return fault.snapshot is None or check.compare_path_snapshot(fault.snapshot) is None


def _find_neighbour(file: str) -> list[str]:
    """Return a list with one other file from the local folder of ``file``, or an empty list if there is none.

    If a node can read neither file, it probably lacks the whole mount, and the fault is the node's and not the item's.
    """
    with suppress(OSError, ValueError), os.scandir(Path(file).parent) as entries:
        return list(islice((entry.path for entry in entries if entry.path != file and entry.is_file()), 1))
    return []


def _start_node_check(node: str, snapshots: Sequence[PathSnapshot]) -> Ref:
    """Start the task that checks ``node``. Its result is None, or a tuple from which a :class:`NodeFault` can be made."""
    versions = check.get_code_versions()
    find_fault = partial(check.find_fault_with_timeout, versions, snapshots, current().config.scratch)
    task = _CHECK.options(
        scheduling_strategy=ray.util.scheduling_strategies.NodeAffinitySchedulingStrategy(node, soft=False)
    )
    # Ray does not deserialise a reference inside a list, so the task can compare the versions before it loads the
    # function.
    call: Ref = task.remote(versions["Faceloom"], [ray.put(find_fault)])
    return call


def _define_check() -> Callable[[str, list[Ref]], Any]:
    """Return the function of the check task. As an inner function it is pickled by value, so it runs with any version
    of Faceloom.
    """

    def check_node(version: str, question: list[Any]) -> Any:
        import ray

        from faceloom import __version__

        if __version__ != version:
            return (f"has Faceloom {__version__}, but the driver has {version}; install the driver's version there",)
        return ray.get(question[0])()

    return check_node


_CHECK = Remote(_define_check(), num_cpus=0, max_retries=0)
