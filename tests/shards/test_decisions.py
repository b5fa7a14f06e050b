"""The file of decisions, and what they mean for the samples of any cut."""

import codecs
import json

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from faceloom.errors import UserError
from faceloom.shards.decisions.decisions import (
    DECISIONS_NAME,
    FaceSpan,
    ReviewDecision,
    append_decisions,
    list_active_decisions,
    read_decisions,
)
from faceloom.shards.decisions.places import SAMPLE_SPANS_SCHEMA, FaceSpanIndex
from faceloom.shards.decisions.verdicts import DecisionResolver
from faceloom.shards.format.inventory import add_to_inventory

LEFT, RIGHT = (0.1, 0.2, 0.3, 0.6), (0.32, 0.2, 0.52, 0.6)
TEXT = '=1+1 "she"\r\n<b>说话</b> \u2028 é 🙂 \\'
BY_HAND = '{"action": "%s", "of": "clip", "places": [{"dataset": "set", "source": "a", "t0_s": 0, "t1_s": 4}]}\n'


def at(t0_s, t1_s, face=LEFT, source="a", sample=None):
    return FaceSpan(dataset="set", source=source, t0_s=t0_s, t1_s=t1_s, face=face, sample=sample)


def said(action, *places, of="clip", **more):
    return ReviewDecision(action=action, of=of, places=places, **more)


def table(places):
    """A sample at each place, which is a track of its own."""
    rows = [
        vars(each) | {"clip_id": each.sample or str(n), "track": str(n), "source_key": each.source}
        for n, each in enumerate(places)
    ]
    return pa.Table.from_pylist(rows, SAMPLE_SPANS_SCHEMA)


def judged(places, *decisions, people=None):
    samples = table(places)
    return DecisionResolver(samples, people and samples.append_column("person", [people])).resolve(decisions)


def test_a_kill_at_any_byte_costs_at_most_the_line_that_was_being_written(tmp_path):
    first, second, third = (said("caption", at(-0.5, 1e-7), text=TEXT) for _ in range(3))
    line = second.to_json_line()
    for length in range(len(line)):
        add_to_inventory(tmp_path, decisions=1)  # a decision is counted after its line is saved
        for zeros in (b"", bytes(9)):
            (tmp_path / DECISIONS_NAME).write_bytes(first.to_json_line() + line[:length] + zeros)
            whole = [first, second] if length == len(line) - 1 else [first]
            assert read_decisions(tmp_path) == whole
        if length % 40 == 0 or len(whole) == 2:
            append_decisions(tmp_path, [third])
            assert read_decisions(tmp_path) == [*whole, third]
    for rest in (b"", b"{", bytes(40)):
        add_to_inventory(tmp_path, decisions=0)
        (tmp_path / DECISIONS_NAME).write_bytes(rest)
        append_decisions(tmp_path, [third])
        assert read_decisions(tmp_path) == [third]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-16-le"])
@pytest.mark.parametrize(("between", "end"), [("\r\n", "\r\n"), ("\r", "\r"), (" \n\n", "")])
def test_the_file_may_be_saved_by_any_editor(tmp_path, encoding, between, end):
    *before, later = (said("caption", at(0, 4), text=TEXT) for _ in range(3))
    text = between.join(each.to_json_line().decode().removesuffix("\n") for each in before) + end
    (tmp_path / DECISIONS_NAME).write_bytes(text.encode(encoding))
    assert read_decisions(tmp_path) == before
    append_decisions(tmp_path, [later])
    assert read_decisions(tmp_path) == [*before, later]


GOOD = said("caption", at(0, 4), text="café", time="2026-03-14T09:26:53+00:00", id="9d1e4b7a03c2f865").to_json_line()


@pytest.mark.parametrize(
    ("line", "fault"),
    [
        (GOOD.decode().encode("cp1252"), "not in UTF-8; save the file as UTF-8"),
        (GOOD.replace(b'", "of"', b'" "of"').strip(), "Invalid JSON"),  # a slip, although it lacks its line break
        (GOOD[:30] + b"\n", "in the middle of a decision"),
        (GOOD.replace(b"caption", b"Drop"), "action: Input should be 'drop'"),
        (GOOD.replace(b'"t0_s": 0.0', b'"t0_s": 5'), "t1_s is before t0_s"),
        (GOOD.replace(b'"text"', b'"txt"'), "txt: Extra inputs"),
        (b'{"action": "undo"}', "undo needs undoes"),
    ],
)
def test_a_bad_line_is_named_and_not_overwritten(tmp_path, line, fault):
    (tmp_path / DECISIONS_NAME).write_bytes(GOOD + line)
    with pytest.raises(UserError, match=f"{DECISIONS_NAME}, line 2: .*{fault}"):
        read_decisions(tmp_path)
    if not line.endswith(b"\n"):
        with pytest.raises(UserError):
            append_decisions(tmp_path, [said("drop", at(0, 4))])
        assert (tmp_path / DECISIONS_NAME).read_bytes() == GOOD + line


