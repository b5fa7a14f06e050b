"""Walks over every declared kind of file, in a real build that has them all."""

import re
import shlex
import shutil
from contextlib import chdir
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pytest

import faceloom
from faceloom.audit.sql import ask
from faceloom.captioning.selection import ReplacementProgress
from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.runtime.jobs.lease_file import Holder, write
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS, NOTHING, find_file_kind
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables.sides import add_split_sides, hash_ids
from faceloom.shards.verify import verify
from faceloom.splits.earlier_sides import make_side_rows
from tests import fetched
from tests.archives import unpack
from tests.duplicates.copied_videos import trained_on
from tests.shards.layered import add_latents
from tests.stored_data.content import done, taken_down
from tests.stored_data.make_builds import FOOTAGE
from tests.stored_data.make_reviewed import REVIEWED, _faceloom
from tests.takedown.datasets import texts

ROOT = Path(__file__).parents[2]
OF_KILLED_RUNS = {
    "dataset.next.json",
    "captions-in-progress",
    "clips-in-progress",
    "next",
    "trial",
    "driver*.json",
    "*.unfinished",
}
# Stated here, too, so that a wrong declaration fails.
MAY_BE_DELETED = {
    "README.md",
    "inventory.json",
    "signatures",
    "telemetry",
    "lengths.npy",
    "sources.parquet",
    "sides.parquet",
    "catalogue",
    "derivatives",
    "tables",
    *OF_KILLED_RUNS,
}
UNCHECKED = {"README.md", *OF_KILLED_RUNS} - {"dataset.next.json"}
READERS = (
    faceloom.open,
    trained_on,
    lambda root: ShardedDataset(root, ["meta.json"]),
    lambda root: ask(root, "SELECT 1"),
    lambda root: repack(root, root.with_name("never"), 9),
)


def files_of(root, kind):
    found = (file for path in root.glob(kind.name) for file in (path, *path.rglob("*")))
    unchecked = ("shards/.huggingface.yaml", "telemetry/*.jsonl")
    found = (file for file in found if kind.name != "catalogue" or "-00000-" in file.name)  # memos are not checked
    return sorted(file for file in found if file.is_file() and not any(map(file.match, unchecked)))


def leave_traces_of_kills(root, clip_id):
    ReplacementProgress(root, "a model", "a question").write(1, {clip_id})
    DatasetRecord.load(root).save(root, "dataset.next.json")
    failed = replace(Holder.this_process("encode"), ended="failed", error=f"cannot read {clip_id}")
    write(root / "latents.unfinished", failed)
    for name in ("next", "trial", "clips-in-progress"):
        shutil.copytree(root / "ledger", root / name / "ledger")


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """``cut`` is a new cut of a released build. ``full`` also has all that can be added, and is the source of the others."""
    folder = tmp_path_factory.mktemp("kinds")
    unpack(ROOT / "tests/stored_data/c807b59b.tar.xz", folder)
    shutil.copy(fetched.model(FOOTAGE), folder / "man.mp4")
    with chdir(folder):
        Path("again/dataset/catalogue").mkdir(parents=True)  # a small build keeps one only if it is there
        Path("captions.csv").write_text("source,caption\nother person,from a table\n")
        _faceloom("captions", "reviewed", "--table", "captions.csv")
        add_latents(Path("reviewed/dataset"))
        add_split_sides(
            Path("reviewed/dataset"), make_side_rows("0.5 0", hash_ids(pa.array(["a track"])), [True]), "test"
        )
        _faceloom(*REVIEWED, "--out", "again", "--reuse", "reviewed", "--person", "first", "--stills", 1)
        shutil.copytree("again/dataset", "cut")
        full = add_latents(Path(shutil.copytree("cut", "full")))
        _faceloom("measure", full, "--table", "scores.csv", "--skip-unknown")
        _faceloom("copies", full)
        (gone,) = faceloom.open(full).samples(where="source_key = 'other person'", scope="stored").to_pylist()
        leave_traces_of_kills(full, gone["clip_id"])
        _faceloom("shards", "repack", full, "--out", "repacked", "--scope", "not_dropped")
        _faceloom("takedown", shutil.copytree(full, "taken"), "--person", gone["person"])
        (full / "driver.captions.json").write_text("{}")
    return folder, (gone["clip_id"], gone["person"], "other person", "from a table")


