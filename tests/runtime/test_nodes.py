"""The engine on clusters whose nodes come and go: true raylets on this machine, workers that do as they are told."""

import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import patch

import pytest
import ray
from ray.autoscaler.v2.sdk import get_cluster_status
from ray.cluster_utils import Cluster

from bench.faults.fuzz_parsers import pack_tar
from faceloom.host.messages.wait_reasons import list_wait_reasons
from faceloom.runtime.engine import WRITER_OPTIONS
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.runtime.progress import Progress
from faceloom.runtime.tasks import map_tasks
from faceloom.storage.archives.index import read_index
from faceloom.storage.location import location
from tests.clusters import add_node
from tests.runtime.chain import Chain, Item, run
from tests.waiting import wait_for

# Ray's own settings give a node more than half a minute to be heard of again.
_QUICK = {"health_check_initial_delay_ms": 0, "health_check_period_ms": 1000, "health_check_failure_threshold": 4}


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """A head without work."""
    cluster = Cluster()
    add_node(cluster, 0, include_dashboard=False, _system_config=_QUICK)
    ray.init(address=cluster.address, log_to_driver=False, logging_level="error")
    yield cluster
    disconnect()
    cluster.shutdown()


def _meanwhile(work: Callable[[], Progress], happens: Callable[[], None]) -> Progress:
    """Nodes can be added from the main thread only, so the run has the other one."""
    done: list[Progress] = []
    thread = threading.Thread(target=lambda: done.append(work()))
    thread.start()
    happens()
    thread.join(120)
    assert done, "the run did not end"
    return done[0]


def test_items_of_a_lost_node_are_nobodys_fault_however_often_it_happens(cluster: Cluster, tmp_path: Path) -> None:
    chain = Chain(tmp_path)
    lost = [add_node(cluster, 1)]

    def twice() -> None:
        for number in range(2):
            wait_for((tmp_path / f"on node {number}").exists, 60)
            cluster.remove_node(lost[-1], allow_graceful=False)
            lost.append(add_node(cluster, 1))

    progress = _meanwhile(lambda: run(chain, [Item("a", {"work": "on three nodes"}), Item("b")]), twice)

    assert chain.block(0) == "['a:None', 'b:None'] [['a'], ['b']]"
    assert progress.losses == {"work: NodeLost": 2}
    assert len(set(chain.processes("work", "a"))) == 3


def test_writers_grow_with_the_nodes_and_run_on_all_of_them(cluster: Cluster, tmp_path: Path) -> None:
    @ray.remote(**WRITER_OPTIONS)
    def write_together(block):
        (tmp_path / f"writer {block}").touch()
        wait_for(lambda: len(list(tmp_path.glob("writer *"))) == 4, 60)
        return ray.get_runtime_context().get_node_id()

    add_node(cluster, 1)
    chain = Chain(tmp_path)
    chain.write = lambda block, *_: write_together.remote(block)
    run(chain, *([Item(name)] for name in "abcd"))
    assert len({node for _, node in chain.blocks}) == 2


