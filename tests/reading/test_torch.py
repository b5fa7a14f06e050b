"""``.torch()``, its sampler, and the loader that decodes, on datasets and on the shards of exports."""

import io
import json
import math
import pickle
import shutil
import sys
import tarfile
from collections import Counter
from concurrent.futures import wait
from itertools import chain, islice
from unittest.mock import Mock

import av
import numpy as np
import pytest
import torch
from PIL import Image
from torch.utils.data import ConcatDataset, DataLoader, default_collate

import faceloom
from faceloom.errors import UserError
from faceloom.landmarks.face_reader import FaceReader
from faceloom.reading import export_reader
from faceloom.reading.shapes import ShapeSampler
from faceloom.shards.cache import ShardCache
from faceloom.shards.format.clip_shards import read_clip_shards
from faceloom.shards.index import DamageError
from faceloom.shards.video import decode_audio, encode_video
from faceloom.takedown.findings import Request
from faceloom.video.sample_video import encode_sample
from tests.exports import packed_exports
from tests.exports.coded_footage import footage  # noqa: F401
from tests.exports.packed_exports import _small, made  # noqa: F401
from tests.exports.remote_exports import _quick  # noqa: F401
from tests.lean import lean
from tests.reading.packed_export import SHAPES, pack, take_batches
from tests.reading.reviewed_build import talks  # noqa: F401
from tests.reading.uneven_build import ids, keys, show  # noqa: F401
from tests.shards.decided import decide, decide_person
from tests.shards.quick_watch import _looking  # noqa: F401
from tests.takedown.datasets import take

# ruff: noqa: F811


@pytest.fixture
def export(tmp_path):
    return pack(tmp_path / "export")


def untar(root, key):
    found = {}
    for path in root.glob("shards/*.tar"):
        with tarfile.open(path) as tar:
            found |= {each.name[17:]: io.BytesIO(tar.extractfile(each).read()) for each in tar if key in each.name}
    return found


def frames_of(file):
    with av.open(file) as video:
        return np.stack([frame.to_ndarray(format="rgb24") for frame in video.decode(video=0)])


def load(root, count, **options):
    with faceloom.open(root).loader(["landmarks"], 2, prefetch_mib=0, **options) as loader:
        return take_batches(loader, count), json.loads(json.dumps(loader.state()))


def test_a_real_sample_is_decoded_and_its_landmarks_lie_on_the_face(talks):
    fields = ["video", "landmarks", "valid", "reference", "pose", "lip_mask", "yaw_p95_deg"]
    (clip,) = faceloom.open(talks).torch(fields)
    files = untar(talks / "dataset", clip["__key__"])
    meta, video = json.load(files["meta.json"]), frames_of(files["video.mp4"])
    assert np.array_equal(clip["video"], video)
    assert np.array_equal(clip["pose"][..., 3], np.load(files["pose.npy"])[..., 3])  # test_pose.py has the rotations
    assert np.abs(clip["reference"].numpy() - np.asarray(Image.open(files["reference.jpg"]), float)).mean() < 2
    assert clip["valid"].tolist() == [True] * meta["n_valid"] + [False] * (49 - meta["n_valid"])
    assert clip["yaw_p95_deg"] == pytest.approx(meta["statistics"]["yaw_p95_deg"])
    with FaceReader("mediapipe", "this test") as reader:
        seen = reader.still(video[9]).points[0] * [720, 480, 720]
    assert np.abs(clip["landmarks"][9].numpy() - seen).mean(0).max() < 0.015 * np.ptp(seen[:, 1])
    x, y = seen[[13, 14], :2].mean(0).astype(int)
    assert (clip["lip_mask"][9, y, x], clip["lip_mask"][9, y - 60, x]) == (255, 0)


def test_a_moved_export_gives_what_its_tars_hold(made, tmp_path):
    dataset, out, (a, b, c) = made
    packed_exports.export(dataset, out, control="lip-mask")
    shutil.rmtree(dataset)
    opened = faceloom.open(out.rename(tmp_path / "moved"))
    clips = opened.torch(["video", "landmarks", "valid", "prompt", "lip_mask", "transcript"])
    assert keys(clips) == ids(opened) == [c.id, *sorted([a.id, b.id])]
    assert (len(opened), opened[0]["__key__"], opened[b.id]["__key__"]) == (3, c.id, b.id)
    for clip in clips:
        files = untar(opened.path, clip["__key__"])
        assert np.array_equal(clip["video"], frames_of(files["video.mp4"]))
        assert np.allclose(clip["lip_mask"], frames_of(files["lip_mask.mp4"])[..., 0], atol=3)
        assert all(np.array_equal(clip[name], np.load(files[f"{name}.npy"])) for name in ("landmarks", "valid"))
        assert clip["prompt"] == files["prompt.txt"].read().decode()
        assert clip["transcript"] == json.load(files["meta.json"])["transcript"]
    with opened.loader(["valid.npy"], 2, where="person = 'anna' AND transcript = 'w0'") as loader:
        batch = next(loader)
    assert (batch["__key__"], batch["valid.npy"].tolist()) == ([b.id] * 2, [[False] + [True] * 8] * 2)
    for message, options in {
        "with --control landmarks": {"fields": "control"},
        "did you mean video": {"fields": "videos"},
        "none satisfies": {"where": "width > 96"},
        "has the columns": {"where": "yaw_p95_deg < 9"},
        "open its build": {"scope": "stored"},
    }.items():
        with pytest.raises(UserError, match=message):
            opened.torch(**options)


