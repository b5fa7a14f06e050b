"""Exports and training have the chosen people and nobody else, however the choice changes."""

import pytest

from faceloom.audit.explain import explain
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.updates import writer
from faceloom.shards.query.selection import parse_sample_quota
from tests.duplicates.copied_videos import CAMERA, PROXY, built, ids, trained_on
from tests.exports.empty_exports import Pretending, export
from tests.exports.export_updates import ANNA, BOB, choose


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
    assert prepare(
        dataset, tmp_path / "export", "diffsynth", ExportOptions(17, caption="a person", selection=selection)
    ).finished
