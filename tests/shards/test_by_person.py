"""Queries, caps, splits and copies of a dataset that knows its people."""

import json
from collections import Counter

import numpy as np
import pytest

from faceloom.audit.apply import apply
from faceloom.audit.explain import explain
from faceloom.audit.sheets import kept_samples
from faceloom.audit.sql import ask
from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.people.step import find_people
from faceloom.shards.contents.presence import forget_lost_files
from faceloom.shards.side_tables.people import PEOPLE_NAME, read_people
from faceloom.shards.side_tables.signatures import write_signatures
from faceloom.shards.verify import verify
from tests.shards import footage
from tests.shards.casts import Role, cast, scene
from tests.shards.embedded import Seen, embedded_dataset, face, video
from tests.training.overlaps import overlap_note


@pytest.fixture
def panel(tmp_path):
    """Anna, named in a video of her own, and three others in a show. One face has no person, and one no sample."""
    roles = [
        Role("anna", samples=3, name="set/anna"),
        Role("bo", lane=1, samples=2, lost_s=4, yaw_deg=30),
        Role("cy", 12),
        Role("dee", 12, lane=1, samples=0, lost_s=4),
    ]
    return cast(
        tmp_path / "panel",
        scene("panel.mp4", *roles, may_show="anna"),
        scene("anna.mp4", Role("anna", name="set/anna"), person_id="anna"),
        scene("twin.mp4", Role("anna", name="set/anna"), person_id="twin"),
        scene("late.mp4", Role(None)),
    )


def people(root):
    """The samples of each person."""
    return Counter(person for (person,) in ask(root, "SELECT person FROM ledger WHERE outcome = 'kept'").rows)


def split(root, share, seed=0, scope="training"):
    """The people on both sides, and the notes."""
    made = repack(root, out := root.with_name(f"split-{share}-{seed}"), 9, seed, hold_out_people=share, scope=scope)
    assert (people(out) + people(made.held_out.path) == people(root)) != ("excluded from both" in str(made.notes))
    return set(people(out)), set(people(made.held_out.path)), made.notes


def test_sql_and_where_have_the_person_of_each_sample(panel, tmp_path):
    assert people(panel) == {"anna": 5, "bo": 2, "cy": 1, None: 1}
    assert ask(panel, "SELECT person, t1_s - t0_s FROM people WHERE track IS NULL").rows == (("dee", 4),)
    query = "WITH people AS (SELECT 1) SELECT count(*) FROM ledger, people WHERE person_name = 'set/anna'"
    assert ask(panel, query).rows == ((5,),)
    repack(panel, tmp_path / "two", 9, where="person IN ('bo', 'cy')")
    assert people(tmp_path / "two") == {"bo": 2, "cy": 1}

    (panel / PEOPLE_NAME).unlink()
    forget_lost_files(panel, PEOPLE_NAME)
    assert "person" not in ask(panel, "SELECT * FROM ledger").columns
    for ask_for_them in (lambda: people(panel), lambda: repack(panel, tmp_path / "no", 9, where="person = 'bo'")):
        with pytest.raises(UserError, match="run: faceloom people"):
            ask_for_them()


def test_a_column_that_the_user_has_added_under_that_name_wins(panel, tmp_path, run):
    ((clip,),) = ask(panel, "SELECT clip_id FROM ledger WHERE person = 'cy'").rows
    (tmp_path / "mine.csv").write_text(f"clip_id,Person\n{clip},the host\n")
    assert run("measure", panel, "--table", tmp_path / "mine.csv")[0] == 0
    assert people(panel) == {"the host": 1, None: 8}
    assert ask(panel, "SELECT count(person_name) FROM ledger").rows == ((5,),)
    assert repack(panel, tmp_path / "host", 9, where="person = 'the host'").samples == 1


def test_explain_names_the_person_of_a_sample_and_of_each_stretch(panel, run):
    story = explain(panel, "panel.mp4")
    assert (story.clip["person"], story.clip["person_name"]) == ("anna", "set/anna")
    assert [(each["person"], each["t0_s"]) for each in story.stretches if each["rule"]] == [("bo", 8), ("dee", 12)]
    assert "dee" in run("explain", panel, "panel.mp4")[1]
    assert "person" not in explain(panel, "late.mp4").clip


def test_a_contact_sheet_names_the_person(panel, tmp_path, monkeypatch):
    headings = []

    def draw(sample):
        crop = {"crop_xywh": [0, 0, 9, 6], "source_wh": [9, 6]}
        headings.append(kept_samples._format_sheet_heading(sample["meta.json"] | crop)[0])
        return np.zeros((8, 8, 3), np.uint8)

    monkeypatch.setattr(kept_samples, "draw_sheet", draw)
    list(kept_samples.inspect(panel, tmp_path / "sheets", "panel.mp4", by_source=False))
    assert [line.split("   ")[1] for line in headings] == [
        *["person set/anna, anna"] * 3,
        *["person bo"] * 2,
        "person cy",
    ]


