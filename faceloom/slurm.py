"""Run a command on a Ray cluster that spans the nodes of a Slurm job: ``srun python -m faceloom.slurm COMMAND…``.

Each node runs one Slurm task, which starts Ray there. The first task also runs the command. ``RAY_ADDRESS`` must name a
free port on the first node, and ``RAY_AUTH_TOKEN`` must hold the cluster's token; ``slurm/build.sbatch`` sets both.
SIGURG and SIGTERM stop the command. That script has Slurm send SIGURG shortly before the time limit, because Ray's own
processes ignore it.

If Ray dies on a worker node, its task keeps the logs and starts it again. The command goes on without a node that does
not come back.

The exit code is that of the command, with three exceptions. It is 143 if this launcher was told to stop, and 2 if Ray's
head could not be started. It is 75 if a node never joined, or if the command failed and a node is lost. The first task
also writes the code to the file that ``FACELOOM_EXIT_FILE`` names, because ``srun`` does not always pass it on.

``ray symmetric-run`` is not used because it cannot share a node with another job. It refuses to start beside another
Ray instance, and it ends with ``ray stop``, which stops all of the user's Ray processes on the node.
"""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING

from faceloom.errors import UserError
from faceloom.host.slurm import EXIT_FILE_VARIABLE, RETRY_EXIT_CODE, list_step_nodes

if TYPE_CHECKING:
    from faceloom.runtime.nodes.job_node import JobNode

_STOPPED_EXIT_CODE = 128 + signal.SIGTERM
_STARTUP_TIMEOUT_S = 600
"""How long to wait for the other nodes to join, or for the head node to answer."""
_STOP_TIMEOUT_S = 30
"""How long the command may take to stop after the head has died."""
_MAX_RESTARTS = 3
"""How many times in a row Ray is started again on a worker node."""
_STABLE_S = 600
"""The count of restarts begins anew once Ray has run for this long."""
_POLL_S = 0.5


