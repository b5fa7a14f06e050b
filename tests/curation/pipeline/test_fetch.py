"""Sources behind URLs: fetched once, decoded here, named by their URL, gone afterwards."""

from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from s3fs import S3FileSystem

from faceloom.curation.blame import BAD_FILE_ERROR_NAMES
from faceloom.curation.clock import StepClock
from faceloom.curation.execution import workers
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline import fetch
from faceloom.curation.rules.outcome import Failed, Rejected
from faceloom.curation.selection.selection import WindowSelection
from faceloom.storage import transfers
from faceloom.storage.source_cache import SourceCache
from faceloom.video.playlists import sources
from tests import s3 as faults
from tests import videos
from tests.lean import lean
from tests.s3 import BUCKET, SECRET_KEY, Endpoint

REMOTE = Clip("set", "a.mp4", "s3://footage/in/a.mp4")
SLOW_DOWN = faults.error("503 Slow Down", "SlowDown")


@pytest.fixture
def stage(s3: Endpoint, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., FaceWork]:
    """A face stage without models, whose scratch is below ``tmp_path / "scratch"``; waits are not waited for."""
    monkeypatch.setattr(transfers, "time", SimpleNamespace(sleep=lambda _: None))
    monkeypatch.setattr(S3FileSystem, "retries", 1)
    (tmp_path / "scratch").mkdir()

    def make(**storage: Any) -> FaceWork:
        made = object.__new__(FaceWork)
        settings = {"scratch": str(tmp_path / "scratch"), "tries": 3, **storage}
        made._config = lean({"storage": settings})
        made._tools = None  # type: ignore[assignment]
        return made

    return make


def video_file(path: Path) -> Path:
    return videos.write(path, [videos.numbered(number) for number in range(10)])


def put(s3: Endpoint, data: bytes, key: str = "in/a.mp4") -> None:
    s3.client().put_object(Bucket=BUCKET, Key=key, Body=data)
    s3.lines.clear()


def fetched(s3: Endpoint) -> int:
    return s3.count("^GET /footage/in/")


def left_in(folder: Path) -> list[Path]:
    return [path for path in folder.rglob("*") if path.is_file()]


def rejecting(monkeypatch: pytest.MonkeyPatch, look: Callable[[Any], object] = lambda _: None) -> None:
    """The pipeline only shows its probe to ``look``, and rejects the clip."""

    class Pipeline:
        selection, decoder = WindowSelection(), None

        def __init__(self, *_: object) -> None: ...

        def select_windows(self, probed: Any, *_: object) -> WindowSelection:
            look(probed)
            return WindowSelection(rejected=Rejected("motion", 0.0, 1.0))

    monkeypatch.setattr(workers, "VideoPipeline", Pipeline)


def failure(decided: list[tuple[Decision, Any]]) -> Failed:
    ((decision, _),) = decided
    assert isinstance(decision.outcome, Failed)
    return decision.outcome


