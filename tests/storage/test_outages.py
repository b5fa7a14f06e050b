"""A run waits for a storage that is away, tells that from a bad object, and never writes over a second driver."""

import json
import os
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import asdict
from itertools import count
from types import SimpleNamespace

import pytest
import s3fs.core
from s3fs import S3FileSystem

from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.lengths import LengthReader
from faceloom.errors import UserError
from faceloom.host.messages.wait_reasons import list_wait_reasons, set_wait_reason
from faceloom.runtime.jobs.lease import Lease, check_held_leases
from faceloom.runtime.jobs.lease_file import read_holder
from faceloom.storage import board as _board
from faceloom.storage import guard as _guard
from faceloom.storage import outage as _outage
from faceloom.storage import runs as _runs
from faceloom.storage import transfers
from faceloom.storage.location import location
from faceloom.storage.outage import OutageError, OutageTimer
from faceloom.storage.runs import run_as_driver
from faceloom.storage.transfers import StorageConfig, attempts, download, read_bytes, write_bytes
from faceloom.video.files.length import read_local_duration_s
from tests import s3 as faults
from tests import videos
from tests.runtime.other_drivers import elsewhere
from tests.s3 import BUCKET, PREFIX
from tests.waiting import reserved_port, wait_for

AWAY = faults.error("503 Service Unavailable", "ServiceUnavailable")
EXPIRED = faults.error("400 Bad Request", "ExpiredToken")
DENIED = faults.error("403 Forbidden", "AccessDenied")
OTHER = json.dumps(asdict(elsewhere())).encode()


@pytest.fixture
def root(s3, monkeypatch):
    """A folder with the files a and b. Nothing sleeps between tries."""
    monkeypatch.setattr(transfers, "time", SimpleNamespace(sleep=lambda _: None))
    monkeypatch.setattr(_outage, "_LONGEST_PAUSE_S", 0.01)
    monkeypatch.setattr(_guard, "_RELOAD_EVERY_S", 0)
    monkeypatch.setattr(_guard, "_last_downloads", {})
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0)
    monkeypatch.setattr("faceloom.runtime.jobs.lease.held_leases", [])
    monkeypatch.setattr(S3FileSystem, "retries", 1)
    folder = location(f"s3://{BUCKET}/{PREFIX}")
    monkeypatch.setattr(s3fs.core, "CUSTOM_ERROR_HANDLER", lambda _: False)
    client = s3.client()
    for name in "ab":
        client.put_object(Bucket=BUCKET, Key=f"{PREFIX}/{name}", Body=name.encode())
    with attempts(StorageConfig(tries=2)):
        yield folder


@contextmanager
def running(root, wait_s=60):
    with run_as_driver(wait_s) as driver:
        read_bytes(root / "b")
        yield driver


@contextmanager
def outage(s3, fault, then=lambda: None):
    """All requests fail until the run has said twice what it waits for. ``then`` is called before it tries again."""
    said, note = [], OutageTimer.record_failure

    def noting(self, error):
        pause_s = note(self, error)
        said.extend(list_wait_reasons())
        if len(said) == 2:
            away.close()
            then()
        return pause_s

    with ExitStack() as away, pytest.MonkeyPatch.context() as patch:
        patch.setattr(OutageTimer, "record_failure", noting)
        away.enter_context(s3.fault("", fault))
        yield said
    assert said
    assert not list_wait_reasons()


@pytest.mark.parametrize("fault", [AWAY, EXPIRED])
def test_every_way_to_ask_waits_and_gets_the_true_answer(s3, root, fault):
    with running(root), (root / "a").open("rb") as opened, ThreadPoolExecutor(1) as thread:
        for ask, answer in [
            (lambda: read_bytes(root / "a"), b"a"),
            (opened.read, b"a"),
            (lambda: thread.submit((root / "a").read_bytes).result(), b"a"),
            ((root / "a").is_file, True),
            ((root / "c").exists, False),
            (root.is_dir, True),
            (lambda: sorted(path.name for path in root.glob("*")), ["a", "b"]),
            (lambda: len(list(transfers.walk_remote_files(root))), 2),
            (lambda: write_bytes(root / "c", b"c"), None),
        ]:
            with outage(s3, fault) as said:
                assert ask() == answer
            assert ("renew the credentials" in said[0]) == (fault is EXPIRED)
    assert s3.objects(f"{PREFIX}/")["c"] == b"c"


def test_slow_tries_are_not_repeated_before_the_pause(s3, root, monkeypatch):
    monkeypatch.setattr(transfers, "monotonic", count(0, 90).__next__)
    with running(root), attempts(StorageConfig()) as made, outage(s3, AWAY):
        assert (read_bytes(root / "a"), made.retries) == (b"a", 0)


def test_the_end_of_the_wait_passes_every_handler(s3, root):
    with (
        pytest.raises(UserError, match=rf"storage\.wait_s.*{re.escape(PREFIX)}/a"),
        running(root, wait_s=0.1),
        s3.fault("", faults.hang_up),
        suppress(Exception),
    ):
        read_bytes(root / "a")
    assert not list_wait_reasons()


