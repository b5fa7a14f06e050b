"""The driver and its crews on a virtual cluster. ``bench.schedules`` plays more and larger schedules."""

from collections import Counter
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from faceloom.errors import UserError
from faceloom.runtime.scheduler import scheduler
from faceloom.runtime.scheduler.worker_slots import allocate_worker_slots, divide_worker_slots
from faceloom.storage.transfers import StorageConfig, attempts
from tests.runtime.schedules import LAYOUTS, Run, play
from tests.runtime.virtual_ray import Ref


@pytest.mark.parametrize("seed", range(12))
def test_no_schedule_stalls_and_a_tenth_of_the_nodes_costs_at_most_a_fifth_of_the_open_blocks(seed):
    assert (play(seed, most_nodes=20).redone_share or 0) <= 1 / 5


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_driver_makes_few_calls_per_block_and_crews_are_about_as_fast_as_one_engine(layout):
    dealt, alone = (Run(9, layout, blocks=200).go(deals=deals).ray for deals in (True, False))
    assert dealt.driver_calls <= 7 * 200 < alone.driver_calls
    assert dealt.now < 1.1 * alone.now


def test_few_blocks_still_use_all_nodes():
    dealt, alone = (Run(12, blocks=4, items=500).go(deals=deals).ray for deals in (True, False))
    assert dealt.now < 1.15 * alone.now


def test_a_lost_gpu_node_costs_no_block():
    run = Run(18, "separate GPUs")
    run.ray.later(150, lambda: run.lose(run.nodes[:1]))
    assert not run.go().redone
    assert run.progress.losses["flow: NodeLost"]


@pytest.mark.parametrize("deals", [True, False])
def test_lost_work_does_not_wait_for_nodes_that_never_return(deals):
    run = Run(5)
    run.ray.later(150, lambda: run.lose(run.nodes[:2]))
    assert run.go(deals=deals).longest_idle_s < 60


def test_no_pool_is_shrunk_for_workers_that_are_only_starting_on_new_nodes():
    run, flow = Run(5, "separate GPUs"), []
    run.ray.later(100, lambda: (run.lose(run.nodes[:3], 400), run.lose(run.nodes[3:])))
    run.ray.later(700, lambda: flow.append(run.progress.workers["flow"]))
    run.go(deals=False)
    assert flow == [16]


def test_lacking_nodes_are_asked_for_and_named(caplog):
    caplog.set_level("INFO", "faceloom")
    run, asked = Run(5), []
    run.ray.later(100, lambda: run.lose(run.nodes[:2], 100))
    for moment in (90, 190, 230):
        run.ray.later(moment, lambda: asked.append(+run.ray.demand))
    line = "requesting more nodes: the cluster has no capacity for 8 of 20 face workers and 4 of 10 flow workers"
    assert line in run.go().told.intersection(caplog.messages)
    assert asked == [{}, {"CPU": 12, "GPU": 4}, {}]
    assert run.reopened >= run.redone != set()


def test_a_run_without_nodes_ends_after_its_wait_and_says_why():
    run = Run(3)
    run.ray.later(100, lambda: run.lose(run.nodes))
    with pytest.raises(
        UserError, match="no face worker could start within 900 s: it needs 1 CPU, but the cluster has 0"
    ):
        run.go(wait_s=900)


@pytest.mark.parametrize("deals", [True, False])
def test_an_outage_of_hours_is_waited_out_and_blames_no_item(deals):
    run = Run(2)
    run.outages.append((100, 7300))
    run.hangs = True  # half of the calls, beyond their deadline
    assert "waiting for the storage: 503" in run.go(deals=deals).told
    assert not run.progress.losses
    assert not run.redone


def test_an_outage_ends_the_run_after_the_time_that_was_set():
    run = Run(2)
    run.outages.append((100, 7300))
    with attempts(StorageConfig(wait_s=600)), pytest.raises(UserError, match=r"storage\.wait_s, 600 s: 503"):
        run.go()


@pytest.mark.parametrize("blocks", [24, 200])
def test_one_node_without_the_storage_does_not_end_the_run(blocks):
    run = Run(4, blocks=blocks)
    run.ray.later(100, lambda: run.cut_off.add(run.nodes[0]))
    with attempts(StorageConfig(wait_s=1200)):
        assert len(run.go().reopened) <= 3


def test_lasting_throttling_is_not_one_long_outage():
    run = Run(8, "one pool", blocks=100)
    run.throttled = 0.2
    with attempts(StorageConfig(wait_s=200)):
        assert run.go(deals=False).ray.now > 600


