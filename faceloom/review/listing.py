"""Filter and sort the rows of the review page's four views.

By default, samples and stretches are sorted by *doubt*, which is how close they came to the threshold of a rule.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Literal, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pydantic import BaseModel, ConfigDict, Field

from faceloom.array_types import Flags
from faceloom.arrow.flags import to_numpy_mask
from faceloom.builder.overview.ranking import sort_rows
from faceloom.errors import UserError
from faceloom.review.columns import MAX_CONDITIONS
from faceloom.review.state import DROPPED, LEFT_OUT, STATUSES, ReviewState
from faceloom.shards.decisions.places import RowIndices

NEAR = "near:"
"""The prefix that turns a rule's name into a sort key, as in ``near:yaw``. Samples closest to that rule's threshold
come first.
"""
_COMPARISONS = {">=": pc.greater_equal, "<=": pc.less_equal, "=": pc.equal, "!=": pc.not_equal}
_Comparison = Literal[">=", "<=", "=", "!=", "has"]


class Condition(NamedTuple):
    """A filter on a sample's value in one column. The comparison ``has`` searches for a substring, ignoring case."""

    column: str
    comparison: _Comparison
    value: str


class ListingQuery(BaseModel):
    """The view, filters and order that the page asks for. An empty string disables a filter, and not every view uses
    every field.

    Attributes:
        status: One of :data:`STATUSES`, or ``all``. If it is empty, samples and stills that are left out of training
            are hidden, and so are people without samples or stills. ``rejected`` applies to photos and frames in the
            view of stills. ``doubtful`` selects people who may be the same as another person, or samples that may show
            somebody who was taken down. ``exported`` selects the samples or stills in the export, and ``not exported``
            those that are in use but missing from it.
        person: A person's id or name, or else a part of a name.
        source: A part of the source's key.
        text: A part of the caption, of a sample's transcript or of the reason for rejecting a still, or a whole sample
            or still id.
        rule: The rule whose rejected stretches are shown.
        column: With ``comparison`` and ``value``, the condition that is currently in the page's form.
        sort: ``doubt``, ``time``, a column, or ``near:RULE``.
        conditions: The conditions that were added before the one in the form.
        search: A phrase to search for. Samples are then sorted by how well they match, instead of by ``sort``.
        like: The id of a sample to search with, instead of a phrase.
        by_source: Keep the samples of one source together in the results of a search.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    view: Literal["clips", "people", "rejected", "stills"] = "clips"
    status: Literal[
        "", "all", "new", "kept", "dropped", "left out", "rejected", "doubtful", "exported", "not exported"
    ] = ""
    person: str = ""
    source: str = ""
    text: str = ""
    rule: str = ""
    column: str = ""
    comparison: _Comparison = ">="
    value: str = ""
    sort: str = "doubt"
    reverse: bool = False
    conditions: tuple[Condition, ...] = Field((), max_length=MAX_CONDITIONS)
    search: str = Field("", max_length=1000)
    like: str = Field("", max_length=64)
    by_source: bool = True

    @property
    def is_search(self) -> bool:
        """Whether the query sorts samples by how well they match a phrase or a given sample."""
        return self.view == "clips" and bool(self.search or self.like)

    def list_conditions(self) -> list[Condition]:
        """Return :attr:`conditions`, followed by the condition in the page's form if it has both a column and a value."""
        form_condition = Condition(self.column, self.comparison, self.value)
        return [*self.conditions, *[form_condition] * bool(self.column and self.value)]


def find_matching_rows(state: ReviewState, query: ListingQuery) -> RowIndices:
    """Return the row numbers of the query's view that pass its filters, in display order.

    Raises:
        UserError: If the query has an unknown column or an invalid value, for example.
    """
    finders_by_view: dict[str, Callable[[ReviewState, ListingQuery], RowIndices]] = {
        "clips": _find_sample_rows,
        "people": _find_people_rows,
        "rejected": _find_stretch_rows,
        "stills": _find_still_rows,
    }
    return finders_by_view[query.view](state, query)


def find_card_position(state: ReviewState, query: ListingQuery, rows: RowIndices, card_id: str) -> int | None:
    """Return the position in ``rows`` of the card with this id, or None if it is not among them."""
    if query.view == "rejected":
        row = int(card_id) if card_id.isdecimal() else -1
    elif query.view == "stills":
        row = pc.index(state.stills.ids, card_id).as_py()
    elif query.view == "people":
        row = pc.index(state.people.ids, card_id).as_py()
    else:
        row = -1
        with suppress(UserError):
            row = state.find_sample_row(card_id)
    positions = np.flatnonzero(rows == row)
    return int(positions[0]) if len(positions) else None