def test_ctrl_c_also_ends_the_wait_of_other_threads(s3, root):
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    with suppress(KeyboardInterrupt), running(root), s3.fault("", AWAY), ThreadPoolExecutor(1) as thread:
        read = thread.submit(read_bytes, root / "a")
        wait_for(list_wait_reasons)
        os.kill(os.getpid(), signal.SIGINT)
        read.result()
    assert signal.signal(signal.SIGINT, before) is signal.default_int_handler
    assert isinstance(read.exception(), KeyboardInterrupt)


@pytest.mark.parametrize(
    ("fault", "advice"),
    [
        (faults.error("500 Internal Server Error", "InternalError"), "InternalError"),
        (faults.error("403 Forbidden", "InvalidObjectState"), "Glacier; restore it"),
        (DENIED, "lack permissions"),
        (faults.error("404 Not Found", "NoSuchKey"), "No such file"),
    ],
)
def test_one_bad_object_is_no_outage(s3, root, tmp_path, fault, advice):
    with running(root, wait_s=0), s3.fault(re.escape(f"{PREFIX}/a"), fault):
        download(root / "b", tmp_path / "b")
        with pytest.raises(OSError, match=advice):
            download(root / "a", tmp_path / "a")


def test_a_revoked_session_is_an_outage(s3, root, tmp_path):
    with running(root):
        download(root / "b", tmp_path / "b")
        with outage(s3, DENIED):
            download(root / "a", tmp_path / "a")


def test_a_dead_web_host_is_no_outage(root):
    with running(root, wait_s=0), pytest.raises(OSError, match="unreachable"):
        read_bytes(location(f"http://127.0.0.1:{reserved_port()}/a"))


@pytest.mark.parametrize(("fault", "advice"), [(AWAY, "check its address"), (EXPIRED, "ExpiredToken.*credentials")])
def test_nobody_waits_at_the_start_of_a_run_or_outside_one(s3, root, fault, advice):
    read_bytes(root / "a")
    with s3.fault("", fault):
        with pytest.raises(OSError, match=advice):
            read_bytes(root / "a")
        s3.lines.clear()
        with (
            pytest.raises(UserError, match=f"cannot write.*{advice}"),
            run_as_driver(5),
            Lease(root / "driver.json", "curate"),
        ):
            pass
    assert s3.lines == [f"GET /footage/{PREFIX}/driver.json"]


@pytest.mark.parametrize("source", ["file", "process"])
def test_renewed_credentials_are_found(s3, root, tmp_path, monkeypatch, source):
    def issue(key):
        if source == "file":
            faults.write_credentials(tmp_path / "credentials", key)
        (tmp_path / "issued").write_text(json.dumps({"Version": 1, "AccessKeyId": key, "SecretAccessKey": "secret"}))

    (tmp_path / "config").write_text(f"[default]\ncredential_process=cat {tmp_path}/issued\n" * (source == "process"))
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    issue("OLD")
    with running(root, wait_s=20), s3.fault("", faults.expired("OLD")), outage(s3, EXPIRED, lambda: issue("NEW")):
        assert (root / "a").is_file()


def test_an_outage_leaves_no_length_unknown(s3, root, tmp_path):
    video = videos.write(tmp_path / "a.mp4", [videos.numbered(number) for number in range(10)])
    write_bytes(root / "a.mp4", video.read_bytes())
    with running(root), closing(LengthReader(StorageConfig(tries=1), 60, 300)) as reader, outage(s3, EXPIRED):
        assert reader.lengths([Clip("", "", str(root / "a.mp4"))]) == [read_local_duration_s(str(video), 60)]


def test_a_reader_of_lengths_that_has_timed_out_in_an_outage_is_asked_again(s3, root):
    write_bytes(root / "a.mp4", b"video")
    reader = LengthReader(StorageConfig(tries=1), 60, 0)
    reader._remote.map = lambda asked, *_: (None if s3.faults else 7.0 for _ in asked)
    with running(root), outage(s3, EXPIRED):
        assert reader.lengths([Clip("", "", str(root / "a.mp4"))]) == [7.0]


def take_over(s3, has_ended):
    client = s3.client()
    client.put_object(Bucket=BUCKET, Key=f"{PREFIX}/driver.json", Body=OTHER)
    if has_ended:
        client.delete_object(Bucket=BUCKET, Key=f"{PREFIX}/driver.json")


def untouched(has_ended):
    return {"a": b"a", "b": b"b"} | ({} if has_ended else {"driver.json": OTHER})


