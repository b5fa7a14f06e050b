"""Slips of the hand, failures and a second reviewer, in a browser. None may lose a decision or misapply it."""

import json
import re
from contextlib import ExitStack

import pyarrow.parquet as pq
import pytest

from faceloom.curation.manifest.clips import Clip
from faceloom.people.step import find_people
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.format.leases import lease_for_writing
from tests.browser import READY
from tests.curation.ledgers import write_whole_dataset
from tests.curation.shows import show as show_video
from tests.duplicates.copied_videos import CAMERA, PROXY, built, ids, trained_on
from tests.review import many_clips
from tests.review.many_clips import read, read_people
from tests.review.serving import Tab, opened, served
from tests.shards.embedded import Seen, embedded_dataset, face, video
from tests.takedown.doubtful_people import make
from tests.waiting import reserved_port

root, server, tab = many_clips.root, many_clips.server, many_clips.tab


def show(tab, status):
    tab.page.select_option("[name=status]", status)
    tab.settle()
    tab.page.focus("#grid")


def press_at_once(tab, *keys):
    """Press the keys without giving the page time to hear from the server in between."""
    events = [{"key": key[-1], "ctrlKey": key.startswith("Control"), "bubbles": True} for key in keys]
    tab.page.evaluate("all => all.forEach(each => grid.dispatchEvent(new KeyboardEvent('keydown', each)))", events)


@pytest.mark.parametrize("is_quick", [False, True])
def test_keeping_all_that_is_not_reviewed_restores_nothing(tab, server, root, is_quick):
    show(tab, "new")
    mine, theirs = list(tab.shown())[:2]
    tab.press("d")
    server.decide("drop", "clip", theirs)
    rest = len(read_people(root)) - 2
    if is_quick:
        press_at_once(tab, "Control+a", "k")
        tab.settle()
        assert tab.text("#said").startswith(f"Kept {rest} samples; skipped 2")
    else:
        tab.press("Control+a")
        assert tab.text("#many h2") == f"{rest} samples selected"
        tab.press("k")
    assert (set(read(root)), server.get("summary")["counts"]["kept"]) == ({mine, theirs}, rest)


def test_a_filter_that_is_refused_shows_and_changes_nothing(tab, root):
    tab.page.select_option("[name=column]", "face_height_px")
    tab.page.select_option("[name=comparison]", "<=")
    tab.page.fill("[name=value]", "100,5")
    tab.press("Enter", "Control+a", "d", "h")
    assert read_decisions(root) == []
    assert (tab.shown(), tab.page.is_visible("#replacing")) == ({}, False)
    assert "'100,5' is not a number" in tab.text("#empty")
    tab.page.fill("[name=value]", "10000.5")
    tab.settle()
    assert tab.shown()
    assert "not a number" not in tab.text("#said")


def test_nothing_is_decided_while_a_filter_loads(tab, root):
    tab.press("t")
    with tab.delayed("cards"):
        tab.page.fill("[name=source]", "no such video")
        press_at_once(tab, "d", "h", "Control+a", "k")
        tab.page.click("#drop-many")
        tab.page.click("#replace")
        assert "still loading" in tab.text("#said")
        assert not tab.page.is_visible("#replacing")
    tab.wait_for("!document.querySelector('.card')")
    assert read_decisions(root) == []


def test_an_unknown_order_in_the_address_is_named(browser, server):
    with opened(browser, server, "#sort=near:nope") as tab:
        assert "no filter with the rule name 'nope'" in tab.text("#empty")
        tab.page.select_option("[name=sort]", "time")
        tab.settle()
        assert tab.shown()


def test_undo_takes_back_only_ones_own_decisions(tab, browser, server, root):
    first, second = list(tab.shown())[:2]
    with opened(browser, server, "#sort=time") as other:
        other.press("ArrowRight", "d")
        tab.press("d", "u", "u", "u")
        assert set(read(root)) == {second}
        assert "nothing to undo" in tab.text("#said")
        tab.press("Shift+U")
        assert set(read(root)) == {first, second}

        # Somebody else's decision takes a click. Its owner is then told, and has nothing to redo.
        tab.press("u", "u")
        tab.click("#undo-latest")
        assert read(root) == {}
        tab.press("u")
        assert (read(root), "nothing to undo" in tab.text("#said")) == ({}, True)
        other.press("u")
        assert "already taken back elsewhere" in other.text("#said.wrong")
        other.press("Shift+U")
        assert (other.text("#said"), read(root)) == ("There is nothing to redo", {})


