"""Decisions stay with a sample while cuts move it, and while updates give it new ids.

The video has five takes, and each frame shows its take's number, so the pixels say where a sample lies. A *slot* is the
time of one take. ``FACELOOM_HISTORIES=20`` runs so many random histories.
"""

import os
import random
import secrets
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, field

import pytest

from faceloom.review.export_update import update_export
from faceloom.shards.decisions.decisions import ReviewDecision, append_decisions
from faceloom.shards.decisions.places import get_face_span, read_sample_spans
from faceloom.shards.side_tables.captions import Caption, read_captions, write_captions
from tests.histories import conftest as histories
from tests.review import slots
from tests.review.serving import opened
from tests.review.slots import FIRST_SLOTS, TAKES, list_cards, span_of, update

server = slots.server

studio = histories.studio


def cut_rejected(server, slot, **more):
    """Cut a new sample in ``slot``, starting from a card of rejected footage. Returns whether there is such a card."""
    server.get("summary")
    if cards := server.cards(view="rejected"):
        server.decide("cut", "stretch", cards[0]["id"], cut=span_of(slot), **more)
    return bool(cards)


def move_in_editor(tab, card, seconds):
    tab.go_to(card["id"])
    tab.press("c", *["Shift+L"] * seconds, "Enter")
    assert "your cut: pending" in tab.text(f"[data-id='{card['id']}']")


def test_a_sample_that_is_moved_and_then_dropped_stays_dropped(studio, server, browser):
    with opened(browser, server, "#sort=time") as tab:
        move_in_editor(tab, list_cards(server)[3], 5)  # so far that nothing of it overlaps
        tab.press("d")
        assert update(studio).keys() == {0, 1}
        tab.wait_for("document.querySelector('.badge.own.made') !== null")
        assert tab.shown()[list_cards(server)[4]["id"]] == "dropped"

        tab.press("b")  # without its cut, it is still the sample that was dropped
        assert update(studio).keys() == {0, 1}


def test_a_caption_moves_with_its_sample(studio, server, browser):
    with opened(browser, server, "#sort=time") as tab:
        tab.go_to((card := list_cards(server)[1])["id"])
        tab.page.fill("#caption", "mine")
        tab.press("Enter")
        move_in_editor(tab, card, 3)
    assert update(studio) == {0: "plain", 2: "mine", 3: "plain"}


def test_a_caption_from_a_table_moves_with_its_sample_and_not_to_another(studio, server):
    cards = list_cards(server)
    own = {cards[slot]["id"]: Caption(f"of slot {slot}", "table") for slot in (0, 3)}
    write_captions(studio.dataset, 0, read_captions(studio.dataset, 0) | own)
    server.decide("cut", "clip", cards[0]["id"], cut=span_of(2))
    server.decide("cut", "clip", cards[1]["id"], cut=span_of(3))
    assert update(studio) == {2: "of slot 0", 3: "plain"}


@pytest.mark.parametrize(
    ("moved", "captions"), [(0, {2: "plain", 1: "typed", 3: "plain"}), (1, {2: "typed", 0: "plain", 3: "plain"})]
)
def test_a_caption_is_saved_although_an_update_renames_its_sample_while_it_is_typed(
    studio, server, browser, moved, captions
):
    cards = list_cards(server)
    with opened(browser, server, "#sort=time") as tab:
        tab.go_to(cards[1]["id"])
        tab.press("e", "Control+a", *"typ")
        server.decide("cut", "clip", cards[moved]["id"], cut=span_of(2))
        update(studio)
        tab.wait_for(f"!document.querySelector(`[data-id='{cards[1]['id']}']`)")
        tab.press(*"ed", "Enter")
        assert tab.page.is_hidden("#unsaved")
        tab.wait_for("document.querySelector('[aria-selected=true]').textContent.includes('typed')")
    assert update(studio) == captions


def test_a_caption_for_a_sample_that_a_cut_has_replaced_stays_on_the_page(studio, server, browser):
    cards = list_cards(server)
    with opened(browser, server, "#sort=time") as tab:
        tab.page.fill("#caption", "a long text")
        server.decide("cut", "clip", cards[1]["id"], cut=span_of(0))
        update(studio)
        tab.wait_for(f"!document.querySelector(`[data-id='{cards[0]['id']}']`)")
        tab.press("Enter")
        assert "“a long text” (a cut has replaced this sample" in tab.text("#unsaved")
    assert update(studio) == {0: "plain", 3: "plain"}


