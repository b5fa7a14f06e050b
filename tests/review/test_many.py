"""Decisions about many clips at once, in a browser. What they did is read as every other command reads it."""

import re

from faceloom.curation.ledger import read_ledger
from tests.review import many_clips
from tests.review.many_clips import read, read_people

root = many_clips.root
server = many_clips.server
tab = many_clips.tab


def test_clicks_and_keys_select_several_and_one_undo_takes_them_back(tab, server, root):
    clips = list(tab.shown())
    tab.click("#card-1 .tick")
    tab.page.click("#card-3", modifiers=["Control"])
    tab.page.click("#card-7", modifiers=["Shift"])
    tab.press("Shift+ArrowLeft", "ArrowLeft", "t")
    assert tab.text("#many h2") == "4 samples selected"
    tab.press("p", "d")  # a key that is about one clip does nothing now
    wanted = {clips[at] for at in (1, 3, 4, 6)}
    assert (set(read(root)), tab.text("#said")) == (wanted, "Dropped 4 samples")
    tab.press("u")
    assert (read(root), tab.text("#said")) == ({}, "Undone: dropped 4 samples")
    tab.press("Shift+U", "Home", "Shift+ArrowRight", "k")
    assert set(read(root)) == wanted - {clips[1]}
    for left in (wanted, set()):
        server.undo_latest()  # as on another day
        assert set(read(root)) == left
    tab.press("Control+a", "Escape", "Home", "d")
    assert set(read(root)) == {clips[0]}


def test_all_that_the_filters_show_is_dropped_and_only_one_person_is_kept(tab, root):
    people = read_people(root)
    tab.go_to(clip := next(each for each in tab.shown() if people[each]))
    theirs = {each for each, person in people.items() if person == people[clip]}
    tab.press("t")
    tab.click("#show-person")
    assert tab.page.is_hidden("#many")  # no selection outlasts its filter
    assert len(tab.shown()) < len(theirs)
    tab.click("#select-all")
    tab.click("#drop-many")
    assert set(read(root)) == theirs
    tab.press("u", "o")
    assert tab.text("#said") == f"Kept only {people[clip]}, and dropped 5 others"
    assert set(read(root)) == {each for each, person in people.items() if person} - theirs
    tab.press("u")
    assert read(root) == {}


def test_plain_text_is_counted_and_then_replaced(tab, server, root):
    texts = ["A man (a.*) and a Man", "a woman (a.*)", "a human (ab)"]
    before = dict(zip(tab.shown(), texts, strict=False))
    for clip, text in before.items():
        server.decide("caption", "clip", clip, text=text)
    assert tab.find("(a.*)", r"<b>\1 $&").startswith(f"2 of {len(read_people(root))} captions will change")
    assert read(root, "captions") == before
    tab.press("Enter")
    assert [*read(root, "captions").values()] == [r"A man <b>\1 $& and a Man", r"a woman <b>\1 $&", texts[2]]
    tab.press("u")
    assert read(root, "captions") == before

    tab.press("Shift+ArrowRight")
    assert tab.find(texts[1], "") == "This would leave a caption empty"
    assert tab.page.is_disabled("#replace-all")
    tab.press("Escape")
    assert tab.find("man", "boy").startswith("2 of 2 captions")
    tab.click("[name=whole_words]")
    assert tab.text("#replaced").endswith("A boy (a.*) and a boy")
    tab.click("[name=match_case]")
    assert tab.text("#replaced").endswith("A boy (a.*) and a Man")
    server.decide("caption", "clip", list(before)[1], text="another man")
    tab.click("#replace-all")
    assert "changed elsewhere after the preview" in tab.text("#said.wrong")


def test_a_batch_counts_once_and_needs_its_listing(tab, server, root):
    tab.press("Control+a")
    with tab.page.expect_request("**/batch") as sent:
        tab.press("d")
    batch, saved = sent.value.post_data_json, (root / "decisions.jsonl").read_bytes()
    assert server.request("POST", "batch", json=batch).ok
    del batch["targets"]  # as if the key had been pressed before the page knew the ids
    for change in ({"listing": "other"}, {"edition": "old"}, {"positions": [10**6]}, {"positions": []}):
        assert server.request("POST", "batch", json=batch | {"id": "0" * 16} | change).status_code == 422
    assert (root / "decisions.jsonl").read_bytes() == saved


def test_tabs_have_no_numbers_and_a_few_plain_columns_come_first(tab):
    assert tab.page.inner_text("nav").split() == ["Samples", "People", "Rejected"]
    tab.page.select_option("[name=sort]", label="face height (px)")
    offered = tab.page.locator("[name=column] option").all_text_contents()
    assert len(offered) < 12
    assert "_" not in "".join(offered)
    tab.page.select_option("[name=sort]", label="all columns…")
    tab.page.select_option("[name=sort]", "score")
    tab.settle()
    tab.reload()
    tab.wait_for("filters.elements.sort.value === 'score'")
    assert re.match(r"score \S+$", tab.text("#card-0 .doubt"))


def test_the_address_of_an_audit_chart_lists_the_clips_nearest_to_its_limit(tab, server, root):
    rows = [row for row in read_ledger(root).to_pylist() if row["outcome"] == "kept"]
    nearest = min((row["roll_p95_deg"] for row in rows), key=lambda roll: abs(roll - 30))
    assert server.cards(1, sort="near:roll")[0]["values"] == [["near:roll", nearest]]
    tab.page.evaluate("location.hash = '#sort=near:roll'")
    tab.settle()
    tab.wait_for("filters.elements.sort.selectedOptions[0].text === 'nearest to the threshold of roll'")
