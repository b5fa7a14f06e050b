"""Going on from a checkpoint: past damaged ones, with other stages, or in a new run."""

import errno
import json
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch

from faceloom.errors import UserError
from faceloom.training import checkpoint_files as checkpoint
from faceloom.training.checkpoints import store
from faceloom.training.job import Job
from faceloom.training.trainer import train
from tests.training.datasets import add_latents, write_base
from tests.training.tiny_runs import CONFIG, MOTION, dataset, job, metrics, tensors

__all__ = ["dataset"]  # a fixture

FIRST = MOTION | {"steps": 2}
SECOND = FIRST | {"name": "second", "trainable": [r"transformer\.proj_out\."]}


def short(dataset: Path, out: Path, *stages: dict[str, Any], **changes: Any) -> Job:
    settings = {"batch": {"size": 1}, "checkpoint": {"every": 1, "keep": 10}, "stages": stages or [FIRST, SECOND]}
    return replace(job(dataset, out, resume=True, **settings | changes), held_out=None)


@pytest.fixture(scope="module")
def whole(dataset: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    out = tmp_path_factory.mktemp("whole")
    assert train(short(dataset, out))
    return out


@pytest.fixture
def run(whole: Path, tmp_path: Path) -> Path:
    return shutil.copytree(whole, tmp_path / "run")


def assert_same_end(run: Path, whole: Path) -> None:
    torch.testing.assert_close(tensors(run, 4), tensors(whole, 4), rtol=0, atol=0)


def test_checkpoints_with_wrong_checksums_are_skipped_and_written_again(dataset, run, whole, caplog) -> None:
    for file in run.glob("checkpoints/step-*[234]/*.distcp"):
        file.write_bytes(file.read_bytes()[::-1])
    assert train(short(dataset, run))
    assert caplog.text.count("its checksum does not match") == 3
    assert_same_end(run, whole)
    assert metrics(run) == metrics(whole)


def test_a_run_whose_checkpoints_are_all_damaged_does_not_start_again(dataset, run, whole) -> None:
    for file in run.glob("checkpoints/*/*.distcp"):
        file.write_bytes(b"")
    with pytest.raises(UserError, match=r"every checkpoint in .* is damaged"):
        train(short(dataset, run))
    assert metrics(run) == metrics(whole)


@pytest.mark.parametrize(
    ("module", "reader"), [(checkpoint, "read_bytes"), (store, "compute_crc32c")], ids=["read_bytes", "compute_crc32c"]
)
def test_a_disk_that_fails_is_not_taken_for_damage(dataset, run, monkeypatch, module, reader) -> None:
    read = getattr(module, reader)

    def fail(path: Path) -> Any:
        if path.parent.name == "step-00000004":
            raise OSError(errno.ESTALE, "Stale file handle")
        return read(path)

    monkeypatch.setattr(module, reader, fail)
    with pytest.raises(UserError, match="Stale file handle"):
        train(short(dataset, run))


def test_a_restart_keeps_the_last_checkpoint_of_each_stage(dataset, run) -> None:
    shutil.rmtree(run / "checkpoints" / "step-00000004")
    assert train(short(dataset, run, checkpoint={"every": 1, "keep": 2}))
    assert sorted(int(path.name[5:]) for path in run.glob("checkpoints/*")) == [2, 3, 4]


def test_an_extended_run_ends_like_one_that_was_long_from_the_start(dataset, whole, tmp_path, capfd) -> None:
    assert train(short(dataset, tmp_path, FIRST | {"steps": 1}))
    for _ in range(2):
        assert train(short(dataset, tmp_path))
    assert_same_end(tmp_path, whole)
    changed = ["stages: motion → motion, second", "stages.motion.steps: 1 → 2"]
    assert json.loads((tmp_path / "run.json").read_text())["changes"] == [{"step": 1, "changed": changed}]
    assert capfd.readouterr().out.count("changed for the remaining steps") == 1


def test_every_checkpoint_that_ended_a_stage_outlives_its_extensions(dataset, run, whole) -> None:
    """Checkpoints do not say that they ended a stage, so this also holds for those of earlier releases."""
    for steps in (4, 8):
        assert train(short(dataset, run, FIRST, SECOND | {"steps": steps}, checkpoint={"every": 1, "keep": 2}))
    assert sorted(int(path.name[5:]) for path in (run / "checkpoints").iterdir()) == [2, 4, 6, 9, 10]
    for path in (whole / "checkpoints/step-00000004").iterdir():
        assert (run / path.relative_to(whole)).read_bytes() == path.read_bytes()


def test_the_checkpoint_at_which_an_unfinished_stage_was_extended_is_not_kept(dataset, run) -> None:
    shutil.rmtree(run / "checkpoints/step-00000004")
    for steps in (4, 6):
        assert train(short(dataset, run, FIRST, SECOND | {"steps": steps}, checkpoint={"every": 1, "keep": 2}))
    assert sorted(int(path.name[5:]) for path in (run / "checkpoints").iterdir()) == [2, 6, 7, 8]


@pytest.mark.parametrize(
    ("stages", "line"),
    [
        ([FIRST | {"steps": 3}, SECOND], "stages.motion.steps: 2 → 3, but this stage has finished"),
        ([FIRST, SECOND | {"lr": 0.5}], "stages.second.lr: 0.001 → 0.5, but this stage has finished"),
        ([FIRST, SECOND | {"steps": 1}], "stages.second.steps: 2 → 1, but 2 are already done"),
        ([FIRST, SECOND | {"steps": 3, "trainable": ["face"]}], "stages.second.trainable: .*has already started"),
        ([FIRST], "stages: motion, second → motion, but the run has already started motion, second"),
    ],
)
def test_what_is_done_cannot_change_and_its_key_is_named(dataset, run, whole, stages, line) -> None:
    with pytest.raises(UserError, match=f":\n  {line}\nresume"):
        train(short(dataset, run, *stages))
    assert (run / "run.json").read_bytes() == (whole / "run.json").read_bytes()


@pytest.mark.parametrize("step", [2, 3])
def test_a_new_run_takes_over_optimizer_and_samples_from_a_checkpoint(dataset, run, whole, tmp_path, step) -> None:
    branch = replace(short(dataset, tmp_path / "branch"), start=run / "checkpoints" / f"step-{step:08d}")
    assert train(branch)
    assert_same_end(branch.out, whole)
    assert metrics(branch.out) == metrics(whole)[step:]
    shutil.rmtree(run)
    assert train(branch)


@pytest.mark.parametrize(("is_other", "consumed"), [(False, 5), (True, 2)])
def test_a_new_run_may_have_other_data_batches_and_rates(dataset, whole, tmp_path, is_other, consumed) -> None:
    if is_other:
        write_base(tmp_path / "other", [(True,)])
        dataset = add_latents(tmp_path / "other")
    branch = short(dataset, tmp_path / "branch", FIRST, SECOND | {"lr": 0.25}, batch={"size": 2, "micro": 2})
    assert train(replace(branch, start=whole / "checkpoints" / "step-00000003"))
    shutil.rmtree(branch.out / "checkpoints")  # as if killed before it saved
    assert train(branch)
    assert [(line["step"], line["lr"]) for line in metrics(branch.out)] == [(4, 0.25)]
    assert checkpoint.latest_checkpoint(branch.out / "checkpoints").facts["consumed"] == consumed


def test_a_start_that_does_not_fit_is_refused(dataset, run, tmp_path) -> None:
    out, last = tmp_path / "branch", run / "checkpoints" / "step-00000004"
    for refused, start, message in [
        (short(dataset, out, model=CONFIG["model"] | {"seed": 1}), last, "model.seed: 0 → 1"),
        (short(dataset, out), last, "raise stages.second.steps"),
        (short(dataset, out), run, "is not a checkpoint"),
        (short(dataset, run), last, "did not start from"),
    ]:
        with pytest.raises(UserError, match=message):
            train(replace(refused, start=start))
    assert not out.exists()
