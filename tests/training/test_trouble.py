"""Neither a full disk nor trouble in validation costs a trained step."""

import errno
import itertools
import os
import resource
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest
import torch
from rich.console import Console

from faceloom.errors import UserError
from faceloom.storage import transfers
from faceloom.storage.location import location
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from faceloom.takedown.takedown import reserved, take_down
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.checkpoints import disk_space
from faceloom.training.checkpoints.store import _CheckpointWriter
from faceloom.training.config import MetricsConfig
from faceloom.training.left_out import LeftOutSamples
from faceloom.training.rehearsal import make_rehearsal_job
from faceloom.training.reports.metrics import Metrics
from faceloom.training.run_folder import claim
from faceloom.training.trainer import train
from faceloom.training.validation import validator
from tests.s3 import BUCKET
from tests.shards import revised
from tests.training import interruptions
from tests.training.interruptions import before_steps, short_job, terminate
from tests.training.processes import run_ranks
from tests.training.reports import metric_files
from tests.training.tiny_runs import CONFIG, JOINT, MOTION, metrics, tensors
from tests.waiting import reserved_port

dataset = interruptions.dataset

FULL = OSError(errno.ENOSPC, "No space left on device")
growing = revised.root


def list_steps(run, name):
    return [line["step"] for line in metrics(run) if name in line]


@contextmanager
def waiting(events):
    """Waiting for room takes no time. ``events`` happen after so many seconds of it. Yields the clock."""

    def sleep(seconds):
        clock.now += seconds
        assert clock.now < 2000
        events.get(clock.now, lambda: None)()

    clock = SimpleNamespace(now=0, sleep=sleep, monotonic=lambda: clock.now)
    with patch.object(disk_space, "time", clock):
        yield clock


def with_free(nbytes, total=10**12):
    return patch.object(shutil, "disk_usage", return_value=SimpleNamespace(free=nbytes, total=total))


@contextmanager
def small_disk(folder: Path, size: str) -> Iterator[Path]:
    """A file system of ``size``; skips the test where it cannot be made."""
    folder.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", folder], capture_output=True).returncode:
        pytest.skip("only root can mount a small disk")
    try:
        yield folder
    finally:
        subprocess.run(["umount", folder], check=True)


# --- checkpoints


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")  # TensorBoard's writer
def test_a_run_waits_on_a_really_full_disk_and_ends_with_the_same_weights(dataset, tmp_path, caplog):
    def fill():
        with suppress(OSError):
            (disk / "filler").write_bytes(bytes(4 << 20))

    assert train(short_job(dataset, tmp_path / "plain", 4))
    changes = {"checkpoint": {"every": 1}, "metrics": {"every": 1, "tensorboard": True}}
    with small_disk(tmp_path / "disk", "4m") as disk:
        with before_steps({0: fill}), waiting({10: (disk / "filler").unlink}):
            assert train(short_job(dataset, disk / "run", 4, **changes))
        torch.testing.assert_close(tensors(disk / "run", 4), tensors(tmp_path / "plain", 4), rtol=0, atol=0)
        assert metrics(disk / "run") == metrics(tmp_path / "plain")
        assert not [*(disk / "run/checkpoints").glob(".*")]
    told = [line for line in caplog.messages if "the run has no checkpoint yet" in line]
    assert [(line.split()[4], "the run waits" in line) for line in told] == [("1", False), ("2", True), ("2", True)]


def test_a_signal_leaves_ten_minutes_to_make_room(dataset, tmp_path):
    assert train(short_job(dataset, tmp_path, 1))
    with (
        patch("faceloom.training.checkpoints.store.dcp_save", side_effect=FULL),
        waiting({1000: terminate}) as clock,
        pytest.raises(UserError, match=r"step 2 could not be .* are intact\. The unsaved steps are lost"),
    ):
        train(short_job(dataset, tmp_path))
    assert clock.now == 1600


def train_with_full_rank(run):
    """Rank 1 cannot write, and gets a signal while the ranks wait. Then it has room again."""
    full = patch.object(_CheckpointWriter, "write_data", side_effect=FULL)
    events = {}
    if os.environ["RANK"] == "1":
        full.start()
        events = {7: terminate, 20: full.stop}
    with waiting(events):
        return train(run)


def test_ranks_wait_for_the_one_without_room_and_stop_when_they_have_saved(dataset, tmp_path):
    run = short_job(dataset, tmp_path / "run", 5, checkpoint={"every": 1})
    assert run_ranks(tmp_path, 2, train_with_full_rank, run) == [False, False]
    assert latest_checkpoint(run.out / "checkpoints").step == list_steps(run.out, "loss")[-1] == 2


def test_the_room_that_a_run_asks_for_is_that_of_its_checkpoints(dataset, tmp_path, caplog):
    run = short_job(dataset, tmp_path / "plain", stages=[MOTION | {"steps": 1}, JOINT | {"steps": 1}])
    with with_free(0, total=0):  # a file system that does not tell
        assert train(run)
    first, second = (sum(each.nbytes for each in tensors(run.out, step).values() if each.ndim) for step in (1, 2))
    with with_free(0):
        assert train(run)  # it has nothing left to save
    with with_free(first - 1), pytest.raises(UserError, match="but the next checkpoint needs"):
        train(replace(run, out=tmp_path / "run"))
    for free, warns in ((first + second, False), (first + second - 1, True)):
        with with_free(free):
            assert train(replace(run, out=tmp_path / str(free)))
        assert ("checkpoints will need about" in caplog.text) == warns


