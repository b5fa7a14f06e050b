"""Build the JSON that the review page displays: the summary in its header, the filter suggestions, and the cards.

The export is *behind* where it lacks a reviewer's decision. *Training* means Faceloom's own trainer, which reads the
dataset.

``state.verdicts.drops`` maps the row of a dropped sample to the decisions that drop it. ``state.stills.kept`` has the
stills that passed the filters, whatever their status. ``state.stills.found`` counts these by person, and
``state.stills.used`` counts only those that are trained on.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Any

import numpy as np
import pyarrow.compute as pc

from faceloom.curation.accounting.stretches import LEFTOVER_REASON
from faceloom.curation.accounting.words import describe_stretch_outcome, label_outcome
from faceloom.curation.stored_settings import recorded_config
from faceloom.exports.reason_texts import describe_stored_reason
from faceloom.exports.record import read_record
from faceloom.exports.updates.differences import AWAITS_UPDATE_MESSAGE, NOT_EXPORTED, ONLY_EXPORTED, STANDS_IN_MESSAGE
from faceloom.reading.search import SCORE_COLUMN
from faceloom.review.actions import MAX_BATCH_DECISIONS
from faceloom.review.columns import MAX_CONDITIONS
from faceloom.review.listing import ListingQuery, read_sample_column
from faceloom.review.state import DROPPED, KEPT, LEFT_OUT, NEW, STATUSES, ReviewState
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.places import RowIndices, get_face_span
from faceloom.shards.decisions.verdicts import get_withheld_reason
from faceloom.shards.format.photos import is_photo
from faceloom.shards.format.source_identity import SourceNames, format_video_time
from faceloom.shards.layers import layer_names
from faceloom.shards.schema import FLOW_LAYER

Card = dict[str, Any]
"""A JSON object for the page."""

_MAX_SUGGESTIONS = 500
"""The maximum number of people, and of sources, that the filters suggest."""
_MAX_SIMILAR_PEOPLE = 12
_MIN_SHOWN_SCREEN_TIME_S = 0.5
"""A person's screen time is not shown if it is shorter than this. The face tracks of photos add up to less."""
FACES_AT_ONCE = 60
"""The number of a person's face tracks that one request returns."""


def make_summary(state: ReviewState) -> Card:
    """Return the data for the page's header: the counts by status, the state of the export, and the limits of requests.

    The ``edition`` changes when rows may have got other numbers, and the ``revision`` whenever anything that the page
    shows may have changed. ``stills`` is None if the build was not asked for any.
    """
    # Do not count the near-duplicates that the export has in place of a better copy, because training does not get
    # them.
    status_counts = np.bincount(state.status[~state.only_exported], minlength=len(STATUSES))
    export_record = state.exported and state.exported.record
    num_unexported = state.count_unexported() + len(state.stills.outdated_ids)
    return {
        "edition": state.edition,
        "revision": state.revision,
        "counts": dict(zip(STATUSES, status_counts.tolist(), strict=True)),
        "differences": {NOT_EXPORTED: int(state.not_exported.sum()), ONLY_EXPORTED: int(state.only_exported.sum())},
        "stills": Counter(still["status"] for still in state.stills.kept) if state.stills.num_wanted else None,
        "most_at_once": MAX_BATCH_DECISIONS,
        "most_conditions": MAX_CONDITIONS,
        "export": export_record
        and {"trainer": export_record.trainer, "behind": num_unexported, "complete": export_record.complete},
    }


def list_filter_choices(state: ReviewState) -> Card:
    """Return the suggestions for the filters: the columns, the people with most samples and stills, and the sources
    with most samples.
    """
    people = state.people
    counts_per_person = people.count_samples_per_person(np.ones(len(state.status), bool)) + people.align_counts(
        state.stills.found
    )
    top_person_rows = np.argsort(-counts_per_person, kind="stable")[
        : min(_MAX_SUGGESTIONS, np.count_nonzero(counts_per_person))
    ]
    source_counts = pc.value_counts(state.source_names.format_rows(state.samples.spans))
    top_source_indices = pc.array_sort_indices(source_counts.field("counts"), order="descending")[:_MAX_SUGGESTIONS]
    return {
        "columns": state.columns.list_columns(),
        "people": [people.get_label(person) for person in top_person_rows.tolist()],
        "sources": sorted(source_counts.field("values").take(top_source_indices).to_pylist()),
    }


