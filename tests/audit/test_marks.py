"""Marks that are decisions of a dataset, and tables of marks that become decisions."""

from dataclasses import replace

import numpy as np
import pytest

from faceloom.audit.calibrate import calibrate
from faceloom.audit.marks.marks import import_marks
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Rejected
from faceloom.errors import UserError
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision, append_decisions, read_decisions
from tests.audit.reviews import dropped, reviewed, table
from tests.audit.small_ledgers import write
from tests.curation.ledgers import decided
from tests.curation.rules.example_statistics import GOOD
from tests.curation.shows import FACES, show

YAW = "motion.max_yaw_deg"
TALK = Clip("set", "talk.mp4", "/talk.mp4")


def on(action, row, of="clip", **more):
    place = FaceSpan(dataset="set", source=row.clip.source_key, sample=row.clip.clip_id)
    return ReviewDecision(action=action, of=of, places=(place,), **more)


def at(action, of, t0_s, t1_s, face_track=0, **more):
    place = FaceSpan(
        dataset="set", source="talk.mp4", t0_s=t0_s, t1_s=t1_s, face=FACES[face_track], sample=TALK.clip_id
    )
    return ReviewDecision(action=action, of=of, places=(place,), **more)


def with_yaws(root, yaws):
    rows = [decided(n, until="window", yaw_p95_deg=float(yaw)) for n, yaw in enumerate(yaws)]
    write(root, rows)
    return rows


def talk(root, *told):
    """Its samples have a yaw of 10 degrees, and a rejected stretch has 46 and its start."""
    rows = [replace(row, statistics=GOOD | {"yaw_p95_deg": 10.0}) for row in show(TALK, *told)]
    stretches = [replace(each, value=each.value and 46 + each.t0_s) for each in rows[0].stretches]
    write(root, [replace(rows[0], stretches=stretches), *rows[1:]])
    return rows


def marks(found):
    return [(outcome, review.keep) for outcome, _, review in found.reviewed]


@pytest.mark.parametrize(
    ("wrong", "limit"), [({5: "", 6: "", 7: ""}, 47.3), (dict.fromkeys((2, 3, 4), "yaw: away"), 41.9)]
)
def test_a_table_teaches_the_same_when_it_is_taken_and_counts_once(tmp_path, wrong, limit):
    root = tmp_path / "set"
    rows = with_yaws(root, [10, 20, 42, 43, 44, 46.1, 46.5, 47.3, 70, 80])
    saved = reviewed(tmp_path / "reviews.csv", rows, wrong)
    before = calibrate(root, labels=saved)
    assert [import_marks(root, [saved, saved]), import_marks(root, [saved])] == [10, 0]
    assert dropped(root) == {rows[n].clip.clip_id for n in wrong if n < 5}
    for found in (calibrate(root), calibrate(root, labels=saved)):
        assert (found.cutoffs, found.scores, marks(found)) == ({YAW: limit}, before.scores, marks(before))


def test_the_newest_decision_in_force_counts_and_none_about_a_shot_or_person(tmp_path):
    rows = with_yaws(tmp_path, [10, 11, 12, 13])
    undone = on("keep", rows[1])
    made = [on("drop", rows[0]), on("keep", rows[0]), on("drop", rows[1]), undone]
    made += [
        ReviewDecision(action="undo", undoes=undone.id),
        on("drop", rows[0], "person"),
        on("drop", rows[2], "shot"),
    ]
    append_decisions(tmp_path, [*made, on("caption", rows[3], text="a cat"), on("drop", decided(99))])
    found = calibrate(tmp_path)
    assert marks(found) == [("kept", True), ("kept", False)]
    for told in (
        "2 drops of a whole shot or person",
        "1 mark refers to footage that is not in",
        "cover 2 of 4 samples",
        "rough guide",
    ):
        assert told in "\n".join(found.notes)


def test_a_table_adds_to_the_decisions_but_may_not_contradict_them(tmp_path):
    root = tmp_path / "set"
    rows = with_yaws(root, [46, 47, 48])
    append_decisions(root, [on("keep", row, "stretch", rule="yaw") for row in rows[:2]])
    assert not calibrate(root).cutoffs
    assert calibrate(root, labels=reviewed(tmp_path / "a.csv", rows[2:], {0: ""})).cutoffs == {YAW: 48}
    with pytest.raises(UserError, match=r"b.csv says that 0.mp4 .* should not be kept, .*decisions.jsonl; remove"):
        calibrate(root, labels=reviewed(tmp_path / "b.csv", rows, {}))
    with pytest.raises(UserError, match=r"b.csv says that 2.mp4 .* contradicts .*a.csv"):
        import_marks(root, [tmp_path / "a.csv", tmp_path / "b.csv"])
    assert len(read_decisions(root)) == 2