def test_a_run_in_a_bucket_checks_its_scratch_folder_and_waits_for_it(dataset, s3, caplog):
    run = short_job(dataset, location(f"s3://{BUCKET}/run"), 1)
    with with_free(1000), pytest.raises(UserError, match=f"free in {transfers.current().scratch.folder}.*TMPDIR"):
        train(run)
    with pytest.MonkeyPatch.context() as full, waiting({3: full.undo}):
        full.setattr(_CheckpointWriter, "write_data", Mock(side_effect=FULL))
        assert train(run)
    assert "each rank writes to TMPDIR" in caplog.text
    assert latest_checkpoint(run.out / "checkpoints").step == 1


@pytest.mark.parametrize(
    "broken", [(_CheckpointWriter, "write_data"), (HeldOut, "prepared")], ids=["saving", "validating"]
)
def test_a_rehearsal_neither_waits_nor_passes(dataset, tmp_path, broken):
    with patch.object(*broken, side_effect=UserError("broken")), waiting({}), pytest.raises(UserError, match="broken"):
        train(make_rehearsal_job(short_job(dataset, tmp_path, held_out=dataset)))


def test_log_and_metrics_outlast_a_long_time_without_room(tmp_path):
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    config = CONFIG["metrics"]
    with (
        (tmp_path / "log").open("w") as log,
        Metrics(MetricsConfig(**config), tmp_path, rank=0, world=1, peak=None, console=Console(file=log)) as run,
    ):
        resource.setrlimit(resource.RLIMIT_FSIZE, (10, limits[1]))
        try:
            run.print_line("while the disk is full")
            for step in range(1000):
                run.log(step, metric_files.INTERVAL)
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        run.print_line("afterwards")
    assert list_steps(tmp_path, "loss") == [*range(1000)]
    assert [(tmp_path / "log").read_text().count(line) for line in ("disk is full", "afterwards")] == [1, 1]


# --- validation


def test_a_video_that_cannot_be_written_is_still_scored(dataset, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(validator, "make_panels", lambda *_: dict.fromkeys(["a", "b", "truth", "c"], "frames"))
    monkeypatch.setattr(validator, "write_panels", Mock(side_effect=FULL))
    monkeypatch.setattr("faceloom.training.validation.scores.score_video", lambda *_: {"face_share": 1})
    assert train(short_job(dataset, tmp_path, 1, dataset, validation=CONFIG["validation"] | {"videos": 1}))
    assert (tmp_path / "metrics.jsonl").read_text().count("self/face_share") == 2
    assert "step-00000001: [Errno 28] No space left" in caplog.text


def train_with_troubled_rank(runs, ports):
    """In the second run, rank 1 fails once to open the clips, once to read one between two passes, and to decode videos."""

    def fail_once(name, call):
        method, calls = getattr(HeldOut, name), itertools.count(1)
        setattr(HeldOut, name, lambda *given, **named: 1 / 0 if next(calls) == call else method(*given, **named))

    for run, port in zip(runs, ports, strict=True):
        os.environ["MASTER_PORT"] = str(port)
        validator.make_panels = lambda *_: dict.fromkeys("abcd", "frames")
        validator.write_panels = lambda *_: None
        if run.held_out and os.environ["RANK"] == "1":
            fail_once("__init__", 2)
            fail_once("prepared", 3)
            validator.make_panels = Mock(side_effect=torch.OutOfMemoryError("no memory"))
        with patch("faceloom.training.validation.scores.score_video", return_value={}):
            assert train(run)


@pytest.mark.parametrize("strategy", ["ddp", "fsdp"])
def test_one_ranks_trouble_in_validation_changes_no_weight(dataset, tmp_path, strategy):
    changes = {
        "stages": [JOINT | {"steps": 2, "strategy": strategy}],
        "validation": {"every": 1, "samples": 2, "timesteps": [100, 500], "videos": 2, "video_steps": 1},
    }
    plain = short_job(dataset, tmp_path / "plain", **changes)
    run = replace(plain, out=tmp_path / "run", held_out=dataset)
    run_ranks(tmp_path, 2, train_with_troubled_rank, [plain, run], [reserved_port(), reserved_port()], timeout_s=400)
    torch.testing.assert_close(tensors(run.out, 2), tensors(plain.out, 2), rtol=0, atol=0)
    assert (list_steps(run.out, "held_out"), list_steps(run.out, "uses_head")) == ([2], [1, 2])
    assert (tmp_path / "0.log").read_text().count("(rank 1): OutOfMemoryError") == 2


def test_a_run_goes_on_and_resumes_when_all_held_out_samples_are_taken_down(dataset, tmp_path, monkeypatch, caplog):
    def take_all():
        with reserved([held_out]):
            take_down(find([held_out], Request(sources=("0.mp4", "1.mp4"))), "asked")
        monkeypatch.setattr("faceloom.shards.reading.watch.time", lambda: time.time() + 60)

    held_out = shutil.copytree(dataset, tmp_path / "held-out")
    for steps in (1, 2):
        caplog.clear()
        with before_steps({0: take_all}):
            assert train(short_job(dataset, tmp_path / "run", steps, held_out))
        assert "were taken down" in caplog.text
    assert (list_steps(tmp_path / "run", "loss"), list_steps(tmp_path / "run", "held_out")) == ([1, 2], [0])

    # The held-out dataset is a copy, so its takedown also bars the training samples of a new run.
    with pytest.raises(UserError, match="nothing to train on but 2 samples that another dataset has taken down"):
        train(short_job(dataset, tmp_path / "new", 1, held_out))


def test_a_resumed_run_tells_of_added_and_of_replaced_samples(growing, tmp_path):
    run = short_job(growing, tmp_path / "run")
    claim(run.out, {"config": {}, "deciding": {}, **LeftOutSamples.from_job(run).to_record()}, True)
    revised.grow(growing)
    added, kept = LeftOutSamples.from_job(run).note.splitlines()
    assert "samples that were added" in added
    assert "still uses 2 samples" in kept
