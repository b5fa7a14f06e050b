"""Tell all ranks at once when one of them has failed or vanished.

A rank that waits in a collective call of NCCL may never learn that a peer is gone. torchrun stops the ranks of other
nodes only while it has restarts left, and Slurm only after a delay. So each rank holds a *lifeline*, an idle TCP
connection to rank 0. The kernel closes it when the process dies, and answers keepalive probes however busy the process
is. Unlike a heartbeat, it therefore never mistakes a slow rank for a dead one.

Each message is one line of JSON. A rank first introduces itself. After that, each side sends at most one message: a
failure, or ``null`` for a normal end. Rank 0 passes the first failure that it learns of on to all ranks.
"""

import json
import logging
import os
import secrets
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict
from typing import BinaryIO

from faceloom.training.distributed.collective_errors import run_on_rank_zero
from faceloom.training.distributed.loopback import LOOPBACK_ADDRESS, is_on_one_machine
from faceloom.training.distributed.parallel import World
from faceloom.training.failure import RankFailure

logger = logging.getLogger(__name__)

_CONNECT_TIMEOUT_S = 30.0
_ANSWER_TIMEOUT_S = 10.0
_HEAD_START_S = 0.5
"""How long a rank waits before it reports its own error, which may only be the result of another rank's death."""
_KEEPALIVE_OPTIONS = {"TCP_KEEPIDLE": 10, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 4}
"""With these socket options, a machine counts as lost when it has not answered for 30 s."""
_MAX_INTRODUCTION_BYTES = 1024


class Lifeline:
    """A rank's connection to rank 0, or those of rank 0 to all others. All ranks must construct it together.

    Args:
        get_step: Returns the number of steps that this rank has done.
        on_failure: Called once, from any thread, with the run's first failure.
    """

    def __init__(
        self, world: World, get_step: Callable[[], int | None], on_failure: Callable[[RankFailure], None]
    ) -> None:
        self._world = world
        self._get_step = get_step
        self._on_failure = on_failure
        self._connections: list[socket.socket] = []
        self._first_failure: RankFailure | None = None
        self._has_failed = threading.Event()
        self._is_closed = False
        self._lock = threading.Lock()

        host, port, token = run_on_rank_zero(world, self._listen)
        if not world.is_rank_zero:
            self._connect(host, port, token)

    def report(self, failure: RankFailure) -> RankFailure:
        """Announce a failure of this rank, and return the run's first failure, which may be another rank's."""
        if not self._has_failed.wait(_HEAD_START_S) and not self._world.is_rank_zero and self._connections:
            _send(self._connections[0], asdict(failure))
            self._has_failed.wait(_ANSWER_TIMEOUT_S)
        self._accept_failure(failure)
        return self._first_failure or failure

    def close(self, is_normal_end: bool) -> None:
        """Disconnect. Unless this is a normal end or a failure has been reported, the others count this rank as lost."""
        with self._lock:
            self._is_closed = True
            for connection in self._connections:
                if is_normal_end:
                    _send(connection, None)
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)

    def _listen(self) -> tuple[str, int, str]:
        """Start accepting the other ranks. Return the host name, the port, and the token by which they are recognised."""
        address = LOOPBACK_ADDRESS if is_on_one_machine(self._world.world) else ""
        has_ipv6 = not address and socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if has_ipv6 else socket.AF_INET
        server = socket.create_server((address, 0), family=family, backlog=self._world.world, dualstack_ipv6=has_ipv6)
        port = server.getsockname()[1]
        token = secrets.token_hex(16)
        threading.Thread(target=self._accept_ranks, args=(server, token), name="lifeline", daemon=True).start()
        return socket.gethostname(), port, token

    def _accept_ranks(self, server: socket.socket, token: str) -> None:
        """Accept connections until all ranks have joined, and watch each in a thread. Strangers are turned away."""
        with server, suppress(OSError):
            server.settimeout(2 * _CONNECT_TIMEOUT_S)
            while len(self._connections) < self._world.world - 1:
                connection, _ = server.accept()
                connection.settimeout(_ANSWER_TIMEOUT_S)
                stream = connection.makefile("rb")
                with suppress(OSError, ValueError, TypeError):
                    their_token, host, rank = json.loads(stream.readline(_MAX_INTRODUCTION_BYTES))
                    if their_token == token:
                        self._start_watching(connection, stream, host, rank)
                        continue
                stream.close()
                connection.close()

    def _connect(self, host: str, port: int, token: str) -> None:
        """Connect to rank 0, or warn if that is impossible. Training does not depend on it."""
        # The launcher's address for rank 0 is known to work, whereas its host name may not resolve here.
        address = LOOPBACK_ADDRESS if is_on_one_machine(self._world.world) else os.environ.get("MASTER_ADDR", host)
        try:
            connection = socket.create_connection((address, port), _CONNECT_TIMEOUT_S)
        except OSError as error:
            logger.warning(
                "%s (rank %d) cannot reach port %d of %s: %s; it may notice the failure of another rank only after "
                "parallel.step_timeout_s, so open all ports between the nodes",
                socket.gethostname(),
                self._world.rank,
                port,
                host,
                error,
            )
            return
        _send(connection, [token, socket.gethostname(), self._world.rank])
        self._start_watching(connection, connection.makefile("rb"), host, 0)

    def _start_watching(self, connection: socket.socket, stream: BinaryIO, host: str, rank: int) -> None:
        """Keep the connection to another rank, and start the thread that waits for its message."""
        connection.settimeout(None)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _KEEPALIVE_OPTIONS.items():
            if hasattr(socket, name):  # macOS lacks the first.
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        with self._lock:
            self._connections.append(connection)
            if self._first_failure:
                _send(connection, asdict(self._first_failure))
        threading.Thread(
            target=self._watch, args=(connection, stream, host, rank), name="lifeline", daemon=True
        ).start()

    def _watch(self, connection: socket.socket, stream: BinaryIO, host: str, rank: int) -> None:
        """Wait until the other rank reports how it ends, or vanishes."""
        with connection, stream:
            try:
                fields = json.loads(stream.readline())
            except OSError, ValueError:
                self._accept_failure(RankFailure.from_loss(host, rank, self._get_step()))
            else:
                if fields is not None:
                    self._accept_failure(RankFailure(**fields))

    def _accept_failure(self, failure: RankFailure) -> None:
        """Take a failure as the run's first, unless there already is one. Rank 0 passes it on."""
        with self._lock:
            if self._first_failure or self._is_closed:
                return
            self._first_failure = failure
            for connection in self._connections if self._world.is_rank_zero else ():
                _send(connection, asdict(failure))
        self._has_failed.set()
        self._on_failure(failure)


def _send(connection: socket.socket, message: object) -> None:
    """Send one line of JSON. A broken connection is ignored here, because the thread that watches it reports that."""
    with suppress(OSError):
        connection.sendall(json.dumps(message).encode() + b"\n")