def test_a_broken_gpu_node_keeps_no_other_node_from_its_work():
    run = Run(18, "separate GPUs")
    run.ray.broken.add(run.nodes[0])
    assert run.go().ray.driver_calls < 15 * len(run.blocks)


def test_crews_write_nothing_while_the_driver_cannot_check_its_lease_and_no_deadline_passes(monkeypatch):
    run, stored = Run(4), []

    def check():
        if run.ray.now > 150 and not stored:
            for seconds in (20, 3600):
                run.ray.sleep(seconds)
                stored.append(len(run.stored))

    monkeypatch.setattr(scheduler, "check_held_leases", check)
    assert not run.go().progress.losses
    assert stored[0] == stored[1] < len(run.blocks)


@pytest.mark.parametrize("deals", [False, True])
def test_a_worker_has_time_for_as_long_as_its_download_makes_progress(deals, monkeypatch):
    run = Run(2, "one pool")
    analyse, stalled = run._analyse, []

    def download(actor, item, *_):
        if item not in [(0, 0), (0, 1)] or item in stalled:
            return analyse(actor, item)

        # Both downloads would take five deadlines, but the second one stalls halfway.
        stalled.append(item)
        for seconds in range(100, 1500 if item[1] else 3000, 100):
            run.ray.later(seconds, partial(setattr, actor, "download_report", (item, seconds)))
        return [run.ray.call(actor, 3000, lambda: ["kept"] * 2), *(Ref((*item, part)) for part in range(2))]

    monkeypatch.setattr(run, "_analyse", download)
    assert run.go(deals=deals).progress.losses == {"face: DeadlineExceeded": 1}
    assert (run.analysed[0, 0], run.analysed[0, 1]) == (0, 1)


@pytest.mark.parametrize("deals", [False, True])
@pytest.mark.parametrize("at_s", [6, 60], ids=["while workers start", "while they work"])
def test_a_suspension_counts_against_no_time_limit(deals, at_s):
    run = Run(2)
    run.ray.suspend(at_s, 7200)
    assert not run.go(deals=deals).progress.losses
    assert run.ray.now > 7200
    assert not run.reopened


def test_an_item_that_brings_nodes_down_fails_alone():
    run = Run(8)
    run.poison.add((3, 4))
    assert run.go().progress.outcomes["failed"] == 1


def test_nodes_that_are_broken_or_taken_by_another_job_hold_nothing_up():
    run = Run(6)
    run.ray.broken.add(run.nodes[0])
    run.ray.occupy(run.nodes[1])
    assert run.go().ray.now < 1.5 * Run(4, blocks=36).go().ray.now


def test_a_node_whose_workers_cannot_start_is_named_once_and_works_again_after_half_an_hour(caplog):
    run, workers = Run(3, "one pool", blocks=100), []
    run.ray.broken.add(run.nodes[0])
    run.ray.later(600, run.ray.broken.clear)
    for moment in range(0, 2200, 50):
        run.ray.later(moment, lambda: workers.append(run.progress.workers.get("face", 0)))
    run.go()
    assert max(workers[:36]) == 8 < max(workers[36:])
    assert [line for line in caplog.messages if "node" in line and "requesting" not in line] == [
        f"a node is excluded from the run: {run.nodes[0][:8]} cannot work: face workers cannot start: no models"
    ]


def test_workers_that_start_nowhere_end_the_run():
    run = Run(3)
    run.ray.broken.update(run.nodes)
    with pytest.raises(UserError, match="workers cannot start: no models"):
        run.go()


@given(
    st.lists(st.tuples(st.integers(1, 16), st.integers(0, 2)), min_size=1, max_size=9), st.integers(1, 99), st.data()
)
def test_seats_fit_their_nodes_and_each_goes_to_one_crew(kinds, size, data):
    nodes = {str(at): {"CPU": cpus, "GPU": gpus} for at, (cpus, gpus) in enumerate([(9, 1), *kinds])}
    face, flow = seats = allocate_worker_slots(nodes, [{"CPU": 1}, {"CPU": 0.5, "GPU": 0.25}], [size, size])
    for node, has in nodes.items():
        assert face.get(node, 0) + flow.get(node, 0) / 2 <= has["CPU"]
        assert flow.get(node, 0) <= 4 * has["GPU"]
    homes = data.draw(st.lists(st.sampled_from(list(face)), min_size=1, max_size=sum(flow.values()), unique=True))
    shares = divide_worker_slots(seats, dict.fromkeys(homes, ()))
    assert [sum(map(Counter, pool), Counter()) for pool in zip(*shares.values(), strict=True)] == seats
    assert divide_worker_slots(seats, shares) == shares
