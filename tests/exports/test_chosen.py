"""An export with caps or --take keeps its choice through resumes, new footage and takedowns."""

from dataclasses import replace

import pytest

from faceloom.builder.request import BuildRequest
from faceloom.errors import UserError
from faceloom.exports.clips.takes import Extraction
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import write_fragment
from faceloom.exports.plan import prepare
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.query.selection import parse_sample_quota
from tests.curation.ledgers import write_whole_dataset
from tests.exports.requested_clips import request_clips
from tests.takedown.datasets import decision, take, texts

BLOCKS = [
    [decision(f"{person}{block}{n}", person) for n, person in enumerate(people)]
    for block, people in enumerate([["anna", "anna", "bob"], ["anna", "anna", "anna"], ["anna", "bob", "carl"]])
]


@pytest.fixture
def dataset(tmp_path):
    write_whole_dataset(tmp_path / "dataset", BLOCKS[:2])
    return tmp_path / "dataset"


def planned(dataset, where=None, **options):
    """Clips of one second."""
    out = dataset.with_name("export")
    return prepare(
        dataset,
        out,
        "folder",
        ExportOptions(24, caption="a person", where=where, selection=parse_sample_quota(**options)),
    )


def finish(plan, blocks=None):
    for block, clips in plan.blocks_left():
        if blocks is None or block in blocks:
            write_fragment(plan.out, block, [Extraction(clip) for clip in clips])
    return plan


def people(plan):
    clips = set().union(*plan.chosen_ids)
    return sorted(each.clip.person_id for block in BLOCKS for each in block if each.clip.clip_id in clips)


def add_footage(dataset):
    before = DatasetRecord.load(dataset)
    write_whole_dataset(dataset, BLOCKS).model_copy(update={"continues": (before.checksum,)}).save(dataset)


def test_time_is_that_of_the_exported_clips_and_a_resume_takes_the_same(dataset):
    plan = finish(planned(dataset, take="3s"), [0])
    assert people(plan) == ["anna", "anna", "bob"]
    assert planned(dataset, take="0.05min").chosen_ids == plan.chosen_ids
    (plan.out / "chosen.parquet").write_bytes(b"damaged")
    with pytest.raises(UserError, match=r"chosen.parquet cannot be read .* delete it"):
        planned(dataset, take="3s")
    (plan.out / "chosen.parquet").unlink()
    assert planned(dataset, take="3s").chosen_ids == plan.chosen_ids
    for other in ({}, {"take": "3s", "seed": 1}):
        with pytest.raises(UserError, match=r"contains a different export: .* with --take 3s --seed 0"):
            planned(dataset, **other)


def test_a_condition_comes_first(dataset):
    assert people(planned(dataset, "person_id = 'anna'", take="2clips")) == ["anna", "anna"]


def test_without_a_selection_nothing_is_recorded(dataset):
    out = planned(dataset).out
    assert "selection" not in (out / "export.json").read_text()
    assert not (out / "chosen.parquet").exists()


@pytest.mark.parametrize(
    ("options", "then"),
    [({"max_per_person": "2s"}, ["anna", "anna", "bob", "bob", "carl"]), ({"take": "2s"}, ["anna", "bob"])],
)
def test_new_footage_fills_only_the_room_that_is_left(dataset, options, then):
    first = finish(planned(dataset, **options), [0])
    add_footage(dataset)
    plan = planned(dataset, **options)
    assert (plan.chosen_ids[:2], people(plan)) == (first.chosen_ids, then)


def test_a_takedown_leaves_the_rest_chosen_and_no_id_behind(dataset):
    first = finish(planned(dataset, take="3s"))
    take([dataset])
    plan = planned(dataset, take="3s")
    assert (people(plan), plan.done) == (["bob"], {0, 1})
    left = texts(plan.out)
    assert {clip for block in first.chosen_ids for clip in block if clip in left} == {BLOCKS[0][2].clip.clip_id}


def test_a_build_refuses_before_it_curates_and_goes_on_with_its_selection(dataset, tmp_path):
    def options(target="musubi", **given):
        request = BuildRequest(tmp_path, tmp_path, target, {"selection": parse_sample_quota(**given)})
        return request_clips(request).options

    with pytest.raises(UserError, match=r"pass --for TRAINER, or .* shards repack .* --take 1h"):
        options(None, take="1h")
    with pytest.raises(UserError, match="less than one sample"):
        options(take="1s")
    prepare(dataset, tmp_path / "export", "musubi", replace(options(take="1h"), frames=49, caption="a person"))
    assert options().selection == parse_sample_quota(take="60min")
    with pytest.raises(UserError, match="contains an export with --take 1h"):
        options(take="2h")