def make_cards(state: ReviewState, query: ListingQuery, rows: RowIndices) -> list[Card]:
    """Return one card for each of ``rows``, which are row numbers in the view that ``query`` names.

    A sample's card also lists, under ``values``, its search score and its values in the columns that the query filters
    or sorts by.
    """
    if query.view == "people":
        return _make_people_cards(state, rows)
    if query.view == "stills":
        return [_make_still_card(state, state.stills.get_row(row)) for row in rows.tolist()]
    if query.view == "rejected":
        state.people.places.index_sources(get_face_span(state.rejected.get_row(row)) for row in rows.tolist())
        return [_make_stretch_card(state, row) for row in rows.tolist()]

    # Read the captions and the export's rows for all cards together, rather than once per card.
    state.samples.texts.fetch(rows.tolist())
    if state.exported:
        state.exported.rows.fetch(rows[state.exported.listed[rows]].tolist())
    samples = state.samples.spans.take(rows)
    face_track_rows = state.people.find_face_tracks(samples["track"]).tolist()
    sample_cards = [
        _make_sample_card(state, *card_args)
        for card_args in zip(rows.tolist(), samples.to_pylist(), face_track_rows, strict=True)
    ]

    if query.is_search:
        scores = state.columns.matches.score(query.search, query.like).take(rows)
        for card, score in zip(sample_cards, scores.to_pylist(), strict=True):
            card["values"].append([SCORE_COLUMN, score])
    column_names = [*(condition.column for condition in query.list_conditions()), "" if query.is_search else query.sort]

    # ``doubt`` (closeness to a filter's threshold) and ``time`` are sort orders, and the card already has the caption.
    # JSON cannot represent NaN or infinity, so these are sent as null.
    for name in dict.fromkeys(name for name in column_names if name not in ("", "doubt", "time", "caption")):
        for card, value in zip(sample_cards, read_sample_column(state, name).take(rows).to_pylist(), strict=True):
            card["values"].append([name, value if not isinstance(value, float) or np.isfinite(value) else None])
    return sample_cards


def make_faces_card(state: ReviewState, person_id: str, start: int) -> Card:
    """Return one page of a person's face tracks, the most doubtful first, and the people whom this person resembles most.

    Args:
        start: The position of the first face track to return. At most :data:`FACES_AT_ONCE` are returned.

    Returns:
        The number of all of the person's face tracks (``total``), the page of face tracks (``faces``), and the cards of
        the people who are most often confused with this person (``similar``). A face track is ``sure`` if its face is
        well within this person's distance limit, and clearly shows nobody else.
    """
    people = state.people
    face_track_rows = people.find_person_face_tracks(person_row := people.find_row(person_id))[::-1]

    # ``people.doubts`` has a pair of person rows, in both orders, for each face track of one person that may show the
    # other.
    similar_rows, doubt_counts = np.unique(people.doubts[people.doubts[:, 0] == person_row, 1], return_counts=True)
    face_tracks = people.face_tracks.take(face_track_rows[start : start + FACES_AT_ONCE]).to_pylist()
    return {
        "total": len(face_track_rows),
        "faces": [
            {
                "id": face_track["lane_id"],
                "sure": face_track["sure"],
                **_describe_location(face_track, state.source_names),
            }
            for face_track in face_tracks
        ],
        "similar": _make_people_cards(
            state, similar_rows[np.argsort(-doubt_counts, kind="stable")[:_MAX_SIMILAR_PEOPLE]]
        ),
    }


