"""A dataset whose sources were decided again answers like one that never had their earlier rows."""

import json
import shutil
from dataclasses import replace

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import faceloom
from faceloom.audit.apply import apply
from faceloom.audit.explain import explain
from faceloom.audit.sql import ask
from faceloom.builder.steps.decisions.steps import mark_dataset_growing, sync_decisions
from faceloom.curation.ledger import read_ledger
from faceloom.curation.status import status_of
from faceloom.duplicates import search
from faceloom.duplicates.best_copies import choose_best_copies
from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.people.step import find_people
from faceloom.review.state import NEW, ReviewState
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import REPLACED_REASON
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.shards.side_tables.sources import SCHEMA, SOURCES_NAME, hash_sources
from faceloom.shards.verify import verify
from faceloom.takedown.findings import Request
from tests.duplicates import copied_videos
from tests.duplicates.copied_videos import ids, trained_on
from tests.shards import revised
from tests.shards.decided import decide, decide_person, dropped
from tests.shards.embedded import Seen, embedded_dataset, face, video
from tests.shards.layered import add_latents
from tests.shards.revised import BAD, NEW_TALK, NOW, OLD, OTHER, again, grow, revise
from tests.takedown import recognised_people
from tests.takedown.datasets import take, texts

root = revised.root

crops = recognised_people.crops


def person_of(root, sample):
    return next(row["person"] for row in read_people(root).to_pylist() if row["track"] == sample)


def test_readers_and_counts_agree_with_a_new_dataset(root, tmp_path):
    find_people(fresh := embedded_dataset(tmp_path / "fresh", *NOW))
    data = faceloom.open(grow(root))
    assert trained_on(root) == ids(*NOW)
    assert (len(ShardedDataset(root, ["meta.json"])), data.count("not_dropped"), data.count("stored")) == (4, 4, 6)
    got, wanted = status_of(root).as_json(), status_of(fresh).as_json()
    assert all(got[name] == wanted[name] for name in ("clips", "decided", "outcomes", "samples", "time"))
    for query in (
        "count(*), count(DISTINCT person) FROM people",
        "count(*) FROM ledger WHERE left_out IS NULL",
        "outcome, count(*), count(left_out) FROM outcomes GROUP BY 1 ORDER BY 1",
    ):
        assert ask(root, f"SELECT {query}") == ask(fresh, f"SELECT {query}")
    assert (
        len({(each / "README.md").read_text().split("## Sources")[1].split("<!--")[0] for each in (root, fresh)}) == 1
    )
    assert explain(root, "talk.mp4").clip["revision"] == 1
    assert all(explain(root, clip).left_out[clip] == REPLACED_REASON for clip in ids(OLD, BAD))
    assert not verify(root)


def test_no_derived_dataset_brings_them_back(root, tmp_path):
    repack(grow(root), tmp_path / "packed", 10)
    assert not DatasetRecord.load(tmp_path / "packed").revisions
    apply(root, tmp_path / "applied", overrides=["motion.max_yaw_deg=89"])
    assert trained_on(tmp_path / "packed") == trained_on(tmp_path / "applied") == ids(*NOW)


@pytest.mark.parametrize("encoded_again", [False, True])
def test_a_begun_run_keeps_its_order_and_outlives_a_takedown(root, encoded_again):
    def load(batches, state=None):
        fields = ["meta.json", "latents/video_moments.safetensors"]
        with faceloom.open(root).loader(fields, 1, state=state) as loader:
            return [next(loader)["__key__"][0] for _ in range(batches)], json.loads(json.dumps(loader.state()))

    add_latents(root)
    (whole, _), (begun, state) = load(9), load(2)
    grow(root)
    if encoded_again:
        add_latents(root)
        assert set(load(4)[0]) == set(ids(*NOW))
    more, state = load(3, state)
    assert begun + more + load(4, state)[0] == whole
    take([root], Request(sources=("other.mp4",)))
    stored = faceloom.open(root).samples(["clip_id"], scope="stored")["clip_id"].to_pylist()
    for key, was in zip(load(4, state)[0], whole[5:], strict=True):
        assert key == was if was in stored else key in stored


def test_drops_and_names_hold_but_captions_and_keeps_do_not(root):
    anna = person_of(root, ids(OLD)[0])
    decide_person(root, "name", anna, "Anna")
    decide(root, "caption", "talk.mp4", 0, text="of the old picture")
    decide(root, "keep", "talk.mp4", 0)
    decide(root, "drop", "talk.mp4", 6)
    state, (first, second) = ReviewState(grow(root), None), ids(NEW_TALK)
    assert state.samples.spans["clip_id"].to_pylist() == ids(*NOW)
    assert (dropped(root), state.status[1], state.verdicts.captions, len(state.people.ids)) == ({second}, NEW, {}, 4)
    assert not any(faceloom.open(root).samples(["caption"])["caption"].to_pylist())
    decide(root, "caption", "talk.mp4", sample=first, text="new")
    row = faceloom.open(root).samples(["caption", "person", "person_name"]).to_pylist()[1]
    assert list(row.values()) == ["new", anna, "Anna"]


def test_a_dropped_person_is_not_whoever_takes_their_place(root):
    decide_person(root, "drop", person_of(root, ids(OLD)[1]))
    assert not dropped(grow(root))


def test_somebody_elsewhere_in_the_new_picture_is_the_same_person(root):
    moved = again(video("talk.mp4", Seen(face("anna", 1), lane=2)))
    assert person_of(root, ids(OLD)[0]) == person_of(grow(root, [OTHER, moved]), ids(moved)[0])


