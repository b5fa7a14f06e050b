"""A review on storage that stops accepting writes: S3 that refuses them, a read-only disk and a full disk.

A decision that cannot be saved is reported as failed, leaves the log as it was, and is saved once the storage works.
"""

import errno
import json
import os
import secrets
import shutil
import subprocess
from contextlib import contextmanager, suppress

import pytest

from faceloom.shards.decisions.decisions import DECISIONS_NAME, read_decisions
from faceloom.shards.decisions.verdicts import read_verdicts
from faceloom.shards.format.inventory import INVENTORY_NAME
from tests.review import clicking_footage
from tests.review.clicking_footage import exported, write_sample
from tests.review.serving import opened, served
from tests.s3 import error

talk = clicking_footage.talk

LONG_CAPTION = "她在说话" * 2000
"""It takes 24 kB, so a full disk accepts the start of its line, in the log's last page, and refuses the rest."""


class Bucket:
    """A folder on a mock S3, which can refuse writes."""

    def __init__(self, s3, downloads):
        self.environment = s3.environment
        self._s3 = s3
        self._downloads = downloads

    def put(self, folder):
        return self._s3.put_folder(folder, "reviewed")

    def get(self):
        """Return a local copy of the folder as it is now."""
        return self._s3.get_folder("reviewed", self._downloads / secrets.token_hex(4))

    def failing(self, name=""):
        return self._s3.fault(f"^(PUT|POST|DELETE) .*{name}", error("403 Forbidden", "AccessDenied"))

    def failing_after_the_log(self):
        return self.failing(INVENTORY_NAME)


class Disk:
    """A folder on a small file system of its own."""

    environment = None

    def __init__(self, mount_point):
        self._mount_point = mount_point

    def put(self, folder):
        return shutil.copytree(folder, self.get())

    def get(self):
        return self._mount_point / "reviewed"


class ReadOnlyDisk(Disk):
    @contextmanager
    def failing(self):
        # A remount would be refused while the server has a file open for writing.
        subprocess.run(["mount", "--bind", "-o", "ro", self.get(), self.get()], check=True)
        try:
            with pytest.raises(OSError, match=os.strerror(errno.EROFS)):
                (self.get() / "trial").touch()
            yield
        finally:
            subprocess.run(["umount", "--lazy", self.get()], check=True)


class FullDisk(Disk):
    @contextmanager
    def failing(self, num_free_pages=0):
        filler = self._mount_point / "filler"
        with suppress(OSError):
            filler.write_bytes(bytes(shutil.disk_usage(self._mount_point).total))
        assert shutil.disk_usage(self._mount_point).free == 0
        os.truncate(filler, filler.stat().st_size - num_free_pages * os.sysconf("SC_PAGE_SIZE"))
        try:
            yield
        finally:
            filler.unlink()

    def failing_after_the_log(self):
        """Leave room for a short log, and for no other file."""
        return self.failing(num_free_pages=1)


@pytest.fixture(params=["s3", "read-only", "full"])
def storage(request, tmp_path):
    if request.param == "s3":
        yield Bucket(request.getfixturevalue("s3"), tmp_path / "downloads")
        return
    (disk := tmp_path / "disk").mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", disk], capture_output=True).returncode:
        pytest.skip("only root can mount a small disk")
    try:
        yield {"read-only": ReadOnlyDisk, "full": FullDisk}[request.param](disk)
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


@pytest.fixture(scope="module")
def build(tmp_path_factory, talk):
    """A build with one sample, which is exported."""
    folder = tmp_path_factory.mktemp("build")
    exported(folder, write_sample(folder / "dataset", talk))
    return folder


def read_log(dataset):
    """Return the action and text of each decision, after checking that all lines are whole, also for Faceloom's reader."""
    path = dataset / DECISIONS_NAME
    data = path.read_bytes() if path.exists() else b""
    assert not data or data.endswith(b"\n"), f"the log breaks off after {len(data)} bytes"
    lines = [json.loads(line) for line in data.splitlines()]
    assert [decision.id for decision in read_decisions(dataset)] == [line["id"] for line in lines]
    return [(line["action"], line.get("text")) for line in lines]


def list_clips(storage):
    """Return the exported clips, without those that an update has set aside."""
    return [path for path in (storage.get() / "export").rglob("*.mp4") if "dropped" not in path.parts]


