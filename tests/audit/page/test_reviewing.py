"""A reviewer marks the examples in a real browser, and the saved table reaches the footage that they saw."""

import base64
import csv
import io
from dataclasses import replace

import av
import numpy as np
import pytest

from faceloom.audit.calibrate import calibrate
from faceloom.audit.marks.marks import import_marks
from faceloom.audit.page.page import write_page
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Rejected
from faceloom.shards.decisions.decisions import ReviewDecision, append_decisions, read_decisions
from faceloom.shards.format.photos import PHOTO_DURATION_S
from tests import videos
from tests.audit.page.absent_models import without_models
from tests.audit.page_data import contents
from tests.audit.reviews import dropped
from tests.browser import Visit, wait_until_visible
from tests.curation.ledgers import write_whole_dataset
from tests.curation.shows import FACES, show

TALK = Clip("set", "talk.mp4", "/nowhere/talk.mp4")
TOLD = [(0, 0, 4, "kept"), (0, 4, 8, "kept"), (0, 8, 12, "yaw"), (1, 8, 12, "yaw"), (0, 12, 14, "roll")]


def build(folder, told=TOLD, review=20):
    """Write a build of one video and its audit page, and return the page."""
    write_whole_dataset(folder / "dataset", [show(TALK, *told)])
    write_page(folder / "dataset", folder / "marks.html", review=review)
    return folder / "marks.html"


def open_tab(visit, file):
    tab = Visit(visit.page.context.new_page())
    tab.page.on("pageerror", lambda error: visit.errors.append(str(error)))
    tab.open(file)
    return tab


def mark(visit, number, verdict):
    visit.page.locator(".example").nth(number).get_by_role("button", name=verdict).click()


def note_field(visit, number):
    return visit.page.locator(".example input").nth(number)


def status(visit):
    return visit.page.locator(".reviews [role=status]").inner_text()


def save(visit, folder):
    with visit.page.expect_download() as download:
        visit.page.get_by_text("Save reviews").click()
    file = folder / download.value.suggested_filename
    download.value.save_as(file)
    return file


def saved_marks(file):
    return [(row["verdict"], row["note"]) for row in csv.DictReader(file.read_text("utf-8-sig").splitlines())]


def clear(visit):
    visit.page.once("dialog", lambda dialog: dialog.accept())
    visit.page.get_by_role("button", name="Clear").click()


def test_two_tabs_keep_each_others_marks(visit, tmp_path):
    page = build(tmp_path)
    visit.open(page)
    other = open_tab(visit, page)
    note_field(other, 0).focus()
    mark(visit, 0, "wrong")
    mark(other, 1, "right")
    note_field(other, 0).fill("a hand")
    visit.open(page)
    assert saved_marks(save(visit, tmp_path)) == [("wrong", "a hand"), ("right", "")]

    # A tab also shows the other's marks without a reload, even in the field that has its focus.
    note_field(visit, 0).fill("two hands")
    other.wait_for("document.querySelector('.example input').value === 'two hands'")
    assert other.page.locator(".example").first.get_attribute("class") == "example wrong"
    assert saved_marks(save(other, tmp_path)) == [("wrong", "two hands"), ("right", "")]


def test_builds_with_the_same_settings_and_names_have_their_own_marks_and_tables(visit, tmp_path):
    pages = [build(tmp_path / month / "talks") for month in ("jan", "feb")]
    visit.open(pages[0])
    mark(visit, 0, "wrong")
    first_table = save(visit, tmp_path)
    visit.open(pages[1])
    assert status(visit).startswith("0 of ")
    mark(visit, 1, "right")
    second_table = save(visit, tmp_path)
    assert first_table.name != second_table.name
    assert second_table.name.startswith("talks-")
    assert f"--marks {second_table.name}" in visit.page.locator(".reviews").inner_text()
    clear(visit)

    # The marks also outlast the page, which may be written again under any spelling of the path.
    write_page(tmp_path / "feb/../jan/talks/dataset", tmp_path / "again.html", review=20)
    visit.open(tmp_path / "again.html")
    assert saved_marks(save(visit, tmp_path)) == [("wrong", "")]