def test_a_drop_without_a_time_holds_for_the_whole_source(tmp_path):
    old = [replace(row, stretches=None) for row in OLD[0]], OLD[1]
    before = DatasetRecord.load(root := embedded_dataset(tmp_path / "set", old))
    decide(root, "drop", "talk.mp4")
    decide(root, "keep", "talk.mp4", sample=ids(old)[1])
    revise(embedded_dataset(root, old, again(old)), before, old)
    assert dropped(root) == set(ids(again(old)))
    decide(root, "keep", "talk.mp4", sample=ids(again(old))[1])
    assert trained_on(root) == ids(again(old))[1:]


@pytest.mark.parametrize("stripe", [1, 100])
def test_a_replaced_sample_is_no_better_copy_but_goes_with_its_copy(tmp_path, monkeypatch, stripe):
    monkeypatch.setattr(search, "_SAMPLES_PER_STRIPE", stripe)
    ((root := tmp_path / "set") / "catalogue").mkdir(parents=True)
    before = DatasetRecord.load(copied_videos.built(root, copied_videos.CAMERA, copied_videos.PROXY))
    new = again(copied_videos.video("camera.mp4", (20, 32), (21,)))
    revise(copied_videos.built(root, copied_videos.CAMERA, copied_videos.PROXY, new), before, copied_videos.CAMERA)
    assert trained_on(root) == ids(copied_videos.PROXY, new)
    choose_best_copies(root, "build")
    assert not copied_videos.worse(root)
    take([root], Request(sources=("a_proxy.mp4",)))
    assert read_ledger(root)["clip_id"].to_pylist() == ids(new)


@pytest.mark.usefixtures("crops")
def test_takedowns_reach_replaced_samples(root, tmp_path):
    decide(root, "caption", "talk.mp4", 6, text="of the ghost")
    ghost, other = person_of(root, ids(OLD)[1]), shutil.copytree(grow(root), tmp_path / "other")
    take([root], Request(persons=(ghost,)))
    take([other], Request(tracks=(ids(NEW_TALK)[0],)))
    assert (len(trained_on(root)), len(trained_on(other))) == (4, 3)
    for each in (root, other):
        assert [name for name in (*ids(OLD), ghost, "of the ghost") if name in texts(each)] == []
        assert [revision.replaced for revision in DatasetRecord.load(each).revisions] == [tuple(ids(BAD))]
        assert read_takedown_keys(each).may_show({"dataset": "set", "source_key": "talk.mp4", "path": "/moved.mp4"})
        assert not verify(each)


def test_a_takedown_names_an_archive_a_member_or_a_folder_of_frames(tmp_path):
    names = "x/a.zip!/1.mp4", "x/a.zip!/2.mp4", "y/a.zip!/1.mp4", "y/a.zip!/2.mp4", "frames/{n}.png@25fps"
    root = embedded_dataset(tmp_path / "set", *(video(name, Seen(face(name))) for name in names))
    with pytest.raises(UserError, match="pass the full path"):
        take([root], Request(sources=("a.zip",)))
    take([root], Request(sources=("x/a.zip", "/y/a.zip!/1.mp4", "/frames/")))
    assert read_ledger(root)["source_key"].to_pylist() == [names[3]]
    assert [read_takedown_keys(root).has({"path": f"/{each}/a.zip!/3.mp4"}) for each in "xy"] == [True, False]


def test_repack_and_takedown_know_where_a_file_lies_today(root, tmp_path):
    moved = {"source": int(hash_sources(read_ledger(root))[-1]), "path": "/new/other.mp4"}
    pq.write_table(pa.Table.from_pylist([moved], SCHEMA), root / SOURCES_NAME)
    repack(root, tmp_path / "packed", 10)
    assert read_ledger(tmp_path / "packed")["path"].to_pylist() == ["/talk.mp4", "/talk.mp4", moved["path"]]
    take([root], Request(sources=(moved["path"],)))
    assert trained_on(root) == ids(OLD)
    assert read_takedown_keys(root).has_file(moved["path"], ())
    assert "other.mp4" not in texts(root)


def test_another_cut_inherits_no_person_by_a_replaced_place(root, tmp_path):
    for sample in ids(OLD):
        decide_person(root, "drop", person_of(root, sample))
    find_people(cut := embedded_dataset(tmp_path / "cut", *NOW))
    sync_decisions(cut, grow(root))
    assert dropped(cut) == dropped(root) == {ids(NEW_TALK)[0]}


def test_a_drop_follows_its_file_when_another_takes_the_name(tmp_path):
    def of_file(made, checksum):
        return [replace(row, file_checksum=checksum) for row in made[0]], made[1]

    old, now = of_file(OLD, "1:a"), [of_file(NEW_TALK, "1:b"), of_file(OTHER, "1:a")]
    before = DatasetRecord.load(root := embedded_dataset(tmp_path / "set", old))
    decide(root, "drop", "talk.mp4", 0)
    mark_dataset_growing(root)
    revise(embedded_dataset(root, old, *now), before, old)
    sync_decisions(cut := embedded_dataset(tmp_path / "cut", *now), root)
    assert sync_decisions(root, None)
    assert not sync_decisions(root, None)
    assert dropped(cut) == dropped(root) == set(ids(OTHER))


def test_somebody_who_was_edited_out_is_listed_until_they_are_taken_down(root, run):
    ghost = person_of(grow(root), ids(OLD)[1])
    told = " ".join(run("people", root)[1].split())
    assert f"{ghost} 0.00 (replaced)" in told
    assert "4 people, 4 with samples, and 1 more who appear only in replaced footage" in told
    listed = json.loads(run("people", root, "--json")[1])["people"]
    assert [each["person"] for each in listed if each["replaced"]] == [ghost]
    take([root], Request(persons=(ghost,)))
    assert ghost not in run("people", root)[1]
