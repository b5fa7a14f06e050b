"""Which samples a better copy makes needless, and who then leaves them out."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from faceloom.audit.sql import ask
from faceloom.duplicates import search
from faceloom.duplicates.best_copies import choose_best_copies
from faceloom.duplicates.tracks import TRACKS_TABLE
from faceloom.errors import UserError
from faceloom.managing.relations import relate
from faceloom.managing.repack import repack
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables.signatures import Signature, read_signatures
from faceloom.shards.side_tables.worse_copies import get_base_checksum, read_copies, select_worse_copies
from faceloom.storage.location import location
from faceloom.takedown.findings import Request
from faceloom.training.batches.dataset_reader import open_datasets
from faceloom.training.config import DataConfig
from tests.curation import ledgers
from tests.duplicates.copied_videos import CAMERA, OTHER, PROXY, TALK, built, ids, trained_on, video, worse
from tests.shards.footage import clip
from tests.shards.layered import add_latents
from tests.takedown.datasets import take, texts


@pytest.mark.parametrize(
    ("better", "other"),
    [
        ({}, {"px": 180}),
        ({"clear": 150}, {"px": 600, "clear": 153}),  # enlarged
        ({"clear": 150}, {"px": 200, "clear": 142}),  # the proxy of a soft original
        ({"clear": 150}, {"px": 180, "clear": 110}),
        ({"clear": 150}, {"clear": 140}),
        ({}, {"px": 180, "clear": 110}),
        ({}, {"fps": 15}),
        ({}, {"px": 450, "fps": 15}),
        ({"fps": 60}, {"px": 310}),
        ({"px": 450}, {"fps": 60}),
        ({}, {"px": 310, "shows": (2, 9), "windows": (3,)}),
    ],
)
def test_size_and_frame_rate_decide_in_any_order(tmp_path, better, other):
    videos = video("z.mp4", **better), video("a.mp4", **other), OTHER
    assert worse(built(tmp_path / "one", *videos)) == [("a.mp4", "z.mp4")]
    assert worse(built(tmp_path / "two", *videos[::-1])) == [("a.mp4", "z.mp4")]


def test_a_catalogue_from_before_the_measure_picture_still_serves(tmp_path, monkeypatch):
    older = replace(TRACKS_TABLE, make=lambda *block: TRACKS_TABLE.make(*block).drop_columns("clear_px"))
    monkeypatch.setattr("faceloom.duplicates.search.TRACKS_TABLE", older)
    monkeypatch.setattr("faceloom.shards.catalogue.tables.MIN_CATALOGUE_BLOCKS", 1)
    monkeypatch.setattr("faceloom.duplicates.search.map_tasks", lambda work, jobs, _: map(work, jobs))
    assert worse(built(tmp_path / "set", CAMERA, PROXY)) == [("a_proxy.mp4", "camera.mp4")]


def test_frames_that_repeat_do_not_count(tmp_path, monkeypatch):
    blank = ledgers.blank_sample

    def with_rate(clip):
        sample = blank(clip)
        return sample | {"meta.json": sample["meta.json"] | {"pictures_per_s": 15 if "a" in clip.source_key else 30}}

    monkeypatch.setattr(ledgers, "blank_sample", with_rate)
    assert worse(built(tmp_path / "set", video("a.mp4"), video("z.mp4"))) == [("a.mp4", "z.mp4")]


def test_the_command_also_prefers_the_higher_frame_rate(tmp_path):
    videos = video("half.mp4", windows=(0.5, 6), fps=15), CAMERA
    relate([root := built(tmp_path / "set", *videos, keep="all")])
    assert ask(root, "SELECT DISTINCT source_key FROM ledger WHERE copy_of IS NOT NULL").rows == (("half.mp4",),)


@pytest.mark.parametrize(
    ("better", "shows", "windows", "staying"),
    [
        ({"shows": (0, 16), "windows": (0, 5, 10)}, (2.5, 16), (3, 8), []),
        ({"shows": (0, 9)}, (3, 9), (3.5,), []),
        ({"shows": (5, 16), "windows": (5, 10)}, (0, 25), (4, 9, 14, 19), [4, 14, 19]),
        ({"shows": (0, 16), "rejected": (5.5,)}, (0, 16), (1, 6), [6]),
    ],
    ids=["trimmed", "in what is left over", "longer", "rejected in the better one"],
)
def test_seconds_that_only_the_worse_copy_has_stay(tmp_path, better, shows, windows, staying):
    best, small = video("best.mp4", **better), video("small.mp4", shows, windows, px=150)
    root = built(tmp_path / "set", small, best)
    assert trained_on(root) == [*(ids(small)[windows.index(start)] for start in staying), *ids(best)]


def test_a_sample_may_reach_from_one_piece_of_the_better_source_into_the_next(tmp_path):
    segments = video("long.mp4", (0, 11), (0.5, 5.5)), video("long.mp4", (11, 22), (11, 16), at_s=11)
    trimmed = video("trimmed.mp4", (1, 12), (2, 7), px=150)
    assert trained_on(built(tmp_path / "set", *segments, trimmed)) == ids(*segments)
    # One second is too little to be sure of the person.
    take([tmp_path / "set"], Request(sources=("trimmed.mp4",)))
    assert trained_on(tmp_path / "set") == ids(segments[1])


def test_what_looks_alike_but_moves_otherwise_stays(tmp_path):
    """A second take, and a copy that goes on with one."""
    motion = clip(np.random.default_rng(1), 40).motion
    take_2 = video("take_2.mp4", of=Signature(TALK.faces, motion), px=200)
    assert worse(built(tmp_path / "takes", CAMERA, take_2)) == []
    edited = Signature(TALK.faces, np.concatenate([TALK.motion[: 25 * 6], motion[25 * 6 :]]))
    videos = video("best.mp4", (0, 31), (1, 26)), video("edited.mp4", (0, 31), (1, 26), of=edited, px=200)
    assert trained_on(built(tmp_path / "edited", *videos)) == [*ids(videos[0]), ids(videos[1])[1]]


def test_a_setting_keeps_them_all(tmp_path):
    assert trained_on(built(tmp_path / "set", PROXY, CAMERA, keep="all")) == ids(PROXY, CAMERA)


def test_all_copies_name_the_best_one_and_the_dataset_keeps_them(tmp_path, run):
    root = built(tmp_path / "set", PROXY, video("tiny.mp4", px=90))
    assert worse(root) == [("tiny.mp4", "a_proxy.mp4")]
    built(root, PROXY, video("tiny.mp4", px=90), CAMERA)
    answer = ask(root, "SELECT source_key, better_source FROM copies ORDER BY 1").rows
    assert answer == (("a_proxy.mp4", "camera.mp4"), ("camera.mp4", None), ("tiny.mp4", "camera.mp4"))
    assert "is a copy of camera.mp4" in " ".join(run("explain", root, "tiny.mp4")[1].split())
    assert "is a copy of" not in run("explain", root, "camera.mp4")[1]
    everything, best = (ShardedDataset(root, ["meta.json"], leave_out=each) for each in (False, True))
    assert (len(everything), len(best), everything.digest == best.digest) == (3, 1, False)


def test_the_trainer_counts_right_where_a_layer_lacks_samples(tmp_path):
    best, small = video("best.mp4", (5, 16), (5, 10)), video("small.mp4", (0, 25), (0, 9, 14, 19), px=150)
    first, copied, third, fourth = ids(small)
    root = add_latents(built(tmp_path / "set", small, best), failed=[copied, third])
    (dataset,) = open_datasets([root], ["latents/video_moments.safetensors"], DataConfig())
    assert [dataset.key(number) for number in range(len(dataset))] == [first, fourth, *ids(best)]
    assert (dataset.excluded_count, list(dataset.excluded())) == (1, [(third, "latents")])


def test_the_trainer_leaves_out_the_copies_of_a_remote_dataset(tmp_path, s3):
    local = built(tmp_path / "set", PROXY, CAMERA)
    for path in filter(Path.is_file, local.rglob("*")):
        s3.client().put_object(Bucket="footage", Key=f"set/{path.relative_to(local)}", Body=path.read_bytes())
    config = DataConfig(cache=str(tmp_path / "cache"))
    (dataset,) = open_datasets([location("s3://footage/set")], ["meta.json"], config)
    assert [dataset.key(number) for number in range(len(dataset))] == ids(CAMERA)


def test_a_repack_leaves_out_a_copy_only_if_it_has_the_better_one(tmp_path):
    root = built(tmp_path / "set", OTHER, CAMERA, PROXY)
    repack(root, tmp_path / "all", 2, shuffle=1, scope="not_dropped")
    assert sorted(trained_on(tmp_path / "all")) == sorted(ids(OTHER, CAMERA))
    repack(root, tmp_path / "free", 2, where="licence = 'CC0'", scope="not_dropped")
    assert trained_on(tmp_path / "free") == ids(OTHER, PROXY)
    assert "camera" not in str(read_copies(tmp_path / "free").to_pylist())


def test_a_repack_has_no_copy_and_no_embedding_but_its_copies_can_be_found(tmp_path):
    rows, signature = CAMERA
    root = built(tmp_path / "set", OTHER, (rows, replace(signature, person=np.eye(4, dtype=np.float16)[0])), PROXY)
    assert repack(root, packed := tmp_path / "packed", 2).samples == 2
    assert [person for table in read_signatures(packed) for person in table["person"].to_pylist()] == [None, None]
    assert relate([packed, built(tmp_path / "later", PROXY)]).copies == 1


@pytest.mark.parametrize("named", ["camera.mp4", "a_proxy.mp4"])
def test_a_takedown_reaches_every_copy(tmp_path, named):
    longer = video("longer.mp4", (9, 19), (13,), px=90)  # none of its samples is left out
    root = built(tmp_path / "set", PROXY, CAMERA, longer, OTHER)
    take([root], Request(sources=(named,)))
    assert get_base_checksum(read_copies(root)) == DatasetRecord.load(root).checksum
    assert trained_on(root) == ids(OTHER)
    assert not [word for word in ("camera", "proxy", "longer", *ids(PROXY, CAMERA, longer)) if word in texts(root)]


def test_after_a_takedown_for_a_licence_the_next_best_is_used(tmp_path):
    root = built(tmp_path / "set", PROXY, CAMERA, video("tiny.mp4", px=90))
    take([root], Request(licences=("NC",)))
    assert "camera" not in texts(root)
    choose_best_copies(root, "build")
    assert trained_on(root) == ids(PROXY)


def test_a_damaged_table_is_not_taken_for_an_empty_one(tmp_path, run):
    root = built(tmp_path / "set", PROXY, CAMERA)
    (root / "copies.parquet").write_bytes(b"damaged")
    with pytest.raises(UserError, match="delete it, and run: faceloom copies"):
        trained_on(root)
    (root / "copies.parquet").unlink()
    assert run("copies", root)[0] == 0
    assert trained_on(root) == ids(CAMERA)


def repeats(root):
    return {row["clip_id"]: row["better_samples"] for row in select_worse_copies(read_copies(root)).to_pylist()}


@pytest.mark.parametrize("stripe", [20_000, 1])
def test_a_teaser_gives_way_to_its_take_in_a_later_piece(tmp_path, monkeypatch, stripe):
    monkeypatch.setattr(search, "_SAMPLES_PER_STRIPE", stripe)
    teaser, between = video("a.mp4", (6, 12), (6.5,)), video("a.mp4", (20, 40), (20, 26, 32), at_s=6)
    take = video("a.mp4", (0, 12), (0.5, 6), at_s=600)
    teaser = teaser[0], Signature(take[1].faces[36:] ^ np.uint64(5), take[1].motion[36:], None)
    assert not repeats(built(tmp_path / "new", teaser, between))
    assert repeats(built(tmp_path / "new", teaser, between, take)) == {ids(teaser)[0]: ids(take)[1:]}
    footage = {row["clip_id"]: row["footage"] for row in read_copies(tmp_path / "new").to_pylist()}
    assert footage[ids(teaser)[0]] == footage[ids(take)[0]] != footage[ids(between)[0]]
    assert not repeats(built(tmp_path / "begun", teaser, between, take, replays=False))


def test_of_a_loop_and_its_proxy_one_sample_stays(tmp_path):
    loop = [video("a.mp4", (0, 6), at_s=at_s) for at_s in (0, 6, 12)]
    first, *others = ids(*loop, PROXY)
    assert repeats(built(tmp_path, *loop, PROXY)) == {other: [first] for other in others}


def test_listed_spans_that_overlap_are_no_repeats(tmp_path):
    assert not repeats(built(tmp_path, video("a.mp4"), video("a.mp4", (1, 9), (1,), at_s=1)))