@pytest.mark.usefixtures("_looking")
def test_a_takedown_reaches_the_open_reader_of_an_export(made):
    dataset, out, _ = made
    packed_exports.export(dataset, out)
    clips = faceloom.open(out).torch("person")
    assert [each["person"] for each in clips] == ["bob", "anna", "anna"]
    take([dataset], Request(sources=("c",)))
    packed_exports.export(dataset, out)
    assert [each["person"] for each in clips] == ["anna"] * 3


def test_audio_is_mixed_resampled_and_in_time():
    frames = np.zeros((16, 16, 16, 3), np.uint8)
    times = np.arange(36_000) / 48_000
    tone = np.sin(2 * np.pi * 440 * times) * (times > 0.25)
    sound = np.outer([0.2, 0.6], tone).astype(np.float32)
    audio = decode_audio(encode_sample(frames, 16, sound, lean().sample_video), 16_000)
    assert np.abs(audio - np.pad(0.4 * tone[::3], (0, 4000))).mean() < 0.01
    assert decode_audio(encode_video(frames, 16), 8000).tolist() == [0] * 8000


@pytest.mark.parametrize("start", ["fork", "spawn"])
def test_workers_read_local_and_remote_storage(show, export, s3, tmp_path, start):
    decide_person(show, "drop", "anna")
    cache = ShardCache(tmp_path / "cache", 1 << 30)
    both = [faceloom.open(s3.put_folder(show, "show")).torch("person", cache=cache)]
    both += [faceloom.open(s3.put_folder(export, "export")).torch("video", cache=cache)]
    both += [faceloom.open(show).torch("person"), faceloom.open(export).torch("video")]
    assert both[0][0]["person"] == "bo"  # the worker inherits a connection
    found = DataLoader(ConcatDataset(both), num_workers=1, multiprocessing_context=start, timeout=200)
    expected = [*["bo"] * 3, "cy", "dee", "dee", *SHAPES.values()]
    assert [each["person"][0] if "person" in each else each["video"].shape[1:4] for each in found] == expected * 2


@pytest.mark.usefixtures("_looking")
def test_where_holds_through_reviews_takedowns_and_resuming(show):
    decide(show, "drop", "dee.mp4", 4)
    opened, where = faceloom.open(show), "person != 'anna'"
    clips = opened.torch(["person"], where=where)
    assert [each["person"] for each in clips] == ["bo", "bo", "bo", "cy", "dee"]
    with opened.loader(["person", "valid", "meta.json"], 5, where=where, prefetch_mib=0) as loader:
        first, state, second = next(loader), loader.state(), next(loader)
    assert sorted(meta["clip_id"] for meta in first["meta.json"]) == sorted(keys(clips))
    decide_person(show, "drop", "bo")
    with opened.loader(["pose.npy"], 5, state=state, prefetch_mib=0) as loader:
        assert next(loader)["__key__"] == second["__key__"]
    sent = pickle.dumps(clips)
    take([show], Request(sources=("cy.mp4",)))
    for each in (clips, pickle.loads(sent)):  # noqa: S301
        assert (len(each), {clip["person"] for clip in each}) == (5, {"bo", "dee"})


def test_an_open_dataset_has_a_length_and_its_stream_can_be_batched(show):
    decide(show, "caption", "dee.mp4", 4, text="hello")
    opened = faceloom.open(show)
    assert (len(opened), opened[-1]["meta.json"]["prompt"]) == (12, "hello")
    assert (opened[0]["__key__"] in opened, "0" * 16 in opened) == (True, False)
    *_, batch = DataLoader(opened.webdataset([]).decode(), batch_size=2)
    assert (batch["meta.json"]["prompt"], batch["meta.json"]["n_valid"].tolist()) == ([None, "hello"], [49, 49])


def test_a_stream_decodes_a_field_that_the_user_adds_by_its_extension(show):
    stream = faceloom.open(show).webdataset([]).map(lambda sample: sample | {"label.cls": b"3"})
    assert next(iter(stream.decode()))["label.cls"] == 3


