"""Keep, drop or edit the captions of many samples or stills with one request.

The request selects from a listing that the server has remembered, and each selected row gets a decision of its own. A
listing keeps its rows while reviewers make decisions, so a request skips those that no longer match its query.
"""

import re
from collections.abc import Iterator
from typing import Annotated, Any, Literal

import numpy as np
from pydantic import BaseModel, ConfigDict, Field, NonNegativeInt

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.review.actions import MAX_BATCH_DECISIONS, save_decisions
from faceloom.review.listing import ListingQuery, find_card_rows, find_matching_rows, get_card_ids
from faceloom.review.state import ReviewState
from faceloom.shards.decisions.decisions import MAX_TEXT_CHARACTERS, FaceSpan, ReviewDecision, Scope
from faceloom.shards.decisions.places import RowIndices
from faceloom.shards.decisions.stills import get_still_span

_MAX_PREVIEW_EXAMPLES = 3


class BatchDecisionRequest(BaseModel):
    """An action on many cards, as the page sends it.

    Attributes:
        id: The id of the request. The page chooses it, so a request that is sent twice counts once.
        edition: The ``ReviewState.edition`` that the page showed. A request without ``targets`` is refused if that has
            changed, because the rows may then have other numbers.
        listing: The name that the page gave to the listing.
        query: The query of the listing.
        positions: The positions of the selected cards in the listing, or None for all of its cards.
        targets: The id of the card at each of these positions, if the page knows them all. They are then used instead
            of the listing, so the request still holds after an update of the dataset or a restart of the server.
        find: For the action ``caption``, the plain text to search for.
        text: The plain text that replaces each occurrence of ``find``.
        expected: The number of captions that the preview said would change. The request is refused if it differs now.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    id: Annotated[str, Field(pattern="^[0-9a-f]{16}$")]
    edition: str
    listing: str
    query: ListingQuery
    positions: frozenset[NonNegativeInt] | None = None
    targets: dict[NonNegativeInt, str] | None = None
    action: Literal["drop", "keep", "caption"]
    find: str = Field("", max_length=MAX_TEXT_CHARACTERS)
    text: str = Field("", max_length=MAX_TEXT_CHARACTERS)
    match_case: bool = False
    whole_words: bool = False
    expected: int = 0


def preview_caption_changes(
    state: ReviewState, batch: BatchDecisionRequest, listing_rows: RowIndices | None
) -> dict[str, Any]:
    """Report how a find-and-replace request would change the captions, without saving anything.

    Args:
        listing_rows: The rows of the request's listing, or None if the server no longer remembers it.

    Returns:
        The number of selected samples or stills (``among``), their ids by position (``targets``), the selected
        positions that any request would skip (``skipped``), the number of captions that would change (``captions``),
        and a few pairs of old and new captions (``examples``).

    Raises:
        UserError: If the selection is invalid or out of date, a caption would be empty or too long, or too many would
            change.
    """
    row_by_position, skipped_positions = _select_rows(state, batch, listing_rows)
    rows = list(row_by_position.values())
    ids = get_card_ids(state, batch.query).take(np.array(rows if batch.positions else [], np.intp)).to_pylist()
    changes = list(_compute_caption_changes(state, batch, rows).values())
    return {
        "among": len(rows),
        "targets": dict(zip(row_by_position, ids, strict=False)),
        "skipped": skipped_positions if batch.positions else [],
        "captions": len(changes),
        "examples": changes[:_MAX_PREVIEW_EXAMPLES],
    }


def apply_batch_request(state: ReviewState, batch: BatchDecisionRequest, listing_rows: RowIndices | None) -> str:
    """Save and apply one decision per affected sample or still, and return a message that says what was done.

    Args:
        listing_rows: The rows of the request's listing, or None if the server no longer remembers it.

    Raises:
        UserError: If the request is out of date, or cannot be carried out.
        OSError: If saving fails.
    """
    skipped_positions: list[int] = []

    def make_decisions() -> Iterator[ReviewDecision]:
        row_by_position, skipped_positions[:] = _select_rows(state, batch, listing_rows)
        rows = list(row_by_position.values())
        if skipped_positions and not rows:
            raise UserError("nothing that is selected still matches the filters")
        new_captions = dict[int, str]()
        if batch.action == "caption":
            new_captions = {
                row: new_caption for row, (_, new_caption) in _compute_caption_changes(state, batch, rows).items()
            }
            if len(rows := list(new_captions)) != batch.expected:
                raise UserError("some captions were changed elsewhere after the preview; try again")
        _check_batch_size(len(rows))
        scope: Scope = "still" if batch.query.view == "stills" else "clip"
        for row, place in zip(rows, _find_places(state, scope, rows), strict=True):
            yield ReviewDecision(action=batch.action, of=scope, places=(place,), text=new_captions.get(row))

    message = save_decisions(state, batch.id, make_decisions)
    if skipped_positions and batch.positions:
        message += f"; skipped {pluralize(len(skipped_positions), 'other')} that no longer matched the filters"
    return message


def _select_rows(
    state: ReviewState, batch: BatchDecisionRequest, listing_rows: RowIndices | None
) -> tuple[dict[int, int], list[int]]:
    """Return the rows that a request applies to by their positions, and the selected positions that it skips.

    It skips the cards that are gone or no longer match the listing's filters, and rejected photos and frames.

    Raises:
        UserError: If the listing shows neither samples nor stills, or is unknown or out of date.
    """
    if batch.query.view not in ("clips", "stills"):
        raise UserError("only samples and stills can be changed in bulk")
    if batch.targets is not None:
        positions = np.array(list(batch.targets), np.intp)
        rows = find_card_rows(state, batch.query, list(batch.targets.values()))
    elif listing_rows is None or batch.edition != state.edition or max(batch.positions or [-1]) >= len(listing_rows):
        raise UserError("the dataset has changed; reload the page")
    else:
        positions = (
            np.arange(len(listing_rows)) if batch.positions is None else np.array(sorted(batch.positions), np.intp)
        )
        rows = listing_rows[positions]

    # A search only sorts, so leave it out, and use the order that is already computed.
    filters = batch.query.model_copy(update={"sort": "doubt", "reverse": False, "search": "", "like": ""})
    applies = np.isin(rows, find_matching_rows(state, filters))

    # In the view of stills, rejected photos and frames are numbered after ``stills.kept``. That lists the stills that
    # passed the filters, including those that a reviewer has dropped.
    if batch.query.view == "stills":
        applies &= rows < len(state.stills.kept)
    return dict(zip(positions[applies].tolist(), rows[applies].tolist(), strict=True)), positions[~applies].tolist()


def _find_places(state: ReviewState, scope: Scope, rows: list[int]) -> list[FaceSpan]:
    """Return the place in the footage by which a decision identifies each of these rows of samples or stills."""
    if scope == "still":
        return [get_still_span(state.stills.kept[row]) for row in rows]
    return list(map(state.get_place, state.samples.spans.take(np.array(rows, np.intp)).to_pylist()))


def _compute_caption_changes(
    state: ReviewState, batch: BatchDecisionRequest, rows: list[int]
) -> dict[int, tuple[str, str]]:
    """Apply a request's find-and-replace to the captions of ``rows``, and map each row that changes to ``(old, new)``.

    Raises:
        UserError: If a caption would be empty or too long, or if too many would change.
    """
    regex = rf"(?<!\w){re.escape(batch.find)}(?!\w)" if batch.whole_words else re.escape(batch.find)
    pattern = re.compile(regex, re.NOFLAG if batch.match_case else re.IGNORECASE)

    changes = dict[int, tuple[str, str]]()

    # Load the captions together, rather than once per sample.
    if batch.find and batch.query.view == "clips":
        state.samples.texts.fetch(rows)

    # Splitting and joining inserts the new text literally, whereas ``re.sub`` would interpret its backslashes.
    for row in rows if batch.find else ():
        old_caption = (
            (state.stills.kept[row]["caption"] or "") if batch.query.view == "stills" else state.get_caption(row)
        )
        if (new_caption := batch.text.join(pattern.split(old_caption)).strip()) == old_caption.strip():
            continue
        if not new_caption:  # An empty caption would restore the dataset's own.
            raise UserError("this would leave a caption empty")
        if len(new_caption) > MAX_TEXT_CHARACTERS:
            raise UserError(f"this would make a caption longer than {MAX_TEXT_CHARACTERS:,} characters")
        changes[row] = old_caption, new_caption
        _check_batch_size(len(changes))
    return changes


def _check_batch_size(num_changes: int) -> None:
    """Raise :class:`UserError` if a request would make more than :data:`MAX_BATCH_DECISIONS` changes."""
    if num_changes > MAX_BATCH_DECISIONS:
        raise UserError(f"at most {MAX_BATCH_DECISIONS:,} items can be changed at once; narrow the filters")
