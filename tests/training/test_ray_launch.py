"""When ``train --ray`` starts its ranks, starts them again and gives up; Ray itself answers in ``tests/e2e``."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import ray
from ray.exceptions import RayActorError
from ray.train import ControllerError, TrainingFailedError, WorkerGroupError
from ray.train.v2._internal.exceptions import WorkerGroupStartupFailedError, WorkerGroupStartupTimeoutError
from ray.train.v2._internal.execution.failure_handling import FailureDecision, create_failure_policy

from faceloom.errors import CheckFailed, UserError
from faceloom.runtime.logs import NOTE
from faceloom.runtime.nodes.needs import find_scope
from faceloom.storage.location import location
from faceloom.training import ray_launch
from faceloom.training.config import TrainConfig
from faceloom.training.distributed import cluster_capacity, nodes
from faceloom.training.job import Job
from tests.s3 import BUCKET, Endpoint
from tests.training.tiny_runs import CONFIG, MOTION

LOST = WorkerGroupError("rank 1 is gone", {1: ConnectionError("gone")})
BEATEN = ControllerError(WorkerGroupStartupTimeoutError(2))


@pytest.fixture
def job(tmp_path: Path) -> Job:
    return Job(TrainConfig.model_validate({**CONFIG, "stages": [MOTION]}), (tmp_path / "data",), tmp_path / "run")


Launch = Callable[..., list[bool]]


@pytest.fixture
def launch(monkeypatch: pytest.MonkeyPatch, job: Job) -> Launch:
    """``launch(*attempts)``: what becomes of each, as an error, None for the end, and the step that it saves before that.

    Returns whether each attempt was to resume.
    """

    def launch(*attempts: TrainingFailedError | int | None) -> list[bool]:
        resumed: list[bool] = []
        step = 0
        coming = iter(attempts)

        def fit(trying: Job) -> None:
            nonlocal step
            resumed.append(trying.resume)
            for came in coming:
                if isinstance(came, int):
                    step = came
                    continue
                if came is not None:
                    raise came
                return

        monkeypatch.setattr(ray_launch, "connect", lambda _: {"CPU": 2.0})
        monkeypatch.setattr(ray_launch, "wait_for_room", lambda *_: None)
        monkeypatch.setattr(ray_launch, "_saved_step", lambda _: step)
        monkeypatch.setattr(ray_launch, "_build_trainer", lambda trying, *_: SimpleNamespace(fit=lambda: fit(trying)))
        assert ray_launch.launch(job, None, 2)
        return resumed

    return launch


def test_a_run_that_lost_a_rank_goes_on_from_its_last_checkpoint(launch: Launch) -> None:
    assert launch(LOST, LOST, LOST, None) == [False, True, True, True]


def test_it_gives_up_when_it_gets_no_further(launch: Launch) -> None:
    with pytest.raises(CheckFailed, match=r"failed 4 times without a new checkpoint: [^$]*rank 1 is gone"):
        launch(LOST, LOST, LOST, LOST, None)


def test_progress_starts_the_count_anew(launch: Launch) -> None:
    assert len(launch(LOST, LOST, LOST, 5, LOST, LOST, LOST, None)) == 7


def test_room_that_another_job_took_is_no_failure(launch: Launch) -> None:
    assert launch(*[BEATEN] * 9, None) == [False] * 10


def test_bad_input_is_not_tried_again(launch: Launch) -> None:
    with pytest.raises(UserError, match="no such dataset"):
        launch(WorkerGroupError("", {0: ConnectionError("gone"), 1: UserError("no such dataset")}), None)


def test_a_folder_that_holds_a_run_is_refused_before_anything_starts(launch: Launch, job: Job) -> None:
    job.out.mkdir()
    (job.out / "run.json").write_text("{}")
    with pytest.raises(UserError, match="already contains a run; continue it with --resume"):
        launch()


@pytest.fixture
def needed(monkeypatch: pytest.MonkeyPatch) -> set:
    """What the nodes were checked for. Each of two has a CPU, and w2 is barred."""
    needs: set = set()
    two = [{"NodeID": f"id{n}", "NodeManagerHostname": f"w{n}", "Alive": True, "Resources": {"CPU": 1}} for n in (1, 2)]
    monkeypatch.setattr(ray, "nodes", lambda: two)
    monkeypatch.setattr(nodes, "list_barred_nodes", lambda: ["id2"])
    monkeypatch.setattr(nodes, "check_nodes", lambda *_, **__: find_scope() and needs.update(find_scope().needs))
    return needs


def test_a_run_that_needs_a_barred_node_is_refused(launch: Launch, job: Job, needed: set) -> None:
    with pytest.raises(UserError, match=r"without w2, the cluster has 1 CPU for 2 ranks"):
        launch()
    assert needed == {("output", str(job.out)), ("source", f"{job.data[0]}/dataset.json")}
    assert not job.out.exists()


@pytest.mark.usefixtures("needed")
def test_ranks_keep_off_a_barred_node_or_are_refused(job: Job) -> None:
    trainer = ray_launch._build_trainer(job, 1, "CPU", nodes.select_nodes(job.config, "CPU", 1))
    assert trainer.scaling_config.label_selector == {"ray.io/node-id": "!in(id2)", "faceloom-node": "!gpu"}
    with pytest.raises(UserError, match="without w2"):
        nodes.select_nodes(job.config, "CPU", 2)


def test_ray_starts_nothing_again_by_itself(job: Job) -> None:
    """Asked of Ray's own policy, whose defaults are endless for some of these."""
    failures: list[TrainingFailedError] = [LOST, BEATEN, ControllerError(WorkerGroupStartupFailedError("no start"))]
    failures.append(WorkerGroupError("", {0: RayActorError(preempted=True)}))
    for failure in failures:
        policy = create_failure_policy(ray_launch._build_trainer(job, 1, "CPU").run_config.failure_config)
        assert policy.make_decision(failure) is FailureDecision.RAISE, failure


