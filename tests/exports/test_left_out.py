"""Exports and training have the chosen people and nobody else, however the choice changes."""

import pyarrow as pa
import pytest

from faceloom.audit.explain import explain
from faceloom.exports.plan import prepare
from faceloom.exports.updates import writer
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.shards.side_tables.people import SCHEMA, mark_chosen_people, write_people
from tests.duplicates.test_best_copies import CAMERA, PROXY, built, ids, trained_on, video
from tests.exports.test_copies import Pretending, export

ANNA, BOB = video("anna.mp4", (0, 12), (0.5, 6)), video("bob.mp4", (20, 32), (21, 26.5))


def choose(dataset, chosen, **videos):
    """Each of the ``videos`` shows the person of that name."""
    rows = [
        {"lane_id": name, "clip_id": ids(each)[0], "track": ids(each)[0], "part": part, "person": name}
        | {"dataset": "set", "source_key": name, "lane": 0, "t0_s": 0, "t1_s": 1, "sure": True, "may_be": []}
        | {"chosen": True}
        for part, (name, each) in enumerate((videos or {"anna": ANNA, "bob": BOB}).items())
    ]
    people = pa.Table.from_pylist(rows, SCHEMA)
    write_people(dataset, mark_chosen_people(people, None if chosen is None else pa.array(chosen, pa.string())))
    return dataset


def test_files_go_and_come_back_with_the_choice(tmp_path):
    dataset = built(tmp_path / "set", ANNA, BOB)
    for chosen, wanted in ((None, [ANNA, BOB]), (["bob"], [BOB]), (["anna"], [ANNA]), (None, [ANNA, BOB])):
        assert export(choose(dataset, chosen))[0] == {*ids(*wanted)}
        assert trained_on(dataset) == ids(*wanted)


def test_the_reason_is_told(tmp_path):
    dataset = choose(built(tmp_path / "set", ANNA, BOB), ["anna"])
    reason = "shows somebody whom --person did not choose"
    assert export(dataset)[1] == {"anna.mp4": None, "bob.mp4": reason}
    assert explain(dataset, "bob.mp4").left_out == dict.fromkeys(ids(BOB), reason)
    assert not explain(dataset, "anna.mp4").left_out


def test_footage_that_was_added_after_a_choice_is_out_until_it_is_sorted(tmp_path):
    choose(built(tmp_path / "set", ANNA), ["anna"], anna=ANNA)
    assert trained_on(built(tmp_path / "set", ANNA, BOB)) == ids(ANNA)


def test_a_copy_stands_in_for_a_better_sample_that_is_not_chosen(tmp_path):
    dataset = choose(built(tmp_path / "set", PROXY, CAMERA), ["one"], one=PROXY, other=CAMERA)
    assert export(dataset)[0] == {*trained_on(dataset)} == {*ids(PROXY)}


@pytest.mark.parametrize("seed", range(2))
def test_an_amount_is_taken_from_those_who_are_chosen_now(tmp_path, seed):
    dataset, selection = built(tmp_path / "set", ANNA, BOB), parse_sample_quota(take="2samples", seed=seed)
    of_both = export(dataset, selection=selection)[0]
    assert len(of_both & {*ids(ANNA)}) == len(of_both & {*ids(BOB)}) == 1
    for chosen, wanted in ((["bob"], {*ids(BOB)}), (["anna"], {*ids(ANNA)}), ([], set()), (None, of_both)):
        assert export(choose(dataset, chosen), selection=selection)[0] == wanted


@pytest.mark.parametrize(
    ("dies_in", "name"), [(writer, "store_fragment"), (writer, "sync_files_with_rows"), (Pretending, "commit")]
)
def test_a_run_that_dies_after_a_new_choice_is_made_up_for(tmp_path, monkeypatch, dies_in, name):
    dataset, selection = built(tmp_path / "set", ANNA, BOB), parse_sample_quota(take="2samples")
    export(choose(dataset, ["anna"]), selection=selection)
    with monkeypatch.context() as patched:
        patched.setattr(dies_in, name, lambda *_, **__: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            export(choose(dataset, None), selection=selection)
    assert export(choose(dataset, ["bob"]), selection=selection)[0] == {*ids(BOB)}
    assert prepare(dataset, tmp_path / "export", "diffsynth", 17, "a person", selection=selection).finished
