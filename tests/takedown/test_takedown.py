"""A takedown removes all that came from a source, person or licence, nothing else, for good, and whatever interrupts it."""

import json
import shutil
from pathlib import Path
from unittest.mock import Mock

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Rejected
from faceloom.errors import UserError
from faceloom.managing.relations import relate
from faceloom.managing.repack import repack
from faceloom.shards.cache import ShardCache
from faceloom.shards.contents.stats import analysis_stats
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.layers import LayerRecord
from faceloom.shards.reading.files import DatasetFiles
from faceloom.shards.side_tables.receipts import read_receipts, read_takedown_keys
from faceloom.shards.verify import verify
from faceloom.storage.location import location
from faceloom.takedown import takedown
from faceloom.takedown.erasure import removal
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from faceloom.takedown.takedown import reserved
from tests.archives import unpack
from tests.conftest import Run
from tests.s3 import Endpoint
from tests.takedown.datasets import _dying, clip_id, decision, files, make, members, take, texts


@pytest.fixture
def one(tmp_path: Path) -> Path:
    """Anna is in a sample of block 0 and in a rejected clip of block 1; block 2 has nothing of her."""
    return make(
        tmp_path / "one",
        [decision("a", "anna"), decision("b", "bob")],
        [decision("c", "bob"), decision("d", "anna", kept=False)],
        [decision("e"), decision("f", licence="mine")],
    )


def test_everything_of_a_person_goes_and_all_others_keep_their_bytes(one: Path) -> None:
    before, samples, latents = files(one), members(one), members(one, "latents")
    assert all(name in texts(one) for name in ("a.mp4", "d.mp4", "anna", clip_id("a")))

    take([one])

    assert verify(one) == []
    assert not [name for name in ("a.mp4", "d.mp4", "anna", clip_id("a"), clip_id("d")) if name in texts(one)]
    for layer, had in (("base", samples), ("latents", latents)):
        left = {name: data for name, data in had.items() if not name.startswith(clip_id("a"))}
        assert members(one, layer) == left != had
    changed = {name for name, digest in files(one).items() if before.get(name) != digest}
    assert {name for name in changed if name.startswith("shards/part")} == {
        f"shards/part-00000.{layer}.{kind}" for layer in ("base", "latents") for kind in ("tar", "parquet")
    }
    assert not [name for name in changed if "part-00002" in name]
    assert not (one / "next").exists()


def test_the_receipt_says_what_was_done_and_names_nobody(one: Path) -> None:
    (name,) = take([one]).values()
    (receipt,) = read_receipts(one)
    assert (receipt.clips, receipt.samples, receipt.reason) == (2, 1, "asked by mail")
    assert {"dataset.json", "shards/part-00000.base.tar", "ledger/part-00001.parquet"} <= {*receipt.files}
    text = (one / name).read_text()
    assert not [word for word in ("anna", "a.mp4", clip_id("a")) if word in text]


def test_nothing_changes_for_whom_nothing_is_found(one: Path, tmp_path: Path) -> None:
    other = make(tmp_path / "other", [decision("g", "carl")], latents=False)
    before = files(other)
    take([one, other])
    assert before.items() <= files(other).items()
    assert read_takedown_keys(other).has({"dataset": "set", "source_key": "z", "person_id": "anna"})
    with pytest.raises(UserError, match=r"cannot find the person 'ana' in .*: faceloom audit sql"):
        find([one, other], Request(persons=("ana",)))


@pytest.mark.parametrize(
    ("request_", "left"),
    [
        (Request(sources=("b.mp4",)), "acdef"),
        (Request(sources=("set/b.mp4", "/videos/e.mp4")), "acdf"),
        (Request(licences=("mine",)), "abcde"),
        (Request(sources=("f.mp4",), persons=("bob",)), "ade"),
    ],
)
def test_a_request_may_name_sources_persons_and_licences(one: Path, request_: Request, left: str) -> None:
    take([one], request_)
    ledger = pa.concat_tables(pq.read_table(ledger_path(one, block)) for block in range(3))
    assert "".join(key[0] for key in ledger["source_key"].to_pylist()) == left
    assert verify(one) == []


def test_a_file_with_the_same_bytes_is_the_same_source(tmp_path: Path) -> None:
    copy = Decision(Clip("set", "copy.mp4", "/copy.mp4", duplicate_of="a.mp4"), Rejected("duplicate", 1.0, 0.0))
    root = make(tmp_path / "set", [decision("a"), copy, decision("b")], latents=False)
    for name in ("a.mp4", "copy.mp4"):
        (found,) = find([root], Request(sources=(name,))).found
        assert [str(source) for source in found.sources] == [
            "set/a.mp4 (source): 1 manifest entry, 1 sample",
            "set/copy.mp4 (source): 1 manifest entry, 0 samples",
        ]


def test_a_person_is_found_by_a_face_and_a_copy_by_its_footage(tmp_path: Path) -> None:
    import numpy as np

    from tests.managing.signed_datasets import dataset, person
    from tests.shards.footage import clip, copy

    random = np.random.default_rng(0)
    footage = clip(random, person=person(1, 0, 0, 0))
    first = dataset(tmp_path / "first", {0: footage, 2: clip(random, person=person(0, 1, 0, 0))})
    second = dataset(tmp_path / "second", {10: copy(random, footage, 1), 12: clip(random, person=person(0, 1, 0.3, 0))})
    with pytest.raises(UserError, match=r"not been searched .*; run: faceloom copies"):
        find([first, second], Request(same_person=("2.mp4",)))
    relate([first, second])

    def found(request: Request) -> list[str]:
        return [source.source for each in find([first, second], request).found for source in each.sources]

    assert found(Request(same_person=("2.mp4",))) == ["set/2.mp4", "set/12.mp4"]
    assert found(Request(sources=("0.mp4",))) == ["set/0.mp4", "set/10.mp4"]

    take([first, second], Request(same_person=("2.mp4",)))
    assert found(Request(same_person=("10.mp4",))) == [
        "set/0.mp4",
        "set/10.mp4",
    ]  # what is known of the others stays known
    assert [verify(root) for root in (first, second)] == [[], []]


