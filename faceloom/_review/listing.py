"""Filters and sorts clips, stills, people and rejected stretches."""

from collections.abc import Callable
from typing import Literal, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pydantic import BaseModel, ConfigDict, Field

from faceloom._arrow.flags import Flags, to_numpy_mask
from faceloom._review.columns import MAX_CONDITIONS
from faceloom._review.state import DROPPED, LEFT_OUT, STATUSES, ReviewState
from faceloom.building._overview.ranking import sort_rows
from faceloom.errors import UserError
from faceloom.shards._decisions.places import RowIndices

NEAR = "near:"
_COMPARISONS = {">=": pc.greater_equal, "<=": pc.less_equal, "=": pc.equal, "!=": pc.not_equal}
_Comparison = Literal[">=", "<=", "=", "!=", "has"]


class Condition(NamedTuple):
    """On the value that a clip has in a column."""

    column: str
    comparison: _Comparison
    value: str


class ListingQuery(BaseModel):
    """What the page asks for. An empty text sets no condition.

    ``status`` is one of ``STATUSES``, or ``all``; without it, samples that are left out and people without any are hidden.
    Only photos and frames are ``rejected``. ``sort`` is ``doubt``, ``time``, a column, or ``near:RULE``.
    A ``doubtful`` person may be the same as another one, and such a clip may show somebody who was taken down.
    A phrase to ``search`` for, or the id of a clip to look ``like``, takes the place of ``sort``.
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
        """Whether clips are sorted by how well they match."""
        return self.view == "clips" and bool(self.search or self.like)

    def list_conditions(self) -> list[Condition]:
        """The earlier ``conditions``, and the one in the form if it is whole."""
        last = Condition(self.column, self.comparison, self.value)
        return [*self.conditions, *[last] * bool(self.column and self.value)]


def find_matching_rows(state: ReviewState, query: ListingQuery) -> RowIndices:
    """The rows of the view that meet ``query``, in its order. Raises :class:`UserError` for a wrong column or value."""
    views: dict[str, Callable[[ReviewState, ListingQuery], RowIndices]] = {
        "clips": _clips,
        "people": _people,
        "rejected": _rejected,
        "stills": _stills,
    }
    return views[query.view](state, query)


def find_card_position(state: ReviewState, query: ListingQuery, rows: RowIndices, card_id: str) -> int | None:
    """Where the card with this id is among ``rows``, if it is."""
    if query.view == "rejected":
        row = int(card_id) if card_id.isdecimal() else -1
    elif query.view == "stills":
        row = pc.index(state.stills.ids, card_id).as_py()
    else:
        row = pc.index(state.people.ids if query.view == "people" else state.clips.samples["clip_id"], card_id).as_py()
    found = np.flatnonzero(rows == row)
    return int(found[0]) if len(found) else None


def read_sample_column(state: ReviewState, name: str) -> pa.Array:
    """A column for each sample. Captions are as on the page, and ``near:RULE`` has that rule's values."""
    if name.startswith(NEAR):
        return state.columns.apply_rule(name.removeprefix(NEAR))[0]
    return state.get_all_captions() if name == "caption" else state.columns.read_column(name)


def count_filter_matches(state: ReviewState, query: ListingQuery) -> dict[str, int]:
    """The clips with the ``status``, and how many of them each other filter lets through by itself."""
    passing = _filter_clips(state, query)
    return {name: int(np.count_nonzero(each & passing["status"])) for name, each in passing.items()}


def _filter_clips(state: ReviewState, query: ListingQuery) -> dict[str, Flags]:
    """Which clips pass each filter that is set, by its field. Conditions go by their position."""
    samples = state.clips.samples
    people = state.people
    shown = state.status != LEFT_OUT if not query.status else np.ones(len(samples), bool)
    if query.status in STATUSES:
        shown &= state.status == STATUSES.index(query.status)
    if query.status == "doubtful":
        shown &= np.isin(np.arange(len(samples)), list(state.verdicts.withheld))
    if query.status == "exported":
        shown &= state.exported.listed if state.exported else False
    if query.status == "not exported":
        shown &= state.not_exported
    passing = {"status": shown}
    if query.person:
        passing["person"] = to_numpy_mask(people.broadcast_to_clips(pa.array(_named(state, query.person))))
    if query.source:
        passing["source"] = _has(samples["source_key"], query.source)
    if query.text:
        found = _has(state.get_all_captions(), query.text) | _has(state.clips.texts.read_all()["words"], query.text)
        passing["text"] = found | to_numpy_mask(pc.equal(samples["clip_id"], query.text.strip()))
    conditions = enumerate(query.list_conditions())
    return passing | {str(at): _meets(read_sample_column(state, each.column), each) for at, each in conditions}


