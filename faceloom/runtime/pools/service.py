"""Run a pool whose workers answer calls that the workers of another pool make while they process an item.

Calls reach the driver through a *mailbox* actor. A second engine, in a thread of the driver, treats each call as a
block with one item. Deadlines, lost workers, lost nodes and failing GPUs are therefore handled as in any other pool.
"""

import asyncio
import itertools
import math
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Self

from faceloom.errors import UserError
from faceloom.host.gpu.errors import GpuError
from faceloom.runtime.call_errors import reason
from faceloom.runtime.engine import Engine
from faceloom.runtime.executor import Ref
from faceloom.runtime.failures import Loss
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.pools.spec import PoolSpec, Verdict
from faceloom.runtime.progress import Progress


@dataclass(frozen=True)
class ServiceCall:
    """A request that a worker makes on behalf of the item that it is processing.

    Attributes:
        name: The item's name for messages.
        identity: The item's id for logs.
        request: The content of the request. It stays in the object store, and is lost if the caller dies.
    """

    name: str
    identity: str
    request: Ref


@dataclass(frozen=True)
class ServiceReply:
    """The outcome of a :class:`ServiceCall`.

    Attributes:
        value: What the service's worker returned.
        error: The error that the worker met, if any.
        loss: Why the engine gave up the call, if it did.
    """

    value: Any = None
    error: str | None = None
    loss: Loss | None = None


def call_service(mailbox: Any, name: str, identity: str, request: object) -> ServiceReply:
    """Send ``request`` to the :class:`ServicePool` that owns ``mailbox``, and wait for the reply.

    Args:
        name: The name of the caller's item, for messages.
        identity: The id of that item, for logs.

    Raises:
        GpuError: If the mailbox cannot be reached. The engine does not blame the item for this type of error.
    """
    try:
        reply: ServiceReply = ray.get(mailbox.ask.remote(ServiceCall(name, identity, ray.put(request))))
    except ray.exceptions.RayError as error:  # The item is not to blame.
        raise GpuError(f"the GPU workers cannot be reached: {reason(error)}") from None
    return reply


class _Mailbox:
    """An asynchronous actor that passes calls from workers to the service's engine, and replies back to the workers."""

    def __init__(self) -> None:
        self._call_numbers = itertools.count()
        self._new_calls: asyncio.Queue[tuple[int, ServiceCall]] = asyncio.Queue()
        self._pending_replies: dict[int, asyncio.Future[ServiceReply]] = {}

    async def ask(self, call: ServiceCall) -> ServiceReply:
        """Queue a call and wait for its reply."""
        number = next(self._call_numbers)
        self._pending_replies[number] = asyncio.get_running_loop().create_future()
        self._new_calls.put_nowait((number, call))
        return await self._pending_replies[number]

    async def take(self) -> list[tuple[int, ServiceCall]]:
        """Wait until there is a new call, and return all new calls with their numbers."""
        return [await self._new_calls.get(), *(self._new_calls.get_nowait() for _ in range(self._new_calls.qsize()))]

    async def answer(self, number: int, answer: ServiceReply) -> None:
        """Deliver the reply to the call with this number."""
        self._pending_replies.pop(number).set_result(answer)


class _ReplyProcedure:
    """The engine's procedure for a service. A block is one call, and writing the block sends the reply to the mailbox."""

    def __init__(self, mailbox: Any) -> None:
        self._mailbox = mailbox

    def name(self, item: ServiceCall) -> str:
        """Return the name of the caller's item."""
        return item.name

    def identity(self, item: ServiceCall) -> str:
        """Return the id of the caller's item."""
        return item.identity

    def verdict(self, _result: ServiceReply) -> Verdict:
        """Count every reply as answered, with no payload to keep."""
        return Verdict("answered", passed=False)

    def given_up(self, _item: ServiceCall, _result: ServiceReply | None, loss: Loss) -> ServiceReply:
        """Return a reply that reports ``loss`` to the caller."""
        return ServiceReply(loss=loss)

    def write(self, block: int, results: list[ServiceReply], _payloads: list[Ref]) -> None:
        """Send the reply to the mailbox. The block's number is the number of the call."""
        self._mailbox.answer.remote(block, results[0])

    def decided(self, item: ServiceCall, result: ServiceReply) -> None:
        """Do nothing, because the caller reports on its own item."""

    def committed(self, block: int, write_result: Any) -> None:
        """Do nothing, because nothing is stored."""