def test_ray_keeps_its_files_with_those_of_a_run_behind_a_url(job: Job, s3: Endpoint) -> None:
    run = replace(job, out=location(f"s3://{BUCKET}/runs/first"))
    assert (
        ray_launch._build_trainer(run, 1, "CPU").run_config.storage_context.experiment_fs_path
        == f"{BUCKET}/runs/first/ray"
    )
    assert s3.objects().keys() == {"runs/first/ray/.validate_storage_marker"}


class _Full:
    """A placement group for which there is room after so many seconds."""

    def __init__(self, room_after_s: float) -> None:
        self._room_after_s = room_after_s
        self.now = 0.0

    def wait(self, timeout_s: float) -> bool:
        self.now += timeout_s
        return self.now >= self._room_after_s


@pytest.fixture
def wait(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """``wait(room_after_s)``, for an hour at most: eight ranks want a GPU each, and other jobs hold six of eight."""

    def wait(room_after_s: float) -> None:
        group = _Full(room_after_s)
        asked: list[dict[str, float]] = []
        removed: list[_Full] = []
        monkeypatch.setattr(cluster_capacity, "placement_group", lambda bundles, **_: asked.extend(bundles) or group)
        monkeypatch.setattr(cluster_capacity, "remove_placement_group", removed.append)
        monkeypatch.setattr(cluster_capacity, "time", SimpleNamespace(monotonic=lambda: group.now))
        monkeypatch.setattr(ray, "cluster_resources", lambda: {"CPU": 96.0, "GPU": 8.0})
        monkeypatch.setattr(ray, "available_resources", lambda: {"CPU": 90.0, "GPU": 2.0})
        try:
            cluster_capacity.wait_for_room({"GPU": 1.0}, 8, 3600)
        finally:
            assert (asked, removed) == ([{"GPU": 1.0}] * 8, [group])

    return wait


def test_a_wait_says_what_it_lacks_a_dozen_times_an_hour(wait: Callable[[float], None], caplog) -> None:
    caplog.set_level(NOTE, "faceloom")
    wait(3599)
    assert set(caplog.messages) == {
        "waiting to start the ranks: they need 8 GPU, but the cluster has 8, and other jobs are using 6 of them"
    }
    assert 6 < len(caplog.messages) < 12


def test_without_room_for_an_hour_the_run_ends_with_the_reason(wait: Callable[[float], None]) -> None:
    with pytest.raises(UserError, match=r"within 3600 s \(parallel\.wait_s\): they need 8 GPU, .* 6 of them.*--resume"):
        wait(3601)


def test_a_free_cluster_is_not_waited_for(wait: Callable[[float], None], caplog) -> None:
    caplog.set_level(NOTE, "faceloom")
    wait(0)
    assert not caplog.messages
