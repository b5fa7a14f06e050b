"""``--for webdataset``, as tarfile, webdataset and datasets read it. The footage has no face, so landmarks are stand-ins."""

import io
import json
import os
import shutil
from contextlib import suppress
from itertools import count
from unittest.mock import patch

import av
import numpy as np
import pytest

from faceloom.errors import UserError
from faceloom.exports.checks.folder_check import check
from faceloom.exports.clips.checksums import ExportChecksums
from faceloom.exports.files import find_exported_video
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.registry import TARGETS, target_of
from faceloom.exports.targets.shapes import frames_of, resolve_lengths
from faceloom.exports.targets.target import CAPTION
from faceloom.exports.tars import contents, volumes
from faceloom.exports.tars.packer import ClipShardPacker
from faceloom.shards.format.clip_shards import read_clip_shards
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.storage.location import location
from faceloom.takedown.findings import Request
from tests.exports import coded_footage, packed_exports, remote_exports
from tests.exports.coded_footage import InProcess, write_people
from tests.exports.export_updates import decide, tree, undo
from tests.exports.packed_exports import export
from tests.exports.remote_exports import OUT
from tests.exports.writing import follow_takedowns
from tests.histories.studio import read_texts, unpack
from tests.takedown.datasets import take

_small = packed_exports._small
made = packed_exports.made

footage, _quick = coded_footage.footage, remote_exports._quick


class Killed(BaseException):
    pass


def rewritten(dataset, out):
    before = {tar: tar.stat().st_mtime_ns for tar in out.glob("shards/*.tar")}
    export(dataset, out)
    return {tar.name.partition("-")[0] for tar in out.glob("shards/*.tar") if tar.stat().st_mtime_ns != before.get(tar)}


@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
def test_other_readers_get_what_training_should(made, tmp_path):
    import webdataset
    from torch.utils.data import default_collate

    dataset, out, (a, b, c) = made
    options = {"fps": 12, "control": "lip-mask"}
    assert "2 shards" in export(dataset, out, **options)
    assert not [*out.rglob("*.mp4"), *out.glob("unpacked/*")]
    tars = sorted(map(str, out.glob("shards/*.tar")))
    samples = {each["__key__"]: each for each in webdataset.WebDataset(tars, shardshuffle=False).decode()}
    batch = default_collate([samples[each.id] for each in (a, b, c)])
    assert (batch["prompt.txt"], batch["meta.json"]["person"]) == ([CAPTION] * 3, ["anna", "anna", "bob"])
    assert batch["meta.json"]["transcript"] == ["w2", "w0", "w0"]
    assert batch["landmarks.npy"][:, 8, 477, :2].tolist() == [[48, 32], [48, 32], [32, 32]]
    assert [each.shapes for each in read_clip_shards(out).shards] == [(((9, 64, 96), 2),), (((9, 64, 64), 1),)]
    for name, tracks in (("video.mp4", 1), ("lip_mask.mp4", 0)):
        with av.open(io.BytesIO(samples[c.id][name])) as video:
            assert (video.streams.video[0].average_rate, len(video.streams.audio)) == (12, tracks)

    datasets = pytest.importorskip("datasets", minversion="5")

    def load():
        return datasets.load_dataset(str(out), split="train", cache_dir=str(tmp_path / "cache"))

    assert {row["__key__"]: (row["meta.json"], row["landmarks.npy"]) for row in load()} == {
        key: (each["meta.json"], each["landmarks.npy"].tolist()) for key, each in samples.items()
    }
    (out / "README.md").write_text((out / "README.md").read_text() + "mine")
    decide(dataset, "drop", c.id)
    decide(dataset, "caption", a.id, text="né\n1")
    export(dataset, out, **options)
    assert {row["__key__"]: row["prompt.txt"] for row in load()} == {a.id: "né\n1", b.id: CAPTION}


def test_a_change_rewrites_only_its_shard_and_needs_no_source(made, tmp_path):
    dataset, out, (a, b, c) = made
    export(dataset, out)
    shutil.rmtree(tmp_path / "footage")
    before, video = tree(out), unpack(out)[c.id]["video.mp4"]
    assert find_exported_video(out, c.id, 1).read_bytes() == video
    decided = decide(dataset, "drop", c.id)
    assert (rewritten(dataset, out), unpack(out).keys()) == (set(), {a.id, b.id})
    assert find_exported_video(out, c.id, 1).read_bytes() == video
    decided += decide(dataset, "caption", a.id, text="new")
    assert rewritten(dataset, out) == {"96x64x9"}
    undo(dataset, decided)
    export(dataset, out)
    assert tree(out) == before
    c.person = "carl"
    write_people(dataset, [a, b, c])
    assert rewritten(dataset, out) == {"mixed"}
    assert json.loads(unpack(out)[c.id]["meta.json"])["person"] == "carl"


def test_a_takedown_on_s3_also_reaches_a_borrowed_image(made, s3, monkeypatch):
    monkeypatch.setattr(contents, "BLOCKS_PER_VOLUME", 1)
    dataset, out, (a, b, c) = made
    export(dataset, out), export(dataset, OUT)
    assert s3.objects("build/export/shards/") == tree(out / "shards")
    assert not s3.objects("build/export/unpacked/")
    s3.lines.clear()
    export(dataset, OUT)
    assert not s3.count(".*export/(shards|contents)/[^ &]*\\.")
    assert json.loads((lent := unpack(OUT)[a.id])["meta.json"])["reference_sample"] == b.id
    take([dataset], Request(sources=("b",)))
    follow_takedowns(dataset, OUT)
    assert unpack(OUT).keys() == {c.id}
    texts = read_texts(location(OUT))
    assert b.id not in texts
    assert lent["reference.jpg"].decode("latin-1") not in texts
    export(dataset, OUT)
    assert unpack(OUT).keys() == {a.id, c.id}


