"""A takedown compares the signatures of its datasets, including those of the faces that gave no sample."""

import json
import shutil
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.duplicates.best_copies import choose_best_copies
from faceloom.managing.repack import repack, rewrite
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.query.where import select_ids
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.shards.side_tables.signatures import Signature, SignedFaceTrack, read_block, write_signatures
from faceloom.shards.side_tables.worse_copies import read_copies
from faceloom.shards.verify import verify
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from tests.curation.ledgers import decided
from tests.duplicates.copied_videos import FACE, TALK, built, video
from tests.shards.footage import clip
from tests.takedown.datasets import take, texts

RANDOM = np.random.default_rng(1)
STRANGER = clip(RANDOM, 40)
CAMERA, PROXY = video("camera.mp4"), video("proxy.mp4", px=100)
OTHER = video("other.mp4", of=STRANGER)
LATER = video("later.mp4", of=Signature(TALK.faces, clip(RANDOM, 40).motion))
"""The face of ``CAMERA``, down to its hashes, at a time when it moves differently."""


def rejected(of):
    rows, signature = of
    return [replace(decided(sharpness=0.0), clip=rows[0].clip)], signature


def build(root, *videos, unsampled=(), keep="best"):
    """A dataset in which a rejected video's face is unsampled. ``unsampled`` adds such faces to the first video."""
    built(root, *videos, keep=keep)
    for block, (rows, signature) in enumerate(videos):
        entry = rows[0].clip.clip_id
        signed = [(entry, signature)] if rows[0].track else []
        faces = [*([] if signed else [signature]), *(() if block else unsampled)]
        tracks = [SignedFaceTrack(face, lane, 20, 32, FACE) for lane, face in enumerate(faces, 1)]
        write_signatures(root, block, signed, [(entry, track) for track in tracks])
    (root / "copies.parquet").unlink()
    choose_best_copies(root, "build")
    return root


def sources(root, where="true"):
    table = SampleTable(root, DatasetRecord.load_complete(root))
    rows = table.read(["clip_id", "source_key"], "training").to_pylist()
    selected = select_ids(table, where).to_pylist()
    return sorted(row["source_key"] for row in rows if row["clip_id"] in selected)


def is_barred(root, name):
    return read_takedown_keys(root).has({"dataset": "set", "source_key": name, "path": f"/{name}"})


def holds(root, signature):
    return any(signature.faces.tobytes() in path.read_bytes() for path in root.rglob("*") if path.is_file())


@pytest.mark.parametrize("named", ["camera.mp4", "proxy.mp4"])
def test_a_rejected_duplicate_and_its_original_go_together(tmp_path, named):
    root = build(tmp_path / "set", CAMERA, rejected(PROXY), rejected(video("soft.mp4", of=STRANGER)), LATER)
    assert holds(root, PROXY[1])

    take([root], Request(sources=(named,)))

    assert sources(root) == ["later.mp4"]
    barred = [is_barred(root, f"{name}.mp4") for name in ("camera", "proxy", "soft", "later")]
    assert barred == [True, True, False, False]
    assert not holds(root, PROXY[1])
    assert "proxy" not in texts(root)
    assert verify(root) == []


def test_a_video_loses_only_the_rejected_face_that_is_a_duplicate(tmp_path):
    bystander = clip(np.random.default_rng(2))
    root = build(tmp_path / "set", OTHER, CAMERA, unsampled=[PROXY[1], bystander])

    take([root], Request(sources=("camera.mp4",)))

    assert sources(root) == ["other.mp4"]
    assert is_barred(root, "other.mp4")  # Other settings might make a sample of that face.
    assert [holds(root, each) for each in (PROXY[1], bystander, OTHER[1])] == [False, True, True]
    assert len(read_block(root, 0)) == 2
    assert read_copies(root).to_pylist() == []


@pytest.mark.parametrize(("by_track", "left"), [(True, ["camera.mp4"]), (False, [])])
def test_a_rejected_face_is_followed_only_if_its_whole_video_is_named(tmp_path, by_track, left):
    root = build(tmp_path / "set", OTHER, CAMERA, unsampled=[PROXY[1]])
    take([root], Request(tracks=(OTHER[0][0].track,)) if by_track else Request(sources=("other.mp4",)))
    assert sources(root) == left


@pytest.mark.parametrize("is_repack", [False, True])
def test_the_datasets_of_a_takedown_are_compared(tmp_path, is_repack):
    first, second = build(tmp_path / "jan", CAMERA, OTHER), build(tmp_path / "feb", LATER, PROXY)
    if is_repack:
        repack(second, second := tmp_path / "packed", 1)
    take([first, second], Request(sources=("camera.mp4",)))
    assert (sources(first), sources(second)) == (["other.mp4"], ["later.mp4"])