@pytest.mark.parametrize("has_noticed", [True, False])
def test_ticks_stay_with_their_samples_through_an_update(studio, server, browser, has_noticed):
    cards = list_cards(server)
    with opened(browser, server, "#sort=time") as tab, ExitStack() as polls:
        tab.press("t", "ArrowRight", "t", "ArrowRight")
        polls.enter_context(tab.delayed("summary"))
        server.decide("cut", "clip", cards[0]["id"], cut=span_of(4))  # This also reorders the cards.
        update(studio)
        moved = list_cards(server)
        if has_noticed:
            polls.close()
            tab.wait_for("document.querySelector('.badge.own.made') !== null")
            ticked = tab.page.locator(".card[aria-checked=true]").all()
            assert {card.get_attribute("data-id") for card in ticked} == {moved[1]["id"], moved[4]["id"]}
        tab.press("d")
        assert tab.text("#said") == "Dropped 2 samples"
    assert update(studio).keys() == {3}


def test_a_sample_that_a_cut_will_remove_is_marked_until_the_update(studio, server, browser):
    cards = list_cards(server)
    with opened(browser, server, "#sort=time") as tab:
        assert cut_rejected(server, 1.5)
        tab.wait_for("document.querySelector('.badge.own') !== null")
        assert list(tab.shown().values()) == [None, "a cut will remove it", None]
        tab.press("ArrowRight", "t")
        assert "will be removed with its caption" in tab.text("#panel")

        update(studio)
        tab.wait_for("document.querySelector('.badge.own.made') !== null")
        assert list(tab.shown().values()) == [None, "your cut", None]
        assert "1 no longer selected" in tab.text("#said.wrong")

        # The other samples have got new ids, but their files keep their names.
        tab.press("Home")
        assert cards[0]["id"] not in tab.shown()
        tab.wait_for(f"panel.textContent.includes('Exported as{cards[0]['id']}')")
        assert (studio.export / f"videos/{cards[0]['id']}.mp4").exists()


def test_moved_samples_keep_their_decisions_in_a_new_build(studio, server, tmp_path):
    cards = list_cards(server)
    server.decide("cut", "clip", cards[0]["id"], cut=span_of(2))
    server.decide("drop", "clip", cards[0]["id"])
    server.decide("cut", "clip", cards[1]["id"], cut=span_of(4))
    update(studio)
    server.decide("caption", "clip", list_cards(server)[4]["id"], text="mine")
    server.stop()
    studio.build({"window.most": 3}, out=tmp_path / "again", reuse=studio.out)
    assert studio.trained(dataset=tmp_path / "again/dataset") == [(TAKES[3], "plain"), (TAKES[4], "mine")]


def test_two_samples_that_were_cut_from_the_same_rejected_footage_stay_apart(studio, server):
    assert cut_rejected(server, 2)
    update(studio)
    server.decide("caption", "clip", (first := list_cards(server)[2]["id"]), text="first")
    server.decide("cut", "clip", first, cut=span_of(4))
    update(studio)
    assert cut_rejected(server, 2)
    assert update(studio) == {0: "plain", 1: "plain", 2: "plain", 3: "plain", 4: "first"}


def test_a_caption_follows_a_sample_that_an_older_release_has_cut(studio, server):
    def find_place(slot):
        rows = read_sample_spans(studio.dataset).to_pylist()
        (row,) = (row for row in rows if row["clip_id"] == list_cards(server)[slot]["id"])
        return get_face_span(row, row["clip_id"])

    moved = (place := find_place(0)).model_copy(update=span_of(2) | {"sample": None})
    append_decisions(studio.dataset, [ReviewDecision(action="cut", of="clip", places=[moved], others=[place])])
    update(studio)
    append_decisions(studio.dataset, [ReviewDecision(action="caption", of="clip", places=[find_place(2)], text="old")])
    server.decide("cut", "clip", list_cards(server)[2]["id"], cut=span_of(4))
    assert update(studio) == {1: "plain", 3: "plain", 4: "old"}
    assert list_cards(server)[4]["caption"] == "old"