def get_card_ids(state: ReviewState, query: ListingQuery) -> pa.Array | pa.ChunkedArray:
    """Return the id of each row of the stills if the query shows these, and otherwise of the samples."""
    return state.stills.ids if query.view == "stills" else state.samples.spans["clip_id"]


def find_card_rows(state: ReviewState, query: ListingQuery, card_ids: Sequence[str]) -> RowIndices:
    """Return the row of each of these samples or stills, even if a trim has given it another id, or -1 if it is gone."""
    found_rows = pc.index_in(pa.array(card_ids, pa.string()), get_card_ids(state, query))
    rows = np.array(found_rows.fill_null(-1), np.intp)
    for index in np.flatnonzero(rows < 0).tolist() if query.view == "clips" else ():
        with suppress(UserError):
            rows[index] = state.find_sample_row(card_ids[index])
    return rows


def read_sample_column(state: ReviewState, name: str) -> pa.Array:
    """Return a column with one value per sample. ``caption`` includes reviewers' edits, and ``near:RULE`` gives the
    rule's values.
    """
    if name.startswith(NEAR):
        return state.columns.apply_rule(name.removeprefix(NEAR))[0]
    return state.get_all_captions() if name == "caption" else state.columns.read_column(name)


def count_filter_matches(state: ReviewState, query: ListingQuery) -> dict[str, int]:
    """Count the samples that have the query's status, and how many of these pass each other filter on its own.

    Returns:
        The counts by the name of the filter's field, such as ``status`` or ``person``. A column condition has its
        position as its key.
    """
    masks = _compute_sample_filter_masks(state, query)
    return {name: int(np.count_nonzero(mask & masks["status"])) for name, mask in masks.items()}


def _compute_sample_filter_masks(state: ReviewState, query: ListingQuery) -> dict[str, Flags]:
    """Return a mask over the samples for ``status`` and for each other filter that the query sets.

    The keys are the names of the query's fields. A column condition has its position as its key, such as ``"0"``.
    """
    samples = state.samples.spans
    people = state.people

    has_status = state.status != LEFT_OUT if not query.status else np.ones(len(samples), bool)
    if query.status in STATUSES:
        has_status &= state.status == STATUSES.index(query.status)

    # ``withheld`` has the rows of the samples that a takedown has dropped, because they may show the removed person.
    if query.status == "doubtful":
        has_status &= np.isin(np.arange(len(samples)), list(state.verdicts.withheld))
    if query.status == "exported":
        has_status &= state.exported.listed if state.exported else False
    if query.status == "not exported":
        has_status &= state.not_exported

    masks = {"status": has_status}
    if query.person:
        masks["person"] = to_numpy_mask(people.broadcast_to_samples(pa.array(_match_people(state, query.person))))
    if query.source:
        masks["source"] = _match_substring(state.source_names.format_rows(samples), query.source)
    if query.text:
        has_text = _match_substring(state.get_all_captions(), query.text) | _match_substring(
            state.samples.texts.read_all()["words"], query.text
        )
        masks["text"] = has_text | to_numpy_mask(pc.equal(samples["clip_id"], query.text.strip()))
    conditions = enumerate(query.list_conditions())
    return masks | {
        str(index): _evaluate_condition(read_sample_column(state, condition.column), condition)
        for index, condition in conditions
    }


def _find_sample_rows(state: ReviewState, query: ListingQuery) -> RowIndices:
    """Return the rows of the samples that pass all filters of the query, in the order that it asks for."""
    samples = state.samples.spans
    ranker = state.columns.matches
    is_shown = np.logical_and.reduce(list(_compute_sample_filter_masks(state, query).values()))

    if query.is_search:
        scores = ranker.score(query.search, query.like)
        return ranker.rank(scores, is_shown, by_source=query.by_source, reverse=query.reverse)

    # The default order is already computed.
    if query.sort == "doubt" and not query.reverse:
        return state.samples.order.compress(is_shown[state.samples.order])

    # ``limit_proximity.share`` rises from 0 at the dataset's median to 1 at a threshold. Negating it puts the closest
    # samples first.
    if query.sort in ("doubt", "time"):
        return _sort_shown_rows(
            samples, pa.array(-state.samples.limit_proximity.share) if query.sort == "doubt" else None, is_shown, query
        )
    if query.sort.startswith(NEAR):
        values, threshold = state.columns.apply_rule(query.sort.removeprefix(NEAR))
        return _sort_shown_rows(samples, pc.abs(pc.subtract(values, threshold)), is_shown, query)
    return _sort_shown_rows(samples, read_sample_column(state, query.sort), is_shown, query)


