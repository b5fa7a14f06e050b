"""A takedown compares the signatures of its datasets, including those of the faces that gave no sample."""

import json
import shutil
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.curation.accounting.stretches import Stretch
from faceloom.duplicates.best_copies import choose_best_copies
from faceloom.duplicates.search import CopySearch
from faceloom.managing.repack import repack, rewrite
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.query.where import select_ids
from faceloom.shards.side_tables.receipts import read_receipts, read_takedown_keys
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


def excerpt(signature, start_s, stop_s):
    return Signature(signature.faces[6 * start_s : 6 * stop_s], signature.motion[6 * start_s : 6 * stop_s])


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


@pytest.mark.parametrize("stripe", [1, 10**6])
def test_a_build_compares_rejected_footage_only_with_kept_footage(tmp_path, monkeypatch, stripe):
    """Otherwise an intro that thousands of videos share would take quadratic time."""
    monkeypatch.setattr("faceloom.duplicates.search._SAMPLES_PER_STRIPE", stripe)
    monkeypatch.setattr("faceloom.duplicates.search._BYTES_PER_SAMPLE", 1)
    monkeypatch.setattr("faceloom.duplicates.search.map_tasks", map_here := lambda work, jobs, _: [*map(work, jobs)])
    monkeypatch.setattr("faceloom.duplicates.stripes.map_tasks", map_here)
    before, after = (rejected(video(name, px=100)) for name in ("before.mp4", "after.mp4"))
    root = build(tmp_path / "set", before, CAMERA, after, rejected(OTHER), rejected(video("again.mp4", of=STRANGER)))
    assert CopySearch(root, DatasetRecord.load(root)).find().alignments[:, :2].tolist() == [[0, 1], [1, 2]]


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
    assert (code, "duplicates of proxy.mp4 (0:00.0 to 0:12.0) were not searched for" in told) == (1, True)
    assert "not compared" not in told
    assert [run(*command, *more)[0] for more in ((), ("--checked",), ())] == [1, 0, 0]
    assert sources(root) == ["camera.mp4"]


def test_a_takedown_says_what_it_could_not_compare(tmp_path, run):
    first, second = build(tmp_path / "jan", CAMERA, rejected(PROXY), OTHER), build(tmp_path / "feb", LATER)
    write_signatures(first, 1, [])
    shutil.rmtree(second / "signatures")
    command = ("takedown", first, second, "--source", "camera.mp4", "--plan")

    assert [found["uncompared"] for found in json.loads(run(*command, "--json")[1])] == [["proxy.mp4"], ["later.mp4"]]
    assert "not compared, for lack of a fingerprint: proxy.mp4" in run(*command)[1]

    # The same holds for a dataset that gets the takedown later.
    take([first], Request(sources=("camera.mp4",)))
    assert "not compared, for lack of a fingerprint: later.mp4" in run("takedown", first, second)[1]


@pytest.mark.parametrize("repeats", [False, True])
def test_a_rejected_video_does_not_link_its_excerpts(tmp_path, repeats):
    excerpts = [video("a.mp4", (0, 10)), video("b.mp4", (25, 35), (26,))]
    excerpts += [video("b.mp4", (25, 35), (26,), at_s=50)] * repeats
    root = build(tmp_path / "set", rejected(video("full.mp4", (0, 40))), *excerpts)
    assert sources(root, "with_copies(source_key = 'full.mp4')") == ["a.mp4", "b.mp4"]
    assert sources(root, "with_copies(source_key = 'a.mp4')") == ["a.mp4"]

    take([root], Request(sources=("a.mp4",)))

    assert (sources(root), is_barred(root, "full.mp4")) == (["b.mp4"], True)


LONG, FIRST, SECOND = video("long.mp4", (0, 40), (1, 26)), video("a.mp4", (0, 10)), video("b.mp4", (25, 35), (26,))


@pytest.mark.parametrize("keep", ["best", "all"])
@pytest.mark.parametrize(("named", "left"), [("a.mp4", ["b.mp4", "other.mp4"]), ("long.mp4", ["other.mp4"])])
def test_a_kept_video_does_not_link_its_excerpts(tmp_path, keep, named, left):
    root = build(tmp_path / "set", LONG, FIRST, SECOND, OTHER, keep=keep)
    take([root], Request(sources=(named,)))
    assert sources(root) == left
    assert verify(root) == []


@pytest.mark.parametrize("long", [LONG, rejected(LONG)], ids=["kept", "rejected"])
@pytest.mark.parametrize("named", [("--source", "a.mp4"), ("--track", FIRST[0][0].track), ("--source", "long.mp4")])
@pytest.mark.parametrize("repeats_request", [False, True])
def test_a_repeated_takedown_looks_only_for_what_was_requested(tmp_path, run, long, named, repeats_request):
    root = build(tmp_path / "jan", long, FIRST, SECOND, OTHER)
    backup = shutil.copytree(root, tmp_path / "backup")
    later = build(tmp_path / "feb", video("a2.mp4", (1, 9), (2,)), video("b2.mp4", (26, 34), (27,)), LATER)
    assert run("takedown", root, *named)[0] == 0

    assert run("takedown", root, backup, later, *(named if repeats_request else ()))[0] == 0

    stays = "long.mp4" not in named
    assert sources(root) == sources(backup) == ["b.mp4"] * stays + ["other.mp4"]
    assert sources(later) == ["b2.mp4"] * stays + ["later.mp4"]