def test_mixed_shapes_need_the_sampler_or_a_collation_of_their_own(export):
    clips = faceloom.open(export).torch(["video", "landmarks"])
    assert clips.shapes == Counter(SHAPES.values())
    with pytest.raises(UserError, match=r"batch_sampler=samples.sampler\(2\)"):
        list(DataLoader(clips, 2))
    assert len(list(DataLoader(clips, 2, collate_fn=list))) == 6
    assert sorted("".join(take_batches(DataLoader(clips, batch_sampler=clips.sampler(2)), 99))) == list(SHAPES)
    sounds = faceloom.open(export).torch("audio")
    assert default_collate([sounds[0], sounds[-1]])["audio"].shape == (2, 3000)
    torch.save(clips[0], export / "clip.pt")
    assert torch.load(export / "clip.pt")["__key__"] == "a"


@pytest.mark.parametrize(("drop_last", "steps", "different"), [(False, 3, 11), (True, 1, 6)])
def test_ranks_get_equally_many_batches(export, drop_last, steps, different):
    clips = faceloom.open(export).torch("landmarks")
    samplers = [clips.sampler(2, drop_last=drop_last, rank=rank, world=3) for rank in range(3)]
    shares = [take_batches(DataLoader(clips, batch_sampler=each), 99) for each in samplers]
    assert [*map(len, shares), *map(len, samplers)] == [steps] * 6
    assert len(set("".join(chain(*shares)))) == different


def test_the_order_depends_on_seed_and_epoch_alone(export):
    one, same, other = (faceloom.open(export).torch("video").sampler(2, seed=seed) for seed in (0, 0, 1))
    same.set_epoch(1)
    assert list(other) != list(one) != list(one) == list(same)


def test_a_sampler_of_ten_million_holds_no_list_and_stays_with_few_shards():
    before = sys.getallocatedblocks()
    batches = iter(ShapeSampler([(250,) * 20_000] * 2, 64, 0, False, 0, 1))
    assert len({sample // 250 for batch in islice(batches, 20) for sample in batch}) == 34
    assert sys.getallocatedblocks() - before < 10_000


def test_a_loader_of_several_shapes_is_fair_and_resumes_on_other_ranks(export):
    (whole, _), (begun, state) = load(export, 22), load(export, 5)
    assert Counter("".join(whole)) == dict.fromkeys(SHAPES, 4)
    halves = [load(export, 17, state=state, rank=rank, world=2)[0] for rank in range(2)]
    assert begun + list(map(str.__add__, *halves, strict=False)) == whole
    with pytest.raises(UserError, match="original global_batch"):
        faceloom.open(export).loader(["video"], 4, state=state)


@pytest.mark.usefixtures("_looking")
@pytest.mark.parametrize(("named_shards", "touched"), [(256, "hk"), (0, "hijk")])
def test_readers_go_on_without_the_clips_that_leave_an_export(export, tmp_path, monkeypatch, named_shards, touched):
    monkeypatch.setattr(export_reader, "_NAMED_SHARDS", named_shards)
    clips = faceloom.open(export).torch("video", cache=ShardCache(tmp_path / "cache", 1 << 30))
    assert keys(clips) == list(SHAPES)
    (cached,) = (tmp_path / "cache").glob(read_clip_shards(export).shards[1].sha256 + "*")
    planned = load(export, 23)[0][1:]
    with faceloom.open(export).loader(["landmarks"], 2, prefetch_mib=0) as loader:
        _, state = next(loader), loader.state()
        wait(row for batch in loader._pending for row in batch.rows)
        pack(export, without="hk")
        found = take_batches(loader, 22)
    assert found == load(export, 22, state=state)[0]
    assert all(now == then or then in touched for now, then in zip(chain(*found), chain(*planned), strict=True))
    assert set(chain(*found)) == set(keys(clips)) == SHAPES.keys() - set("hk")
    assert set(keys(clips)[7:10]) == set("ij")
    assert not cached.exists()


def test_a_reader_waits_for_an_update_but_reports_damage(export, monkeypatch):
    early, late = (faceloom.open(export).torch("video") for _ in range(2))
    (export / "shards/rare.parquet").unlink()
    with pytest.raises(DamageError, match=r"rare\.parquet: missing"):
        early[-1]
    read_clip_shards(export).model_copy(update={"complete": False}).write(export / "shards.json")
    monkeypatch.setattr(export_reader, "time", Mock(time=lambda: math.inf))
    with pytest.raises(UserError, match="unfinished"):
        late[-1]
    export_reader.time.sleep = lambda _: pack(export)
    assert late[-1]["__key__"] == "k"