@pytest.mark.parametrize("typed", ["", "!"])
def test_after_a_conflict_only_a_choice_to_save_replaces_the_other_text(tab, server, root, typed):
    first = next(iter(tab.shown()))
    tab.page.fill("#caption", "mine")
    server.decide("caption", "clip", first, text="theirs")
    tab.press("Enter")
    for elsewhere in ("#card-1", "#unsaved p"):
        tab.click("#caption")
        tab.page.keyboard.type(typed)
        tab.click(elsewhere)
        assert (read(root, "captions"), "“mine" in tab.text("#unsaved")) == ({first: "theirs"}, True)
        tab.click("#card-0")
    tab.click("#caption")
    tab.click("#unsaved .discard")
    assert (read(root, "captions"), tab.page.is_hidden("#unsaved")) == ({first: "theirs"}, True)

    tab.wait_for("caption.value === 'theirs'")
    tab.page.fill("#caption", "mine")
    server.decide("caption", "clip", first, text="theirs again")
    tab.press("Enter")
    tab.click("#unsaved .retry")
    assert read(root, "captions") == {first: "mine"}


def test_an_undo_says_whose_decision_still_applies(tab, server, root):
    first, second = list(tab.shown())[:2]
    tab.press("d")
    server.decide("drop", "clip", first)
    tab.press("u")
    assert "but the decision of another reviewer or tab still applies: dropped the sample" in tab.text("#said")

    tab.page.fill("#caption", "mine")
    tab.press("Enter")
    server.decide("caption", "clip", second, text="theirs")
    for key in ("u", "Shift+U"):
        tab.press(key)
        assert re.search("another reviewer or tab still applies: changed the caption .* to “theirs”", tab.text("#said"))
    assert (set(read(root)), read(root, "captions")) == ({first}, {second: "theirs"})

    tab.press("s", "d", "u")
    assert "but another decision of yours still applies: dropped the shot" in tab.text("#said")

    # An earlier caption that returns is what an undo is for.
    tab.go_to(second)
    tab.page.fill("#caption", "mine again")
    tab.press("Enter", "u")
    assert "still applies" not in tab.text("#said")


def test_unsaved_decisions_are_listed_at_the_new_url_of_a_restarted_server(browser, tmp_path):
    root = film_people(tmp_path / "set")
    port = reserved_port()
    with served(root, "--port", port) as old, opened(browser, old, "#view=rejected") as tab:
        tab.fail_next_save()
        tab.press("d", "1")
        old.stop()
        tab.press("t", "d", "Escape", "ArrowRight", "d")
        assert tab.page.locator("#unsaved li").count() == 3

        with served(root, "--port", port) as new:
            new_tab = Tab(tab.page.context.new_page())
            new_tab.page.goto(new.url)
            new_tab.page.wait_for_selector(READY)
            tab.wait_for("unsaved.hidden")  # so that no other tab takes them over a second time
            for _ in range(3):
                new_tab.click("#unsaved .retry")
            assert new_tab.page.is_hidden("#unsaved")
    assert [(each.action, each.of) for each in read_decisions(root)] == [("drop", "stretch"), *[("drop", "clip")] * 2]
    assert len(read(root)) == 2


def test_back_returns_to_the_previous_view_and_card(tab):
    second = list(tab.shown())[1]
    tab.press("ArrowRight")
    tab.wait_for(f"location.hash.endsWith('{second}')")
    tab.press("2")
    tab.wait_for("location.hash.includes('view=people')")
    tab.page.go_back()
    tab.wait_for(f"document.querySelector('.clips [aria-selected=true]')?.dataset.id === '{second}'")
    tab.page.go_forward()
    tab.wait_for("grid.className === 'people'")


def test_a_double_click_drops_one_sample(tab, root):
    first, second = list(tab.shown())[:2]
    tab.page.dblclick("#drop", delay=40)
    tab.settle()
    assert set(read(root)) == {first}
    tab.click("#drop")
    assert set(read(root)) == {first, second}


def test_a_failed_save_stays_marked_until_it_is_saved(tab, root):
    clips = list(tab.shown())
    for _ in range(3):
        tab.fail_next_save()
    tab.press("d", "d", "d", "k")
    assert "Kept the sample" in tab.text("#said")
    tab.reload()
    assert tab.page.locator("#unsaved li").count() == 3
    assert [each.get_attribute("data-id") for each in tab.page.locator(".card:has(.unsaved)").all()] == clips[:3]

    tab.click("#unsaved .retry")
    tab.go_to(clips[1])
    tab.press("k")  # a later decision about the same sample takes its place
    tab.click("#unsaved .discard")
    assert (set(read(root)), tab.page.is_hidden("#unsaved")) == ({clips[0]}, True)


