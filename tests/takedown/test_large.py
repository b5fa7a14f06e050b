"""A takedown from a dataset with a catalogue reads only the blocks that may hold the person, and leaves no more of them."""

import re
import shutil
import time

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.errors import UserError
from faceloom.shards.catalogue import files as catalogue_files
from faceloom.shards.catalogue import tables as catalogue
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue, CatalogueTable
from faceloom.shards.decisions.sample_places import SAMPLE_SPANS_TABLE
from faceloom.shards.side_tables.captions import CAPTIONS
from faceloom.shards.verify import verify
from faceloom.storage import atomic_replace
from faceloom.storage.location import location
from faceloom.takedown import takedown
from faceloom.takedown.findings import Request
from faceloom.takedown.survey import TakedownSurvey
from tests.shards.analysed import analysed_clips
from tests.shards.damaged_analysis import DAMAGE, flip, span
from tests.takedown.datasets import clip_id, decision, files, make, take, texts

HERS = span("talk.mp4", 0, "anna")
# Anna is in block 0, and block 5 has the analysis of more of her video.
BLOCKS = [[decision(f"{number}{end}", kept=False) for end in ("", "b")] for number in range(9)]
BLOCKS[0][1], BLOCKS[5][1] = HERS, span("talk.mp4", 10, "bob")
CENSUS = CatalogueTable(
    "census", 1, lambda root, block, _: pq.read_table(root / f"analysis/census/part-{block:05}.parquet")
)


@pytest.fixture(autouse=True)
def small_volumes(monkeypatch):
    monkeypatch.setattr(catalogue, "VOLUME_BLOCKS", 4)
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0.0)


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    return make(tmp_path_factory.mktemp("large") / "set", *BLOCKS, latents=False)


def in_order_of_a_run(root):
    return sorted(files(root), key=lambda name: (name == "dataset.json", name.startswith("ledger/")))


@pytest.fixture
def root(built, tmp_path):
    root = tmp_path / "set"
    for name in in_order_of_a_run(built):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(built / name, root / name)
    (root / "catalogue").mkdir()
    Catalogue(root).update([LEDGER_CATALOGUE_TABLE, CENSUS])
    time.sleep(0.02)  # a tick of the file system's clock
    return root


def has_her(root):
    return re.search(f"anna|{HERS.clip.clip_id}", texts(root)) is not None


def test_other_blocks_cost_no_request_and_no_file_is_downloaded_to_be_moved(tmp_path, s3):
    local = make(tmp_path / "set", [decision("a", "anna"), HERS], *BLOCKS[1:], latents=False)
    (local / "catalogue").mkdir()
    Catalogue(local).update([LEDGER_CATALOGUE_TABLE, SAMPLE_SPANS_TABLE, CAPTIONS])
    client = s3.client()
    for name in in_order_of_a_run(local):
        client.put_object(Bucket="footage", Key=f"set/{name}", Body=(local / name).read_bytes())
    for request, touched in ((Request(persons=("anna",)), {0, 5}), (Request(sources=("6.mp4",)), {6})):
        s3.lines.clear()
        take([location("s3://footage/set")], request)
        assert not [
            line for line in s3.lines if (block := re.search(r"part-(\d+)", line)) and int(block[1]) not in touched
        ]
        assert not s3.count(r"GET .*\.tar")
        assert s3.count("list-type") <= 100
    assert verify(after := s3.get_folder("set", tmp_path / "after")) == []
    assert not has_her(after)
    assert all(
        Catalogue(after).list_stored_blocks(each) == set(range(9))
        for each in (LEDGER_CATALOGUE_TABLE, SAMPLE_SPANS_TABLE, CAPTIONS)
    )


@pytest.mark.parametrize("damage", ["missing record", "another block's table", "another dataset's", "unlisted table"])
def test_analysis_that_changed_after_its_block_hides_nobody(root, damage):
    DAMAGE[damage][0](root)
    take([root])
    assert verify(root) == []
    assert not has_her(root)
    assert clip_id("8") in analysed_clips(root)