def test_a_source_is_fetched_once_for_its_size_and_its_decision_and_then_removed(
    s3: Endpoint, stage: Callable[..., FaceWork], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    video = video_file(tmp_path / "a.mp4")
    put(s3, video.read_bytes())
    read: list[bytes] = []

    def look(probed: Any) -> None:
        assert Path(probed.path).suffix == ".mp4"
        read.append(Path(probed.path).read_bytes())

    rejecting(monkeypatch, look)
    worker = stage()
    assert worker.allowance_s(REMOTE) > 0
    assert len(left_in(tmp_path / "scratch")) == 2, "the copy and its lock"
    ((decision, _),) = worker.decide(REMOTE)

    assert read == [video.read_bytes()]
    assert fetched(s3) == 1
    assert decision.wall_s["fetch"] > 0
    assert decision.retries == 0
    assert left_in(tmp_path / "scratch") == []


def test_an_error_names_the_url_and_not_the_copy(s3: Endpoint, stage: Callable[..., FaceWork], tmp_path: Path) -> None:
    put(s3, b"no video at all" * 100)
    ((decision, _),) = stage().decide(REMOTE)
    outcome = decision.outcome
    assert isinstance(outcome, Failed)
    assert (outcome.stage, outcome.error) == ("probe", "TruncatedVideoError")
    assert outcome.message.startswith(REMOTE.path)
    assert str(tmp_path) not in outcome.message
    assert str(tmp_path) not in str(decision.traceback)
    assert left_in(tmp_path / "scratch") == []


def test_an_empty_object_is_an_empty_file(s3: Endpoint, stage: Callable[..., FaceWork]) -> None:
    put(s3, b"")
    assert failure(stage().decide(REMOTE)).error == "EmptyFileError"


def test_a_missing_object_fails_as_a_missing_file_does(s3: Endpoint, stage: Callable[..., FaceWork]) -> None:
    outcome = failure(stage().decide(REMOTE))
    assert (outcome.stage, outcome.error) == ("fetch", "NotAFileError")
    assert outcome.message == f"{REMOTE.path} does not exist; restore the file or remove it from the manifest"


def test_a_source_larger_than_the_scratch_names_the_limit(s3: Endpoint, stage: Callable[..., FaceWork]) -> None:
    put(s3, bytes((1 << 20) + 1))
    outcome = failure(stage(source_mib=1).decide(REMOTE))
    assert (outcome.stage, outcome.error) == ("fetch", "TooLargeError")
    assert "storage.source_mib (1 MiB)" in outcome.message
    assert outcome.error in BAD_FILE_ERROR_NAMES, "it is the file's own fault"


def test_throttling_that_passes_is_counted_and_decides_nothing(
    s3: Endpoint, stage: Callable[..., FaceWork], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(s3, video_file(tmp_path / "a.mp4").read_bytes())

    rejecting(monkeypatch)
    with s3.fault("^GET /footage/in/", SLOW_DOWN, times=2):
        ((decision, _),) = stage().decide(REMOTE)
    assert decision.outcome == Rejected("motion", 0.0, 1.0)
    assert decision.retries == 2


def test_spent_tries_are_a_failure_of_the_fetch_that_is_not_the_file_s_and_not_tried_once_more(
    s3: Endpoint, stage: Callable[..., FaceWork]
) -> None:
    put(s3, b"x")
    worker = stage()
    with s3.fault("^GET /footage/in/", SLOW_DOWN):
        worker.allowance_s(REMOTE)
        ((decision, _),) = worker.decide(REMOTE)
    outcome = decision.outcome
    assert isinstance(outcome, Failed)
    assert (outcome.stage, outcome.error) == ("fetch", "FetchError")
    assert "SlowDown" in outcome.message
    assert outcome.error not in BAD_FILE_ERROR_NAMES, "twenty in a row end the run"
    assert fetched(s3) == 3
    assert decision.retries == 2


def test_refused_credentials_are_told_without_them(
    s3: Endpoint, stage: Callable[..., FaceWork], monkeypatch: pytest.MonkeyPatch
) -> None:
    put(s3, b"x")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "AKIAWRONGWRONGWRONG0")
    with s3.fault(".", faults.needs_key):
        ((decision, _),) = stage().decide(REMOTE)
    outcome = decision.outcome
    assert isinstance(outcome, Failed)
    assert outcome.error == "FetchError"
    assert "InvalidAccessKeyId" in outcome.message
    assert "AWS_PROFILE" in outcome.message
    for secret in (SECRET_KEY, "AKIAWRONGWRONGWRONG0"):
        assert secret not in outcome.message + str(decision.traceback)


def test_a_copy_is_removed_also_when_the_machine_is_at_fault(
    s3: Endpoint, stage: Callable[..., FaceWork], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(s3, video_file(tmp_path / "a.mp4").read_bytes())

    def look(_: Any) -> None:
        assert left_in(tmp_path / "scratch")
        raise MemoryError

    rejecting(monkeypatch, look)
    with pytest.raises(MemoryError):
        stage().decide(REMOTE)
    assert left_in(tmp_path / "scratch") == []


def test_a_local_source_is_read_where_it_lies(
    stage: Callable[..., FaceWork], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clip = Clip("set", "a.mp4", str(video_file(tmp_path / "a.mp4")))

    def look(probed: Any) -> None:
        assert probed.path == clip.path
        assert not list((tmp_path / "scratch").iterdir())

    rejecting(monkeypatch, look)
    ((decision, _),) = stage().decide(clip)
    assert decision.outcome == Rejected("motion", 0.0, 1.0)
    assert "fetch" not in decision.wall_s


def test_the_pieces_of_a_source_share_one_copy_and_one_probe(s3, stage, tmp_path, monkeypatch):
    put(s3, video_file(tmp_path / "a.mp4").read_bytes())
    probes = []

    rejecting(monkeypatch, probes.append)
    worker = stage()
    for segment in (replace(REMOTE, t1_s=0.2), replace(REMOTE, t0_s=0.2)):
        worker.allowance_s(segment)
        assert worker.decide(segment)[0][0].clip == segment
    assert fetched(s3) == 1
    assert probes[0] is probes[1] is not None
    worker.close()
    assert left_in(tmp_path / "scratch") == []


def test_another_worker_leaves_the_pieces_of_a_playlist_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def join(_: Path, target: Path, scratch: Path, __: int) -> None:
        (scratch / "piece").write_text("joined")
        with closing(SourceCache(str(tmp_path), "run")) as other:
            other.fetch("b.mp4", lambda path: path.write_text("b"))
        target.write_text((scratch / "piece").read_text())

    monkeypatch.setattr(sources, "join_playlist", join)
    monkeypatch.setattr(fetch, "_get_cache_name", lambda: "run")
    (playlist := tmp_path / "a.m3u8").touch()
    config = transfers.StorageConfig(scratch=str(tmp_path))
    with closing(fetch.LocalSource(Clip("set", "a.m3u8", str(playlist)), config)) as source:
        assert Path(source.path(StepClock())).read_text() == "joined"
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == [playlist]