def test_undo_after_a_failed_save_leaves_the_decision_before_it(tab, root):
    first = next(iter(tab.shown()))
    tab.press("d")
    tab.fail_next_save()
    tab.press("d", "u")
    assert (set(read(root)), tab.page.is_hidden("#unsaved")) == ({first}, True)


def test_discarding_takes_back_a_decision_whose_answer_was_lost(tab, root):
    tab.fail_next_save(is_stored=True)
    tab.press("d")
    assert len(read(root)) == 1
    tab.fail_next_save()
    tab.click("#unsaved .discard")
    assert tab.page.is_visible("#unsaved")
    tab.click("#unsaved .discard")
    assert (set(read(root)), tab.page.is_hidden("#unsaved")) == (set(), True)

    tab.fail_next_save(is_stored=True)
    tab.page.fill("#caption", "mine")
    tab.press("Enter", "e", "Escape")
    assert [each.action for each in read_decisions(root)] == ["drop", "undo", "caption", "undo"]
    assert tab.page.input_value("#caption") != "mine"


@pytest.mark.parametrize("from_field", [False, True])
def test_a_decision_whose_answer_was_lost_is_saved_once(tab, root, from_field):
    tab.fail_next_save(is_stored=True)
    tab.page.fill("#caption", "mine")
    tab.press("Enter")
    assert "“mine”" in tab.text("#unsaved")
    if from_field:
        tab.press("e", "Enter")
    else:
        tab.click("#unsaved .retry")
    assert [each.text for each in read_decisions(root)] == ["mine"]
    assert tab.page.is_hidden("#unsaved")
    assert tab.page.is_hidden(".editor .wrong")


def test_keeping_a_duplicate_says_that_it_stays_excluded(tmp_path, browser):
    root = built(tmp_path / "set", CAMERA, PROXY)
    with served(root) as server, opened(browser, server, "#status=left+out") as tab:
        tab.press("k")
        assert "but it stays excluded, because it is a copy of camera.mp4" in tab.text("#said")
        assert trained_on(root) == ids(CAMERA)
        server.decide("drop", "clip", *ids(CAMERA))  # as the message advises
        assert trained_on(root) == ids(PROXY)
        assert "excluded" not in server.decide("keep", "clip", *ids(PROXY))["said"]


@pytest.fixture
def people(tmp_path):
    """The server of a dataset with three people who have one sample each, the dataset, and their ids."""
    person_ids, _ = make(root := tmp_path / "set", 0, 3, 6)
    with served(root) as server:
        yield server, root, person_ids


def film_people(root):
    """Write a dataset in which Anna and Bo have a sample each, and Anna also has a rejected time span."""
    anna = video("anna.mp4", Seen(face("anna")), Seen(face("anna", 1), t0_s=6.0, rule="yaw"))
    find_people(embedded_dataset(root, anna, video("bo.mp4", Seen(face("bo")))))
    return root


def test_keeping_rejected_footage_of_a_dropped_person_shows_that_and_asks_first(browser, tmp_path):
    with served(root := film_people(tmp_path / "set")) as server:
        anna = server.cards(source="anna")[0]["person"]["id"]
        server.decide("name", "person", anna, text="Anna")
        server.decide("drop", "person", anna)
        assert "who is dropped" in server.decide("cut", "stretch", "0", 409)["message"]
        with opened(browser, server, "#view=rejected") as tab:
            assert "dropped person: Anna" in tab.text("#card-0")
            for answer, actions in (("#disagree", []), ("#agree", ["cut", "keep"])):
                tab.page.keyboard.press("k")
                assert f"shows Anna ({anna}), who is dropped" in tab.page.text_content("#question[open]")
                tab.click(answer)
                assert [each.action for each in read_decisions(root)[2:]] == actions


def test_a_leftover_offers_only_a_cut(browser, tmp_path):
    told = (0, 0, 4, "kept"), (0, 4, 6, "leftover")
    write_whole_dataset(tmp_path / "set", [show_video(Clip("set", "talk.mp4", "/talk.mp4"), *told)])
    with served(tmp_path / "set") as server, opened(browser, server, "#view=rejected") as tab:
        assert [each.get_attribute("id") for each in tab.page.locator("#panel button").all()] == ["cut"]


def test_escape_cancels_a_merge_and_a_new_name_keeps_the_persons_samples(browser, people):
    server, root, (anna, bo, _) = people
    server.decide("name", "person", anna, text="Anna")
    with opened(browser, server, f"#view=people&at={bo}") as tab:
        tab.press("m", "Escape")
        tab.go_to(anna)
        tab.press("m", "Escape", "c")
        assert [each.action for each in read_decisions(root)] == ["name"]
        (sample,) = tab.shown()
        tab.press("2")
        tab.page.fill("#person-name", "Bea")
        tab.press("Enter")
        assert tab.text("#said") == f"Named {anna} “Bea”"
        tab.press("1")
        assert list(tab.shown()) == [sample]