def _make_sample_card(state: ReviewState, row: int, sample: Mapping[str, Any], face_track_row: int) -> Card:
    """Return the card of the sample at ``row``.

    Args:
        sample: The sample's row of ``state.samples.spans``.
        face_track_row: The row of the sample's face track in ``state.people.face_tracks``, or -1 if it is unknown.

    Returns:
        The card. Its less obvious keys are:

        - ``dropped_with``: the kinds of subject (``clip``, ``shot`` or ``person``) of the decisions that drop the
          sample.
        - ``withheld``: a reason if it was dropped because it may show somebody who was removed on request.
        - ``prompt``: the text that the export gives its trainer, if the export lists the sample.
        - ``cut``: the reviewer's trim. It ``restores`` the sample if it was made after all of its drops.
        - ``displaced_by``: the time span of a waiting trim that will remove the sample.
        - ``exported_as``: the id in the names of its exported files, if that is the one that it had before a trim.
        - ``words``: the transcript.
        - ``doubt``: a description of the filter whose threshold the sample comes closest to.
    """
    people = state.people
    exported = state.exported
    person_row = -1 if face_track_row < 0 else int(people.of_face_track[face_track_row])
    caption = state.get_caption(row)
    trim = state.trims.describe("clip", sample)
    displacing_cut = state.trims.find_displacing_cut(sample)
    drops = state.verdicts.drops.get(row, [])
    export_row = exported.rows[row] if exported and exported.listed[row] else {}
    return {
        "id": sample["clip_id"],
        "status": STATUSES[state.status[row]],
        "dropped_with": sorted({str(drop.of) for drop in drops}),
        "withheld": get_withheld_reason(drops),
        "left_out": state.left_out[row].as_py() if state.status[row] == LEFT_OUT else None,
        "difference": _describe_difference(state, row),
        "caption": caption,
        "prompt": export_row.get("caption"),
        "exported_as": None if export_row.get("clip_id") == sample["clip_id"] else export_row.get("clip_id"),
        "behind": bool(state.get_unexported_mask()[row]),
        "cut": trim and {**trim, "restores": bool(drops) and _is_made_before(state, drops[-1].id, trim["id"])},
        "displaced_by": displacing_cut and " to ".join(map(format_video_time, displacing_cut.places[0].span_s)),
        "words": state.samples.texts.read(row)[1],
        "person": None
        if person_row < 0
        else _describe_person(state, person_row) | {"lane": people.face_tracks["lane_id"][face_track_row].as_py()},
        "doubt": None if trim else state.samples.limit_proximity.describe_sample(row),  # No filter applies to a trim.
        "values": [],
        **_describe_location(sample, state.source_names),
    }


def _is_made_before(state: ReviewState, decision_id: str, other_id: str) -> bool:
    """Return whether the decision with the first id is older than that with the second."""
    return next(decision.id for decision in state.decisions if decision.id in (decision_id, other_id)) == decision_id


def _describe_difference(state: ReviewState, row: int) -> tuple[str, str] | None:
    """Return a label and a reason if only one of training and the export gets the sample at ``row``, and otherwise None."""
    # ``exclusion_reasons`` has the export's own reason for omitting a sample. Without one, the export is merely out of
    # date.
    if state.exported and state.not_exported[row]:
        return NOT_EXPORTED, describe_stored_reason(
            state.exported.exclusion_reasons[row].as_py() or AWAITS_UPDATE_MESSAGE
        )
    return (ONLY_EXPORTED, STANDS_IN_MESSAGE) if state.only_exported[row] else None


def _make_still_card(state: ReviewState, still: Mapping[str, Any]) -> Card:
    """Return the card of a still, or of a rejected photo or frame."""
    still_id = still["still_id"]
    person_row = pc.index(state.people.ids, still["person"] or "").as_py()
    return {
        "id": still_id,
        "status": still["status"],
        "dropped_with": sorted({str(drop.of) for drop in still.get("drops", ())}),
        "withheld": get_withheld_reason(still.get("drops", ())),
        "reason": still["left_out"] if still["status"] == STATUSES[LEFT_OUT] else still["reason"],
        "caption": still["caption"] or "",
        "prompt": (state.stills.prompts or {}).get(still_id),
        "behind": still_id in state.stills.outdated_ids,
        "person": None if person_row < 0 else _describe_person(state, person_row) | {"lane": still["lane_id"]},
        "size": f"{still['width']} × {still['height']} px" if "width" in still else None,
        "source": state.source_names.format_row(still),
        "time": None if still["time_s"] is None else format_video_time(still["time_s"]),
    }


