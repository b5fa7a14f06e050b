"""What ``--resume`` does with damaged checkpoints."""

import errno
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch

from faceloom.errors import UserError
from faceloom.training import checkpoint
from faceloom.training.job import Job
from faceloom.training.run import train
from tests.training.test_run import MOTION, dataset, job, metrics, tensors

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


@pytest.mark.parametrize("reader", ["read_bytes", "_crc32c"])
def test_a_disk_that_fails_is_not_taken_for_damage(dataset, run, monkeypatch, reader) -> None:
    read = getattr(checkpoint, reader)

    def fail(path: Path) -> Any:
        if path.parent.name == "step-00000004":
            raise OSError(errno.ESTALE, "Stale file handle")
        return read(path)

    monkeypatch.setattr(checkpoint, reader, fail)
    with pytest.raises(UserError, match="Stale file handle"):
        train(short(dataset, run))
