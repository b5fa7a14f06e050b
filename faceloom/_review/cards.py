"""What the page is told about the dataset, and about each clip, still, person and rejected stretch, as JSON."""

from collections import Counter
from collections.abc import Mapping
from typing import Any

import numpy as np
import pyarrow.compute as pc

from faceloom._opening.searching import SCORE_COLUMN
from faceloom._review.actions import MAX_BATCH_DECISIONS
from faceloom._review.columns import MAX_CONDITIONS
from faceloom._review.listing import ListingQuery, read_sample_column
from faceloom._review.state import DROPPED, KEPT, LEFT_OUT, NEW, STATUSES, ReviewState
from faceloom.curation._time.words import describe_stretch_outcome, format_video_time, label_outcome
from faceloom.curation.config import recorded_config
from faceloom.exports._record import read_record
from faceloom.exports._updating.differences import AWAITS_UPDATE_MESSAGE, NOT_EXPORTED, ONLY_EXPORTED, STANDS_IN_MESSAGE
from faceloom.shards._decisions.places import RowIndices, get_face_span
from faceloom.shards._decisions.verdicts import get_withheld_reason
from faceloom.shards._format.photos import is_photo
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import layer_names
from faceloom.shards.schema import FLOW_LAYER

Card = dict[str, Any]

_MOST_SUGGESTIONS = 500
_MOST_SIMILAR = 12
_LEAST_SEEN_S = 0.5  # photos add up to less
FACES_AT_ONCE = 60


def make_summary(state: ReviewState) -> Card:
    """The counts in the page's header."""
    counts = np.bincount(state.status[~state.only_exported], minlength=len(STATUSES))
    record = state.exported and state.exported.record
    behind = state.count_unexported() + len(state.stills.behind)
    return {
        "edition": state.edition,
        "revision": state.revision,
        "counts": dict(zip(STATUSES, counts.tolist(), strict=True)),
        "differences": {NOT_EXPORTED: int(state.not_exported.sum()), ONLY_EXPORTED: int(state.only_exported.sum())},
        "stills": Counter(still["status"] for still in state.stills.kept) if state.stills.wanted else None,
        "most_at_once": MAX_BATCH_DECISIONS,
        "most_conditions": MAX_CONDITIONS,
        "export": record and {"trainer": record.trainer, "behind": behind, "complete": record.complete},
    }


def list_filter_choices(state: ReviewState) -> Card:
    """What the filters suggest: the columns, and the people and sources with most clips."""
    people = state.people
    clips = people.count_clips_per_person(np.ones(len(state.status), bool)) + people.align_counts(state.stills.found)
    largest = np.argsort(-clips, kind="stable")[: min(_MOST_SUGGESTIONS, np.count_nonzero(clips))]
    sources = pc.value_counts(state.clips.samples["source_key"])
    commonest = pc.array_sort_indices(sources.field("counts"), order="descending")[:_MOST_SUGGESTIONS]
    return {
        "columns": state.columns.list_columns(),
        "people": [people.get_label(person) for person in largest.tolist()],
        "sources": sorted(sources.field("values").take(commonest).to_pylist()),
    }


def make_cards(state: ReviewState, query: ListingQuery, rows: RowIndices) -> list[Card]:
    """One for each of these ``rows`` of the view."""
    if query.view == "people":
        return _people(state, rows)
    if query.view == "stills":
        return [_still(state, state.stills.get_row(row)) for row in rows.tolist()]
    if query.view == "rejected":
        return [_stretch(state, row) for row in rows.tolist()]
    state.clips.texts.fetch(rows.tolist())
    if state.exported:
        state.exported.rows.fetch(rows[state.exported.listed[rows]].tolist())
    samples = state.clips.samples.take(rows)
    lanes = state.people.find_lanes(samples["track"]).tolist()
    found = [_clip(state, *each) for each in zip(rows.tolist(), samples.to_pylist(), lanes, strict=True)]
    if query.is_search:
        scores = state.columns.matches.score(query.search, query.like).take(rows)
        for card, score in zip(found, scores.to_pylist(), strict=True):
            card["values"].append([SCORE_COLUMN, score])
    asked = [*(each.column for each in query.list_conditions()), "" if query.is_search else query.sort]
    for name in dict.fromkeys(name for name in asked if name not in ("", "doubt", "time", "caption")):
        for card, value in zip(found, read_sample_column(state, name).take(rows).to_pylist(), strict=True):
            card["values"].append([name, value if not isinstance(value, float) or np.isfinite(value) else None])
    return found


def make_faces_card(state: ReviewState, person_id: str, start: int) -> Card:
    """Some lanes of a person from ``start`` on, the most doubtful first, and the people whom they resemble most."""
    people = state.people
    rows = people.find_person_lanes(person := people.find_row(person_id))[::-1]
    others, counts = np.unique(people.doubts[people.doubts[:, 0] == person, 1], return_counts=True)
    lanes = people.lanes.take(rows[start : start + FACES_AT_ONCE]).to_pylist()
    return {
        "total": len(rows),
        "faces": [{"id": lane["lane_id"], "sure": lane["sure"], **_where(lane)} for lane in lanes],
        "similar": _people(state, others[np.argsort(-counts, kind="stable")[:_MOST_SIMILAR]]),
    }