def test_what_a_takedown_has_written_slowly_is_trusted_by_the_next(root, monkeypatch):
    move = atomic_replace.move_file
    monkeypatch.setattr(atomic_replace, "move_file", lambda *paths: (time.sleep(0.02), move(*paths)))
    take([root], Request(sources=("8.mp4",)))
    survey = TakedownSurvey(root, thorough=False)
    assert survey.find_trusted_blocks("telemetry") == set(range(9))
    assert not survey.suspect


def test_a_takedown_without_a_name_trusts_no_time(root):
    DAMAGE["another block's table"][0](root)
    for name in ("ledger/part-00003.parquet", "dataset.json"):
        (root / name).touch()
    take([root])
    assert has_her(root)
    assert verify(root)
    take([root], Request())
    assert not has_her(root)


@pytest.mark.parametrize("folder", ["analysis", "captions", "catalogue"])
def test_any_later_takedown_removes_what_a_backup_has_brought_back(root, tmp_path, folder):
    backup = shutil.copytree(root / folder, tmp_path / "backup")
    take([root])
    time.sleep(0.02)
    shutil.copytree(backup, root / folder, dirs_exist_ok=True)
    take([root], Request(sources=("8.mp4",)))
    assert not has_her(root)
    assert BLOCKS[5][1].clip.clip_id not in analysed_clips(root)


def test_the_catalogue_does_not_hide_a_fragment_that_was_put_back(root, built):
    take([root])
    time.sleep(0.02)
    shutil.copy(built / "ledger/part-00000.parquet", root / "ledger")
    with pytest.raises(UserError, match="sha256 differs"):
        take([root])


@pytest.mark.parametrize(
    "killed_in",
    [None, (catalogue_files, "write_table"), ("faceloom.shards.dataset.put_in_place",), (takedown, "_fill_catalogue")],
)
def test_the_catalogue_keeps_nothing_of_her_and_all_of_the_others(root, monkeypatch, killed_in):
    (first,) = root.glob("catalogue/ledger-00000-*")
    for name in ("memo.parquet", f".{first.name}.0a1b2c3d.faceloom-tmp", f"ledger-00012-{'0' * 24}.parquet"):
        shutil.copy(first, first.with_name(name))
    if killed_in:
        with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):  # noqa: PT012
            patch.setattr(*killed_in, lambda *_: 1 / 0)
            take([root])
        assert verify(root) == []
        assert has_her(root / "catalogue") <= has_her(root / "ledger")
    take([root])
    assert not has_her(root)
    census = pa.concat_tables(map(pq.read_table, root.glob("catalogue/census-*")))["clip_id"].to_pylist()
    assert {clip_id("4"), clip_id("8")} <= set(census) <= analysed_clips(root)
    assert Catalogue(root).list_stored_blocks(LEDGER_CATALOGUE_TABLE) == set(range(9))
    Catalogue(root).update([CENSUS])
    kept = files(root)
    for path in (root / "catalogue").iterdir():
        path.unlink()
    Catalogue(root).update([LEDGER_CATALOGUE_TABLE, CENSUS])
    assert files(root) == kept


def test_verify_reads_the_fragments_and_the_catalogue(root):
    first, second, third = sorted(root.glob("catalogue/ledger-*"))
    flip(root / "ledger/part-00001.parquet")
    second.write_bytes(second.read_bytes().replace(b"4.mp4", b"X.mp4"))
    shutil.copy(first, third)
    named = {problem.file for problem in verify(root)}
    assert named == {"ledger/part-00001.parquet", f"catalogue/{second.name}", f"catalogue/{third.name}"}


def test_nothing_stays_of_a_block_whose_fragment_was_deleted(root):
    (root / "ledger/part-00000.parquet").unlink()
    take([root], Request(sources=("talk.mp4",)))
    assert not has_her(root / "catalogue")
    assert not list(root.rglob("part-00000.*"))