@pytest.mark.e2e
def test_every_file_is_declared_and_the_results_are_whole(made):
    folder, _ = made
    for name in ("cut", "full", "repacked", "taken"):
        assert [path.name for path in (folder / name).iterdir() if find_file_kind(path.name) is None] == []
        assert verify(folder / name) == []
        # All samples show one man under two names, so the others are doubtful after a takedown.
        assert faceloom.open(folder / name).samples()["prompt"].to_pylist() == ["zxq, a man in a car"] * (
            name != "taken"
        )
    columns = ["source_key", "caption", "caption_from", "person", "left_out"]
    before, after = (faceloom.open(folder / name).samples(columns, scope="stored") for name in ("reviewed", "cut"))
    # A new cut is measured again, and this move is too slight to be sure of.
    assert str(after.to_pylist()) == str(before.to_pylist()).replace(" and raises their head", "")
    assert "from a table" in after["caption"].to_pylist()


@pytest.mark.e2e
@pytest.mark.parametrize("kind", DATASET_FILE_KINDS, ids=lambda kind: kind.name)
def test_a_kind_is_damaged_deleted_repacked_cut_again_and_taken_down(made, kind, tmp_path, run):
    folder, traces = made
    root = shutil.copytree(folder / "full", tmp_path / "a dataset")
    files = files_of(root, kind)
    assert files, "give the fixture a file of this kind"
    file, name = files[0], str(files[0].relative_to(root))

    file.write_bytes(file.read_bytes()[: file.stat().st_size // 2])
    assert (name in "".join(map(str, verify(root)))) == (kind.name not in UNCHECKED) == (kind.check is not NOTHING)

    file.unlink()
    assert (verify(root) == []) == (kind.name in MAY_BE_DELETED)
    if kind.required:
        (root / "driver.captions.json").unlink()
        for read in READERS:
            with pytest.raises(UserError, match=f"{re.escape(name)} is missing") as refusal:
                read(root)
        done(run(*shlex.split(str(refusal.value).partition("run: faceloom ")[2])))
        assert verify(root) == []
        assert "other person" not in faceloom.open(root).samples()["source_key"].to_pylist()

    # A repack applies the decisions, and this one is too small for a catalogue. It gets a link to its original.
    is_carried = kind.repack is not NOTHING and kind.name not in ("decisions.jsonl", "catalogue")
    assert bool(files_of(folder / "repacked", kind)) == (is_carried or kind.name == "derivatives")
    assert bool(files_of(folder / "cut", kind)) == (kind.reuse != "left")

    (tmp_path / "left").mkdir()
    for path in (folder / "taken").glob(kind.name):
        (shutil.copytree if path.is_dir() else shutil.copy)(path, tmp_path / "left" / path.name)
    left = texts(tmp_path / "left")
    assert [trace for trace in traces if trace in left] == []


@pytest.mark.e2e
def test_a_takedown_gives_no_receipt_while_it_cannot_delete_the_clips_in_progress(made, run, tmp_path):
    folder, (_, person, *_) = made
    root = shutil.copytree(folder / "full", tmp_path / "dataset", ignore=shutil.ignore_patterns("driver*"))
    (link := root / "clips-in-progress").symlink_to(link.rename(tmp_path / "larger disk"))
    receipts = sorted(root.glob("takedowns/*"))
    code, _, errors = run("takedown", root, "--person", person)
    assert (code, sorted(root.glob("takedowns/*"))) == (2, receipts)
    assert "clips-in-progress may contain this footage" in errors
    link.unlink()
    taken_down(run("takedown", root, "--person", person))
    assert len([*root.glob("takedowns/*")]) > len(receipts)


@pytest.mark.e2e
def test_a_build_says_what_it_did_not_take_over_and_how_its_tars_differ(made, run, monkeypatch):
    monkeypatch.chdir(made[0])
    said = done(run(*REVIEWED, "--out", "again", "--reuse", "reviewed"))
    left = re.findall(r"reviewed/dataset/(\S+) was not copied; run `faceloom (\w+)`", said)
    assert dict(left) == {"layers/latents": "encode", "relations.parquet": "copies", "measures/scores": "measure"}
    assert re.search(r"training uses 1 of 4 samples .* tar files .* repack again --out", said)
    assert "Training uses 1 of 4 samples" in Path("again/dataset/README.md").read_text()


def test_the_manual_has_a_row_for_each_kind():
    table = (ROOT / "docs/reference/format.md").read_text().split("## Files")[1].split("\n## ")[0]
    cells = (line.split("|")[1] for line in table.splitlines() if line.startswith("| `"))
    listed = {name.rstrip("/") for cell in cells for name in re.findall("`(.+?)`", cell)}
    assert listed == {kind.name for kind in DATASET_FILE_KINDS}