def test_a_stretch_is_judged_by_its_own_value_and_not_by_the_row_that_holds_it(tmp_path, run):
    talk(tmp_path, *((0, t, t + 1, "yaw") for t in (0, 2, 4, 30)), (1, 0, 1, "speed"), (0, 5, 9, "kept"))
    made = [at("keep", "stretch", t, t + 1, rule="yaw") for t in (0, 2, 4)]
    append_decisions(
        tmp_path, [*made, at("drop", "stretch", 30, 31, rule="yaw"), at("drop", "stretch", 0, 1, 1, rule="speed")]
    )
    found = calibrate(tmp_path)
    assert found.cutoffs == {YAW: 50}
    assert {each.rule: (each.rejected, each.rightly) for each in found.scores} == {"yaw": (4, 1), "speed": (1, 1)}
    code, told, _ = run("calibrate", tmp_path)
    assert (code, "max_yaw_deg: 50" in told, "another filter may still reject" in told) == (0, True, True)


def test_after_another_cut_a_decision_is_one_mark_on_what_now_lies_there(tmp_path):
    talk(tmp_path, (0, 0, 3, "kept"), (0, 3, 7, "kept"), (0, 7, 10, "kept"), (0, 10, 14, "yaw"), (0, 14, 18, "kept"))
    made = [at("keep", "stretch", 0, 10, rule="yaw"), at("drop", "clip", 10.5, 14.5), at("drop", "clip", 17, 21)]
    append_decisions(tmp_path, made)
    found = calibrate(tmp_path)
    assert sorted(marks(found)) == [("kept", True), ("rejected", False)]
    assert any("1 mark refers to footage that is not in" in note for note in found.notes)


def test_drops_without_a_rule_move_the_limit_that_explains_them(tmp_path):
    rows = with_yaws(tmp_path, [*range(10, 30), *range(36, 45), 5, 6])
    append_decisions(tmp_path, [on("drop", row) for row in [*rows[20:26], rows[-1]]])
    alone = calibrate(tmp_path)
    assert not alone.cutoffs
    assert any("no sample is marked as good" in note for note in alone.notes)

    append_decisions(tmp_path, [on("keep", row) for row in rows[:20]])
    found = calibrate(tmp_path)
    assert found.cutoffs == {YAW: 35.9}
    for told in (
        "6 dropped samples are attributed to the filter yaw",
        "explains 1 dropped sample",
        "reject 9 of 31 samples",
    ):
        assert told in "\n".join(found.notes)


def test_drops_for_other_reasons_seldom_move_a_limit(tmp_path):
    rng, spread = np.random.default_rng(1), ("yaw_p95_deg", "roll_p95_deg", "pitch_p95_deg", "speed_p95_deg_s")
    rows = [decided(n, "window", **{name: rng.uniform(1, 15) for name in spread}) for n in range(30)]
    write(tmp_path, rows)
    moved = 0
    for _ in range(20):
        append_decisions(tmp_path, [on(str(rng.choice(["keep", "drop"])), row) for row in rows])
        moved += bool(calibrate(tmp_path).cutoffs)
    assert moved <= 3


def test_the_clips_of_one_shot_are_one_piece_of_evidence(tmp_path):
    shot = show(TALK, *((0, t, t + 4, "kept") for t in range(0, 32, 4)))
    good = [decided(n, yaw_p95_deg=10.0 + n) for n in range(20)]
    write(tmp_path, [*good, *(replace(row, statistics=GOOD | {"yaw_p95_deg": 40.0}) for row in shot)])
    append_decisions(tmp_path, [on("keep", row) for row in good] + [on("drop", row) for row in shot])
    found = calibrate(tmp_path)
    assert (len(found.reviewed), found.cutoffs, found.num_without_rule) == (28, {}, 0)


