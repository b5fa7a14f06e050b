"""Decides about many clips or stills at once."""

import re
from collections.abc import Iterator
from typing import Annotated, Any, Literal

import numpy as np
from pydantic import BaseModel, ConfigDict, Field, NonNegativeInt

from faceloom._review.actions import MAX_BATCH_DECISIONS, save_decisions
from faceloom._review.listing import ListingQuery
from faceloom._review.state import ReviewState
from faceloom.errors import UserError
from faceloom.shards._decisions.decisions import MAX_TEXT_CHARACTERS, FaceSpan, ReviewDecision, Scope
from faceloom.shards._decisions.places import RowIndices, get_face_span
from faceloom.shards._decisions.stills import get_still_span

_EXAMPLES = 3


class BatchDecisionRequest(BaseModel):
    """What the page sends. It means the cards at these ``positions`` of a listing, or without any, all of its cards.

    A ``caption`` puts ``text`` in the place of ``find``; both are plain text. ``expected`` is the number of captions that
    the reviewer was told.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    id: Annotated[str, Field(pattern="^[0-9a-f]{16}$")]
    edition: str
    listing: str
    query: ListingQuery
    positions: frozenset[NonNegativeInt] | None = None
    action: Literal["drop", "keep", "caption"]
    find: str = Field("", max_length=MAX_TEXT_CHARACTERS)
    text: str = Field("", max_length=MAX_TEXT_CHARACTERS)
    match_case: bool = False
    whole_words: bool = False
    expected: int = 0


def preview_caption_changes(
    state: ReviewState, batch: BatchDecisionRequest, listed: RowIndices | None
) -> dict[str, Any]:
    """How many captions :func:`apply_batch_request` would change, with examples. Raises :class:`UserError` where that would."""
    rows = _choose(state, batch, listed)
    changes = list(_replace(state, batch, rows).values())
    return {"among": len(rows), "captions": len(changes), "examples": changes[:_EXAMPLES]}


def apply_batch_request(state: ReviewState, batch: BatchDecisionRequest, listed: RowIndices | None) -> str:
    """As :func:`faceloom._review.actions.apply_decision_request`. ``listed`` are the rows of the listing, if it is still known."""

    def make() -> Iterator[ReviewDecision]:
        rows = _choose(state, batch, listed)
        texts = dict[int, str]()
        if batch.action == "caption":
            texts = {row: after for row, (_, after) in _replace(state, batch, rows).items()}
            if len(rows := list(texts)) != batch.expected:
                raise UserError("captions were changed elsewhere since they were counted; try it again")
        _check_count(len(rows))
        of: Scope = "still" if batch.query.view == "stills" else "clip"
        for row, place in zip(rows, _find_places(state, of, rows), strict=True):
            yield ReviewDecision(action=batch.action, of=of, places=(place,), text=texts.get(row))

    return save_decisions(state, batch.id, make)


def _choose(state: ReviewState, batch: BatchDecisionRequest, listed: RowIndices | None) -> list[int]:
    if batch.query.view not in ("clips", "stills"):
        raise UserError("only clips and stills can be decided together")
    if listed is None or batch.edition != state.edition or max(batch.positions or [-1]) >= len(listed):
        raise UserError("the dataset has changed; reload the page")
    rows = listed if batch.positions is None else listed[sorted(batch.positions)]
    chosen: list[int] = (rows[rows < len(state.stills.kept)] if batch.query.view == "stills" else rows).tolist()
    return chosen


def _find_places(state: ReviewState, of: Scope, rows: list[int]) -> list[FaceSpan]:
    if of == "still":
        return [get_still_span(state.stills.kept[row]) for row in rows]
    return [
        get_face_span(each, each["clip_id"]) for each in state.clips.samples.take(np.array(rows, np.intp)).to_pylist()
    ]


def _replace(state: ReviewState, batch: BatchDecisionRequest, rows: list[int]) -> dict[int, tuple[str, str]]:
    """The captions that change, before and after."""
    words = rf"(?<!\w){re.escape(batch.find)}(?!\w)" if batch.whole_words else re.escape(batch.find)
    pattern = re.compile(words, re.NOFLAG if batch.match_case else re.IGNORECASE)
    changes = dict[int, tuple[str, str]]()
    if batch.find and batch.query.view == "clips":
        state.clips.texts.fetch(rows)
    for row in rows if batch.find else ():
        before = (state.stills.kept[row]["caption"] or "") if batch.query.view == "stills" else state.get_caption(row)
        if (after := batch.text.join(pattern.split(before)).strip()) == before.strip():
            continue
        if not after:  # that would bring the dataset's caption back
            raise UserError("this would leave a caption empty")
        if len(after) > MAX_TEXT_CHARACTERS:
            raise UserError(f"this would make a caption longer than {MAX_TEXT_CHARACTERS:,} characters")
        changes[row] = before, after
        _check_count(len(changes))
    return changes


def _check_count(count: int) -> None:
    if count > MAX_BATCH_DECISIONS:
        raise UserError(f"at most {MAX_BATCH_DECISIONS:,} can be changed at once; narrow the filters")