def test_the_page_keeps_a_failed_decision_until_it_can_be_saved(browser, storage, build):
    with served(storage.put(build), environment=storage.environment) as server, opened(browser, server) as tab:
        tab.page.fill("#caption", "first")
        tab.press("Enter")
        with storage.failing():
            tab.page.fill("#caption", LONG_CAPTION)
            tab.press("Enter")
            tab.click("#unsaved .retry")
            tab.reload()
            assert "Not saved" in tab.text("#unsaved")
            assert LONG_CAPTION in tab.text("#unsaved")
            assert [card["caption"] for card in server.cards()] == ["first"]
            assert [each.text for each in read_decisions(storage.get() / "dataset")] == ["first"]

        tab.click("#unsaved .retry")
        assert tab.page.is_hidden("#unsaved")
        assert read_log(storage.get() / "dataset") == [("caption", "first"), ("caption", LONG_CAPTION)]

        (sample,) = tab.shown()
        assert len(list_clips(storage)) == 1
        server.decide("drop", "clip", sample)
        assert (answer := server.request("POST", "export", json={})).ok, answer.text
        assert list_clips(storage) == []
        assert "Traceback" not in server.stop()


def test_a_failed_decision_leaves_the_log_whole(storage, dataset):
    with served(storage.put(dataset), environment=storage.environment) as server:
        sample = server.cards(1)[0]["id"]
        with storage.failing():
            server.decide("drop", "clip", sample, status=422)
            assert read_log(storage.get()) == []
        server.decide("drop", "clip", sample)
        with storage.failing():
            message = server.decide("caption", "clip", sample, status=422, text=LONG_CAPTION)["message"]
            assert any(cause in message for cause in ("AccessDenied", "Read-only file system", "No space left"))
            assert "Traceback" not in server.stop()
            assert read_log(storage.get()) == [("drop", None)]


def make_batch_request(server):
    """Return the request that drops the first two samples at once."""
    listing = {"listing": secrets.token_hex(4), "query": {}}
    assert server.request("POST", "cards", json=listing | {"start": 0, "count": 2}).ok
    edition = server.get("summary")["edition"]
    return listing | {"id": secrets.token_hex(8), "edition": edition, "action": "drop", "positions": [0, 1]}


def test_a_failed_batch_saves_nothing_and_counts_once_when_it_is_repeated(storage, dataset):
    with served(storage.put(dataset), environment=storage.environment) as server:
        samples = [card["id"] for card in server.cards(2)]
        server.decide("caption", "clip", samples[0], text="mine")
        batch = make_batch_request(server)
        with storage.failing():
            assert server.request("POST", "batch", json=batch).status_code == 422
            assert read_log(storage.get()) == [("caption", "mine")]
        for _ in range(2):
            assert (answer := server.request("POST", "batch", json=batch)).ok, answer.text
        assert read_log(storage.get()) == [("caption", "mine"), ("drop", None), ("drop", None)]
        verdicts = read_verdicts(storage.get())
        assert set(samples) <= {verdicts.samples["clip_id"][row].as_py() for row in verdicts.drops}


@pytest.mark.parametrize("storage", ["s3", "full"], indirect=True)
def test_a_decision_that_reached_the_log_is_not_reported_as_failed(storage, dataset):
    """Otherwise the reviewer could discard it, although it counts."""
    with served(storage.put(dataset), environment=storage.environment) as server:
        sample = server.cards(1)[0]["id"]
        with storage.failing_after_the_log():
            server.decide("drop", "clip", sample)
            assert read_log(storage.get()) == [("drop", None)]


@pytest.mark.parametrize("storage", ["read-only"], indirect=True)
def test_a_build_on_a_read_only_disk_is_played_but_not_changed(storage, build):
    folder = storage.put(build)
    with storage.failing(), served(folder) as server:
        (card,) = server.cards()
        assert server.request("GET", f"clip/{card['id']}/video").content[4:8] == b"ftyp"
        assert "read-only" in server.decide("drop", "clip", card["id"], status=422)["message"]
        assert "read-only" in server.request("POST", "export", json={}).json()["message"]
        assert "Traceback" not in server.stop()


@pytest.mark.parametrize("storage", ["full"], indirect=True)
def test_an_update_on_a_full_disk_fails_and_is_completed_once_there_is_room(storage, build):
    with served(storage.put(build)) as server:
        server.decide("drop", "clip", server.cards()[0]["id"])
        with storage.failing():
            answer = server.request("POST", "export", json={})
            assert answer.status_code == 422
            assert "space" in answer.json()["message"]
            assert "Traceback" not in answer.json()["message"]
            assert server.get("summary")["export"]["behind"] == 1
        assert (answer := server.request("POST", "export", json={})).ok, answer.text
        assert (server.get("summary")["export"]["behind"], list_clips(storage)) == (0, [])
        assert read_log(storage.get() / "dataset") == [("drop", None)]