def test_a_large_dataset_is_compared_in_batches_from_its_catalogue(tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.takedown.survey.MIN_CATALOGUE_BLOCKS", 1)
    monkeypatch.setattr(
        "faceloom.takedown.survey.TakedownSurvey._find_blocks_written_in_order", lambda _, times: {*times}
    )
    monkeypatch.setattr("faceloom.takedown.search.copies._BATCH_LOOKS", 1)
    root = build(tmp_path / "set", OTHER, rejected(PROXY), LATER, CAMERA)
    (found,) = find([root], Request(sources=("proxy.mp4",))).found
    assert {source.source: source.why for source in found.sources} == {
        "set/proxy.mp4": "source",
        "set/camera.mp4": "copy",
    }


@pytest.mark.parametrize("stripe", [1, 1000])
def test_a_test_list_may_name_the_rejected_duplicate(tmp_path, monkeypatch, stripe):
    monkeypatch.setattr("faceloom.duplicates.search._SAMPLES_PER_STRIPE", stripe)
    root = build(tmp_path / "set", rejected(PROXY), CAMERA, LATER)
    assert sources(root) == ["camera.mp4", "later.mp4"]
    assert sources(root, "NOT with_copies(source_key = 'proxy.mp4')") == ["later.mp4"]


def test_duplicates_that_are_all_kept_are_still_known(tmp_path):
    root = build(tmp_path / "set", CAMERA, PROXY, LATER, keep="all")
    assert sources(root) == ["camera.mp4", "later.mp4", "proxy.mp4"]
    assert sources(root, "NOT with_copies(source_key = 'proxy.mp4')") == ["later.mp4"]
    take([root], Request(sources=("camera.mp4",)))
    assert sources(root) == ["later.mp4"]


def test_a_named_video_that_was_never_tracked_must_be_checked_by_hand(tmp_path, run):
    root = build(tmp_path / "set", rejected(PROXY), CAMERA)
    write_signatures(root, 0, [])
    command = ("takedown", root, "--source", "proxy.mp4")

    code, told, _ = run(*command)
    assert (code, "duplicates of proxy.mp4 were not searched for" in told) == (1, True)
    assert [run(*command, *more)[0] for more in ((), ("--checked",), ())] == [1, 0, 0]
    assert sources(root) == ["camera.mp4"]


def test_a_takedown_says_what_it_could_not_compare(tmp_path, run):
    first, second = build(tmp_path / "jan", CAMERA, rejected(PROXY), OTHER), build(tmp_path / "feb", LATER)
    write_signatures(first, 1, [])
    shutil.rmtree(second / "signatures")
    command = ("takedown", first, second, "--source", "camera.mp4", "--plan")

    assert [found["uncompared"] for found in json.loads(run(*command, "--json")[1])] == [["proxy.mp4"], ["later.mp4"]]
    assert "not compared, for lack of a fingerprint: proxy.mp4" in run(*command)[1]


@pytest.mark.parametrize("repeats", [False, True])
def test_a_rejected_video_does_not_link_its_excerpts(tmp_path, repeats):
    excerpts = [video("a.mp4", (0, 10)), video("b.mp4", (25, 35), (26,))]
    excerpts += [video("b.mp4", (25, 35), (26,), at_s=50)] * repeats
    root = build(tmp_path / "set", rejected(video("full.mp4", (0, 40))), *excerpts)
    assert sources(root, "with_copies(source_key = 'full.mp4')") == ["a.mp4", "b.mp4"]
    assert sources(root, "with_copies(source_key = 'a.mp4')") == ["a.mp4"]

    take([root], Request(sources=("a.mp4",)))

    assert (sources(root), is_barred(root, "full.mp4")) == (["b.mp4"], True)


@pytest.mark.parametrize("request_", [(), ("--source", "camera.mp4")])
def test_a_build_that_is_added_later_must_be_checked_by_hand(tmp_path, run, request_):
    first, second = build(tmp_path / "jan", CAMERA, OTHER), build(tmp_path / "feb", LATER, PROXY)
    assert run("takedown", first, "--source", "camera.mp4")[0] == 0
    command = ("takedown", first, second, *request_)

    code, told, _ = run(*command)
    assert (code, "not searched for duplicates" in told) == (1, True)
    assert [run(*command, *more)[0] for more in ((), ("--checked",), ())] == [1, 0, 0]


@pytest.mark.parametrize("earlier", ["both", "backup", "licence"])
def test_a_later_takedown_is_complete_if_no_comparison_is_missed(tmp_path, run, earlier):
    first = build(tmp_path / "jan", video("camera.mp4", licence="NC"), OTHER)
    roots = [first, build(tmp_path / "feb", LATER, PROXY)]
    roots += [shutil.copytree(first, tmp_path / "backup")] if earlier == "backup" else []
    request = ("--licence", "NC") if earlier == "licence" else ("--source", "camera.mp4")
    assert run("takedown", *(roots if earlier == "both" else [first]), *request)[0] == 0

    assert [run("takedown", *roots)[0] for _ in range(2)] == [0, 0]
    assert ("proxy.mp4" in sources(roots[1])) == (earlier == "licence")


def test_stricter_filters_keep_the_signatures_of_all_rejected_faces(tmp_path):
    third = video("third.mp4", px=150)
    root = build(tmp_path / "set", OTHER, rejected(PROXY), third, CAMERA)
    rows = pq.read_table(root / "ledger").to_pylist()
    rows[2] |= {"outcome": "rejected", "rule": "sharpness"}
    ledger = pa.Table.from_pylist(rows, pq.read_table(root / "ledger").schema)
    rewrite(root, strict := tmp_path / "strict", ledger, DatasetRecord.load(root).config)
    assert [holds(strict, each[1]) for each in (PROXY, third)] == [True, True]
    assert sources(strict, "with_copies(source_key = 'proxy.mp4')") == ["camera.mp4"]

    take([strict], Request(sources=("camera.mp4",)))

    assert [is_barred(strict, f"{name}.mp4") for name in ("proxy", "third", "other")] == [True, True, False]
    assert [holds(strict, each[1]) for each in (PROXY, third, OTHER)] == [False, False, True]
