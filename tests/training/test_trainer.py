"""A run as all its ranks take it: the same on any number of them, whatever interrupts it; what is refused beforehand."""

import functools
import io
import os
import shutil
from contextlib import redirect_stdout
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from faceloom.errors import UserError
from faceloom.shards.plan import Plan
from faceloom.storage.location import location
from faceloom.training.batches.prepared import Preparer
from faceloom.training.job import Job
from faceloom.training.stage import Stage
from faceloom.training.trainer import train
from tests.s3 import BUCKET, Endpoint
from tests.shards.decided import decide, undo
from tests.training import tiny_runs
from tests.training.datasets import add_latents, clip, sample_of, write_base
from tests.training.processes import run_ranks
from tests.training.tiny_runs import (
    CONFIG,
    JOINT,
    MOTION,
    assert_same_bits,
    assert_same_training,
    job,
    metrics,
    names,
    run,
    stopped_step,
)

dataset = tiny_runs.dataset

INTERRUPTED = (2, 7)
"""After these steps a run is told to stop: once in each stage."""


# --- any number of ranks, any interruption


@pytest.fixture(scope="module")
def alone(dataset: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The run of one process that has the global batch at once, by DDP alone."""
    folder = tmp_path_factory.mktemp("alone")
    stages = [MOTION, {**JOINT, "strategy": "ddp"}]
    at_once = job(dataset, folder / "run", stages=stages, batch={"size": 4, "micro": 4})
    assert run(folder / "ranks", 1, [at_once]) == [True]
    return folder / "run"


@pytest.fixture(scope="module")
def pair(dataset: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Runs of two ranks: ``whole``, and ``halted`` at each of INTERRUPTED and gone on with; ``copy`` is what halted last."""
    folder = tmp_path_factory.mktemp("pair")
    whole, halted = job(dataset, folder / "whole"), job(dataset, folder / "halted")
    again = job(dataset, folder / "halted", resume=True)
    jobs = [whole, halted, again]
    assert run(folder / "ranks", 2, jobs, [None, *INTERRUPTED]) == [True, False, False]
    shutil.copytree(folder / "halted", folder / "copy")
    assert run(folder / "ranks", 2, [again]) == [True]
    return folder


def test_two_ranks_train_as_one_process_does(pair: Path, alone: Path) -> None:
    assert_same_training(pair / "whole", alone)


@pytest.mark.slow
def test_four_ranks_train_as_one_process_does(dataset: Path, alone: Path, tmp_path: Path) -> None:
    assert run(tmp_path / "ranks", 4, [job(dataset, tmp_path / "run")]) == [True]
    assert_same_training(tmp_path / "run", alone)


def test_a_run_that_was_stopped_in_each_stage_ends_with_the_bits_of_one_that_was_not(pair: Path) -> None:
    assert_same_bits(pair / "halted", pair / "whole")


def test_a_run_that_was_stopped_goes_on_with_another_number_of_ranks(pair: Path, alone: Path, dataset: Path) -> None:
    more = job(dataset, pair / "copy", resume=True, batch={"size": 4, "micro": 2})
    assert run(pair / "copy-ranks", 1, [more]) == [True]
    assert_same_training(pair / "copy", alone)


def test_a_run_keeps_the_samples_that_it_began_with_whatever_is_decided_later(
    dataset: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    root, seen = shutil.copytree(dataset, tmp_path / "dataset"), list[str]()
    first, prepare, take_step = decide(root, "drop", "0.mp4"), Preparer.__call__, Stage.step
    monkeypatch.setattr(Preparer, "__call__", lambda *given: seen.extend(given[1]["__key__"]) or prepare(*given))
    shown = CONFIG["validation"] | {"samples": 4}
    begun = job(root, tmp_path / "run", resume=True, stages=[MOTION | {"steps": 2}], validation=shown)
    with monkeypatch.context() as patch:
        patch.setattr(Stage, "step", functools.partialmethod(stopped_step, take_step, 0, 0))
        assert not train(begun)
    assert set(seen) == {clip(number).clip_id for number in (1, 2, 3)}
    seen.clear()
    undo(root, first)
    decide(root, "drop", "1.mp4")
    assert train(begun)
    assert set(seen) == {clip(number).clip_id for number in (1, 2, 3)}
    assert "still uses 1 sample" in capfd.readouterr().out


def test_a_run_that_began_with_fixed_windows_keeps_them(
    dataset: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("faceloom.shards.plan.WINDOW_SHARDS", 1)
    begun = replace(job(dataset, tmp_path, resume=True, stages=[MOTION | {"steps": 2}]), held_out=None)
    with monkeypatch.context() as earlier:
        earlier.setattr("faceloom.training.batches.datasets.Plan", lambda shapes, seed, **_: Plan(shapes, seed))
        earlier.setattr(Stage, "step", functools.partialmethod(stopped_step, Stage.step, 0, 0))
        assert not train(begun)
    assert train(begun)  # it refuses a plan with another digest


def test_a_run_that_is_complete_is_left_as_it_is(pair: Path, dataset: Path, capfd: pytest.CaptureFixture[str]) -> None:
    before = metrics(pair / "whole")
    assert train(job(dataset, pair / "whole", resume=True))
    assert "nothing to do" in capfd.readouterr().out
    assert metrics(pair / "whole") == before


def test_data_and_a_run_behind_urls_give_the_bits_of_those_in_folders(
    pair: Path, dataset: Path, s3: Endpoint, tmp_path: Path
) -> None:
    url, out = location(s3.put_folder(dataset, "talks")), location(f"s3://{BUCKET}/run")
    shown = CONFIG["validation"] | {"videos": 1, "video_steps": 1}
    changes = {"data": CONFIG["data"] | {"cache": str(tmp_path / "cache")}, "validation": shown}
    s3.lines.clear()
    jobs = [job(url, out, resume=resume, **changes) for resume in (False, True)]
    assert run(tmp_path / "ranks", 2, jobs, [INTERRUPTED[0], None]) == [False, True]
    copy = s3.get_folder("run", tmp_path / "run")
    assert_same_bits(copy, pair / "whole")
    assert names(copy) == names(pair / "whole") | {"validation"}
    assert len([*copy.glob("validation/step-*/*.mp4")]) == 3 * 2
    assert not s3.count(r"HEAD .*\.tar")
    assert len([*(tmp_path / "cache").glob("*.ranges")]) == len([*dataset.rglob("*.tar")])


# --- what is refused, and leaves no folder behind


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        (
            {"batch": {"size": 5, "micro": 2}},
            r"batch\.size 5 is not a multiple of batch\.micro 2 × 1 ranks; set it to 4 or 6",
        ),
        ({"data": CONFIG["data"] | {"layer": "latents-other"}}, r"latents-other.*faceloom encode"),
        ({"data": CONFIG["data"] | {"shrink": 1}, "codec": {"codec": "vae"}}, r"codec pixels, but codec\.codec is vae"),
        ({"model": {"init": "no/such-model"}}, r"model\.init.*no/such-model"),
        # Of the last stage, which a run comes to after days.
        (
            {"stages": [MOTION, JOINT | {"trainable": [r"guider\."]}]},
            r"stage joint: trainable 'guider.*matches no parameter",
        ),
    ],
)
def test_what_does_not_fit_is_refused_before_anything_is_written(
    dataset: Path, tmp_path: Path, changes: dict[str, Any], message: str
) -> None:
    with pytest.raises(UserError, match=message):
        train(job(dataset, tmp_path / "run", **changes))
    assert not (tmp_path / "run").exists()


def test_a_dataset_to_validate_on_that_is_not_there_is_refused_before_anything_is_written(
    dataset: Path, tmp_path: Path
) -> None:
    with pytest.raises(UserError, match="no readable dataset at"):
        train(replace(job(dataset, tmp_path / "run"), held_out=tmp_path / "absent"))
    assert not (tmp_path / "run").exists()


def refusal(refused: Job) -> str:
    with pytest.raises(UserError) as error:
        train(refused)
    return str(error.value)


def test_all_ranks_refuse_a_batch_that_they_cannot_share(dataset: Path, tmp_path: Path) -> None:
    three = job(dataset, tmp_path / "run", batch={"size": 3, "micro": 1})
    messages = run_ranks(tmp_path / "ranks", 2, refusal, three)
    assert all("batch.size 3 is not a multiple of batch.micro 1 × 2 ranks" in message for message in messages)
    assert not (tmp_path / "run").exists()


def test_a_folder_that_holds_a_run_is_refused_unless_it_is_to_be_resumed(pair: Path, dataset: Path) -> None:
    with pytest.raises(UserError, match="already contains a run; continue it with --resume"):
        train(job(dataset, pair / "whole"))


def test_a_run_is_not_resumed_with_another_configuration(pair: Path, dataset: Path) -> None:
    before = (pair / "whole" / "run.json").read_bytes()
    with pytest.raises(UserError, match=r"a run with different settings; the differences are:\n  seed: 0 → 7\n"):
        train(job(dataset, pair / "whole", resume=True, seed=7))
    assert (pair / "whole" / "run.json").read_bytes() == before


def test_a_run_is_not_resumed_with_other_samples(pair: Path, tmp_path: Path) -> None:
    root = tmp_path / "other"
    write_base(root, [(True, False), (True, True)])
    with pytest.raises(UserError, match=r"a run with different settings; the differences are:\n  samples: \w+ → \w+\n"):
        train(job(add_latents(root), pair / "halted", resume=True))


def test_the_weight_by_landmarks_needs_no_flow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bare = {name: value for name, value in sample_of(0).items() if not name.startswith("flow")}
    monkeypatch.setattr("tests.training.datasets.sample_of", lambda _: bare)
    base = write_base(root := tmp_path / "data", [(True,)])
    base.model_copy(update={"config": base.config | {"flow": {"model": "none"}}}).save(root)
    assert train(
        job(add_latents(root), tmp_path / "run", stages=[MOTION | {"steps": 1}], weight={"variant": "landmarks"})
    )
    assert metrics(tmp_path / "run")[1]["weight/mean"] > 1


def train_as_a_node(each: Job) -> str:
    os.environ["LOCAL_RANK"] = "0"
    with redirect_stdout(io.StringIO()) as told:
        train(each)
    return told.getvalue()


def test_a_run_that_would_shard_across_nodes_says_how_to_avoid_it(dataset: Path, tmp_path: Path) -> None:
    sharded = job(dataset, tmp_path / "run", stages=[MOTION | {"steps": 1, "strategy": "fsdp"}])
    assert "--set parallel.replicas=2" in run_ranks(tmp_path / "ranks", 2, train_as_a_node, sharded)[0]
