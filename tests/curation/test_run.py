"""What the run makes of decisions before it writes them."""

from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import numpy as np
import pytest

from faceloom.curation.execution.block_writer import list_signatures
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Failed, Kept, Rejected
from faceloom.curation.run import Runner, _drop_duplicate_windows
from faceloom.runtime.failures import Loss
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.runtime.jobs.supervision import Watch
from faceloom.runtime.progress import OldestItem, Progress, describe, read_state
from faceloom.shards.side_tables.signatures import Signature
from tests.curation.datasets import record_of
from tests.lean import lean

LONG, LONGER = (Clip("set", "a.mp4", "/a.mp4", 0.0, t1_s) for t1_s in (20.0, 30.0))
WINDOW = replace(LONG, t0_s=4.0, t1_s=8.083333)


def test_a_window_that_two_overlapping_spans_gave_is_written_once_with_its_sample() -> None:
    decisions = [
        Decision(LONG, Kept()),
        Decision(WINDOW, Kept(), of_clip=LONG.clip_id, window=1),
        Decision(LONGER, Rejected("motion", 0.5, 1.0)),
        Decision(LONGER, Kept()),
        Decision(WINDOW, Kept(), of_clip=LONGER.clip_id, window=1),
        Decision(replace(WINDOW, t0_s=9.0), Kept(), of_clip=LONGER.clip_id, window=2),
    ]
    samples: Any = ["a", "a1", "b", "b1", "b2"]
    chosen, kept = _drop_duplicate_windows(decisions, samples)
    assert chosen == [*decisions[:4], decisions[5]]
    assert kept == ["a", "a1", "b", "b2"]


def test_a_window_that_is_a_clip_of_the_manifest_gives_way_to_it() -> None:
    decisions = [
        Decision(LONG, Kept()),
        Decision(WINDOW, Kept(), of_clip=LONG.clip_id, window=1),
        Decision(WINDOW, Kept()),
    ]
    samples: Any = ["a", "a1", "own"]
    assert _drop_duplicate_windows(decisions, samples) == ([decisions[0], decisions[2]], ["a", "own"])


@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        (
            "WorkerDied",
            "was lost twice on this video, the last time because its process died; if its node ran out of memory",
        ),
        (
            "DeadlineExceeded",
            "was lost twice on this video, the last time because it exceeded its time limit; raise run.flow.deadline_s",
        ),
        (
            "MemoryLimitError",
            "was lost twice on this video, the last time because it exceeded its memory limit; raise run.flow.memory_mib",
        ),
        ("OSError", "was lost twice on this video, the last time because of OSError; fix the problem on the machine"),
    ],
)
def test_a_window_that_is_given_up_has_failed_with_cause_and_remedy_and_keeps_what_was_measured(
    error: str, remedy: str
) -> None:
    known = Decision(WINDOW, Kept(), {"yaw_p95_deg": 3.0}, of_clip=LONG.clip_id, window=1)
    runner: Any = object.__new__(Runner)

    given_up = runner.given_up(LONG, known, Loss("flow", 2, error))

    assert isinstance(given_up.outcome, Failed)
    assert (given_up.outcome.stage, given_up.outcome.error) == ("flow", error)
    assert given_up.outcome.message.startswith(f"/a.mp4: the flow worker {remedy}")
    assert replace(given_up, outcome=Kept()) == known


@pytest.mark.parametrize(
    ("error", "level", "traced"), [("TruncatedVideoError", "WARNING", False), ("ValueError", "WARNING", True)]
)
def test_a_failure_is_a_line_with_the_clips_id_and_with_its_place_unless_the_file_is_to_blame(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, error: str, level: str, traced: bool
) -> None:
    caplog.set_level("INFO", "faceloom")
    runner = Runner.__new__(Runner)  # its plan plays no part in this
    runner.progress, runner.undecided_s = Progress(clips=2), {}
    runner.watch = Watch("curate", lease_path(tmp_path), tmp_path, lambda _: None)
    runner.decided(LONG, Decision(LONG, Failed("census", error, "/a.mp4: broken"), traceback="Traceback …"))
    runner.decided(LONG, Decision(LONG, Rejected("motion", 0.5, 1.0)))

    line: Any
    (line,) = caplog.records
    assert line.levelname == level
    assert line.getMessage() == f"a.mp4 failed in census: {error}: /a.mp4: broken"
    assert (line.clip_id, line.clip, line.stage, line.cause) == (LONG.clip_id, "a.mp4", "census", error)
    assert line.traceback == ("Traceback …" if traced else None)


def test_sources_that_were_fetched_again_are_counted() -> None:
    runner: Any = object.__new__(Runner)
    runner.progress, runner.watch, runner.undecided_s = Progress(clips=2), Mock(), {}

    for retries in (2, 0, 1):
        runner.decided(LONG, Decision(LONG, Kept(), retries=retries))

    assert runner.progress.retries == {"fetch": 3}


def test_a_clip_has_one_signature_if_any_of_its_windows_has_a_sample() -> None:
    signature = Signature(np.ones(8, np.uint64), np.zeros((24, 9), np.int8))
    failed = Failed("flow", "ValueError", "no flow")
    decisions = [
        Decision(LONG, failed, signature=signature),
        Decision(WINDOW, Kept(), of_clip=LONG.clip_id, window=1, signature=signature),
        Decision(LONGER, failed, signature=signature),
    ]
    assert list_signatures(decisions) == {LONG.clip_id: signature}


@pytest.mark.parametrize(("model", "name"), [("none", "token"), ("raft-small", "flow")])
def test_progress_speaks_of_flow_only_if_there_is_some(tmp_path: Path, model: str, name: str) -> None:
    plan = Mock(out=tmp_path, record=record_of(2), done=frozenset())
    plan.config.flow.model = model
    progress = Runner(plan, Mock(), Mock()).progress
    progress.in_work, progress.oldest = {"flow": 2}, OldestItem("a.mp4", "id", "flow", 3.0)
    state = read_state(progress.state())
    assert state is not None
    assert describe(state) == [f"2 in progress in the {name} stage, slowest: a.mp4, 3 s so far"]
    assert state["in_work"] == {"flow": 2}


@pytest.mark.parametrize("error", [None, OSError("no space")])
def test_the_driver_writes_an_only_block_and_leaves_an_error_to_a_task(monkeypatch, error) -> None:
    runner: Any = object.__new__(Runner)
    runner._writes_here, runner.watch, runner._attempted, runner._captioning = True, Mock(), set(), None
    runner.output = "root", lean(), "run", None, None
    monkeypatch.setattr("faceloom.runtime.executor.put", lambda value: value)
    monkeypatch.setattr("faceloom.curation.run.write_block_files", Mock(side_effect=error, return_value="here"))
    monkeypatch.setattr("faceloom.curation.run.write_block", Mock(remote=lambda *given: {"fresh": given[-2]}))

    written = runner.write(0, [Decision(LONG, Rejected("motion", 0.5, 1.0))], [])

    assert written == ({"fresh": False} if error else "here")