class _SlurmTask:
    """The launcher on one node of the job step.

    Raises:
        UserError: If the command or a required environment variable is missing or invalid, or the numbers of tasks and
            nodes differ.
    """

    def __init__(self, command: Sequence[str]) -> None:
        required_variables = (
            "SLURM_PROCID",
            "SLURM_STEP_NUM_TASKS",
            "SLURM_STEP_NUM_NODES",
            "RAY_ADDRESS",
            "RAY_AUTH_TOKEN",
        )
        missing = [name for name in required_variables if not os.environ.get(name)] + ([] if command else ["a command"])
        if missing:
            raise UserError(f"faceloom.slurm needs {', '.join(missing)}; start it with srun, as build.sbatch does")
        self._command = command
        self._nodes = int(os.environ["SLURM_STEP_NUM_NODES"])
        if (num_tasks := int(os.environ["SLURM_STEP_NUM_TASKS"])) != self._nodes:
            raise UserError(
                f"there are {num_tasks} tasks, but each node needs exactly one; request cores with --cpus-per-task"
            )
        self._address = os.environ["RAY_ADDRESS"]
        host, _, port = self._address.rpartition(":")
        if not (host and port.isdecimal()):
            raise UserError(f"RAY_ADDRESS is {self._address}; set it to HOST:PORT, with a free port of the first node")
        self._head = host, int(port)
        """The host and port of Ray's head node."""
        self._stopped = False
        self._child: subprocess.Popen[bytes] | None = None

    def run(self) -> int:
        """Run as the head node or as a worker node, and return the exit code.

        This must be called before Ray is imported, because Ray reads its settings only once.
        """
        for signal_number in (signal.SIGURG, signal.SIGTERM):
            signal.signal(signal_number, self._stop)
        os.environ["RAY_AUTH_MODE"] = "token"
        # Ray's monitor watches the whole machine, and would kill workers for the memory that other jobs use.
        os.environ.setdefault("RAY_memory_monitor_refresh_ms", "0")
        # Ray would prestart one process per CPU. Our actors cannot use them, because they have a runtime_env.
        os.environ.setdefault("RAY_prestart_worker_first_driver", "0")
        # Slurm sets this for a job that has GPUs. Otherwise hide all GPUs, because those of other jobs may be
        # accessible.
        os.environ.setdefault("CUDA_VISIBLE_DEVICES", "")
        # The head tells the nodes apart by this name, which Slurm sets, but a container may drop.
        os.environ.setdefault("SLURMD_NODENAME", f"task{os.environ['SLURM_PROCID']}")
        try:
            return self._run_head_node() if os.environ["SLURM_PROCID"] == "0" else self._run_worker_node()
        except UserError:
            if self._stopped:  # The signal has ended Ray, or the wait for it.
                return _STOPPED_EXIT_CODE
            raise

    def _run_head_node(self) -> int:
        """Start Ray's head node, wait for all other nodes, run the command, and return the launcher's exit code."""
        from faceloom.runtime.nodes.job_address import find_own_address
        from faceloom.runtime.nodes.job_node import JobNode, describe_this_node

        # ``JobNode`` runs Ray for the duration of the block. With several nodes, it needs an address that the others
        # can reach.
        with JobNode(port=self._head[1], ip=find_own_address() if self._nodes > 1 else None) as node:
            # Wait for all nodes, because `build` chooses its settings for the nodes that it finds.
            code = self._run_command(node) if self._wait_for_nodes(node) else RETRY_EXIT_CODE
            if self._stopped:  # Ignore the exit code, because the command may be any program.
                return _STOPPED_EXIT_CODE
            if death := node.describe_death():
                _print("error" if code else "warning", f"the Ray head node has died on {describe_this_node()}: {death}")
                node.keep_logs()
                return RETRY_EXIT_CODE if code else 0

            # Code 2 comes with a message that says what to fix. If a node is lost, the head's logs may say why.
            has_lost_nodes = self._report_lost_nodes(node)
            if has_lost_nodes or code not in (0, 2):
                node.keep_logs()
            return RETRY_EXIT_CODE if code and has_lost_nodes else code

    def _wait_for_nodes(self, head: "JobNode") -> bool:
        """Wait until every node has joined once, and return whether that happened. If some did not, name them."""

        def list_joined_names() -> set[str]:
            return {record.name for record in head.list_cluster_nodes()}

        self._wait_until(
            lambda: bool(head.describe_death()) or len(list_joined_names() | head.list_abandoned_nodes()) >= self._nodes
        )
        if self._stopped or head.describe_death():
            return False
        if len(joined_names := list_joined_names()) >= self._nodes:
            return True
        missing_names = ", ".join(sorted(set(list_step_nodes()) - joined_names)) or "some nodes"
        _print("error", f"{missing_names} did not join the job's Ray cluster; see the messages above")
        return False

    def _run_command(self, head: "JobNode") -> int:
        """Run the command, and return its exit code. It is ended if the head dies, because it could wait for ever."""
        try:
            self._child = subprocess.Popen(self._command, env=os.environ | {"RAY_ADDRESS": head.address})
        except OSError as error:
            raise UserError(f"cannot run {self._command[0]}: {error.strerror}") from None
        if self._stopped:
            self._child.terminate()
        while self._child.poll() is None and not head.describe_death():
            time.sleep(_POLL_S)

        # Both calls do nothing if the command has ended. Otherwise it gets time to release its output folder.
        self._child.terminate()
        with suppress(subprocess.TimeoutExpired):
            self._child.wait(_STOP_TIMEOUT_S)
        self._child.kill()

        # A negative code is the signal that killed the command. Report it as a shell would.
        code = self._child.wait()
        return code if code >= 0 else 128 - code

    def _report_lost_nodes(self, head: "JobNode") -> bool:
        """Print a warning for each node that has died and was not restarted, and return whether there is any."""
        try:
            records = head.list_cluster_nodes()
        except UserError:  # This must not replace the result of the command.
            return False
        live_names = {record.name for record in records if record.is_alive}
        lost_nodes = {record.name: record for record in records if record.name not in live_names}
        for record in lost_nodes.values():
            _print("warning", f"{record.label} was still missing when the job ended; {record.describe_logs()}")
        return bool(lost_nodes)

    def _run_worker_node(self) -> int:
        """Join the cluster once the head node answers, restart Ray if it dies, and stay until the head has shut down."""
        from faceloom.runtime.nodes.job_node import abandon_node, describe_this_node, is_connection_refused

        # ``is_connection_refused`` returns False if the head accepts a connection, True if it refuses, and None if the
        # host is unreachable. Only a refusal shows later that the head has shut down.
        if not self._wait_until(lambda: is_connection_refused(self._head) is False):
            raise UserError(
                f"after {_STARTUP_TIMEOUT_S // 60} minutes, {describe_this_node()} still cannot reach the Ray head "
                f"node at {self._address}; see the first node's errors, and check for a firewall between the nodes"
            )
        num_restarts = 0
        while True:
            start_time = time.monotonic()
            if (failure := self._serve_as_worker()) is None:
                return 0
            num_restarts = 1 if time.monotonic() - start_time > _STABLE_S else num_restarts + 1
            if num_restarts > _MAX_RESTARTS:
                break
            _print("warning", f"{failure}; starting it again (restart {num_restarts} of {_MAX_RESTARTS})")

        _print("warning", f"{failure}; giving up on this node; use sbatch --exclude to avoid it in later jobs")
        abandon_node(self._address)

        # Do not exit yet, because an `srun` with the option `--wait` would then end the command, too.
        while not is_connection_refused(self._head):
            time.sleep(_POLL_S)
        return 0

    def _serve_as_worker(self) -> str | None:
        """Run Ray on this node. Return None once the job is ending, or a message if Ray has failed before that."""
        from faceloom.runtime.nodes.job_node import JobNode, describe_this_node, is_connection_refused

        try:
            # Keep the node running after a stop signal, so that the command can still stop its workers.
            with JobNode(head=self._address) as node:
                while not is_connection_refused(self._head):
                    death = node.describe_death()
                    time.sleep(_POLL_S)  # If Slurm's signal has ended Ray, it reaches this process meanwhile.
                    if death and not self._stopped:
                        node.keep_logs()
                        return f"Ray has died on {describe_this_node()}: {death}"
        except UserError as error:
            return None if self._stopped or is_connection_refused(self._head) else str(error)
        return None

    def _wait_until(self, condition: Callable[[], bool]) -> bool:
        """Poll until ``condition()`` is true, and return True. Return False on a timeout or a stop signal."""
        deadline = time.monotonic() + _STARTUP_TIMEOUT_S
        while not condition():
            if self._stopped or time.monotonic() > deadline:
                return False
            time.sleep(_POLL_S)
        return True

    def _stop(self, _number: int, _frame: FrameType | None) -> None:
        """Handle a stop signal by remembering it, and terminating the command if this is the first one."""
        if self._child is not None and not self._stopped:
            self._child.terminate()
        self._stopped = True


def _print(level: str, message: str) -> None:
    """Write a warning or an error to standard error in one piece, because all nodes share the job's output."""
    sys.stderr.write(f"{level}: {message}\n")


def _main() -> int:
    """Run this node's task and return the exit code. The first task also writes it to ``FACELOOM_EXIT_FILE``, if that
    is set.
    """
    try:
        code = _SlurmTask(sys.argv[1:]).run()
    except UserError as error:
        _print("error", str(error))
        code = 2
    if os.environ.get("SLURM_PROCID") == "0" and (file := os.environ.get(EXIT_FILE_VARIABLE)):
        with suppress(OSError):  # A task in a container may not see the folder. Then srun's exit code is used.
            Path(file).write_text(str(code), "ascii")
    return code


if __name__ == "__main__":
    sys.exit(_main())
