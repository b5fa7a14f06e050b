"""Captions from a table, and those typed into an export's files, stay with a sample while cuts move it.

The video and its *slots* are those of ``test_moved_samples.py``.
"""

import secrets

import pytest

from faceloom.review.export_update import update_export
from faceloom.shards.decisions.decisions import read_decisions, write_decisions
from faceloom.shards.decisions.places import read_sample_spans
from faceloom.shards.side_tables.captions import Caption, read_captions, write_captions
from tests.histories import conftest
from tests.histories.studio import recognise
from tests.review import slots
from tests.review.slots import TAKES, list_cards, span_of, update

studio, server = conftest.studio, slots.server


def move(server, slot, to):
    """Cut the sample in ``slot`` again, and return the decision's id."""
    server.decide("cut", "clip", list_cards(server)[slot]["id"], cut=span_of(to), id=(trim_id := secrets.token_hex(8)))
    return trim_id


def store_caption(studio, server, slot, text, source="table"):
    sample = list_cards(server)[slot]["id"]
    (block,) = (row["part"] for row in read_sample_spans(studio.dataset).to_pylist() if row["clip_id"] == sample)
    write_captions(studio.dataset, block, read_captions(studio.dataset, block) | {sample: Caption(text, source)})


def edit_file(studio, slot, text):
    (video,) = (path for path in studio.export.glob("videos/*.mp4") if recognise(path.read_bytes()) == TAKES[slot])
    video.with_suffix(".txt").write_text(text)


def rewrite_last_cut(studio, origin_s, **fields):
    *earlier, cut = read_decisions(studio.dataset)
    places = (cut.places[0].model_copy(update={"origin_s": origin_s}),)
    write_decisions(studio.dataset, [*earlier, cut.model_copy(update={"places": places, **fields})])


def update_files(studio):
    """Update the export, and return the text of each slot's file, which training on the dataset does not see."""
    update_export(studio.dataset, studio.export)
    return {TAKES.index(take): text for take, text in studio.exported()}


def test_the_latest_caption_of_a_moved_sample_survives_another_cut_and_undoing(studio, server):
    store_caption(studio, server, 0, "first")
    first_cut = move(server, 0, 2)
    assert update(studio)[2] == "first"
    store_caption(studio, server, 2, "second")
    second_cut = move(server, 2, 4)
    assert update(studio) == {1: "plain", 3: "plain", 4: "second"}

    store_caption(studio, server, 4, "third")
    server.decide("undo", None, second_cut)
    server.decide("undo", None, first_cut)
    assert update(studio) == {0: "third", 1: "plain", 3: "plain"}


def test_a_sample_does_not_get_the_caption_of_one_that_was_moved_to_its_origin(studio, server):
    store_caption(studio, server, 1, "of slot 1")
    move(server, 0, 2)
    move(server, 1, 0)
    assert update(studio) == {0: "of slot 1", 2: "plain", 3: "plain"}
    move(server, 2, 4)
    assert update(studio) == {0: "of slot 1", 3: "plain", 4: "plain"}


def test_a_cut_does_not_bring_back_a_caption_that_was_replaced_by_a_generated_one(studio, server):
    store_caption(studio, server, 0, "withdrawn")
    move(server, 0, 2)
    update(studio)
    store_caption(studio, server, 2, "generated", "measured")
    move(server, 2, 4)
    assert update(studio)[4] == "plain"


@pytest.mark.parametrize("is_updated", [True, False])
def test_a_new_build_gives_moved_samples_their_own_captions(studio, server, tmp_path, is_updated):
    for slot in (0, 1):
        store_caption(studio, server, slot, f"of slot {slot}")
    move(server, 0, 2)
    move(server, 1, 0)
    if is_updated:
        update(studio)
    server.stop()
    studio.build({"window.most": 3}, out=tmp_path / "again", reuse=studio.out)
    expected = [(TAKES[0], "of slot 1"), (TAKES[2], "of slot 0"), (TAKES[3], "plain")]
    assert studio.trained(dataset=tmp_path / "again/dataset") == expected


def test_a_new_build_keeps_the_caption_of_a_sample_that_was_cut_from_rejected_footage(studio, server, tmp_path):
    move(server, 0, 2)
    rewrite_last_cut(studio, (span_of(2)["t0_s"],) * 2, of="stretch", others=())
    update(studio)
    store_caption(studio, server, 2, "recovered")
    server.stop()
    studio.build({"window.most": 3}, out=tmp_path / "again", reuse=studio.out)
    captions = [caption for _, caption in studio.trained(dataset=tmp_path / "again/dataset")]
    assert captions == ["plain", "plain", "recovered", "plain"]


def test_an_edited_file_moves_with_its_sample_and_not_to_another(studio, server):
    edit_file(studio, 0, "typed")
    move(server, 0, 2)
    move(server, 1, 0)
    assert update_files(studio) == {0: "plain", 2: "typed", 3: "plain"}
    move(server, 2, 4)
    assert update_files(studio) == {0: "plain", 3: "plain", 4: "typed"}
    assert not list(studio.export.glob("*.edited-*"))


def test_the_edited_file_of_a_displaced_sample_stays_in_its_backup_until_the_sample_returns(studio, server):
    edit_file(studio, 0, "typed")
    cut = move(server, 1, 0)
    assert update_files(studio) == {0: "plain", 3: "plain"}
    assert [path.read_text() for path in studio.export.glob("*.edited-*")] == ["typed"]
    server.decide("undo", None, cut)
    assert update_files(studio) == {0: "typed", 1: "plain", 3: "plain"}


def test_captions_follow_a_second_cut_that_an_older_release_stored_without_an_origin(studio, server):
    move(server, 0, 2)
    rewrite_last_cut(studio, None)
    update(studio)
    store_caption(studio, server, 2, "from a table")
    update(studio)
    edit_file(studio, 2, "typed")
    move(server, 2, 2)
    rewrite_last_cut(studio, None)
    assert update_files(studio)[2] == "typed"
    assert (TAKES[2], "from a table") in studio.trained()
