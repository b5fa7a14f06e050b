"""Workers that do as they are told, and a procedure that writes down what it was given."""

import errno
import os
import signal
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

from faceloom.runtime import executor
from faceloom.runtime.engine import Engine
from faceloom.runtime.executor import Ref, Remote
from faceloom.runtime.failures import Loss
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.nodes.placement import apply_placement
from faceloom.runtime.nodes.roster import refuse_unchecked_node
from faceloom.runtime.pools.spec import PoolSpec, Verdict
from faceloom.runtime.progress import Progress
from faceloom.runtime.scheduler.scheduler import BlockScheduler
from faceloom.storage.download_progress import REPORT_BYTES, record_received
from faceloom.storage.location import location
from faceloom.storage.outage import OutageError
from faceloom.storage.whole_files import replacement


def count_free() -> int:
    """The bytes on a node's pretended disk of 20 MiB, as the file ``free`` in its working folder says."""
    return int(Path("free").read_text()) << 20


@dataclass(frozen=True)
class Item:
    """``orders`` by stage: die, die once, no memory once, fail, bad file, late, hang, hang once, on three nodes, wear,
    lost once, outage once; with "second 1", of a part. A path is a file to read;
    "copy URL" needs room for that file, and "no room for FILE" and "no room once" meet a full disk; "EROFS" and "EMFILE
    once" raise that error, "EIO reading" fails to read a source, and "EIO writing" to write a result."""

    name: str
    orders: dict[str, str] = field(default_factory=dict)
    parts: int = 1


@dataclass(frozen=True)
class Result:
    item: Item
    error: str | None = None
    history: tuple[str, ...] = ()
    part: int | None = None

    @property
    def name(self) -> str:
        return self.item.name if self.part is None else f"{self.item.name}{self.part}"


class Worker:
    """Obeys, and hands on its payload: the names of the stages an item went through, and its own process."""

    def __init__(self, stage: str, notes: Path) -> None:
        if (notes / f"{stage} cannot start").exists():
            raise RuntimeError(f"no {stage} model")
        for fault in notes.glob(f"{stage} cannot start [0-9]"):
            with suppress(FileNotFoundError):
                fault.unlink()
                raise RuntimeError(f"no {stage} model here")
        self._stage, self._notes = stage, notes
        (notes / f"started {stage}").touch()

    def divide(self, item: Item, most: int) -> list[Any]:
        """A result and a payload of each part; as many payloads as there may be parts."""
        made = [self.do(item, Result(item, part=part), None) for part in range(item.parts)]
        return [[result for result, _ in made], *(payload for _, payload in made), *[None] * (most - item.parts)]

    def stream(self, item: Item) -> Iterator[Any]:
        """The same as a stream."""
        results = []
        for part in range(item.parts):
            result, payload = self.do(item, Result(item, part=part), None)
            results.append(result)
            yield payload
        yield results

    def do(self, item: Item, result: Result | None, payload: list[str] | None) -> tuple[Result, list[str]]:
        part = result.part if result else None
        order = item.orders.get(self._stage if part is None else f"{self._stage} {part}")
        again = self._noted(item.name if result is None else result.name)
        if order == "die" or (order == "die once" and not again):
            os.kill(os.getpid(), signal.SIGKILL)
        if order == "no memory once" and not again:
            raise MemoryError
        if order and (order.startswith("no room for ") or (order == "no room once" and not again)):
            raise RuntimeError("cannot encode") from OSError(errno.EDQUOT, "over quota", order.rpartition(" ")[2])
        if order == "EROFS" or (order == "EMFILE once" and not again):
            raise OSError(getattr(errno, order.split()[0]), "refused", "the folder/a.mp4")
        if order in ("EIO reading", "EIO writing"):
            self._meet_io_error(is_writing=order == "EIO writing")
        if order and order.startswith("copy "):
            self._copy(order.removeprefix("copy "))
        if order == "lost once" and not again:
            raise ray.exceptions.ObjectLostError("ab" * 28, None, "")
        if order == "outage once" and not again:
            raise OutageError("503")
        hangs = order == "hang" or (order == "hang once" and not again)
        if order == "download":
            record_received(REPORT_BYTES)
        if hangs or order in ("late", "download"):
            (self._notes / f"sleeps {item.name}").touch()
        while order == "download" and not (self._notes / "arrived").exists():
            time.sleep(0.05)
        if order == "late":
            time.sleep(1.2)
        if order == "on three nodes" and (nodes := len(self._notes_of(item.name))) < 3:
            (self._notes / f"on node {nodes - 1}").touch()
            time.sleep(600)
        if hangs:
            time.sleep(600)
        history = (*(result.history if result else ()), self._stage)
        made = Result(item, order if order in ("fail", "bad file") else None, history, part)
        if order and order.startswith("/") and not Path(order).exists():
            made = Result(item, "NotAFileError", history, part)
        return made, [*(payload or []), made.name]

    def _meet_io_error(self, is_writing: bool) -> None:
        error = OSError(errno.EIO, "Input/output error")
        with patch("os.fsync", side_effect=error if is_writing else None), replacement(self._notes / "a.mp4"):
            if not is_writing:
                raise error

    def _copy(self, url: str) -> None:
        if location(url).stat().st_size > count_free():
            raise OSError(28, "No space left on device")

    def allowance_s(self, item: Item) -> float:
        """As long as it takes."""
        return 60.0 if item.orders.get(self._stage) == "late" else 0.0

    def _notes_of(self, name: str) -> list[str]:
        return (self._notes / f"{self._stage} {name}").read_text().split()

    def _noted(self, name: str) -> bool:
        """Whether an item was here before; notes the process that has it now."""
        note = self._notes / f"{self._stage} {name}"
        with (self._notes / "hosts").open("a") as hosts:
            hosts.write(f"{os.environ.get('TEST_HOST')}\n")
        before = note.read_text() if note.exists() else ""
        note.write_text(f"{before}{os.getpid()} ")
        return bool(before)