class ServicePool(Engine[ServiceCall, ServiceReply]):
    """A context manager that runs a pool of workers in a background thread, to answer calls of :func:`call_service`.

    Args:
        pool: The description of the pool.
        size: Returns the number of workers for a cluster's total resources.
        wait_s: How long the pool may have calls but no worker before the service ends with an error.

    Attributes:
        mailbox: The actor handle that callers pass to :func:`call_service`.
    """

    def __init__(
        self, pool: PoolSpec[ServiceCall, ServiceReply], size: Callable[[Mapping[str, float]], int], wait_s: float
    ) -> None:
        on_this_node = ray.util.scheduling_strategies.NodeAffinitySchedulingStrategy(
            ray.get_runtime_context().get_node_id(), soft=False
        )
        mailbox_class: Any = ray.remote(_Mailbox)
        # Each waiting caller occupies one of the mailbox's concurrent calls, and the replies must still get in.
        self.mailbox = mailbox_class.options(
            num_cpus=0, scheduling_strategy=on_this_node, max_concurrency=100_000
        ).remote()

        # There are no blocks in advance, and no bulk data for which memory would have to be budgeted.
        super().__init__(
            _ReplyProcedure(self.mailbox),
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
        self._new_calls_ref: Ref = self.mailbox.take.remote()
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._error: Exception | None = None

    def __enter__(self) -> Self:
        self.start()  # Start the workers before other pools take the GPUs.
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        # The engine calls `report` about twice a second, so this ends its loop, upon which it kills its workers.
        self.report = _interrupt_engine
        self._thread.join()
        ray.kill(self.mailbox)

    def add_to_progress(self, progress: Progress) -> None:
        """Copy this pool's counts into the progress of the main run. If an error has ended the service, raise that
        instead.
        """
        if self._error is not None:
            raise self._error

        # These fields are keyed by pool, so the entries of the main run's pools are left alone.
        for field_name in ("workers", "in_work", "waiting", "recycled", "losses", "retries"):
            # `Counter.update` would add the counts instead of replacing them.
            dict.update(getattr(progress, field_name), getattr(self.progress, field_name))

    def _serve(self) -> None:
        """Run the engine in the background thread, and store the error that ends it."""
        try:
            self.run()
        except Exception as error:
            self._error = error

    def admit_blocks(self) -> None:
        """Do nothing, because blocks arrive through the mailbox and never run out."""

    def list_pending_refs(self) -> list[Ref]:
        """Return the engine's pending references, and the one for the mailbox's next calls."""
        return [*super().list_pending_refs(), self._new_calls_ref]

    def handle_ready_ref(self, ref: Ref) -> None:
        """Queue the new calls if ``ref`` comes from the mailbox, and otherwise leave it to the engine."""
        if ref != self._new_calls_ref:
            super().handle_ready_ref(ref)
            return
        try:
            calls = ray.get(ref)
        except ray.exceptions.RayError as error:
            message = f"the {self.specs[0].name} pool cannot be reached"
            raise UserError(f"{message}: {reason(error)}; run the same command again") from None
        self._new_calls_ref = self.mailbox.take.remote()

        # Open a block for each call, and queue its job in the only pool.
        for number, call in calls:
            self.pools[0].queue.extend(self.open_block(number, [call]))


def _interrupt_engine(_progress: Progress) -> None:
    """Stop an engine by raising from its progress callback. This works while calls are open, and even if the cluster is
    gone.
    """
    raise InterruptedError