def test_moved_samples_keep_their_decisions_in_a_copy_that_starts_later(studio, server):
    cards = list_cards(server)
    server.decide("cut", "clip", cards[0]["id"], cut=span_of(2))
    server.decide("drop", "clip", cards[0]["id"])
    server.decide("cut", "clip", cards[1]["id"], cut=span_of(4))
    update(studio)
    server.decide("caption", "clip", (moved := list_cards(server)[4]["id"]), text="between moves")
    server.decide("caption", "clip", cards[3]["id"], text="displaced")
    server.decide("cut", "clip", moved, cut=span_of(3))
    server.stop()

    studio.put("talk", *TAKES[2:])
    studio.build({"window.most": 3})
    assert studio.trained() == studio.exported() == [(TAKES[3], "between moves")]


def test_a_cut_that_could_not_be_undone_stays_listed(server, browser):
    server.decide("cut", "clip", list_cards(server)[0]["id"], cut=span_of(2))
    with opened(browser, server, "#sort=time") as tab:
        tab.fail_next_save()
        tab.press("b")
        assert "Not saved: undo the cut in talk.mp4" in tab.text("#unsaved")
        assert tab.page.locator(".card:has(.unsaved)").count() == 1
        tab.click("#unsaved .retry")
        assert (list_cards(server)[0]["cut"], tab.page.is_hidden("#unsaved")) == (None, True)


def test_undoing_a_cut_that_was_replaced_brings_no_earlier_one_back(server):
    for slot in (2, 4, 3):
        server.decide("cut", "clip", list_cards(server)[0]["id"], cut=span_of(slot), id=f"{slot:016}")
    assert "already taken back" in server.decide("undo", None, f"{4:016}", 409)["message"]
    assert server.get("summary")["export"]["behind"] == 1


@dataclass(eq=False)
class Step:
    """One action of a reviewer. ``value`` is a caption, or the slot of a cut.

    A sample is named by its first slot or, if it was cut from rejected footage, by a negative number.
    """

    action: str
    samples: list[int]
    value: object = None
    id: str = field(default_factory=lambda: secrets.token_hex(8))
    undos: "list[Step]" = field(default_factory=list)
    companions: "list[Step]" = field(default_factory=list)
    """What the same action has done besides: a cut undoes the pending cut of its sample."""

    @property
    def is_active(self):
        return not any(undo.is_active for undo in self.undos)

    def undo(self):
        self.undos.append(undo := Step("undo", []))
        return undo


class Model:
    """``slots`` says where the last update has put each sample, and ``made_by`` by which cut."""

    def __init__(self):
        self.steps = []
        self.update()

    def update(self):
        self.slots, self.made_by = {slot: slot for slot in FIRST_SLOTS}, {}
        self.applied = [step for step in self.steps if step.is_active and step.action == "cut"]
        for cut in self.applied:
            (sample,) = cut.samples
            self.slots = {other: slot for other, slot in self.slots.items() if slot != cut.value} | {sample: cut.value}
            self.made_by[sample] = cut

    def list_steps(self, sample):
        return [step for step in self.steps if step.is_active and sample in step.samples]

    def find_pending_trim(self, sample):
        cuts = [step for step in self.list_steps(sample) if step.action == "cut" and step not in self.applied]
        return cuts[-1] if cuts else None

    def describe(self, sample):
        status, caption = "new", "plain"
        for step in self.list_steps(sample):
            if step.action == "caption":
                caption = step.value
            elif step.action != "cut":
                status = {"drop": "dropped", "keep": "kept"}[step.action]
            elif step is self.made_by.get(sample) and status == "dropped":
                status = "new"
        return status, caption

    def list_trained(self):
        described = {slot: self.describe(sample) for sample, slot in self.slots.items()}
        return sorted((TAKES[slot], caption) for slot, (status, caption) in described.items() if status != "dropped")


