"""A mix recognises footage that was encoded again, although nobody has compared its datasets before."""

import json
import shutil
from hashlib import sha256
from unittest.mock import patch

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import faceloom
from faceloom.errors import UserError
from faceloom.host.user_folders import temporary_folder
from faceloom.managing.repack import repack
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision, append_decisions
from faceloom.shards.format.clip_shards import ClipShard, ClipShardList
from faceloom.shards.format.export_origin import ExportOrigin
from faceloom.shards.format.writer import Member, write_tar
from faceloom.shards.side_tables.signatures import Signature, read_signatures_by_track, write_signatures
from faceloom.takedown.findings import Request
from faceloom.usable import matching
from tests.duplicates.copied_videos import CAMERA, FACE, OTHER, PROXY, built, video
from tests.managing.signed_datasets import BO
from tests.shards.casts import in_file
from tests.shards.decided import decide
from tests.takedown.datasets import take

TALK_WINDOWS = (0.5, 6, 12, 18, 24, 30)


def list_served(*roots, **options):
    """Each sample as its video's name and its start there."""
    rows = faceloom.open(roots).samples(["source_key", "t0_s"], **options).to_pylist()
    return sorted((row["source_key"], row["t0_s"]) for row in rows)


def talk(name, px):
    return in_file(f"1:{name}", video(name, (0, 36), TALK_WINDOWS, px=px))


def drop(root, source, t0_s):
    place = FaceSpan(dataset="set", source=source, t0_s=t0_s, t1_s=t0_s + 5, face=FACE)
    append_decisions(root, [ReviewDecision(action="drop", of="clip", places=(place,))])


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("excerpt_px", [100, 900])
def test_an_excerpt_and_its_talk_give_each_moment_once_in_the_better_quality(tmp_path, order, excerpt_px):
    excerpt = in_file("1:excerpt", video("excerpt", (11, 24), (12, 18), px=excerpt_px))
    roots = [built(tmp_path / "a", talk("talk", 300)), built(tmp_path / "b", excerpt)]
    expected = [("talk", start) for start in TALK_WINDOWS]
    if excerpt_px > 300:
        expected = [("excerpt", 1), ("excerpt", 7), *expected[:2], *expected[4:]]
    assert list_served(*roots[::order]) == expected


@pytest.mark.parametrize("dropped", ["large", "small"])
def test_a_drop_costs_every_copy_that_moment_and_no_other(tmp_path, dropped):
    roots = {name: built(tmp_path / name, talk(name, px)) for name, px in (("small", 100), ("large", 300))}
    drop(roots[dropped], dropped, 12)
    remaining = [start for start in TALK_WINDOWS if start != 12]
    assert list_served(*roots.values()) == [("large", start) for start in remaining]
    assert [start for _, start in list_served(*roots.values(), scope="not_dropped")] == remaining * 2


def test_a_copy_is_needless_only_for_a_better_one_that_stays(tmp_path):
    # The middle sample overlaps both others by 3 of its 5 seconds, and they overlap each other by 1.
    starts = {900: 1, 300: 3, 100: 5}
    roots = [built(tmp_path / str(px), video(str(px), windows=(start,), px=px)) for px, start in starts.items()]
    assert list_served(*roots) == [("100", 5), ("900", 1)]


def test_a_copy_stays_where_it_was_edited(tmp_path):
    edited = built(tmp_path / "edited", talk("edited", 100))
    ((track, signature),) = read_signatures_by_track(edited, 0).items()
    faces, motion = signature.faces.copy(), signature.motion.copy()
    faces[-36:], motion[-36:] = BO.faces[:36], BO.motion[:36]
    write_signatures(edited, 0, [(track, Signature(faces, motion))])
    served = list_served(built(tmp_path / "talk", talk("talk", 300)), edited)
    assert served == [("edited", 30), *(("talk", start) for start in TALK_WINDOWS)]


@pytest.mark.parametrize("repacked", [["small"], ["large"], ["small", "large"]])
def test_repacks_are_compared_without_their_builds(tmp_path, repacked):
    roots = {name: built(tmp_path / name, talk(name, px)) for name, px in (("small", 100), ("large", 300))}
    for name in repacked:
        repack(roots[name], tmp_path / f"{name}-packed", 4, shuffle=0)
        shutil.rmtree(roots[name])
        roots[name] = tmp_path / f"{name}-packed"
    assert [name for name, _ in list_served(*roots.values())] == ["large"] * 6


def test_a_few_repacked_samples_do_not_replace_a_whole_copy(tmp_path):
    repack(built(tmp_path / "large", talk("large", 300)), tmp_path / "few", 4, take="1samples")
    served = list_served(built(tmp_path / "small", talk("small", 100)), tmp_path / "few")
    assert [name for name, _ in served] == ["large", *["small"] * 6]