def _write_down(notes: Path, block: int, results: list[Result], payloads: list[Ref]) -> int:
    """Writes down what it was given; fails as it is told."""
    refuse_unchecked_node()
    if (notes / "no room").exists():
        raise OSError(28, "No space left on device")
    lost = notes / "lose a payload once"
    if lost.exists():
        lost.unlink()
        raise ray.exceptions.ObjectLostError("ab" * 28, None, "")
    if (outage := notes / "outage once").exists():
        outage.unlink()
        raise OutageError("503")
    if (notes / "write slowly").exists():
        time.sleep(0.3)
    names = [f"{r.name}:{r.error}" for r in results]
    return (notes / f"block {block}").write_text(f"{names} {[*map(executor.get, payloads)]}")


_commit = Remote(_write_down, num_cpus=0)


class Chain:
    """The procedure, and what it saw."""

    def __init__(self, notes: Path) -> None:
        self.notes, self.progress = notes, Progress(0)
        self.told: list[tuple[str, str]] = []
        self.blocks: list[tuple[int, int]] = []

    def name(self, item: Item) -> str:
        return item.name

    def identity(self, item: Item) -> str:
        return f"id of {item.name}"

    def decided(self, item: Item, result: Result) -> None:
        self.told.append((item.name, self.verdict(result).label))

    def committed(self, block: int, told: int) -> None:
        self.blocks.append((block, told))

    def verdict(self, result: Result) -> Verdict:
        if result.error is None:
            return Verdict("made", passed=True, needs_recycling=result.item.orders.get(result.history[-1]) == "wear")
        suspicion = None if result.error in ("bad file", "NotAFileError") else "work (because)"
        return Verdict(f"failed: {result.error}", passed=False, suspicion=suspicion)

    def given_up(self, item: Item, result: Result | None, loss: Loss) -> Result:
        known = result or Result(item)
        what = "deaths" if loss.error == "WorkerDied" else loss.error
        return Result(item, f"{loss.times} {what} in {loss.pool}", known.history, known.part)

    def write(self, block: int, results: list[Result], payloads: list[Ref]) -> Ref:
        return apply_placement(_commit).remote(self.notes, block, results, payloads)

    def reopen(self, block: int) -> None:
        (self.notes / f"reopened {block}").touch()

    def block(self, number: int) -> str:
        return (self.notes / f"block {number}").read_text()

    def processes(self, stage: str, item: str) -> list[str]:
        """The workers that had the item, in order."""
        return (self.notes / f"{stage} {item}").read_text().split()


def run(
    chain: Chain,
    *blocks: list[Item],
    stages: tuple[str, ...] = ("work",),
    workers: int | Mapping[str, int] = 1,
    held_mib: int = 100,
    most: int | None = None,
    report: Callable[[Progress], None] = lambda _: None,
    source: Iterator[tuple[int, list[Item]]] | None = None,
    needs: Mapping[str, Mapping[str, float]] | None = None,
    sizes: Callable[[Mapping[str, float]], Sequence[int]] | None = None,
    wait_s: float = 120.0,
    streams: bool = False,
    deals: bool = False,
    **options: Any,
) -> Progress:
    """Have the chain done by ``workers`` in each stage, or by stage.

    ``needs`` by stage, half a CPU else; ``options`` of every stage.
    """

    def stage(name: str) -> PoolSpec[Item, Result]:
        def create() -> Any:
            custom = {kind: amount for kind, amount in asked.items() if kind not in ("CPU", "GPU")}
            worker = Remote(Worker, resources=custom) if custom else Remote(Worker)
            return apply_placement(worker, num_cpus=asked["CPU"], num_gpus=asked["GPU"]).remote(name, chain.notes)

        asked = {"CPU": 0.5, "GPU": 0.0, **(needs or {}).get(name, {})}
        own: dict[str, Any] = {"needs": asked, **options}
        count = workers if isinstance(workers, int) else workers[name]

        if streams and name == stages[0]:
            return PoolSpec(
                name,
                count,
                create,
                lambda actor, item, *_: actor.stream.options(num_returns="streaming").remote(item),
                most,
                **own,
            )
        if most is not None and name == stages[0]:
            refs = 1 + most
            return PoolSpec(
                name,
                count,
                create,
                lambda a, item, *_: a.divide.options(num_returns=refs).remote(item, most),
                most,
                **own,
            )
        return PoolSpec(name, count, create, lambda actor, *call: actor.do.options(num_returns=2).remote(*call), **own)

    progress = Progress(clips=sum(map(len, blocks)))
    (partial(BlockScheduler, make_node_procedure=lambda: chain) if deals else Engine)(
        chain,
        [stage(name) for name in stages],
        source or iter(list(enumerate(blocks))),
        item_mib=1,
        held_mib=held_mib,
        where="the folder",
        progress=progress,
        report=report,
        sizes=sizes,
        wait_s=wait_s,
    ).run()
    return progress
