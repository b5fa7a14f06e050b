"""What ``faceloom status`` tells of a run from the files of its dataset."""

import json
import re
import threading
import time
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest

from faceloom.curation.ledger import Decision, write_fragment
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.curation.status import status_of
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import Holder, lease_path
from faceloom.runtime.progress import OldestItem, Progress
from tests.conftest import Run
from tests.curation.datasets import record_of
from tests.waiting import wait_for


@pytest.fixture
def dataset(tmp_path: Path) -> Path:
    """Two of six clips are committed, in one of three blocks."""
    clips = [Clip("set", name, f"/{name}") for name in ("a.mp4", "b.mp4")]
    write_fragment(tmp_path, 0, [Decision(clips[0], Kept()), Decision(clips[1], Rejected("motion", 0.2, 1.0))], "run")
    record_of(6, blocks=3, complete=False).save(tmp_path)
    return tmp_path


def at(**changes: Any) -> dict[str, Any]:
    """What a driver that has decided four clips tells."""
    progress = Progress(clips=6, decided=4, blocks_open=2, oldest=OldestItem("c.mp4", "3f2a", "face", 75.0))
    for now in range(11):
        progress.pace.note(2 + now // 5, float(now))
    for name, value in changes.items():
        setattr(progress, name, value)
    return json.loads(json.dumps(progress.state()))


def leave(dataset: Path, holder: Holder) -> None:
    new = dataset / "new"
    new.write_text(json.dumps(asdict(holder)))
    new.replace(lease_path(dataset))


def test_without_a_driver_it_tells_what_is_committed_and_how_to_go_on(dataset: Path) -> None:
    first, job, blocks = status_of(dataset).lines()
    assert first.endswith("2 of 6 videos processed, 1 sample; stopped")
    assert job == "build or curate: stopped; run the same command to resume it"
    assert blocks == "blocks of videos: 1 of 3 saved"


def test_a_driver_at_work_is_told_with_its_pace_its_oldest_clip_and_its_blocks(dataset: Path) -> None:
    with Lease(lease_path(dataset), "curate", renew_s=0.05) as lease:
        lease.set_state(at())
        wait_for(lambda: "c.mp4" in lease_path(dataset).read_text())
        status = status_of(dataset)
    lines = "\n".join(status.lines())
    assert "1 sample; running" in lines
    assert "running: faceloom curate on" in lines
    assert "last seen 0 s ago" in lines
    assert "4 of 6 videos processed, including those not saved yet" in lines
    assert "12 videos/min, 10 s left" in lines
    assert "slowest: c.mp4, 1.2 min so far" in lines
    assert "0 blocks of videos saved by this run, 2 in progress" in lines
    told = status.as_json()
    assert told["blocks"] == {"all": 3, "committed": 1}
    (driver,) = told["drivers"]
    assert (driver["at_work"], driver["state"]["oldest"]["clip_id"]) == (True, "3f2a")


def test_how_long_a_driver_has_run_is_told_by_its_own_clock(dataset: Path) -> None:
    ahead = time.time() + 3600
    leave(dataset, replace(Holder.this_process("curate"), taken_at=ahead, renewed_at=ahead + 120))
    assert "(2 min), last seen 0 s ago" in "\n".join(status_of(dataset).lines())


def test_a_killed_driver_is_gone_at_once_on_its_machine_and_was_last_seen_at(dataset: Path) -> None:
    leave(dataset, replace(Holder.this_process("curate"), started=1, renewed_at=time.time() - 185, state=at()))
    status = status_of(dataset)
    lines = status.lines()
    assert lines[0].endswith("; stopped")
    assert lines[3].startswith("its driver is no longer running: faceloom curate on ")
    assert lines[3].endswith("last seen 3.1 min ago; run the same command again to resume")
    assert "left" not in "\n".join(lines), "nothing is under way any more"
    assert status.as_json()["drivers"][0]["at_work"] is False


def test_a_driver_on_another_machine_is_gone_when_it_is_not_heard_of(
    dataset: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("faceloom.runtime.jobs.lease_file.RENEW_S", 0.1)
    leave(dataset, replace(Holder.this_process("curate"), machine="another", renewed_at=time.time() - 9))
    assert status_of(dataset).as_json()["drivers"][0]["at_work"] is False


def test_a_driver_on_a_machine_whose_clock_is_an_hour_off_is_at_work_when_it_is_heard_of(
    dataset: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("faceloom.runtime.jobs.lease_file.RENEW_S", 1.0)
    other = replace(Holder.this_process("curate"), machine="another", renewed_at=time.time() - 3600)
    leave(dataset, other)
    renewal = threading.Timer(0.3, leave, (dataset, replace(other, renewals=1)))
    renewal.start()
    try:
        assert status_of(dataset).as_json()["drivers"][0]["at_work"] is True
    finally:
        renewal.join()


@pytest.mark.parametrize("state", [{"decided": 4}, at() | {"oldest": "c.mp4"}, {}])
def test_of_a_driver_of_another_version_it_tells_only_that_it_is_there(dataset: Path, state: dict[str, Any]) -> None:
    leave(dataset, replace(Holder.this_process("curate"), state=state))
    lines = status_of(dataset).lines()
    assert lines[3].startswith("running: faceloom curate on ")
    assert len(lines) == 4


@pytest.mark.parametrize("text", ['{"pid": "../../etc"}', "[]", "null", "\0", json.dumps({"pid": 10**40})])
def test_a_lease_that_is_none_is_passed_over(dataset: Path, text: str) -> None:
    lease_path(dataset).write_text(text)
    assert status_of(dataset).drivers == ()


def test_the_command_shows_it_and_the_outcomes(dataset: Path, run: Run) -> None:
    leave(dataset, replace(Holder.this_process("curate"), started=1, host="[bold]node", state=at()))
    _, shown, _ = run("status", dataset)
    assert "its driver is no longer running: faceloom curate on [bold]node" in shown
    assert "motion" in shown


def test_a_program_gets_every_clip_when_it_asks_for_them(dataset: Path, run: Run) -> None:
    assert "every_clip" not in json.loads(run("status", dataset, "--json")[1])
    rows = json.loads(run("status", dataset, "--clips", "--json")[1])["every_clip"]
    assert [(row["source_key"], row["outcome"], row["rule"], row["value"]) for row in rows] == [
        ("a.mp4", "kept", None, None),
        ("b.mp4", "rejected", "motion", 0.2),
    ]


def test_photos_are_not_counted_as_rejected_clips(dataset: Path, run: Run) -> None:
    rules = {"c.jpg": "photo", "d.png": "no_face"}
    photos = [Decision(Clip("set", name, f"/{name}"), Rejected(rule, 1.0, 0.0)) for name, rule in rules.items()]
    write_fragment(dataset, 1, photos, "run")
    told = status_of(dataset).as_json()
    assert [each["because"] for each in told["outcomes"]] == ["", "motion"]
    assert (told["decided"], sum(each["photos"] for each in told["photos"])) == (4, 2)
    shown = run("status", dataset, "--clips")[1]
    assert "4 of 6 videos and photos processed" in shown
    assert "photos: 1 rejected (no_face), 1 read for stills" in shown
    assert not re.search(r"rejected\W+photo", shown)


def test_it_tells_what_the_export_of_a_build_waits_for(tmp_path: Path) -> None:
    for name in ("dataset", "export"):
        (tmp_path / name).mkdir()
    record_of(6, blocks=3, complete=False).save(tmp_path / "dataset")
    leave(tmp_path / "export", replace(Holder.this_process("export"), waiting=("waiting for 3 nodes",)))
    assert status_of(tmp_path).lines()[-1] == "  waiting for 3 nodes"


def test_the_segments_of_a_long_video_count_as_one_video(tmp_path: Path, run: Run) -> None:
    segments = [Clip("set", "long.mp4", "/long.mp4", t0_s=t0_s, t1_s=t0_s + 60) for t0_s in (0, 60, 120)]
    decisions = [Decision(clip, Rejected("motion", 0.2, 1.0)) for clip in [*segments, Clip("set", "b.mp4", "/b.mp4")]]
    record_of(4, blocks=2, complete=False).save(tmp_path)
    write_fragment(tmp_path, 0, decisions[:2], "run")
    assert ": 1 video processed or begun, 0 samples" in status_of(tmp_path).lines()[0]

    write_fragment(tmp_path, 1, decisions[2:], "run")
    shown = run("status", tmp_path)[1]
    assert "2 of 2 videos processed" in shown
    assert "videos or segments" in shown