def test_what_was_taken_down_from_one_dataset_can_be_taken_down_from_others(one: Path, tmp_path: Path) -> None:
    backup = Path(shutil.copytree(one, tmp_path / "backup"))
    with pytest.raises(UserError, match="no earlier takedowns"):
        find([one, backup], Request())
    take([one])
    take([one, backup], Request())
    assert members(backup) == members(one)
    assert read_takedown_keys(backup) == read_takedown_keys(one)
    assert [len(read_receipts(root)) for root in (one, backup)] == [1, 1]


def test_killed_at_any_moment_it_leaves_whole_datasets_and_ends_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(takedown, "_now", lambda: "2026-01-02T03:04:05Z")
    start = make(tmp_path / "start", [decision("a", "anna"), decision("b", "bob")])
    (tmp_path / "whole").mkdir()
    whole = Path(shutil.copytree(start, tmp_path / "whole/set"))
    had = members(start)
    take([whole])
    step, seen = 0, set()
    while True:
        root = Path(shutil.copytree(start, tmp_path / str(step) / "set"))
        killed = _dying(step, lambda root=root: take([root]))
        # Whoever opens it finds it whole, as it was or as it will be.
        assert verify(root) == []
        seen.add(members(root) == had)
        take([root])
        assert files(root) == files(whole)
        shutil.rmtree(root)
        if not killed:
            break
        step += 5  # each moment was tried once; a few of them take a fifth of the time
    assert seen == {True, False}
    assert step > 10


def test_a_dataset_behind_a_url_ends_as_one_in_a_folder(
    tmp_path: Path, s3: Endpoint, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(takedown, "_now", lambda: "2026-01-02T03:04:05Z")
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0.0)
    local = make(tmp_path / "set", [decision("a", "anna"), decision("b")], [decision("c")])
    (local / "telemetry/curate.jsonl").unlink()
    client = s3.client()
    for path in local.rglob("*"):
        if path.is_file():
            client.put_object(Bucket="footage", Key=f"set/{path.relative_to(local)}", Body=path.read_bytes())
    remote = location("s3://footage/set")
    with monkeypatch.context() as patch:
        patch.setattr("faceloom.shards.dataset.put_in_place", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            take([remote])
    take([local])
    # A reader goes on with it.
    files_there = DatasetFiles("s3://footage/set", ShardCache(tmp_path / "cache", 2**20))
    assert files_there.load_records([])[0] == DatasetRecord.load(local)
    take([remote])
    assert verify(remote) == []
    assert s3.objects("set/") == {str(p.relative_to(local)): p.read_bytes() for p in local.rglob("*") if p.is_file()}
    assert analysis_stats(remote) == analysis_stats(local)
    client.put_object(Bucket="footage", Key="set/analysis/census/part-00001.parquet", Body=b"PAR1")
    client.delete_object(Bucket="footage", Key="set/analysis/tracks/part-00001.parquet")
    assert [problem.file for problem in verify(remote)] == [
        f"analysis/{name}/part-00001.parquet" for name in ("census", "tracks")
    ]
    removal.remove_strays(remote)
    assert not [name for name in s3.objects("set/analysis/") if "part-00001" in name]


def test_a_run_at_work_is_not_disturbed(one: Path) -> None:
    with reserved([one]), pytest.raises(UserError, match="is in use"):
        take([one])


def test_what_is_put_back_is_left_out_of_what_is_made_of_it(one: Path, tmp_path: Path) -> None:
    backup = Path(shutil.copytree(one, tmp_path / "backup"))
    take([one])
    shutil.copytree(one / "takedowns", backup / "takedowns")
    shutil.rmtree(backup / "captions")  # a repack would write them to the samples
    repack(backup, tmp_path / "new", 4, scope="not_dropped")
    assert members(tmp_path / "new") == members(one)
    assert read_takedown_keys(tmp_path / "new") == read_takedown_keys(one)


def test_a_dataset_of_the_first_release_can_be_taken_down_from(tmp_path: Path) -> None:
    unpack(Path(__file__).parents[1] / "stored_data/0.1.0.tar.xz", tmp_path, under="./dataset")
    root = tmp_path / "dataset"
    had = members(root, "latents")
    first = pq.read_table(ledger_path(root, 0)).to_pylist()[0]
    take([root], Request(sources=(first["source_key"],)))
    assert verify(root) == []
    assert members(root, "latents").items() < had.items()
    LayerRecord.load(root, "latents", DatasetRecord.load(root))


def test_the_command_shows_first_and_changes_nothing_with_plan(one: Path, run: Run) -> None:
    before = files(one)
    code, told, _ = run("takedown", one, "--person", "anna", "--plan")
    assert (code, files(one)) == (0, before)
    assert "2 manifest entries, 1 sample in 1 shard" in told
    assert "set/a.mp4 (person): 1 manifest entry, 1 sample" in told
    code, told, _ = run("takedown", one, "--person", "anna", "--json")
    (found,) = json.loads(told)
    assert found["samples"] == 1
    assert (one / found["receipt"]).is_file()
    assert "nothing to do" in run("takedown", one, "--person", "anna")[1]