@pytest.mark.parametrize("change", [pytest.param("first packing", marks=pytest.mark.slow), "drop that is undone"])
def test_a_kill_after_any_write_resumes_to_the_same_files(made, tmp_path, monkeypatch, change):
    monkeypatch.setattr(volumes, "MIN_CLIPS_PER_SHAPE", 3)
    dataset, out, (_, _, c) = made
    with patch.object(ClipShardPacker, "pack", return_value=0):
        export(dataset, out)
    begun = shutil.copytree(out, tmp_path / "begun")
    shutil.rmtree(tmp_path / "footage")
    export(dataset, out)
    wanted, replace, left = tree(out), os.replace, 0

    def dying(old, new):
        nonlocal left
        replace(old, new)
        if "driver" not in str(new) and (left := left - 1) == 0:
            raise Killed

    for writes in count(1):
        decided, left = decide(dataset, "drop", *[c.id] * ("drop" in change)), writes
        if not decided:
            shutil.rmtree(out)
            shutil.copytree(begun, out)
        with suppress(Killed), patch.object(os, "replace", dying):
            export(dataset, out)
        unpack(out)
        undo(dataset, decided)
        export(dataset, out)
        assert tree(out) == wanted, writes
        if left:
            break
    assert writes > 8


def test_damage_is_found_and_repaired(made):
    dataset, out, (a, _, _) = made
    export(dataset, out)
    wanted, tar = tree(out / "shards"), out / "shards/96x64x9-00000-0000.tar"
    for lost in (tar, tar.with_suffix(".parquet"), out / "shards.json", out / "contents/volume-00000.parquet"):
        lost.unlink()
        export(dataset, out)
        assert tree(out / "shards") == wanted, lost
    assert [row.faults for row in check(out, TARGETS["webdataset"], 9)] == [()] * 3
    tar.write_bytes(tar.read_bytes().replace(b"mdat", b"MDAT", 1))
    assert [row.name for row in check(out, TARGETS["webdataset"], 9) if row.faults] == [f"shards/{tar.name}"]
    decide(dataset, "caption", a.id, text="new")
    export(dataset, out)
    assert [b"mdat" in each["video.mp4"] for each in unpack(out).values()] == [True] * 3


def test_a_kill_during_a_repair_loses_no_clip(made):
    dataset, out, _ = made
    export(dataset, out)
    wanted, tar = unpack(out), out / "shards/96x64x9-00000-0000.tar"
    os.truncate(tar, tar.stat().st_size * 3 // 4)
    with patch("faceloom.exports.tars.packer.commit_volume", side_effect=Killed), pytest.raises(Killed):
        export(dataset, out)
    export(dataset, out)
    assert unpack(out).keys() == wanted.keys()


def test_a_dropped_clip_leaves_its_tar_even_if_no_worker_can_start(made):
    dataset, out, (a, b, c) = made
    export(dataset, out)
    decide(dataset, "drop", b.id)
    with patch.object(InProcess, "run", side_effect=UserError("no cluster")), pytest.raises(UserError):
        export(dataset, out)
    assert unpack(out).keys() == {c.id}
    export(dataset, out)
    assert unpack(out).keys() == {a.id, c.id}


def test_clips_that_never_arrive_end_the_run(made):
    with (
        patch("faceloom.exports.tars.tars.read_loose_files", return_value=None),
        pytest.raises(UserError, match="all nodes share this folder"),
    ):
        export(*made[:2])


def test_shards_have_even_sizes_and_only_a_small_one_is_filled_up(monkeypatch):
    monkeypatch.setattr(volumes, "_weigh", lambda *_: 10_000_000)
    slots, sizes = [], []
    for clips in (10, 146, 3, 4):
        slots += list(volumes._assign_shards(None, None, 0, slots, [contents.ShardSlot("", state="exported")] * clips))
        sizes.append(np.unique([slot.shard for slot in slots], return_counts=True)[1].tolist())
    assert sizes == [[10], [52, 52, 52], [52, 52, 52, 3], [52, 52, 52, 7]]


def test_a_later_build_copies_from_the_shards(made, tmp_path):
    dataset, out, _ = made
    for block in range(2):
        write_analysis(dataset, block, [], b"")
    for folder, earlier, copied in ((out, (), 0), (tmp_path / "new", (dataset, out), 3)):
        plan = prepare(dataset, folder, "webdataset", ExportOptions(9, control="lip-mask"))
        (
            runner := InProcess(plan, lambda _: None, ExportChecksums.load(dataset, dict([earlier] if earlier else [])))
        ).run({})
        assert (runner.copied, unpack(folder)) == (copied, unpack(out))


def test_lengths_that_nobody_names_suit_wan_and_ltx2():
    target = target_of("webdataset", 25)
    assert (target.usual_frames, resolve_lengths(target, "auto")) == (97, (73, 81, 89, 97, 105, 113, 121))
    assert [frames_of("webdataset", target, asked, 5.0) for asked in (None, 124)] == [121, 124]
