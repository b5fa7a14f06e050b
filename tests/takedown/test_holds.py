"""Nothing that runs during or after a takedown brings back what it removed."""

import shutil

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.audit.page.page import write_page
from faceloom.captioning.sources import CaptionSource
from faceloom.captioning.thread_runner import give_captions
from faceloom.curation.ledger import Decision, read_ledger
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.pools import PoolSizes
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.run import Runner
from faceloom.errors import UserError
from faceloom.managing.relations import relate
from faceloom.storage.location import location
from faceloom.takedown.findings import Request
from faceloom.takedown.takedown import reserved
from tests.curation import empty_runs
from tests.takedown.datasets import clip_id, decision, files, make, take, texts


@pytest.fixture
def root(tmp_path):
    return make(tmp_path / "dataset", [decision("a", "anna"), decision("b", "bob")], latents=False)


def caption(root, ask):
    give_captions(root, CaptionSource("model", ask), replace=True, report=lambda *_: None)


def test_no_takedown_starts_during_captions(root):
    def ask(_sample):
        with pytest.raises(UserError, match=r"is in use.*captions"):
            take([root])
        return "asked"

    caption(root, ask)
    assert "asked" in texts(root)


@pytest.mark.parametrize("write", [lambda root: caption(root, lambda _: "new"), lambda root: relate([root])])
def test_nothing_is_written_during_a_takedown(root, write):
    before = files(root)
    with reserved([root]), pytest.raises(UserError, match=r"is in use.*takedown"):
        write(root)
    assert files(root) == before


def test_a_run_that_was_planned_before_the_takedown_does_not_start(tmp_path):
    empty_runs.carry_out(empty_runs.plan(tmp_path, empty_runs.clips("ab")), end=False)
    planned = empty_runs.plan(tmp_path, empty_runs.clips("ab"))
    take([planned.out], Request(sources=("a",)))
    with pytest.raises(UserError, match="after this run was planned"):
        Runner(planned, PoolSizes(1, 1), print).run()


def test_a_second_takedown_removes_captions_that_were_written_back(root):
    path = root / "captions/part-00000.parquet"
    before = path.read_bytes()
    take([root])
    path.write_bytes(before)
    take([root])
    assert pq.read_table(path)["caption"].to_pylist() == ["of b.mp4"]


def test_tables_are_found_in_any_folder(root):
    (root / "scores").mkdir()
    pq.write_table(pa.table({"clip_id": [clip_id("a"), clip_id("b")], "n": [1, 2]}), root / "scores/part-00000.parquet")
    pq.write_table(pa.table({"n": [3]}), root / "scores/part-00001.parquet")
    take([root])
    assert pq.read_table(root / "scores")["n"].to_pylist() == [2, 3]


def test_a_file_with_the_bytes_of_her_video_goes_too(tmp_path):
    hers = Clip("set", "z.mp4", "/z.mp4", person_id="anna", duplicate_of="a.mp4")
    block = [decision("a"), decision("b"), Decision(hers, Rejected("duplicate", 1.0, 0.0))]
    root = make(tmp_path / "set", block, latents=False)
    take([root])
    assert read_ledger(root)["source_key"].to_pylist() == ["b.mp4"]


def test_a_restored_backup_is_not_shown(root, tmp_path):
    backup = shutil.copytree(root, tmp_path / "backup")
    take([root])
    shutil.copytree(root / "takedowns", backup / "takedowns")
    with pytest.raises(UserError, match="remove it first"):
        write_page(backup, tmp_path / "page.html")


def test_files_of_others_beside_the_dataset_stay(root, tmp_path, run):
    (tmp_path / "export").mkdir()
    others = [tmp_path / name for name in ("audit.html", "manifest.parquet", "export/export.json")]
    for path in others:
        path.write_text("anna")
    code, told, _ = run("takedown", root, "--person", "anna")
    assert (code, f"{tmp_path / 'export'}: it cannot be read" in told) == (1, True)
    assert [path.read_text() for path in others] == ["anna"] * 3


@pytest.mark.parametrize("interrupted", [False, True])
def test_in_a_bucket_it_covers_the_build_and_names_old_versions(root, tmp_path, s3, run, monkeypatch, interrupted):
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0.0)
    root.with_suffix(".parquet").rename(tmp_path / "manifest.parquet")
    write_page(root, tmp_path / "audit.html")
    url = f"{s3.put_folder(tmp_path, 'built')}/dataset"
    if interrupted:
        take([location(url)])
    code, told, _ = run("takedown", url, "--person", "anna")
    assert code == 0
    assert all(text in told for text in (f"old object versions under {url}", f"{url}/next", "contact sheets"))
    after = s3.get_folder("built", tmp_path / "after")
    assert pq.read_table(after / "manifest.parquet")["person_id"].to_pylist() == ["bob"]
    assert not (after / "audit.html").exists()