def _make_people_cards(state: ReviewState, rows: RowIndices) -> list[Card]:
    """Return a card for each of these rows of people, with the person's screen time and numbers of samples, stills and
    face tracks.
    """
    people = state.people
    used_sample_counts = people.count_samples_per_person(np.isin(state.status, (NEW, KEPT)))
    unused_sample_counts = people.count_samples_per_person(np.isin(state.status, (DROPPED, LEFT_OUT)))
    return [
        _describe_person(state, row)
        | {
            "lane": people.face_tracks["lane_id"][people.find_person_face_tracks(row)[0]].as_py(),
            "clips": int(used_sample_counts[row]),
            "stills": state.stills.used[people.ids[row].as_py()],
            "faces": len(people.find_person_face_tracks(row)),
            "unused": int(unused_sample_counts[row]),
            "seen": format_video_time(people.seen_s[row]) if people.seen_s[row] >= _MIN_SHOWN_SCREEN_TIME_S else None,
        }
        for row in rows.tolist()
    ]


def _describe_person(state: ReviewState, row: int) -> Card:
    """Return the ``id`` and ``name`` of the person at ``row``, and whether a reviewer has ``dropped`` them."""
    person_id = state.people.ids[row].as_py()
    return {"id": person_id, "name": state.people.names[row].as_py(), "dropped": person_id in state.dropped_people}


def _make_stretch_card(state: ReviewState, row: int) -> Card:
    """Return the card of a rejected stretch. Its row number serves as its id.

    ``by_rule`` says whether a filter rejected it. ``mark`` is the reviewer's verdict, if any: ``keep`` (wrongly
    rejected), ``drop`` (rightly rejected) or ``cut``. ``is_leftover`` says that it is too short for a sample of its own.
    """
    stretch = state.rejected.get_row(row)
    config = state.samples.config
    person_row = state.people.find_stretch_person(stretch)
    return {
        "id": str(row),
        "label": label_outcome(stretch["outcome"], stretch["rule"], config),
        "reason": describe_stretch_outcome(stretch, config),
        "by_rule": stretch["outcome"] == "rejected",
        "is_leftover": stretch["rule"] == LEFTOVER_REASON,
        "person": None if person_row is None else _describe_person(state, person_row),
        "cut": state.trims.describe("stretch", stretch),
        "mark": state.marks.get(get_face_span(stretch, stretch["clip_id"])),
        **_describe_location(stretch, state.rejected.source_names),
    }


def _describe_location(row: Mapping[str, Any], source_names: SourceNames) -> Card:
    """Return the ``source`` and the formatted ``time`` span of a sample, face track or stretch. The time is None if
    unknown, or for a photo.
    """
    has_time = row["t0_s"] is not None and not is_photo(row["source_key"])
    return {
        "source": source_names.format_row(row),
        "time": f"{format_video_time(row['t0_s'])} to {format_video_time(row['t1_s'])}" if has_time else None,
    }


def list_signals(state: ReviewState) -> list[str]:
    """Return the names of the overlays that can be drawn on the samples: ``landmarks``, and perhaps ``control`` and ``flow``.

    The control drawing is offered if the export has control videos, or if there is no export. In the latter case the
    samples are for Faceloom's own trainer, which makes that drawing from the landmarks.
    """
    has_control = state.export is None or "control" in read_record(state.export).target.parts
    config = recorded_config(DatasetRecord.load(state.dataset).config)

    # Optical flow exists if curation computed it, or if it was added later as a layer.
    has_flow = config.flow.model != "none" or FLOW_LAYER in layer_names(state.dataset)
    return ["landmarks", *["control"] * has_control, *["flow"] * has_flow]
