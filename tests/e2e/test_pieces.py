"""A remote source in segments, with the defaults of ``build``."""

import pytest

from faceloom.curation.ledger import manifest_rows, read_ledger
from faceloom.shards.side_tables.people import read_people
from tests.e2e.command import faceloom, tree
from tests.e2e.conftest import long_man
from tests.s3 import BUCKET

pytestmark = pytest.mark.e2e

SETTINGS = ("video.piece_s=4", "window.most=100000", "sample_video.preset=ultrafast", "run.flow.workers=1")
SETTINGS += ("edits.replays=false",)  # the footage runs forth and back


def test_pieces_give_the_same_bytes_with_one_and_two_workers_and_are_fetched_once(s3, tmp_path, request):
    s3.client().put_object(Bucket=BUCKET, Key="man.mp4", Body=long_man(tmp_path, 3).read_bytes())
    (scratch := tmp_path / "scratch").mkdir()
    for workers in (1, 2):
        if workers == 2:  # forks would repeat the answers that the networks gave in the first run
            request.getfixturevalue("_fresh_interpreters")
        chosen = [*SETTINGS, f"run.face.workers={workers}", "run.face.cpus=0.5", f"storage.scratch={scratch}"]
        settings = [
            word for setting in [*chosen, "flow.model=none", "face.encoder=none"] for word in ("--set", setting)
        ]
        whole = []
        with s3.fault(
            "^GET /footage/man", lambda request, _, whole=whole: whole.append("HTTP_RANGE" not in request.environ)
        ):
            faceloom("build", f"s3://{BUCKET}/man.mp4", "--out", tmp_path / str(workers), "--config", "demo", *settings)
        assert sum(whole) == 1
        assert not list(scratch.rglob("*.mp4"))
    assert tree(tmp_path / "1/dataset") == tree(tmp_path / "2/dataset")
    assert len(set(read_people(tmp_path / "2/dataset")["person"].to_pylist())) == 1
    segments = manifest_rows(read_ledger(tmp_path / "2/dataset"))
    assert segments["t0_s"].to_pylist() == [0, 4.084, 8.168]
    assert segments["outcome"].to_pylist() == ["kept"] * 3