def test_shares_and_caps_count_by_name_or_else_by_id_and_an_own_name_wins(panel, tmp_path, run):
    made = json.loads(run("shards", "composition", panel, "--json")[1])
    assert {each["name"]: each["samples"] for each in made["categories"]["person"]["values"]} == {
        "set/anna": 4,
        "bo": 2,
        "cy": 1,
        "set/twin": 1,
        "unnamed, in set/late.mp4": 1,
    }
    text = run("shards", "composition", panel)[1]
    assert "name for 55.6 % of the time, and is identified only by face for 33.3 %" in text
    assert "uncertain" not in text
    assert "run: faceloom people" in text
    repack(panel, tmp_path / "even", 9, max_per_person="1sample")
    assert people(tmp_path / "even") == {"anna": 2, "bo": 1, "cy": 1, None: 1}


def test_repack_takes_the_face_tracks_of_its_samples_along_and_apply_all_face_tracks(panel, tmp_path):
    repack(panel, tmp_path / "some", 1, shuffle=0, where="person != 'anna' AND person IS NOT NULL")
    apply(panel, tmp_path / "frontal", overrides=["motion.max_yaw_deg=20"])
    assert verify(tmp_path / "some") == verify(tmp_path / "frontal") == []
    assert read_people(tmp_path / "some")["person"].to_pylist() == ["bo", "cy"]
    query = "SELECT DISTINCT p.person FROM people p JOIN ledger l USING (track, part) ORDER BY 1"
    assert ask(tmp_path / "some", query).rows == (("bo",), ("cy",))
    assert ask(tmp_path / "frontal", "SELECT person FROM people WHERE track IS NULL").rows == (("bo",), ("dee",))
    card = (tmp_path / "some/README.md").read_text()
    assert "found 2 people" in card
    assert "in 67% of the samples" in card


def test_the_card_counts_the_people_that_were_found_and_names_none(tmp_path):
    face_tracks = [Seen(face(who, view), 6.0 * view) for view, who in enumerate("aaab")]
    root = embedded_dataset(tmp_path / "set", video("show.mp4", *face_tracks))
    ids = find_people(root)["person"].to_pylist()
    card = (root / "README.md").read_text()
    assert "found 2 people" in card
    assert "in 75% of the samples" in card
    assert not [person for person in ids if person in card]


def test_a_show_is_split_by_whole_people_and_training_warns_only_of_a_shared_one(tmp_path):
    roles = [Role(f"p{number % 4}", 4.0 * number) for number in range(8)]
    root = cast(tmp_path / "show", scene("show.mp4", *roles))
    training, held, notes = split(root, 0.25)
    assert (len(training), len(held), notes) == (3, 1, ())
    assert overlap_note([tmp_path / "split-0.25-0"], tmp_path / "split-0.25-0-held-out") is None
    repack(root, tmp_path / "early", 9, where="t0_s < 20")
    repack(root, tmp_path / "late", 9, where="t0_s >= 20")
    assert "shares 3 people with" in overlap_note([tmp_path / "early"], tmp_path / "late")
    # Ids of another search say nothing.
    other = cast(tmp_path / "other", scene("show.mp4", Role("q0"), t0_s=60.0))
    assert "shares 1 source " in overlap_note([root], other)


def test_copies_names_doubts_and_faces_without_a_person_never_lie_on_both_sides(tmp_path):
    scenes = [
        scene("original.mp4", Role("a")),
        scene("copy.mp4", Role("b")),
        scene("1.mp4", Role("c"), person_id="cy"),
        scene("2.mp4", Role("d", name="set/cy")),
        scene("show.mp4", Role("e", may_be=("f", "absent")), Role("f", 4), Role("g", 8), Role("g", 12)),
        scene("call.mp4", Role("h"), Role(None, lane=1)),
    ]
    root, random = cast(tmp_path / "set", *scenes), np.random.default_rng(0)
    original = footage.clip(random)
    for block in (0, 1):
        write_signatures(root, block, [(scenes[block][0][0].track, footage.copy(random, original))])
    splits = [split(root, 0.35, seed) for seed in range(6)]
    assert len({frozenset(held) for _, held, _ in splits}) > 2
    for training, held, _ in splits:
        assert all(pair <= training or pair <= held for pair in map(set, ["ab", "cd"]))
        assert not any(pair & training and pair & held for pair in map(set, ["ef", ["h", None]]))


def test_lookalikes_are_split_only_if_nothing_else_is_left_for_training(tmp_path):
    root = cast(tmp_path / "set", scene("show.mp4", Role("a", may_be=("b",)), Role("b", 4, samples=3)))
    training, held, (note,) = split(root, 0.25)
    assert (training, held) == ({"b"}, {"a"})
    assert "1 pair of lookalikes is split" in note


def test_only_chosen_people_are_held_out_and_one_alone_cannot_be(tmp_path):
    roles = [Role("a", samples=2), Role("b", lane=1, samples=3), Role("c", lane=2, chosen=False)]
    root = cast(tmp_path / "set", scene("show.mp4", *roles))
    assert split(root, 0.2, scope="not_dropped")[1] == {"a"}
    with pytest.raises(UserError, match="only one person"):
        repack(root, tmp_path / "no", 9, where="person != 'b'", hold_out_people=0.2)
