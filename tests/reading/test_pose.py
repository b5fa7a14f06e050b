"""Readers serve one convention of head pose, whichever version stored a sample."""

import io
import json
import tarfile
from hashlib import sha256
from pathlib import Path

import numpy as np
import pytest
from scipy.spatial.transform import Rotation

import faceloom
from faceloom.captions.measured import FaceMotion
from faceloom.landmarks.geometry import load_packaged_face, metric_landmarks
from faceloom.landmarks.record import quantise
from faceloom.landmarks.stored import read_pose, record_of
from faceloom.reading.mix.mix import DatasetMix
from faceloom.shards.format.clip_shards import ClipShard, ClipShardList
from faceloom.shards.format.writer import Member, write_tar
from tests.archives import unpack

ARCHIVES = Path(__file__).parents[1] / "stored_data"
TURNS = Rotation.from_euler("YXZ", [(0, 0, 0), (30, -10, 5), (-40, 15, -20)], degrees=True)


@pytest.fixture(scope="module")
def builds(tmp_path_factory):
    """Builds of the same footage, by a release that stored MediaPipe's rotations and by one that did not."""
    folders = [tmp_path_factory.mktemp(release) for release in ("01ec0c92", "dd856615")]
    for folder, release in zip(folders, ("01ec0c92", "dd856615"), strict=True):
        unpack(ARCHIVES / f"{release}.tar.xz", folder)
    return [folder / "finished" for folder in folders]


def read_stored_poses(build):
    poses = {}
    for path in sorted(build.glob("dataset/shards/*.base.tar")):
        with tarfile.open(path) as tar:
            members = [member for member in tar if member.name.endswith(".pose.npy")]
            poses |= {member.name[:16]: np.load(io.BytesIO(tar.extractfile(member).read())) for member in members}
    return poses


def max_angle_deg(pose, other):
    first, second = (Rotation.from_matrix(np.asarray(each)[:, :3, :3]) for each in (pose, other))
    return np.degrees((first * second.inv()).magnitude()).max()


def film_turns(centre_px):
    """The landmarks in px of a head in ``TURNS``, without perspective, as MediaPipe's model sees it."""
    vertices = np.pad(load_packaged_face().vertices, [(0, 10), (0, 0)], "edge")
    return np.stack([turn.apply(vertices) for turn in TURNS]) * [10, -10, -10] + [*centre_px, 0]


def test_the_fit_reproduces_what_a_new_build_stores(builds):
    for sample in faceloom.open(builds[1]).torch(["pose.npy", "landmarks.u16.npy", "meta.json"]):
        stored = sample["pose.npy"].numpy()
        del sample["meta.json"]["pose_convention"]
        sample["pose.npy"] = stored.copy()
        sample["pose.npy"][:, :3, :3] = np.eye(3)
        assert max_angle_deg(read_pose(sample), stored) < 0.02
        np.testing.assert_array_equal(read_pose(sample)[..., 3], stored[..., 3])


def test_an_older_build_gives_the_poses_of_a_new_one_and_keeps_its_stored_field(builds):
    older, newer = map(read_stored_poses, builds)
    samples = faceloom.open(builds[0]).torch(["pose", "pose.npy"])
    assert len(samples) == 2
    for sample in samples:
        key = sample["__key__"]
        np.testing.assert_array_equal(sample["pose.npy"], older[key])
        assert max_angle_deg(sample["pose"], newer[key]) < 0.1 < 1 < max_angle_deg(older[key], newer[key])


def test_a_mix_of_both_kinds_has_one_convention_and_leaves_new_poses_alone(builds, monkeypatch):
    newer = read_stored_poses(builds[1])
    # Both builds have the same files, which a mix would read from the first one only.
    monkeypatch.setattr(DatasetMix, "_open_members", lambda mix, *_: mix.datasets)
    with faceloom.open(builds).loader(["pose"], 4, prefetch_mib=0) as loader:
        batch = next(loader)
    assert sorted(batch["__dataset__"].tolist()) == [0, 0, 1, 1]
    for key, dataset, pose in zip(batch["__key__"], batch["__dataset__"], batch["pose"], strict=True):
        assert max_angle_deg(pose, newer[key[:16]]) < 0.1
        assert np.array_equal(pose, newer[key[:16]]) == bool(dataset)


def test_the_record_of_a_streamed_sample_and_its_caption_have_that_convention_too(builds):
    newer = read_stored_poses(builds[1])
    fields = ["meta.json", "landmarks.u16.npy", "blendshapes.npy", "pose.npy"]
    sample = next(iter(faceloom.open(builds[0]).webdataset(fields).decode()))
    for pose in (record_of(sample).pose, FaceMotion.from_fields(sample.__getitem__).pose):
        assert max_angle_deg(pose, newer[sample["__key__"]][: len(pose)]) < 0.1


@pytest.mark.parametrize("panel", [(0, 0, 1920, 1080), (960, 0, 960, 1080)], ids=["frame", "panel"])
def test_a_face_at_the_side_gets_its_true_rotation(panel):
    x, y, w, h = panel
    points_px = film_turns((1750, 300))
    stored = metric_landmarks((points_px - [x, y, 0]) / [w, h, w], w, h, load_packaged_face()).pose
    meta = {"source_wh": [1920, 1080], "panel_xywh": list(panel)}
    codes = quantise(points_px / [1920, 1080, 1920])
    pose = read_pose({"meta.json": meta, "pose.npy": stored, "landmarks.u16.npy": codes})
    assert max_angle_deg(pose, TURNS.as_matrix()) < 0.05 < 4 < max_angle_deg(stored, TURNS.as_matrix())
    np.testing.assert_array_equal(pose[..., 3], stored[..., 3])


def test_an_export_that_holds_both_kinds_is_decoded_sample_by_sample(tmp_path):
    points_px = film_turns((700, 200)).astype(np.float32)
    points_px[1] = 0  # This frame has no face.
    stored = np.tile(np.eye(4, dtype=np.float32), (3, 1, 1))

    def list_members(meta):
        members = [Member("meta.json", json.dumps(meta).encode())]
        for name, array in {"landmarks.npy": points_px, "pose.npy": stored}.items():
            np.save(stream := io.BytesIO(), array)
            members.append(Member(name, stream.getvalue(), "float32", array.shape))
        return members

    (tmp_path / "shards").mkdir()
    samples = [("a", list_members({})), ("b", list_members({"pose_convention": "as_seen"}))]
    index, data = write_tar(tmp_path / "shards/a.tar", tmp_path / "shards/a.parquet", "clips", samples)
    facts = {"bytes": index.tar_bytes, "sha256": index.tar_sha256, "index_sha256": sha256(data).hexdigest()}
    shard = ClipShard(file="shards/a.tar", samples=2, shapes=(((3, 480, 832), 2),), **facts)
    fields = ("meta.json", "landmarks.npy", "pose.npy")
    ClipShardList(fps=16, fields=fields, shards=(shard,)).write(tmp_path / "shards.json")

    older, newer = faceloom.open(tmp_path).torch(["pose"])
    assert max_angle_deg(older["pose"][::2], TURNS.as_matrix()[::2]) < 0.01
    np.testing.assert_array_equal(older["pose"][1], np.eye(4))
    np.testing.assert_array_equal(newer["pose"], stored)
