"""Follow the samples of a review by their positions in the footage."""

import pytest

from faceloom.review.export_update import update_export
from tests.review.serving import served

TAKES = 0, 1, 4, 5, 8
SLOT_S, CLIP_S = 4.17, 65 / 16
FIRST_SLOTS = 0, 1, 3


@pytest.fixture
def server(studio):
    studio.put("talk", *TAKES)
    studio.build({"window.most": 3})
    assert studio.exported() == [(TAKES[slot], "plain") for slot in FIRST_SLOTS]
    with served(studio.out) as server:
        yield server


def list_cards(server):
    """The page's card in each slot, after the poll by which it learns of an update."""
    server.get("summary")
    cards = server.cards(sort="time")
    return {round(float(card["time"].split()[0].removeprefix("0:")) / SLOT_S): card for card in cards}


def span_of(slot):
    return {"t0_s": slot * SLOT_S, "t1_s": slot * SLOT_S + CLIP_S}


def update(studio):
    """Update the export, and return the caption in each slot. Training must get the same."""
    update_export(studio.dataset, studio.export)
    assert studio.exported() == studio.trained()
    return {TAKES.index(take): caption for take, caption in studio.exported()}