def test_a_taken_mark_names_the_place_that_the_page_showed(tmp_path):
    rows = talk(tmp_path / "a", (0, 0, 4, "kept"), (0, 4, 8, "kept"), (1, 4, 8, "kept"))
    bad = table(tmp_path / "a.csv", f"{rows[2].clip.clip_id},talk.mp4,4,8,kept,,wrong,'=a hand", "ff,x.mp4,,,kept,,ok,")
    said = []
    assert import_marks(tmp_path / "a", [bad], said.append) == 1
    assert said == [f"1 mark refers to footage that is not in {tmp_path / 'a'}"]
    (decision,) = read_decisions(tmp_path / "a")
    (place,) = decision.places
    assert (decision.text, place.t0_s, place.t1_s, place.face) == ("=a hand", 4, 8, FACES[1])
    assert dropped(tmp_path / "a") == {rows[2].clip.clip_id}
    with pytest.raises(UserError, match="none of the videos"):  # without its id, it could be either of the two
        import_marks(tmp_path / "a", [table(tmp_path / "b.csv", "1.2E+15,talk.mp4,4,8,kept,,wrong,")])

    (row,) = talk(tmp_path / "b", (0, 0, 2, "yaw"), (0, 2, 9, "speed"), (0, 9, 14, "yaw"))
    assert isinstance(row.outcome, Rejected)
    saved = reviewed(tmp_path / "c.csv", [row], {0: ""})
    assert import_marks(tmp_path / "b", [saved]) == 1
    (decision,) = read_decisions(tmp_path / "b")
    assert (decision.action, decision.of, decision.rule, decision.places[0].t0_s) == ("keep", "stretch", "yaw", 9)
    assert marks(calibrate(tmp_path / "b", labels=saved)) == [("rejected", True)]


def test_a_table_overrules_neither_an_undo_nor_a_drop(tmp_path):
    root = tmp_path / "set"
    rows = with_yaws(root, [10, 20])
    append_decisions(root, [on("drop", rows[1], "shot")])
    saved, said = reviewed(tmp_path / "reviews.csv", rows, {0: ""}), []
    assert import_marks(root, [saved], said.append) == 1
    assert said == ["1 sample stays dropped although marked as good; a table cannot undo a drop"]
    append_decisions(root, [ReviewDecision(action="undo", undoes=read_decisions(root)[-1].id)])
    assert import_marks(root, [saved]) == 0
    assert dropped(root) == {rows[1].clip.clip_id}


def test_a_mark_on_a_stretch_reaches_that_stretch_or_nothing(tmp_path):
    """The table was saved before the video was cut differently, which changed its id and made a sample of one part."""
    root = tmp_path / "set"
    talk(root, (0, 0, 4, "kept"), (0, 4, 8, "kept"), (1, 4, 8, "yaw"), (None, 8, 9.004, "no_face"))
    rows = [f"{TALK.clip_id}/0,talk.mp4,4,8", "ff/1,talk.mp4,4,8", "ff/all,talk.mp4,8,9", "ff/1,talk.mp4,5,8"]
    said = []
    saved = table(tmp_path / "a.csv", *(f"{row},rejected,yaw,right," for row in rows))
    assert import_marks(root, [saved], said.append) == 2
    assert said == [f"2 marks refer to footage that is not in {root}"]
    assert [(each.of, each.places[0].t0_s, each.places[0].face) for each in read_decisions(root)] == [
        *(("stretch", 4, FACES[1]), ("stretch", 8, None))
    ]
    assert dropped(root) == set()
    with pytest.raises(UserError, match="none of the videos"):  # although a sample has exactly this time span
        import_marks(root, [table(tmp_path / "b.csv", f"{rows[0]},rejected,yaw,right,")])


def test_a_mark_on_a_sample_stores_where_the_sample_was_before_any_cut(tmp_path, monkeypatch):
    rows = talk(tmp_path / "set", (0, 0, 4, "kept"), (0, 12, 16, "kept"))
    cut = at("cut", "clip", 12, 16, others=at("keep", "clip", 5, 9).places)
    monkeypatch.setattr("faceloom.audit.marks.marks.read_made_trims", lambda *_: {rows[1].clip.clip_id: cut})
    import_marks(tmp_path / "set", [reviewed(tmp_path / "a.csv", rows, {0: "", 1: ""})])
    places = [decision.places[0] for decision in read_decisions(tmp_path / "set")]
    assert [(place.span_s, place.origin_s) for place in places] == [((0, 4), (0, 4)), ((12, 16), (5, 9))]
