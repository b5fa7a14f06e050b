"""Checkpoints behind a URL, whose ranks share no folder."""

import os
import signal
from pathlib import Path
from typing import Any

import pytest

import faceloom.training.checkpoints.store
from faceloom.errors import UserError
from faceloom.storage import transfers
from faceloom.storage.location import location
from faceloom.training.checkpoint_files import latest_checkpoint, read_checkpoint
from faceloom.training.checkpoints.store import Checkpoints
from faceloom.training.distributed.parallel import finish, start
from tests import s3 as faults
from tests.s3 import BUCKET, Endpoint
from tests.training.checkpoints.saved_state import ASYNCHRONOUS, SYNCHRONOUS, alone, loaded_value, tensors
from tests.training.distributed.tiny_training import PLAIN
from tests.training.processes import run_ranks, start_ranks

__all__ = ["alone"]  # a fixture

URL = f"s3://{BUCKET}/run/checkpoints"


@pytest.fixture(autouse=True)
def _own_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Copies of checkpoints lie in a folder of the test."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))


def steps(s3: Endpoint) -> set[str]:
    return {key.partition("/")[0] for key in s3.objects("run/checkpoints/")}


def saving_rank(dies: int | None) -> None:
    """Save step 10 and step 20; rank ``dies`` is killed after the files of the latter were uploaded."""
    world = start(PLAIN)
    checkpoints = Checkpoints(location(URL), ASYNCHRONOUS)
    checkpoints.save(10, tensors(10.0), {})
    checkpoints.wait()
    if world.rank == dies:
        faceloom.training.checkpoints.store.write_atomic = lambda *_: os.kill(os.getpid(), signal.SIGKILL)  # type: ignore
    checkpoints.save(20, tensors(20.0), {})
    checkpoints.close()
    finish()


def test_what_two_ranks_save_another_number_of_them_reads(s3: Endpoint, alone: None, tmp_path: Path) -> None:
    run_ranks(tmp_path / "ranks", 2, saving_rank, None)
    checkpoint = latest_checkpoint(location(URL))
    assert checkpoint is not None
    assert checkpoint.names("model") == {"a.weight", "b.bias"}
    assert {"__0_0.distcp", "__1_0.distcp", ".metadata"} == checkpoint.files.keys()
    assert loaded_value(Checkpoints(location(URL), ASYNCHRONOUS)) == 20.0


def test_a_checkpoint_whose_record_never_came_does_not_count_and_is_removed(
    s3: Endpoint, alone: None, tmp_path: Path
) -> None:
    ranks = start_ranks(tmp_path / "ranks", 2, saving_rank, 0)
    assert ranks.wait(60)[0] == -signal.SIGKILL, ranks.outputs()
    assert steps(s3) == {"step-00000010", "step-00000020"}
    assert loaded_value(Checkpoints(location(URL), ASYNCHRONOUS)) == 10.0
    assert steps(s3) == {"step-00000010"}


def test_the_newest_are_kept_and_nothing_stays_on_this_machine(s3: Endpoint, alone: None) -> None:
    scratch = transfers.current().scratch.folder
    before = {*scratch.iterdir()}
    checkpoints = Checkpoints(location(URL), SYNCHRONOUS)
    for step in (10, 20, 30):
        checkpoints.save(step, tensors(float(step)), {})
    assert steps(s3) == {"step-00000020", "step-00000030"}
    assert {*scratch.iterdir()} == before


def test_a_refused_upload_costs_one_checkpoint_and_no_training(s3: Endpoint, alone: None) -> None:
    checkpoints = Checkpoints(location(URL), SYNCHRONOUS)
    checkpoints.save(10, tensors(10.0), {})
    with s3.fault("PUT .*step-00000020", faults.error("403 Forbidden", "AccessDenied")):
        checkpoints.save(20, tensors(20.0), {})
        with pytest.raises(UserError, match=r"checkpoint of step 20 could not be written: .*AccessDenied"):
            checkpoints.close()
    assert loaded_value(checkpoints) == 10.0
    checkpoints.save(30, tensors(30.0), {})
    checkpoints.close()
    assert loaded_value(checkpoints) == 30.0


def test_a_storage_that_does_not_answer_is_not_taken_for_a_damaged_checkpoint(s3: Endpoint, alone: None) -> None:
    checkpoints = Checkpoints(location(URL), SYNCHRONOUS)
    for step in (10, 20):
        checkpoints.save(step, tensors(float(step)), {})
    with (
        s3.fault("GET .*step-00000020/checkpoint.json", faults.error("403 Forbidden", "AccessDenied")),
        pytest.raises(UserError, match="AccessDenied"),
    ):
        checkpoints.latest()
    assert loaded_value(checkpoints) == 20.0


def test_resuming_goes_back_for_a_wrong_checksum_but_not_for_an_outage_or_a_bad_copy(
    s3: Endpoint, alone: None, tmp_path: Path
) -> None:
    checkpoints = Checkpoints(location(URL), SYNCHRONOUS)
    for step in (10, 20):
        checkpoints.save(step, tensors(float(step)), {})
    key = "run/checkpoints/step-00000020/__0_0.distcp"
    whole = s3.objects(key)[""]
    with s3.fault(f"GET .*{key}", faults.error("403 Forbidden", "AccessDenied")), pytest.raises(UserError):
        checkpoints.find_resumable()
    assert loaded_value(checkpoints) == 20.0
    (copy,) = (path for path in tmp_path.rglob("*") if path.is_file() and path.read_bytes() == whole)
    copy.write_bytes(whole[::-1])
    assert checkpoints.find_resumable().step == 20
    s3.client().put_object(Bucket=BUCKET, Key=key, Body=whole[::-1])
    assert checkpoints.find_resumable().step == 10


def test_a_damaged_file_is_refused_and_read_again_once_it_is_restored(s3: Endpoint, alone: None) -> None:
    checkpoints = Checkpoints(location(URL), SYNCHRONOUS)
    checkpoints.save(10, tensors(10.0), {})
    key, client = "run/checkpoints/step-00000010/__0_0.distcp", s3.client()
    whole = s3.objects(key)[""]
    damaged = bytearray(whole)
    damaged[len(whole) // 2] ^= 1
    client.put_object(Bucket=BUCKET, Key=key, Body=bytes(damaged))
    with pytest.raises(UserError, match=rf"{key} is damaged.*with --resume"):
        loaded_value(checkpoints)
    client.put_object(Bucket=BUCKET, Key=key, Body=whole)
    assert loaded_value(checkpoints) == 10.0


@pytest.mark.parametrize("cut", [False, True])
def test_a_file_that_is_cut_short_or_missing_is_named(s3: Endpoint, alone: None, cut: bool) -> None:
    Checkpoints(location(URL), SYNCHRONOUS).save(10, tensors(10.0), {})
    place: Any = {"Bucket": BUCKET, "Key": "run/checkpoints/step-00000010/.metadata"}
    if cut:
        s3.client().put_object(**place, Body=b"half")
    else:
        s3.client().delete_object(**place)
    with pytest.raises(UserError, match=rf"\.metadata is {'truncated' if cut else 'missing'}, so .* not a complete"):
        read_checkpoint(location(URL) / "step-00000010")
