"""Run a command on a Ray cluster that spans the nodes of a Slurm job: ``srun python -m faceloom.slurm COMMAND…``.

Each node runs one Slurm task, which starts Ray there. The first task also runs the command. ``RAY_ADDRESS`` must name a
free port on the first node, and ``RAY_AUTH_TOKEN`` must hold the cluster's token; ``slurm/build.sbatch`` sets both.
SIGURG and SIGTERM stop the command. That script has Slurm send SIGURG shortly before the time limit, because Ray's own
processes ignore it.

The exit code is that of the command, 143 if this launcher was told to stop it, or 2 if the cluster could not be
started. The first task also writes the code to the file that ``FACELOOM_EXIT_FILE`` names, because ``srun`` does not
always pass it on.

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

from faceloom.errors import UserError

_STOPPED_EXIT_CODE = 128 + signal.SIGTERM
_STARTUP_TIMEOUT_S = 600
"""How long to wait for the other nodes to join, or for the head node to answer."""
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
            raise UserError(f"faceloom.slurm lacks {', '.join(missing)}; start it with srun, as build.sbatch does")
        self._command = command
        self._nodes = int(os.environ["SLURM_STEP_NUM_NODES"])
        if (num_tasks := int(os.environ["SLURM_STEP_NUM_TASKS"])) != self._nodes:
            raise UserError(
                f"there are {num_tasks} tasks, but each node needs exactly one; ask for cores with --cpus-per-task"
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
        try:
            return self._run_head_node() if os.environ["SLURM_PROCID"] == "0" else self._run_worker_node()
        except UserError:
            if self._stopped:  # The signal has ended Ray, or the wait for it.
                return _STOPPED_EXIT_CODE
            raise

    def _run_head_node(self) -> int:
        """Start Ray's head node, wait for all other nodes, run the command, and return its exit code."""
        from faceloom.runtime._nodes.job_address import find_own_address
        from faceloom.runtime._nodes.job_node import JobNode

        # ``JobNode`` runs Ray for the duration of the block. With several nodes, it needs an address that the others
        # can reach.
        with JobNode(port=self._head[1], ip=find_own_address() if self._nodes > 1 else None) as node:
            # Wait for all nodes, because `build` chooses its settings for the nodes that it finds.
            self._wait_until(lambda: node.cluster_size() >= self._nodes, "not all nodes have joined; see their errors")
            try:
                self._child = subprocess.Popen(self._command, env=os.environ | {"RAY_ADDRESS": node.address})
            except OSError as error:
                raise UserError(f"cannot run {self._command[0]}: {error.strerror}") from None
            if self._stopped:
                self._child.terminate()
            code = self._child.wait()

            if self._stopped:  # Ignore the exit code, because the command may be any program.
                return _STOPPED_EXIT_CODE
            if code not in (0, 2):  # Code 2 comes with a message that says what to fix.
                node.keep_logs()

            # A negative code is the signal that killed the command. Report it as a shell would.
            return code if code >= 0 else 128 - code

    def _run_worker_node(self) -> int:
        """Join the cluster once the head node answers, and stay until the head node has shut down."""
        from faceloom.runtime._nodes.job_node import JobNode, is_connection_refused

        # ``is_connection_refused`` returns False if the head accepts a connection, True if it refuses, and None if the
        # host is unreachable. Only a refusal shows later that the head has shut down.
        self._wait_until(
            lambda: is_connection_refused(self._head) is False,
            f"no Ray answers at {self._address}; see the first node's errors, and check for a firewall between the nodes",
        )
        # Keep the node running after a stop signal, so that the command can still stop its workers.
        with JobNode(head=self._address):
            while not is_connection_refused(self._head):
                time.sleep(_POLL_S)
        return 0

    def _wait_until(self, condition: Callable[[], bool], failure_message: str) -> None:
        """Poll until ``condition()`` is true. Raises :class:`UserError` on a timeout or a stop signal."""
        deadline = time.monotonic() + _STARTUP_TIMEOUT_S
        while not condition():
            if self._stopped or time.monotonic() > deadline:
                raise UserError(f"after {_STARTUP_TIMEOUT_S // 60} minutes, {failure_message}")
            time.sleep(_POLL_S)

    def _stop(self, _number: int, _frame: FrameType | None) -> None:
        """Handle a stop signal by remembering it, and terminating the command if this is the first one."""
        if self._child is not None and not self._stopped:
            self._child.terminate()
        self._stopped = True


def _main() -> int:
    """Run this node's task and return the exit code. The first task also writes it to ``FACELOOM_EXIT_FILE``, if that
    is set.
    """
    try:
        code = _SlurmTask(sys.argv[1:]).run()
    except UserError as error:
        sys.stderr.write(f"error: {error}\n")
        code = 2
    if os.environ.get("SLURM_PROCID") == "0" and (file := os.environ.get("FACELOOM_EXIT_FILE")):
        with suppress(OSError):  # A task in a container may not see the folder. Then srun's exit code is used.
            Path(file).write_text(str(code), "ascii")
    return code


if __name__ == "__main__":
    sys.exit(_main())
