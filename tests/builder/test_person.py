"""Whom ``--person`` chooses in a finished dataset, and what it says."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from faceloom.builder.person.choice import choose_people
from faceloom.builder.person.query import PersonQuery
from faceloom.builder.request import BuildRequest
from faceloom.builder.summary.variety import describe_variety
from faceloom.curation.manifest.clips import write_manifest
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.people.step import find_people
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.prompts import PromptsRecord, write_prompts
from tests.builder.person_choice import choose, chosen
from tests.shards.embedded import Seen, embedded_dataset, face, video
from tests.shards.reviewers import Reviewer

ANNA = video("anna.mp4", Seen(face("anna", 0)), Seen(face("anna", 1), 6), person_id="anna")
AGAIN = video("again.mp4", Seen(face("anna", 2)), person_id="anna")
BOB = video("bob.mp4", Seen(face("bob")))


def away(distance, axis, sign=1):
    """A face at this distance from Carl's."""
    return face("carl") + sign * distance * np.eye(128)[axis]


def built(out, *videos, **settings):
    find_people(embedded_dataset(out / "dataset", *videos, **settings))
    return out


def id_of(out, source, face_track=0):
    rows = read_people(out / "dataset").to_pylist()
    return next(row["person"] for row in rows if (row["source_key"], row["lane"]) == (source, face_track))


def test_a_choice_stays_until_another_is_made(tmp_path):
    out = built(tmp_path, ANNA, BOB)
    assert choose(out) == ""
    told = choose(out, photos=[face("anna", 9)])
    assert chosen(out) == ["anna.mp4"]
    assert f"Selected: {id_of(out, 'anna.mp4')}" in told
    assert "12.0 s in 2 samples\n          exports and training exclude 6.0 s in 1 sample of other people" in told
    assert choose(out) == told
    with pytest.raises(UserError, match="no face in the footage matches"):
        choose(out, photos=[face("carl")])
    assert chosen(out) == ["anna.mp4"]
    choose(out, ids=[id_of(out, "bob.mp4")])
    assert chosen(out) == ["bob.mp4"]
    choose(out, who=["all"])
    assert chosen(built(out, ANNA, BOB, video("new.mp4", Seen(face("new"))))) == ["anna.mp4", "bob.mp4", "new.mp4"]


def test_new_footage_follows_the_choice_even_if_nobody_was_left_out_so_far(tmp_path):
    assert "(set/anna), 6.0 s" in choose(built(tmp_path, AGAIN), names=["set/anna"])
    built(tmp_path, AGAIN, ANNA)
    assert chosen(built(tmp_path, AGAIN, ANNA, BOB)) == ["again.mp4", "anna.mp4"]


def test_all_groups_of_a_person_are_taken_but_nobody_who_was_seen_with_them(tmp_path):
    together = video("both.mp4", Seen(away(0.33, 0)), Seen(away(0.42, 1), lane=1))
    out = built(tmp_path, together, video("split.mp4", Seen(away(0.4, 0, -1))), video("like.mp4", Seen(away(0.52, 2))))
    told = choose(out, photos=[face("carl")])
    people = read_people(out / "dataset").to_pylist()
    assert {row["person"] for row in people if row["chosen"]} == {id_of(out, "both.mp4"), id_of(out, "split.mp4")}
    assert f"if it is the same person, add --person {id_of(out, 'like.mp4')}" in told


@pytest.mark.parametrize(
    ("distances", "message"),
    [((0.41, 0.43), "the closest matches are"), ((0.5, 0.7), "the closest match is")],
)
def test_the_user_settles_a_doubt(tmp_path, distances, message):
    out = built(tmp_path, video("a.mp4", *(Seen(away(each, at), lane=at) for at, each in enumerate(distances))))
    with pytest.raises(UserError, match=rf"(?s){message}.*a.mp4 at 0:03.*add --person {id_of(out, 'a.mp4')}"):
        choose(out, photos=[face("carl")])
    face_track = int(distances[1] < 0.5)
    choose(out, photos=[face("carl")], ids=[id_of(out, "a.mp4", face_track)])
    assert [row["lane"] for row in read_people(out / "dataset").to_pylist() if row["chosen"]] == [face_track]


