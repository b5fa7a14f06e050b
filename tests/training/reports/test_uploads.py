"""Files that grow during a run behind a URL."""

from pathlib import Path

import pytest

from faceloom.storage.location import location
from faceloom.training.reports.uploads import growing_files
from tests import s3 as faults
from tests.s3 import BUCKET, Endpoint
from tests.waiting import wait_for

OUT = f"s3://{BUCKET}/run"


def add(path: Path, line: str) -> None:
    with path.open("a") as file:
        file.write(line)


def test_they_are_uploaded_as_they_grow_and_continued(s3: Endpoint) -> None:
    with growing_files(location(OUT), ["log"], every_s=0.05) as (folder, _):
        assert folder.name == "run"
        add(folder / "log", "1")
        wait_for(lambda: s3.objects("run/") == {"log": b"1"})
        add(folder / "log", "2")
        wait_for(lambda: s3.objects("run/") == {"log": b"12"})
    assert not folder.exists()
    s3.lines.clear()
    with growing_files(location(OUT), ["log", "never written"]) as (folder, upload):
        add(folder / "log", "3")
        (folder / "events").mkdir()
        add(folder / "events/a", "a")
        upload()
        upload()
        assert s3.objects("run/") == {"log": b"123", "events/a": b"a"}
        add(folder / "log", "4")
    assert s3.objects("run/") == {"log": b"1234", "events/a": b"a"}
    assert s3.count("PUT") == 3


def test_a_refused_upload_is_said_once_and_made_up_for(s3: Endpoint, caplog: pytest.LogCaptureFixture) -> None:
    with growing_files(location(OUT), []) as (folder, upload):
        add(folder / "log", "1")
        with s3.fault("PUT", faults.error("403 Forbidden", "AccessDenied")):
            upload()
            upload()
        assert s3.objects("run/") == {}
    assert s3.objects("run/") == {"log": b"1"}
    (said,) = caplog.records
    assert "log cannot be uploaded" in said.message
    assert "AccessDenied" in said.message


def test_a_run_in_a_folder_has_them_there(tmp_path: Path) -> None:
    with growing_files(tmp_path, ["log"]) as (folder, upload):
        upload()
        assert folder == tmp_path
    assert [*tmp_path.iterdir()] == []