def test_a_mark_does_not_pass_to_other_footage_that_gets_the_same_id(visit, tmp_path):
    visit.open(build(tmp_path))
    mark(visit, 0, "wrong")
    mark(visit, 1, "wrong")
    (tmp_path / "dataset").rename(tmp_path / "before")
    visit.open(build(tmp_path, [(0, 20, 24, "kept"), *TOLD[1:]]))
    assert visit.page.locator(".example.wrong .when").all_inner_texts() == ["0:04.0 to 0:08.0"]


def test_a_note_without_a_verdict_is_saved_and_the_page_asks_for_one(visit, tmp_path):
    visit.open(build(tmp_path))
    mark(visit, 0, "right")
    note_field(visit, 1).fill("not\tsure")
    table = save(visit, tmp_path)
    assert saved_marks(table) == [("right", ""), ("", "not sure")]
    assert "1 note without a verdict" in status(visit)
    assert "right or wrong" in visit.page.locator(".example .hint:visible").inner_text()
    said = []
    assert import_marks(tmp_path / "dataset", [table], said.append) == 1
    assert ["1 row" in line and "no verdict" in line for line in said] == [True]

    mark(visit, 0, "right")  # takes it back
    assert saved_marks(save(visit, tmp_path)) == [("", "not sure")]
    mark(visit, 1, "wrong")
    assert visit.page.locator(".example .hint:visible").count() == 0


def test_a_note_that_is_added_after_the_first_import_reaches_the_decision(visit, tmp_path):
    root, said = tmp_path / "dataset", []
    visit.open(build(tmp_path))
    mark(visit, 0, "wrong")
    without_note = save(visit, tmp_path).rename(tmp_path / "first.csv")
    assert import_marks(root, [without_note]) == 1
    (first,) = read_decisions(root)
    append_decisions(root, [undo := ReviewDecision(action="undo", undoes=first.id)])

    note_field(visit, 0).fill("yaw: in profile")
    for table in (save(visit, tmp_path), without_note):
        assert import_marks(root, [table], said.append) == 0
        assert read_decisions(root) == [first.model_copy(update={"text": "yaw: in profile", "rule": "yaw"}), undo]
    assert said == ["updated the note of 1 mark from an earlier import"]


def test_the_table_is_saved_from_the_last_example_and_has_the_times_of_a_first_sample(visit, tmp_path):
    visit.page.set_viewport_size({"width": 360, "height": 600})
    visit.open(build(tmp_path, [(0, 1, 4, "kept"), *TOLD[1:]]))
    visit.page.locator(".example", has_text="0:01.0 to 0:04.0").get_by_role("button", name="wrong").click()
    note_field(visit, -1).focus()
    wait_until_visible(visit.page.get_by_text("Save reviews"))
    table = save(visit, tmp_path)
    (row,) = csv.DictReader(table.read_text("utf-8-sig").splitlines())
    assert (row["clip_id"], row["start"], row["end"]) == (TALK.clip_id, "1", "4")

    # These times find the sample if a spreadsheet has taken its id for a number.
    table.write_text(table.read_text("utf-8").replace(TALK.clip_id, "1.2E+15"), "utf-8")
    import_marks(tmp_path / "dataset", [table])
    assert dropped(tmp_path / "dataset") == {TALK.clip_id}


def test_a_browser_that_stores_nothing_says_so_and_still_saves_the_table(visit, tmp_path):
    visit.page.add_init_script(
        "Object.defineProperty(window, 'localStorage', { get() { throw new Error('denied'); } })"
    )
    visit.open(build(tmp_path))
    mark(visit, 0, "wrong")
    assert "save them before you close" in status(visit)
    assert saved_marks(save(visit, tmp_path)) == [("wrong", "")]


def test_every_filter_has_examples_in_the_words_of_the_timelines(visit, tmp_path):
    told = [*TOLD, (0, 14, 14.1, "roll"), (0, 14.1, 14.2, "speed"), (0, 14.2, 16, "no_face"), (0, 16, 17, "leftover")]
    visit.open(build(tmp_path, told))
    found = visit.page.locator
    assert set(found(".examples h3 code").all_inner_texts()) == {"yaw", "roll", "speed", "face_lost"}
    reasons = {}
    for card in found(".example", has=found(".why")).all():
        reasons[card.locator(".when").inner_text()] = card.locator(".why").inner_text()
    assert reasons["0:08.0 to 0:12.0"] == "the head turns 61° to the side (maximum 45°)"

    # The brief span of `roll` is left out, because that filter has a longer one.
    assert sorted(span[:6] for span in reasons) == ["0:08.0", "0:12.0", "0:14.1", "0:14.2"]
    found(".track").press("Home")
    in_timeline = {}
    for _ in told:
        visit.page.keyboard.press("ArrowRight")
        in_timeline[found(".viewer .when").inner_text()[:16]] = found(".viewer .reason").all_inner_texts()
    assert all(in_timeline[span] == [reason] for span, reason in reasons.items())


