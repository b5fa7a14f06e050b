"""The audit and review pages call a source ``dataset/key`` if another dataset has its key too."""

import json

import pytest

from faceloom.review import cards
from faceloom.review.state import ReviewState
from tests.audit.page import namesakes
from tests.audit.page.namesakes import NAMES
from tests.audit.page.page_controls import opened
from tests.audit.page_data import contents, unpacked
from tests.reading.reviewed_build import list_cards

dataset = namesakes.dataset


def test_the_audit_page_names_the_dataset_of_an_ambiguous_key(dataset):
    page = contents(dataset, review=3, frames_of=["feb/1.mp4"])
    assert {entry["source"] for entry in page["gallery"]} == {entry["source"] for entry in page["examples"]} == NAMES
    assert {name for person in page["people"]["shown"] for name in person["mostly_in"]} == NAMES

    # Only the named source is moved to the front.
    assert [name for _, name, _ in json.loads(unpacked(page["time"]["listed"]))] == ["feb/1.mp4", "jan/1.mp4", "2.mp4"]


def test_short_names_keep_the_dataset_and_lead_to_one_timeline(visit, dataset):
    page = opened(visit, dataset)
    assert set(page.locator(".people .where").all_inner_texts()) == {f"in {name}" for name in NAMES}
    page.locator(".people").get_by_role("button", name="feb/1.mp4").click()
    visit.wait_for("document.querySelectorAll('.timeline').length === 1")
    assert page.locator(".timeline .source").inner_text() == "feb/1.mp4"


@pytest.mark.parametrize("view", ["clips", "rejected"])
def test_the_review_page_prints_and_accepts_the_dataset_of_an_ambiguous_key(dataset, view):
    state = ReviewState(dataset, None)
    assert {card["source"] for card in list_cards(state, view=view)} == NAMES
    assert set(cards.list_filter_choices(state)["sources"]) == NAMES
    assert [card["source"] for card in list_cards(state, view=view, source="feb/1.mp4")] == ["feb/1.mp4"]