def test_a_receipt_that_does_not_say_what_was_requested_links_no_excerpts(tmp_path):
    root = build(tmp_path / "jan", LONG, FIRST, OTHER)
    backup = shutil.copytree(root, tmp_path / "backup")
    later = build(tmp_path / "feb", video("a2.mp4", (1, 9), (2,)), SECOND)
    take([root], Request(sources=("a.mp4",)))
    (receipt,) = read_receipts(root)
    receipt.model_copy(update={"requested_keys": None}).write(root / "takedowns" / receipt.name)

    take([root, backup, later], Request())

    assert (sources(backup), sources(later)) == (["other.mp4"], ["b.mp4"])


def test_a_repeated_takedown_of_a_licence_spares_the_copies(tmp_path):
    root = build(tmp_path / "jan", video("camera.mp4", licence="NC"), PROXY, keep="all")
    backup = shutil.copytree(root, tmp_path / "backup")
    take([root], Request(licences=("NC",)))
    take([root, backup], Request())
    assert sources(root) == sources(backup) == ["proxy.mp4"]


@pytest.mark.parametrize(("shows", "left"), [((0, 10), []), ((25, 35), ["worst.mp4"])])
def test_a_copy_of_a_copy_goes_if_it_shows_the_requested_moments(tmp_path, shows, left):
    def degrade(signature, first_bit):
        return Signature(signature.faces ^ np.uint64(0b11111 << first_bit), signature.motion)

    worse = degrade(TALK, 32)
    worst = video("worst.mp4", shows, shows[:1])[0], excerpt(degrade(worse, 40), *shows)
    videos = [(FIRST[0], excerpt(TALK, 0, 10)), (LONG[0], worse), worst]
    alone = build(tmp_path / "alone", videos[0], videos[2])
    root = build(tmp_path / "set", *videos)

    for each in (alone, root):
        take([each], Request(sources=("a.mp4",)))

    assert (sources(alone), sources(root)) == (["worst.mp4"], left)


def test_a_track_takes_its_replays_along_but_not_those_of_its_copies(tmp_path):
    passages = [(0, 10), (25, 35), (0, 40)]
    shots = [
        (video("show.mp4", shows, shows[:1], at_s=50 * number)[0], excerpt(TALK, *shows))
        for number, shows in enumerate(passages)
    ]
    first, second, _ = (rows[0].track for rows, _ in shots)
    root = build(tmp_path / "set", *shots)
    assert len(read_copies(root)["footage"].unique()) == 1

    take([root], Request(tracks=(first,)))

    assert pq.read_table(root / "ledger")["clip_id"].to_pylist() == [second]


def test_the_files_with_the_bytes_of_a_copy_go_with_it(tmp_path):
    rows, _ = rejected(video("again.mp4"))
    root = build(
        tmp_path / "set",
        CAMERA,
        PROXY,
        ([replace(rows[0], clip=replace(rows[0].clip, duplicate_of="proxy.mp4"))], TALK),
        OTHER,
    )
    write_signatures(root, 2, [])
    take([root], Request(sources=("camera.mp4",)))
    assert pq.read_table(root / "ledger")["source_key"].to_pylist() == ["other.mp4"]


def followed_by(rule, seconds, face=FACE):
    """``CAMERA``, with another shot from 20 s on that was rejected."""
    ((row,), signature) = CAMERA
    stretch = Stretch(1 if face else None, 20, 20 + seconds, "rejected", rule, face=face)
    return [replace(row, stretches=[*row.stretches, stretch])], signature


@pytest.mark.parametrize(("rule", "face"), [("upscale", FACE), ("crowd", None), ("damaged", None)])
def test_a_named_video_that_was_tracked_in_part_must_be_checked_by_hand(tmp_path, run, rule, face):
    root = build(tmp_path / "set", followed_by(rule, 12, face), OTHER)
    command = ("takedown", root, "--source", "camera.mp4")

    code, told, _ = run(*command)
    assert (code, "duplicates of camera.mp4 (0:20.0 to 0:32.0) were not searched for" in told) == (1, True)
    assert [run(*command, *more)[0] for more in ((), ("--checked",), ())] == [1, 0, 0]
    assert sources(root) == ["other.mp4"]


def test_a_segment_without_a_fingerprint_must_be_checked_by_hand(tmp_path, run):
    root = build(tmp_path / "set", rejected(video("camera.mp4", (12, 24), (13,), at_s=12)), CAMERA, OTHER)
    write_signatures(root, 0, [])
    code, told, _ = run("takedown", root, "--source", "camera.mp4")
    assert (code, "camera.mp4 (0:12.0 to 0:24.0)" in told) == (1, True)


@pytest.mark.parametrize("case", ["no face", "brief", "tracked", "tracked elsewhere", "not named"])
def test_a_rejected_shot_needs_no_check_if_no_copy_of_it_is_missed(tmp_path, run, case):
    camera = (
        followed_by("no_face", 12, None) if case == "no face" else followed_by("yaw", 1.5 if case == "brief" else 12)
    )
    face = [clip(np.random.default_rng(3), 12)]
    roots = [build(tmp_path / "jan", camera, OTHER, LATER, unsampled=face if case == "tracked" else ())]
    if case == "tracked elsewhere":
        roots.append(build(tmp_path / "feb", camera, unsampled=face))
    assert run("takedown", *roots, "--source", "later.mp4" if case == "not named" else "camera.mp4")[0] == 0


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
