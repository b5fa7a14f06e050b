"""A video is overwritten, restored and moved after its build. No export may show what was not judged."""

import shutil

import pytest

import faceloom as package
from tests.e2e.command import faceloom
from tests.e2e.conftest import long_man
from tests.e2e.review_options import OPTIONS

pytestmark = pytest.mark.e2e


def clips(export):
    return sorted(path.read_bytes() for path in export.rglob("*.mp4") if "dropped" not in path.parts)


def test_exports_follow_the_file_that_was_judged(footage, run, tmp_path):
    (folder := tmp_path / "talks").mkdir()
    man, take, out = long_man(tmp_path, 1), folder / "take.mp4", tmp_path / "out"
    shutil.copy(man, take)
    faceloom("build", folder, "--out", out, *OPTIONS)
    first, tar = clips(out / "export"), (out / "dataset/shards/part-00000.base.tar").read_bytes()
    assert first

    shutil.copy(footage["frozen.mp4"].path, take)
    assert "take.mp4: the file has changed" in faceloom("build", folder, "--out", out, *OPTIONS).stdout
    assert (clips(out / "export"), package.open(out).count()) == ([], 0)

    shutil.copy(man, take)
    faceloom("build", folder, "--out", out, *OPTIONS)
    assert clips(out / "export") == first

    shutil.rmtree(out / "export")
    told = faceloom("build", folder.rename(tmp_path / "other"), "--out", out, *OPTIONS).stdout
    assert "nothing to curate" in told
    assert (clips(out / "export"), package.open(out).count()) == (first, len(first))
    assert (out / "dataset/shards/part-00000.base.tar").read_bytes() == tar
    assert run("verify", out)[0] == 0
