"""A worker reports while it fetches a video or waits for another's download, so that it is not taken for hung."""

import io
import random
import zipfile
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from bench.faults.fuzz_parsers import pack_zip
from faceloom.host import locks
from faceloom.host.user_folders import temporary_folder
from faceloom.storage import download_progress
from faceloom.storage.archives import byte_ranges, column_chunks, index
from faceloom.storage.location import location
from faceloom.storage.size_limit import SizeLimitCallback
from faceloom.storage.transfers import download
from tests.curation.manifest.footage_trees import MP4
from tests.s3 import BUCKET
from tests.waiting import wait_for

VIDEOS = [MP4 + random.Random(seed).randbytes(20_000) for seed in range(100)]


@pytest.fixture
def reports(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setattr(download_progress, "_MIN_INTERVAL_S", 0)
    monkeypatch.setattr(download_progress, "_unreported_bytes", 0)
    made = []
    monkeypatch.setattr(download_progress, "_send_report", lambda: made.append("report"))
    return made


@pytest.fixture
def parquet(tmp_path):
    """A remote file whose videos are all in one page."""
    pq.write_table(pa.table({"video": VIDEOS}), data := io.BytesIO(), use_dictionary=False, data_page_size=1 << 30)
    (path := location(f"memory://{tmp_path}/a.parquet")).write_bytes(data.getvalue())
    return str(path)


def test_a_row_group_is_reported_while_it_arrives(reports, parquet, tmp_path, monkeypatch):
    index.read_index(parquet)
    for module in (download_progress, column_chunks):
        monkeypatch.setattr(module, "REPORT_BYTES", 100_000)
    read, unreported = byte_ranges._read_range, [0]

    def count(path, start, stop):
        unreported.append((0 if reports else unreported[-1]) + stop - start)
        reports.clear()
        return read(path, start, stop)

    monkeypatch.setattr(byte_ranges, "_read_range", count)
    download(location(f"{parquet}!/000099.mp4"), tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == VIDEOS[99]
    assert 0 < max(unreported) < 200_000


@pytest.mark.parametrize("held", ["parquet-turn", "parquet-videos/{}-0.part", "archives/{}.lock"])
def test_waiting_for_another_process_is_reported(reports, parquet, monkeypatch, held):
    monkeypatch.setattr(column_chunks, "_LARGE_CHUNK_BYTES", 1000)
    lock_path = temporary_folder() / held.format(index.read_index(parquet).key)
    lock_path.parent.mkdir(exist_ok=True)
    if held.startswith("archives"):
        index.remove_indexes()
    with ThreadPoolExecutor(1) as thread, lock_path.open("w") as lock:
        locks.lock(lock.fileno())
        video = thread.submit(location(f"{parquet}!/000001.mp4").read_bytes)
        wait_for(lambda: len(reports) > 1)
        assert not video.done()
    assert video.result() == VIDEOS[1]


@pytest.mark.usefixtures("s3")
@pytest.mark.parametrize("member", ["", "!/a.mp4"])
def test_other_downloads_are_reported_once_enough_has_arrived(reports, tmp_path, monkeypatch, member):
    location(f"s3://{BUCKET}/a.zip").write_bytes(pack_zip({"a.mp4": VIDEOS[0]}, zipfile.ZIP_DEFLATED))
    monkeypatch.setattr(download_progress, "REPORT_BYTES", 30_000)
    for num_reports in (0, 1):
        download(location(f"s3://{BUCKET}/a.zip{member}"), tmp_path / "copy")
        assert len(reports) == num_reports


def test_the_running_totals_of_azure_are_reported(reports):
    from adlfs.spec import make_callback

    hook = make_callback("download_stream_current", SizeLimitCallback(None))
    for mib in range(4, 100, 4):
        hook(SimpleNamespace(context={"download_stream_current": mib << 20, "data_stream_total": 100 << 20}))
    assert len(reports) == 3
