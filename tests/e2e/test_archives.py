"""A build from an archive equals the build from its folder."""

import shutil

import pyarrow.parquet as pq
import pytest

from tests.e2e.command import BARE, faceloom
from tests.e2e.conftest import long_man

pytestmark = pytest.mark.e2e

OPTIONS = (
    "--for",
    "musubi",
    "--config",
    "demo",
    "--frames",
    "49",
    "--size",
    "256x256",
    *BARE,
    "--set",
    "run.face.workers=1",
)


def test_a_folder_its_zip_and_its_tar_give_the_same_clips(tmp_path):
    (folder := tmp_path / "talks").mkdir()
    long_man(folder, 1).with_suffix(".txt").write_text("zxq, a man in a car")
    zipped = shutil.make_archive(str(folder), "zip", folder)
    tarred = shutil.make_archive(str(folder), "tar", tmp_path, "talks")
    made = []
    for number, footage in enumerate((folder, zipped, tarred)):
        out = tmp_path / f"out{number}"
        faceloom("build", footage, "--out", out, *OPTIONS)
        rows = pq.read_table(out / "dataset/ledger", columns=["clip_id", "source_key", "outcome"]).to_pylist()
        clips = {path.name: path.read_bytes() for path in (out / "export").rglob("*.mp4")}
        assert clips
        assert "zxq" in pq.read_table(out / "dataset/captions")["caption"][0].as_py()
        made.append((rows, clips))
    assert made[0] == made[1] == made[2]