class Reviewer:
    """A tab, which knows the ids of the samples and its list of those not reviewed only as of its last look."""

    def __init__(self, server, model):
        self.server, self.model, self.done, self.undone = server, model, [], []
        self.look()

    def look(self):
        cards = list_cards(self.server)
        self.ids = {sample: cards[slot]["id"] for sample, slot in self.model.slots.items()}
        self.listing = {"listing": secrets.token_hex(4), "query": {"status": "new"}}
        self.server.request("POST", "cards", json=self.listing | {"start": 0, "count": 0})
        self.listed = [sample for sample in self.ids if self.model.describe(sample)[0] == "new"]
        self.edition = self.server.get("summary")["edition"]

    def decide(self, action, sample, value):
        step = Step(action, [sample], value)
        fields = {"caption": {"text": value}, "cut": {"cut": action == "cut" and span_of(value)}}.get(action, {})
        exists = sample in self.model.slots
        self.server.decide(action, "clip", self.ids[sample], 200 if exists else 422, id=step.id, **fields)
        if exists and action == "cut" and (pending := self.model.find_pending_trim(sample)):
            step.companions.append(pending.undo())
        return self.record(step) if exists else "replaced sample"

    def cut_rejected(self):
        """The same footage is cut again and again, but not while such a cut is pending, which it might replace."""
        samples = {sample for step in self.model.steps for sample in step.samples if sample < 0}
        step = Step("cut", [-1 - len(samples)], 2)
        if any(map(self.model.find_pending_trim, samples)) or not cut_rejected(self.server, step.value, id=step.id):
            return "nothing to cut"
        return f"{self.record(step)} rejected"

    def keep_all(self):
        step = Step("keep", [sample for sample in self.listed if self.model.describe(sample)[0] == "new"])
        batch = self.listing | {"id": step.id, "edition": self.edition, "action": "keep"}
        is_possible = bool(step.samples) and self.edition == self.server.get("summary")["edition"]
        assert self.server.request("POST", "batch", json=batch).ok == is_possible
        return f"{self.record(step)} all" if is_possible else "refused batch"

    def undo(self):
        return "undo" if self.take_back(self.done, self.undone) else "refused undo"

    def redo(self):
        return "redo" if self.take_back(self.undone, self.done) else "refused redo"

    def take_back(self, source, target):
        """Undo the last action of the list ``source``, and add the undo to ``target``. It must change something."""
        if not source:
            self.server.decide("undo", None, "", 409)
            return False
        step = source.pop()
        batch, was_active = [step, *step.companions], step.is_active
        before = [each.is_active for each in self.model.steps]
        undo, *undo.companions = (each.undo() for each in batch)
        is_possible = was_active if step.action != "undo" else before != [each.is_active for each in self.model.steps]
        self.server.decide("undo", None, step.id, 200 if is_possible else 409, id=undo.id)
        if is_possible:
            target.append(undo)
        else:
            for each in batch:
                each.undos.pop()
        return is_possible

    def record(self, step):
        self.model.steps.append(step)
        self.done.append(step)
        return step.action


@pytest.mark.parametrize("seed", range(int(os.environ.get("FACELOOM_HISTORIES", "2"))))
def test_the_page_training_and_the_export_follow_two_reviewers(studio, server, seed):
    draw, model, tally = random.Random(seed), Model(), Counter()
    reviewers = [Reviewer(server, model) for _ in range(2)]
    actions = [*("drop", "keep", "caption") * 6, *("cut", "undo") * 10, *("update", "look") * 6]
    actions += ("keep all", "cut rejected") * 4 + ("redo",) * 6
    for number, action in enumerate(["cut rejected", "update", "look", *draw.sample(actions, len(actions)), "update"]):
        reviewer = draw.choice(reviewers)
        if action == "update":
            update_export(studio.dataset, studio.export)
            model.update()
            assert studio.exported() == model.list_trained()
            assert server.get("summary")["export"]["behind"] == 0
        elif action in ("look", "undo", "redo", "keep all", "cut rejected"):
            action = getattr(reviewer, action.replace(" ", "_"))()
        else:
            value = {"caption": f"text {number}", "cut": draw.randrange(len(TAKES))}.get(action)
            action = reviewer.decide(action, draw.choice(sorted(reviewer.ids)), value)
        tally[action] += 1

        shown = {
            slot: (card["status"], card["caption"], (card["cut"] or {}).get("state") == "waiting")
            for slot, card in list_cards(server).items()
        }
        assert shown == {
            slot: (*model.describe(sample), bool(model.find_pending_trim(sample)))
            for sample, slot in model.slots.items()
        }, (number, model.steps)
        assert studio.trained() == model.list_trained(), (number, model.steps)
    assert all(tally[action] for action in ("drop", "keep", "caption", "cut", "cut rejected", "undo", "redo")), tally