def read_names(root):
    return {
        face_track["person"]: face_track["person_name"]
        for face_track in pq.read_table(root / "people.parquet").to_pylist()
    }


def test_two_tabs_that_name_one_person_conflict(browser, people):
    server, root, (person, *_) = people
    with opened(browser, server, f"#view=people&at={person}") as tab:
        tab.page.fill("#person-name", "Bea")
        assert server.decide("name", "person", person, text="Anna", was="")["said"] == f"named {person} “Anna”"
        tab.press("Enter")
        assert "changed elsewhere to “Anna”" in tab.text("#said.wrong")
        assert (read_names(root)[person], tab.page.input_value("#person-name")) == ("Anna", "Bea")
        tab.press("n", "Enter")
        assert (read_names(root)[person], tab.page.is_hidden("#unsaved")) == ("Bea", True)

    with lease_for_writing(root, "build"):  # The table of people cannot follow now.
        server.decide("name", "person", person, text="Cy", was="Bea")
        assert server.decide("name", "person", person, 409, text="Di", was="Bea")["now"] == "Cy"


def test_a_name_is_given_twice_only_after_a_warning(browser, people):
    server, root, (first, second, _) = people
    server.decide("name", "person", first, text="Anna")
    with opened(browser, server, f"#view=people&at={second}") as tab:
        for answer, name in (("#disagree", None), ("#agree", "anna")):
            tab.page.fill("#person-name", "anna")
            tab.page.keyboard.press("Enter")
            assert f"Anna ({first}) already has this name" in tab.page.text_content("#question[open]")
            tab.click(answer)
            assert (read_names(root)[second], tab.page.input_value("#person-name")) == (name, name or "")


def test_the_page_says_first_what_a_merge_would_drop_and_rename(browser, people):
    server, root, (anna, bo, third) = people
    for person, name in ((anna, "Anna"), (bo, "Bo")):
        server.decide("name", "person", person, text=name)
    assert server.decide("drop", "person", bo)["said"] == f"dropped Bo ({bo})"
    with opened(browser, server, "#view=people") as tab:
        for answer, num_trained in (("#disagree", 2), ("#agree", 1)):
            tab.go_to(anna)
            tab.press("m")
            tab.go_to(bo)
            tab.page.keyboard.press("m")
            question = tab.page.text_content("#question[open]")
            assert f"drop all samples of Anna ({anna}), because Bo ({bo}) is dropped" in question
            assert "replace the name “Bo” with “Anna”" in question
            tab.click(answer)
            assert len(trained_on(root)) == num_trained
        assert tab.text("#said") == f"Merged Bo ({bo}) into Anna ({anna})"
        tab.press("u")

    # The later decision holds for both, and a merge that changes nothing else needs no answer.
    server.decide("keep", "person", third)
    assert "restore all samples of Bo" in server.decide("merge", "person", bo, 409, other=third)["message"]
    server.decide("merge", "person", anna, other=third)


def test_a_late_request_for_the_faces_of_a_merged_person_does_not_hide_the_merge(browser, people):
    server, _, (anna, bo, _) = people
    with opened(browser, server, f"#view=people&at={anna}") as tab, ExitStack() as faces:
        tab.press("m")
        faces.enter_context(tab.delayed("person/"))
        tab.go_to(bo)
        with tab.delayed("cards"):  # The page goes on showing both people.
            tab.page.keyboard.press("m")
            tab.wait_for("said.textContent.startsWith('Merged')")
            faces.close()
            tab.wait_for("document.body.innerText.includes(' is no longer in the dataset')")
        tab.settle()
        assert tab.text("#said").startswith("Merged")
        assert "no longer in the dataset" not in tab.text("#panel")


def test_the_list_of_people_shows_who_is_dropped(people, run):
    server, root, (anna, bo, third) = people

    def list_people():
        return {
            each["person"]: (each["dropped"], each["kept_s"])
            for each in json.loads(run("people", root, "--json")[1])["people"]
        }

    before = list_people()
    assert all(kept_s > 0 and not is_dropped for is_dropped, kept_s in before.values())
    server.decide("drop", "person", anna)
    server.decide("drop", "clip", server.cards(person=bo)[0]["id"])
    assert list_people() == {anna: (True, 0), bo: (False, 0), third: before[third]}
    *rows, total = run("people", root)[1].splitlines()
    assert [row.split()[0] for row in rows if "0.00 (dropped)" in row] == [anna]
    assert total == "3 people, 1 with samples, 1 dropped in review"