def _find_people_rows(state: ReviewState, query: ListingQuery) -> RowIndices:
    """Return the rows of the people who match the query, sorted by descending number of samples and stills, then by
    screen time.
    """
    people = state.people

    # Count all of each person's samples and stills, including those that are dropped or left out.
    counts_per_person = people.count_samples_per_person(np.ones(len(state.status), bool)) + people.align_counts(
        state.stills.found
    )
    is_shown = _match_people(state, query.person) if query.person else np.ones(len(counts_per_person), bool)
    if query.status == STATUSES[DROPPED]:
        is_shown &= to_numpy_mask(pc.is_in(people.ids, pa.array(state.dropped_people, pa.string())))
    elif query.status != "all":
        is_shown &= counts_per_person > 0

    # ``people.doubts`` has pairs of rows of people who may be the same person, each in both orders.
    if query.status == "doubtful":
        is_shown &= np.bincount(people.doubts[:, 0], minlength=len(is_shown)) > 0
    order: RowIndices = np.lexsort((-people.seen_s, -counts_per_person))
    return order.compress(is_shown[order])


def _find_still_rows(state: ReviewState, query: ListingQuery) -> RowIndices:
    """Return the rows of the stills, rejected photos and rejected frames that match the query, in ascending order."""
    column_names = ("status", "person", "dataset", "source_key", "caption", "reason", "still_id")
    stills = pa.Table.from_pylist(
        state.stills.kept + state.stills.rejected, pa.schema(dict.fromkeys(column_names, pa.string()))
    )
    is_shown = _match_substring(state.source_names.format_rows(stills), query.source)
    if not query.status:
        is_shown &= to_numpy_mask(pc.not_equal(stills["status"], STATUSES[LEFT_OUT]))
    elif query.status in ("exported", "not exported", "doubtful"):
        is_shown &= to_numpy_mask(
            pc.is_in(stills["still_id"], pa.array(state.stills.list_ids(query.status), pa.string()))
        )
    elif query.status != "all":
        is_shown &= to_numpy_mask(pc.equal(stills["status"], query.status))
    if query.person:
        is_shown &= to_numpy_mask(
            pc.is_in(stills["person"], state.people.ids.filter(_match_people(state, query.person)))
        )
    if query.text:
        has_text = _match_substring(stills["caption"], query.text) | _match_substring(stills["reason"], query.text)
        is_shown &= has_text | to_numpy_mask(pc.equal(stills["still_id"], query.text.strip()))
    return np.flatnonzero(is_shown)


def _find_stretch_rows(state: ReviewState, query: ListingQuery) -> RowIndices:
    """Return the rows of the rejected stretches that match the query, sorted by time if it asks for that, and otherwise
    by doubt.
    """
    stretches = state.rejected.rows
    is_shown = _match_substring(state.rejected.source_names.format_rows(stretches), query.source)
    if query.rule:
        is_shown &= to_numpy_mask(pc.equal(stretches["rule"], query.rule))
    return _sort_shown_rows(stretches, None if query.sort == "time" else pc.negate(stretches["doubt"]), is_shown, query)


def _match_people(state: ReviewState, text: str) -> Flags:
    """Return a mask of the people whose id or name equals ``text`` or, if there are none, whose name contains it."""
    ids = state.people.ids
    names = state.people.names
    is_exact_match = to_numpy_mask(pc.equal(ids, text.strip())) | to_numpy_mask(pc.equal(names, text.strip()))
    return is_exact_match if is_exact_match.any() else _match_substring(names, text)


def _evaluate_condition(values: pa.Array, condition: Condition) -> Flags:
    """Return a mask of the values that meet a condition. Raise :class:`UserError` if it compares numbers with a
    non-number.
    """
    column, comparison, value = condition
    if comparison == "has":
        return _match_substring(values.cast(pa.large_string()), value)
    if not pa.types.is_floating(values.type):
        return to_numpy_mask(_COMPARISONS[comparison](values, value))
    try:
        return to_numpy_mask(_COMPARISONS[comparison](values, float(value)))
    except ValueError:
        raise UserError(
            f"the column {column} is numeric, but {value!r} is not a number; enter a value such as 0.5"
        ) from None


def _sort_shown_rows(table: pa.Table, key: pa.Array | None, is_shown: Flags, query: ListingQuery) -> RowIndices:
    """Return the row numbers where ``is_shown`` is true, sorted by ``key`` and then by dataset, source and time.

    Args:
        key: One value per row of the table, or None to sort by the position in the footage alone.
        query: Says whether to reverse the order.
    """
    order = sort_rows(table, key, reverse=query.reverse)
    return order[is_shown[order]]


def _match_substring(texts: pa.Array | pa.ChunkedArray, substring: str) -> Flags:
    """Return a mask of the texts that contain ``substring``, ignoring case and the whitespace around the substring."""
    return to_numpy_mask(pc.match_substring(texts, substring.strip(), ignore_case=True))
