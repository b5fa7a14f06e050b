"""A pool whose workers answer calls that the workers of another pool make in the middle of their items.

Calls reach the driver through a mailbox. A second engine, in a thread, treats each as a block of one item. So deadlines,
lost workers, lost nodes and failing GPUs are handled as in every pool.
"""

import asyncio
import itertools
import math
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Self

import ray
from ray.exceptions import RayError
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from faceloom.errors import UserError
from faceloom.host._gpu_errors import GpuError
from faceloom.runtime.engine import Engine
from faceloom.runtime.failures import Loss
from faceloom.runtime.pool import PoolSpec, Verdict
from faceloom.runtime.progress import Progress
from faceloom.runtime.ray_errors import reason


@dataclass(frozen=True)
class ServiceCall:
    """A ``request`` on behalf of an item. It stays in the object store, and is lost if its caller dies."""

    name: str
    identity: str
    request: ray.ObjectRef


@dataclass(frozen=True)
class ServiceReply:
    """What a worker has returned, or the ``error`` that it met, or the ``loss`` for which the call was given up."""

    value: Any = None
    error: str | None = None
    loss: Loss | None = None


def call_service(mailbox: Any, name: str, identity: str, request: object) -> ServiceReply:
    """Send ``request`` to the :class:`ServicePool` with this ``mailbox``, and wait."""
    try:
        answer: ServiceReply = ray.get(mailbox.ask.remote(ServiceCall(name, identity, ray.put(request))))
    except RayError as error:  # the item is not to blame
        raise GpuError(f"the workers on GPUs cannot be reached: {reason(error)}") from None
    return answer


class _Mailbox:
    def __init__(self) -> None:
        self._numbers = itertools.count()
        self._new: asyncio.Queue[tuple[int, ServiceCall]] = asyncio.Queue()
        self._open: dict[int, asyncio.Future[ServiceReply]] = {}

    async def ask(self, made: ServiceCall) -> ServiceReply:
        number = next(self._numbers)
        self._open[number] = asyncio.get_running_loop().create_future()
        self._new.put_nowait((number, made))
        return await self._open[number]

    async def take(self) -> list[tuple[int, ServiceCall]]:
        return [await self._new.get(), *(self._new.get_nowait() for _ in range(self._new.qsize()))]

    async def answer(self, number: int, answer: ServiceReply) -> None:
        self._open.pop(number).set_result(answer)


class _Answering:
    """The engine's procedure."""

    def __init__(self, mailbox: Any) -> None:
        self._mailbox = mailbox

    def name(self, item: ServiceCall) -> str:
        return item.name

    def identity(self, item: ServiceCall) -> str:
        return item.identity

    def verdict(self, _result: ServiceReply) -> Verdict:
        return Verdict("answered", passed=False)

    def given_up(self, _item: ServiceCall, _result: ServiceReply | None, loss: Loss) -> ServiceReply:
        return ServiceReply(loss=loss)

    def write(self, block: int, results: list[ServiceReply], _payloads: list[ray.ObjectRef]) -> None:
        self._mailbox.answer.remote(block, results[0])

    def decided(self, item: ServiceCall, result: ServiceReply) -> None:
        """The caller reports its own item."""

    def committed(self, block: int, told: Any) -> None:
        """Nothing is stored."""


class ServicePool(Engine[ServiceCall, ServiceReply]):
    """Runs ``pool`` during its ``with`` block. ``size`` is the number of workers for a cluster's resources."""

    def __init__(
        self, pool: PoolSpec[ServiceCall, ServiceReply], size: Callable[[Mapping[str, float]], int], wait_s: float
    ) -> None:
        here = NodeAffinitySchedulingStrategy(ray.get_runtime_context().get_node_id(), soft=False)
        actor: Any = ray.remote(_Mailbox)
        # Each caller holds one of its concurrent calls while it waits, and answers must still get in.
        self.mailbox = actor.options(num_cpus=0, scheduling_strategy=here, max_concurrency=100_000).remote()
        super().__init__(
            _Answering(self.mailbox),
            [pool],
            iter(()),
            item_mib=0,
            held_mib=math.inf,
            where="its caller",
            progress=Progress(0),
            report=lambda _: None,
            sizes=lambda resources: [size(resources)],
            wait_s=wait_s,
        )
        self._mail: ray.ObjectRef = self.mailbox.take.remote()
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._error: Exception | None = None

    def __enter__(self) -> Self:
        self.start()  # before other pools take the GPUs
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._report = _end
        self._thread.join()
        ray.kill(self.mailbox)

    def add_to_progress(self, progress: Progress) -> None:
        """Show this pool in the ``progress`` of the run. Raises the error that has ended the service, if one has."""
        if self._error is not None:
            raise self._error
        for part in ("workers", "in_work", "waiting", "recycled", "losses", "retries"):
            dict.update(getattr(progress, part), getattr(self._progress, part))  # a Counter's own would add up

    def _serve(self) -> None:
        try:
            self.run()
        except Exception as error:
            self._error = error

    def _admit_blocks(self) -> None:
        """Blocks come by mail, and have no end."""

    def _list_pending_refs(self) -> list[ray.ObjectRef]:
        return [*super()._list_pending_refs(), self._mail]

    def _handle_ready_ref(self, ref: ray.ObjectRef) -> None:
        if ref != self._mail:
            super()._handle_ready_ref(ref)
            return
        try:
            calls = ray.get(ref)
        except RayError as error:
            lost = f"the {self._specs[0].name} pool cannot be reached"
            raise UserError(f"{lost}: {reason(error)}; run the same command again") from None
        self._mail = self.mailbox.take.remote()
        for number, made in calls:
            self._pools[0].queue.extend(self._open_block(number, [made]))


def _end(_progress: Progress) -> None:
    """Ends an engine at its next report, with calls still open and even if the cluster is gone."""
    raise InterruptedError