def test_lines_written_by_hand_all_count_and_keep_their_ids(tmp_path):
    path = tmp_path / DECISIONS_NAME
    path.write_text("".join(BY_HAND % action for action in ("drop", "keep", "drop")))
    before = read_decisions(tmp_path)
    assert len({each.id for each in before}) == 3
    path.write_bytes(GOOD + path.read_bytes().strip())
    append_decisions(tmp_path, [ReviewDecision(action="undo", undoes=before[2].id)])
    assert list_active_decisions(read_decisions(tmp_path))[1:] == before[:2]
    path.write_bytes(path.read_bytes() + (BY_HAND % "drop").encode())
    assert [each.action for each in list_active_decisions(read_decisions(tmp_path))[1:]] == ["drop", "keep", "drop"]


def test_joined_files_have_each_decision_once_but_a_changed_copy_of_a_line_counts(tmp_path):
    (tmp_path / DECISIONS_NAME).write_bytes(GOOD + codecs.BOM_UTF8 + GOOD + GOOD.replace(b"caf", b"th"))
    first, second = read_decisions(tmp_path)
    assert (first.id, first.text, second.text) == (json.loads(GOOD)["id"], "café", "thé")
    assert first.id != second.id


def test_an_undo_can_be_undone():
    decisions = [said("drop", at(0, 4))]
    for undos in range(1, 5):
        decisions.append(ReviewDecision(action="undo", undoes=decisions[-1].id))
        assert list_active_decisions(decisions) == ([] if undos % 2 else decisions[:1])


SPANS = st.builds(
    lambda start, length, face, source: at(start, start + length, face, source),
    st.integers(0, 12),
    st.integers(1, 9),
    st.sampled_from([LEFT, RIGHT, None]),
    st.sampled_from("ab"),
)


@settings(deadline=None)
@given(st.lists(SPANS, max_size=12), SPANS)
def test_the_index_finds_what_a_search_of_every_second_finds(rows, place):
    def seconds(each):
        faces = [each.face] if each.face else [LEFT, RIGHT]
        return {(each.source, face, second) for face in faces for second in range(int(each.t0_s), int(each.t1_s))}

    assert FaceSpanIndex(table(rows)).find_overlapping(place).tolist() == [
        n for n, row in enumerate(rows) if seconds(row) & seconds(place)
    ]


def test_in_another_cut_a_drop_takes_what_overlaps_it_and_a_caption_what_lies_mostly_within():
    moved = tuple(share + 0.03 for share in LEFT)
    cut = [at(0, 4.08, moved), at(4.08, 7, moved), at(7, 10, moved), at(4, 8, RIGHT), at(4, 8, source="b")]
    verdicts = judged(cut, said("drop", at(4, 8)), said("caption", at(4, 8), text=TEXT))
    assert (set(verdicts.drops), verdicts.captions) == ({1, 2}, {1: TEXT})
    assert set(judged(cut, said("drop", at(4, 8, face=None))).drops) == {1, 2, 3}
    for nothing in (None, "", " \n"):
        assert not judged(cut, said("caption", at(4, 8), text="x"), said("caption", at(4, 8), text=nothing)).captions


def test_a_drop_holds_until_all_of_it_is_kept_again():
    old = [at(0, 4), at(4, 8), at(8, 12)]
    new, shot = [at(0, 6), at(6, 12)], said("drop", *old, of="shot")
    for cut in (old, new):
        assert not judged(cut, shot, said("keep", *old, of="shot")).drops
    one, two = (judged(new, shot, *(said("keep", each) for each in old[:count])) for count in (1, 2))
    assert (set(one.drops), one.kept, set(two.drops), two.kept) == ({0, 1}, set(), {1}, {0})
    clip = said("drop", old[1])
    assert judged(old, clip, shot, said("keep", *old, of="shot")).drops == {1: [clip]}
    assert judged(old, said("keep", old[1]), clip).kept == set()
    assert not judged(old, said("drop", old[1], of="stretch")).drops