def test_a_photo_of_somebody_who_looks_alike_is_named(tmp_path):
    out = built(tmp_path, video("a.mp4", Seen(face("carl")), Seen(away(0.55, 0), lane=1)))
    told = choose(out, photos=[away(0.2, 1), away(0.55, 0), away(0.2, 2)])
    assert "note: 1.jpg was ignored, because it seems to show a different person" in told
    assert [row["lane"] for row in read_people(out / "dataset").to_pylist() if row["chosen"]] == [0]


def test_a_build_that_skips_others_exports_nobody_by_default_and_serves_nobody_else(tmp_path):
    skipped = video("bob.mp4", replace(Seen(face("bob")), rule="other_person"))
    out = built(tmp_path, ANNA, skipped, photos=["begun"], max_photo_distance=0.6)
    with pytest.raises(UserError, match="no person is selected"):
        choose(out)
    for asked in ({"photos": [face("bob", 1)]}, {"ids": [id_of(out, "bob.mp4")]}):
        with pytest.raises(UserError, match=r"photos of a different person.* new folder, with --reuse"):
            choose(out, **asked)
    assert chosen(out) == []
    assert "6.0 s of other people's faces were skipped" in choose(out, photos=[face("anna", 9)])


def test_a_reviewers_name_finds_its_person_and_so_do_a_former_name_and_id(tmp_path):
    out = built(tmp_path, ANNA, AGAIN, BOB, video("carl.mp4", Seen(face("carl"))))
    review, bob = Reviewer(out / "dataset"), id_of(out, "bob.mp4")
    review.name("anna.mp4 0 0", "Zoë [b]")
    review.merge("carl.mp4 0 0", "bob.mp4 0 0")
    write_manifest([AGAIN[0][0].clip], manifest := tmp_path / "manifest.parquet")
    config = recorded_config(DatasetRecord.load(review.root).config)

    def chosen_by(who):
        request = BuildRequest(Path("footage"), out, person=[who])
        choose_people(
            request, PersonQuery.from_request(request, config, manifest, [], downloads=False), config
        ).get_lines_or_raise()
        return chosen(out)

    assert chosen_by("Zoe\u0308 [b]") == ["again.mp4", "anna.mp4"]
    assert chosen_by(bob) == ["bob.mp4", "carl.mp4"]
    assert chosen_by("anna") == ["again.mp4", "anna.mp4"]
    review.name("bob.mp4 0 0", "anna")
    assert chosen_by("anna") == ["bob.mp4", "carl.mp4"]


def test_a_photo_does_not_choose_again_whom_a_reviewer_has_split_off(tmp_path):
    out = built(tmp_path, video("carl.mp4", Seen(away(0.1, 0))), video("twin.mp4", Seen(away(0.18, 1))))
    Reviewer(out / "dataset").split("twin.mp4 0 0")
    choose(out, photos=[face("carl")])
    assert chosen(out) == ["carl.mp4"]


def test_the_same_choice_is_not_made_again_until_something_changes(tmp_path, monkeypatch):
    (tmp_path / "dataset" / "catalogue").mkdir(parents=True)
    out, photos = built(tmp_path, ANNA, BOB), [face("anna", 9)]
    told = choose(out, photos=photos)
    with monkeypatch.context() as patch:
        patch.delattr("faceloom.builder.person.choice.count_per_person")
        assert choose(out, photos=photos) == told
    choose(out, who=["all"])
    assert (choose(out, photos=photos), chosen(out)) == (told, ["anna.mp4"])
    assert "in 3 samples" in choose(built(out, ANNA, BOB, AGAIN), photos=photos)


def test_a_trigger_word_for_several_people_is_noted_until_one_is_chosen(tmp_path):
    dataset = built(tmp_path, ANNA, AGAIN, BOB) / "dataset"
    assert not list(describe_variety(SampleTable(dataset)))
    write_prompts(dataset, PromptsRecord(trigger="ohwx"))
    (note,) = describe_variety(SampleTable(dataset))
    assert (
        f"ohwx is used for 2 different people; select one, for example with --person {id_of(tmp_path, 'anna.mp4')} (3 of 4"
        in note
    )
    choose(tmp_path, names=["anna"])
    assert not list(describe_variety(SampleTable(dataset)))