def _clips(state: ReviewState, query: ListingQuery) -> RowIndices:
    samples = state.clips.samples
    matches = state.columns.matches
    shown = np.logical_and.reduce(list(_filter_clips(state, query).values()))
    if query.is_search:
        scores = matches.score(query.search, query.like)
        return matches.rank(scores, shown, by_source=query.by_source, reverse=query.reverse)
    if query.sort == "doubt" and not query.reverse:
        return state.clips.order.compress(shown[state.clips.order])
    if query.sort in ("doubt", "time"):
        return _ordered(samples, pa.array(-state.clips.doubts.share) if query.sort == "doubt" else None, shown, query)
    if query.sort.startswith(NEAR):
        values, limit = state.columns.apply_rule(query.sort.removeprefix(NEAR))
        return _ordered(samples, pc.abs(pc.subtract(values, limit)), shown, query)
    return _ordered(samples, read_sample_column(state, query.sort), shown, query)


def _people(state: ReviewState, query: ListingQuery) -> RowIndices:
    people = state.people
    clips = people.count_clips_per_person(np.ones(len(state.status), bool)) + people.align_counts(state.stills.found)
    shown = _named(state, query.person) if query.person else np.ones(len(clips), bool)
    if query.status == STATUSES[DROPPED]:
        shown &= to_numpy_mask(pc.is_in(people.ids, pa.array(state.dropped_people, pa.string())))
    elif query.status != "all":
        shown &= clips > 0
    if query.status == "doubtful":
        shown &= np.bincount(people.doubts[:, 0], minlength=len(shown)) > 0
    order: RowIndices = np.lexsort((-people.seen_s, -clips))
    return order.compress(shown[order])


def _stills(state: ReviewState, query: ListingQuery) -> RowIndices:
    names = ("status", "person", "source_key", "caption", "reason", "still_id")
    rows = pa.Table.from_pylist(state.stills.kept + state.stills.rejected, pa.schema(dict.fromkeys(names, pa.string())))
    shown = _has(rows["source_key"], query.source)
    if not query.status:
        shown &= to_numpy_mask(pc.not_equal(rows["status"], STATUSES[LEFT_OUT]))
    elif query.status != "all":
        shown &= to_numpy_mask(pc.equal(rows["status"], query.status))
    if query.person:
        shown &= to_numpy_mask(pc.is_in(rows["person"], state.people.ids.filter(_named(state, query.person))))
    if query.text:
        found = _has(rows["caption"], query.text) | _has(rows["reason"], query.text)
        shown &= found | to_numpy_mask(pc.equal(rows["still_id"], query.text.strip()))
    return np.flatnonzero(shown)


def _rejected(state: ReviewState, query: ListingQuery) -> RowIndices:
    rows = state.rejected.rows
    shown = _has(rows["source_key"], query.source)
    if query.rule:
        shown &= to_numpy_mask(pc.equal(rows["rule"], query.rule))
    return _ordered(rows, None if query.sort == "time" else pc.negate(rows["doubt"]), shown, query)


def _named(state: ReviewState, text: str) -> Flags:
    """For each person, whether ``text`` is their id or name, or else a part of their name."""
    ids = state.people.ids
    names = state.people.names
    exact = to_numpy_mask(pc.equal(ids, text.strip())) | to_numpy_mask(pc.equal(names, text.strip()))
    return exact if exact.any() else _has(names, text)


def _meets(values: pa.Array, condition: Condition) -> Flags:
    column, comparison, value = condition
    if comparison == "has":
        return _has(values.cast(pa.large_string()), value)
    if not pa.types.is_floating(values.type):
        return to_numpy_mask(_COMPARISONS[comparison](values, value))
    try:
        return to_numpy_mask(_COMPARISONS[comparison](values, float(value)))
    except ValueError:
        raise UserError(f"{column} holds numbers, and {value!r} is none; write it like 0.5") from None


def _ordered(rows: pa.Table, key: pa.Array | None, shown: Flags, query: ListingQuery) -> RowIndices:
    order = sort_rows(rows, key, reverse=query.reverse)
    return order[shown[order]]


def _has(texts: pa.Array | pa.ChunkedArray, part: str) -> Flags:
    return to_numpy_mask(pc.match_substring(texts, part.strip(), ignore_case=True))