@pytest.mark.slow
def test_what_is_left_of_a_cluster_is_shared_anew_when_a_node_is_gone_for_good(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The only worker of the second stage is lost, and those of the first have taken all that is left."""
    monkeypatch.setattr("faceloom.runtime.pools.staffing._STARVED_S", 2.0)
    chain = Chain(tmp_path)
    items = [Item(str(number), {"first": "late"}) for number in range(9)]

    def goes() -> None:
        wait_for((tmp_path / "started second").exists, 60)
        add_node(cluster, 2)
        wait_for((tmp_path / "first 1").exists, 60)
        cluster.remove_node(gone, allow_graceful=False)

    gone = add_node(cluster, 1)
    progress = _meanwhile(
        lambda: run(
            *(chain, items),
            stages=("first", "second"),
            workers={"first": 2, "second": 1},
            needs={"first": {"CPU": 1.0}, "second": {"CPU": 1.0}},
            wait_s=45,
        ),
        goes,
    )

    assert progress.outcomes == {"made": 9}


@pytest.mark.slow
def test_a_pool_grows_with_the_cluster(cluster: Cluster, tmp_path: Path) -> None:
    chain = Chain(tmp_path)
    add_node(cluster, 1)
    most = [0]

    def look(progress: Progress) -> None:
        most[0] = max(most[0], progress.workers.get("work", 0))

    def comes() -> None:
        wait_for((tmp_path / "work 0").exists, 60)
        add_node(cluster, 2)

    items = [Item(str(number), {"work": "late"}) for number in range(30)]
    progress = _meanwhile(
        lambda: run(
            *(chain, items), needs={"work": {"CPU": 1.0}}, sizes=lambda has: [int(has.get("CPU", 0))], report=look
        ),
        comes,
    )

    assert (progress.outcomes, most) == ({"made": 30}, [3])


def test_a_node_takes_the_index_of_an_archive_from_the_head_if_it_is_there(cluster: Cluster, tmp_path: Path) -> None:
    add_node(cluster, 1)
    for name in ("listed.tar", "new.tar"):
        (tmp_path / name).write_bytes(pack_tar({"a": b"one"}))
    read_index(str(tmp_path / "listed.tar"))

    def read() -> list[bytes]:
        with patch("tempfile.tempdir", str(tmp_path)):  # as on another machine
            new = location(f"{tmp_path}/new.tar!/a").read_bytes()
            with patch("faceloom.storage.archives.index.write_index", None):
                return [new, location(f"{tmp_path}/listed.tar!/a").read_bytes()]

    assert ray.get(ray.remote(read).remote()) == [b"one", b"one"]


def test_an_index_is_taken_from_the_node_that_made_it(cluster: Cluster, tmp_path: Path) -> None:
    add_node(cluster, 1)
    (tmp_path / "a.tar").write_bytes(pack_tar({"a": b"one"}))
    ray.get(ray.remote(lambda: read_index(f"{tmp_path}/a.tar").kind).remote())
    with patch("tempfile.tempdir", str(tmp_path)), patch("faceloom.storage.archives.index.write_index", None):
        assert location(f"{tmp_path}/a.tar!/a").read_bytes() == b"one"


def test_crews_do_the_blocks_and_those_of_a_lost_node_are_dealt_again(cluster, tmp_path, caplog):
    chain, first = Chain(tmp_path), add_node(cluster, 1)
    add_node(cluster, 0, num_gpus=1)
    blocks = [[Item("a"), Item("b", {"face 0": "hang once"})], [Item("c", {"flow 0": "die once"})], [Item("d")], []]

    def replace_node():
        wait_for((tmp_path / "sleeps b").exists, 120)
        add_node(cluster, 1)
        cluster.remove_node(first, allow_graceful=False)

    options = {"stages": ("face", "flow"), "needs": {"flow": {"CPU": 0, "GPU": 1}}, "most": 1, "streams": True}
    progress = _meanwhile(lambda: run(chain, *blocks, deals=True, **options), replace_node)

    assert chain.block(0) == "['a0:None', 'b0:None'] [['a0', 'a0'], ['b0', 'b0']]"
    assert (progress.decided, progress.outcomes, progress.blocks_committed) == (4, {"made": 4}, 4)
    assert chain.told == [], "the driver has seen no item"
    assert (tmp_path / "reopened 0").exists()
    assert [line.clip_id for line in caplog.records if "flow worker for c was lost" in line.message] == ["id of c"]


def test_a_task_that_is_too_large_for_the_head_waits_for_a_node(cluster, monkeypatch):
    monkeypatch.setattr("faceloom.runtime.task_queue._NODE_POLL_INTERVAL_S", 0.2)

    def scale_up():
        wait_for(lambda: list_wait_reasons() == ("waiting for a node: a task needs 1024 GiB",), 60)
        add_node(cluster, 1, memory=2**40)

    tasks = map_tasks(lambda _: ray.get_runtime_context().get_node_id(), range(2), None, memory_bytes=2**40)
    assert cluster.head_node.node_id not in _meanwhile(lambda: list(tasks), scale_up)


def test_long_tasks_ask_for_nodes_and_move_there(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.runtime.task_queue._WORTH_A_NODE_S", 0.01)
    monkeypatch.setattr("faceloom.runtime.task_queue._NODE_POLL_INTERVAL_S", 0.2)

    def work(number):
        (tmp_path / str(number)).touch()
        wait_for((tmp_path / "4").exists if number == 0 else lambda: True, 90)
        return ray.get_runtime_context().get_node_id()

    def list_demand():
        asked = get_cluster_status(cluster.address).resource_demands.ray_task_actor_demand
        return [(each.bundle, each.count) for demand in asked for each in demand.bundles_by_count if each.bundle]

    def scale_up():
        wait_for(lambda: list_demand() == [({"CPU": 1}, 4)], 60)
        add_node(cluster, 2)

    head, *others = _meanwhile(lambda: list(map_tasks(work, range(5), None)), scale_up)
    assert head not in others
    wait_for(lambda: not list_demand(), 60)
