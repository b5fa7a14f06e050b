"""Commands that add to a dataset keep what they have finished, and store no failure that a later run would not have."""

from types import SimpleNamespace

import pytest

import faceloom
from faceloom.captioning.selection import DatasetCaptioning, request_caption
from faceloom.errors import UserError
from faceloom.runtime.cluster import connect
from faceloom.shards.derivation.samples import read_stored_field
from faceloom.shards.index import DamageError, read_index
from faceloom.shards.verify import verify
from faceloom.storage.location import location
from tests.e2e import command
from tests.features.grey_dataset import IDS, fields, write  # noqa: F401 - a fixture
from tests.s3 import error

pytestmark = pytest.mark.e2e

# Both count their calls, and swallow errors, as careless code does.
CODE = """
from pathlib import Path
from faceloom import Layer, Measure

def look(name, window):
    with Path(__file__).with_name(f"{name}.calls").open("a") as file:
        file.write("x")
    try:
        return float(window.frames(1).mean())
    except Exception:
        return None

class First(BASE):
    DECLARATION
    def __call__(self, window):
        value = look("first", window)
        return RESULT

class Second(First):
    def __call__(self, window):
        value = look("second", window)
        return RESULT
"""
PARTS = {
    "add": ("Layer", "arrays = {'luma': ('float32', (1,), '')}", "value and {'luma': [value]}"),
    "measure": ("Measure", "statistics = {'luma': ('levels', 'brightness')}", "{'luma': value}"),
}


@pytest.fixture
def root(tmp_path, fields):  # noqa: F811
    return write(tmp_path / "dataset", fields, 2)


@pytest.fixture(params=PARTS)
def compute(request, root, tmp_path):
    """Run ``add`` or ``measure`` with classes of :data:`CODE`, and return the stored values of the first."""
    base, declaration, result = PARTS[request.param]
    file = tmp_path / "mine.py"
    file.write_text(CODE.replace("BASE", base).replace("DECLARATION", declaration).replace("RESULT", result))

    def run(*names, **options):
        getattr(faceloom, request.param)(
            root,
            [f"{file}:{name}" for name in names],
            settings={"run.face.workers": 1},
            address=command.shared_cluster()["RAY_ADDRESS"],
            quiet=True,
            **options,
        )
        if request.param == "add":
            return [float(sample["first.luma"]) for sample in faceloom.open(root).torch(["first.luma"])]
        return faceloom.open(root).samples()["first_luma"].to_pylist()

    return run


LUMAS = pytest.approx([30, 120, 200, 90], abs=1.1)


def test_a_shard_that_is_briefly_unreadable_stops_the_run_and_leaves_no_hole(root, compute):
    tar = root / "shards/part-00001.base.tar"
    data = tar.read_bytes()
    tar.unlink()
    with pytest.raises(UserError, match=r"part-00001.base.tar: missing.*same command again.*faceloom verify"):
        compute("First")

    # Only the user's code reads the video, and catches the error.
    offset = read_index(tar.with_suffix(".parquet")).entry(IDS[3], "video.mp4").offset
    tar.write_bytes(data[:offset] + bytes(100) + data[offset + 100 :])
    with pytest.raises(UserError, match=f"{IDS[3]}.video.mp4 is damaged"):
        compute("First")

    tar.write_bytes(data)
    assert compute("First") == LUMAS
    assert verify(root) == []


def test_a_resumed_replacement_keeps_what_it_has_finished_and_a_new_one_does_not(root, compute, tmp_path, monkeypatch):
    def count_calls():
        return [len((tmp_path / f"{name}.calls").read_text()) for name in ("first", "second")]

    compute("First", "Second")
    with monkeypatch.context() as patch:
        patch.setattr("faceloom.shards.derivation.command.connect", interrupt_second_call())
        with pytest.raises(KeyboardInterrupt):
            compute("First", "Second", replace=True)
    assert count_calls() == [8, 4]

    assert compute("First", "Second", replace=True) == LUMAS
    assert count_calls() == [8, 8]
    assert (list(root.glob("*.unfinished")), verify(root)) == ([], [])

    compute("First", "Second", replace=True)
    assert count_calls() == [12, 12]


def interrupt_second_call():
    calls = []

    def connect_once(address, workload):
        if calls:
            raise KeyboardInterrupt
        calls.append(address)
        return connect(address, workload)

    return connect_once


def test_captioning_stops_at_an_unreadable_shard_but_not_at_a_sample_that_its_source_cannot_caption(root):
    def refuse(_):
        raise UserError("no answer")

    work = DatasetCaptioning(root, "mine", "", replace=True)
    _, (first, second) = next(iter(work.iter_blocks()))
    work.take(request_caption(SimpleNamespace(caption=refuse), first))
    (root / "shards/part-00000.base.tar").write_bytes(b"")
    with pytest.raises(UserError, match=r"is truncated.*same command again"):
        work.take(request_caption(SimpleNamespace(caption=lambda sample: sample.field("meta.json")), second))


def test_a_shard_that_the_storage_refuses_counts_as_unreadable(root, s3):
    tar = location(s3.put_folder(root, "set")) / "shards/part-00000.base.tar"
    entry = read_index(root / "shards/part-00000.base.parquet").entry(IDS[0], "meta.json")
    with s3.fault("base.tar", error("403 Forbidden", "AccessDenied")), pytest.raises(DamageError, match="AccessDenied"):
        read_stored_field(tar, entry)
    assert read_stored_field(tar, entry)["n_valid"] == 49