def test_a_person_is_whoever_most_anchors_show_now():
    face_tracks = [at(0, 4), at(0, 4, RIGHT), at(4, 8), at(8, 30), at(0, 4, source="new")]
    people, anna = ["anna", "bo", "bo", "anna", "anna"], [face_tracks[0], face_tracks[2], at(8, 12)]
    drop = said("drop", *anna, of="person")
    assert set(judged(face_tracks, drop, people=people).drops) == {0, 3, 4}
    assert set(judged(face_tracks, drop, said("keep", face_tracks[4]), people=people).drops) == {0, 3}
    assert set(judged(face_tracks, drop, said("keep", face_tracks[4], of="shot"), people=people).drops) == {0, 3, 4}
    assert not judged(face_tracks, drop, said("keep", face_tracks[4], of="person"), people=people).drops
    assert set(judged(face_tracks, drop).drops) == {0, 2, 3}  # nobody has looked for people


def test_a_sample_without_a_time_is_found_by_its_id():
    first, second = (at(None, None, None, sample=name) for name in "xy")
    for place in (second, at(0, 4, sample="y")):
        assert set(judged([first, second], said("drop", place)).drops) == {1}
        assert judged([first, second], said("drop", place), said("keep", place)).kept == {1}
    assert not judged([], said("drop", second)).drops


def test_only_a_cut_that_was_made_frees_its_clip_of_a_drop():
    drop, cut = said("drop", at(0, 4)), said("cut", at(0, 4), others=(at(0, 4),), crop=(0, 0, 0.5, 1))
    assert judged([at(0, 4)], drop, cut).drops == {0: [drop]}
    # Another length may have moved its start.
    made = DecisionResolver(table([at(1, 4)]), None, trims={"0": cut})
    assert (made.resolve([drop, cut]).drops, made.resolve([cut, drop]).drops) == ({}, {0: [drop]})


def from_origin(place, *origin_s):
    return place.model_copy(update={"origin_s": origin_s or place.span_s})


def test_decisions_without_an_origin_follow_only_a_cut_that_has_one():
    decisions = [said("caption", at(0, 4), text="moved"), said("drop", at(0, 4)), said("drop", at(4, 6.5), of="shot")]
    for place, captions, drops in ((at(6, 10), {}, 1), (from_origin(at(6, 10), 0, 4), {0: "moved"}, 2)):
        cut = said("cut", place, others=(at(0, 4),))
        verdicts = DecisionResolver(table([at(6, 10)]), None, trims={"0": cut}).resolve([cut, *decisions])
        assert (verdicts.captions, len(verdicts.drops[0])) == (captions, drops)


def test_a_drop_holds_for_its_footage_while_its_cut_has_made_no_sample():
    moved = from_origin(at(8, 12), 0, 4)
    cut, drop = said("cut", moved, others=(from_origin(at(0, 4)),)), said("drop", moved)
    samples = table([at(0, 4), at(9, 13), at(13, 17), at(9, 13, RIGHT)])
    refused = DecisionResolver(samples, None)
    assert set(refused.resolve([cut, drop]).drops) == {0, 1}
    assert not refused.resolve([cut, drop, said("keep", moved)]).drops
    assert set(refused.resolve([drop]).drops) == {0}  # once the cut is undone
    redone = DecisionResolver(samples, None, trims={"replaced": cut})
    assert set(redone.resolve([cut, drop]).drops) == {0}


def test_a_sample_cut_from_rejected_footage_shares_no_decision_with_its_neighbours():
    rescued, displaced = from_origin(at(3, 7), 3, 3), from_origin(at(0, 4))
    cut = said("cut", rescued, of="stretch")
    made = DecisionResolver(table([at(3, 7), at(3, 7, RIGHT)]), None, trims={"0": cut, "1": cut})
    assert not made.resolve([cut, said("drop", displaced)]).drops
    assert set(made.resolve([cut, said("drop", rescued)]).drops) == {0}
    assert not judged([at(0, 4)], said("drop", rescued)).drops  # once the cut is undone


@pytest.mark.parametrize(
    ("old", "new", "fault"),
    [
        ('"t1_s": 4', '"t1_s": 0', "a later t1_s"),
        ('"t1_s": 4', '"t1_s": "0:04"', "t1_s: .*number"),
        ('"t1_s": 4', '"t1_s": 4, "origin_s": [2, 1]', "origin_s ends before"),
        ('"t0_s": 0, "t1_s": 4', '"sample": "x"', "needs t0_s"),
        ('"of"', '"crop": [0, 0, 640, 480], "of"', "fractions of the frame"),
        ('"of"', '"crop": [0, 0, NaN, 1], "of"', "fractions of the frame"),
    ],
)
def test_a_bad_cut_is_named_with_its_line(tmp_path, old, new, fault):
    (tmp_path / DECISIONS_NAME).write_text((BY_HAND % "cut").replace(old, new))
    with pytest.raises(UserError, match=f"line 1: .*{fault}"):
        read_decisions(tmp_path)