def test_a_lease_is_taken_checked_and_released_across_outages(s3, root):
    with running(root), ExitStack() as held:
        with outage(s3, AWAY):
            lease = held.enter_context(Lease(root / "driver.json", "curate", renew_s=3600))
        lease._renewed -= 300
        with outage(s3, EXPIRED):
            check_held_leases()
        assert read_holder(lease.path).renewals == 1
        with outage(s3, AWAY):
            held.close()
    assert s3.objects(f"{PREFIX}/").keys() == {"a", "b"}


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_write_that_has_waited_does_not_overwrite_a_second_driver(s3, root, has_ended):
    def five_minutes_pass():
        lease._renewed -= 300
        take_over(s3, has_ended)

    with running(root):
        with (
            Lease(root / "driver.json", "curate", renew_s=3600) as lease,
            outage(s3, AWAY, five_minutes_pass),
            pytest.raises(UserError, match="taken over"),
        ):
            write_bytes(root / "a", b"late")
        with pytest.raises(UserError, match="taken over"):
            (root / "b").unlink()
    assert s3.objects(f"{PREFIX}/") == untouched(has_ended)


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_renewal_that_arrives_late_does_not_either(s3, root, has_ended):
    with Lease(root / "driver.json", "curate", renew_s=3600) as lease:
        lease._renewed -= 300
        with (
            s3.fault("^PUT", lambda *_: take_over(s3, has_ended), times=1),
            pytest.raises(UserError, match="taken over"),
        ):
            lease.check()
    assert s3.objects(f"{PREFIX}/") == untouched(has_ended)


def test_a_lease_is_renewed_without_conditional_writes_and_says_what_is_waited_for(s3, root):
    def refuse(request, start):
        if "HTTP_IF_MATCH" not in request.environ:
            return None
        return faults.error("501 Not Implemented", "NotImplemented")(request, start)

    with s3.fault("^PUT", refuse), Lease(root / "driver.json", "curate", renew_s=0.1) as lease, ExitStack() as stack:
        set_wait_reason("test", "waiting for 3 nodes")
        stack.callback(set_wait_reason, "test", None)
        wait_for(lambda: "waiting for 3 nodes" in read_holder(lease.path).waiting)


@pytest.fixture
def new_worker(monkeypatch):
    """In the block, this process is a new worker of the run that it drives. A dictionary stands in for Ray's store."""
    posts = {}
    monkeypatch.setattr(_board, "put_shared_value", lambda name, value: posts.update({name: json.dumps(value)}))
    monkeypatch.setattr(_board, "get_shared_value", lambda name: json.loads(posts.get(name, "null")))

    @contextmanager
    def work():
        if driver := _runs.find_driver():
            driver.publish_state()
        with monkeypatch.context() as patch:
            patch.setattr(_runs, "_drivers", [])
            patch.setattr(_runs, "_WORKER", _runs.WorkerRun())
            patch.setattr(_board, "is_ray_worker", lambda: True)
            yield

    return work


def test_a_worker_leaves_the_waiting_to_its_driver_if_it_has_one(s3, root, new_worker):
    with running(root), new_worker(), s3.fault("", EXPIRED), pytest.raises(OutageError) as met, suppress(Exception):
        (root / "a").is_file()
    assert str(met.value).startswith(f"reading footage/{PREFIX}/a: ExpiredToken")
    with new_worker(), s3.fault("", EXPIRED), pytest.raises(PermissionError):
        read_bytes(root / "a")


def test_a_key_that_has_never_worked_for_a_worker_ends_the_run(s3, root, new_worker):
    def meet_unknown_key():
        unknown = faults.error("403 Forbidden", "InvalidAccessKeyId")
        with new_worker(), s3.fault("", unknown), pytest.raises(OutageError) as met:
            read_bytes(root / "a")
        return met.value

    with running(root):
        with pytest.raises(UserError, match=r"no worker.*AWS_PROFILE"):
            OutageTimer().record_failure(meet_unknown_key())
        with new_worker():
            read_bytes(root / "a")
        waited = OutageTimer()
        assert waited.record_failure(meet_unknown_key()) > 0
        waited.end()


def test_refused_credentials_are_told_at_once_within_another_outage(caplog):
    outage = OutageTimer(600)
    for text in (
        "a: SlowDown",
        "b: SlowDown",
        f"a: expired{_outage.RENEW_CREDENTIALS_SUFFIX}",
        f"b: expired{_outage.RENEW_CREDENTIALS_SUFFIX}",
        "c: SlowDown",
    ):
        outage.record_failure(OutageError(text))
    outage.end()
    assert ["renew the credentials" in line for line in caplog.messages] == [False, True]


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_worker_between_two_tries_does_not_overwrite_a_second_driver(s3, root, new_worker, monkeypatch, has_ended):
    def five_minutes_pass(_):
        monkeypatch.setattr(_runs, "time", SimpleNamespace(time=lambda: time.time() + 300))
        take_over(s3, has_ended)

    monkeypatch.setattr(transfers, "time", SimpleNamespace(sleep=five_minutes_pass))
    monkeypatch.setattr(_runs, "time", SimpleNamespace(time=lambda: lease.holder.renewed_at))
    with running(root), Lease(root / "driver.json", "curate", renew_s=3600) as lease, new_worker():
        s3.lines.clear()
        write_bytes(root / "a", b"a")
        assert s3.lines == [f"PUT /footage/{PREFIX}/a"], "a fresh lease costs no request"
        with s3.fault("^PUT", AWAY, times=1), pytest.raises(OutageError, match="no longer belongs to this run"):
            write_bytes(root / "a", b"late")
    assert s3.objects(f"{PREFIX}/") == untouched(has_ended)
