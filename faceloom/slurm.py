"""``srun python -m faceloom.slurm COMMAND…``: runs a command on a Ray cluster of the nodes of a Slurm job.

Each node has one task, which starts Ray there. The first one also runs the command. ``RAY_ADDRESS`` is a free port of the
first node, and ``RAY_AUTH_TOKEN`` the cluster's token; ``slurm/build.sbatch`` sets both. SIGURG and SIGTERM stop the command.
The exit code is that of the command, 143 if a signal stopped it, or 2 if there is no cluster. The first task also writes
it to the file that ``FACELOOM_EXIT_FILE`` names, because ``srun`` does not always pass it on.

``ray symmetric-run`` cannot share a node with another job: it refuses to start beside another Ray, and ends with ``ray
stop``, which stops all of the user's Ray processes on the node.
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

_STOPPED = 128 + signal.SIGTERM
_WAIT_S = 600
_POLL_S = 0.5


class _Task:
    """One task of the job step. Raises :class:`UserError` if it was not started as the module says."""

    def __init__(self, command: Sequence[str]) -> None:
        needed = ("SLURM_PROCID", "SLURM_STEP_NUM_TASKS", "SLURM_STEP_NUM_NODES", "RAY_ADDRESS", "RAY_AUTH_TOKEN")
        lacking = [name for name in needed if not os.environ.get(name)] + ([] if command else ["a command"])
        if lacking:
            raise UserError(f"faceloom.slurm lacks {', '.join(lacking)}; start it with srun, as build.sbatch does")
        self._command = command
        self._nodes = int(os.environ["SLURM_STEP_NUM_NODES"])
        if (tasks := int(os.environ["SLURM_STEP_NUM_TASKS"])) != self._nodes:
            raise UserError(
                f"there are {tasks} tasks, but each node needs exactly one; ask for cores with --cpus-per-task"
            )
        self._address = os.environ["RAY_ADDRESS"]
        host, _, port = self._address.rpartition(":")
        if not (host and port.isdecimal()):
            raise UserError(f"RAY_ADDRESS is {self._address}; set it to HOST:PORT, with a free port of the first node")
        self._head = host, int(port)
        self._stopped = False
        self._child: subprocess.Popen[bytes] | None = None

    def run(self) -> int:
        """Returns the exit code. Must be called before Ray is imported, which reads its settings once."""
        for number in (signal.SIGURG, signal.SIGTERM):
            signal.signal(number, self._stop)
        os.environ["RAY_AUTH_MODE"] = "token"
        # Ray's monitor watches the whole machine, and would kill workers for the memory that other jobs use.
        os.environ.setdefault("RAY_memory_monitor_refresh_ms", "0")
        # Ray would start a process per CPU, of which our actors use none, because they have a runtime_env.
        os.environ.setdefault("RAY_prestart_worker_first_driver", "0")
        # Slurm sets this for a job that has GPUs. Those of other jobs may be within reach, too.
        os.environ.setdefault("CUDA_VISIBLE_DEVICES", "")
        try:
            return self._lead() if os.environ["SLURM_PROCID"] == "0" else self._run_worker_node()
        except UserError:
            if self._stopped:  # the signal has ended Ray or the wait for it
                return _STOPPED
            raise

    def _lead(self) -> int:
        from faceloom.runtime._nodes.job_address import find_own_address
        from faceloom.runtime._nodes.job_node import JobNode

        with JobNode(port=self._head[1], ip=find_own_address() if self._nodes > 1 else None) as node:
            # `build` chooses its settings for the nodes that it finds.
            self._wait_until(lambda: node.cluster_size() >= self._nodes, "not all nodes have joined; see their errors")
            try:
                self._child = subprocess.Popen(self._command, env=os.environ | {"RAY_ADDRESS": node.address})
            except OSError as error:
                raise UserError(f"cannot run {self._command[0]}: {error.strerror}") from None
            if self._stopped:
                self._child.terminate()
            code = self._child.wait()
            if self._stopped:  # whatever the code: the command may be any program
                return _STOPPED
            if code not in (0, 2):  # 2 comes with a message that says what to fix
                node.keep_logs()
            return code if code >= 0 else 128 - code

    def _run_worker_node(self) -> int:
        from faceloom.runtime._nodes.job_node import JobNode, is_connection_refused

        self._wait_until(
            lambda: is_connection_refused(self._head) is False,
            f"no Ray answers at {self._address}; see the first node's errors, and check for a firewall between the nodes",
        )
        # The node outlasts a signal, so that the command can stop its workers.
        with JobNode(head=self._address):
            while not is_connection_refused(self._head):
                time.sleep(_POLL_S)
        return 0

    def _wait_until(self, happens: Callable[[], bool], otherwise: str) -> None:
        end = time.monotonic() + _WAIT_S
        while not happens():
            if self._stopped or time.monotonic() > end:
                raise UserError(f"after {_WAIT_S // 60} minutes, {otherwise}")
            time.sleep(_POLL_S)

    def _stop(self, _number: int, _frame: FrameType | None) -> None:
        if self._child is not None and not self._stopped:
            self._child.terminate()
        self._stopped = True


def _main() -> int:
    try:
        code = _Task(sys.argv[1:]).run()
    except UserError as error:
        sys.stderr.write(f"error: {error}\n")
        code = 2
    if os.environ.get("SLURM_PROCID") == "0" and (file := os.environ.get("FACELOOM_EXIT_FILE")):
        with suppress(OSError):  # a task in a container may not see the folder; then srun's code counts
            Path(file).write_text(str(code), "ascii")
    return code


if __name__ == "__main__":
    sys.exit(_main())