def test_datasets_are_compared_again_only_after_a_change_and_the_cache_names_nobody(tmp_path):
    roots = [built(tmp_path / "a", CAMERA), built(tmp_path / "b", PROXY)]
    with patch.object(matching, "match_samples", wraps=matching.match_samples) as matched:
        assert list_served(*roots) == list_served(*roots[::-1]) == [("camera.mp4", 0.5)]
        decide(roots[0], "drop", "camera.mp4")
        assert (list_served(*roots), matched.call_count) == ([], 1)
        built(roots[1], PROXY, OTHER)
        assert (list_served(*roots), matched.call_count) == ([("other.mp4", 1)], 2)

        file = max((temporary_folder() / "comparisons").glob("*.parquet"), key=lambda file: file.stat().st_mtime_ns)
        assert not {pa.string(), pa.binary()}.intersection(pq.read_schema(file).types)
        file.write_bytes(file.read_bytes()[:-9])
        assert (list_served(*roots), matched.call_count) == ([("other.mp4", 1)], 3)
    with patch("faceloom.usable.comparison.temporary_folder", side_effect=PermissionError):
        assert list_served(*roots) == [("other.mp4", 1)]


def test_a_dataset_without_signatures_is_named(tmp_path, caplog):
    roots = [built(tmp_path / "a", CAMERA), built(tmp_path / "b", PROXY, OTHER)]
    assert (len(list_served(*roots)), caplog.text) == (2, "")
    shutil.rmtree(roots[1] / "signatures")
    assert len(list_served(*roots)) == 3
    assert f"{roots[1]}: 2 samples have no fingerprint" in caplog.text
    assert str(roots[0]) not in caplog.text


def export(dataset, out, shape=(9, 16, 16)):
    """Write an export of all the dataset's samples, which have nothing but their ``meta.json``."""
    rows = sorted(faceloom.open(dataset).samples(["clip_id", "source_key"]).to_pylist(), key=lambda row: row["clip_id"])
    for folder in ("shards", "contents"):
        (out / folder).mkdir(parents=True)
    name = "clips-0-0"
    members = ((row["clip_id"], [Member("meta.json", json.dumps(row).encode())]) for row in rows)
    index, data = write_tar(out / f"shards/{name}.tar", out / f"shards/{name}.parquet", "clips", members)
    hashes = {"sha256": index.tar_sha256, "index_sha256": sha256(data).hexdigest()}
    shapes = ((shape, len(rows)),)
    shard = ClipShard(file=f"shards/{name}.tar", samples=len(rows), bytes=index.tar_bytes, shapes=shapes, **hashes)
    ClipShardList(fps=16, fields=("meta.json",), shards=(shard,)).write(out / "shards.json")
    cells = dict(zip(("frames", "height", "width"), shape, strict=True)) | {"shard": name, "state": "exported"}
    cells |= dict.fromkeys(("prompt", "person", "person_name"), "")
    pq.write_table(pa.Table.from_pylist([row | cells for row in rows]), out / "contents/volume-0.parquet")
    ExportOrigin(dataset=DatasetRecord.load(dataset).checksum).write(out / "export.json")
    return out


def read_every_way(*roots, **options):
    """The names of the videos that a mix serves, on which all its readers must agree."""
    mix = faceloom.open(roots)
    names = mix.samples(["source_key"], **options)[0].to_pylist()
    assert sorted(sample["source_key"] for sample in mix.torch(["source_key"], **options)) == sorted(names)
    if not options:
        ids = mix.samples(["clip_id"])[0].to_pylist()
        assert [mix.sample(row)["__key__"] for row in range(len(mix))] == ids
    return sorted(names)


@pytest.fixture
def builds(tmp_path):
    first = built(tmp_path / "a/dataset", in_file("1:camera", CAMERA))
    return first, built(tmp_path / "b/dataset", in_file("1:proxy", PROXY), in_file("1:other", OTHER))


@pytest.mark.parametrize("place", ["b/export", "clips"])
def test_an_export_obeys_the_other_members(builds, tmp_path, place):
    clips = export(builds[1], tmp_path / place)
    better_clips = export(builds[0], tmp_path / "a/export")
    assert read_every_way(clips, better_clips) == ["camera.mp4", "other.mp4"]
    assert read_every_way(clips, better_clips, where="frames = 9 AND source_key <> 'camera.mp4'") == ["other.mp4"]

    # The dataset has another shape, so its samples are no duplicates of the clips.
    assert read_every_way(builds[0], clips) == ["a_proxy.mp4", "camera.mp4", "other.mp4"]
    decide(builds[0], "drop", "camera.mp4")
    assert read_every_way(builds[0], clips) == ["other.mp4"]
    take([builds[0]], Request(sources=("camera.mp4",)))
    with pytest.raises(UserError, match=f"faceloom takedown {builds[0]} {builds[1]}"):
        read_every_way(builds[0], clips)


def test_the_drops_in_the_dataset_of_an_export_apply_to_the_other_members(builds, tmp_path):
    decide(builds[1], "drop", "a_proxy.mp4")
    assert read_every_way(builds[0], export(builds[1], tmp_path / "b/export")) == ["other.mp4"]


def test_exports_of_one_dataset_are_duplicates_only_in_the_same_shape(builds, tmp_path):
    small, large = (export(builds[1], tmp_path / f"{size}px", (9, size, size)) for size in (16, 32))
    assert read_every_way(small, large) == ["a_proxy.mp4", "a_proxy.mp4", "other.mp4", "other.mp4"]
    decide(builds[1], "drop", "other.mp4")
    assert read_every_way(export(builds[1], tmp_path / "fewer"), small) == ["a_proxy.mp4"]


def test_an_export_without_its_dataset_is_named(builds, tmp_path, caplog):
    clips = export(builds[1], tmp_path / "elsewhere/clips")
    assert len(read_every_way(builds[0], clips)) == 3
    assert f"{clips}: the dataset of this export was not found" in caplog.text