def _clip(state: ReviewState, row: int, sample: Mapping[str, Any], lane: int) -> Card:
    people = state.people
    exported = state.exported
    person = -1 if lane < 0 else int(people.of_lane[lane])
    caption = state.get_caption(row)
    cut = state.cuts.describe("clip", sample)
    return {
        "id": sample["clip_id"],
        "status": STATUSES[state.status[row]],
        "dropped_with": sorted({str(each.of) for each in state.verdicts.drops.get(row, ())}),
        "withheld": get_withheld_reason(state.verdicts.drops.get(row, ())),
        "left_out": state.left_out[row].as_py() if state.status[row] == LEFT_OUT else None,
        "difference": _describe_difference(state, row),
        "caption": caption,
        "prompt": exported.rows[row].get("caption") if exported and exported.listed[row] else None,
        "behind": bool(state.get_unexported_mask()[row]),
        "cut": cut,
        "words": state.clips.texts.read(row)[1],
        "person": None if person < 0 else _person(state, person) | {"lane": people.lanes["lane_id"][lane].as_py()},
        "doubt": None if cut else state.clips.doubts.describe_sample(row),  # no limit holds for a cut
        "values": [],
        **_where(sample),
    }


def _describe_difference(state: ReviewState, row: int) -> tuple[str, str] | None:
    """The mark of a clip on which training and the export differ, and the reason."""
    if state.exported and state.not_exported[row]:
        return NOT_EXPORTED, state.exported.unfit[row].as_py() or AWAITS_UPDATE_MESSAGE
    return (ONLY_EXPORTED, STANDS_IN_MESSAGE) if state.only_exported[row] else None


def _still(state: ReviewState, still: Mapping[str, Any]) -> Card:
    name = still["still_id"]
    person = pc.index(state.people.ids, still["person"] or "").as_py()
    return {
        "id": name,
        "status": still["status"],
        "dropped_with": sorted({str(each.of) for each in still.get("drops", ())}),
        "withheld": get_withheld_reason(still.get("drops", ())),
        "reason": still["left_out"] if still["status"] == STATUSES[LEFT_OUT] else still["reason"],
        "caption": still["caption"] or "",
        "prompt": (state.stills.prompts or {}).get(name),
        "behind": name in state.stills.behind,
        "person": None if person < 0 else _person(state, person) | {"lane": still["lane_id"]},
        "size": f"{still['width']} × {still['height']} px" if "width" in still else None,
        "source": still["source_key"],
        "time": None if still["time_s"] is None else format_video_time(still["time_s"]),
    }


def _people(state: ReviewState, rows: RowIndices) -> list[Card]:
    people = state.people
    used = people.count_clips_per_person(np.isin(state.status, (NEW, KEPT)))
    unused = people.count_clips_per_person(np.isin(state.status, (DROPPED, LEFT_OUT)))
    return [
        _person(state, row)
        | {
            "lane": people.lanes["lane_id"][people.find_person_lanes(row)[0]].as_py(),
            "clips": int(used[row]),
            "stills": state.stills.used[people.ids[row].as_py()],
            "faces": len(people.find_person_lanes(row)),
            "unused": int(unused[row]),
            "seen": format_video_time(people.seen_s[row]) if people.seen_s[row] >= _LEAST_SEEN_S else None,
        }
        for row in rows.tolist()
    ]


def _person(state: ReviewState, row: int) -> Card:
    person_id = state.people.ids[row].as_py()
    return {"id": person_id, "name": state.people.names[row].as_py(), "dropped": person_id in state.dropped_people}


def _stretch(state: ReviewState, number: int) -> Card:
    row = state.rejected.get_row(number)
    config = state.clips.config
    return {
        "id": str(number),
        "label": label_outcome(row["outcome"], row["rule"], config),
        "reason": describe_stretch_outcome(row, config),
        "by_rule": row["outcome"] == "rejected",
        "cut": state.cuts.describe("stretch", row),
        "mark": state.marks.get(get_face_span(row, row["clip_id"])),
        **_where(row),
    }


def _where(row: Mapping[str, Any]) -> Card:
    timed = row["t0_s"] is not None and not is_photo(row["source_key"])
    return {
        "source": row["source_key"],
        "time": f"{format_video_time(row['t0_s'])} to {format_video_time(row['t1_s'])}" if timed else None,
    }


def list_signals(state: ReviewState) -> list[str]:
    """What can be laid over the clips. Faceloom's own trainer makes its drawing from the landmarks."""
    has_control = state.export is None or "control" in read_record(state.export).target.parts
    config = recorded_config(DatasetRecord.load(state.dataset).config)
    has_flow = config.flow.model != "none" or FLOW_LAYER in layer_names(state.dataset)
    return ["landmarks", *["control"] * has_control, *["flow"] * has_flow]
