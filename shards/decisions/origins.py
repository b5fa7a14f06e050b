"""Identify a sample across the trims that move it, so that a reviewer's decisions stay with it.

A trim gives a sample another id and other times, but its origin does not change. A sample that was trimmed from rejected
footage had no span before, so its origin is an empty span near the start of that trim, which no other sample has.

The review page stores the sample's origin in the place that a decision names.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.places import get_face_span

MIN_SAME_SAMPLE_OVERLAP = 0.5
"""A place stands for a sample if more than this fraction of the sample lies within it."""


def get_sample_place(sample: Mapping[str, Any], trims: Mapping[str, ReviewDecision]) -> FaceSpan:
    """Return the place of a sample with its id and, if it has a time, its origin.

    Args:
        sample: A row of ``SAMPLE_SPANS_SCHEMA``.
        trims: The trim that has made each sample, by sample id.
    """
    place = get_face_span(sample, sample["clip_id"])
    if place.t0_s is None:
        return place
    trim = trims.get(sample["clip_id"])
    return place.model_copy(update={"origin_s": get_trim_origin(trim, place.source) if trim else place.span_s})


def get_trim_origin(trim: ReviewDecision, source: str) -> tuple[float, float]:
    """Return the origin of the sample that a trim makes in the video with the key ``source``.

    If the trim does not store one, it is the span of the sample that the trim replaces.
    """
    place = next((place for place in trim.places if place.source == source), trim.places[0])
    replaced_spans = (other.span_s for other in trim.others if other.source == place.source)
    return place.origin_s or next(replaced_spans, (place.span_s[0], place.span_s[0]))


def make_new_origin(t0_s: float, source: str, decisions: Iterable[ReviewDecision]) -> tuple[float, float]:
    """Return the origin for a sample that is trimmed from rejected footage at ``t0_s`` in the video with the key ``source``.

    It differs from the origin of every trim among ``decisions``, since a sample that began there may have been moved.
    """
    taken_origins = {get_trim_origin(decision, source) for decision in decisions if decision.action == "cut"}
    time_s = round(t0_s, 3)
    while (time_s, time_s) in taken_origins:
        time_s = round(time_s + 0.001, 3)
    return time_s, time_s


def is_at_origin(span_s: tuple[float, float], origin_s: tuple[float, float]) -> bool:
    """Return whether a time span stands for the sample with this origin: it equals the origin, or covers most of it."""
    overlap_s = min(span_s[1], origin_s[1]) - max(span_s[0], origin_s[0])
    return span_s == origin_s or overlap_s > MIN_SAME_SAMPLE_OVERLAP * (origin_s[1] - origin_s[0])
