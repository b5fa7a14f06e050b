"""Manifest, sources and output behind URLs, on a true S3 endpoint that throttles and hangs up."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from faceloom.shards.cache import ShardCache
from faceloom.shards.reading.files import DatasetFiles
from tests import s3 as faults
from tests.e2e.command import BARE, curate_arguments, faceloom, started, wait_until
from tests.e2e.remote_clips import OUT, assert_same_dataset, uploaded
from tests.s3 import BUCKET, Endpoint

pytestmark = pytest.mark.e2e

_CHECKS = 2  # the driver and the node look at the first source before any worker does


def command(tmp_path: Path) -> tuple[str | Path, ...]:
    """``curate`` from the bucket into the bucket, with copies below ``tmp_path``."""
    scratch = ("--set", f"storage.scratch={tmp_path}")
    return (
        *curate_arguments(Path(), Path())[:-4],
        "--manifest",
        f"s3://{BUCKET}/lists/m.parquet",
        "--out",
        OUT,
        *scratch,
        *BARE,
    )


@contextmanager
def busy(s3: Endpoint) -> Iterator[None]:
    """The endpoint refuses some requests and drops others."""
    with (
        s3.fault("^GET /footage/in/", faults.error("503 Slow Down", "SlowDown"), times=6, after=_CHECKS),
        s3.fault("^PUT /footage/sets/man/shards/part-00000.base.tar", faults.hang_up, times=6),
    ):
        yield


def assert_clean(s3: Endpoint, tmp_path: Path) -> None:
    """No parts of an upload and no copy of a file are left."""
    assert s3.unfinished_uploads() == []
    assert [path for path in tmp_path.rglob("*") if path.is_file() and path.suffix != ".lock"] == []


def test_a_run_on_s3_ends_with_the_bytes_of_a_local_one(
    s3: Endpoint, manifest: Path, bare: Path, tmp_path: Path
) -> None:
    local_of = uploaded(s3, manifest)
    expired = faults.error("400 Bad Request", "ExpiredToken")
    with (
        busy(s3),
        s3.fault("^GET /footage/in/", expired, times=5, after=_CHECKS),
        s3.fault("^PUT .*/ledger/", expired, times=1),
    ):
        assert "renew the credentials" in faceloom(*command(tmp_path), "--set", "storage.tries=1").stderr
    made = s3.objects("sets/man/")
    assert_same_dataset(made, bare, local_of)
    assert not any(str(tmp_path).encode() in data for name, data in made.items() if name.startswith("ledger/"))
    assert b"s3://" not in made["dataset.json"]
    assert_clean(s3, tmp_path)

    assert "nothing to do" in faceloom(*command(tmp_path)).stdout
    assert "every file is intact" in faceloom("verify", OUT).stdout
    faceloom("audit", OUT, "--out", tmp_path / "audit.html")
    assert (
        b"talking_man" in (tmp_path / "audit.html").read_bytes() or b"whole" in (tmp_path / "audit.html").read_bytes()
    )
    status = json.loads(faceloom("status", OUT, "--json").stdout)
    assert (status["complete"], status["decided"], status["samples"]) == (True, 7, 2)
    assert json.loads(faceloom("explain", OUT, "whole", "--json").stdout)["outcome"]["outcome"] == "kept"
    record, _ = DatasetFiles(OUT, ShardCache(tmp_path / "cache", 1 << 30)).load_records([])
    assert record.complete


@pytest.mark.slow
def test_a_run_on_s3_that_is_killed_once_ends_with_the_bytes_of_a_local_one(
    s3: Endpoint, manifest: Path, bare: Path, tmp_path: Path
) -> None:
    local_of = uploaded(s3, manifest)
    with busy(s3):
        with started(*command(tmp_path)) as driver:
            # Without questions to the endpoint, which has the run to serve. But a request may not be done yet: killed in the
            # middle of it, nothing would be committed.
            wait_until(lambda: s3.count("^PUT .*/ledger/part-00000") > 0, driver)
            committed = {"Bucket": BUCKET, "Prefix": "sets/man/ledger/part-00000"}
            client = s3.client()
            wait_until(lambda: client.list_objects_v2(**committed)["KeyCount"] > 0, driver)
        found = s3.objects("sets/man/")
        committed_blocks = {name for name in found if name.startswith("ledger/")}
        assert json.loads(found["dataset.json"])["complete"] is False
        s3.lines.clear()
        faceloom(*command(tmp_path))

    # A busy machine may have committed more than the first block before the run was dead.
    for block in range(4):
        name = f"ledger/part-0000{block}.parquet"
        assert s3.count(f"^PUT .*/{name}") == (name not in committed_blocks), "a committed block was done again"
    assert_same_dataset(s3.objects("sets/man/"), bare, local_of)
    assert_clean(s3, tmp_path)
