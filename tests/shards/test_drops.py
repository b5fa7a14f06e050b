"""What reads a dataset, or makes another one of it, honours the decisions of a review."""

import hashlib
import json
import random
import shutil

import pytest

from faceloom.audit.apply import apply
from faceloom.audit.explain import explain
from faceloom.audit.sql import ask
from faceloom.builder.steps.catalogue import update_catalogue
from faceloom.curation.card.card import update_card
from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.shards.decisions.decisions import DECISIONS_NAME
from faceloom.shards.decisions.places import read_sample_spans
from faceloom.shards.decisions.verdicts import find_dropped_and_kept, read_verdicts
from faceloom.shards.loader import Loader, resume
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables.captions import Caption, write_captions
from faceloom.shards.verify import verify
from faceloom.storage.location import location
from faceloom.training.batches.dataset_reader import open_datasets
from faceloom.training.config import DataConfig
from tests.duplicates.copied_videos import CAMERA, OTHER, PROXY, built, ids, trained_on
from tests.shards.casts import Role, cast, scene
from tests.shards.decided import decide, decide_person, dropped, dropped_times, undo


@pytest.fixture
def show(tmp_path):
    panel = scene("panel.mp4", Role("anna", samples=3), Role("bo", lane=1, samples=2, yaw_deg=30), Role("cy", 12))
    return cast(tmp_path / "show", panel, scene("anna.mp4", Role("anna")), scene("dee.mp4", Role("dee")))


def samples(root):
    return set(read_sample_spans(root)["clip_id"].to_pylist())


def loaded(root, batches, state=None):
    """The clip ids that a user's loop gets, and its state afterwards."""
    dataset = ShardedDataset(root, ["meta.json"], resuming=state)
    plan = Plan([DatasetShape(dataset.digest, dataset.shard_sizes)], seed=0)
    with Loader([dataset], plan, 1, consumed=resume(state, plan) if state else 0) as loader:
        return [next(loader)["__key__"][0] for _ in range(batches)], json.loads(json.dumps(loader.state()))


@pytest.mark.parametrize("before", [True, False])
def test_a_new_loader_gets_no_dropped_sample_and_one_that_has_begun_keeps_its_order(show, before):
    first = before and decide(show, "drop", "panel.mp4", 4)
    (whole, _), (begun, state) = loaded(show, 20), loaded(show, 5)
    assert set(whole) == samples(show) - dropped(show)
    assert len(set(whole)) == 8 - before
    if first:
        undo(show, first)
    decide_person(show, "drop", "bo")
    assert begun + loaded(show, 15, state)[0] == whole
    assert dropped_times(show) == [("panel.mp4", 0), ("panel.mp4", 4)]
    assert set(loaded(show, 20)[0]) == set(trained_on(show)) == samples(show) - dropped(show)


def test_a_drop_that_is_undone_leaves_the_dataset_as_it_was(show):
    before = loaded(show, 9)
    undo(show, decide(show, "drop", "dee.mp4"))
    assert loaded(show, 9) == before


def test_the_digest_of_a_dataset_with_drops_is_the_released_one(show):
    whole = ShardedDataset(show, ["meta.json"]).digest
    decide_person(show, "drop", "anna")
    rows = [row for row in read_sample_spans(show).to_pylist() if row["clip_id"] in dropped(show)]
    lists = [sorted(row["clip_id"] for row in rows if row["part"] == block) for block in range(3)]
    assert (
        ShardedDataset(show, ["meta.json"]).digest == hashlib.sha256(json.dumps([whole, *lists]).encode()).hexdigest()
    )


@pytest.fixture
def series(tmp_path):
    """It has a catalogue. Its people are in more sources than a decision about them names."""
    roles = Role("anna", samples=2), Role("bo", lane=1), Role("cy", 12, chosen=False)
    root = cast(tmp_path / "series", *(scene(f"{number}.mp4", *roles) for number in range(8)))
    (root / "catalogue").mkdir()
    update_catalogue(root)
    return root


def test_readers_get_the_verdicts_of_judging_every_sample(series):
    choose = random.Random(0).choice
    for _ in range(25):
        if choose([True, False]):
            decide_person(series, choose(["drop", "keep"]), choose(["anna", "bo"]))
        else:
            decide(series, choose(["drop", "keep"]), choose(["0.mp4", "6.mp4"]), choose([0, 4]))
        whole, (drops, kept) = read_verdicts(series), find_dropped_and_kept(series, None)
        rows = whole.samples.select(drops.column_names).to_pylist()
        assert drops.to_pylist() == [rows[row] for row in sorted(whole.drops)]
        assert not whole.drops or kept.to_pylist() == [rows[row] for row in sorted(whole.kept)]


def test_opening_after_a_review_reads_no_ledger_and_one_index(series, s3, tmp_path):
    decide_person(series, "drop", "anna")
    decide(series, "keep", "7.mp4", 4)
    url = s3.put_folder(series, "series")
    s3.lines.clear()
    (dataset,) = open_datasets([url], ["meta.json"], DataConfig(cache=str(tmp_path / "cache")))
    assert (s3.count("ledger|list-type"), s3.count("GET .*/shards/"), len(dataset)) == (0, 1, 9)
    shutil.rmtree(series / "catalogue")
    assert dataset.digest == ShardedDataset(series, ["meta.json"], leave_out=True).digest