def test_marks_on_parts_of_a_video_reach_those_parts_and_not_its_sample(visit, tmp_path):
    visit.open(build(tmp_path))
    for group, number, verdict in [("yaw", 0, "right"), ("yaw", 1, "wrong"), ("roll", 0, "right")]:
        cards = visit.page.locator(".groups > section", has=visit.page.get_by_text(group, exact=True))
        cards.locator(".example").nth(number).get_by_role("button", name=verdict).click()
    table, root = save(visit, tmp_path), tmp_path / "dataset"
    scores = calibrate(root, labels=table).scores
    assert {score.rule: (score.rejected, score.rightly) for score in scores} == {"yaw": (2, 1), "roll": (1, 1)}

    assert [import_marks(root, [table]), import_marks(root, [table])] == [3, 0]
    assert [(each.action, each.of, each.rule, each.places[0].t0_s, each.places[0].face) for each in read_decisions(root)] == [
        ("drop", "stretch", "yaw", 8, FACES[0]),
        ("keep", "stretch", "yaw", 8, FACES[1]),
        ("drop", "stretch", "roll", 12, FACES[0]),
    ]  # fmt: skip
    assert dropped(root) == set()
    assert calibrate(root, labels=table).scores == scores


def test_a_sample_that_was_rejected_later_is_an_example_beside_the_rejected_parts(tmp_path):
    rows = [replace(row, outcome=Rejected("blurred", 3.0, 30.0)) for row in show(TALK, *TOLD[:3])]
    write_whole_dataset(tmp_path / "set", [rows])
    page = contents(tmp_path / "set", review=1)
    assert sorted((each["span"], page["rules"][each["rule"]]["name"]) for each in page["examples"]) == [
        *(([0, 4], "blurred"), ([4, 8], "blurred"), ([8, 12], "yaw"))
    ]


def test_a_photo_is_no_example(tmp_path):
    photo = show(Clip("set", "face.jpg", "/nowhere/face.jpg"), (0, 0, PHOTO_DURATION_S, "photo"))
    write_whole_dataset(tmp_path / "set", [show(TALK, *TOLD[:3]), photo])
    assert [each["source"] for each in contents(tmp_path / "set", review=20)["examples"]] == ["talk.mp4"] * 3


def test_a_rejected_part_shows_its_own_time_and_face_and_nothing_of_the_sample(tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: map(work, items))
    frames = [np.full((160, 200, 3), 20 + 2 * number, np.uint8) for number in range(60)]
    clip = replace(TALK, path=str(videos.write(tmp_path / "talk.mp4", frames, rate=5)))
    write_whole_dataset(tmp_path / "set", [show(clip, (0, 0, 8, "kept"), (1, 9, 11, "yaw"))])
    monkeypatch.setattr("faceloom.audit.page.example_cards._read_captions", lambda *_: {clip.clip_id: "a man"})
    with without_models(tmp_path):
        sample, part = contents(tmp_path / "set", review=1)["examples"]
    assert (sample["caption"], part.get("caption")) == ("a man", None)
    with av.open(io.BytesIO(base64.b64decode(part["video"]))) as video:
        shown = np.stack(videos.to_arrays(video.decode(video=0))).astype(int)
    assert (shown[[0, -1], 140, 20, 0] - 20) / 10 == pytest.approx([9, 10.8], abs=0.4)
    rows, columns = np.nonzero(shown[0, ..., 0] - shown[0, ..., 2] > 30)  # The box is yellow.
    assert [columns.min() / 200, rows.min() / 160, columns.max() / 200, rows.max() / 160] == pytest.approx(
        FACES[1], abs=0.02
    )