def test_a_remote_dataset_has_its_drops(show, tmp_path, s3):
    decide_person(show, "drop", "anna")
    url = location(s3.put_folder(show, "show"))
    (dataset,) = open_datasets([url], ["meta.json"], DataConfig(cache=str(tmp_path / "cache")))
    assert [dataset.key(number) for number in range(len(dataset))] == trained_on(show)
    assert len(dataset) == 4


def test_drops_are_not_overlooked_where_the_ledger_was_not_copied(show):
    decide(show, "drop", "dee.mp4")
    (show / "ledger/part-00002.parquet").unlink()
    with pytest.raises(UserError, match=r"part-00002\.parquet cannot be read"):
        ShardedDataset(show, ["meta.json"])


def test_worse_copies_go_with_a_dropped_sample_unless_a_reviewer_keeps_them(tmp_path):
    root = built(tmp_path / "set", OTHER, CAMERA, PROXY)
    decide(root, "drop", "camera.mp4")
    repack(root, tmp_path / "repacked", 2)
    assert trained_on(root) == trained_on(tmp_path / "repacked") == ids(OTHER)
    assert [*explain(root, "a_proxy.mp4").left_out.values()] == ["is a copy of camera.mp4, which was dropped in review"]
    decide(root, "keep", "a_proxy.mp4")
    assert trained_on(root) == ids(OTHER, PROXY)


def test_no_repack_split_or_selection_has_a_dropped_sample(show, tmp_path, run):
    decide_person(show, "drop", "anna")
    left = samples(show) - dropped(show)
    made = repack(show, tmp_path / "split", 2, hold_out_people=0.3)
    assert samples(tmp_path / "split") | samples(made.held_out.path) == left
    assert made.notes == ("training uses 4 of 8 samples (4 dropped in review)",)
    repack(show, tmp_path / "taken", 2, take="4samples")
    assert samples(tmp_path / "taken") == left
    told = run("shards", "composition", show)[1]
    assert ("not counted: 4 samples dropped in review" in told, "set/anna.mp4" in told) == (True, False)
    for scope, message in (("not_dropped", "all selected samples were dropped"), ("training", "0 of 4 .*4 dropped")):
        with pytest.raises(UserError, match=f"{message} in review"):
            repack(show, tmp_path / "none", 2, where="person = 'anna'", scope=scope)


def test_a_repacked_dataset_can_be_reviewed(show, tmp_path):
    repack(show, out := tmp_path / "repacked", 3, shuffle=1)
    dee = decide(out, "drop", "dee.mp4")
    assert dropped(out) == {dee.places[0].sample}
    decide_person(out, "drop", "bo")
    assert ask(out, "SELECT person FROM ledger WHERE left_out IS NOT NULL ORDER BY 1").rows == (
        ("bo",),
        ("bo",),
        ("dee",),
    )


def test_apply_passes_the_decisions_on(show, tmp_path):
    drop = decide(show, "drop", "dee.mp4")
    apply(show, out := tmp_path / "frontal", overrides=["motion.max_yaw_deg=20"])
    assert dropped_times(out) == [("dee.mp4", 0)]
    undo(out, drop)
    assert not dropped(out)


def test_sql_and_where_know_drops_and_the_reviewers_captions(show, tmp_path):
    assert ask(show, "SELECT count(left_out) FROM ledger").rows == ((0,),)
    decide(show, "drop", "anna.mp4")
    dee = decide(show, "caption", "dee.mp4", text="it's 她").places[0].sample
    query = "SELECT source_key FROM ledger WHERE left_out = 'was dropped in review'"
    assert ask(show, query).rows == (("anna.mp4",),)
    query = "SELECT caption, caption_from, left_out FROM ledger WHERE caption IS NOT NULL"
    assert ask(show, query).rows == (("it's 她", "review", None),)
    write_captions(show, 2, {dee: Caption("a face", "measured")})
    assert ask(show, query).rows == (("it's 她", "review", None),)
    repack(show, tmp_path / "out", 2, where="left_out IS NULL AND caption LIKE '%她'")
    assert samples(tmp_path / "out") == {dee}


def test_explain_the_card_and_verify_tell_of_the_review(show):
    person, clip = decide_person(show, "drop", "anna"), decide(show, "drop", "anna.mp4")
    (reason,) = explain(show, "anna.mp4").left_out.values()
    assert reason == f"was dropped in review (the person at {person.time}; the clip at {clip.time})"
    update_card(show)
    assert "Training uses 4 of 8 samples (4 dropped in review)" in (show / "README.md").read_text()
    assert verify(show) == []
    with (show / DECISIONS_NAME).open("a") as file:
        file.write("drop them all\n")
    (problem,) = verify(show)
    assert (problem.file, "line 3" in problem.message) == (DECISIONS_NAME, True)
